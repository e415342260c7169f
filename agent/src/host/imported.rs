//! Tells control how `muster cluster import` has installed this agent, so that a new cluster can get the same.

use model::{Component, Facts};

use super::add_component;
use crate::config::KubernetesConfig;

pub(crate) fn add_facts(cluster: Option<&KubernetesConfig>, facts: &mut Facts) {
    let Some(cluster) = cluster.filter(|cluster| cluster.keep_in.is_some()) else { return };
    let folders = std::env::var("MUSTER_NODE_FOLDERS").unwrap_or_default();
    for folder in folders.split(':').filter(|folder| !folder.is_empty()) {
        add_component(facts, Component::IMPORTED, Component::IMPORTED_FOLDER, folder);
    }
    let flags = std::env::var("MUSTER_IMPORT_FLAGS").unwrap_or_default();
    let mirror = cluster.has_mirror.then_some(Component::IMPORTED_MIRROR);
    for name in flags.split_whitespace().chain(mirror).chain([Component::IMPORTED]) {
        add_component(facts, Component::IMPORTED, name, "");
    }
}
