//! An application and its sidecars share a host partition by partition.

use std::collections::{BTreeMap, BTreeSet};

use model::{
    Application, Command, DriverKind, HostProfile, JobKey, Name, Override, Phase, Report,
    Resources, Slot, Targets, Value,
};
use planner::{plan_cluster, plan_tenant};

use crate::fixture::{TestEvent, TestState, both, draft, name, tenant};

/// The number of the deployment, after those of the fixture.
const OWN: u8 = 3;

/// Version 1 has four partitions of a program, and version 2 adds a container to each. Only `with_containers` of the
/// three hosts can run it.
fn site(with_containers: &[u8]) -> TestState {
    let mut test = TestState::new();
    for number in 0..3 {
        let container = with_containers.contains(&number).then_some(DriverKind::Container);

        let profile = HostProfile {
            facts: Default::default(),
            capacity: Resources { cpu_millis: 8_000, memory_bytes: 8 << 30 },
            drivers: container.into_iter().chain([DriverKind::Exec]).collect(),
            fenced: true,
            agent: Default::default(),
        };
        test.connect_with(&name(&format!("edge-{number}")), profile);
    }
    let lead =
        test.state.package(&tenant(), &name("package-0"), "1.0.0").unwrap().applications[0].clone();
    let mut cache =
        Application { name: name("cache"), driver: DriverKind::Container, ..lead.clone() };
    *cache.process.sidecar_of = Some(lead.name.clone());
    for (version, applications) in [("1.0.0", vec![lead.clone()]), ("2.0.0", vec![lead, cache])] {
        test.must(Command::ApplyPackage {
            catalog: Default::default(),
            tenant: tenant(),
            draft: draft(&format!("package-{OWN}")),
            version: version.to_owned(),
            applications,
        });
    }
    test
}

/// Adds a version that is another one with changes to its applications.
fn add_version(test: &mut TestState, (from, to): (u8, u8), change: impl Fn(&mut [Application])) {
    let package = format!("package-{OWN}");
    let earlier = test.state.package(&tenant(), &name(&package), &format!("{from}.0.0"));
    let mut applications = earlier.unwrap().applications.clone();
    change(&mut applications);
    test.must(Command::ApplyPackage {
        catalog: Default::default(),
        tenant: tenant(),
        draft: draft(&package),
        version: format!("{to}.0.0"),
        applications,
    });
}

/// Adds version 4, whose sidecar has a variable with this value.
fn add_variable(test: &mut TestState, value: &str) {
    add_version(test, (2, 4), |all| {
        all[1].env.insert("TILL".to_owned(), Value::Literal(value.to_owned()));
    });
}

/// Lets the hosts carry out their orders until every job has had its turn. A change may outdate later items of its plan.
fn settle(test: &mut TestState) {
    for _ in 0..30 {
        let plan = plan_tenant(&test.state, &tenant(), test.now());
        plan.commands.into_iter().for_each(|command| test.must(command));
        let plan = plan_cluster(&test.state, &tenant(), &name("north"));
        plan.commands.into_iter().for_each(|command| test.must(command));
        test.apply_event(&TestEvent::AllObey);
        test.apply_event(&TestEvent::Tick { ms: 11_000 });
    }
    let violations = model::invariants::check(&test.state);
    assert!(violations.is_empty(), "{violations:?}");
}

fn deploy(test: &mut TestState, version: u8) {
    test.deploy(OWN, version, Targets::Clusters([name("north")].into()));
    settle(test);
}

/// The host of each partition, after a check that both its jobs are there.
fn hosts(test: &TestState) -> Vec<Name> {
    let mut all: BTreeMap<&Slot, Vec<&Name>> = BTreeMap::new();
    for (JobKey { slot, .. }, job) in test.state.jobs.iter() {
        let active = job.placements.iter().filter(|copy| copy.scheduled.active);
        all.entry(slot).or_default().extend(active.map(|copy| &copy.host));
    }
    assert!(
        all.len() == 4 && all.values().all(|pair| pair.len() == 2 && pair[0] == pair[1]),
        "{all:?}"
    );
    all.into_values().map(|pair| pair[0].clone()).collect()
}

#[test]
fn pairs_spread_over_the_hosts_that_can_run_both() {
    let mut test = site(&[0, 2]);
    deploy(&mut test, 2);
    assert_eq!(BTreeSet::from_iter(hosts(&test)), BTreeSet::from([name("edge-0"), name("edge-2")]));
}

#[test]
fn version_with_a_sidecar_leaves_a_host_that_cannot_run_it() {
    let mut test = site(&[0, 2]);
    deploy(&mut test, 1);
    assert!(test.state.number_of_jobs_on(&tenant(), &name("edge-1")) > 0);
    deploy(&mut test, 2);
    assert!(!hosts(&test).contains(&name("edge-1")));
}

