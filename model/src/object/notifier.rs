//! Notifiers: where a tenant's alerts are sent, and which ones.

use crate::{
    Added, Labels, Name, ObjectKind, ObjectSpec, Rejection, State, decide::check, rejection::Code,
};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

const RECIPIENTS_MAX: usize = 20;
const SELECTOR_MAX: usize = 10;
const LOG_LINES_MAX: u32 = 20;
const FOR_MAX_MS: u64 = 30 * 24 * 60 * 60 * 1_000;
/// The longest address that SMTP carries, and the longest part before its `@`.
const MAIL_ADDRESS_MAX_BYTES: usize = 254;
const MAIL_USER_MAX_BYTES: usize = 64;
/// Notifiers of one tenant.
const NOTIFIERS_MAX: usize = 32;

/// The first part of the keys of alerts about the control plane.
pub const CONTROL_KEY: &str = "control";

/// Whether a key is that of an alert about the control plane, or the first parts of one.
pub fn is_control_key(key: &str) -> bool {
    crate::is_below_key(key, CONTROL_KEY)
}

/// The kind of receiver.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum NotifierType {
    /// A program that reads the JSON of Alertmanager's webhooks.
    Webhook,
    /// An incoming webhook of Slack.
    Slack,
    /// A workflow of Microsoft Teams.
    Teams,
    /// The API of Alertmanager. It ends alerts that are not repeated.
    Alertmanager,
    /// Mail, by the relay of the control nodes.
    Mail,
    /// The Events API of PagerDuty.
    #[serde(serialize_with = "crate::added_variant::<16, _>")]
    Pagerduty,
}

/// The health of a problem, the worst first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum AlertHealth {
    /// It does not run.
    Failing,
    /// It is out of contact.
    Lost,
    /// A part of it fails.
    Degraded,
}

impl AlertHealth {
    /// All of them.
    pub const ALL: [Self; 3] = [Self::Failing, Self::Lost, Self::Degraded];

    /// Its word, as in manifests.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Failing => "failing",
            Self::Lost => "lost",
            Self::Degraded => "degraded",
        }
    }
}

/// A notifier.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Notifier {
    /// The kind of receiver.
    pub kind: NotifierType,
    /// The secret with the key [`Notifier::needed_key`]; `None` for mail.
    pub secret: Option<Name>,
    /// The recipients of mail.
    #[serde(default)]
    pub to: Vec<String>,
    /// Labels that a case must have; empty for all cases.
    #[serde(default)]
    pub selector: Labels,
    /// The problems that are sent; never empty.
    #[serde(default = "every_health")]
    pub health: BTreeSet<AlertHealth>,
    /// Time for which a case must have lasted, in ms.
    #[serde(default)]
    pub for_ms: u64,
    /// Whether it also sends the problems of the control plane.
    #[serde(default)]
    pub control_plane: Added<1628, bool>,
    /// The secret with the address of a dead man's switch.
    #[serde(default)]
    pub heartbeat: Added<1629, Option<Name>>,
    /// Number of a failure's last log lines in its alert.
    #[serde(default)]
    pub log_lines: Added<1633, u32>,
}

fn every_health() -> BTreeSet<AlertHealth> {
    AlertHealth::ALL.into()
}

/// Whether a text is a plain `user@domain`, which cannot leave its header or its SMTP command.
fn is_mail_address(text: &str) -> bool {
    let Some((user, domain)) = text.split_once('@') else { return false };
    // Without `%` and `!`, by which some relays route to another domain.
    let is_word = |word: &str| {
        !word.is_empty()
            && word.bytes().all(|c| c.is_ascii_alphanumeric() || b"#$&'*+-/=?^_{}~".contains(&c))
    };
    let is_label = |label: &str| {
        (1..=63).contains(&label.len())
            && !label.starts_with('-')
            && !label.ends_with('-')
            && label.bytes().all(|c| c.is_ascii_alphanumeric() || c == b'-')
    };
    text.len() <= MAIL_ADDRESS_MAX_BYTES
        && user.len() <= MAIL_USER_MAX_BYTES
        && user.split('.').all(is_word)
        && domain.split('.').all(is_label)
}

impl Notifier {
    /// The key of the receiver's address in the secret.
    pub const URL_KEY: &'static str = "url";
    /// The key of the bearer token in the secret.
    pub const TOKEN_KEY: &'static str = "token";

    /// Whether its receiver gets the token of its secret.
    pub fn sends_token(&self) -> bool {
        matches!(
            self.kind,
            NotifierType::Webhook | NotifierType::Alertmanager | NotifierType::Pagerduty
        )
    }

