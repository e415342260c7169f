//! Settings of the full-stack simulation, and the product's settings in it.

use crate::{FaultKinds, NumberList, rng::Rng, scenario::Scenario};
use model::PlantedBug;
use std::{fmt, path::PathBuf, str::FromStr, sync::Arc};
use storage::{disk::simulated::SimulatedDiskConfig, log::LogConfig};

/// Settings of a run. Equal settings give equal runs.
#[derive(Clone, Debug)]
pub struct FullSettings {
    /// The seed.
    pub seed: u64,
    /// Duration of the faults, in simulated seconds.
    pub seconds: u64,
    /// Number of control nodes.
    pub nodes: usize,
    /// Number of edge hosts with agents.
    pub hosts: usize,
    /// The connection between nodes and agents.
    pub wire: TransportKind,
    /// Kinds of faults.
    pub faults: FaultKinds,
    /// Numbers of the faults that take effect; all if `None`.
    pub only_faults: Option<NumberList>,
    /// A scenario to run instead of random faults.
    pub scenario: Option<Arc<Scenario>>,
    /// A bug to plant in the simulated environment.
    pub plant: Option<EnvironmentBug>,
    /// A bug to plant in the product.
    pub bug: Option<PlantedBug>,
    /// File for the trace.
    pub trace: Option<PathBuf>,
}

impl FullSettings {
    /// Default sizes: 3 control nodes, 50 edge hosts, 30 seconds of all faults.
    pub fn of_seed(seed: u64) -> Self {
        Self {
            seed,
            seconds: 30,
            nodes: 3,
            hosts: 50,
            wire: TransportKind::Messages,
            faults: FaultKinds::ALL,
            only_faults: None,
            scenario: None,
            plant: None,
            bug: None,
            trace: None,
        }
    }
}

impl FullSettings {
    /// The settings for a scenario, with or without a planted bug.
    pub fn of_scenario(scenario: &Arc<Scenario>, plant: Option<EnvironmentBug>) -> Self {
        let (hosts, nodes) = (scenario.hosts, scenario.nodes);
        let usual = Self::of_seed(scenario.seed);
        Self {
            hosts,
            nodes,
            faults: FaultKinds::NONE,
            plant,
            scenario: Some(scenario.clone()),
            ..usual
        }
    }

    /// The feature level that nodes know at first. Some seeds begin with the oldest supported release and
    /// upgrade node by node.
    pub(super) fn knows_at_first(&self) -> u32 {
        let older = self.faults.members
            && !self.faults.has_volumes()
            && Rng::of(self.seed, u64::MAX).permille(300);
        if older { model::FEATURE_LEVEL_MIN } else { model::FEATURE_LEVEL_MAX }
    }
}

/// The connection between nodes and agents.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TransportKind {
    /// gRPC messages without HTTP/2: faster.
    Messages,
    /// Byte streams below real gRPC.
    Bytes,
}

impl TransportKind {
    /// The wire's name on the command line.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Messages => "messages",
            Self::Bytes => "bytes",
        }
    }
}

impl FromStr for TransportKind {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let found = [Self::Messages, Self::Bytes].into_iter().find(|wire| wire.as_str() == text);
        found.ok_or_else(|| format!("a wire is messages or bytes, not {text:?}"))
    }
}

/// A bug in the simulated environment, planted to show that the oracles catch it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum EnvironmentBug {
    /// Users read a node's state without a linearizable read, and take it for the newest.
    StaleReads,
    /// After a power cut of all nodes their disks return to an older state.
    OldDisks,
    /// Half of the syncs on control nodes' disks have no effect.
    LyingDisks,
    /// Guards ignore the lease: their jobs go on after its end.
    DeafGuards,
}

impl EnvironmentBug {
    /// All bugs.
    pub const ALL: [Self; 4] =
        [Self::StaleReads, Self::OldDisks, Self::LyingDisks, Self::DeafGuards];

    /// The bug's name on the command line.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::StaleReads => "stale-reads",
            Self::OldDisks => "old-disks",
            Self::LyingDisks => "lying-disks",
            Self::DeafGuards => "deaf-guards",
        }
    }
}

impl fmt::Display for EnvironmentBug {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

impl FromStr for EnvironmentBug {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let found = Self::ALL.into_iter().find(|plant| plant.as_str() == text);
        found.ok_or_else(|| format!("the full simulation has no bug {text:?} to plant"))
    }
}

/// Duration of a lease, in ms. It is shorter than the default, so that more leases end, and still longer than
/// the longest grace of a job, also between two renewals.
const TTL_MS: u64 = 12_000;
/// The lease of a larger fleet, in ms, with the faults `leases`.
pub(super) const LONGER_TTL_MS: u64 = 40_000;

/// A disk without errors: syncs take 0.1 to 2 ms, and one in a thousand stalls.
pub(super) fn disk(seed: u64) -> SimulatedDiskConfig {
    SimulatedDiskConfig {
        seed,
        sync_us: (100, 2_000),
        stalls_per_million: 1_000,
        stall_ms: (10, 150),
        ..SimulatedDiskConfig::default()
    }
}

/// The settings of a control node. Files are small and snapshots frequent, so that new segments, snapshots
/// and purges happen often.
///
/// Scenarios use the leases of the model simulation, so that they can name the same times for both.
pub(super) fn node(settings: &FullSettings) -> node::Config {
    // Pruned rows cannot be compared with users' answers, so only some seeds prune.
    let is_short = settings.seed % 4 == 3 && settings.scenario.is_none();
    let journal_rows_max = if is_short { 300 } else { 250_000 };
    let lease = match &settings.scenario {
        Some(scenario) if scenario.quiet_hosts => node::LeaseConfig::default(),
        Some(_) => node::LeaseConfig { ttl_ms: 20_000, renew_every_ms: 5_000, grace_ms: 5_000 },
        None if settings.faults.leases => node::LeaseConfig::default(),
        None => node::LeaseConfig { ttl_ms: TTL_MS, renew_every_ms: 3_000, grace_ms: 3_000 },
    };
    let raft = consensus::LedgerConfig {
        // A third of the default rate: heartbeats were half of all events.
        heartbeat_ms: 150,
        election_min_ms: 240,
        election_max_ms: 600,
        snapshot_every_entries: 300,
        log_keep_entries: 100,
        hash_check_entries: 16,
        node_lost_ms: 3_000,
        journal_rows_max,
        ..consensus::LedgerConfig::default()
    };
    let log = LogConfig { segment_bytes: 64 << 10, ..LogConfig::new() };
    let watch = node::WatchConfig {
        bookmark_ms: 500,
        queue_bytes_max: 4 << 10,
        ..node::WatchConfig::default()
    };
    let mut actors = actors::ActorsConfig { sweep_ms: 30_000, ..actors::ActorsConfig::new() };
    // Changes proceed in steps, as in a large fleet.
    if settings.seed % 8 == 5 && settings.scenario.is_none() {
        actors.step_rows = 1;
    }
    let alerts = super::alerts::CONFIG;
    node::Config { lease, raft, log, actors, watch, alerts, ..node::Config::default() }
}
