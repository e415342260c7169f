//! The last lines of failed jobs, from the agent to a reader.

use super::*;
use agent::drivers::fake::JobScript;
use model::{Caller, DeploymentSpec, JobKey, Slot};
use node_core::testing::{deployment, host, image, package, spec};

async fn start() -> (SessionFixture, TestMachine) {
    let fixture = SessionFixture::start().await;
    fixture.acme(OnDisconnect::KeepRunning).await;
    fixture.as_node(Command::bind_role(name("ann"), Scope::Cluster, Role::Viewer)).await;
    (fixture, TestMachine::new())
}

/// Sets what the next attempts write, and when they crash.
fn script(machine: &TestMachine, output: &str, crash_after_ms: Option<u64>) {
    let (output, ends_after) = (output.as_bytes().to_vec(), crash_after_ms.map(|ms| (ms, 3)));
    machine.host.script("web", JobScript { output, ends_after, ..JobScript::default() });
}

async fn failures(fixture: &SessionFixture, newest_spec: bool) -> Vec<v1::LastLines> {
    let (tenant, jobs) = ("acme".to_owned(), "shop".to_owned());
    let asked = v1::ListLastLinesRequest { tenant, jobs, newest_spec, ..Default::default() };
    let mut logs = LogsClient::new(fixture.channel(operator("ann")));
    logs.list_last_lines(asked).await.unwrap().into_inner().failures
}

fn texts(failures: &[v1::LastLines]) -> Vec<&str> {
    failures.iter().flat_map(|failure| &failure.lines).map(|line| line.text.as_str()).collect()
}

async fn update(fixture: &SessionFixture, key: &JobKey, version: &str) {
    let spec = DeploymentSpec { version: version.to_owned(), ..spec("shop", "north") };
    fixture.decide(Caller::Operator(name("ann")), deployment("acme", "shop", spec)).await;
    fixture.as_node(Command::SyncJobs { keys: vec![key.clone()] }).await;
    let plan =
        fixture.context.ledger.read(|state| planner::place(state, &key.tenant, &key.cluster));
    for command in plan.commands {
        fixture.as_node(command).await;
    }
}

fn report(fixture: &SessionFixture, key: &JobKey, text: &str) -> v1::LastLinesReport {
    let revision = fixture.context.ledger.read(|state| state.globals.revision);
    v1::LastLinesReport {
        key: Some(api::convert::job::key_to_proto(key)),
        spec_revision: revision.0,
        lines: vec![v1::LogLine { text: text.to_owned(), ..Default::default() }],
        ..Default::default()
    }
}

async fn keep(fixture: &SessionFixture, host: &str, report: v1::LastLinesReport) {
    assert!(
        node_sessions::last_lines::keep(&fixture.context, &(name("acme"), name(host)), report)
            .await
    );
}

#[tokio::test(start_paused = true)]
async fn failed_update_keeps_its_own_lines_while_the_version_before_writes() {
    let (fixture, machine) = start().await;
    let healthy = "sale ok\n".repeat(70);
    script(&machine, &healthy, None);
    let _agent = fixture.agent(&machine).await;
    until("the host connects", 5_000, || fixture.is_connected()).await;
    let key = fixture.deploy().await;
    until("the job runs", 10_000, || fixture.phase(&key) == Some(Phase::Running)).await;

    let mut second = package("acme", "shop", digest(2));
    let Command::ApplyPackage { version, .. } = &mut second else { unreachable!() };
    *version = "2".to_owned();
    fixture.as_node(image("acme", digest(2))).await;
    fixture.decide(Caller::Operator(name("ann")), second).await;
    script(&machine, "starting\nFATAL unsupported firmware", Some(10));
    update(&fixture, &key, "2").await;
    until("the update has crashed twice", 30_000, || machine.host.starts() > 3).await;
    sleep(Duration::from_millis(100)).await;
    let held = failures(&fixture, true).await;
    assert_eq!(texts(&held), ["starting", "FATAL unsupported firmware"]);
    let v1::LastLines { host, package, generation, reason, .. } = &held[0];
    assert_eq!(format!("{host} {package} {generation} {reason}"), "edge shop@2 2 CRASHED");

    script(&machine, &healthy, None);
    update(&fixture, &key, "1").await;
    sleep(Duration::from_secs(20)).await;
    assert_eq!(fixture.phase(&key), Some(Phase::Running));
    assert_eq!(failures(&fixture, false).await, held);
    assert!(failures(&fixture, true).await.is_empty());
}

