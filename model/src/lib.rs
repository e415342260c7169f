//! The domain of muster: resources, commands, events, and the functions `decide` and `evolve`.
//!
//! `decide(&State, &Context, &Command)` rejects a command or returns events. `evolve` applies
//! events; it is the only writer of state and never fails. Both are pure: no IO, no async, no
//! clock, no randomness, no hash order. The replicated log holds commands, so every control node
//! decides alike.
//!
//! Reading order: [`Name`], [`Meta`], the resources ([`Tenant`], [`Host`], [`Cluster`],
//! [`Package`], [`Deployment`], [`Job`]), [`Command`], then `decide`, `evolve`, `rollup`,
//! `invariants`.

mod access;
mod alert;
mod apply;
mod backup;
mod catalog;
mod command;
mod common;
mod decide;
mod deployer;
mod deployment;
mod event;
mod evolve;
mod fleet;
mod host_config;
mod infrastructure;
pub mod invariants;
mod job;

pub mod limits;
mod object;
mod people;
mod placeholder;
mod planted;
mod rehearsal;
pub mod rejection;
mod release;
mod replay;
mod route;
mod source;
mod state;
mod steps;
mod task;
mod volume;

pub use access::{
    BindingLimit, Caller, ControlNode, ExtraRoles, RemovedNode, Role, RoleBinding, RoleLimit,
    RoleLimits, Scope, SignIn, Token, TokenKind,
};
pub use alert::*;
pub use apply::{ApplyResult, Stamp};
pub use backup::*;
pub use catalog::chart::{
    CHART_FLAWS, CHART_PLACEHOLDER, CHART_SECRET, CHART_SECRET_TYPE, ChartCleanup, ChartSpec,
    IgnoredResource, NO_MIRROR, OTHER_IMAGE, PathStep, SecretKey, is_pod_name, is_use_by_pods,
    pinned_image, value_path, without_tag,
};
pub use catalog::container::{
    ContainerOptions, DEFAULT_CAPABILITIES, Dns, FURTHER_CAPABILITIES, Privileges, capability_name,
};
pub use catalog::content::*;
pub use catalog::executable::{ROOT, UNPRIVILEGED};
pub use catalog::extension::{CatalogCommand, EXTENSION_LABEL};
pub use catalog::grant::{CDI_ALL, Grant, cdi_name};
pub use catalog::group::{RestartPolicy, StartCondition};
pub use catalog::image_containers::ImageContainers;
pub use catalog::lasting_address::{ADDRESS, parse_lasting_address};
pub use catalog::needed::{EXPIRES_ANNOTATION, Expiry, IDLE_IMAGES_ANNOTATION};
pub use catalog::network::{MEMBERS_PORT, Network, Protocol, PublishedPort, parse_subnet};
pub use catalog::npm::{ContentReplacement, NPM_METADATA, npm_tag, npm_unpublished_tag};
pub use catalog::package::{
    Application, Image, ImageOrigin, ImageParts, OnDisconnect, Package, Value, ValuePart, Version,
};
pub use catalog::parameter::{Parameter, ParameterType, ParameterValues, parse_boolean};
pub use catalog::passwords::{FILE_PASSWORD_VARIABLE, FilePermissions, PASSWORD_VARIABLE};
pub use catalog::process::{FileOptions, Process};
pub use catalog::profile::{CatalogEntry, Profile, Requirement};
pub use catalog::prune::{Prunable, Prune, PruneLimits};
pub use catalog::reservations::Reservations;
pub use catalog::serving::{
    PortNumbers, Probe, ProbeCheck, ProbePort, Probes, ReplicaMode, ServiceSpec,
};
pub use catalog::sources::{SOURCES_ANNOTATION, image_source};
pub use catalog::stand_ins::{
    FLAG_KEY, NUMBER_OF_VALUES, field_path, merge_values, stand_in, stand_ins, stands_for_number,
};
pub use catalog::tuning::{
    HOST_GATEWAY, TMPFS_FLAGS, ULIMITS, Ulimit, extra_host, is_tmpfs_option, shared_tmpfs,
};
pub use catalog::volume::{ALWAYS_OFFERED, Volume};
pub use command::{Command, Context, Draft, HostProfile, JobAssignment, Report, RequestId};
pub use common::added::{Added, FIRST_LEVEL, added_variant, at_level};
pub use common::digest::{BadDigest, Digest};
pub use common::expression::{LabelExpression, LabelTerm};
pub use common::feature_level::{FEATURE_LEVEL_MAX, FEATURE_LEVEL_MIN};
pub use common::id::{Assignment, NodeId, Revision, Uid};
pub use common::json::{JsonCount, JsonTooLarge, check_json_size};
pub use common::meta::{
    Condition, Deletion, Indicator, Labels, Meta, OwnerRef, Status, is_label_key, is_label_value,
};
pub use common::name::{BadName, Name};
pub use common::repository_address::{RepositoryAddress, RepositoryKind};
pub use common::retry;
pub use common::small_map::SmallMap;
pub use common::streak::Streak;
pub use common::time::{Clock, Timestamp};
pub use decide::{
    Matcher, PARAMETER_DETAIL, ParameterProblem, STEPS_DETAIL, decide, is_evictable, is_placeable,
    rollout_allowance,
};
pub use deployer::Deployer;
pub use deployment::generation::{
    FailedChange, GenerationEvidence, GenerationNote, NOW_ANNOTATION, REASON_ANNOTATION,
    ROLLBACK_ANNOTATION,
};
pub use deployment::labels::PinnedEntries;
pub use deployment::pin::{
    PinAction, PinChange, PinRenewal, PinRequest, PinnedPeriod, Pins, SitePin, pin_step,
};
pub use deployment::prefetch::{ImageTransfer, UpcomingImages, WholeLayer};
pub use deployment::progress::RolloutProgress;
pub use deployment::remaining::RemainingJobs;
pub use deployment::requirements::Dependencies;
pub use deployment::restart::{
    ClusterRestart, Restart, RestartPhase, RestartScope, RestartStep, restart_step,
};
pub use deployment::rollout::probation::{FinishedUpdate, OpenProbation, REGRESSION, UNSTABLE};
pub use deployment::rollout::{
    CANARY_ANNOTATION, EarlierSpec, HaltCause, OnFailure, Rollout, RolloutPhase, RolloutStep, Wave,
    WaveClusters, rollout_step,
};
pub use deployment::settings::{ProcessOverride, is_template};
pub use deployment::stopped::StoppedOn;
pub use deployment::upcoming::{StabilizingJobs, UpcomingByDeployment, UpcomingChanges};
pub use deployment::waves::WaveMember;
pub use deployment::workload::{
    RESTARTS_HERE, expected_jobs, expected_jobs_on, expected_workload, has_stopped, is_synced,
    is_update,
};
pub use deployment::{
    ClusterOverride, Counts, Deployment, DeploymentCluster, DeploymentRevision, DeploymentSpec,
    DeploymentState, FrozenPartitions, Override, Strategy, Targets,
};
pub use event::{Event, RemovalReason, RetireReason, Summary, WrittenMeta};
pub use evolve::evolve;
pub use fleet::cluster::{Cluster, ClusterSpec};
pub use fleet::fleet_lease::FleetLease;
pub use fleet::forward::{ForwardRecord, ForwardRoute, ForwardTarget, PortForward};
pub use fleet::host::{
    AgentCapabilities, Component, Contact, DriverKind, Facts, Host, HostState, Resources,
};
pub use fleet::lease::{Heartbeats, LeaseTimes, SessionStatus, session_status};
pub use fleet::readmission::Readmission;
pub use fleet::stop_after::StopWait;
pub use fleet::tenant::Tenant;
pub use fleet::theft::{Exposure, Theft, Thefts};
pub use host_config::{
    ConfigContent, ConfigFile, ConfigOrder, ConfigPart, ConfigRollout, ConfigStanding,
    ConfigVersion, DueHosts, HostConfig,
};
pub use infrastructure::*;
pub use job::counts::{LOOPBACK, NO_ANSWER};
pub use job::deferral::{DEFER_EXPIRED, DEFERRED};
pub use job::download::Download;
pub use job::failures::{JobFailures, without_retry_note};
pub use job::feasible::{Obstacle, feasible};
pub use job::group::{Group, Misfit};
pub use job::hold::Hold;
pub use job::newer::{LostRevisions, NewerJob, REDEPLOY_ANNOTATION};
pub use job::resolve::interpolate;
pub use job::rules::{GroupVersion, GuardTimes, UpdateRules, fixed_secrets};
pub use job::update::update_obstacle;
pub use job::{
    CurrentState, ExecRecord, HeldUpdate, Job, JobError, JobKey, JobProblem, Phase, Placement,
    ReportNumber, ScheduledState, Slot, Workload,
};
pub use object::*;
pub use people::{
    Claims, IdentityProvider, PeopleBinding, PeopleEvent, PeopleSelector, Person, PersonSignIn,
    PersonUse, ProviderSpec, TokenCreator,
};
pub use placeholder::{
    FailedValues, KeptLabels, LabelNote, MissingLabels, MissingSecret, PinKey, PinnedValues,
    is_name_pattern, label_placeholders,
};
pub use planted::PlantedBug;
pub use rehearsal::*;
pub use rejection::{Class, Outcome, Rejection, Reply};
pub use release::*;
pub use route::{
    Access, Endpoint, FreedPort, Lookup, NameCaller, Route, RoutingTable, Service, Way,
    changes_endpoints, internal_name, socket_address,
};
pub use source::{
    AppliedFields, AppliedSpec, Approval, COMPOSE_ANNOTATION, CommitCause, CommitError, CommitInfo,
    CommitResult, CommitWarning, IDLE_SERVICES_ANNOTATION, InventoryItem,
    JOINED_NETWORKS_ANNOTATION, Managed, ManagedKey, ManualChange, SeenCommit, SourceCommand,
    SourceGuard, SourceProblem, SourceStep, SourceSync,
};
pub use state::hash::HASH_FORMAT;
pub use state::index::in_contact;
pub use state::loader::StateLoader;
pub use state::narrow::NarrowedState;
pub use state::read::Order;
#[cfg(feature = "planted-bugs")]
pub use state::row_count::RowCount;
pub use state::table::Table;
pub use state::{DueItem, Globals, Key, Row, RowChange, State, Tombstone};
pub use steps::{
    ClusterList, DeploymentWork, PartChange, PendingWork, Work, WorkCursor, WorkEvent,
};
pub use task::*;
pub use volume::binding::{bound_hosts, hosts_with_copies, sharing_jobs};
pub use volume::claim::{ClaimFacts, ClaimObstacle};
pub use volume::expected::ExpectedData;
pub use volume::loss::{DataLoss, LossCause};
pub use volume::marks::{
    CopyConflict, DataConflict, DataMark, DataReport, FoundCopy, RunningCopy, data_doubt,
};
pub use volume::moves::{
    CopyProgress, DataMove, MoveCommand, MoveProgress, MoveStatus, MoveStep, MovedGroup,
};
pub use volume::replacement::{ReplaceHost, Replaced, ReplacedVolume, Succession, VolumeFate};
pub use volume::restore::{
    EarlierVolume, Restore, RestoreCommand, RestoreOptions, RestoreProgress, RestoreSet,
    RestoreSource, RestoreStep,
};
pub use volume::shipped::is_among_paths;
pub use volume::{DataOwner, StoredVolume, VolumeCommand, VolumeId, VolumeKey};
