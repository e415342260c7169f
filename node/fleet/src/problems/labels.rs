//! Problems of labels that placeholders need, and that clusters or hosts lack.

use super::ProblemGroup;
use crate::FleetView;
use api::v1::Health;
use model::{Deployment, Object, ObjectKind, TaskOwner, TaskTarget};

impl<'a> FleetView<'a> {
    /// The clusters on which a deployment waits for labels or for their own secrets, and those on which it runs without labels.
    pub(super) fn of_labels(self, row: &'a Deployment) -> Vec<ProblemGroup<'a>> {
        let (name, mut groups) = (&row.meta.name, [None, None, None, None]);
        for (cluster, note) in self.state.label_notes(self.tenant, name) {
            let at = (self.tenant.clone(), name.clone(), cluster.clone());
            let Some(part) = self.state.deployment_clusters.get(&at) else { continue };
            let health = match (note.is_kept, row.counts.running) {
                (true, _) => Health::Idle,
                (false, 0) if row.rollout.is_none() => Health::Failing,
                (false, _) => Health::Degraded,
            };
            let kind = 2 * usize::from(*note.is_of_secret) + usize::from(note.is_kept);
            let id = ["labels", "kept-labels", "site-secrets", "failed-secrets"][kind];
            let found = groups[kind].get_or_insert_with(|| ProblemGroup {
                of: Some((row, row.revision_on(part))),
                ..ProblemGroup::new(format!("{id}/{name}"), health, self.now)
            });
            found.add_cluster(self, cluster, part.status.since);
            if found.needs_text_of(cluster) {
                found.text.clone_from(&note.text);
            }
        }
        let titled = |(found, verb): (Option<ProblemGroup<'a>>, &str)| {
            let found = found?;
            let title = format!("{name} {verb} on {}", found.places());
            Some(ProblemGroup { title, ..found })
        };
        let verbs = [
            "waits for a label",
            "runs without a label",
            "waits for a secret",
            "runs with an earlier secret",
        ];
        groups.into_iter().zip(verbs).filter_map(titled).collect()
    }

    /// Tasks and databases that wait for labels.
    pub(super) fn of_labels_of_tasks(self) -> Vec<ProblemGroup<'a>> {
        let one = |(owner, _): (TaskOwner, &Object)| {
            if self.state.task_counts(self.tenant, &owner).is_finished() {
                return None;
            }
            let id = format!("labels/{owner}");
            let found = self.of_targets(id, &owner, TaskTarget::waits_for_label)?;
            let is_task = owner.kind() == Some(ObjectKind::Task);
            let (kind, name) = (if is_task { "Task" } else { "Database" }, owner.name());
            let title = format!("{kind} {name} waits for a label on {}", found.places());
            Some(ProblemGroup { title, health: Health::Degraded, ..found })
        };
        self.state.task_owners(self.tenant).filter_map(one).collect()
    }
}
