//! Users' requests.

use super::{cluster_of, package_of};
use crate::model_only::{event::SimEvent, ledger::Proposer, simulation::ModelSimulation};
use crate::names::{draft, name};
use model::{
    Caller, Command, DeploymentSpec, Draft, FEATURE_LEVEL_MAX, JobKey, Name, Override,
    ReportNumber, Resources, Revision, Slot, Strategy, Targets, Value,
};
use std::collections::{BTreeMap, BTreeSet};

/// Packages of the first tenant; each has versions 1 to 3.
pub(super) const PACKAGES: u64 = 4;
/// Deployments of the first tenant.
const DEPLOYMENTS: u64 = 4;

impl ModelSimulation {
    /// Creates the first resources: control nodes, tenants, hosts, clusters and packages.
    pub(crate) fn found(&mut self) {
        for number in 0..self.nodes.len() {
            let id = self.nodes[number].id;
            let command = Command::ApplyNode {
                id,
                peer_addr: format!("node-{id}:7001"),
                client_addr: format!("node-{id}:7000"),
                feature_level_max: FEATURE_LEVEL_MAX,
            };
            self.found_one(Caller::Node(id), command);
        }
        self.found_one(Caller::System, Command::RaiseFeatureLevel { level: FEATURE_LEVEL_MAX });
        for tenant in ["acme", "beta"] {
            let display_name = tenant.to_uppercase();
            let command = Command::ApplyTenant { draft: draft(tenant), display_name };
            self.found_one(crate::names::operator(), command);
        }
        for host in 0..self.hosts.len() {
            let command = self.registration(host);
            self.found_one(crate::names::operator(), command);
        }
        for cluster in ["north", "south", "east"] {
            let members = self.home_members(cluster);
            let command = cluster_of(cluster, members);
            self.found_one(crate::names::operator(), command);
        }
        for command in self.feature_foundations() {
            self.found_one(Caller::System, command);
        }
        for tenant in ["acme", "beta"] {
            for package in 0..PACKAGES {
                for version in 1..4 {
                    for command in package_of(tenant, package, version) {
                        let command = if package % 2 == 1 {
                            super::volumes::with_volume(command)
                        } else {
                            command
                        };
                        let command = self.with_features(command, (package, version));
                        self.found_one(Caller::System, command);
                    }
                }
            }
        }
    }

    /// Adds a command to the log before the first event.
    pub(super) fn found_one(&mut self, caller: Caller, command: Command) {
        use crate::model_only::ledger::SimEntry;
        let stamp = model::Stamp {
            time: model::Timestamp(crate::model_only::ledger::EPOCH_MS),
            feature_level: 1,
            caller,
            request_id: None,
        };
        let ticket = self.log.next_ticket;
        self.log.next_ticket += 1;
        self.log.committed.push(SimEntry { stamp, command: command.into(), ticket });
    }

    fn registration(&self, host: usize) -> Command {
        let edge = &self.hosts[host];
        Command::ApplyHost {
            tenant: edge.at.0.clone(),
            draft: draft(edge.at.1.as_str()),
            site: Some(name("site")),
            zone: Some(edge.zone.clone()),
        }
    }

    /// A host that a user deleted, if there is one; else any host.
    fn missing_host(&mut self) -> usize {
        let any = self.rng.index(self.hosts.len());
        let Some(state) = self.nodes.first().map(|node| &node.state) else { return any };
        let there = |host: usize| {
            let (tenant, name) = &self.hosts[host].at;
            state.host(tenant, name).is_some()
        };
        (0..self.hosts.len()).find(|host| !there(*host)).unwrap_or(any)
    }

    /// The hosts that belong to a cluster by default.
    pub(super) fn home_members(&self, cluster: &str) -> BTreeSet<Name> {
        let of = |number: usize| match self.hosts[number].at.0.as_str() {
            "beta" => "east",
            _ if number.is_multiple_of(2) => "north",
            _ => "south",
        };
        let all = 0..self.hosts.len();
        all.filter(|host| of(*host) == cluster).map(|host| self.hosts[host].at.1.clone()).collect()
    }

    /// Sends the next user request and schedules the one after it.
    pub(crate) fn user_acts(&mut self) {
        if self.healing {
            return;
        }
        let number = self.acts_drawn;
        self.acts_drawn += 1;
        self.drawn(1, number, |world| {
            let at = world.now + world.rng.range(200, 4_500);
            world.at(at, SimEvent::User);
            if world.settings.only_acts.as_ref().is_none_or(|only| only.has(number)) {
                world.user_act(number);
                world.release_act(number);
                world.volume_act(number);
                world.feature_act(number);
            }
        });
    }

