//! The commands that the owner of a tenant proposes about its alerts.
//!
//! Two nodes may both act as the owner for a moment. So each step names what its proposer saw, and has no effect if
//! another step came first.

use super::AlertContent;
use crate::{Name, Revision, Timestamp, Uid};
use serde::{Deserialize, Serialize};

/// A command about alerts. Variants are appended only.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum AlertCommand {
    /// A step of a notifier.
    Step {
        /// Tenant.
        tenant: Name,
        /// Notifier.
        notifier: Name,
        /// Its uid: the name may be used again.
        uid: Uid,
        /// The step.
        step: DeliveryStep,
    },
    /// Delete the silences that ended a week ago.
    RemoveSilences {
        /// Tenant.
        tenant: Name,
    },
}

/// A step of a notifier. Variants are appended only.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum DeliveryStep {
    /// Store the result of an evaluation.
    Record {
        /// `Delivery::recorded` that the evaluation saw.
        seen: Revision,
        /// The time of the evaluation.
        at: Timestamp,
        /// An announcement comes with its cause, and any other change with the name of its row.
        changes: Vec<(String, AlertChange)>,
    },
    /// Put the waiting notices into a message, unless one is being sent.
    Batch {
        /// `Delivery::succeeded_at` that the proposer saw.
        seen: Option<Timestamp>,
    },
    /// The receiver has accepted a message.
    Succeed {
        /// Its sequence; `None` for a repetition of the firing alerts.
        batch: Option<Revision>,
    },
    /// A message could not be sent.
    Fail {
        /// Its sequence; `None` for a repetition of the firing alerts.
        batch: Option<Revision>,
        /// The reason.
        text: String,
        /// Whether a check of the setup found it; `None` below feature level 16.
        by_check: crate::Added<1695, Option<bool>>,
    },
    /// Only some recipients got a message. It is not sent again, but the notifier counts as failing.
    SucceedInPart {
        /// Its sequence.
        batch: Revision,
        /// The reason.
        text: String,
    },
    /// A heartbeat has failed for this reason, or has arrived again.
    Heartbeat(
        #[serde(serialize_with = "crate::common::added::added_value::<16, _, _>")] Option<String>,
    ),
}

/// A change of one alert. Variants are appended only.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum AlertChange {
    /// It fires, or has new cases.
    Announce(Box<Announcement>),
    /// It has ended.
    Resolve,
    /// Remove it, if its resolution is delivered.
    Forget,
    /// It has ended, and its resolution has this text.
    ResolveWith(String),
    /// It goes on with these cases. Its receiver is not told.
    SetMembers(#[serde(serialize_with = "crate::common::added::added_value::<16, _, _>")] Vec<u64>),
}

/// The fields of an [`Alert`](super::Alert) that an announcement sets.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Announcement {
    /// The problem.
    pub content: AlertContent,
    /// Number of its cases.
    pub count: u32,
    /// Begin of the newest of them.
    pub newest: Timestamp,
    /// Pause until the next update, in ms.
    pub pause_ms: u64,
    /// Hashes of its cases.
    pub members: crate::Added<1617, Vec<u64>>,
}

impl From<AlertCommand> for crate::Command {
    fn from(command: AlertCommand) -> Self {
        Self::Alert(Box::new(command))
    }
}
