//! Generates random states by applying commands of users, hosts and time.
#![allow(
    dead_code,
    unreachable_pub,
    missing_docs,
    clippy::allow_attributes,
    reason = "shared by test binaries"
)]

use std::collections::{BTreeMap, BTreeSet};

use model::{
    Application, ApplyResult, Caller, ClusterSpec, Command, Contact, DeploymentSpec, Digest, Draft,
    DriverKind, FEATURE_LEVEL_MAX, Facts, HostProfile, Name, NodeId, OnDisconnect, Phase, Report,
    Resources, Stamp, State, Strategy, Targets, Timestamp, TokenKind,
};
use proptest::prelude::{Just, Strategy as Generate, any, prop_oneof};

pub const HOSTS: u8 = 6;
pub const DEPLOYMENTS: u8 = 3;

pub fn name(text: &str) -> Name {
    Name::new(text).unwrap()
}

pub fn tenant() -> Name {
    name("acme")
}

/// An event outside of planning.
#[derive(Clone, Debug)]
pub enum TestEvent {
    /// A user deploys a version.
    Deploy {
        deployment: u8,
        version: u8,
    },
    /// A user changes the targets of a deployment.
    Targets {
        deployment: u8,
        north: bool,
        south: bool,
    },
    /// A user deletes a deployment.
    Delete {
        deployment: u8,
        force: bool,
    },
    Connect {
        host: u8,
    },
    /// A host connects with an outdated agent.
    Outdate {
        host: u8,
    },
    Lose {
        host: u8,
    },
    Cordon {
        host: u8,
        cordoned: bool,
    },
    DeclareLost {
        host: u8,
        lost: bool,
    },
    /// A host moves to the other cluster.
    Move {
        host: u8,
    },
    /// A host's agent carries out its orders and reports, or its programs fail.
    Obey {
        host: u8,
        failing: bool,
    },
    /// All agents carry out their orders, then ten seconds pass.
    AllObey,
    Tick {
        ms: u64,
    },
    /// The test runs the planners.
    Plan,
}

pub fn event() -> impl Generate<Value = TestEvent> {
    let host = 0..HOSTS;
    let deployment = 0..DEPLOYMENTS;
    prop_oneof![
        4 => (deployment.clone(), 1..4_u8)
            .prop_map(|(deployment, version)| TestEvent::Deploy { deployment, version }),
        1 => (deployment.clone(), any::<bool>(), any::<bool>())
            .prop_map(|(deployment, north, south)| TestEvent::Targets { deployment, north, south }),
        1 => (deployment, any::<bool>())
            .prop_map(|(deployment, force)| TestEvent::Delete { deployment, force }),
        3 => host.clone().prop_map(|host| TestEvent::Connect { host }),
        1 => host.clone().prop_map(|host| TestEvent::Outdate { host }),
        2 => host.clone().prop_map(|host| TestEvent::Lose { host }),
        1 => (host.clone(), any::<bool>())
            .prop_map(|(host, cordoned)| TestEvent::Cordon { host, cordoned }),
        1 => (host.clone(), any::<bool>())
            .prop_map(|(host, lost)| TestEvent::DeclareLost { host, lost }),
        1 => host.clone().prop_map(|host| TestEvent::Move { host }),
        3 => (host, any::<bool>()).prop_map(|(host, failing)| TestEvent::Obey { host, failing }),
        4 => Just(TestEvent::AllObey),
        2 => (1..70_000_u64).prop_map(|ms| TestEvent::Tick { ms }),
        8 => Just(TestEvent::Plan),
    ]
}

pub struct TestState {
    pub state: State,
    pub time: u64,
}

impl TestState {
    /// Two clusters with three different hosts each, and three packages with three versions each.
    pub fn new() -> Self {
        let mut test = Self { state: State::default(), time: 1_000_000 };
        test.state.globals.feature_level = FEATURE_LEVEL_MAX;
        test.must(Command::ApplyTenant { draft: draft("acme"), display_name: "Acme".to_owned() });
        for host in 0..HOSTS {
            let (cluster, zone) = if host < 3 { ("north", "z1") } else { ("south", "z2") };
            let zone = if host % 3 == 2 { "z3" } else { zone };
            let cpu = if host % 3 == 1 { 500 } else { 1_500 };
            test.add_host(&format!("edge-{host}"), cluster, zone, cpu);
        }
        for package in 0..DEPLOYMENTS {
            for version in 1..4 {
                test.add_package(package, version);
            }
        }
        test
    }

    pub fn now(&self) -> Timestamp {
        Timestamp(self.time)
    }

    pub fn apply(&mut self, command: Command) -> ApplyResult {
        self.time += 1;
        let feature_level = FEATURE_LEVEL_MAX;
        let stamp =
            Stamp { time: self.now(), feature_level, caller: Caller::System, request_id: None };
        self.state.apply(&stamp, &command)
    }

