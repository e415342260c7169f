//! The ledger, settings and clock that all actors share, and their planning and proposing.

use crate::{ActorStatuses, ActorsConfig, ownership::weight, status::ActorPath};
use consensus::{Error, Ledger, Proposal};
use model::{Caller, Clock, Command, Name, NodeId, State, Timestamp};
use std::{
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};
use tokio::{
    sync::Semaphore,
    task::{JoinError, spawn_blocking},
    time::Instant,
};

/// Cluster actors that run at a time. A change for all clusters must not fill the queue of the log.
const TURNS_MAX: usize = 24;
/// Job actors of a node. A job without one is reconciled all the same, and in a rollout to a large fleet one for each
/// job would cost more than its planning.
const JOB_ACTORS_MAX: usize = 256;
/// Cluster actors of a node that stay between their runs. The others end after one run, because an idle actor with its
/// mailboxes and its timer takes more memory than the rows of a small cluster.
pub(crate) const RESIDENT_CLUSTERS_MAX: usize = 64;

/// Shared by all actors of a tree.
pub(crate) struct ActorContext<L> {
    pub(crate) ledger: L,
    pub(crate) config: ActorsConfig,
    pub(crate) statuses: ActorStatuses,
    pub(crate) clock: Arc<dyn Clock>,
    /// Turns of cluster actors to plan and propose.
    pub(crate) turns: Arc<Semaphore>,
    /// Places for job actors.
    pub(crate) job_places: Arc<Semaphore>,
    /// Places for cluster actors that stay.
    pub(crate) cluster_places: Arc<Semaphore>,
}

impl<L: Clone> Clone for ActorContext<L> {
    fn clone(&self) -> Self {
        Self {
            ledger: self.ledger.clone(),
            config: self.config.clone(),
            statuses: self.statuses.clone(),
            clock: self.clock.clone(),
            turns: self.turns.clone(),
            job_places: self.job_places.clone(),
            cluster_places: self.cluster_places.clone(),
        }
    }
}

impl<L: Ledger> ActorContext<L> {
    pub(crate) fn new(
        ledger: L,
        config: ActorsConfig,
        statuses: ActorStatuses,
        clock: Arc<dyn Clock>,
    ) -> Self {
        let turns = Arc::new(Semaphore::new(TURNS_MAX));
        let job_places = Arc::new(Semaphore::new(JOB_ACTORS_MAX));
        let cluster_places = Arc::new(Semaphore::new(RESIDENT_CLUSTERS_MAX));
        Self { ledger, config, statuses, clock, turns, job_places, cluster_places }
    }

    /// Runs `make` on a fork of the state, which costs a few pointers and does not block writes. A
    /// cluster with more than `plan_here_jobs` jobs is planned on another thread, so that the other
    /// actors do not wait for it.
    #[expect(
        clippy::disallowed_methods,
        reason = "a plan is a pure function of a fork; no simulated cluster has so many jobs"
    )]
    pub(crate) async fn plan<T: Send + 'static>(
        &self,
        (tenant, cluster): (&Name, &Name),
        make: impl FnOnce(&State) -> T + Send + 'static,
    ) -> Result<T, JoinError> {
        let fork = self.ledger.read(State::clone);
        if fork.jobs_in(tenant, cluster).nth(self.config.plan_here_jobs).is_none() {
            return Ok(make(&fork));
        }
        spawn_blocking(move || make(&fork)).await
    }

    /// Proposes `commands` in order, at most `proposals_max`. A rejection is not an error: the
    /// state changed since planning, and that change wakes the actor again. Stops at the first
    /// ledger error; the next run plans again from the state.
    pub(crate) async fn propose(&self, path: &ActorPath, commands: Vec<Command>) -> RunResult {
        let has_more = commands.len() > self.config.proposals_max;
        let mut run = RunResult { has_more, ..RunResult::default() };
        let timeout = Duration::from_millis(self.config.propose_timeout_ms);
        for command in commands.into_iter().take(self.config.proposals_max) {
            let _turn = self.ledger.throttle().turn().await;
            let deadline = Instant::now() + timeout;
            let proposal = Proposal { command, caller: Caller::System, request_id: None, deadline };
            match self.ledger.propose(proposal).await {
                Ok(outcome) => {
                    run.proposed += 1;
                    // A node that is behind must neither add work nor plan the same again.
                    drop(self.ledger.wait_for(outcome.revision, deadline).await);
                    if let Err(rejection) = outcome.result {
                        run.is_rejected = true;
                        tracing::debug!(
                            actor = %path,
                            code = %rejection.code,
                            "proposal rejected, the plan was stale"
                        );
                    } else {
                        tracing::debug!(actor = %path, "proposal applied");
                    }
                }
                Err(error) => {
                    tracing::debug!(actor = %path, %error, "proposal failed");
                    run.error = Some(error.to_string());
                    if error == Error::Unknown {
                        // The command may be waiting in the log. Planning before it is applied would repeat it.
                        drop(self.ledger.linearize(Instant::now() + timeout).await);
                    }
                    break;
                }
            }
        }
        run
    }

    /// The sweep period of one actor: `sweep_ms`, spread by ±10 % with a hash of its path. This way
    /// a thousand actors that start together do not sweep together.
    pub(crate) fn sweep(&self, path: &ActorPath) -> Duration {
        let spread = weight(NodeId(0), &[&path.to_string()]) % 200;
        Duration::from_millis(self.config.sweep_ms * (900 + spread) / 1_000)
    }

    /// The span of one run. A run may follow from many requests or from none, so it has an id of its own.
    pub(crate) fn span(&self, tenant: &Name, cluster: Option<&Name>) -> tracing::Span {
        static RUNS: AtomicU64 = AtomicU64::new(1);
        let id = RUNS.fetch_add(1, Ordering::Relaxed);
        let revision = self.ledger.read(|state| state.globals.revision.0);
        let (tenant, cluster) = (tenant.as_str(), cluster.map(Name::as_str));
        tracing::info_span!(parent: None, "reconcile", id, tenant, cluster, revision)
    }

    /// The time that a command would get now.
    pub(crate) fn state_time(&self) -> Timestamp {
        self.ledger.read(|state| state.time_at(self.clock.now()))
    }

    /// Time until `due`, at least the debounce time: a clock that runs ahead must not cause a busy
    /// loop.
    pub(crate) fn until(&self, due: Timestamp) -> Duration {
        let wait_ms = due.since_ms(self.state_time());
        Duration::from_millis(wait_ms.max(self.config.debounce_ms))
    }

    pub(crate) fn debounce(&self) -> Duration {
        Duration::from_millis(self.config.debounce_ms)
    }
}

/// Result of one run.
#[derive(Default)]
pub(crate) struct RunResult {
    pub(crate) proposed: u64,
    /// The plan had more commands than `proposals_max`.
    pub(crate) has_more: bool,
    /// A command was rejected as a whole.
    pub(crate) is_rejected: bool,
    pub(crate) error: Option<String>,
}
