//! The ways to write one registry. Rules and names are stored as written, and compared in their plain forms.

use crate::{Name, State};
use std::collections::BTreeSet;

const DOCKER_HUB: &str = "docker.io";
const DOCKER_HUB_ALIASES: [&str; 4] =
    ["index.docker.io", "registry-1.docker.io", "registry.docker.io", "registry.hub.docker.com"];

/// As with Docker, the first part of a name is a registry if it has a dot or a port, or is `localhost`.
fn is_registry(part: &str) -> bool {
    part.contains(['.', ':']) || part == "localhost"
}

/// The host of a registry in lower case and without a final dot, and `:PORT` unless that is the port of its scheme.
fn host_and_port(registry: &str) -> (String, String) {
    let parts = registry.rsplit_once(':');
    let parts = parts.and_then(|(host, port)| Some((host, port.parse::<u16>().ok()?)));
    // The copy of an image has a dash before the port.
    let (host, port) = parts.unwrap_or((registry.strip_suffix("-443").unwrap_or(registry), 443));
    let host = host.trim_end_matches('.').to_ascii_lowercase();
    (
        if DOCKER_HUB_ALIASES.contains(&host.as_str()) { DOCKER_HUB.to_owned() } else { host },
        if matches!(port, 80 | 443) { String::new() } else { format!(":{port}") },
    )
}

/// The beginning of a name with the plain form of its registry.
pub(super) fn plain_prefix(prefix: &str) -> String {
    let (registry, path) = prefix.split_once('/').unwrap_or((prefix, ""));
    if !is_registry(registry) {
        return prefix.to_owned();
    }
    let (host, port) = host_and_port(registry);
    format!("{host}{port}/{path}")
}

impl State {
    /// The names of an image, with their plain forms and with those under which the same image can be pulled.
    pub(super) fn spellings(&self, tenant: &Name, names: &BTreeSet<String>) -> BTreeSet<String> {
        let mut all = names.clone();
        if self.is_before(18) {
            return all;
        }
        let nodes =
            Vec::from_iter(self.nodes.iter().map(|(_, node)| host_and_port(&node.client_addr).0));
        let parts = names.iter().filter_map(|name| name.split_once('/'));
        for (registry, path) in parts.filter(|(registry, _)| is_registry(registry)) {
            let (host, port) = host_and_port(registry);
            all.insert(format!("{host}{port}/{path}"));
            let short = path.strip_prefix("library/").unwrap_or(path);
            if host == DOCKER_HUB && !short.contains('/') {
                all.extend([format!("{host}/{short}"), format!("{host}/library/{short}")]);
            }
            // Each control node serves the tenant's own repositories.
            if nodes.contains(&host) && path.starts_with(&format!("{tenant}/")) {
                all.extend(nodes.iter().map(|node| format!("{node}{port}/{path}")));
            }
        }
        all
    }
}
