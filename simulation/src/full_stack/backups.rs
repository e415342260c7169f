//! Backups and replacements, with `--faults backups`: four more hosts run deployments that write to volumes.
//!
//! Their agents back up and restore with the product's code, on simulated `volumes` and a simulated `repository`. The
//! `operator` replaces machines, restores and accepts losses. `oracle::data` judges the writes, and `drill` ends the run
//! with the death and the replacement of every machine that has data. With `--faults moves`, `drains` and `mover` use the
//! same hosts instead, and with `--faults updates`, `updates` and `update_copies` do.

mod archives;
mod control_plane;
mod drains;
mod drill;
mod faults;
mod mover;
mod operator;
mod repository;
mod sites;
mod update_copies;
mod updates;
mod volumes;

pub(super) use volumes::VolumeDisk;

use super::{
    control::ControlMachine, recorder::Recorder, settings::FullSettings, simulation::FullSimulation,
};
use crate::{oracle::BackupOracle, rng::Rng};
use consensus::Ledger as _;
use model::{Digest, State};
use repository::Repository;
use std::{
    sync::{Arc, Mutex, MutexGuard},
    time::Duration,
};
use storage::disk::simulated::CrashLoss;
use tokio::time::Instant;

/// The standing of a machine with control.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Standing {
    /// It is new, and stays off until it has joined.
    Joining,
    /// It is its host.
    InService,
    /// Its host has had another key, or none, since this time. It may still run.
    Barred(Instant),
    /// It never runs again.
    Destroyed,
}

/// Everything that the machines with volumes share. Clones share it.
#[derive(Clone)]
pub(super) struct BackupWorld {
    recorder: Recorder,
    has_updates: bool,
    inner: Arc<Mutex<Shared>>,
}

struct Shared {
    rng: Rng,
    oracle: BackupOracle,
    repository: Repository,
    control: control_plane::ControlBackup,
    /// The number of the last copy that was created.
    origins: u64,
    movers: mover::Movers,
    updater: updates::Updater,
    /// A fault that waits for this step of a move, with its choices.
    waiting_fault: Option<(model::MoveStep, Rng)>,
}

impl BackupWorld {
    pub(super) fn new(settings: &FullSettings, recorder: Recorder) -> Self {
        let (oracle, repository, control, movers, updater, waiting_fault) = Default::default();
        let rng = Rng::new(settings.seed ^ 0x6261_636b);
        let shared =
            Shared { rng, oracle, repository, control, origins: 0, movers, updater, waiting_fault };
        Self { recorder, has_updates: settings.faults.updates, inner: Arc::new(Mutex::new(shared)) }
    }

    fn lock(&self) -> MutexGuard<'_, Shared> {
        storage::lock(&self.inner)
    }

    /// The newest state that a node has shown.
    fn state(&self) -> State {
        self.lock().oracle.state.clone()
    }

    fn rng(&self) -> Rng {
        Rng::new(self.lock().rng.next_u64())
    }
}

impl FullSimulation {
    /// Lets the jobs write, shows the newest state to the oracle, and follows the keys of the hosts.
    pub(super) async fn judge_data(&mut self) {
        let Some(world) = self.common.backups.clone() else { return };
        let ledgers = self.controls.iter().filter_map(ControlMachine::ledger);
        let newest = ledgers.map(|ledger| ledger.read(State::clone));
        if let Some(state) = newest.max_by_key(|state| state.globals.revision) {
            let oracle = &mut world.lock().oracle;
            if state.globals.revision >= oracle.state.globals.revision {
                self.recorder().judge("data", oracle.follow(state));
            }
        }
        let state = world.state();
        self.disturb_move(&world, &state);
        for number in 0..self.edges.len() {
            let Some(volumes) = self.edges[number].volumes.clone() else { continue };
            if volumes.has_lost_power() {
                self.edges[number].reboot(&self.common, CrashLoss::Unsynced);
                let away = Duration::from_millis(world.rng().range(200, 8_000));
                self.decide_later(away, super::faults::ScheduledAction::AgentBack(number));
            }
            volumes.let_jobs_write();
            volumes.judge_copies(&state);
            self.follow_key(number, &state).await;
        }
    }

    /// Starts a machine that has joined, and checks that a barred one gets no lease.
    async fn follow_key(&mut self, number: usize, state: &State) {
        let (edge, recorder) = (&mut self.edges[number], &self.common.recorder);
        let key = state.host(&edge.at.0, &edge.at.1).and_then(|row| row.agent_key);
        let ttl = Duration::from_millis(self.common.config.lease.base_ttl_ms());
        match (edge.standing, key == Some(Digest(super::edge::key_of(number)))) {
            (Standing::Joining | Standing::Barred(_), true) => {
                recorder.line(format_args!("e{number} is {}", edge.at.1));
                edge.standing = Standing::InService;
                self.common.observers.note_host(edge.at.clone(), edge.host.clone());
                Box::pin(edge.start(&self.common)).await;
            }
            (Standing::InService, false) => {
                recorder.line(format_args!("e{number} is barred from {}", edge.at.1));
                edge.standing = Standing::Barred(Instant::now());
            }
            (Standing::Barred(since), false)
                if since.elapsed() > ttl && edge.host.lease_left_ms() > 0 =>
            {
                recorder.fail("data", format!("e{number} is barred, and has a lease"));
            }
            _ => {}
        }
    }
}
