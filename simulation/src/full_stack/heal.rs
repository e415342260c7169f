//! The end of a run. After the last fault the cluster has to converge within a time limit: one leader, equal
//! nodes, all hosts in contact, and every job runs or has a reason. Then the journal has to contain
//! everything that users were told.

use super::{
    control::ControlMachine,
    faults::ScheduledAction,
    journals::{self, Journals},
    simulation::FullSimulation,
    task_starts,
};
use crate::{
    names::name,
    oracle::{at_the_end, deletions, one_job, stays_quiet},
};
use agent::{driver::JobSpec, host::naming::job_id};
use consensus::{JournalRow, Ledger as _, RaftLedger};
use model::{
    Clock as _, Contact, CurrentState, Host, HostState, NodeId, Order, Outcome, Phase, RequestId,
    Revision, State,
};
use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};
use storage::disk::simulated::CrashLoss;
use tokio::time::Instant;

/// Time limit for convergence: slow retries come every ten minutes, and up to a tenth later.
const BOUND: Duration = Duration::from_secs(720);
/// Convergence has to last as long as a lease. An agent may have lost its connection or most of its lease
/// right before the last fault ended, before any node noticed.
const LASTS: Duration = Duration::from_secs(12);
/// Nothing may be written for this long after convergence: longer than the interval of any periodic sweep.
const QUIET: Duration = Duration::from_secs(45);
/// Rounds of the main loop between two convergence checks.
const MOMENTS: u32 = 5;

impl FullSimulation {
    /// Waits for convergence.
    pub(super) async fn heal(&mut self) {
        self.recorder().line(format_args!("faults are over"));
        self.mend_everything().await;
        self.end_users().await;
        let began = Instant::now();
        let (mut why, mut right_at) = (String::new(), None);
        // Convergence within the limit may last beyond it.
        while !self.recorder().is_broken() && (right_at.is_some() || began.elapsed() < BOUND) {
            for _ in 0..MOMENTS {
                self.pass().await;
            }
            self.start_agents().await;
            match self.is_as_asked().await {
                Ok(_) if right_at.is_none() => {
                    right_at = Some(Instant::now());
                    self.go_on(self.lasts()).await;
                }
                Ok(running) => {
                    let healed = right_at.map_or(began.elapsed(), |at| at - began);
                    let healed_ms = healed.as_millis() as u64;
                    self.recorder().line(format_args!("converged after {healed_ms} ms"));
                    self.recorder().count(|figures| {
                        figures.healed_ms = healed_ms;
                        figures.running = running;
                    });
                    return;
                }
                Err(reason) => (why, right_at) = (reason, None),
            }
        }
        if !self.recorder().is_broken() {
            self.recorder().fail("convergence", format!("after {BOUND:?} without faults: {why}"));
        }
    }

    /// The time for which convergence has to last. A metered or quiet host notices a broken connection later.
    fn lasts(&self) -> Duration {
        let has_metered = |state: &State| state.hosts.iter().any(|(_, host)| *host.metered);
        let mut ledgers = self.members().filter_map(ControlMachine::ledger);
        let may_be_quiet = self.common.config.lease.renew_every_ms == 0;
        if may_be_quiet || ledgers.any(|ledger| ledger.read(has_metered)) {
            LASTS * Host::METERED_FACTOR
        } else {
            LASTS
        }
    }

    /// Lets time pass, until a violation.
    async fn go_on(&mut self, time: Duration) {
        let began = Instant::now();
        while began.elapsed() < time && !self.recorder().is_broken() {
            self.pass().await;
        }
    }

    /// Ends all faults and starts all nodes and agents.
    pub(super) async fn mend_everything(&mut self) {
        self.end_faults();
        for number in 0..self.controls.len() {
            self.start_node(number).await;
        }
        self.start_agents().await;
    }

