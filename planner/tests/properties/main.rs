//! Properties of planning, on states built from commands of users, hosts, time and the planners.

#![expect(clippy::unwrap_used, reason = "a test may panic")]

mod fixture;
mod groups;
mod leaving;
mod placing;
mod reservations;
mod sidecars;

use std::collections::BTreeMap;

use fixture::{TestEvent, TestState, event, name, tenant};
use model::{
    Command, Job, JobKey, Name, OnDisconnect, Reply, State, feasible, invariants, is_update,
};
use planner::{Plan, evict, place, plan_cluster, plan_tenant, sync_jobs};
use proptest::prelude::*;

/// Applies a plan. Every command and every item of it must be accepted.
fn carry_out(test: &mut TestState, plan: &Plan) -> Result<(), TestCaseError> {
    for command in &plan.commands {
        let applied = test.apply(command.clone());
        match applied.outcome.result {
            Ok(Reply::Items(answers)) => {
                for answer in answers {
                    prop_assert!(answer.is_ok(), "rejected: {answer:?} of {command:?}");
                }
            }
            Ok(_) => {}
            Err(rejection) => prop_assert!(false, "rejected: {rejection:?} of {command:?}"),
        }
    }
    let violations = invariants::check(&test.state);
    prop_assert!(violations.is_empty(), "{violations:?}");
    Ok(())
}

fn clusters(state: &State) -> Vec<Name> {
    state.clusters.iter().map(|((_, cluster), _)| cluster.clone()).collect()
}

/// Plans and applies until there is nothing left to propose.
fn come_to_rest(test: &mut TestState) -> Result<(), TestCaseError> {
    for _ in 0..8 {
        let mut quiet = true;
        let plan = plan_tenant(&test.state, &tenant(), test.now());
        quiet &= plan.is_empty();
        carry_out(test, &plan)?;
        for cluster in clusters(&test.state) {
            let plan = plan_cluster(&test.state, &tenant(), &cluster);
            quiet &= plan.is_empty();
            carry_out(test, &plan)?;
        }
        if quiet {
            return Ok(());
        }
    }
    let plan = plan_tenant(&test.state, &tenant(), test.now());
    prop_assert!(false, "does not come to rest: {plan:?}");
    Ok(())
}

/// The hosts of all active copies.
fn hosts_of(state: &State) -> BTreeMap<(JobKey, u64), Name> {
    let active = |job: &Job| {
        let copies = job.placements.iter().filter(|copy| copy.scheduled.active);
        copies.map(|copy| (copy.assignment.0, copy.host.clone())).collect::<Vec<_>>()
    };
    let jobs = state.jobs.iter().flat_map(|(key, job)| {
        active(job).into_iter().map(|(assignment, host)| ((key.clone(), assignment), host))
    });
    jobs.collect()
}

fn within_capacity(state: &State) -> Result<(), TestCaseError> {
    for ((of, host), row) in state.hosts.iter() {
        let usage = state.usage(of, host);
        prop_assert!(usage.cpu_millis <= row.capacity.cpu_millis, "{host} has too much on it");
        prop_assert!(usage.memory_bytes <= row.capacity.memory_bytes, "{host} is too full");
    }
    Ok(())
}

/// Checks that each assigned job fits its host, without calling `feasible`.
fn suits(state: &State, plan: &Plan) -> Result<(), TestCaseError> {
    for command in &plan.commands {
        let Command::AssignJobs { items } = command else { continue };
        for item in items {
            let job = state.jobs.get(&item.key).unwrap();
            let host = state.host(&item.key.tenant, &item.host).unwrap();
            let workload = &job.workload;
            prop_assert!(host.is_connected() && !host.has_outdated_agent());
            prop_assert!(!host.cordoned && host.drivers.contains(&workload.driver));
            prop_assert!(workload.on_disconnect != OnDisconnect::Stop || host.fenced);
            let in_zone = host.zone.as_ref().is_some_and(|zone| workload.zones.contains(zone));
            prop_assert!(workload.zones.is_empty() || in_zone);
            let cluster = state.cluster(&item.key.tenant, &item.key.cluster).unwrap();
            prop_assert!(cluster.spec.members.contains(&item.host));
        }
    }
    Ok(())
}

/// Returns whether a job has run as specified for the anti-flap time on a host in contact.
fn is_up(state: &State, key: &JobKey, job: &Job) -> bool {
    job.placements.iter().any(|copy| {
        let host = state.host(&key.tenant, &copy.host).unwrap();
        model::in_contact(host)
            && copy.scheduled.active
            && copy.current.as_ref().is_some_and(|current| {
                current.stable
                    && current.phase == model::Phase::Running
                    && current.spec_revision == copy.scheduled.workload.spec_revision
            })
    })
}

