//! The events of PagerDuty's Events API v2.

use super::{Origin, programs::fields, title};
use crate::alerts::message::{Alert, Message, TEST_KEY};
use serde_json::{Value, json};

/// One event for each alert, without the integration key.
pub(in crate::alerts::send) fn pagerduty(message: &Message, origin: &Origin) -> Vec<Value> {
    message.alerts.iter().map(|alert| event(message, origin, alert)).collect()
}

fn event(message: &Message, origin: &Origin, alert: &Alert) -> Value {
    // A test has to page even if the last one is still open.
    let key = if alert.key == TEST_KEY {
        message.id.clone()
    } else {
        message.identity(&origin.control_plane, alert)
    };
    if !alert.is_firing() {
        return json!({ "event_action": "resolve", "dedup_key": key });
    }
    let known = fields(message, origin, alert);
    let mut details = known["annotations"].clone();
    details["labels"] = known["labels"].clone();
    let mut event = json!({
        "event_action": "trigger",
        "dedup_key": key,
        "client": "muster",
        "payload": {
            "summary": format!("[{}] {}", message.tenant, title(alert)),
            "source": format!("muster/{}", message.tenant),
            "severity": alert.severity.as_str(),
            "timestamp": known["startsAt"],
            "class": known["labels"]["alertname"],
            "custom_details": details,
        },
    });
    if let Some(link) = origin.link(message, &alert.link) {
        event["links"] = json!([{ "href": link, "text": "Open in the console" }]);
    }
    event
}
