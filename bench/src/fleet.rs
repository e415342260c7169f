//! A fleet of any size, created like a real one by commands of users, agents and planners.
//!
//! Each command is encoded and decoded before it is applied, as on its way through the log, so that rows
//! share no memory with the proposer. Time is simulated.

use model::{
    Application, Caller, ClusterSpec, Command, DeploymentSpec, Digest, Draft, DriverKind, Facts,
    HostProfile, Job, JobKey, Labels, Name, NodeId, OnDisconnect, Outcome, Phase, Placement,
    Report, Resources, Stamp, State, Targets, Timestamp, TokenKind, Value,
    limits::{ANTI_FLAP_MS, ITEMS_MAX, TOKEN_USES_MAX},
};
use std::collections::BTreeMap;
use storage::codec;

/// The join token of all hosts.
const TOKEN: &str = "hosts";

/// The size of a fleet.
#[derive(Clone, Copy, Debug)]
pub struct FleetSize {
    /// Clusters, at most 50.
    pub clusters: usize,
    /// Hosts of each cluster.
    pub hosts: usize,
    /// Deployments, each of one application on every cluster.
    pub deployments: usize,
    /// Jobs of each deployment on each cluster.
    pub partitions: u32,
}

impl FleetSize {
    /// Jobs in all.
    pub fn jobs(&self) -> usize {
        self.clusters * self.deployments * self.partitions as usize
    }
}

/// Applies one command and returns the state after it.
pub type ApplyFn = Box<dyn FnMut(Timestamp, Command) -> (State, Outcome)>;

/// A fleet of one tenant.
pub struct Fleet {
    /// The state after all commands.
    pub state: State,
    /// The tenant.
    pub tenant: Name,
    shape: FleetSize,
    time: u64,
    taker: Option<ApplyFn>,
}

impl Fleet {
    /// Connected hosts in clusters, without deployments.
    pub fn new(shape: FleetSize) -> Self {
        Self::begin(shape, None)
    }

    /// The same, with another function that applies the commands, such as a ledger.
    pub fn through(shape: FleetSize, taker: ApplyFn) -> Self {
        Self::begin(shape, Some(taker))
    }

    fn begin(shape: FleetSize, taker: Option<ApplyFn>) -> Self {
        let tenant = must_name("acme");
        let mut fleet = Self { state: State::default(), tenant, shape, time: 1_000_000, taker };
        fleet.state.globals.feature_level = model::FEATURE_LEVEL_MAX;
        let draft = draft(fleet.tenant.clone());
        fleet.apply(&Command::ApplyTenant { draft, display_name: "Acme".to_owned() });
        fleet.apply(&Command::CreateToken {
            id: must_name(TOKEN),
            kind: TokenKind::Agent { tenant: fleet.tenant.clone(), rules: Default::default() },
            secret_hash: "0".repeat(64),
            expires_at: Timestamp(fleet.time + 3_600_000),
            uses: TOKEN_USES_MAX,
        });
        for cluster in 0..shape.clusters {
            let hosts = (0..shape.hosts).map(|host| host_name(cluster * shape.hosts + host));
            for host in hosts.clone() {
                fleet.add_host(host);
            }
            fleet.apply(&Command::ApplyCluster {
                tenant: fleet.tenant.clone(),
                draft: Draft { labels: chain(), ..self::draft(cluster_name(cluster)) },
                spec: ClusterSpec::of(hosts.collect()),
            });
        }
        fleet
    }

    /// A fleet whose jobs all run and are settled, with nothing left to do.
    pub fn at_rest(shape: FleetSize) -> Self {
        let mut fleet = Self::new(shape);
        for number in 0..shape.deployments {
            fleet.deploy_and_rest(number);
        }
        fleet
    }

    /// Deploys deployment `number` and runs its jobs until they are settled.
    pub fn deploy_and_rest(&mut self, number: usize) {
        self.deploy(number, self.shape.partitions);
        self.place_all();
        self.obey_all();
        self.settle_all();
    }

