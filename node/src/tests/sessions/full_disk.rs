//! An agent whose disk has no room for its state.

use super::*;
use model::{Component, State};
use storage::disk::simulated::SimulatedDiskConfig;

#[tokio::test(start_paused = true)]
async fn host_with_a_full_disk_stays_in_contact_and_starts_jobs_later() {
    let (fixture, machine) = (SessionFixture::start().await, TestMachine::new());
    fixture.acme(OnDisconnect::Stop).await;
    let _agent = fixture.agent(&machine).await;
    until("the host connects", 5_000, || fixture.is_connected()).await;
    machine.disk.configure(SimulatedDiskConfig { capacity_bytes: Some(0), ..Default::default() });
    let key = fixture.deploy().await;
    let has_problem = |state: &State| {
        let host = state.host(&name("acme"), &name("edge")).unwrap();
        host.facts.components.iter().any(|component| component.kind == Component::PROBLEM)
    };
    let has_problem = || fixture.context.ledger.read(has_problem);
    until("control knows", 10_000, has_problem).await;
    sleep(Duration::from_millis(2 * (TTL_MS + GRACE_MS))).await;
    assert!(fixture.is_connected() && !machine.runs(), "the start could not be recorded");

    machine.disk.configure(SimulatedDiskConfig::default());
    until("the job runs", 10_000, || fixture.phase(&key) == Some(Phase::Running)).await;
    assert!(!has_problem());
}
