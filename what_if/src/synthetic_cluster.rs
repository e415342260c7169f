//! A synthetic cluster, for users without a cluster: control nodes, one tenant, hosts in sites and
//! clusters, and one deployment per disconnect policy.

use super::{Timings, engine::Engine};
use crate::names::{draft, name};
use model::{
    AgentCapabilities, Application, Caller, ClusterSpec, Command, DeploymentSpec, DeploymentState,
    Digest, DriverKind, FEATURE_LEVEL_MAX, Facts, HostProfile, NodeId, OnDisconnect, Outcome,
    Rejection, Resources, Stamp, State, Targets, Timestamp,
};
use std::collections::{BTreeMap, BTreeSet};

/// The size of the cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SyntheticCluster {
    /// Control nodes.
    pub nodes: u64,
    /// Hosts.
    pub hosts: u32,
    /// Number of clusters, and of sites. Host n is in `cluster-(n mod clusters)`.
    pub clusters: u32,
}

/// Size of the images.
const IMAGE_BYTES: u64 = 20 << 20;
/// The wall clock at the beginning, in Unix ms.
const EPOCH_MS: u64 = 1_800_000_000_000;
/// Timeout until everything runs, and interval between two checks, in ms.
const SETTLED_MS: u64 = 600_000;
const LOOK_MS: u64 = 1_000;

impl SyntheticCluster {
    /// Name of the tenant.
    pub const TENANT: &'static str = "acme";

    /// Returns the state right after the deployments `keep-running`, `stop` and `replace` were
    /// created, with all hosts in contact. Each deployment has a package of its name in version
    /// 1.0; version 1.1 exists too.
    ///
    /// # Errors
    /// The rejection by the model, for example of too many hosts in a cluster.
    pub fn state(self) -> Result<State, Rejection> {
        let mut state = State::default();
        let mut put = |command: Command| {
            let (time, feature_level) = (Timestamp(EPOCH_MS), state.globals.feature_level);
            let stamp = Stamp { time, feature_level, caller: Caller::System, request_id: None };
            let Outcome { result, .. } = state.apply(&stamp, &command).outcome;
            result.map(drop)
        };
        for id in 1..=self.nodes.max(1) {
            let (peer_addr, client_addr) = (format!("node-{id}:7401"), format!("node-{id}:7400"));
            put(Command::ApplyNode {
                id: NodeId(id),
                peer_addr,
                client_addr,
                feature_level_max: FEATURE_LEVEL_MAX,
            })?;
        }
        let tenant = name(Self::TENANT);
        let display_name = "Rehearsal".to_owned();
        put(Command::ApplyTenant { draft: draft(Self::TENANT), display_name })?;
        let clusters = self.clusters.clamp(1, self.hosts.max(1));
        for number in 0..self.hosts {
            let host = format!("host-{number}");
            let site = Some(name(&format!("site-{}", number % clusters)));
            let draft = draft(&host);
            put(Command::ApplyHost { tenant: tenant.clone(), draft, site, zone: None })?;
            put(Command::ConnectHost {
                tenant: tenant.clone(),
                host: name(&host),
                node: NodeId(1 + u64::from(number) % self.nodes.max(1)),
                agent_key: key(number),
                profile: Box::new(profile()),
            })?;
        }
        for number in 0..clusters {
            let of = |host: &u32| host % clusters == number;
            let members = (0..self.hosts).filter(of).map(|host| name(&format!("host-{host}")));
            let spec = ClusterSpec::of(members.collect());
            let draft = draft(&format!("cluster-{number}"));
            put(Command::ApplyCluster { tenant: tenant.clone(), draft, spec })?;
        }
        // Half of the hosts get a copy.
        let partitions = (self.hosts / clusters / 2).max(1);
        for policy in [OnDisconnect::KeepRunning, OnDisconnect::Stop, OnDisconnect::Replace] {
            for command in deployed(policy, partitions, clusters) {
                put(command)?;
            }
        }
        // Hosts can join without tokens only at the lowest feature level, so it is raised last.
        put(Command::RaiseFeatureLevel { level: FEATURE_LEVEL_MAX })?;
        Ok(state)
    }

    /// Returns the state once everything runs. It does not depend on the run's seed. So a fault at
    /// the very beginning finds running jobs.
    ///
    /// # Errors
    /// As [`SyntheticCluster::state`].
    pub fn running(self) -> Result<State, Rejection> {
        let (nothing, seeded) = ((Vec::new(), None), (0, SETTLED_MS));
        let mut engine = Engine::new(self.state()?, nothing, seeded, Timings::default(), false);
        while engine.now < SETTLED_MS && !runs(&engine.state) {
            engine.run_until(engine.now + LOOK_MS);
        }
        Ok(engine.state)
    }
}

/// Whether every deployment runs, without a change in progress.
fn runs(state: &State) -> bool {
    let mut rows = state.deployments.iter();
    rows.all(|(_, row)| row.state == DeploymentState::Running && !row.in_progress)
}

/// Returns the commands that create two versions of a package and deploy version 1.0 to all
/// clusters.
fn deployed(policy: OnDisconnect, partitions: u32, clusters: u32) -> Vec<Command> {
    let tenant = name(SyntheticCluster::TENANT);
    let word = policy.as_str().replace('_', "-");
    let mut commands = Vec::new();
    for (number, version) in ["1.0", "1.1"].into_iter().enumerate() {
        let mut digest = [0x22; 32];
        digest[..2].copy_from_slice(&[policy as u8, number as u8]);
        let digest = Digest(digest);
        let application = Application {
            name: name("app"),
            version: version.to_owned(),
            driver: DriverKind::Wasm,
            num_partitions: partitions,
            artifacts: BTreeMap::from([(name("main"), digest)]),
            limits: Resources { cpu_millis: 100, memory_bytes: 64 << 20 },
            on_disconnect: policy,
            stop_grace_ms: 5_000,
            env: BTreeMap::new(),
            zones: Vec::new(),
            serving: Default::default(),
            process: Default::default(),
        };
        commands.push(Command::RegisterImage {
            tenant: tenant.clone(),
            digest,
            size_bytes: IMAGE_BYTES,
            application: Box::new(application.clone()),
            parts: Default::default(),
        });
        commands.push(Command::ApplyPackage {
            catalog: Default::default(),
            tenant: tenant.clone(),
            draft: draft(&word),
            version: version.to_owned(),
            applications: vec![application],
        });
    }
    let targets = (0..clusters).map(|number| name(&format!("cluster-{number}"))).collect();
    let spec = DeploymentSpec::new(name(&word), "1.0".to_owned(), Targets::Clusters(targets));
    let draft = draft(&word);
    commands.push(Command::ApplyDeployment { tenant, draft, spec: Box::new(spec) });
    commands
}

fn key(number: u32) -> Digest {
    let mut key = [0x11; 32];
    key[..4].copy_from_slice(&number.to_le_bytes());
    Digest(key)
}

fn profile() -> HostProfile {
    HostProfile {
        facts: Facts::default(),
        capacity: Resources { cpu_millis: 4_000, memory_bytes: 8 << 30 },
        drivers: BTreeSet::from([DriverKind::Exec, DriverKind::Wasm]),
        fenced: true,
        agent: AgentCapabilities { feature_level: FEATURE_LEVEL_MAX, ..Default::default() }.into(),
    }
}
