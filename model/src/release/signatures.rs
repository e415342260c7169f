//! Keeps container images without a signature from production.
//!
//! Control nodes verify signatures, and store the keys that have signed an image with it. The gate reads only that fact.

mod spelling;

use crate::{
    Deployment, DeploymentSpec, Digest, DriverKind, Image, Name, Package, Policy, Rejection,
    Repository, State, decide::check, limits::SIGNATURE_RULES_MAX, rejection::Code,
};
use serde::{Deserialize, Serialize};
use std::{collections::BTreeSet, fmt};

/// The detail of a rejection with the digests of the unsigned images, separated by commas.
pub const UNSIGNED_DETAIL: &str = "unsigned";

/// In Base64, every public key of ECDSA P-256 has this beginning and this length.
const KEY_PREFIX: &str = "MFkwEwYHKoZIzj0CAQYIKoZIzj0DAQcDQgAE";
const KEY_BYTES: usize = 124;
const PREFIX_MAX_BYTES: usize = 255;

/// Images, and the keys of which one has to sign them.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct SignatureRule {
    /// Beginnings of their names, each with an optional `*`.
    pub images: Vec<String>,
    /// Public keys in PEM.
    pub keys: Vec<String>,
}

/// The Base64 of a public key in PEM, if it is of the kind that cosign generates.
fn key_id(pem: &str) -> Option<String> {
    let body = pem.trim().strip_prefix("-----BEGIN PUBLIC KEY-----")?;
    let id: String = body.strip_suffix("-----END PUBLIC KEY-----")?.split_whitespace().collect();
    let is_digit = |letter: char| letter.is_ascii_alphanumeric() || "+/".contains(letter);
    let is_base64 = id.strip_suffix("==").is_some_and(|digits| digits.chars().all(is_digit));
    (is_base64 && id.len() == KEY_BYTES && id.starts_with(KEY_PREFIX)).then_some(id)
}

impl SignatureRule {
    /// Its keys, each as the Base64 of its `SubjectPublicKeyInfo`.
    pub fn key_ids(&self) -> impl Iterator<Item = String> {
        self.keys.iter().filter_map(|pem| key_id(pem))
    }
}

/// Whether a prefix is meant for an image with these names. A name may be written without Docker Hub or the tenant.
fn covers(prefix: &str, tenant: &Name, names: &BTreeSet<String>) -> bool {
    let own = format!("{tenant}/");
    let optional = ["", "docker.io/", "docker.io/library/", &own];
    // The copy of an image has a dash before the port of its registry.
    let of_copy = prefix.replace(':', "-");
    let all = names.iter().flat_map(|name| optional.map(|part| name.strip_prefix(part)));
    prefix.is_empty()
        || all.flatten().any(|name| name.starts_with(prefix) || name.starts_with(&of_copy))
}

/// A prefix that can match no name would require nothing, and nobody would notice.
fn is_prefix(text: &str) -> bool {
    let prefix = text.strip_suffix('*').unwrap_or(text);
    let (first, path) = prefix.split_once('/').unwrap_or((prefix, ""));
    let is_plain = |letter: char| matches!(letter, 'a'..='z' | '0'..='9' | '.' | '_' | '-' | '/');
    let has_tag = first.split_once(':').is_some_and(|(host, port)| {
        port.parse::<u16>().is_err() || !prefix.contains('/') && !host.contains('.')
    });
    (1..=PREFIX_MAX_BYTES).contains(&text.len())
        && !has_tag
        && !prefix.starts_with('/')
        && first.chars().all(|letter| is_plain(letter) || letter == ':')
        && path.chars().all(is_plain)
}

pub(crate) fn check_rules(rules: &[SignatureRule]) -> Result<(), Rejection> {
    let invalid = |field: String, message: &str, remedy: &str| {
        Err(Rejection { remedy: remedy.to_owned(), ..Code::ObjectField.reject(message).at(field) })
    };
    if rules.len() > SIGNATURE_RULES_MAX {
        return Err(check::too_many("spec.signed_by", rules.len(), SIGNATURE_RULES_MAX));
    }
    for (position, SignatureRule { images, keys }) in rules.iter().enumerate() {
        let at = format!("spec.signed_by[{position}]");
        for (field, all) in [("images", images), ("keys", keys)] {
            if !(1..=SIGNATURE_RULES_MAX).contains(&all.len()) {
                let message = format!("a rule has 1 to {SIGNATURE_RULES_MAX} {field}");
                return invalid(format!("{at}.{field}"), &message, "list its images and its keys");
            }
        }
        if let Some(bad) = images.iter().position(|prefix| !is_prefix(prefix)) {
            let remedy = "write the beginning of a name without scheme or tag, such as registry.example.com/shop/, or * for all";
            return invalid(format!("{at}.images[{bad}]"), "no image has such a name", remedy);
        }
        if let Some(bad) = keys.iter().position(|pem| key_id(pem).is_none()) {
            let message = "this is not a public key of ECDSA P-256 in PEM";
            return invalid(format!("{at}.keys[{bad}]"), message, "write the text of cosign.pub");
        }
    }
    Ok(())
}

