//! Decides when a source looks at its repository, and what it does with the commit that it finds. Pure.

use model::{Approval, Revision, retry::Backoff};
use std::time::Duration;
use tokio::time::Instant;

/// Shortest pause between two looks.
const GAP: Duration = Duration::from_millis(500);
/// A server may call its webhook before all its replicas have the commit.
const SECOND_LOOK: Duration = Duration::from_secs(10);
const FIRST_RETRY: Duration = Duration::from_secs(5);
const LOOK_RETRY_MAX: Duration = Duration::from_secs(5 * 60);
const COMMIT_RETRY_MAX: Duration = Duration::from_secs(15 * 60);
/// The removals of a waiting commit change with the fleet.
const PLAN_AGAIN: Duration = Duration::from_secs(5 * 60);
/// Conflicts in a row after which the next attempt is still made at once.
const CONFLICTS_MAX: u32 = 3;
/// Most times that another node than the owner repeats a failed look: for about a quarter of an hour.
const HOOK_RETRIES_MAX: u32 = 8;

/// The state of a commit that the log has.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Verdict {
    Applied,
    Waiting,
    Rejected,
}

/// The wishes of people that the source has yet to carry out.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Asked {
    pub(super) request: Option<Revision>,
    pub(super) approval: Option<Approval>,
}

/// A source as the state and this node know it.
#[derive(Clone, Debug, Default)]
pub(super) struct Facts {
    pub(super) is_owner: bool,
    /// The time of the last webhook at this node.
    pub(super) hook: Option<Instant>,
    pub(super) interval: Duration,
    /// The newest commit, if it was read with the source's present spec.
    pub(super) newest: Option<(String, Verdict)>,
    pub(super) asked: Asked,
    pub(super) reset: bool,
    pub(super) has_problem: bool,
}

/// The thing to do with the commit that the ref names.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Step {
    /// Fetch and plan it.
    Read,
    /// The log is right about it: end a request and a problem.
    Confirm,
    /// It has failed a short time ago, so its problem stays.
    Skip,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Failure {
    /// Of the server, the credentials or `git`.
    Fetch,
    /// Of planning or proposing.
    Apply,
    /// The source was changed meanwhile.
    Conflict,
}

/// The last attempts at a commit that is not applied.
#[derive(Debug)]
struct Attempt {
    id: String,
    count: u32,
    /// The failures among the last ones; 0 if the log has a verdict.
    failures: u32,
    again_at: Instant,
}

/// The memory of one source on one node. A new one looks at once.
#[derive(Debug, Default)]
pub(super) struct Pace {
    /// Begin and end of the last look.
    last: Option<(Instant, Instant)>,
    /// The wishes at its begin.
    asked: Asked,
    /// Whether this node has been the owner ever since its begin.
    has_owned: bool,
    /// Looks in a row that found no commit.
    failures: u32,
    attempt: Option<Attempt>,
}

fn backoff(count: u32, most: Duration) -> Duration {
    Backoff::new(FIRST_RETRY, most).pause(count.saturating_sub(1))
}

/// Whether so many failures in a row are a problem. Servers restart, so a source that has worked gets a second try.
fn is_problem(facts: &Facts, failure: Failure, count: u32) -> bool {
    let is_awaited = facts.asked.request.is_some();
    let tolerated = match failure {
        Failure::Fetch => u32::from(!is_awaited && !facts.has_problem && facts.newest.is_some()),
        Failure::Apply => 1 + u32::from(!is_awaited),
        Failure::Conflict => CONFLICTS_MAX,
    };
    count > tolerated
}

impl Pace {
    fn has_new_wish(&self, facts: &Facts) -> bool {
        let Asked { request, approval } = &facts.asked;
        request.is_some() && *request != self.asked.request
            || approval.is_some() && *approval != self.asked.approval
    }

