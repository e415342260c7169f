//! Hosts without `stop` jobs, which renew less often with the default lease.

use super::*;
use fixture::RunningAgent;

/// A node with the default lease, and a connected host that has no job yet.
async fn connected(policy: OnDisconnect) -> (SessionFixture, TestMachine, RunningAgent) {
    let fixture = SessionFixture::with_lease(Default::default()).await;
    let machine = TestMachine::new();
    fixture.acme(policy).await;
    let agent = fixture.agent(&machine).await;
    until("the host connects", 5_000, || fixture.is_connected()).await;
    sleep(Duration::from_secs(10)).await;
    (fixture, machine, agent)
}

/// Waits for the next grant, and returns the time that this took.
async fn next_grant(machine: &TestMachine) -> Duration {
    let mut left_ms = u64::MAX;
    until("the lease is renewed", 60_000, || {
        let before = std::mem::replace(&mut left_ms, machine.host.lease_left_ms());
        left_ms > before
    })
    .await
}

/// The seconds between the next two grants.
async fn pace(machine: &TestMachine) -> u128 {
    next_grant(machine).await;
    (next_grant(machine).await.as_millis() + 500) / 1_000
}

#[tokio::test(start_paused = true)]
async fn quiet_host_renews_less_often_and_is_lost_after_the_usual_time() {
    let (fixture, machine, _agent) = connected(OnDisconnect::KeepRunning).await;
    let (session, key) = (fixture.contact().session(), fixture.deploy().await);
    until("the job runs", 20_000, || fixture.phase(&key) == Some(Phase::Running)).await;
    sleep(Duration::from_secs(30)).await;
    assert_eq!(pace(&machine).await, 15);
    assert_eq!(fixture.contact().session(), session);
    fixture.network.cut();
    let lost_after = until("the host is lost", 26_000, || !fixture.is_connected()).await;
    assert!(lost_after > Duration::from_secs(24), "{lost_after:?}");
}

#[tokio::test(start_paused = true)]
async fn quiet_host_outlasts_a_break_at_the_worst_moment() {
    let (fixture, machine, _agent) = connected(OnDisconnect::KeepRunning).await;
    assert_eq!(pace(&machine).await, 15);
    sleep(Duration::from_millis(14_900)).await;
    fixture.network.cut();
    sleep(Duration::from_secs(4)).await;
    fixture.network.mend();
    for _ in 0..300 {
        sleep(Duration::from_millis(100)).await;
        assert!(fixture.is_connected());
    }
}

#[tokio::test(start_paused = true)]
async fn stop_job_starts_soon_on_a_quiet_host_and_brings_back_the_usual_pace() {
    for quiet_s in [1, 6, 14] {
        let (fixture, machine, _agent) = connected(OnDisconnect::Stop).await;
        assert_eq!(pace(&machine).await, 15);
        sleep(Duration::from_secs(quiet_s)).await;
        let session = fixture.contact().session();
        fixture.deploy().await;
        until("the job starts", 2_000, || machine.runs()).await;
        assert!(machine.host.lease_left_ms() > 14_000, "after {quiet_s} s");
        for _ in 0..5 {
            assert!(pace(&machine).await <= 5);
        }
        assert_eq!((machine.host.starts(), fixture.contact().session()), (1, session));
    }
}

#[tokio::test(start_paused = true)]
async fn quiet_metered_host_keeps_its_session() {
    let (fixture, machine, _agent) = connected(OnDisconnect::KeepRunning).await;
    metered::set_label(&fixture, "true").await;
    sleep(Duration::from_secs(40)).await;
    let session = fixture.contact().session();
    assert_eq!(pace(&machine).await, 42);
    assert_eq!(fixture.contact().session(), session);
}

#[tokio::test(start_paused = true)]
async fn node_that_has_lost_its_majority_allows_no_quiet() {
    let fixture = SessionFixture::with_lease(Default::default()).await;
    fixture.acme(OnDisconnect::KeepRunning).await;
    let mut session = RawSession::open(&fixture).await;
    session.orders().await;
    for (sequence, quiet_ms) in [(1, 15_000), (2, 0)] {
        sleep(Duration::from_secs(4)).await;
        let renew = v1::Renew { sequence, ..v1::Renew::default() };
        session.say(agent_message::Message::Renew(renew)).await;
        let Some(control_message::Message::LeaseGranted(grant)) = session.next_message().await
        else {
            panic!("no lease")
        };
        assert_eq!(grant.quiet_ms, quiet_ms);
        let quorum_at = Some(Instant::now());
        let cut_off = Leadership { leader: None, term: 2, is_leader: false, quorum_at };
        fixture.context.memory_ledger().set_leadership(cut_off);
    }
}

#[tokio::test(start_paused = true)]
async fn only_a_host_without_stop_jobs_gets_more_time_to_leave_a_lost_node() {
    for (policy, seconds) in [(OnDisconnect::KeepRunning, 35), (OnDisconnect::Stop, 25)] {
        let fixture = SessionFixture::with_lease(Default::default()).await;
        fixture.acme(policy).await;
        let id = node_two_holds_the_session(&fixture).await;
        fixture.deploy().await;
        sleep(Duration::from_secs(5)).await;
        fixture.context.memory_ledger().exchange(id);
        fixture.as_node(Command::MarkNode { id, alive: false }).await;
        let lost_after = until("it is lost", 60_000, || !fixture.is_connected()).await;
        assert_eq!(lost_after.as_secs(), seconds, "{policy:?}");
    }
}
