//! Decides when a host takes, keeps and gives up an address. It has no clock and no socket.
//!
//! A host takes only an address for which no machine answers. If two have it all the same, as after a split network, the
//! later assignment keeps it. That needs neither control nor an election.

use super::Trouble;
use super::arp::{Frame, Mac};

const PROBES: u8 = 3;
const PROBE_GAP_MS: u64 = 200;
/// The pause after a round of probes that a machine has answered.
const RETRY_MS: u64 = 500;
const SECOND_ANNOUNCEMENT_MS: u64 = 500;
const RENEW_MS: u64 = 2_000;
/// A holder probes too, because other machines do not answer announcements.
const WATCH_MS: u64 = 10_000;
/// A rival counts as gone when two of those probes stay unanswered.
const RIVAL_MS: u64 = 25_000;
/// An earlier copy counts as gone when two of its announcements are missing.
const EARLIER_COPY_MS: u64 = 5_000;
/// The address is left to a later copy this long after its last frame, which covers its restarts.
const LATER_COPY_MS: u64 = 600_000;
/// After a longer standstill, as in a suspend, another host may have taken the address.
const LATE_MS: u64 = 4_000;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Action {
    Probe,
    /// Adds or renews the address, and announces it.
    Hold,
}

#[derive(Clone, Copy)]
enum Phase {
    Probing { sent: u8 },
    Holding { watch_at_ms: u64 },
}

/// Another machine, and until when it counts.
#[derive(Clone, Copy)]
struct Other {
    mac: Mac,
    until_ms: u64,
}

pub(super) struct Claim {
    assignment: u64,
    phase: Phase,
    /// The time of the next step.
    pub(super) due_ms: u64,
    rival: Option<Other>,
    later_copy: Option<Other>,
    earlier_copy: Option<Mac>,
}

impl Claim {
    pub(super) fn new(assignment: u64) -> Self {
        let phase = Phase::Probing { sent: 0 };
        Self { assignment, phase, due_ms: 0, rival: None, later_copy: None, earlier_copy: None }
    }

    /// Whether the host may have the address.
    pub(super) fn is_holding(&self) -> bool {
        matches!(self.phase, Phase::Holding { .. })
    }

    /// Gives up the address, and begins a round of probes at this time.
    pub(super) fn restart(&mut self, at_ms: u64) {
        (self.phase, self.due_ms, self.rival) = (Phase::Probing { sent: 0 }, at_ms, None);
    }

    /// Takes in a frame of another machine. The MAC addresses decide between equal assignments.
    pub(super) fn hear(&mut self, frame: Frame, host: Mac, now_ms: u64) {
        let Frame { mac, assignment, has_address } = frame;
        if assignment.is_some_and(|assignment| (assignment, mac) > (self.assignment, host)) {
            // A holder does not yield to a probe, so a host that was wrongly declared lost serves on.
            if has_address || !self.is_holding() {
                self.later_copy = Some(Other { mac, until_ms: now_ms + LATER_COPY_MS });
                self.restart(now_ms);
            }
            return;
        }
        if !has_address {
            return;
        }
        if !self.is_holding() {
            self.restart(now_ms + RETRY_MS);
        }
        if assignment.is_some() {
            self.earlier_copy = Some(mac);
        }
        let lasts_ms = if self.earlier_copy == Some(mac) { EARLIER_COPY_MS } else { RIVAL_MS };
        self.rival = Some(Other { mac, until_ms: now_ms + lasts_ms });
    }

    /// The actions that are due.
    pub(super) fn step(&mut self, now_ms: u64) -> Vec<Action> {
        self.rival.take_if(|rival| rival.until_ms <= now_ms);
        self.later_copy.take_if(|copy| copy.until_ms <= now_ms);
        if let Some(copy) = self.later_copy {
            self.restart(copy.until_ms);
        } else if now_ms > self.due_ms + LATE_MS {
            self.restart(now_ms);
        }
        if now_ms < self.due_ms {
            return Vec::new();
        }
        let watched = Phase::Holding { watch_at_ms: now_ms + WATCH_MS };
        let (phase, pause_ms, actions) = match self.phase {
            Phase::Probing { sent } if sent < PROBES => {
                (Phase::Probing { sent: sent + 1 }, PROBE_GAP_MS, vec![Action::Probe])
            }
            Phase::Probing { .. } => {
                self.rival = None;
                (watched, SECOND_ANNOUNCEMENT_MS, vec![Action::Hold])
            }
            Phase::Holding { watch_at_ms } if now_ms >= watch_at_ms => {
                (watched, RENEW_MS, vec![Action::Hold, Action::Probe])
            }
            Phase::Holding { .. } => (self.phase, RENEW_MS, vec![Action::Hold]),
        };
        (self.phase, self.due_ms) = (phase, now_ms + pause_ms);
        actions
    }

    pub(super) fn trouble(&self) -> Option<Trouble> {
        match (self.later_copy, self.rival) {
            (Some(copy), _) => Some(Trouble::LeftTo(copy.mac)),
            (None, Some(rival)) => Some(Trouble::InUse(rival.mac)),
            (None, None) => (!self.is_holding()).then_some(Trouble::Probing),
        }
    }
}
