//! Keeps the thread of Raft asleep between two heartbeats.
//!
//! openraft's tick never runs. This task sends the heartbeats of a leader, and `election` has the timer of the others.
//!
//! At rest the thread has only these timers. New periodic work has to use [`Pace::duty_ticks`].
//!
//! | timer | default interval | runs |
//! |---|---|---|
//! | heartbeat | 150 ms | on the leader; a confirmation for a read counts as one |
//! | stall watcher | 75 ms | only without heartbeats |
//! | leases, snapshots, purge, members, leadership log | 500 ms | on every node, in one wake-up |
//! | exchange of clocks | 2 s; 500 ms after a failure | on followers, in the same wake-up |
//! | exchange of state hashes | 500 ms; 5 s while a majority agrees | on followers, in the same wake-up |

use crate::{
    LedgerConfig,
    raft::{core::LedgerCore, election},
};
use openraft::{ServerState, async_runtime::watch::WatchReceiver};
use std::{sync::Arc, time::Duration};
use tokio::{
    sync::watch,
    time::{Instant, Interval, MissedTickBehavior, sleep_until},
};

/// The heartbeat with which a majority confirms the leader.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Heartbeat {
    /// One that is sent for this purpose.
    Now,
    /// The next one that is due anyway.
    Next,
}

/// The newest heartbeats since this node's role or leader changed.
#[derive(Clone, Copy, Default)]
pub(crate) struct Beats {
    /// The arrival of the leader's last heartbeat or entries, while its lease lasts.
    pub(super) heard: Option<Instant>,
    /// A heartbeat of this node to all others.
    sent: Option<Instant>,
    /// Whether the leader has since named a successor.
    pub(super) is_handed_over: bool,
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
    lease: Duration,
}

impl Pace {
    pub(crate) fn new(config: &LedgerConfig) -> Self {
        let (beats, duty) = (watch::Sender::default(), Duration::from_millis(config.duty_ms));
        let lease = Duration::from_millis(config.election_max_ms);
        Self { beats, started: Instant::now(), duty, lease }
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

    /// Renews the lease of the leader.
    pub(crate) fn note_heard(&self, at: Instant) {
        self.beats.send_modify(|beats| (beats.heard, beats.is_handed_over) = (Some(at), false));
    }

    /// Notes that this leader sent a heartbeat to all nodes at `at` or later. The next one counts from then.
    pub(crate) fn note_sent(&self, at: Instant) {
        self.beats.send_modify(|beats| beats.sent = beats.sent.max(Some(at)));
    }

    /// Notes that the leader has named a successor, which ends its lease.
    pub(crate) fn note_hand_over(&self) {
        // The leader repeats that, which must not put off the election if its successor fails.
        let handed_over = Beats { is_handed_over: true, ..Beats::default() };
        self.beats.send_if_modified(|beats| !std::mem::replace(beats, handed_over).is_handed_over);
    }

    /// Ends the lease of the leader, and wakes no task.
    pub(super) fn end_lease(&self) {
        self.beats.send_if_modified(|beats| {
            beats.heard = None;
            false
        });
    }

    /// Whether this node follows a leader whose lease lasts.
    pub(crate) fn has_lease(&self) -> bool {
        self.beats.borrow().heard.is_some_and(|at| at.elapsed() < self.lease)
    }
}

/// Runs until it is aborted, or until Raft ends.
pub(crate) async fn run(core: Arc<LedgerCore>) {
    let (mut roles, mut beats) = (core.raft.server_metrics(), core.pace.beats());
    let heartbeat = Duration::from_millis(core.config.heartbeat_ms);
    let mut led_term = roles.borrow_watched().vote.leader_id.term;
    loop {
        let (role, newest) = (roles.borrow_watched().clone(), *beats.borrow_and_update());
        let (term, leads) = (role.vote.leader_id.term, role.state == ServerState::Leader);
        if role.current_leader.is_some() {
            led_term = term;
        }
        let now = Instant::now();
        let due = newest.sent.filter(|_| leads).map_or(now, |at| at + heartbeat);
        if leads && due <= now {
            // This change ends the wait below.
            core.pace.note_sent(now);
            if core.raft.trigger().heartbeat().await.is_err() {
                return;
            }
        }
        tokio::select! {
            biased;
            changed = roles.changed() => match changed {
                Ok(()) => drop(core.pace.beats.send_replace(Beats::default())),
                Err(_) => return,
            },
            _ = beats.changed() => {}
            () = sleep_until(due), if leads => {}
            _ = election::campaign(&core, &role, newest, term.saturating_sub(led_term)), if !leads => return,
        }
    }
}
