//! Converts notifiers.

use super::field::{self, FieldResult};
use crate::{reason::bad_field, v1};
use model::{AlertHealth, Name, Notifier, NotifierType};
use std::collections::BTreeSet;

/// The `for` of a notifier that states none, in ms.
const FOR_DEFAULT_MS: u64 = 5 * 60 * 1_000;

/// The health of an alert as that of the API.
pub fn health_to_proto(health: AlertHealth) -> v1::Health {
    match health {
        AlertHealth::Failing => v1::Health::Failing,
        AlertHealth::Lost => v1::Health::Lost,
        AlertHealth::Degraded => v1::Health::Degraded,
    }
}

/// The health of an alert; `None` for one that causes no alerts.
pub fn health_from_proto(health: v1::Health) -> Option<AlertHealth> {
    AlertHealth::ALL.into_iter().find(|own| health_to_proto(*own) == health)
}

pub(super) fn to_proto(notifier: &Notifier) -> v1::NotifierSpec {
    let Notifier {
        kind,
        secret,
        to,
        selector,
        health,
        for_ms,
        control_plane,
        heartbeat,
        log_lines,
    } = notifier;
    let kind = match kind {
        NotifierType::Webhook => v1::NotifierType::Webhook,
        NotifierType::Slack => v1::NotifierType::Slack,
        NotifierType::Teams => v1::NotifierType::Teams,
        NotifierType::Alertmanager => v1::NotifierType::Alertmanager,
        NotifierType::Mail => v1::NotifierType::Mail,
        NotifierType::Pagerduty => v1::NotifierType::Pagerduty,
    };
    v1::NotifierSpec {
        r#type: kind.into(),
        secret: secret.as_ref().map(Name::to_string),
        to: to.clone(),
        selector: selector.iter().map(|(key, value)| (key.clone(), value.clone())).collect(),
        health: health.iter().map(|health| health_to_proto(*health).into()).collect(),
        for_ms: Some(*for_ms),
        control_plane: control_plane.0,
        heartbeat: heartbeat.as_ref().map(Name::to_string),
        log_lines: log_lines.0,
    }
}

pub(super) fn from_proto(notifier: v1::NotifierSpec) -> FieldResult<Notifier> {
    let v1::NotifierSpec {
        r#type,
        secret,
        to,
        selector,
        health,
        for_ms,
        control_plane,
        heartbeat,
        log_lines,
    } = notifier;
    let kind = match v1::NotifierType::try_from(r#type) {
        Ok(v1::NotifierType::Webhook) => NotifierType::Webhook,
        Ok(v1::NotifierType::Slack) => NotifierType::Slack,
        Ok(v1::NotifierType::Teams) => NotifierType::Teams,
        Ok(v1::NotifierType::Alertmanager) => NotifierType::Alertmanager,
        Ok(v1::NotifierType::Mail) => NotifierType::Mail,
        Ok(v1::NotifierType::Pagerduty) => NotifierType::Pagerduty,
        Ok(v1::NotifierType::Unspecified) | Err(_) => {
            return field::unknown_word(
                "type",
                "webhook, slack, teams, alertmanager, mail, pagerduty",
            );
        }
    };
    let read = |number: i32| {
        v1::Health::try_from(number).ok().and_then(health_from_proto).ok_or_else(|| {
            bad_field("health", "this health causes no alerts", "use failing, lost or degraded")
        })
    };
    let health = health.into_iter().map(read).collect::<FieldResult<BTreeSet<_>>>()?;
    Ok(Notifier {
        kind,
        secret: secret_name("secret", secret.as_deref())?,
        to,
        selector: selector.into_iter().collect(),
        health: if health.is_empty() { AlertHealth::ALL.into() } else { health },
        for_ms: for_ms.unwrap_or(FOR_DEFAULT_MS),
        control_plane: control_plane.into(),
        heartbeat: secret_name("heartbeat", heartbeat.as_deref())?.into(),
        log_lines: log_lines.into(),
    })
}

fn secret_name(at: &'static str, text: Option<&str>) -> FieldResult<Option<Name>> {
    // The rejection of a name would quote a part of the address, which is a secret.
    if text.is_some_and(|text| text.contains("://")) {
        let remedy = "store the address with `muster secret set NAME url`, and write NAME here";
        return Err(bad_field(at, format!("{at} is an address instead of a name"), remedy));
    }
    field::optional_name(at, text)
}