#[tokio::test(start_paused = true)]
async fn newest_crash_without_contact_arrives_after_a_restart_of_the_agent() {
    let (fixture, machine) = start().await;
    script(&machine, "first attempt\n", Some(8_000));
    let agent = fixture.agent(&machine).await;
    until("the host connects", 5_000, || fixture.is_connected()).await;
    fixture.deploy().await;
    until("the job runs", 5_000, || machine.runs()).await;
    fixture.network.cut();
    script(&machine, "later attempt\n", Some(1_000));
    until("it has crashed twice", 60_000, || machine.host.starts() > 2).await;
    agent.stop().await;
    fixture.network.mend();
    assert!(failures(&fixture, false).await.is_empty());

    let agent = fixture.agent(&machine).await;
    sleep(Duration::from_secs(30)).await;
    agent.stop().await;
    until("the host is lost", 20_000, || !fixture.is_connected()).await;
    assert_eq!(texts(&failures(&fixture, false).await), ["later attempt"]);
}

#[tokio::test(start_paused = true)]
async fn node_keeps_a_bounded_amount_and_only_of_the_hosts_own_jobs() {
    let (fixture, _machine) = start().await;
    let _session = RawSession::open(&fixture).await;
    let key = fixture.deploy().await;
    fixture.decide(Caller::Operator(name("ann")), host("acme", "stranger")).await;
    keep(&fixture, "stranger", report(&fixture, &key, "of another host")).await;
    let task = JobKey { slot: Slot::Run(1), ..key.clone() };
    keep(&fixture, "edge", report(&fixture, &task, "of a task")).await;
    let foreign = JobKey { tenant: name("other"), ..key.clone() };
    keep(&fixture, "edge", report(&fixture, &foreign, "of another tenant")).await;
    let old =
        v1::LastLinesReport { spec_revision: 1, ..report(&fixture, &key, "of an earlier shop") };
    keep(&fixture, "edge", old).await;
    assert!(failures(&fixture, false).await.is_empty());

    keep(&fixture, "edge", report(&fixture, &key, &"x".repeat(1 << 20))).await;
    assert_eq!(
        texts(&failures(&fixture, false).await)[0].len(),
        api::last_lines::TEXT_BYTES_MAX - 1
    );
    for partition in 1..200 {
        let removed = JobKey { slot: Slot::Partition(partition), ..key.clone() };
        keep(&fixture, "edge", report(&fixture, &removed, "of a removed job")).await;
    }
    let context = &fixture.context;
    let uid = context.ledger.read(|state| state.tenants.get(&key.tenant).unwrap().meta.uid);
    let stored = context.last_seen.list(uid, node_core::last_seen::Kind::Logs, "").await;
    assert_eq!(stored.len(), node_sessions::last_lines::FAILURES_PER_HOST_MAX);
}

#[tokio::test(start_paused = true)]
async fn deployment_that_is_created_again_has_no_lines() {
    let (fixture, machine) = start().await;
    let _agent = fixture.agent(&machine).await;
    until("the host connects", 5_000, || fixture.is_connected()).await;
    let key = fixture.deploy().await;
    keep(&fixture, "edge", report(&fixture, &key, "old")).await;
    assert_eq!(texts(&failures(&fixture, false).await), ["old"]);
    fixture.undeploy(&key).await;
    until("the job has stopped", 10_000, || {
        fixture.job(&key).is_none_or(|job| job.placements.is_empty())
    })
    .await;
    fixture.as_node(Command::SyncJobs { keys: vec![key] }).await;
    let again = deployment("acme", "shop", spec("shop", "north"));
    fixture.decide(Caller::Operator(name("ann")), again).await;
    assert!(failures(&fixture, false).await.is_empty());
}
