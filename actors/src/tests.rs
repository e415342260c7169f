//! Tests of the actor tree over an in-memory ledger: planning, ownership and recovery from crashes.

mod endings;
mod fleet;
mod wakeups;

use crate::{
    ActorStatus, Actors, ActorsConfig,
    context::ActorContext,
    root::{CrashTarget, RootMessage},
    route::{TenantPart, WakeTargets, route},
};
use consensus::{Ledger, MemoryLedger, Proposal};
use model::{
    AgentCapabilities, Application, Caller, Clock, ClusterSpec, Command, DeploymentSpec, Digest,
    Draft, DriverKind, FEATURE_LEVEL_MAX, HostProfile, Name, NodeId, OnDisconnect, Reply,
    Resources, Targets, Timestamp, TokenKind,
};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    thread,
    time::Duration,
};
use tokio::time::{Instant, timeout};

/// Wall-clock time from tokio's paused clock.
struct TestClock(Instant);

impl Clock for TestClock {
    fn now(&self) -> Timestamp {
        let ms = self.0.elapsed().as_millis();
        Timestamp(1_000_000 + u64::try_from(ms).unwrap())
    }
}

fn name(text: &str) -> Name {
    Name::new(text).unwrap()
}

fn draft(text: &str) -> Draft {
    Draft {
        name: name(text),
        labels: BTreeMap::new(),
        annotations: BTreeMap::new(),
        if_revision: None,
    }
}

struct ActorFixture {
    ledger: MemoryLedger,
    clock: Arc<TestClock>,
}

impl ActorFixture {
    fn new() -> Self {
        let clock = Arc::new(TestClock(Instant::now()));
        Self { ledger: MemoryLedger::new(NodeId(1), clock.clone()), clock }
    }

    async fn propose_as(&self, caller: Caller, command: Command) -> Reply {
        let deadline = Instant::now() + Duration::from_secs(5);
        let proposal = Proposal { command, caller, request_id: None, deadline };
        let outcome = self.ledger.propose(proposal).await.unwrap();
        outcome.result.unwrap_or_else(|refusal| panic!("{}: {refusal}", refusal.code))
    }

    async fn propose(&self, command: Command) {
        self.propose_as(Caller::Operator(name("ann")), command).await;
    }

    async fn node(&self, id: u64, alive: bool) {
        let command = Command::ApplyNode {
            id: NodeId(id),
            peer_addr: format!("127.0.0.1:{}", 7000 + id),
            client_addr: format!("127.0.0.1:{}", 8000 + id),
            feature_level_max: FEATURE_LEVEL_MAX,
        };
        self.propose_as(Caller::Node(NodeId(id)), command).await;
        self.propose_as(Caller::System, Command::MarkNode { id: NodeId(id), alive }).await;
    }

    /// Tenant `acme` with cluster `north` of hosts h1 and h2, both connected, and image and package
    /// `shop` 1.0 with 4 partitions.
    async fn acme(&self) {
        let tenant = name("acme");
        self.node(1, true).await;
        self.propose_as(Caller::System, Command::RaiseFeatureLevel { level: FEATURE_LEVEL_MAX })
            .await;
        self.propose(Command::ApplyTenant { draft: draft("acme"), display_name: "Acme".into() })
            .await;
        self.propose(Command::CreateToken {
            id: name("join"),
            kind: TokenKind::Agent { rules: Default::default(), tenant: tenant.clone() },
            secret_hash: "ab".repeat(32),
            expires_at: self.clock.now().plus_ms(3_600_000),
            uses: 100,
        })
        .await;
        for host in ["h1", "h2"] {
            let (site, zone) = (None, None);
            let tenant = tenant.clone();
            self.propose(Command::ApplyHost { tenant, draft: draft(host), site, zone }).await;
            self.connect(host).await;
        }
        let members = BTreeSet::from([name("h1"), name("h2")]);
        let spec = ClusterSpec::of(members);
        self.propose(Command::ApplyCluster { tenant: tenant.clone(), draft: draft("north"), spec })
            .await;
        let digest = Digest([7; 32]);
        let application = application(digest);
        let register = Command::RegisterImage {
            tenant: tenant.clone(),
            digest,
            size_bytes: 10,
            application: Box::new(application.clone()),
            parts: Default::default(),
        };
        self.propose_as(Caller::Node(NodeId(1)), register).await;
        let package = Command::ApplyPackage {
            catalog: Default::default(),
            tenant,
            draft: draft("shop"),
            version: "1.0".into(),
            applications: vec![application],
        };
        self.propose(package).await;
    }

