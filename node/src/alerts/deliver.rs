//! Takes the notices of one notifier from the log to its receiver, at least once.
//!
//! A message is committed, sent, and then marked as accepted. An owner that dies in between leaves it in the log, and
//! the next one sends it again with the same id and content. A stored message that is too much for one request is sent
//! in parts, each with an id of its own.

mod deferred;

use super::{
    is_owner,
    last_lines::SentLines,
    message::{Alert, Message},
    propose,
    send::{SendError, Sender, capacity},
};
use deferred::DeferredMails;
use model::{
    AlertBatch, AlertCommand, Delivery, DeliveryStep, Name, Notifier, NotifierType, ObjectKind,
    ObjectSpec, Revision, State, Timestamp, Uid, retry::Backoff,
};
use node_core::NodeContext;
use std::{sync::Arc, time::Duration};
use tokio::time::{Instant, sleep};
use tonic::Status;

/// Longest time between two looks at the node's own state, in ms.
const LOOK_MS: u64 = 1_000;
/// Pause after the first failed attempt, in ms. It doubles with each further one.
const RETRY_MS: u64 = 5_000;
/// Alertmanager gets the firing alerts at least this often, in ms.
const REPEAT_MS: u64 = 60_000;

/// The task of one notifier.
#[derive(Clone)]
pub(super) struct Courier {
    pub(super) context: NodeContext,
    pub(super) sender: Arc<dyn Sender>,
    pub(super) tenant: Name,
    pub(super) notifier: Name,
    pub(super) uid: Uid,
}

/// The memory of a courier. A new owner begins without it, and so tries at once.
#[derive(Default)]
pub(super) struct Attempts {
    /// Failed ones since the last success.
    failures: u32,
    /// No attempt is made before this time, unless notifier or secret get other revisions than these.
    retry: Option<(Instant, Setup)>,
    /// The message that the receiver has accepted. Only its commit is repeated.
    accepted: Option<Revision>,
    /// The message of which the receiver has accepted some parts, with the number of their alerts.
    progress: (Option<Revision>, usize),
    lines: SentLines,
    /// Why the accepted message did not reach all recipients.
    shortfall: Option<String>,
    deferred: DeferredMails,
    repeated_at: Option<Instant>,
    /// The setup that was checked last, and the text of the failure that the log had then.
    checked: Option<(Setup, Option<String>)>,
}

/// The revisions of a notifier and of its secret.
type Setup = (Revision, Option<Revision>);

enum Next {
    Commit(DeliveryStep),
    Send(Box<Attempt>),
}

struct Attempt {
    notifier: Notifier,
    setup: Setup,
    message: Message,
    /// `None` for a repetition of the firing alerts.
    batch: Option<Revision>,
    /// The number of alerts up to the end of this part; `None` for the last part.
    continues_at: Option<usize>,
}

impl Courier {
    /// Runs until it is aborted.
    pub(super) async fn run(self) {
        let config = self.context.config.alerts;
        let pause_ms = config.evaluate_every_ms.min(config.send_every_ms).min(LOOK_MS);
        let mut attempts = Attempts::default();
        loop {
            match Box::pin(self.step(&mut attempts)).await {
                Ok(true) => continue,
                Ok(false) => {}
                Err(error) => {
                    let (tenant, notifier) = (&self.tenant, &self.notifier);
                    tracing::debug!(%tenant, %notifier, error = error.message(), "could not deliver alerts");
                }
            }
            sleep(Duration::from_millis(pause_ms)).await;
        }
    }

    /// Commits or sends once, if that is due. Returns whether it did.
    pub(super) async fn step(&self, attempts: &mut Attempts) -> Result<bool, Status> {
        if self.next(attempts).is_none() {
            Box::pin(self.check(attempts)).await?;
            Box::pin(self.send_deferred(&mut attempts.deferred)).await?;
            return Ok(false);
        }
        // A node that is cut off must not repeat what the next owner has resolved since.
        self.context.linearize(self.context.longest()).await?;
        match self.next(attempts) {
            Some(Next::Commit(step)) => self.commit(step).await?,
            Some(Next::Send(mut attempt)) => {
                let Attempt { notifier, message, .. } = &mut *attempt;
                if *notifier.log_lines > 0 {
                    Box::pin(attempts.lines.add_to(&self.context, message, notifier)).await;
                }
                self.send(&attempt, attempts).await?;
            }
            None => return Ok(false),
        }
        Ok(true)
    }

