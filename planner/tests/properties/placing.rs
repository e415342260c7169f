//! Tests of placing: preferences, reasons, and the time it takes.

use std::collections::{BTreeMap, BTreeSet};

use model::{
    Application, Command, DeploymentSpec, Digest, Draft, DriverKind, Job, Name, OnDisconnect,
    Resources, State, Targets,
};
use planner::{place, plan_cluster, plan_tenant, sync_jobs};

use crate::fixture::{TestEvent, TestState, both, draft, name, tenant};

fn carry_out(test: &mut TestState, commands: &[Command]) {
    commands.iter().for_each(|command| test.must(command.clone()));
}

fn come_to_rest(test: &mut TestState) {
    for _ in 0..8 {
        let plan = plan_tenant(&test.state, &tenant(), test.now());
        carry_out(test, &plan.commands);
        for cluster in ["north", "south"] {
            let plan = plan_cluster(&test.state, &tenant(), &name(cluster));
            carry_out(test, &plan.commands);
        }
    }
}

/// Counts the copies of a deployment by host.
fn copies(state: &State, deployment: &str) -> BTreeMap<Name, usize> {
    let mut copies = BTreeMap::new();
    for (_, job) in state.jobs_of(&tenant(), &name(deployment)) {
        for copy in job.placements.iter().filter(|copy| copy.scheduled.active) {
            *copies.entry(copy.host.clone()).or_default() += 1;
        }
    }
    copies
}

fn north() -> Targets {
    Targets::Clusters(BTreeSet::from([name("north")]))
}

#[test]
fn partitions_spread_over_hosts_and_then_zones() {
    let mut test = TestState::new();
    test.deploy(0, 1, north());
    come_to_rest(&mut test);
    // Three hosts in two zones get four partitions. The second copy goes to the zone with one copy.
    let copies = copies(&test.state, "app-0");
    assert_eq!(copies.len(), 3, "{copies:?}");
    assert_eq!(copies[&name("edge-2")], 2, "the host alone in its zone takes two: {copies:?}");
}

#[test]
fn stop_job_of_a_lost_host_moves_for_good() {
    let mut test = TestState::new();
    test.deploy(1, 1, both());
    test.deploy(0, 1, both());
    come_to_rest(&mut test);
    test.apply_event(&TestEvent::AllObey);
    let (stop, keep) = (copies(&test.state, "app-1"), copies(&test.state, "app-0"));
    assert!(stop.contains_key(&name("edge-0")) && keep.contains_key(&name("edge-0")));

    test.lose(&name("edge-0"));
    come_to_rest(&mut test);
    let moved = copies(&test.state, "app-1");
    assert!(!moved.contains_key(&name("edge-0")), "{moved:?}");
    assert_eq!(moved.values().sum::<usize>(), 8, "all partitions have a host");
    assert_eq!(copies(&test.state, "app-0"), keep, "keep_running stays where it is");

    test.apply_event(&TestEvent::Connect { host: 0 });
    come_to_rest(&mut test);
    assert_eq!(copies(&test.state, "app-1"), moved, "the returning host steals nothing");
}

#[test]
fn job_returns_to_the_host_with_its_data() {
    let mut test = TestState::new();
    test.deploy(0, 1, north());
    come_to_rest(&mut test);
    test.apply_event(&TestEvent::AllObey);
    let homes = |state: &State| -> Vec<Name> {
        let home = |(_, job): (_, &Job)| job.placements.last().map(|copy| copy.host.clone());
        state.jobs_of(&tenant(), &name("app-0")).filter_map(home).collect()
    };
    let before = homes(&test.state);
    assert_eq!(before.len(), 4);
    // Another application on the same hosts, so that they no longer have the least load.
    test.deploy(1, 3, north());
    come_to_rest(&mut test);
    for host in 0..3 {
        let host = name(&format!("edge-{host}"));
        test.lose(&host);
        test.apply(Command::DeclareHostLost { tenant: tenant(), host, lost: true });
    }
    come_to_rest(&mut test);
    assert!(homes(&test.state).is_empty());
    for host in 0..3 {
        test.apply_event(&TestEvent::Connect { host });
    }
    come_to_rest(&mut test);
    assert_eq!(homes(&test.state), before);
}

#[test]
fn unplaced_job_gets_its_reason_once() {
    let mut test = TestState::new();
    test.apply_event(&TestEvent::Cordon { host: 0, cordoned: true });
    test.lose(&name("edge-2"));
    test.deploy(1, 1, north());
    let plan = sync_jobs(&test.state, &tenant());
    carry_out(&mut test, &plan.commands);
    let plan = place(&test.state, &tenant(), &name("north"));
    carry_out(&mut test, &plan.commands);
    assert_eq!(plan.report.unplaced.len(), 4);
    let expected = "no host fits: 1 driver not offered (edge-1); 1 cordoned (edge-0); \
                    1 out of contact (edge-2)";
    for (_, job) in test.state.jobs_of(&tenant(), &name("app-1")) {
        assert_eq!(job.trouble.as_ref().unwrap().text, expected);
    }
    let again = place(&test.state, &tenant(), &name("north"));
    assert!(again.is_empty());
    assert_eq!(again.report.unplaced.len(), 4, "the report says it again, the log does not");
}

