//! Posts JSON to a receiver.
//!
//! Errors are fixed texts with a status. The errors of the client name the URL or its host, and an answer could be a
//! page that the tenant may not read.

use super::{SendError, credentials::Credentials};
use base64::{Engine, prelude::BASE64_STANDARD};
use model::{NotifierType, Timestamp};
use node_core::{
    blocking::aside,
    egress::{EgressFilter, LookupError},
};
use outbound::{Client, Kind, Limits, Route, Tls};
use reqwest::{
    Method, Response,
    header::{CONTENT_TYPE, RETRY_AFTER},
};
use serde_json::Value;
use std::{io, time::Duration};

const RETRY_AFTER_MAX: Duration = Duration::from_secs(60 * 60);
/// The connectors of Teams answer 200 with this text when they drop a message.
const TEAMS_FAILURE: &str = "delivery failed";

/// A receiver whose address has passed the egress filter.
pub(super) struct Receiver {
    kind: NotifierType,
    credentials: Credentials,
    client: Client,
    route: Route,
}

impl Receiver {
    pub(super) async fn new(
        kind: NotifierType,
        credentials: Credentials,
        filter: EgressFilter,
    ) -> Result<Self, SendError> {
        let unknown = || {
            let remedy = "check the url in the secret, and the DNS of the control nodes; if only their \
                          proxy knows the name, add NAME:PORT to [egress.allow] on each of them";
            SendError::new("the receiver's host name was not found", remedy)
        };
        let route = filter.route(&credentials.url).await.map_err(|error| match error {
            LookupError::Refused(refusal) => SendError::refused(&refusal),
            LookupError::Failed(_) => unknown(),
        })?;
        // Reading the system's certificates takes too long for the thread that serves everybody.
        let ca = credentials.ca.clone();
        let tls = aside(move || Tls::new(&ca)).await.ok().and_then(Result::ok);
        let tls = tls.ok_or_else(|| {
            SendError::new("the value ca of the secret cannot be read", "set certificates in PEM")
        })?;
        let client = Client::new(&tls, Limits::Download).map_err(of_client)?;
        Ok(Self { kind, credentials, client, route })
    }

    pub(super) async fn post(
        &self,
        id: &str,
        now: Timestamp,
        mut body: Value,
    ) -> Result<(), SendError> {
        let Credentials { url, token, signing_key, .. } = &self.credentials;
        let mut bearer = token.as_ref();
        if let Some(key) = bearer.take_if(|_| self.kind == NotifierType::Pagerduty) {
            body["routing_key"] = key.expose().as_str().into();
        }
        let (body, seconds) = (body.to_string(), now.0 / 1_000);
        let mut request =
            self.client.request(Method::POST, url).header(CONTENT_TYPE, "application/json");
        if self.kind == NotifierType::Webhook {
            request = request.header("webhook-id", id).header("webhook-timestamp", seconds);
        }
        if let Some(key) = signing_key {
            let signature = signature(key.expose(), id, seconds, &body);
            request = request.header("webhook-signature", signature);
        }
        if let Some(token) = bearer {
            request = request.bearer_auth(token.expose());
        }
        let mut response =
            self.client.send_by(&self.route, request.body(body)).await.map_err(of_client)?;
        if !response.status().is_success() {
            return Err(of_status(self.kind, &response, now));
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

fn of_status(kind: NotifierType, response: &Response, now: Timestamp) -> SendError {
    let status = response.status();
    let remedy = match Kind::of_status(status) {
        Kind::Refused(300..=399) => {
            "redirects are not followed, so set the final address as the secret's url"
        }
        Kind::Refused(400) if kind == NotifierType::Pagerduty => {
            "set the integration key of an Events API v2 integration as the secret's token"
        }
        Kind::Login => "check the url, token and signingKey in the secret",
        Kind::Refused(404 | 405 | 410) => {
            "check the url in the secret, which may have been revoked"
        }
        Kind::RateLimit | Kind::Refused(408 | 500..=599) => "check the receiver if this lasts",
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

fn of_client(error: outbound::Error) -> SendError {
    let reach = "check the url in the secret, and that the control nodes reach it";
    match error.kind {
        Kind::Certificate => SendError::new(
            format!("the receiver is not trusted: {error}"),
            error.remedy.unwrap_or("set its authority as the secret's value ca"),
        ),
        Kind::Proxy(fault) => SendError::of_proxy(fault),
        Kind::Connection(io::ErrorKind::ConnectionRefused) => {
            SendError::new("the receiver refused the connection", reach)
        }
        Kind::Connection(io::ErrorKind::Other) => {
            SendError::new("the receiver gave no valid answer", reach)
        }
        _ => SendError::new("no connection to the receiver could be made", reach),
    }
}
