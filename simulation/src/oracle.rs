//! Oracles: the invariants that a simulation checks, one file for each. The numbers are those of specification 6.7.
//!
//! | file | invariant | checked |
//! |---|---|---|
//! | `exclusive` | (1) one running copy of a `stop` job, counted by guards; of a `keep_running` job too, unless an operator gave the first copy up | each start |
//! | `acknowledged` | (2) an acknowledged command is in the log, once, with the same answer | each answer, the end |
//! | `replicas` | (3) equal revisions have equal states, whether replayed or loaded | each entry of each node |
//! | `orphans` | (4) derived rows have owners | each entry |
//! | `quiescence` | (5) nothing is written after convergence | the end |
//! | `changes` | (6) replaying all changes in order gives the state | each entry |
//! | `deletion` | (11) forced deletions end | the end |
//! | `single` | (12) one reconcile of a tenant, cluster or job at a time | each plan, each step |
//! | `fence` | agents act on the newest order they took; reports count only under the current assignment | each step, each entry |
//! | `durable` | an agent acts only on synced records | each step |
//! | `evicted` | copies are evicted only from lost hosts, and as their policy says | each entry |
//! | `settled` | no job is settled before the anti-flap time is over | each entry |
//! | `tombstones` | a host that was deleted while lost leaves a tombstone | each entry |
//! | `commits` | a commit of a Git source never replaces one that was fetched later | each entry |
//! | `clock` | the state's time never goes back | each entry |
//! | `memory` | a restarted agent knows every order it took | each start of an agent |
//! | `pace` | failures are retried with pauses | each failure |
//! | `capacity` | no host gets more than its capacity | each entry |
//! | `placement` | a new placement breaks no hard constraint | each entry |
//! | `rollout` | an update takes down no more partitions than its strategy allows | each entry |
//! | `waves` | an update goes to more clusters only while those that have it run, by default in growing waves and in windows, and never without a rehearsal that it asks for | each entry |
//! | `first_wave` | a change that breaks every job it reaches never reaches more than the first wave | each start, in runs with such a change |
//! | `fallback` | a group that was healthy on a host runs completely again after bad updates, power cuts and lost links; a successor never overlaps | each start and after each bound, in runs with bad updates |
//! | `certified` | nothing uncertified reaches production, and a revoked version is flagged | each entry |
//! | `volumes` | no volume is emptied or left behind without a command that says so | each entry |
//! | `claims` | no order deletes the claims of a chart unasked, or uninstalls it because of a loss or a restore | each entry |
//! | `data` | no job starts on empty or older data without a command or failover that says so, nor without a loss that is shown or accepted; `data/backups` has the rules for backups | each start |
//! | `downgrade` | after a restore no job returns to the backup's spec, unless a person has gone back to it | each set of orders |
//! | `pruning` | the widest prune keeps the versions and images of all deployments and their histories | the end |
//! | `convergence` | without faults every job runs as ordered, or has a reason | the end |
//! | `invariants` | `model::invariants` | every 24 entries, the end |

mod acknowledged;
mod capacity;
mod certified;
mod changes;
mod claims;
mod clock;
mod commits;
mod convergence;
mod data;
mod deletion;
mod downgrade;
mod durable;
mod evicted;
mod exclusive;
pub(crate) mod fallback;
mod fence;
pub(crate) mod first_wave;
mod invariants;
mod memory;
mod orphans;
mod pace;
mod placement;
mod pruning;
mod quiescence;
mod replicas;
mod rollout;
mod settled;
mod single;
mod tombstones;
mod volumes;
mod waves;

pub(crate) use changes::{ShadowState, follow, make_the_state};
pub(crate) use convergence::{deletions, one_job};
pub(crate) use data::backups::{BackupOracle, CompleteBackup, DataSet, JobStart, Write};
pub(crate) use quiescence::kept as stays_quiet;

