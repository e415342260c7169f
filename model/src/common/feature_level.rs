//! Feature levels: differences in decisions between one level and the next.
//!
//! Each log entry carries the level it is decided by, and `decide` and `evolve` follow it. So all
//! replicas decide alike while binaries are replaced one by one, and an old log replays with its
//! old results. A change of decisions checks the level here.
//!
//! All changes of one release share a level, so only the first raises [`FEATURE_LEVEL_MAX`]. Each needs a golden script
//! of both levels, and another shape of a row needs another `HASH_FORMAT`.

/// From this level on operators can retry jobs.
pub(crate) const LEVEL_RETRY: u32 = 2;
/// From this level on removed control nodes are remembered, and rejected when they return.
pub(crate) const LEVEL_REMOVED_NODES: u32 = 2;
/// From this level on request ids far ahead of time may fill only
/// [`REQUESTS_AHEAD_MAX`](crate::limits::REQUESTS_AHEAD_MAX) of the remembered answers.
pub(crate) const LEVEL_IDS_AHEAD: u32 = 3;
/// From this level on numbers of partitions stay frozen until their deployment is deleted.
pub(crate) const LEVEL_FROZEN_PARTITIONS: u32 = 3;
/// From this level on a job counts as down in a rollout if it does not run on any reachable host,
/// even if another copy is on an unreachable one.
pub(crate) const LEVEL_VISIBLE_DOWN: u32 = 3;
/// From this level on a machine speaks for a host only after it joined as that host with a token.
/// So a distrusted machine cannot return with its old certificate when its host is registered
/// again.
pub(crate) const LEVEL_JOINED_HOSTS: u32 = 4;
/// From this level on a change is rejected as outdated only if a user changed the resource since: not if its
/// status did.
pub(crate) const LEVEL_USER_REVISION: u32 = 5;
/// From this level on request ids are compared with the clocks of the control nodes, and no longer with
/// the state's time, which is ahead of the clocks after one of them was wrong.
pub(crate) const LEVEL_CLOCK_SET_BACK: u32 = 5;

/// From this level on each cluster says which spec of a deployment it runs, and an update goes over the
/// clusters in waves.
pub(crate) const LEVEL_WAVES: u32 = 6;
/// The lowest level of an agent that knows ports and health probes.
pub(crate) const LEVEL_SERVING: u32 = 6;

/// From this level on control nodes are registries, and programs have tokens.
pub(crate) const LEVEL_REPOSITORIES: u32 = 7;

/// From this level on operators run commands in jobs, containers have volumes, and hosts may be Kubernetes clusters.
pub const LEVEL_EXEC: u32 = 8;

/// From this level on there are products and their releases.
pub(crate) const LEVEL_RELEASES: u32 = 9;

/// From this level on volumes are resources, an update that does not fit is held, and a secret keeps its previous
/// values until a rollout has replaced them.
pub const LEVEL_VOLUMES: u32 = 10;

/// From this level on charts have typed values, and their releases survive a stop.
pub const LEVEL_CHARTS: u32 = 10;

/// From this level on the gate follows deployments and images, and no longer only the names of packages.
pub const LEVEL_GATE: u32 = 10;

/// From this level on a request id carries a hash of its request.
pub const LEVEL_REQUEST_HASH: u32 = 10;

/// From this level on packages have profiles, parameters and requirements, and new tenants get extensions.
pub const LEVEL_CATALOG: u32 = 11;

/// The highest feature level that this build supports.
pub const FEATURE_LEVEL_MAX: u32 = 18;

/// The level of the oldest control nodes and agents that this build works with. Data of every level opens.
pub const FEATURE_LEVEL_MIN: u32 = 17;

impl crate::State {
    /// Whether the rules of a release before `level` are in force.
    pub fn is_before(&self, level: u32) -> bool {
        self.globals.feature_level < level
    }
}

impl crate::Host {
    /// Whether the host's agent is too old to get orders. It keeps its jobs and its lease, and can be upgraded.
    pub fn has_outdated_agent(&self) -> bool {
        self.contact != crate::Contact::Never && self.agent.feature_level < FEATURE_LEVEL_MIN
    }

    /// Whether the host's agent cannot do what came with `level`. An outdated one can do nothing.
    pub(crate) fn agent_lacks(&self, level: u32) -> bool {
        *self.is_outdated || self.agent.feature_level < level
    }
}