/// If a reason were computed before another job takes the last capacity, the next round would
/// compute a different one.
#[test]
fn reasons_are_computed_after_all_jobs_are_placed() {
    use TestEvent::{Connect, Deploy, Lose, Plan};
    let mut test = TestState::new();
    for event in [
        Lose { host: 0 },
        Lose { host: 1 },
        Lose { host: 2 },
        Deploy { deployment: 1, version: 1 },
        Deploy { deployment: 2, version: 3 },
        Plan,
        // The jobs ask for 2,200 millis, and the host has 1,500.
        Connect { host: 0 },
    ] {
        test.apply_event(&event);
        if matches!(event, Plan) {
            come_to_rest(&mut test);
        }
    }
    let plan = place(&test.state, &tenant(), &name("north"));
    assert!(plan.report.placed > 0 && !plan.report.unplaced.is_empty(), "{plan:?}");
    carry_out(&mut test, &plan.commands);
    let again = place(&test.state, &tenant(), &name("north"));
    assert!(again.is_empty(), "{again:?}");
}

fn large(hosts: usize, apps: usize, partitions: u32) -> TestState {
    let mut test = TestState::new();
    let names: Vec<Name> = (0..hosts).map(|n| name(&format!("host-{n}"))).collect();
    for host in &names {
        test.must(Command::ApplyHost {
            tenant: tenant(),
            draft: draft(host.as_str()),
            site: None,
            zone: Some(name(&format!("z{}", host.as_str().len() % 4))),
        });
        test.connect(host, 8_000);
    }
    test.set_members("large", names.into_iter().collect());
    let image = Digest([200; 32]);
    let applications: Vec<Application> = (0..apps)
        .map(|app| Application {
            name: name(&format!("app-{app}")),
            version: "1.0.0".to_owned(),
            driver: if app % 2 == 0 { DriverKind::Wasm } else { DriverKind::Exec },
            num_partitions: partitions,
            artifacts: BTreeMap::from([(name("main"), image)]),
            limits: Resources { cpu_millis: 500, memory_bytes: 64 << 20 },
            on_disconnect: OnDisconnect::Stop,
            stop_grace_ms: 1_000,
            env: BTreeMap::new(),
            zones: Vec::new(),
            serving: Default::default(),
            process: Default::default(),
        })
        .collect();
    test.must(Command::RegisterImage {
        tenant: tenant(),
        digest: image,
        size_bytes: 1,
        application: Box::new(applications[0].clone()),
        parts: Default::default(),
    });
    for (part, applications) in applications.chunks(100).enumerate() {
        let package = format!("large-{part}");
        test.must(Command::ApplyPackage {
            catalog: Default::default(),
            tenant: tenant(),
            draft: draft(&package),
            version: "1.0.0".to_owned(),
            applications: applications.to_vec(),
        });
        test.must(Command::ApplyDeployment {
            tenant: tenant(),
            draft: Draft { name: name(&package), ..draft("large") },
            spec: Box::new(DeploymentSpec::new(
                name(&package),
                "1.0.0".to_owned(),
                Targets::Clusters(BTreeSet::from([name("large")])),
            )),
        });
    }
    let plan = sync_jobs(&test.state, &tenant());
    carry_out(&mut test, &plan.commands);
    test
}

#[expect(clippy::print_stdout, reason = "the measured time is shown with --nocapture")]
fn placed_evenly(hosts: usize, apps: usize, partitions: u32) {
    let test = large(hosts, apps, partitions);
    let started = tokio_free_clock();
    let plan = place(&test.state, &tenant(), &name("large"));
    let took = started.elapsed();
    let jobs = apps * partitions as usize;
    println!("{jobs} jobs of {apps} applications placed on {hosts} hosts in {took:?}");
    assert_eq!(plan.report.placed, jobs, "{:?}", plan.report.unplaced.first());
    // Generous limit: checking every job against every host takes minutes.
    assert!(took.as_secs() < 10, "placing took {took:?}");
}

#[expect(clippy::disallowed_methods, reason = "this test measures how long placing really takes")]
fn tokio_free_clock() -> std::time::Instant {
    std::time::Instant::now()
}

#[test]
fn one_application_of_many_partitions_finds_hosts_among_thousands() {
    placed_evenly(10_000, 1, 10_000);
}

#[test]
fn many_applications_of_few_partitions_find_hosts_among_thousands() {
    placed_evenly(2_000, 1_000, 8);
}

#[test]
fn crowded_hosts_take_more_copies() {
    placed_evenly(200, 1, 2_000);
}
