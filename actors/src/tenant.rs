//! The actor of one tenant. If this node owns the tenant, it plans the tenant's deployments. It
//! runs an actor for each of the tenant's clusters that this node owns.
//!
//! Two owners for a moment are harmless, and a change of leader moves no ownership.

mod clusters;

use crate::{
    backlog::Backlog,
    children::Children,
    cluster::ClusterMessage,
    context::{ActorContext, RunResult},
    deadlines, maintenance,
    ownership::{live_nodes, tenant_owner},
    route::TenantPart,
    status::ActorPath,
    timer::Timer,
    wakeups::{ChangedScope, Wakeups},
};
use consensus::Ledger;
use model::{Command, DueHosts, JobKey, Name, State, Timestamp};
use planner::Plan;
use ractor::{Actor, ActorProcessingErr, ActorRef, SupervisionEvent};
use std::{collections::BTreeMap, marker::PhantomData, time::Duration};
use tokio::{task::JoinError, time::Instant};

/// Other tasks get a turn after this many clusters.
const TURN_CLUSTERS: usize = 32;
/// A run takes no further cluster after this many jobs, because reads wait while its command is applied.
const RUN_JOBS: usize = 256;
/// Most clusters of a run.
const RUN_CLUSTERS: usize = 1_024;
/// A look at rollouts and operations reads all their clusters and hosts. Each of them delays the next look by this
/// time, so that looking takes the same small share of a core in a fleet of any size.
const PAUSE_PER_ROW: Duration = Duration::from_micros(20);
/// The gate of a rehearsal costs as much as this many rows.
const ROWS_PER_REHEARSAL: usize = 25;
const PAUSE_MAX: Duration = Duration::from_secs(5);
/// Rollouts wait for the steps of changes at most this long, so that a busy tenant still halts a failed update.
const HOLD_MAX: Duration = Duration::from_secs(15);
/// Most cluster actors at a time. Further clusters wait until one of them ends.
pub(crate) const CLUSTER_ACTORS_MAX: usize = 256;

pub(crate) struct TenantActor<L>(pub(crate) PhantomData<L>);

#[derive(Debug)]
pub(crate) enum TenantMessage {
    /// The tenant changed: run after the debounce time.
    Wake,
    /// Run now.
    Run,
    /// The restart delay of a crashed cluster actor is over.
    Restart(Name),
    /// Make a cluster actor crash, or the actor of one of its jobs.
    #[cfg(test)]
    Panic(Name, Option<JobKey>),
}

pub(crate) struct TenantArguments<L> {
    pub(crate) context: ActorContext<L>,
    pub(crate) tenant: Name,
    pub(crate) wakeups: Wakeups<TenantPart>,
}

pub(crate) struct TenantState<L> {
    context: ActorContext<L>,
    tenant: Name,
    path: ActorPath,
    wakeups: Wakeups<TenantPart>,
    clusters: Children<Name, ClusterMessage>,
    child_wakeups: BTreeMap<Name, Wakeups<JobKey>>,
    /// The changed clusters of this node that have no actor, because all places are taken.
    unplanned: Backlog,
    /// The clusters that have to run, and have no actor yet.
    unstarted: Backlog,
    timer: Timer,
    backlog: Backlog,
    /// The earliest time of the next look at rollouts and operations.
    look_at: Instant,
    /// The first of the last looks that all met steps.
    held_since: Option<Instant>,
    due_hosts: DueHosts,
}

impl<L: Ledger> Actor for TenantActor<L> {
    type Msg = TenantMessage;
    type State = TenantState<L>;
    type Arguments = TenantArguments<L>;

    async fn pre_start(
        &self,
        myself: ActorRef<Self::Msg>,
        arguments: Self::Arguments,
    ) -> Result<Self::State, ActorProcessingErr> {
        let TenantArguments { context, tenant, wakeups } = arguments;
        let path = ActorPath::Tenant(tenant.clone());
        context.statuses.update(&path, |status| status.up = true);
        wakeups.take();
        wakeups.add(ChangedScope::everything());
        myself.cast(TenantMessage::Run)?;
        let (clusters, child_wakeups) = (Children::new(), BTreeMap::new());
        Ok(TenantState {
            context,
            tenant,
            path,
            wakeups,
            clusters,
            child_wakeups,
            unplanned: Backlog::default(),
            unstarted: Backlog::default(),
            timer: Timer::default(),
            backlog: Backlog::default(),
            look_at: Instant::now(),
            held_since: None,
            due_hosts: DueHosts::default(),
        })
    }