    pub fn must(&mut self, command: Command) {
        let applied = self.apply(command.clone());
        assert!(applied.outcome.result.is_ok(), "{:?} of {command:?}", applied.outcome.result);
    }

    /// Connects a host of a cluster, and creates the host if needed.
    pub fn add_host(&mut self, host: &str, cluster: &str, zone: &str, cpu_millis: u64) {
        self.must(Command::ApplyHost {
            tenant: tenant(),
            draft: draft(host),
            site: None,
            zone: Some(name(zone)),
        });
        let members = self.state.cluster(&tenant(), &name(cluster));
        let mut members = members.map(|row| row.spec.members.clone()).unwrap_or_default();
        members.insert(name(host));
        self.set_members(cluster, members);
        self.connect(&name(host), cpu_millis);
    }

    pub fn set_members(&mut self, cluster: &str, members: BTreeSet<Name>) {
        self.must(Command::ApplyCluster {
            tenant: tenant(),
            draft: draft(cluster),
            spec: ClusterSpec::of(members),
        });
    }

    pub fn connect(&mut self, host: &Name, cpu_millis: u64) {
        let exec_only = host.as_str().ends_with('1');
        let drivers = if exec_only {
            BTreeSet::from([DriverKind::Exec])
        } else {
            BTreeSet::from([DriverKind::Exec, DriverKind::Wasm])
        };
        let profile = HostProfile {
            facts: Facts::default(),
            capacity: Resources { cpu_millis, memory_bytes: 8 << 30 },
            drivers,
            fenced: !exec_only,
            agent: Default::default(),
        };
        self.connect_with(host, profile);
    }

    /// Connects a host with the newest agent, after its machine has joined.
    pub fn connect_with(&mut self, host: &Name, mut profile: HostProfile) {
        let (id, key, secret_hash) = (name("join"), Digest([1; 32]), "ab".repeat(32));
        if self.state.host(&tenant(), host).is_some_and(|row| row.agent_key.is_none()) {
            let kind = TokenKind::Agent { rules: Default::default(), tenant: tenant() };
            let expires_at = self.now().plus_ms(60_000);
            self.must(Command::CreateToken {
                id: id.clone(),
                kind,
                secret_hash: secret_hash.clone(),
                expires_at,
                uses: 2,
            });
            let (host, machine) = (Some(host.clone()), Default::default());
            self.must(Command::UseToken { id: id.clone(), secret_hash, host, key, machine });
            self.must(Command::RevokeToken { id });
        }
        profile.agent.feature_level = FEATURE_LEVEL_MAX;
        let (host, profile) = (host.clone(), Box::new(profile));
        self.must(Command::ConnectHost {
            tenant: tenant(),
            host,
            node: NodeId(1),
            agent_key: key,
            profile,
        });
    }

    pub fn lose(&mut self, host: &Name) {
        let Some(row) = self.state.host(&tenant(), host) else { return };
        if let Contact::Connected { session, .. } = row.contact {
            self.must(Command::LoseHost {
                tenant: tenant(),
                host: host.clone(),
                session,
                lease_ms: Default::default(),
            });
        }
    }

    /// Adds an application package. The version changes its program and its size, but not its
    /// policy.
    pub fn add_package(&mut self, package: u8, version: u8) {
        let policies = [OnDisconnect::KeepRunning, OnDisconnect::Stop, OnDisconnect::Replace];
        let policy = policies[usize::from(package) % 3];
        let image = Digest([16 * (package + 1) + version; 32]);
        let application = Application {
            name: name("web"),
            version: format!("{version}.0.0"),
            driver: if package == 1 { DriverKind::Wasm } else { DriverKind::Exec },
            num_partitions: 4,
            artifacts: BTreeMap::from([(name("main"), image)]),
            limits: Resources {
                cpu_millis: 100 * u64::from(version) + 50 * u64::from(package),
                memory_bytes: 64 << 20,
            },
            on_disconnect: policy,
            stop_grace_ms: 1_000,
            env: BTreeMap::new(),
            zones: if package == 2 { vec![name("z1"), name("z2")] } else { Vec::new() },
            serving: Default::default(),
            process: Default::default(),
        };
        self.must(Command::RegisterImage {
            tenant: tenant(),
            digest: image,
            size_bytes: 1_000,
            application: Box::new(application.clone()),
            parts: Default::default(),
        });
        self.must(Command::ApplyPackage {
            catalog: Default::default(),
            tenant: tenant(),
            draft: draft(&format!("package-{package}")),
            version: format!("{version}.0.0"),
            applications: vec![application],
        });
    }

    pub fn deploy(&mut self, deployment: u8, version: u8, targets: Targets) {
        let max_unavailable = 1 + u32::from(version % 2);
        // Rejected while the deployment is being deleted. That state is worth testing too.
        self.apply(Command::ApplyDeployment {
            tenant: tenant(),
            draft: draft(&format!("app-{deployment}")),
            spec: Box::new(DeploymentSpec {
                strategy: Strategy::new(max_unavailable),
                ..DeploymentSpec::new(
                    name(&format!("package-{deployment}")),
                    format!("{version}.0.0"),
                    targets,
                )
            }),
        });
    }

