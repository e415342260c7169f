//! The root actor. It reads the watch and runs an actor for each tenant of which this node owns the
//! tenant itself or a cluster.

use crate::{
    children::Children,
    context::ActorContext,
    ownership::{cluster_owner, live_nodes, tenant_owner},
    route::{TenantPart, WakeTargets, route},
    status::ActorPath,
    tenant::{TenantActor, TenantArguments, TenantMessage},
    wakeups::{ChangedScope, Wakeups},
};
use consensus::{Ledger, WatchError};
use model::{Name, State};
use ractor::{Actor, ActorProcessingErr, ActorRef, SupervisionEvent};
use std::{
    collections::{BTreeMap, BTreeSet},
    marker::PhantomData,
    time::Duration,
};
use tokio::task::AbortHandle;

pub(crate) struct RootActor<L>(pub(crate) PhantomData<L>);

#[derive(Debug)]
pub(crate) enum RootMessage {
    /// The state changed.
    Wake,
    /// Check all tenants.
    Sweep,
    /// The restart delay of a crashed tenant actor is over.
    Restart(Name),
    /// The task that reads the watch panicked.
    WatchReaderFailed(String),
    /// Make an actor crash, to test recovery.
    #[cfg(test)]
    Panic(CrashTarget),
}

/// The actor or task that crashes.
#[cfg(test)]
#[derive(Debug)]
pub(crate) enum CrashTarget {
    Root,
    WatchReader,
    Cluster(Name, Name),
    Job(model::JobKey),
}

pub(crate) struct RootState<L> {
    context: ActorContext<L>,
    wakeups: Wakeups<(Name, TenantPart)>,
    tenants: Children<Name, TenantMessage>,
    child_wakeups: BTreeMap<Name, Wakeups<TenantPart>>,
    watch_reader: Option<WatchReader>,
}

impl<L: Ledger> Actor for RootActor<L> {
    type Msg = RootMessage;
    type State = RootState<L>;
    type Arguments = ActorContext<L>;

    async fn pre_start(
        &self,
        myself: ActorRef<Self::Msg>,
        context: Self::Arguments,
    ) -> Result<Self::State, ActorProcessingErr> {
        context.statuses.update(&ActorPath::Root, |status| status.up = true);
        let wakeups = Wakeups::new();
        let reading = read_watch(context.ledger.clone(), wakeups.clone(), myself.clone());
        let watch_reader = WatchReader::start(reading, myself.clone());
        myself.cast(RootMessage::Sweep)?;
        let (tenants, child_wakeups) = (Children::new(), BTreeMap::new());
        Ok(RootState { context, wakeups, tenants, child_wakeups, watch_reader: Some(watch_reader) })
    }

    async fn handle(
        &self,
        myself: ActorRef<Self::Msg>,
        message: Self::Msg,
        state: &mut Self::State,
    ) -> Result<(), ActorProcessingErr> {
        match message {
            RootMessage::Wake => {
                let touched = state.wakeups.take();
                state.run(&myself, touched).await?;
            }
            RootMessage::Sweep => {
                state.run(&myself, ChangedScope::everything()).await?;
                myself.send_after(state.context.sweep(&ActorPath::Root), || RootMessage::Sweep);
            }
            RootMessage::Restart(tenant) => {
                if state.tenants.waits(&tenant) {
                    state.start(&myself, tenant).await?;
                }
            }
            RootMessage::WatchReaderFailed(error) => return Err(error.into()),
            #[cfg(test)]
            RootMessage::Panic(victim) => state.crash(&myself, victim)?,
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
                if let Some((tenant, delay)) = state.tenants.crashed(&cell, &state.context.config) {
                    state.crashed(&myself, tenant, delay, &error.to_string());
                }
            }
            SupervisionEvent::ActorTerminated(cell, ..) => _ = state.tenants.ended(&cell),
            SupervisionEvent::ActorStarted(_) | SupervisionEvent::ProcessGroupChanged(_) => {}
        }
        Ok(())
    }

    async fn post_stop(
        &self,
        _: ActorRef<Self::Msg>,
        state: &mut Self::State,
    ) -> Result<(), ActorProcessingErr> {
        drop(state.watch_reader.take());
        state.tenants.stop_all();
        Ok(())
    }
}

impl<L: Ledger> RootState<L> {
    async fn run(
        &mut self,
        myself: &ActorRef<RootMessage>,
        touched: ChangedScope<(Name, TenantPart)>,
    ) -> Result<(), ActorProcessingErr> {
        let fork = self.context.ledger.read(State::clone);
        let me = self.context.ledger.node_id();
        let live = live_nodes(&fork, me);
        let wants = |tenant: &Name| {
            let owns = |cluster: &Name| cluster_owner(&live, tenant, cluster) == Some(me);
            tenant_owner(&live, tenant) == Some(me)
                || fork.clusters_of(tenant).map(|row| &row.meta.name).any(owns)
        };
        let looked_at: BTreeSet<Name> = if touched.all {
            fork.tenants.iter().map(|(name, _)| name.clone()).chain(self.tenants.names()).collect()
        } else {
            touched.children.iter().map(|(tenant, _)| tenant.clone()).collect()
        };
        for tenant in looked_at {
            let is_there = fork.tenants.contains(&tenant);
            let has_actor = self.tenants.get(&tenant).is_some() || self.tenants.waits(&tenant);
            // Ownership changes only with the set of live nodes, which sets `touched.all`.
            if !is_there || (touched.all || !has_actor) && !wants(&tenant) {
                self.tenants.stop(&tenant);
                self.child_wakeups.remove(&tenant);
            } else if has_actor {
                self.wake(&tenant, &touched);
            } else {
                self.start(myself, tenant).await?;
            }
        }
        let tenants = self.tenants.names().len();
        self.context.statuses.update(&ActorPath::Root, |status| {
            status.runs += 1;
            status.revision = fork.globals.revision.0;
            status.last_run = format!("{} live nodes, {tenants} tenants here", live.len());
        });
        Ok(())
    }

