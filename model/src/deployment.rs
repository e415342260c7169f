//! Deployments: a package version wanted on a set of clusters.

pub(crate) mod generation;
pub(crate) mod labels;
pub(crate) mod pin;
pub(crate) mod prefetch;
pub(crate) mod progress;
pub(crate) mod queue;
pub(crate) mod remaining;
pub(crate) mod requirements;
pub(crate) mod restart;
mod rollback;
pub(crate) mod rollout;
pub(crate) mod rollup;
mod same_version;
pub(crate) mod settings;
pub(crate) mod stopped;
mod strategy;
pub(crate) mod surge;
pub(crate) mod upcoming;
pub(crate) mod versions;
pub(crate) mod waves;
pub(crate) mod workload;

pub use strategy::Strategy;

use crate::evolve::workload_fields;
use crate::{
    Added, Cluster, Condition, Dependencies, GenerationNote, Labels, Meta, Name, ParameterValues,
    ProcessOverride, ProductHistory, Resources, Revision, Rollout, Status, StoppedOn, Timestamp,
    Value, Version,
};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// The target clusters of a deployment.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Targets {
    /// These clusters; 1 to 50.
    Clusters(BTreeSet<Name>),
    /// Every present and future cluster whose labels contain all these pairs; 1 to 10 pairs.
    Selector(Labels),
    /// No clusters of its own: it runs only where other deployments require it.
    #[serde(serialize_with = "crate::added_variant::<11, _>")]
    Required,
    /// Every present and future cluster whose labels meet 1 to 10 terms, of which some are more than a pair.
    Expression(
        #[serde(serialize_with = "crate::common::added::added_value::<15, _, _>")]
        crate::LabelExpression,
    ),
}

impl Targets {
    /// Whether clusters join them by their labels.
    pub fn is_by_labels(&self) -> bool {
        matches!(self, Self::Selector(_) | Self::Expression(_))
    }

    /// Whether they include a cluster. Selectors also match its `environment`.
    pub fn includes(&self, name: &Name, cluster: &Cluster) -> bool {
        match self {
            Self::Clusters(names) => names.contains(name),
            Self::Required => false,
            Self::Expression(terms) => terms.matches_by(|key| cluster.label(key)),
            Self::Selector(pairs) => {
                pairs.iter().all(|(key, value)| cluster.label(key) == Some(value))
            }
        }
    }
}

/// Changes to one application of the package for this deployment.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Override {
    /// Values added to, or replacing, the application's environment.
    pub env: BTreeMap<String, Value>,
    /// Number of partitions instead of the application's.
    pub num_partitions: Option<u32>,
    /// Limits instead of the application's.
    pub limits: Option<Resources>,
    /// Files, arguments, devices, and the values of a chart.
    pub process: Added<1102, Box<ProcessOverride>>,
    /// Those of the deployment's clusters on which the application runs; `None`: all.
    pub targets: Added<1103, Option<Targets>>,
}

/// Changes to applications on some of the clusters.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct ClusterOverride {
    /// The clusters.
    pub clusters: Targets,
    /// Changes by application name. They set no number of partitions.
    pub overrides: BTreeMap<Name, Override>,
    /// The profile instead of the deployment's.
    pub profile: Added<1104, Option<Name>>,
    /// Values of parameters instead of the deployment's.
    pub parameters: Added<1105, ParameterValues>,
}

/// The spec of a deployment.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct DeploymentSpec {
    /// Package name.
    pub package: Name,
    /// Package version.
    pub version: Version,
    /// Profile of the package; `None`: its default.
    pub profile: Option<Name>,
    /// Changes by application name; at most 100.
    pub overrides: BTreeMap<Name, Override>,
    /// Target clusters.
    pub targets: Targets,
    /// How updates are rolled out.
    pub strategy: Strategy,
    /// Changes for some of the clusters; later ones win.
    pub on_clusters: Added<603, Vec<ClusterOverride>>,
    /// Whether its jobs are stopped. They keep their hosts and data.
    pub stopped: Added<604, bool>,
    /// Restarts of all jobs that an operator asked for.
    pub restarts: Added<605, u32>,
    /// Restarts of some of its jobs, by `CLUSTER/APPLICATION`. One of the two may be `*`.
    pub restarts_of: Added<1008, BTreeMap<String, u32>>,
    /// Whether it takes each newly certified version of its product.
    pub follows_certified: Added<1019, bool>,
    /// Values of the profile's parameters.
    pub parameters: Added<1106, ParameterValues>,
    /// The clusters on which its jobs are stopped.
    pub stopped_on: Added<1515, StoppedOn>,
}

