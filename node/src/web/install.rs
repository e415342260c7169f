//! Serves the script that makes a host of a machine, and the programs that it installs: those that an admin has set, and
//! this node's own for an architecture that they lack.
//!
//! None is secret. The line of `muster host add` has the hash of the script, and the script those of the programs.

use super::{Body, full};
use crate::artifacts::{
    Artifacts, aside,
    programs::{Program, Programs},
};
use bytes::BytesMut;
use consensus::Ledger;
use futures::stream;
use http_body_util::{BodyExt, StreamBody};
use hyper::{Response, body::Frame, header::CONTENT_LENGTH};
use std::{
    env::consts::ARCH,
    io::{self, Read},
    path::Path,
};
use storage::Disk;
use tokio::{io::AsyncReadExt, sync::OnceCell};
use tonic::Status;

/// It stays readable when a package replaces the file.
const OWN_PROGRAM: &str = "/proc/self/exe";
const CHUNK_BYTES: usize = 1 << 16;

fn unreadable(error: &io::Error) -> Status {
    Status::internal(format!("could not read the program: {error}"))
}

fn digest_of_own_program() -> io::Result<artifact::Digest> {
    let (mut file, mut hasher, mut chunk) =
        (std::fs::File::open(OWN_PROGRAM)?, artifact::Hasher::new(), vec![0; CHUNK_BYTES]);
    loop {
        match file.read(&mut chunk)? {
            0 => return Ok(hasher.finish()),
            count => hasher.update(&chunk[..count]),
        }
    }
}

async fn programs<L: Ledger, D: Disk>(artifacts: &Artifacts<L, D>) -> Result<Programs, Status> {
    static DIGEST: OnceCell<artifact::Digest> = OnceCell::const_new();
    // A backup has no images, and machines like this node can still join after a restore.
    let mut programs = artifacts.host_programs().await.unwrap_or_else(|error| {
        tracing::warn!(%error, "the install script offers only this node's own program");
        Programs::new()
    });
    if !programs.contains_key(ARCH) {
        let hash = async || aside(digest_of_own_program).await?.map_err(|error| unreadable(&error));
        let digest = *DIGEST.get_or_try_init(hash).await?;
        programs.insert(ARCH, Program { digest, path: OWN_PROGRAM.into() });
    }
    Ok(programs)
}

pub(super) async fn script<L: Ledger, D: Disk>(
    artifacts: &Artifacts<L, D>,
) -> Result<Response<Body>, Status> {
    let programs = programs(artifacts).await?.into_iter();
    let words: Vec<_> =
        programs.map(|(name, program)| format!("{name}={}", program.digest.to_hex())).collect();
    let text = include_str!("../../../packaging/install.sh")
        .replace("@PROGRAMS@", &words.join(" "))
        .replace("@UNIT@\n", include_str!("../../../packaging/muster-agent.service"))
        .replace("@SETTINGS@\n", include_str!("../../../packaging/agent.toml"));
    Ok(Response::new(full(text)))
}

pub(super) async fn program<L: Ledger, D: Disk>(
    artifacts: &Artifacts<L, D>,
    sha256: &str,
) -> Result<Response<Body>, Status> {
    let mut programs = programs(artifacts).await?.into_values();
    let found = programs.find(|program| program.digest.to_hex() == sha256);
    let unknown =
        || Status::not_found("no program has this hash; print a new line with `muster host add`");
    send(&found.ok_or_else(unknown)?.path).await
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
