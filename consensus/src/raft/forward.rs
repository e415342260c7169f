//! Forwards commands to the leader, and repeats a try where that is safe.
//!
//! - A try without effect is repeated until the deadline.
//! - A try with an unknown outcome is repeated only if it has a request id, as the state then
//!   returns the first outcome again. Without an id the caller gets an error.
//! - A try ends when its leader is replaced, so a request to a failed leader soon goes to the next
//!   one.
//! - If there was no recent contact with a majority, the leader must first confirm that a majority
//!   follows it. So without a majority commands have no effect, and the error names no leader.

use crate::{
    Error, Method,
    log::{
        entry::EncodedBytes,
        queue::{Priority, ProposalQueue},
    },
    raft::{
        backoff::Backoff,
        core::{ForwardError, LedgerCore},
        read_index::ReadIndex,
    },
    transport::messages::{ForwardAnswer, ForwardRequest},
};
use model::{Outcome, PlantedBug};
use std::time::Duration;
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
    /// Whether the state would recognise a repetition.
    pub(crate) has_request_id: bool,
}

/// Puts a command into the log, whichever node leads.
pub(crate) async fn propose(
    core: &LedgerCore,
    (queue, reads): (&ProposalQueue, &ReadIndex),
    asked: &EncodedProposal,
    deadline: Instant,
) -> Result<Outcome, Error> {
    let mut backoff = Backoff::new(&core.config);
    let mut ambiguous = false;
    loop {
        let tried = match wait_for_quorum(core, reads, deadline).await {
            Ok(()) => propose_once(core, queue, asked, deadline).await,
            Err(missing) => Err(missing),
        };
        let failed = match tried {
            Ok(outcome) => return Ok(outcome),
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
        backoff.wait(core, deadline).await;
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
    reads.confirmed(core.try_until(deadline)).await.map(|_confirmed| ())
}

/// On the leader: queues a command, unless there is no majority.
pub(crate) async fn propose_here(
    core: &LedgerCore,
    queue: &ProposalQueue,
    (blob, work, priority): (EncodedBytes, usize, Priority),
    deadline: Instant,
) -> Result<Outcome, Error> {
    if !core.has_quorum() {
        return Err(Error::NotLeader { hint: None });
    }
    core.check_not_disputed()?;
    let outcome = queue.propose((blob, work), priority, deadline).await;
    outcome.map_err(|error| core.or_missing_quorum(error))
}

async fn propose_once(
    core: &LedgerCore,
    queue: &ProposalQueue,
    asked: &EncodedProposal,
    deadline: Instant,
) -> Result<Outcome, Error> {
    let Some(leader) = core.leader() else { return Err(Error::NotLeader { hint: None }) };
    let blob = asked.blob.clone();
    if leader.0 == core.node_id {
        return propose_here(core, queue, (blob, asked.work, asked.priority), deadline).await;
    }
    let hint = Some(leader.0);
    let request = |deadline_ms| ForwardRequest::Propose { queued: blob, deadline_ms };
    let rows = core.replica.published.read(|state| state.hosts.len() + state.clusters.len());
    let longer = TRY_PER_ROW * u32::try_from(rows).unwrap_or(u32::MAX);
    let until = deadline.min(core.try_until(deadline) + longer);
    match core.ask_leader(leader, Method::Propose, request, until).await {
        Ok(ForwardAnswer::Outcome(outcome)) => Ok(outcome),
        // The leader is stopping, but this node is not: it will find the next leader.
        Ok(ForwardAnswer::Failed(Error::Stopped)) => Err(Error::NotLeader { hint: None }),
        Ok(ForwardAnswer::Failed(error)) => Err(error),
        Ok(
            ForwardAnswer::Index { .. }
            | ForwardAnswer::Changed
            | ForwardAnswer::StateHashes(_)
            | ForwardAnswer::Clocks(_),
        ) => Err(Error::Unknown),
        Err(ForwardError::NotSent) => Err(Error::NotLeader { hint }),
        Err(ForwardError::Full) => Err(Error::Overloaded),
        Err(ForwardError::Lost) => Err(Error::Unknown),
    }
}