    /// Starts all agents, and gives them a current address if they know none.
    pub(super) async fn start_agents(&mut self) {
        for edge in &mut self.edges {
            if edge.is_stranded(&self.common) {
                edge.crash(&self.common);
            }
            edge.start(&self.common).await;
        }
    }

    /// Checks convergence. Returns the number of running jobs.
    async fn is_as_asked(&self) -> Result<u64, String> {
        let (leader, revision) = self.one_leader().await?;
        let state = leader.read(State::clone);
        self.members_agree(&leader, &state)?;
        for control in self.members() {
            let id = control.id;
            let Some(ledger) = control.ledger() else { return Err(format!("n{id} is down")) };
            let (at, hash) = ledger.read(|state| (state.globals.revision, state.hash()));
            if at != revision {
                return Err(format!("n{id} is at revision {at}, the leader at {revision}"));
            }
            if hash != state.hash() {
                return Err(format!("n{id} has another state"));
            }
            if !state.nodes.get(&id).is_some_and(|row| row.alive) {
                return Err(format!("n{id} counts as dead"));
            }
        }
        for (key, job) in state.jobs.iter() {
            one_job(&state, key, job).map_err(|why| format!("job {key}: {why}"))?;
        }
        if state.globals.lease.longest_ms > 0 {
            return Err("losses still wait for a longer lease".to_owned());
        }
        // No machine stays away, so no deletion may wait for one.
        deletions(&state, false)?;
        let now = self.members().next().map(|control| control.clock.now()).unwrap_or_default();
        let tenant = name("acme");
        let mut plans = vec![planner::plan_tenant(&state, &tenant, now)];
        for ((_, cluster), _) in state.clusters.iter() {
            plans.push(planner::plan_cluster(&state, &tenant, cluster));
        }
        if let Some(command) = plans.iter().flat_map(|plan| &plan.commands).next() {
            return Err(format!("there is still {command:?} to do"));
        }
        for edge in self.edges_in_service() {
            edge.left_over(&state, false).await?;
        }
        task_starts::all_ended(&state)?;
        self.hosts_agree(&state)
    }

    /// Checks that exactly the members vote, that no removed node runs, and that the highest feature level that
    /// all members know is in force.
    fn members_agree(&self, leader: &RaftLedger, state: &State) -> Result<(), String> {
        if self.common.membership.is_changing() {
            return Err("the members are changing".to_owned());
        }
        let present = self.common.membership.present();
        let members = leader.members();
        let voters: BTreeSet<NodeId> =
            members.iter().filter(|member| member.voter).map(|member| member.id).collect();
        let rows: BTreeSet<NodeId> = state.nodes.iter().map(|(id, _)| *id).collect();
        if voters != present || members.len() != present.len() || rows != present {
            return Err(format!(
                "{present:?} belong to it, {members:?} are in, with rows {rows:?}"
            ));
        }
        let departed = |control: &&ControlMachine| self.common.membership.is_departed(control.id);
        if let Some(ghost) = self.controls.iter().filter(departed).find(|control| control.is_up()) {
            return Err(format!("n{} was removed, and still runs", ghost.id));
        }
        let known = self.members().map(|control| control.knows).min().unwrap_or_default();
        if state.globals.feature_level == known {
            Ok(())
        } else {
            Err(format!("feature level {} is in force, not {known}", state.globals.feature_level))
        }
    }

    async fn one_leader(&self) -> Result<(RaftLedger, Revision), String> {
        let mut named: BTreeSet<Option<NodeId>> = BTreeSet::new();
        let mut leader = None;
        for control in self.members() {
            let Some(ledger) = control.ledger() else { continue };
            let leadership = *ledger.leadership().borrow();
            named.insert(leadership.leader);
            if leadership.is_leader {
                leader = Some(ledger.clone());
            }
        }
        let (Some(leader), 1) = (leader, named.len()) else {
            return Err(format!("leaders are {named:?}"));
        };
        let deadline = Instant::now() + Duration::from_secs(2);
        match leader.linearize(deadline).await {
            Ok(revision) => Ok((leader, revision)),
            Err(error) => Err(format!("the leader cannot be read: {error}")),
        }
    }