/// Counts jobs that are neither up nor on a host out of contact, by application and cluster.
fn down(state: &State) -> BTreeMap<(Name, Name, Name), u32> {
    let mut counts = BTreeMap::new();
    for (key, job) in state.jobs.iter().filter(|(_, job)| job.active) {
        let group = (key.deployment.clone(), key.cluster.clone(), key.application.clone());
        let away = job.placements.iter().any(|copy| {
            let host = state.host(&key.tenant, &copy.host).unwrap();
            copy.scheduled.active && !model::in_contact(host)
        });
        *counts.entry(group).or_default() += u32::from(!is_up(state, key, job) && !away);
    }
    counts
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 300, failure_persistence: None, ..Default::default() })]

    #[test]
    fn plans_are_accepted_converge_and_keep_constraints(
        events in prop::collection::vec(event(), 1..60)
    ) {
        let mut test = TestState::new();
        for event in &events {
            test.apply_event(event);
            if let TestEvent::Plan = event {
                for cluster in clusters(&test.state) {
                    let plan = place(&test.state, &tenant(), &cluster);
                    suits(&test.state, &plan)?;
                    // A second search finds no host for the same jobs either.
                    carry_out(&mut test, &plan)?;
                    for unplaced in &plan.report.unplaced {
                        let job = test.state.jobs.get(&unplaced.key).unwrap();
                        for ((of, host), _) in test.state.hosts.iter() {
                            let usage = test.state.usage(of, host);
                            let fits = feasible(&test.state, &unplaced.key, &job.workload, host, usage);
                            let here = job.placements.iter().any(|copy| copy.host == *host);
                            prop_assert!(here || fits.is_err(), "{} fits on {host}", unplaced.key);
                        }
                    }
                    prop_assert!(place(&test.state, &tenant(), &cluster).is_empty());
                    let plan = evict(&test.state, &tenant(), &cluster);
                    carry_out(&mut test, &plan)?;
                    prop_assert!(evict(&test.state, &tenant(), &cluster).is_empty());
                }
                let plan = sync_jobs(&test.state, &tenant());
                carry_out(&mut test, &plan)?;
                // One update may have made room for another.
                for command in sync_jobs(&test.state, &tenant()).commands {
                    let model::Command::SyncJobs { keys } = command else { unreachable!("only SyncJobs") };
                    prop_assert!(keys.iter().all(|key| model::is_update(&test.state, key)), "{keys:?}");
                }
                come_to_rest(&mut test)?;
            }
            within_capacity(&test.state)?;
        }
        come_to_rest(&mut test)?;
        within_capacity(&test.state)?;
    }

    #[test]
    fn an_update_takes_down_no_more_than_allowed(events in prop::collection::vec(event(), 1..80)) {
        let mut test = TestState::new();
        for event in &events {
            test.apply_event(event);
            let TestEvent::Plan = event else { continue };
            let before = test.state.clone();
            let plan = sync_jobs(&test.state, &tenant());
            carry_out(&mut test, &plan)?;
            let down = down(&test.state);
            for (key, job) in before.jobs.iter() {
                let Some(now) = test.state.jobs.get(key) else { continue };
                // A job with a copy that must leave its host is not held back.
                let updated = now.active && now.workload != job.workload && is_update(&before, key);
                if !updated || !is_up(&before, key, job) || is_up(&test.state, key, now) {
                    continue;
                }
                // The update took the job down. The budget must still hold.
                let group = (key.deployment.clone(), key.cluster.clone(), key.application.clone());
                let row = test.state.deployment(&tenant(), &key.deployment).unwrap();
                let (down, max) = (down[&group], row.spec.strategy.max_unavailable);
                prop_assert!(down <= max, "{group:?}: {down} down, {max} allowed");
            }
            come_to_rest(&mut test)?;
        }
    }

    #[test]
    fn planning_is_deterministic_and_changes_nothing(events in prop::collection::vec(event(), 1..60)) {
        let mut test = TestState::new();
        for event in &events {
            test.apply_event(event);
        }
        let hash = test.state.hash();
        let again = State::load(test.state.globals.clone(), test.state.rows());
        prop_assert_eq!(
            plan_tenant(&test.state, &tenant(), test.now()),
            plan_tenant(&again, &tenant(), test.now())
        );
        for cluster in clusters(&test.state) {
            prop_assert_eq!(
                plan_cluster(&test.state, &tenant(), &cluster),
                plan_cluster(&again, &tenant(), &cluster)
            );
        }
        prop_assert_eq!(test.state.hash(), hash);
    }

    #[test]
    fn placed_jobs_stay_when_other_hosts_and_deployments_change(
        events in prop::collection::vec(event(), 1..50),
        version in 1..4_u8,
    ) {
        let mut test = TestState::new();
        for event in &events {
            test.apply_event(event);
        }
        test.apply_event(&TestEvent::Targets { deployment: 1, north: true, south: true });
        come_to_rest(&mut test)?;
        let before = hosts_of(&test.state);
        test.add_host("late", "north", "z1", 4_000);
        test.apply_event(&TestEvent::Deploy { deployment: 1, version });
        for _ in 0..4 {
            come_to_rest(&mut test)?;
            test.apply_event(&TestEvent::Obey { host: 0, failing: false });
            test.apply_event(&TestEvent::Tick { ms: 11_000 });
        }
        for ((key, assignment), host) in before {
            let job = test.state.jobs.get(&key);
            let other = key.deployment != name("app-1");
            let copies = job.into_iter().flat_map(|job| &job.placements);
            let kept = copies.filter(|copy| copy.assignment.0 == assignment).any(|copy| copy.host == host);
            let lost = test.state.host(&tenant(), &host).is_none_or(|row| !row.is_connected());
            prop_assert!(kept || lost || !other, "{key} left {host}");
        }
    }
}

