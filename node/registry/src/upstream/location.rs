//! Finds the registry, the login and the certificates for the name of an image.

use artifact::Reference;
use model::{Name, ObjectSpec, Registry, RegistryType, State};

/// The registry of names that state none, and where it answers.
pub(super) const DOCKER_HUB: &str = "docker.io";
pub(super) const DOCKER_HUB_ADDRESS: &str = "https://registry-1.docker.io";
/// Its other names.
const DOCKER_HUB_ALIASES: [&str; 2] = ["index.docker.io", "registry-1.docker.io"];
/// The folder of Docker Hub for names without one.
const LIBRARY: &str = "library/";

/// The place of an image in another registry.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct UpstreamLocation {
    /// The registry as people write it, `docker.io` for names without one.
    pub registry: String,
    pub repository: String,
    /// Its place in a copy of the registry that is asked first.
    pub mirror: Option<Box<Self>>,
    /// Scheme and host of the registry.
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
        let is_hub = canonical(&registry) == DOCKER_HUB;
        let is_short = is_hub && !reference.repository.contains('/');
        let repository = if is_short {
            format!("{LIBRARY}{}", reference.repository)
        } else {
            reference.repository.clone()
        };
        let known = oci_registry_of(state, tenant, &registry, &repository);
        Self::with_entry(state, tenant, known, registry, repository)
    }

    /// `REGISTRY/REPOSITORY`, with one name for Docker Hub.
    pub(crate) fn full_name(&self) -> String {
        format!("{}/{}", canonical(&self.registry), self.repository)
    }

    /// The place that a `Registry` itself names.
    pub(crate) fn of_entry(state: &State, tenant: &Name, entry: &Registry) -> Self {
        let (registry, path) = (host(&entry.address).to_owned(), path(entry).to_owned());
        Self::with_entry(state, tenant, Some(entry), registry, path)
    }

    fn with_entry(
        state: &State,
        tenant: &Name,
        known: Option<&Registry>,
        registry: String,
        repository: String,
    ) -> Self {
        let address = match (known, canonical(&registry) == DOCKER_HUB) {
            (_, true) => DOCKER_HUB_ADDRESS.to_owned(),
            // The name has the path of the address.
            (Some(Registry { address, .. }), false) => root(&url(address)).to_owned(),
            (None, false) => url(&registry),
        };
        let mirrored = known.filter(|entry| !entry.mirror.is_empty());
        let mirror = mirrored.map(|entry| Self::of_mirror(state, tenant, entry, &repository));
        Self {
            mirror: mirror.map(Box::new),
            address,
            ca: known.map(|entry| entry.ca.to_string()).unwrap_or_default(),
            credentials: known.and_then(|entry| entry.credentials.clone()),
            registry,
            repository,
        }
    }

    /// A mirror gets the login of the `Registry` for its own address.
    fn of_mirror(state: &State, tenant: &Name, mirrored: &Registry, name: &str) -> Self {
        let address = url(&mirrored.mirror);
        let (registry, repository) = (host(&address).to_owned(), repository(&address, name));
        // A password is sent without HTTPS only if its own `Registry` says so.
        let own = oci_registry_of(state, tenant, &registry, &repository)
            .filter(|own| is_below(&repository, path(own)))
            .filter(|own| address.starts_with("https://") || own.address.starts_with("http://"));
        let authorities = [mirrored.ca.as_str(), own.map_or("", |own| own.ca.as_str())];
        Self {
            mirror: None,
            address: root(&address).to_owned(),
            ca: authorities.join("\n").trim_start().to_owned(),
            credentials: own.and_then(|own| own.credentials.clone()),
            registry,
            repository,
        }
    }
}

fn oci_registry_of<'a>(
    state: &'a State,
    tenant: &Name,
    registry: &str,
    repository: &str,
) -> Option<&'a Registry> {
    let of_kind = |kind| registry_of(state, (tenant, kind), registry, repository);
    of_kind(RegistryType::Image).or_else(|| of_kind(RegistryType::Helm))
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
        .filter(|entry| canonical(host(&entry.address)) == canonical(registry))
        .collect();
    if let [only] = on_host[..] {
        return Some(only);
    }
    let containing = on_host.into_iter().rev().filter(|entry| is_below(repository, path(entry)));
    // Among equals the one that spells the host alike, and then the first by name.
    containing.max_by_key(|entry| (path(entry).len(), host(&entry.address) == registry))
}

/// The repositories that a `Registry` is for; empty for all.
fn path(entry: &Registry) -> &str {
    match entry.address[root(&entry.address).len()..].trim_matches('/') {
        // Docker's own files write Docker Hub with the version of its API.
        "v1" | "v2" if canonical(host(&entry.address)) == DOCKER_HUB => "",
        path => path,
    }
}

/// Whether a repository is at a path or below it.
pub(super) fn is_below(repository: &str, path: &str) -> bool {
    let rest = repository.strip_prefix(path);
    path.is_empty() || rest.is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
}

/// The one name of a registry that has several.
pub(super) fn canonical(host: &str) -> &str {
    if DOCKER_HUB_ALIASES.contains(&host) { DOCKER_HUB } else { host }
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