/// An image that the policy keeps from production.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct UnsignedImage {
    /// Its digest.
    pub digest: Digest,
    /// One of its names; empty if it has none, or those of several repositories.
    name: String,
    /// Whether a key has signed it that the policy does not accept for it.
    pub(crate) has_other_signer: bool,
}

/// As cosign takes it.
impl fmt::Display for UnsignedImage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.name.as_str() {
            "" => write!(f, "{}", self.digest),
            name => write!(f, "{name}@{}", self.digest),
        }
    }
}

impl Package {
    /// The images of its programs and migrations, and those that it carries for the pods of charts.
    fn program_images(&self) -> impl Iterator<Item = Digest> {
        self.applications.iter().flat_map(|application| {
            let crate::Process { migrations, chart, .. } = &*application.process;
            let own_image = |role| application.artifacts.get(role).copied();
            (application.running_image().into_iter())
                .chain(migrations.iter().filter_map(move |migration| own_image(&migration.name)))
                .chain(chart.pod_images().map(|(_, digest)| digest))
        })
    }
}

impl State {
    /// The keys of which one has to sign an image with these names; none if it needs no signature.
    pub fn keys_for(
        &self,
        tenant: &Name,
        policy: &Policy,
        names: &BTreeSet<String>,
    ) -> BTreeSet<String> {
        let names = self.spellings(tenant, names);
        let applies = |prefix: &str| {
            covers(prefix, tenant, &names)
                || !self.is_before(18) && covers(&spelling::plain_prefix(prefix), tenant, &names)
        };
        let rules = (policy.signed_by.iter())
            .filter(|rule| rule.images.iter().any(|prefix| applies(prefix.trim_end_matches('*'))));
        rules.flat_map(SignatureRule::key_ids).collect()
    }

    /// The names of an image. One that an earlier release registered has those of the repositories that contain it.
    pub fn names_of_image(&self, tenant: &Name, image: &Image) -> BTreeSet<String> {
        if !image.parts.names.is_empty() {
            return image.parts.names.0.clone();
        }
        let holders = self.repositories_with(tenant, image.digest).into_iter();
        let name = |repository: Repository| match repository.as_str().split_once('/') {
            Some((registry, _)) if registry.contains('.') => repository.to_string(),
            _ => format!("{tenant}/{repository}"),
        };
        holders.map(name).collect()
    }

    /// An image, if it is that of a container and lacks a signature that the policy requires.
    pub fn unsigned_image(
        &self,
        tenant: &Name,
        policy: &Policy,
        digest: Digest,
    ) -> Option<UnsignedImage> {
        let image = self.images.get(&(tenant.clone(), digest)).filter(|image| {
            !policy.signed_by.is_empty()
                && image.application.driver == DriverKind::Container
                // An application image only lists its containers, which have images of their own.
                && image.parts.containers.is_none()
        })?;
        let names = self.names_of_image(tenant, image);
        let keys = self.keys_for(tenant, policy, &names);
        // Of several repositories, the reader may know only one.
        let repositories = BTreeSet::from_iter(names.iter().map(|own| own.rsplit('/').next()));
        let is_named = repositories.len() == 1 || self.is_before(18);
        (!keys.is_empty() && keys.is_disjoint(&image.parts.signers)).then(|| UnsignedImage {
            digest,
            name: names
                .into_iter()
                .filter(|_| is_named)
                .max_by_key(String::len)
                .unwrap_or_default(),
            has_other_signer: !image.parts.signers.is_empty(),
        })
    }

