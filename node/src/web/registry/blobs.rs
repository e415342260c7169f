//! Downloads of blobs.

use super::{Access, Answer, CONTENT_DIGEST, RegistryService, add, empty, failure::RegistryError};
use futures::StreamExt;
use http_body_util::{BodyExt, StreamBody};
use hyper::{
    HeaderMap, Method, Response, StatusCode,
    body::Frame,
    header::{
        ACCEPT_RANGES, CONTENT_LENGTH, CONTENT_RANGE, CONTENT_TYPE, HeaderValue, RANGE,
        X_CONTENT_TYPE_OPTIONS,
    },
};
use model::{Blob, ContentDigest, ContentName};

impl RegistryService {
    /// Sends a blob or a part of it.
    pub(super) async fn blob(
        &self,
        access: &Access,
        digest: ContentDigest,
        (method, headers): (&Method, &HeaderMap),
    ) -> Answer {
        let name = ContentName::Blob(digest.clone());
        let content = match self.find(access, name.clone()).await {
            // Not for HEAD: a client would leave out the upload of an equal blob, such as the empty configuration.
            Err(failure) if *method == Method::GET => {
                return self.statement_part(access, &name).ok_or(failure);
            }
            found => found?,
        };
        let blob = content.blob().ok_or_else(|| RegistryError::unknown(&name, &access.name()))?;
        self.send_blob(access, (&digest, blob), (method, headers)).await
    }

    pub(super) async fn send_blob(
        &self,
        access: &Access,
        (digest, blob): (&ContentDigest, Blob),
        (method, headers): (&Method, &HeaderMap),
    ) -> Answer {
        if *method == Method::HEAD && !self.artifacts.is_available(&access.tenant, blob).await {
            return Err(RegistryError::unknown(&ContentName::Blob(digest.clone()), &access.name()));
        }
        let size = blob.size_bytes;
        let (status, (begin, end)) = match part(headers, size) {
            Part::Whole => (StatusCode::OK, (0, size)),
            Part::Some { begin, end } => (StatusCode::PARTIAL_CONTENT, (begin, end)),
            Part::Beyond => {
                let mut response = empty(StatusCode::RANGE_NOT_SATISFIABLE);
                add(response.headers_mut(), CONTENT_RANGE, &format!("bytes */{size}"));
                return Ok(response);
            }
        };
        let mut response = if *method == Method::HEAD || begin == end {
            empty(status)
        } else {
            let bytes = self.artifacts.content(&access.tenant, blob, (begin, end)).await?;
            let frames = bytes.map(|part| part.map(Frame::data).map_err(Into::into));
            Response::new(StreamBody::new(frames).boxed_unsync())
        };
        *response.status_mut() = status;
        let headers = response.headers_mut();
        headers.insert(CONTENT_LENGTH, HeaderValue::from(end - begin));
        headers.insert(ACCEPT_RANGES, HeaderValue::from_static("bytes"));
        headers.insert(CONTENT_TYPE, HeaderValue::from_static("application/octet-stream"));
        headers.insert(X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff"));
        add(headers, CONTENT_DIGEST, digest.as_str());
        if status == StatusCode::PARTIAL_CONTENT {
            add(headers, CONTENT_RANGE, &format!("bytes {begin}-{}/{size}", end - 1));
        }
        Ok(response)
    }
}

/// The part of a blob that a request asks for.
#[derive(Debug, PartialEq, Eq)]
enum Part {
    Whole,
    Some {
        begin: u64,
        end: u64,
    },
    /// It begins after the end.
    Beyond,
}

/// Reads `Range`. Several ranges, and what is no range of bytes, mean the whole.
fn part(headers: &HeaderMap, size: u64) -> Part {
    let range = headers.get(RANGE).and_then(|range| range.to_str().ok());
    let Some((begin, last)) = range.and_then(|range| range.strip_prefix("bytes=")?.split_once('-'))
    else {
        return Part::Whole;
    };
    let (begin, end) = match (begin.parse::<u64>(), last.parse::<u64>()) {
        (Ok(begin), Ok(last)) if last >= begin => (begin, last.saturating_add(1).min(size)),
        (Ok(begin), Err(_)) if last.is_empty() => (begin, size),
        (Err(_), Ok(bytes)) if begin.is_empty() => (size.saturating_sub(bytes), size),
        _ => return Part::Whole,
    };
    if begin >= end { Part::Beyond } else { Part::Some { begin, end } }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ranges_are_read_as_http_writes_them() {
        let part = |range: &str| {
            part(&[(RANGE, HeaderValue::from_str(range).unwrap())].into_iter().collect(), 10)
        };
        assert_eq!(part("bytes=0-0"), Part::Some { begin: 0, end: 1 });
        assert_eq!(part("bytes=2-99"), Part::Some { begin: 2, end: 10 });
        assert_eq!(part("bytes=2-"), Part::Some { begin: 2, end: 10 });
        assert_eq!(part("bytes=-3"), Part::Some { begin: 7, end: 10 });
        assert_eq!(part("bytes=10-"), Part::Beyond);
        for whole in ["bytes=5-2", "bytes=0-1,3-4", "bytes=-", "lines=1-2", "bytes=a-b"] {
            assert_eq!(part(whole), Part::Whole, "{whole}");
        }
    }
}
