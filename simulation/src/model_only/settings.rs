//! Settings of the model simulation.

use crate::{FaultKinds, NumberList, scenario::Scenario};
use model::{LeaseTimes, PlantedBug};
use std::{fmt, str::FromStr, sync::Arc, time::Duration};

/// Settings of a run. Equal settings give equal runs.
#[derive(Clone, Debug)]
pub struct ModelSettings {
    /// The seed.
    pub seed: u64,
    /// Number of steps under faults; a step is [`ModelSettings::STEP_MS`] of simulated time.
    pub steps: u64,
    /// Number of edge hosts.
    pub hosts: usize,
    /// Number of control nodes.
    pub nodes: usize,
    /// Kinds of faults.
    pub faults: FaultKinds,
    /// Numbers of the faults that take effect; all if `None`.
    pub only_faults: Option<NumberList>,
    /// Numbers of the users' requests that are sent; all if `None`.
    pub only_acts: Option<NumberList>,
    /// A scenario to run instead of random faults and requests.
    pub scenario: Option<Arc<Scenario>>,
    /// A change that breaks every job it reaches, to make instead of random requests.
    pub breaking_change: Option<super::ChangeKind>,
    /// Whether a group gets updates, many of them bad, instead of random requests.
    pub bad_updates: bool,
    /// A bug to plant in the simulated environment.
    pub plant: Option<EnvironmentBug>,
    /// A bug to plant in the product.
    pub bug: Option<PlantedBug>,
    /// Whether to keep a trace.
    pub trace: bool,
    /// Whether [`run_many`](super::run_many) goes on after a violation.
    pub keep_going: bool,
}

impl ModelSettings {
    /// Simulated time of a step, in ms.
    pub const STEP_MS: u64 = 250;
    /// Duration of a lease, in ms.
    pub(crate) const TTL_MS: u64 = what_if::LEASE_MS;
    /// Duration of a lease, and the grace until its host is declared lost.
    pub(crate) const TIMES: LeaseTimes =
        LeaseTimes { ttl: Duration::from_millis(Self::TTL_MS), grace: Duration::from_secs(5) };
    /// Time between two renewals, in ms.
    pub(crate) const RENEW_MS: u64 = 5_000;

    /// Default sizes and all faults.
    pub fn of_seed(seed: u64) -> Self {
        Self {
            seed,
            steps: 1_000,
            hosts: 10,
            nodes: 3,
            faults: FaultKinds::ALL,
            only_faults: None,
            only_acts: None,
            scenario: None,
            breaking_change: None,
            bad_updates: false,
            plant: None,
            bug: None,
            trace: false,
            keep_going: false,
        }
    }
}

/// A bug in the simulated environment, planted to show that the oracles catch it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum EnvironmentBug {
    /// Guards of `stop` jobs let them run past the end of the lease.
    GuardIgnoresDeadline,
    /// Control nodes grant leases without a quorum.
    LeaseWithoutQuorum,
    /// A node goes on granting leases on the leader's confirmation although the leader counts it as dead: the
    /// leader looks at heartbeats only, not at the state.
    ConfirmLostNode,
    /// A new session begins with the orders of a state that may be older than the session.
    StaleFirstOrders,
    /// Agents act before their memory is synced.
    ActBeforeSync,
    /// The leader answers before a majority has the entry.
    AnswerBeforeCommit,
    /// A node that restarts has lost a row of its snapshot.
    LoseRow,
    /// One node uses its own clock for a decision.
    ReadClock,
    /// Planners start again before the last plan was answered.
    PlanTwice,
    /// The leader does not wait for the `stopAfter` of a lost host.
    EndStopWaitEarly,
}

impl EnvironmentBug {
    /// All bugs.
    pub const ALL: [Self; 10] = [
        Self::GuardIgnoresDeadline,
        Self::LeaseWithoutQuorum,
        Self::ConfirmLostNode,
        Self::StaleFirstOrders,
        Self::ActBeforeSync,
        Self::AnswerBeforeCommit,
        Self::LoseRow,
        Self::ReadClock,
        Self::PlanTwice,
        Self::EndStopWaitEarly,
    ];

    /// The bug's name on the command line.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::GuardIgnoresDeadline => "guard-ignores-deadline",
            Self::LeaseWithoutQuorum => "lease-without-quorum",
            Self::ConfirmLostNode => "confirm-lost-node",
            Self::StaleFirstOrders => "stale-first-orders",
            Self::ActBeforeSync => "act-before-sync",
            Self::AnswerBeforeCommit => "answer-before-commit",
            Self::LoseRow => "lose-row",
            Self::ReadClock => "read-clock",
            Self::PlanTwice => "plan-twice",
            Self::EndStopWaitEarly => "end-stop-wait-early",
        }
    }
}

impl fmt::Display for EnvironmentBug {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

impl FromStr for EnvironmentBug {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let found = Self::ALL.into_iter().find(|plant| plant.as_str() == text);
        found.ok_or_else(|| {
            let known = Self::ALL.map(Self::as_str).join(", ");
            format!("no bug {text:?} can be planted; there are {known}")
        })
    }
}