    fn user_act(&mut self, number: u64) {
        let mut command = match self.rng.below(64) {
            0..=21 => self.deployment(),
            22 => self.pause(),
            23..=25 => self.retry(),
            26..=29 => self.deletion(),
            30..=33 => self.cordon(),
            34..=37 => self.declaration(),
            38 | 39 => self.host_deletion(),
            40..=45 => {
                let host = self.missing_host();
                self.registration(host)
            }
            46..=55 => self.members(),
            56 => self.cluster_deletion(),
            57 => self.distrust(),
            58 | 59 => self.small_tenant(),
            _ => {
                self.trace
                    .line(self.now, || format!("act {number}: a request that must be rejected"));
                return self.bad_request();
            }
        };
        self.add_features(&mut command);
        self.trace.line(self.now, || format!("act {number}: {command:?}"));
        self.ask(command, false);
    }

    fn tenant(&mut self) -> &'static str {
        if self.rng.permille(150) { "beta" } else { "acme" }
    }

    /// Pauses the update of a deployment, or lets it go on.
    fn pause(&mut self) -> Command {
        let deployment = name(&format!("shop-{}", self.rng.below(DEPLOYMENTS)));
        let paused = self.rng.permille(300);
        Command::PauseRollout { tenant: name("acme"), deployment, paused }
    }

    fn deployment(&mut self) -> Command {
        let tenant = self.tenant();
        let number = self.rng.below(DEPLOYMENTS);
        // In 95 % of the cases a deployment keeps its package.
        let package = if self.rng.permille(950) { number } else { self.rng.below(PACKAGES) };
        let version = self.rng.range(1, 3);
        let mut overrides = BTreeMap::new();
        if self.rng.permille(300) {
            let cpu_millis = 50 * self.rng.range(1, 9);
            let limits = Resources { cpu_millis, memory_bytes: 64 << 20 };
            let round = self.rng.below(3);
            let mut process = model::ProcessOverride::default();
            process.reservations.cpu_millis = (round > 0).then(|| cpu_millis / 2 * round);
            let round = round.to_string();
            overrides.insert(
                name("web"),
                Override {
                    env: BTreeMap::from([("ROUND".to_owned(), Value::Literal(round))]),
                    limits: self.rng.permille(500).then_some(limits),
                    process: Box::new(process).into(),
                    ..Override::default()
                },
            );
        }
        let targets = match (tenant, self.rng.below(6)) {
            ("beta", _) => Targets::Clusters(BTreeSet::from([name("east")])),
            (_, 0) => Targets::Clusters(BTreeSet::from([name("north")])),
            (_, 1) => Targets::Clusters(BTreeSet::from([name("south")])),
            (_, 2) if version == 3 => {
                let values = Some(["live", "production"].map(str::to_owned).into());
                let term =
                    model::LabelTerm { key: "environment".into(), values, is_negated: false };
                Targets::Expression(model::LabelExpression([term].into()))
            }
            (_, 2) => Targets::Selector(
                [("environment".to_owned(), "production".to_owned())].into_iter().collect(),
            ),
            _ => Targets::Clusters(BTreeSet::from([name("north"), name("south")])),
        };
        let max_unavailable = self.rng.range(1, 3) as u32;
        Command::ApplyDeployment {
            tenant: name(tenant),
            draft: draft(&format!("shop-{number}")),
            spec: Box::new(DeploymentSpec {
                overrides,
                strategy: Strategy::new(max_unavailable),
                ..DeploymentSpec::new(
                    name(&format!("package-{package}")),
                    format!("{version}.0.0"),
                    targets,
                )
            }),
        }
    }

    fn deletion(&mut self) -> Command {
        Command::DeleteDeployment {
            tenant: name(self.tenant()),
            deployment: name(&format!("shop-{}", self.rng.below(DEPLOYMENTS))),
            force: self.rng.permille(400),
        }
    }

    /// Retries the failed jobs of a deployment, or one job.
    fn retry(&mut self) -> Command {
        let tenant = name(self.tenant());
        let deployment = name(&format!("shop-{}", self.rng.below(DEPLOYMENTS)));
        let cluster = name(["north", "south", "east"][self.rng.index(3)]);
        match self.rng.below(3) {
            0 => Command::RetryDeployment { tenant, deployment, cluster: None },
            1 => Command::RetryDeployment { tenant, deployment, cluster: Some(cluster) },
            _ => {
                let slot = Slot::Partition(self.rng.below(2) as u32);
                let application = name("web");
                Command::RetryJob { key: JobKey { tenant, deployment, cluster, application, slot } }
            }
        }
    }

    fn some_host(&mut self) -> (Name, Name) {
        let host = self.rng.index(self.hosts.len());
        self.hosts[host].at.clone()
    }

    fn cordon(&mut self) -> Command {
        let (tenant, host) = self.some_host();
        Command::CordonHost {
            tenant,
            host,
            cordoned: self.rng.permille(350),
            drain: Default::default(),
            without_data: false.into(),
        }
    }

    fn declaration(&mut self) -> Command {
        let (tenant, host) = self.some_host();
        Command::DeclareHostLost { tenant, host, lost: self.rng.permille(700) }
    }

    fn host_deletion(&mut self) -> Command {
        let (tenant, host) = self.some_host();
        Command::DeleteHost { tenant, host, force: self.rng.permille(500) }
    }

    fn distrust(&mut self) -> Command {
        let (tenant, host) = self.some_host();
        Command::DistrustHost { tenant, host, reason: "a test".to_owned() }
    }

    /// The default members of a cluster, at times with one host added or removed.
    fn members(&mut self) -> Command {
        let cluster = ["north", "south", "east"][self.rng.index(3)];
        let mut members = self.home_members(cluster);
        let any = self.rng.index(self.hosts.len());
        match self.rng.below(4) {
            0 => {
                members.insert(self.hosts[any].at.1.clone());
            }
            1 => {
                members.remove(&self.hosts[any].at.1);
            }
            _ => {}
        }
        // In 90 % of the cases deleted hosts are left out.
        if self.rng.permille(900)
            && let Some(state) = self.nodes.first().map(|node| &node.state)
        {
            let tenant = name(if cluster == "east" { "beta" } else { "acme" });
            members.retain(|host| state.host(&tenant, host).is_some());
        }
        cluster_of(cluster, members)
    }

    fn cluster_deletion(&mut self) -> Command {
        let cluster = ["north", "south", "east"][self.rng.index(3)];
        Command::DeleteCluster {
            keep_releases: false.into(),
            tenant: name(if cluster == "east" { "beta" } else { "acme" }),
            cluster: name(cluster),
            force: self.rng.permille(500),
        }
    }

    /// Creates or deletes the tenant `gamma`.
    fn small_tenant(&mut self) -> Command {
        if self.rng.permille(500) {
            return Command::DeleteTenant { tenant: name("gamma") };
        }
        Command::ApplyTenant { draft: draft("gamma"), display_name: "Gamma".to_owned() }
    }

    /// Sends a request that must be rejected, or one that its caller may not send.
    fn bad_request(&mut self) {
        let (tenant, host) = self.some_host();
        let deployment = self.deployment();
        let command = match (self.rng.below(6), deployment) {
            (0, Command::ApplyDeployment { tenant, draft, mut spec }) => {
                spec.version = "9.9.9".to_owned();
                Command::ApplyDeployment { tenant, draft, spec }
            }
            (1, Command::ApplyDeployment { tenant, draft, mut spec }) => {
                let num_partitions = Some(7);
                spec.overrides
                    .insert(name("web"), Override { num_partitions, ..Override::default() });
                Command::ApplyDeployment { tenant, draft, spec }
            }
            (2, Command::ApplyDeployment { tenant, draft, spec }) => {
                let draft = Draft { if_revision: Some(Revision(1)), ..draft };
                Command::ApplyDeployment { tenant, draft, spec }
            }
            (3, _) => {
                // An agent reports for another host.
                let (tenant, first) = (tenant.clone(), ReportNumber::default());
                let items = Vec::new();
                let command = Command::ReportJobs { tenant: tenant.clone(), host, first, items };
                let caller = Caller::Agent { tenant, host: name("nobody") };
                let node = self.rng.index(self.nodes.len());
                self.propose(node, (caller, command), Proposer::Background);
                return;
            }
            (4, _) => Command::LoseHost { tenant, host, session: 0, lease_ms: Default::default() },
            _ => Command::SyncJobs { keys: Vec::new() },
        };
        self.ask(command, false);
    }
}
