//! Lets busy applications defer a reboot or an update of the system.

use super::{OperationRunner, Step, deleted, failed};
use crate::{
    machine::journal::{OperationJournal, OperationResult},
    reconcile::Idleness,
};
use api::v1::HostRunState;
use guard::files::boottime_ms;

impl OperationRunner {
    /// Waits until all jobs are idle, or have used up their `maxDefer`. The steps of one run share that time.
    pub(super) async fn await_idle(&self, journal: &mut OperationJournal) -> Step {
        if !self.situation.borrow().has_idle_probes {
            return Ok(());
        }
        let now = boottime_ms();
        let since = journal.asks_since.unwrap_or(now.saturating_sub(journal.deferred_ms)).min(now);
        journal.asks_since = Some(since);
        journal.save(&self.data).map_err(|error| failed(&error))?;
        self.findings.send_modify(|found| found.asks_since = Some(since));
        let overdue = self.follow_answers(journal.id, since).await;
        self.findings.send_modify(|found| found.asks_since = None);
        (journal.asks_since, journal.deferred_ms) = (None, boottime_ms().saturating_sub(since));
        journal.overdue = overdue?.or(journal.overdue.take());
        Ok(())
    }

    /// Returns the application that is still busy at its limit.
    async fn follow_answers(&self, id: u64, since: u64) -> Step<Option<String>> {
        let (mut situation, mut told) = (self.situation.clone(), String::new());
        loop {
            let now = situation.borrow_and_update().clone();
            now.order.filter(|order| order.id == id).ok_or_else(deleted)?;
            // The next step needs contact, and the answer would be old by then.
            match now.idleness.filter(|(asked, _)| *asked == since && now.in_contact) {
                Some(_) if now.is_frozen && !told.is_empty() => {
                    let text = "a freeze has begun while an application was busy";
                    return Err(OperationResult::Skipped(text.to_owned()));
                }
                Some((_, Idleness::Idle)) => return Ok(None),
                Some((_, Idleness::Overdue(application))) => {
                    return Ok(Some(application.to_string()));
                }
                Some((_, Idleness::Busy(text))) if text != told => {
                    self.report(id, HostRunState::Running, &text);
                    told = text;
                }
                _ => {}
            }
            situation.changed().await.map_err(|_| deleted())?;
        }
    }
}
