//! Serves the script that makes a host of a machine, and the program that it installs: this node's own.
//!
//! Neither is secret. The line of `muster host add` has the hash of the script, and the script that of the program.

use super::{Body, full};
use crate::artifacts::aside;
use bytes::BytesMut;
use futures::stream;
use http_body_util::{BodyExt, StreamBody};
use hyper::{Response, body::Frame, header::CONTENT_LENGTH};
use std::io::{self, Read};
use tokio::{io::AsyncReadExt, sync::OnceCell};
use tonic::Status;

/// It stays readable when a package replaces the file.
const PROGRAM: &str = "/proc/self/exe";
const CHUNK_BYTES: usize = 1 << 16;

fn unreadable(error: &io::Error) -> Status {
    Status::internal(format!("could not read this program: {error}"))
}

fn digest_of_program() -> io::Result<artifact::Digest> {
    let (mut file, mut hasher, mut chunk) =
        (std::fs::File::open(PROGRAM)?, artifact::Hasher::new(), vec![0; CHUNK_BYTES]);
    loop {
        match file.read(&mut chunk)? {
            0 => return Ok(hasher.finish()),
            count => hasher.update(&chunk[..count]),
        }
    }
}

pub(super) async fn script() -> Result<Response<Body>, Status> {
    static DIGEST: OnceCell<artifact::Digest> = OnceCell::const_new();
    let digest = DIGEST
        .get_or_try_init(async || {
            aside(digest_of_program).await?.map_err(|error| unreadable(&error))
        })
        .await?;
    let text = include_str!("../../../packaging/install.sh")
        .replace(
            "@PROGRAMS@",
            &digest.to_string().replace("sha256:", &format!("{}=", std::env::consts::ARCH)),
        )
        .replace("@UNIT@\n", include_str!("../../../packaging/muster-agent.service"))
        .replace("@SETTINGS@\n", include_str!("../../../packaging/agent.toml"));
    Ok(Response::new(full(text)))
}

pub(super) async fn program() -> Result<Response<Body>, Status> {
    let file = tokio::fs::File::open(PROGRAM).await.map_err(|error| unreadable(&error))?;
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
