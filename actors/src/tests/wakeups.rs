//! The actors that a site, a window or an operation wakes.

use super::*;
use model::{
    HostAction, ObjectKind, ObjectSpec, Operation, Site, Window, WindowScope, WindowTimes,
};

async fn with_two_clusters() -> ActorFixture {
    let fixture = ActorFixture::new();
    fixture.acme().await;

    let spec = ClusterSpec::of(BTreeSet::new());
    fixture
        .propose(Command::ApplyCluster { tenant: name("acme"), draft: draft("south"), spec })
        .await;
    fixture
}

fn object(object: &str, spec: ObjectSpec) -> Command {
    Command::ApplyObject { tenant: name("acme"), draft: draft(object), spec: Box::new(spec) }
}

fn window() -> Command {
    let times = WindowTimes::Repeated { cron: "0 2 * * *".to_owned(), duration_ms: 3_600_000 };
    let time_zone = String::new();
    object(
        "night",
        ObjectSpec::Window(Window { place: WindowScope::Tenant, times, time_zone, freeze: false }),
    )
}

#[tokio::test(start_paused = true)]
async fn site_window_and_operation_plan_only_the_clusters_of_their_hosts() {
    let fixture = with_two_clusters().await;
    let (tenant, site) = (name("acme"), Some(name("depot")));
    fixture.propose(Command::ApplyHost { tenant, draft: draft("h1"), site, zone: None }).await;
    let operation = Operation {
        action: HostAction::Reboot,
        hosts: [name("h2")].into(),
        selector: Default::default(),
        parallel: 1,
        repeat: false,
        now: false,
        soak_ms: Default::default(),
        version: Default::default(),
        delete_data: Default::default(),
        config: Default::default(),
    };
    let deletion = Command::DeleteObject {
        tenant: name("acme"),
        kind: ObjectKind::Window,
        name: name("night"),
    };
    let cases = [
        (object("depot", ObjectSpec::Site(Site::default())), Some("north")),
        (object("elsewhere", ObjectSpec::Site(Site::default())), None),
        (window(), None),
        (deletion, None),
        (object("reboot", ObjectSpec::Operation(operation)), Some("north")),
    ];
    for (command, cluster) in cases {
        let cluster = cluster.map(name).map(TenantPart::Cluster);
        let wanted = Vec::from_iter([TenantPart::Rollouts].into_iter().chain(cluster));
        assert_eq!(fixture.woken_by(Caller::Operator(name("ann")), command).await, wanted);
    }
}

#[tokio::test(start_paused = true)]
async fn first_window_gets_its_times_without_a_sweep() {
    let fixture = with_two_clusters().await;
    let actors = fixture.actors().await;
    tokio::time::sleep(Duration::from_secs(1)).await;
    fixture.propose(window()).await;
    let has_times = |state: &model::State| {
        state.objects_of(&name("acme"), ObjectKind::Window).any(|row| !row.calendars.is_empty())
    };
    fixture.until("the window has times", |fixture| fixture.ledger.read(has_times)).await;
    actors.stop().await;
}

/// The server of a database need not be a provider, and its update may change the address that its clients get.
#[tokio::test(start_paused = true)]
async fn change_of_another_deployment_plans_the_clients_of_databases() {
    let fixture = ActorFixture::new();
    fixture.acme().await;
    fixture.deploy().await;
    let (tenant, north) = (name("acme"), name("north"));
    let targets = Targets::Clusters(BTreeSet::from([north.clone()]));
    let mut spec = Box::new(DeploymentSpec::new(name("shop"), "1.0".into(), targets));
    let host = model::Value::DatabaseRef { name: name("sales"), field: model::DatabaseField::Host };
    spec.overrides.entry(name("web")).or_default().env.insert("DB_HOST".into(), host);
    let client = Command::ApplyDeployment { tenant: tenant.clone(), draft: draft("till"), spec };
    fixture.propose(client).await;
    let mut jobs = planner::JobsToSync::default();
    fixture.ledger.read(|state| jobs.add_some(state, &tenant, &north, |_| false));
    assert_eq!(jobs.count(), 4, "the jobs of till, and not those of shop");
}
