//! The address of a restic repository, in restic's own syntax.
//!
//! Only four kinds are accepted, because others, such as `rclone:`, let the address name a program. Its parts reach
//! the arguments of `ssh`, so they have few characters.

use std::fmt;

const BYTES_MAX: usize = 512;
const FORMS: &str = "must be s3:https://HOST/BUCKET, sftp:USER@HOST:/PATH, rest:https://HOST/PATH or an absolute path";
const NO_LOGIN: &str = "must not contain a user or password: put them into the login";
const HOST: &str = "must name a server by its DNS name or IP address, with an optional port";
const PATH: &str =
    "must have a path of letters, digits and the characters - _ . ~ + = /, without . or .. in it";

/// The kind of storage that holds a repository.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RepositoryKind {
    /// A bucket of Amazon S3 or a compatible server.
    S3,
    /// A folder on an SSH server.
    Sftp,
    /// restic's REST server.
    Rest,
    /// A folder on the machine itself.
    Folder,
}

impl RepositoryKind {
    /// The keys that a login must have. Without them, restic would use the credentials of the machine.
    pub fn required_keys(self) -> &'static [&'static str] {
        match self {
            Self::S3 => &["AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY"],
            Self::Sftp => &["identity", "known_hosts"],
            Self::Rest | Self::Folder => &[],
        }
    }

    /// The other keys of a login that are used.
    pub fn optional_keys(self) -> &'static [&'static str] {
        match self {
            Self::S3 => &["AWS_DEFAULT_REGION", "AWS_SESSION_TOKEN", "ca.crt"],
            Self::Rest => &["username", "password", "ca.crt"],
            Self::Sftp | Self::Folder => &[],
        }
    }
}

/// A valid address. It contains no credentials, so it may be shown.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RepositoryAddress {
    kind: RepositoryKind,
    /// Everything before the path, such as `s3:https://host:9000/`.
    server: String,
    /// Has no slash at its end.
    path: String,
    /// User, host and port of an SSH server.
    ssh: Option<(String, String, u16)>,
}

impl RepositoryAddress {
    /// Reads an address. The error is the rule that it breaks.
    pub fn parse(text: &str) -> Result<Self, &'static str> {
        if text.len() > BYTES_MAX {
            return Err("must have at most 512 bytes");
        }
        let (kind, path, ssh) = match text.split_once(':') {
            _ if text.starts_with('/') => (RepositoryKind::Folder, text, None),
            Some(("s3", url)) => (RepositoryKind::S3, url_path(url, false)?, None),
            Some(("rest", url)) => (RepositoryKind::Rest, url_path(url, true)?, None),
            Some(("sftp", rest)) => {
                let (ssh, path) = split_sftp(rest)?;
                (RepositoryKind::Sftp, path, Some(ssh))
            }
            _ => return Err(FORMS),
        };
        let mut server = text[..text.len() - path.len()].to_owned();
        if kind == RepositoryKind::Rest && path.is_empty() && !server.ends_with('/') {
            server.push('/');
        }
        let parts: Vec<&str> = path.split('/').filter(|part| !part.is_empty()).collect();
        if parts.iter().any(|part| matches!(*part, "." | "..") || !has_only(part, "-_.~+=")) {
            return Err(PATH);
        }
        let is_absolute =
            path.starts_with('/') && matches!(kind, RepositoryKind::Folder | RepositoryKind::Sftp);
        match kind {
            RepositoryKind::S3 if parts.is_empty() => Err("must name a bucket after the server"),
            RepositoryKind::Folder | RepositoryKind::Sftp if parts.is_empty() => {
                Err("must name a folder")
            }
            _ => {
                let path = format!("{}{}", if is_absolute { "/" } else { "" }, parts.join("/"));
                Ok(Self { kind, server, path, ssh })
            }
        }
    }

    /// The address of a repository below this one. `name` is the name of a resource.
    #[must_use]
    pub fn join(&self, name: &str) -> Self {
        let slash = if self.path.is_empty() { "" } else { "/" };
        Self { path: format!("{}{slash}{name}", self.path), ..self.clone() }
    }

    /// The kind of its storage.
    pub fn kind(&self) -> RepositoryKind {
        self.kind
    }

    /// The absolute path, if the repository is a folder of the machine.
    pub fn folder(&self) -> Option<&str> {
        (self.kind == RepositoryKind::Folder).then_some(&self.path)
    }

    /// User, host and port, if the repository is on an SSH server.
    pub fn ssh(&self) -> Option<(&str, &str, u16)> {
        self.ssh.as_ref().map(|(user, host, port)| (user.as_str(), host.as_str(), *port))
    }
}