    async fn connect(&self, host: &str) {
        let key = Digest([1; 32]);
        if !self.ledger.read(|state| state.is_enrolled_as(&name("acme"), &name(host), key)) {
            let (id, secret_hash, host) = (name("join"), "ab".repeat(32), Some(name(host)));
            let join =
                Command::UseToken { id, secret_hash, host, key, machine: Default::default() };
            self.propose_as(Caller::Node(NodeId(1)), join).await;
        }
        let profile = HostProfile {
            capacity: Resources { cpu_millis: 4_000, memory_bytes: 8 << 30 },
            drivers: BTreeSet::from([DriverKind::Wasm]),
            fenced: true,
            agent: AgentCapabilities { feature_level: FEATURE_LEVEL_MAX, ..Default::default() }
                .into(),
            ..HostProfile::default()
        };
        let command = Command::ConnectHost {
            tenant: name("acme"),
            host: name(host),
            node: NodeId(1),
            agent_key: key,
            profile: Box::new(profile),
        };
        self.propose_as(Caller::Node(NodeId(1)), command).await;
    }

    async fn deploy(&self) {
        self.deploy_on(Targets::Clusters(BTreeSet::from([name("north")]))).await;
    }

    async fn deploy_on(&self, targets: Targets) {
        self.propose(Self::deployment_on(targets)).await;
    }

    fn deployment_on(targets: Targets) -> Command {
        let spec = DeploymentSpec::new(name("shop"), "1.0".into(), targets);
        let tenant = name("acme");
        Command::ApplyDeployment { tenant, draft: draft("shop"), spec: Box::new(spec) }
    }

    /// The parts of the tenant that these changes wake.
    fn woken(&self, changes: &[model::RowChange]) -> Vec<TenantPart> {
        let mut woken = WakeTargets::default();
        self.ledger.read(|state| route(state, changes, &mut woken));
        woken.parts.into_iter().map(|(_, part)| part).collect()
    }

    async fn woken_by(&self, caller: Caller, command: Command) -> Vec<TenantPart> {
        let mut watch = self.ledger.watch(*self.ledger.applied().borrow()).unwrap();
        self.propose_as(caller, command).await;
        self.woken(&watch.try_next().unwrap().unwrap().changes)
    }

    /// Number of jobs with a host.
    fn placed(&self) -> usize {
        self.ledger
            .read(|state| state.jobs.iter().filter(|(_, job)| !job.placements.is_empty()).count())
    }

    async fn until(&self, what: &str, holds: impl Fn(&ActorFixture) -> bool) {
        let mut applied = self.ledger.applied();
        let wait = async {
            while !holds(self) {
                // Actors also have timers, so check again without a change.
                let _ = timeout(Duration::from_millis(100), applied.changed()).await;
            }
        };
        timeout(Duration::from_secs(60), wait).await.unwrap_or_else(|_| panic!("{what}"));
    }

    async fn actors(&self) -> Actors {
        Actors::start(self.ledger.clone(), self.clock.clone(), ActorsConfig::new()).await.unwrap()
    }
}

fn application(digest: Digest) -> Application {
    Application {
        name: name("web"),
        version: "1.0".into(),
        driver: DriverKind::Wasm,
        num_partitions: 4,
        artifacts: BTreeMap::from([(name("main"), digest)]),
        limits: Resources { cpu_millis: 100, memory_bytes: 1 << 20 },
        on_disconnect: OnDisconnect::Stop,
        stop_grace_ms: 1_000,
        env: BTreeMap::new(),
        zones: Vec::new(),
        serving: Default::default(),
        process: Default::default(),
    }
}

fn find(actors: &Actors, path: &str) -> Option<ActorStatus> {
    actors.statuses().all().into_iter().find(|status| status.path == path)
}

const NORTH: &str = "tenants/acme/clusters/north";

#[tokio::test(start_paused = true)]
async fn deployment_gets_jobs_and_hosts() {
    let fixture = ActorFixture::new();
    fixture.acme().await;
    let actors = fixture.actors().await;
    fixture.deploy().await;
    fixture.until("four jobs are placed", |fixture| fixture.placed() == 4).await;
    let cluster = find(&actors, NORTH).expect("the cluster has an actor");
    assert!(cluster.up && cluster.proposed > 0, "{cluster:?}");
    let job_actors =
        actors.statuses().all().into_iter().filter(|actor| actor.path.contains("/jobs/"));
    assert_eq!(job_actors.count(), 4, "each job that is not quiet has an actor");
    actors.stop().await;
}

