//! Moves bytes from control nodes to this host, over links that are slow, shared and often broken.
//!
//! A download uses the connection of the session, so it needs no handshake and passes any balancer. The node sends
//! only what the agent has given credit for (`source`), and the credits keep the link's queue short (`pacer`, `window`).
//! This file chooses the node, and continues after breaks. `local` has the content that peers and imports share.

pub(crate) mod local;
mod pacer;
mod progress;
pub(crate) mod room;
mod source;
mod stream;
#[cfg(test)]
mod tests;
mod window;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use model::{Digest, retry::Backoff};
use tokio::sync::watch;
use tokio::time::timeout;
use tonic::{Code, Status};

use crate::control::nodes::ControlNodePool;
use pacer::Pacer;
pub use progress::PartProgress;
pub(crate) use progress::{Fetch, Fetches};
use source::CallPatience;
pub use source::DownloadSource;
pub use stream::DownloadStream;

/// Attempts per download with each control node.
const ROUNDS_MAX: u32 = 2;
/// The pause between them, in which a passing fault of a node can end.
const FAILED_PAUSE_MS: u64 = 2_000;
/// The pauses while the nodes are busy.
const BUSY: Backoff = Backoff::from_millis(1_000, 30_000);
/// The pauses after breaks between which nothing has arrived. A new session ends a pause.
const BROKEN: Backoff = Backoff::from_millis(500, 30_000);
/// After each this many pauses the other nodes are asked too, which costs each of them a handshake.
const ASK_ALL_EVERY: u32 = 8;

/// Reasons for a missing image.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
pub struct ImageError {
    /// Whether this image will always fail here: it is invalid, or not built for this machine.
    pub permanent: bool,
    /// Whether the disk is full. The bytes are then dropped, so another node would only send them again in vain.
    pub is_disk_full: bool,
    /// One line for a person.
    pub message: String,
}

impl ImageError {
    /// An error that a retry may solve.
    pub fn transient(message: impl Into<String>) -> Self {
        Self { permanent: false, is_disk_full: false, message: message.into() }
    }

    /// An error that will always occur on this host.
    pub fn permanent(message: impl Into<String>) -> Self {
        Self { permanent: true, ..Self::transient(message) }
    }
}

/// The reason why one control node did not send a download.
#[derive(Debug)]
pub enum NodeError {
    /// It has too many downloads.
    Busy,
    /// The link broke, or the node is gone.
    Broken(String),
    /// The node has rejected the request, or this host cannot store the answer.
    Failed(ImageError),
}

impl NodeError {
    fn of_answer(image: Digest, status: &Status) -> Self {
        // A status that a node has sent has no cause.
        if let Some(cause) = std::error::Error::source(status) {
            return Self::Broken(storage::with_causes(cause));
        }
        if status.code() == Code::ResourceExhausted {
            return Self::Busy;
        }
        let text = api::status::ClientError::from(status.clone());
        ImageError::transient(format!("could not fetch image {image}: {text}")).into()
    }
}

impl From<ImageError> for NodeError {
    fn from(error: ImageError) -> Self {
        Self::Failed(error)
    }
}

/// The behaviour of a download while no node is reached.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WithoutLink {
    /// It waits for the link.
    Wait,
    /// It fails, because it holds up other work. Once it has begun, it outlasts a short break.
    Fail,
}

/// The downloads of one host.
pub struct Downloader {
    nodes: Arc<ControlNodePool>,
    pacer: Arc<Pacer>,
    idle: Duration,
    /// Whether a session has offered its connection. From then on a download without one waits for the next.
    uses_sessions: AtomicBool,
}

impl Downloader {
    /// Downloads from these nodes. A call counts as broken when its node is silent for `idle`.
    pub fn new(nodes: Arc<ControlNodePool>, idle: Duration) -> Self {
        let (pacer, uses_sessions) = Default::default();
        Self { nodes, pacer, idle, uses_sessions }
    }

    /// Limits all downloads together.
    pub fn limit_rate(&self, bytes_per_second: Option<u64>) {
        self.pacer.limit_rate(bytes_per_second);
    }

    /// Whether a download could begin now.
    pub(crate) fn has_link(&self) -> bool {
        self.nodes.session_calls().is_some() || !self.uses_sessions.load(Ordering::Relaxed)
    }

    /// Keeps few bytes on their way, so that the lease survives a sudden fall of the link's rate.
    pub fn protect_lease(&self, is_needed: bool) {
        self.pacer.protect_lease(is_needed);
    }

