//! The state: all tables, with keys and rows.
//!
//! Only `evolve` writes. The [`Index`] is derived from rows and rebuilt on load; it is neither stored
//! nor hashed.

pub(crate) mod counted;
pub(crate) mod deadlines;
pub(crate) mod hash;
pub(crate) mod history;
pub(crate) mod index;
pub(crate) mod loader;
pub(crate) mod narrow;
pub(crate) mod read;
mod rewind;
pub(crate) mod row_count;
pub(crate) mod rows;
pub(crate) mod table;

use crate::{
    Added, Alert, AlertKey, Assignment, Cluster, Content, ContentKey, ContentName, ControlNode,
    Delivery, Deployment, DeploymentCluster, Digest, FrozenPartitions, Host, Image, Job, JobKey,
    Name, NodeId, Object, ObjectKind, Outcome, Package, Release, ReleaseKey, RemovedNode,
    Repository, RequestId, Revision, RoleBinding, Run, RunKey, Scope, StoredVolume, Table, TaskKey,
    TaskRun, TaskTarget, Tenant, Timestamp, Token, Version, VolumeKey,
    state::index::{DirtyRows, Index},
};
use serde::{Deserialize, Serialize};
use std::sync::Arc;

/// Fields of the state outside all tables.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Globals {
    /// Revision of the last command.
    pub revision: Revision,
    /// Time of the last command.
    pub time: Timestamp,
    /// Feature level in force.
    pub feature_level: u32,
    /// Raft index of the last applied entry, stored with the state.
    pub applied_index: u64,
    /// Request ids from before this time are rejected: their answers were dropped.
    pub requests_from: Timestamp,
    /// How far the leader's clock was behind `time` at the last command, in ms: more than a few seconds
    /// only after a clock that was ahead was set back.
    pub clock_behind_ms: Added<590, u64>,
    /// Revision at which variables could name values of clusters and hosts. Older specs keep their texts.
    pub filled_since: Added<614, Revision>,
    /// The tenant whose extensions new tenants get.
    pub extension_source: Added<1108, Option<Name>>,
    /// Revision at which the last restore or recovery began this history; 0 without one.
    pub restored_at: Added<1504, Revision>,
    /// Time of the last change that survived that restore or recovery.
    pub restored_from: Added<1684, Option<Timestamp>>,
    /// The revisions that the last restores and recoveries have lost, oldest first.
    pub lost: Added<1662, Vec<crate::LostRevisions>>,
    /// Revision at which secret parameters got their types. Older specs give them to their charts as text.
    pub typed_since: Added<1576, Revision>,
    /// The revision since which changed labels are pinned. A job of an earlier spec may run with values that are unknown.
    pub pinned_since: Added<1614, Revision>,
    /// The revision of level 18, since which executables are unprivileged. A task that was created earlier asks for
    /// root, and a job of an earlier spec gets no names in its variables.
    pub unprivileged_since: Added<1827, Revision>,
    /// The programs that hosts get from the install script and by upgrades.
    pub host_programs: Added<1525, Option<Box<crate::HostPrograms>>>,
    /// The default lease of a large fleet.
    pub lease: Added<1697, crate::FleetLease>,
    /// The rows from before this revision come from a backup whose access no admin has confirmed; 0 without one.
    pub unconfirmed_restore: Added<1865, Revision>,
}

impl Default for Globals {
    fn default() -> Self {
        Self {
            revision: Revision::default(),
            time: Timestamp::default(),
            feature_level: 1,
            applied_index: 0,
            requests_from: Timestamp::default(),
            clock_behind_ms: Added::default(),
            filled_since: Added::default(),
            extension_source: Added::default(),
            restored_at: Added::default(),
            restored_from: Added::default(),
            lost: Added::default(),
            typed_since: Added::default(),
            pinned_since: Added::default(),
            unprivileged_since: Added::default(),
            host_programs: Added::default(),
            lease: Added::default(),
            unconfirmed_restore: Added::default(),
        }
    }
}

