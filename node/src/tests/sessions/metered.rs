//! Hosts that pay for their traffic.

use super::*;
use model::{Caller, Host};
use node_core::testing::draft;

pub(super) async fn set_label(fixture: &SessionFixture, value: &str) {
    let mut draft = draft("edge");
    draft.labels.insert(Host::METERED_LABEL.to_owned(), value.to_owned());
    let command = Command::ApplyHost { tenant: name("acme"), draft, site: None, zone: None };
    fixture.decide(Caller::Operator(name("ann")), command).await;
}

fn is_metered(fixture: &SessionFixture) -> bool {
    fixture.context.ledger.read(|state| *state.host(&name("acme"), &name("edge")).unwrap().metered)
}

#[tokio::test(start_paused = true)]
async fn metered_host_renews_rarely_and_keeps_its_long_time_until_it_connects_again() {
    let (fixture, machine) = (SessionFixture::start().await, TestMachine::new());
    fixture.acme(OnDisconnect::KeepRunning).await;
    let _agent = fixture.agent(&machine).await;
    until("the host connects", 5_000, || fixture.is_connected()).await;
    set_label(&fixture, "true").await;
    until("the host connects as a metered one", 5_000, || is_metered(&fixture)).await;

    let (session, mut renewals, mut left_ms) = (fixture.contact().session(), 0, 0);
    for _ in 0..600 {
        sleep(Duration::from_millis(100)).await;
        let before = std::mem::replace(&mut left_ms, machine.host.lease_left_ms());
        renewals += u32::from(left_ms > before);
        assert!(left_ms <= TTL_MS, "a stop job would never outlive the ordinary lease");
    }
    assert!((10..=11).contains(&renewals), "one in 6 s, not {renewals} in a minute");
    assert_eq!(fixture.contact().session(), session);

    fixture.network.cut();
    sleep(Duration::from_secs(1)).await;
    set_label(&fixture, "false").await;
    let lost_after =
        until("the host is lost", 6 * TTL_MS + GRACE_MS, || !fixture.is_connected()).await;
    assert!(lost_after > Duration::from_millis(4 * TTL_MS), "{lost_after:?}");
    assert!(is_metered(&fixture));
    fixture.network.mend();
    until("the host returns at the ordinary pace", 20_000, || !is_metered(&fixture)).await;
}