    fn wake(&self, tenant: &Name, touched: &ChangedScope<(Name, TenantPart)>) {
        let all = touched.children.range((tenant.clone(), TenantPart::Rollouts)..);
        let own = all.take_while(|(name, _)| name == tenant).map(|(_, part)| part.clone());
        let more = ChangedScope { own: false, all: touched.all, children: own.collect() };
        if let (Some(actor), Some(wakeups)) =
            (self.tenants.get(tenant), self.child_wakeups.get(tenant))
            && wakeups.add(more)
        {
            // The send fails if the actor just crashed; after its restart it reads everything.
            let _ = actor.cast(TenantMessage::Wake);
        }
    }

    async fn start(
        &mut self,
        myself: &ActorRef<RootMessage>,
        tenant: Name,
    ) -> Result<(), ActorProcessingErr> {
        let wakeups = self.child_wakeups.entry(tenant.clone()).or_insert_with(Wakeups::new).clone();
        let arguments =
            TenantArguments { context: self.context.clone(), tenant: tenant.clone(), wakeups };
        let (actor, _) =
            Actor::spawn_linked(None, TenantActor(PhantomData), arguments, myself.get_cell())
                .await?;
        self.tenants.put(tenant, actor);
        Ok(())
    }

    fn crashed(&self, myself: &ActorRef<RootMessage>, tenant: Name, delay: Duration, error: &str) {
        let path = ActorPath::Tenant(tenant.clone());
        self.context.statuses.restarting(&path, delay, error);
        myself.send_after(delay, move || RootMessage::Restart(tenant));
    }

    #[cfg(test)]
    fn crash(
        &mut self,
        myself: &ActorRef<RootMessage>,
        victim: CrashTarget,
    ) -> Result<(), ActorProcessingErr> {
        let (tenant, message) = match victim {
            CrashTarget::Root => panic!("asked to"),
            CrashTarget::WatchReader => {
                let watch_reader = WatchReader::start(async { panic!("asked to") }, myself.clone());
                self.watch_reader = Some(watch_reader);
                return Ok(());
            }
            CrashTarget::Cluster(tenant, cluster) => (tenant, TenantMessage::Panic(cluster, None)),
            CrashTarget::Job(key) => {
                (key.tenant.clone(), TenantMessage::Panic(key.cluster.clone(), Some(key)))
            }
        };
        if let Some(actor) = self.tenants.get(&tenant) {
            actor.cast(message)?;
        }
        Ok(())
    }
}

/// The task that reads the watch. It is aborted with the root actor.
struct WatchReader(AbortHandle);

impl WatchReader {
    /// Spawns the task and reports its panic to the root.
    fn start(
        reading: impl Future<Output = ()> + Send + 'static,
        root: ActorRef<RootMessage>,
    ) -> Self {
        let task = tokio::spawn(reading);
        let abort = task.abort_handle();
        tokio::spawn(async move {
            if let Err(ended) = task.await
                && ended.is_panic()
            {
                // The send fails if the root stopped; its successor starts its own reader.
                let _ = root
                    .cast(RootMessage::WatchReaderFailed(format!("reading the watch: {ended}")));
            }
        });
        Self(abort)
    }
}

impl Drop for WatchReader {
    fn drop(&mut self) {
        self.0.abort();
    }
}

/// Turns watch events into wakeups. After a broken watch it restarts at the current revision and
/// marks everything as touched, so that the actors find missed changes in the state.
async fn read_watch<L: Ledger>(
    ledger: L,
    wakeups: Wakeups<(Name, TenantPart)>,
    root: ActorRef<RootMessage>,
) {
    loop {
        let from = ledger.read(|state| state.globals.revision);
        let mut watch = match ledger.watch(from) {
            Ok(watch) => watch,
            Err(WatchError::Stopped) => return,
            // The journal dropped the revision between these two calls: retry at a newer one.
            Err(_) => {
                tokio::task::yield_now().await;
                continue;
            }
        };
        if wakeups.add(ChangedScope::everything()) && root.cast(RootMessage::Wake).is_err() {
            return;
        }
        loop {
            match watch.next().await {
                Some(Ok(event)) => {
                    let mut route_of = WakeTargets::default();
                    ledger.read(|state| route(state, &event.changes, &mut route_of));
                    let WakeTargets { ownership: all, parts: children } = route_of;
                    let touched = ChangedScope { own: false, all, children };
                    if wakeups.add(touched) && root.cast(RootMessage::Wake).is_err() {
                        return;
                    }
                }
                Some(Err(WatchError::Stopped)) | None => return,
                Some(Err(_)) => break,
            }
        }
    }
}