    /// Deploys one application on every cluster, with `partitions` jobs on each. The jobs have no hosts yet.
    pub fn deploy(&mut self, number: usize, partitions: u32) {
        let application = application(number, partitions);
        let digest = application.artifacts[&must_name("main")];
        let (tenant, name) = (self.tenant.clone(), deployment_name(number));
        self.apply(&Command::RegisterImage {
            tenant: tenant.clone(),
            digest,
            size_bytes: 4 << 20,
            application: Box::new(application.clone()),
            parts: Default::default(),
        });
        self.apply(&Command::ApplyPackage {
            catalog: Default::default(),
            tenant: tenant.clone(),
            draft: draft(name.clone()),
            version: application.version.clone(),
            applications: vec![application],
        });
        self.apply(&self.deployment(number, "info"));
        for keys in model::expected_jobs(&self.state, &tenant, &name).chunks(ITEMS_MAX) {
            self.apply(&Command::SyncJobs { keys: keys.to_vec() });
        }
    }

    /// The command that applies deployment `number`, with one environment variable.
    pub fn deployment(&self, number: usize, log_level: &str) -> Command {
        let name = deployment_name(number);
        let level = Value::Literal(log_level.to_owned());
        let env = BTreeMap::from([("LOG_LEVEL".to_owned(), level)]);
        let changes = model::Override { env, ..model::Override::default() };
        Command::ApplyDeployment {
            tenant: self.tenant.clone(),
            draft: draft(name.clone()),
            spec: Box::new(DeploymentSpec {
                overrides: BTreeMap::from([(must_name("web"), changes)]),
                ..DeploymentSpec::new(name, "1.0.0".to_owned(), Targets::Selector(chain()))
            }),
        }
    }

    /// Assigns a host to every job that has none.
    pub fn place_all(&mut self) {
        for cluster in self.clusters() {
            for command in planner::place(&self.state, &self.tenant, &cluster).commands {
                self.apply(&command);
            }
        }
    }

    /// Agents report that they run their orders.
    pub fn obey_all(&mut self) {
        for host in (0..self.shape.clusters * self.shape.hosts).map(host_name) {
            let items: Vec<Report> = self
                .state
                .jobs_on(&self.tenant, &host)
                .filter(|(_, job)| job.placements.iter().any(|copy| copy.current.is_none()))
                .filter_map(|(key, job)| report(key, job, Phase::Running))
                .collect();
            for items in items.chunks(ITEMS_MAX) {
                let (tenant, items) = (self.tenant.clone(), items.to_vec());
                let (first, host) = (self.state.next_report(&tenant, &host), host.clone());
                self.apply(&Command::ReportJobs { tenant, host, first, items });
            }
        }
    }

    /// Lets the anti-flap time pass, so that running jobs are settled.
    pub fn settle_all(&mut self) {
        self.time += ANTI_FLAP_MS + 1;
        while let Some(command) =
            planner::advance_time(&self.state, &self.tenant, Timestamp(self.time))
        {
            self.apply(&command);
        }
    }

    /// Applies one command. Panics if it or one of its items is rejected.
    pub fn apply(&mut self, command: &Command) {
        let bytes = codec::encode(command);
        let Ok(command) = bytes.and_then(|bytes| codec::decode::<Command>(&bytes)) else {
            panic!("{command:?} does not survive the codec");
        };
        let outcome = match &mut self.taker {
            None => self.state.apply(&self.stamp(), &command).outcome,
            Some(take) => {
                let (state, outcome) = take(Timestamp(self.time), command.clone());
                self.state = state;
                outcome
            }
        };
        let refused = match &outcome.result {
            Ok(model::Reply::Items(items)) => items.iter().find_map(|item| item.as_ref().err()),
            Ok(_) => None,
            Err(rejection) => Some(rejection),
        };
        assert!(refused.is_none(), "{refused:?} of {command:?}");
    }

    /// The stamp of a command that is proposed now.
    pub fn stamp(&self) -> Stamp {
        let time = Timestamp(self.time);
        Stamp {
            time,
            feature_level: model::FEATURE_LEVEL_MAX,
            caller: Caller::System,
            request_id: None,
        }
    }

    /// The clusters.
    pub fn clusters(&self) -> Vec<Name> {
        (0..self.shape.clusters).map(cluster_name).collect()
    }

    /// Up to `max` jobs of the whole fleet, each with a report of its host in `phase`.
    pub fn reports(&self, max: usize, phase: Phase) -> Vec<Command> {
        let step = (self.state.jobs.len() / max).max(1);
        let jobs = self.state.jobs.iter().step_by(step).take(max);
        jobs.filter_map(|(key, job)| {
            let host = job.placements.first()?.host.clone();
            let items = vec![report(key, job, phase)?];
            let first = self.state.next_report(&self.tenant, &host);
            Some(Command::ReportJobs { tenant: self.tenant.clone(), host, first, items })
        })
        .collect()
    }

