//! The summary of a deployment whose counts do not include all its clusters yet.

use crate::{Deployment, DeploymentState, Indicator, Summary};

impl Summary {
    /// Says that steps are left. A deployment that runs already stays `RUNNING`, because most work leaves its jobs alone.
    pub(super) fn in_steps(self, row: &Deployment) -> Self {
        let text = format!("a change has not reached all clusters yet; {}", self.text);
        if self.state != DeploymentState::Running || !row.in_progress {
            // The steps may correct the failure, so `--wait` must not take it for the result.
            let retryable = self.retryable || self.state == DeploymentState::Error;
            return Self { text, retryable, ..self };
        }
        let is_first = row.meta.generation <= 1;
        let state = if is_first { DeploymentState::Deploying } else { DeploymentState::Updating };
        Self { state, indicator: Indicator::InProgress, text, ..self }
    }
}
