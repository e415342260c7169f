//! A small fleet whose agents a test plays.

#![expect(clippy::unwrap_used, reason = "only tests call it")]

use super::FleetView;
use model::{
    Caller, ClusterSpec, Command, Component, DeploymentSpec, HostProfile, JobError, Name, NodeId,
    Outcome, Override, Phase, Report, Stamp, State, Targets, Timestamp, Value, Wave, WaveClusters,
};
use node_core::testing::{
    deployment, digest, draft, host, image, name, newest_state, package, profile, spec, tenant,
};

/// Twelve clusters `c01` and so on, of one host each. Every fourth has an old scanner, and the first six are in the north.
pub struct Fleet {
    pub state: State,
    pub tenant: Name,
    pub now: Timestamp,
    /// The phase that a job reports when it crashes.
    pub crashed: Phase,
    /// The reason that it reports then.
    pub reason: &'static str,
    /// The rows that its commands have changed.
    pub changed: Vec<model::Key>,
}

impl Fleet {
    pub(crate) fn new() -> Self {
        let mut fleet = Self {
            state: newest_state(),
            tenant: name("acme"),
            now: Timestamp(1_000_000),
            crashed: Phase::Failing,
            reason: "CRASHED",
            changed: Vec::new(),
        };
        fleet.user(tenant("acme"));
        fleet.must(Caller::Node(NodeId(1)), image("acme", digest(1)));
        fleet.user(package("acme", "shop", digest(1)));
        for number in 1..=12 {
            let (own, mut cluster) = (format!("h{number:02}"), draft(&format!("c{number:02}")));
            let labels = [
                ("kind", "shop"),
                ("region", if number <= 6 { "north" } else { "south" }),
                ("scanner", if number % 4 == 0 { "old" } else { "new" }),
            ];
            cluster.labels = labels.map(|(key, value)| (key.to_owned(), value.to_owned())).into();
            fleet.user(host("acme", &own));
            fleet.user(Command::ApplyCluster {
                tenant: name("acme"),
                draft: cluster,
                spec: ClusterSpec::of([name(&own)].into()),
            });
        }
        fleet
    }

    pub fn running() -> Self {
        let mut fleet = Self::connected();
        fleet.user(shop("one"));
        fleet.settle(|_| false);
        fleet
    }

    pub fn connected() -> Self {
        let mut fleet = Self::new();
        for number in 1..=12 {
            let profile = HostProfile { fenced: true, ..profile() };
            let (host, secret_hash) = (name(&format!("h{number:02}")), "0".repeat(64));
            fleet.user(Command::CreateToken {
                id: host.clone(),
                kind: model::TokenKind::Agent { rules: Default::default(), tenant: name("acme") },
                secret_hash: secret_hash.clone(),
                expires_at: fleet.now.plus_ms(60_000),
                uses: 1,
            });
            let join = Command::UseToken {
                id: host.clone(),
                secret_hash,
                host: Some(host.clone()),
                key: digest(number),
                machine: Default::default(),
            };
            fleet.must(Caller::System, join);
            let connect = Command::ConnectHost {
                tenant: name("acme"),
                host,
                node: NodeId(1),
                agent_key: digest(number),
                profile: Box::new(profile),
            };
            fleet.must(Caller::Node(NodeId(1)), connect);
        }
        fleet
    }

    pub fn apply(&mut self, caller: Caller, command: &Command) -> Outcome {
        let stamp = Stamp {
            time: self.now,
            feature_level: model::FEATURE_LEVEL_MAX,
            caller,
            request_id: None,
        };
        let applied = self.state.apply(&stamp, command);
        self.changed.extend(applied.changes.iter().map(|change| change.key.clone()));
        applied.outcome
    }

    pub fn must(&mut self, caller: Caller, command: Command) {
        self.apply(caller, &command)
            .result
            .unwrap_or_else(|rejection| panic!("{command:?}: {rejection:?}"));
    }

    pub fn user(&mut self, command: Command) {
        self.must(Caller::Operator(name("ann")), command);
    }

