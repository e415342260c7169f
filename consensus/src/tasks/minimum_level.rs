//! Raises the feature level of old or new data to [`model::FEATURE_LEVEL_MIN`], or stops beside older nodes.
//!
//! Below that level a node serves nobody. Its own state may only be behind that of the control plane, so it follows any
//! leader and votes, which harms no older node. But it leads only if a majority runs this release and no member that
//! answers runs an older one. It then raises the level, also over members that are down.

use crate::{
    CallTarget, Error, Member, Method, StopReason, TrafficClass, TransportError,
    config::FORWARD,
    raft::{core::LedgerCore, leader, pace::Heartbeat, read_index},
    transport::messages::{self, ForwardAnswer, ForwardRequest},
};
use futures::future::join_all;
use model::{Command, NodeId, State};
use std::{collections::BTreeSet, sync::Arc, time::Duration};
use tokio::time::Instant;

/// The pause between two surveys of the members.
const PAUSE: Duration = Duration::from_millis(50);
/// A member has this long to answer.
const ANSWER: Duration = Duration::from_secs(1);
/// Older nodes that have no leader for this long may need this node to lead.
const LEADERLESS: Duration = Duration::from_secs(10);

/// The release of a member, compared with this one.
enum Release {
    Same,
    Older,
    Unknown,
}

/// Returns when the level is in force, or after it has stopped the ledger.
pub(crate) async fn run(core: Arc<LedgerCore>) {
    let replica = &core.replica;
    let is_low = || replica.published.read(|state| state.is_before(replica.minimum_level()));
    let (mut applied, mut led_at) = (replica.applied_index.subscribe(), Instant::now());
    let mut older_seen = false;
    while is_low() {
        let (may_lead, older) = survey(&core).await;
        core.may_lead.send_replace(may_lead);
        if !std::mem::replace(&mut older_seen, older.is_some()) || core.pace.has_lease() {
            led_at = Instant::now();
        }
        if let Some(node) = older {
            if (catch_up(&core).await.is_ok() || led_at.elapsed() >= LEADERLESS) && is_low() {
                return refuse(&core, node).await;
            }
        } else if may_lead && !replica.is_below_minimum() {
            drop(applied.wait_for(|_| replica.is_below_minimum() || !is_low()).await);
            continue;
        } else if may_lead
            && core.leadership.borrow().is_leader
            && let Err(error) = raise(&core).await
        {
            tracing::debug!(%error, "could not raise the feature level yet");
        }
        if is_low() {
            tokio::time::sleep(PAUSE).await;
        }
    }
    core.may_lead.send_replace(true);
}

/// Returns whether this node may lead, and a member of an older release.
async fn survey(core: &LedgerCore) -> (bool, Option<NodeId>) {
    let members = core.members();
    let releases = join_all(members.iter().map(|member| release_of(core, member))).await;
    let (mut same, mut older) = (BTreeSet::new(), None);
    for (member, release) in members.iter().zip(releases) {
        match release {
            Release::Same => same.extend([member.id.0]),
            Release::Older => older = Some(member.id),
            Release::Unknown => {}
        }
    }
    let membership = core.metrics().membership_config;
    let is_majority =
        |voters: &BTreeSet<u64>| voters.intersection(&same).count() > voters.len() / 2;
    let has_majority = membership.membership().get_joint_config().iter().all(is_majority);
    (has_majority && older.is_none(), older)
}

async fn release_of(core: &LedgerCore, member: &Member) -> Release {
    if member.id == core.node_id {
        return Release::Same;
    }
    let target =
        CallTarget { id: member.id, peer: member.peer.clone(), lane: TrafficClass::Forward };
    let call = |request: ForwardRequest| {
        let body = messages::encode(&request).unwrap_or_default();
        core.transport.call(&target, Method::Linearize, body, Instant::now() + ANSWER)
    };
    match call(ForwardRequest::FeatureLevelMax).await.map(|bytes| messages::decode(&bytes)) {
        Ok(Ok(ForwardAnswer::FeatureLevelMax(known))) if known < core.replica.minimum_level() => {
            Release::Older
        }
        Ok(Ok(ForwardAnswer::FeatureLevelMax(_))) => Release::Same,
        Err(TransportError::Refused { .. }) => {
            // A node that is stopping also refuses a request that every release knows.
            let known = ForwardRequest::StateHashes { node: core.node_id, hashes: Vec::new() };
            if call(known).await.is_ok() { Release::Older } else { Release::Unknown }
        }
        Ok(_) | Err(_) => Release::Unknown,
    }
}

/// Returns once this node's state has the level that is in force.
async fn catch_up(core: &LedgerCore) -> Result<(), Error> {
    let deadline = Instant::now() + FORWARD;
    core.catch_up(read_index::round(core, Heartbeat::Now, deadline).await?, deadline).await
}

async fn raise(core: &LedgerCore) -> Result<(), Error> {
    catch_up(core).await?;
    let level = core.replica.minimum_level();
    for command in core.replica.published.read(|state| commands_to_raise(state, level)) {
        if let Err(rejection) = leader::propose_here(core, command).await?.result {
            tracing::error!(%rejection, level, "could not raise the feature level");
            tokio::time::sleep(FORWARD).await;
            break;
        }
    }
    Ok(())
}

/// The rules raise a level only if every node has announced it. So the leader announces it for them: a member that
/// returns with an older release stops by itself.
fn commands_to_raise(state: &State, level: u32) -> Vec<Command> {
    let mut commands = Vec::new();
    for (&id, node) in state.nodes.iter().filter(|(_, node)| node.feature_level_max < level) {
        let (peer_addr, client_addr) = (node.peer_addr.clone(), node.client_addr.clone());
        commands.push(Command::ApplyNode { id, peer_addr, client_addr, feature_level_max: level });
        commands.extend((!node.alive).then_some(Command::MarkNode { id, alive: false }));
    }
    commands.extend(state.is_before(level).then_some(Command::RaiseFeatureLevel { level }));
    commands
}

async fn refuse(core: &LedgerCore, node: NodeId) {
    let level = core.replica.published.read(|state| state.globals.feature_level);
    if let Err(fault) = core.replica.store.give_back(level).await {
        tracing::warn!(%fault, "could not prepare the store for an older release");
    }
    core.stop(StopReason::OlderNodes { level, node });
    if let Err(error) = core.raft.shutdown().await {
        tracing::warn!(%error, "openraft did not shut down cleanly");
    }
}

impl LedgerCore {
    /// Waits until this node may serve its state.
    pub(crate) async fn wait_for_minimum_level(&self, deadline: Instant) -> Result<(), Error> {
        let mut applied = self.replica.applied_index.subscribe();
        let raised = applied.wait_for(|_| !self.replica.is_below_minimum());
        let raised = tokio::time::timeout_at(deadline, raised).await.is_ok();
        if raised { Ok(()) } else { Err(Error::NotLeader { hint: None }) }
    }
}