impl fmt::Display for RepositoryAddress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}{}", self.server, self.path)
    }
}

fn has_only(text: &str, others: &str) -> bool {
    text.chars().all(|letter| letter.is_ascii_alphanumeric() || others.contains(letter))
}

fn is_word(text: &str) -> bool {
    !text.is_empty() && !text.starts_with('-') && has_only(text, "-_.")
}

fn host_and_port(server: &str) -> Result<(&str, Option<u16>), &'static str> {
    let (host, port) = match server.strip_prefix('[').and_then(|rest| rest.split_once(']')) {
        Some((host, port)) if host.parse::<std::net::Ipv6Addr>().is_ok() => (host, port),
        _ => Some(server.split_at(server.find(':').unwrap_or(server.len())))
            .filter(|(host, _)| is_word(host))
            .ok_or(HOST)?,
    };
    if port.is_empty() {
        return Ok((host, None));
    }
    let port = port.strip_prefix(':').filter(|port| has_only(port, ""));
    Ok((host, Some(port.and_then(|port| port.parse().ok()).filter(|port| *port > 0).ok_or(HOST)?)))
}

fn url_path(url: &str, needs_scheme: bool) -> Result<&str, &'static str> {
    let rest = url.strip_prefix("https://").or_else(|| url.strip_prefix("http://"));
    let rest = rest.or((!needs_scheme).then_some(url)).ok_or(FORMS)?;
    if rest.contains('@') {
        return Err(NO_LOGIN);
    }
    let (server, path) = rest.split_once('/').unwrap_or((rest, ""));
    host_and_port(server).map(|_| path)
}

/// Only the form with `//` can name a port.
fn split_sftp(text: &str) -> Result<((String, String, u16), &str), &'static str> {
    let (text, separator) = text.strip_prefix("//").map_or((text, ':'), |url| (url, '/'));
    let (user, rest) =
        text.split_once('@').ok_or("must name a user, as in sftp:USER@HOST:/PATH")?;
    if !is_word(user) {
        return Err("must have a user of letters, digits, - _ and ., and no password");
    }
    let (server, path) = rest.split_once(separator).ok_or(FORMS)?;
    let (host, port) = host_and_port(server)?;
    Ok(((user.to_owned(), host.to_owned(), port.unwrap_or(22)), path))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn name_is_joined_in_the_syntax_of_each_kind() {
        for (text, joined) in [
            ("s3:https://s3.test:9000/bucket/", "s3:https://s3.test:9000/bucket/a"),
            ("s3:s3.test/bucket//x", "s3:s3.test/bucket/x/a"),
            ("rest:http://[::1]:8000", "rest:http://[::1]:8000/a"),
            ("sftp:ann@nas:/srv", "sftp:ann@nas:/srv/a"),
            ("sftp://ann@nas:2222//srv", "sftp://ann@nas:2222//srv/a"),
            ("sftp://ann@nas/srv", "sftp://ann@nas/srv/a"),
            ("//mnt/disk/", "/mnt/disk/a"),
        ] {
            let address = RepositoryAddress::parse(text).unwrap().join("a");
            assert_eq!(address.to_string(), joined);
            assert_eq!(RepositoryAddress::parse(joined), Ok(address));
        }
    }

    #[test]
    fn programs_logins_and_parent_folders_are_rejected() {
        let rejected = "rclone:a:b local:/a backups / /a/../b s3:host s3:https://a:b@host/c rest:host/a \
            rest:https://host/a?b rest:http://host:0 sftp:host:/a sftp:-oX@host:/a sftp:ann@-oX:/a \
            sftp://ann:word@host/a sftp:ann@host:22:/a";
        for text in rejected.split(' ').chain(["", "/a b", "/a\n"]) {
            assert!(RepositoryAddress::parse(text).is_err(), "{text}");
        }
    }
}
