//! Tests of sessions between a node and real agents, in simulated time.

mod backups;
mod clock;
mod copies;
mod exec;
mod fixture;
mod fleet;
mod forward;
mod full_disk;
mod host_config;
mod last_lines;
mod limited;
mod log_sinks;
mod logs;
mod metered;
mod overload;
mod quiet;
mod raw_session;
mod relay;
mod renewal;
mod routes;
mod usage;
mod wakeups;

use agent::driver::Driver;
use api::v1::{
    self, agent_message, agents_client::AgentsClient, control_message, logs_client::LogsClient,
};
use consensus::{Leadership, Ledger as _};
use fixture::{GRACE_MS, SessionFixture, TTL_MS, TestMachine, profile, until};
use model::{Command, Contact, NodeId, OnDisconnect, Phase, Report, Role, Scope};
use node_core::testing::{digest, name, operator};
use raw_session::RawSession;
use std::time::Duration;
use tokio::{
    sync::mpsc,
    time::{Instant, sleep},
};
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Code, Streaming};

#[tokio::test(start_paused = true)]
async fn ordered_job_runs_is_reported_and_stops_when_removed() {
    let (fixture, machine) = (SessionFixture::start().await, TestMachine::new());
    fixture.acme(OnDisconnect::KeepRunning).await;
    let _agent = fixture.agent(&machine).await;
    until("the host connects", 5_000, || fixture.is_connected()).await;
    let key = fixture.deploy().await;
    until("the job is reported", 10_000, || fixture.phase(&key) == Some(Phase::Running)).await;
    assert!(machine.runs());
    fixture.undeploy(&key).await;
    until("the job is gone", 10_000, || {
        fixture.job(&key).is_none_or(|job| job.placements.is_empty())
    })
    .await;
    until("nothing runs", 5_000, || !machine.runs()).await;
    sleep(Duration::from_secs(30)).await;
    assert!(fixture.is_connected(), "renewals keep the host in contact");
}

#[tokio::test(start_paused = true)]
async fn job_crash_while_disconnected_is_restarted_and_reported_later() {
    let (fixture, machine) = (SessionFixture::start().await, TestMachine::new());
    fixture.acme(OnDisconnect::KeepRunning).await;
    let _agent = fixture.agent(&machine).await;
    until("the host connects", 5_000, || fixture.is_connected()).await;
    let key = fixture.deploy().await;
    until("the job runs", 10_000, || fixture.phase(&key) == Some(Phase::Running)).await;
    fixture.network.cut();
    until("the host is lost", TTL_MS + GRACE_MS + 2_000, || !fixture.is_connected()).await;
    assert!(machine.runs(), "it keeps running");
    let (job, _) = machine.host.running().remove(0);
    assert!(machine.host.kill_guard(&job));
    until("it runs again", 10_000, || machine.runs()).await;
    assert_eq!(fixture.restarts(&key), Some(0), "the agent could not report it");
    fixture.network.mend();
    until("the restart is reported", 20_000, || fixture.restarts(&key) == Some(1)).await;
    assert!(fixture.is_connected());
}

#[tokio::test(start_paused = true)]
async fn restarted_agent_keeps_its_jobs_running() {
    let (fixture, machine) = (SessionFixture::start().await, TestMachine::new());
    fixture.acme(OnDisconnect::KeepRunning).await;
    let agent = fixture.agent(&machine).await;
    until("the host connects", 5_000, || fixture.is_connected()).await;
    let key = fixture.deploy().await;
    until("the job runs", 10_000, || fixture.phase(&key) == Some(Phase::Running)).await;
    let before = machine.host.driver().recover().await.unwrap().remove(0).state;
    agent.stop().await;
    assert!(machine.runs());
    let earlier = fixture.contact().session();
    let _agent = fixture.agent(&machine).await;
    until("a new session", 5_000, || fixture.contact().session() > earlier).await;
    sleep(Duration::from_secs(20)).await;
    let after = machine.host.driver().recover().await.unwrap().remove(0).state;
    assert_eq!((before.guard_pid, before.restarts), (after.guard_pid, after.restarts));
    assert_eq!(fixture.phase(&key), Some(Phase::Running));
    assert!(fixture.is_connected(), "the end of the old session ended nothing else");
}

