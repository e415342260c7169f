//! Cluster actors that end after their run.

use super::*;
use crate::{ActorStatuses, context::RESIDENT_CLUSTERS_MAX, root::RootActor};
use ractor::{Actor, ActorRef};
use std::marker::PhantomData;
use tokio::time::sleep;

/// A deployment whose jobs exist, so that only the actor of their cluster has work.
async fn with_jobs() -> ActorFixture {
    let fixture = ActorFixture::new();
    fixture.acme().await;
    fixture.deploy().await;
    let mut jobs = planner::JobsToSync::default();
    fixture.ledger.read(|state| jobs.add(state, &name("acme"), &name("north")));
    for command in jobs.into_plan().commands {
        fixture.propose_as(Caller::System, command).await;
    }
    fixture
}

/// Starts a tree in which no cluster actor stays.
async fn start(fixture: &ActorFixture, statuses: ActorStatuses) -> ActorRef<RootMessage> {
    let (ledger, clock) = (fixture.ledger.clone(), fixture.clock.clone());
    let context = ActorContext::new(ledger, ActorsConfig::new(), statuses, clock);
    assert_eq!(context.cluster_places.forget_permits(usize::MAX), RESIDENT_CLUSTERS_MAX);
    Actor::spawn(None, RootActor::<MemoryLedger>(PhantomData), context).await.unwrap().0
}

async fn cordon(fixture: &ActorFixture, cordoned: bool) {
    for host in ["h1", "h2"].map(name) {
        let (tenant, drain) = (name("acme"), Default::default());
        fixture
            .propose(Command::CordonHost {
                tenant,
                host,
                cordoned,
                drain,
                without_data: false.into(),
            })
            .await;
    }
}

#[tokio::test(start_paused = true)]
async fn change_during_the_last_run_starts_another_actor() {
    let (fixture, statuses) = (with_jobs().await, ActorStatuses::default());
    cordon(&fixture, true).await;
    // The actor notes that no host fits, and then waits for that command.
    fixture.ledger.delay_waits(Duration::from_secs(2));
    let root = start(&fixture, statuses.clone()).await;
    let is_planned = |state: &model::State| state.jobs.iter().all(|(_, job)| job.trouble.is_some());
    fixture.until("the cluster is planned", |fixture| fixture.ledger.read(is_planned)).await;
    fixture.ledger.delay_waits(Duration::ZERO);
    cordon(&fixture, false).await;
    sleep(Duration::from_secs(1)).await;
    let runs = || statuses.all().into_iter().find(|own| own.path == NORTH).map(|own| own.runs);
    assert_eq!((runs(), fixture.placed()), (Some(0), 0), "the wakeup waits in its mailbox");
    // Nothing changes from here on, and the next sweep is minutes away.
    fixture.until("four jobs are placed", |fixture| fixture.placed() == 4).await;
    sleep(Duration::from_secs(1)).await;
    assert_eq!(runs(), None);
    root.stop(None);
}

#[tokio::test(start_paused = true)]
async fn actor_stays_until_its_proposal_succeeds() {
    let fixture = with_jobs().await;
    cordon(&fixture, true).await;
    (0..3).for_each(|_| fixture.ledger.fail_proposal(consensus::Error::Unknown));
    let root = start(&fixture, ActorStatuses::default()).await;
    let is_planned = |state: &model::State| state.jobs.iter().all(|(_, job)| job.trouble.is_some());
    fixture.until("the cluster is planned", |fixture| fixture.ledger.read(is_planned)).await;
    root.stop(None);
}

#[tokio::test(start_paused = true)]
async fn tenant_repeats_a_failed_assignment() {
    let fixture = with_jobs().await;
    (0..3).for_each(|_| fixture.ledger.fail_proposal(consensus::Error::Unknown));
    let root = start(&fixture, ActorStatuses::default()).await;
    fixture.until("four jobs are placed", |fixture| fixture.placed() == 4).await;
    root.stop(None);
}