    /// Records a wrong setup before any alert needs the notifier, and ends that failure after the repair.
    async fn check(&self, attempts: &mut Attempts) -> Result<(), Status> {
        let Some((notifier, setup, known)) = self.idle_notifier() else { return Ok(()) };
        let seen = Some((setup, known.clone()));
        if attempts.checked == seen {
            return Ok(());
        }
        let result = self.sender.check(&self.tenant, &notifier).await;
        let found = result.err().map(|error| format!("its setup is wrong: {error}"));
        let step = match (found, known) {
            // The log cuts off a long text.
            (Some(text), known)
                if known.as_ref().is_none_or(|known| !text.starts_with(known.as_str())) =>
            {
                failed(None, text, true)
            }
            (None, Some(_)) => DeliveryStep::Succeed { batch: None },
            _ => {
                attempts.checked = seen;
                return Ok(());
            }
        };
        attempts.checked = None;
        self.commit(step).await
    }

    /// The notifier with the text of its failure, unless it is sending, a message has failed, or it lacks its secret.
    fn idle_notifier(&self) -> Option<(Notifier, Setup, Option<String>)> {
        let (state, _) = self.context.fork();
        let object =
            |kind, name: &Name| state.objects.get(&(self.tenant.clone(), kind, name.clone()));
        let row = object(ObjectKind::Notifier, &self.notifier)?;
        let ObjectSpec::Notifier(notifier) = &row.spec else { return None };
        let delivery = state.delivery(&self.tenant, &self.notifier);
        let is_idle = row.meta.uid == self.uid
            && is_owner(&state, self.context.node_id, &self.tenant)
            && delivery.is_none_or(|delivery| delivery.batch.is_none())
            && delivery
                .and_then(|row| row.failure.as_ref())
                .is_none_or(model::DeliveryFailure::is_of_setup)
            && state.notifier_problem(&self.tenant, notifier).is_none();
        let secret = notifier.secret.as_ref().and_then(|name| object(ObjectKind::Secret, name));
        let setup = (row.meta.revision, secret.map(|secret| secret.meta.revision));
        let failure = delivery.and_then(failure_of).map(|(text, _)| text);
        is_idle.then(|| (notifier.clone(), setup, failure))
    }

    fn next(&self, attempts: &Attempts) -> Option<Next> {
        let ((state, now), config) = (self.context.fork(), &self.context.config.alerts);
        let object =
            |kind, name: &Name| state.objects.get(&(self.tenant.clone(), kind, name.clone()));
        let row = object(ObjectKind::Notifier, &self.notifier)?;
        let ObjectSpec::Notifier(notifier) = &row.spec else { return None };
        let delivery = state.delivery(&self.tenant, &self.notifier)?;
        if row.meta.uid != self.uid || !is_owner(&state, self.context.node_id, &self.tenant) {
            return None;
        }
        let batch = delivery.batch.as_ref().map(|batch| batch.sequence);
        if batch.is_some() && batch == attempts.accepted {
            return Some(Next::Commit(match batch.zip(attempts.shortfall.clone()) {
                Some((batch, text)) => DeliveryStep::SucceedInPart { batch, text },
                None => DeliveryStep::Succeed { batch },
            }));
        }
        let may_begin =
            delivery.succeeded_at.is_none_or(|at| now.since_ms(at) >= config.send_every_ms);
        let mut alerts = state.alerts_of(&self.tenant, &self.notifier);
        if batch.is_none() && may_begin && alerts.any(|row| !row.waiting.is_empty()) {
            return Some(Next::Commit(DeliveryStep::Batch { seen: delivery.succeeded_at }));
        }
        let secret = notifier.secret.as_ref().and_then(|name| object(ObjectKind::Secret, name));
        let setup = (row.meta.revision, secret.map(|secret| secret.meta.revision));
        if attempts.retry.is_some_and(|(at, before)| Instant::now() < at && before == setup) {
            return None;
        }
        let repeat = Duration::from_millis(config.send_every_ms.min(REPEAT_MS));
        let sent = if attempts.progress.0 == batch { attempts.progress.1 } else { 0 };
        let (message, continues_at) = match &delivery.batch {
            Some(batch) => self.part(notifier, batch, sent)?,
            None if notifier.kind != NotifierType::Alertmanager => return None,
            None if attempts.repeated_at.is_some_and(|at| at.elapsed() < repeat) => return None,
            None => (self.repetition(&state, now)?, None),
        };
        Some(Next::Send(Box::new(Attempt {
            notifier: notifier.clone(),
            setup,
            message,
            batch,
            continues_at,
        })))
    }