    /// Plans, lets every agent report, and waits for the anti-flap time. The newest spec fails on clusters that `crash`.
    pub fn settle(&mut self, crash: impl Fn(&model::Cluster) -> bool) {
        let (tenant, deployment) = (self.tenant.clone(), name("shop"));
        let keys = model::expected_jobs(&self.state, &tenant, &deployment).into_iter().collect();
        self.must(Caller::System, Command::SyncJobs { keys });
        for cluster in self.view().clusters().cloned().collect::<Vec<_>>() {
            planner::place(&self.state, &tenant, &cluster.meta.name)
                .commands
                .into_iter()
                .for_each(|command| self.must(Caller::System, command));
            let (key, job) = self.state.jobs_in(&tenant, &cluster.meta.name).next().unwrap();
            let (copy, error) = (
                &job.placements[0],
                JobError {
                    reason: self.reason.into(),
                    text: "exit code 1".into(),
                    retryable: self.crashed == Phase::Failing,
                    attempt: 1,
                },
            );
            let newest = self.state.deployment(&tenant, &deployment).unwrap().workload_revision;
            let fails = crash(&cluster) && copy.scheduled.workload.spec_revision == newest;
            let report = Report {
                key: key.clone(),
                assignment: copy.assignment,
                order: copy.scheduled.revision,
                phase: if fails { self.crashed } else { Phase::Running },
                spec_revision: copy.scheduled.workload.spec_revision,
                image: copy.scheduled.workload.image,
                restarts: 0,
                data_left_behind: false,
                still_ready: false.into(),
                ready_on_other_ports: false.into(),
                download: None.into(),
                completed: false.into(),
                error: fails.then_some(error),
            };
            let (host, first) = (copy.host.clone(), self.state.next_report(&tenant, &copy.host));
            self.must(
                Caller::Agent { tenant: tenant.clone(), host: host.clone() },
                Command::ReportJobs { tenant: tenant.clone(), host, first, items: vec![report] },
            );
        }
        self.now = self.now.plus_ms(11_000);
        self.must(Caller::System, Command::AdvanceTime { tenant: tenant.clone() });
        self.must(Caller::System, Command::AdvanceRollout { tenant, deployment });
    }

    /// Lets the operator of [`Self::user`] configure hosts.
    pub fn make_admin(&mut self) {
        let scope = model::Scope::Tenant(name("acme"));
        self.user(Command::bind_role(name("ann"), scope, model::Role::Admin));
    }

    /// Connects a host anew, as a managed one.
    pub fn consent(&mut self, number: u8, is_new: bool) {
        let mut profile = Box::new(HostProfile { fenced: true, ..profile() });
        profile.drivers.insert(model::DriverKind::Container);
        let age = if is_new { Component::MANAGED_NEW } else { Component::MANAGED_IN_USE };
        let (kind, detail) = (Component::MANAGED.to_owned(), String::new());
        profile.facts.components.push(Component { kind, name: age.to_owned(), detail });
        let (tenant, host) = (name("acme"), name(&format!("h{number:02}")));
        let (node, agent_key) = (NodeId(1), digest(number));
        self.must(
            Caller::Node(node),
            Command::ConnectHost { tenant, host, node, agent_key, profile },
        );
    }

    pub fn lose(&mut self, host: &str, after_ms: u64) {
        self.now = self.now.plus_ms(after_ms);
        let session = self.state.host(&self.tenant, &name(host)).unwrap().contact.session();
        self.must(
            Caller::Node(NodeId(1)),
            Command::LoseHost {
                tenant: name("acme"),
                host: name(host),
                session,
                lease_ms: Default::default(),
            },
        );
    }

    pub fn view(&self) -> FleetView<'_> {
        FleetView::new(&self.state, &self.tenant, self.now)
    }
}

/// The deployment with a mode, which is its reason too.
pub fn shop(mode: &str) -> Command {
    let changes = Override {
        env: [("MODE".to_owned(), Value::Literal(mode.to_owned()))].into(),
        ..Default::default()
    };
    let targets = Targets::Selector([("kind".to_owned(), "shop".to_owned())].into());
    let mut spec = DeploymentSpec {
        targets,
        overrides: [(name("web"), changes)].into(),
        ..spec("shop", "c01")
    };
    spec.strategy.waves.0 = [WaveClusters::Count(2), WaveClusters::Percent(75)]
        .map(|clusters| Wave::new(clusters, 0))
        .into();
    let mut command = deployment("acme", "shop", spec);
    let Command::ApplyDeployment { draft, .. } = &mut command else { unreachable!() };
    draft.annotations.insert(model::REASON_ANNOTATION.to_owned(), mode.to_owned());
    command
}
