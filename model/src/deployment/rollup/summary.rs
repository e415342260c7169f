//! Comparison and amendment of a summary.

use crate::{Counts, DeploymentState, Indicator, Status, Summary};

impl Summary {
    /// Whether a row already has this summary.
    pub(crate) fn is_of(&self, state: DeploymentState, counts: &Counts, status: &Status) -> bool {
        self.state == state
            && self.counts == *counts
            && self.indicator == status.indicator
            && self.text == status.text
            && self.retryable == status.retryable
            && self.attempt == status.attempt
    }

    pub(super) fn followed_by(self, more: Option<String>) -> Self {
        match more {
            Some(more) => Self { text: format!("{}; {more}", self.text), ..self },
            None => self,
        }
    }

    /// Says that a person has to choose a version, because jobs are newer than a restored backup.
    pub(super) fn with_newer_jobs(self) -> Self {
        let text = "its jobs are newer than the restored backup, and wait for a deployment or `muster rollout accept-backup`";
        Self {
            state: DeploymentState::Error,
            indicator: Indicator::Error,
            text: text.to_owned(),
            ..self
        }
    }
}