    /// Checks that all hosts are in contact and run exactly their orders. Returns the number of running jobs.
    fn hosts_agree(&self, state: &State) -> Result<u64, String> {
        let mut running = 0;
        for edge in self.edges_in_service() {
            let (tenant, host) = &edge.at;
            let row = state.host(tenant, host);
            let is_connected =
                row.is_some_and(|row| matches!(row.contact, Contact::Connected { .. }));
            let is_trusted = row.is_some_and(|row| row.state != HostState::Untrusted);
            if is_connected != is_trusted {
                let how = if is_connected { "not trusted and in" } else { "out of" };
                return Err(format!("{host} is {how} contact"));
            }
            let asked: BTreeMap<_, _> = state
                .orders(tenant, host)
                .into_iter()
                .filter_map(|order| Some((job_id(&order.key)?, order)))
                .collect();
            let mut up = BTreeSet::new();
            let kept = state.kept_copies(tenant, host);
            for (job, spec) in edge.running() {
                if kept.iter().any(|(key, _)| job_id(key).as_ref() == Some(&job)) {
                    continue;
                }
                let order = asked.get(&job).filter(|order| order.scheduled.active);
                let Some(order) = order.filter(|order| order.assignment.0 == spec.assignment)
                else {
                    return Err(format!("{host} runs {job} without an order"));
                };
                digest_agrees(state, order, &spec)
                    .map_err(|why| format!("{host}, {job}: {why}"))?;
                running += 1;
                up.insert(job);
            }
            let mut silent = asked.iter().filter(|(job, _)| !up.contains(*job));
            if let Some((job, _)) = silent.find(|(_, order)| is_said_to_run(state, order)) {
                return Err(format!("{host} reports that {job} runs, and it does not"));
            }
        }
        Ok(running)
    }

    /// Runs the checks that are possible only after convergence.
    pub(super) async fn audit(&mut self) {
        let quiet = self.stay_quiet().await;
        for control in self.members() {
            self.common.net.logs.look_at_all(control.id, control.disk()).await;
        }
        if let Some(ledger) = self.members().find_map(ControlMachine::ledger) {
            let state = ledger.read(State::clone);
            self.common.observers.judge_all_changes(&state);
            for edge in self.edges_in_service() {
                self.recorder().judge("orphans", edge.left_over(&state, true).await);
            }
            for (oracle, found) in at_the_end(&state) {
                self.recorder().judge(oracle, found);
            }
        }
        let mut journals = Journals::default();
        for control in self.members() {
            let Some((ledger, kv)) = control.ledger_and_store() else { continue };
            let found = journals.add(ledger, kv);
            self.recorder()
                .judge("journal", found.map_err(|problem| format!("n{}: {problem}", control.id)));
        }
        let rows = journals.rows;
        for control in self.members() {
            let found = control.seen.is_complete(control.id, &rows, quiet);
            let found =
                found.map_err(|problem| format!("the client of n{}: {problem}", control.id));
            self.recorder().judge("watch service", found);
        }
        self.recorder().judge("acknowledged", self.all_kept(&rows));
        self.recorder().judge("acknowledged", self.users.calls_are_kept(&rows));
        if self.recorder().is_broken() {
            return;
        }
        self.rebuild().await;
    }

    /// Checks that nothing is written after convergence. Returns the revision of the convergence.
    async fn stay_quiet(&mut self) -> Revision {
        let Some(ledger) = self.members().find_map(ControlMachine::ledger).cloned() else {
            return Revision(0);
        };
        let before = Box::new(ledger.read(State::clone));
        let since = before.globals.revision;
        self.go_on(QUIET).await;
        let mut rows = BTreeMap::new();
        let found = journals::read(&ledger, since, &mut rows);
        ledger.read(|after| super::alerts::excuse_commands((&*before, after), &mut rows));
        let written = rows.values().map(|row| (&row.command, row.outcome.result.is_err()));
        self.recorder().judge("quiescence", found.and_then(|()| stays_quiet(written)));
        since
    }

