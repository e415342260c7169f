//! A backup of the control plane, and once in a run the loss of all its nodes and a restore as one node.

use super::BackupWorld;
use crate::{
    full_stack::{control::ControlMachine, faults::ScheduledAction, simulation::FullSimulation},
    rng::Rng,
};
use model::State;
use std::time::Duration;
use storage::disk::simulated::CrashLoss;

/// The progress of the control plane's backup and restore.
#[derive(Default)]
pub(super) enum ControlBackup {
    #[default]
    None,
    Taken(Box<State>),
    /// All nodes are lost.
    Needed(Box<State>),
    Restored,
}

impl FullSimulation {
    /// Backs the control plane up, or destroys it. The oracles of users and members know only one history.
    pub(super) fn strike_control_plane(&mut self, world: &BackupWorld, rng: &mut Rng) {
        if self.settings.faults.users || self.settings.faults.members {
            return;
        }
        let before = std::mem::take(&mut world.lock().control);
        let after = match before {
            ControlBackup::Taken(state) if rng.permille(600) => {
                self.recorder().line(format_args!("all control nodes are destroyed"));
                for control in &mut self.controls {
                    control.crash(&self.common, CrashLoss::Unsynced);
                    control.is_lost = true;
                }
                // The manual asks for this wait.
                let lease = &self.common.config.lease;
                let wait = Duration::from_millis(
                    lease.base_ttl_ms() + lease.grace_ms(lease.base_ttl_ms()),
                );
                self.decide_later(wait, ScheduledAction::RestoreControl);
                ControlBackup::Needed(state)
            }
            ControlBackup::None | ControlBackup::Taken(_) => {
                self.recorder().line(format_args!("the control plane is backed up"));
                ControlBackup::Taken(Box::new(world.state()))
            }
            ControlBackup::Needed(_) | ControlBackup::Restored => before,
        };
        world.lock().control = after;
    }

    /// Restores the control plane if it is lost, and gives the agents its address.
    pub(in crate::full_stack) async fn restore_control_plane(&mut self) {
        let Some(world) = self.common.backups.clone() else { return };
        let state = match &world.lock().control {
            ControlBackup::Needed(state) => State::clone(state),
            _ => return,
        };
        world.lock().control = ControlBackup::Restored;
        let restored = ControlMachine::restored(state, &self.settings, &self.common);
        let control = match Box::pin(restored).await {
            Ok(control) => control,
            Err(error) => return self.recorder().fail("log", format!("no restore: {error}")),
        };
        self.recorder().line(format_args!("the control plane is restored as n{}", control.id));
        self.recorder().count(|figures| figures.control_restores += 1);
        self.common.net.logs.forget();
        self.common.membership.begin_anew(control.id);
        self.controls = vec![control];
        self.due.retain(|_, action| !matches!(action, ScheduledAction::NodeBack(_)));
        self.start_node(0).await;
        // The node announces its address meanwhile.
        self.wait(3_000).await;
        world.lock().oracle.rewind();
        for edge in self.edges.iter_mut().filter(|edge| edge.is_up()) {
            edge.crash(&self.common);
            edge.start(&self.common).await;
        }
    }
}
