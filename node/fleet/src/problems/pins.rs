//! Pinned sites, which get no updates.

use super::ProblemGroup;
use crate::{FleetView, cut};
use api::v1::Health;
use model::Deployment;

impl<'a> FleetView<'a> {
    /// A note that keeps pins from being forgotten. It is a problem only if a site has returned to its pin.
    pub(super) fn of_pins(self, row: &'a Deployment) -> Option<ProblemGroup<'a>> {
        let name = &row.meta.name;
        let mut found =
            ProblemGroup::new(format!("pinned/{name}"), Health::Idle, row.meta.updated_at);
        found.of = Some((row, row.workload_revision));
        row.pins.in_force().for_each(|(cluster, pin)| found.add_cluster(self, cluster, pin.at));
        let shown = row.pins.in_force().filter(|(cluster, _)| found.clusters.contains(cluster));
        let (cluster, pin) = shown.min_by_key(|(_, pin)| (pin.failure.is_empty(), pin.at))?;
        let (generation, spec) = row.spec_at(pin.revision);
        let why = match (pin.failure.as_str(), pin.reason.as_str()) {
            ("", "") => String::new(),
            ("", reason) => format!(" ({})", cut(reason, 100)),
            (failure, _) => {
                found.health = Health::Degraded;
                format!(", and its unpin failed on {}", cut(failure, 200))
            }
        };
        found.title = format!("{name} is pinned on {}", found.places());
        found.text = format!(
            "{} has pinned {cluster} to generation {generation}, version {}{why}; \
             `muster rollout unpin {name} --cluster {cluster}` lets it get updates again",
            pin.by, spec.version
        );
        Some(found)
    }
}
