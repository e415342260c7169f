//! An update for a reader who sees only some of its clusters. It may have halted on the others, so nothing says that
//! it is near, and it has no waves.

use crate::FleetView;
use api::{convert::time_to_proto, v1};
use model::{Deployment, DeploymentState, Name};

impl FleetView<'_> {
    /// Whether a deployment may have clusters that the reader does not see.
    pub fn is_partial(self, deployment: &Name) -> bool {
        self.state.narrowed_to().is_some_and(|limits| !limits.permits_deployment(deployment))
    }

    /// Removes the wave of a partly visible update, and dates its status no earlier than its generation.
    pub fn hide_waves(self, row: &Deployment, message: &mut v1::Deployment) {
        let Some(rollout) = message.rollout.as_mut().filter(|_| self.is_partial(&row.meta.name))
        else {
            return;
        };
        rollout.wave = 0;
        if let (Some(status), DeploymentState::Updating) = (&mut message.status, row.state) {
            status.since = time_to_proto(row.status.since.max(row.note.at));
        }
    }

    /// The verdict in place of "updating", while a cluster of such a reader lacks the update.
    pub(crate) fn of_unreached(self, row: &Deployment, verdict: v1::Verdict) -> v1::Verdict {
        let (name, generation) = (&row.meta.name, row.meta.generation);
        let is_updating = verdict.reason() == v1::VerdictReason::Updating && row.rollout.is_some();
        if !is_updating || !self.is_partial(name) {
            return verdict;
        }
        let parts = self.state.deployment_clusters_of(self.tenant, name);
        let parts = parts.filter(|(_, part)| row.follows_updates(part));
        let (reached, rest): (Vec<_>, Vec<_>) =
            parts.partition(|(_, part)| row.revision_on(part) == row.workload_revision);
        if rest.is_empty() {
            return verdict;
        }
        let all = if reached.is_empty() { "" } else { "all " };
        let text = format!(
            "generation {generation} of deployment {name} has not reached {all}your clusters"
        );
        v1::Verdict { reason: v1::VerdictReason::Waiting.into(), text, ..verdict }
    }
}
