//! The message of a notifier, before it gets the format of its receiver.

use model::{AlertHealth, AlertNotice, AlertSeverity, Name, Timestamp};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use sha2::{Digest, Sha256};

/// The key of the alert that `muster notifier test` sends.
pub(crate) const TEST_KEY: &str = "test";
/// The characters of a key that are encoded in a link.
const IN_QUERY: &AsciiSet = &NON_ALPHANUMERIC.remove(b'/').remove(b'-');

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

/// One incident, with all its cases. Its texts may come from jobs; the formats escape and shorten them.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Alert {
    /// Names the cause for as long as it lasts, such as `lost` or `jobs/shop/web/CRASHED`.
    pub key: String,
    /// Tells it from other incidents of its cause. Empty for a test, and if it fired below feature level 16.
    pub incident: String,
    /// The same in all its messages.
    pub severity: AlertSeverity,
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
    /// These lines, masked, if its notifier asks for them.
    pub log_lines: Vec<String>,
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

    /// The key under which a receiver opens and closes one of its alerts.
    pub fn identity(&self, control_plane: &str, alert: &Alert) -> String {
        let parts =
            [control_plane, self.tenant.as_str(), self.notifier.as_str(), alert.key.as_str()];
        let incident = Some(alert.incident.as_str()).filter(|id| !id.is_empty());
        Self::id_of(parts.into_iter().chain(incident))
    }
}

impl Alert {
    /// A firing warning without texts and cases.
    pub fn new(key: &str, health: AlertHealth, began_at: Timestamp) -> Self {
        Self {
            key: key.to_owned(),
            incident: String::new(),
            severity: AlertSeverity::Warning,
            health,
            title: String::new(),
            text: String::new(),
            cases: 0,
            clusters: 0,
            shared_labels: Vec::new(),
            examples: Vec::new(),
            logs_command: String::new(),
            log_lines: Vec::new(),
            began_at,
            ended_at: None,
            link: String::new(),
        }
    }

    /// The alert of a stored notice.
    pub(super) fn of(tenant: &Name, notice: &AlertNotice) -> Self {
        let (content, key) = (&notice.content, notice.cause.as_str());
        let mut link = format!("#/{tenant}/alerts?key={}", utf8_percent_encode(key, IN_QUERY));
        // Receivers match the messages of an alert by its start too, so one of an earlier release keeps it.
        let mut began_at = notice.fired_at;
        if let Some(incident) = &*content.incident {
            (link, began_at) = (format!("{link}&incident={}", incident.id), content.since);
        }
        Self {
            incident: content.incident_id().to_owned(),
            severity: severity_of(notice),
            title: content.title.clone(),
            text: content.text.clone(),
            cases: content.cases,
            clusters: content.clusters,
            shared_labels: content.shared.iter().map(|(label, _)| label.clone()).collect(),
            examples: names_of(notice),
            logs_command: logs_command(notice),
            ended_at: notice.resolved_at,
            link,
            ..Self::new(key, content.health, began_at)
        }
    }

    /// Whether it is not resolved.
    pub fn is_firing(&self) -> bool {
        self.ended_at.is_none()
    }
}

/// The severity of a notice. Below feature level 16 it followed from the key, and a label must not change.
pub(super) fn severity_of(notice: &AlertNotice) -> AlertSeverity {
    match (&*notice.content.incident, notice.cause.split('/').next()) {
        (Some(incident), _) => incident.severity,
        (None, Some("hosts" | "waiting" | "approval" | "notifiers")) => AlertSeverity::Warning,
        (None, _) => AlertSeverity::Critical,
    }
}

/// The cases that a notice names.
pub(super) fn names_of(notice: &AlertNotice) -> Vec<String> {
    match &*notice.content.incident {
        Some(incident) => incident.names.clone(),
        None => notice.content.examples.iter().map(|example| example.name.clone()).collect(),
    }
}

/// The command for the last lines of jobs that have failed, or of a failed update; otherwise an empty text.
fn logs_command(notice: &AlertNotice) -> String {
    let content = &notice.content;
    let has_failed = matches!(
        content.reason.as_str(),
        "CRASHED" | "OOM" | "EXITED_UNREADY" | "UNHEALTHY" | model::UNSTABLE | model::REGRESSION
    );
    let is_failed_update = notice.cause.starts_with("update/")
        && content.reason.is_empty()
        && content.health == AlertHealth::Failing;
    if (has_failed || is_failed_update) && !content.deployment.is_empty() {
        format!("muster logs {} --previous", content.deployment)
    } else {
        String::new()
    }
}