    async fn handle(
        &self,
        myself: ActorRef<Self::Msg>,
        message: Self::Msg,
        state: &mut Self::State,
    ) -> Result<(), ActorProcessingErr> {
        match message {
            TenantMessage::Wake => {
                let wait = state.context.debounce();
                state.timer.set(&myself, wait, TenantMessage::Run);
            }
            TenantMessage::Run => {
                let span = state.context.span(&state.tenant, None);
                tracing::Instrument::instrument(state.run(&myself), span).await?;
            }
            TenantMessage::Restart(cluster) => {
                if state.clusters.waits(&cluster) {
                    state.start(&myself, cluster).await?;
                }
            }
            #[cfg(test)]
            TenantMessage::Panic(cluster, job) => {
                if let Some(actor) = state.clusters.get(&cluster) {
                    actor.cast(ClusterMessage::Panic(job))?;
                }
            }
        }
        Ok(())
    }

    async fn handle_supervisor_evt(
        &self,
        myself: ActorRef<Self::Msg>,
        event: SupervisionEvent,
        state: &mut Self::State,
    ) -> Result<(), ActorProcessingErr> {
        match event {
            SupervisionEvent::ActorFailed(cell, error) => {
                if let Some((cluster, delay)) = state.clusters.crashed(&cell, &state.context.config)
                {
                    state.crashed(&myself, cluster, delay, &error.to_string());
                }
            }
            SupervisionEvent::ActorTerminated(cell, ..) => state.ended(&cell),
            SupervisionEvent::ActorStarted(_) | SupervisionEvent::ProcessGroupChanged(_) => {}
        }
        state.start_next(&myself).await
    }

    async fn post_stop(
        &self,
        _: ActorRef<Self::Msg>,
        state: &mut Self::State,
    ) -> Result<(), ActorProcessingErr> {
        state.clusters.stop_all();
        state.timer.cancel();
        state.context.statuses.remove(&state.path);
        Ok(())
    }
}

impl<L: Ledger> TenantState<L> {
    async fn run(&mut self, myself: &ActorRef<TenantMessage>) -> Result<(), ActorProcessingErr> {
        let touched = self.wakeups.take();
        let fork = self.context.ledger.read(State::clone);
        let me = self.context.ledger.node_id();
        let live = live_nodes(&fork, me);
        let mut again = self.context.sweep(&self.path);
        let (mut report, mut run) = ("owned by another node".to_owned(), RunResult::default());
        if tenant_owner(&live, &self.tenant) == Some(me) {
            self.add_to_backlog(&fork, &touched);
            let (mut plan, clusters) = self.plan().await?;
            let now = self.context.state_time();
            let overdue = deadlines::overdue_at(&fork, now);
            let mut commands = Vec::from_iter(planner::advance_time(&fork, &self.tenant, overdue));
            plan.report.time_due = !commands.is_empty();
            match self.look_at.saturating_duration_since(Instant::now()) {
                Duration::ZERO => commands.extend(self.look_at_rollouts(&fork, now)),
                pause => again = again.min(pause),
            }
            let mut commands = self.in_steps(&fork, commands);
            commands.extend(plan.commands);
            report = plan.report.to_string();
            run = self.context.propose(&self.path, commands).await;
            again = again.min(maintenance::next_look(&fork, &self.tenant).unwrap_or(again));
            if let Some(due) = fork.next_due(&self.tenant) {
                again = again.min(self.context.until(deadlines::proposed_at(&fork, due)));
            }
            if run.has_more || run.error.is_some() {
                self.backlog.add(clusters);
            }
            if run.error.is_some() {
                again = self.context.debounce() * 20;
            } else if run.has_more
                || !self.backlog.is_empty()
                || fork.pending_work(&self.tenant).is_some()
            {
                again = self.context.debounce();
            }
        } else {
            self.backlog = Backlog::default();
            self.due_hosts = DueHosts::default();
        }
        self.sync_children(myself, (&fork, &live), touched).await?;
        let assigned = self.assign_hosts(myself).await?;
        if assigned.error.is_some() {
            again = again.min(self.context.debounce() * 20);
        } else if !self.unplanned.is_empty() && run.error.is_none() {
            again = self.context.debounce();
        }
        self.context.statuses.update(&self.path, |status| {
            status.runs += 1;
            status.proposed += run.proposed + assigned.proposed;
            status.revision = fork.globals.revision.0;
            status.last_run = report;
            status.last_error = run.error.or(assigned.error).or(status.last_error.take());
        });
        self.timer.set(myself, again, TenantMessage::Run);
        Ok(())
    }

