//! The clusters of a tenant that this node owns.
//!
//! Only a few keep an actor. Most changes of the others need no command, or only hosts for new jobs. The tenant's actor
//! assigns those for many clusters at once, and starts an actor for any other work.

use super::{
    CLUSTER_ACTORS_MAX, RUN_CLUSTERS, RUN_JOBS, TURN_CLUSTERS, TenantMessage, TenantState,
};
use crate::{
    cluster::{ClusterActor, ClusterArguments, ClusterMessage},
    context::RunResult,
    ownership::cluster_owner,
    route::TenantPart,
    status::ActorPath,
    wakeups::{ChangedScope, Wakeups},
};
use consensus::Ledger;
use model::{Command, Name, NodeId, State};
use ractor::{Actor, ActorCell, ActorProcessingErr, ActorRef};
use std::{
    collections::BTreeSet,
    marker::PhantomData,
    panic::{AssertUnwindSafe, catch_unwind},
    time::Duration,
};

impl<L: Ledger> TenantState<L> {
    /// Stops actors of clusters that this node lost, starts actors of new ones and wakes touched
    /// ones.
    pub(super) async fn sync_children(
        &mut self,
        myself: &ActorRef<TenantMessage>,
        (fork, live): (&State, &[NodeId]),
        touched: ChangedScope<TenantPart>,
    ) -> Result<(), ActorProcessingErr> {
        let looked_at: BTreeSet<Name> = if touched.all {
            let all = fork.clusters_of(&self.tenant).map(|row| row.meta.name.clone());
            all.chain(self.clusters.names()).collect()
        } else {
            let named = touched.children.into_iter().filter_map(|part| match part {
                TenantPart::Cluster(cluster) => Some(cluster),
                TenantPart::Jobs(_, cluster) => cluster,
                TenantPart::Rollouts | TenantPart::Deployments => None,
            });
            named.collect()
        };
        let me = Some(self.context.ledger.node_id());
        for cluster in looked_at {
            if cluster_owner(live, &self.tenant, &cluster) != me
                || fork.cluster(&self.tenant, &cluster).is_none()
            {
                self.clusters.stop(&cluster);
                self.child_wakeups.remove(&cluster);
                self.unplanned.remove(&cluster);
                self.unstarted.remove(&cluster);
            } else if self.clusters.get(&cluster).is_some() {
                self.wake(&cluster);
            } else if self.clusters.waits(&cluster) {
                // A crashed actor reads everything after its restart.
            } else if self.context.cluster_places.available_permits() == 0 {
                self.unplanned.add([cluster]);
            } else {
                self.start(myself, cluster).await?;
            }
        }
        Ok(())
    }

    /// Plans the next clusters that have no actor, and proposes the hosts of their jobs in one command.
    pub(super) async fn assign_hosts(
        &mut self,
        myself: &ActorRef<TenantMessage>,
    ) -> Result<RunResult, ActorProcessingErr> {
        let (mut items, mut clusters) = (Vec::new(), Vec::new());
        while items.len() < RUN_JOBS
            && clusters.len() < RUN_CLUSTERS
            && let Some((cluster, _)) = self.unplanned.take()
        {
            let (tenant, at) = (self.tenant.clone(), cluster.clone());
            // A plan that panics must crash only the actor of its cluster.
            let make = move |state: &State| {
                let plan = || {
                    if planner::is_placed(state, &tenant, &at) {
                        return Vec::new();
                    }
                    planner::plan_cluster(state, &tenant, &at).commands
                };
                catch_unwind(AssertUnwindSafe(plan)).ok()
            };
            match self.context.plan((&self.tenant, &cluster), make).await?.as_deref() {
                Some([]) => {}
                Some([Command::AssignJobs { items: more }]) if more.len() <= RUN_JOBS => {
                    items.extend_from_slice(more);
                }
                _ => self.unstarted.add([cluster.clone()]),
            }
            clusters.push(cluster);
            if clusters.len().is_multiple_of(TURN_CLUSTERS) {
                tokio::task::yield_now().await;
            }
        }
        let commands = Vec::from_iter((!items.is_empty()).then_some(Command::AssignJobs { items }));
        let run = self.context.propose(&self.path, commands).await;
        if run.error.is_some() {
            self.unplanned.add(clusters);
        } else if run.is_rejected {
            // A rule has panicked for one of the jobs, which must not keep the other clusters from their hosts.
            self.unstarted.add(clusters);
        }
        self.start_next(myself).await?;
        Ok(run)
    }

    /// Forgets a cluster whose actor has ended, unless it changed after that actor began its last run.
    pub(super) fn ended(&mut self, cell: &ActorCell) {
        let Some(cluster) = self.clusters.ended(cell) else { return };
        let wakeups = self.child_wakeups.remove(&cluster);
        if wakeups.is_some_and(|wakeups| !wakeups.take().is_empty()) {
            self.unstarted.add([cluster]);
        }
    }

    /// Gives the free places to the clusters that wait for an actor.
    pub(super) async fn start_next(
        &mut self,
        myself: &ActorRef<TenantMessage>,
    ) -> Result<(), ActorProcessingErr> {
        while self.clusters.len() < CLUSTER_ACTORS_MAX
            && let Some((cluster, _)) = self.unstarted.take()
        {
            if self.clusters.get(&cluster).is_some() {
                self.wake(&cluster);
            } else if !self.clusters.waits(&cluster) {
                self.start(myself, cluster).await?;
            }
        }
        Ok(())
    }

    fn wake(&self, cluster: &Name) {
        let own = ChangedScope { own: true, all: false, children: BTreeSet::new() };
        if let (Some(actor), Some(wakeups)) =
            (self.clusters.get(cluster), self.child_wakeups.get(cluster))
            && wakeups.add(own)
        {
            // The send fails if the actor just crashed or ended. Its successor reads everything.
            let _ = actor.cast(ClusterMessage::Wake);
        }
    }

    pub(super) async fn start(
        &mut self,
        myself: &ActorRef<TenantMessage>,
        cluster: Name,
    ) -> Result<(), ActorProcessingErr> {
        self.unplanned.remove(&cluster);
        self.unstarted.remove(&cluster);
        let wakeups =
            self.child_wakeups.entry(cluster.clone()).or_insert_with(Wakeups::new).clone();
        let arguments = ClusterArguments {
            context: self.context.clone(),
            tenant: self.tenant.clone(),
            cluster: cluster.clone(),
            wakeups,
        };
        let (actor, _) =
            Actor::spawn_linked(None, ClusterActor(PhantomData), arguments, myself.get_cell())
                .await?;
        self.clusters.put(cluster, actor);
        Ok(())
    }

    pub(super) fn crashed(
        &self,
        myself: &ActorRef<TenantMessage>,
        cluster: Name,
        delay: Duration,
        error: &str,
    ) {
        let path = ActorPath::Cluster(self.tenant.clone(), cluster.clone());
        self.context.statuses.restarting(&path, delay, error);
        myself.send_after(delay, move || TenantMessage::Restart(cluster));
    }
}
