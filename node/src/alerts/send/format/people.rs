//! The formats that people read: Slack, Teams and mail.

use super::{Origin, fit, line, list, log_lines, names, text, time, title};
use crate::alerts::message::{Alert, Message, TEST_KEY};
use model::Timestamp;
use serde_json::{Value, json};

/// Alerts and their bytes. Slack takes 50 blocks, of which an alert has two, or three with log lines.
const SLACK_LIMITS: (usize, usize) = (16, 11_000);
const SLACK_SECTION_CHARS_MAX: usize = 3_000;
/// Teams drops a message above 28 KB, including the parts that it adds, after it has accepted it.
const TEAMS_LIMITS: (usize, usize) = (20, 18_000);
const MAIL_ALERTS_MAX: usize = 100;
const SUMMARY_CHARS_MAX: usize = 150;
const OPEN: &str = "Open in the console";

/// `2 firing, 1 resolved`.
fn counts(alerts: &[Alert]) -> String {
    let firing = alerts.iter().filter(|alert| alert.is_firing()).count();
    let parts = [(firing, "firing"), (alerts.len() - firing, "resolved")];
    let parts = parts.into_iter().filter(|(number, _)| *number > 0);
    parts.map(|(number, word)| format!("{number} {word}")).collect::<Vec<_>>().join(", ")
}

fn heading(alert: &Alert) -> String {
    let state = match alert.ended_at {
        Some(_) => "resolved",
        None if alert.key == TEST_KEY => "test",
        None => alert.health.as_str(),
    };
    format!("{}: {}", state.to_uppercase(), title(alert))
}

/// One line for a subject or a notification.
fn summary(message: &Message) -> String {
    let text = match message.alerts.as_slice() {
        [] => "no alerts".to_owned(),
        [only] => heading(only),
        all @ [first, ..] => format!("{} - {}", counts(all), heading(first)),
    };
    line(&format!("[{}] {text}", message.tenant), SUMMARY_CHARS_MAX)
}

/// The lines below a heading.
fn details(alert: &Alert) -> Vec<String> {
    let shown = |moment: Timestamp| time(moment).strftime("%Y-%m-%d %H:%M UTC").to_string();
    let affected = match (alert.cases, alert.clusters) {
        (0 | 1, _) => String::new(),
        (cases, 0 | 1) => cases.to_string(),
        (cases, clusters) => format!("{cases} in {clusters} clusters"),
    };
    let incident = match alert.incident.as_str() {
        "" => String::new(),
        id => format!("{id}, {}", alert.severity.as_str()),
    };
    let facts = [
        ("Details", api::wording::for_people(&text(alert))),
        ("Last lines", alert.logs_command.clone()),
        ("Affected", affected),
        ("Shared labels", list(&alert.shared_labels)),
        ("Examples", names(alert)),
        ("Began", shown(alert.began_at)),
        ("Ended", alert.ended_at.map(shown).unwrap_or_default()),
        ("Incident", incident),
    ];
    let facts = facts.into_iter().filter(|(_, value)| !value.is_empty());
    facts.map(|(name, value)| format!("{name}: {value}")).collect()
}

/// The last line: the alerts that did not fit, and the sender.
fn footer(message: &Message, left_out: &[Alert]) -> String {
    let sender = format!("Sent by the notifier {} of tenant {}.", message.notifier, message.tenant);
    if left_out.is_empty() {
        return sender;
    }
    format!("Left out: {}. `muster get alerts` lists all. {sender}", counts(left_out))
}

/// Escapes the three characters with which Slack marks mentions and links, within a length.
fn slack_escaped(text: &str) -> String {
    let escaped = text.replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;");
    if escaped.chars().count() <= SLACK_SECTION_CHARS_MAX {
        return escaped;
    }
    escaped.chars().take(SLACK_SECTION_CHARS_MAX - 1).chain(['…']).collect()
}

