//! Events: facts that `decide` returns, `evolve` applies and the journal stores.
//!
//! An event carries only data that `evolve` cannot derive from the state. A job's workload is not
//! among them: it follows from the deployment at that revision. Variants are appended, never
//! reordered.

mod line;

use crate::{
    Added, Application, Assignment, ClusterSpec, ContentName, ContentValue, Counts, CurrentState,
    DeploymentSpec, DeploymentState, Digest, ExtraRoles, HeldUpdate, HostProfile, ImageParts,
    Indicator, JobKey, Key, LabelNote, Labels, Name, NodeId, ObjectKind, ObjectSpec, PreviousValue,
    Release, ReleaseKey, Repository, Role, RolloutStep, Run, RunKey, Scope, StoredVolume,
    TokenKind, Uid, Version, VolumeKey,
};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// A user's change of an envelope.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct WrittenMeta {
    /// Name.
    pub name: Name,
    /// Uid of a new resource; `None` for a change.
    pub created: Option<Uid>,
    /// Whether the spec changed, not only labels and annotations.
    pub respecified: bool,
    /// Labels.
    pub labels: Labels,
    /// Annotations.
    pub annotations: BTreeMap<String, String>,
}

/// Reason to stop one copy of a job that stays active.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum RetireReason {
    /// Its host left the cluster, is distrusted or being deleted, or cannot run the new workload;
    /// or the new policy does not allow it.
    Unfit,
    /// A newer copy runs: the end of a `replace` duplicate.
    Duplicate,
}

/// Reason why a copy of a job was removed from the state.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum RemovalReason {
    /// Its host confirmed that it has stopped.
    Stopped,
    /// Its host is lost and the job's policy allows another one.
    Evicted,
    /// Its host is unreachable, and the copy's owner is deleted by force or the host is distrusted.
    Dropped,
}

/// The derived state of a deployment, or of a deployment on one cluster.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Summary {
    /// State.
    pub state: DeploymentState,
    /// Partitions.
    pub counts: Counts,
    /// Indicator of the status.
    pub indicator: Indicator,
    /// Text of the status.
    pub text: String,
    /// Whether the failed jobs are retried automatically.
    pub retryable: bool,
    /// Failed attempts of the job with the most; 0 if none failed.
    pub attempt: u32,
}

