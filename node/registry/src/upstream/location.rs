//! Finds the registry, the login and the certificates for the name of an image.

use artifact::Reference;
use model::{Name, ObjectSpec, Registry, RegistryType, State};

/// The registry of names that state none, and where it answers.
pub(super) const DOCKER_HUB: &str = "docker.io";
pub(super) const DOCKER_HUB_ADDRESS: &str = "https://registry-1.docker.io";
/// The folder of Docker Hub for names without one.
const LIBRARY: &str = "library/";

/// The place of an image in another registry.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct UpstreamLocation {
    /// The registry as people write it, `docker.io` for names without one.
    pub registry: String,
    pub repository: String,
    /// The URL of a copy that is asked first, without the login.
    pub(super) mirror: Option<String>,
    /// The URL of the registry.
    pub(super) address: String,
    /// Certificates in PEM that are trusted for it.
    pub(super) ca: String,
    /// The secret with its user name and password.
    pub credentials: Option<Name>,
}

impl UpstreamLocation {
    /// Where to look for a name, by the tenant's registries.
    pub(crate) fn of(state: &State, tenant: &Name, reference: &Reference) -> Self {
        let registry = reference.registry.clone().unwrap_or_else(|| DOCKER_HUB.to_owned());
        let is_hub = registry == DOCKER_HUB;
        let is_short = is_hub && !reference.repository.contains('/');
        let repository = if is_short {
            format!("{LIBRARY}{}", reference.repository)
        } else {
            reference.repository.clone()
        };
        let of_kind = |kind| registry_of(state, (tenant, kind), &registry, &repository);
        let known = of_kind(RegistryType::Image).or_else(|| of_kind(RegistryType::Helm));
        let usual = match (known, is_hub) {
            (_, true) => DOCKER_HUB_ADDRESS.to_owned(),
            // The name has the path of the address.
            (Some(Registry { address, .. }), false) => root(&url(address)).to_owned(),
            (None, false) => url(&registry),
        };
        let mirror = known.map(|entry| entry.mirror.as_str()).filter(|mirror| !mirror.is_empty());
        Self {
            mirror: mirror.map(url),
            address: usual,
            ca: known.map(|entry| entry.ca.to_string()).unwrap_or_default(),
            credentials: known.and_then(|entry| entry.credentials.clone()),
            registry,
            repository,
        }
    }
}

/// The tenant's `Registry` for a repository: of those on its host, the one with the longest path that contains it.
pub(crate) fn registry_of<'a>(
    state: &'a State,
    (tenant, kind): (&Name, RegistryType),
    registry: &str,
    repository: &str,
) -> Option<&'a Registry> {
    let on_host: Vec<&Registry> = (state.objects.iter())
        .filter_map(|((of, ..), object)| match &object.spec {
            ObjectSpec::Registry(entry) if of == tenant && entry.kind == kind => Some(entry),
            _ => None,
        })
        .filter(|entry| host(&entry.address) == registry)
        .collect();
    if let [only] = on_host[..] {
        return Some(only);
    }
    let path =
        |entry: &Registry| entry.address[root(&entry.address).len()..].trim_matches('/').to_owned();
    let contains = |entry: &&Registry| {
        let path = path(entry);
        path.is_empty()
            || repository
                .strip_prefix(&path)
                .is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
    };
    // Among equals the first by name.
    on_host.into_iter().rev().filter(contains).max_by_key(|entry| path(entry).len())
}

/// `host[:port]` of an address.
pub(crate) fn host(address: &str) -> &str {
    let rest = address.split_once("://").map_or(address, |(_, rest)| rest);
    rest.split('/').next().unwrap_or_default()
}

pub(crate) fn url(address: &str) -> String {
    let address = address.trim_end_matches('/');
    match address.split_once("://") {
        Some(("http", _)) => address.to_owned(),
        Some((_, rest)) => format!("https://{rest}"),
        None => format!("https://{address}"),
    }
}

/// Scheme and host of an address.
pub(super) fn root(address: &str) -> &str {
    let begin = address.find("://").map_or(0, |at| at + 3);
    address[begin..].find('/').map_or(address, |at| &address[..begin + at])
}

/// The repository below the path that an address may have.
pub(super) fn repository(address: &str, repository: &str) -> String {
    match address[root(address).len()..].trim_matches('/') {
        "" => repository.to_owned(),
        path => format!("{path}/{repository}"),
    }
}
