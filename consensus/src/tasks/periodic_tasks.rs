//! Periodic work of every node, every `duty_ms`.
//!
//! - Every node writes the tail of its journal, triggers snapshots, purges its log, and sends its clock to the leader.
//! - Every node confirms through the leader that it belongs to a majority. That limits its leases.
//! - The leader marks nodes as alive or lost, and raises the feature level once every node knows
//!   the next one.
//!
//! All of it can be repeated safely. Only answers to heartbeats show that a node is alive: a node
//! that asks the leader but receives no log is of no use. For leases its requests count too
//! (`ledger::leases`).

use crate::{
    Member, Method, StopReason,
    config::FORWARD,
    log::entry,
    raft::{
        core::LedgerCore,
        leader::{self, OwnTerm},
        pace::Heartbeat,
        panic_pauses::Pauses,
        read_index::{self, ReadIndex},
    },
    state::panics,
    tasks::log_purge,
    transport::messages::{ForwardAnswer, ForwardRequest},
};
use model::{Command, NodeId, State};
use openraft::async_runtime::watch::WatchReceiver as _;
use std::{
    sync::{Arc, atomic::Ordering},
    time::Duration,
};
use storage::Failpoint;
use tokio::time::Instant;

/// A node tells the same leader its clock only after this many times `duty_ms`.
const CLOCK_PERIODS: u32 = 4;
/// The log is quiet after this time without an entry.
const QUIET: Duration = Duration::from_secs(2);

/// Runs until it is aborted.
pub(crate) async fn run(core: Arc<LedgerCore>, reads: ReadIndex) {
    let mut ticks = core.pace.duty_ticks();
    let (mut term, mut is_steady, mut told) = (OwnTerm::default(), false, None);
    let (mut changed, mut after_panics) = ((None, Instant::now()), Pauses::default());
    loop {
        ticks.tick().await;
        let applied = *core.replica.applied_index.borrow();
        if applied != changed.0 {
            changed = (applied, Instant::now());
        }
        if let Err(fault) = core.replica.store.write_idle_tail() {
            core.stop(StopReason::Fatal(fault.to_string()));
        }
        snapshot(&core, changed.1.elapsed() >= QUIET, &mut after_panics).await;
        log_purge::purge(&core).await;
        if let Some(since) = term.led_since(&core).filter(|_| !core.replica.is_below_minimum()) {
            for command in leader_commands(&core, since) {
                leader::propose(&core, &reads, command).await;
            }
        }
        (is_steady, ()) = tokio::join!(
            confirm_quorum(&core, &reads, is_steady),
            exchange_clocks(&core, &mut told)
        );
    }
}

async fn snapshot(core: &LedgerCore, is_quiet: bool, after_panics: &mut Pauses) {
    // Nodes of 0.17 compare no panics. Beside them only the log can correct a rejection of this node.
    let all_compare = core.replica.published.read(|state| !state.is_before(18));
    let may_differ = core.awaits_snapshot.load(Ordering::SeqCst)
        || !all_compare && core.replica.panics.read(panics::PanicList::has_unsettled);
    if may_differ || core.check_not_disputed().is_err() {
        // A snapshot of a wrong state would replace the log that can correct it.
        return;
    }
    let due = core.replica.snapshot_trigger.is_due(&core.config) || core.transfers.needed_another();
    let due = due
        || core.replica.start_needs_snapshot(is_quiet)
        || all_compare && is_due_after_panic(core, after_panics);
    if due && let Err(error) = core.raft.trigger().snapshot().await {
        tracing::debug!(%error, "openraft did not start a snapshot");
    }
}