    /// Repeats `attempt`, which has to continue where the last one stopped, until it succeeds. Breaks and busy nodes
    /// are no failures and have no limit: a large image for many sites takes hours.
    ///
    /// # Errors
    /// A permanent error or a full disk at once; another one when each node has had its attempts.
    pub async fn download<F>(
        &self,
        progress: &Arc<PartProgress>,
        without_link: WithoutLink,
        attempt: impl Fn(DownloadSource) -> F,
    ) -> Result<(), ImageError>
    where
        F: Future<Output = Result<(), NodeError>>,
    {
        let (mut failures, mut busy, mut breaks, mut furthest) = (0, 0_u32, 0, 0);
        loop {
            let (mut sessions, before) = (self.nodes.session_changes(), progress.arrived_bytes());
            let asks_all = busy > 0 && busy.is_multiple_of(ASK_ALL_EVERY);
            let round = Round { progress, sessions: &sessions, asks_all, has_broken: breaks > 0 };
            let pause_ms = match self.try_nodes(&round, &attempt).await {
                Ok(()) => return Ok(()),
                Err(NodeError::Failed(error)) => {
                    // After a fault of the disk the same bytes arrive again, which is no progress.
                    let reached = progress.received_bytes();
                    failures = if reached > furthest { 1 } else { failures + 1 };
                    furthest = furthest.max(reached);
                    if error.permanent || error.is_disk_full || failures == ROUNDS_MAX {
                        return Err(error);
                    }
                    FAILED_PAUSE_MS
                }
                Err(NodeError::Busy) => {
                    if asks_all {
                        tracing::info!(
                            "download delayed: the control nodes are making a delta, or have reached artifacts.downloads_max"
                        );
                    }
                    progress.note_life();
                    busy += 1;
                    BUSY.pause_ms(busy - 1)
                }
                Err(NodeError::Broken(why)) => {
                    let is_silent = progress.heard_at().is_none_or(|at| at.elapsed() >= self.idle);
                    if without_link == WithoutLink::Fail && is_silent {
                        return Err(ImageError::transient(format!("could not download: {why}")));
                    }
                    let has_advanced = progress.arrived_bytes() > before;
                    if has_advanced || (before == 0 && breaks == 0) {
                        tracing::info!(why, "a download was interrupted, and will continue");
                    }
                    breaks = if has_advanced { 0 } else { breaks + 1 };
                    BROKEN.pause_ms(breaks)
                }
            };
            let pause = Duration::from_millis(self.nodes.spread(pause_ms));
            if timeout(pause, sessions.changed()).await.is_ok() {
                breaks = 0;
            }
        }
    }

    /// Asks over the connection of the session, and then over a new one to each node.
    async fn try_nodes<F>(
        &self,
        round: &Round<'_>,
        attempt: &impl Fn(DownloadSource) -> F,
    ) -> Result<(), NodeError>
    where
        F: Future<Output = Result<(), NodeError>>,
    {
        let (number, before) = (*round.sessions.borrow(), round.progress.arrived_bytes());
        let shared = self.nodes.session_calls();
        if self.uses_sessions.fetch_or(shared.is_some(), Ordering::Relaxed) && shared.is_none() {
            return Err(NodeError::Broken("the host has no session".to_owned()));
        }
        let own = self.nodes.own_first().into_iter();
        let own = own.filter_map(|addr| Some((self.nodes.calls(&addr).ok()?, false)));
        let (mut is_busy, mut failed, mut broken) = (false, None, None);
        for (calls, is_session) in shared.map(|calls| (calls, true)).into_iter().chain(own) {
            let sessions = round.sessions.clone();
            let source = DownloadSource {
                calls,
                patience: CallPatience { session: number, sessions, idle: self.idle },
                pacer: self.pacer.clone(),
                progress: round.progress.clone(),
            };
            match attempt(source).await {
                Err(NodeError::Busy) if round.asks_all => is_busy = true,
                Err(NodeError::Failed(error)) if !error.permanent && !error.is_disk_full => {
                    failed = Some(error)
                }
                // Handshakes are costly on a slow link, so other nodes are asked only if this one is the cause.
                Err(NodeError::Broken(why))
                    if (round.has_broken || !is_session)
                        && round.progress.arrived_bytes() == before
                        && *round.sessions.borrow() == number =>
                {
                    broken = Some(why);
                }
                end => return end,
            }
        }
        Err(match (failed, broken) {
            _ if is_busy => NodeError::Busy,
            (Some(error), _) => error.into(),
            (None, Some(why)) => NodeError::Broken(why),
            (None, None) => ImageError::transient("no control node is known").into(),
        })
    }
}

/// One pass over the nodes.
struct Round<'a> {
    progress: &'a Arc<PartProgress>,
    sessions: &'a watch::Receiver<u64>,
    /// Whether a busy node does not end the round.
    asks_all: bool,
    /// Whether the last round of this session broke before anything had arrived.
    has_broken: bool,
}