/// An event.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[expect(missing_docs, reason = "fields of events are named as those of the commands they answer")]
pub enum Event {
    /// A tenant was created or changed.
    TenantApplied { written: WrittenMeta, display_name: String },
    /// A tenant is gone.
    TenantRemoved { tenant: Name },
    /// A host was registered or changed.
    HostApplied { tenant: Name, written: WrittenMeta, site: Option<Name>, zone: Option<Name> },
    /// A host was cordoned or uncordoned.
    HostCordoned {
        tenant: Name,
        host: Name,
        cordoned: bool,
        drain: Added<613, bool>,
        with_data: Added<1729, bool>,
    },
    /// An operator declared a host lost, or revoked that.
    HostDeclaredLost { tenant: Name, host: Name, lost: bool },
    /// A host was distrusted and left its cluster.
    HostDistrusted { tenant: Name, host: Name, reason: String },
    /// A session was opened. `profile` is set if it changed.
    HostConnected {
        tenant: Name,
        host: Name,
        node: NodeId,
        session: u64,
        profile: Option<Box<HostProfile>>,
    },
    /// Contact was lost.
    HostLost { tenant: Name, host: Name },
    /// The facts of a host changed.
    HostReported { tenant: Name, host: Name, profile: Box<HostProfile> },
    /// A lost host stayed away for the grace of `replace` jobs.
    HostGraceEnded { tenant: Name, host: Name },
    /// A host was removed, with a tombstone if its agent was unreachable.
    HostRemoved { tenant: Name, host: Name, tombstone: Option<Assignment> },
    /// A cluster was created or changed.
    ClusterApplied { tenant: Name, written: WrittenMeta, spec: ClusterSpec },
    /// A cluster is gone.
    ClusterRemoved { tenant: Name, cluster: Name },
    /// A majority has stored an image.
    ImageRegistered {
        tenant: Name,
        uid: Uid,
        digest: Digest,
        size_bytes: u64,
        application: Box<Application>,
        parts: Added<701, ImageParts>,
    },
    /// An image is gone.
    ImageRemoved { tenant: Name, digest: Digest },
    /// A package version was stored.
    PackageStored {
        tenant: Name,
        written: WrittenMeta,
        version: Version,
        applications: Vec<Application>,
        catalog: Added<1101, Box<crate::CatalogEntry>>,
    },
    /// A package version is gone.
    PackageRemoved { tenant: Name, package: Name, version: Version },
    /// A deployment was created or changed.
    DeploymentApplied { tenant: Name, written: WrittenMeta, spec: Box<DeploymentSpec> },
    /// A deployment had no target cluster until the end of the grace.
    DeploymentGraceEnded { tenant: Name, deployment: Name },
    /// A deployment's state, counts or text changed.
    DeploymentSummarised { tenant: Name, deployment: Name, summary: Summary },
    /// A deployment lost its last target cluster, or has one again.
    DeploymentTargetless { tenant: Name, deployment: Name, targetless: bool },
    /// A deployment is gone.
    DeploymentRemoved { tenant: Name, deployment: Name },
    /// A cluster became a target of a deployment, stopped being one, or got more applications.
    DeploymentClusterTargeted {
        tenant: Name,
        deployment: Name,
        cluster: Name,
        targeted: bool,
        num_partitions: BTreeMap<Name, u32>,
    },
    /// The state, counts or text of a deployment on a cluster changed.
    DeploymentClusterSummarised { tenant: Name, deployment: Name, cluster: Name, summary: Summary },
    /// A former target cluster has no job of the deployment left.
    DeploymentClusterRemoved { tenant: Name, deployment: Name, cluster: Name },
    /// Deletion was requested.
    DeletionRequested { key: Key, force: bool },
    /// The resources that block a deletion changed.
    DeletionWaits { key: Key, waiting_on: Vec<String> },
    /// A job was created with the workload of its deployment.
    JobCreated { key: JobKey, uid: Uid },
    /// A job got the current workload of its deployment; its copies keep their hosts. A stopping
    /// copy may get the order to run again.
    JobUpdated { key: JobKey, revived: Option<Assignment> },
    /// A job became inactive.
    JobRetired { key: JobKey },
    /// One copy of a job got the order to stop.
    PlacementRetired { key: JobKey, assignment: Assignment, why: RetireReason },
    /// One copy of a job was removed.
    PlacementRemoved { key: JobKey, assignment: Assignment, why: RemovalReason },
    /// A job is gone.
    JobRemoved { key: JobKey },
    /// A job got a host.
    JobAssigned { key: JobKey, host: Name },
    /// A job cannot be placed.
    JobExplained { key: JobKey, text: String },
    /// A host reported on a copy.
    JobReported { key: JobKey, assignment: Assignment, current: Box<CurrentState> },
    /// A copy has run for the anti-flap time.
    JobStable { key: JobKey, assignment: Assignment },
    /// A job missed its progress deadline.
    JobStalled { key: JobKey },
    /// An operator got a role.
    RoleBound {
        operator: Name,
        scope: Scope,
        role: Role,
        more_roles: ExtraRoles,
        created: Option<Uid>,
        limit: crate::BindingLimit,
    },
    /// An operator lost a role.
    RoleUnbound { operator: Name, scope: Scope },
    /// A join token was made.
    TokenCreated {
        id: Name,
        uid: Uid,
        kind: TokenKind,
        secret_hash: String,
        expires_at: crate::Timestamp,
        uses: u32,
    },
    /// A join token was used once.
    TokenUsed { id: Name },
    /// A join token was revoked, or removed after it expired.
    TokenRevoked { id: Name },
    /// A control node joined, or its addresses or feature levels changed.
    NodeApplied {
        id: NodeId,
        created: Option<Uid>,
        peer_addr: String,
        client_addr: String,
        feature_level_max: u32,
    },
    /// A control node was lost or returned.
    NodeMarked { id: NodeId, alive: bool },
    /// A control node left for good.
    NodeRemoved { id: NodeId },
    /// The feature level rose.
    FeatureLevelRaised { level: u32 },
    /// The agent with this key is the only one that speaks for a host from now on. `issued_at` is the time of its
    /// certificate, if it has joined in a history that a restore has lost.
    HostEnrolled {
        tenant: Name,
        host: Name,
        agent_key: Digest,
        machine: crate::Added<1671, u64>,
        issued_at: crate::Added<1686, Option<crate::Timestamp>>,
        token: crate::Added<1791, Option<Name>>,
    },
    /// The failed or waiting copies of a job are retried now, with their attempts counted from 1.
    JobRetried { key: JobKey },
    /// A resource of a simple kind was created or changed.
    ObjectApplied { tenant: Name, written: WrittenMeta, spec: Box<ObjectSpec> },
    /// A resource of a simple kind is gone.
    ObjectRemoved { tenant: Name, kind: ObjectKind, name: Name },
    /// The rollout of a deployment took a step.
    RolloutStepped { tenant: Name, deployment: Name, step: Box<RolloutStep> },
    /// Another program had a port of this copy: it got others.
    JobPortsChanged { key: JobKey, assignment: Assignment },
    /// Content was pushed to a repository.
    ContentPut { tenant: Name, repository: Repository, name: ContentName, value: ContentValue },
    /// Content of a repository is gone.
    ContentRemoved { tenant: Name, repository: Repository, name: ContentName },
    /// The caller runs a command in a copy of a job.
    JobExecuted { key: JobKey, host: Name, command: String },
    /// A release got a new entry in its history.
    ReleaseStored { key: ReleaseKey, release: Box<Release> },
    /// A run began or changed.
    RunStored { key: RunKey, run: Box<Run> },
    /// The text about a deployment's uncertified versions changed.
    DeploymentFlagged { tenant: Name, deployment: Name, text: Option<String> },
    /// A host got a volume, or its row changed.
    VolumeStored { key: VolumeKey, volume: StoredVolume },
    /// An agent has deleted a volume.
    VolumeRemoved { key: VolumeKey },
    /// The deletion of a deployment includes its volumes.
    DeploymentDeletesVolumes { tenant: Name, deployment: Name },
    /// The update of a job is held, or is no longer.
    JobHeld { key: JobKey, held: Option<Box<HeldUpdate>> },
    /// The previous values that a secret keeps changed.
    SecretValuesKept { tenant: Name, name: Name, previous: Vec<PreviousValue> },
    /// An inactive copy got an order with another end of its Helm release.
    ChartEnds { key: JobKey, assignment: Assignment, ending: crate::ChartCleanup },
    /// The deletion of a cluster leaves its Helm releases installed.
    ClusterKeepsReleases { tenant: Name, cluster: Name },
    /// The providers of a deployment changed, or whether it is deleted with its last user.
    DeploymentLinked { tenant: Name, deployment: Name, links: crate::Dependencies },
    /// New tenants get the extensions of another tenant, or none.
    ExtensionSourceSet { tenant: Option<Name> },
    /// The new spec of a deployment has a reason.
    DeploymentExplained { tenant: Name, deployment: Name, reason: String },
    /// A task got a target, or its row changed.
    TaskStored { key: crate::TaskKey, target: Box<crate::TaskTarget> },
    /// A target is gone, with its runs.
    TaskRemoved { key: crate::TaskKey },
    /// A run of a task began or changed.
    TaskRunStored { key: crate::TaskKey, number: u64, run: Box<crate::TaskRun> },
    /// A run left the history.
    TaskRunRemoved { key: crate::TaskKey, number: u64 },
    /// An operator cancelled or retried a task, or began to drop a database.
    TaskControlled { tenant: Name, owner: crate::TaskOwner, control: crate::TaskControl },
    /// A host got other labels from its site.
    HostInherits { tenant: Name, host: Name, labels: crate::InheritedLabels },
    /// A cluster got other labels from its sites.
    ClusterInherits { tenant: Name, cluster: Name, labels: crate::InheritedLabels },
    /// A window got its next times in a time zone.
    CalendarSet { tenant: Name, window: Name, zone: String, calendar: crate::Calendar },
    /// An operation was queued on a host, or went on there.
    HostRunsChanged { tenant: Name, host: Name, runs: Vec<crate::HostRun> },
    /// This much time has passed since the loss of a host.
    HostWaited { tenant: Name, host: Name, waited_ms: u64 },
    /// A host has reported its data after a restore.
    HostDataReported { tenant: Name, host: Name },
    /// A job keeps the copy that a history before a restore gave it.
    JobAdopted { key: JobKey, host: Name, assignment: Assignment },
    /// A cluster keeps other overrides of a deployment than its labels select.
    EntriesPinned { tenant: Name, deployment: Name, cluster: Name, pinned: crate::PinnedEntries },
    /// A deployment began to roll out the overrides or values that changed labels bring.
    DeploymentRelabelled { tenant: Name, deployment: Name },
    /// A restart of a deployment's running versions began, went on or ended.
    RestartStepped { tenant: Name, deployment: Name, step: Box<crate::RestartStep> },
    /// The copies of a job got the order to restart with the workload that they have. `id` is the revision of the request.
    JobRestarted { key: JobKey, id: crate::Revision },
    /// A host has written the routing table of this revision, and these of its ports may be given out again.
    RoutesConfirmed { tenant: Name, host: Name, revision: crate::Revision, released: Vec<u16> },
    /// Hosts get other programs, or only that of the control node.
    HostProgramsSet { programs: Option<crate::HostPrograms> },
    /// A deployment misses other labels on a cluster, or none.
    LabelsNoted { tenant: Name, deployment: Name, cluster: Name, note: Option<Box<LabelNote>> },
    /// An alert changed, or is gone.
    AlertStored { key: crate::AlertKey, alert: Option<Box<crate::Alert>> },
    /// A notifier has recorded alerts, begun a message, or learnt its result.
    DeliveryStored { tenant: Name, notifier: Name, delivery: Box<crate::Delivery> },
    /// An identity provider or a binding of its people changed.
    People(Box<crate::PeopleEvent>),
    /// The caller forwards a port through a host, to a job or a device.
    PortForwarded { tenant: Name, host: Name, to: String, job: Option<Box<JobKey>> },
    /// The progress of a Git source changed, as `text` says.
    SyncStored { tenant: Name, source: Name, sync: Box<crate::SourceSync>, text: String },
    /// The work that a tenant has left to later steps changed.
    Work(Box<crate::WorkEvent>),
    /// The copy of a job that was on standby must not run again.
    StandbyEnded { key: JobKey },
    /// A job takes over the changed progress deadline of its deployment.
    JobDeadlineChanged { key: JobKey },
    /// The placeholders of a deployment keep other values on a cluster than its labels have.
    ValuesPinned { tenant: Name, deployment: Name, cluster: Name, pinned: crate::PinnedValues },
    /// The values of a cluster's labels with which an update of a deployment has failed.
    ValuesFailed { tenant: Name, deployment: Name, cluster: Name, failed: crate::FailedValues },
    /// The change of a database has passed its first wave, or no longer waits for windows.
    DatabaseStepped { tenant: Name, database: Name, rollout: crate::DatabaseRollout },
    /// A host with an expired certificate has asked for a new one, or an operator has approved that.
    ReadmissionStored { tenant: Name, host: Name, readmission: crate::Readmission },
    /// The progress deadline of a job begins anew because of a download.
    JobDeadlineRenewed { key: JobKey },
    /// A cluster still downloads an update after the progress deadline.
    ClusterIsSlow { tenant: Name, deployment: Name, cluster: Name },
    /// The record of backups changed, or is gone.
    BackupStored { key: crate::BackupKey, record: Option<Box<crate::BackupRecord>> },
    /// The machine of a host was barred, and another one takes its place.
    HostReplaced { tenant: Name, host: Name, replaced: crate::Replaced },
    /// These jobs of a host have orders that a restore has lost.
    NewerJobsNoted { tenant: Name, host: Name, jobs: Vec<crate::NewerJob> },
    /// Such a job follows control's orders again.
    NewerJobReleased { key: JobKey, host: Name },
    /// A person has chosen the version of a deployment for the first time since a restore.
    Redeployed { tenant: Name, deployment: Name },
    /// The default lease has changed, or earlier leases have ended.
    LeaseSet { lease: crate::FleetLease },
    /// The new spec of a deployment is the control plane's rollback of a failed update, or a person has accepted it.
    DeploymentRolledBack { tenant: Name, deployment: Name, is_accepted: bool },
    /// A move of volumes began or changed.
    MoveStored { tenant: Name, stored: std::sync::Arc<crate::DataMove> },
    /// A move between these hosts ended, with or without success.
    MoveEnded { tenant: Name, hosts: [Name; 2], id: crate::Revision },
    /// The data of a job was handed over to this host.
    JobDataMoved { key: JobKey, host: Name },
    /// A generated package version is needed, or no longer.
    PackageExpirySet { tenant: Name, package: Name, version: Version, expiry: crate::Expiry },
    /// The new generation of a deployment is a rollback, which takes back those from this revision on.
    RollbackNoted { tenant: Name, deployment: Name, since: crate::Revision },
    /// A host is about to be distrusted, the risk of a theft was accepted, or a repository was retired.
    TheftsStored { tenant: Name, thefts: std::sync::Arc<crate::Thefts> },
    /// The next update of a deployment goes to these clusters, and then waits for approval.
    CanarySet { tenant: Name, deployment: Name, clusters: std::collections::BTreeSet<Name> },
    /// The rollback of a deployment restores its data too.
    DataReturns { tenant: Name, deployment: Name },
    /// The pin of a deployment on one cluster has changed.
    PinChanged { tenant: Name, deployment: Name, cluster: Name, change: Box<crate::PinChange> },
    /// An admin has confirmed the access of a restored backup.
    RestoreConfirmed,
}
