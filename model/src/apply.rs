//! `State::apply`: one command of the log, applied alike by every replica.

mod work;

use crate::{
    Caller, Command, Context, Event, Key, Outcome, PlantedBug, Rejection, RequestId, Row,
    RowChange, State, Table, Timestamp,
    decide::{Decision, Matcher, needs_no_fork},
    limits::{
        REMEMBERED_ITEMS_MAX, REQUEST_AHEAD_MS, REQUEST_WINDOW_MS, REQUESTS_AHEAD_MAX,
        REQUESTS_MAX, STANDSTILL_MS,
    },
    rejection::Code,
};
use std::{hash::Hash, sync::Arc};

/// The fields of a log entry beside the command itself.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Stamp {
    /// The leader's clock.
    pub time: Timestamp,
    /// The feature level to decide by. A higher level in force wins.
    pub feature_level: u32,
    /// Caller.
    pub caller: Caller,
    /// Identifies a repeated request.
    pub request_id: Option<RequestId>,
}

/// The result of a command.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ApplyResult {
    /// The answer.
    pub outcome: Outcome,
    /// Events; empty for a rejection and for a repeated request.
    pub events: Vec<Event>,
    /// The changed rows in key order, each before and after.
    pub changes: Vec<RowChange>,
}

impl State {
    /// The time of a command that is applied now, if the leader's clock shows `clock`.
    ///
    /// Time never goes back. After a clock that was ahead was set right, time stands still until the
    /// clock has caught up. If that takes longer than [`STANDSTILL_MS`], time advances at half speed:
    /// deadlines are then late, but they pass.
    pub fn time_at(&self, clock: Timestamp) -> Timestamp {
        self.time_by(clock, self.globals.feature_level)
    }

    fn time_by(&self, clock: Timestamp, feature_level: u32) -> Timestamp {
        let time = self.globals.time;
        let slow = feature_level >= 5 && time.since_ms(clock) > STANDSTILL_MS;
        // Halves of both clocks, not half of the difference: with an entry in each millisecond,
        // rounding would stop the time.
        let step = if slow { (clock.0 / 2).saturating_sub(self.clock().0 / 2) } else { 0 };
        time.plus_ms(step).max(clock)
    }

    /// The leader's clock at the last command. Earlier than the state's time after a clock was set
    /// back.
    fn clock(&self) -> Timestamp {
        Timestamp(self.globals.time.0.saturating_sub(*self.globals.clock_behind_ms))
    }

    /// Applies one command of the log at the next revision. Its time is that of [`State::time_at`].
    /// Its feature level is never below the one in force: the leader may have stamped the entry
    /// before it knew that the level rose.
    ///
    /// A repeated request id gets the first answer. A rejection changes only the revision, the time
    /// and the remembered answer.
    pub fn apply(&mut self, stamp: &Stamp, command: &Command) -> ApplyResult {
        self.apply_by(stamp, command, None)
    }

    /// [`State::apply`] for a fork, before the command enters the log. It checks all values with their validators.
    pub fn try_out(
        &mut self,
        stamp: &Stamp,
        command: &Command,
        matcher: Matcher<'_>,
    ) -> ApplyResult {
        self.apply_by(stamp, command, Some(matcher))
    }

    fn apply_by(
        &mut self,
        stamp: &Stamp,
        command: &Command,
        matcher: Option<Matcher<'_>>,
    ) -> ApplyResult {
        let feature_level = stamp.feature_level.max(self.globals.feature_level);
        let context = Context {
            revision: self.globals.revision.next(),
            time: if PlantedBug::TimeGoesBack.is_planted() {
                stamp.time
            } else {
                self.time_by(stamp.time, feature_level)
            },
            feature_level,
            caller: stamp.caller.clone(),
            request_id: stamp.request_id.clone(),
        };
        self.globals.revision = context.revision;
        self.globals.time = context.time;
        if feature_level >= 5 {
            self.globals.clock_behind_ms = context.time.since_ms(stamp.time).into();
        }
        self.forget(feature_level);
        let (outcome, events) = self.answer(&context, command, matcher);
        ApplyResult { outcome, events, changes: self.take_changes() }
    }

