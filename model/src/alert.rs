//! Alerts: what each notifier has announced, and what its receiver has not accepted yet.
//!
//! The owner of a tenant decides when an alert fires or resolves. The log makes that durable before anything is sent,
//! so that the next owner sends the same message under the same id.

mod command;
mod silence;

pub use command::{AlertChange, AlertCommand, Announcement, DeliveryStep};
pub use silence::{Silence, is_below_key};

use crate::{Added, AlertHealth, Name, Revision, State, Timestamp};
use serde::{Deserialize, Serialize};

/// Most alerts of one notifier, resolved ones included.
pub const ALERTS_MAX: usize = 2_000;
/// Most alerts that one command changes.
pub const ALERT_CHANGES_MAX: usize = 100;
/// Most cases that the row of an incident lists, and that a silence names.
pub const INCIDENT_CASES_MAX: usize = 1_000;

/// The key of an alert's row.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct AlertKey {
    /// Tenant.
    pub tenant: Name,
    /// Notifier.
    pub notifier: Name,
    /// The name of the row: see [`AlertContent::row_name`].
    pub cause: String,
}

/// A job, host or cluster that an alert names.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct AlertExample {
    /// Resource name.
    pub resource: String,
    /// Name within the tenant.
    pub name: String,
    /// Its state in a word or two.
    pub state: String,
    /// The reason for that state.
    pub detail: String,
    /// Its cluster.
    pub cluster: Option<String>,
    /// Its host.
    pub host: Option<String>,
}

/// The harm of a case, the worst first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum AlertSeverity {
    /// Something does not work.
    Critical,
    /// Something needs attention, but still works.
    Warning,
}

impl AlertSeverity {
    /// Its word, as in the label `severity`.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Critical => "critical",
            Self::Warning => "warning",
        }
    }
}

/// The cases of one cause that began together. Receivers know it by its id and severity, so it never changes.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct AlertIncident {
    /// Some hexadecimal digits.
    pub id: String,
    /// That of its worst case.
    pub severity: AlertSeverity,
    /// The names of its oldest cases.
    pub names: Vec<String>,
}

/// A problem as it was announced.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct AlertContent {
    /// The worst health of its cases.
    pub health: AlertHealth,
    /// One sentence.
    pub title: String,
    /// The message of its first case, or the next step.
    pub text: String,
    /// Reason of its jobs; may be empty.
    pub reason: String,
    /// Its deployment; may be empty.
    pub deployment: String,
    /// Begin of its oldest case.
    pub since: Timestamp,
    /// Number of affected clusters.
    pub clusters: u32,
    /// Number of affected jobs or hosts.
    pub cases: u32,
    /// The labels that its clusters share, each with the number of healthy clusters that have it too.
    pub shared: Vec<(String, u32)>,
    /// Number of those healthy clusters.
    pub compared: u32,
    /// Its first cases.
    pub examples: Vec<AlertExample>,
    /// `None` if it fired below feature level 16, where a cause has one row for all its cases.
    pub incident: Added<1615, Option<AlertIncident>>,
}

impl AlertContent {
    /// The id of its incident; empty without one.
    pub fn incident_id(&self) -> &str {
        self.incident.0.as_ref().map_or("", |incident| &incident.id)
    }

    /// The name of its row among those of a notifier.
    pub fn row_name(&self, cause: &str) -> String {
        match self.incident_id() {
            "" => cause.to_owned(),
            id => format!("{cause}#{id}"),
        }
    }
}

/// One announcement or resolution.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct AlertNotice {
    /// The key of its alert.
    pub cause: String,
    /// The revision that recorded it. Revisions jump ahead after a restore, so none is used twice.
    pub sequence: Revision,
    /// The problem.
    pub content: AlertContent,
    /// Time of the alert's first announcement.
    pub fired_at: Timestamp,
    /// Time of its resolution.
    pub resolved_at: Option<Timestamp>,
}

impl AlertNotice {
    /// The name of its row among those of a notifier.
    pub fn row_name(&self) -> String {
        self.content.row_name(&self.cause)
    }
}

