//! The message of a notifier, before it gets the format of its receiver.

use model::{AlertHealth, Name, Timestamp};
use sha2::{Digest, Sha256};

/// The key of the alert that `muster notifier test` sends.
pub(crate) const TEST_KEY: &str = "test";

/// The alerts that a notifier sends together.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Message {
    /// The same for every attempt, also of another control node. See [`Message::id_of`].
    pub id: String,
    /// The tenant.
    pub tenant: Name,
    /// The notifier's name.
    pub notifier: Name,
    /// The alerts, the most important first: a receiver with a size limit gets only the first ones.
    pub alerts: Vec<Alert>,
}

/// One cause, with all its cases. Its texts may come from jobs; the formats escape and shorten them.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Alert {
    /// Names the cause for as long as it lasts, such as `lost` or `jobs/shop/web/CRASHED`.
    pub key: String,
    /// Its health.
    pub health: AlertHealth,
    /// One line, such as `shop 2.1 crashes on 300 clusters`.
    pub title: String,
    /// The reason, or an empty text.
    pub text: String,
    /// Number of its jobs, hosts or clusters.
    pub cases: u32,
    /// Number of the clusters that they are in.
    pub clusters: u32,
    /// Labels that set these clusters apart, each as `key=value`.
    pub shared_labels: Vec<String>,
    /// Names of some cases.
    pub examples: Vec<String>,
    /// The command that shows the last lines of its failed jobs, or an empty text.
    pub logs_command: String,
    /// When it began.
    pub began_at: Timestamp,
    /// When it was resolved; `None` while it fires.
    pub ended_at: Option<Timestamp>,
    /// Its page in the console, as the part of the address after `/ui/`; empty for the tenant's alerts.
    pub link: String,
}

impl Message {
    /// An id that depends only on `parts`, and is valid in any header.
    pub fn id_of<T: AsRef<[u8]>>(parts: impl IntoIterator<Item = T>) -> String {
        let mut hash = Sha256::new();
        for part in parts {
            hash.update((part.as_ref().len() as u64).to_be_bytes());
            hash.update(part.as_ref());
        }
        hex::encode(&hash.finalize()[..16])
    }
}

impl Alert {
    /// Whether it is not resolved.
    pub fn is_firing(&self) -> bool {
        self.ended_at.is_none()
    }
}
