//! Sends batches by OTLP over HTTP, in JSON.

use std::collections::BTreeMap;
use std::time::Duration;

use identity::Secret;
use outbound::{Client, Error, Kind, Limits, Tls};
use reqwest::header::{AUTHORIZATION, CONTENT_TYPE, HeaderName, HeaderValue, RETRY_AFTER};
use reqwest::{Method, Response, Version};
use serde_json::{Value, json};

use super::batch::{Batch, Origin, Record, Source};
use super::delivery::{Delivery, SendError, SinkFailure};

/// Longer lines are split. Loki takes 256 KiB by default, and invalid UTF-8 may become three times as long.
pub(super) const LINE_BYTES_MAX: usize = 64 << 10;
/// The rest of an answer is not read.
const ANSWER_BYTES_MAX: usize = 64 << 10;
/// `SEVERITY_NUMBER_WARN`.
const WARN: u32 = 13;

/// The connection to an OTLP server.
pub(super) struct OtlpSender {
    url: String,
    client: Client,
}

impl OtlpSender {
    pub(super) fn new(url: &str, tls: &Tls, timeout: Duration) -> Result<Self, SendError> {
        Ok(Self { url: url.to_owned(), client: Client::new(tls, Limits::Bypass(timeout))? })
    }

    /// Sends a batch. `login` is the value of the header `Authorization`.
    pub(super) async fn send(
        &self,
        (batch, origin): (&Batch, Origin<'_>),
        login: Option<&Secret<String>>,
    ) -> Result<Delivery, SendError> {
        let login = login.map(|login| HeaderValue::from_str(login.expose())).transpose();
        let login = login.map_err(|_| SinkFailure::NoSecret.because("no header can hold it"))?;
        let request = self.client.request(Method::POST, &self.url);
        let body = encode(batch, origin).to_string();
        let mut request = request.header(CONTENT_TYPE, "application/json").body(body);
        if let Some(mut login) = login {
            login.set_sensitive(true);
            request = request.header(AUTHORIZATION, login);
        }
        match Box::pin(self.client.send_or_bypass(request)).await {
            Ok(response) => Box::pin(judge(response)).await,
            Err(error) if error.is_connect() => Err(Error::of(&error).into()),
            Err(error) => Err(SinkFailure::NoAnswer.because(Error::of(&error))),
        }
    }
}

fn header(response: &Response, name: HeaderName) -> &str {
    response.headers().get(name).and_then(|value| value.to_str().ok()).unwrap_or_default()
}

async fn judge(mut response: Response) -> Result<Delivery, SendError> {
    let status = response.status().as_u16();
    // A captive portal or a web application answers any request with a page.
    let is_page = header(&response, CONTENT_TYPE).starts_with("text/html");
    // Servers in Go answer like this, with 400, to plain HTTP on a TLS port.
    let is_bare =
        response.version() == Version::HTTP_10 && header(&response, CONTENT_TYPE).is_empty();
    let retry_after = header(&response, RETRY_AFTER).parse::<u64>().unwrap_or_default();
    let cause = match status {
        200..=299 if !is_page => {
            let mut body = Vec::new();
            while body.len() < ANSWER_BYTES_MAX
                && let Ok(Some(chunk)) = response.chunk().await
            {
                body.extend_from_slice(&chunk);
            }
            return Ok(Delivery::Accepted { rejected: rejected_records(&body) });
        }
        400 | 422 if !is_page && !is_bare => return Ok(Delivery::Rejected),
        413 => return Ok(Delivery::TooLarge),
        _ => match Kind::of_status(response.status()) {
            Kind::Login => SinkFailure::Login,
            Kind::Proxy(_) => SinkFailure::Unreachable,
            Kind::Refused(408) => SinkFailure::NoAnswer,
            Kind::RateLimit | Kind::Refused(500..=599) => SinkFailure::Overloaded,
            // The lines wait until the address is corrected.
            _ => SinkFailure::WrongAddress,
        },
    };
    let error = cause.because(format!("status {status}"));
    Err(SendError { retry_after: Duration::from_secs(retry_after), ..error })
}

/// The number in a partial success. JSON has 64-bit numbers as strings, but not all servers follow that.
fn rejected_records(body: &[u8]) -> u64 {
    let answer: Value = serde_json::from_slice(body).unwrap_or_default();
    let number = &answer["partialSuccess"]["rejectedLogRecords"];
    number.as_u64().or_else(|| number.as_str()?.parse().ok()).unwrap_or_default()
}

/// An `ExportLogsServiceRequest` with one resource for each source.
fn encode(batch: &Batch, origin: Origin<'_>) -> Value {
    let mut by_source: BTreeMap<Option<&Source>, Vec<Value>> = BTreeMap::new();
    for record in &batch.records {
        by_source.entry(record.source.as_deref()).or_default().push(log_record(record));
    }
    let resource = |(source, records): (Option<&Source>, Vec<Value>)| {
        json!({
            "resource": { "attributes": attributes(source, origin) },
            "scopeLogs": [{ "scope": { "name": "muster" }, "logRecords": records }],
        })
    };
    let resources: Vec<Value> = by_source.into_iter().map(resource).collect();
    json!({ "resourceLogs": resources })
}

fn log_record(record: &Record) -> Value {
    // Loki takes equal lines with equal times for duplicates. With the offset, only lines that were sent twice are.
    let nanos = record.time_ms.saturating_mul(1_000_000).saturating_add(record.offset % 1_000_000);
    let mut fields = json!({
        "timeUnixNano": nanos.to_string(),
        "body": { "stringValue": String::from_utf8_lossy(&record.text) },
    });
    if record.is_notice {
        (fields["severityNumber"], fields["severityText"]) = (json!(WARN), json!("WARN"));
    }
    fields
}

fn attributes(source: Option<&Source>, origin: Origin<'_>) -> Vec<Value> {
    let mut all =
        vec![("muster.tenant", origin.tenant.to_string()), ("host.name", origin.host.to_string())];
    match source {
        Some(Source { key, version, stream }) => all.extend([
            ("service.name", key.application.to_string()),
            ("service.namespace", key.deployment.to_string()),
            ("service.instance.id", key.to_string()),
            ("service.version", version.clone()),
            ("muster.deployment", key.deployment.to_string()),
            ("muster.cluster", key.cluster.to_string()),
            ("muster.application", key.application.to_string()),
            ("muster.job", key.to_string()),
            ("log.iostream", (*stream).to_owned()),
        ]),
        None => all.push(("service.name", "muster-agent".to_owned())),
    }
    let known = all.into_iter().filter(|(_, value)| !value.is_empty());
    known.map(|(key, value)| json!({ "key": key, "value": { "stringValue": value } })).collect()
}