/// From this level on browsers sign in, generations have notes, and clusters know their wave.
pub const LEVEL_CONSOLE: u32 = 11;

/// From this level on there are tasks, schedules, migrations and databases.
pub const LEVEL_TASKS: u32 = 12;

/// From this level on there are routes, and images that need an interpreter.
pub const LEVEL_ROUTES: u32 = 13;

/// From this level on there are regions, sites, maintenance windows, registered machines and operations on hosts.
pub const LEVEL_INFRASTRUCTURE: u32 = 13;

/// From this level on a label makes a host metered, a new target costs no look at the others, and all nodes
/// know the size limit of a download.
pub const LEVEL_SCALE: u32 = 14;

/// From this level on a `stop` job may outlive its host's lease by its `stopAfter`.
pub const LEVEL_STOP_AFTER: u32 = 15;

/// From this level on the store of a control node keeps only the journal, and no rows of the state.
pub const LEVEL_JOURNAL_STORE: u32 = 15;

/// From this level on hosts report their data after a restore, and providers, migrations and databases follow their data.
pub const LEVEL_DATA: u32 = 15;

/// From this level on people and CI jobs sign in through identity providers, and a restore ends all sign-ins.
pub const LEVEL_SIGN_ON: u32 = 15;

/// From this level on no control node fetches an unpublished version of a copied npm package again.
pub const LEVEL_NPM: u32 = 15;

/// From this level on changes to many clusters proceed in steps, and a command renews each flag of the gate once.
pub(crate) const LEVEL_STEPS: u32 = 15;

/// From this level on operators forward ports of jobs and devices.
pub(crate) const LEVEL_FORWARD: u32 = 15;

/// From this level on a control node forwards several commands to the leader in one call. No decision depends on it.
pub const LEVEL_FORWARD_BATCHES: u32 = 15;

/// From this level on applications have sidecars, and application images have containers.
pub const LEVEL_SIDECARS: u32 = 15;

/// From this level on labels, restarts and operations follow the rules of a rollout, and freed ports wait for the proxies.
pub const LEVEL_ROLLOUTS: u32 = 15;

/// From this level on jobs and tasks wait for the labels of their placeholders, and secret parameters have types.
pub const LEVEL_VALUES: u32 = 15;

/// From this level on operations install, upgrade and remove Kubernetes.
pub(crate) const LEVEL_KUBERNETES: u32 = 15;

/// From this level on `NA` and `TBD` are no serial numbers, and a text that only begins like a placeholder is one.
pub(crate) const LEVEL_SERIALS: u32 = 15;

/// From this level on the checks of one command have a budget, hosts mask the output of tasks, and notes name no
/// caller of another tenant.
pub const LEVEL_BOUNDS: u32 = 15;

/// From this level on applications form groups with a private network, select hosts by labels, and may complete.
pub const LEVEL_GROUPS: u32 = 15;

/// From this level on a tenant's history of tasks has limits, and tasks get targets only when they or clusters change.
pub(crate) const LEVEL_TASK_BOUNDS: u32 = 15;

/// From this level on tenants follow Git sources.
pub const LEVEL_GIT: u32 = 15;

/// All changes of release 0.16 that have no name of their own, such as fallbacks of whole groups, rollouts of labels and
/// passwords, and terminals of containers.
pub const LEVEL_V0_16: u32 = 16;

/// From this level on applications state reservations beside their limits, and Compose services change their number of
/// replicas.
pub const LEVEL_RESERVATIONS: u32 = 16;

/// From this level on a host with an expired certificate returns after an operator's approval.
pub(crate) const LEVEL_READMISSION: u32 = 16;

/// From this level on containers get devices by the Container Device Interface.
pub(crate) const LEVEL_CDI: u32 = 16;

/// From this level on lost data is recorded, and each volume of a job is settled by itself after a restore.
pub const LEVEL_LOSSES: u32 = 16;

/// The default lease grows with the fleet, and `stop` jobs wait for the leases that a restore has lost.
pub const LEVEL_FLEET_LEASE: u32 = 16;

/// The leader tells other nodes how long it has had a majority.
pub const LEVEL_MAJORITY_TIME: u32 = 16;

/// No control node takes the unverified bytes of another as a tenant's proof.
pub const LEVEL_OWN_UPLOADS: u32 = 16;

/// All changes of release 0.17 that have no name of their own, such as rollbacks that keep changed secrets.
pub const LEVEL_V0_17: u32 = 17;
