//! All rejection codes, with class and remedy.

use super::{Class, Rejection};
use std::{collections::BTreeMap, fmt::Display};

macro_rules! codes {
    ($($variant:ident, $text:literal, $class:ident, $remedy:literal;)*) => {
        /// Reason of a rejection. Each code has a paragraph in `docs/rejections.md`. The state
        /// stores answers, so a change of a text, class or remedy needs a new feature level.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
        #[expect(missing_docs, reason = "the paragraphs in docs/rejections.md explain each")]
        pub enum Code { $($variant,)* }

        /// All codes, in the order of `docs/rejections.md`.
        pub const CODES: &[&str] = &[$($text,)*];

        impl Code {
            /// The stable text, such as `PARTITIONS_CHANGED`.
            pub fn as_str(self) -> &'static str {
                match self { $(Self::$variant => $text,)* }
            }

            /// Its class.
            pub fn class(self) -> Class {
                match self { $(Self::$variant => Class::$class,)* }
            }

            /// How to correct the request.
            pub fn remedy(self) -> &'static str {
                match self { $(Self::$variant => $remedy,)* }
            }
        }
    };
}

codes! {
    UnknownTenant, "UNKNOWN_TENANT", NotFound, "create the tenant first, or correct its name";
    UnknownHost, "UNKNOWN_HOST", NotFound, "register the host first, or correct its name";
    UnknownCluster, "UNKNOWN_CLUSTER", NotFound, "create the cluster first, or correct its name";
    UnknownImage, "UNKNOWN_IMAGE", NotFound, "push the image first, or correct its digest";
    UnknownPackage, "UNKNOWN_PACKAGE", NotFound, "store the package version first, or correct it";
    UnknownProfile, "UNKNOWN_PROFILE", NotFound, "leave the profile out: this package has none";
    UnknownApplication, "UNKNOWN_APPLICATION", NotFound, "name an application of the package";
    UnknownDeployment, "UNKNOWN_DEPLOYMENT", NotFound, "correct the deployment's name";
    UnknownJob, "UNKNOWN_JOB", NotFound, "read the jobs again";
    UnknownBinding, "UNKNOWN_BINDING", NotFound, "list the role bindings of the operator";
    UnknownToken, "UNKNOWN_TOKEN", NotFound, "list the tokens";
    UnknownNode, "UNKNOWN_NODE", NotFound, "list the control nodes";
    Exists, "EXISTS", AlreadyExists, "choose another name, or change the one that exists";
    Conflict, "CONFLICT", Aborted, "read the resource again and repeat the change";
    PackageImmutable, "PACKAGE_IMMUTABLE", AlreadyExists, "store the change under a new version";
    LabelSyntax, "LABEL_SYNTAX", InvalidArgument,
        "use keys [prefix/]name and values of at most 63 characters of A-Z, a-z, 0-9, '.', '_', '-'";
    TooMany, "TOO_MANY", ResourceExhausted, "split it into smaller parts";
    TooLarge, "TOO_LARGE", ResourceExhausted, "shorten it, or store large content as an artifact";
    Range, "RANGE", InvalidArgument, "choose a value within the range";
    VersionSyntax, "VERSION_SYNTAX", InvalidArgument,
        "use 1 to 40 characters of A-Z, a-z, 0-9, '.', '+', '-', starting with a letter or digit";
    EnvSyntax, "ENV_SYNTAX", InvalidArgument,
        "use names of letters, digits and '_' that do not start with a digit or with MUSTER_";
    DisplayName, "DISPLAY_NAME", InvalidArgument, "use 1 to 40 printable characters";
    Duplicate, "DUPLICATE", InvalidArgument, "name each once";
    Empty, "EMPTY", InvalidArgument, "name at least one";
    ArtifactMain, "ARTIFACT_MAIN", InvalidArgument, "give the artifact with the role 'main'";
    StopGrace, "STOP_GRACE", InvalidArgument,
        "choose a shorter grace, or another policy for lost contact";
    UnsuitableSelector, "UNSUITABLE_SELECTOR", InvalidArgument, "give 1 to 10 pairs";
    AddressSyntax, "ADDRESS_SYNTAX", InvalidArgument, "write it as host:port";
    HashSyntax, "HASH_SYNTAX", InvalidArgument, "write 64 lower-case hexadecimal digits";
    NestedBatch, "NESTED_BATCH", InvalidArgument, "put all commands into one batch";
    RequestExpired, "REQUEST_EXPIRED", FailedPrecondition,
        "find out whether the first try was carried out, then send it with a new request id";
    FieldOwner, "FIELD_OWNER", PermissionDenied, "leave it to the one who owns it";
    InUse, "IN_USE", FailedPrecondition, "change or delete what uses it first";
    Deleting, "DELETING", FailedPrecondition, "wait until the deletion is done";
    PartitionsChanged, "PARTITIONS_CHANGED", FailedPrecondition,
        "keep the number, or delete the deployment and deploy it anew";
    HostTaken, "HOST_TAKEN", FailedPrecondition, "take the host out of its cluster first";
    HostConnected, "HOST_CONNECTED", FailedPrecondition, "cordon or delete the host instead";
    HostDeleted, "HOST_DELETED", FailedPrecondition,
        "to use the machine again, remove the agent's folder 'identity' and join with a new token";
    UntrustedHost, "UNTRUSTED_HOST", Unauthenticated,
        "to trust the machine again, delete the host, remove the agent's folder 'identity' and join with a new token";
    HostEnrolled, "HOST_ENROLLED", AlreadyExists,
        "choose another name, or declare the host lost once a broken machine is out of contact";
    HostReplaced, "HOST_REPLACED", Unauthenticated,
        "remove the agent's data and join with a new token, under another name";
    NotJoined, "NOT_JOINED", Unauthenticated,
        "remove the agent's folder 'identity' and join with a new token";
    NodeAlive, "NODE_ALIVE", Aborted, "do nothing: the node that holds the session is back";
    StaleSession, "STALE_SESSION", Aborted, "do nothing: a newer session is in force";
    StalePlan, "STALE_PLAN", Aborted, "plan again from the state as it is now";
    StaleReport, "STALE_REPORT", Aborted, "do nothing: the assignment is not in force any more";
    ReportInvalid, "REPORT_INVALID", InvalidArgument, "correct the agent";
    Placed, "PLACED", FailedPrecondition, "leave the job where it is, or evict it first";
    JobInactive, "JOB_INACTIVE", FailedPrecondition, "leave the job: it is not to run";
    Unfeasible, "UNFEASIBLE", FailedPrecondition, "choose another host";
    RolloutLimit, "ROLLOUT_LIMIT", FailedPrecondition,
        "wait until more partitions run, or raise strategy.max_unavailable";
    NotEvictable, "NOT_EVICTABLE", FailedPrecondition,
        "wait for the host, or declare it lost if it will not return";
    TokenInvalid, "TOKEN_INVALID", Unauthenticated, "make a new token with muster token create";
    TokenExpired, "TOKEN_EXPIRED", Unauthenticated, "make a new token with muster token create";
    TokenSpent, "TOKEN_SPENT", Unauthenticated, "make a new token with muster token create";
    TokenKind, "TOKEN_KIND", Unauthenticated, "use a token made for this purpose";
    LastAdmin, "LAST_ADMIN", FailedPrecondition, "make another operator admin first";
    UnknownIdentityProvider, "UNKNOWN_IDENTITY_PROVIDER", NotFound, "apply the identity provider first, or see `muster get providers`";
    Claims, "CLAIMS", InvalidArgument, "name the claims that people must have, such as groups: store-ops";
    RoleLimit, "ROLE_LIMIT", InvalidArgument, "limit viewer, support, tunnel or deployer in a tenant; see docs/roles.md";
    NoBinding, "NO_BINDING", PermissionDenied, "ask an admin of the control plane for a role binding";
    SignInEnded, "SIGN_IN_ENDED", Unauthenticated, "sign in again with `muster login`, or in the console";
    LastNode, "LAST_NODE", FailedPrecondition, "add another control node first";
    NodeRemoved, "NODE_REMOVED", PermissionDenied,
        "remove its data folder and join it anew with a token: `muster control add` makes one";
    RulesUnknown, "RULES_UNKNOWN", FailedPrecondition,
        "upgrade or remove the control nodes that do not know the level";
    RulesBackwards, "RULES_BACKWARDS", FailedPrecondition, "keep the level: it only rises";
    RulePanicked, "RULE_PANICKED", FailedPrecondition,
        "this is a bug in muster: report it with the log of a control node, and leave out this change until it is fixed";
    UnknownObject, "UNKNOWN_OBJECT", NotFound, "correct the name, or list the resources of this kind";
    NoRollout, "NO_ROLLOUT", FailedPrecondition, "update the deployment first";
    UpdateUnfinished, "UPDATE_UNFINISHED", FailedPrecondition, "finish the update, take it back, or leave out --now";
    WorkPending, "WORK_PENDING", Aborted, "repeat the change when the earlier one has reached all clusters";
    CanaryInvalid, "CANARY_INVALID", FailedPrecondition, "name clusters on which the deployment runs";
    NotAwaitingApproval, "NOT_AWAITING_APPROVAL", FailedPrecondition, "see `muster rollout status`";
    OtherGeneration, "OTHER_GENERATION", FailedPrecondition, "look at the present generation, and promote that";
    MigrationUnknown, "MIGRATION_UNKNOWN", FailedPrecondition, "check the data of the migration, then use `muster retry`";
    ProbeInvalid, "PROBE_INVALID", InvalidArgument, "correct the probe; docs/manifests.md has its fields";
    PortInvalid, "PORT_INVALID", InvalidArgument, "give each port a number of its own or none, and a wasm application no ports";
    ProcessInvalid, "PROCESS_INVALID", InvalidArgument, "correct the field; docs/manifests.md has its rule";
    UnknownContent, "UNKNOWN_CONTENT", NotFound, "push it first, or correct the name";
    TagSyntax, "TAG_SYNTAX", InvalidArgument,
        "use 1 to 128 characters of A-Z, a-z, 0-9, '_', '.', '-', starting with a letter, a digit or '_'";
    ObjectField, "OBJECT_FIELD", InvalidArgument, "correct the field; docs/manifests.md has its rule";
    NotRunning, "NOT_RUNNING", FailedPrecondition, "see `muster get jobs` for the jobs that run";
    UnknownPort, "UNKNOWN_PORT", NotFound, "name a declared port, or one application of a private network";
    NotSigned, "NOT_SIGNED", FailedPrecondition, "sign the image with a key of the policy, and repeat the command";
    NotCertified, "NOT_CERTIFIED", FailedPrecondition, "see `muster release show`, and have the version certified";
    NotValidated, "NOT_VALIDATED", FailedPrecondition, "wait for these validators, or certify with --override";
    UpdatePath, "UPDATE_PATH", FailedPrecondition, "deploy one of those versions first";
    UnknownRelease, "UNKNOWN_RELEASE", NotFound, "see `muster release list`";
    UnknownRun, "UNKNOWN_RUN", NotFound, "see `muster release show` for the runs";
    Submitted, "SUBMITTED", AlreadyExists, "submit another version";
    NoPackage, "NO_PACKAGE", FailedPrecondition, "apply a package with the product's name and this version, or submit with --image";
    Retired, "RETIRED", FailedPrecondition, "use another version";
    NotOffered, "NOT_OFFERED", NotFound, "ask the owner to name this tenant among the product's subscribers";
    NotValidator, "NOT_VALIDATOR", PermissionDenied, "use the token of `muster validator token`, and see `muster get validators`";
    RunEnded, "RUN_ENDED", FailedPrecondition, "take the next version";
    RunPhase, "RUN_PHASE", FailedPrecondition, "report pre_run, running, post_run and the result in this order";
    RunFile, "RUN_FILE", InvalidArgument, "correct the upload; docs/releases.md has its limits";
    NoLogs, "NO_LOGS", FailedPrecondition, "upload a log first, or state no_logs_reason";
    Comment, "COMMENT", InvalidArgument, "write one line of 1 to 1,000 bytes";
    UnknownVolume, "UNKNOWN_VOLUME", NotFound, "see `muster get volumes`";
    ReleaseMoved, "RELEASE_MOVED", FailedPrecondition,
        "keep release name and namespace; or deploy under another name, copy the data, and delete this deployment";
    KeepReleases, "KEEP_RELEASES", FailedPrecondition, "ask to keep the releases in the first request, and without force";
    AgentTooOld, "AGENT_TOO_OLD", FailedPrecondition, "upgrade that agent first: repeat `muster cluster import`";
    KubernetesVersion, "KUBERNETES_VERSION", FailedPrecondition, "choose an allowed version, or leave the host out";
    KubernetesHost, "KUBERNETES_HOST", FailedPrecondition, "give the host a cluster of its own, or leave it out";
    RemovalUnconfirmed, "REMOVAL_UNCONFIRMED", FailedPrecondition, "confirm the loss of the data in deleteData";
    RequestReused, "REQUEST_REUSED", InvalidArgument, "send each request with a request id of its own";
    ProfileInvalid, "PROFILE_INVALID", InvalidArgument, "correct the field; docs/catalog.md has its rule";
    Parameters, "PARAMETERS", InvalidArgument, "correct these values; `muster catalog show` lists the parameters";
    SingleDeployment, "SINGLE_DEPLOYMENT", AlreadyExists, "change that deployment instead";
    HiddenPackage, "HIDDEN_PACKAGE", FailedPrecondition, "deploy a package that requires it, or ask an admin of the whole cluster";
    RequirementCycle, "REQUIREMENT_CYCLE", InvalidArgument, "remove one of these requirements";
    RequirementUnmet, "REQUIREMENT_UNMET", FailedPrecondition, "deploy the required package first";
    NoExtensions, "NO_EXTENSIONS", FailedPrecondition, "name a tenant with `muster catalog source`";
    TaskInvalid, "TASK_INVALID", InvalidArgument, "correct the field; docs/tasks.md and docs/databases.md have its rule";
    TaskImmutable, "TASK_IMMUTABLE", AlreadyExists, "use another name, or delete the resource first";
    NoTargets, "NO_TARGETS", FailedPrecondition, "see `muster get clusters` for names and labels";
    SourceForbidden, "SOURCE_FORBIDDEN", PermissionDenied, "remove it from the repository, and make this change by hand";
    OtherSource, "OTHER_SOURCE", FailedPrecondition, "choose another name, or let the other source release it first";
    SourceRoles, "SOURCE_ROLES", PermissionDenied, "ask somebody who has all roles of the source";
    ControlAlerts, "CONTROL_ALERTS", PermissionDenied, "ask an admin of the whole control plane to make this change by hand";
    AdminPrograms, "ADMIN_PROGRAMS", PermissionDenied, "ask an admin to choose the programs that hosts run as root";
    SourcePaused, "SOURCE_PAUSED", FailedPrecondition, "set spec.paused to false first";
    NotWaiting, "NOT_WAITING", FailedPrecondition, "see `muster source status` for the newest commit";
    NotApproved, "NOT_APPROVED", FailedPrecondition, "approve the commit with `muster source approve`";
    BackupFailed, "BACKUP_FAILED", FailedPrecondition, "see `muster get backups`";
    NewerBackup, "NEWER_BACKUP", FailedPrecondition,
        "deploy that version first, or add --allow-newer if the older one can read its data";
    WrittenSince, "WRITTEN_SINCE", FailedPrecondition, "add --overwrite, or name the volume with --empty";
    Replacement, "REPLACEMENT", FailedPrecondition, "see `muster get hosts`";
    Restoring, "RESTORING", FailedPrecondition, "wait, or run `muster volume restore` with --cancel";
    NoBackup, "NO_BACKUP", FailedPrecondition, "see `muster get backups` and `muster get backuppolicies`";
    NoRehearsal, "NO_REHEARSAL", FailedPrecondition, "see `muster get rehearsals` and docs/rehearsals.md";
}

impl Code {
    /// A rejection with this code; `message` is one sentence.
    pub fn reject(self, message: impl Into<String>) -> Rejection {
        Rejection {
            class: self.class(),
            code: self.as_str().into(),
            message: message.into(),
            field: String::new(),
            remedy: self.remedy().into(),
            details: BTreeMap::new(),
        }
    }
}

impl Rejection {
    /// The resource that is in the way, such as `clusters/north`.
    pub fn holder(&self) -> Option<String> {
        self.details
            .get("by")
            .cloned()
            .or_else(|| crate::replay::legacy_text::route_holder(&self.message))
    }

    /// Sets the path of the rejected field.
    #[must_use]
    pub fn at(mut self, field: impl Into<String>) -> Self {
        self.field = field.into();
        self
    }

    /// Adds a fact for programs.
    #[must_use]
    pub fn with(mut self, key: &str, value: impl Display) -> Self {
        self.details.insert(key.into(), value.to_string());
        self
    }

    /// Puts `outer` before the path of the field.
    #[must_use]
    pub(crate) fn within(mut self, outer: &str) -> Self {
        self.field = match (self.field.as_str(), outer) {
            ("", outer) => outer.into(),
            (field, outer) => format!("{outer}.{field}"),
        };
        self
    }
}
