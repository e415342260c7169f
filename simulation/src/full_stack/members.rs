//! Members of the cluster. Operators change them through any node, with the steps of the product's services;
//! a node updates its own row.

use super::{control::SimContext, net::Endpoint, session_stream::client_addr, users::peer_addr};
use crate::{names::operator, rng::Rng};
use consensus::{Ledger as _, MemberChange, Peer, Proposal, RaftLedger};
use model::{Caller, Command, NodeId, Outcome, State, rejection::Code};
use std::{
    collections::BTreeSet,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};
use tokio::time::{Instant, sleep};

/// Time limit for one try of a change.
const TRY: Duration = Duration::from_secs(5);
/// Tries of a change.
const TRIES_MAX: u32 = 2_000;

#[derive(Default)]
struct Inner {
    present: BTreeSet<NodeId>,
    departed: BTreeSet<NodeId>,
    /// Whether a change is under way. Operators make one at a time.
    changing: bool,
}

/// The members as the operator planned them. Clones share them.
#[derive(Clone, Default)]
pub(super) struct Membership(Arc<Mutex<Inner>>);

impl Membership {
    fn inner(&self) -> MutexGuard<'_, Inner> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Adds a node.
    pub(super) fn take(&self, id: NodeId) {
        self.inner().present.insert(id);
    }

    /// Makes a restored node the only member.
    pub(super) fn begin_anew(&self, id: NodeId) {
        let mut inner = self.inner();
        let lost = std::mem::replace(&mut inner.present, [id].into());
        inner.departed.extend(lost);
    }

    /// The current members.
    pub(super) fn present(&self) -> BTreeSet<NodeId> {
        self.inner().present.clone()
    }

    /// Whether a node was removed.
    pub(super) fn is_departed(&self, id: NodeId) -> bool {
        self.inner().departed.contains(&id)
    }

    /// Number of removed nodes.
    pub(super) fn departed(&self) -> usize {
        self.inner().departed.len()
    }

    pub(super) fn is_changing(&self) -> bool {
        self.inner().changing
    }

    /// Begins a change. `false` if one is under way.
    pub(super) fn begin(&self) -> bool {
        !std::mem::replace(&mut self.inner().changing, true)
    }

    fn end(&self, departed: Option<NodeId>) {
        let mut inner = self.inner();
        inner.changing = false;
        if let Some(id) = departed {
            inner.present.remove(&id);
            inner.departed.insert(id);
        }
    }
}

/// The addresses of a node.
pub(super) fn peer(id: NodeId) -> Peer {
    Peer { peer_addr: peer_addr(id), client_addr: client_addr(id) }
}

/// A membership change by an operator: a node is added, removed, or both.
pub(super) struct MembershipChange {
    pub(super) common: SimContext,
    pub(super) rng: Rng,
    /// The new node, the feature level it knows, and whether it joins as a learner first.
    pub(super) comes: Option<(NodeId, u32, bool)>,
    pub(super) goes: Option<NodeId>,
}

impl MembershipChange {
    /// Repeats the steps through random nodes until all of them succeed.
    pub(super) async fn carry_out(mut self) {
        for _ in 0..TRIES_MAX {
            let ledgers = self.common.net.ledgers();
            let ledger = self.rng.pick(&ledgers).map(|(_, ledger)| ledger.clone());
            let pause = self.rng.range(50, 600);
            let done = match ledger {
                Some(ledger) => self.try_once(&ledger).await,
                None => Err("no node is up".to_owned()),
            };
            match done {
                Ok(()) => {
                    self.common.recorder.line(format_args!("the membership change is done"));
                    return self.common.membership.end(self.goes);
                }
                Err(why) => self.common.recorder.line(format_args!("members are not yet: {why}")),
            }
            sleep(Duration::from_millis(pause)).await;
        }
        let (comes, goes) = (self.comes, self.goes);
        let detail = format!("adding {comes:?} and removing {goes:?} failed {TRIES_MAX} times");
        self.common.recorder.fail("members", detail);
    }

