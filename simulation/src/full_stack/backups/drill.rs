//! The end of a run with backups. Without faults every deployment has to run and get a new backup. Then all machines
//! with data are destroyed, and `host replace` alone has to bring everything back.

use super::{BackupWorld, Standing, operator::Conduct, sites};
use crate::{
    full_stack::simulation::FullSimulation, names::name, oracle::DataSet, scenario::Simulation as _,
};
use model::{Command, Contact, ObjectKind, State};
use std::time::Duration;
use tokio::time::Instant;

/// Time limit for each of the two recoveries. Slow retries come every ten minutes.
const BOUND: Duration = Duration::from_secs(1_500);
/// Time between two rounds of the operator, in ms.
const ROUND_MS: u64 = 3_000;
/// A recovery has to last for this many rounds, in which late requests arrive.
const ROUNDS: u32 = 3;

impl FullSimulation {
    /// Ends the faults, runs the drill, and deletes the policy, whose backups would be writes after the convergence.
    pub(in crate::full_stack) async fn drill(&mut self) {
        let Some(world) = self.common.backups.clone() else { return };
        self.recorder().line(format_args!("the operator repairs the data"));
        Box::pin(self.restore_control_plane()).await;
        world.end_faults();
        self.edges.iter().filter_map(|edge| edge.volumes.as_ref()).for_each(|disk| disk.calm());
        self.mend_everything().await;
        self.end_users().await;
        self.recover(&world, Conduct::Repairing).await;
        self.recorder().line(format_args!("all machines with data are destroyed"));
        world.lock().oracle.promise_shown_backups();
        let state = world.state();
        for number in 0..self.edges.len() {
            let edge = &self.edges[number];
            let is_member = state.cluster_of(&edge.at.0, &edge.at.1).is_some();
            if edge.volumes.is_some() && (is_member || edge.standing != Standing::InService) {
                self.destroy_machine(number);
            }
        }
        let restores = self.recorder().figures().restores;
        self.recover(&world, Conduct::Strict).await;
        let restores = self.recorder().figures().restores - restores;
        if restores != sites::data_sets().count() as u64 {
            self.recorder().fail("data", format!("the drill has made {restores} restores"));
        }
        let (tenant, kind) = (sites::tenant(), ObjectKind::BackupPolicy);
        self.ask(Command::DeleteObject { tenant, kind, name: name(sites::POLICY) }).await;
    }

    /// Lets the operator work until nothing is left to do.
    async fn recover(&mut self, world: &BackupWorld, conduct: Conduct) {
        let (began, since) = (Instant::now(), world.lock().oracle.writes());
        let mut rounds = 0;
        while rounds < ROUNDS && crate::scenario::Simulation::pass(self, ROUND_MS).await {
            self.start_agents().await;
            let (requests, state) = (self.tend(conduct), world.state());
            let mut waits =
                sites::data_sets().filter_map(|set| unfinished(world, &state, &set, since));
            let why = self.missing_machine(&state).or_else(|| waits.next());
            rounds = if why.is_none() && requests == 0 { rounds + 1 } else { 0 };
            if let Some(why) = why.filter(|_| began.elapsed() > BOUND) {
                let detail = format!("after {BOUND:?} of a {conduct:?} operator: {why}");
                self.recorder().fail("convergence", detail);
            }
        }
    }

    fn missing_machine(&self, state: &State) -> Option<String> {
        let is_missing = |host: &&str| {
            let at = (sites::tenant(), name(host));
            let contact = state.host(&at.0, &at.1).map(|row| row.contact);
            !matches!(contact, Some(Contact::Connected { .. }))
                || !self
                    .edges
                    .iter()
                    .any(|edge| edge.at == at && edge.standing == Standing::InService)
        };
        sites::HOSTS
            .into_iter()
            .find(is_missing)
            .map(|host| format!("{host} has no machine in contact"))
    }
}

/// The reason why the state shows no backup of a set that is newer than write `since`, or shows a problem.
fn unfinished(world: &BackupWorld, state: &State, set: &DataSet, since: usize) -> Option<String> {
    let (tenant, (deployment, cluster)) = (sites::tenant(), set);
    if let Some(own) = state.restores_in(&tenant, deployment, cluster).first() {
        return Some(state.restore_text(own));
    }
    let own = |key: &model::VolumeKey| (&key.deployment, &key.cluster) == (deployment, cluster);
    if let Some((key, copy)) = state.losses(&tenant).find(|(key, _)| own(key)) {
        return Some(format!("{key} on {} is {copy:?}", key.host));
    }
    let jobs: Vec<_> = state.jobs_of_deployment_cluster(&tenant, deployment, cluster).collect();
    let host = jobs.iter().find_map(|(_, job)| Some(&job.placements.last()?.host));
    let mut records = state.backups_of(&tenant, Some(deployment), Some(cluster));
    let record = records.find(|(key, _)| Some(&key.host) == host).map(|(_, record)| record);
    let newest = record.and_then(|record| record.newest.as_ref());
    if newest.is_some_and(|backup| world.lock().oracle.is_recent(&backup.id, since)) {
        return None;
    }
    let troubles: Vec<_> = jobs.iter().map(|(_, job)| &job.trouble).collect();
    Some(format!("{deployment}/{cluster} on {host:?} has no new backup: {record:?}, {troubles:?}"))
}