/// Whether a snapshot should cover a settled panic, so that no other program replays its entry. The list of panics protects it
/// until then, so further snapshots can wait.
fn is_due_after_panic(core: &LedgerCore, pauses: &mut Pauses) -> bool {
    let next = core.raft.metrics().borrow_watched().snapshot.map_or(0, |id| id.index + 1);
    let uncovered = core
        .replica
        .panics
        .read(|list| list.entries.range(next..).filter(|(_, entry)| entry.is_settled).count());
    let is_due = uncovered > 0 && (!pauses.lasts() || uncovered > panics::ENTRIES_MAX / 4);
    let is_due = is_due && !core.replica.snapshot_trigger.rests();
    if is_due {
        pauses.begin();
    }
    is_due
}

/// Returns whether the confirmation came in time to wait for a heartbeat with the next one.
async fn confirm_quorum(core: &LedgerCore, reads: &ReadIndex, is_steady: bool) -> bool {
    core.replica.store.failpoints().pass(Failpoint::LeaseBeforeConfirm).await;
    let asked = Instant::now();
    let deadline = asked + Duration::from_millis(core.config.duty_ms);
    let heartbeat = Duration::from_millis(core.config.heartbeat_ms);
    let (answer, needed) = if is_steady {
        (read_index::round(core, Heartbeat::Next, deadline).await, Duration::ZERO)
    } else {
        (reads.confirmed(deadline).await, heartbeat)
    };
    let has_time = Instant::now() + needed < deadline;
    let confirmed = match answer {
        // Committed entries may arrive later than the confirmation.
        Ok(confirmed) => {
            let until = asked + FORWARD;
            core.catch_up(confirmed, until).await
        }
        Err(error) => Err(error),
    };
    if let Err(error) = &confirmed {
        tracing::debug!(%error, "no majority confirmed the leader, or this node is behind");
    }
    confirmed.is_ok() && has_time
}

/// The commands that the leader should propose now.
fn leader_commands(core: &LedgerCore, since: Instant) -> Vec<Command> {
    let heartbeats = leader::heartbeats(core, since);
    let lost_after = Duration::from_millis(core.config.node_lost_ms);
    let members = core.members();
    core.replica.published.read(|state| {
        let mut commands = Vec::new();
        for (id, node) in state.nodes.iter() {
            let alive = if *id == core.node_id {
                Some(true)
            } else {
                heartbeats.get(id).and_then(|heartbeat| heartbeat.alive(lost_after))
            };
            if let Some(alive) = alive.filter(|alive| *alive != node.alive) {
                commands.push(Command::MarkNode { id: *id, alive });
            }
        }
        if let Some(level) = feature_level_to_raise(core, state, &members) {
            commands.push(Command::RaiseFeatureLevel { level });
        }
        commands
    })
}

/// The newest level that every member has announced, learners included, if it is higher than the
/// current one.
fn feature_level_to_raise(core: &LedgerCore, state: &State, members: &[Member]) -> Option<u32> {
    let known = |id: &NodeId| state.nodes.get(id).map_or(0, |node| node.feature_level_max);
    let members = members.iter().map(|member| known(&member.id));
    let level = members.chain(state.nodes.iter().map(|(_, node)| node.feature_level_max)).min()?;
    let level = level.min(core.config.feature_level_max);
    (core.config.raise_rules && level > entry::feature_level_in_force(state)).then_some(level)
}

/// Sends this node's clock to the leader, and notes those of all nodes. `told` is the leader that has it, and since when.
async fn exchange_clocks(core: &LedgerCore, told: &mut Option<(NodeId, Instant)>) {
    let Some(leader) = core.leader().filter(|(id, _)| *id != core.node_id) else { return };
    let (asked, now, period) =
        (leader.0, Instant::now(), Duration::from_millis(core.config.duty_ms));
    if told.is_some_and(|(id, at)| id == asked && now < at + period * CLOCK_PERIODS) {
        return;
    }
    let (node, at) = (core.node_id, core.clocks.own());
    let request = |_deadline_ms| ForwardRequest::Clocks { node, at };
    let answer = core.ask(leader, Method::Linearize, request, now + period).await;
    if let Ok(ForwardAnswer::Clocks(all)) = answer {
        *told = Some((asked, now));
        core.clocks.hear(core.voters(), &all);
    }
}