#[tokio::test(start_paused = true)]
async fn large_cluster_is_planned_on_another_thread_with_same_result() {
    let fixture = ActorFixture::new();
    fixture.acme().await;
    fixture.deploy().await;
    let (tenant, cluster) = (name("acme"), name("north"));
    let mut jobs = planner::JobsToSync::default();
    fixture.ledger.read(|state| jobs.add(state, &tenant, &cluster));
    for command in jobs.into_plan().commands {
        fixture.propose_as(Caller::System, command).await;
    }
    let plan = async |plan_here_jobs| {
        let config = ActorsConfig { plan_here_jobs, ..ActorsConfig::new() };
        let (ledger, clock) = (fixture.ledger.clone(), fixture.clock.clone());
        let context = ActorContext::new(ledger, config, Default::default(), clock);
        let make = |state: &model::State| {
            (thread::current().id(), planner::plan_cluster(state, &name("acme"), &name("north")))
        };
        context.plan((&tenant, &cluster), make).await.unwrap()
    };
    // The cluster has four jobs.
    let ((small_thread, small_plan), (large_thread, large_plan)) = (plan(4).await, plan(3).await);
    assert_eq!(small_thread, thread::current().id());
    assert_ne!(large_thread, thread::current().id());
    assert!(!small_plan.commands.is_empty(), "the jobs are not placed yet");
    assert_eq!(large_plan, small_plan);
}

/// With ten thousand clusters a run of all actors for each change would be too slow.
#[tokio::test(start_paused = true)]
async fn host_change_wakes_only_its_cluster() {
    const SOUTH: &str = "tenants/acme/clusters/south";
    let fixture = ActorFixture::new();
    fixture.acme().await;
    let (tenant, draft) = (name("acme"), draft("south"));
    let spec = ClusterSpec::of(BTreeSet::new());
    fixture.propose(Command::ApplyCluster { tenant, draft, spec }).await;
    let actors = fixture.actors().await;
    fixture.deploy().await;
    fixture.until("four jobs are placed", |fixture| fixture.placed() == 4).await;
    tokio::time::sleep(Duration::from_secs(1)).await;
    let runs = |path| find(&actors, path).map_or(0, |status| status.runs);
    let (north, south) = (runs(NORTH), runs(SOUTH));
    assert!(south > 0, "it has run once");
    let (tenant, host) = (name("acme"), name("h1"));
    fixture
        .propose(Command::CordonHost {
            tenant,
            host,
            cordoned: true,
            drain: Default::default(),
            without_data: false.into(),
        })
        .await;
    fixture.until("its cluster actor runs", |_| runs(NORTH) > north).await;
    tokio::time::sleep(Duration::from_secs(1)).await;
    assert_eq!(runs(SOUTH), south);
    actors.stop().await;
}

#[tokio::test(start_paused = true)]
async fn crashed_cluster_actor_restarts_and_works() {
    let fixture = ActorFixture::new();
    fixture.acme().await;
    let actors = fixture.actors().await;
    fixture.until("the cluster has an actor", |_| find(&actors, NORTH).is_some()).await;
    actors.tell(RootMessage::Panic(CrashTarget::Cluster(name("acme"), name("north"))));
    fixture
        .until("the crash is recorded", |_| {
            find(&actors, NORTH).is_some_and(|status| status.crashes == 1)
        })
        .await;
    fixture.deploy().await;
    fixture.until("four jobs are placed", |fixture| fixture.placed() == 4).await;
    let cluster = find(&actors, NORTH).expect("it has an actor again");
    assert!(cluster.up, "{cluster:?}");
    assert!(cluster.last_error.is_some_and(|error| error.contains("asked to")));
    actors.stop().await;
}

#[tokio::test(start_paused = true)]
async fn node_runs_actors_only_for_owned_clusters() {
    let fixture = ActorFixture::new();
    fixture.acme().await;
    for id in 2..=9 {
        fixture.node(id, true).await;
    }
    let live: Vec<_> = (1..=9).map(NodeId).collect();
    let owner = crate::ownership::cluster_owner(&live, &name("acme"), &name("north")).unwrap();
    assert_ne!(owner, NodeId(1), "the names are chosen so that another node owns the cluster");
    let actors = fixture.actors().await;
    fixture
        .until("the root has run", |_| find(&actors, "root").is_some_and(|actor| actor.runs > 0))
        .await;
    assert_eq!(find(&actors, NORTH), None);
    for id in 2..=9 {
        fixture
            .propose_as(Caller::System, Command::MarkNode { id: NodeId(id), alive: false })
            .await;
    }
    fixture.until("it owns the cluster", |_| find(&actors, NORTH).is_some()).await;
    actors.stop().await;
}

