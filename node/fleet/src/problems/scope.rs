//! The time, the places and the resources of a problem, by which the changes before it are found.

use crate::FleetView;
use model::{Name, ObjectKind, ObjectSpec, Revision, Timestamp};
use std::collections::BTreeSet;

/// All that decides which changes belong to a problem.
#[derive(Debug, Hash)]
pub(crate) struct ProblemScope {
    /// The beginning of its oldest case, if that is known.
    pub since: Option<Timestamp>,
    pub clusters: BTreeSet<Name>,
    /// The hosts of its cases. Some may be in no cluster.
    pub hosts: BTreeSet<Name>,
    pub deployment: Option<Name>,
    /// The resource of a simple kind that has the problem, such as a route.
    pub object: Option<(ObjectKind, Name)>,
    /// The revision that began the update that has the problem.
    pub update: Option<Revision>,
}

impl FleetView<'_> {
    /// The scope of the problem with this id, if it exists.
    pub(crate) fn scope_of(self, id: &str) -> Option<ProblemScope> {
        let found = self.problems(None).into_iter().find(|found| found.id == id)?;
        let mut parts = id.split('/');
        let kind = parts.next().and_then(ObjectKind::of_plural);
        let object = kind.zip(parts.next().and_then(|name| Name::new(name).ok()));
        let spec =
            object.as_ref().and_then(|(kind, name)| self.state.object(self.tenant, *kind, name));
        let deployment = match spec {
            Some(ObjectSpec::Route(route)) => Some(route.deployment.clone()),
            _ => found.of.map(|(row, _)| row.meta.name.clone()),
        };
        let update = found.of.filter(|(row, revision)| match row.rollout.as_deref() {
            Some(rollout) => rollout.stable != *revision,
            None => row.note.ran_at.is_none(),
        });
        let mut clusters: BTreeSet<Name> = found.clusters.iter().copied().cloned().collect();
        if clusters.is_empty() {
            let failed = update.and_then(|(row, _)| row.rollout.as_deref()?.failed_on());
            clusters.extend(failed);
        }
        Some(ProblemScope {
            since: found.is_dated.then_some(found.since),
            clusters,
            hosts: found.cases.iter().filter_map(|item| item.host()).cloned().collect(),
            deployment,
            object,
            update: update.map(|(_, revision)| revision),
        })
    }
}