/// An earlier spec, kept for rollback and history (the newest 20).
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct DeploymentRevision {
    /// Generation it had.
    pub generation: u64,
    /// Time of the change.
    pub at: Timestamp,
    /// Spec.
    pub spec: DeploymentSpec,
    /// Its author, reason and result.
    pub note: Added<1110, Box<GenerationNote>>,
}

/// State of a deployment, or of a deployment on one cluster.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
pub enum DeploymentState {
    /// Some partitions are on unreachable hosts.
    #[default]
    Unknown,
    /// All partitions run the current spec.
    Running,
    /// It was RUNNING before; now some partitions are down.
    Down,
    /// A reconcile step of control itself failed.
    InternalError,
    /// The first generation is rolling out.
    Deploying,
    /// A later generation is rolling out.
    Updating,
    /// Deletion was requested.
    Terminating,
    /// An application failed or made no progress within its deadline.
    Error,
    /// No cluster matches.
    NoTargetClusters,
    /// An operator stopped it.
    #[serde(serialize_with = "crate::added_variant::<6, _>")]
    Stopped,
}

impl DeploymentState {
    /// The state's word in every interface, such as `NO_TARGET_CLUSTERS`.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Unknown => "UNKNOWN",
            Self::Running => "RUNNING",
            Self::Down => "DOWN",
            Self::InternalError => "INTERNAL_ERROR",
            Self::Deploying => "DEPLOYING",
            Self::Updating => "UPDATING",
            Self::Terminating => "TERMINATING",
            Self::Error => "ERROR",
            Self::NoTargetClusters => "NO_TARGET_CLUSTERS",
            Self::Stopped => "STOPPED",
        }
    }
}

/// Partitions of a deployment, or of a deployment on one cluster, by state.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Counts {
    /// Partitions of the spec.
    pub total: u64,
    /// Running the current spec for longer than the anti-flap time.
    pub running: u64,
    /// Neither running, failed nor unknown.
    pub pending: u64,
    /// On an unreachable host.
    pub unknown: u64,
    /// Failed.
    pub failed: u64,
}

/// A deployment.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Deployment {
    /// The envelope.
    pub meta: Meta,
    /// Spec.
    pub spec: DeploymentSpec,
    /// Earlier specs, oldest first.
    pub revisions: Vec<DeploymentRevision>,
    /// Revision of the last spec change that affects workloads (package, version, profile,
    /// overrides). A change of targets or strategy moves no job.
    pub workload_revision: Revision,
    /// Whether the current generation, or a new target cluster, has not been RUNNING yet.
    /// Also cleared when the grace without a target cluster ends.
    pub in_progress: bool,
    /// Since when it has no target cluster; starts the NO_TARGET_CLUSTERS grace.
    pub targetless_since: Option<Timestamp>,
    /// State, as the rollup derives it.
    pub state: DeploymentState,
    /// Partitions over all its clusters.
    pub counts: Counts,
    /// Status for people.
    pub status: Status,
    /// Named facts.
    pub conditions: Vec<Condition>,
    /// The update on its way over the clusters.
    pub rollout: Added<606, Option<Box<Rollout>>>,
    /// The product that it belongs to, with the versions that it ran.
    pub history: Added<1020, Option<Box<ProductHistory>>>,
    /// The deployments that it requires, and whether it was created for another one.
    pub links: Added<1107, Dependencies>,
    /// Author, reason and result of its spec.
    pub note: Added<1109, Box<GenerationNote>>,
    /// The restart of its running versions that is under way, or has failed.
    pub restart: Added<1517, Option<Box<crate::Restart>>>,
    /// The revision at which a person first chose its version after a restore of the control plane.
    pub redeployed_at: Added<1658, Revision>,
    /// The finished update that has brought its present programs, and may still fail its probation.
    pub finished_update: Added<1852, Option<crate::FinishedUpdate>>,
    /// The clusters that updates pass by.
    pub pins: Added<1813, crate::Pins>,
    /// The clusters that get its update, and each correction of it, before a person promotes that.
    pub canary: Added<1764, Option<BTreeSet<Name>>>,
    /// The applications that failed over without their data before level 18, and do so until they state otherwise. It is
    /// outside the spec, because packages are immutable and a Git source would undo the change.
    pub inherited_failover: Added<1812, BTreeSet<Name>>,
    /// The executables that it had before level 18. They ask for root in every version that states no user.
    pub inherited_root: Added<1826, BTreeSet<Name>>,
}

