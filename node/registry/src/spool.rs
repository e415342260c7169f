//! Temporary files for large bodies. They have no name, so nothing is left of them after a crash.

use super::{Artifacts, of_store};
use api::BoxStream;
use bytes::Bytes;
use futures::{Stream, TryStreamExt, stream};
use model::{Blob, Name};
use node_core::{
    blocking::aside,
    limits::{QuotaOwner, WorkPermit},
};
use std::io::{self, Read, Seek, Write};
use tokio::{runtime::Handle, time::Instant};
use tonic::Status;

/// Bytes that are written or read at a time. A smaller file stays in memory.
const STEP_BYTES: usize = 256 << 10;

pub type TempFile = tempfile::SpooledTempFile;

pub fn of_io(error: io::Error) -> Status {
    tracing::error!(%error, "could not use a temporary file");
    match error.kind() {
        io::ErrorKind::StorageFull => api::status::disk_full(),
        _ => api::status::fault(),
    }
}

/// The content of a file from its start.
pub fn parts(mut file: TempFile) -> Result<BoxStream<'static, Result<Bytes, Status>>, Status> {
    file.rewind().map_err(of_io)?;
    Ok(Box::pin(stream::try_unfold(file, |mut file| async move {
        let read = aside(move || {
            let mut part = Vec::with_capacity(STEP_BYTES);
            (&mut file).take(STEP_BYTES as u64).read_to_end(&mut part)?;
            Ok((!part.is_empty()).then(|| (part.into(), file)))
        });
        read.await?.map_err(of_io)
    })))
}

/// A stream for a thread that may wait.
struct Blocking {
    runtime: Handle,
    parts: BoxStream<'static, Result<Bytes, Status>>,
    part: Bytes,
}

impl Read for Blocking {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        if self.part.is_empty() {
            let next = self.runtime.block_on(self.parts.try_next()).map_err(io::Error::other)?;
            self.part = next.unwrap_or_default();
        }
        let part = self.part.split_to(buffer.len().min(self.part.len()));
        buffer[..part.len()].copy_from_slice(&part);
        Ok(part.len())
    }
}

impl Artifacts {
    /// An empty file that stays in memory up to `memory_bytes`.
    pub fn temp_file(&self, memory_bytes: usize) -> TempFile {
        tempfile::spooled_tempfile_in(memory_bytes, self.context().folders.blobs())
    }

    /// Writes parts into a file, and returns it at its start with its size. More than `bytes_max` is the error `too_large`.
    pub async fn spool(
        &self,
        parts: impl Stream<Item = Result<Bytes, Status>>,
        bytes_max: usize,
        too_large: impl FnOnce() -> Status,
    ) -> Result<(TempFile, u64), Status> {
        let (mut parts, mut file) = (Box::pin(parts), self.temp_file(STEP_BYTES));
        let (mut pending, mut total) = (Vec::new(), 0);
        loop {
            let part = parts.try_next().await?;
            pending.extend_from_slice(part.as_deref().unwrap_or_default());
            if total + pending.len() > bytes_max {
                return Err(too_large());
            }
            if part.is_none() || pending.len() >= STEP_BYTES {
                total += pending.len();
                let bytes = std::mem::take(&mut pending);
                file =
                    aside(move || file.write_all(&bytes).map(|()| file)).await?.map_err(of_io)?;
            }
            if part.is_none() {
                return file.rewind().map(|()| (file, total as u64)).map_err(of_io);
            }
        }
    }

    /// Stores a file on a majority.
    pub(crate) async fn keep_temp_file(
        &self,
        tenant: &Name,
        file: TempFile,
    ) -> Result<Blob, Status> {
        let (mut staging, mut parts) = (self.stage(self.push_id()?).await?, parts(file)?);
        while let Some(part) = parts.try_next().await? {
            staging.append(&part).await.map_err(of_store)?;
        }
        self.keep_content(tenant, staging).await
    }

    /// Waits until a tenant may take this much memory for a parsed file.
    pub async fn file_turn(&self, tenant: &Name, bytes: usize) -> Result<WorkPermit, Status> {
        let deadline = Instant::now() + crate::FINISH_TIME;
        self.context().turns.files.wait(&QuotaOwner::Tenant(tenant.clone()), bytes, deadline).await
    }

    /// Parses stored content as a stream, on another thread. The caller has a turn for the result.
    pub(crate) async fn parse<T: Send + 'static>(
        &self,
        tenant: &Name,
        blob: Blob,
        parse: fn(&mut dyn Read) -> io::Result<T>,
    ) -> Result<T, Status> {
        let parts = self.brief_content(tenant, blob).await?;
        let mut text = Blocking { runtime: Handle::current(), parts, part: Bytes::new() };
        let parsed = aside(move || parse(&mut text)).await?;
        parsed.map_err(|error| {
            error.downcast().unwrap_or_else(|error| Status::internal(error.to_string()))
        })
    }

    /// Reads stored content as a whole. The caller has a turn for it.
    pub(crate) async fn read_whole(&self, tenant: &Name, blob: Blob) -> Result<Vec<u8>, Status> {
        let mut whole = Vec::with_capacity(usize::try_from(blob.size_bytes).unwrap_or(0));
        let mut parts = self.content(tenant, blob, (0, blob.size_bytes)).await?;
        while let Some(part) = parts.try_next().await? {
            whole.extend_from_slice(&part);
        }
        Ok(whole)
    }
}
