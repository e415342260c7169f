//! The hosts, deployments and policy of a run with backups. The other users leave them alone.

use super::Standing;
use crate::{
    full_stack::{clock::EPOCH_MS, edge::EdgeMachine, edge::key_of, simulation::FullSimulation},
    model_only::workload::package_of,
    names::{draft, name},
    oracle::DataSet,
    scenario::Simulation as _,
};
use model::{
    Application, BackupDump, BackupMethod, BackupPolicy, ClusterSpec, Command, DeploymentSpec,
    Digest, DriverKind, Name, ObjectSpec, Retention, Schedule, Targets, Timestamp, TokenKind,
    Volume,
};

/// The last one begins as a spare.
pub(super) const HOSTS: [&str; 4] = ["till-0", "till-1", "till-2", "till-3"];
/// Jobs can move in only one of them.
const CLUSTERS: [(&str, &[&str]); 2] = [("kiosk", &["till-0"]), ("depot", &["till-1", "till-2"])];
/// The deployment whose volumes are copied during a pause.
pub(super) const PAUSED: &str = "ledger";
/// The deployment that is backed up as a dump.
pub(super) const DUMPED: &str = "orders";
/// The application that makes and loads the dump.
pub(super) const SERVER: &str = "db";
/// The other application. The volumes are written while both run.
pub(super) const CLIENT: &str = "checkout";
/// Both applications mount both.
pub(super) const VOLUMES: [&str; 2] = ["journal", "rows"];
pub(super) const POLICY: &str = "every-minute";
const PASSWORD: &str = "backup-password";

pub(super) fn tenant() -> Name {
    name("acme")
}

/// Each deployment on each cluster.
pub(super) fn data_sets() -> impl Iterator<Item = DataSet> {
    let on_all = |own| CLUSTERS.map(|(cluster, _)| (name(own), name(cluster)));
    [PAUSED, DUMPED].into_iter().flat_map(on_all)
}

/// Lets a machine join as a host, with a new token. That of a replaced host names it.
pub(super) fn join((host, is_replaced): (&Name, bool), machine: usize, unique: u64) -> Command {
    let named = is_replaced.then(|| host.clone());
    let rules = model::JoinRules { host: named.into(), ..Default::default() };
    let (id, secret_hash) = (name(&format!("till-{unique:x}")), "0".repeat(64));
    let create = Command::CreateToken {
        id: id.clone(),
        kind: TokenKind::Agent { rules: rules.into(), tenant: tenant() },
        secret_hash: secret_hash.clone(),
        expires_at: Timestamp(EPOCH_MS + 20 * 3_600_000),
        uses: 1,
    };
    let (host, key) = (Some(host.clone()), Digest(key_of(machine)));
    Command::Batch(vec![
        create,
        Command::UseToken { id, secret_hash, host, key, machine: 0.into() },
    ])
}

/// The images and the package of both deployments.
fn package() -> Vec<Command> {
    let [_, Command::ApplyPackage { applications, .. }] = package_of("acme", 1, 1) else {
        return Vec::new();
    };
    let application = |(own, byte): (&str, u8)| {
        let mut application = Application {
            name: name(own),
            driver: DriverKind::Container,
            num_partitions: 1,
            artifacts: [(name("main"), Digest([byte; 32]))].into(),
            ..applications.first()?.clone()
        };
        let volume = |own| Volume {
            path: format!("/{own}"),
            name: Some(name(own)).into(),
            ..Volume::default()
        };
        application.process.volumes.extend(VOLUMES.map(volume));
        application.process.failover_without_data.0 = Some(true);
        Some((Digest([byte; 32]), application))
    };
    let all: Vec<_> = [(CLIENT, 201), (SERVER, 202)].into_iter().filter_map(application).collect();
    let images = all.iter().cloned().map(|(digest, application)| Command::RegisterImage {
        tenant: tenant(),
        digest,
        size_bytes: 1_000,
        application: Box::new(application),
        parts: Default::default(),
    });
    let package = Command::ApplyPackage {
        catalog: Default::default(),
        tenant: tenant(),
        draft: draft("till"),
        version: "1.0.0".to_owned(),
        applications: all.iter().map(|(_, application)| application.clone()).collect(),
    };
    images.chain([package]).collect()
}

