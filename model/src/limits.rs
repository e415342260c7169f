//! All limits and durations of the domain.
//!
//! They are constants, not settings, because every control node must decide alike. A change needs a
//! new feature level (`feature_level`).

/// How long a copy must run before it counts as running, in ms.
pub const ANTI_FLAP_MS: u64 = 10_000;
/// How long a new deployment without a target cluster shows DEPLOYING, in ms.
pub const NO_TARGET_GRACE_MS: u64 = 30_000;
/// How long a job may take until it runs its current spec, in ms, unless its strategy says otherwise.
pub const PROGRESS_DEADLINE_MS: u64 = 600_000;
/// How long a host may still take back an update that has proved healthy, in ms.
pub const PROBATION_MS: u64 = 600_000;
/// A health check without a start period fails no update sooner than this after the start, in ms.
pub const MIN_START_MS: u64 = 60_000;
/// Shortest progress deadline, in ms. It includes the anti-flap time.
pub const PROGRESS_DEADLINE_MIN_MS: u64 = ANTI_FLAP_MS + 5_000;
/// Longest progress deadline, in ms.
pub const PROGRESS_DEADLINE_MAX_MS: u64 = 86_400_000;
/// How long the end of a rollout waits for a host that was lost during its download, in ms.
pub const DOWNLOAD_BREAK_MS: u64 = 300_000;
/// How long the download of a lost host still puts off progress deadlines, in ms.
pub const DOWNLOAD_ABSENCE_MS: u64 = 86_400_000;
/// How long a `replace` job waits for a lost host before it gets a second copy, in ms.
pub const REPLACE_GRACE_MS: u64 = 60_000;
/// Longest time by which a `stop` job may outlive its host's lease, in ms.
pub const STOP_AFTER_MAX_MS: u64 = 86_400_000;
/// Largest difference between the times of a request id and of its log entry, in ms.
pub const REQUEST_WINDOW_MS: u64 = 600_000;
/// Most remembered answers.
pub const REQUESTS_MAX: usize = 100_000;
/// Most remembered answers at which a request id further ahead than [`REQUEST_AHEAD_MS`] is still
/// accepted. When there are too many answers, those with the earliest ids are dropped, and still
/// earlier ids are rejected from then on. So this limit keeps a client with a fast clock from
/// shutting out clients with correct clocks.
pub const REQUESTS_AHEAD_MAX: usize = REQUESTS_MAX / 2;
/// How far ahead of its log entry a request id may always be, in ms.
pub const REQUEST_AHEAD_MS: u64 = 10_000;
/// How long the state's time may stand still after a clock was set back, in ms. It is a little ahead of the
/// clock after each change of leader, and must not gain from that.
pub const STANDSTILL_MS: u64 = 60_000;
/// Most items of a command with a request id and one answer per item: it bounds the remembered
/// answer.
pub const REMEMBERED_ITEMS_MAX: usize = 256;

/// Attempts after which a job is degraded and retried only every ten minutes.
pub const RETRY_ATTEMPTS: u32 = 10;

/// Failed attempts after which a job that ran before a restart or an operation counts as broken by it.
pub const BROKEN_ATTEMPTS: u32 = 3;

/// Most items of a command, and most resources one `AdvanceTime` touches.
pub const ITEMS_MAX: usize = 4_096;
/// Most removed control nodes that are remembered; the highest ids stay.
pub const REMOVED_NODES_MAX: usize = 1_024;
/// Most commands in a batch.
pub const BATCH_MAX: usize = 500;
/// Most entries of `waiting_on`.
pub const WAITING_ON_MAX: usize = 20;
/// Most earlier specs a deployment keeps.
pub const REVISIONS_MAX: usize = 20;

