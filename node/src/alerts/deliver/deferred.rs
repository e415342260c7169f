//! Repeats mails to the recipients that the relay refused for the moment, and only to them.
//!
//! The log counts such a mail as delivered, so that later ones reach the others. Only this node knows who still lacks
//! it. If another one takes over, the notifier's failure in the log still names the recipients.

use super::{Courier, RETRY_MS, failed};
use crate::alerts::{is_owner, message::Message, send::SendError};
use model::{DeliveryStep, Notifier, retry::Backoff};
use std::{collections::BTreeMap, time::Duration};
use tokio::time::Instant;
use tonic::Status;

/// A recipient is given up this long after the last mail that it missed.
const PATIENCE: Duration = Duration::from_secs(24 * 60 * 60);
/// Most alerts that wait for a recipient, which is as many as a mail shows. The oldest are dropped.
const ALERTS_MAX: usize = 100;

/// The mails that recipients still have to get.
#[derive(Default)]
pub(super) struct DeferredMails {
    by_recipient: BTreeMap<String, DeferredMail>,
    /// Whether a recipient will never get the last mail, so that no repetition ends the notifier's failure.
    has_loss: bool,
}

struct DeferredMail {
    /// The newest notice of each alert that the recipient has missed.
    message: Message,
    missed_at: Instant,
    tried_at: Instant,
    failures: u32,
}

impl DeferredMails {
    /// Takes in a message that the relay has accepted, with the error about the recipients that it left out.
    pub(super) fn note(&mut self, message: &Message, error: Option<&SendError>) {
        self.has_loss = error.is_some_and(|error| !error.rejected.is_empty());
        // An announcement must not arrive after its resolution.
        self.by_recipient.retain(|_, mail| {
            mail.message.alerts.retain(|old| {
                !message.alerts.iter().any(|new| new.key == old.key && new.incident == old.incident)
            });
            mail.failures = 0;
            !mail.message.alerts.is_empty()
        });
        for to in error.iter().flat_map(|error| &error.deferred) {
            let (mut message, now) = (message.clone(), Instant::now());
            if let Some(earlier) = self.by_recipient.remove(to) {
                message.id = Message::id_of([&message.id, &earlier.message.id]);
                message.alerts.extend(earlier.message.alerts);
                message.alerts.truncate(ALERTS_MAX);
            }
            let mail = DeferredMail { message, missed_at: now, tried_at: now, failures: 0 };
            self.by_recipient.insert(to.clone(), mail);
        }
    }

    fn take_due(&mut self, pauses: Backoff) -> Option<(String, DeferredMail)> {
        let mut all = self.by_recipient.iter();
        let due = all.find(|(_, mail)| mail.tried_at.elapsed() >= pauses.pause(mail.failures));
        let to = due?.0.clone();
        self.by_recipient.remove_entry(&to)
    }
}

impl Courier {
    /// Makes at most one attempt, so that new alerts do not wait for long.
    pub(super) async fn send_deferred(&self, mails: &mut DeferredMails) -> Result<(), Status> {
        let pauses = Backoff::from_millis(RETRY_MS, self.context.config.alerts.retry_max_ms);
        let Some((to, mut mail)) = mails.take_due(pauses) else { return Ok(()) };
        // A node that is cut off must not announce what the next owner has resolved since.
        let is_current = self.context.linearize(self.context.longest()).await.is_ok();
        let Some((notifier, is_failing)) = self.notifier_of(&to) else { return Ok(()) };
        let sent =
            if is_current { Some(self.sender.send(&notifier, &mail.message).await) } else { None };
        if sent == Some(Ok(())) {
            if is_failing && mails.by_recipient.is_empty() && !mails.has_loss {
                self.commit(DeliveryStep::Succeed { batch: None }).await?;
            }
            return Ok(());
        }
        let is_rejected = matches!(&sent, Some(Err(error)) if !error.rejected.is_empty());
        if mail.missed_at.elapsed() < PATIENCE && !is_rejected {
            (mail.tried_at, mail.failures) = (Instant::now(), mail.failures + 1);
            mails.by_recipient.insert(to.clone(), mail);
        } else {
            mails.has_loss = true;
        }
        // A later mail or a test has ended the failure.
        if let Some(Err(error)) = sent.filter(|_| !is_failing) {
            self.commit(failed(None, format!("{to} lacks a mail: {error}"), false)).await?;
        }
        Ok(())
    }

    /// The notifier with only this recipient, and whether it has a failure. `None` if the recipient or the tenant has left.
    fn notifier_of(&self, to: &String) -> Option<(Notifier, bool)> {
        let (state, _) = self.context.fork();
        let notifier = state.notifier(&self.tenant, &self.notifier)?;
        let is_failing = state.delivery(&self.tenant, &self.notifier)?.failure.is_some();
        (notifier.to.contains(to) && is_owner(&state, self.context.node_id, &self.tenant))
            .then(|| (Notifier { to: vec![to.clone()], ..notifier.clone() }, is_failing))
    }
}
