//! The turns of agents' downloads. They are apart from all others, so that an image for a thousand sites holds up
//! neither operators nor the copies between control nodes.
//!
//! An agent downloads over the connection of its session, and paces the download itself. One that proves slow costs
//! the node little, and gives its turn to the next.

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
/// Below the time that an agent waits for an answer.
pub(crate) const WAIT_MAX: Duration = Duration::from_secs(5);

pub(crate) struct AgentDownloads {
    small: Arc<Semaphore>,
    large: Arc<Semaphore>,
    slow: Arc<Semaphore>,
}

/// The turn of a download.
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
            large: turns(large_max),
            slow: turns(large_max.saturating_mul(SLOW_PER_LARGE)),
        }
    }

    /// Waits for the turn of a download that has this many bytes left.
    ///
    /// # Errors
    /// RESOURCE_EXHAUSTED if none comes soon. The agent then tries again later.
    pub(crate) async fn turn(&self, bytes: u64) -> Result<Turn, Status> {
        let turns = if bytes <= SMALL_BYTES { &self.small } else { &self.large };
        let permit = timeout(WAIT_MAX, turns.clone().acquire_owned()).await;
        let permit = permit.ok().and_then(Result::ok).ok_or_else(api::status::overloaded)?;
        Ok(Turn { permit, slow: self.slow.clone() })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Runs a large download that takes this many bytes in each second.
    async fn download(downloads: &AgentDownloads, rate: u64) -> tokio::task::JoinHandle<Status> {
        let turn = downloads.turn(u64::MAX).await.unwrap();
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
        assert!(downloads.turn(SMALL_BYTES + 1).await.is_err());
        assert!(downloads.turn(SMALL_BYTES).await.is_ok());
        assert!(!slow.iter().chain([&fast]).any(tokio::task::JoinHandle::is_finished));
    }
}
