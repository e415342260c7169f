//! Posts JSON to a receiver.
//!
//! Errors are fixed texts with a status. The errors of the client name the URL or its host, and an answer could be a
//! page that the tenant may not read.

use super::{SendError, credentials::Credentials};
use crate::{
    artifacts::aside,
    egress::{EgressFilter, LookupError, host_and_port},
};
use base64::{Engine, prelude::BASE64_STANDARD};
use model::{NotifierType, Timestamp};
use reqwest::{
    Client, Response,
    header::{CONTENT_TYPE, RETRY_AFTER},
    redirect::Policy,
};
use serde_json::Value;
use std::{error::Error, io, time::Duration};

/// The time is divided among the addresses of a name, so that a dead one does not hide the others.
const CONNECT: Duration = Duration::from_secs(6);
const RETRY_AFTER_MAX: Duration = Duration::from_secs(60 * 60);
/// The connectors of Teams answer 200 with this text when they drop a message.
const TEAMS_FAILURE: &str = "delivery failed";

/// A receiver whose address has passed the egress filter.
pub(super) struct Receiver {
    kind: NotifierType,
    credentials: Credentials,
    client: Client,
}

impl Receiver {
    pub(super) async fn new(
        kind: NotifierType,
        credentials: Credentials,
        filter: EgressFilter,
    ) -> Result<Self, SendError> {
        let unknown = || {
            let remedy = "check the url in the secret, and the DNS of the control nodes";
            SendError::new("the receiver's host name was not found", remedy)
        };
        let (host, port) = host_and_port(&credentials.url).ok_or_else(unknown)?;
        let addresses = filter.lookup(host, port).await.map_err(|error| match error {
            LookupError::Refused(refusal) => SendError::refused(&refusal),
            LookupError::Failed(_) => unknown(),
        })?;
        // Reading the system's certificates takes too long for the thread that serves everybody.
        let ca = credentials.ca.clone();
        let tls = aside(move || identity::registry_config(&ca)).await.ok().and_then(Result::ok);
        let tls = tls.ok_or_else(|| {
            SendError::new("the value ca of the secret cannot be read", "set certificates in PEM")
        })?;
        let client = Client::builder()
            .use_preconfigured_tls(tls)
            // A second lookup could give another address.
            .resolve_to_addrs(host, &addresses)
            .redirect(Policy::none())
            .no_proxy()
            .connect_timeout(CONNECT)
            .user_agent(concat!("muster/", env!("CARGO_PKG_VERSION")))
            .build()
            .map_err(|error| of_client(&error))?;
        Ok(Self { kind, credentials, client })
    }

    pub(super) async fn post(
        &self,
        id: &str,
        now: Timestamp,
        body: Value,
    ) -> Result<(), SendError> {
        let Credentials { url, token, signing_key, .. } = &self.credentials;
        let (body, seconds) = (body.to_string(), now.0 / 1_000);
        let mut request = self.client.post(url.clone()).header(CONTENT_TYPE, "application/json");
        if self.kind == NotifierType::Webhook {
            request = request.header("webhook-id", id).header("webhook-timestamp", seconds);
        }
        if let Some(key) = signing_key {
            let signature = signature(key.expose(), id, seconds, &body);
            request = request.header("webhook-signature", signature);
        }
        if let Some(token) = token {
            request = request.bearer_auth(token.expose());
        }
        let mut response = request.body(body).send().await.map_err(|error| of_client(&error))?;
        if !response.status().is_success() {
            return Err(of_status(&response, now));
        }
        if self.kind == NotifierType::Teams
            && let Ok(Some(start)) = response.chunk().await
            && String::from_utf8_lossy(&start).contains(TEAMS_FAILURE)
        {
            let remedy = "replace the connector with a workflow, and set its url in the secret";
            return Err(SendError::new("Teams answered that it dropped the message", remedy));
        }
        Ok(())
    }
}

/// The header `webhook-signature` of Standard Webhooks.
pub(super) fn signature(key: &[u8], id: &str, seconds: u64, body: &str) -> String {
    let tag = identity::hmac_sha256(key, format!("{id}.{seconds}.{body}").as_bytes());
    format!("v1,{}", BASE64_STANDARD.encode(tag))
}

fn of_status(response: &Response, now: Timestamp) -> SendError {
    let status = response.status();
    let remedy = match status.as_u16() {
        300..=399 => "redirects are not followed, so set the final address as the secret's url",
        401 | 403 => "check the url, token and signingKey in the secret",
        404 | 405 | 410 => "check the url in the secret, which may have been revoked",
        408 | 429 | 500..=599 => "check the receiver if this lasts",
        _ => "check that the notifier's type fits the receiver",
    };
    let header = response.headers().get(RETRY_AFTER).and_then(|header| header.to_str().ok());
    SendError {
        retry_after: header.and_then(|header| retry_after(header, now)),
        ..SendError::new(format!("the receiver answered {status}"), remedy)
    }
}

/// Reads a number of seconds, or a date.
pub(super) fn retry_after(header: &str, now: Timestamp) -> Option<Duration> {
    let pause = match header.trim().parse::<u64>() {
        Ok(seconds) => Duration::from_secs(seconds),
        Err(_) => {
            let date = jiff::fmt::rfc2822::DateTimeParser::new().parse_timestamp(header).ok()?;
            let date = Timestamp(u64::try_from(date.as_millisecond()).ok()?);
            Duration::from_millis(date.since_ms(now))
        }
    };
    Some(pause.min(RETRY_AFTER_MAX))
}

fn of_client(error: &reqwest::Error) -> SendError {
    let mut cause: &(dyn Error + 'static) = error;
    while let Some(next) = cause.source() {
        cause = next;
    }
    if error.is_connect() && cause.to_string().contains("certificate") {
        let remedy = "renew it, correct the url, or set its authority as the secret's value ca";
        return SendError::new("the receiver's certificate is not trusted", remedy);
    }
    let kind = cause.downcast_ref::<io::Error>().map(io::Error::kind);
    let text = if kind == Some(io::ErrorKind::ConnectionRefused) {
        "the receiver refused the connection"
    } else if error.is_connect() {
        "no connection to the receiver could be made"
    } else {
        "the receiver gave no valid answer"
    };
    SendError::new(
        text,
        "check the url in the secret, and that the control nodes reach it without a proxy",
    )
}
