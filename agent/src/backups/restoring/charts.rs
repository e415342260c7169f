//! Keeps charts at zero pods for a restore. Control never stops a chart, because that would uninstall its release.

use std::time::Duration;

use api::v1::{self, RestoreStep};
use model::{JobKey, VolumeKey};
use storage::Disk;
use tokio::time::Instant;

use crate::backups::BackupRunner;
use crate::backups::journal::Key;
use crate::backups::restore::Stage;

/// After a restore a chart waits at most this long for the order of its deployment's version.
const ORDER_WAIT_MAX: Duration = Duration::from_secs(60);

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
        // A rollback may arrive while its restore still waits for other jobs to stop.
        let entry = self.journal.entries.get(key);
        let is_local = entry.is_some_and(|entry| entry.update.find(&order.backup).is_some());
        let Some(saved) = self.journal.restores.get_mut(key) else { return };
        saved.holds_charts.0 = has_claim
            && match order.step() {
                RestoreStep::Exchange | RestoreStep::Undo => true,
                // Its other pods must not see half of a dump.
                RestoreStep::Load => matches!(saved.stage, Stage::Broken(_)),
                _ => *saved.holds_charts || is_local,
            };
        self.chart_deadlines.remove(key);
    }

    /// Lets the charts of ended restores go on, once the version before a rollback can no longer start in its place and
    /// ruin the data again. Returns whether there were any.
    pub(in crate::backups) fn release_charts(&mut self) -> bool {
        let (now, mut has_released) = (Instant::now(), false);
        for (key, saved) in &mut self.journal.restores {
            if saved.is_ordered || !*saved.holds_charts {
                continue;
            }
            let charts = self.users.get(key).and_then(|users| users.charts);
            let terms = self.journal.entries.get(key).and_then(|entry| entry.order.update.0);
            let deadline = *self.chart_deadlines.entry(key.clone()).or_insert(now + ORDER_WAIT_MAX);
            let waits = charts.is_some_and(|charts| {
                let is_outdated = terms.is_some_and(|terms| terms.revision != charts.ordered);
                charts.is_downloading || is_outdated && now < deadline
            });
            if !waits {
                self.chart_deadlines.remove(key);
                (saved.holds_charts.0, has_released) = (false, true);
            }
        }
        has_released
    }
}