/// Most labels of a resource.
pub const LABELS_MAX: usize = 64;
/// Most bytes of annotations of a resource.
pub const ANNOTATIONS_MAX_BYTES: usize = 256 << 10;
/// Most characters of a display name.
pub const DISPLAY_NAME_MAX: usize = 40;
/// Most bytes of a version text.
pub const VERSION_MAX_BYTES: usize = 40;
/// Most members of a cluster.
pub const MEMBERS_MAX: usize = 10_000;
/// Most hosts of a cluster with `peers`, each of which connects to all others.
pub const PEERS_MAX: usize = 16;
/// Most clusters a deployment lists.
pub const TARGETS_MAX: usize = 50;
/// Most pairs of a selector.
pub const SELECTOR_MAX: usize = 10;
/// Longest text of a selector, in bytes.
pub const SELECTOR_BYTES_MAX: usize = 4_096;
/// Most applications with overrides.
pub const OVERRIDES_MAX: usize = 100;
/// Most applications of a package.
pub const APPLICATIONS_MAX: usize = 100;
/// Most artifacts of an application.
pub const ARTIFACTS_MAX: usize = 100;
/// Most zones an application names.
pub const ZONES_MAX: usize = 32;
/// The ports that muster gives to jobs on hosts that state no range: from this one
pub const PORT_FROM: u16 = 20_000;
/// .. to this one.
pub const PORT_TO: u16 = 32_000;
/// Most ports of an application.
pub const PORTS_MAX: usize = 32;
/// Most ports of a container in a private network, which may publish ranges.
pub const PUBLISHED_PORTS_MAX: usize = 1_024;
/// Most replicas of the applications of a group together. Placing each looks at all others.
pub const GROUP_JOBS_MAX: u64 = 256;
/// Most aliases, and most static addresses, of a container.
pub const NETWORK_NAMES_MAX: usize = 64;
/// Longest time between two checks of a probe, and longest delay, in seconds.
pub const PROBE_SECONDS_MAX: u32 = 3_600;
/// Longest start period of a readiness probe, in seconds.
pub const START_PERIOD_SECONDS_MAX: u32 = 86_400;
/// Most checks in a row that a probe may need.
pub const PROBE_CHECKS_MAX: u32 = 1_000;
/// Most addresses of a host.
pub const HOST_ADDRESSES_MAX: usize = 16;
/// Most waves of a strategy.
pub const WAVES_MAX: usize = 20;
/// Longest time for which the clusters of a wave are watched, in ms: 30 days.
pub const SOAK_MAX_MS: u64 = 30 * 24 * 3_600_000;
/// Most overrides for some of the clusters.
pub const CLUSTER_OVERRIDES_MAX: usize = 1_000;
/// Most partitions of an application.
pub const PARTITIONS_MAX: u32 = 65_535;
/// Most jobs of a deployment on all its clusters when it is applied.
pub const JOBS_MAX: u64 = 1_000_000;
/// Most environment variables of an application or override.
pub const ENV_MAX: usize = 256;
/// Most bytes of environment of an application or override.
pub const ENV_MAX_BYTES: usize = 64 << 10;
/// Most values of a secret.
pub const SECRET_KEYS_MAX: usize = 256;
/// Most bytes of a secret.
pub const SECRET_MAX_BYTES: usize = 1 << 20;
/// Longest graceful stop, in ms.
pub const STOP_GRACE_MAX_MS: u64 = 600_000;
/// Longest graceful stop of a `stop` job, in ms: it must fit into a lease.
pub const FENCED_STOP_GRACE_MAX_MS: u64 = 10_000;
/// Most arguments of a program.
pub const ARGUMENTS_MAX: usize = 256;
/// Bytes of a program's arguments together.
pub const ARGUMENT_MAX_BYTES: usize = 64 << 10;
/// Most files of an application.
pub const FILES_MAX: usize = 64;
/// Bytes of an application's files together, with their paths.
pub const FILES_MAX_BYTES: usize = 128 << 10;
/// Bytes of a chart's values that the state holds. Larger ones are in the content store.
pub const CHART_VALUES_MAX_BYTES: usize = 128 << 10;
/// Bytes of the different placeholders for labels in one object of stored values.
pub const PLACEHOLDERS_MAX_BYTES: usize = 16 << 10;
/// Most objects of values, single values, secrets and ignored resources of a chart, each.
pub const CHART_ITEMS_MAX: usize = 1_024;
/// Longest wait for a hook of a chart, in ms.
pub const CHART_TIMEOUT_MAX_MS: u64 = 6 * 3_600_000;
/// Most volumes, and most devices, of an application.
pub const VOLUMES_MAX: usize = 64;
/// Most volumes that the agent of a host can report.
pub const HOST_VOLUMES_MAX: usize = 65_536;
/// Most changed files of a volume that control knows by name.
pub const CHANGED_FILES_MAX: usize = 10;
/// Longest path in a container, in bytes.
pub const PATH_MAX_BYTES: usize = 1_024;
/// Most bytes of certificates of a registry.
pub const REGISTRY_CA_MAX_BYTES: usize = 256 << 10;
/// Most log sinks of a tenant. A host sends each line to all that select it.
pub const LOG_SINKS_MAX: usize = 8;
/// Most bytes of certificates of a log sink. They travel to its hosts in each session.
pub const LOG_SINK_CA_MAX_BYTES: usize = 32 << 10;
/// Most deployments that a log sink names.
pub const LOG_SINK_DEPLOYMENTS_MAX: usize = 100;
/// Backup policies of a tenant.
pub const BACKUP_POLICIES_MAX: usize = 32;
/// Deployments that a backup policy names.
pub const BACKUP_DEPLOYMENTS_MAX: usize = 100;
/// Most scopes of npm that one registry reserves.
pub const RESERVED_SCOPES_MAX: usize = 100;
/// Longest scope of npm without its `@`, in bytes.
pub const NPM_SCOPE_MAX_BYTES: usize = 211;
/// Most paths that a host offers to jobs.
pub const HOST_PATHS_MAX: usize = 64;
/// Largest layer or other content of a repository, in bytes.
pub const CONTENT_MAX_BYTES: u64 = 1 << 40;
/// Most blobs and manifests that one manifest names.
pub const CONTENT_USES_MAX: usize = 10_000;
/// Longest media type, in bytes.
pub const MEDIA_TYPE_MAX_BYTES: usize = 255;
/// Longest tag, in bytes.
pub const TAG_MAX_BYTES: usize = 128;
/// Largest image in bytes.
pub const IMAGE_MAX_BYTES: u64 = 1 << 30;
/// Most memory a limit or a capacity may name, in bytes.
pub const MEMORY_MAX_BYTES: u64 = 1 << 50;
/// Most thousandths of a CPU a limit or a capacity may name.
pub const CPU_MAX_MILLIS: u64 = 100_000_000;
/// Most components of a host.
pub const COMPONENTS_MAX: usize = 256;
/// Longest text in facts of a host, in bytes.
pub const FACT_MAX_BYTES: usize = 256;
/// Longest text about a job's trouble or error, in bytes; longer ones are cut.
pub const TEXT_MAX_BYTES: usize = 1_024;
/// Most uses of a token.
pub const TOKEN_USES_MAX: u32 = 10_000;
/// Longest life of a token, in ms: a year.
pub const TOKEN_LIFE_MAX_MS: u64 = 366 * 24 * 3_600_000;
/// The usual and longest life of a token for images, in ms.
pub const IMAGE_TOKEN_LIFE_MS: u64 = 1_096 * 24 * 3_600_000;
/// Most tokens at a time.
pub const TOKENS_MAX: usize = 10_000;
/// Longest address of a control node, in bytes.
pub const ADDRESS_MAX_BYTES: usize = 255;

