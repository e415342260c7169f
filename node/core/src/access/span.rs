//! The `tracing` span of a call on any port. Only validated names and ids get into it.

use api::BoxFuture;
use hyper::{HeaderMap, header::HeaderValue};
use model::Name;
use std::cell::Cell;
use tracing::{Instrument, Level, Span, field::Empty};

pub const REQUEST_ID: &str = "x-request-id";

tokio::task_local! {
    /// The span of the current call, until it has a tenant. A text log would repeat a field that is recorded again.
    static WITHOUT_TENANT: Cell<Option<Span>>;
}

/// The id of a request in its answer and in the node's log: the caller's own if it is plain, otherwise a new one.
pub fn request_id(headers: &HeaderMap, entropy: &dyn identity::Entropy) -> HeaderValue {
    let is_plain = |id: &&HeaderValue| {
        (1..=128).contains(&id.len())
            && id
                .as_bytes()
                .iter()
                .all(|byte| byte.is_ascii_alphanumeric() || b"-_.:=+/".contains(byte))
    };
    headers.get(REQUEST_ID).filter(is_plain).cloned().unwrap_or_else(|| {
        let mut id = [0; 16];
        if let Err(error) = entropy.fill(&mut id) {
            tracing::warn!(%error, "could not generate a request id, using zeros");
        }
        HeaderValue::from_str(&hex::encode(id)).unwrap_or(HeaderValue::from_static("0"))
    })
}

/// Runs a call in its span.
pub fn traced<T: 'static>(id: &HeaderValue, call: BoxFuture<'static, T>) -> BoxFuture<'static, T> {
    let id = id.to_str().unwrap_or_default();
    let span = tracing::info_span!("request", id, tenant = Empty, request_id = Empty);
    Box::pin(WITHOUT_TENANT.scope(Cell::new(Some(span.clone())), call.instrument(span)))
}

/// Whether a gRPC call needs a span. It has one if it came through REST, and a simulation writes no log.
pub(super) fn is_needed() -> bool {
    tracing::span_enabled!(Level::INFO) && WITHOUT_TENANT.try_with(|_| ()).is_err()
}

/// Adds the first tenant that a call names to its span.
pub fn note_tenant(tenant: &Name) {
    if let Ok(Some(span)) = WITHOUT_TENANT.try_with(Cell::take) {
        span.record("tenant", tenant.as_str());
    }
}
