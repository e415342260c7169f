//! Lasting addresses and shared networks. Versions of a package differ in them, so that updates add and remove both.

use super::features::{Feature, TENANT};
use crate::{
    names::{draft, name},
    rng::Rng,
};
use model::{Application, CatalogEntry, Command, Network, State, Timestamp};

pub(super) const FEATURE: Feature =
    Feature { name: "site services", package, request, ..Feature::EMPTY };

/// Packages 1 and 3 are containers. Package 2 is stateless, so its versions may differ in their replicas.
fn package((number, version): (u64, u64), application: &mut Application, _: &mut CatalogEntry) {
    match (number, version) {
        (1 | 3, 2) => {
            let mut network = Network::default();
            network.shared.0.insert("shop".to_owned());
            application.process.network.0 = Some(network);
        }
        (2, 1 | 3) => {
            application.num_partitions = 1;
            application.process.address.0 = "${cluster.labels.pos:-192.168.1.50}".to_owned();
        }
        _ => {}
    }
}

/// Gives a cluster one of two addresses.
fn request(rng: &mut Rng, state: &State, _: Timestamp) -> Option<Command> {
    let (tenant, cluster) = (name(TENANT), ["north", "south"][rng.index(2)]);
    let row = state.cluster(&tenant, &name(cluster))?;
    let mut draft = draft(cluster);
    draft.labels.clone_from(&row.meta.labels);
    draft.labels.insert("pos".to_owned(), format!("192.168.1.{}", 50 + rng.below(2)));
    Some(Command::ApplyCluster { tenant, draft, spec: row.spec.clone() })
}