    fn answer(
        &mut self,
        context: &Context,
        command: &Command,
        matcher: Option<Matcher<'_>>,
    ) -> (Outcome, Vec<Event>) {
        let revision = context.revision;
        if let Some(id) = &context.request_id {
            if let Some(first) = self.answer_to(id) {
                return (first, Vec::new());
            }
            if let Err(rejection) = self.admit(context, id, command) {
                return (Outcome { revision, result: Err(rejection) }, Vec::new());
            }
        }
        let before = (!needs_no_fork(command)).then(|| self.clone());
        let mut decision = Decision::new(std::mem::take(self), context);
        decision.matcher = matcher;
        let (after, mut events, result) = decision.run(command);
        crate::rejection::panicked::panic_if_planted(command);
        *self = match before.filter(|_| result.is_err()) {
            Some(before) => {
                events.clear();
                before
            }
            None => after,
        };
        debug_assert!(result.is_ok() || events.is_empty(), "{command:?} needs a fork");
        let outcome = Outcome { revision, result };
        // The node repeats a request that had to wait for steps under the same id.
        let forgets = PlantedBug::ForgetRequest.is_planted() || outcome.waits_for_work().is_some();
        if let Some(id) = context.request_id.as_ref().filter(|_| !forgets) {
            self.requests.put(id.clone(), outcome.clone());
        }
        (outcome, events)
    }

    /// The remembered answer to a request, or a rejection if another request had its id.
    pub fn answer_to(&self, id: &RequestId) -> Option<Outcome> {
        let (first, outcome) = self.requests.range(RequestId::new(id.at, id.unique)..).next()?;
        if (first.at, first.unique) != (id.at, id.unique) {
            return None;
        }
        if *first.request == 0 || *id.request == 0 || first.request == id.request {
            return Some(outcome.clone());
        }
        let reused = Code::RequestReused.reject("another request had this request id");
        Some(Outcome { revision: self.globals.revision, result: Err(reused.at("request_id")) })
    }

    /// Rejects a new request id that is too old or too far ahead.
    fn admit(&self, context: &Context, id: &RequestId, command: &Command) -> Result<(), Rejection> {
        let clock = self.clock();
        let oldest = self.globals.requests_from.max(window_start(clock));
        let ahead = id.at.since_ms(clock);
        let crowded = self.requests.len() >= REQUESTS_AHEAD_MAX;
        let ahead_max =
            if !context.is_before(3) && crowded { REQUEST_AHEAD_MS } else { REQUEST_WINDOW_MS };
        if id.at < oldest || ahead > ahead_max {
            let (ms, side) = match ahead {
                0 => (clock.since_ms(id.at), "behind"),
                ahead => (ahead, "ahead of"),
            };
            let message = format!(
                "the time in the request id is {} s {side} the clocks of the control nodes: the request is old, or a clock is wrong",
                ms / 1_000
            );
            return Err(Code::RequestExpired
                .reject(message)
                .at("request_id")
                .with("oldest_ms", oldest.0)
                .with("time_ms", clock.0));
        }
        let items = crate::decide::items_of(command);
        if items > REMEMBERED_ITEMS_MAX {
            return Err(Code::TooMany
                .reject(format!(
                    "a command with a request id has at most {REMEMBERED_ITEMS_MAX} items, not {items}"
                ))
                .at("items")
                .with("max", REMEMBERED_ITEMS_MAX));
        }
        Ok(())
    }

    /// Drops remembered answers beyond [`REQUEST_WINDOW_MS`] and [`REQUESTS_MAX`].
    fn forget(&mut self, feature_level: u32) {
        let clock = self.clock();
        if feature_level >= 5 {
            self.forget_ahead(clock);
        }
        let start = window_start(clock);
        loop {
            let Some((id, _)) = self.requests.iter().next() else { return };
            if id.at >= start && self.requests.len() < REQUESTS_MAX {
                return;
            }
            let id = id.clone();
            let after = id.at.plus_ms(1);
            self.globals.requests_from = self.globals.requests_from.max(after);
            self.requests.remove(&id);
        }
    }