fn policy() -> Command {
    let (dump, load) = (vec!["dump".to_owned()], vec!["load".to_owned()]);
    let files = model::DumpFiles::Omitted.into();
    let dump = BackupMethod::Dump(BackupDump {
        application: name(SERVER),
        dump,
        load,
        files,
        pod: Default::default(),
    });
    let spec = ObjectSpec::BackupPolicy(BackupPolicy {
        deployments: [(name(PAUSED), BackupMethod::Pause), (name(DUMPED), dump)].into(),
        schedule: Schedule {
            cron: "* * * * *".to_owned(),
            time_zone: String::new(),
            overlap: Default::default(),
            catch_up_ms: 0,
            suspended: false,
            site_time: Default::default(),
        },
        repository: "rest:https://backups.example.com/acme".to_owned(),
        password: name(PASSWORD),
        credentials: None,
        retention: Some(Retention { last: 2, ..Retention::default() }),
        rate: String::new(),
        format: 0.into(),
        before_update: Default::default(),
        host_paths: Default::default(),
        login_per_cluster: Default::default(),
        shared_login: Default::default(),
        rehearse: Default::default(),
        checks: Default::default(),
    });
    Command::ApplyObject { tenant: tenant(), draft: draft(POLICY), spec: Box::new(spec) }
}

impl FullSimulation {
    /// Adds a machine that has yet to join as this host, and returns its number.
    pub(super) fn add_machine(&mut self, host: &Name) -> usize {
        let (number, at) = (self.edges.len(), (tenant(), host.clone()));
        let mut edge = EdgeMachine::new(number, at, &self.settings, &self.common);
        let disk = |world| super::VolumeDisk::new(world, number, (host.clone(), edge.host.clone()));
        edge.volumes = self.common.backups.clone().map(disk);
        edge.standing = Standing::Joining;
        self.edges.push(edge);
        number
    }

    /// Creates the resources, once the leader has raised the feature level of the new cluster.
    pub(in crate::full_stack) async fn found_backups(&mut self) {
        self.wait(2_000).await;
        let (users, secret) = (self.users.clone(), format!("tenants/acme/secrets/{PASSWORD}"));
        let value = (BackupPolicy::PASSWORD_KEY, "a long password");
        let set = users.sets_secret(&mut self.rng, &secret, value).await;
        self.recorder().judge("founding", set);
        for host in HOSTS.map(name) {
            let machine = self.add_machine(&host);
            let command = join((&host, false), machine, machine as u64);
            let found = users.clone().asks_as(machine as u64, model::Caller::System, command).await;
            if found.as_ref().is_none_or(|outcome| outcome.result.is_err()) {
                return self.recorder().fail("founding", format!("{host} is answered {found:?}"));
            }
        }
        for command in package() {
            let seed = self.rng.next_u64();
            let found = users.clone().asks_as(seed, model::Caller::System, command).await;
            if found.as_ref().is_none_or(|outcome| outcome.result.is_err()) {
                return self.recorder().fail("founding", format!("the package: {found:?}"));
            }
        }
        let clusters = CLUSTERS.map(|(cluster, members)| {
            let members = members.iter().copied().map(name).collect();
            let spec = ClusterSpec::of(members);
            Command::ApplyCluster { tenant: tenant(), draft: draft(cluster), spec }
        });
        let deployments = [PAUSED, DUMPED].map(|own| {
            let targets = Targets::Clusters(CLUSTERS.map(|(cluster, _)| name(cluster)).into());
            let spec = Box::new(DeploymentSpec::new(name("till"), "1.0.0".to_owned(), targets));
            Command::ApplyDeployment { tenant: tenant(), draft: draft(own), spec }
        });
        let has_backups = self.settings.faults.backups;
        let policy = (has_backups || self.settings.faults.updates).then(policy);
        for command in clusters.into_iter().chain(deployments).chain(policy) {
            let (what, found) = (format!("{command:?}"), self.ask(command).await);
            if found.as_ref().is_none_or(|outcome| outcome.result.is_err()) {
                return self.recorder().fail("founding", format!("{what} is answered {found:?}"));
            }
        }
        if has_backups {
            self.tend_later();
        }
    }
}
