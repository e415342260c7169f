//! Runs a background loop of a node, and starts it again after a panic.
//!
//! Each attempt is a task of its own that begins with a clone of the loop's argument. It has ended before the next one
//! begins. Channels and other state that must survive a panic belong in that argument, and the loop must hold the
//! tasks that it starts in an [`AbortOnDropHandle`].

use crate::{ActorStatuses, ActorsConfig, status::ActorPath};
use api::BoxFuture;
use consensus::{Leadership, Ledger};
use model::{Name, retry::Backoff};
use ractor::{Actor, ActorProcessingErr, ActorRef};
use std::{future::poll_fn, sync::Arc, task::Poll, time::Duration};
use tokio::{
    sync::watch,
    task::{JoinError, JoinHandle},
    time::{Instant, sleep},
};
use tokio_util::{sync::CancellationToken, task::AbortOnDropHandle};
use tracing::Instrument;

type Work = Arc<dyn Fn() -> BoxFuture<'static, ()> + Send + Sync>;

/// The name and the conditions of a loop.
#[derive(Clone)]
#[must_use]
pub struct Loop {
    name: String,
    tenant: Option<Name>,
    statuses: ActorStatuses,
    config: ActorsConfig,
    stop: CancellationToken,
    finishes: bool,
    leadership: Option<watch::Receiver<Leadership>>,
}

impl Loop {
    /// A loop that is dropped when `stop` is cancelled.
    pub fn new(
        name: &str,
        statuses: ActorStatuses,
        config: ActorsConfig,
        stop: CancellationToken,
    ) -> Self {
        let name = name.to_owned();
        Self { name, tenant: None, statuses, config, stop, finishes: false, leadership: None }
    }

    /// Lists the loop below a tenant, and names the tenant in its log lines.
    pub fn of_tenant(self, tenant: &Name) -> Self {
        Self { tenant: Some(tenant.clone()), ..self }
    }

    /// Runs the loop only while this node leads, each time from its beginning.
    pub fn while_leader(self, ledger: &impl Ledger) -> Self {
        Self { leadership: Some(ledger.leadership()), ..self }
    }

    /// Lets the loop return by itself after `stop`. If it is waiting for a restart then, it gets a last attempt at once.
    pub fn finishing_after(self, stop: &CancellationToken) -> Self {
        Self { stop: stop.clone(), finishes: true, ..self }
    }

