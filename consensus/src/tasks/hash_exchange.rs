//! Exchanges state hashes with the other nodes, and stops this node if its state has diverged.
//!
//! A few times a second every node sends its hashes to the leader and receives those of all nodes.
//! So each node evaluates them itself, and a new leader knows them too. A diverged node writes a
//! note with the hashes of all nodes and a file with the hash of each row, then stops. The others
//! write the file too.
//!
//! While a majority agrees on all hashes, there is nothing to send, and a node asks only every few seconds.

use crate::{
    Method, StopReason,
    divergence::{AppliedState, Divergence, HASHES_MAX, StateHash, row_hash_dump},
    raft::core::LedgerCore,
    snapshot,
    tasks::panic_exchange::PanicExchange,
    transport::messages::{ForwardAnswer, ForwardRequest},
};
use model::{NodeId, State};
use std::{collections::BTreeSet, fmt::Write as _, path::PathBuf, sync::Arc, time::Duration};
use tokio::time::Instant;

/// A node without open hashes asks a leader that had none either only after this many times `duty_ms`.
const IDLE_PERIODS: u32 = 10;

/// Runs until it is aborted, or until this node has diverged.
pub(crate) async fn run(core: Arc<LedgerCore>) {
    let period = Duration::from_millis(core.config.duty_ms);
    let mut ticks = core.pace.duty_ticks();
    let (mut written, mut idle) = (None, None);
    let mut panics = PanicExchange::default();
    loop {
        ticks.tick().await;
        // A difference that a panic explains has another remedy, and stops no node.
        let Some(compared) = Box::pin(panics.compare(&core)).await else { continue };
        report(&core);
        exchange(&core, &mut idle, period, compared).await;
        let divergence = core.evaluate_hashes().filter(|found| found.index <= compared);
        write_rows(&core, &mut written).await;
        if let Some(divergence) = divergence {
            return halt(&core, divergence).await;
        }
    }
}

impl LedgerCore {
    /// Compares the known hashes. Returns a [`Divergence`] if this node has diverged.
    fn evaluate_hashes(&self) -> Option<Divergence> {
        let all = self.members();
        let voters = all.iter().filter(|member| member.voter).map(|member| member.id).collect();
        let members: BTreeSet<NodeId> = all.iter().map(|member| member.id).collect();
        self.replica.detector(|detector| {
            let before = detector.is_disputed();
            let divergence = detector.evaluate(&voters, &members);
            match (before, detector.is_disputed()) {
                (false, true) => tracing::error!(
                    "control nodes differ in their state: writes are rejected until a majority agrees"
                ),
                (true, false) => tracing::warn!("a majority of the control nodes agrees again"),
                (false, false) | (true, true) => {}
            }
            divergence
        })
    }

    /// On the leader: notes the hashes of a node. Returns those of all nodes.
    pub(crate) fn exchange_hashes(
        &self,
        node: NodeId,
        mut hashes: Vec<StateHash>,
    ) -> Vec<(NodeId, StateHash)> {
        hashes.truncate(HASHES_MAX);
        self.replica.detector(|detector| detector.record(node, hashes.iter().copied()));
        // `run` handles a divergence of this node itself.
        let _ = self.evaluate_hashes();
        self.replica.detector(|detector| detector.known_hashes(&hashes))
    }
}

/// Reports the hash of the newest state, if that may end a dispute.
fn report(core: &LedgerCore) {
    let Some(newest) = core.replica.detector(|detector| detector.unreported_state()) else {
        return;
    };
    let is_it =
        |state: &State| state.globals.applied_index == newest.index && state.hash() == newest.hash;
    let fork = core.replica.published.read(|state| is_it(state).then(|| state.clone()));
    core.replica.detector(|detector| detector.report(newest, fork));
}

/// `idle` is the leader that had no open hashes, and the time at which it is asked again. Hashes above the log
/// index `compared` wait.
async fn exchange(
    core: &LedgerCore,
    idle: &mut Option<(NodeId, Instant)>,
    period: Duration,
    compared: u64,
) {
    let Some(leader) = core.leader().filter(|(id, _)| *id != core.node_id) else { return };
    let (node, mut hashes) =
        (core.node_id, core.replica.detector(|detector| detector.own_hashes()));
    hashes.retain(|hash| hash.index <= compared);
    let (asked, now) = (leader.0, Instant::now());
    if hashes.is_empty() && idle.is_some_and(|(id, until)| id == asked && now < until) {
        return;
    }
    *idle = None;
    let request = |_deadline_ms| ForwardRequest::StateHashes { node, hashes };
    let answer = core.ask(leader, Method::Linearize, request, now + period).await;
    let Ok(ForwardAnswer::StateHashes(all)) = answer else { return };
    *idle = all.is_empty().then(|| (asked, now + period * IDLE_PERIODS));
    core.replica.detector(|detector| detector.merge(all));
}

/// Writes the hash of each row, once for an index at which another node differs.
async fn write_rows(core: &LedgerCore, written: &mut Option<u64>) {
    let Some((index, state)) = core.replica.detector(|detector| detector.differing_state()) else {
        return;
    };
    if *written == Some(index) {
        return;
    }
    *written = Some(index);
    if let Some(path) = write_rows_of(core, index, &state).await {
        let path = path.display();
        tracing::error!(index, %path, "another control node differs: wrote the hash of each row");
    }
}

async fn write_rows_of(core: &LedgerCore, index: u64, state: &State) -> Option<PathBuf> {
    let at = AppliedState { index, revision: state.globals.revision, hash: state.hash() };
    let text = row_hash_dump::text(core.node_id, at, state).await;
    let noted = core.replica.snapshots.note(snapshot::ROWS, text.into()).await;
    noted.inspect_err(|fault| tracing::error!(%fault, "could not write the hashes of rows")).ok()
}

/// Stops this node, as its state has diverged. The next start rebuilds the state.
async fn halt(core: &LedgerCore, divergence: Divergence) {
    let Divergence { index, own, agreed, hashes } = divergence;
    let mut text = format!(
        "at log index {index} the state hash here is {own:032x}, a majority has {agreed:032x}\n"
    );
    for (node, hash) in hashes {
        // Writing to a string cannot fail.
        let _ = writeln!(text, "node {node}: {hash:032x}");
    }
    tracing::error!(index, "this node's state differs from that of the majority: {text}");
    let fork =
        core.replica.detector(|detector| detector.differing_state()).filter(|(at, _)| *at == index);
    let rows = match fork {
        // `write_rows` has written this file already, or failed to.
        Some((_, state)) => write_rows_of(core, index, &state).await,
        None => {
            let state = core.replica.published.read(State::clone);
            write_rows_of(core, state.globals.applied_index, &state).await
        }
    };
    if let Err(fault) = core.replica.snapshots.note(snapshot::DIVERGENCE_NOTE, text.into()).await {
        tracing::error!(%fault, "could not write the note about the divergence");
    }
    core.stop(StopReason::Diverged { index, rows: rows.unwrap_or_default() });
    if let Err(error) = core.raft.shutdown().await {
        tracing::warn!(%error, "openraft did not shut down cleanly");
    }
}
