//! Lets the commands of a follower share calls to the leader, because a call costs more than a command.
//!
//! - A command goes at once unless a call is under way. Otherwise it waits for the end of that call, together with all
//!   that arrive meanwhile, but only until that call is a few milliseconds old. So a slow call holds up nothing.
//! - Each priority has its own turns, and commands share a call only if their tries end at nearly the same time.
//! - A task of its own makes the call, so a caller that gives up does not cancel the others. For operators it runs on
//!   their runtime, which spares each command two switches of threads, and makes calls larger when that is busy.

use super::{EncodedProposal, send};
use crate::{
    Error, LedgerConfig,
    log::{
        entry::EncodedBytes,
        queue::{ENTRY_WORK_MAX, Priority},
    },
    raft::core::LedgerCore,
};
use futures::future::join_all;
use model::Outcome;
use std::{
    sync::{Arc, Mutex, MutexGuard},
    time::Duration,
};
use tokio::{sync::oneshot, time::Instant};

/// The longest wait of an operator's command for the call before it.
const OPERATOR_WAIT: Duration = Duration::from_millis(1);
/// The same for the cluster's own work, which a busy leader gathers for longer anyway.
const SYSTEM_WAIT: Duration = Duration::from_millis(5);
/// A call ends with the earliest of its tries. The others lose at most their time divided by this number.
const TIME_PARTS: u32 = 64;

/// The commands that wait for a call to the leader.
#[derive(Default)]
pub(crate) struct ForwardBatches {
    operator: Lane,
    system: Lane,
}

#[derive(Default)]
struct Lane {
    waiting: Mutex<Vec<WaitingCommand>>,
    /// Locked while the newest call is young and has no answer.
    turn: tokio::sync::Mutex<()>,
}

struct WaitingCommand {
    blob: EncodedBytes,
    work: usize,
    /// The end of its try.
    until: Instant,
    answer: oneshot::Sender<Result<Outcome, Error>>,
}

impl ForwardBatches {
    fn lane(&self, priority: Priority) -> &Lane {
        match priority {
            Priority::Operator => &self.operator,
            Priority::System => &self.system,
        }
    }
}

impl Lane {
    fn waiting(&self) -> MutexGuard<'_, Vec<WaitingCommand>> {
        storage::lock(&self.waiting)
    }

    /// Adds a command. Returns whether it is the only one, so that no task waits to send it.
    fn push(&self, command: WaitingCommand, waiting_max: usize) -> Result<bool, Error> {
        let mut waiting = self.waiting();
        if waiting.len() >= waiting_max {
            return Err(Error::Overloaded);
        }
        waiting.push(command);
        Ok(waiting.len() == 1)
    }
}

/// The longest wait of a command for the call before it.
pub(super) fn wait_max(priority: Priority) -> Duration {
    match priority {
        Priority::Operator => OPERATOR_WAIT,
        Priority::System => SYSTEM_WAIT,
    }
}

/// Makes one try to put a command into the log, which ends by `until`.
pub(super) async fn propose(
    core: &Arc<LedgerCore>,
    asked: &EncodedProposal,
    until: Instant,
) -> Result<Outcome, Error> {
    let (answer, outcome) = oneshot::channel();
    let command = WaitingCommand { blob: asked.blob.clone(), work: asked.work, until, answer };
    if core.batches.lane(asked.priority).push(command, core.config.queue_proposals_max)? {
        let sending = send_waiting(core.clone(), asked.priority);
        if asked.is_of_person {
            tokio::spawn(sending);
        } else {
            // The threads of actors and sessions may be busy, and this call also serves other callers.
            core.runtime.spawn(sending);
        }
    }
    outcome.await.unwrap_or(Err(Error::Unknown))
}

/// Waits for a turn, and then sends all commands that wait by then.
async fn send_waiting(core: Arc<LedgerCore>, priority: Priority) {
    let lane = core.batches.lane(priority);
    let turn = lane.turn.lock().await;
    let waiting = std::mem::take(&mut *lane.waiting());
    let batches = split(waiting, &core.config, Instant::now());
    let mut calls = std::pin::pin!(join_all(batches.into_iter().map(|batch| call(&core, batch))));
    let has_ended = tokio::time::timeout(wait_max(priority), &mut calls).await.is_ok();
    drop(turn);
    if !has_ended {
        calls.await;
    }
}

