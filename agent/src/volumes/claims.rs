//! The interface through which the volume store reaches the PersistentVolumeClaims of charts.
//!
//! A claim is an unnamed volume of its chart's job. Its files are a folder of the node, which is copied and filled like a
//! host folder.

use std::io;
use std::path::PathBuf;
use std::sync::Arc;

use futures::future::BoxFuture;
use model::{ClaimFacts, VolumeKey};

use super::VolumeStore;
use crate::driver::{JobCommand, JobId};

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

/// Keeps the pods of some claims from writing. Dropping it lets them go on, and may block.
pub(crate) trait ClaimPause: Send {
    /// Whether nothing can have written since the pause began.
    fn holds(&self) -> bool;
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

    /// Whether that pod has been ready for 10 seconds.
    fn is_ready<'a>(&'a self, job: &'a JobId, pod: &'a str) -> BoxFuture<'a, bool>;
}

impl VolumeStore {
    /// Makes the claims volumes of this store. Only the first call counts.
    pub(crate) fn use_claims(&self, claims: Arc<dyn Claims>) {
        self.claims.get_or_init(|| claims);
    }
}
