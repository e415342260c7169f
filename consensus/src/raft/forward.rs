//! Forwards commands to the leader, and repeats a try where that is safe.
//!
//! - A try without effect is repeated until the deadline.
//! - A try with an unknown outcome is repeated only if it has a request id, as the state then
//!   returns the first outcome again. Without an id the caller gets an error.
//! - A try ends when its leader is replaced, so a request to a failed leader soon goes to the next
//!   one.
//! - If there was no recent contact with a majority, the leader must first confirm that a majority
//!   follows it. So without a majority commands have no effect, and the error names no leader.
//!
//! Concurrent tries share calls (`batches`). Each command is still repeated by itself.

mod batches;

pub(crate) use batches::ForwardBatches;

use crate::{
    Error, Method, Peer,
    log::{
        entry::{EncodedBytes, has_panicked},
        queue::{Priority, ProposalQueue},
    },
    raft::{
        backoff::{back_off, try_until},
        core::{ForwardError, LedgerCore},
        read_index::ReadIndex,
    },
    transport::messages::{ForwardAnswer, ForwardRequest},
};
use model::{NodeId, Outcome, PlantedBug, Rejection};
use std::{sync::Arc, time::Duration};
use tokio::time::Instant;

/// A try may take this much longer for each host and cluster. It may wait behind a command for all of them, and its
/// repetition would only add to the load.
const TRY_PER_ROW: Duration = Duration::from_micros(500);

/// An encoded command for the leader.
pub(crate) struct EncodedProposal {
    /// The encoded `QueuedCommand`.
    pub(crate) blob: EncodedBytes,
    /// The estimate of its work.
    pub(crate) work: usize,
    /// The priority of its caller.
    pub(crate) priority: Priority,
    /// Whether a person's call waits for it, which runs on the operators' runtime.
    pub(crate) is_of_person: bool,
    /// Whether the state would recognise a repetition.
    pub(crate) has_request_id: bool,
}

/// Puts a command into the log, whichever node leads.
pub(crate) async fn propose(
    core: &Arc<LedgerCore>,
    (queue, reads): (&ProposalQueue, &ReadIndex),
    asked: &EncodedProposal,
    deadline: Instant,
) -> Result<Outcome, Error> {
    // A command with a request id may have an answer already.
    if !asked.has_request_id && core.paused.contains(&asked.blob) {
        let revision = core.replica.published.read(|state| state.globals.revision);
        return Ok(Outcome { revision, result: Err(Rejection::of_panic()) });
    }
    let mut pauses = 0;
    let mut ambiguous = false;
    loop {
        let tried = match wait_for_quorum(core, reads, deadline).await {
            Ok(()) => propose_once(core, queue, asked, deadline).await,
            Err(missing) => Err(missing),
        };
        let failed = match tried {
            Ok(outcome) => {
                if !asked.has_request_id && has_panicked(&outcome) {
                    core.paused.add(&asked.blob);
                }
                return Ok(outcome);
            }
            Err(failed) => core.or_missing_quorum(failed),
        };
        ambiguous |= failed == Error::Unknown && !PlantedBug::UnknownAsNotDone.is_planted();
        let again = match failed {
            Error::NotLeader { .. } | Error::Disputed => true,
            Error::Unknown => asked.has_request_id,
            Error::Overloaded | Error::Stopped | Error::TooLarge { .. } | Error::Members(_) => {
                false
            }
        };
        if !again || core.is_stopped() || Instant::now() >= deadline {
            return Err(if ambiguous { Error::Unknown } else { failed });
        }
        back_off(core, &mut pauses, deadline).await;
    }
}

/// Returns when a majority follows the leader, at once after recent contact.
async fn wait_for_quorum(
    core: &LedgerCore,
    reads: &ReadIndex,
    deadline: Instant,
) -> Result<(), Error> {
    if core.is_stopped() {
        return Err(Error::Stopped);
    }
    if core.has_quorum() {
        return Ok(());
    }
    reads.confirmed(try_until(deadline)).await.map(|_confirmed| ())
}

