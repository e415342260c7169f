//! Keeps charts at zero pods for a restore. Control never stops a chart, because that would uninstall its release.

use api::v1::{self, RestoreStep};
use model::{JobKey, Revision, VolumeKey};
use storage::Disk;

use crate::backups::BackupRunner;
use crate::backups::journal::Key;
use crate::backups::restore::Stage;

impl<D: Disk> BackupRunner<D> {
    /// Whether a restore keeps this chart down. The journal says so, because an agent may start without its uplink.
    pub(crate) fn holds_chart(&self, job: &JobKey) -> bool {
        let saved = self.journal.restores.get(&(job.deployment.clone(), job.cluster.clone()));
        saved.is_some_and(|saved| *saved.holds_charts)
    }

    pub(super) fn hold_charts(&mut self, key: &Key, order: &v1::RestoreOrder) {
        let tenant = &self.host.tenant;
        let has_claim = order.volumes.iter().any(|name| {
            let volume = VolumeKey::parse(tenant, &format!("{}/{}/{name}", key.0, key.1), tenant);
            volume.is_some_and(|volume| volume.id.claim().is_some())
        });
        let entry = self.journal.entries.get(key);
        let copy = entry.and_then(|entry| entry.update.find(&order.backup));
        let Some(saved) = self.journal.restores.get_mut(key) else { return };
        if let Some((copy, terms)) = copy.zip(entry.and_then(|entry| entry.order.update.0)) {
            // Only the first terms tell a rollback from a plain restore, because an update may follow either.
            let (update, id) = (copy.summary.before, Revision(order.id));
            let wanted = if terms.revision < update { id } else { terms.revision.min(id) };
            saved.left.0.get_or_insert(update..wanted);
        }
        saved.holds_charts.0 = has_claim
            && match order.step() {
                RestoreStep::Exchange | RestoreStep::Undo => true,
                // Its other pods must not see half of a dump.
                RestoreStep::Load => matches!(saved.stage, Stage::Broken(_)),
                // A rollback may arrive while its restore still waits for other jobs to stop.
                _ => *saved.holds_charts || copy.is_some(),
            };
    }
}
