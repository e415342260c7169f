//! The attempts to open a session that run at one time.
//!
//! A slow attempt is never cancelled for the next one: on a slow link it is the first to succeed. But each Hello that
//! reaches the log ends the session before it. So an attempt sends its Hello only once it has a connection, and only if
//! the host still needs a session.

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;
use futures::{FutureExt as _, StreamExt as _};
use tokio::sync::{Mutex, OwnedMutexGuard};
use tokio::time::{Instant, timeout};

use super::SessionEnd;
use super::stream::AdmittedSession;

/// Most attempts at a time, with the slow ones.
const RUNNING_MAX: usize = 8;
/// Longest wait for the answer to another attempt's Hello. A node waits 20 s for this one's.
const TURN_WAIT_MAX: Duration = Duration::from_secs(10);

/// The result of an attempt.
pub(super) type Answer = Result<Box<AdmittedSession>, SessionEnd>;

/// One attempt.
pub(super) struct Attempt {
    pub(super) addr: String,
    began_at: Instant,
    /// The end of its head start.
    slow_at: Instant,
    /// The time that its connection took.
    took: OnceLock<Duration>,
    /// Held from a Hello to its answer.
    turn: Arc<Mutex<()>>,
}

impl Attempt {
    /// Notes the connection. If another attempt has sent its Hello, gives the answer as much time as the connection took.
    pub(super) async fn take_turn(&self) -> Option<OwnedMutexGuard<()>> {
        let took = self.began_at.elapsed();
        let turn = timeout(took.min(TURN_WAIT_MAX), self.turn.clone().lock_owned()).await;
        self.took.get_or_init(|| took);
        turn.ok()
    }

    fn has_sent_hello(&self) -> bool {
        self.took.get().is_some()
    }
}

/// The running attempts.
#[derive(Default)]
pub(super) struct Attempts<'a> {
    running: FuturesUnordered<Running<'a>>,
    turn: Arc<Mutex<()>>,
    /// The time that the connection of the last session took.
    took: Duration,
}

struct Running<'a> {
    attempt: Arc<Attempt>,
    answer: BoxFuture<'a, Answer>,
}

impl Future for Running<'_> {
    type Output = (Arc<Attempt>, Answer);

    fn poll(
        mut self: std::pin::Pin<&mut Self>,
        cx: &mut std::task::Context<'_>,
    ) -> std::task::Poll<Self::Output> {
        self.answer.poll_unpin(cx).map(|answer| (self.attempt.clone(), answer))
    }
}

impl<'a> Attempts<'a> {
    /// Begins an attempt. It is slow after `head_start`, or later if the last connection has shown a slow link.
    pub(super) fn begin(
        &mut self,
        addr: String,
        head_start: Duration,
        ask: impl FnOnce(Arc<Attempt>) -> BoxFuture<'a, Answer>,
    ) {
        let (began_at, turn) = (Instant::now(), self.turn.clone());
        let slow_at = began_at + head_start.max(self.took.min(head_start * 4));
        let attempt = Arc::new(Attempt { addr, began_at, slow_at, took: OnceLock::new(), turn });
        self.running.push(Running { attempt: attempt.clone(), answer: ask(attempt) });
    }

    /// The address and the result of the next attempt that ends; `None` if none runs.
    pub(super) async fn next(&mut self) -> Option<(String, Answer)> {
        let (attempt, answer) = self.running.next().await?;
        if answer.is_ok() {
            self.took = attempt.took.get().copied().unwrap_or_default();
        }
        Some((attempt.addr.clone(), answer))
    }

    /// Ends the attempts that have sent no Hello. The others continue: if one reaches the log later, its session is the
    /// valid one.
    pub(super) fn end_needless(&mut self) {
        let all = std::mem::take(&mut self.running).into_iter();
        self.running = all.filter(|running| running.attempt.has_sent_hello()).collect();
    }

    fn all(&self) -> impl Iterator<Item = &Attempt> {
        self.running.iter().map(|running| &*running.attempt)
    }

    pub(super) fn addresses(&self) -> Vec<&str> {
        self.all().map(|attempt| attempt.addr.as_str()).collect()
    }

    /// The number of attempts that have a connection or are within their head start.
    pub(super) fn awaited(&self) -> usize {
        let now = Instant::now();
        self.all().filter(|attempt| attempt.has_sent_hello() || now < attempt.slow_at).count()
    }

    /// The next time at which a head start ends.
    pub(super) fn next_slow_at(&self) -> Option<Instant> {
        self.all().map(|attempt| attempt.slow_at).filter(|at| *at > Instant::now()).min()
    }

    pub(super) fn is_connected(&self) -> bool {
        self.all().any(Attempt::has_sent_hello)
    }

    pub(super) fn is_full(&self) -> bool {
        self.running.len() >= RUNNING_MAX
    }
}
