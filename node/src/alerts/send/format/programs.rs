//! The formats that programs read: Alertmanager's API, and the JSON of its webhooks.

use super::{Origin, fit, list, log_lines, names, text, time, title};
use crate::alerts::message::{Alert, Message, TEST_KEY};
use model::Timestamp;
use serde_json::{Map, Value, json};

/// Alerts and their bytes in one request. nginx accepts 1 MiB by default.
const LIMITS: (usize, usize) = (1_000, 900_000);
/// Alertmanager resolves an alert after this time without a message, so it has to outlast an outage.
const VALID_MS: u64 = 60 * 60 * 1_000;
/// A test is not repeated. It has to outlast the `group_wait` of a route.
const TEST_VALID_MS: u64 = 5 * 60 * 1_000;
/// The `endsAt` of a firing alert in a webhook.
const NO_END: &str = "0001-01-01T00:00:00Z";

fn rfc3339(moment: Timestamp) -> String {
    format!("{:.3}", time(moment))
}

/// Alertmanager knows an alert by all its labels, so they depend only on its incident and its sender.
fn labels(message: &Message, origin: &Origin, alert: &Alert) -> Value {
    let mut parts = alert.key.split('/');
    let kind = parts.next().unwrap_or_default();
    let mut letters = kind.chars().filter(char::is_ascii_alphanumeric);
    let first = letters.next().map(|letter| letter.to_ascii_uppercase());
    let name: String = first.into_iter().chain(letters).collect();
    let mut labels = json!({
        "alertname": format!("Muster{name}"),
        "severity": alert.severity.as_str(),
        "key": alert.key,
        "tenant": message.tenant.as_str(),
        "notifier": message.notifier.as_str(),
        "control_plane": origin.control_plane,
    });
    if let Some(deployment) = parts.next().filter(|_| kind == "jobs") {
        labels["deployment"] = deployment.into();
    }
    if !alert.incident.is_empty() {
        labels["incident"] = alert.incident.as_str().into();
    }
    labels
}

/// The fields that all formats for programs have.
pub(super) fn fields(message: &Message, origin: &Origin, alert: &Alert) -> Value {
    let annotations = [
        ("summary", title(alert)),
        ("description", text(alert)),
        ("health", alert.health.as_str().to_owned()),
        ("cases", alert.cases.to_string()),
        ("clusters", alert.clusters.to_string()),
        ("shared_labels", list(&alert.shared_labels)),
        ("examples", names(alert)),
        ("log_lines", log_lines(alert).join("\n")),
    ];
    let annotations: Map<String, Value> = annotations
        .into_iter()
        .filter(|(_, value)| !value.is_empty())
        .map(|(name, value)| (name.to_owned(), Value::String(value)))
        .collect();
    json!({
        "labels": labels(message, origin, alert),
        "annotations": annotations,
        "startsAt": rfc3339(alert.began_at),
        "generatorURL": origin.link(message, &alert.link).unwrap_or_default(),
    })
}

/// The bodies for `POST /api/v2/alerts`. An alert that was left out would end, so there may be several.
pub(in crate::alerts::send) fn alertmanager(message: &Message, origin: &Origin) -> Vec<Value> {
    let render = |alert: &Alert| {
        let valid_ms = if alert.key == TEST_KEY { TEST_VALID_MS } else { VALID_MS };
        let end = alert.ended_at.unwrap_or(origin.now.plus_ms(valid_ms));
        let mut value = fields(message, origin, alert);
        // Alertmanager rejects an end before the start.
        value["endsAt"] = rfc3339(end.max(alert.began_at)).into();
        if let (None, Some(fields)) = (&origin.console, value.as_object_mut()) {
            fields.remove("generatorURL");
        }
        value
    };
    let (mut bodies, mut rest) = (Vec::new(), message.alerts.as_slice());
    while !rest.is_empty() {
        let (shown, left_out) = fit(rest, LIMITS, render);
        bodies.push(Value::Array(shown));
        rest = left_out;
    }
    bodies
}

fn status(is_firing: bool) -> &'static str {
    if is_firing { "firing" } else { "resolved" }
}

/// The entries of a field that all alerts have alike.
fn common(alerts: &[Value], field: &str) -> Map<String, Value> {
    let first = alerts.first().and_then(|alert| alert[field].as_object());
    let mut shared = first.cloned().unwrap_or_default();
    shared.retain(|name, value| alerts.iter().all(|alert| alert[field][name.as_str()] == *value));
    shared
}

/// The message has one alert, so that the status of its group is that of the alert.
pub(in crate::alerts::send) fn webhook(message: &Message, origin: &Origin) -> Value {
    let identity = |alert: &Alert| message.identity(&origin.control_plane, alert);
    let (alerts, left_out) = fit(&message.alerts, LIMITS, |alert| {
        let mut value = fields(message, origin, alert);
        value["status"] = status(alert.is_firing()).into();
        value["endsAt"] = alert.ended_at.map_or_else(|| NO_END.to_owned(), rfc3339).into();
        value["fingerprint"] = identity(alert).chars().take(16).collect::<String>().into();
        value
    });
    json!({
        "version": "4",
        "groupKey": message.alerts.first().map(identity),
        "truncatedAlerts": left_out.len(),
        "status": status(message.alerts.iter().any(Alert::is_firing)),
        "receiver": message.notifier.as_str(),
        "groupLabels": { "tenant": message.tenant.as_str(), "notifier": message.notifier.as_str() },
        "commonLabels": common(&alerts, "labels"),
        "commonAnnotations": common(&alerts, "annotations"),
        "externalURL": origin.console.as_deref().unwrap_or_default(),
        "alerts": alerts,
    })
}
