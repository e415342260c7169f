//! The closed workload, the order of starts, the verdict and the room.

use std::sync::Arc;
use std::time::Duration;

use guard::network::HostPort;
use model::{Name, Network, RehearsedJob, RehearsedMigration, RehearsedVersion, VolumeKey};
use tokio::time::Instant;

use super::scratch::Room;
use super::stack::Flaw;
use super::trial::compared;
use super::units::{STABLE, State, Unit, closed, mounts, units_of};

fn job(application: &str, partition: u32) -> RehearsedJob {
    let order = crate::executor::tests::order(application, partition);
    RehearsedJob { key: order.key, workload: order.scheduled.workload, migrations: Vec::new() }
}

#[test]
fn closed_workload_has_no_way_in_or_out() {
    let mut job = job("web", 0);
    let open = Arc::make_mut(&mut job.workload);
    open.serving.ports.insert(Name::new("http").unwrap(), Some(80));
    let (shared, host_loopback) = (["iot".to_owned()].into(), true.into());
    open.process.network.0 =
        Some(Network { shared: model::Added(shared), host_loopback, ..Network::default() });
    open.process.address.0 = "192.0.2.5".to_owned();
    open.process.container.dns.servers.push("192.0.2.53".to_owned());
    open.process.container.extra_hosts.push("host:host-gateway".to_owned());
    let model::Workload { serving, process, .. } = closed(&job.key, open);
    let aliases = ["web.shop.internal".to_owned()].into();
    assert_eq!(process.network.0, Some(Network { internal: true, aliases, ..Network::default() }));
    assert_eq!(process.container.0, model::ContainerOptions::default());
    assert!(HostPort::all_of(&serving, &process).is_empty() && process.address.is_empty());
}

#[test]
fn only_volumes_of_rehearsed_jobs_are_copied() {
    let version = RehearsedVersion { jobs: vec![job("db", 0)], ..RehearsedVersion::default() };
    let name = Name::new("acme").unwrap();
    let ids = ["db/0", "db/0/var/lib", "db/1", "camera/0", "db/0:/srv/shop", "videos"];
    let copied = ids.map(|id| {
        mounts(&version, &VolumeKey::parse(&name, &format!("shop/north/{id}"), &name).unwrap().id)
    });
    assert_eq!(copied, [true, true, false, false, false, false]);
}

#[test]
fn migration_runs_once_after_the_database_and_before_all_replicas() {
    let mut jobs = vec![job("web", 0), job("web", 1), job("db", 0)];
    for job in &mut jobs[..2] {
        let (name, workload) = (Name::new("index").unwrap(), job.workload.clone());
        job.migrations.push(RehearsedMigration { name, workload, timeout_ms: 1_000 });
    }
    let version = RehearsedVersion { jobs, ..RehearsedVersion::default() };
    let (mut units, now) = (units_of(&version, Duration::from_secs(60)), Instant::now());
    let starting = |units: &[Unit], now| {
        Vec::from_iter((0..units.len()).filter(|at| units[*at].may_start(units, now, true)))
    };
    units[2].state = State::Ready(now);
    assert!(starting(&units, now).is_empty(), "without a health check it may not listen yet");
    assert_eq!(starting(&units, now + STABLE), [3]);
    units[3].state = State::Ready(now);
    assert!(starting(&units, now + STABLE).is_empty() && !units[3].is_settled(now + STABLE));
    units[3].state = State::Completed;
    assert_eq!(starting(&units, now + STABLE), [0, 1]);
}

#[test]
fn one_shot_service_waits_for_a_database_that_it_does_not_name() {
    let mut jobs = vec![job("migrate", 0), job("db", 0), job("web", 0)];
    let needs = &mut Arc::make_mut(&mut jobs[2].workload).process.depends_on;
    needs.insert(Name::new("migrate").unwrap(), model::StartCondition::Completed);
    let version = RehearsedVersion { jobs, ..RehearsedVersion::default() };
    let (mut units, now) = (units_of(&version, Duration::from_secs(60)), Instant::now());
    assert!(!units[0].may_start(&units, now, true));
    units[1].state = State::Ready(now);
    assert!(units[0].may_start(&units, now + STABLE, true));
}

#[test]
fn failure_counts_only_if_the_earlier_version_passes() {
    let failed = || Flaw::new("web ended with code 1".to_owned(), b"duplicate key");
    assert!(!compared(failed(), Ok(())).is_of_host);
    for earlier in [failed(), Flaw::of_host("no room")] {
        let flaw = compared(failed(), Err(earlier));
        assert!(flaw.is_of_host && flaw.output == "duplicate key", "{flaw:?}");
    }
}

#[test]
fn start_needs_more_room_than_going_on() {
    let room = Room { memory: 150 << 20, all_memory: 2_000 << 20, disk: 1 << 30 };
    assert_eq!(room.check(None), Ok(()));
    let lack = "the host lacks memory: it can spare 150 MiB, and needs 210 MiB";
    assert_eq!(room.check(Some(10 << 20)), Err(lack.to_owned()));
    assert!(Room { memory: 99 << 20, ..room }.check(None).is_err());
    assert!(Room { disk: 0, ..room }.check(None).is_err());
}
