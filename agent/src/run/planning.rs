//! Gathers the input of a plan.

use storage::Disk;

use super::AgentLoop;
use crate::backups::BackupRunner;
use crate::host::naming::job_id;
use crate::moves::MoveRunner;
use crate::reconcile::{ReconcileInput, ReconcilePlan, reconcile};
use crate::volumes::claims::job_of;

impl<D: Disk> AgentLoop<D> {
    pub(super) fn plan(&mut self) -> ReconcilePlan {
        self.log.follow_reserve();
        self.follow_downloads();
        let now_boot_ms = self.deps.driver.boottime_ms();
        let lease = self.lease_for_plan(now_boot_ms);
        let runner = self.backups.as_ref();
        self.tasks.copy_rules = runner.map(BackupRunner::copy_rules).unwrap_or_default();
        let mut suspended = runner.map(BackupRunner::suspended).unwrap_or_default();
        suspended.extend(self.volumes.lost_claims.iter().filter_map(|claim| {
            let key = job_of(claim)?;
            let why = format!(
                "its claim is lost: restore it, or run `muster volume accept-loss {claim}`"
            );
            self.log.state().job(&key)?.is_chart().then_some((key, why))
        }));
        let held = self.log.state().jobs().filter(|(key, job)| {
            runner.is_some_and(|runner| runner.holds_chart(key)) && job.is_chart()
        });
        suspended.extend(
            held.map(|(key, _)| (key.clone(), "waits for the restore of its data".to_owned())),
        );
        suspended.extend(self.moves.iter().flat_map(MoveRunner::suspended));
        let hook_waits = self.busy.keys().filter_map(|key| {
            Some((key.clone(), self.deps.driver.pods()?.wait_of(&job_id(key)?)?))
        });
        let mut plan = reconcile(&ReconcileInput {
            agent_state: self.log.state(),
            orders_received: self.orders_received,
            found: &self.found,
            busy: &self.busy,
            downloads: &self.downloads.states(),
            images: &self.images,
            pulled: self.deps.driver.pods().map(|_| &self.downloads.pulled),
            unusable_secrets: &self.unusable_secrets,
            data: &self.data,
            suspended: &suspended,
            hook_waits: &hook_waits.collect(),
            copy_rules: &self.tasks.copy_rules,
            idle: Some(&self.idle.answers),
            lease,
            now_boot_ms,
            tuning: &self.config.tuning,
        });
        self.idle.of_updates = std::mem::take(&mut plan.idle_questions);
        self.request_copies(&mut plan);
        plan
    }
}
