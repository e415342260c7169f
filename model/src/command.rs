//! Commands: every change that callers can request. Variants are appended only: the log stores their position.
//!
//! A new command needs `decide`, events with `evolve`, its codes in `docs/rejections.md`, a golden script, a case in
//! `scripts/growth.txt` and a place in the simulation's workload. Users reach it through a call in a `.proto` file,
//! `api::convert`, a service of the node, the CLI and `ui/pages`.

pub(crate) mod batch_depth;
mod parts;

pub use self::parts::{Context, Draft, HostProfile, JobAssignment, Report, RequestId};
use crate::{
    Added, AlertCommand, Application, Assignment, ClusterSpec, ContentName, ContentValue,
    DeploymentSpec, Digest, ExtraRoles, ImageParts, JobKey, Name, NodeId, ObjectKind, ObjectSpec,
    ReportNumber, Repository, Revision, Role, Scope, Timestamp, TokenKind, Version,
};

/// A command.
#[derive(Clone, Debug, PartialEq, Eq, Hash, serde::Serialize, serde::Deserialize)]
#[expect(missing_docs, reason = "the field `tenant` means the same in all commands")]
pub enum Command {
    /// Applies all commands or none, in order, at one revision. Answers have the same order.
    Batch(#[serde(deserialize_with = "crate::command::batch_depth::items")] Vec<Command>),
    /// Create or update a tenant.
    ApplyTenant {
        /// Envelope.
        draft: Draft,
        /// Text for people.
        display_name: String,
    },
    /// Request a tenant's deletion. All its resources are deleted first.
    DeleteTenant { tenant: Name },
    /// Register a host, or change its labels, annotations, site or zone.
    ApplyHost {
        tenant: Name,
        /// Envelope.
        draft: Draft,
        /// Site.
        site: Option<Name>,
        /// Zone.
        zone: Option<Name>,
    },
    /// Stop new placements on a host, or allow them again.
    CordonHost {
        tenant: Name,
        /// Host.
        host: Name,
        /// New value.
        cordoned: bool,
        /// Whether its jobs move to other hosts.
        drain: Added<613, bool>,
        /// Whether they leave their volumes behind.
        without_data: Added<1726, bool>,
    },
    /// Declare that the host will not return, or revoke that.
    DeclareHostLost {
        tenant: Name,
        /// Host.
        host: Name,
        /// New value.
        lost: bool,
    },
    /// Request a host's deletion.
    DeleteHost {
        tenant: Name,
        /// Host.
        host: Name,
        /// Do not wait for an unreachable agent; it gets the order to stop all jobs when it returns.
        force: bool,
    },
    /// An agent opened a session with a control node. That node proposes this.
    ConnectHost {
        tenant: Name,
        /// Host.
        host: Name,
        /// Control node that holds the session.
        node: NodeId,
        /// SHA-256 of the agent's proven public key. Rejected when the host has another key.
        agent_key: Digest,
        /// Facts, capacity and drivers as the agent states them.
        profile: Box<HostProfile>,
    },
    /// The lease of a session expired. Proposed by the node that held it, or by the leader when that node is lost.
    LoseHost {
        tenant: Name,
        /// Host.
        host: Name,
        /// Session that ended. Rejected as stale when a newer one is in force.
        session: u64,
        /// The [`longest_ms`](crate::FleetLease::longest_ms) that the proposer has waited for.
        lease_ms: Added<1698, u64>,
    },
    /// Facts of a connected host changed.
    ReportHost {
        tenant: Name,
        /// Host.
        host: Name,
        /// The new facts.
        profile: Box<HostProfile>,
    },
    /// Create or update a cluster.
    ApplyCluster {
        tenant: Name,
        /// Envelope.
        draft: Draft,
        /// Spec.
        spec: ClusterSpec,
    },
    /// Request a cluster's deletion. Its hosts stay.
    DeleteCluster {
        tenant: Name,
        /// Cluster.
        cluster: Name,
        /// Do not wait for unreachable hosts.
        force: bool,
        /// Leave its Helm releases installed.
        keep_releases: Added<1014, bool>,
    },
    /// A majority of control nodes has stored an image.
    RegisterImage {
        tenant: Name,
        /// Identity of the bytes.
        digest: Digest,
        /// Number of bytes.
        size_bytes: u64,
        /// Defaults from its `application.json`; its `main` artifact is `digest`.
        application: Box<Application>,
        /// The parts of a container image.
        parts: Added<701, ImageParts>,
    },
    /// Delete an unused image.
    DeleteImage {
        tenant: Name,
        /// The image.
        digest: Digest,
    },
    /// Store a package version. The same content again is `unchanged`; other content is rejected.
    ApplyPackage {
        tenant: Name,
        /// Envelope.
        draft: Draft,
        /// Version.
        version: Version,
        /// Applications.
        applications: Vec<Application>,
        /// Profiles and description.
        catalog: Added<1101, Box<crate::CatalogEntry>>,
    },
    /// Delete an unused package version.
    DeletePackage {
        tenant: Name,
        /// Package.
        package: Name,
        /// Version.
        version: Version,
    },
    /// Create or update a deployment.
    ApplyDeployment {
        tenant: Name,
        /// Envelope.
        draft: Draft,
        /// Spec.
        spec: Box<DeploymentSpec>,
    },
    /// Request a deployment's deletion. Its row is removed when every host has confirmed.
    DeleteDeployment {
        tenant: Name,
        /// Deployment.
        deployment: Name,
        /// Do not wait for unreachable hosts.
        force: bool,
    },
    /// Make up to 4,096 jobs match their deployments. The caller names only keys; `decide` derives the content.
    SyncJobs {
        /// The jobs.
        keys: Vec<JobKey>,
    },
    /// Assign jobs to hosts. Answered per item. At most 4,096.
    AssignJobs {
        /// Items.
        items: Vec<JobAssignment>,
    },
    /// Record why jobs have no host. Answered per item. At most 4,096.
    ExplainJobs {
        /// Job, `Job::revision` that the planner saw, and the text.
        items: Vec<(JobKey, Revision, String)>,
    },
    /// End placements on lost hosts where the job's policy allows it. At most 4,096.
    EvictJobs {
        /// The jobs and the assignments to end.
        items: Vec<(JobKey, Assignment)>,
    },
    /// An agent's reports on its placements. Answered per item. At most 4,096.
    ReportJobs {
        tenant: Name,
        /// Reporting host.
        host: Name,
        /// Number of the first item; the others follow. A repeated report keeps its number.
        first: ReportNumber,
        /// Items.
        items: Vec<Report>,
    },
    /// Apply the changes that are due by now, such as the end of an anti-flap time. At most 4,096 resources a time.
    AdvanceTime { tenant: Name },
    /// Give an operator roles, in place of those that it has in the scope.
    BindRole {
        operator: Name,
        scope: Scope,
        role: Role,
        more_roles: ExtraRoles,
        limit: crate::BindingLimit,
    },
    /// Take a role away.
    UnbindRole {
        /// The operator.
        operator: Name,
        /// Scope.
        scope: Scope,
    },
    /// Create a join token.
    CreateToken {
        /// Its public id.
        id: Name,
        /// Kind of the certificate.
        kind: TokenKind,
        /// Hex SHA-256 of the secret.
        secret_hash: String,
        /// End of its validity.
        expires_at: Timestamp,
        /// Uses, 1 to 10,000.
        uses: u32,
    },
    /// Use a token once. Rejected when it is unknown, used up, expired or of another kind.
    UseToken {
        /// Its public id.
        id: Name,
        /// Hex SHA-256 of the presented secret.
        secret_hash: String,
        /// Joining host, for agent tokens; registered if unknown. Rejected if another machine has it.
        host: Option<Name>,
        /// SHA-256 of the joining party's public key.
        key: Digest,
        /// The [fingerprint](crate::MachineId::fingerprint) of an agent's machine.
        #[serde(default)]
        machine: Added<1670, u64>,
    },
    /// Revoke the token with this public id.
    RevokeToken { id: Name },
    /// A control node joins, or updates its addresses and feature levels.
    ApplyNode {
        /// Its id.
        id: NodeId,
        /// Peer address.
        peer_addr: String,
        /// Client address.
        client_addr: String,
        /// Highest feature level that it supports.
        feature_level_max: u32,
    },
    /// The leader lost contact with a node, or regained it.
    MarkNode {
        /// Its id.
        id: NodeId,
        /// Whether it is in contact.
        alive: bool,
    },
    /// Remove a node for good.
    RemoveNode { id: NodeId },
    /// Raise the feature level from the next command on. Rejected unless every node supports it.
    RaiseFeatureLevel {
        /// The level.
        level: u32,
    },
    /// Distrust a host permanently. It leaves its cluster, its agent is rejected, and it can only be deleted.
    DistrustHost {
        tenant: Name,
        /// Host.
        host: Name,
        /// Reason, for people.
        reason: String,
    },
    /// Retry failed or waiting jobs now and reset their attempt counts. At most 4,096 jobs a time.
    RetryDeployment {
        tenant: Name,
        /// Deployment.
        deployment: Name,
        /// Only jobs on this cluster; `None`: all.
        cluster: Option<Name>,
    },
    /// Retry one job now.
    RetryJob { key: JobKey },
    /// Create or update a resource of a simple kind.
    ApplyObject {
        tenant: Name,
        /// Envelope.
        draft: Draft,
        /// The fields that the user sets.
        spec: Box<ObjectSpec>,
    },
    /// Delete a resource of a simple kind.
    DeleteObject {
        tenant: Name,
        /// Kind.
        kind: ObjectKind,
        /// Name.
        name: Name,
    },
    /// [`Command::Batch`], unless a user changed its resources, or their packages or clusters, after `since`.
    BatchSince {
        /// The revision that the user saw.
        since: Revision,
        /// The commands.
        #[serde(deserialize_with = "crate::command::batch_depth::items")]
        commands: Vec<Command>,
    },
    /// Carry out the next step of a deployment's rollout, if there is one: see `rollout_step`.
    AdvanceRollout {
        tenant: Name,
        /// Deployment.
        deployment: Name,
    },
    /// Pause a deployment's rollout, or let it go on.
    PauseRollout {
        tenant: Name,
        /// Deployment.
        deployment: Name,
        /// New value.
        paused: bool,
    },
    /// Stop up to 4,096 copies on drained hosts, as far as the deployments allow it. Answered per item.
    MoveJobs {
        /// The jobs and the assignments to end.
        items: Vec<(JobKey, Assignment)>,
    },
    /// Name content in a repository. A majority of control nodes has stored its bytes.
    PutContent {
        tenant: Name,
        /// Repository; it exists as long as it has content.
        repository: Repository,
        /// Names with what they stand for, in order: a manifest comes before its tags. At most 4,096.
        items: Vec<(ContentName, ContentValue)>,
    },
    /// Remove content from a repository. A manifest goes with its tags.
    RemoveContent {
        tenant: Name,
        /// Repository.
        repository: Repository,
        /// The names. At most 4,096.
        names: Vec<ContentName>,
        /// Only content that nothing needs, and that nobody has pushed since.
        unused_since: Option<Timestamp>,
    },
    /// Record that the caller runs a command in a copy of a job. Proposed before the command starts.
    ExecJob {
        /// The job.
        key: JobKey,
        /// The host of the copy.
        host: Name,
        /// The command, as in a shell.
        command: String,
    },
    /// A step of the release workflow.
    Release(Box<crate::ReleaseCommand>),
    /// A deletion, import or report of volumes.
    Volume(Box<crate::VolumeCommand>),
    /// A change of the extensions that tenants get.
    Catalog(crate::CatalogCommand),
    /// A request or report about tasks.
    Task(Box<crate::TaskCommand>),
    /// A step of maintenance, or of an operation on hosts.
    Infrastructure(Box<crate::InfrastructureCommand>),
    /// The leader has waited for the `stop` jobs of a lost host.
    EndStopWait(Box<crate::StopWait>),
    /// A step of a notifier, or the cleanup of silences.
    Alert(Box<AlertCommand>),
    /// Create or update an identity provider.
    ApplyProvider { draft: Draft, spec: Box<crate::ProviderSpec> },
    /// Store a provider's encrypted client secret. Rejected if it has another issuer or client id by now.
    SetProviderSecret { name: Name, issuer: String, client_id: String, secret: String },
    /// Delete an identity provider with its sign-ins and role bindings.
    DeleteProvider { name: Name },
    /// Give roles to the people who have some claims. [`Command::UnbindRole`] takes them away.
    BindPeople(Box<crate::PeopleBinding>),
    /// End the sign-ins among [`State::tokens_of_person`](crate::State::tokens_of_person).
    RevokePerson { person: String, provider: Option<Name> },
    /// Record that the caller forwards a port. Proposed before the agent hears of it.
    ForwardPort(Box<crate::PortForward>),
    /// A step of a Git source.
    Source(Box<crate::SourceCommand>),
    /// `command`, but work on more than `rows` rows is only recorded, as [`PendingWork`](crate::PendingWork).
    InSteps {
        rows: u32,
        #[serde(deserialize_with = "crate::command::batch_depth::inner")]
        command: Box<Command>,
    },
    /// Do about `rows` rows of a tenant's recorded work. It has no effect unless exactly `step` steps came before.
    ContinueWork { tenant: Name, step: u32, rows: u32 },
}
