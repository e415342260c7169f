//! The interface through which the volume store reaches the PersistentVolumeClaims of charts.
//!
//! A claim is an unnamed volume of its chart's job. Its files are a folder of the node, which is copied and filled like a
//! host folder. `register` notices lost claims.

pub(super) mod register;
#[cfg(test)]
pub(crate) mod testing;

use std::io;
use std::path::PathBuf;
use std::sync::Arc;

use futures::future::BoxFuture;
use model::{ClaimFacts, ClaimObstacle, JobKey, Name, VolumeId, VolumeKey};

use super::{VolumeError, VolumeStore, inventory, layout};
use crate::driver::{JobCommand, JobId};
use crate::host::mounts::check_folder;

/// A claim that exists in Kubernetes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Claim {
    /// Its `host` is the tenant, as everywhere in the agent.
    pub(crate) key: VolumeKey,
    /// Changes when somebody creates the claim anew.
    pub(crate) uid: String,
    pub(crate) facts: ClaimFacts,
    /// Present exactly if there is no obstacle.
    pub(crate) folder: Option<PathBuf>,
}

/// Keeps the pods of some claims from writing. Dropping it lets them go on.
pub(crate) trait ClaimPause: Send {
    /// Whether nothing can have written since the pause began.
    fn holds(&self) -> bool;
    /// The time since the freeze or the scale-down.
    fn age(&self) -> std::time::Duration {
        std::time::Duration::ZERO
    }
}

/// The claims of one tenant. All methods but `known`, `released`, `exec` and `is_ready` block.
pub(crate) trait Claims: Send + Sync + std::fmt::Debug + 'static {
    /// The last answer of Kubernetes. `None` before the first one, and while it does not answer.
    fn known(&self) -> Option<Vec<Claim>>;

    /// Asks Kubernetes now.
    fn look(&self) -> io::Result<Vec<Claim>>;

    /// The claims that are no longer muster's. They are gone, but not lost.
    fn released(&self) -> Vec<VolumeKey>;

    /// Succeeds only when the claim is gone, or forgotten if it is foreign. Fails while a pod mounts it.
    fn delete(&self, key: &VolumeKey) -> io::Result<()>;

    /// A pod of any owner that mounts the claim and may have processes.
    fn user(&self, key: &VolumeKey) -> io::Result<Option<String>>;

    /// Returns when no process can write to the claims. The pods go on `ms_max` after that at the latest.
    fn pause(&self, keys: &[VolumeKey], ms_max: u64) -> io::Result<Box<dyn ClaimPause>>;

    /// All that [`Self::create`] needs. It may have secrets, so it belongs in no journal, record or log.
    fn definition(&self, key: &VolumeKey) -> io::Result<Vec<u8>>;

    /// Returns the claim when it is bound and its folder exists. A claim that is bound already stays as it is.
    fn create(&self, key: &VolumeKey, definition: &[u8]) -> io::Result<Claim>;

    /// Starts a command in a pod of a chart. Also returns the claims that this pod mounts.
    fn exec<'a>(
        &'a self,
        job: &'a JobId,
        pod: &'a str,
        command: &'a [String],
    ) -> BoxFuture<'a, io::Result<(JobCommand, Vec<VolumeKey>)>>;

    /// Keeps the chart's workloads at zero, except that of this pod, until shortly after the result is dropped. Fails
    /// while they have pods.
    fn seclude<'a>(
        &'a self,
        job: &'a JobId,
        pod: &'a str,
    ) -> BoxFuture<'a, io::Result<Box<dyn ClaimPause>>>;

    /// Whether that pod has been ready for 10 seconds.
    fn is_ready<'a>(&'a self, job: &'a JobId, pod: &'a str) -> BoxFuture<'a, bool>;
}

/// The job of the chart that a claim belongs to.
pub(crate) fn job_of(key: &VolumeKey) -> Option<JobKey> {
    let VolumeKey { tenant, deployment, cluster, id, .. } = key.clone();
    let VolumeId::OfJob { application, slot, .. } = id else { return None };
    Some(JobKey { tenant, deployment, cluster, application, slot })
}

impl VolumeStore {
    /// Makes the claims volumes of this store. Only the first call counts.
    pub(crate) fn use_claims(&self, claims: Arc<dyn Claims>) {
        self.claims.get_or_init(|| claims);
    }

    /// Asks Kubernetes about claims.
    pub(crate) fn ask_claims<T>(
        &self,
        ask: impl FnOnce(&dyn Claims) -> io::Result<T>,
    ) -> Result<T, VolumeError> {
        self.claims().and_then(ask).map_err(VolumeError::Kubernetes)
    }

