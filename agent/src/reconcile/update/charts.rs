//! Describes the charts of each deployment, which the agent itself keeps down for a restore.

use model::DriverKind;

use super::copy::place_of;
use crate::agent_state::SavedJob;
use crate::reconcile::{ObservedJob, ReconcileInput, ReconcilePlan};

/// The charts of one deployment on this host.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ChartUsers {
    /// Whether one may have pods.
    pub has_pods: bool,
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
        if job.running_order().is_none() || !job.is_chart() {
            continue;
        }
        let users = plan.data_users.entry(place_of(key)).or_default();
        let charts = users.charts.get_or_insert_default();
        if input.is_moving(key) || input.found.get(key).is_some_and(ObservedJob::has_pods) {
            charts.has_pods = true;
            users.up.insert(key.clone());
        }
    }
}