    /// Starts the actor. The handle ends when `run` has returned or is stopped, and aborting it ends the loop.
    pub fn start<A, F>(
        self,
        argument: &A,
        run: impl Fn(A) -> F + Send + Sync + 'static,
    ) -> JoinHandle<()>
    where
        A: Clone + Send + Sync + 'static,
        F: Future<Output = ()> + Send + 'static,
    {
        let argument = argument.clone();
        self.spawn(Arc::new(move || -> BoxFuture<'static, ()> { Box::pin(run(argument.clone())) }))
    }

    fn spawn(self, work: Work) -> JoinHandle<()> {
        let (statuses, actor) = (self.statuses.clone(), LoopActor { settings: self, work });
        tokio::spawn(async move {
            match Actor::spawn(None, actor, statuses).await {
                Ok((actor, ended)) => {
                    let _kill = KillOnDrop(actor);
                    drop(ended.await);
                }
                Err(error) => tracing::error!(%error, "could not start a background loop"),
            }
        })
    }
}

struct KillOnDrop(ActorRef<Attempt>);

impl Drop for KillOnDrop {
    fn drop(&mut self) {
        self.0.kill();
    }
}

/// The actor's entry among the statuses, which ends with it.
struct Listing {
    statuses: ActorStatuses,
    path: ActorPath,
}

impl Drop for Listing {
    fn drop(&mut self) {
        self.statuses.remove(&self.path);
    }
}

/// Asks for an attempt, after this many crashes in a row.
struct Attempt(u32);

#[derive(Clone)]
struct LoopActor {
    settings: Loop,
    work: Work,
}

impl LoopActor {
    async fn attempt(self) {
        tokio::select! {
            biased;
            () = self.settings.stop.cancelled(), if !self.settings.finishes => {}
            () = self.run() => {}
        }
    }

    async fn run(&self) {
        let Some(mut leadership) = self.settings.leadership.clone() else {
            let work = (self.work)();
            return work.await;
        };
        while leadership.wait_for(|now| now.is_leader).await.is_ok() {
            let mut work = (self.work)();
            // On a leader the value changes with every commit, so it is read only when the loop wakes up.
            let has_returned = poll_fn(|context| {
                let leads = leadership.borrow().is_leader;
                if leads { work.as_mut().poll(context).map(|()| true) } else { Poll::Ready(false) }
            });
            if has_returned.await {
                return;
            }
        }
    }
}

impl Actor for LoopActor {
    type Msg = Attempt;
    type State = Listing;
    type Arguments = ActorStatuses;

    async fn pre_start(
        &self,
        myself: ActorRef<Attempt>,
        statuses: ActorStatuses,
    ) -> Result<Listing, ActorProcessingErr> {
        myself.cast(Attempt(0))?;
        let Loop { tenant, name, .. } = &self.settings;
        let path = ActorPath::Loop(tenant.clone(), name.clone(), myself.get_id().pid());
        Ok(Listing { statuses, path })
    }

    async fn handle(
        &self,
        myself: ActorRef<Attempt>,
        Attempt(crashes): Attempt,
        listing: &mut Listing,
    ) -> Result<(), ActorProcessingErr> {
        let Loop { tenant, statuses, config, stop, .. } = &self.settings;
        let (path, began, is_last) = (&listing.path, Instant::now(), stop.is_cancelled());
        statuses.update(path, |status| (status.up, status.runs) = (true, status.runs + 1));
        let tenant = tenant.as_ref().map(Name::as_str);
        let span = tracing::info_span!(parent: None, "loop", actor = %path, tenant);
        let task = AbortOnDropHandle::new(tokio::spawn(self.clone().attempt().instrument(span)));
        let Some(error) = task.await.err().and_then(panic_text).filter(|_| !is_last) else {
            myself.stop(None);
            return Ok(());
        };
        let was_steady = began.elapsed() >= Duration::from_millis(config.steady_ms);
        let crashes = if was_steady { 0 } else { crashes };
        let delay_ms =
            Backoff::from_millis(config.restart_min_ms, config.restart_max_ms).pause_ms(crashes);
        tracing::error!(actor = %path, error, delay_ms, "actor crashed, restarting");
        statuses.crashed(path, &error);
        stop.run_until_cancelled(sleep(Duration::from_millis(delay_ms))).await;
        Ok(myself.cast(Attempt(crashes.saturating_add(1)))?)
    }
}

/// The message of a panic; `None` if the runtime has cancelled the task.
fn panic_text(error: JoinError) -> Option<String> {
    let panic = error.try_into_panic().ok()?;
    let text = panic.downcast_ref::<String>().map(String::as_str);
    Some(text.or(panic.downcast_ref::<&str>().copied()).unwrap_or("panic").to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::sync::mpsc;

    fn plain() -> Loop {
        Loop::new("test", ActorStatuses::default(), ActorsConfig::new(), CancellationToken::new())
    }

    async fn crash(begun: mpsc::Sender<Instant>) {
        begun.send(Instant::now()).await.unwrap();
        panic!("planted");
    }

    async fn count(rounds: mpsc::Sender<u32>) {
        for round in 0..100 {
            rounds.send(round).await.unwrap();
            sleep(Duration::from_secs(1)).await;
        }
    }

    #[tokio::test(start_paused = true)]
    async fn restarts_slow_down_and_a_stop_brings_one_last_attempt() {
        let (stop, start) = (CancellationToken::new(), Instant::now());
        let (begun, mut attempts) = mpsc::channel(1);
        let ended = plain().finishing_after(&stop).start(&begun, crash);
        for tenths in [0, 1, 3, 7] {
            assert_eq!((attempts.recv().await.unwrap() - start).as_millis() / 100, tenths);
        }
        stop.cancel();
        ended.await.unwrap();
        assert_eq!((attempts.try_recv().unwrap() - start).as_millis() / 100, 7);
    }

    #[tokio::test(start_paused = true)]
    async fn loop_of_a_leader_begins_anew_and_ends_with_its_handle() {
        let leadership = watch::Sender::new(Leadership::default());
        let own = Loop { leadership: Some(leadership.subscribe()), ..plain() };
        let (statuses, (sender, mut rounds)) = (own.statuses.clone(), mpsc::channel(1));
        let handle = own.start(&sender, count);
        let mut next = async || tokio::time::timeout(Duration::from_secs(9), rounds.recv()).await;
        for leads in [false, true, false, true] {
            leadership.send_modify(|now| now.is_leader = leads);
            assert_eq!(next().await.ok().flatten(), leads.then_some(0));
        }
        statuses.all_down();
        assert!(statuses.all()[0].up, "a crash of the root does not concern loops");
        handle.abort();
        assert!(next().await.is_err() && statuses.all().is_empty());
    }
}