/// On the leader: queues a command, unless there is no majority.
pub(crate) async fn propose_here(
    core: &LedgerCore,
    queue: &ProposalQueue,
    (blob, work, priority): (EncodedBytes, usize, Priority),
    deadline: Instant,
) -> Result<Outcome, Error> {
    if !core.has_quorum() || core.replica.is_below_minimum() {
        return Err(Error::NotLeader { hint: None });
    }
    core.check_not_disputed()?;
    let outcome = queue.propose((blob, work), priority, deadline).await;
    outcome.map_err(|error| core.or_missing_quorum(error))
}

async fn propose_once(
    core: &Arc<LedgerCore>,
    queue: &ProposalQueue,
    asked: &EncodedProposal,
    deadline: Instant,
) -> Result<Outcome, Error> {
    let leader = core.leader().filter(|_| !core.replica.is_below_minimum());
    let Some(leader) = leader else { return Err(Error::NotLeader { hint: None }) };
    if leader.0 == core.node_id {
        let asked = (asked.blob.clone(), asked.work, asked.priority);
        return propose_here(core, queue, asked, deadline).await;
    }
    let rows = core.replica.published.read(|state| state.hosts.len() + state.clusters.len());
    let longer = TRY_PER_ROW * u32::try_from(rows).unwrap_or(u32::MAX);
    let until = deadline.min(try_until(deadline) + longer);
    if until > Instant::now() + batches::wait_max(asked.priority) {
        return batches::propose(core, asked, until).await;
    }
    // Boxed, because the future of every proposal would otherwise be as large as that of a call.
    let mut outcomes = Box::pin(send(core, leader, vec![asked.blob.clone()], until)).await;
    outcomes.pop().unwrap_or(Err(Error::Unknown))
}

/// Sends commands to the leader in one call. Returns a result for each, in order.
async fn send(
    core: &LedgerCore,
    leader: (NodeId, Peer),
    commands: Vec<EncodedBytes>,
    until: Instant,
) -> Vec<Result<Outcome, Error>> {
    let (hint, count) = (Some(leader.0), commands.len());
    let request = move |deadline_ms| match <[EncodedBytes; 1]>::try_from(commands) {
        Ok([queued]) => ForwardRequest::Propose { queued, deadline_ms },
        Err(queued) => ForwardRequest::ProposeBatch { queued, deadline_ms },
    };
    let mut outcomes = match core.ask_leader(leader, Method::Propose, request, until).await {
        Ok(ForwardAnswer::Outcome(outcome)) if count == 1 => vec![Ok(outcome)],
        Ok(ForwardAnswer::Outcomes(outcomes)) if outcomes.len() == count => outcomes,
        Ok(ForwardAnswer::Failed(error)) => vec![Err(error); count],
        Ok(
            ForwardAnswer::Outcome(_)
            | ForwardAnswer::Outcomes(_)
            | ForwardAnswer::Index { .. }
            | ForwardAnswer::IndexWithTime { .. }
            | ForwardAnswer::Changed
            | ForwardAnswer::StateHashes(_)
            | ForwardAnswer::Clocks(_)
            | ForwardAnswer::FeatureLevelMax(_)
            | ForwardAnswer::Panics { .. },
        )
        | Err(ForwardError::Lost) => vec![Err(Error::Unknown); count],
        Err(ForwardError::NotSent) => vec![Err(Error::NotLeader { hint }); count],
        Err(ForwardError::Full) => vec![Err(Error::Overloaded); count],
    };
    for outcome in &mut outcomes {
        // The leader is stopping, but this node is not: it will find the next leader.
        if matches!(outcome, Err(Error::Stopped)) {
            *outcome = Err(Error::NotLeader { hint: None });
        }
    }
    outcomes
}
