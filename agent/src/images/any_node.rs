//! Downloads from whichever control node has room.

use std::time::Duration;

use api::network::RpcChannel;
use model::{Digest, retry::Backoff};
use tokio::time::sleep;
use tonic::{Code, Status};

use super::ImageError;
use crate::control::nodes::ControlNodePool;

/// Attempts per download with each control node.
const ROUNDS_MAX: u32 = 2;
/// An image up to this size comes over the connection of the session. It delays the lease by 2 s at 1 Mbit/s.
const SMALL_BYTES: u64 = 256 << 10;
/// The pauses while the nodes are busy.
const BUSY: Backoff = Backoff::from_millis(1_000, 30_000);

/// After each this many pauses the other nodes are asked too, which costs each of them a handshake.
const ASK_ALL_EVERY: u32 = 8;

/// The reason why one control node did not send a download.
#[derive(Debug)]
pub enum NodeError {
    /// It has too many downloads.
    Busy,
    /// The image is larger than the request allows.
    TooLarge,
    /// The download failed.
    Failed(ImageError),
}

impl NodeError {
    /// The error for a node's answer to the request for an image.
    pub fn of_answer(image: Digest, status: &Status) -> Self {
        match status.code() {
            Code::ResourceExhausted => Self::Busy,
            _ => Self::Failed(super::stored::rejected(image, status)),
        }
    }
}

impl From<ImageError> for NodeError {
    fn from(error: ImageError) -> Self {
        Self::Failed(error)
    }
}

impl ControlNodePool {
    /// Downloads an image. `download` gets a connection, and the largest size that it may take there or 0. Waiting
    /// for busy nodes is no failure and has no limit: a large image for many sites takes hours.
    ///
    /// # Errors
    /// A permanent error at once; otherwise the last one.
    pub async fn download_from_any<F>(
        &self,
        download: impl Fn(RpcChannel, u64) -> F,
    ) -> Result<(), ImageError>
    where
        F: Future<Output = Result<(), NodeError>>,
    {
        let (mut failures, mut pauses) = (0, 0_u32);
        loop {
            let asks_all = pauses > 0 && pauses.is_multiple_of(ASK_ALL_EVERY);
            if asks_all {
                tracing::info!(
                    "download delayed: the control node has reached artifacts.downloads_max"
                );
            }
            match self.try_nodes(&download, asks_all).await {
                Ok(()) => return Ok(()),
                Err(NodeError::Failed(error)) => {
                    failures += 1;
                    if error.permanent || failures == ROUNDS_MAX {
                        return Err(error);
                    }
                }
                Err(NodeError::Busy | NodeError::TooLarge) => {
                    sleep(Duration::from_millis(self.spread(BUSY.pause_ms(pauses)))).await;
                    pauses += 1;
                }
            }
        }
    }

    /// Asks over the connection of the session, and then over a new one to each node. A busy node ends the round,
    /// unless it `asks_all`.
    async fn try_nodes<F>(
        &self,
        download: &impl Fn(RpcChannel, u64) -> F,
        asks_all: bool,
    ) -> Result<(), NodeError>
    where
        F: Future<Output = Result<(), NodeError>>,
    {
        let shared = self.session_calls().map(|calls| (calls, SMALL_BYTES));
        let own =
            self.own_first().into_iter().filter_map(|addr| Some((self.calls(&addr).ok()?, 0)));
        let mut last = ImageError::transient("no control node is known");
        let mut is_busy = false;
        for (calls, size_bytes_max) in shared.into_iter().chain(own) {
            match download(calls, size_bytes_max).await {
                Err(NodeError::TooLarge) => {}
                Err(NodeError::Busy) if asks_all => is_busy = true,
                Err(NodeError::Failed(error)) if !error.permanent => last = error,
                end => return end,
            }
        }
        Err(if is_busy { NodeError::Busy } else { last.into() })
    }
}

#[cfg(test)]
mod tests {
    use std::sync::{Arc, Mutex};

    use super::*;

    /// A pool of three nodes, and the addresses that it has dialled.
    fn pool() -> (ControlNodePool, Arc<Mutex<Vec<String>>>) {
        let dialled = Arc::new(Mutex::new(Vec::new()));
        let noted = dialled.clone();
        let dial = move |addr: &str| {
            noted.lock().unwrap().push(addr.to_owned());
            let (tcp, wire) = (api::Tcp::default(), Default::default());
            api::network::channel(&tcp, addr, api::network::plain, wire)
                .map(api::network::rpc_channel)
        };
        let known = ["a:1", "b:1", "c:1"].map(str::to_owned).into();
        (ControlNodePool::with_dial(dial, (known, 8)), dialled)
    }

    #[tokio::test(start_paused = true)]
    async fn busy_node_is_waited_for_without_a_connection_until_it_invites() {
        let (pool, dialled) = pool();
        pool.note_session(Some(("b:1", pool.calls("a:1").unwrap())), 7);
        let free_at = tokio::time::Instant::now() + Duration::from_secs(30);
        let download = |_, size_bytes_max| {
            std::future::ready(match size_bytes_max {
                _ if tokio::time::Instant::now() < free_at => Err(NodeError::Busy),
                0 => Ok(()),
                _ => Err(NodeError::TooLarge),
            })
        };
        assert_eq!(pool.download_from_any(download).await, Ok(()));
        assert_eq!(dialled.lock().unwrap()[1..], ["b:1"]);
    }

    #[tokio::test(start_paused = true)]
    async fn other_nodes_are_asked_while_one_stays_busy() {
        let (pool, dialled) = pool();
        let is_third = || dialled.lock().unwrap().last().unwrap() == "c:1";
        let download =
            |_, _| std::future::ready(if is_third() { Ok(()) } else { Err(NodeError::Busy) });
        assert_eq!(pool.download_from_any(download).await, Ok(()));
    }

    #[tokio::test(start_paused = true)]
    async fn failures_end_the_download() {
        let (pool, dialled) = pool();
        let broken = ImageError::transient("broken");
        let download = |_, _| std::future::ready(Err(broken.clone().into()));
        assert_eq!(pool.download_from_any(download).await, Err(broken));
        assert_eq!(dialled.lock().unwrap().len(), 6);
    }
}
