//! Leases between two sessions, and on a node without a majority. Each rule is also tried with its planted bug.

use super::*;
use model::PlantedBug;

const LOST_AFTER: Duration = Duration::from_millis(TTL_MS + GRACE_MS);

/// A build of this crate alone has no planted bugs.
fn without_and_with(bug: PlantedBug) -> impl Iterator<Item = Option<PlantedBug>> {
    [None].into_iter().chain(cfg!(feature = "planted-bugs").then_some(Some(bug)))
}

/// A node whose only session has just broken.
async fn broken_session(bug: Option<PlantedBug>) -> SessionFixture {
    PlantedBug::plant_here(bug);
    let fixture = SessionFixture::start().await;
    fixture.acme(OnDisconnect::Stop).await;
    let is_confirmed = || fixture.context.ledger.leases().confirmation().is_some();
    until("a majority confirms the node", 1_000, is_confirmed).await;
    drop(RawSession::open(&fixture).await);
    fixture
}

async fn renew(fixture: &SessionFixture, incarnation: &str) -> Result<Duration, Code> {
    let mut client = AgentsClient::new(fixture.channel(node_core::testing::agent("acme", "edge")));
    let (session, incarnation) = (fixture.contact().session(), incarnation.to_owned());
    match client.renew(v1::RenewLeaseRequest { session, incarnation }).await {
        Ok(answer) => Ok(Duration::from_millis(answer.into_inner().ttl_ms)),
        Err(status) => Err(status.code()),
    }
}