    /// The time of the next look. Other nodes than the owner look only after a webhook.
    pub(super) fn due(&mut self, facts: &Facts, now: Instant) -> Option<Instant> {
        self.has_owned &= facts.is_owner;
        // An approval that has ended may be given again.
        self.asked.approval.take_if(|_| facts.asked.approval.is_none());
        let Some((began, ended)) = self.last else {
            return (facts.is_owner || facts.hook.is_some()).then_some(now);
        };
        let hooks = facts.hook.into_iter().flat_map(|hook| [hook, hook + SECOND_LOOK]);
        let retry = if self.failures > 0 {
            let pause = backoff(self.failures, facts.interval.min(LOOK_RETRY_MAX));
            Some((self.failures, ended + pause))
        } else {
            self.attempt.as_ref().map(|attempt| (attempt.failures, attempt.again_at))
        };
        let own = if !facts.is_owner {
            // The owner has not heard of the webhook, and may poll only once a day.
            retry.filter(|(failures, _)| (1..=HOOK_RETRIES_MAX).contains(failures)).map(|own| own.1)
        } else if self.is_called(facts) {
            Some(ended)
        } else {
            // Without an attempt of this node, another one has rejected the commit, or made it wait.
            let is_open = facts.newest.as_ref().is_some_and(|newest| newest.1 != Verdict::Applied);
            let again = retry.map(|own| own.1).or(is_open.then_some(ended + FIRST_RETRY));
            again.into_iter().chain([ended + facts.interval]).min()
        };
        let all = hooks.filter(|hook| began <= *hook).chain(own);
        all.min().map(|due| due.max(ended + GAP))
    }

    /// Whether the owner has to look at once. The one before it may have died with a webhook or a request.
    fn is_called(&self, facts: &Facts) -> bool {
        facts.is_owner && (!self.has_owned || self.has_new_wish(facts))
    }

    /// Notes the begin of a look.
    pub(super) fn begin(&mut self, facts: &Facts, now: Instant) {
        if self.is_called(facts) {
            (self.failures, self.attempt) = (0, None);
        }
        self.last = Some((now, now));
        (self.asked, self.has_owned) = (facts.asked.clone(), facts.is_owner);
    }

    /// Notes the end of a look.
    pub(super) fn end(&mut self, now: Instant) {
        self.last = self.last.map(|(began, _)| (began, now));
    }

    /// The ref names this commit.
    pub(super) fn found(&mut self, facts: &Facts, id: &str, now: Instant) -> Step {
        let verdict =
            facts.newest.as_ref().filter(|(newest, _)| newest == id).map(|newest| newest.1);
        let is_done = verdict == Some(Verdict::Applied) && !facts.reset;
        self.failures = 0;
        self.attempt.take_if(|attempt| is_done || attempt.id != id);
        match self.attempt.as_ref().filter(|attempt| now < attempt.again_at) {
            _ if is_done => Step::Confirm,
            Some(attempt) if attempt.failures > 0 => Step::Skip,
            Some(_) if verdict.is_some() => Step::Confirm,
            _ => Step::Read,
        }
    }

    /// The look found no commit, or could not record its result. Returns whether that is a problem now.
    pub(super) fn look_failed(&mut self, facts: &Facts) -> bool {
        self.failures = self.failures.saturating_add(1);
        // Its problem may be replaced now, so the commit has to be read again.
        self.attempt = None;
        is_problem(facts, Failure::Fetch, self.failures)
    }

    fn count_attempt(&mut self, id: &str, now: Instant) -> &mut Attempt {
        self.attempt.take_if(|attempt| attempt.id != id);
        let first = || Attempt { id: id.to_owned(), count: 0, failures: 0, again_at: now };
        let attempt = self.attempt.get_or_insert_with(first);
        attempt.count = attempt.count.saturating_add(1);
        attempt.again_at = now + backoff(attempt.count, COMMIT_RETRY_MAX);
        attempt
    }

    /// The log has a verdict on the commit.
    pub(super) fn judged(&mut self, id: &str, verdict: Verdict, now: Instant) {
        let attempt = self.count_attempt(id, now);
        attempt.failures = 0;
        match verdict {
            Verdict::Applied => self.attempt = None,
            Verdict::Waiting => (attempt.count, attempt.again_at) = (0, now + PLAN_AGAIN),
            Verdict::Rejected => {}
        }
    }

    /// The commit could not be fetched or recorded. Returns whether that is a problem now.
    pub(super) fn commit_failed(
        &mut self,
        facts: &Facts,
        id: &str,
        failure: Failure,
        now: Instant,
    ) -> bool {
        let attempt = self.count_attempt(id, now);
        attempt.failures = attempt.failures.saturating_add(1);
        let is_problem = is_problem(facts, failure, attempt.failures);
        if !is_problem {
            attempt.again_at = if failure == Failure::Conflict { now } else { now + FIRST_RETRY };
        }
        is_problem
    }
}