#[test]
fn drain_moves_one_pair_at_a_time() {
    let mut test = site(&[0, 2]);
    deploy(&mut test, 2);
    let host = name("edge-0");
    test.must(Command::CordonHost {
        tenant: tenant(),
        host,
        cordoned: true,
        drain: true.into(),
        without_data: false.into(),
    });
    let plan = plan_cluster(&test.state, &tenant(), &name("north"));
    let [Command::MoveJobs { items }] = &plan.commands[..] else { panic!("{plan:?}") };
    assert_eq!(items.len(), 1);
    settle(&mut test);
    assert_eq!(hosts(&test), vec![name("edge-2"); 4]);
}

#[test]
fn drain_waits_for_the_upgrade_of_an_outdated_agent() {
    let mut test = site(&[0, 2]);
    deploy(&mut test, 2);
    test.apply_event(&crate::fixture::TestEvent::Outdate { host: 0 });
    let (host, drain, without_data) = (name("edge-0"), true.into(), false.into());
    test.must(Command::CordonHost { tenant: tenant(), host, cordoned: true, drain, without_data });
    let plan = plan_cluster(&test.state, &tenant(), &name("north"));
    assert!(plan.commands.is_empty() && plan.report.held_back > 0, "{plan:?}");
}

#[test]
fn version_with_a_sidecar_leaves_a_host_without_its_label() {
    let mut test = site(&[0, 1, 2]);
    let mut draft = draft("edge-0");
    draft.labels.insert("till".to_owned(), "1".to_owned());
    test.must(Command::ApplyHost { tenant: tenant(), draft, site: None, zone: Some(name("z1")) });
    add_variable(&mut test, "${host.labels.till}");
    deploy(&mut test, 1);
    deploy(&mut test, 4);
    assert_eq!(hosts(&test), vec![name("edge-0"); 4]);
}

#[test]
fn sidecar_takes_over_the_port_of_its_application() {
    let mut test = site(&[0, 1, 2]);
    let last_listens = |all: &mut [Application]| {
        for application in all.iter_mut() {
            application.num_partitions = 3;
        }
        all.last_mut().unwrap().serving.ports.insert(name("http"), Some(8080));
    };
    add_version(&mut test, (1, 3), last_listens);
    add_version(&mut test, (2, 4), last_listens);
    deploy(&mut test, 3);
    deploy(&mut test, 4);
    let copies = test.state.jobs.iter().flat_map(|(_, job)| &job.placements);
    let versions: Vec<_> = copies.map(|copy| copy.scheduled.workload.spec_revision).collect();
    assert_eq!(versions, vec![versions[0]; 6]);
}

#[test]
fn sidecar_needs_no_label_where_its_application_does_not_run() {
    let mut test = site(&[0]);
    add_variable(&mut test, "${cluster.labels.till}");
    test.deploy(OWN, 4, both());
    let own = format!("app-{OWN}");
    let mut spec = Box::new(test.state.deployment(&tenant(), &name(&own)).unwrap().spec.clone());
    let targets = Some(Targets::Clusters([name("north")].into())).into();
    spec.overrides.insert(name("web"), Override { targets, ..Default::default() });
    test.must(Command::ApplyDeployment { tenant: tenant(), draft: draft(&own), spec });
    settle(&mut test);
    let row = test.state.deployment(&tenant(), &name(&own)).unwrap();
    let missing = |cluster: &str| {
        test.state.missing_labels((&tenant(), row), &name(cluster), row.workload_revision).len()
    };
    assert_eq!((missing("north"), missing("south")), (1, 0));
}

#[test]
fn drain_moves_one_pair_at_a_time_although_its_sidecars_fail() {
    let mut test = site(&[0, 2]);
    deploy(&mut test, 2);
    let host = name("edge-0");
    let orders = test.state.orders(&tenant(), &host).into_iter();
    let failed =
        orders.filter(|order| order.key.application == name("cache")).map(|order| Report {
            key: order.key,
            assignment: order.assignment,
            order: order.scheduled.revision,
            phase: Phase::Failed,
            spec_revision: order.scheduled.workload.spec_revision,
            image: order.scheduled.workload.image,
            restarts: 0,
            data_left_behind: false,
            still_ready: false.into(),
            ready_on_other_ports: false.into(),
            download: None.into(),
            completed: false.into(),
            error: None,
        });
    let (items, first) = (Vec::from_iter(failed), test.state.next_report(&tenant(), &host));
    assert!(items.len() > 1);
    test.must(Command::ReportJobs { tenant: tenant(), host: host.clone(), first, items });
    test.must(Command::CordonHost {
        tenant: tenant(),
        host,
        cordoned: true,
        drain: true.into(),
        without_data: false.into(),
    });
    let plan = plan_cluster(&test.state, &tenant(), &name("north"));
    let [Command::MoveJobs { items }] = &plan.commands[..] else { panic!("{plan:?}") };
    assert_eq!(items.len(), 1);
}