#[tokio::test(start_paused = true)]
async fn host_is_lost_only_after_the_lease_that_it_renewed_without_a_session() {
    for bug in without_and_with(PlantedBug::LoseRenewedHost) {
        let fixture = broken_session(bug).await;
        tokio::time::advance(Duration::from_millis(TTL_MS - 1_000)).await;
        let is_fresh = || {
            let support = fixture.context.ledger.leases().confirmation();
            support.is_some_and(|support| support.at.elapsed() < Duration::from_millis(600))
        };
        until("the confirmation is fresh", 1_000, is_fresh).await;
        let granted = renew(&fixture, "").await.unwrap();
        let lost_after = until("the host is lost", 2 * TTL_MS, || !fixture.is_connected()).await;
        assert_eq!(lost_after >= granted, bug.is_none(), "{bug:?}: {lost_after:?}, {granted:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn no_lease_is_renewed_once_the_loss_may_be_on_its_way() {
    for bug in without_and_with(PlantedBug::RenewDuringLoss) {
        let fixture = broken_session(bug).await;
        fixture.context.memory_ledger().fail_proposal(consensus::Error::Unknown);
        // The node repeats the proposal half a second later.
        sleep(LOST_AFTER + Duration::from_millis(250)).await;
        assert!(fixture.is_connected());
        let refused = renew(&fixture, "").await == Err(Code::FailedPrecondition);
        assert_eq!(refused, bug.is_none(), "{bug:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn only_the_agent_that_opened_a_session_renews_its_lease() {
    for bug in without_and_with(PlantedBug::RenewForOtherAgent) {
        let fixture = broken_session(bug).await;
        assert_eq!(renew(&fixture, "another run").await.is_err(), bug.is_none(), "{bug:?}");
        assert!(renew(&fixture, "").await.is_ok());
    }
}

#[tokio::test(start_paused = true)]
async fn host_that_never_gets_a_session_does_not_stay_in_contact() {
    let (fixture, mut pace) =
        (broken_session(None).await, tokio::time::interval(Duration::from_secs(1)));
    let mut renewals = 0;
    while renew(&fixture, "").await.is_ok() {
        renewals += 1;
        assert!(renewals < 100);
        pace.tick().await;
    }
    assert!(renewals >= 60, "{renewals}");
    until("the host is lost", 2 * TTL_MS, || !fixture.is_connected()).await;
}

#[tokio::test(start_paused = true)]
async fn stop_job_runs_on_while_its_host_waits_for_admission() {
    let (fixture, machine) = (SessionFixture::start().await, TestMachine::new());
    fixture.acme(OnDisconnect::Stop).await;
    let _agent = fixture.agent(&machine).await;
    until("the host connects", 5_000, || fixture.is_connected()).await;
    let key = fixture.deploy().await;
    until("the job runs", 10_000, || fixture.phase(&key) == Some(Phase::Running)).await;
    let session = fixture.contact().session();

    // The log stays full for longer than the wait below.
    let tries = ((LOST_AFTER * 9).as_millis() / node_sessions::SWEEP.as_millis()) as u64;
    (0..tries)
        .for_each(|_| fixture.context.memory_ledger().fail_proposal(consensus::Error::Overloaded));
    fixture.network.cut();
    fixture.network.mend();
    until("the session breaks", 1_000, || fixture.sessions.count() == 0).await;
    sleep(LOST_AFTER * 6).await;
    assert!(machine.runs() && fixture.is_connected());
    assert_eq!((fixture.sessions.count(), fixture.contact().session()), (0, session));

    until("the host is admitted", 20 * TTL_MS, || fixture.sessions.count() == 1).await;
    assert_eq!(machine.host.starts(), 1);
}

/// A node with the default lease, and with a fleet that is just large enough for a longer one.
async fn large_fleet(bug: Option<PlantedBug>) -> SessionFixture {
    PlantedBug::plant_here(bug);
    let fixture = SessionFixture::with_lease(Default::default()).await;
    fixture.acme(OnDisconnect::Stop).await;
    drop(RawSession::open(&fixture).await);
    for number in 0..1_000 {
        fixture.asks(node_core::testing::host("acme", &format!("h{number}"))).await;
    }
    fixture
}

fn lease_of(fixture: &SessionFixture) -> model::FleetLease {
    fixture.context.ledger.read(|state| *state.globals.lease)
}

#[tokio::test(start_paused = true)]
async fn host_is_lost_only_after_the_long_lease_that_it_got_before_the_fleet_shrank() {
    for bug in without_and_with(PlantedBug::ForgetLongerLease) {
        let fixture = large_fleet(bug).await;
        until("the lease rises", 5_000, || lease_of(&fixture).ttl_ms == 40_000).await;
        drop(RawSession::open(&fixture).await);
        let (renewed_at, granted) = (Instant::now(), renew(&fixture, "").await.unwrap());
        assert!(granted > Duration::from_secs(38), "{granted:?}");
        for number in 0..101 {
            let (tenant, host) = (name("acme"), name(&format!("h{number}")));
            fixture.asks(Command::DeleteHost { tenant, host, force: true }).await;
        }
        until("the lease falls", 5_000, || lease_of(&fixture).ttl_ms == 0).await;
        // The loss of a session's host is scheduled when the session ends, so a new one has to begin.
        drop(RawSession::open(&fixture).await);
        until("the host is lost", 60_000, || !fixture.is_connected()).await;
        assert_eq!(renewed_at.elapsed() >= granted, bug.is_none(), "{bug:?}");
        until("losses no longer wait", 60_000, || lease_of(&fixture).longest_ms == 0).await;
    }
}

#[tokio::test(start_paused = true)]
async fn stop_job_of_a_large_fleet_outlasts_a_break_that_would_end_it_in_a_small_one() {
    let (fixture, machine) = (large_fleet(None).await, TestMachine::new());
    until("the lease rises", 5_000, || lease_of(&fixture).ttl_ms > 0).await;
    let _agent = fixture.agent(&machine).await;
    until("the host connects", 5_000, || fixture.is_connected()).await;
    let key = fixture.deploy().await;
    until("the job runs", 10_000, || fixture.phase(&key) == Some(Phase::Running)).await;
    fixture.network.cut();
    let runs_for = until("the job ends", 40_000, || !machine.runs()).await;
    assert!(runs_for > Duration::from_secs(20), "{runs_for:?}");
    assert!(fixture.is_connected());
    until("the host is lost", 40_000, || !fixture.is_connected()).await;
}

#[tokio::test(start_paused = true)]
async fn after_a_restore_the_first_lease_follows_the_report_at_once() {
    use control_message::Message::{DataRequest, LeaseGranted};
    let fixture = large_fleet(None).await.restored().await;
    let is_confirmed = || fixture.context.ledger.leases().confirmation().is_some();
    until("a majority confirms the node", 1_000, is_confirmed).await;
    let mut session = RawSession::say_hello(&fixture, 0).await;
    while !matches!(session.next_message().await.unwrap(), DataRequest(_)) {}
    session
        .say(agent_message::Message::Renew(v1::Renew { sequence: 7, ..Default::default() }))
        .await;
    let granted = async |session: &mut RawSession| loop {
        if let LeaseGranted(grant) = session.next_message().await.unwrap() {
            break grant.sequence;
        }
    };
    let second = Duration::from_secs(1);
    assert!(tokio::time::timeout(second, granted(&mut session)).await.is_err());
    session.say(agent_message::Message::DataReport(Default::default())).await;
    assert_eq!(tokio::time::timeout(second, granted(&mut session)).await, Ok(7));
}
