//! The steps of notifiers, and the references of silences.

use super::{Decided, Decision, check, check::CheckResult, done, package::in_use, too_many};
use crate::{
    ALERT_CHANGES_MAX, ALERTS_MAX, Alert, AlertBatch, AlertChange, AlertCommand, AlertKey,
    AlertNotice, Announcement, Delivery, DeliveryFailure, DeliveryStep, Event, Name, NotifierType,
    ObjectKind, Revision, Silence, Timestamp, object::references::Reference, rejection::Code,
};

/// Most notices of one alert that wait for a receiver.
const WAITING_MAX: usize = 6;
/// Most alerts in one message.
const NOTICES_MAX: usize = 50;
/// The same for chats, which show only short messages.
const CHAT_NOTICES_MAX: usize = 10;
const FAILURE_MAX_BYTES: usize = 500;

/// A tenant and one of its notifiers.
type Owner<'a> = (&'a Name, &'a Name);

fn key_of((tenant, notifier): Owner<'_>, cause: &str) -> AlertKey {
    AlertKey { tenant: tenant.clone(), notifier: notifier.clone(), cause: cause.to_owned() }
}

impl Decision<'_> {
    pub(super) fn alert_command(&mut self, command: &AlertCommand) -> Decided {
        let events = self.events.len();
        match command {
            AlertCommand::RemoveSilences { tenant } => {
                let old: Vec<Name> =
                    self.state.old_silences(tenant, self.context.time).cloned().collect();
                for name in old {
                    let (tenant, kind) = (tenant.clone(), ObjectKind::Silence);
                    self.emit(Event::ObjectRemoved { tenant, kind, name });
                }
            }
            AlertCommand::Step { tenant, notifier, uid, step } => {
                let at = (tenant.clone(), ObjectKind::Notifier, notifier.clone());
                if self.state.objects.get(&at).is_some_and(|row| row.meta.uid == *uid) {
                    self.delivery_step((tenant, notifier), step)?;
                }
            }
        }
        done("", self.events.len() > events)
    }

    fn delivery_step(&mut self, owner: Owner<'_>, step: &DeliveryStep) -> CheckResult {
        let before = self.state.delivery(owner.0, owner.1).cloned().unwrap_or_default();
        let (mut delivery, now) = (before.clone(), self.context.time);
        let sending = before.batch.as_ref().map(|batch| batch.sequence);
        match step {
            DeliveryStep::Record { changes, .. } if changes.len() > ALERT_CHANGES_MAX => {
                return Err(too_many("changes", changes.len(), ALERT_CHANGES_MAX));
            }
            DeliveryStep::Record { seen, at, changes } if *seen == before.recorded => {
                let has_changed = self.change_alerts(owner, *at, changes);
                if has_changed {
                    delivery.recorded = self.context.revision;
                }
            }
            DeliveryStep::Batch { seen } if sending.is_none() && *seen == before.succeeded_at => {
                delivery.batch = self.take_notices(owner);
            }
            DeliveryStep::Succeed { batch } if *batch == sending => {
                self.note_success(owner, &mut delivery);
            }
            DeliveryStep::Fail { batch, text, by_check } if *batch == sending => {
                delivery.failure = Some(failed(before.failure.as_ref(), text, by_check.0, now));
            }
            DeliveryStep::SucceedInPart { batch, text } if Some(*batch) == sending => {
                self.note_success(owner, &mut delivery);
                let by_check = (!self.is_before(16)).then_some(false);
                delivery.failure = Some(failed(before.failure.as_ref(), text, by_check, now));
            }
            DeliveryStep::Heartbeat(text) => {
                let known = before.heartbeat_failure.as_ref();
                *delivery.heartbeat_failure =
                    text.as_ref().map(|text| failed(known, text, None, now));
            }
            // Another step came first.
            _ => {}
        }
        if delivery != before {
            let (tenant, notifier) = (owner.0.clone(), owner.1.clone());
            self.emit(Event::DeliveryStored { tenant, notifier, delivery: Box::new(delivery) });
        }
        Ok(())
    }

    /// Returns whether any alert changed.
    fn change_alerts(
        &mut self,
        owner: Owner<'_>,
        at: Timestamp,
        changes: &[(String, AlertChange)],
    ) -> bool {
        let (events, sequence) = (self.events.len(), self.context.revision);
        let mut rows = self.state.alerts_of(owner.0, owner.1).count();
        for (cause, change) in changes {
            let key = match change {
                AlertChange::Announce(news) => key_of(owner, &news.content.row_name(cause)),
                _ => key_of(owner, cause),
            };
            let before = self.state.alerts.get(&key).cloned();
            let was_there = usize::from(before.is_some());
            let after = match (change, before) {
                (AlertChange::Announce(news), before) if before.is_some() || rows < ALERTS_MAX => {
                    Some(announced(before, cause, news, (sequence, at)))
                }
                (AlertChange::Resolve | AlertChange::ResolveWith(_), Some(mut row))
                    if row.is_firing() =>
                {
                    if let AlertChange::ResolveWith(text) = change {
                        row.last.content.text.clone_from(text);
                    }
                    row.last = AlertNotice { sequence, resolved_at: Some(at), ..row.last };
                    row.members.0 = Vec::new();
                    Some(with_last_queued(row))
                }
                (AlertChange::SetMembers(members), Some(row)) if row.is_firing() => {
                    Some(Alert { members: members.clone().into(), ..row })
                }
                (AlertChange::Forget, Some(row)) if !row.is_firing() && row.is_delivered() => None,
                _ => continue,
            };
            rows = rows + usize::from(after.is_some()) - was_there;
            self.emit(Event::AlertStored { key, alert: after.map(Box::new) });
        }
        self.events.len() > events
    }

    /// Makes a message of the first waiting notice of each alert. The oldest go first, so that none waits for ever,
    /// but incidents that have ended while the receiver was away do not delay those that fire.
    fn take_notices(&mut self, owner: Owner<'_>) -> Option<AlertBatch> {
        let rows = self.state.alerts_of(owner.0, owner.1).filter(|row| !row.waiting.is_empty());
        let mut rows: Vec<Alert> = rows.cloned().collect();
        let prefers_firing = !self.is_before(16);
        rows.sort_by_key(|row| {
            let is_later = prefers_firing && !row.is_firing();
            row.waiting.first().map(|next| (is_later, next.sequence, next.content.health))
        });
        let most = match self.state.notifier(owner.0, owner.1).map(|notifier| notifier.kind) {
            Some(NotifierType::Slack | NotifierType::Teams) => CHAT_NOTICES_MAX,
            _ => NOTICES_MAX,
        };
        let mut notices = Vec::new();
        for mut row in rows.into_iter().take(most) {
            notices.push(row.waiting.remove(0));
            let key = key_of(owner, &row.last.row_name());
            self.emit(Event::AlertStored { key, alert: Some(Box::new(row)) });
        }
        let (sequence, at) = (self.context.revision, self.context.time);
        (!notices.is_empty()).then_some(AlertBatch { sequence, at, notices })
    }

    fn note_success(&mut self, owner: Owner<'_>, delivery: &mut Delivery) {
        if delivery.batch.is_some() || delivery.failure.is_some() {
            (delivery.succeeded_at, delivery.failure) = (Some(self.context.time), None);
        }
        for notice in delivery.batch.take().into_iter().flat_map(|batch| batch.notices) {
            let key = key_of(owner, &notice.row_name());
            if let Some(row) = self.state.alerts.get(&key).cloned() {
                let alert = Some(Box::new(Alert { delivered: notice.sequence, ..row }));
                self.emit(Event::AlertStored { key, alert });
            }
        }
    }

    /// Rejects a silence whose window does not exist: it would silence nothing.
    pub(super) fn check_window_of(&self, tenant: &Name, silence: &Silence) -> CheckResult {
        match &silence.window {
            Some(name) if self.state.window_of(tenant, silence).is_none() => {
                Err(check::unknown(Code::UnknownObject, "window", name, "spec.window"))
            }
            _ => Ok(()),
        }
    }

    /// Rejects the deletion of a window that a silence names.
    pub(super) fn check_window_unused(&self, tenant: &Name, window: &Name) -> CheckResult {
        let mut silences = self.state.referrers(tenant, Reference::Window(window.clone()));
        let Some(row) = silences.next() else { return Ok(()) };
        let user = format!("silence {}", row.meta.name);
        Err(in_use(&format!("the window {window}"), &user).at("resource"))
    }
}

