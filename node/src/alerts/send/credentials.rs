//! Reads the secret of a notifier. Errors name a value, and never quote it.

use super::SendError;
use base64::{Engine, prelude::BASE64_STANDARD_NO_PAD};
use consensus::Ledger;
use identity::Secret;
use model::{Name, Notifier, NotifierType};
use node_core::NodeContext;
use reqwest::Url;

const TOKEN: &str = Notifier::TOKEN_KEY;
const SIGNING_KEY: &str = "signingKey";
const CA: &str = "ca";
/// Marks a key of Standard Webhooks, which is in base64.
const KEY_PREFIX: &str = "whsec_";
const ALERTMANAGER_PATH: &str = "/api/v2/alerts";
const PAGERDUTY_URL: &str = "https://events.pagerduty.com/v2/enqueue";

/// The address of a receiver, and the means to be accepted by it.
pub(super) struct Credentials {
    pub(super) url: Url,
    pub(super) token: Option<Secret<String>>,
    pub(super) signing_key: Option<Secret<Vec<u8>>>,
    /// Certificates in PEM that are trusted beside those of the system.
    pub(super) ca: String,
}

impl Credentials {
    pub(super) fn read(
        context: &NodeContext,
        tenant: &Name,
        notifier: &Notifier,
    ) -> Result<Self, SendError> {
        let Some(name) = &notifier.secret else {
            return Err(SendError::new("the notifier names no secret", "set its field secret"));
        };
        let secret = context.ledger.read(|state| state.secret(tenant, name).cloned());
        let values = secret.unwrap_or_default().values;
        let invalid = |key: &str, problem: &str| {
            SendError::new(
                format!("the value {key} of secret {name} {problem}"),
                format!("set it with `muster secret set {name} {key}`"),
            )
        };
        let text = |key: &str| -> Result<Option<String>, SendError> {
            let Some(sealed) = values.get(key) else { return Ok(None) };
            let opened = context.open((tenant, name, key), sealed);
            let opened = opened.ok_or_else(|| invalid(key, "cannot be decrypted"))?;
            let text = outbound::credential(opened.expose())
                .ok_or_else(|| invalid(key, "is not UTF-8"))?;
            Ok(Some(text.trim().to_owned()))
        };
        let needed = notifier.needed_key();
        text(needed)?.ok_or_else(|| invalid(needed, "is missing"))?;
        // Only PagerDuty needs no url.
        let url = text(Notifier::URL_KEY)?.unwrap_or_else(|| PAGERDUTY_URL.to_owned());
        let url = parse_url(&url, notifier.kind)
            .ok_or_else(|| invalid(Notifier::URL_KEY, "is not one URL with https:// or http://"))?;
        let token = if notifier.sends_token() { text(TOKEN)? } else { None };
        if token.as_ref().is_some_and(|token| !is_word(token)) {
            return Err(invalid(TOKEN, "is not one word, without Bearer"));
        }
        if token.is_some() && (!url.username().is_empty() || url.password().is_some()) {
            return Err(invalid(Notifier::URL_KEY, "has a login, although there is a token"));
        }
        let key = if notifier.kind == NotifierType::Webhook { text(SIGNING_KEY)? } else { None };
        let not_key = || invalid(SIGNING_KEY, "is empty, or is not base64 after whsec_");
        let signing_key = key.map(|key| parse_key(&key).ok_or_else(not_key)).transpose()?;
        let ca = text(CA)?.unwrap_or_default();
        Ok(Self { url, token: token.map(Secret::new), signing_key, ca })
    }
}

fn is_word(text: &str) -> bool {
    !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_graphic())
}

fn parse_url(text: &str, kind: NotifierType) -> Option<Url> {
    // The parser would join two lines in silence.
    let mut url = Url::parse(text).ok().filter(|_| !text.contains(char::is_whitespace))?;
    if kind == NotifierType::Alertmanager {
        let base = url.path().trim_end_matches('/').trim_end_matches(ALERTMANAGER_PATH);
        let path = format!("{base}{ALERTMANAGER_PATH}");
        url.set_path(&path);
    }
    matches!(url.scheme(), "http" | "https").then_some(url)
}

fn parse_key(text: &str) -> Option<Secret<Vec<u8>>> {
    let key = match text.strip_prefix(KEY_PREFIX) {
        Some(encoded) => BASE64_STANDARD_NO_PAD.decode(encoded.trim_end_matches('=')).ok()?,
        None => text.as_bytes().to_vec(),
    };
    (!key.is_empty()).then(|| Secret::new(key))
}
