//! The operator of the hosts with volumes. It reads the state every few seconds and acts on what it shows, so a request
//! that got lost is made again.

use super::{BackupWorld, Standing, sites};
use crate::{
    full_stack::{faults::ScheduledAction, simulation::FullSimulation},
    model_only::workload::accept_backup,
    names::{name, operator},
    oracle::DataSet,
    rng::Rng,
};
use model::{
    BackupCommand, BackupKey, Caller, Command, Contact, CopyConflict, Host, Name, ReplaceHost,
    RestoreCommand, State, VolumeCommand, VolumeKey,
};
use std::time::Duration;

/// The range of the operator's actions.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Conduct {
    /// Any action, also without need.
    Restless,
    /// Any way out of a problem.
    Repairing,
    /// Only `host replace` without options, so nothing but a restore brings a job back.
    Strict,
}

fn volume(command: VolumeCommand) -> Command {
    Command::Volume(Box::new(command))
}

fn restore(command: RestoreCommand) -> Command {
    volume(VolumeCommand::Restore(Box::new(command)))
}

fn begin(key: BackupKey, backup: Option<String>) -> Command {
    restore(RestoreCommand::Begin { key, backup, allow_newer: false, options: Default::default() })
}

fn set_of(key: &VolumeKey) -> DataSet {
    (key.deployment.clone(), key.cluster.clone())
}

fn is_connected(row: &Host) -> bool {
    matches!(row.contact, Contact::Connected { .. })
}

impl FullSimulation {
    pub(super) fn tend_later(&mut self) {
        self.decide_later(Duration::from_secs(3), ScheduledAction::TendData);
    }

    /// One round of the operator while faults occur.
    pub(in crate::full_stack) fn tend_during_faults(&mut self) {
        self.tend(Conduct::Restless);
        self.tend_later();
    }

    /// Sends the requests of one round, and returns their number.
    pub(super) fn tend(&mut self, conduct: Conduct) -> usize {
        let Some(world) = self.common.backups.clone() else { return 0 };
        let (state, mut rng, mut requests) = (world.state(), world.rng(), Vec::new());
        for row in sites::HOSTS.iter().filter_map(|own| state.host(&sites::tenant(), &name(own))) {
            requests.extend(self.tend_host((&world, &state), row, conduct, &mut rng));
        }
        for set in sites::data_sets().filter(|_| conduct != Conduct::Strict) {
            let repair = repair(&world, &state, &set, &mut rng);
            let whim =
                || whim(&world, &state, &set, &mut rng).filter(|_| conduct == Conduct::Restless);
            requests.extend(repair.or_else(whim).map(|command| (operator(), command)));
        }
        if conduct == Conduct::Repairing {
            // Jobs that are newer than a restored backup hold their deployment until a person chooses a version.
            requests.extend(accept_backup(&state).map(|command| (operator(), command)));
        }
        for (caller, command) in requests.iter().cloned() {
            let (users, recorder, seed) =
                (self.users.clone(), world.recorder.clone(), rng.next_u64());
            let asked = format!("{command:?}");
            recorder.line(format_args!("the operator asks for {asked}"));
            tokio::spawn(async move {
                let result = users.asks_as(seed, caller, command).await.map(|own| own.result);
                recorder.line(format_args!("the operator gets {result:?} for {asked}"));
            });
        }
        requests.len()
    }

    /// Deals with a host that is out of contact, or has no machine.
    fn tend_host(
        &mut self,
        (world, state): (&BackupWorld, &State),
        row: &Host,
        conduct: Conduct,
        rng: &mut Rng,
    ) -> Option<(Caller, Command)> {
        let (tenant, host) = (sites::tenant(), row.meta.name.clone());
        let is_own = |edge: &&crate::full_stack::edge::EdgeMachine| edge.at.1 == host;
        let lives =
            self.edges.iter().filter(is_own).any(|edge| edge.standing == Standing::InService);
        // A machine that is only cut off or unplugged is given up too, and then returns.
        let is_given_up = !lives || conduct == Conduct::Restless && rng.permille(100);
        if is_connected(row) {
            let found = Command::DeclareHostLost { tenant, host, lost: false };
            return row.declared_lost.then(|| (operator(), found));
        }
        if !is_given_up {
            return None;
        }
        let choice = if conduct == Conduct::Strict { 9 } else { rng.below(10) };
        if row.agent_key.is_none() || row.declared_lost && choice < 2 {
            let waits =
                self.edges.iter().filter(is_own).find(|edge| edge.standing == Standing::Joining);
            let machine = waits.map(|edge| edge.number).unwrap_or_else(|| self.add_machine(&host));
            let join = sites::join((&host, row.is_waiting_for_machine()), machine, rng.next_u64());
            return Some((Caller::System, join));
        }
        if choice < 2 {
            return Some((operator(), Command::DeclareHostLost { tenant, host, lost: true }));
        }
        let is_spare = |own: &Name| {
            state.cluster_of(&tenant, own).is_none()
                && state.host(&tenant, own).is_some_and(is_connected)
        };
        let spare = sites::HOSTS.map(name).into_iter().find(is_spare).filter(|_| choice < 6);
        let overwrite = conduct != Conduct::Strict && rng.permille(300);
        let (empty, allow_newer, powered_off) = (Vec::new(), false, false);
        let mut request =
            ReplaceHost { tenant, host, spare, empty, overwrite, allow_newer, powered_off };
        if conduct != Conduct::Strict && state.replacement(&request).is_err() && rng.permille(300) {
            for (key, _) in state.volumes_on(&request.tenant, &request.host) {
                world.lock().oracle.accept(&set_of(key));
                request.empty.push(key.to_string());
            }
        }
        Some((operator(), restore(RestoreCommand::ReplaceHost(request))))
    }
}

