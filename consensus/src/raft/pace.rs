//! Keeps the thread of Raft asleep between two heartbeats.
//!
//! openraft checks its timers on a tick, five times for each heartbeat. The tick has only two effects, so it runs only
//! when an election may be due:
//!
//! - It sends the heartbeats of a leader. Here a timer of its own does so.
//! - It starts an election once the leader's lease and then the election timeout have passed. Here it is off until the
//!   lease ends, so an election starts at the same time as with a constant tick.
//!
//! At rest the thread has only these timers. New periodic work has to use [`Pace::duty_ticks`].
//!
//! | timer | default interval | runs |
//! |---|---|---|
//! | heartbeat | 50 ms | on the leader; a confirmation by the majority counts as one |
//! | openraft's tick | 10 ms | after `raft.election_max_ms` without a leader |
//! | stall watcher | 25 ms | only without heartbeats |
//! | leases, clocks, snapshots, purge, members, leadership log | 500 ms | on every node, in one wake-up |
//! | exchange of state hashes | 500 ms; 5 s while a majority agrees | on followers, in the same wake-up |

use crate::{LedgerConfig, raft::core::LedgerCore};
use openraft::{ServerState, async_runtime::watch::WatchReceiver};
use std::{sync::Arc, time::Duration};
use tokio::{
    sync::watch,
    time::{Instant, Interval, MissedTickBehavior, sleep_until},
};

/// The newest heartbeats since this node's role or leader changed.
#[derive(Clone, Copy, Default)]
pub(crate) struct Beats {
    /// The arrival of a heartbeat or of entries that this node accepted.
    heard: Option<Instant>,
    /// A heartbeat of this node to all others.
    sent: Option<Instant>,
}

impl Beats {
    /// The newest heartbeat in either direction.
    pub(crate) fn newest(self) -> Option<Instant> {
        self.heard.max(self.sent)
    }
}

/// The times at which a node at rest has work to do.
pub(crate) struct Pace {
    beats: watch::Sender<Beats>,
    started: Instant,
    duty: Duration,
}

impl Pace {
    pub(crate) fn new(config: &LedgerConfig) -> Self {
        let (beats, duty) = (watch::Sender::default(), Duration::from_millis(config.duty_ms));
        Self { beats, started: Instant::now(), duty }
    }

    /// Ticks every `duty_ms`. The ticks of all tasks coincide, also after a delay, so they wake the thread once.
    pub(crate) fn duty_ticks(&self) -> Interval {
        let mut ticks = tokio::time::interval_at(self.started, self.duty);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Skip);
        ticks
    }

    pub(crate) fn beats(&self) -> watch::Receiver<Beats> {
        self.beats.subscribe()
    }

    /// Notes that openraft renewed the lease of the leader at `at` or later.
    pub(crate) fn note_heard(&self, at: Instant) {
        self.beats.send_modify(|beats| beats.heard = beats.heard.max(Some(at)));
    }

    /// Notes that this leader sent a heartbeat to all nodes at `at` or later. The next one counts from then.
    pub(crate) fn note_sent(&self, at: Instant) {
        self.beats.send_modify(|beats| beats.sent = beats.sent.max(Some(at)));
    }

    /// Notes that the lease of the leader may have ended early. A leader sends a heartbeat at once.
    pub(crate) fn reset(&self) {
        self.beats.send_replace(Beats::default());
    }
}

/// Runs until it is aborted, or until Raft ends.
pub(crate) async fn run(core: Arc<LedgerCore>) {
    let heartbeat = Duration::from_millis(core.config.heartbeat_ms);
    let lease = Duration::from_millis(core.config.election_max_ms);
    let (mut roles, mut beats) = (core.raft.server_metrics(), core.pace.beats());
    loop {
        let leads = roles.borrow_watched().state == ServerState::Leader;
        let Beats { heard, sent } = *beats.borrow_and_update();
        let now = Instant::now();
        let due = if leads { sent.map(|at| at + heartbeat) } else { heard.map(|at| at + lease) };
        let until = due.filter(|due| *due > now);
        core.raft.runtime_config().tick(!leads && until.is_none());
        if leads && until.is_none() {
            // This change ends the wait below.
            core.pace.note_sent(now);
            if core.raft.trigger().heartbeat().await.is_err() {
                return;
            }
        }
        tokio::select! {
            biased;
            changed = roles.changed() => match changed {
                Ok(()) => core.pace.reset(),
                Err(_) => return,
            },
            _ = beats.changed() => {}
            () = sleep_until(until.unwrap_or(now)), if until.is_some() => {}
        }
    }
}