    fn add_host(&mut self, host: Name) {
        let zone = must_name(&format!("zone-{}", host.as_str().as_bytes()[9] % 4));
        self.apply(&Command::ApplyHost {
            tenant: self.tenant.clone(),
            draft: draft(host.clone()),
            site: None,
            zone: Some(zone),
        });
        let profile = HostProfile {
            facts: Facts { arch: "x86_64".to_owned(), os: "linux".to_owned(), ..Facts::default() },
            capacity: Resources { cpu_millis: 64_000, memory_bytes: 64 << 30 },
            drivers: [DriverKind::Exec].into(),
            fenced: true,
            agent: model::AgentCapabilities {
                feature_level: model::FEATURE_LEVEL_MAX,
                ..Default::default()
            }
            .into(),
        };
        let (tenant, profile) = (self.tenant.clone(), Box::new(profile));
        let (node, agent_key) = (NodeId(1), Digest([1; 32]));
        self.apply(&Command::UseToken {
            id: must_name(TOKEN),
            secret_hash: "0".repeat(64),
            host: Some(host.clone()),
            key: agent_key,
            machine: Default::default(),
        });
        self.apply(&Command::ConnectHost { tenant, host, node, agent_key, profile });
    }
}

/// The report of a job's newest copy by its host; `None` without a copy.
pub fn report(key: &JobKey, job: &Job, phase: Phase) -> Option<Report> {
    let Placement { assignment, scheduled, .. } = job.placements.last()?;
    Some(Report {
        key: key.clone(),
        assignment: *assignment,
        order: scheduled.revision,
        phase,
        spec_revision: scheduled.workload.spec_revision,
        image: scheduled.workload.image,
        restarts: 0,
        data_left_behind: false,
        still_ready: false.into(),
        ready_on_other_ports: false.into(),
        download: None.into(),
        completed: false.into(),
        error: None,
    })
}

fn application(number: usize, partitions: u32) -> Application {
    let mut digest = [7; 32];
    digest[..8].copy_from_slice(&(number as u64).to_le_bytes());
    Application {
        name: must_name("web"),
        version: "1.0.0".to_owned(),
        driver: DriverKind::Exec,
        num_partitions: partitions,
        artifacts: BTreeMap::from([(must_name("main"), Digest(digest))]),
        limits: Resources { cpu_millis: 100, memory_bytes: 64 << 20 },
        on_disconnect: OnDisconnect::KeepRunning,
        stop_grace_ms: 10_000,
        env: BTreeMap::from([("PORT".to_owned(), Value::Literal("8080".to_owned()))]),
        zones: Vec::new(),
        serving: Default::default(),
        process: Default::default(),
    }
}

fn draft(name: Name) -> Draft {
    let (labels, annotations) = Default::default();
    Draft { name, labels, annotations, if_revision: None }
}

/// The label of all clusters: a deployment can name at most 50 clusters.
fn chain() -> Labels {
    Labels::from([("chain".to_owned(), "acme".to_owned())])
}

fn cluster_name(number: usize) -> Name {
    must_name(&format!("store-{number:03}"))
}

fn deployment_name(number: usize) -> Name {
    must_name(&format!("checkout-{number:03}"))
}

/// The name of host `number`.
pub fn host_name(number: usize) -> Name {
    must_name(&format!("edge-{number:05}"))
}

/// A name. Panics if the text is no valid name.
pub fn must_name(text: &str) -> Name {
    match Name::new(text) {
        Ok(name) => name,
        Err(error) => panic!("{text}: {error}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_fleet_at_rest_runs_all_its_jobs_and_leaves_nothing_to_plan() {
        let shape = FleetSize { clusters: 2, hosts: 3, deployments: 2, partitions: 5 };
        let fleet = Fleet::at_rest(shape);
        assert_eq!(fleet.state.jobs.len(), shape.jobs());
        let settled = |job: &Job| {
            let current = job.placements.iter().filter_map(|copy| copy.current.as_ref());
            current.filter(|current| current.phase == Phase::Running && current.stable).count()
        };
        assert!(fleet.state.jobs.iter().all(|(_, job)| settled(job) == 1));
        let now = Timestamp(fleet.time);
        assert!(planner::plan_tenant(&fleet.state, &fleet.tenant, now).is_empty());
        for cluster in fleet.clusters() {
            assert!(planner::plan_cluster(&fleet.state, &fleet.tenant, &cluster).is_empty());
        }
        assert_eq!(model::invariants::check(&fleet.state), Vec::new());
    }
}