/// A deployment on one cluster. Derived. The row exists while the cluster is a target or still has
/// jobs of the deployment.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct DeploymentCluster {
    /// Whether the cluster is a target now; if not, its jobs are being removed.
    pub targeted: bool,
    /// Number of partitions by application, as first deployed: frozen.
    pub num_partitions: crate::SmallMap<Name, u32>,
    /// State on this cluster.
    pub state: DeploymentState,
    /// Its partitions.
    pub counts: Counts,
    /// Status for people.
    pub status: Status,
    /// Workload revision of the spec that it is to run; 0: the current one.
    pub runs: Added<607, Revision>,
    /// Whether the rollout waits until it runs this spec.
    pub awaited: Added<608, bool>,
    /// The wave in which it got its last update.
    pub wave: Added<1111, u32>,
    /// Why it does not have the update yet, although its wave has begun.
    pub queued: Added<1310, Option<Box<crate::WindowWait>>>,
    /// The overrides that it keeps, although the labels of the cluster now select others.
    pub pinned: Added<1518, crate::PinnedEntries>,
    /// Its last pins, the oldest first.
    pub pinned_periods: Added<1814, Vec<crate::PinnedPeriod>>,
    /// Its part in restarts of the running versions.
    pub restart: Added<1519, Option<Box<crate::ClusterRestart>>>,
    /// The values that its placeholders keep, although their labels are missing or have changed.
    pub kept_labels: Added<1574, crate::KeptLabels>,
    /// The missing labels, for its status.
    pub label_note: Added<1575, Option<Box<crate::LabelNote>>>,
    /// Whether it still downloaded at a progress deadline of the spec that it is to run. Later waves do not wait for it.
    pub slow: Added<1654, bool>,
}

/// Numbers of partitions on clusters that the deployment has left. Hosts there may still hold data
/// by partition, so the numbers stay frozen until the deployment is deleted.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct FrozenPartitions {
    /// Number of partitions by application, the same on all clusters of a deployment.
    pub num_partitions: BTreeMap<Name, u32>,
}

impl DeploymentSpec {
    /// Runs a package version on `targets`, with its default profile and no overrides.
    pub fn new(package: Name, version: Version, targets: Targets) -> Self {
        Self {
            package,
            version,
            profile: None,
            overrides: BTreeMap::new(),
            targets,
            strategy: Strategy::new(1),
            on_clusters: Default::default(),
            stopped: Default::default(),
            restarts: Default::default(),
            restarts_of: Default::default(),
            stopped_on: Default::default(),
            follows_certified: Default::default(),
            parameters: Default::default(),
        }
    }

    /// Whether an operator has stopped its jobs on a cluster.
    pub fn is_stopped_on(&self, cluster: &Name) -> bool {
        *self.stopped || self.stopped_on.contains(cluster)
    }

    pub(crate) fn restarts_in(&self, cluster: &str, application: &str) -> u32 {
        if self.restarts_of.is_empty() {
            return 0;
        }
        self.restarts_of.get(&format!("{cluster}/{application}")).copied().unwrap_or(0)
    }

    /// Whether its workloads may differ between clusters.
    pub(crate) fn varies_by_cluster(&self) -> bool {
        !self.on_clusters.is_empty() || !self.restarts_of.is_empty() || self.has_own_targets()
    }

    /// Whether one of its applications has targets of its own.
    pub(crate) fn has_own_targets(&self) -> bool {
        self.overrides.values().any(|changes| changes.targets.is_some())
    }

    /// Whether an application runs on one of the deployment's clusters.
    pub fn runs_on(&self, application: &Name, cluster: &Cluster) -> bool {
        let own = self.overrides.get(application).and_then(|changes| changes.targets.as_ref());
        own.is_none_or(|targets| targets.includes(&cluster.meta.name, cluster))
    }

    /// Whether another spec runs the same programs with the same settings, in any number of copies and after
    /// any number of restarts.
    pub fn runs_like(&self, other: &Self) -> bool {
        let plain = |spec: &Self| {
            let mut spec = workload_fields(spec, &[]);
            (spec.restarts, spec.restarts_of) = Default::default();
            spec.overrides.values_mut().for_each(|changes| changes.num_partitions = None);
            spec.overrides.retain(|_, changes| *changes != Override::default());
            spec
        };
        plain(self) == plain(other)
    }
}
