//! Backups: hosts report them, disks die, and operators replace machines, restore volumes and accept losses.
//!
//! A restore fills the copies like an import. The full-stack simulation follows the contents of backups, and new keys.

use super::{
    databases::secret,
    features::{Feature, TENANT, apply_object, connected_hosts},
};
use crate::{
    model_only::{ledger::EPOCH_MS, simulation::ModelSimulation},
    names::name,
    rng::Rng,
};
use model::{
    BackedUpVolume, Backup, BackupCommand, BackupKey, BackupMethod, BackupOrder, BackupPolicy,
    BackupReport, Command, Contact, Name, ObjectSpec, Phase, ReplaceHost, RestoreCommand,
    RestoreProgress, RestoreStep, Schedule, State, Timestamp, VolumeCommand,
};

pub(super) const FEATURE: Feature =
    Feature { name: "backups", found, request, by_hand, work, unfinished, ..Feature::EMPTY };

const PASSWORD: &str = "backup-password";

fn volume(command: VolumeCommand) -> Command {
    Command::Volume(Box::new(command))
}

fn restore(command: RestoreCommand) -> Command {
    volume(VolumeCommand::Restore(Box::new(command)))
}

fn found() -> Vec<Command> {
    let policy = BackupPolicy {
        deployments: ["shop-1", "shop-3", super::claims::CHART]
            .map(|own| (name(own), BackupMethod::Pause))
            .into(),
        schedule: Schedule {
            cron: "0 3 * * *".to_owned(),
            time_zone: String::new(),
            overlap: Default::default(),
            catch_up_ms: 0,
            suspended: false,
            site_time: Default::default(),
        },
        repository: "rest:https://backups.example.com/acme".to_owned(),
        password: name(PASSWORD),
        credentials: None,
        retention: None,
        rate: String::new(),
        format: 0.into(),
        before_update: Default::default(),
        host_paths: Default::default(),
        login_per_cluster: Default::default(),
        shared_login: Default::default(),
        rehearse: Default::default(),
        checks: Default::default(),
    };
    let policy = apply_object("nightly", ObjectSpec::BackupPolicy(policy));
    vec![secret(PASSWORD, BackupPolicy::PASSWORD_KEY, 0), policy]
}

/// Accepts a loss, or requests a backup, a restore or its end.
fn request(rng: &mut Rng, state: &State, _: Timestamp) -> Option<Command> {
    let tenant = name(TENANT);
    let any: Vec<_> = state.volumes_of(&tenant, None).map(|(key, _)| key).collect();
    let awaited = any.iter().copied().filter(|key| state.awaited_data(key).is_some());
    let lost: Vec<_> = state.losses(&tenant).map(|(key, _)| key).chain(awaited).collect();
    let lost = rng.pick(&lost).filter(|_| rng.permille(600));
    let key = *lost.or(rng.pick(&any))?;
    let of = BackupKey::of(key);
    Some(match rng.below(8) {
        0..=3 if lost.is_some() => volume(VolumeCommand::AcceptLoss(key.clone())),
        0..=3 => volume(VolumeCommand::Backup(of, BackupCommand::Run)),
        4 => restore(RestoreCommand::Cancel(of)),
        _ => restore(RestoreCommand::Begin {
            key: of,
            backup: None,
            allow_newer: true,
            options: Default::default(),
        }),
    })
}

/// Replaces a machine whose disk has died, or lets one die.
fn by_hand(world: &mut ModelSimulation) {
    let applied = world.log.committed.len();
    let Some(node) = world.nodes.iter().find(|node| node.up && node.applied == applied) else {
        return;
    };
    let state = node.state.clone();
    let dead = world.hosts.iter().find(|edge| edge.is_wiped && edge.agent.is_none());
    if let Some((tenant, host)) = dead.map(|edge| edge.at.clone()) {
        let request = replacement(&mut world.rng, &state, (tenant, host));
        world.trace.line(world.now, || format!("a machine is replaced: {request:?}"));
        world.ask(restore(RestoreCommand::ReplaceHost(request)), false);
    } else if !world.log.is_lost && world.rng.permille(400) {
        // Control cannot miss data of which it has never heard.
        let is_known = |(tenant, host): &(Name, Name)| {
            let mut copies = state.jobs_on(tenant, host).flat_map(|(_, job)| &job.placements);
            tenant.as_str() == TENANT
                && state.volumes_on(tenant, host).next().is_some()
                && !state.owes_data(tenant, host)
                && state
                    .host(tenant, host)
                    .is_some_and(|row| matches!(row.contact, Contact::Connected { .. }))
                && copies.all(|copy| {
                    copy.current.as_ref().is_some_and(|now| now.phase >= Phase::Starting)
                })
        };
        let all: Vec<_> =
            (0..world.hosts.len()).filter(|host| is_known(&world.hosts[*host].at)).collect();
        if let Some(host) = world.rng.pick(&all).copied() {
            world.wipe_disk(host);
        }
    }
}

