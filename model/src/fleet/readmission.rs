//! The return of a host whose certificate has expired while it was away.
//!
//! Its machine proves the host's key to a control node, which records the request. After an operator's approval the
//! machine gets a new certificate. Its next session ends the matter, so a lost answer needs no second approval.

use crate::{Host, Timestamp};
use serde::{Deserialize, Serialize};

/// The request of a host for a new certificate.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Readmission {
    /// Start of the wait.
    pub asked_at: Timestamp,
    /// End of the approval, once an operator has given it.
    pub approved_until: Option<Timestamp>,
}

impl Readmission {
    /// An approval holds this long, in ms. The shop may be closed when an operator gives it.
    pub(crate) const APPROVAL_MS: u64 = 7 * 24 * 60 * 60 * 1_000;
}

impl Host {
    /// Since when it has waited for an operator to approve a new certificate.
    pub fn awaits_readmission(&self) -> Option<Timestamp> {
        let waiting = self.readmission.0.filter(|own| own.approved_until.is_none());
        waiting.filter(|_| self.meta.deletion.is_none()).map(|own| own.asked_at)
    }

    /// Whether its machine may get a new certificate at this time.
    pub fn is_readmitted(&self, now: Timestamp) -> bool {
        self.readmission.0.and_then(|own| own.approved_until).is_some_and(|end| now < end)
    }
}
