//! Lets the main loop sleep while nothing needs its tick.
//!
//! The tick comes every `work.probe_every_ms`. It probes the jobs whose guards announce nothing, and repeats work that
//! has failed or found a queue full. [`AgentLoop::is_at_rest`] lists all reasons for it. Every other change has to wake
//! the loop, by an event, a deadline or [`Rest::news`].

use std::io;
use std::os::fd::OwnedFd;
use std::time::Duration;

use api::v1::control_message::Message;
use nix::sys::time::TimeSpec;
use nix::sys::timerfd::{ClockId, Expiration, TimerFd, TimerFlags, TimerSetTimeFlags};
use storage::Disk;
use tokio::io::Interest;
use tokio::io::unix::AsyncFd;
use tokio::time::Instant;

use super::machine::MachineWork;
use super::usage::UsageWork;
use super::watches::{CHECK_EVERY, JobWatches};
use super::{AgentLoop, RunError};
use crate::config::WorkConfig;
use crate::control::OutboundQueues;
use crate::driver::GuardWatcher;
use crate::logs::sinks::LogSinks;
use crate::reconcile::LeaseState;
use crate::session::SessionEvent;

/// A time in the year 2242, in seconds since 1970.
const NEVER: i64 = 1 << 33;

/// The things that wake a sleeping loop, and those that keep it awake.
pub(super) struct Rest {
    pub(super) watches: JobWatches,
    /// `None` if the loop never rests, as with a driver that has no guards.
    clock_changes: Option<AsyncFd<OwnedFd>>,
    /// Whether this turn of the loop has left work for the next tick.
    pub(super) has_work_left: bool,
    /// Whether a port that a route names may not be open to proxies yet.
    pub(super) awaits_listeners: bool,
}

/// The next times of the loop's periodic work.
pub(super) struct Ticks {
    pub(super) probe_at: Instant,
    pub(super) discover_at: Instant,
    pub(super) check_at: Instant,
}

impl Ticks {
    pub(super) fn new(config: &WorkConfig) -> Self {
        let after = |ms: u64| Instant::now() + Duration::from_millis(ms.max(1));
        Self {
            probe_at: after(config.probe_every_ms),
            discover_at: after(config.discover_every_ms),
            check_at: Instant::now() + CHECK_EVERY,
        }
    }
}

impl Rest {
    pub(super) fn new(watcher: Option<GuardWatcher>) -> Self {
        Self {
            clock_changes: watcher.as_ref().and_then(|_| watch_clock().ok()),
            watches: JobWatches::new(watcher, GuardWatcher::watches_max()),
            has_work_left: false,
            awaits_listeners: false,
        }
    }

    /// Waits until a guard, the clock, the operator of the machine, the sampler or a log sink has news.
    pub(super) async fn news(
        &mut self,
        machine: &mut MachineWork,
        usage: &mut UsageWork,
        log_sinks: &mut LogSinks,
    ) {
        tokio::select! {
            biased;
            Some(()) = self.watches.hear() => {}
            Some(()) = clock_changed(self.clock_changes.as_ref()) => {}
            Some(()) = machine.changed() => {}
            Some(()) = usage.changed() => {}
            Some(()) = log_sinks.changed() => {}
            else => std::future::pending::<()>().await,
        }
    }
}

/// A timer that never expires, but becomes readable whenever the wall clock is set or the host resumes. The runtime's
/// timers notice neither, so the deadlines of the lease, of retries and of schedules have to be computed again.
#[expect(deprecated, reason = "the replacement is unsafe, and an owned descriptor stays valid")]
fn watch_clock() -> io::Result<AsyncFd<OwnedFd>> {
    let flags = TimerFlags::TFD_CLOEXEC | TimerFlags::TFD_NONBLOCK;
    let timer = TimerFd::new(ClockId::CLOCK_REALTIME, flags)?;
    let flags = TimerSetTimeFlags::TFD_TIMER_ABSTIME | TimerSetTimeFlags::TFD_TIMER_CANCEL_ON_SET;
    timer.set(Expiration::OneShot(TimeSpec::new(NEVER, 0)), flags)?;
    AsyncFd::with_interest(OwnedFd::from(timer), Interest::READABLE)
}

async fn clock_changed(timer: Option<&AsyncFd<OwnedFd>>) -> Option<()> {
    // The kernel signals each change anew, so the timer needs no read.
    timer?.readable().await.ok()?.clear_ready();
    Some(())
}

impl<D: Disk> AgentLoop<D> {
    /// Does the periodic work that is due.
    pub(super) async fn tick(&mut self, due: &mut Ticks) -> Result<(), RunError> {
        let (now, next) = (Instant::now(), Ticks::new(&self.config.work));
        if now >= due.probe_at {
            due.probe_at = next.probe_at;
            self.probe_jobs();
            self.look_for_room().await?;
        }
        if now >= due.check_at.min(due.discover_at) {
            due.check_at = next.check_at;
            self.rest.watches.check_all();
        }
        if now >= due.discover_at {
            due.discover_at = next.discover_at;
            self.refresh_host().await;
        }
        Ok(())
    }

    /// Whether an event only extends a live lease, which changes no plan. Routes to peers depend on each grant, and
    /// the scan of the volumes shares its wake-up.
    pub(super) fn is_routine(&mut self, event: &SessionEvent) -> bool {
        match event {
            SessionEvent::Renewing { .. } => true,
            SessionEvent::Received(Message::LeaseGranted(_)) => {
                let lease = self.lease_for_plan(self.deps.driver.boottime_ms());
                matches!(lease, LeaseState::Alive { .. })
                    && !self.peers.has_peers()
                    && !self.volumes.may_scan()
            }
            _ => false,
        }
    }

    /// Whether a job has run for less than `tuning.settle_ms`. Its report may change then, without a deadline in the plan.
    pub(super) fn has_unsettled_job(&self) -> bool {
        let (now_ms, settle_ms) = (self.deps.driver.boottime_ms(), self.config.tuning.settle_ms);
        let mut up = self.found.values().filter(|found| found.is_up());
        up.any(|found| now_ms.saturating_sub(found.started_at_boot_ms) < settle_ms)
    }

    /// Whether the loop can do without its next tick. Call it right after the messages of a turn were queued.
    pub(super) fn is_at_rest(&self) -> bool {
        let has_unsent = |out: &OutboundQueues| {
            self.routes_untold.is_some() || out.urgent.capacity() == 0 || out.bulk.capacity() == 0
        };
        self.rest.clock_changes.is_some()
            && !self.rest.has_work_left
            && !self.rest.awaits_listeners
            && !self.lacks_room()
            && !self.out.as_ref().is_some_and(has_unsent)
            && self.certificates.is_current
            && self.machine.is_idle()
            && self.downloads.running.is_empty()
            && self.tasks.is_idle()
            && self.probed_jobs().all(|(key, _)| self.rest.watches.is_quiet(key))
    }
}