/// Divides commands into calls. Each call fits into one entry, and begins with the try that ends first.
fn split(
    mut waiting: Vec<WaitingCommand>,
    config: &LedgerConfig,
    now: Instant,
) -> Vec<Vec<WaitingCommand>> {
    waiting.retain(|command| !command.answer.is_closed());
    waiting.sort_by_key(|command| command.until);
    let mut batches: Vec<Vec<WaitingCommand>> = Vec::new();
    let (mut bytes, mut work, mut latest) = (0, 0, now);
    for command in waiting {
        if command.until <= now {
            drop(command.answer.send(Err(Error::Overloaded)));
            continue;
        }
        bytes += command.blob.0.len();
        work += command.work;
        let fits =
            bytes <= config.batch_bytes_max && work <= ENTRY_WORK_MAX && command.until <= latest;
        match batches.last_mut() {
            Some(batch) if fits && batch.len() < config.batch_commands_max => batch.push(command),
            Some(_) | None => {
                (bytes, work) = (command.blob.0.len(), command.work);
                latest = command.until + (command.until - now) / TIME_PARTS;
                batches.push(vec![command]);
            }
        }
    }
    batches
}

/// Makes one call and answers its callers. It ends early once all of them have given up.
async fn call(core: &LedgerCore, batch: Vec<WaitingCommand>) {
    let Some(until) = batch.first().map(|first| first.until) else { return };
    let (commands, mut answers): (Vec<_>, Vec<_>) =
        batch.into_iter().map(|command| (command.blob, command.answer)).unzip();
    // The leader may have changed while the commands waited.
    let outcomes = match core.leader() {
        Some(leader) if leader.0 != core.node_id => {
            let abandoned = async {
                for answer in &mut answers {
                    answer.closed().await;
                }
            };
            tokio::select! {
                biased;
                outcomes = send(core, leader, commands, until) => outcomes,
                () = abandoned => return,
            }
        }
        Some(_) | None => vec![Err(Error::NotLeader { hint: None }); commands.len()],
    };
    for (answer, outcome) in answers.into_iter().zip(outcomes) {
        drop(answer.send(outcome));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    type Answer = oneshot::Receiver<Result<Outcome, Error>>;

    /// Splits commands, each given by its bytes, its work and its time in ms. Returns the length of each call.
    fn calls_of(commands: &[(usize, usize, u64)]) -> (Vec<usize>, Vec<Answer>) {
        let config =
            LedgerConfig { batch_commands_max: 3, batch_bytes_max: 100, ..LedgerConfig::default() };
        let (now, mut waiting, mut answers) = (Instant::now(), Vec::new(), Vec::new());
        for &(bytes, work, ms) in commands {
            let (answer, outcome) = oneshot::channel();
            let (blob, until) = (EncodedBytes(vec![0; bytes]), now + Duration::from_millis(ms));
            waiting.push(WaitingCommand { blob, work, until, answer });
            answers.push(outcome);
        }
        (split(waiting, &config, now).iter().map(Vec::len).collect(), answers)
    }

    #[test]
    fn call_is_limited_in_commands_bytes_and_work() {
        assert_eq!(calls_of(&[(1, 1, 2_000); 7]).0, [3, 3, 1]);
        assert_eq!(calls_of(&[(50, 1, 2_000); 5]).0, [2, 2, 1]);
        assert_eq!(calls_of(&[(1, ENTRY_WORK_MAX / 2, 2_000); 3]).0, [2, 1]);
        assert_eq!(calls_of(&[(1, 1, 2_000), (5_000, 1, 2_000), (1, 1, 2_000)]).0, [1, 1, 1]);
    }

    #[test]
    fn only_tries_that_end_together_share_a_call_and_an_expired_one_has_no_effect() {
        let (calls, mut answers) =
            calls_of(&[(1, 1, 0), (1, 1, 2_010), (1, 1, 100), (1, 1, 2_000), (1, 1, 2_100)]);
        assert_eq!(calls, [1, 2, 1]);
        assert_eq!(answers[0].try_recv(), Ok(Err(Error::Overloaded)));
    }
}
