//! The state of a copy as its agent reports it.

use crate::{Added, Digest, Phase, Revision, Timestamp};
use serde::{Deserialize, Serialize};
use std::fmt;

/// The half of a placement that the host's agent writes, by reports.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct CurrentState {
    /// Phase.
    pub phase: Phase,
    /// Revision of the spec that runs.
    pub spec_revision: Revision,
    /// Image that runs.
    pub image: Digest,
    /// `ScheduledState::revision` of the order that the report follows.
    pub order: Revision,
    /// Number of the report. Control rejects a report with a lower number.
    pub number: ReportNumber,
    /// Start of this phase, on control's clock.
    pub since: Timestamp,
    /// Restarts on this host under this assignment.
    pub restarts: u32,
    /// Whether it has been `Running` for the anti-flap time.
    pub stable: bool,
    /// Whether its data directory was empty at the start although the job ran on another host
    /// before: data does not follow a move.
    pub data_left_behind: bool,
    /// Last error; boxed: healthy copies have none.
    pub error: Option<Box<JobError>>,
    /// See [`Report::still_ready`](crate::Report).
    pub still_ready: Added<1301, bool>,
    /// See [`Report::completed`](crate::Report).
    pub completed: Added<1542, bool>,
    /// See [`Report::download`](crate::Report).
    pub download: Added<1650, Option<Box<crate::Download>>>,
    /// See [`Report::ready_on_other_ports`](crate::Report).
    pub ready_on_other_ports: Added<1712, bool>,
}

/// Number of a host's report. The later report has the greater number.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
pub struct ReportNumber {
    /// Session of the report, as in `Contact::session`.
    pub session: u32,
    /// Position in the session, from 1.
    pub item: u32,
}

impl fmt::Display for ReportNumber {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}", self.session, self.item)
    }
}

/// The error of a copy that does not follow its order.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct JobError {
    /// Reason in one word, such as `OOM`; `docs/job-reasons.md` explains each.
    pub reason: String,
    /// One line for a person, at most 1,024 bytes.
    pub text: String,
    /// Whether the agent retries by itself.
    pub retryable: bool,
    /// Number of the attempt that failed, from 1.
    pub attempt: u32,
}
