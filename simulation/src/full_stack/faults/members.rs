//! Membership changes and upgrades: nodes are added, removed and replaced, transfer the leadership, and run
//! newer or older releases.

use super::ScheduledAction;
use crate::{
    full_stack::{
        control::ControlMachine,
        members::{MembershipChange, transfer},
        settings::TransportKind,
        simulation::FullSimulation,
    },
    rng::Rng,
};
use consensus::Ledger as _;
use model::NodeId;
use std::time::Duration;
use storage::disk::simulated::CrashLoss;

/// Most members of a cluster.
const NODES_MAX: usize = 5;
/// Most nodes in one simulation, counting removed ones.
const EVER_MAX: usize = 8;

impl FullSimulation {
    /// Whether the members may change now: one change at a time, and only after the cluster has been founded.
    pub(super) fn may_change(&self) -> bool {
        let mut ledgers = self.controls.iter().filter_map(ControlMachine::ledger);
        !self.common.membership.is_changing()
            && self.controls.len() < EVER_MAX
            && ledgers.any(|ledger| !ledger.read(|state| state.is_before(model::FEATURE_LEVEL_MIN)))
    }

    /// Starts a new machine with a node that belongs to no cluster yet.
    async fn newcomer(&mut self, rng: &mut Rng) -> Option<(NodeId, u32)> {
        let id = NodeId(self.controls.len() as u64 + 1);
        let offset_ms = rng.range(0, 4_000) as i64 - 2_000;
        let made = ControlMachine::new(id, &self.settings, &self.common, offset_ms).await;
        let failed = |fault: storage::Fault| self.common.recorder.fail("log", fault.to_string());
        let mut control = made.map_err(failed).ok()?;
        // It runs the newest release in use.
        let knows =
            self.controls.iter().map(|control| control.knows).max().unwrap_or(control.knows);
        control.knows = knows;
        self.controls.push(control);
        self.common.membership.take(id);
        self.start_node(self.controls.len() - 1).await;
        Some((id, knows))
    }

    fn begin_change(
        &mut self,
        comes: Option<(NodeId, u32, bool)>,
        goes: Option<NodeId>,
        rng: &mut Rng,
    ) {
        self.common.recorder.line(format_args!("members: adding {comes:?}, removing {goes:?}"));
        let (common, rng) = (self.common.clone(), Rng::new(rng.next_u64()));
        tokio::spawn(MembershipChange { common, rng, comes, goes }.carry_out());
    }

    /// Adds a node.
    pub(super) async fn grow(&mut self, rng: &mut Rng) {
        let count = self.common.membership.present().len();
        if !self.may_change() || count >= NODES_MAX || !self.common.membership.begin() {
            return;
        }
        let learns = rng.permille(500);
        if let Some((id, knows)) = self.newcomer(rng).await {
            self.begin_change(Some((id, knows, learns)), None, rng);
        }
    }

    /// Removes a node, in 40 % of the cases the leader. It may be started again, and must be rejected.
    pub(super) fn shrink(&mut self, rng: &mut Rng) {
        let (leads, leader) = (rng.permille(400), self.leader(rng));
        let number = if leads { leader } else { self.some_node(rng) };
        let id = self.controls[number].id;
        let present = self.common.membership.present();
        // On the byte wire a node that was away would never learn of its removal.
        if self.settings.wire != TransportKind::Messages
            || !self.may_change()
            || present.len() <= self.settings.nodes
            || !present.contains(&id)
            || !self.common.membership.begin()
        {
            return;
        }
        self.begin_change(None, Some(id), rng);
        if rng.permille(600) {
            let after = Duration::from_millis(rng.range(2_000, 20_000));
            self.decide_later(after, ScheduledAction::Return(number));
        }
    }

    /// Loses a machine with its disk, and replaces it by a new one with a new id.
    pub(super) async fn lose_machine(&mut self, rng: &mut Rng) {
        let number = self.some_node(rng);
        self.replace(number, rng).await;
    }

    /// Replaces a machine by a new one. `false` if the members cannot change now.
    pub(in crate::full_stack) async fn replace(&mut self, number: usize, rng: &mut Rng) -> bool {
        let id = self.controls[number].id;
        // One of the first nodes has to stay: agents know only those at their start.
        let may_go = self.common.membership.departed() + 1 < self.settings.nodes;
        if !self.may_change()
            || !may_go
            || !self.common.membership.present().contains(&id)
            || !self.common.membership.begin()
        {
            return false;
        }
        self.controls[number].crash(&self.common, CrashLoss::Unsynced);
        self.controls[number].is_lost = true;
        let learns = rng.permille(300);
        if let Some((new, knows)) = self.newcomer(rng).await {
            self.begin_change(Some((new, knows, learns)), Some(id), rng);
        }
        true
    }

    /// Starts a removed node again.
    pub(super) async fn come_again(&mut self, number: usize) {
        let id = self.controls[number].id;
        if self.common.membership.is_departed(id) && !self.controls[number].is_lost {
            self.common.recorder.line(format_args!("n{id}, which was removed, starts again"));
            self.begin_life(number).await;
        }
    }

    pub(super) fn move_leadership(&mut self, rng: &mut Rng) {
        tokio::spawn(transfer(self.common.clone(), Rng::new(rng.next_u64())));
    }

    /// Restarts a node with a release that knows the next feature level.
    pub(super) async fn upgrade(&mut self, rng: &mut Rng) {
        let number = self.some_node(rng);
        let control = &mut self.controls[number];
        if !control.is_up() || control.knows >= model::FEATURE_LEVEL_MAX {
            return;
        }
        control.knows += 1;
        let (id, knows) = (control.id, control.knows);
        self.common.recorder.line(format_args!("n{id} is upgraded to feature level {knows}"));
        self.controls[number].stop(&self.common).await;
        self.node_back(number, rng);
    }

    /// Restarts a node with an older release. If the cluster uses rules that the release does not know, the
    /// node refuses to start and gets the newer release back (`ControlMachine::start`).
    pub(super) async fn downgrade(&mut self, rng: &mut Rng) {
        let number = self.some_node(rng);
        let control = &mut self.controls[number];
        if !control.is_up() || control.knows <= model::FEATURE_LEVEL_MIN {
            return;
        }
        control.knows -= 1;
        let (id, knows) = (control.id, control.knows);
        self.common.recorder.line(format_args!("n{id} is downgraded to feature level {knows}"));
        self.controls[number].stop(&self.common).await;
        self.node_back(number, rng);
    }
}
