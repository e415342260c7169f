//! The metadata of a package, in the form that the client accepts, unless the client has it already.

use super::{Answer, Npm};
use crate::web::full;
use hyper::{
    HeaderMap, Response, StatusCode,
    header::{
        ACCEPT, CACHE_CONTROL, CONTENT_TYPE, ETAG, HeaderName, HeaderValue, IF_NONE_MATCH, VARY,
    },
    http::request::Parts,
};
use node_registry::npm::NpmAccess;

const ABBREVIATED: &str = "application/vnd.npm.install-v1+json";

/// The items of a header that is a list.
fn items(headers: &HeaderMap, name: HeaderName) -> impl Iterator<Item = &str> {
    let values = headers.get_all(name).into_iter().filter_map(|value| value.to_str().ok());
    values.flat_map(|value| value.split(',')).map(str::trim)
}

/// The weight that a client gives a media type; 0 if it does not name it.
fn weight(headers: &HeaderMap, media_type: &str) -> f32 {
    let weight = items(headers, ACCEPT).find_map(|item| {
        let mut parts = item.split(';').map(str::trim);
        parts.next().filter(|named| named.eq_ignore_ascii_case(media_type))?;
        Some(parts.find_map(|part| part.strip_prefix("q=")?.parse::<f32>().ok()).unwrap_or(1.0))
    });
    weight.unwrap_or(0.0)
}

fn prefers_abbreviated(headers: &HeaderMap) -> bool {
    let abbreviated = weight(headers, ABBREVIATED);
    abbreviated > 0.0 && abbreviated >= weight(headers, "application/json")
}

impl Npm {
    /// The package, for a client of the registry at `address`.
    pub(super) async fn document(&self, at: &NpmAccess, address: String, head: &Parts) -> Answer {
        // Such a client sends the document back. It also reports a version that is not listed as unpublished.
        let is_for_change =
            head.uri.query().is_some_and(|query| query.split('&').any(|pair| pair == "write=true"));
        let is_abbreviated = !is_for_change && prefers_abbreviated(&head.headers);
        let (package, turn) = self.0.package(at, is_for_change).await?;
        let id = format!("\"{}\"", package.document_id(&address, is_abbreviated));
        let is_known = items(&head.headers, IF_NONE_MATCH)
            .any(|known| known == "*" || known.trim_start_matches("W/") == id);
        let mut response = Response::new(full(""));
        if is_known {
            *response.status_mut() = StatusCode::NOT_MODIFIED;
        } else {
            let written = self.json_answer(move |to| {
                let _turn = turn;
                package.write_document(&address, is_abbreviated, to)
            });
            response = written.await?;
        }
        let headers = response.headers_mut();
        if is_abbreviated {
            headers.insert(CONTENT_TYPE, HeaderValue::from_static(ABBREVIATED));
        }
        // Weak, because the answer may be compressed.
        if let Ok(tag) = HeaderValue::from_str(&format!("W/{id}")) {
            headers.insert(ETAG, tag);
        }
        // The client may keep it, and has to ask before each use.
        headers.insert(CACHE_CONTROL, HeaderValue::from_static("private, no-cache"));
        headers.insert(VARY, HeaderValue::from_static("accept, accept-encoding"));
        Ok(response)
    }
}