    async fn try_once(&self, ledger: &RaftLedger) -> Result<(), String> {
        if let Some((id, knows, learns)) = self.comes {
            let peer = peer(id);
            if learns {
                change(ledger, MemberChange::Learn { id, peer: peer.clone() }).await?;
                change(ledger, MemberChange::Promote { id }).await?;
            } else {
                change(ledger, MemberChange::Add { id, peer: peer.clone() }).await?;
            }
            decided(propose(ledger, Caller::Node(id), apply(id, knows)).await?)?;
        }
        let Some(id) = self.goes else { return Ok(()) };
        change(ledger, MemberChange::Demote { id, force: false }).await?;
        let remove = || Command::RemoveNode { id };
        let mut outcome = propose(ledger, operator(), remove()).await?;
        if is(&outcome, Code::UnknownNode) {
            outcome = propose(ledger, Caller::Node(ledger.node_id()), remove()).await?;
        }
        decided(outcome)?;
        change(ledger, MemberChange::Remove { id }).await
    }
}

/// Transfers the leadership, if the contacted node can do that.
pub(super) async fn transfer(common: SimContext, mut rng: Rng) {
    let ledgers = common.net.ledgers();
    let Some((_, ledger)) = rng.pick(&ledgers) else { return };
    let Some(from) = ledger.leadership().borrow().leader else { return };
    let to = if rng.permille(500) { None } else { rng.pick(&ledgers).map(|(id, _)| *id) };
    let told = change(ledger, MemberChange::Transfer { from, to }).await;
    common.recorder.line(format_args!("leadership transfer from {from} to {to:?}: {told:?}"));
}

/// Updates a started node's row with its address and the feature level it knows. A node that learns of its removal stops.
pub(super) async fn settle(ledger: RaftLedger, knows: u32) {
    let id = ledger.node_id();
    let is_said = |state: &State| {
        let row = state.nodes.get(&id);
        row.is_some_and(|row| row.feature_level_max == knows && row.client_addr == client_addr(id))
    };
    loop {
        sleep(Duration::from_millis(200)).await;
        let is_member = ledger.members().iter().any(|member| member.id == id);
        if !is_member {
            continue;
        }
        if ledger.read(is_said) {
            return;
        }
        match propose(&ledger, Caller::Node(id), apply(id, knows)).await {
            Ok(outcome) if is(&outcome, Code::NodeRemoved) => return ledger.note_removed(),
            Ok(_) | Err(_) => {}
        }
    }
}

/// Whether a node ignores a peer because the peer was removed.
pub(super) fn refuses(ledger: &RaftLedger, from: Endpoint) -> bool {
    matches!(from, Endpoint::Node(id) if ledger.read(|state| state.was_removed(id)))
}

fn apply(id: NodeId, feature_level_max: u32) -> Command {
    let Peer { peer_addr, client_addr } = peer(id);
    Command::ApplyNode { id, peer_addr, client_addr, feature_level_max }
}

async fn change(ledger: &RaftLedger, change: MemberChange) -> Result<(), String> {
    let changed = ledger.change_members(change, Instant::now() + TRY).await;
    changed.map_err(|error| error.to_string())
}

async fn propose(ledger: &RaftLedger, caller: Caller, command: Command) -> Result<Outcome, String> {
    let deadline = Instant::now() + TRY;
    let proposal = Proposal { command, caller, request_id: None, deadline };
    ledger.propose(proposal).await.map_err(|error| error.to_string())
}

fn is(outcome: &Outcome, code: Code) -> bool {
    outcome.result.as_ref().is_err_and(|rejection| rejection.code == code.as_str())
}

fn decided(outcome: Outcome) -> Result<(), String> {
    outcome.result.map(drop).map_err(|rejection| rejection.message)
}