    /// Checks that the journal has every answer that a user got, at the same revision.
    fn all_kept(&self, rows: &BTreeMap<Revision, JournalRow>) -> Result<(), String> {
        let mut done: BTreeMap<&RequestId, Revision> = BTreeMap::new();
        for row in rows.values() {
            let Some(id) = &row.request_id else { continue };
            let first = row.outcome.revision == row.revision && row.outcome.result.is_ok();
            if first && let Some(before) = done.insert(id, row.revision) {
                return Err(format!("{id:?} was done at {before} and at {}", row.revision));
            }
        }
        if let Some(id) = self.users.refused().iter().find(|id| done.contains_key(*id)) {
            return Err(format!(
                "a user was told that {id:?} was certainly not done, but the journal has it"
            ));
        }
        let oldest = rows.keys().next().copied().unwrap_or(Revision(0));
        for told in self.users.answered() {
            let Outcome { revision, .. } = told.outcome;
            if revision < oldest {
                continue;
            }
            let Some(row) = rows.get(&revision) else {
                return Err(format!("a user got revision {revision}, which is not in the journal"));
            };
            if row.request_id.as_ref() != Some(&told.id) || row.outcome != told.outcome {
                return Err(format!(
                    "a user got {:?}, the journal has {:?}",
                    told.outcome, row.outcome
                ));
            }
        }
        Ok(())
    }

    /// Destroys the store of one node, and lets the node rebuild it from snapshot and log.
    async fn rebuild(&mut self) {
        let present = self.common.membership.present();
        let belongs = |number: &usize| present.contains(&self.controls[*number].id);
        let numbers: Vec<usize> = (0..self.controls.len()).filter(belongs).collect();
        let Some(number) = self.rng.pick(&numbers).copied() else { return };
        let newest = self.common.observers.newest();
        self.controls[number].crash(&self.common, CrashLoss::Nothing);
        self.controls[number].wreck();
        let back = ScheduledAction::NodeBack(number);
        self.decide_later(Duration::from_millis(1), back);
        let until = Instant::now() + Duration::from_secs(30);
        let caught_up = |control: &ControlMachine| {
            let at = control.ledger().map(|ledger| ledger.read(|state| state.globals.revision));
            at.is_some_and(|at| at >= newest)
        };
        // The observers compare its states while it rebuilds them.
        while !caught_up(&self.controls[number]) && !self.recorder().is_broken() {
            if Instant::now() >= until {
                let id = self.controls[number].id;
                self.recorder().fail("rebuild", format!("n{id} does not come back to {newest}"));
            }
            self.pass().await;
        }
        self.wait(200).await;
    }
}

/// The last report of a host on an order.
fn said_of<'a>(state: &'a State, order: &Order) -> Option<&'a CurrentState> {
    let job = state.jobs.get(&order.key)?;
    job.placements.iter().find(|copy| copy.assignment == order.assignment)?.current.as_ref()
}

/// Whether an active order runs, by the report of its host.
fn is_said_to_run(state: &State, order: &Order) -> bool {
    let said = said_of(state, order);
    order.scheduled.active && said.is_some_and(|current| current.phase == Phase::Running)
}

/// Checks that a job runs the ordered image, by its digest.
fn digest_agrees(state: &State, order: &Order, spec: &JobSpec) -> Result<(), String> {
    let said = said_of(state, order);
    let ordered = &order.scheduled.workload;
    // A host that fell back to the previous version reports that.
    let as_told = said.is_some_and(|current| current.spec_revision == ordered.spec_revision);
    let image = format!("/{}", ordered.image);
    let same = spec.modules.iter().all(|module| module.path.starts_with(&image));
    if as_told && !same {
        Err(format!("{:?} run, ordered is {image}", spec.modules))
    } else {
        Ok(())
    }
}