    /// The firing alerts that the receiver knows, silenced ones included: Alertmanager would resolve the others.
    fn repetition(&self, state: &State, now: Timestamp) -> Option<Message> {
        let alerts = state.alerts_of(&self.tenant, &self.notifier);
        let firing = alerts.filter(|row| row.is_firing() && row.is_delivered());
        let alerts = firing.map(|row| Alert::of(&self.tenant, &row.last)).collect();
        self.message((Revision(0), now), None, alerts)
    }

    /// The part of a stored message that follows its first `sent` alerts, and the place of the next part.
    fn part(
        &self,
        notifier: &Notifier,
        batch: &AlertBatch,
        sent: usize,
    ) -> Option<(Message, Option<usize>)> {
        let mut all: Vec<_> =
            batch.notices.iter().map(|notice| Alert::of(&self.tenant, notice)).collect();
        all.sort_by_key(|alert| (!alert.is_firing(), alert.severity, alert.health));
        let rest = all.get(sent..)?;
        let alerts = rest[..capacity(notifier, rest)].to_vec();
        let continues_at = (alerts.len() < rest.len()).then_some(sent + alerts.len());
        let part = (alerts.len() < all.len()).then_some(sent);
        Some((self.message((batch.sequence, batch.at), part, alerts)?, continues_at))
    }

    /// `None` without alerts.
    fn message(
        &self,
        (sequence, at): (Revision, Timestamp),
        part: Option<usize>,
        alerts: Vec<Alert>,
    ) -> Option<Message> {
        // The time tells two restores of one backup apart.
        let whole = format!("{}/{}/{sequence}/{}", self.context.cluster_id, self.uid, at.0);
        let id = Message::id_of([whole].into_iter().chain(part.map(|first| first.to_string())));
        let (tenant, notifier) = (self.tenant.clone(), self.notifier.clone());
        (!alerts.is_empty()).then_some(Message { id, tenant, notifier, alerts })
    }

    async fn send(&self, attempt: &Attempt, attempts: &mut Attempts) -> Result<(), Status> {
        let (config, batch) = (&self.context.config.alerts, attempt.batch);
        let result = self.sender.send(&attempt.notifier, &attempt.message).await;
        let (state, now) = self.context.fork();
        let failure = state.delivery(&self.tenant, &self.notifier).and_then(failure_of);
        drop(state);
        attempts.shortfall =
            result.as_ref().err().filter(|error| error.is_partial).map(ToString::to_string);
        if let Err(error) = &result
            && !error.is_partial
        {
            let text = error.to_string();
            let pause = retry_pause(attempts.failures, config.retry_max_ms, error);
            attempts.failures = attempts.failures.saturating_add(1);
            attempts.retry = Some((Instant::now() + pause, attempt.setup));
            // A receiver that alternates between two errors must not fill the log.
            let is_news = failure.is_none_or(|(known, noted_at)| {
                known != text && now.since_ms(noted_at) >= config.retry_max_ms
            });
            if is_news {
                let (tenant, notifier) = (&self.tenant, &self.notifier);
                tracing::warn!(%tenant, %notifier, %error, "could not send alerts");
                self.commit(failed(batch, text, false)).await?;
            }
            return Ok(());
        }
        attempts.deferred.note(&attempt.message, result.as_ref().err());
        (attempts.failures, attempts.retry) = (0, None);
        if let Some(sent) = attempt.continues_at {
            attempts.progress = (batch, sent);
            return Ok(());
        }
        attempts.accepted = batch;
        if batch.is_none() || attempts.repeated_at.is_none() {
            attempts.repeated_at = Some(Instant::now());
        }
        if batch.is_none() && failure.is_some() {
            self.commit(DeliveryStep::Succeed { batch }).await?;
        }
        Ok(())
    }

    async fn commit(&self, step: DeliveryStep) -> Result<(), Status> {
        let (tenant, notifier) = (self.tenant.clone(), self.notifier.clone());
        propose(&self.context, AlertCommand::Step { tenant, notifier, uid: self.uid, step }).await
    }
}

fn failed(batch: Option<Revision>, text: String, by_check: bool) -> DeliveryStep {
    DeliveryStep::Fail { batch, text, by_check: Some(by_check).into() }
}

fn failure_of(delivery: &Delivery) -> Option<(String, Timestamp)> {
    delivery.failure.as_ref().map(|failure| (failure.text.clone(), failure.noted_at))
}

fn retry_pause(failures: u32, longest_ms: u64, error: &SendError) -> Duration {
    let backoff = Backoff::from_millis(RETRY_MS, longest_ms).pause(failures);
    backoff.max(error.retry_after.unwrap_or_default())
}
