//! Gives downloads their turns, so that a slow one holds up no other.

use std::pin::pin;
use std::time::Duration;

use model::Digest;
use storage::Disk;
use tokio::time::timeout;

use super::{Executor, failure_of_image};
use crate::reconcile::{Failure, FailureStage};

/// After this time a download goes on without its turn. It then waits for the link, not for this host.
const TURN: Duration = Duration::from_secs(10);

impl<D: Disk> Executor<D> {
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