#[tokio::test(start_paused = true)]
async fn stop_job_is_dead_before_its_host_is_declared_lost() {
    let (fixture, machine) = (SessionFixture::start().await, TestMachine::new());
    fixture.acme(OnDisconnect::Stop).await;
    let _agent = fixture.agent(&machine).await;
    until("the host connects", 5_000, || fixture.is_connected()).await;
    let key = fixture.deploy().await;
    until("the job runs", 10_000, || fixture.phase(&key) == Some(Phase::Running)).await;
    sleep(Duration::from_secs(15)).await;
    assert!(machine.runs(), "renewals keep it running");
    fixture.network.cut();
    let died_after = until("it dies", TTL_MS, || !machine.runs()).await;
    let lost_after = until("the host is lost", TTL_MS + GRACE_MS, || !fixture.is_connected()).await;
    assert!(died_after + lost_after > Duration::from_millis(TTL_MS), "not lost too early");
    fixture.network.mend();
    until("it runs again under a new lease", 20_000, || machine.runs() && fixture.is_connected())
        .await;
}

#[tokio::test(start_paused = true)]
async fn node_without_quorum_grants_no_lease() {
    let (fixture, machine) = (SessionFixture::start().await, TestMachine::new());
    fixture.acme(OnDisconnect::Stop).await;
    let _agent = fixture.agent(&machine).await;
    until("the host connects", 5_000, || fixture.is_connected()).await;
    let key = fixture.deploy().await;
    until("the job runs", 10_000, || fixture.phase(&key) == Some(Phase::Running)).await;
    let quorum_at = Some(Instant::now());
    let cut_off = Leadership { leader: None, term: 2, is_leader: false, quorum_at };
    fixture.context.memory_ledger().set_leadership(cut_off);
    until("it dies", TTL_MS, || !machine.runs()).await;
    for _ in 0..100 {
        sleep(Duration::from_millis(100)).await;
        assert!(!machine.runs(), "a session with such a node does not restart the job");
    }
    let leads = Leadership { leader: Some(NodeId(1)), is_leader: true, ..cut_off };
    fixture.context.memory_ledger().set_leadership(leads);
    until("it runs again", 30_000, || machine.runs()).await;
}

/// Adds a second live node with the session of `edge`.
async fn node_two_holds_the_session(fixture: &SessionFixture) -> NodeId {
    let id = NodeId(2);
    fixture.add_node(id, "node-2:1", "node-2:2").await;
    fixture.connect_at(id).await;
    id
}

#[tokio::test(start_paused = true)]
async fn superseded_session_sends_no_orders() {
    // They could be newer than the first orders of the next session, which the agent would then reject.
    let fixture = SessionFixture::start().await;
    fixture.acme(OnDisconnect::Stop).await;
    fixture.context.memory_ledger().delay_waits(Duration::from_secs(1));
    let mut session = RawSession::say_hello(&fixture, 0).await;
    until("the session is in the log", 5_000, || fixture.is_connected()).await;
    node_two_holds_the_session(&fixture).await;
    let said = [session.next_message().await, session.next_message().await];
    assert!(
        matches!(&said, [_, Some(control_message::Message::Goodbye(own))] if own.reason == "SUPERSEDED"),
        "{said:?}"
    );
}

#[tokio::test(start_paused = true)]
async fn leases_of_lost_node_run_from_last_exchange_with_leader() {
    let fixture = SessionFixture::start().await;
    fixture.acme(OnDisconnect::KeepRunning).await;
    let id = node_two_holds_the_session(&fixture).await;
    sleep(Duration::from_millis(2 * (TTL_MS + GRACE_MS))).await;
    assert!(fixture.is_connected(), "a node that lives keeps its contacts");
    fixture.context.memory_ledger().exchange(id);
    let exchanged_at = Instant::now();
    // The node is marked as lost some time after its last exchange.
    sleep(Duration::from_millis(TTL_MS / 2)).await;
    fixture.as_node(Command::MarkNode { id, alive: false }).await;
    until("it is lost", 60_000, || !fixture.is_connected()).await;
    let lost_after = exchanged_at.elapsed();
    assert!(lost_after >= Duration::from_millis(TTL_MS + GRACE_MS), "{lost_after:?}");
    assert!(lost_after <= Duration::from_millis(TTL_MS + GRACE_MS + 1_000), "{lost_after:?}");
}

