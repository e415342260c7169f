//! The bodies of requests and answers. Large ones go through a file, so a slow client holds no memory.

use super::{Answer, Npm};
use crate::web::{Body, full, whole};
use artifact::npm::{AUDIT_BYTES_MAX, AuditKind, TARBALL_BYTES_MAX};
use futures::{TryStreamExt, stream};
use http_body_util::{BodyExt, StreamBody};
use hyper::{
    Response,
    body::{Body as _, Frame},
    header::{CONTENT_LENGTH, CONTENT_TYPE, HeaderValue},
};
use model::Name;
use node_core::{
    blocking::aside,
    limits::{PoolShare, time_for},
};
use node_registry::{
    npm::{NpmAccess, NpmRequest},
    spool::{TempFile, of_io, parts},
};
use serde_json::Value;
use std::{
    io::{self, BufWriter, Seek, Write},
    time::Duration,
};
use tempfile::SpooledData;
use tokio::time::{Instant, timeout_at};
use tonic::Status;

/// A tarball in base64, with its manifest.
const LARGE_BYTES_MAX: usize = TARBALL_BYTES_MAX / 2 * 3;
/// A login, which anybody may send, or a dist-tag.
const SMALL_BYTES_MAX: usize = 16 << 10;
/// An answer up to this size stays in memory, and may be compressed.
const ANSWER_BYTES: usize = 2 << 20;

impl Npm {
    pub(super) async fn small(&self, body: Body) -> Result<Value, Status> {
        let bytes = timeout_at(self.0.deadline(), whole(body, SMALL_BYTES_MAX)).await;
        let broken =
            || Status::invalid_argument("the request is larger than 16 KiB, or was interrupted");
        serde_json::from_slice(&bytes.ok().flatten().ok_or_else(broken)?)
            .map_err(|error| Status::invalid_argument(format!("the request is not JSON: {error}")))
    }

    /// Receives and reads a package.
    pub(super) async fn large(&self, at: &NpmAccess, body: Body) -> Result<NpmRequest, Status> {
        let too_large = "the request is larger than 384 MiB; the limit for a tarball is 256 MiB";
        let (text, _place) = self.receive(&at.tenant, body, (LARGE_BYTES_MAX, too_large)).await?;
        self.0.request(at, text).await
    }

    /// Passes an audit on to the tenant's other registries.
    pub(super) async fn audit(&self, tenant: &Name, kind: AuditKind, body: Body) -> Answer {
        let limit = (AUDIT_BYTES_MAX, "the request is larger than 16 MiB");
        let ((text, _), place) = self.receive(tenant, body, limit).await?;
        drop(place);
        let (audit, turn) = self.0.audit(tenant, kind, text).await?;
        self.json_answer(move |to| {
            let _turn = turn;
            audit.write(to)
        })
        .await
    }

    /// Receives a body, and returns it with its size and its place among the uploads. One that pauses, or falls behind
    /// the slowest rate, for `stall_ms` loses that place.
    async fn receive(
        &self,
        tenant: &Name,
        mut body: Body,
        (bytes_max, too_large): (usize, &'static str),
    ) -> Result<((TempFile, u64), PoolShare), Status> {
        let too_large = move || Status::invalid_argument(too_large);
        let place = if body.size_hint().lower() > bytes_max as u64 {
            Err(too_large())
        } else {
            self.1.one_for(tenant)
        };
        if place.is_err() {
            // A client reads the answer only after it has sent all.
            let drain = async { while let Some(Ok(_)) = body.frame().await {} };
            drop(timeout_at(self.0.deadline(), drain).await);
        }
        let place = place?;
        let artifacts = self.0.artifacts();
        let stall = Duration::from_millis(artifacts.context().config.artifacts.stall_ms);
        let parts =
            stream::try_unfold((body, Instant::now() + stall), |(mut body, until)| async move {
                let stalled =
                    |_| Status::deadline_exceeded("the upload stalled, or is slower than 16 KiB/s");
                let Some(frame) = timeout_at(until, body.frame()).await.map_err(stalled)? else {
                    return Ok(None);
                };
                let frame =
                    frame.map_err(|_| Status::invalid_argument("the request was interrupted"))?;
                let part = frame.into_data().unwrap_or_default();
                let until = (until + time_for(part.len())).min(Instant::now() + stall);
                Ok(Some((part, (body, until))))
            });
        Ok((artifacts.spool(parts, bytes_max, too_large).await?, place))
    }

    /// An answer with the JSON that another thread writes and flushes.
    pub(super) async fn json_answer(
        &self,
        write: impl FnOnce(&mut dyn Write) -> io::Result<()> + Send + 'static,
    ) -> Answer {
        let mut text = BufWriter::new(self.0.artifacts().temp_file(ANSWER_BYTES));
        let written = aside(move || -> io::Result<_> {
            write(&mut text)?;
            Ok((text.stream_position()?, text.into_parts().0))
        });
        let (size, file) = written.await?.map_err(of_io)?;
        let mut response = Response::new(full(""));
        if file.is_rolled() {
            let frames = parts(file)?.map_ok(Frame::data).map_err(Into::into);
            *response.body_mut() = StreamBody::new(frames).boxed_unsync();
            response.headers_mut().insert(CONTENT_LENGTH, size.into());
        } else if let SpooledData::InMemory(text) = file.into_inner() {
            *response.body_mut() = full(text.into_inner());
        }
        response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static("application/json"));
        Ok(response)
    }
}
