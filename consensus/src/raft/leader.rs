//! Functions of the leader: its contact with the other nodes, and its own commands.

use crate::{
    Error,
    config::{FORWARD, PROPOSE},
    log::{
        entry::{self, QueuedCommand},
        queue::Priority,
    },
    raft::{
        core::LedgerCore,
        forward::{self, EncodedProposal},
        read_index::ReadIndex,
    },
};
use model::{Caller, Command, Heartbeats, NodeId, Outcome};
use std::{collections::BTreeMap, sync::Arc};
use tokio::time::Instant;

/// The term that this node leads, and when it first noticed that.
#[derive(Default)]
pub(crate) struct OwnTerm(Option<(u64, Instant)>);

impl OwnTerm {
    /// The time since which this node leads; `None` if it does not.
    pub(crate) fn led_since(&mut self, core: &LedgerCore) -> Option<Instant> {
        let leadership = *core.leadership.borrow();
        self.0 = leadership.is_leader.then(|| match self.0 {
            Some((term, since)) if term == leadership.term => (term, since),
            Some(_) | None => (leadership.term, Instant::now()),
        });
        self.0.map(|(_, since)| since)
    }
}

/// How long each node has been silent, counted from `since` at the earliest.
pub(crate) fn heartbeats(core: &LedgerCore, since: Instant) -> BTreeMap<NodeId, Heartbeats> {
    let (led, now) = (since.elapsed(), Instant::now());
    let heard = core.metrics().heartbeat.unwrap_or_default();
    heard
        .into_iter()
        .map(|(id, at)| {
            let age = at.map(|at| crate::raft::core::age(&at));
            if let Some(at) = age.and_then(|age| now.checked_sub(age)) {
                core.leases.note_exchange(NodeId(id), at);
            }
            let silence = age.map_or(led, |age| age.min(led));
            (NodeId(id), Heartbeats { silence, heard: age.is_some() })
        })
        .collect()
}

/// Puts a command of the system into this node's own queue, also below the minimum feature level.
pub(crate) async fn propose_here(core: &LedgerCore, command: Command) -> Result<Outcome, Error> {
    let queued = QueuedCommand { caller: Caller::System, request_id: None, command };
    let blob = entry::encode(&queued).map_err(|_| Error::Stopped)?;
    core.queue.propose((blob, 1), Priority::System, Instant::now() + PROPOSE).await
}

/// Proposes a command in the name of the system. Returns whether it has an outcome.
pub(crate) async fn propose(core: &Arc<LedgerCore>, reads: &ReadIndex, command: Command) -> bool {
    let named = format!("{command:?}");
    let work = core.replica.published.read(|state| state.work_of(&command));
    let queued = QueuedCommand { caller: Caller::System, request_id: None, command };
    let Ok(blob) = entry::encode(&queued) else { return false };
    let deadline = Instant::now() + FORWARD;
    let priority = Priority::System;
    let asked =
        EncodedProposal { blob, work, priority, is_of_person: false, has_request_id: false };
    let noted = forward::propose(core, (&core.queue, reads), &asked, deadline).await;
    match &noted {
        Ok(outcome) => {
            tracing::info!(command = named, ?outcome, "the leader applied its own command")
        }
        Err(error) => {
            tracing::debug!(command = named, %error, "the leader could not apply its own command")
        }
    }
    noted.is_ok()
}