/// Longest reason or comment of a release or run, in bytes.
pub const COMMENT_MAX_BYTES: usize = 1_000;
/// Most versions that a release names as those which it updates.
pub const FROM_VERSIONS_MAX: usize = 100;
/// Most versions that a deployment remembers as those which it ran.
pub const RAN_VERSIONS_MAX: usize = 200;
/// With this many entries in the history of a release, a new one replaces the oldest that no operator made.
pub const RELEASE_NOTES_MAX: usize = 500;
/// After this many lab faults and expired leases a version is not offered to that validator again.
pub const RUN_ATTEMPTS_MAX: usize = 10;
/// Time after a lab's fault until the version is offered again, in ms.
pub const RUN_ERROR_PAUSE_MS: u64 = 60_000;
/// Shortest lease of a run, in ms.
pub const RUN_LEASE_MIN_MS: u64 = 1_000;
/// Longest lease of a run, in ms.
pub const RUN_LEASE_MAX_MS: u64 = 7 * 24 * 3_600_000;
/// Most bytes in all files of a run.
pub const RUN_MAX_BYTES: u64 = 256 << 20;
/// Most parts in all files of a run.
pub const RUN_PARTS_MAX: usize = 2_000;
/// With this many steps in a run, a comment replaces the one before.
pub const RUN_STEPS_MAX: usize = 100;
/// Most profiles of a package.
pub const PROFILES_MAX: usize = 100;
/// Most parameters of a profile, and most values of a deployment for them.
pub const PARAMETERS_MAX: usize = 256;
/// Longest value of a parameter, in bytes.
pub const PARAMETER_MAX_BYTES: usize = 16 << 10;
/// Most suggested values of a parameter.
pub const SUGGESTIONS_MAX: usize = 100;
/// Longest validator of a parameter, in bytes.
pub const VALIDATOR_MAX_BYTES: usize = 512;
/// Most requirements of a profile.
pub const REQUIREMENTS_MAX: usize = 100;
/// Longest chain of required deployments that one command creates or updates.
pub const REQUIREMENT_DEPTH_MAX: u32 = 8;
/// Longest display name in the catalog, in characters.
pub const TITLE_MAX: usize = 100;
/// Longest description in the catalog, in characters.
pub const DESCRIPTION_MAX: usize = 4_000;
/// Largest icon of a package, in bytes.
pub const ICON_MAX_BYTES: usize = 1 << 20;
/// Longest reason for a change, in bytes.
pub const REASON_MAX_BYTES: usize = 1_000;
/// Most sign-ins and links of one operator; a further one ends the oldest.
pub const SIGN_INS_MAX: usize = 20;
/// Most sign-ins of one CI subject, which all parallel jobs of a branch share; a further one ends the oldest.
pub const CI_SIGN_INS_MAX: usize = 500;
/// Most sign-ins through one identity provider; a further one ends the oldest. They do not count for [`TOKENS_MAX`].
pub const PROVIDER_SIGN_INS_MAX: usize = 2_000;
/// Longest sign-in of a person, in ms.
pub const SIGN_IN_MAX_MS: u64 = 12 * 3_600_000;
/// Longest sign-in of a CI job, in ms.
pub const CI_SIGN_IN_MAX_MS: u64 = 3_600_000;
/// Most identity providers.
pub const IDENTITY_PROVIDERS_MAX: usize = 16;
/// Longest URL, id, scope, subject, name or bound claim of an identity provider, in bytes.
pub const PROVIDER_TEXT_MAX_BYTES: usize = 1_024;
/// Most scopes of an identity provider.
pub const PROVIDER_SCOPES_MAX: usize = 32;
/// Longest client secret as it is stored: encrypted, and in hexadecimal.
pub const PROVIDER_SECRET_MAX_BYTES: usize = 32 << 10;
/// Most bytes of the claims of one sign-in.
pub const CLAIMS_MAX_BYTES: usize = 64 << 10;
/// Most claims of one role binding.
pub const BINDING_CLAIMS_MAX: usize = 16;
/// Most deployments to which one role binding is limited.
pub const BINDING_DEPLOYMENTS_MAX: usize = 100;
/// Time after which an attempt of a task is stopped, unless the task says otherwise.
pub const TASK_TIMEOUT_MS: u64 = 600_000;
/// Longest timeout, deadline and delay of a task: 366 days.
pub const TASK_TIME_MAX_MS: u64 = 366 * 86_400_000;
/// Most retries of a run.
pub const TASK_RETRIES_MAX: u32 = 100;
/// Most tasks and databases of a tenant.
pub const TASKS_MAX: usize = 2_000;
/// Most orders for tasks that a host has at a time.
pub const HOST_TASKS_MAX: usize = 64;
/// Finished temporary tasks that a tenant keeps.
pub const TEMPORARY_TASKS_KEPT: usize = 100;
/// Targets that these tasks have together. The newest task stays, however many it has.
pub const TEMPORARY_TARGETS_KEPT: u64 = 50_000;
/// Runs that a target keeps.
pub const TASK_RUNS_KEPT: usize = 10;
/// Earlier runs of tasks and databases that a tenant keeps, beside the present run of each target.
pub const TENANT_RUNS_KEPT: usize = 50_000;
/// Bytes that are kept from the end of a run's output.
pub const TASK_OUTPUT_MAX_BYTES: usize = 64 << 10;
/// Most bytes of output that a tenant keeps.
pub const TENANT_OUTPUT_MAX_BYTES: usize = 64 << 20;
/// Most migrations of an application.
pub const MIGRATIONS_MAX: usize = 16;
/// Migrations of other versions that a deployment remembers for each cluster.
pub const MIGRATIONS_KEPT: usize = 200;
/// Longest name in PostgreSQL, which would cut a longer one silently.
pub const SQL_NAME_MAX_BYTES: usize = 63;
/// Most bytes of the certificates that a database trusts.
pub const CA_BYTES_MAX: usize = 64 << 10;
/// Most routes of a tenant.
pub const ROUTES_MAX: usize = 10_000;
/// Hosts of a tenant's routes times its routes without an exact host, which nginx needs once for each host.
pub const SHARED_ROUTES_MAX: usize = 100_000;
/// Longest path prefix of a route, in bytes.
pub const ROUTE_PATH_MAX_BYTES: usize = 512;
/// Most ports in the routing table of a cluster, which has to fit into one message.
pub const ROUTED_PORTS_MAX: usize = 50_000;
/// Deepest nesting of regions.
pub const REGION_DEPTH_MAX: usize = 5;
/// Most runs of operations that a host keeps. The oldest that has ended goes first.
pub const HOST_RUNS_MAX: usize = 20;
/// Most host configurations of a tenant.
pub const HOST_CONFIGS_MAX: usize = 64;
/// Longest name of a host configuration, in bytes. That of its operation is longer.
pub const CONFIG_NAME_MAX_BYTES: usize = 50;
/// Most permissions of a host configuration, and most settings.
pub const CONFIG_ENTRIES_MAX: usize = 100;
/// Most files of a host configuration.
pub const CONFIG_FILES_MAX: usize = 32;
/// Most text in the files, settings and command of a host configuration, in bytes.
pub const CONFIG_MAX_BYTES: usize = 64 << 10;
/// Most hosts that one step of an operation changes.
pub const OPERATION_STEPS_MAX: usize = 256;
/// Most steps that the checks of one command take for the packages and deployments of a tenant. A step is about 1 ns.
pub const CHECK_STEPS_MAX: u64 = 300_000_000;
/// Most steps that the log may spend on the validators in one command of a tenant. It leaves out further values.
pub const MATCH_STEPS_MAX: u64 = 100_000_000;
/// Most values in a JSON document that is read as a whole.
pub const JSON_VALUES_MAX: usize = 250_000;
/// Most Git sources of a tenant.
pub const SOURCES_MAX: usize = 100;
/// Time between two polls of a Git source, unless the source says otherwise.
pub const SOURCE_INTERVAL_MS: u64 = 60_000;
/// Shortest time between two polls.
pub const SOURCE_INTERVAL_MIN_MS: u64 = 5_000;
/// Longest time between two polls.
pub const SOURCE_INTERVAL_MAX_MS: u64 = 86_400_000;
/// Longest ref and folder of a source, and the bytes that are kept of the name of a file, a subject or an author.
pub const SOURCE_NAME_MAX_BYTES: usize = 255;
/// Most resources of a source, and most changes and deletions of a commit. A Compose project is up to three resources.
pub const INVENTORY_MAX: usize = 3 * BATCH_MAX;
/// Commits that a source keeps.
pub const COMMITS_KEPT: usize = 20;
/// Longest id of a commit: a SHA-256 in hexadecimal.
pub const COMMIT_ID_MAX_BYTES: usize = 64;
/// Errors, warnings and removals that are kept of a commit, of each.
pub const COMMIT_NOTES_KEPT: usize = 10;
/// Changed resources that are kept of a commit.
pub const COMMIT_CHANGES_KEPT: usize = 50;
/// Most bytes of labels and specs that a source keeps to show manual changes.
pub const DRIFT_MAX_BYTES: u64 = 1 << 20;

/// A default wave is at most this many times as large as all earlier ones together.
pub const WAVE_GROWTH: usize = 3;
/// Most clusters of a deployment whose first wave has no soak by default.
pub const SMALL_FLEET_MAX: usize = 10;
/// The default soak of the first wave in a larger fleet, in ms.
pub const FIRST_SOAK_MS: u64 = 60_000;

/// Most pinned clusters of a deployment.
pub const PINS_MAX: usize = 100;
/// Most different versions and settings among them.
pub const PINNED_VERSIONS_MAX: usize = 5;
/// The pins that a cluster remembers, for the copies of its data.
pub const PINNED_PERIODS_MAX: usize = 5;

/// Most clusters in the canary of an update.
pub const CANARY_MAX: usize = 1_000;
/// The time for which a busy application may defer a restart, unless it states another one, in ms.
pub const DEFER_MS: u64 = 3_600_000;
/// The longest such time that it may state, in ms.
pub const DEFER_MAX_MS: u64 = 7 * 24 * 3_600_000;
/// Most rules in `signedBy`, and most prefixes and keys in each.
pub const SIGNATURE_RULES_MAX: usize = 100;
