//! The private network that a request gives a container, so that a port of the host can lead to another number.

use api::v1;
use std::collections::{BTreeMap, BTreeSet};

/// Its name for `unset`.
pub(super) const SETTING: &str = "publish";

/// Replaces the published ports of earlier requests. `given` notes what came with them, so that a manifest's own network
/// and group stay when they go.
pub(super) fn replace(
    application: &mut v1::Application,
    given: &mut BTreeSet<String>,
    ports: &BTreeMap<String, v1::PublishedPort>,
) {
    let process = application.process.get_or_insert_default();
    if given.remove(SETTING) {
        process.network.iter_mut().for_each(|network| network.publish.clear());
    }
    if given.remove("network") {
        process.network = None;
    }
    if given.remove("group") {
        process.group.clear();
    }
    if ports.is_empty() {
        return;
    }
    given.insert(SETTING.to_owned());
    given.extend(process.network.is_none().then(|| "network".to_owned()));
    process.network.get_or_insert_default().publish.clone_from(ports);
    if process.group.is_empty() {
        given.insert("group".to_owned());
        process.group.clone_from(&application.name);
    }
}