/// A host that was deleted by force while unreachable. When its agent returns, it gets the order to
/// stop all jobs.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Tombstone {
    /// Time of the deletion.
    pub at: Timestamp,
    /// All assignments of the host up to this one are void.
    pub assignment: Assignment,
}

/// The whole state. Cloning forks it: a few pointers per table.
#[derive(Clone, Debug, Default)]
pub struct State {
    /// Scalars.
    pub globals: Globals,
    /// Tenants.
    pub tenants: Table<Name, Tenant>,
    /// Hosts by (tenant, name).
    pub hosts: Table<(Name, Name), Host>,
    /// Clusters by (tenant, name).
    pub clusters: Table<(Name, Name), Cluster>,
    /// Images by (tenant, digest).
    pub images: Table<(Name, Digest), Image>,
    /// Packages by (tenant, name, version).
    pub packages: Table<(Name, Name, Version), Package>,
    /// Deployments by (tenant, name).
    pub deployments: Table<(Name, Name), Deployment>,
    /// Deployments on clusters, by (tenant, deployment, cluster).
    pub deployment_clusters: Table<(Name, Name, Name), DeploymentCluster>,
    /// Jobs.
    pub jobs: Table<JobKey, Job>,
    /// Role bindings by (operator, scope).
    pub bindings: Table<(Name, Scope), RoleBinding>,
    /// Join tokens by public id.
    pub tokens: Table<Name, Token>,
    /// Control nodes.
    pub nodes: Table<NodeId, ControlNode>,
    /// Hosts deleted by force.
    pub tombstones: Table<(Name, Name), Tombstone>,
    /// Remembered answers by request id, for repeated requests.
    pub requests: Table<RequestId, Outcome>,
    /// Removed control nodes, so that none returns.
    pub removed_nodes: Table<NodeId, RemovedNode>,
    /// Numbers of partitions on former clusters, by (tenant, deployment).
    pub frozen: Table<(Name, Name), FrozenPartitions>,
    /// Resources of simple kinds by (tenant, kind, name).
    pub objects: Table<(Name, ObjectKind, Name), Object>,
    /// Content of repositories by (tenant, repository, name).
    pub contents: Table<ContentKey, Content>,
    /// Submitted versions of products.
    pub releases: Table<ReleaseKey, Release>,
    /// Runs of validators.
    pub runs: Table<RunKey, Run>,
    /// Copies of volumes on hosts.
    pub volumes: Table<VolumeKey, StoredVolume>,
    /// Tasks on clusters and hosts.
    pub tasks: Table<TaskKey, TaskTarget>,
    /// Their runs, by number.
    pub task_runs: Table<(TaskKey, u64), TaskRun>,
    /// The alerts that notifiers have announced.
    pub alerts: Table<AlertKey, Alert>,
    /// The progress of notifiers, by (tenant, notifier).
    pub deliveries: Table<(Name, Name), Delivery>,
    /// Identity providers.
    pub providers: Table<Name, crate::IdentityProvider>,
    /// The progress of Git sources, by (tenant, source).
    pub syncs: Table<(Name, Name), crate::SourceSync>,
    /// The clusters that recorded work changes, by (tenant, number). They are apart from the tenant's row,
    /// because each step writes that row.
    pub cluster_lists: Table<(Name, u32), crate::ClusterList>,
    /// The newest backups.
    pub backups: Table<crate::BackupKey, crate::BackupRecord>,
    /// Indexes derived from the rows.
    pub(crate) index: Index,
    /// Written rows that the current command must still check; empty between commands.
    pub(crate) dirty: DirtyRows,
}

crate::thread_safe!(State: globals tenants hosts clusters images packages deployments
    deployment_clusters jobs bindings tokens nodes tombstones requests removed_nodes frozen objects
    contents releases runs volumes tasks task_runs alerts deliveries providers syncs cluster_lists
    backups index dirty);

/// The resource of a deadline.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum DueItem {
    /// A job.
    Job(JobKey),
    /// A deployment of the tenant, by name.
    Deployment(Name),
    /// A host of the tenant, by name.
    Host(Name),
    /// A task that has not started.
    Task(TaskKey),
}

