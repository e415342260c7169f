//! Serves the files of the web console below `/ui/`. They are the only pages of the web port.

use super::{Body, full, text};
use bytes::Bytes;
use hyper::{
    HeaderMap, Response, StatusCode,
    header::{
        CACHE_CONTROL, CONTENT_SECURITY_POLICY, CONTENT_TYPE, ETAG, HeaderValue, IF_NONE_MATCH,
        LOCATION,
    },
};
use node_core::WebConfig;
use sha2::{Digest, Sha256};

/// Only the console's own files run, and the browser rejects markup from strings.
const POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; connect-src 'self'; base-uri 'none'; \
    form-action 'none'; frame-ancestors 'none'; require-trusted-types-for 'script'; trusted-types 'none'";

pub(super) fn redirect() -> Response<Body> {
    let mut response = text(StatusCode::FOUND, "the web console is at /ui/\n");
    response.headers_mut().insert(LOCATION, HeaderValue::from_static("/ui/"));
    response
}

/// Answers a request for the file at `path`.
pub(super) async fn file(config: &WebConfig, path: &str, headers: &HeaderMap) -> Response<Body> {
    let path = if path.is_empty() { "index.html" } else { path };
    let Some((media_type, bytes)) = read(config, path).await else {
        return text(StatusCode::NOT_FOUND, "the console has no such file\n");
    };
    let tag = format!("W/\"{}\"", hex::encode(&Sha256::digest(&bytes)[..12]));
    let is_known = headers.get(IF_NONE_MATCH).is_some_and(|known| *known == tag);
    let mut response = Response::new(full(if is_known { Bytes::new() } else { bytes }));
    *response.status_mut() = if is_known { StatusCode::NOT_MODIFIED } else { StatusCode::OK };
    let own = [
        (CONTENT_TYPE, media_type),
        (CONTENT_SECURITY_POLICY, POLICY),
        (CACHE_CONTROL, "no-cache"),
    ];
    response.headers_mut().extend(own.map(|(name, value)| (name, HeaderValue::from_static(value))));
    response.headers_mut().extend(tag.parse().ok().map(|tag| (ETAG, tag)));
    response
}

async fn read(config: &WebConfig, path: &str) -> Option<(&'static str, Bytes)> {
    let (stem, extension) = path.rsplit_once('.')?;
    let media_type = match extension {
        "html" => "text/html; charset=utf-8",
        "js" => "text/javascript; charset=utf-8",
        "css" => "text/css; charset=utf-8",
        "svg" => "image/svg+xml",
        _ => return None,
    };
    let is_plain = |part: &str| {
        !part.is_empty() && part.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'-')
    };
    let bytes = if config.ui.as_os_str().is_empty() {
        Bytes::from_static(config.embedded.iter().find(|(own, _)| *own == path)?.1)
    } else if stem.split('/').all(is_plain) {
        tokio::fs::read(config.ui.join(path)).await.ok()?.into()
    } else {
        return None;
    };
    Some((media_type, bytes))
}
