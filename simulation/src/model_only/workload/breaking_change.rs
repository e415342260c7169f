//! A run with one change that breaks every job it reaches, on four stores of two hosts each.

use super::{
    features::{TENANT, apply_object},
    package_of,
};
use crate::{
    model_only::simulation::ModelSimulation,
    names::{draft, name},
    oracle::first_wave::AffectedClusters,
};
use model::{
    ClusterOverride, ClusterSpec, Command, DeploymentSpec, Digest, HostAction,
    InfrastructureCommand, Labels, ObjectSpec, OnDisconnect, OnFailure, Operation, Override,
    Profile, Region, Requirement, SealedValue, Secret, Site, Strategy, Targets, Value, Wave,
    WaveClusters,
};

/// The ways in which one command restarts jobs on many clusters.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ChangeKind {
    /// Another version of a deployment.
    Deployment,
    /// A label of a region, by which an override selects clusters.
    Label,
    /// Another value of a secret.
    Secret,
    /// A version that requires another version of its provider.
    Provider,
    /// A restart.
    Restart,
    /// A restart of the running versions, as beside an update that waits.
    RestartOfRunning,
    /// A reboot.
    Reboot,
    /// An update of the operating system.
    Update,
    /// An upgrade of the agent.
    Upgrade,
}

impl ChangeKind {
    /// All of them.
    pub const ALL: [Self; 9] = [
        Self::Deployment,
        Self::Label,
        Self::Secret,
        Self::Provider,
        Self::Restart,
        Self::RestartOfRunning,
        Self::Reboot,
        Self::Update,
        Self::Upgrade,
    ];
}

const STORES: usize = 4;
/// Time for the stores to run their jobs, and for the change to do its harm, in steps.
const SETTLE_STEPS: u64 = 400;
const HARM_STEPS: u64 = 1_200;
const AGENT_IMAGE: Digest = Digest([0x70; 32]);

fn early() -> Labels {
    [("ring".to_owned(), "early".to_owned())].into()
}

fn region(labels: Labels) -> Command {
    let (draft, spec) =
        (model::Draft { labels, ..draft("north") }, ObjectSpec::Region(Region::default()));
    Command::ApplyObject { tenant: name(TENANT), draft, spec: Box::new(spec) }
}

fn secret(byte: u8) -> Command {
    let value = SealedValue { key: 1, digest: Digest([byte; 32]), sealed: vec![byte] };
    let values = [("password".to_owned(), value)].into();
    apply_object("login", ObjectSpec::Secret(Secret { values, memory_only: false }))
}

/// The images and versions of `till`, whose third version needs a newer `base`, of `base`, and of the agent.
fn packages() -> Vec<Command> {
    let versions = [("base", 7, 1), ("base", 7, 2), ("till", 5, 1), ("till", 5, 2), ("till", 5, 3)];
    let mut all = Vec::new();
    for (package, number, version) in versions {
        let [image, mut stored] = package_of(TENANT, number, version);
        if let Command::ApplyPackage { draft, applications, catalog, .. } = &mut stored {
            draft.name = name(package);
            (applications[0].on_disconnect, applications[0].num_partitions) =
                (OnDisconnect::KeepRunning, 2);
            let version = if version == 3 { "2.0.0" } else { "1.0.0" }.to_owned();
            let requires = vec![Requirement {
                package: name("base"),
                version,
                profile: None,
                application: None,
            }];
            let (display_name, description, overrides, parameters) = Default::default();
            let profile = Profile {
                name: name("usual"),
                display_name,
                description,
                overrides,
                parameters,
                requires,
            };
            catalog.profiles.extend((package == "till").then_some(profile));
        }
        all.extend([image, stored]);
    }
    let [mut agent, _] = package_of(TENANT, 6, 1);
    if let Command::RegisterImage { digest, application, .. } = &mut agent {
        (*digest, application.name) = (AGENT_IMAGE, name("muster"));
        application.artifacts.insert(name("main"), AGENT_IMAGE);
    }
    all.into_iter().chain([agent]).collect()
}

pub(super) fn deployment(version: &str, strategy: &Strategy, restarts: u32) -> Command {
    let changes = |variable: &str, value| {
        [(
            name("web"),
            Override { env: [(variable.to_owned(), value)].into(), ..Override::default() },
        )]
        .into()
    };
    let (key, file, path) = ("password".to_owned(), false.into(), String::new().into());
    let on_early = ClusterOverride {
        clusters: Targets::Selector(early()),
        overrides: changes("MODE", Value::Literal("new".to_owned())),
        profile: Default::default(),
        parameters: Default::default(),
    };
    let spec = DeploymentSpec {
        package: name("till"),
        version: version.to_owned(),
        profile: Some(name("usual")),
        overrides: changes("PASSWORD", Value::SecretRef { name: name("login"), key, file, path }),
        targets: Targets::Clusters(
            (0..STORES).map(|store| name(&format!("store-{store}"))).collect(),
        ),
        strategy: strategy.clone(),
        on_clusters: vec![on_early].into(),
        restarts: restarts.into(),
        stopped: Default::default(),
        restarts_of: Default::default(),
        stopped_on: Default::default(),
        follows_certified: Default::default(),
        parameters: Default::default(),
    };
    Command::ApplyDeployment { tenant: name(TENANT), draft: draft("till"), spec: Box::new(spec) }
}

