//! Sends batches by OTLP over HTTP. Some servers take only JSON and others only protobuf, so it tries both.

pub(super) mod request;

use std::time::Duration;

use model::{LogSink, LogSinkStreams};
use outbound::{Client, Error, Kind, Limits, Tls};
use prost::Message;
use reqwest::header::{CONTENT_TYPE, HeaderMap, HeaderName, RETRY_AFTER};
use reqwest::{Method, Response, Version};

use self::request::{ExportRequest, rejected_records};
use super::batch::{Batch, Origin};
use super::delivery::{Delivery, SendError, SinkFailure};

/// Longer lines are split. Loki takes 256 KiB by default, and invalid UTF-8 may become three times as long.
pub(super) const LINE_BYTES_MAX: usize = 64 << 10;
/// The rest of an answer is not read.
const ANSWER_BYTES_MAX: usize = 64 << 10;

/// The connection to an OTLP server.
pub(super) struct OtlpSender {
    url: String,
    streams: LogSinkStreams,
    client: Client,
    /// Whether the server accepted protobuf last; `None` before it has accepted anything.
    takes_protobuf: Option<bool>,
}

impl OtlpSender {
    pub(super) fn new(sink: &LogSink, tls: &Tls, timeout: Duration) -> Result<Self, SendError> {
        // Only the orders of earlier releases leave it open.
        let (url, streams) = (sink.address.clone(), sink.streams.0.unwrap_or(LogSinkStreams::Job));
        let client = Client::new(tls, Limits::Bypass(timeout))?;
        Ok(Self { url, streams, client, takes_protobuf: None })
    }

    pub(super) async fn send(
        &mut self,
        (batch, origin): (&Batch, Origin<'_>),
        headers: &HeaderMap,
    ) -> Result<Delivery, SendError> {
        let logs = ExportRequest::of(batch, origin, self.streams);
        let mut is_protobuf = self.takes_protobuf.unwrap_or(false);
        let mut answer = self.post(&logs, is_protobuf, headers).await?;
        // Once an encoding has worked, only a rejected notice casts doubt on it.
        if answer == Delivery::Rejected
            && (self.takes_protobuf.is_none() || batch.lines() == 0)
            && let Ok(other @ Delivery::Accepted { .. }) =
                self.post(&logs, !is_protobuf, headers).await
        {
            (answer, is_protobuf) = (other, !is_protobuf);
        }
        if let Delivery::Accepted { rejected } = answer {
            self.takes_protobuf = Some(is_protobuf);
            if rejected >= batch.records.len() as u64 {
                return Ok(Delivery::Rejected);
            }
        }
        Ok(answer)
    }

    async fn post(
        &self,
        logs: &ExportRequest,
        is_protobuf: bool,
        headers: &HeaderMap,
    ) -> Result<Delivery, SendError> {
        let (kind, body) = if is_protobuf {
            ("application/x-protobuf", logs.encode_to_vec())
        } else {
            let json = serde_json::to_vec(logs);
            ("application/json", json.map_err(|error| SinkFailure::Unreadable.because(error))?)
        };
        let request = self.client.request(Method::POST, &self.url).headers(headers.clone());
        let request = request.header(CONTENT_TYPE, kind).body(body);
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
        400 | 415 | 422 if !is_page && !is_bare => return Ok(Delivery::Rejected),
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