/// Key of any row. It orders watches, the journal and the stored state. Variants are appended only.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Key {
    /// A tenant.
    Tenant(Name),
    /// A host.
    Host(Name, Name),
    /// A cluster.
    Cluster(Name, Name),
    /// An image.
    Image(Name, Digest),
    /// A package version.
    Package(Name, Name, Version),
    /// A deployment.
    Deployment(Name, Name),
    /// A deployment on a cluster.
    DeploymentCluster(Name, Name, Name),
    /// A job.
    Job(JobKey),
    /// A role binding.
    Binding(Name, Scope),
    /// A join token.
    Token(Name),
    /// A control node.
    Node(NodeId),
    /// A host deleted by force.
    Tombstone(Name, Name),
    /// A remembered answer.
    Request(RequestId),
    /// A control node that was removed.
    RemovedNode(NodeId),
    /// Numbers of partitions of a deployment on former clusters.
    Frozen(Name, Name),
    /// A resource of a simple kind.
    Object(Name, ObjectKind, Name),
    /// Content of a repository.
    Content(Name, Repository, ContentName),
    /// A submitted version.
    Release(ReleaseKey),
    /// A run of a validator.
    Run(RunKey),
    /// A copy of a volume.
    Volume(VolumeKey),
    /// A task on a cluster or host.
    Task(TaskKey),
    /// One of its runs.
    TaskRun(TaskKey, u64),
    /// An alert of a notifier.
    Alert(AlertKey),
    /// The progress of a notifier.
    Delivery(Name, Name),
    /// An identity provider.
    Provider(Name),
    /// The progress of a Git source.
    Sync(Name, Name),
    /// The clusters of a piece of recorded work.
    ClusterList(Name, u32),
    /// The backups of a deployment on a host.
    Backup(crate::BackupKey),
}

/// Any row. Variants are appended only.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Row {
    /// A tenant.
    Tenant(Arc<Tenant>),
    /// A host.
    Host(Arc<Host>),
    /// A cluster.
    Cluster(Arc<Cluster>),
    /// An image.
    Image(Arc<Image>),
    /// A package version.
    Package(Arc<Package>),
    /// A deployment.
    Deployment(Arc<Deployment>),
    /// A deployment on a cluster.
    DeploymentCluster(Arc<DeploymentCluster>),
    /// A job.
    Job(Arc<Job>),
    /// A role binding.
    Binding(Arc<RoleBinding>),
    /// A join token.
    Token(Arc<Token>),
    /// A control node.
    Node(Arc<ControlNode>),
    /// A host deleted by force.
    Tombstone(Arc<Tombstone>),
    /// A remembered answer.
    Request(Arc<Outcome>),
    /// A control node that was removed.
    RemovedNode(Arc<RemovedNode>),
    /// Numbers of partitions of a deployment on former clusters.
    Frozen(Arc<FrozenPartitions>),
    /// A resource of a simple kind.
    Object(Arc<Object>),
    /// Content of a repository.
    Content(Arc<Content>),
    /// A submitted version.
    Release(Arc<Release>),
    /// A run of a validator.
    Run(Arc<Run>),
    /// A copy of a volume.
    Volume(Arc<StoredVolume>),
    /// A task on a cluster or host.
    Task(Arc<TaskTarget>),
    /// One of its runs.
    TaskRun(Arc<TaskRun>),
    /// An alert of a notifier.
    Alert(Arc<Alert>),
    /// The progress of a notifier.
    Delivery(Arc<Delivery>),
    /// An identity provider.
    Provider(Arc<crate::IdentityProvider>),
    /// The progress of a Git source.
    Sync(Arc<crate::SourceSync>),
    /// The clusters of a piece of recorded work.
    ClusterList(Arc<crate::ClusterList>),
    /// The backups of a deployment on a host.
    Backup(Arc<crate::BackupRecord>),
}

/// The change of one row by a command.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RowChange {
    /// Key.
    pub key: Key,
    /// The old row; `None` if it is new.
    pub before: Option<Row>,
    /// The new row; `None` if it was removed.
    pub after: Option<Row>,
}