    /// The key that its secret must have.
    pub fn needed_key(&self) -> &'static str {
        if self.kind == NotifierType::Pagerduty { Self::TOKEN_KEY } else { Self::URL_KEY }
    }

    /// Its secrets, each with the key that it must have.
    pub fn secrets(&self) -> impl Iterator<Item = (&Name, &'static str)> {
        let own = self.secret.as_ref().map(|name| (name, self.needed_key()));
        own.into_iter().chain(self.heartbeat.as_ref().map(|name| (name, Self::URL_KEY)))
    }

    pub(super) fn check(&self) -> Result<(), Rejection> {
        self.check_receiver()?;
        check::labels(&self.selector, "spec.selector", SELECTOR_MAX)?;
        if self.health.is_empty() {
            return Err(Code::Empty.reject("a notifier needs a health").at("spec.health"));
        }
        if self.for_ms > FOR_MAX_MS {
            return Err(Code::ObjectField.reject("for is at most 30 days").at("spec.for_ms"));
        }
        if *self.log_lines > LOG_LINES_MAX {
            let message = format!("logLines is at most {LOG_LINES_MAX}");
            return Err(Code::ObjectField.reject(message).at("spec.log_lines"));
        }
        Ok(())
    }

    fn check_receiver(&self) -> Result<(), Rejection> {
        let reject = |field: &str, message: &str| {
            Err(Code::ObjectField.reject(message.to_owned()).at(format!("spec.{field}")))
        };
        let is_mail = self.kind == NotifierType::Mail;
        if is_mail && self.secret.is_some() {
            return reject("secret", "mail needs no secret: its relay is a setting of the nodes");
        }
        if is_mail && self.to.is_empty() {
            return reject("to", "mail needs at least one recipient");
        }
        if !is_mail && self.secret.is_none() {
            let key = self.needed_key();
            return reject("secret", &format!("this type needs a secret with the key {key}"));
        }
        if self.heartbeat.is_some() && *self.heartbeat == self.secret {
            return reject("heartbeat", "the heartbeat needs a secret of its own");
        }
        if !is_mail && !self.to.is_empty() {
            return reject("to", "only the type mail has recipients");
        }
        if self.to.len() > RECIPIENTS_MAX {
            return Err(check::too_many("spec.to", self.to.len(), RECIPIENTS_MAX));
        }
        match self.to.iter().position(|address| !is_mail_address(address)) {
            Some(at) => reject(
                &format!("to[{at}]"),
                "a recipient is one address such as ops@example.com, without a name",
            ),
            None => Ok(()),
        }
    }
}

impl State {
    /// The notifiers of a tenant, by name.
    pub fn notifiers<'a>(
        &'a self,
        tenant: &'a Name,
    ) -> impl Iterator<Item = (&'a Name, &'a Notifier)> {
        self.objects_of(tenant, ObjectKind::Notifier).filter_map(|row| match &row.spec {
            ObjectSpec::Notifier(notifier) => Some((&row.meta.name, notifier)),
            _ => None,
        })
    }

    /// A notifier.
    pub fn notifier(&self, tenant: &Name, name: &Name) -> Option<&Notifier> {
        match self.object(tenant, ObjectKind::Notifier, name)? {
            ObjectSpec::Notifier(notifier) => Some(notifier),
            _ => None,
        }
    }

    /// Why a notifier has no address to send to. It may be applied before its secret.
    pub fn notifier_problem(&self, tenant: &Name, notifier: &Notifier) -> Option<String> {
        let name = notifier.secret.as_ref()?;
        let secret = self.secret(tenant, name);
        let key = notifier.needed_key();
        let has_key = secret.is_some_and(|secret| secret.values.contains_key(key));
        (!has_key).then(|| format!("secret {name} has no value {key}"))
    }

    /// Whether a notifier sends problems of the control plane, or has yet to resolve one.
    pub(crate) fn reports_control_plane(&self, tenant: &Name, name: &Name) -> bool {
        let mut open =
            self.alerts_of(tenant, name).filter(|row| row.is_firing() || !row.is_delivered());
        self.notifier(tenant, name).is_some_and(|notifier| *notifier.control_plane)
            || open.any(|row| is_control_key(&row.last.cause))
    }

    /// Rejects one notifier too many: each one is a pass over the tenant's problems.
    pub(crate) fn check_notifiers(&self, tenant: &Name, name: &Name) -> Result<(), Rejection> {
        let others = self.notifiers(tenant).filter(|(other, _)| *other != name).count();
        if others < NOTIFIERS_MAX {
            return Ok(());
        }
        let message = format!("a tenant has at most {NOTIFIERS_MAX} notifiers");
        Err(Code::TooMany.reject(message).at("name").with("max", NOTIFIERS_MAX))
    }
}