    fn add_to_backlog(&mut self, fork: &State, touched: &ChangedScope<TenantPart>) {
        if touched.all || touched.children.contains(&TenantPart::Deployments) {
            return self
                .backlog
                .add(fork.clusters_of(&self.tenant).map(|row| row.meta.name.clone()));
        }
        for part in &touched.children {
            match part {
                TenantPart::Cluster(cluster) => self.backlog.add([cluster.clone()]),
                TenantPart::Jobs(name, Some(cluster)) => self.backlog.add_deployment(cluster, name),
                // Otherwise its last step brings it back.
                TenantPart::Jobs(name, None) if !fork.is_in_steps(&self.tenant, name) => {
                    for ((.., cluster), _) in fork.deployment_clusters_of(&self.tenant, name) {
                        self.backlog.add_deployment(cluster, name);
                    }
                }
                TenantPart::Jobs(..) | TenantPart::Rollouts | TenantPart::Deployments => {}
            }
        }
    }

    /// Plans the next clusters of the backlog one by one, and yields to other tasks in between. Also returns them.
    async fn plan(&mut self) -> Result<(Plan, Vec<Name>), JoinError> {
        let (mut due, mut clusters) = (planner::JobsToSync::default(), Vec::new());
        while due.count() < RUN_JOBS
            && clusters.len() < RUN_CLUSTERS
            && let Some((cluster, only)) = self.backlog.take()
        {
            let (tenant, at) = (self.tenant.clone(), cluster.clone());
            let look = move |state: &State| {
                due.add_some(state, &tenant, &at, |name| {
                    only.as_ref().is_none_or(|only| only.contains(name))
                });
                due
            };
            due = self.context.plan((&self.tenant, &cluster), look).await?;
            clusters.push(cluster);
            if clusters.len().is_multiple_of(TURN_CLUSTERS) {
                tokio::task::yield_now().await;
            }
        }
        Ok((due.into_plan(), clusters))
    }

    /// The next step of the tenant's recorded work, and then these commands, each limited to one step.
    fn in_steps(&self, fork: &State, commands: Vec<Command>) -> Vec<Command> {
        let rows = self.context.config.step_rows;
        let limited = commands.into_iter().map(|command| fork.in_steps(command, rows));
        fork.next_step(&self.tenant, rows).into_iter().chain(limited).collect()
    }

    /// The next steps of windows, operations and rollouts.
    fn look_at_rollouts(&mut self, fork: &State, now: Timestamp) -> Vec<Command> {
        let rolling = fork
            .deployments_of(&self.tenant)
            .filter(|row| row.rollout.is_some() || row.restart.is_some())
            .map(|row| if *row.spec.strategy.rehearse { ROWS_PER_REHEARSAL } else { 1 });
        let operations = maintenance::next_look(fork, &self.tenant).is_some();
        let walks = rolling.sum::<usize>() + usize::from(operations);
        let rows = walks * fork.clusters.len().max(fork.hosts.len());
        let pause = PAUSE_PER_ROW * u32::try_from(rows).unwrap_or(u32::MAX);
        self.look_at =
            Instant::now() + pause.min(PAUSE_MAX).saturating_sub(self.context.debounce());
        let mut commands = maintenance::plan(fork, &self.tenant, &mut self.due_hosts, now);
        // Each step of a rollout adds work, for whose end the changes of operators wait.
        if fork.pending_work(&self.tenant).is_none()
            || self.held_since.get_or_insert_with(Instant::now).elapsed() >= HOLD_MAX
        {
            self.held_since = None;
            commands.extend(planner::advance_rollouts(fork, &self.tenant, now));
        }
        commands
    }
}
