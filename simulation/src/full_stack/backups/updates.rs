//! Updates, with `--faults updates`: the operator deploys releases that work, crash or convert the data, and rolls back
//! with data. Afterwards a correction has to run everywhere. `update_copies` judges the disks.

use super::{BackupWorld, sites};
use crate::{
    full_stack::simulation::FullSimulation,
    names::{draft, name},
    rng::Rng,
    scenario::Simulation,
};
use model::{Command, DeploymentSpec, Name, ObjectKind, OnFailure, Override, State, Value};
use std::{collections::BTreeMap, time::Duration};
use tokio::time::Instant;

/// The variable with the number of a job's release. Its lowest bits are [`CONVERTS`] and [`CRASHES`].
pub(super) const RELEASE: &str = "RELEASE";
/// Earlier releases crash on the data once this one has started.
pub(super) const CONVERTS: u64 = 1;
pub(super) const CRASHES: u64 = 2;
/// It works, and reads the data of all others.
const CORRECTION: u64 = 1 << 32;
/// Time limit for the correction. Slow retries come every ten minutes.
const BOUND: Duration = Duration::from_secs(1_500);
/// The result has to last for this many rounds of 3 s, in which late requests arrive.
const ROUNDS: u32 = 5;

/// The requests of the operator so far.
#[derive(Default)]
pub(super) struct Updater {
    releases: u64,
    /// The number of rollbacks with data of each deployment.
    pub(super) rollbacks: BTreeMap<Name, usize>,
    /// The only deployment that ever gets `restoreData`, so that the other shows what happens without.
    pub(super) flagged: Option<Name>,
}

fn with_release(state: &State, deployment: &Name, release: u64) -> Option<DeploymentSpec> {
    let mut spec = DeploymentSpec::clone(&state.deployment(&sites::tenant(), deployment)?.spec);
    let env = [(RELEASE.to_owned(), Value::Literal(release.to_string()))].into();
    let change = Override { env, ..Override::default() };
    spec.overrides = [sites::CLIENT, sites::SERVER].map(|app| (name(app), change.clone())).into();
    Some(spec)
}

impl FullSimulation {
    fn deploy_release(&self, world: &BackupWorld, deployment: &Name, spec: DeploymentSpec) {
        self.recorder().line(format_args!("the operator updates {deployment} to {spec:?}"));
        let (tenant, draft) = (sites::tenant(), draft(deployment.as_str()));
        let command = Command::ApplyDeployment { tenant, draft, spec: Box::new(spec) };
        tokio::spawn(self.users.clone().asks_for(world.rng().next_u64(), command));
    }

    /// Updates a deployment or rolls it back, and often lets a host fail meanwhile.
    pub(in crate::full_stack) fn strike_updates(&mut self, rng: &mut Rng) {
        let Some(world) = self.common.backups.clone() else { return };
        let deployment = name(if rng.permille(500) { sites::PAUSED } else { sites::DUMPED });
        if rng.permille(300) {
            self.recorder().line(format_args!("the operator rolls {deployment} back with data"));
            let resource = format!("tenants/{}/deployments/{deployment}", sites::tenant());
            *world.lock().updater.rollbacks.entry(deployment).or_default() += 1;
            tokio::spawn(self.users.clone().rolls_back_with_data(rng.next_u64(), resource));
        } else {
            world.lock().updater.releases += 1;
            let release = world.lock().updater.releases * 4 + rng.below(4);
            let Some(mut spec) = with_release(&world.state(), &deployment, release) else { return };
            let is_flagged = deployment.as_str() == sites::PAUSED && rng.permille(700);
            if is_flagged {
                world.lock().updater.flagged = Some(deployment.clone());
            }
            let on_failure = if rng.permille(300) { OnFailure::Pause } else { OnFailure::Rollback };
            spec.strategy.on_failure = on_failure.into();
            spec.strategy.restore_data = is_flagged.into();
            self.deploy_release(&world, &deployment, spec);
        }
        let host = name(sites::HOSTS[rng.index(3)]);
        let Some(edge) = self.edges.iter().find(|edge| edge.at.1 == host) else { return };
        let (place, disk, kind) = (edge.endpoint(), edge.volumes.clone(), rng.below(6));
        self.recorder().line(format_args!("{host} meets fault {kind}"));
        match (kind, disk) {
            (0 | 1, Some(disk)) => disk.cut_power_at(Some(rng.below(10))),
            (2, Some(disk)) => disk.fill_until(Instant::now() + Duration::from_secs(20)),
            (3, _) => self.isolate(place, 60_000, rng),
            _ => {}
        }
    }

    /// Ends the faults, deploys the correction, and deletes the policy, whose backups would disturb the convergence.
    pub(in crate::full_stack) async fn finish_updates(&mut self) {
        let Some(world) = self.common.backups.clone() else { return };
        self.edges.iter().filter_map(|edge| edge.volumes.as_ref()).for_each(|disk| disk.calm());
        self.mend_everything().await;
        self.end_users().await;
        let (began, mut rounds) = (Instant::now(), 0);
        while rounds < ROUNDS && Simulation::pass(self, 3_000).await {
            self.start_agents().await;
            let why = self.correct_releases(&world);
            rounds = if why.is_none() { rounds + 1 } else { 0 };
            if let Some(why) = why.filter(|_| began.elapsed() > BOUND) {
                self.recorder().fail("convergence", format!("after {BOUND:?}: {why}"));
            }
        }
        let (tenant, kind) = (sites::tenant(), ObjectKind::BackupPolicy);
        let delete = Command::DeleteObject { tenant, kind, name: name(sites::POLICY) };
        Simulation::ask(self, delete).await;
    }

    /// Asks for the correction where it is missing. Returns the reason why it does not run everywhere.
    fn correct_releases(&self, world: &BackupWorld) -> Option<String> {
        let (state, mut why) = (world.state(), None);
        for deployment in [sites::PAUSED, sites::DUMPED].map(name) {
            let row = state.deployment(&sites::tenant(), &deployment)?;
            let spec = with_release(&state, &deployment, CORRECTION)?;
            if spec.overrides != row.spec.overrides {
                self.deploy_release(world, &deployment, spec);
                why = Some(format!("{deployment} lacks the correction"));
            } else if let Some(rollout) = row.rollout.as_deref() {
                why = Some(format!("{deployment} is still in {rollout:?}"));
            }
        }
        let down = sites::data_sets().find(|set| {
            let mut disks = self.edges.iter().filter_map(|edge| edge.volumes.as_ref());
            !disks.any(|disk| disk.running(set).len() == [sites::CLIENT, sites::SERVER].len())
        });
        why.or_else(|| down.map(|set| format!("{set:?} does not run")))
    }
}
