//! The lists of the files of application images. A node derives each from its verified copy of the zip when the first
//! host asks, and keeps the recently used ones in memory.

use super::{Artifacts, Item, KeyedLocks, agent_downloads::WAIT_MAX, errors::of_store};
use api::status::overloaded;
use artifact::{
    Digest, InspectError,
    app_image::{
        ValidationError,
        files::{ListedImage, Place},
    },
};
use node_core::limits::QuotaOwner;
use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex},
};
use storage::{lock, with_causes};
use tokio::time::{Instant, timeout_at};
use tonic::Status;

/// A zip up to this size is sent as a whole: a list and a second call would cost more than they save.
const WHOLE_BYTES_MAX: u64 = 64 << 10;
/// Memory of all lists, in bytes.
const MEMORY_BYTES_MAX: usize = 16 << 20;
/// Memory of an entry beside its list, in bytes.
const ENTRY_BYTES: usize = 256;

/// The list of an image; `None` if the image is sent only as a whole.
type Listing = Option<Arc<ListedImage>>;

/// The lists of one node.
#[derive(Default)]
pub(crate) struct FileLists {
    /// Each list, with the time of its last use.
    known: Mutex<BTreeMap<Digest, (Listing, Instant)>>,
    deriving: KeyedLocks<Digest, ()>,
}

impl FileLists {
    fn get(&self, digest: &Digest) -> Option<Listing> {
        let mut known = lock(&self.known);
        let (listing, used) = known.get_mut(digest)?;
        *used = Instant::now();
        Some(listing.clone())
    }

    /// Adds a list, and drops the least recently used ones that it leaves no room for.
    pub(crate) fn insert(&self, digest: Digest, listing: Listing) {
        let mut known = lock(&self.known);
        let others: usize = known.values().map(|(other, _)| memory(other)).sum();
        let mut bytes = others + memory(&listing);
        if bytes > MEMORY_BYTES_MAX {
            let mut by_use: Vec<_> = known.iter().map(|(key, (_, used))| (*used, *key)).collect();
            by_use.sort_unstable();
            for (_, oldest) in by_use {
                if bytes > MEMORY_BYTES_MAX
                    && let Some((dropped, _)) = known.remove(&oldest)
                {
                    bytes -= memory(&dropped);
                }
            }
        }
        known.insert(digest, (listing, Instant::now()));
    }
}

fn memory(listing: &Listing) -> usize {
    let of = |image: &ListedImage| image.list.len() + image.places.capacity() * size_of::<Place>();
    ENTRY_BYTES + listing.as_deref().map_or(0, of)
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
        let lists = &self.inner.file_lists;
        if let Some(listing) = lists.get(&item.digest) {
            return Ok(listing);
        }
        let deadline = Instant::now() + WAIT_MAX;
        let own_turn = timeout_at(deadline, lists.deriving.of(&item.digest).lock_owned()).await;
        let own_turn = own_turn.map_err(|_| overloaded())?;
        if let Some(listing) = lists.get(&item.digest) {
            return Ok(listing);
        }
        let party = QuotaOwner::Tenant(item.tenant.clone());
        let (all, digest, limit) = (self.clone(), item.digest, self.finish_limit(item));
        let deriving = self.spawn(async move {
            // The task keeps its place behind the tenant's uploads for longer than an agent waits for an answer.
            let turn = all.context().turns.images.wait(&party, 1, Instant::now() + limit).await?;
            let listing = all.derive_list(digest).await;
            drop((turn, own_turn));
            listing
        });
        match timeout_at(deadline, deriving).await {
            Ok(Ok(Some(listing))) => listing,
            _ => Err(overloaded()),
        }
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
        self.inner.file_lists.insert(digest, listing.clone());
        Ok(listing)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::Duration;

    #[tokio::test(start_paused = true)]
    async fn least_recently_used_list_makes_room() {
        let lists = FileLists::default();
        let list = vec![0_u8; MEMORY_BYTES_MAX / 3].into();
        let third = Some(Arc::new(ListedImage { list, places: Vec::new() }));
        let [first, second, last] = [1, 2, 3].map(|number| Digest::from_bytes([number; 32]));
        lists.insert(first, third.clone());
        lists.insert(second, third.clone());
        tokio::time::advance(Duration::from_secs(1)).await;
        assert!(lists.get(&first).is_some());
        lists.insert(last, third);
        assert_eq!([first, second, last].map(|key| lists.get(&key).is_some()), [true, false, true]);
    }
}
