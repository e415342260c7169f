//! The turns of agents' downloads. They are apart from all others, so that an image for a thousand sites holds up
//! neither operators nor the copies between control nodes.
//!
//! An agent downloads over the connection of its session, and paces the download itself. One that proves slow costs
//! the node little, and gives its turn to the next.
//!
//! An agent of 0.15 or before gets only a small image there. For a large one, which would delay its lease, it is
//! invited to open another connection. Ten thousand agents that connected at once would all time out, so invitations
//! are paced.

use std::{
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};
use tokio::{
    sync::{OwnedSemaphorePermit, Semaphore},
    time::{sleep, timeout},
};
use tonic::Status;

/// Small images that are sent at a time.
const SMALL_MAX: usize = 64;
/// The size of a small image.
const SMALL_BYTES: u64 = 256 << 10;
/// Slow downloads for each large one that may run.
const SLOW_PER_LARGE: usize = 16;
/// A download is slow if it takes less than this in [`JUDGED_EVERY`], which is 1 Mbit/s.
const SLOW_BYTES: u64 = 375_000;
const JUDGED_EVERY: Duration = Duration::from_secs(3);
/// Invitations within [`INVITATION`].
const INVITATIONS_MAX: usize = 64;
const INVITATION: Duration = Duration::from_millis(500);
/// Below the time that an agent waits for an answer.
pub(crate) const WAIT_MAX: Duration = Duration::from_secs(5);

/// All methods fail with RESOURCE_EXHAUSTED if no turn comes soon. The agent then tries again later.
pub(crate) struct AgentDownloads {
    small: Arc<Semaphore>,
    invitations: Arc<Semaphore>,
    large: Arc<Semaphore>,
    slow: Arc<Semaphore>,
}

/// The turn of a paced download.
pub(crate) struct Turn {
    permit: OwnedSemaphorePermit,
    slow: Arc<Semaphore>,
}

impl Turn {
    /// Keeps the turn while the download is fast, and one among the slow downloads otherwise. Takes the count out of
    /// `sent_bytes` to tell which. Returns only when a slow download finds no room and has to end.
    pub(crate) async fn hold(mut self, sent_bytes: &AtomicU64) -> Status {
        let fast = self.permit.semaphore().clone();
        loop {
            sleep(JUDGED_EVERY).await;
            let is_slow = sent_bytes.swap(0, Ordering::Relaxed) < SLOW_BYTES;
            let fitting = if is_slow { &self.slow } else { &fast };
            if Arc::ptr_eq(fitting, self.permit.semaphore()) {
                continue;
            }
            match fitting.clone().try_acquire_owned() {
                Ok(permit) => self.permit = permit,
                Err(_) if is_slow => return api::status::overloaded(),
                Err(_) => {}
            }
        }
    }
}

impl AgentDownloads {
    pub(crate) fn new(large_max: usize) -> Self {
        let turns = |max: usize| Arc::new(Semaphore::new(max.min(Semaphore::MAX_PERMITS)));
        Self {
            small: turns(SMALL_MAX),
            invitations: turns(INVITATIONS_MAX),
            large: turns(large_max),
            slow: turns(large_max.saturating_mul(SLOW_PER_LARGE)),
        }
    }

    /// Waits for the turn of a paced download that has this many bytes left.
    pub(crate) async fn paced(&self, bytes: u64) -> Result<Turn, Status> {
        let permit = turn(if bytes <= SMALL_BYTES { &self.small } else { &self.large }).await?;
        Ok(Turn { permit, slow: self.slow.clone() })
    }

    /// Waits for the turn of a download over the connection of a session.
    pub(crate) async fn small(&self) -> Result<OwnedSemaphorePermit, Status> {
        turn(&self.small).await
    }

    /// Waits for the turn of a download over its own connection.
    pub(crate) async fn large(&self) -> Result<OwnedSemaphorePermit, Status> {
        turn(&self.large).await
    }

    /// Waits until an agent may connect for a large download.
    pub(crate) async fn invite(&self) -> Result<(), Status> {
        let invitation = turn(&self.invitations).await?;
        if self.large.available_permits() == 0 {
            return Err(api::status::overloaded());
        }
        tokio::spawn(async move {
            sleep(INVITATION).await;
            drop(invitation);
        });
        Ok(())
    }
}

async fn turn(turns: &Arc<Semaphore>) -> Result<OwnedSemaphorePermit, Status> {
    let turn = timeout(WAIT_MAX, turns.clone().acquire_owned()).await;
    turn.ok().and_then(Result::ok).ok_or_else(api::status::overloaded)
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::time::Instant;

    /// Runs a large download that takes this many bytes in each second.
    async fn download(downloads: &AgentDownloads, rate: u64) -> tokio::task::JoinHandle<Status> {
        let turn = downloads.paced(u64::MAX).await.unwrap();
        tokio::spawn(async move {
            let sent_bytes = AtomicU64::new(0);
            let sending = async {
                loop {
                    sent_bytes.fetch_add(rate, Ordering::Relaxed);
                    sleep(Duration::from_secs(1)).await;
                }
            };
            tokio::select! {
                ended = turn.hold(&sent_bytes) => ended,
                never = sending => never,
            }
        })
    }

    #[tokio::test(start_paused = true)]
    async fn slow_downloads_give_way_and_fast_ones_keep_their_turn() {
        let downloads = AgentDownloads::new(1);
        let mut slow = Vec::new();
        for _ in 0..=SLOW_PER_LARGE {
            slow.push(download(&downloads, 16_000).await);
        }
        let fast = download(&downloads, 1 << 20).await;
        let too_many = slow.pop().unwrap().await.unwrap();
        assert_eq!(too_many.code(), tonic::Code::ResourceExhausted);
        assert!(downloads.paced(SMALL_BYTES + 1).await.is_err());
        assert!(downloads.paced(SMALL_BYTES).await.is_ok());
        assert!(!slow.iter().chain([&fast]).any(tokio::task::JoinHandle::is_finished));
    }

    #[tokio::test(start_paused = true)]
    async fn invitations_are_paced_and_end_while_all_large_downloads_run() {
        let (downloads, began) = (AgentDownloads::new(1), Instant::now());
        for _ in 0..=2 * INVITATIONS_MAX {
            downloads.invite().await.unwrap();
        }
        assert_eq!(began.elapsed(), 2 * INVITATION);
        let running = downloads.large().await.unwrap();
        assert_eq!(downloads.invite().await.unwrap_err().code(), tonic::Code::ResourceExhausted);
        assert!(downloads.large().await.is_err());
        assert!(downloads.small().await.is_ok(), "small images do not wait for large ones");
        drop(running);
        downloads.invite().await.unwrap();
    }
}
