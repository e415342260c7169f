//! Lets a migration wait for the copy of its deployment's data.

use model::{Name, Revision, Slot};
use storage::Disk;

use super::{Activity, TaskRunner};

/// A deployment with its cluster, and the spec revision of a migration.
type AwaitedCopy = ((Name, Name), Revision);

impl<D: Disk> TaskRunner<D> {
    /// The copy that the run at this position needs first. Only a migration has the slot of a job.
    pub(super) fn awaited_copy(&self, at: usize) -> Option<AwaitedCopy> {
        let run = self.journal.runs.get(at).filter(|run| run.progress.attempt == 0)?;
        let (job, revision) = (&run.order.job, run.order.workload.spec_revision);
        let place = (job.deployment.clone(), job.cluster.clone());
        let rule = self.copy_rules.get(&place).filter(|_| !matches!(job.slot, Slot::Run(_)))?;
        rule.holds_migration(revision).then_some((place, revision))
    }

    /// The copies for which migrations wait that could otherwise start now.
    pub(crate) fn held_migrations(&self) -> Vec<AwaitedCopy> {
        let ready = self.journal.runs.iter().enumerate().filter(|(at, run)| {
            matches!(self.activities.get(&run.claim), Some(Activity::Prepared(_)))
                && self.journal.may_start(*at, self.is_current)
        });
        ready.filter_map(|(at, _)| self.awaited_copy(at)).collect()
    }
}
