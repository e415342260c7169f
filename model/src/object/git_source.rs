//! Git sources: folders of repositories whose manifests the control plane applies.

use crate::{
    Name, Rejection, Role,
    limits::{
        CA_BYTES_MAX, SOURCE_INTERVAL_MAX_MS, SOURCE_INTERVAL_MIN_MS, SOURCE_INTERVAL_MS,
        SOURCE_NAME_MAX_BYTES, TEXT_MAX_BYTES,
    },
    rejection::Code,
};
use serde::{Deserialize, Serialize};
use std::net::Ipv6Addr;

const URL_RULE: &str = "url is not https://HOST[:PORT]/PATH, ssh://USER@HOST[:PORT]/PATH or \
                        USER@HOST:PATH of up to 1,024 bytes; a login belongs in credentials";
/// The longest name of a user of Bitbucket. Its tokens are longer.
const BITBUCKET_USER_MAX: usize = 30;

/// A Git source.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(default)]
pub struct GitSource {
    /// `https://HOST[:PORT]/PATH`, `ssh://USER@HOST[:PORT]/PATH` or `USER@HOST:PATH`.
    pub url: String,
    /// A branch, a tag or the full id of a commit; empty for the default branch.
    pub reference: String,
    /// The folder as the user wrote it: see [`GitSource::folder`].
    pub path: String,
    /// The secret with its login.
    pub credentials: Option<Name>,
    /// The roles with which commits are applied; empty for the default.
    pub roles: Vec<Role>,
    /// Number of clusters from which a commit may remove something without an approval.
    pub removal_limit: u32,
    /// Time between two polls; 0 for the default.
    pub interval_ms: u64,
    /// Whether new commits are left alone.
    pub paused: bool,
    /// Certificates in PEM that are trusted for an HTTPS server.
    pub ca: String,
    /// The secret whose key `token` signs webhooks.
    pub webhook_secret: Option<Name>,
}

/// The server in the URL of a Git source.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GitServer {
    /// Whether the protocol is SSH rather than HTTPS.
    pub ssh: bool,
    /// The user in the URL. With HTTPS it has no effect.
    pub user: Option<String>,
    /// A name or an IP address. An IPv6 address is in brackets.
    pub host: String,
    /// The port, or the default of the protocol.
    pub port: u16,
}

impl GitSource {
    /// The roles with which commits are applied.
    pub fn roles(&self) -> Vec<Role> {
        if self.roles.is_empty() { vec![Role::Operator] } else { self.roles.clone() }
    }

    /// The time between two polls.
    pub fn interval_ms(&self) -> u64 {
        if self.interval_ms == 0 { SOURCE_INTERVAL_MS } else { self.interval_ms }
    }

    /// The folder from the top of the repository, such as `a/b`; empty for the top.
    pub fn folder(&self) -> String {
        let parts = self.path.split('/').filter(|part| !matches!(*part, "" | "."));
        parts.collect::<Vec<_>>().join("/")
    }

    /// The server in its URL; `None` if the URL breaks the rules.
    pub fn server(&self) -> Option<GitServer> {
        let (ssh, authority, path) = match self.url.split_once("://") {
            Some((scheme @ ("https" | "ssh"), rest)) => {
                let (authority, path) = rest.split_once('/')?;
                (scheme == "ssh", authority, path)
            }
            Some(_) => return None,
            // A path has no colon, and this form has no port.
            None => {
                let (authority, path) = self.url.rsplit_once(':')?;
                if authority.contains(':') && !authority.ends_with(']') {
                    return None;
                }
                (true, authority, path)
            }
        };
        let (user, address) = match authority.split_once('@') {
            Some((user, address)) if is_word(user) && (ssh || is_public(user, address, path)) => {
                (Some(user.to_owned()), address)
            }
            None if !ssh => (None, authority),
            _ => return None,
        };
        let (host, port) = match address.rsplit_once(':').filter(|_| !address.ends_with(']')) {
            Some((host, port)) if !port.starts_with('+') => (host, port.parse::<u16>().ok()?),
            Some(_) => return None,
            None => (address, if ssh { 22 } else { 443 }),
        };
        let is_host = match host.strip_prefix('[').and_then(|host| host.strip_suffix(']')) {
            Some(address) => address.parse::<Ipv6Addr>().is_ok(),
            None => is_word(host),
        };
        let server = GitServer { ssh, user, host: host.to_owned(), port };
        (is_host && port > 0 && is_repository(path)).then_some(server)
    }