pub(in crate::alerts::send) fn slack(message: &Message, origin: &Origin) -> Value {
    let plain =
        |text: &str| json!({ "type": "plain_text", "text": slack_escaped(text), "emoji": false });
    let (shown, left_out) = fit(&message.alerts, SLACK_LIMITS, |alert| {
        let lines = format!("{}\n{}", heading(alert), details(alert).join("\n"));
        let mut blocks = vec![json!({ "type": "section", "text": plain(&lines) })];
        let log = log_lines(alert).join("\n");
        if !log.is_empty() {
            blocks.push(json!({ "type": "section", "text": plain(&log) }));
        }
        if let Some(link) = origin.link(message, &alert.link) {
            let link = format!("<{}|{OPEN}>", slack_escaped(&link));
            let link = json!({ "type": "mrkdwn", "text": link, "verbatim": true });
            blocks.push(json!({ "type": "context", "elements": [link] }));
        }
        Value::Array(blocks)
    });
    let mut blocks: Vec<Value> =
        shown.iter().filter_map(Value::as_array).flatten().cloned().collect();
    blocks.push(json!({ "type": "context", "elements": [plain(&footer(message, left_out))] }));
    // Chats that imitate Slack's webhooks take a bare `@channel` for a mention.
    let notification = slack_escaped(&summary(message)).replace('@', "@\u{200b}");
    json!({ "text": notification, "mrkdwn": false, "unfurl_links": false, "blocks": blocks })
}

/// A paragraph of a card. Unlike a `TextBlock`, a `TextRun` has no Markdown.
fn paragraph(text: &str, mut run: Value) -> Value {
    run["type"] = "TextRun".into();
    run["text"] = text.into();
    json!({ "type": "RichTextBlock", "spacing": "Small", "inlines": [run] })
}

pub(in crate::alerts::send) fn teams(message: &Message, origin: &Origin) -> Value {
    let (mut body, left_out) = fit(&message.alerts, TEAMS_LIMITS, |alert| {
        let color = if alert.is_firing() { "Attention" } else { "Good" };
        let mut items =
            vec![paragraph(&heading(alert), json!({ "weight": "Bolder", "color": color }))];
        items.extend(details(alert).iter().map(|line| paragraph(line, json!({}))));
        let code = json!({ "fontType": "Monospace" });
        items.extend(log_lines(alert).iter().map(|line| paragraph(line, code.clone())));
        if let Some(link) = origin.link(message, &alert.link) {
            let action = json!({ "type": "Action.OpenUrl", "title": OPEN, "url": link });
            items.push(json!({ "type": "ActionSet", "actions": [action] }));
        }
        json!({ "type": "Container", "separator": true, "items": items })
    });
    body.push(paragraph(&footer(message, left_out), json!({ "isSubtle": true })));
    let card = json!({
        "$schema": "http://adaptivecards.io/schemas/adaptive-card.json",
        "type": "AdaptiveCard",
        "version": "1.4",
        "msteams": { "width": "Full" },
        "body": body,
    });
    let attachment =
        json!({ "contentType": "application/vnd.microsoft.card.adaptive", "content": card });
    json!({ "type": "message", "attachments": [attachment] })
}

/// The subject and the text of a mail.
pub(in crate::alerts::send) fn mail(message: &Message, origin: &Origin) -> (String, String) {
    let (shown, left_out) = message.alerts.split_at(message.alerts.len().min(MAIL_ALERTS_MAX));
    let mut lines = Vec::new();
    for alert in shown {
        lines.push(heading(alert));
        let log = log_lines(alert).into_iter().map(|line| format!("| {line}"));
        let below = details(alert).into_iter().chain(log).chain(origin.link(message, &alert.link));
        lines.extend(below.map(|line| format!("  {line}")));
        lines.push(String::new());
    }
    lines.push(footer(message, left_out));
    // Mail programs would decode the text after `=?`, which could hold a line break.
    (summary(message).replace("=?", "= ?"), lines.join("\n"))
}
