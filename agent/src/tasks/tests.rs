//! The rules of the journal. The simulation and the stories run it with drivers and control nodes.

use std::sync::Arc;

use model::{
    ConcurrencyPolicy, JobKey, Name, Revision, Schedule, Slot, TaskOrder, TaskProgress, TaskRules,
    TaskState, Timestamp, Workload,
};

use super::journal::{AttemptOutcome, TaskJournal};
use TaskState::*;

const MINUTE: u64 = 60_000;
const DAY: u64 = 1_440 * MINUTE;
/// A midnight in UTC.
const START: u64 = 20_000 * DAY;

fn at(ms: u64) -> Timestamp {
    Timestamp(START + ms)
}

pub(crate) fn once(idempotent: bool, retries: u32) -> TaskOrder {
    let name = Name::new("a").unwrap();
    let (limits, on_disconnect, env, zones, serving, process) = Default::default();
    let workload = Workload {
        spec_revision: Revision(1),
        version: "1".into(),
        driver: model::DriverKind::Exec,
        num_partitions: 1,
        image: model::Digest([1; 32]),
        stop_grace_ms: 0,
        limits,
        on_disconnect,
        env,
        zones,
        serving,
        process,
    };
    let (tenant, deployment, cluster) = (name.clone(), name.clone(), name.clone());
    TaskOrder {
        uid: Default::default(),
        assignment: Revision(5),
        run: 1,
        job: JobKey { tenant, deployment, cluster, application: name, slot: Slot::Run(0) },
        deployment: None,
        workload: Arc::new(workload),
        rules: TaskRules { timeout_ms: MINUTE, retries, idempotent },
        schedule: None,
        claim: 0,
        cancel: 0,
        release: false,
        servers: Default::default(),
        has_input: Default::default(),
    }
}

fn scheduled(cron: &str, overlap: ConcurrencyPolicy) -> TaskOrder {
    let schedule = Schedule {
        cron: cron.into(),
        time_zone: String::new(),
        overlap,
        catch_up_ms: 5 * MINUTE,
        suspended: false,
        site_time: Default::default(),
    };
    TaskOrder { schedule: Some(schedule), run: START, ..once(false, 0) }
}

fn journal(order: &TaskOrder) -> TaskJournal {
    let mut journal = TaskJournal::default();
    journal.accept(std::slice::from_ref(order), at(0));
    journal
}

/// Runs one attempt of the last run. Returns whether another follows.
fn attempt(journal: &mut TaskJournal, state: TaskState) -> bool {
    let run = journal.runs.last_mut().unwrap();
    run.prepared();
    run.begin_attempt(1, "boot", at(0));
    run.end_attempt(AttemptOutcome::Ended(TaskProgress { state, ..Default::default() }), at(0))
        .is_some()
}

/// The runs after the clock showed these times, by their planned minute.
fn runs(journal: &mut TaskJournal, times: &[u64]) -> Vec<(u64, TaskState)> {
    times.iter().for_each(|ms| _ = journal.begin_due_runs(at(*ms)));
    journal.runs.iter().map(|run| ((run.number - START) / MINUTE, run.progress.state)).collect()
}

#[test]
fn run_starts_only_with_its_own_claim_in_a_current_order() {
    let mut journal = journal(&once(false, 0));
    assert!(!journal.may_start(0, true));
    let granted = TaskOrder { claim: journal.runs[0].claim, ..once(false, 0) };
    journal.accept(std::slice::from_ref(&granted), at(1));
    assert!(journal.may_start(0, true) && !journal.may_start(0, false));

    let mut wiped = TaskJournal::default();
    wiped.accept(&[granted], at(2));
    assert_eq!(wiped.runs[0].progress.state, Unknown, "the claim is of a record that is lost");
}

#[test]
fn next_run_waits_until_the_one_that_was_given_up_has_stopped() {
    let mut journal = journal(&once(true, 0));
    journal.runs[0].prepared();
    journal.runs[0].begin_attempt(1, "boot", at(0));
    let next = TaskOrder { run: 2, ..once(true, 0) };
    journal.accept(std::slice::from_ref(&next), at(0));
    let claim = journal.runs[1].claim;
    journal.accept(&[TaskOrder { claim, ..next }], at(0));
    assert!(!journal.may_start(1, true));
    journal.runs[0].end_attempt(
        AttemptOutcome::Ended(TaskProgress { state: Cancelled, ..Default::default() }),
        at(0),
    );
    assert!(journal.may_start(1, true));
}

#[test]
fn result_is_told_again_to_control_that_was_restored() {
    let mut journal = journal(&once(false, 0));
    attempt(&mut journal, Succeeded);
    journal.forget(journal.runs[0].claim);
    journal.accept(&[], at(1));
    journal.accept(&[TaskOrder { assignment: Revision(99), ..once(false, 0) }], at(2));
    let reports: Vec<_> =
        journal.reports().map(|report| (report.assignment, report.progress.state)).collect();
    assert_eq!(reports, [(Revision(99), Succeeded)]);
}

