//! Downloads one blob of another registry, over a connection that may break.

use super::{
    Artifacts, errors,
    pull::of_upstream,
    upstream::{ATTEMPTS, Upstream, UpstreamError, pause_after},
};
use artifact::{StagedBlob, container::Descriptor};
use reqwest::StatusCode;
use std::sync::atomic::{AtomicU64, Ordering};
use storage::disk::real::RealDisk;
use tonic::Status;

impl Artifacts {
    /// Downloads a blob to this node, checks its digest, and counts its bytes in `bytes`. An interrupted download
    /// continues for as long as it makes progress.
    pub(crate) async fn download(
        &self,
        upstream: &Upstream,
        part: &Descriptor,
        bytes: &AtomicU64,
    ) -> Result<StagedBlob<RealDisk>, Status> {
        let mut staging = self.stage(self.push_id()?).await?;
        let (mut offset, mut failures) = (0, 0);
        while offset < part.size_bytes {
            let before = offset;
            let error = match upstream.blob(&part.digest, offset).await {
                Ok(mut response) => {
                    // A registry that ignores `Range` sends everything again.
                    let mut at =
                        if response.status() == StatusCode::PARTIAL_CONTENT { offset } else { 0 };
                    while let Ok(Some(chunk)) = response.chunk().await {
                        let known = usize::try_from(offset - at)
                            .map_or(chunk.len(), |known| known.min(chunk.len()));
                        at += chunk.len() as u64;
                        if at > part.size_bytes {
                            return Err(Status::data_loss(
                                "the registry sent more bytes than its manifest states",
                            ));
                        }
                        staging.append(&chunk[known..]).await.map_err(errors::of_store)?;
                        bytes.fetch_add((chunk.len() - known) as u64, Ordering::Relaxed);
                        offset = offset.max(at);
                    }
                    upstream.interrupted()
                }
                Err(error @ UpstreamError::Unreachable { .. }) => error,
                Err(error) => return Err(of_upstream(error)),
            };
            failures = if offset > before { 0 } else { failures + 1 };
            match failures {
                0 => {}
                ATTEMPTS.. => return Err(of_upstream(error.after_answer())),
                _ => tokio::time::sleep(pause_after(failures)).await,
            }
        }
        if staging.sha256().await.map_err(errors::of_store)? != part.digest {
            return Err(Status::data_loss(
                "the registry sent content that does not match its digest",
            ));
        }
        Ok(staging)
    }
}
