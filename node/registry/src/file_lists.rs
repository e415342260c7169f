//! The lists of the files of application images. A node derives each from its verified copy of the zip when the first
//! host asks, and keeps the recently used ones in memory.

use super::{Artifacts, Item, derived::Weighed, errors::of_store};
use artifact::{
    Digest, InspectError,
    app_image::{
        ValidationError,
        files::{ListedImage, Place},
    },
};
use node_core::limits::QuotaOwner;
use std::sync::Arc;
use storage::with_causes;
use tokio::time::Instant;
use tonic::Status;

/// A zip up to this size is sent as a whole: a list and a second call would cost more than they save.
const WHOLE_BYTES_MAX: u64 = 64 << 10;
/// Memory of an entry beside its list, in bytes.
const ENTRY_BYTES: usize = 256;

/// The list of an image; `None` if the image is sent only as a whole.
pub(crate) type Listing = Option<Arc<ListedImage>>;

impl Weighed for Listing {
    const TOTAL_BYTES_MAX: u64 = 16 << 20;

    fn bytes(&self) -> u64 {
        let of =
            |image: &ListedImage| image.list.len() + image.places.capacity() * size_of::<Place>();
        (ENTRY_BYTES + self.as_deref().map_or(0, of)) as u64
    }
}

impl Artifacts {
    /// The list of an item that this node has, and that the caller may download.
    ///
    /// # Errors
    /// `OVERLOADED` if it is not ready soon. The node finishes it meanwhile, and the agent asks again.
    pub(crate) async fn file_list(&self, item: &Item) -> Result<Listing, Status> {
        if item.size_bytes <= WHOLE_BYTES_MAX
            || self.registered(&item.tenant, &item.digest).is_none()
        {
            return Ok(None);
        }
        let party = QuotaOwner::Tenant(item.tenant.clone());
        let (all, digest, limit) = (self.clone(), item.digest, self.finish_limit(item));
        let derive = Box::pin(async move {
            // The task keeps its place behind the tenant's uploads for longer than an agent waits for an answer.
            let _turn = all.context().turns.images.wait(&party, 1, Instant::now() + limit).await?;
            all.derive_list(digest).await
        });
        self.derived((|inner| &inner.file_lists, digest), derive).await
    }

    async fn derive_list(&self, digest: Digest) -> Result<Listing, Status> {
        // A host cannot compare the list with the image's digest, and the last check of this copy may be a day old.
        if !self.inner.local.verify(&digest).await.map_err(of_store)? {
            return Err(Status::unavailable("this control node has a damaged copy of the image"));
        }
        let listing = match self.inner.inspector.list(&self.inner.local.store, &digest).await {
            Ok(listed) => listed.map(Arc::new),
            // It is a container image, or was accepted under other rules.
            Err(InspectError::Invalid(ValidationError::Violations(_))) => None,
            Err(InspectError::Store(error)) => return Err(of_store(error)),
            Err(error) => {
                let error = with_causes(&error);
                tracing::warn!(%digest, %error, "could not list the files of an image");
                None
            }
        };
        Ok(listing)
    }
}
