//! Describes the charts of each deployment, which the agent itself keeps down for a restore.

use model::{DriverKind, Revision};

use super::copy::place_of;
use crate::agent_state::SavedJob;
use crate::reconcile::pull::awaits_pull;
use crate::reconcile::{ObservedJob, ReconcileInput, ReconcilePlan};

/// The charts of one deployment on this host.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ChartUsers {
    /// Whether one may have pods.
    pub has_pods: bool,
    /// Whether one is rolled back to a version that still lacks an image or a secret.
    pub is_downloading: bool,
    /// The newest spec revision among their orders.
    pub ordered: Revision,
}

impl SavedJob {
    /// Whether it is a chart, or about to become one.
    pub(crate) fn is_chart(&self) -> bool {
        let launched = self.launch.iter().map(|last| &last.workload);
        let ordered = self.order.iter().map(|order| &order.scheduled.workload);
        launched.chain(ordered).any(|workload| workload.driver == DriverKind::Helm)
    }
}

pub(super) fn describe_charts(input: &ReconcileInput<'_>, plan: &mut ReconcilePlan) {
    for (key, job) in input.agent_state.jobs() {
        let Some(order) = job.running_order().filter(|_| job.is_chart()) else { continue };
        let users = plan.data_users.entry(place_of(key)).or_default();
        let (charts, workload) = (users.charts.get_or_insert_default(), &order.scheduled.workload);
        if input.is_moving(key) || input.found.get(key).is_some_and(ObservedJob::has_pods) {
            charts.has_pods = true;
            users.up.insert(key.clone());
        }
        let has_failed =
            job.retry_of(order).is_some_and(|retry| retry.fell_back || retry.permanent);
        let is_rollback = *job.update.rules.is_rollback || job.update.rules.rolls_back.is_some();
        charts.is_downloading |= is_rollback
            && !has_failed
            && (!input.has_images(workload)
                || input.unusable_secrets.contains_key(key)
                || awaits_pull(input, (key, job), order));
        charts.ordered = charts.ordered.max(workload.spec_revision);
    }
}
