//! Changes for many clusters.

use super::*;
use crate::{context::RESIDENT_CLUSTERS_MAX, tenant::CLUSTER_ACTORS_MAX};
use model::{Key, Revision};

const CLUSTERS: usize = 300;

async fn fleet() -> ActorFixture {
    let fixture = ActorFixture::new();
    fixture.acme().await;
    for number in 0..CLUSTERS {
        let mut draft = draft(&format!("c{number}"));
        draft.labels = shops();
        let spec = ClusterSpec::of(BTreeSet::new());
        fixture.propose(Command::ApplyCluster { tenant: name("acme"), draft, spec }).await;
    }
    fixture
}

fn shops() -> model::Labels {
    [("kind".to_owned(), "shop".to_owned())].into()
}

fn jobs(fixture: &ActorFixture) -> usize {
    fixture.ledger.read(|state| state.jobs.len())
}

/// A long command would hold up reads, and the deadlines that the same actor proposes.
#[tokio::test(start_paused = true)]
async fn jobs_of_a_fleet_are_created_by_short_commands() {
    let fixture = fleet().await;
    let actors = fixture.actors().await;
    fixture.deploy_on(Targets::Selector(shops())).await;
    fixture.until("all jobs exist", |fixture| jobs(fixture) == 4 * CLUSTERS).await;
    let mut watch = fixture.ledger.watch(Revision(0)).unwrap();
    let changed = std::iter::from_fn(|| watch.try_next()).map(|event| {
        event.unwrap().changes.iter().filter(|change| matches!(change.key, Key::Job(_))).count()
    });
    assert_eq!(changed.max(), Some(256));
    actors.stop().await;
}

#[tokio::test(start_paused = true)]
async fn clusters_without_a_resident_actor_miss_no_change_and_no_deadline() {
    const { assert!(CLUSTERS > CLUSTER_ACTORS_MAX) };
    let fixture = fleet().await;
    let actors = fixture.actors().await;
    fixture.deploy_on(Targets::Selector(shops())).await;
    let have = |reason: &str| {
        fixture.ledger.read(|state| {
            let troubles = state.jobs.iter().filter_map(|(_, job)| job.trouble.as_ref());
            troubles.filter(|trouble| trouble.reason == reason).count() == 4 * CLUSTERS
        })
    };
    // The clusters have no hosts, and only the actor of a cluster finds that out. No sweep comes in this time.
    fixture.until("all clusters are planned", |_| have("UNSCHEDULABLE")).await;
    tokio::time::sleep(Duration::from_secs(1)).await;
    let all = actors.statuses().all();
    let of_clusters = all.iter().filter(|actor| actor.path.split('/').count() == 4);
    assert_eq!(of_clusters.count(), RESIDENT_CLUSTERS_MAX);
    tokio::time::sleep(Duration::from_millis(model::limits::PROGRESS_DEADLINE_MS)).await;
    fixture.until("all deadlines have passed", |_| have("PROGRESS_DEADLINE")).await;
    actors.stop().await;
}

/// The actors start after the change, as after a restart of their node.
#[tokio::test(start_paused = true)]
async fn actor_takes_the_steps_of_a_change_before_it_creates_jobs() {
    let fixture = ActorFixture::new();
    fixture.acme().await;
    for number in 0..5 {
        let draft = Draft { labels: shops(), ..draft(&format!("c{number}")) };
        let spec = ClusterSpec::of(BTreeSet::new());
        fixture.propose(Command::ApplyCluster { tenant: name("acme"), draft, spec }).await;
    }
    let command = Box::new(ActorFixture::deployment_on(Targets::Selector(shops())));
    fixture.propose(Command::InSteps { rows: 2, command }).await;
    let mut watch = fixture.ledger.watch(*fixture.ledger.applied().borrow()).unwrap();
    let config = ActorsConfig { step_rows: 2, ..ActorsConfig::new() };
    let actors =
        Actors::start(fixture.ledger.clone(), fixture.clock.clone(), config).await.unwrap();
    fixture.until("all jobs exist", |fixture| jobs(fixture) == 4 * 5).await;
    actors.stop().await;
    let created = std::iter::from_fn(|| watch.try_next()).flat_map(|event| {
        let event = event.unwrap();
        let new = event.changes.iter().filter(|change| change.before.is_none());
        new.map(|change| (event.revision, matches!(change.key, Key::Job(_)))).collect::<Vec<_>>()
    });
    let (of_jobs, of_parts): (Vec<_>, Vec<_>) = created.partition(|(_, is_job)| *is_job);
    assert!(of_parts.first() < of_parts.last(), "the clusters came in several steps");
    assert!(of_parts.last() < of_jobs.first());
}

