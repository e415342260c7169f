//! Drains, with `--faults moves`: the hosts with volumes form two clusters of two, and have no backup policy. Their
//! operator drains and uncordons them, and faults wait for the steps of the moves. Afterwards every host has to give its
//! data away once more.

use super::{BackupWorld, sites};
use crate::{
    full_stack::{faults::ScheduledAction, simulation::FullSimulation},
    names::{draft, name},
    rng::Rng,
    scenario::Simulation,
};
use model::{ClusterSpec, Command, MoveStep, Name, State};
use std::time::Duration;
use storage::disk::simulated::CrashLoss;
use tokio::time::Instant;

/// The members of each cluster.
const PAIRS: [[&str; 2]; 2] = [["till-0", "till-3"], ["till-1", "till-2"]];
/// The steps that a fault may wait for.
const STEPS: [MoveStep; 5] =
    [MoveStep::Copy, MoveStep::Stop, MoveStep::Finish, MoveStep::Seal, MoveStep::Place];
/// Time limit for a drain without faults. Slow retries come every ten minutes.
const BOUND: Duration = Duration::from_secs(1_500);
/// Time between two rounds of the operator, in ms.
const ROUND_MS: u64 = 3_000;
/// A result has to last for this many rounds, in which late requests arrive.
const ROUNDS: u32 = 3;

fn has_jobs(state: &State, host: &Name) -> bool {
    state.number_of_jobs_on(&sites::tenant(), host) > 0
}

fn is_cordoned(state: &State, host: &Name) -> bool {
    state.host(&sites::tenant(), host).is_some_and(|row| row.cordoned)
}

impl FullSimulation {
    /// Gives the cluster with one host a second one.
    pub(in crate::full_stack) async fn found_moves(&mut self) {
        let spec = ClusterSpec::of(PAIRS[0].into_iter().map(name).collect());
        let (tenant, draft) = (sites::tenant(), draft("kiosk"));
        let found = Simulation::ask(self, Command::ApplyCluster { tenant, draft, spec }).await;
        if found.as_ref().is_none_or(|outcome| outcome.result.is_err()) {
            self.recorder().fail("founding", format!("the second host: {found:?}"));
        }
    }

    /// Drains or uncordons a host.
    fn set_drain(&self, world: &BackupWorld, host: &Name, drain: bool) {
        let tenant = sites::tenant();
        self.recorder().line(format_args!("the operator sets the drain of {host} to {drain}"));
        let command = Command::CordonHost {
            tenant,
            host: host.clone(),
            cordoned: drain,
            drain: drain.into(),
            without_data: false.into(),
        };
        tokio::spawn(self.users.clone().asks_for(world.rng().next_u64(), command));
    }

    /// Drains a host with jobs towards the other one, and often lets a fault wait for a step.
    pub(in crate::full_stack) fn strike_moves(&mut self, rng: &mut Rng) {
        let Some(world) = self.common.backups.clone() else { return };
        let [mut from, mut to] = PAIRS[rng.index(PAIRS.len())].map(name);
        let state = world.state();
        if has_jobs(&state, &to) && (!has_jobs(&state, &from) || rng.permille(500)) {
            std::mem::swap(&mut from, &mut to);
        }
        self.set_drain(&world, &to, false);
        self.set_drain(&world, &from, true);
        let step = rng.pick(&STEPS).copied().filter(|_| rng.permille(700));
        world.lock().waiting_fault = step.map(|step| (step, Rng::new(rng.next_u64())));
    }

