//! Keeps the promises of the time between a backup and its restore. A copy of a node's files may have metadata that the
//! restored state does not name. It tells the versions that were published or unpublished since, and is read before it is
//! removed as unused.

use super::NpmStore;
use crate::of_store;
use artifact::npm::{NpmStamp, Packument};
use consensus::Ledger;
use model::{Blob, Name, Revision};
use node_core::limits::parsed_size;
use std::sync::{
    Arc,
    atomic::{AtomicU64, Ordering},
};
use tonic::{Code, Status};

/// The restores for which this process has read its files, by their revisions.
#[derive(Default)]
pub(super) struct Recall {
    tried: AtomicU64,
    completed: tokio::sync::Mutex<Revision>,
}

impl NpmStore {
    /// The stamp for metadata of a tenant that is written after the restore `history`. It does not fit another tenant
    /// that has the same name later.
    pub(super) fn stamp(&self, tenant: &Name, history: Revision) -> NpmStamp {
        let context = self.artifacts.context();
        let uid = context.ledger.read(|state| state.tenants.get(tenant).map(|row| row.meta.uid));
        let signed = [history, uid.unwrap_or_default().revision].map(|own| own.0.to_be_bytes());
        let keys = context.authority.sealing_keys();
        let proof = keys.digest(&["npm", "stamp", tenant.as_str()], signed.as_flattened());
        NpmStamp { tenant: tenant.to_string(), history: history.0, proof: hex::encode(proof) }
    }

    fn history(&self) -> Revision {
        self.artifacts.context().ledger.read(|state| *state.globals.restored_at)
    }

    /// Reads the files of this node, once after each restore. A change waits for this.
    pub async fn recall(&self) -> Result<(), Status> {
        let mut completed = self.recall.completed.lock().await;
        let history = self.history();
        if *completed == history {
            return Ok(());
        }
        let result = Box::pin(self.recall_files(history)).await;
        self.recall.tried.store(history.0, Ordering::Relaxed);
        result.map(|()| *completed = history)
    }

    /// Waits only for the first attempt, so that a failure stops no install.
    pub async fn recall_once(&self) {
        if self.recall.tried.load(Ordering::Relaxed) != self.history().0 {
            self.recall_or_warn().await;
        }
    }

    /// Begins it in the background, unless it is complete or running.
    pub fn begin_recall(self: &Arc<Self>) {
        if self.recall.completed.try_lock().is_ok_and(|completed| *completed != self.history()) {
            let store = self.clone();
            drop(self.artifacts.spawn(async move { store.recall_or_warn().await }));
        }
    }

    async fn recall_or_warn(&self) {
        if let Err(error) = self.recall().await {
            tracing::warn!(
                error = error.message(),
                "could not read all newer npm metadata after a restore"
            );
        }
    }

    async fn recall_files(&self, history: Revision) -> Result<(), Status> {
        let (all, mut result) = (&self.artifacts, Ok(()));
        let files = all.inner.local.store.list().await.map_err(|fault| of_store(fault.into()))?;
        for file in files {
            if all.is_used(&file.digest) {
                continue;
            }
            // An unused file may have been removed since it was listed.
            let start = all.inner.local.store.read(&file.digest, 0, NpmStamp::BYTES_MAX).await;
            let stamp = start.ok().and_then(|start| NpmStamp::read(&start));
            let Some(tenant) = stamp.and_then(|stamp| self.owner(&stamp, history)) else {
                continue;
            };
            let blob = Blob {
                digest: model::Digest(*file.digest.as_bytes()),
                size_bytes: file.size_bytes,
            };
            let Err(error) = self.recall_file(&tenant, blob).await else { continue };
            if matches!(
                error.code(),
                Code::Unavailable | Code::DeadlineExceeded | Code::ResourceExhausted
            ) {
                // The file has to stay for the next attempt.
                all.touch(&file.digest);
                result = Err(error);
            } else {
                tracing::warn!(%tenant, error = error.message(), "ignored npm metadata after a restore");
            }
        }
        result
    }

    /// The tenant of metadata that this control plane wrote before the restore `history`.
    fn owner(&self, stamp: &NpmStamp, history: Revision) -> Option<Name> {
        let tenant = Name::new(&stamp.tenant).ok()?;
        let is_genuine = *stamp == self.stamp(&tenant, Revision(stamp.history));
        (is_genuine && stamp.history < history.0).then_some(tenant)
    }

    async fn recall_file(&self, tenant: &Name, blob: Blob) -> Result<(), Status> {
        // The name tells the memory for the stored package, and work takes one turn at a time.
        let turn = self.artifacts.file_turn(tenant, parsed_size(blob.size_bytes)).await?;
        let other = self.artifacts.parse(tenant, blob, Packument::read).await?;
        drop(turn);
        let at = self.own_access(tenant, &other.name);
        let turn = self.turn(tenant, &at.repository(), blob.size_bytes).await?;
        let recall =
            move |own: &mut Packument, served: &dyn Fn(&str) -> bool| -> Result<(), Status> {
                own.recall(&other, served);
                Ok(())
            };
        self.change((&at, &turn), None, recall).await
    }
}