#[tokio::test(start_paused = true)]
async fn new_deployment_wakes_only_the_actor_of_its_tenant() {
    let fixture = fleet().await;
    let mut watch = fixture.ledger.watch(*fixture.ledger.applied().borrow()).unwrap();
    fixture.deploy_on(Targets::Selector(shops())).await;
    let event = watch.try_next().unwrap().unwrap();
    assert_eq!(fixture.woken(&event.changes), [TenantPart::Jobs(name("shop"), None)]);

    // The clusters have no hosts, so their jobs wait.
    let actors = fixture.actors().await;
    fixture.until("all jobs exist", |fixture| jobs(fixture) == 4 * CLUSTERS).await;
    actors.stop().await;
    assert_eq!(fixture.woken(&event.changes).len(), 1 + CLUSTERS);
}

#[tokio::test(start_paused = true)]
async fn jobs_of_clusters_without_an_actor_get_their_hosts_together() {
    const SITES: usize = RESIDENT_CLUSTERS_MAX + 20;
    let fixture = ActorFixture::new();
    fixture.acme().await;
    for number in 0..SITES {
        let (tenant, host) = (name("acme"), format!("s{number}"));
        fixture
            .propose(Command::ApplyHost { tenant, draft: draft(&host), site: None, zone: None })
            .await;
        fixture.connect(&host).await;
        let draft = Draft { labels: shops(), ..draft(&format!("c{number}")) };
        let spec = ClusterSpec::of(BTreeSet::from([name(&host)]));
        fixture.propose(Command::ApplyCluster { tenant: name("acme"), draft, spec }).await;
    }
    let actors = fixture.actors().await;
    fixture.deploy_on(Targets::Selector(shops())).await;
    fixture.until("all jobs are placed", |fixture| fixture.placed() == 4 * SITES).await;
    actors.stop().await;
    let commands = fixture.ledger.read(|state| {
        let copies = state.jobs.iter().flat_map(|(_, job)| &job.placements);
        BTreeSet::from_iter(copies.map(|copy| copy.assignment.0)).len()
    });
    assert!(commands <= RESIDENT_CLUSTERS_MAX + 3, "{commands} commands");
}

#[tokio::test(start_paused = true)]
async fn new_job_concerns_its_deployment_and_its_assignment_the_whole_cluster() {
    let fixture = ActorFixture::new();
    fixture.acme().await;
    fixture.deploy().await;
    let (tenant, north) = (name("acme"), name("north"));
    let create = fixture.ledger.read(|state| planner::sync_jobs(state, &tenant)).commands.remove(0);
    let woken = fixture.woken_by(Caller::System, create).await;
    assert_eq!(woken, [TenantPart::Jobs(name("shop"), Some(north.clone()))]);
    let assign =
        fixture.ledger.read(|state| planner::place(state, &tenant, &north)).commands.remove(0);
    assert!(fixture.woken_by(Caller::System, assign).await.contains(&TenantPart::Cluster(north)));
}

#[tokio::test(start_paused = true)]
async fn host_wakes_its_cluster_when_it_returns_but_not_with_each_session() {
    let fixture = ActorFixture::new();
    fixture.acme().await;
    let woken_by_session = async || {
        let mut watch = fixture.ledger.watch(*fixture.ledger.applied().borrow()).unwrap();
        fixture.connect("h1").await;
        fixture.woken(&watch.try_next().unwrap().unwrap().changes)
    };
    assert_eq!(woken_by_session().await, []);
    let lose = Command::LoseHost {
        tenant: name("acme"),
        host: name("h1"),
        session: 2,
        lease_ms: Default::default(),
    };
    fixture.propose_as(Caller::Node(NodeId(1)), lose).await;
    assert_eq!(woken_by_session().await, [TenantPart::Cluster(name("north"))]);
}