    /// The values that it reads, each as the name of a secret and a key.
    pub(crate) fn secret_keys(&self) -> Vec<(&Name, &'static str)> {
        let ssh = self.server().is_some_and(|server| server.ssh);
        let login = if ssh { ["sshKey", "knownHosts"] } else { ["username", "password"] };
        let logins = self.credentials.iter().flat_map(|name| login.map(|key| (name, key)));
        logins.chain(self.webhook_secret.iter().map(|name| (name, "token"))).collect()
    }

    pub(super) fn check(&self, level: u32) -> Result<(), Rejection> {
        // No message repeats a value: a wrong URL may hold a password.
        let invalid = |field: &str, rule: &str| {
            Err(Code::ObjectField.reject(rule).at(format!("spec.{field}")))
        };
        // Control nodes of an earlier level cannot read an HTTPS URL with a user.
        let is_known = |own: &GitServer| own.ssh || own.user.is_none() || level >= 16;
        let server = self.server().filter(is_known);
        let Some(server) = server.filter(|_| self.url.len() <= TEXT_MAX_BYTES) else {
            return invalid("url", URL_RULE);
        };
        if !self.reference.is_empty() && !is_reference(&self.reference) {
            let rule = "ref is not a branch, a tag or the full id of a commit, of up to 255 bytes";
            return invalid("ref", rule);
        }
        if self.path.len() > SOURCE_NAME_MAX_BYTES
            || self.path.contains(|c: char| c.is_control() || c == '\\')
            || self.path.split('/').any(|part| part == "..")
            || self.folder().starts_with(['-', ':'])
        {
            let rule = "path is not a folder such as fleet/stores of up to 255 bytes, without \
                        '..', '\\', or a '-' or ':' at its start";
            return invalid("path", rule);
        }
        if self.roles.contains(&Role::Deployer) {
            let rejection =
                Code::RoleLimit.reject("a source has no limit, which the role deployer needs");
            return Err(Rejection {
                remedy: "give it the role operator".to_owned(),
                ..rejection.at("spec.roles")
            });
        }
        let is_repeated = |(position, role): (usize, &Role)| self.roles[..position].contains(role);
        if self.roles.iter().enumerate().any(is_repeated) {
            return Err(Code::Duplicate.reject("a role is named twice").at("spec.roles"));
        }
        if !(SOURCE_INTERVAL_MIN_MS..=SOURCE_INTERVAL_MAX_MS).contains(&self.interval_ms()) {
            return invalid("interval_ms", "interval is not between 5 s and 24 h");
        }
        let is_pem =
            self.ca.contains("-----BEGIN CERTIFICATE-----") && !self.ca.contains("PRIVATE KEY");
        if !self.ca.is_empty() && (!is_pem || self.ca.len() > CA_BYTES_MAX) {
            let rule = "ca is not up to 64 KiB of certificates in PEM, without a private key";
            return invalid("ca", rule);
        }
        if !self.ca.is_empty() && server.ssh {
            return invalid("ca", "ca needs a url with https://");
        }
        Ok(())
    }
}

/// Whether the user of an HTTPS URL is certainly no token, which viewers of the source would read. The clone URLs of
/// Azure DevOps repeat the organization, and those of Bitbucket name the person who copied them.
fn is_public(user: &str, address: &str, path: &str) -> bool {
    let mut parts = address.split('.').chain(path.split('/'));
    parts.any(|part| part.eq_ignore_ascii_case(user))
        || address == "bitbucket.org" && user.len() <= BITBUCKET_USER_MAX
}

/// Whether a host or user is one that neither `git` nor `ssh` can read as an option.
fn is_word(text: &str) -> bool {
    text.starts_with(|c: char| c.is_ascii_alphanumeric() || c == '_')
        && text.bytes().all(|c| c.is_ascii_alphanumeric() || b".-_".contains(&c))
}

/// Whether a text is the path of a repository. Git decodes escapes, so they stand for no control characters.
fn is_repository(path: &str) -> bool {
    let is_escape = |rest: &str| {
        let digits = rest.get(..2).filter(|digits| digits.bytes().all(|c| c.is_ascii_hexdigit()));
        let byte = digits.and_then(|digits| u8::from_str_radix(digits, 16).ok());
        byte.is_some_and(|byte| !byte.is_ascii_control())
    };
    path.trim_start_matches('/').starts_with(|c: char| c != '-')
        && path.bytes().all(|c| c.is_ascii_alphanumeric() || b"/.-_~+%".contains(&c))
        && path.split('%').skip(1).all(is_escape)
}