    /// Injects the waiting fault once a move has reached its step.
    pub(super) fn disturb_move(&mut self, world: &BackupWorld, state: &State) {
        let Some((step, mut rng)) = world.lock().waiting_fault.clone() else { return };
        let (tenant, hosts) = (sites::tenant(), sites::HOSTS.map(name));
        let mut all = hosts.iter().flat_map(|host| state.moves_of(&tenant, host));
        let Some(own) = all.find(|own| own.step >= step) else { return };
        world.lock().waiting_fault = None;
        let host = if rng.permille(600) { &own.from } else { &own.to };
        let Some(number) = self.edges.iter().position(|edge| edge.at.1 == *host) else { return };
        let (kind, lasts) = (rng.below(8), Duration::from_millis(rng.range(200, 20_000)));
        self.recorder().line(format_args!("{host} meets fault {kind} in {:?}", own.step));
        // A host that returns without a link has only its disk to go by.
        if matches!(kind, 0..=2) {
            let place = self.edges[number].endpoint();
            self.isolate(place, 60_000, &mut rng);
        }
        match (kind, self.edges[number].volumes.clone()) {
            (1..=4, _) => self.edges[number].reboot(&self.common, CrashLoss::Unsynced),
            // The checks find it before the stop. Afterwards the jobs have to come back.
            (5 | 6, Some(disk)) if *host == own.to && lasts.as_millis() % 2 == 0 => {
                disk.contents().unfit_until = Some(Instant::now() + 30 * lasts);
            }
            (5, _) => self.edges[number].crash(&self.common),
            (6, Some(disk)) => disk.fill_until(Instant::now() + lasts),
            (7, _) => self.set_drain(world, &own.from, false),
            _ => {}
        }
        self.decide_later(lasts, ScheduledAction::AgentBack(number));
    }

    /// Ends the faults, completes the open drains, and then drains the other hosts.
    pub(in crate::full_stack) async fn finish_moves(&mut self) {
        let Some(world) = self.common.backups.clone() else { return };
        world.lock().waiting_fault = None;
        self.edges.iter().filter_map(|edge| edge.volumes.as_ref()).for_each(|disk| disk.calm());
        self.mend_everything().await;
        self.end_users().await;
        let mut pairs = PAIRS.map(|pair| pair.map(name));
        for pair in &mut pairs {
            pair.sort_by_key(|host| !is_cordoned(&world.state(), host));
        }
        for side in [0, 1] {
            let drained = pairs.each_ref().map(|pair| pair[side].clone());
            self.drain_only(&world, &drained).await;
        }
        self.drain_only(&world, &[]).await;
    }

    /// Lets the operator work until all jobs run, and these hosts have none.
    async fn drain_only(&mut self, world: &BackupWorld, drained: &[Name]) {
        let (began, mut rounds) = (Instant::now(), 0);
        while rounds < ROUNDS && Simulation::pass(self, ROUND_MS).await {
            self.start_agents().await;
            let (state, mut why) = (world.state(), self.unfinished_move(&world.state()));
            for host in sites::HOSTS.map(name) {
                let drain = drained.contains(&host);
                // A repeated drain revives a move that faults have interrupted too often.
                if drain != is_cordoned(&state, &host) || drain && has_jobs(&state, &host) {
                    self.set_drain(world, &host, drain);
                    why.get_or_insert_with(|| format!("the drain of {host} is not {drain}"));
                }
            }
            rounds = if why.is_none() { rounds + 1 } else { 0 };
            if let Some(why) = why.filter(|_| began.elapsed() > BOUND) {
                let detail = format!("after {BOUND:?} of draining {drained:?}: {why}");
                self.recorder().fail("convergence", detail);
            }
        }
    }

    fn unfinished_move(&self, state: &State) -> Option<String> {
        let mut open = state.hosts.iter().flat_map(|(_, row)| row.moves.iter());
        if let Some(own) = open.next() {
            return Some(format!("there is still {own:?}"));
        }
        let down = sites::data_sets().find(|set| {
            let mut disks = self.edges.iter().filter_map(|edge| edge.volumes.as_ref());
            !disks.any(|disk| disk.running(set).len() == [sites::CLIENT, sites::SERVER].len())
        });
        down.map(|set| format!("{set:?} does not run"))
    }
}
