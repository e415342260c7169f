//! The rules for all answers of the web port: their content policy, request id and compression.

use super::{Body, full, whole};
use flate2::{Compression, write::GzEncoder};
use hyper::{
    HeaderMap, Response,
    body::Body as _,
    header::{
        ACCEPT_ENCODING, CACHE_CONTROL, CONTENT_ENCODING, CONTENT_LENGTH, CONTENT_SECURITY_POLICY,
        HeaderValue, REFERRER_POLICY, SET_COOKIE, VARY, X_CONTENT_TYPE_OPTIONS,
    },
};
use std::{io::Write, ops::RangeInclusive};

/// The console names its origin in this header. A page of another origin cannot send it, because the port answers no
/// preflight request.
pub(super) const PAGE_ORIGIN: &str = "muster-origin";
/// Answers of these sizes are compressed. Smaller ones gain nothing, and larger ones would hold up the runtime.
const COMPRESSED_BYTES: RangeInclusive<u64> = 1_024..=(2 << 20);

/// The registry shares the console's origin, so nothing that a user has pushed may run as a page.
pub(super) fn protect(headers: &mut HeaderMap) {
    headers
        .entry(CONTENT_SECURITY_POLICY)
        .or_insert(HeaderValue::from_static("sandbox; default-src 'none'"));
    headers.insert(X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff"));
    headers.insert(REFERRER_POLICY, HeaderValue::from_static("no-referrer"));
}

/// Whether `origin` is the one at which the browser reaches this port, also through a proxy that changes `Host`.
pub(super) fn is_own_origin(headers: &HeaderMap, origin: &str) -> bool {
    let host = origin.split_once("://").map(|(_, host)| host);
    first_value(headers, PAGE_ORIGIN) == Some(origin)
        || host.is_some()
            && ["host", "x-forwarded-host"].iter().any(|name| first_value(headers, name) == host)
}

/// Whether the browser uses HTTPS, which a proxy may have ended.
pub(super) fn is_https_at_proxy(headers: &HeaderMap) -> bool {
    first_value(headers, "origin").is_some_and(|origin| origin.starts_with("https://"))
        || first_value(headers, "x-forwarded-proto") == Some("https")
}

/// Each proxy on the way may add a value.
fn first_value<'a>(headers: &'a HeaderMap, name: &str) -> Option<&'a str> {
    headers.get(name)?.to_str().ok()?.split(',').next().map(str::trim)
}

/// Keeps the browser from sending the answer's cookies without HTTPS.
pub(super) fn secure_cookies(headers: &mut HeaderMap) {
    for (_, cookie) in headers.iter_mut().filter(|(name, _)| **name == SET_COOKIE) {
        let plain = cookie.to_str().ok().filter(|text| !text.contains("; Secure"));
        let secure = plain.and_then(|text| HeaderValue::from_str(&format!("{text}; Secure")).ok());
        if let Some(secure) = secure {
            *cookie = secure;
        }
    }
}

/// Makes the answer to GET one to HEAD. hyper does that only for HTTP/1, and a body is a protocol error in HTTP/2.
pub(super) fn omit_body(response: &mut Response<Body>) {
    let body = std::mem::replace(response.body_mut(), full(""));
    if let Some(size) = body.size_hint().exact().filter(|size| *size > 0) {
        response.headers_mut().entry(CONTENT_LENGTH).or_insert(size.into());
    }
}

pub(super) fn accepts_gzip(headers: &HeaderMap) -> bool {
    let codings = headers
        .get_all(ACCEPT_ENCODING)
        .iter()
        .filter_map(|value| value.to_str().ok())
        .flat_map(|value| value.split(','));
    codings.map(|coding| coding.split_once(';').unwrap_or((coding, ""))).any(|(name, weight)| {
        name.trim().eq_ignore_ascii_case("gzip")
            && weight
                .trim()
                .strip_prefix("q=")
                .is_none_or(|weight| weight.parse::<f32>() != Ok(0.0))
    })
}

/// Finishes an answer that is not the registry's: keeps it out of caches, and compresses it if it is complete.
pub(super) async fn finish(mut response: Response<Body>, gzip: bool) -> Response<Body> {
    response.headers_mut().entry(CACHE_CONTROL).or_insert(HeaderValue::from_static("no-store"));
    response.headers_mut().entry(VARY).or_insert(HeaderValue::from_static("accept-encoding"));
    if response.body().size_hint().exact().is_none() {
        // nginx would keep a stream's messages until its buffer is full.
        response.headers_mut().insert("x-accel-buffering", HeaderValue::from_static("no"));
    }
    if !gzip
        || !response.body().size_hint().exact().is_some_and(|size| COMPRESSED_BYTES.contains(&size))
    {
        return response;
    }
    let (mut head, body) = response.into_parts();
    // A body of a known size is in memory, so reading it cannot fail.
    let plain = whole(body, usize::MAX).await.unwrap_or_default();
    let mut encoder = GzEncoder::new(Vec::new(), Compression::fast());
    let Ok(packed) = encoder.write_all(&plain).and_then(|()| encoder.finish()) else {
        return Response::from_parts(head, full(plain));
    };
    head.headers.insert(CONTENT_ENCODING, HeaderValue::from_static("gzip"));
    Response::from_parts(head, full(packed))
}
