//! Gives downloads their turns, so that a slow one holds up no other.

use std::pin::pin;
use std::time::Duration;

use model::{Assignment, Digest, JobKey, Workload};
use storage::Disk;
use tokio::time::timeout;

use super::{Executor, StartError, failure_of_driver, failure_of_image, id_of};
use crate::host::naming::DataFolder;
use crate::reconcile::{Failure, FailureStage};

/// After this time a download goes on without its turn. It then waits for the link, not for this host.
const TURN: Duration = Duration::from_secs(10);

impl<D: Disk> Executor<D> {
    /// Downloads the images that a chart's package carries, and lets the cluster pull all new ones.
    pub(super) async fn pull(
        &self,
        key: &JobKey,
        assignment: Assignment,
        workload: &Workload,
    ) -> Result<(), Failure> {
        for (_, image) in workload.process.chart.pod_images() {
            self.fetch(image).await?;
        }
        let folder = DataFolder { key: key.clone(), deployment: None };
        let spec = match self.spec(&folder, assignment, workload).await {
            Ok(spec) => spec,
            Err(StartError::Image(error)) => {
                return Err(failure_of_image(FailureStage::Fetch, error));
            }
            Err(error) => return Err(Failure { stage: FailureStage::Fetch, ..error.failure(key) }),
        };
        let job = id_of(key)?;
        let pull = async {
            let secrets = self.secrets(workload).await?;
            self.driver.pods_or_error()?.pull(&job, spec, &secrets).await
        };
        pull.await.map_err(|error| failure_of_driver(FailureStage::Fetch, &error))
    }

    /// Downloads an image unless it is here. Dropping the future ends the download.
    pub(crate) async fn fetch(&self, image: Digest) -> Result<(), Failure> {
        // This semaphore is never closed. Jobs with the same image share one download, and so one turn.
        let turn = self.fetches.acquire().await.ok();
        let turn = turn.filter(|_| self.images.progress(image).is_none());
        let mut fetch = pin!(self.images.fetch(&self.tenant, image));
        let early = timeout(TURN, &mut fetch).await;
        drop(turn);
        let fetched = match early {
            Ok(fetched) => fetched,
            Err(_) => fetch.await,
        };
        fetched.map_err(|error| failure_of_image(FailureStage::Fetch, error))
    }
}
