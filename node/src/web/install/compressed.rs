//! Sends a program as gzip from any offset, so that the install script continues after a break.
//!
//! The offset counts the program's own bytes and is part of the path. So a download continues at any node, and through
//! proxies that drop `Range`. The answer is a series of gzip members, one for each piece of the program. Anybody may
//! ask, so one thread at most compresses, and whole pieces are kept while machines are being installed.

use crate::{install_script::unreadable, web::Body};
use bytes::Bytes;
use flate2::{Compression, write::GzEncoder};
use futures::stream;
use http_body_util::{BodyExt, StreamBody};
use hyper::{
    Response,
    body::Frame,
    header::{CONTENT_TYPE, HeaderValue},
};
use node_core::blocking::aside;
use node_registry::programs::Program;
use std::{
    collections::BTreeMap,
    fs::File,
    io::{self, Write},
    os::unix::fs::FileExt,
    sync::Arc,
    time::Duration,
};
use tokio::{sync::Mutex, time::Instant};
use tonic::Status;

const PIECE_BYTES: u64 = 1 << 20;
/// A piece is dropped this long after its last use.
const KEEP: Duration = Duration::from_secs(600);

/// Compressed pieces by program and offset, with their last use.
type Pieces = BTreeMap<(artifact::Digest, u64), (Bytes, Instant)>;

/// The pieces that were sent lately.
#[derive(Default)]
pub(in crate::web) struct CompressedPrograms(Arc<Mutex<Pieces>>);

impl CompressedPrograms {
    pub(super) async fn send(
        self: &Arc<Self>,
        program: &Program,
        offset: u64,
    ) -> Result<Response<Body>, Status> {
        let file =
            tokio::fs::File::open(&program.path).await.map_err(|error| unreadable(&error))?;
        let size_bytes = file.metadata().await.map_err(|error| unreadable(&error))?.len();
        let (all, digest, file) = (self.clone(), program.digest, Arc::new(file.into_std().await));
        let frames = stream::try_unfold(offset, move |begin| {
            let (all, file) = (all.clone(), file.clone());
            async move {
                if begin >= size_bytes {
                    return Ok(None);
                }
                let end = size_bytes.min((begin / PIECE_BYTES + 1) * PIECE_BYTES);
                let piece = all.piece((digest, file), (begin, end)).await?;
                Ok::<_, Box<dyn std::error::Error + Send + Sync>>(Some((Frame::data(piece), end)))
            }
        });
        let mut response = Response::new(StreamBody::new(frames).boxed_unsync());
        response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static("application/gzip"));
        Ok(response)
    }

    async fn piece(
        &self,
        (digest, file): (artifact::Digest, Arc<File>),
        (begin, end): (u64, u64),
    ) -> Result<Bytes, Status> {
        let mut pieces = self.0.clone().lock_owned().await;
        let now = Instant::now();
        if let Some((piece, used_at)) = pieces.get_mut(&(digest, begin)) {
            *used_at = now;
            return Ok(piece.clone());
        }
        // The thread has the lock, so that a caller who leaves does not make room for a second one.
        aside(move || {
            let piece = compress(&file, (begin, end)).map_err(|error| unreadable(&error))?;
            if begin.is_multiple_of(PIECE_BYTES) {
                pieces.insert((digest, begin), (piece.clone(), now));
            }
            Ok(piece)
        })
        .await?
    }

    pub(in crate::web) async fn tidy(&self) {
        self.0.lock().await.retain(|_, (_, used_at)| used_at.elapsed() < KEEP);
    }
}

fn compress(file: &File, (begin, end): (u64, u64)) -> io::Result<Bytes> {
    let mut plain = vec![0; usize::try_from(end - begin).map_err(io::Error::other)?];
    file.read_exact_at(&mut plain, begin)?;
    let mut encoder = GzEncoder::new(Vec::new(), Compression::default());
    encoder.write_all(&plain)?;
    Ok(encoder.finish()?.into_boxed_slice().into())
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::io::Read;

    #[tokio::test]
    async fn download_is_compressed_and_continues_at_any_byte() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let plain: Vec<u8> = (0..300_000_u64).flat_map(u64::to_le_bytes).collect();
        std::fs::write(file.path(), &plain).unwrap();
        let program = Program { digest: artifact::Digest::of(&plain), path: file.path().into() };
        let all = Arc::<CompressedPrograms>::default();
        let get = async |offset: usize| {
            let answer = all.send(&program, offset as u64).await.unwrap();
            answer.into_body().collect().await.unwrap().to_bytes()
        };
        for offset in [0, 1, 1 << 20, plain.len() - 1] {
            let (packed, mut found) = (get(offset).await, Vec::new());
            flate2::read::MultiGzDecoder::new(&*packed).read_to_end(&mut found).unwrap();
            assert!(found == plain[offset..] && packed.len() < plain.len() / 2, "{offset}");
        }
        assert!(get(plain.len()).await.is_empty() && get(usize::MAX).await.is_empty());
        assert_eq!(all.0.lock().await.len(), 3, "callers cannot add pieces with their offsets");
        tokio::time::pause();
        tokio::time::advance(KEEP).await;
        all.tidy().await;
        assert!(all.0.lock().await.is_empty());
    }
}
