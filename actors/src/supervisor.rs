//! Starts the root actor and restarts it after a crash. The composition root holds [`Actors`].
//!
//! The supervisor does nothing else, so it has little reason to crash. When the root stops, all
//! actors below it stop too; the new root starts the needed ones from the state.

use crate::{
    ActorStatuses, ActorsConfig,
    children::Children,
    context::ActorContext,
    root::{RootActor, RootMessage},
    status::ActorPath,
};
use consensus::Ledger;
use model::Clock;
use ractor::{Actor, ActorProcessingErr, ActorRef, SpawnErr, SupervisionEvent};
use std::{marker::PhantomData, sync::Arc};
use tokio::task::JoinHandle;

/// The running actor tree.
#[derive(Debug)]
pub struct Actors {
    supervisor: ActorRef<SupervisorMessage>,
    join: JoinHandle<()>,
    statuses: ActorStatuses,
}

impl Actors {
    /// Starts the actor tree over `ledger`.
    ///
    /// # Errors
    /// When the root actor does not start.
    pub async fn start<L: Ledger>(
        ledger: L,
        clock: Arc<dyn Clock>,
        config: ActorsConfig,
    ) -> Result<Self, SpawnErr> {
        let statuses = ActorStatuses::default();
        let context = ActorContext::new(ledger, config, statuses.clone(), clock);
        let (supervisor, join) = Actor::spawn(None, Supervisor::<L>(PhantomData), context).await?;
        Ok(Self { supervisor, join, statuses })
    }

    /// The status of every actor.
    pub fn statuses(&self) -> &ActorStatuses {
        &self.statuses
    }

    /// Stops the tree and waits until the root has ended.
    pub async fn stop(self) {
        self.supervisor.stop(None);
        // An error means that the supervisor crashed; it has ended in either case.
        let _ = self.join.await;
    }

    /// Sends a message to the root actor.
    #[cfg(test)]
    pub(crate) fn tell(&self, message: RootMessage) {
        let _ = self.supervisor.cast(SupervisorMessage::Tell(message));
    }
}

struct Supervisor<L>(PhantomData<L>);

#[derive(Debug)]
enum SupervisorMessage {
    /// The restart delay of the root is over.
    Restart,
    #[cfg(test)]
    Tell(RootMessage),
}

struct SupervisorState<L> {
    context: ActorContext<L>,
    root: Children<(), RootMessage>,
}

impl<L: Ledger> Actor for Supervisor<L> {
    type Msg = SupervisorMessage;
    type State = SupervisorState<L>;
    type Arguments = ActorContext<L>;

    async fn pre_start(
        &self,
        myself: ActorRef<Self::Msg>,
        context: Self::Arguments,
    ) -> Result<Self::State, ActorProcessingErr> {
        let mut state = SupervisorState { context, root: Children::new() };
        state.start(&myself).await?;
        Ok(state)
    }

    async fn handle(
        &self,
        myself: ActorRef<Self::Msg>,
        message: Self::Msg,
        state: &mut Self::State,
    ) -> Result<(), ActorProcessingErr> {
        match message {
            SupervisorMessage::Restart => {
                if let Err(error) = state.start(&myself).await {
                    let delay = state.root.count(&(), &state.context.config);
                    state.crashed(&myself, delay, &error.to_string());
                }
            }
            #[cfg(test)]
            SupervisorMessage::Tell(message) => {
                if let Some(root) = state.root.get(&()) {
                    root.cast(message)?;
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
                if let Some(((), delay)) = state.root.crashed(&cell, &state.context.config) {
                    state.crashed(&myself, delay, &error.to_string());
                }
            }
            SupervisionEvent::ActorTerminated(cell, ..) => _ = state.root.ended(&cell),
            SupervisionEvent::ActorStarted(_) | SupervisionEvent::ProcessGroupChanged(_) => {}
        }
        Ok(())
    }

    async fn post_stop(
        &self,
        _: ActorRef<Self::Msg>,
        state: &mut Self::State,
    ) -> Result<(), ActorProcessingErr> {
        if let Some(root) = state.root.get(&()) {
            // An error means that the root has already stopped.
            let _ = root.stop_and_wait(None, None).await;
        }
        Ok(())
    }
}

impl<L: Ledger> SupervisorState<L> {
    async fn start(&mut self, myself: &ActorRef<SupervisorMessage>) -> Result<(), SpawnErr> {
        let (root, context) = (RootActor::<L>(PhantomData), self.context.clone());
        let (root, _) = Actor::spawn_linked(None, root, context, myself.get_cell()).await?;
        self.root.put((), root);
        Ok(())
    }

    fn crashed(
        &self,
        myself: &ActorRef<SupervisorMessage>,
        delay: std::time::Duration,
        error: &str,
    ) {
        // All other actors stopped with the root.
        self.context.statuses.all_down();
        self.context.statuses.restarting(&ActorPath::Root, delay, error);
        myself.send_after(delay, || SupervisorMessage::Restart);
    }
}