    /// Accepts request ids again after a clock was set back. The answers that were dropped while it
    /// was ahead must not reject ids of correct clocks, nor may those that are left take their room.
    fn forget_ahead(&mut self, clock: Timestamp) {
        // Ids further ahead are never dropped before all others, so this one is of a wrong clock.
        if self.globals.requests_from > clock.plus_ms(REQUEST_AHEAD_MS) {
            self.globals.requests_from = Timestamp(clock.0.saturating_sub(REQUEST_AHEAD_MS));
        }
        while self.requests.len() >= REQUESTS_MAX {
            let last = self.requests.iter().next_back().map(|(id, _)| id.clone());
            match last.filter(|id| id.at > clock.plus_ms(REQUEST_WINDOW_MS)) {
                Some(id) => drop(self.requests.remove(&id)),
                None => return,
            }
        }
    }

    /// Takes the rows written since the last call, and clears `dirty`.
    pub(crate) fn take_changes(&mut self) -> Vec<RowChange> {
        self.dirty = Default::default();
        let mut changes = Vec::new();
        take(&mut self.tenants, &mut changes, Key::Tenant, Row::Tenant);
        take(&mut self.hosts, &mut changes, |(a, b)| Key::Host(a, b), Row::Host);
        take(&mut self.clusters, &mut changes, |(a, b)| Key::Cluster(a, b), Row::Cluster);
        take(&mut self.images, &mut changes, |(a, b)| Key::Image(a, b), Row::Image);
        take(&mut self.packages, &mut changes, |(a, b, c)| Key::Package(a, b, c), Row::Package);
        take(&mut self.deployments, &mut changes, |(a, b)| Key::Deployment(a, b), Row::Deployment);
        take(
            &mut self.deployment_clusters,
            &mut changes,
            |(a, b, c)| Key::DeploymentCluster(a, b, c),
            Row::DeploymentCluster,
        );
        take(&mut self.jobs, &mut changes, Key::Job, Row::Job);
        take(&mut self.bindings, &mut changes, |(a, b)| Key::Binding(a, b), Row::Binding);
        take(&mut self.tokens, &mut changes, Key::Token, Row::Token);
        take(&mut self.nodes, &mut changes, Key::Node, Row::Node);
        take(&mut self.tombstones, &mut changes, |(a, b)| Key::Tombstone(a, b), Row::Tombstone);
        take(&mut self.requests, &mut changes, Key::Request, Row::Request);
        take(&mut self.removed_nodes, &mut changes, Key::RemovedNode, Row::RemovedNode);
        take(&mut self.frozen, &mut changes, |(a, b)| Key::Frozen(a, b), Row::Frozen);
        take(&mut self.objects, &mut changes, |(a, kind, b)| Key::Object(a, kind, b), Row::Object);
        let content = |(a, b, c)| Key::Content(a, b, c);
        take(&mut self.contents, &mut changes, content, Row::Content);
        take(&mut self.releases, &mut changes, Key::Release, Row::Release);
        take(&mut self.runs, &mut changes, Key::Run, Row::Run);
        take(&mut self.volumes, &mut changes, Key::Volume, Row::Volume);
        take(&mut self.tasks, &mut changes, Key::Task, Row::Task);
        take(&mut self.task_runs, &mut changes, |(key, n)| Key::TaskRun(key, n), Row::TaskRun);
        take(&mut self.alerts, &mut changes, Key::Alert, Row::Alert);
        take(&mut self.deliveries, &mut changes, |(a, b)| Key::Delivery(a, b), Row::Delivery);
        take(&mut self.providers, &mut changes, Key::Provider, Row::Provider);
        take(&mut self.syncs, &mut changes, |(a, b)| Key::Sync(a, b), Row::Sync);
        take(
            &mut self.cluster_lists,
            &mut changes,
            |(a, n)| Key::ClusterList(a, n),
            Row::ClusterList,
        );
        take(&mut self.backups, &mut changes, Key::Backup, Row::Backup);
        changes
    }
}

