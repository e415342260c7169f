//! The faults of machines with volumes, and of their repository.

use super::{BackupWorld, Standing};
use crate::{
    full_stack::{faults::ScheduledAction, simulation::FullSimulation},
    rng::Rng,
};
use model::BackupCause;
use std::time::Duration;
use storage::disk::simulated::CrashLoss;
use tokio::time::Instant;

impl FullSimulation {
    /// Injects one of these faults.
    pub(in crate::full_stack) fn strike_data(&mut self, rng: &mut Rng) {
        let Some(world) = self.common.backups.clone() else { return };
        let lasts = Duration::from_millis(rng.range(5_000, 90_000));
        match rng.below(20) {
            0..=2 => self.strike_control_plane(&world, rng),
            3 => world.refuse(BackupCause::Unreachable, lasts),
            4 => world.refuse(BackupCause::RepositoryFull, lasts),
            5 => world.damage(rng),
            _ => self.strike_machine(&world, lasts, rng),
        }
    }

    fn strike_machine(&mut self, world: &BackupWorld, lasts: Duration, rng: &mut Rng) {
        let in_service = self.edges.iter().filter(|edge| edge.standing == Standing::InService);
        let all: Vec<_> =
            in_service.filter_map(|edge| Some((edge.number, edge.volumes.clone()?))).collect();
        let Some((number, volumes)) = rng.pick(&all).cloned() else { return };
        let what = match rng.below(12) {
            0..=2 => {
                self.destroy_machine(number);
                "is destroyed"
            }
            3 | 4 => {
                self.edges[number].reboot(&self.common, CrashLoss::Unsynced);
                self.decide_later(lasts, ScheduledAction::AgentBack(number));
                "is unplugged for a while"
            }
            5 | 6 => {
                self.edges[number].reboot(&self.common, CrashLoss::Unsynced);
                volumes.wipe();
                self.decide_later(Duration::from_secs(2), ScheduledAction::AgentBack(number));
                "gets an empty disk for its volumes"
            }
            7 => {
                volumes.fill_until(Instant::now() + lasts);
                "has no room for archives"
            }
            _ => {
                volumes.cut_power_at(Some(rng.below(10)));
                "will lose its power at a step of a backup or restore"
            }
        };
        world.recorder.line(format_args!("e{number} {what}"));
    }

    pub(super) fn destroy_machine(&mut self, number: usize) {
        self.edges[number].reboot(&self.common, CrashLoss::Unsynced);
        self.edges[number].standing = Standing::Destroyed;
    }
}