    pub(crate) fn claims(&self) -> io::Result<&dyn Claims> {
        let claims = self.claims.get().ok_or_else(|| io::Error::other("this host has none"))?;
        Ok(claims.as_ref())
    }

    /// See [`Claims::known`].
    pub(crate) fn known_claims(&self) -> Option<Vec<Claim>> {
        self.claims.get()?.known()
    }

    /// The claims that exist. Without an answer they are those that did. Fails if it cannot tell, because control takes
    /// any other claim for lost.
    pub(super) fn existing_claims(&self, tenant: &Name) -> io::Result<Vec<VolumeKey>> {
        let Some(claims) = self.claims.get() else { return Ok(Vec::new()) };
        let lists = [register::path(&self.root), super::register::path(&self.root)];
        let existing = match last_answer(claims.as_ref()) {
            Ok(existing) => existing,
            // The agent has kept its folder, so it knows which claims it has had.
            Err(_) if lists.iter().any(|list| list.exists()) => {
                return self.registered_claims(tenant);
            }
            Err(error) => return Err(error),
        };
        let mut keys = Vec::new();
        for Claim { key, .. } in existing.iter().filter(|claim| claim.key.tenant == *tenant) {
            keys.extend((!self.is_claim_missing(key, &existing)?).then(|| key.clone()));
        }
        Ok(keys)
    }

    /// The folder of a claim. It takes the last answer of Kubernetes, because pods may be paused meanwhile.
    pub(super) fn claim_folder(&self, key: &VolumeKey) -> Result<PathBuf, VolumeError> {
        let existing = self.ask_claims(last_answer)?;
        let is_missing = self.is_claim_missing(key, &existing)?;
        let claim = existing.into_iter().find(|claim| claim.key == *key && !is_missing);
        let Claim { folder, facts, .. } = claim.ok_or(VolumeError::Missing)?;
        let obstacle = facts.obstacle.unwrap_or(ClaimObstacle::Unbound);
        let folder = folder.ok_or(VolumeError::NoFolder(obstacle))?;
        check_folder(&self.root, &folder)?;
        Ok(folder)
    }

    /// The folder with the files of a volume or claim, which may not exist.
    pub(crate) fn files_of(&self, key: &VolumeKey) -> Result<Option<PathBuf>, VolumeError> {
        match key.id.claim() {
            Some(_) => self.claim_folder(key).map(Some),
            None => Ok(layout::folder_of(&self.root, key)),
        }
    }

    /// Whether a volume or claim has files of its job.
    pub(crate) fn has_files(&self, key: &VolumeKey) -> Result<bool, VolumeError> {
        if key.id.claim().is_none() {
            return Ok(inventory::has_files(&self.root, key));
        }
        let claim = self.ask_claims(last_answer)?.into_iter().find(|claim| claim.key == *key);
        let folder = claim.and_then(|claim| claim.folder);
        Ok(folder.is_some_and(|folder| inventory::has_other_files(&folder, &Default::default())))
    }

    /// Prepares a claim for a restore, which accepts one that was created anew. Returns whether it has a volume.
    pub(crate) fn provide_claim(
        &self,
        key: &VolumeKey,
        definition: Option<&[u8]>,
    ) -> Result<bool, VolumeError> {
        let claim = self.ask_claims(|claims| match definition {
            Some(definition) => claims.create(key, definition).map(Some),
            None => Ok(claims.look()?.into_iter().find(|claim| claim.key == *key)),
        })?;
        match &claim {
            Some(claim) => self.register_claim(claim)?,
            None => self.unregister_claim(key)?,
        }
        Ok(claim.is_some_and(|claim| claim.facts.obstacle != Some(ClaimObstacle::Unbound)))
    }

    /// Lets an import fill the claim that Kubernetes has created in place of a lost one.
    pub(super) fn accept_successor(&self, key: &VolumeKey) -> Result<(), VolumeError> {
        let claim = self.ask_claims(last_answer)?.into_iter().find(|claim| claim.key == *key);
        Ok(self.register_claim(&claim.ok_or(VolumeError::Missing)?)?)
    }

    pub(super) fn delete_claim(&self, key: &VolumeKey) -> Result<(), VolumeError> {
        let cluster = layout::cluster_of(&self.root, key);
        let lock = self.start_lock(&cluster);
        let _no_starts = lock.blocking_write();
        self.settle(&cluster)?;
        self.ask_claims(|claims| claims.delete(key))?;
        Ok(self.unregister_claim(key)?)
    }
}

fn last_answer(claims: &dyn Claims) -> io::Result<Vec<Claim>> {
    claims.known().map_or_else(|| claims.look(), Ok)
}