#[test]
fn retries_are_for_failures_and_only_idempotent_runs_repeat_an_unknown_outcome() {
    assert!(!attempt(&mut journal(&once(false, 5)), Unknown));
    let mut safe = journal(&once(true, 0));
    assert_eq!([Unknown; 4].map(|state| attempt(&mut safe, state)), [true, true, true, false]);
    let mut failing = journal(&once(false, 2));
    assert_eq!([Failed; 3].map(|state| attempt(&mut failing, state)), [true, true, false]);
    assert_eq!((failing.runs[0].progress.state, failing.runs[0].progress.attempt), (Failed, 3));
}

#[test]
fn only_the_last_missed_time_runs_and_only_within_its_limit() {
    let mut journal = journal(&scheduled("0 * * * *", ConcurrencyPolicy::Skip));
    assert_eq!(runs(&mut journal, &[59 * MINUTE, 66 * MINUTE]), [(60, Expired)]);
    assert_eq!(runs(&mut journal, &[304 * MINUTE])[1..], [(120, Expired), (300, Pending)]);
}

#[test]
fn overlaps_follow_their_rule() {
    for (overlap, second, is_stopped) in [
        (ConcurrencyPolicy::Skip, Skipped, false),
        (ConcurrencyPolicy::Allow, Pending, false),
        (ConcurrencyPolicy::Replace, Pending, true),
    ] {
        let mut journal = journal(&scheduled("* * * * *", overlap));
        journal.begin_due_runs(at(MINUTE));
        journal.runs[0].begin_attempt(1, "boot", at(MINUTE));
        assert_eq!(runs(&mut journal, &[2 * MINUTE])[1], (2, second));
        assert_eq!(
            (journal.runs[0].is_cancelled(), journal.may_start(1, false)),
            (is_stopped, !is_stopped)
        );
    }
}

#[test]
fn clock_that_jumps_repeats_no_time_and_stops_no_schedule() {
    let mut journal = journal(&scheduled("0 2 * * *", ConcurrencyPolicy::Allow));
    journal.begin_due_runs(at(120 * MINUTE));
    // A small step back, a start without a battery, and ten years ahead.
    journal.begin_due_runs(Timestamp(5));
    let wrong = runs(&mut journal, &[119 * MINUTE, 120 * MINUTE, 3_650 * DAY]);
    assert_eq!(wrong.iter().map(|run| run.1).collect::<Vec<_>>(), [Pending, Expired]);
    assert_eq!(
        runs(&mut journal, &[119 * MINUTE, 121 * MINUTE, DAY + 120 * MINUTE])[2..],
        [(1_560, Pending)]
    );
}

#[test]
fn schedule_is_released_after_its_runs_and_a_resumed_one_has_missed_nothing() {
    let order = scheduled("* * * * *", ConcurrencyPolicy::Skip);
    let mut journal = journal(&order);
    journal.begin_due_runs(at(MINUTE));
    journal.accept(&[TaskOrder { release: true, ..order.clone() }], at(MINUTE));
    attempt(&mut journal, Succeeded);
    assert_eq!(runs(&mut journal, &[9 * MINUTE]), [(1, Succeeded)]);
    assert_eq!(
        journal.reports().map(|report| report.progress.state).collect::<Vec<_>>(),
        [Succeeded]
    );
    journal.forget(journal.runs[0].claim);
    assert_eq!(
        journal.reports().map(|report| report.progress.state).collect::<Vec<_>>(),
        [Waiting]
    );
    journal.accept(&[order], at(9 * MINUTE + 1));
    assert_eq!(runs(&mut journal, &[9 * MINUTE + 2, 10 * MINUTE]), [(10, Pending)]);
}

#[test]
fn schedule_follows_a_new_time_zone_without_a_missed_run() {
    let mut order = scheduled("0 12 * * *", ConcurrencyPolicy::Allow);
    let mut journal = journal(&order);
    // Noon in Tokyo is 03:00 UTC, which has passed when the order comes.
    order.schedule.as_mut().unwrap().time_zone = "Asia/Tokyo".into();
    journal.accept(&[order], at(240 * MINUTE));
    assert_eq!(runs(&mut journal, &[720 * MINUTE, DAY + 180 * MINUTE]), [(1_620, Pending)]);
}

#[test]
fn daily_run_is_not_repeated_in_a_new_time_zone() {
    let mut order = scheduled("0 12 * * *", ConcurrencyPolicy::Allow);
    let mut journal = journal(&order);
    assert_eq!(runs(&mut journal, &[720 * MINUTE]), [(720, Pending)]);
    // Noon in Lima is 17:00 UTC.
    order.schedule.as_mut().unwrap().time_zone = "America/Lima".into();
    journal.accept(&[order], at(780 * MINUTE));
    let all = runs(&mut journal, &[1_020 * MINUTE, DAY + 1_020 * MINUTE]);
    assert_eq!(all, [(720, Pending), (2_460, Pending)]);
}
