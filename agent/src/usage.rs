//! Measures what this host and its jobs use, keeps the history, and finds the host's problems.
//!
//! Two threads (`sampler`, `job_disks`) do all reading and writing, so a file system that hangs stops only the measurements. The
//! main loop and the session reach them through a [`UsageHandle`], which never waits.
//!
//! ```text
//! host, disks, jobs ──> sample ──┬─> record ──> ring ──> history   answers to UsageRequest
//!                                ├─> summary                       in renewals of the lease
//!                                └─> problems                      in the host's facts
//! ```
//!
//! The problems only inform people: no decision reads them.

mod block;
mod disks;
pub(crate) mod fake;
mod history;
mod host;
mod job_disks;
mod jobs;
mod marks;
mod problems;
mod processes;
mod record;
mod ring;
mod sample;
mod sampler;
mod starts;
mod summary;
#[cfg(test)]
mod tests;
mod timeline;

use std::path::PathBuf;
use std::sync::mpsc::{SyncSender, sync_channel};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use api::v1;
use model::Clock;
use storage::lock;
use tokio::sync::{Notify, oneshot};
use tokio::time::timeout;

pub use self::history::accepts_record;
pub(crate) use self::problems::{NEARLY_FULL, Problems};
use self::record::{MARKS_MAX, Mark};
use self::sample::RunningJob;
use self::sampler::{Command, Sampler};
pub(crate) use self::starts::JobStarts;
use self::summary::Summaries;
use self::timeline::signed;
use crate::config::{AgentConfig, UsageConfig};

/// The agent waits this long for the sampler to start, and to stop.
const PATIENCE: Duration = Duration::from_secs(2);
/// Commands that wait for the sampler.
const COMMANDS_MAX: usize = 32;
/// A host that renews its lease this rarely sends its summaries like a metered one.
const RARE_RENEWAL_MS: u64 = 30_000;

/// The state that the sampler shares with the rest of the agent. Its lock is never held during I/O.
#[derive(Default)]
struct Shared {
    jobs: Vec<RunningJob>,
    /// Marks that no record has yet.
    marks: Vec<Mark>,
    /// Begin of the present time without a session, in ms of `CLOCK_BOOTTIME`.
    offline_since_ms: Option<u64>,
    /// The time of this boot by the clock of the control nodes, in ms since 1970.
    booted_at_ms: Option<i64>,
    problems: Problems,
    full_paths: Vec<PathBuf>,
    /// Wakes the main loop when the problems have changed.
    new_problems: Arc<Notify>,
    summaries: Summaries,
}

/// The way to the sampler. Each `now_ms` is a time of `CLOCK_BOOTTIME`.
#[derive(Clone)]
pub(crate) struct UsageHandle {
    config: UsageConfig,
    shared: Arc<Mutex<Shared>>,
    commands: SyncSender<Command>,
}

impl UsageHandle {
    /// Starts the sampler, and waits until it knows the problems that its last run reported. Records of another `owner`
    /// stay invisible. `None` if the system has no thread for it.
    pub(crate) async fn start(
        config: &AgentConfig,
        owner: &str,
        clock: Arc<dyn Clock>,
    ) -> Option<Self> {
        let offline_since_ms = Some(guard::files::boottime_ms());
        let shared = Arc::new(Mutex::new(Shared { offline_since_ms, ..Shared::default() }));
        let (commands, received) = sync_channel(COMMANDS_MAX);
        let (ready, is_ready) = oneshot::channel();
        let (settings, theirs) = (config.clone(), shared.clone());
        let owner = crc32fast::hash(owner.as_bytes());
        let work = move || Sampler::open(&settings, owner, clock, theirs).run(ready, &received);
        if let Err(error) = std::thread::Builder::new().name("usage".to_owned()).spawn(work) {
            tracing::warn!(%error, "could not start to measure usage");
            return None;
        }
        if timeout(PATIENCE, is_ready).await.is_err() {
            tracing::warn!("the first measurement of usage is late");
        }
        Some(Self { config: config.usage, shared, commands })
    }

    /// Lets the sampler write its unfinished record and end.
    pub(crate) async fn stop(self) {
        let (done, is_done) = oneshot::channel();
        if self.commands.try_send(Command::Stop(done)).is_ok() {
            drop(timeout(PATIENCE, is_done).await);
        }
    }

    /// Learns the pace of a new session, and the time of its node.
    pub(crate) fn begin_session(&self, welcome: &v1::Welcome, now_ms: u64) {
        let is_metered = welcome.metered || welcome.renew_every_ms >= RARE_RENEWAL_MS;
        lock(&self.shared).summaries.begin_session(is_metered);
        self.note_time(welcome.time_ms, now_ms);
        self.sample_soon();
    }

    /// Learns the time of a control node; 0 means that it has not told it.
    pub(crate) fn note_time(&self, time_ms: u64, now_ms: u64) {
        if time_ms > 0 {
            lock(&self.shared).booted_at_ms = Some(signed(time_ms) - signed(now_ms));
        }
    }

    /// Learns whether the agent has a session.
    pub(crate) fn note_contact(&self, is_connected: bool, now_ms: u64) {
        let mut shared = lock(&self.shared);
        if !is_connected {
            shared.offline_since_ms.get_or_insert(now_ms);
        } else if let Some(since_ms) = shared.offline_since_ms.take()
            && now_ms.saturating_sub(since_ms) >= self.config.sample_every_ms
            && shared.marks.len() < 2 * MARKS_MAX
        {
            shared.marks.push(Mark::outage(since_ms, now_ms));
        }
    }

    /// Learns which jobs run, and what has happened to them.
    pub(crate) fn note_jobs(&self, starts: &mut JobStarts) {
        let mut shared = lock(&self.shared);
        shared.jobs = starts.running();
        let room = MARKS_MAX.saturating_sub(shared.marks.len());
        shared.marks.extend(starts.take_marks().into_iter().take(room));
        drop(shared);
        self.sample_soon();
    }

    fn sample_soon(&self) {
        // If the queue is full, the next regular sample has to do.
        drop(self.commands.try_send(Command::SampleSoon));
    }

    /// The summary for a renewal, if one is due.
    pub(crate) fn summary(&self, now_ms: u64) -> Option<v1::UsageSummary> {
        lock(&self.shared).summaries.take(&self.config, now_ms)
    }

    /// The present problems of the host.
    pub(crate) fn problems(&self) -> Problems {
        lock(&self.shared).problems
    }

    /// A path in each further file system that jobs write to and that is nearly full.
    pub(crate) fn full_paths(&self) -> Vec<PathBuf> {
        lock(&self.shared).full_paths.clone()
    }

    /// Waits until the problems have changed since this last returned.
    pub(crate) async fn problems_changed(&self) {
        let new_problems = lock(&self.shared).new_problems.clone();
        new_problems.notified().await;
    }

    /// Asks for a history. The channel closes without one if the sampler is too far behind.
    pub(crate) fn history(
        &self,
        request: v1::UsageRequest,
        now_ms: u64,
    ) -> oneshot::Receiver<v1::UsageHistory> {
        let (answer, history) = oneshot::channel();
        drop(self.commands.try_send(Command::History(request, now_ms, answer)));
        history
    }
}

/// The bytes of memory that the host has available, and in all.
pub(crate) fn memory() -> Option<(u64, u64)> {
    let sample = host::HostMeter::new("/proc".into()).sample(0);
    Some((sample.memory_capacity.saturating_sub(sample.memory?), sample.memory_capacity))
}
