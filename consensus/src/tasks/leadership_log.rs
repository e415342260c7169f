//! Logs changes of leadership, and whether a majority is in contact.
//!
//! Raft itself logs many times a second while an election fails. This task logs each event once:
//! the loss of the majority, its return with the duration, and a new leader at most once per
//! [`PAUSE`].

use crate::{Leadership, raft::core::LedgerCore};
use model::NodeId;
use std::{sync::Arc, time::Duration};
use tokio::time::Instant;

/// After this long without contact the majority counts as lost. Every node asks several times
/// within it.
const LOST_AFTER: Duration = Duration::from_secs(3);
/// Shortest time between two messages about a new leader.
const PAUSE: Duration = Duration::from_secs(3);

/// Runs until it is aborted.
pub(crate) async fn run(core: Arc<LedgerCore>) {
    let mut ticks = core.pace.duty_ticks();
    let mut log = LeadershipLog::new(Instant::now());
    loop {
        ticks.tick().await;
        let seen = *core.leadership.borrow();
        for news in log.look(Instant::now(), &seen) {
            match news {
                LeadershipEvent::Leads { leader, term, changes } => {
                    tracing::info!(leader = leader.0, term, changes, "a control node leads");
                }
                LeadershipEvent::Lost { silent_ms } => {
                    tracing::warn!(silent_ms, "no majority of the control nodes is in contact");
                }
                LeadershipEvent::Regained { lost_ms } => {
                    tracing::info!(lost_ms, "a majority of the control nodes is in contact again");
                }
            }
        }
    }
}

#[derive(Debug, PartialEq, Eq)]
enum LeadershipEvent {
    /// Another node leads. `changes` counts the changes of leadership since the last such message.
    Leads { leader: NodeId, term: u64, changes: u64 },
    /// This node has had no contact with a majority for this long.
    Lost { silent_ms: u128 },
    /// The majority is in contact again, after this long.
    Regained { lost_ms: u128 },
}

struct LeadershipLog {
    began: Instant,
    seen: Option<(NodeId, u64)>,
    told: Option<(NodeId, u64)>,
    told_at: Option<Instant>,
    changes: u64,
    lost_since: Option<Instant>,
}

impl LeadershipLog {
    fn new(began: Instant) -> Self {
        Self { began, seen: None, told: None, told_at: None, changes: 0, lost_since: None }
    }

    fn look(&mut self, now: Instant, seen: &Leadership) -> Vec<LeadershipEvent> {
        let mut news = Vec::new();
        let heard = seen.quorum_at.unwrap_or(self.began);
        let silent = now.saturating_duration_since(heard);
        match self.lost_since {
            None if silent >= LOST_AFTER => {
                self.lost_since = Some(heard);
                news.push(LeadershipEvent::Lost { silent_ms: silent.as_millis() });
            }
            Some(since) if silent < LOST_AFTER => {
                self.lost_since = None;
                let lost_ms = heard.saturating_duration_since(since).as_millis();
                news.push(LeadershipEvent::Regained { lost_ms });
            }
            None | Some(_) => {}
        }
        let leads = seen.leader.map(|leader| (leader, seen.term));
        if leads.is_some() && leads != self.seen {
            self.seen = leads;
            self.changes += 1;
        }
        let due = self.told_at.is_none_or(|at| now.saturating_duration_since(at) >= PAUSE);
        if let Some((leader, term)) = leads.filter(|leads| due && self.told != Some(*leads)) {
            self.told = leads;
            self.told_at = Some(now);
            news.push(LeadershipEvent::Leads {
                leader,
                term,
                changes: std::mem::take(&mut self.changes),
            });
        }
        news
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn led(leader: u64, term: u64, quorum_at: Option<Instant>) -> Leadership {
        let leader = (leader > 0).then_some(NodeId(leader));
        Leadership { leader, term, is_leader: false, quorum_at }
    }

    #[tokio::test(start_paused = true)]
    async fn lost_majority_is_logged_once_and_its_return_with_the_duration() {
        let began = Instant::now();
        let (mut log, ms) = (LeadershipLog::new(began), |ms| began + Duration::from_millis(ms));
        let leads = |changes| LeadershipEvent::Leads { leader: NodeId(2), term: 1, changes };
        assert_eq!(log.look(ms(100), &led(2, 1, Some(ms(90)))), [leads(1)]);
        let mut told = Vec::new();
        for at in (200..60_000).step_by(200) {
            told.extend(log.look(ms(at), &led(0, 5, Some(ms(90)))));
        }
        assert_eq!(told, [LeadershipEvent::Lost { silent_ms: 3_110 }]);
        let back = log.look(ms(60_000), &led(2, 1, Some(ms(59_990))));
        assert_eq!(back, [LeadershipEvent::Regained { lost_ms: 59_900 }]);
    }

    #[tokio::test(start_paused = true)]
    async fn frequent_leader_changes_are_logged_at_most_once_per_pause() {
        let began = Instant::now();
        let mut log = LeadershipLog::new(began);
        let mut told = Vec::new();
        for term in 0..100 {
            let now = began + Duration::from_millis(100 * term);
            told.extend(log.look(now, &led(1 + term % 2, term, Some(now))));
        }
        assert_eq!(told.len(), 4, "{told:?}");
        assert!(
            matches!(told[1], LeadershipEvent::Leads { term: 30, changes: 30, .. }),
            "{told:?}"
        );
    }
}
