//! Tells the sampler about jobs and sessions, and passes its answers and problems on to control.

use std::mem::replace;
use std::path::{Path, PathBuf};
use std::time::Duration;

use api::v1::{self, agent_message::Message};
use storage::Disk;
use tokio::task::JoinSet;
use tokio::time::timeout;

use super::{AgentDependencies, AgentLoop, HostParts, RunError, run_with};
use crate::config::AgentConfig;
use crate::control::message;
use crate::usage::{JobStarts, NEARLY_FULL, Problems, UsageHandle, fake};

/// Requests for a history that are answered at a time.
const REQUESTS_MAX: usize = 16;
/// Time for the sampler to answer one.
const ANSWER: Duration = Duration::from_secs(20);

const BUSY: &str = "The host is too busy to read its history. Try again later.";

/// The main loop's part of measuring.
#[derive(Default)]
pub(super) struct UsageWork {
    /// `None` in a simulation.
    pub(super) handle: Option<UsageHandle>,
    /// The problems in the host's facts.
    pub(super) problems: Problems,
    full_paths: Vec<PathBuf>,
    /// Whether the agent used its reserve at the last tick.
    pub(super) was_disk_short: bool,
    starts: JobStarts,
    is_connected: bool,
    replies: JoinSet<()>,
}

impl UsageWork {
    /// The name and the detail of each problem. `data` is the agent's folder.
    pub(super) fn problem_texts(&self, data: &Path) -> Vec<(&'static str, String)> {
        let mut texts = self.problems.texts(data);
        for path in &self.full_paths {
            let remedy = format!("delete files in the file system of {}", path.display());
            match texts.iter().position(|(name, _)| *name == NEARLY_FULL) {
                Some(at) => texts[at].1.extend(["; ", remedy.as_str()]),
                None => texts.push((NEARLY_FULL, remedy)),
            }
        }
        texts
    }

    /// Waits until the problems of the host have changed. `None` without a sampler.
    pub(super) async fn changed(&mut self) -> Option<()> {
        self.handle.as_ref()?.problems_changed().await;
        Some(())
    }
}

impl<D: Disk> AgentLoop<D> {
    /// Runs after each event.
    pub(super) fn follow_usage(&mut self) {
        let UsageWork {
            handle: Some(handle),
            problems,
            full_paths,
            starts,
            is_connected,
            replies,
            ..
        } = &mut self.usage
        else {
            return;
        };
        let now_ms = self.deps.driver.boottime_ms();
        if replace(is_connected, self.out.is_some()) != self.out.is_some() {
            handle.note_contact(*is_connected, now_ms);
            *replies = JoinSet::new();
        }
        if starts.follow(&self.found, self.log.state(), now_ms) {
            handle.note_jobs(starts);
        }
        let (present, paths) = (handle.problems(), handle.full_paths());
        if *problems != present || *full_paths != paths {
            (*problems, *full_paths) = (present, paths);
            self.refresh_profile();
        }
    }

    /// Answers a request for a history, without waiting for it.
    pub(super) fn send_usage(&mut self, request: v1::UsageRequest) {
        let (Some(handle), Some(out)) = (&self.usage.handle, &self.out) else { return };
        let (id, bulk) = (request.id, out.bulk.clone());
        let reply = move |history: Option<v1::UsageHistory>| {
            let busy = || v1::UsageHistory { notes: vec![BUSY.to_owned()], ..Default::default() };
            message(Message::UsageReply(v1::UsageReply {
                id,
                history: Some(history.unwrap_or_else(busy)),
            }))
        };
        while self.usage.replies.try_join_next().is_some() {}
        if self.usage.replies.len() >= REQUESTS_MAX {
            drop(bulk.try_send(reply(None)));
            return;
        }
        let history = handle.history(request, self.deps.driver.boottime_ms());
        self.usage.replies.spawn(async move {
            let history = timeout(ANSWER, history).await.ok().and_then(Result::ok);
            // It fails with the session.
            drop(bulk.send(reply(history)).await);
        });
    }
}

/// Like [`crate::run()`], and sends summaries of generated usage. The agent keeps no history, and needs no thread.
///
/// # Errors
/// See [`RunError`].
pub async fn run_with_fake_usage<D: Disk>(
    config: AgentConfig,
    deps: AgentDependencies<D>,
    until: impl Future<Output = ()>,
) -> Result<(), RunError> {
    let handle = fake::handle(config.usage);
    let parts = HostParts { usage: Some(handle.clone()), ..HostParts::default() };
    let (driver, every_ms) = (deps.driver.clone(), config.usage.sample_every_ms);
    let mut ticks = tokio::time::interval(Duration::from_millis(every_ms));
    let mut agent = Box::pin(run_with(config, deps, parts, until));
    loop {
        tokio::select! {
            ended = &mut agent => return ended,
            _ = ticks.tick() => fake::add_sample(&handle, driver.boottime_ms(), every_ms),
        }
    }
}