/// The time of the oldest request id that is accepted.
fn window_start(time: Timestamp) -> Timestamp {
    Timestamp(time.0.saturating_sub(REQUEST_WINDOW_MS))
}

fn take<K, V>(
    table: &mut Table<K, V>,
    changes: &mut Vec<RowChange>,
    key: impl Fn(K) -> Key,
    row: fn(Arc<V>) -> Row,
) where
    K: Ord + Clone + Hash,
    V: Clone + Hash + PartialEq,
{
    for (at, before) in table.take_touched() {
        let after = table.get_arc(&at).cloned();
        if before != after {
            let key = key(Arc::unwrap_or_clone(at));
            changes.push(RowChange { key, before: before.map(row), after: after.map(row) });
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Name;

    /// A client whose clock is 5 minutes ahead fills the table.
    #[test]
    fn a_fast_clock_does_not_get_the_requests_of_others_refused() {
        let feature_level = crate::FEATURE_LEVEL_MAX;
        let mut state = State::default();
        let mut ask = |time: Timestamp, ahead_ms: u64, unique: usize| {
            let id = RequestId::new(time.plus_ms(ahead_ms), unique as u128);
            let stamp = Stamp { time, feature_level, caller: Caller::System, request_id: Some(id) };
            let tenant = Name::new("nobody").unwrap();
            let refused = state.apply(&stamp, &Command::DeleteTenant { tenant }).outcome.result;
            refused.unwrap_err().code
        };
        let start = Timestamp(1_000_000_000);
        let of = |number: usize| start.plus_ms(number as u64 / 1_000);
        let fast: Vec<_> =
            (0..=REQUESTS_MAX).map(|number| ask(of(number), 300_000, number)).collect();
        let taken = fast.iter().filter(|code| *code == "UNKNOWN_TENANT").count();
        let now = of(REQUESTS_MAX);
        assert_eq!(ask(now, 0, REQUESTS_MAX + 1), "UNKNOWN_TENANT");
        assert_eq!(taken, REQUESTS_AHEAD_MAX);
        assert_eq!(ask(now, REQUEST_AHEAD_MS, REQUESTS_MAX + 2), "UNKNOWN_TENANT");
        assert_eq!(ask(now, REQUEST_AHEAD_MS + 1, REQUESTS_MAX + 3), "REQUEST_EXPIRED");
    }

    #[test]
    fn requests_are_accepted_and_time_passes_after_a_clock_was_set_back() {
        const HOUR: u64 = 3_600_000;
        let mut state = State::default();
        let mut ask = |clock: u64, feature_level: u32| {
            let (time, caller) = (Timestamp(clock), Caller::System);
            let request_id = Some(RequestId::new(time, u128::from(clock)));
            let stamp = Stamp { time, feature_level, caller, request_id };
            let name = Name::new("nobody").unwrap();
            let outcome = state.apply(&stamp, &Command::DeleteTenant { tenant: name }).outcome;
            (outcome.result.unwrap_err().code, state.globals.time.0)
        };
        let unknown = |time| ("UNKNOWN_TENANT".to_owned(), time);
        // Half an hour with a clock that is 8 hours ahead: the first answer is dropped.
        assert_eq!(ask(108 * HOUR, 4), unknown(108 * HOUR));
        assert_eq!(ask(108 * HOUR + HOUR / 2, 4), unknown(108 * HOUR + HOUR / 2));
        let right = 100 * HOUR + HOUR / 2;
        let (code, time) = ask(right, 4);
        assert_eq!((code.as_str(), time), ("REQUEST_EXPIRED", 108 * HOUR + HOUR / 2));
        assert_eq!(ask(right + 1, 5), unknown(time));
        assert_eq!(ask(right + 1, 5), unknown(time), "a repeat");
        assert_eq!(ask(right + HOUR + 1, 5), unknown(time + HOUR / 2));
        assert_eq!(ask(right + 16 * HOUR, 5), unknown(right + 16 * HOUR));
    }
}
