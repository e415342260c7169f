//! Gives a message the form that its receiver reads. Texts of jobs stay text, and each size has a bound.

mod pagerduty;
mod people;
mod programs;

pub(super) use pagerduty::pagerduty;
pub(super) use people::{mail, slack, teams};
pub(super) use programs::{alertmanager, webhook};

use crate::alerts::{
    last_lines,
    message::{Alert, Message},
};
use model::{Notifier, NotifierType, Timestamp};
use percent_encoding::{AsciiSet, CONTROLS, utf8_percent_encode};
use reqwest::Url;
use serde_json::{Value, json};

const TITLE_CHARS_MAX: usize = 200;
const TEXT_CHARS_MAX: usize = 600;
const ITEM_CHARS_MAX: usize = 150;
const ITEMS_MAX: usize = 5;
const NAMES_CHARS_MAX: usize = 1_500;
/// The size of the alerts in one message to a chat, and the share of an alert's frame and link in it.
const CHAT_BYTES: (usize, usize) = (10_000, 700);
/// The characters that would end a link in Slack or in a mail.
const ENDS_LINK: &AsciiSet = &CONTROLS.add(b' ').add(b'"').add(b'<').add(b'>').add(b'|');

/// Where and when a message is sent.
pub(super) struct Origin {
    /// The id of the control plane.
    pub(super) control_plane: String,
    /// The address of the console, which ends with `/ui/`.
    pub(super) console: Option<String>,
    pub(super) now: Timestamp,
}

impl Origin {
    /// The link to a page, or with an empty one to the tenant's alerts.
    fn link(&self, message: &Message, page: &str) -> Option<String> {
        let console = self.console.as_ref()?;
        Some(match page {
            "" => format!("{console}#/{}/alerts", message.tenant),
            page => format!("{console}{}", utf8_percent_encode(page, ENDS_LINK)),
        })
    }
}

/// The number of the first alerts that make one message of a notifier. It does not depend on log lines, which only one
/// node may have.
pub(in crate::alerts) fn capacity(notifier: &Notifier, alerts: &[Alert]) -> usize {
    match notifier.kind {
        // Their receivers open and close an incident by a key of the whole request.
        NotifierType::Webhook | NotifierType::Pagerduty => alerts.len().min(1),
        NotifierType::Mail | NotifierType::Alertmanager => alerts.len(),
        NotifierType::Slack | NotifierType::Teams => {
            let mut bytes = 0;
            let fitting = alerts.iter().take_while(|alert| {
                let texts = [title(alert), text(alert), names(alert), list(&alert.shared_labels)];
                let has_lines = *notifier.log_lines > 0 && !alert.logs_command.is_empty();
                let lines = if has_lines { 2 * last_lines::BYTES_MAX } else { 0 };
                bytes += CHAT_BYTES.1 + size(&json!(texts)) + lines;
                bytes <= CHAT_BYTES.0
            });
            fitting.count().max(1).min(alerts.len())
        }
    }
}

/// Whether an address names a machine. That of a port which listens on all addresses does not.
pub(super) fn can_be_opened(url: &str) -> bool {
    Url::parse(url).is_ok_and(|url| !matches!(url.host_str(), None | Some("0.0.0.0" | "[::]")))
}

/// One line of at most `chars_max` characters, without any that steer a terminal or reverse the text.
fn line(text: &str, chars_max: usize) -> String {
    let is_gap = |letter: char| {
        letter.is_whitespace()
            || letter.is_control()
            || matches!(letter, '\u{202a}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
    };
    let words: Vec<_> = text.split(is_gap).filter(|word| !word.is_empty()).collect();
    let joined = words.join(" ");
    if joined.chars().count() <= chars_max {
        return joined;
    }
    joined.chars().take(chars_max - 1).chain(['…']).collect()
}

fn title(alert: &Alert) -> String {
    line(&alert.title, TITLE_CHARS_MAX)
}

fn text(alert: &Alert) -> String {
    line(&alert.text, TEXT_CHARS_MAX)
}

fn list(items: &[String]) -> String {
    let items = items.iter().take(ITEMS_MAX).map(|item| line(item, ITEM_CHARS_MAX));
    items.collect::<Vec<_>>().join(", ")
}

fn names(alert: &Alert) -> String {
    line(&alert.examples.join(", "), NAMES_CHARS_MAX)
}

fn log_lines(alert: &Alert) -> Vec<String> {
    let lines = alert.log_lines.iter().map(|text| line(text, last_lines::BYTES_MAX));
    lines.filter(|text| !text.is_empty()).collect()
}

fn time(moment: Timestamp) -> jiff::Timestamp {
    let ms = i64::try_from(moment.0).unwrap_or_default();
    jiff::Timestamp::from_millisecond(ms).unwrap_or_default()
}

/// The size of JSON after a receiver has written it again, with more escapes.
fn size(value: &Value) -> usize {
    let bytes = |letter: char| match letter {
        '<' | '>' | '&' | '\'' | '+' | '\\' => 6,
        _ if letter.is_ascii() => 1,
        _ => 6 * letter.len_utf16(),
    };
    value.to_string().chars().map(bytes).sum()
}

/// Renders as many of the first alerts as fit, but at least one. Also returns those that are left out.
fn fit(
    alerts: &[Alert],
    (alerts_max, bytes_max): (usize, usize),
    render: impl Fn(&Alert) -> Value,
) -> (Vec<Value>, &[Alert]) {
    let (mut shown, mut bytes) = (Vec::new(), 0);
    for alert in alerts.iter().take(alerts_max) {
        let value = render(alert);
        bytes += size(&value) + 1;
        if bytes > bytes_max && !shown.is_empty() {
            break;
        }
        shown.push(value);
    }
    let left_out = &alerts[shown.len()..];
    (shown, left_out)
}