#[tokio::test(start_paused = true)]
async fn host_connecting_to_lost_node_keeps_its_earlier_lease() {
    let fixture = SessionFixture::start().await;
    fixture.acme(OnDisconnect::KeepRunning).await;
    let id = node_two_holds_the_session(&fixture).await;
    fixture.context.memory_ledger().exchange(id);
    fixture.as_node(Command::MarkNode { id, alive: false }).await;
    until("it is lost", 60_000, || !fixture.is_connected()).await;
    // The host was connected to another node in between, and returns to a node that has long been
    // silent.
    fixture.connect_at(id).await;
    let lost_after = until("it is lost again", 60_000, || !fixture.is_connected()).await;
    assert!(lost_after >= Duration::from_millis(TTL_MS + GRACE_MS), "{lost_after:?}");
}

#[tokio::test(start_paused = true)]
async fn lost_node_in_contact_with_leader_keeps_its_hosts() {
    let fixture = SessionFixture::start().await;
    fixture.acme(OnDisconnect::KeepRunning).await;
    let id = node_two_holds_the_session(&fixture).await;
    fixture.as_node(Command::MarkNode { id, alive: false }).await;
    for _ in 0..2 * (TTL_MS + GRACE_MS) / 500 {
        fixture.context.memory_ledger().exchange(id);
        sleep(Duration::from_millis(500)).await;
    }
    assert!(fixture.is_connected(), "its leases may run");
    until("it is lost", TTL_MS + GRACE_MS + 1_000, || !fixture.is_connected()).await;
}

#[tokio::test(start_paused = true)]
async fn lost_node_grants_no_lease() {
    let (fixture, machine) = (SessionFixture::start().await, TestMachine::new());
    fixture.acme(OnDisconnect::Stop).await;
    let _agent = fixture.agent(&machine).await;
    until("the host connects", 5_000, || fixture.is_connected()).await;
    let key = fixture.deploy().await;
    until("the job runs", 10_000, || fixture.phase(&key) == Some(Phase::Running)).await;
    let id = NodeId(1);
    fixture.as_node(Command::MarkNode { id, alive: false }).await;
    until("it dies", TTL_MS, || !machine.runs()).await;
    fixture.as_node(Command::MarkNode { id, alive: true }).await;
    until("it runs again", 30_000, || machine.runs()).await;
}

#[tokio::test(start_paused = true)]
async fn distrusted_host_gets_no_lease_and_is_declared_lost() {
    let fixture = SessionFixture::start().await;
    fixture.acme(OnDisconnect::KeepRunning).await;
    let mut session = RawSession::open(&fixture).await;
    assert!(session.orders().await.full);
    let key = fixture.deploy().await;
    assert_eq!(session.orders().await.orders.len(), 1);
    let (tenant, host, reason) = (name("acme"), name("edge"), "stolen".to_owned());
    fixture.as_node(Command::DistrustHost { tenant, host, reason }).await;
    let distrusted_at = Instant::now();
    let last = session.orders().await;
    assert!(last.full && last.orders.is_empty(), "{last:?}");
    let Some(control_message::Message::Goodbye(goodbye)) = session.next_message().await else {
        panic!("no goodbye")
    };
    assert_eq!(goodbye.reason, "REFUSED");
    assert_eq!(session.next_message().await, None, "nothing is renewed any more");
    assert!(fixture.is_connected(), "its lease may run");
    until("the host is lost", 60_000, || !fixture.is_connected()).await;
    let lost_after = distrusted_at.elapsed();
    assert!(lost_after >= Duration::from_millis(TTL_MS), "{lost_after:?}");
    assert!(lost_after <= Duration::from_millis(TTL_MS + GRACE_MS + 1_000), "{lost_after:?}");
    // The host's copies of jobs can be removed now, and the host itself.
    fixture.as_node(Command::SyncJobs { keys: vec![key.clone()] }).await;
    assert!(fixture.job(&key).is_none_or(|job| job.placements.is_empty()));
}

#[tokio::test(start_paused = true)]
async fn lease_never_exceeds_ttl_of_leader() {
    let fixture = SessionFixture::start().await;
    fixture.acme(OnDisconnect::KeepRunning).await;
    fixture.context.memory_ledger().leads_with_ttl(Duration::from_millis(TTL_MS / 2));
    let mut session = RawSession::open(&fixture).await;
    session.orders().await;
    session
        .say(agent_message::Message::Renew(v1::Renew { sequence: 1, ..v1::Renew::default() }))
        .await;
    let Some(control_message::Message::LeaseGranted(granted)) = session.next_message().await else {
        panic!("no lease")
    };
    assert!(granted.ttl_ms <= TTL_MS / 2, "{granted:?}");
}

