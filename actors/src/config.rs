//! Settings of the actor tree.

/// Settings of the actor tree. Times are in milliseconds.
#[derive(Clone, Debug)]
pub struct ActorsConfig {
    /// An actor gathers wake-ups for this time before it reads the state.
    pub debounce_ms: u64,
    /// Without a wake-up, an actor reads the state at this interval, give or take 10 %.
    pub sweep_ms: u64,
    /// One proposal may take this long.
    pub propose_timeout_ms: u64,
    /// A crashed actor restarts after this delay, which doubles with each crash in a row.
    pub restart_min_ms: u64,
    /// The delay before a restart grows to this time.
    pub restart_max_ms: u64,
    /// Earlier crashes are forgotten after an actor has run this long.
    pub steady_ms: u64,
    /// A cluster has at most this many job actors, and a node at most 256. Other jobs are reconciled without one.
    pub partitions_max: usize,
    /// An actor reads the state again after this many proposals.
    pub proposals_max: usize,
    /// A cluster with more jobs is planned on a separate thread.
    pub plan_here_jobs: usize,
    /// One step of a large change writes this many hosts, clusters and deployments on clusters. Reads wait for one
    /// step: docs/rollouts.md#changes-in-steps.
    pub step_rows: u32,
}

impl ActorsConfig {
    /// The defaults: 5 ms debounce, a sweep every 5 minutes (specification 6.10), 5 s for a
    /// proposal, restarts after 100 ms to 30 s, 1,024 job actors per cluster and 64 proposals per
    /// run. Planning 2,048 jobs takes some 10 ms.
    pub fn new() -> Self {
        Self {
            debounce_ms: 5,
            sweep_ms: 300_000,
            propose_timeout_ms: 5_000,
            restart_min_ms: 100,
            restart_max_ms: 30_000,
            steady_ms: 60_000,
            partitions_max: 1_024,
            proposals_max: 64,
            plan_here_jobs: 2_048,
            step_rows: 256,
        }
    }
}

impl Default for ActorsConfig {
    fn default() -> Self {
        Self::new()
    }
}