/// Applies the events. Each `Plan` among them plans until there is nothing left to propose.
fn after(events: &[TestEvent]) -> TestState {
    let mut test = TestState::new();
    for event in events {
        test.apply_event(event);
        if let TestEvent::Plan = event {
            come_to_rest(&mut test).unwrap();
        }
    }
    test
}

/// Applies an update of all deployments. Afterwards there must be nothing left to sync.
fn update_at_once(test: &mut TestState) {
    let plan = sync_jobs(&test.state, &tenant());
    assert!(!plan.is_empty());
    carry_out(test, &plan).unwrap();
    let plan = sync_jobs(&test.state, &tenant());
    assert!(plan.is_empty(), "{plan:?}");
}

/// A `replace` job that runs beside a copy out of contact is down during its update. It counts as
/// down and uses the budget of the next job.
#[test]
fn updated_job_with_a_lost_copy_counts_as_unavailable() {
    use TestEvent::{AllObey, Deploy, Lose, Move, Plan, Tick};
    let replace = 2;
    let mut test = after(&[
        Deploy { deployment: 1, version: 1 },
        Move { host: 4 },
        Deploy { deployment: replace, version: 1 },
        Plan,
        Lose { host: 4 },
        Tick { ms: 60_000 },
        Lose { host: 1 },
        Plan,
        AllObey,
        Deploy { deployment: replace, version: 2 },
    ]);
    let copies = |job: &Job| job.placements.iter().filter(|copy| copy.scheduled.active).count();
    assert!(test.state.jobs.iter().any(|(_, job)| copies(job) == 2), "no job has a lost copy");
    update_at_once(&mut test);
}

/// The second copy of such a job has not started, and the updated workload is too large for its
/// host. Only the copy out of contact remains, which does not use the budget.
#[test]
fn job_without_room_for_its_second_copy_does_not_count() {
    use TestEvent::{AllObey, Cordon, Deploy, Lose, Move, Obey, Plan, Tick};
    let replace = 2;
    let mut test = after(&[
        Deploy { deployment: replace, version: 1 },
        Move { host: 4 },
        Cordon { host: 2, cordoned: true },
        Plan,
        Deploy { deployment: 1, version: 2 },
        Lose { host: 1 },
        Obey { host: 0, failing: false },
        AllObey,
        Deploy { deployment: replace, version: 2 },
        Plan,
        Tick { ms: 29_973 },
        AllObey,
        AllObey,
    ]);
    for cluster in clusters(&test.state) {
        let plan = place(&test.state, &tenant(), &cluster);
        carry_out(&mut test, &plan).unwrap();
    }
    update_at_once(&mut test);
}

/// Two deployments are updated at once. The first one needs more capacity and displaces a copy of
/// the second on a shared host. The second deployment then has one more job down than its own
/// update explains.
#[test]
fn updates_are_counted_after_earlier_changes() {
    use TestEvent::{AllObey, Deploy, Lose, Move, Plan, Tick};
    let mut test = after(&[
        Deploy { deployment: 2, version: 2 },
        Plan,
        Lose { host: 4 },
        Tick { ms: 59_997 },
        Move { host: 2 },
        Plan,
        Deploy { deployment: 0, version: 3 },
        Plan,
        Deploy { deployment: 2, version: 3 },
        Plan,
        AllObey,
        Plan,
        AllObey,
        Deploy { deployment: 2, version: 1 },
        Deploy { deployment: 0, version: 2 },
        Plan,
        Deploy { deployment: 2, version: 2 },
        AllObey,
    ]);
    update_at_once(&mut test);
}