#[tokio::test(start_paused = true)]
async fn contact_from_before_node_restart_expires() {
    let fixture = SessionFixture::start().await;
    fixture.acme(OnDisconnect::KeepRunning).await;
    fixture.connect_at(NodeId(1)).await;
    let lost_after = until("it is lost", 60_000, || !fixture.is_connected()).await;
    assert!(lost_after >= Duration::from_millis(TTL_MS + GRACE_MS), "{lost_after:?}");
}

#[tokio::test(start_paused = true)]
async fn agent_with_newer_revision_is_rejected_without_a_write() {
    let fixture = SessionFixture::start().await;
    fixture.acme(OnDisconnect::KeepRunning).await;
    let revision = || fixture.context.ledger.read(|state| state.globals.revision.0);
    let before = revision();
    let mut session = RawSession::say_hello(&fixture, before + 1).await;
    let refused = session.inbound.message().await.unwrap_err();
    assert!(refused.message().contains("its disk was reset to an older state"), "{refused}");
    assert_eq!(revision(), before, "each entry would raise the node's revision");
    let mut session = RawSession::say_hello(&fixture, before).await;
    let first = session.next_message().await.unwrap();
    assert!(matches!(first, control_message::Message::Welcome(_)), "{first:?}");
}

#[tokio::test(start_paused = true)]
async fn session_learns_control_nodes_added_later() {
    let fixture = SessionFixture::start().await;
    fixture.acme(OnDisconnect::KeepRunning).await;
    let mut session = RawSession::open(&fixture).await;
    assert!(session.orders().await.full);
    for (sequence, comes) in [(1, false), (2, true), (3, false)] {
        if comes {
            fixture.add_node(NodeId(2), "node-2:1", "node-2:2").await;
        }
        let renew = v1::Renew { sequence, ..v1::Renew::default() };
        session.say(agent_message::Message::Renew(renew)).await;
        let granted = session.next_message().await.unwrap();
        assert!(matches!(granted, control_message::Message::LeaseGranted(_)), "{granted:?}");
        if comes {
            let Some(control_message::Message::Peers(now)) = session.next_message().await else {
                panic!("the agent did not get the new node's address")
            };
            assert!(now.peers.iter().any(|peer| peer.client_addr == "node-2:2"), "{now:?}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn newer_session_of_host_ends_the_older() {
    let fixture = SessionFixture::start().await;
    fixture.acme(OnDisconnect::KeepRunning).await;
    let mut older = RawSession::open(&fixture).await;
    assert!(older.orders().await.full);
    let mut newer = RawSession::open(&fixture).await;
    let Some(control_message::Message::Goodbye(goodbye)) = older.next_message().await else {
        panic!("no goodbye")
    };
    assert_eq!(goodbye.reason, "SUPERSEDED");
    assert_eq!(older.next_message().await, None);
    assert!(newer.orders().await.full);
    sleep(Duration::from_millis(TTL_MS)).await;
    assert!(fixture.is_connected() && fixture.contact().session() == 2);
}

#[tokio::test(start_paused = true)]
async fn replaced_session_is_not_declared_lost() {
    let fixture = SessionFixture::start().await;
    fixture.acme(OnDisconnect::KeepRunning).await;
    let mut older = RawSession::open(&fixture).await;
    assert!(older.orders().await.full);
    node_two_holds_the_session(&fixture).await;
    assert!(matches!(older.next_message().await, Some(control_message::Message::Goodbye(_))));
    let entries = || fixture.context.ledger.read(|state| state.globals.applied_index);
    let before = entries();
    sleep(Duration::from_millis(2 * (TTL_MS + GRACE_MS))).await;
    assert_eq!(entries(), before, "no proposal is made that would be rejected");
}

#[tokio::test(start_paused = true)]
async fn changed_orders_are_sent_and_stale_reports_are_rejected() {
    let fixture = SessionFixture::start().await;
    fixture.acme(OnDisconnect::KeepRunning).await;
    let mut session = RawSession::open(&fixture).await;
    let first = session.orders().await;
    assert!(first.full && first.orders.is_empty());
    let key = fixture.deploy().await;
    let second = session.orders().await;
    assert!(!second.full && second.orders.len() == 1, "{second:?}");
    let order = api::convert::session::order_from_proto(second.orders[0].clone()).unwrap();
    let report = Report {
        key: key.clone(),
        assignment: order.assignment,
        order: order.scheduled.revision,
        phase: Phase::Running,
        spec_revision: order.scheduled.workload.spec_revision,
        image: order.scheduled.workload.image,
        restarts: 0,
        data_left_behind: false,
        still_ready: false.into(),
        ready_on_other_ports: false.into(),
        download: None.into(),
        completed: false.into(),
        error: None,
    };
    let stale = Report { assignment: model::Assignment(1), ..report.clone() };
    let items: Vec<_> =
        [&report, &stale].map(api::convert::session::report_to_proto).into_iter().collect();
    let mut numbers = Vec::new();
    for sequence in [1, 2] {
        let reports = v1::Reports { sequence, items: items.clone() };
        session.say(agent_message::Message::Reports(reports)).await;
        let Some(control_message::Message::ReportsTaken(taken)) = session.next_message().await
        else {
            panic!("no answer")
        };
        assert_eq!(taken.sequence, sequence);
        let refused: Vec<_> =
            taken.results.iter().map(|result| result.rejection.is_some()).collect();
        assert_eq!(refused, [false, true], "the report on another assignment is rejected");
        let current = fixture.job(&key).unwrap().placements[0].current.clone().unwrap();
        numbers.push((current.number, current.since));
    }
    assert_eq!(fixture.phase(&key), Some(Phase::Running));
    assert!(numbers[0].0 < numbers[1].0, "the second is the later one: {numbers:?}");
    assert_eq!(numbers[0].1, numbers[1].1, "and nothing else changed");
}

#[tokio::test(start_paused = true)]
async fn silent_agent_is_lost_while_its_stream_is_open() {
    let fixture = SessionFixture::start().await;
    fixture.acme(OnDisconnect::KeepRunning).await;
    let mut session = RawSession::open(&fixture).await;
    session.orders().await;
    let lost_after = until("it is lost", 60_000, || !fixture.is_connected()).await;
    assert!(lost_after >= Duration::from_millis(TTL_MS + GRACE_MS - 100), "{lost_after:?}");
    assert_eq!(session.next_message().await, None, "and has to connect again");
}

#[tokio::test(start_paused = true)]
async fn distrusted_host_stops_all_jobs() {
    let (fixture, machine) = (SessionFixture::start().await, TestMachine::new());
    fixture.acme(OnDisconnect::KeepRunning).await;
    let _agent = fixture.agent(&machine).await;
    until("the host connects", 5_000, || fixture.is_connected()).await;
    let key = fixture.deploy().await;
    until("the job runs", 10_000, || fixture.phase(&key) == Some(Phase::Running)).await;
    let (tenant, host, reason) = (name("acme"), name("edge"), "stolen".to_owned());
    fixture.as_node(Command::DistrustHost { tenant, host, reason }).await;
    until("nothing runs", 10_000, || !machine.runs()).await;
}

#[tokio::test(start_paused = true)]
async fn agent_learns_that_its_tenant_is_deleted() {
    let fixture = SessionFixture::start().await;
    fixture.acme(OnDisconnect::KeepRunning).await;
    assert!(!RawSession::open(&fixture).await.orders().await.tenant_deleted);
    fixture.asks(Command::DeleteTenant { tenant: name("acme") }).await;
    assert!(RawSession::open(&fixture).await.orders().await.tenant_deleted);
}

#[tokio::test(start_paused = true)]
async fn force_deleted_host_stops_all_jobs_when_it_returns() {
    let (fixture, machine) = (SessionFixture::start().await, TestMachine::new());
    fixture.acme(OnDisconnect::KeepRunning).await;
    let _agent = fixture.agent(&machine).await;
    until("the host connects", 5_000, || fixture.is_connected()).await;
    let key = fixture.deploy().await;
    until("the job runs", 10_000, || fixture.phase(&key) == Some(Phase::Running)).await;
    fixture.network.cut();
    until("the host is lost", TTL_MS + GRACE_MS + 2_000, || !fixture.is_connected()).await;
    let (tenant, host) = (name("acme"), name("edge"));
    fixture.as_node(Command::DeleteHost { tenant, host, force: true }).await;
    fixture.as_node(Command::SyncJobs { keys: vec![key] }).await;
    assert!(machine.runs(), "the agent got no orders");
    fixture.network.mend();
    until("nothing runs", 30_000, || !machine.runs()).await;
}
