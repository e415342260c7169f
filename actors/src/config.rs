//! Settings of the actor tree.

/// Settings of the actor tree. Times are in milliseconds.
#[derive(Clone, Debug)]
pub struct ActorsConfig {
    /// How long an actor gathers wakeups before it runs.
    pub debounce_ms: u64,
    /// Time between two runs without a wakeup, jittered by ±10 %.
    pub sweep_ms: u64,
    /// Timeout of one proposal.
    pub propose_timeout_ms: u64,
    /// Delay before the first restart of a crashed actor. It doubles with each further crash.
    pub restart_min_ms: u64,
    /// Longest restart delay.
    pub restart_max_ms: u64,
    /// After this run time without a crash the restart delay starts at `restart_min_ms` again.
    pub steady_ms: u64,
    /// Most job actors of a cluster at a time; further jobs wait.
    pub partitions_max: usize,
    /// Most proposals in one run.
    pub proposals_max: usize,
    /// A cluster with more jobs is planned on another thread than that of the actors.
    pub plan_here_jobs: usize,
    /// Rows of hosts, clusters and deployments on clusters that one step of a change to a large fleet writes.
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
