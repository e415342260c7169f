//! The values of charts that are too large for an order.

use model::{Digest, Name};
use storage::Disk;

use super::{StoredImages, store_error};
use crate::downloads::{ImageError, WithoutLink, local::digest_in_store};

impl<D: Disk> StoredImages<D> {
    pub(super) async fn read_values(
        &self,
        tenant: &Name,
        digest: Digest,
    ) -> Result<String, ImageError> {
        // The start that needs them holds up other starts.
        let fetch = self.fetches.begin(tenant, digest, WithoutLink::Fail).await;
        let _turn = self.turn(&fetch, digest).await;
        self.ensure_blob(&fetch, digest).await?;
        let (stored, mut bytes) = (digest_in_store(digest), Vec::new());
        loop {
            let part = self
                .store
                .read(&stored, bytes.len() as u64, u32::MAX)
                .await
                .map_err(|error| store_error(&error))?;
            if part.is_empty() {
                break;
            }
            bytes.extend_from_slice(&part);
        }
        if artifact::Digest::of(&bytes) != stored {
            self.store.delete(&stored).await.map_err(|error| store_error(&error))?;
            return Err(ImageError::transient(format!(
                "the values {digest} are damaged on this disk and will be downloaded again"
            )));
        }
        String::from_utf8(bytes)
            .map_err(|_| ImageError::permanent(format!("{digest} does not contain chart values")))
    }
}