/// The rules of `git check-ref-format`. A `-` at the start would be an option, and a `+` a part of a refspec.
fn is_reference(text: &str) -> bool {
    let is_part = |part: &str| {
        !part.is_empty() && !part.starts_with('.') && part.strip_suffix(".lock").is_none()
    };
    text.len() <= SOURCE_NAME_MAX_BYTES
        && text != "@"
        && !text.starts_with(['-', '+'])
        && !text.ends_with('.')
        && !text.contains("..")
        && !text.contains("@{")
        && !text.contains(|c: char| c.is_control() || c.is_whitespace() || "~^:?*[\\".contains(c))
        && text.split('/').all(is_part)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(url: &str) -> GitSource {
        GitSource { url: url.to_owned(), ..GitSource::default() }
    }

    #[test]
    fn urls_name_their_server() {
        for (url, user, host, port) in [
            ("https://git.example.com/acme/fleet.git", None, "git.example.com", 443),
            ("https://[::1]:3000/My%20Project/_git/fleet", None, "[::1]", 3000),
            ("ssh://git@git.example.com:2222/~ann/fleet", Some("git"), "git.example.com", 2222),
            ("git@git.example.com:acme/fleet.git", Some("git"), "git.example.com", 22),
            ("git@[::1]:/srv/fleet", Some("git"), "[::1]", 22),
        ] {
            let (ssh, user, host) = (user.is_some(), user.map(str::to_owned), host.to_owned());
            assert_eq!(at(url).server(), Some(GitServer { ssh, user, host, port }), "{url}");
            assert_eq!(at(url).check(crate::FEATURE_LEVEL_MAX), Ok(()));
        }
    }

    #[test]
    fn clone_urls_may_name_a_user_who_is_no_secret() {
        for (url, host) in [
            ("https://Acme@dev.azure.com/acme/My%20Shop/_git/fleet", "dev.azure.com"),
            ("https://acme@acme.visualstudio.com/shop/_git/fleet", "acme.visualstudio.com"),
            ("https://ann@bitbucket.org/acme/fleet.git", "bitbucket.org"),
        ] {
            let source = at(url);
            assert_eq!(source.server().unwrap().host, host);
            assert_eq!(source.check(crate::FEATURE_LEVEL_MAX), Ok(()));
        }
    }

    #[test]
    fn urls_have_no_login_option_or_other_protocol() {
        for url in [
            "",
            "/srv/fleet",
            "file:///srv/fleet",
            "http://git.example.com/fleet",
            "git://git.example.com/fleet",
            "ext::program",
            "git@git.example.com::fleet",
            "git@git.example.com:22:fleet",
            "git.example.com:fleet",
            "https://git.example.com",
            "https://git.example.com/",
            "https://git.example.com:0/fleet",
            "https://token@git.example.com/fleet",
            "https://token@dev.azure.com/acme/shop/_git/fleet",
            "https://acme:password@dev.azure.com/acme/shop/_git/fleet",
            "https://acme@acme@dev.azure.com/acme/shop/_git/fleet",
            "https://a-token-that-is-longer-than-any-name@bitbucket.org/acme/fleet",
            "https://ann:password@git.example.com/fleet",
            "https://git.example.com/fleet?token=1",
            "https://git.example.com/fleet%0a",
            "https://git.example.com/fleet\n",
            "ssh://git:password@git.example.com/fleet",
            "ssh://-v@git.example.com/fleet",
            "ssh://git@-v/fleet",
            "ssh://git@%2dv/fleet",
            "-v@git.example.com:fleet",
            "git@-v:fleet",
            "git@git.example.com:-v",
        ] {
            assert_eq!(
                at(url).check(crate::FEATURE_LEVEL_MAX).unwrap_err().field,
                "spec.url",
                "{url}"
            );
        }
    }

    #[test]
    fn references_and_paths_follow_their_rules() {
        for good in ["main", "release/1.2", "refs/tags/v1+b", "größe"] {
            assert!(is_reference(good), "{good}");
        }
        for bad in ["-v", "+a", "a:b", "a..b", "a b", "a*", "a/", "a.", "a/.b", "a.lock", "a@{1}"] {
            assert!(!is_reference(bad), "{bad}");
        }
        let with = |path: &str| GitSource { path: path.to_owned(), ..at("git@host:fleet") };
        for (path, folder) in [("", ""), (".", ""), ("/a//b/", "a/b"), ("./a/./..b", "a/..b")] {
            assert_eq!(
                (with(path).check(crate::FEATURE_LEVEL_MAX), with(path).folder()),
                (Ok(()), folder.to_owned())
            );
        }
        for bad in ["..", "a/../b", "a\\b", "./-v", ":(top)", "a\0"] {
            assert_eq!(
                with(bad).check(crate::FEATURE_LEVEL_MAX).unwrap_err().field,
                "spec.path",
                "{bad}"
            );
        }
    }
}