use crate::model_only::{planning::PlanTarget, simulation::ModelSimulation};
use agent::{
    agent_state::{AgentState, Fence, StateRecord},
    reconcile::Step,
};
use model::{
    ApplyResult, Assignment, JobKey, Outcome, RequestId, Revision, RowChange, State, Timestamp,
};
use serde::Serialize;
use std::collections::{BTreeMap, BTreeSet};

/// A broken invariant.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Violation {
    /// The oracle that found it.
    pub oracle: &'static str,
    /// The violation.
    pub detail: String,
    /// Simulated time, in ms.
    pub at_ms: u64,
}

/// The result of a check: what is wrong, if anything.
type OracleResult = Result<(), String>;

/// Checks a state after the changes of its revision. Both simulations use it.
pub(crate) fn after(state: &State, changes: &[RowChange]) -> [(&'static str, OracleResult); 4] {
    [
        ("orphans", orphans::none(state, changes)),
        ("capacity", capacity::kept(state, changes)),
        ("placement", placement::suits(state, changes)),
        ("rollout", rollout::kept(state, changes)),
    ]
}

/// Checks a state after convergence. Both simulations use it.
pub(crate) fn at_the_end(state: &State) -> [(&'static str, OracleResult); 2] {
    [("invariants", invariants::hold(state)), ("deletion", deletion::ended(state))]
}

/// Data that the oracles keep.
#[derive(Clone, Debug, Default)]
pub(crate) struct Oracles {
    /// The images that production clusters have.
    admitted: certified::AdmittedImages,
    data_hosts: volumes::DataHosts,
    pub(crate) data: data::DataHistory,
    /// The reach of a breaking change, once it is made.
    pub(crate) reach: Option<first_wave::AffectedClusters>,
    /// Hash and answer of each entry, from the first node that applied it.
    seen: Vec<(u128, Outcome)>,
    /// The first answer to each request id.
    answers: BTreeMap<RequestId, Outcome>,
    shadow: ShadowState,
    /// Copies that control gave up while they may still run.
    given_up: BTreeSet<(JobKey, Assignment)>,
    /// Copies whose host an operator declared lost.
    declared_lost: BTreeSet<(JobKey, Assignment)>,
    /// The revisions that a restore has lost.
    lost_history: std::ops::Range<u64>,
    /// The deployments with released jobs since that restore, each with whether a person has changed it afterwards.
    chosen: BTreeMap<model::Name, bool>,
    /// The newest order that each host took for each job.
    fences: BTreeMap<(usize, JobKey), Fence>,
    /// Times of the last failures, by host and job.
    failed: BTreeMap<(usize, JobKey), Vec<u64>>,
    /// Time of the newest state.
    time: Timestamp,
    /// Number of entries at the last full check.
    checked_at: usize,
}

impl Oracles {
    /// Returns to the knowledge of a backup at revision `found`, whose new history begins with `state`.
    pub(crate) fn rewind(&mut self, backup: Self, found: Revision, state: &State) {
        let lost = std::mem::replace(self, backup);
        (self.given_up, self.declared_lost) = (lost.given_up, lost.declared_lost);
        self.data = lost.data;
        self.lost_history = found.0 + 1..state.globals.revision.0;
        self.shadow = state.rows().collect();
        // The new history orders earlier assignments again.
        self.fences.clear();
        self.chosen.clear();
        self.failed.clear();
        if let Some((hash, _)) = self.seen.last_mut() {
            *hash = state.hash();
        }
    }

    /// Forgets the orders and failures of a host whose disk has died.
    pub(crate) fn forget_host(&mut self, host: usize) {
        self.fences.retain(|(own, _), _| *own != host);
        self.failed.retain(|(own, _), _| *own != host);
    }

    /// Whether a restore has lost this revision.
    pub(crate) fn is_of_lost_history(&self, revision: Revision) -> bool {
        self.lost_history.contains(&revision.0)
    }

    /// The number of entries that any node has applied.
    pub(crate) fn entries(&self) -> usize {
        self.seen.len()
    }

    /// Whether the log has an answer to this request.
    pub(crate) fn has_answer(&self, id: &RequestId) -> bool {
        self.answers.contains_key(id)
    }
}

impl ModelSimulation {
    /// Checks a node's state after it applied an entry.
    pub(crate) fn check_applied(
        &mut self,
        node: usize,
        index: usize,
        hash: u128,
        applied: &ApplyResult,
    ) {
        if index < self.oracles.seen.len() {
            let found = replicas::agrees(&self.oracles, index, hash, &applied.outcome);
            self.judge("replicas", found.map_err(|problem| format!("node {node}: {problem}")));
            return;
        }
        self.oracles.seen.push((hash, applied.outcome.clone()));
        self.count(applied);
        let logged = self.log.committed[index].command.clone();
        let command = logged.unwrapped();
        let request = self.log.committed[index].stamp.request_id.clone();
        let state = &self.nodes[node].state;
        let oracles = &mut self.oracles;
        let found = [
            ("acknowledged", acknowledged::answered_alike(oracles, request, &applied.outcome)),
            ("changes", follow(&mut oracles.shadow, &applied.changes)),
            ("evicted", evicted::from_lost_hosts(state, applied)),
            ("settled", settled::after_a_while(state, applied)),
            ("tombstones", tombstones::left(state, applied)),
            ("waves", waves::begin_over_healthy_ones(state, applied)),
            ("certified", certified::in_production(&mut oracles.admitted, state, applied)),
            ("volumes", volumes::kept(&mut oracles.data_hosts, state, command, applied)),
            ("claims", claims::kept(state, command, applied)),
            ("commits", commits::in_order(applied)),
            ("clock", clock::goes_on(oracles, state)),
            ("fence", fence::reports_in_force(command, applied)),
        ];
        let more = after(state, &applied.changes);
        exclusive::note_given_up(oracles, state, applied);
        downgrade::note_choices(oracles, applied);
        oracles.data.follow(state, command, applied);
        self.follow_disks(command, applied);
        for (oracle, found) in found.into_iter().chain(more) {
            self.judge(oracle, found);
        }
    }

    fn count(&mut self, applied: &ApplyResult) {
        self.stats.refused += u64::from(applied.outcome.result.is_err());
        for event in &applied.events {
            match event {
                model::Event::HostLost { .. } => self.stats.losses += 1,
                model::Event::PlacementRemoved { why: model::RemovalReason::Evicted, .. } => {
                    self.stats.evictions += 1;
                }
                _ => {}
            }
        }
    }

    /// Notes a violation, if the check found one.
    pub(crate) fn judge(&mut self, oracle: &'static str, found: OracleResult) {
        if let Err(detail) = found {
            self.fail(oracle, detail);
        }
    }

    /// Checks a state that a node loaded at its start, or from a snapshot.
    pub(crate) fn check_loaded(&mut self, node: usize) {
        let replica = &self.nodes[node];
        let found = replicas::loaded(&self.oracles, replica.applied, replica.state.hash());
        self.judge("replicas", found.map_err(|problem| format!("node {node}: {problem}")));
    }

    /// Checks an answer to a user.
    pub(crate) fn check_acknowledged(&mut self, request: usize, outcome: &Outcome) {
        let id = &self.users.requests[request].id;
        let found = acknowledged::is_logged(&self.oracles, id, outcome);
        self.judge("acknowledged", found);
    }

    /// Checks the start of a job.
    pub(crate) fn check_start(&mut self, host: usize, key: &JobKey) {
        let found = exclusive::alone(&mut self.hosts, &self.oracles, (host, key), self.now);
        self.judge("exclusive", found);
        let found =
            self.oracles.reach.as_mut().map_or(Ok(()), |reach| reach.note_start(&key.cluster));
        self.judge("first_wave", found);
        if self.settings.bad_updates {
            self.judge("fallback", fallback::has_taken_over(&self.hosts[host].machine, key));
        }
    }

    /// Checks the records for new orders, before an agent writes them.
    pub(crate) fn check_orders(&mut self, host: usize, records: &[StateRecord]) {
        let Some(agent) = &self.hosts[host].agent else { return };
        let found = downgrade::none(&self.oracles, &agent.memory, records);
        self.judge("downgrade", found.map_err(|problem| format!("host {host}: {problem}")));
    }

    /// Checks the records that an agent wrote.
    pub(crate) fn check_remembered(&mut self, host: usize, records: &[StateRecord]) {
        let found = fence::note(&mut self.oracles, host, records);
        self.judge("fence", found.map_err(|problem| format!("host {host}: {problem}")));
        let found = pace::kept(&mut self.oracles, host, records, self.now);
        self.judge("pace", found.map_err(|problem| format!("host {host}: {problem}")));
    }

    /// Checks an agent's memory after its start.
    pub(crate) fn check_restarted(&mut self, host: usize, memory: &AgentState) {
        let found = memory::knows(&self.oracles, host, memory);
        self.judge("memory", found.map_err(|problem| format!("host {host}: {problem}")));
    }

    /// Checks a step that an agent begins.
    pub(crate) fn check_step(&mut self, host: usize, step: &Step) {
        let Some(agent) = &self.hosts[host].agent else { return };
        let found = [
            ("fence", fence::is_newest(&self.oracles, host, step)),
            ("single", single::step_alone(agent, step)),
            ("durable", durable::is_on_disk(agent)),
        ];
        for (oracle, found) in found {
            self.judge(oracle, found.map_err(|problem| format!("host {host}: {problem}")));
        }
    }

    /// Checks a plan before it is proposed.
    pub(crate) fn check_flight(&mut self, node: usize, resource: &PlanTarget) {
        let found = single::plan_alone(&self.nodes[node], resource, self.now);
        self.judge("single", found.map_err(|problem| format!("node {node}: {problem}")));
    }

    /// Runs the expensive checks at the end of a step, if enough entries were applied.
    pub(crate) fn check_step_end(&mut self) {
        let behind = self.oracles.seen.len() >= self.oracles.checked_at + invariants::EVERY;
        if behind {
            self.check_in_full();
        }
    }

    /// Runs all checks on the newest state.
    pub(crate) fn check_in_full(&mut self) {
        let newest = self.nodes.iter().filter(|node| node.up).max_by_key(|node| node.applied);
        let Some(node) = newest else { return };
        if node.applied != self.oracles.seen.len() {
            return;
        }
        self.oracles.checked_at = self.oracles.seen.len();
        let found = [
            ("invariants", invariants::hold(&node.state)),
            ("changes", make_the_state(&self.oracles.shadow, &node.state)),
        ];
        for (oracle, found) in found {
            self.judge(oracle, found);
        }
    }

    /// Runs the checks that are possible only after convergence.
    pub(crate) fn check_end(&mut self) {
        let first = self.nodes.first();
        let found = [
            ("acknowledged", acknowledged::all_kept(&self.oracles, &self.users, &self.nodes)),
            ("deletion", self.nodes.first().map_or(Ok(()), |node| deletion::ended(&node.state))),
            ("pruning", first.map_or(Ok(()), |node| pruning::keeps_what_is_needed(&node.state))),
            ("replicas", replicas::replayed(&self.oracles, &self.log, self.settings.seed)),
        ];
        for (oracle, found) in found {
            self.judge(oracle, found);
        }
        self.check_in_full();
    }

    /// Whether the simulation has converged; if not, why.
    pub(crate) fn converged(&mut self) -> OracleResult {
        convergence::reached(self)
    }

    /// Checks the entries that were written after convergence.
    pub(crate) fn check_quiet(&mut self, since: usize) {
        let seen = self.oracles.seen.iter().map(|(_, outcome)| outcome.result.is_err());
        let written = self.log.committed.iter().map(|entry| &*entry.command).zip(seen);
        let found = stays_quiet(written.skip(since));
        self.judge("quiescence", found);
    }
}