    pub fn apply_event(&mut self, event: &TestEvent) {
        let host_name = |host: u8| name(&format!("edge-{host}"));
        match *event {
            TestEvent::Deploy { deployment, version } => {
                let row = self.state.deployment(&tenant(), &name(&format!("app-{deployment}")));
                let targets = row.map_or_else(both, |row| row.spec.targets.clone());
                self.deploy(deployment, version, targets);
            }
            TestEvent::Targets { deployment, north, south } => {
                let row = self.state.deployment(&tenant(), &name(&format!("app-{deployment}")));
                let version = row.map_or(1, |row| row.spec.version.as_bytes()[0] - b'0');
                let targets = match (north, south) {
                    (true, false) => Targets::Clusters(BTreeSet::from([name("north")])),
                    (false, true) => Targets::Clusters(BTreeSet::from([name("south")])),
                    _ => both(),
                };
                self.deploy(deployment, version, targets);
            }
            TestEvent::Delete { deployment, force } => {
                let deployment = name(&format!("app-{deployment}"));
                self.apply(Command::DeleteDeployment { tenant: tenant(), deployment, force });
            }
            TestEvent::Connect { host } => {
                let cpu = if host % 3 == 1 { 500 } else { 1_500 };
                self.connect(&host_name(host), cpu);
            }
            TestEvent::Outdate { host } => {
                let (host, agent_key) = (host_name(host), Digest([1; 32]));
                let mut profile = Box::new(self.state.host(&tenant(), &host).unwrap().profile());
                profile.agent.feature_level = model::FEATURE_LEVEL_MIN - 1;
                self.must(Command::ConnectHost {
                    tenant: tenant(),
                    host,
                    node: NodeId(1),
                    agent_key,
                    profile,
                });
            }
            TestEvent::Lose { host } => self.lose(&host_name(host)),
            TestEvent::Cordon { host, cordoned } => {
                let host = host_name(host);
                self.must(Command::CordonHost {
                    tenant: tenant(),
                    host,
                    cordoned,
                    drain: false.into(),
                    without_data: false.into(),
                });
            }
            TestEvent::DeclareLost { host, lost } => {
                // Rejected while the host is in contact.
                let host = host_name(host);
                self.apply(Command::DeclareHostLost { tenant: tenant(), host, lost });
            }
            TestEvent::Move { host } => self.move_host(&host_name(host)),
            TestEvent::Obey { host, failing } => self.obey(&host_name(host), failing),
            TestEvent::AllObey => {
                for host in 0..HOSTS {
                    self.obey(&host_name(host), false);
                }
                self.apply_event(&TestEvent::Tick { ms: 10_001 });
            }
            TestEvent::Tick { ms } => {
                self.time += ms;
                self.must(Command::AdvanceTime { tenant: tenant() });
            }
            TestEvent::Plan => {}
        }
    }

    fn move_host(&mut self, host: &Name) {
        let Some(from) = self.state.cluster_of(&tenant(), host).cloned() else { return };
        let to = if from == name("north") { "south" } else { "north" };
        for (cluster, there) in [(from.as_str(), false), (to, true)] {
            let row = self.state.cluster(&tenant(), &name(cluster)).unwrap();
            let mut members = row.spec.members.clone();
            if there {
                members.insert(host.clone())
            } else {
                members.remove(host)
            };
            self.set_members(cluster, members);
        }
    }

    /// If the host is in contact, its agent carries out all orders and reports.
    pub fn obey(&mut self, host: &Name, failing: bool) {
        let Some(row) = self.state.host(&tenant(), host) else { return };
        if !model::in_contact(row) {
            return;
        }
        let report = |order: model::Order| Report {
            key: order.key,
            assignment: order.assignment,
            order: order.scheduled.revision,
            phase: match (order.scheduled.active, failing) {
                (false, _) => Phase::Stopped,
                (true, false) => Phase::Running,
                (true, true) => Phase::Failed,
            },
            spec_revision: order.scheduled.workload.spec_revision,
            image: order.scheduled.workload.image,
            restarts: 0,
            data_left_behind: false,
            still_ready: false.into(),
            ready_on_other_ports: false.into(),
            download: None.into(),
            completed: false.into(),
            error: None,
        };
        let items: Vec<Report> =
            self.state.orders(&tenant(), host).into_iter().map(report).collect();
        let first = self.state.next_report(&tenant(), host);
        self.must(Command::ReportJobs { tenant: tenant(), host: host.clone(), first, items });
    }
}

pub fn both() -> Targets {
    Targets::Clusters(BTreeSet::from([name("north"), name("south")]))
}

pub fn draft(text: &str) -> Draft {
    Draft {
        name: name(text),
        labels: BTreeMap::new(),
        annotations: BTreeMap::new(),
        if_revision: None,
    }
}
