//! Groups and host selectors: no sequence of events splits a group.

use std::collections::{BTreeMap, BTreeSet};

use model::{
    Application, Command, Contact, Digest, DriverKind, HostProfile, Name, OnDisconnect, Process,
    ReplicaMode, Resources, ServiceSpec, State, Targets,
};
use planner::{place, plan_cluster, plan_tenant, sync_jobs};
use proptest::{prelude::*, test_runner::RngSeed};

use crate::fixture::{HOSTS, TestEvent, TestState, draft, event, name, tenant};
use crate::{carry_out, come_to_rest, within_capacity};

/// The deployments of groups, one for each policy, come after those of the fixture.
const FIRST: u8 = 3;

/// Version 1 has two members. Version 2 adds one that waits for another, and grows. In version 3 a member needs a label.
/// In version 4 the applications are no group.
fn add_package(test: &mut TestState, package: u8, version: u8) {
    let policies = [OnDisconnect::KeepRunning, OnDisconnect::Stop, OnDisconnect::Replace];
    let member = |own: &str| {
        let mut process = Process::default();
        *process.group = (version < 4).then(|| name("stack"));
        if own == "cache" {
            process.after.push(name("db"));
        }
        if own == "web" && version == 3 {
            process.host_selector.insert("camera".into(), "true".into());
        }
        let mut limits =
            Resources { cpu_millis: if version == 2 { 200 } else { 100 }, memory_bytes: 0 };
        // Two of the packages have limits that no host could reserve. These grow with the reservation, because a job
        // whose limits stay may overcommit its host.
        if package != FIRST + 1 {
            process.reservations.cpu_millis = Some(limits.cpu_millis);
            limits.cpu_millis += 64_000;
        }
        Application {
            name: name(own),
            version: format!("{version}.0.0"),
            driver: DriverKind::Exec,
            num_partitions: if own == "web" { 2 } else { 1 },
            artifacts: [(name("main"), Digest([16 + version.min(3); 32]))].into(),
            limits,
            on_disconnect: policies[usize::from(package) % 3],
            stop_grace_ms: 1_000,
            env: BTreeMap::new(),
            zones: Vec::new(),
            serving: ServiceSpec { copies: ReplicaMode::Stateless, ..ServiceSpec::default() }
                .into(),
            process: process.into(),
        }
    };
    let names = ["db", "web"].into_iter().chain((version == 2).then_some("cache"));
    test.must(Command::ApplyPackage {
        catalog: Default::default(),
        tenant: tenant(),
        draft: draft(&format!("package-{package}")),
        version: format!("{version}.0.0"),
        applications: names.map(member).collect(),
    });
}

fn host(number: u8) -> Name {
    name(&format!("edge-{number}"))
}

fn connect(test: &mut TestState, number: u8) {
    let profile = HostProfile {
        facts: Default::default(),
        capacity: Resources {
            cpu_millis: if number % 3 == 1 { 500 } else { 1_500 },
            memory_bytes: 8 << 30,
        },
        drivers: [DriverKind::Exec].into(),
        fenced: true,
        agent: Default::default(),
    };
    test.connect_with(&host(number), profile);
}

fn label(test: &mut TestState, number: u8, has_camera: bool) {
    let mut draft = draft(host(number).as_str());
    draft.labels.insert("camera".into(), has_camera.to_string());
    let zone = test.state.host(&tenant(), &host(number)).unwrap().zone.clone();
    test.must(Command::ApplyHost { tenant: tenant(), draft, site: None, zone });
}

fn drain(test: &mut TestState, number: u8) {
    let host = host(number);
    test.must(Command::CordonHost {
        tenant: tenant(),
        host,
        cordoned: true,
        drain: true.into(),
        without_data: false.into(),
    });
}

fn with_groups() -> TestState {
    let mut test = TestState::new();
    (0..HOSTS).for_each(|number| connect(&mut test, number));
    for package in FIRST..FIRST + 3 {
        (1..=4).for_each(|version| add_package(&mut test, package, version));
    }
    test
}

fn deploy_north(test: &mut TestState, version: u8) {
    test.deploy(FIRST, version, Targets::Clusters([name("north")].into()));
    let plan = sync_jobs(&test.state, &tenant());
    carry_out(test, &plan).unwrap();
}

/// The hosts in contact on which members are to run, by deployment and cluster. A copy that another has replaced does
/// not count.
fn hosts_of_groups(state: &State) -> BTreeMap<(Name, Name), BTreeSet<Name>> {
    let mut all: BTreeMap<_, BTreeSet<Name>> = BTreeMap::new();
    for (key, job) in state.jobs.iter().filter(|(_, job)| job.workload.process.group.is_some()) {
        let newest = job.placements.iter().rfind(|copy| copy.scheduled.active).filter(|copy| {
            matches!(
                state.host(&key.tenant, &copy.host).unwrap().contact,
                Contact::Connected { .. }
            )
        });
        let hosts = all.entry((key.deployment.clone(), key.cluster.clone())).or_default();
        hosts.extend(newest.map(|copy| copy.host.clone()));
    }
    all
}

#[derive(Clone, Debug)]
enum GroupEvent {
    Usual(TestEvent),
    Deploy(u8, u8),
    Drain(u8),
    Label(u8, bool),
}

