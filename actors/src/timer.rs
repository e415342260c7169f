//! A delayed message of an actor to itself.

use ractor::{ActorRef, Message};
use std::time::Duration;
use tokio::task::JoinHandle;

/// Holds at most one pending message.
#[derive(Default)]
pub(crate) struct Timer(Option<JoinHandle<()>>);

impl Timer {
    /// Sends `message` after `wait`, instead of the pending one.
    pub(crate) fn set<M: Message>(&mut self, actor: &ActorRef<M>, wait: Duration, message: M) {
        self.cancel();
        let actor = actor.clone();
        self.0 = Some(tokio::spawn(async move {
            tokio::time::sleep(wait).await;
            // The send fails if the actor stopped in the meantime.
            let _ = actor.cast(message);
        }));
    }

    pub(crate) fn cancel(&mut self) {
        if let Some(task) = self.0.take() {
            task.abort();
        }
    }
}
