//! The actor of one cluster. It plans the cluster's jobs, proposes the plan and supervises the job
//! actors.
//!
//! An actor without a resident's place ends after its first successful run, and its tenant takes over
//! again. It needs no timer: the tenant's actor proposes the deadlines of jobs, and passes on the sweep of the root.

use crate::{
    children::Children,
    context::ActorContext,
    job::{JobActor, JobArguments, JobMessage, is_quiet},
    status::ActorPath,
    timer::Timer,
    wakeups::{ChangedScope, Wakeups},
};
use consensus::Ledger;
use model::{JobKey, Name, State};
use ractor::{Actor, ActorProcessingErr, ActorRef, SupervisionEvent};
use std::{collections::BTreeSet, marker::PhantomData, time::Duration};
use tokio::sync::OwnedSemaphorePermit;
use tracing::Instrument;

pub(crate) struct ClusterActor<L>(pub(crate) PhantomData<L>);

#[derive(Debug)]
pub(crate) enum ClusterMessage {
    /// The cluster changed: run after the debounce time.
    Wake,
    /// Run now.
    Run,
    /// The restart delay of a crashed job actor is over.
    Restart(JobKey),
    /// Crash, or make the actor of this job crash, to test recovery.
    #[cfg(test)]
    Panic(Option<JobKey>),
}

pub(crate) struct ClusterArguments<L> {
    pub(crate) context: ActorContext<L>,
    pub(crate) tenant: Name,
    pub(crate) cluster: Name,
    pub(crate) wakeups: Wakeups<JobKey>,
}

pub(crate) struct ClusterState<L> {
    context: ActorContext<L>,
    tenant: Name,
    cluster: Name,
    path: ActorPath,
    wakeups: Wakeups<JobKey>,
    job_actors: Children<JobKey, JobMessage>,
    timer: Timer,
    /// Its place among the actors that stay between their runs.
    place: Option<OwnedSemaphorePermit>,
}

impl<L: Ledger> Actor for ClusterActor<L> {
    type Msg = ClusterMessage;
    type State = ClusterState<L>;
    type Arguments = ClusterArguments<L>;

    async fn pre_start(
        &self,
        myself: ActorRef<Self::Msg>,
        arguments: Self::Arguments,
    ) -> Result<Self::State, ActorProcessingErr> {
        let ClusterArguments { context, tenant, cluster, wakeups } = arguments;
        let path = ActorPath::Cluster(tenant.clone(), cluster.clone());
        context.statuses.update(&path, |status| status.up = true);
        wakeups.take();
        wakeups.add(ChangedScope::everything());
        myself.cast(ClusterMessage::Run)?;
        let job_actors = Children::new();
        let place = context.cluster_places.clone().try_acquire_owned().ok();
        Ok(ClusterState {
            context,
            tenant,
            cluster,
            path,
            wakeups,
            job_actors,
            timer: Timer::default(),
            place,
        })
    }

    async fn handle(
        &self,
        myself: ActorRef<Self::Msg>,
        message: Self::Msg,
        state: &mut Self::State,
    ) -> Result<(), ActorProcessingErr> {
        match message {
            ClusterMessage::Wake => {
                let wait = state.context.debounce();
                state.timer.set(&myself, wait, ClusterMessage::Run);
            }
            ClusterMessage::Run => {
                let span = state.context.span(&state.tenant, Some(&state.cluster));
                state.run(&myself).instrument(span).await?;
            }
            ClusterMessage::Restart(key) => state.restart(&myself, key).await?,
            #[cfg(test)]
            ClusterMessage::Panic(None) => panic!("asked to"),
            #[cfg(test)]
            ClusterMessage::Panic(Some(key)) => {
                if let Some(actor) = state.job_actors.get(&key) {
                    actor.cast(JobMessage::Panic)?;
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
                if let Some((key, delay)) = state.job_actors.crashed(&cell, &state.context.config) {
                    state.crashed(&myself, key, delay, &error.to_string());
                }
            }
            SupervisionEvent::ActorTerminated(cell, ..) => _ = state.job_actors.ended(&cell),
            SupervisionEvent::ActorStarted(_) | SupervisionEvent::ProcessGroupChanged(_) => {}
        }
        Ok(())
    }

    async fn post_stop(
        &self,
        _: ActorRef<Self::Msg>,
        state: &mut Self::State,
    ) -> Result<(), ActorProcessingErr> {
        state.job_actors.stop_all();
        state.timer.cancel();
        state.context.statuses.remove(&state.path);
        Ok(())
    }
}

impl<L: Ledger> ClusterState<L> {
    /// Plans, proposes, updates the job actors and schedules the next run.
    async fn run(&mut self, myself: &ActorRef<ClusterMessage>) -> Result<(), ActorProcessingErr> {
        let turn = self.context.turns.acquire().await?;
        // Most runs propose nothing. Without this, thousands of them would come before the next renewal of a lease.
        tokio::task::yield_now().await;
        self.wakeups.take();
        let (tenant, cluster) = (self.tenant.clone(), self.cluster.clone());
        let make = move |state: &State| {
            (state.globals.revision, planner::plan_cluster(state, &tenant, &cluster))
        };
        let (revision, plan) = self.context.plan((&self.tenant, &self.cluster), make).await?;
        let report = plan.report.to_string();
        let run = self.context.propose(&self.path, plan.commands).await;
        drop(turn);
        let failed = run.error.is_some();
        self.context.statuses.update(&self.path, |status| {
            status.runs += 1;
            status.proposed += run.proposed;
            status.revision = revision.0;
            status.last_run = report;
            status.last_error = run.error.or(status.last_error.take());
        });
        if self.place.is_some() {
            self.sync_children(myself).await?;
        } else if !failed {
            myself.stop(None);
            return Ok(());
        }
        let sweep = self.context.sweep(&self.path);
        let again = if failed { self.context.debounce() * 20 } else { sweep };
        self.timer.set(myself, again, ClusterMessage::Run);
        Ok(())
    }

