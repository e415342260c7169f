//! The effect of a commit on work that runs only once: one-time tasks and operations.
//!
//! A one-time task cannot be changed, and keeps its targets when labels change. So the targets decide, and not the selector.

use super::removals::Judge;
use crate::changes::losses::{Loss, Losses, Thing};
use api::v1;
use model::{
    CommitResult, Key, ManagedKey, Name, ObjectKind, ObjectSpec, Revision, SeenCommit, State,
    TaskOwner, TaskState, TaskTarget,
};
use std::collections::BTreeSet;

/// Whether a target has ended or has to stop.
fn is_ending(row: &TaskTarget) -> bool {
    row.state.is_final() || row.order.as_ref().is_some_and(|order| order.cancel >= order.run)
}

impl Judge<'_> {
    /// Adds the clusters of deleted one-time tasks, and those among `changed` on which a run ends early.
    pub(super) fn add_lost_runs(self, changed: &[&Name], losses: &mut Losses) {
        let Self { tenant, before, after, .. } = self;
        for row in before.objects_of(tenant, ObjectKind::Task) {
            if !matches!(&row.spec, ObjectSpec::Task(task) if task.schedule.is_none()) {
                continue;
            }
            let (name, owner) = (&row.meta.name, TaskOwner::Task(row.meta.name.clone()));
            let mut add = |loss: Loss, cluster: &Name| {
                losses.entry((Thing::Run(name.clone()), loss)).or_default().insert(cluster.clone());
            };
            if after.task(tenant, name).is_none() {
                for (key, _) in before.targets_of(tenant, &owner, None) {
                    add(Loss::Removed, &key.cluster);
                }
                continue;
            }
            for &cluster in changed {
                for (key, was) in before.targets_of(tenant, &owner, Some(cluster)) {
                    let is = after.tasks.get(key);
                    let ends = is.is_none_or(|is| is_ending(is) && is.state != TaskState::Expired);
                    if ends && !is_ending(was) {
                        add(Loss::Displaced, cluster);
                    }
                }
            }
        }
    }

    pub(super) fn is_unfinished(self, task: &Name) -> bool {
        let owner = TaskOwner::Task(task.clone());
        self.before.targets_of(self.tenant, &owner, None).any(|(_, row)| !row.state.is_final())
    }

    /// The one-time tasks and operations that the commit starts, and that the source or a lost history has run already.
    pub(super) fn repeats(self) -> Vec<v1::Removal> {
        let Self { tenant, source, before, after, rows } = self;
        let is_restored = is_behind_restore(before, tenant, source);
        let was_applied = |key: ManagedKey| {
            before.source_sync(tenant, source).is_some_and(|sync| {
                sync.inventory.contains_key(&key) || sync.removed_runs.contains(&key)
            })
        };
        let mut started = BTreeSet::new();
        for row in rows {
            let Key::Object(_, kind, name) = &row.key else { continue };
            let spec = after.object(tenant, *kind, name);
            let runs_once = matches!(spec, Some(ObjectSpec::Operation(operation)) if operation.config.is_none())
                || matches!(spec, Some(ObjectSpec::Task(task)) if task.schedule.is_none());
            let had = before.object(tenant, *kind, name);
            if !runs_once || spec == had {
                continue;
            }
            if had.is_none() && was_applied(ManagedKey::Object(*kind, name.clone())) {
                let why = "its manifest was applied before; remove the manifest to prevent that";
                started.insert((*kind, name, why));
            } else if is_restored {
                let why = "the restored control plane does not know whether it has run";
                started.insert((*kind, name, why));
            }
        }
        let repeat = |(kind, name, why): (ObjectKind, &Name, &str)| v1::Removal {
            resource: format!("tenants/{tenant}/{}/{name}", kind.plural()),
            text: format!("{} {name} may run a second time, because {why}", kind.word()),
            ..Default::default()
        };
        started.into_iter().map(repeat).collect()
    }
}

/// Whether a source is from before the last restore, and has applied no commit since.
fn is_behind_restore(state: &State, tenant: &Name, source: &Name) -> bool {
    let restored_at: Revision = *state.globals.restored_at;
    let is_later = |seen: &SeenCommit| matches!(&seen.result, CommitResult::Applied { revision, .. } if *revision > restored_at);
    state.git_source(tenant, source).is_some_and(|(meta, _)| meta.uid.revision <= restored_at)
        && !state.source_sync(tenant, source).is_some_and(|sync| sync.commits.iter().any(is_later))
}
