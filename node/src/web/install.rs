//! Serves the script that makes a host of a machine, and the programs that it installs: those that an admin has set, and
//! this node's own for an architecture that they lack.
//!
//! None is secret. The line of `muster host add` verifies the script, which has the hashes of the programs.

mod compressed;

pub(super) use compressed::CompressedPrograms;

use super::{Body, full};
use crate::install_script::{CHUNK_BYTES, OWN_PROGRAM, programs, signed_script, unreadable};
use bytes::BytesMut;
use futures::stream;
use http_body_util::{BodyExt, StreamBody};
use hyper::{Response, body::Frame, header::CONTENT_LENGTH};
use node_registry::{Artifacts, programs::Program};
use std::{path::Path, sync::Arc};
use tokio::io::AsyncReadExt;
use tonic::Status;

pub(super) async fn script(artifacts: &Artifacts, query: &str) -> Result<Response<Body>, Status> {
    Ok(Response::new(full(signed_script(artifacts, query).await?)))
}

/// Answers `SHA256` with a program, and `SHA256/OFFSET.gz` with its bytes from that offset on, compressed.
pub(super) async fn program(
    artifacts: &Artifacts,
    compressed: &Arc<CompressedPrograms>,
    path: &str,
) -> Result<Response<Body>, Status> {
    let Some((sha256, rest)) = path.split_once('/') else {
        return send(&find(artifacts, path).await?.path).await;
    };
    let offset = rest.strip_suffix(".gz").and_then(|offset| offset.parse().ok());
    let offset = offset.ok_or_else(|| Status::not_found("the path must end with OFFSET.gz"))?;
    compressed.send(&find(artifacts, sha256).await?, offset).await
}

async fn find(artifacts: &Artifacts, sha256: &str) -> Result<Program, Status> {
    let mut programs = programs(artifacts).await?.into_values();
    programs
        .find(|program| program.digest.to_hex() == sha256)
        .ok_or_else(|| Status::not_found("no program has this hash; run the install line again"))
}

pub(super) async fn own_program() -> Result<Response<Body>, Status> {
    send(Path::new(OWN_PROGRAM)).await
}

async fn send(path: &Path) -> Result<Response<Body>, Status> {
    let file = tokio::fs::File::open(path).await.map_err(|error| unreadable(&error))?;
    let size_bytes = file.metadata().await.map_err(|error| unreadable(&error))?.len();
    let frames = stream::try_unfold(file, async |mut file| {
        let mut chunk = BytesMut::with_capacity(CHUNK_BYTES);
        Ok::<_, Box<dyn std::error::Error + Send + Sync>>(
            (file.read_buf(&mut chunk).await? > 0).then(|| (Frame::data(chunk.freeze()), file)),
        )
    });
    let mut response = Response::new(StreamBody::new(frames).boxed_unsync());
    response.headers_mut().insert(CONTENT_LENGTH, size_bytes.into());
    Ok(response)
}