    /// Starts or wakes an actor for every job that is not quiet. Job actors stop by themselves.
    async fn sync_children(
        &mut self,
        myself: &ActorRef<ClusterMessage>,
    ) -> Result<(), ActorProcessingErr> {
        let busy = self.context.ledger.read(|state| {
            busy_jobs(state, &self.tenant, &self.cluster, self.context.config.partitions_max)
        });
        for key in self.job_actors.names() {
            if let Some(actor) = self.job_actors.get(&key) {
                // The send fails if the actor is stopping; then it needs no wakeup.
                let _ = actor.cast(JobMessage::Wake);
            }
        }
        for key in busy {
            if self.job_actors.get(&key).is_none()
                && !self.job_actors.waits(&key)
                && self.job_actors.len() < self.context.config.partitions_max
            {
                self.start(myself, key).await?;
            }
        }
        Ok(())
    }

    async fn start(
        &mut self,
        myself: &ActorRef<ClusterMessage>,
        key: JobKey,
    ) -> Result<(), ActorProcessingErr> {
        let Ok(place) = self.context.job_places.clone().try_acquire_owned() else {
            self.job_actors.stop(&key);
            return Ok(());
        };
        let (wakeups, cluster) = (self.wakeups.clone(), myself.clone());
        let arguments = JobArguments {
            place,
            context: self.context.clone(),
            key: key.clone(),
            wake_cluster: Box::new(move || {
                let own = ChangedScope { own: true, all: false, children: BTreeSet::new() };
                if wakeups.add(own) {
                    // The send fails if the cluster actor stopped; then it needs no wakeup.
                    let _ = cluster.cast(ClusterMessage::Wake);
                }
            }),
        };
        let (actor, _) =
            Actor::spawn_linked(None, JobActor(PhantomData), arguments, myself.get_cell()).await?;
        self.job_actors.put(key, actor);
        Ok(())
    }

    /// Restarts a job actor if its job is still not quiet.
    async fn restart(
        &mut self,
        myself: &ActorRef<ClusterMessage>,
        key: JobKey,
    ) -> Result<(), ActorProcessingErr> {
        if !self.job_actors.waits(&key) {
            return Ok(());
        }
        let busy = |state: &State| state.jobs.get(&key).is_some_and(|job| !is_quiet(job));
        if self.context.ledger.read(busy) {
            return self.start(myself, key).await;
        }
        self.job_actors.stop(&key);
        self.context.statuses.remove(&ActorPath::Job(key));
        Ok(())
    }

    fn crashed(
        &self,
        myself: &ActorRef<ClusterMessage>,
        key: JobKey,
        delay: Duration,
        error: &str,
    ) {
        let path = ActorPath::Job(key.clone());
        self.context.statuses.restarting(&path, delay, error);
        myself.send_after(delay, move || ClusterMessage::Restart(key));
    }
}

/// Jobs of the cluster that are not quiet, at most `most`.
fn busy_jobs(state: &State, tenant: &Name, cluster: &Name, most: usize) -> Vec<JobKey> {
    state
        .jobs_in(tenant, cluster)
        .filter(|(_, job)| !is_quiet(job))
        .map(|(key, _)| key.clone())
        .take(most)
        .collect()
}