#[tokio::test(start_paused = true)]
async fn stopped_tree_makes_no_proposals() {
    let fixture = ActorFixture::new();
    fixture.acme().await;
    let actors = fixture.actors().await;
    fixture.until("the cluster has an actor", |_| find(&actors, NORTH).is_some()).await;
    actors.stop().await;
    fixture.deploy().await;
    let before = fixture.ledger.read(|state| state.globals.revision);
    tokio::time::advance(Duration::from_secs(600)).await;
    tokio::task::yield_now().await;
    assert_eq!(fixture.ledger.read(|state| state.globals.revision), before);
}

/// Makes the cluster actor crash and returns the time until it runs again.
async fn crash_and_measure(fixture: &ActorFixture, actors: &Actors) -> Duration {
    let crashes = || find(actors, NORTH).map_or(0, |status| status.crashes);
    let before = crashes();
    actors.tell(RootMessage::Panic(CrashTarget::Cluster(name("acme"), name("north"))));
    fixture.until("it has crashed", |_| crashes() > before).await;
    let crashed = Instant::now();
    while !find(actors, NORTH).is_some_and(|status| status.up) {
        assert!(crashed.elapsed() < Duration::from_secs(60), "it is not restarted");
        tokio::time::sleep(Duration::from_millis(1)).await;
    }
    crashed.elapsed()
}

#[tokio::test(start_paused = true)]
async fn restart_delay_doubles_and_resets_after_steady_run() {
    let fixture = ActorFixture::new();
    fixture.acme().await;
    let actors = fixture.actors().await;
    fixture.until("the cluster has an actor", |_| find(&actors, NORTH).is_some()).await;
    let mut waits = Vec::new();
    for _ in 0..12 {
        waits.push(crash_and_measure(&fixture, &actors).await);
    }
    // `until` sees the crash up to 100 ms late.
    let between = |wait: Duration, from, to| (from..=to).contains(&wait.as_millis());
    assert!(between(waits[0], 0, 110), "{waits:?}");
    assert!(between(waits[3], 700, 810), "{waits:?}");
    assert!(between(waits[11], 29_900, 30_010), "{waits:?}");
    tokio::time::sleep(Duration::from_millis(ActorsConfig::new().steady_ms)).await;
    let after = crash_and_measure(&fixture, &actors).await;
    assert!(between(after, 0, 110), "{after:?}");
    actors.stop().await;
}

#[tokio::test(start_paused = true)]
async fn crashed_job_actor_is_counted_and_restarts() {
    let fixture = ActorFixture::new();
    fixture.acme().await;
    let actors = fixture.actors().await;
    fixture.deploy().await;
    fixture.until("four jobs are placed", |fixture| fixture.placed() == 4).await;
    let key = fixture.ledger.read(|state| state.jobs.iter().next().unwrap().0.clone());
    let path = format!("{NORTH}/jobs/{key}");
    fixture
        .until("the job has an actor", |_| find(&actors, &path).is_some_and(|actor| actor.up))
        .await;
    actors.tell(RootMessage::Panic(CrashTarget::Job(key)));
    fixture
        .until("the crash is recorded", |_| {
            find(&actors, &path).is_some_and(|status| status.crashes == 1 && status.up)
        })
        .await;
    let cluster = find(&actors, NORTH).unwrap();
    assert_eq!((cluster.crashes, cluster.crashes_below), (0, 1), "{cluster:?}");
    actors.stop().await;
}

#[tokio::test(start_paused = true)]
async fn crashed_root_or_watch_reader_restarts_and_works() {
    for victim in [CrashTarget::Root, CrashTarget::WatchReader] {
        let fixture = ActorFixture::new();
        fixture.acme().await;
        let actors = fixture.actors().await;
        fixture.until("the cluster has an actor", |_| find(&actors, NORTH).is_some()).await;
        let what = format!("{victim:?}");
        actors.tell(RootMessage::Panic(victim));
        fixture
            .until("the crash is recorded", |_| {
                find(&actors, "root").is_some_and(|status| status.crashes == 1 && status.up)
            })
            .await;
        let root = find(&actors, "root").unwrap();
        assert!(
            root.last_error.as_ref().is_some_and(|error| error.contains("asked to")),
            "{root:?}"
        );
        fixture.until("the cluster has an actor again", |_| find(&actors, NORTH).is_some()).await;
        fixture.deploy().await;
        fixture.until(&what, |fixture| fixture.placed() == 4).await;
        actors.stop().await;
    }
}
