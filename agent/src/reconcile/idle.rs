//! Decides whether jobs with an idle probe may be stopped now, for an update, a restart or a reboot.
//!
//! Only a running, ready job can defer that. Any failure of its probe means busy, until its `maxDefer` is over.

use std::collections::BTreeMap;

use model::{JobKey, Name, Probe};

use super::{ActiveStep, ObservedJob};
use crate::agent_state::SavedJob;

const MINUTE_MS: u64 = 60_000;
/// The longest text of a probe in a report.
const WHY_CHARS_MAX: usize = 200;

/// Jobs that have to be idle at the same time. The agent asks them together for as long as a plan has the question.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct IdleQuestion {
    /// The jobs.
    pub jobs: Vec<JobKey>,
    /// The pause between two rounds, in ms.
    pub period_ms: u64,
    /// The longest time of a check, in ms.
    pub timeout_ms: u64,
}

/// The result of the last round of a question.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum IdleAnswer {
    /// All jobs were idle, in this many rounds in a row.
    Idle(u32),
    /// This job was not, for this reason.
    Busy(JobKey, String),
}

/// The answers so far. That of a question is dropped with the question.
pub type IdleAnswers = BTreeMap<IdleQuestion, IdleAnswer>;

/// Whether jobs may be stopped.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) enum Idleness {
    /// None of them is busy.
    #[default]
    Idle,
    /// The first round has not ended.
    Unknown,
    /// No. The text names the application and the time left.
    Busy(String),
    /// Yes, although this application is still busy.
    Overdue(Name),
}

/// A job that can defer its stop.
pub(crate) struct Deferrer<'a> {
    key: &'a JobKey,
    probe: &'a Probe,
    limit_ms: u64,
}

impl<'a> Deferrer<'a> {
    /// The probe is that of the version that runs. The limit is that of its order, so that a change of it holds at once.
    pub(crate) fn of(
        key: &'a JobKey,
        job: &'a SavedJob,
        found: Option<&ObservedJob>,
        busy: Option<ActiveStep>,
    ) -> Option<Self> {
        let found = found.filter(|found| found.is_ready(busy))?;
        let running = &job.launch_of(found)?.workload.serving.probes;
        let ordered = job.order.as_ref().map(|order| &order.scheduled.workload.serving.probes);
        let limit_ms =
            ordered.filter(|probes| probes.idle.is_some()).unwrap_or(running).max_defer();
        Some(Self { key, probe: running.idle.as_deref()?, limit_ms })
    }
}

/// The state of a wait for idle probes.
#[derive(Debug, Default)]
pub(crate) struct IdleWait {
    pub(crate) idleness: Idleness,
    pub(crate) question: Option<IdleQuestion>,
    /// The time after which it changes without an answer, in ms.
    pub(crate) changes_in_ms: Option<u64>,
}

impl IdleWait {
    /// The wait for these jobs, which has lasted `waited_ms`.
    pub(crate) fn new(all: &[Deferrer<'_>], answers: &IdleAnswers, waited_ms: u64) -> Self {
        let asked = Vec::from_iter(all.iter().filter(|job| job.limit_ms > waited_ms));
        let Some(first) = asked.first() else {
            let is_busy = |job: &&Deferrer<'_>| {
                answers
                    .values()
                    .any(|answer| matches!(answer, IdleAnswer::Busy(key, _) if key == job.key))
            };
            let overdue = all.iter().find(is_busy).or(all.first());
            let idleness = overdue.map(|job| Idleness::Overdue(job.key.application.clone()));
            return Self { idleness: idleness.unwrap_or_default(), ..Self::default() };
        };
        let each = |field: fn(&Probe) -> u32| asked.iter().map(move |job| field(job.probe));
        let in_ms = |seconds: Option<u32>| u64::from(seconds.unwrap_or(1)) * 1_000;
        let question = IdleQuestion {
            jobs: asked.iter().map(|job| job.key.clone()).collect(),
            period_ms: in_ms(each(|probe| probe.period_seconds).min()),
            timeout_ms: in_ms(each(|probe| probe.timeout_seconds).max()),
        };
        let needed = each(|probe| probe.success_threshold).max().unwrap_or(1);
        let (job, why) = match answers.get(&question) {
            Some(IdleAnswer::Idle(rounds)) if *rounds >= needed => return Self::default(),
            Some(IdleAnswer::Idle(_)) => (first, Some("it has to stay idle for a while")),
            Some(IdleAnswer::Busy(key, why)) => {
                (asked.iter().find(|job| job.key == key).unwrap_or(first), Some(why.as_str()))
            }
            None => (first, None),
        };
        let (left, changes_in_ms) = time_left(job.limit_ms - waited_ms);
        let idleness = why.map_or(Idleness::Unknown, |why| {
            let name = &job.key.application;
            Idleness::Busy(format!(
                "application {name} is busy, and gets at most {left} more ({why:.WHY_CHARS_MAX$})"
            ))
        });
        Self { idleness, question: Some(question), changes_in_ms: Some(changes_in_ms) }
    }
}

/// A time as text, and the ms until that text changes. It is rounded up, because each new text costs an entry in the log.
fn time_left(left_ms: u64) -> (String, u64) {
    let step_ms = if left_ms > 10 * MINUTE_MS { 5 * MINUTE_MS } else { MINUTE_MS };
    let shown_ms = left_ms.next_multiple_of(step_ms);
    let text = match (shown_ms / (60 * MINUTE_MS), shown_ms / MINUTE_MS % 60) {
        (0, minutes) => format!("{minutes}m"),
        (hours, 0) => format!("{hours}h"),
        (hours, minutes) => format!("{hours}h{minutes}m"),
    };
    (text, left_ms + step_ms - shown_ms)
}