/// A way out of a failed restore, a loss or a doubt.
fn repair(world: &BackupWorld, state: &State, set: &DataSet, rng: &mut Rng) -> Option<Command> {
    let tenant = sites::tenant();
    if let Some(own) = state.restores_in(&tenant, &set.0, &set.1).first() {
        let is_outside = state.cluster_of(&tenant, &own.key.host) != Some(&set.1);
        let is_stuck = own.restore.failure.is_some() || is_outside;
        return match rng.below(if is_stuck { 10 } else { 200 }) {
            0 => {
                world.lock().oracle.cancel(set, own.restore.id);
                Some(restore(RestoreCommand::Cancel(own.key.clone())))
            }
            1 => Some(begin(own.key.clone(), None)),
            _ => None,
        };
    }
    let own = || state.volumes_of(&tenant, Some(&set.0)).filter(|(key, _)| key.cluster == set.1);
    // After a restore of the control plane, a spare may have the data, and these agents cannot send it.
    let is_stranded = |key: &VolumeKey| {
        state.host(&tenant, &key.host).is_some_and(is_connected)
            && state.awaited_data(key).is_some()
    };
    let is_lost = |key: &&VolumeKey| state.open_loss(key).is_some() || is_stranded(key);
    let lost: Vec<_> = own().map(|(key, _)| key).filter(is_lost).collect();
    let in_doubt = own()
        .filter(|(_, copy)| copy.doubt.is_some_and(|doubt| doubt != CopyConflict::Unconfirmed));
    let ways: Vec<_> = match (lost.first(), rng.below(8)) {
        (Some(key), 0 | 1) => return Some(begin(BackupKey::of(key), None)),
        (Some(_), 2) => lost.into_iter().cloned().map(VolumeCommand::AcceptLoss).collect(),
        (None, 0) => in_doubt.map(|(key, _)| VolumeCommand::Choose(key.clone())).collect(),
        _ => Vec::new(),
    };
    if ways.is_empty() {
        return None;
    }
    world.lock().oracle.accept(set);
    Some(Command::Batch(ways.into_iter().map(volume).collect()))
}

/// At times a backup, a verification, the restore of any backup of the data, or the return to data that was set aside.
fn whim(world: &BackupWorld, state: &State, set: &DataSet, rng: &mut Rng) -> Option<Command> {
    let targets = state
        .backup_targets_of(&sites::tenant(), &set.0)
        .into_iter()
        .map(|own| own.key)
        .collect::<Vec<_>>();
    let key = targets.into_iter().find(|key| key.cluster == set.1)?;
    let shared = world.lock();
    let ids: Vec<_> =
        shared.oracle.kept().filter(|(_, own)| own.set == *set).map(|(id, _)| id).collect();
    let id = rng.pick(&ids).map(|id| (*id).clone());
    Some(match rng.below(100) {
        0..=9 => volume(VolumeCommand::Backup(key, BackupCommand::Run)),
        10 | 11 => volume(VolumeCommand::Backup(key, BackupCommand::Verify { id: id? })),
        12 | 13 => begin(key, id),
        14 => {
            let all = state.volumes_on(&key.tenant, &key.host).map(|(key, _)| key);
            let kept = all.filter(|key| set_of(key) == *set && key.id.is_replaced());
            volume(VolumeCommand::Choose(kept.last()?.clone()))
        }
        _ => return None,
    })
}
