//! Estimates the work of a command before it is applied, so that a log entry can be limited in work.
//!
//! The size of a command says little: a few bytes may change hundreds of clusters. No decision depends on the estimate.

use crate::{Command, Name, ObjectKind, State, decide::items_of};

/// The most that a command for a whole fleet counts. Larger changes proceed in steps of this many clusters.
const CLUSTERS_MAX: usize = 256;
/// A batch with this much work has an entry of its own, so its other commands are not looked at.
const BATCH_MAX: usize = 4 * CLUSTERS_MAX;

impl State {
    /// About how many jobs, hosts or clusters `command` changes; at least 1.
    pub fn work_of(&self, command: &Command) -> usize {
        let fleet = |tenant: &Name| self.clusters_of(tenant).take(CLUSTERS_MAX).count();
        let of_object = |tenant: &Name, kind: ObjectKind, name: &Name| {
            if kind == ObjectKind::Site {
                self.hosts_at(tenant, name).take(CLUSTERS_MAX).count()
            } else if kind.is_of_releases() || command.changed_tenant().is_some() {
                fleet(tenant)
            } else {
                0
            }
        };
        let work = match command {
            Command::Batch(commands) | Command::BatchSince { commands, .. } => {
                commands.iter().fold(0, |sum, command| {
                    if sum < BATCH_MAX { sum + self.work_of(command) } else { sum }
                })
            }
            Command::InSteps { command, .. } => self.work_of(command),
            // A step also reads rows that it leaves alone. So it shares an entry with reports, but not with another step.
            Command::ContinueWork { tenant, step, rows } => {
                let is_open = self.pending_work(tenant).is_some_and(|work| work.steps <= *step);
                if is_open { (*rows as usize).min(BATCH_MAX) * 3 / 2 } else { 0 }
            }
            Command::ApplyDeployment { tenant, .. }
            | Command::DeleteDeployment { tenant, .. }
            | Command::RetryDeployment { tenant, .. }
            | Command::AdvanceRollout { tenant, .. }
            | Command::AdvanceTime { tenant }
            | Command::DeleteTenant { tenant } => fleet(tenant),
            Command::ApplyObject { tenant, draft, spec } => {
                of_object(tenant, spec.kind(), &draft.name)
            }
            Command::DeleteObject { tenant, kind, name } => of_object(tenant, *kind, name),
            other => items_of(other),
        };
        work.max(1)
    }
}