fn change(kind: ChangeKind, strategy: &Strategy) -> Command {
    let operation = |action| {
        let (hosts, selector, soak_ms, version, delete_data) = Default::default();
        let spec = Operation {
            action,
            hosts,
            selector,
            parallel: 10,
            repeat: false,
            now: false,
            soak_ms,
            version,
            delete_data,
            config: Default::default(),
        };
        apply_object("work", ObjectSpec::Operation(spec))
    };
    match kind {
        ChangeKind::Deployment => deployment("2.0.0", strategy, 0),
        ChangeKind::Label => region(early()),
        ChangeKind::Secret => secret(2),
        ChangeKind::Provider => deployment("3.0.0", strategy, 0),
        ChangeKind::Restart => deployment("1.0.0", strategy, 1),
        ChangeKind::RestartOfRunning => {
            Command::Infrastructure(Box::new(InfrastructureCommand::Restart {
                tenant: name(TENANT),
                deployment: name("till"),
                scope: Default::default(),
                now: false,
            }))
        }
        ChangeKind::Reboot => operation(HostAction::Reboot),
        ChangeKind::Update => operation(HostAction::Update),
        ChangeKind::Upgrade => operation(HostAction::Upgrade(AGENT_IMAGE)),
    }
}

impl ModelSimulation {
    /// Lets the stores run, makes the change, and watches how far it gets.
    pub(crate) fn run_breaking_change(&mut self, kind: ChangeKind) {
        let first_wave = self.rng.range(1, 2) as u32;
        let mut strategy = Strategy::new(self.rng.range(1, 2) as u32);
        strategy.waves.push(Wave::new(WaveClusters::Count(first_wave), 0));
        strategy.on_failure.0 =
            if self.rng.permille(500) { OnFailure::Pause } else { OnFailure::Rollback };
        for command in
            self.stores().into_iter().chain(packages()).chain([deployment("1.0.0", &strategy, 0)])
        {
            self.found_one(model::Caller::System, command);
        }
        if kind == ChangeKind::Upgrade {
            let (tenant, architectures) = (name(TENANT), Default::default());
            let programs = model::HostPrograms { tenant, image: AGENT_IMAGE, architectures };
            let set = InfrastructureCommand::SetPrograms(Some(programs));
            self.found_one(model::Caller::System, Command::Infrastructure(Box::new(set)));
        }
        self.run_steps(SETTLE_STEPS);
        let has_waves = !matches!(
            kind,
            ChangeKind::Provider | ChangeKind::Reboot | ChangeKind::Update | ChangeKind::Upgrade
        );
        self.oracles.reach =
            Some(AffectedClusters::new(if has_waves { first_wave as usize } else { 1 }));
        self.ask(change(kind, &strategy), true);
        let mut changed = std::collections::BTreeSet::new();
        for _ in 0..HARM_STEPS {
            self.run_steps(1);
            // Work on a machine breaks its jobs, also without a reboot.
            for host in self.users.begun_runs.keys().filter(|host| changed.insert(**host)) {
                let machine = &mut self.hosts[*host].machine;
                machine.guards.clone().keys().for_each(|key| machine.kill_guard(self.now, key));
            }
        }
        let found = self.oracles.reach.as_ref().map_or(Ok(()), AffectedClusters::has_begun);
        self.judge("first_wave", found);
    }

    fn stores(&self) -> Vec<Command> {
        let cluster = |cluster: &str, members| Command::ApplyCluster {
            tenant: name(TENANT),
            draft: draft(cluster),
            spec: ClusterSpec::of(members),
        };
        let site = Site { region: Some(name("north")), ..Site::default() };
        let mut all =
            vec![region(Labels::new()), apply_object("site", ObjectSpec::Site(site)), secret(1)];
        all.extend(["north", "south"].map(|usual| cluster(usual, Default::default())));
        for (store, hosts) in self.hosts.chunks(2).take(STORES).enumerate() {
            all.push(cluster(
                &format!("store-{store}"),
                hosts.iter().map(|host| host.at.1.clone()).collect(),
            ));
        }
        all
    }
}
