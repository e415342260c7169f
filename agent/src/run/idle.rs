//! Asks the idle probes that updates and operations wait for.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use model::JobKey;
use tokio::task::{AbortHandle, JoinSet};
use tokio::time::sleep;

use crate::driver::Driver;
use crate::host::naming::job_id;
use crate::reconcile::{IdleAnswer, IdleAnswers, IdleQuestion};

/// The open questions, each with one round at a time.
#[derive(Default)]
pub(super) struct IdleChecks {
    /// The questions of the last plan.
    pub(super) of_updates: BTreeSet<IdleQuestion>,
    pub(super) of_machine: Option<IdleQuestion>,
    pub(super) answers: IdleAnswers,
    running: BTreeMap<IdleQuestion, AbortHandle>,
    /// Each ends with the first busy job and its reason.
    rounds: JoinSet<Option<(JobKey, String)>>,
}

impl IdleChecks {
    /// Begins the next round of each open question, and forgets the others.
    pub(super) fn follow(&mut self, driver: &Arc<dyn Driver>) {
        let open = BTreeSet::from_iter(self.of_updates.iter().chain(&self.of_machine));
        self.answers.retain(|question, _| open.contains(question));
        let ended = self.running.extract_if(.., |question, _| !open.contains(question));
        ended.for_each(|(_, round)| round.abort());
        for question in open {
            if !self.running.contains_key(question) {
                let pause_ms =
                    if self.answers.contains_key(question) { question.period_ms } else { 0 };
                let round = self.rounds.spawn(ask(driver.clone(), question.clone(), pause_ms));
                self.running.insert(question.clone(), round);
            }
        }
    }

    /// Waits for the end of a round. `None` if there is none.
    pub(super) async fn answered(&mut self) -> Option<()> {
        let Ok((id, busy)) = self.rounds.join_next_with_id().await? else { return Some(()) };
        for (question, _) in self.running.extract_if(.., |_, round| round.id() == id) {
            let answer = match (busy.clone(), self.answers.get(&question)) {
                (Some((key, why)), _) => IdleAnswer::Busy(key, why),
                (None, Some(IdleAnswer::Idle(rounds))) => {
                    IdleAnswer::Idle(rounds.saturating_add(1))
                }
                (None, _) => IdleAnswer::Idle(1),
            };
            self.answers.insert(question, answer);
        }
        Some(())
    }
}

async fn ask(
    driver: Arc<dyn Driver>,
    question: IdleQuestion,
    pause_ms: u64,
) -> Option<(JobKey, String)> {
    sleep(Duration::from_millis(pause_ms)).await;
    let (driver, timeout_ms) = (&driver, question.timeout_ms);
    let checks = question.jobs.into_iter().map(|key| async move {
        let why = driver.busy(&job_id(&key)?, timeout_ms).await?;
        Some((key, why))
    });
    futures::future::join_all(checks).await.into_iter().flatten().next()
}