    /// The unsigned images of a spec in a deployment, which may be a new one. An image that the deployment has run stays
    /// allowed when its key is removed, so that it can be rolled back to.
    pub fn unsigned_in(
        &self,
        tenant: &Name,
        row: Option<&Deployment>,
        spec: &DeploymentSpec,
    ) -> Vec<UnsignedImage> {
        let policy = self.policy(tenant);
        if policy.signed_by.is_empty() {
            return Vec::new();
        }
        let images =
            |spec| self.package_of(tenant, spec).into_iter().flat_map(Package::program_images);
        let has_run = |digest: Digest| {
            row.is_some_and(|row| {
                let earlier = row.revisions.iter().filter(|earlier| earlier.note.has_worked());
                let mut specs = earlier.map(|earlier| &earlier.spec).chain([row.stable_spec()]);
                specs.any(|spec| images(spec).any(|image| image == digest))
            })
        };
        let all = BTreeSet::from_iter(images(spec)).into_iter();
        let unsigned = all.filter_map(|digest| self.unsigned_image(tenant, &policy, digest));
        unsigned.filter(|image| !(image.has_other_signer && has_run(image.digest))).collect()
    }
}

/// The reason why unsigned images bar their version, as the end of a sentence about it.
pub(crate) fn reason(images: &[UnsignedImage]) -> Option<String> {
    let more = match images.len() {
        0 | 1 => String::new(),
        all => format!(" (and {} more)", all - 1),
    };
    Some(format!("has the image {}{more}, which no key of the policy has signed", images.first()?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn prefixes_that_match_no_name_are_rejected() {
        for good in
            ["*", "shop/", "registry.example.com/shop/*", "localhost:5000/", "a.example:443"]
        {
            assert!(is_prefix(good), "{good}");
        }
        for bad in
            ["", "https://a.example/", "web:1", "a/web:1.0", "*.example.com/", "Shop/", "/a", "a@b"]
        {
            assert!(!is_prefix(bad), "{bad}");
        }
    }

    fn applies(level: u32, prefix: &str, name: &str) -> bool {
        let mut state = State::default();
        state.globals.feature_level = level;
        let id = format!("{KEY_PREFIX}{}==", "A".repeat(KEY_BYTES - KEY_PREFIX.len() - 2));
        let key = format!("-----BEGIN PUBLIC KEY-----{id}-----END PUBLIC KEY-----");
        let mut policy = Policy::default();
        policy.signed_by.push(SignatureRule { images: vec![prefix.to_owned()], keys: vec![key] });
        !state.keys_for(&Name::new("acme").unwrap(), &policy, &[name.to_owned()].into()).is_empty()
    }

    #[test]
    fn prefix_may_leave_out_docker_hub_and_the_tenant() {
        let covers = |prefix: &str, name: &str| applies(18, prefix, name);
        assert!(covers("nginx", "docker.io/library/nginx") && covers("shop/*", "acme/shop/till"));
        assert!(covers("a.example:5000/web", "a.example-5000/web"));
        assert!(
            !covers("shop/", "a.example/shop/till") && !covers("acme/", "docker.io/library/web")
        );
    }

    #[test]
    fn each_spelling_of_a_registry_covers_all_others_and_no_further_registry() {
        let registries = [
            "docker.io index.docker.io registry-1.docker.io registry.hub.docker.com docker.io:443",
            "a.example a.example:443 a.example. a.example.:0443 a.example:80",
            "a.example:5000 a.example.:5000 a.example:05000",
            "a.example.org",
        ];
        let all = Vec::from_iter(
            registries
                .iter()
                .enumerate()
                .flat_map(|(number, hosts)| hosts.split(' ').map(move |host| (number, host))),
        );
        for (of_rule, rule) in &all {
            for (of_image, host) in &all {
                for host in [(*host).to_owned(), host.to_uppercase()] {
                    for (prefix, path) in [("", "web"), ("web", "web"), ("shop/*", "shop/web")] {
                        let (prefix, name) = (format!("{rule}/{prefix}"), format!("{host}/{path}"));
                        assert_eq!(
                            applies(18, &prefix, &name),
                            of_rule == of_image,
                            "{prefix} {name}"
                        );
                    }
                }
            }
        }
        assert!(applies(18, "index.docker.io/nginx", "docker.io/library/nginx"));
        assert!(applies(18, "library/nginx", "Docker.io:443/nginx"));
        assert!(applies(18, "index.docker.io", "docker.io/vendor/till"));
        assert!(!applies(18, "a.example:443", "a.example.org/web"));
        assert!(!applies(17, "index.docker.io/vendor/", "docker.io/vendor/till"));
    }
}