/// The failure of a notifier after one more. Its begin stays, and the same reason changes nothing.
fn failed(
    before: Option<&DeliveryFailure>,
    text: &str,
    by_check: Option<bool>,
    now: Timestamp,
) -> DeliveryFailure {
    let text = check::cut(text, FAILURE_MAX_BYTES).to_owned();
    let since = before.map_or(now, |failure| failure.since);
    let noted_at = before.filter(|known| known.text == text).map_or(now, |known| known.noted_at);
    DeliveryFailure { text, since, noted_at, by_check: by_check.into() }
}

fn announced(
    before: Option<Alert>,
    cause: &str,
    news: &Announcement,
    (sequence, at): (Revision, Timestamp),
) -> Alert {
    let fired_at = before.as_ref().filter(|row| row.is_firing()).map(|row| row.last.fired_at);
    let (delivered, waiting) = before.map(|row| (row.delivered, row.waiting)).unwrap_or_default();
    let last = AlertNotice {
        cause: cause.to_owned(),
        sequence,
        content: news.content.clone(),
        fired_at: fired_at.unwrap_or(at),
        resolved_at: None,
    };
    let Announcement { count, newest, pause_ms, .. } = *news;
    let (announced_at, members) = (at, news.members.0.clone().into());
    with_last_queued(Alert {
        last,
        announced_at,
        count,
        newest,
        pause_ms,
        delivered,
        waiting,
        members,
    })
}

/// Queues the last notice of an alert. An update replaces the announcement that still waits, but a resolution follows
/// it: most receivers ignore the resolution of an alert that they do not know.
fn with_last_queued(mut row: Alert) -> Alert {
    if row.is_firing() {
        row.waiting.pop_if(|earlier| earlier.resolved_at.is_none());
    }
    row.waiting.push(row.last.clone());
    if row.waiting.len() > WAITING_MAX {
        // A pair from the middle, so that the first and the last are told, and the rest still alternates.
        row.waiting.drain(2..4);
    }
    row
}
