//! Opens the driver, for an agent that serves only a cluster or for a host that has installed its own.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use super::{HelmDriver, Kubernetes, PullSecrets, disk};
use crate::driver::{DriverError, JobId};

/// The folder with one folder for each job.
const JOBS: &str = "jobs";

impl HelmDriver {
    /// Opens the driver in the agent's folder.
    ///
    /// # Errors
    /// When Helm 4 is missing.
    pub(crate) async fn open(
        data: &Path,
        kubernetes: Kubernetes,
        pull_secrets: Arc<PullSecrets>,
    ) -> Result<Self, DriverError> {
        let driver = Self::new(data, kubernetes, pull_secrets)?;
        driver.kubernetes.check_helm().await?;
        Ok(driver)
    }

    /// The driver of a cluster that may not exist yet. It runs no program.
    pub(crate) fn new(
        folder: &Path,
        kubernetes: Kubernetes,
        pull_secrets: Arc<PullSecrets>,
    ) -> Result<Self, DriverError> {
        let jobs = folder.join(JOBS);
        fs::create_dir_all(&jobs).map_err(disk("create the driver's folder"))?;
        let scratch = folder.join("helm-scratch");
        guard::files::removed(fs::remove_dir_all(&scratch))
            .map_err(disk("remove temporary files"))?;
        Ok(Self::of_folders(jobs, scratch, kubernetes, pull_secrets))
    }

    /// Another driver of the same jobs, which only reads them.
    pub(super) fn beside(&self) -> Self {
        let (kubernetes, pull_secrets) = (self.kubernetes.clone(), self.pull_secrets.clone());
        Self::of_folders(self.jobs.clone(), self.scratch.clone(), kubernetes, pull_secrets)
    }

    fn of_folders(
        jobs: PathBuf,
        scratch: PathBuf,
        kubernetes: Kubernetes,
        pull_secrets: Arc<PullSecrets>,
    ) -> Self {
        let (known, compared, pauses, pulls, superseded, waits, volumes) = Default::default();
        Self {
            jobs,
            kubernetes,
            pull_secrets,
            known,
            compared,
            pauses,
            pulls,
            superseded,
            waits,
            scratch,
            volumes,
        }
    }

    /// Whether a job was prepared here.
    pub(crate) fn has_job(&self, job: &JobId) -> bool {
        self.dir(job).exists()
    }

    /// Forgets the jobs of the driver in a folder, because their cluster is gone.
    pub(crate) fn forget_jobs(folder: &Path) -> std::io::Result<()> {
        let jobs = folder.join(JOBS);
        guard::files::removed(fs::remove_dir_all(&jobs))?;
        fs::create_dir_all(jobs)
    }
}

/// For each chart in an agent's folder whose package carries images, the reason if they do not come from the mirror.
pub fn mirror_bypasses(data: &Path) -> Vec<Option<String>> {
    let folders = [data.join(JOBS), data.join("kubernetes").join(JOBS)];
    let jobs = folders.into_iter().flat_map(fs::read_dir).flatten().flatten();
    let notes = jobs
        .flat_map(|job| guard::files::read_json::<super::Notes>(&job.path().join(super::NOTES)));
    notes
        .filter(|notes| !notes.images.tagged.is_empty())
        .map(|notes| notes.images.pull.bypass)
        .collect()
}