fn group_event() -> impl Strategy<Value = GroupEvent> {
    prop_oneof![
        12 => event().prop_map(GroupEvent::Usual),
        3 => (FIRST..FIRST + 3, 1..=4_u8).prop_map(|(deployment, version)| GroupEvent::Deploy(deployment, version)),
        1 => (0..HOSTS).prop_map(GroupEvent::Drain),
        1 => (0..HOSTS, any::<bool>()).prop_map(|(host, has)| GroupEvent::Label(host, has)),
    ]
}

/// Like `come_to_rest`, but a change may outdate later items of its plan, as when jobs become a group in between.
fn settle(test: &mut TestState) -> Result<(), TestCaseError> {
    for _ in 0..12 {
        let mut is_quiet = true;
        for cluster in [None, Some("north"), Some("south")] {
            let plan = match cluster {
                None => plan_tenant(&test.state, &tenant(), test.now()),
                Some(cluster) => plan_cluster(&test.state, &tenant(), &name(cluster)),
            };
            is_quiet &= plan.is_empty();
            plan.commands.into_iter().for_each(|command| test.must(command));
        }
        if is_quiet {
            let violations = model::invariants::check(&test.state);
            prop_assert!(violations.is_empty(), "{violations:?}");
            return Ok(());
        }
    }
    Err(TestCaseError::fail("does not come to rest"))
}

fn never_split(events: Vec<GroupEvent>) -> Result<(), TestCaseError> {
    let mut test = with_groups();
    for event in events {
        match event {
            GroupEvent::Usual(TestEvent::Connect { host }) => connect(&mut test, host),
            GroupEvent::Usual(TestEvent::Deploy { .. } | TestEvent::Targets { .. }) => {}
            GroupEvent::Usual(TestEvent::Plan) => {
                settle(&mut test)?;
                for (group, hosts) in hosts_of_groups(&test.state) {
                    prop_assert!(hosts.len() <= 1, "{group:?} is on {hosts:?}");
                }
            }
            GroupEvent::Usual(event) => test.apply_event(&event),
            GroupEvent::Deploy(deployment, version) => {
                test.deploy(deployment, version, crate::fixture::both())
            }
            GroupEvent::Drain(host) => drain(&mut test, host),
            GroupEvent::Label(host, has_camera) => label(&mut test, host, has_camera),
        }
        within_capacity(&test.state)?;
    }
    Ok(())
}

proptest! {
    #![proptest_config(ProptestConfig {
        cases: 100,
        rng_seed: RngSeed::Fixed(1),
        failure_persistence: None,
        ..Default::default()
    })]

    #[test]
    fn group_is_never_split(events in prop::collection::vec(group_event(), 1..120)) {
        never_split(events)?;
    }
}

#[test]
fn one_command_assigns_all_members() {
    let mut test = with_groups();
    deploy_north(&mut test, 1);
    let plan = place(&test.state, &tenant(), &name("north"));
    let [Command::AssignJobs { items }] = &plan.commands[..] else { panic!("{plan:?}") };
    assert_eq!(items.len(), 3);
    assert!(items.iter().all(|item| item.host == items[0].host));
    carry_out(&mut test, &plan).unwrap();
}

#[test]
fn reason_names_the_member_and_the_label() {
    let mut test = with_groups();
    deploy_north(&mut test, 3);
    let plan = place(&test.state, &tenant(), &name("north"));
    let expected = "no host fits group stack: 3 without the label camera=true for application web (edge-0, edge-1, edge-2)";
    assert_eq!(plan.report.unplaced.len(), 3);
    plan.report.unplaced.iter().for_each(|job| assert_eq!(job.text, expected));
}

/// `edge-0` and `edge-3` differ in nothing else.
#[test]
fn host_with_the_label_is_found_among_equal_ones() {
    for number in [0, 3] {
        let mut test = with_groups();
        test.apply_event(&TestEvent::Move { host: 3 });
        let zone = Some(name("z1"));
        test.must(Command::ApplyHost {
            tenant: tenant(),
            draft: draft("edge-3"),
            site: None,
            zone,
        });
        label(&mut test, number, true);
        deploy_north(&mut test, 3);
        come_to_rest(&mut test).unwrap();
        let hosts: Vec<_> = hosts_of_groups(&test.state).into_values().flatten().collect();
        assert_eq!(hosts, [host(number)]);
    }
}

#[test]
fn drain_waits_for_a_host_that_takes_all() {
    let mut test = with_groups();
    label(&mut test, 0, true);
    deploy_north(&mut test, 3);
    come_to_rest(&mut test).unwrap();
    test.apply_event(&TestEvent::AllObey);
    drain(&mut test, 0);
    let plan = plan_cluster(&test.state, &tenant(), &name("north"));
    assert!(plan.is_empty() && plan.report.held_back == 3, "{plan:?}");

    label(&mut test, 2, true);
    for _ in 0..2 {
        come_to_rest(&mut test).unwrap();
        test.apply_event(&TestEvent::AllObey);
    }
    assert_eq!(test.state.number_of_jobs_on(&tenant(), &host(2)), 3);
}