fn replacement(rng: &mut Rng, state: &State, (tenant, host): (Name, Name)) -> ReplaceHost {
    let own = state.cluster_of(&tenant, &host);
    let others =
        connected_hosts(state).filter(|(of, _)| **of == tenant).map(|(_, row)| &row.meta.name);
    let spares: Vec<_> = others.filter(|other| state.cluster_of(&tenant, other) == own).collect();
    let spare = rng.pick(&spares).filter(|_| rng.permille(300)).map(|spare| (*spare).clone());
    let unsaved = state.volumes_on(&tenant, &host).map(|(key, _)| key).filter(|key| {
        let backup = state.backups.get(&BackupKey::of(key)).and_then(|own| own.newest.as_ref());
        !backup.is_some_and(|backup| backup.has(&key.id))
    });
    let empty = unsaved.map(ToString::to_string).collect();
    let (overwrite, powered_off) = (rng.permille(500), rng.permille(800));
    ReplaceHost { tenant, host, spare, empty, overwrite, allow_newer: true, powered_off }
}

fn key_of((tenant, host): (&Name, &Name), order: &BackupOrder) -> BackupKey {
    let (deployment, cluster) = (order.deployment.clone(), order.cluster.clone());
    BackupKey { tenant: tenant.clone(), deployment, cluster, host: host.clone() }
}

/// The report of the next step of a restore, if the host may take it.
fn next_step(state: &State, key: &BackupKey) -> Option<Command> {
    let set = state.restore_at(key).filter(|set| set.restore.failure.is_none())?;
    let progress = match (set.restore.step, state.allowed_step(&set)) {
        (RestoreStep::Fetch, _) => RestoreProgress::Fetched {
            backup: set.restore.source.id.clone(),
            time: set.restore.since,
            version: String::new(),
            volumes: set.volumes.iter().map(|volume| volume.id.clone()).collect(),
            dump_application: None,
        },
        (_, RestoreStep::Fetch) => return None,
        (_, RestoreStep::Undo) => RestoreProgress::Undone,
        _ => RestoreProgress::Done,
    };
    Some(restore(RestoreCommand::Report { key: key.clone(), id: set.restore.id, progress }))
}

/// Makes the first backup and the requested ones, and takes the steps of restores.
fn work(world: &mut ModelSimulation, node: usize, host: usize) {
    let ((tenant, own), state) = (&world.hosts[host].at, &world.nodes[node].state);
    let mut reports = Vec::new();
    for order in
        state.backup_orders(tenant, own).into_iter().filter(|_| !state.owes_data(tenant, own))
    {
        let key = key_of((tenant, own), &order);
        reports.extend(next_step(state, &key));
        let is_first = state.backups.get(&key).is_none_or(|record| record.newest.is_none());
        let has_data =
            order.volumes.iter().all(|id| world.disks.contains_key(&key.volume(id.clone())));
        let is_able = has_data && !order.hold;
        if order.run.0 > 0 || is_first && is_able && !world.healing {
            let saved = |id| BackedUpVolume { id, size_bytes: 1, mark: Default::default() };
            let newest = is_able.then(|| Backup {
                id: format!("{:x}", world.now),
                copy: own.to_string(),
                number: world.now,
                time: Timestamp(EPOCH_MS + world.now),
                mode: Default::default(),
                size_bytes: 1,
                sent_bytes: 1,
                pause_ms: 1,
                has_folders: false.into(),
                omission: None.into(),
                volumes: order.volumes.into_iter().map(saved).collect(),
                version: order.version,
                repository: order.repository,
            });
            let report =
                Box::new(BackupReport { newest, ran: order.run, ..BackupReport::default() });
            reports.push(volume(VolumeCommand::Backup(key, BackupCommand::Report(report))));
        }
    }
    reports.into_iter().for_each(|report| world.report_as_agent(node, host, report));
}

fn unfinished(state: &State, _: Timestamp) -> Option<String> {
    connected_hosts(state).find_map(|(tenant, row)| {
        let orders = state.backup_orders(tenant, &row.meta.name);
        let keys = orders.iter().map(|order| (key_of((tenant, &row.meta.name), order), order.run));
        let mut open = keys.filter(|(key, run)| run.0 > 0 || next_step(state, key).is_some());
        open.next().map(|(key, _)| format!("{key} waits for a backup or a restore"))
    })
}
