//! Decides when a node that does not lead asks for votes.
//!
//! openraft takes the timeouts of its calls from its election timer, so a quick election would need quick machines. It
//! therefore gets long times and no tick, and this timer ends the leader's lease and starts the election instead.
//!
//! A silent leader keeps its lease, because it may only stall. A leader whose port refuses the connection loses it at
//! once. Neither affects safety: no read and no lease of a host relies on the lease of the leader.

use crate::{
    LedgerConfig, Method,
    log::raft_types::RaftTypes,
    raft::{
        core::{ForwardError, LedgerCore},
        pace::Beats,
    },
    transport::messages::ForwardRequest,
};
use openraft::{errors::Fatal, metrics::RaftServerMetrics, raft::TransferLeaderRequest};
use std::{
    hash::{DefaultHasher, Hash, Hasher},
    sync::atomic::Ordering,
    time::Duration,
};
use tokio::time::{Instant, sleep, sleep_until};

/// The wait doubles with each term without a leader, at most this often.
const DOUBLINGS_MAX: u64 = 3;
/// A node whose state differs after a panic leaves the election to the others for this long.
const DIFFERING_WAIT: Duration = Duration::from_secs(5);
/// The id of no node.
const NOBODY: u64 = u64::MAX;

/// Asks for votes until it is cancelled, which any word of a leader and any change of `role` has to do.
pub(super) async fn campaign(
    core: &LedgerCore,
    role: &RaftServerMetrics<RaftTypes>,
    beats: Beats,
    leaderless_terms: u64,
) -> Result<!, Fatal<RaftTypes>> {
    let (config, me) = (&*core.config, role.id);
    // The election of the present term may still succeed.
    let failed_terms = leaderless_terms.saturating_sub(1);
    let wait =
        |attempt: u64| random_wait(config, (me, role.vote.leader_id.term, attempt), failed_terms);
    let others =
        || role.membership_config.voter_ids().filter(|id| Some(*id) != role.current_leader);
    let mut pause = wait(0);
    if role.membership_config.voter_ids().eq([me]) && leaderless_terms == 0 {
        pause = Duration::ZERO;
    } else if role.current_leader.is_some_and(|leader| leader != me)
        && !beats.is_handed_over
        && has_died(core, beats.heard.unwrap_or_else(Instant::now)).await
    {
        // All followers notice that at the same time, so they take turns.
        let rank = others().take_while(|id| *id != me).count() as u64;
        pause = Duration::from_millis(config.heartbeat_ms / 5 + config.heartbeat_ms * 2 / 3 * rank);
    }
    core.pace.end_lease();
    // openraft rejects votes during its own, longer lease. Only a transfer ends that.
    let transfer = TransferLeaderRequest::new(role.vote, NOBODY, None);
    drop(core.raft.handle_transfer_leader(transfer).await?);
    if core.awaits_snapshot.load(Ordering::SeqCst) {
        pause += DIFFERING_WAIT;
    }
    let mut attempt = 0;
    loop {
        sleep(pause).await;
        drop(core.may_lead.subscribe().wait_for(|may| *may).await);
        // `role` changes only once a new vote is on the disk, and this call waits for that.
        let voted_for = core.raft.with_raft_state(|state| state.vote_ref().leader_id).await?;
        if voted_for == role.vote.leader_id && !core.lacks_accepted_command() {
            core.raft.trigger().elect(true).await?;
        }
        attempt += 1;
        pause = wait(attempt);
    }
}

/// Waits for the end of the lease that began at `heard`. Returns true earlier if the leader refuses a connection.
async fn has_died(core: &LedgerCore, heard: Instant) -> bool {
    let heartbeat = Duration::from_millis(core.config.heartbeat_ms);
    let end = heard + Duration::from_millis(core.config.election_max_ms);
    sleep_until(end.min(heard + heartbeat * 4 / 3)).await;
    while let Some(leader) = core.leader().filter(|_| Instant::now() < end) {
        let request = |_| ForwardRequest::Clocks { node: core.node_id, at: core.clocks.own() };
        match core.ask(leader, Method::Linearize, request, end).await {
            Err(ForwardError::NotSent) => return true,
            // A broken connection does not tell whether the port is still open.
            Err(ForwardError::Lost) => sleep_until(end.min(Instant::now() + heartbeat / 10)).await,
            Ok(_) | Err(ForwardError::Full) => break,
        }
    }
    sleep_until(end).await;
    false
}

/// A time between the two election timeouts. It is longer after elections that have failed, perhaps for lack of time.
fn random_wait(config: &LedgerConfig, seed: impl Hash, failed_terms: u64) -> Duration {
    let mut hasher = DefaultHasher::new();
    seed.hash(&mut hasher);
    let extra_ms = hasher.finish() % (config.election_max_ms - config.election_min_ms);
    Duration::from_millis((config.election_min_ms + extra_ms) << failed_terms.min(DOUBLINGS_MAX))
}