/// One incident at one notifier.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Alert {
    /// Its last announcement, or its resolution.
    pub last: AlertNotice,
    /// Time of its last announcement.
    pub announced_at: Timestamp,
    /// Number of cases in that announcement.
    pub count: u32,
    /// Begin of the newest of them.
    pub newest: Timestamp,
    /// Pause until the next update, in ms. Only earlier releases read it.
    pub pause_ms: u64,
    /// The sequence of the last notice that the receiver has accepted.
    pub delivered: Revision,
    /// The notices that no message has taken yet, oldest first. Announcements and resolutions alternate.
    pub waiting: Vec<AlertNotice>,
    /// Hashes of the names of its cases that have not ended, in order. Empty if they are too many, and below feature
    /// level 16.
    pub members: Added<1616, Vec<u64>>,
}

impl Alert {
    /// Whether it is announced and not resolved.
    pub fn is_firing(&self) -> bool {
        self.last.resolved_at.is_none()
    }

    /// Whether the receiver has accepted all its notices.
    pub fn is_delivered(&self) -> bool {
        self.delivered >= self.last.sequence
    }
}

/// A message that is sent, unchanged, until its receiver accepts it.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct AlertBatch {
    /// The revision that created it.
    pub sequence: Revision,
    /// The time of that revision.
    pub at: Timestamp,
    /// At most one for each alert.
    pub notices: Vec<AlertNotice>,
}

/// The reason why a notifier cannot send.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct DeliveryFailure {
    /// For people. It has no part of a secret.
    pub text: String,
    /// Time of the first failure since the last success.
    pub since: Timestamp,
    /// When the text was written.
    pub noted_at: Timestamp,
    /// Whether a check of the setup found it; `None` below feature level 16.
    pub by_check: Added<1696, Option<bool>>,
}

impl DeliveryFailure {
    /// Whether a check may end it. The failure of a real message ends only with a message.
    pub fn is_of_setup(&self) -> bool {
        self.by_check.0.unwrap_or_else(|| crate::replay::legacy_text::is_of_setup(&self.text))
    }
}

/// The progress of one notifier.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Delivery {
    /// The revision of the last evaluation that changed its alerts.
    pub recorded: Revision,
    /// The message that is being sent.
    pub batch: Option<AlertBatch>,
    /// When the receiver last accepted a message.
    pub succeeded_at: Option<Timestamp>,
    /// Set while attempts fail.
    pub failure: Option<DeliveryFailure>,
    /// Set while its heartbeat fails.
    pub heartbeat_failure: crate::Added<1634, Option<DeliveryFailure>>,
}

impl State {
    /// The alerts of a notifier, in order of their keys.
    pub fn alerts_of<'a>(
        &'a self,
        tenant: &'a Name,
        notifier: &'a Name,
    ) -> impl Iterator<Item = &'a Alert> {
        let first =
            AlertKey { tenant: tenant.clone(), notifier: notifier.clone(), cause: String::new() };
        self.alerts
            .range(first..)
            .take_while(move |(key, _)| key.tenant == *tenant && key.notifier == *notifier)
            .map(|(_, row)| row)
    }

    /// The progress of a notifier; `None` before its first alert.
    pub fn delivery(&self, tenant: &Name, notifier: &Name) -> Option<&Delivery> {
        self.deliveries.get(&(tenant.clone(), notifier.clone()))
    }

    pub(crate) fn put_alert(&mut self, key: &AlertKey, row: Option<&Alert>) {
        match row {
            Some(row) => self.alerts.put(key.clone(), row.clone()),
            None => drop(self.alerts.remove(key)),
        }
    }

    /// Removes the rows that a notifier has written.
    fn remove_alerts(&mut self, tenant: &Name, notifier: &Name) {
        let causes: Vec<String> =
            self.alerts_of(tenant, notifier).map(|row| row.last.row_name()).collect();
        for cause in causes {
            self.alerts.remove(&AlertKey {
                tenant: tenant.clone(),
                notifier: notifier.clone(),
                cause,
            });
        }
        self.deliveries.remove(&(tenant.clone(), notifier.clone()));
    }

    /// Removes a resource of a simple kind. A notifier takes its alerts along, and a source releases its resources.
    pub(crate) fn remove_object(&mut self, at: &(Name, crate::ObjectKind, Name)) {
        self.put_object(at.clone(), None);
        if at.1 == crate::ObjectKind::Notifier {
            self.remove_alerts(&at.0, &at.2);
        }
        if at.1 == crate::ObjectKind::GitSource {
            self.syncs.remove(&(at.0.clone(), at.2.clone()));
        }
    }
}
