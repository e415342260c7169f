//! Fetches registered images that this node lacks and removes unused ones.
//!
//! Each pass compares the state with the disk, so no event can be missed. After a state change a
//! quick pass fetches missing images. A sweep also verifies images whose last check is older than
//! `verify_every_ms`, and removes images that have been unused for `unused_grace_ms`, which is
//! longer than an upload takes.

use super::{Artifacts, Item, errors, peers::Wanted};
use artifact::Digest;
use consensus::Ledger;
use model::{NodeId, Revision, State};
use std::{
    collections::{BTreeMap, BTreeSet},
    io,
    path::Path,
    time::Duration,
};
use storage::lock;
use tokio::{sync::watch, time::Instant};
use tonic::Status;

impl Artifacts {
    /// Runs until the future is dropped.
    pub(crate) async fn repair(&self) {
        let sweep = Duration::from_millis(self.inner.config.sweep_ms);
        let settle = Duration::from_millis(self.inner.config.settle_ms);
        let mut applied = self.inner.context.ledger.applied();
        let mut present = BTreeSet::new();
        let mut complete = None;
        let mut sweep_at = Instant::now();
        loop {
            let needed = self.needed();
            if sweep_at <= Instant::now() {
                self.collect_unused_content().await;
                present = self.sweep().await;
                sweep_at = Instant::now() + sweep;
            } else if complete == Some(needed) {
                self.wait(&mut applied, (settle, sweep_at)).await;
                continue;
            }
            let wanted = self.needed_blobs();
            present.retain(|digest| wanted.contains_key(digest));
            complete = Some(needed);
            for (digest, (tenant, size_bytes)) in wanted {
                if present.contains(&digest) {
                    continue;
                }
                let Some(item) = Item::copy(&tenant, digest, size_bytes) else { continue };
                match self.ensure(&item).await {
                    Ok(()) => drop(present.insert(digest)),
                    Err(error) => {
                        tracing::debug!(%digest, %error, "an image is still missing");
                        complete = None;
                    }
                }
            }
            self.wait(&mut applied, (settle, sweep_at)).await;
        }
    }

    /// Waits for a change of the state, or for the next sweep.
    async fn wait(
        &self,
        applied: &mut watch::Receiver<Revision>,
        (settle, sweep_at): (Duration, Instant),
    ) {
        let changed = async {
            if applied.changed().await.is_err() {
                std::future::pending::<()>().await;
            }
        };
        tokio::select! {
            biased;
            () = changed => tokio::time::sleep(settle).await,
            () = tokio::time::sleep_until(sweep_at) => {}
        }
    }

    /// Changes whenever the state needs other content.
    fn needed(&self) -> (u128, u128) {
        self.inner.context.ledger.read(|state| (state.images.hash(), state.contents.hash()))
    }

    /// Compares the whole disk with the state. Returns the valid images.
    pub(crate) async fn sweep(&self) -> BTreeSet<Digest> {
        let local = &self.inner.local;
        if let Err(error) = local.expire().await {
            tracing::warn!(%error, "could not remove idle uploads");
        }
        let blobs = match local.store.list().await {
            Ok(blobs) => blobs,
            Err(fault) => {
                tracing::error!(%fault, "could not list the images on the disk");
                return BTreeSet::new();
            }
        };
        let wanted = self.needed_blobs();
        let mut good = BTreeSet::new();
        for blob in &blobs {
            if !wanted.contains_key(&blob.digest) {
                self.remove_unused(blob.digest).await;
            } else if self.is_valid(&blob.digest).await.unwrap_or(false) {
                good.insert(blob.digest);
            }
        }
        let here: BTreeSet<Digest> = blobs.iter().map(|blob| blob.digest).collect();
        lock(&self.inner.verified).retain(|digest, _| here.contains(digest));
        let unused = |digest: &Digest| here.contains(digest) && !wanted.contains_key(digest);
        lock(&self.inner.unused).retain(|digest, _| unused(digest));
        good
    }

    /// Removes content that has been unused for `unused_grace_ms`.
    async fn remove_unused(&self, digest: Digest) {
        let grace = Duration::from_millis(self.inner.config.unused_grace_ms);
        let since = *lock(&self.inner.unused).entry(digest).or_insert_with(Instant::now);
        let busy = self.inner.local.under_way().contains(&digest);
        if busy || since.elapsed() < grace || self.is_used(&digest) {
            return;
        }
        match self.inner.local.store.delete(&digest).await {
            Ok(_) => tracing::info!(%digest, "removed an unused image"),
            Err(error) => tracing::warn!(%digest, %error, "could not remove an image"),
        }
    }

    /// Whether content is stored and matched its digest within `verify_every_ms`.
    pub(crate) async fn is_valid(&self, digest: &Digest) -> Result<bool, Status> {
        let age = Duration::from_millis(self.inner.config.verify_every_ms);
        let last = lock(&self.inner.verified).get(digest).copied();
        let local = &self.inner.local;
        if last.is_some_and(|last| last.elapsed() < age) {
            let blob = local.store.blob(digest).await;
            return Ok(blob.map_err(|fault| errors::of_store(fault.into()))?.is_some());
        }
        let good = local.verify(digest).await.map_err(errors::of_store)?;
        if good {
            lock(&self.inner.verified).insert(*digest, Instant::now());
        } else {
            lock(&self.inner.verified).remove(digest);
        }
        Ok(good)
    }

    /// Links all content that `state` needs into a folder, where it outlasts a removal from the store. Returns the
    /// number of files, and the number of those that no reachable node has.
    pub async fn link_files(&self, state: &State, folder: &Path) -> io::Result<(u64, u64)> {
        let needed = state
            .blobs()
            .map(|(digest, tenant, size)| (Digest::from_bytes(digest.0), (tenant, size)));
        let needed: BTreeMap<_, _> = needed.collect();
        let (store, total) =
            (artifact::blobs_folder(&self.context().folders.blobs()), needed.len() as u64);
        let mut linked = 0;
        for (digest, (tenant, size_bytes)) in needed {
            let Some(item) = Item::copy(tenant, digest, size_bytes) else { continue };
            if Box::pin(self.ensure(&item)).await.is_ok() {
                let name = digest.to_hex();
                tokio::fs::hard_link(store.join(&name), folder.join(&name)).await?;
                linked += 1;
            }
        }
        Ok((linked, total - linked))
    }

    /// Fetches content from another node if this node has no valid copy.
    pub(crate) async fn ensure(&self, item: &Item) -> Result<(), Status> {
        self.ensure_from(item, None).await
    }

    /// As [`Artifacts::ensure`], from the `holder` if it is known.
    pub(crate) async fn ensure_from(
        &self,
        item: &Item,
        holder: Option<NodeId>,
    ) -> Result<(), Status> {
        let key_lock = self.inner.fetching.of(&item.digest);
        let _turn = key_lock.lock().await;
        if self.is_valid(&item.digest).await? {
            return Ok(());
        }
        let from = match holder {
            Some(holder) => vec![holder],
            None => self.holders(item).await,
        };
        if from.is_empty() {
            let why = "no reachable control node has this image: if this persists, push it again";
            return Err(Status::unavailable(why));
        }
        self.fetch_from_any((item, Wanted::Content), &from, item.size_bytes).await?;
        self.inner.local.finish(item).await.map_err(errors::of_store)?;
        lock(&self.inner.verified).insert(item.digest, Instant::now());
        tracing::info!(digest = %item.digest, "fetched an image from another node");
        Ok(())
    }
}
