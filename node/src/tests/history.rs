//! Reads of the past through the real services. The test plays agents and actors, and moves the clock.

mod changes;
mod random;

use super::node::TestNode;
use api::{rpc, rpc::Method, status::ClientError, v1};
use consensus::Ledger;
use model::{
    Caller, Clock, ClusterSpec, Command, JobError, JobKey, NodeId, Phase, Placement, Report,
    Revision, Role, Scope, State, Timestamp, TokenKind,
};
use node_core::{
    Config, SystemClock,
    testing::{digest, draft, host, image, name, operator, package, tenant},
};
use std::{
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};
use tokio::time::Instant;
use tonic::{Status, transport::Channel};

struct ManualClock(AtomicU64);

impl Clock for ManualClock {
    fn now(&self) -> Timestamp {
        Timestamp(self.0.load(Ordering::SeqCst))
    }
}

/// Tenant `acme` with the package `shop`, and its viewer `vera`.
struct World {
    node: TestNode,
    clock: Arc<ManualClock>,
    viewer: Channel,
}

fn text_of(time: Timestamp) -> String {
    jiff::Timestamp::from_millisecond(time.0.try_into().unwrap()).unwrap().to_string()
}

fn reason(status: Status) -> String {
    ClientError::from(status).reason
}

fn hosts_at(at: impl ToString) -> v1::ListRequest {
    v1::ListRequest { tenant: "acme".into(), at: at.to_string(), ..Default::default() }
}

impl World {
    async fn start() -> Self {
        let clock = Arc::new(ManualClock(SystemClock.now().0.into()));
        let node = TestNode::start_with_clock(Config::default(), clock.clone()).await;
        node.decide(tenant("acme")).await;
        node.bind("vera", Scope::Tenant(name("acme")), Role::Viewer).await;
        node.decide(image("acme", digest(1))).await;
        node.decide(package("acme", "shop", digest(1))).await;
        Self { viewer: node.client(Some(operator("vera"))), node, clock }
    }

    fn state(&self) -> State {
        self.node.context.ledger.read(State::clone)
    }

    fn revision(&self) -> Revision {
        self.state().globals.revision
    }

    fn pass(&self, ms: u64) {
        self.clock.0.fetch_add(ms, Ordering::SeqCst);
    }

    async fn ask<M: Method>(&self, method: M, request: M::Request) -> Result<M::Response, String> {
        Box::pin(method.send(self.viewer.clone(), request, None)).await.map_err(reason)
    }

    /// Proposes a command, which may be rejected.
    async fn attempt(&self, caller: Caller, command: Command) {
        let deadline = Instant::now() + Duration::from_secs(5);
        self.node.context.propose(caller, None, command, deadline).await.unwrap();
    }

    async fn user(&self, command: Command) {
        self.attempt(Caller::Operator(name("root")), command).await;
    }

    /// Connects host `hN`, and makes it the cluster `cN`, which `shop` selects.
    async fn open_site(&self, number: u8, ring: &str) {
        let (own, secret_hash) = (name(&format!("h{number}")), "0".repeat(64));
        let id = name(&format!("t{}", self.revision()));
        self.user(host("acme", own.as_str())).await;
        self.user(Command::CreateToken {
            id: id.clone(),
            kind: TokenKind::Agent { rules: Default::default(), tenant: name("acme") },
            secret_hash: secret_hash.clone(),
            expires_at: self.clock.now().plus_ms(60_000),
            uses: 1,
        })
        .await;
        let key = digest(number);
        let join = Command::UseToken {
            id,
            secret_hash,
            host: Some(own.clone()),
            key,
            machine: Default::default(),
        };
        self.attempt(Caller::System, join).await;
        let connect = Command::ConnectHost {
            tenant: name("acme"),
            host: own.clone(),
            node: NodeId(1),
            agent_key: key,
            profile: Box::new(node_core::testing::profile()),
        };
        self.attempt(Caller::Node(NodeId(1)), connect).await;
        let mut draft = draft(&format!("c{number}"));
        let labels = [("kind", "shop"), ("ring", ring)];
        draft.labels = labels.map(|(key, value)| (key.to_owned(), value.to_owned())).into();
        let spec = ClusterSpec::of([own].into());
        self.user(Command::ApplyCluster { tenant: name("acme"), draft, spec }).await;
    }

    /// Plans once, and lets every agent report. With `crashes`, the newest spec of each deployment fails.
    async fn reconcile(&self, crashes: bool) {
        let acme = name("acme");
        let plan = planner::plan_tenant(&self.state(), &acme, self.clock.now());
        for command in plan.commands {
            self.attempt(Caller::System, command).await;
        }
        let clusters: Vec<_> = self.state().clusters.iter().map(|(key, _)| key.1.clone()).collect();
        for cluster in clusters {
            let plan = planner::plan_cluster(&self.state(), &acme, &cluster);
            for command in plan.commands {
                self.attempt(Caller::System, command).await;
            }
        }
        let jobs = self.state().jobs;
        for (key, job) in jobs.iter() {
            for copy in &job.placements {
                self.report(key, copy, (job.active, crashes)).await;
            }
        }
    }

    async fn report(&self, key: &JobKey, copy: &Placement, (is_active, crashes): (bool, bool)) {
        let (state, workload) = (self.state(), &copy.scheduled.workload);
        let newest =
            state.deployment(&key.tenant, &key.deployment).map(|row| row.workload_revision);
        let fails = is_active && crashes && newest == Some(workload.spec_revision);
        let phase = match (is_active, fails) {
            (false, _) => Phase::Stopped,
            (true, true) => Phase::Failed,
            (true, false) => Phase::Running,
        };
        let error = JobError {
            reason: "CRASHED".into(),
            text: "exit code 1".into(),
            retryable: false,
            attempt: 1,
        };
        let report = Report {
            key: key.clone(),
            assignment: copy.assignment,
            order: copy.scheduled.revision,
            phase,
            spec_revision: workload.spec_revision,
            image: workload.image,
            restarts: 0,
            data_left_behind: false,
            still_ready: false.into(),
            ready_on_other_ports: false.into(),
            download: None.into(),
            completed: false.into(),
            error: fails.then_some(error),
        };
        let (tenant, host) = (key.tenant.clone(), copy.host.clone());
        let (agent, first) = (
            Caller::Agent { tenant: tenant.clone(), host: host.clone() },
            state.next_report(&tenant, &host),
        );
        self.attempt(agent, Command::ReportJobs { tenant, host, first, items: vec![report] }).await;
    }

    async fn settle(&self, crashes: bool) {
        for _ in 0..6 {
            self.reconcile(crashes).await;
            self.pass(11_000);
        }
    }

    async fn host_names(&self, at: impl ToString) -> Result<Vec<String>, String> {
        let hosts = self.ask(rpc::hosts::List, hosts_at(at)).await?.hosts;
        Ok(hosts.into_iter().map(|host| host.meta.unwrap().name).collect())
    }
}

#[tokio::test]
async fn a_time_names_the_last_revision_up_to_it() {
    let world = World::start().await;
    let mut marks = Vec::new();
    for number in 0..5 {
        world.pass(1_000);
        world.user(host("acme", &format!("a{number}"))).await;
        world.user(host("acme", &format!("b{number}"))).await;
        marks.push((world.clock.now(), world.revision()));
    }
    for (time, revision) in marks {
        for at in [text_of(time), text_of(time.plus_ms(999)), revision.to_string()] {
            let found = world.ask(rpc::history::GetRevision, v1::GetRevisionRequest { at }).await;
            let time = api::convert::time_to_proto(time);
            assert_eq!(found, Ok(v1::PastRevision { revision: revision.0, time }));
        }
    }
    let future = [text_of(world.clock.now().plus_ms(60_000)), world.revision().next().to_string()];
    for at in future.into_iter().chain(["03:12".to_owned()]) {
        assert_eq!(world.host_names(&at).await.unwrap_err(), "FIELD", "{at}");
    }
    assert_eq!(world.host_names("2001-01-01T00:00:00Z").await.unwrap_err(), "COMPACTED");
    let stale = v1::ListRequest { stale: true, ..hosts_at(4) };
    assert_eq!(world.ask(rpc::hosts::List, stale).await.unwrap_err(), "FIELD");
    let (tenant, at) = ("acme".to_owned(), "4".to_owned());
    let sizes = v1::ListVolumesRequest { tenant, at, sizes: true, ..Default::default() };
    assert_eq!(world.ask(rpc::volumes::List, sizes).await.unwrap_err(), "FIELD");
}

#[tokio::test]
async fn later_pages_show_the_same_past_and_never_the_present() {
    let world = World::start().await;
    for own in ["a", "c", "e"] {
        world.user(host("acme", own)).await;
    }
    let first = v1::ListRequest { page_size: 2, ..hosts_at(text_of(world.clock.now())) };
    let page_token = world.ask(rpc::hosts::List, first.clone()).await.unwrap().next_page_token;
    // The same millisecond now names a later revision.
    world.user(host("acme", "d")).await;
    let second = v1::ListRequest { page_token, ..first };
    let hosts = world.ask(rpc::hosts::List, second.clone()).await.unwrap().hosts;
    assert_eq!(hosts.into_iter().map(|host| host.meta.unwrap().name).collect::<Vec<_>>(), ["e"]);
    let present = v1::ListRequest { at: String::new(), ..second };
    assert_eq!(world.ask(rpc::hosts::List, present).await.unwrap_err(), "FIELD");
}

#[tokio::test]
async fn an_earlier_tenant_of_the_same_name_stays_hidden() {
    let world = World::start().await;
    world.node.decide(tenant("shop")).await;
    world.node.decide(host("shop", "secret-lab")).await;
    let at = world.revision().to_string();
    let lab = v1::ListRequest { tenant: "shop".into(), ..hosts_at(&at) };
    assert_eq!(world.ask(rpc::hosts::List, lab.clone()).await.unwrap_err(), "UNKNOWN_TENANT");
    world.node.decide(Command::DeleteTenant { tenant: name("shop") }).await;
    assert!(!world.state().tenants.contains(&name("shop")));
    world.node.decide(tenant("shop")).await;
    world.node.bind("vera", Scope::Tenant(name("shop")), Role::Viewer).await;
    // The list of tenants leaves a kept state of that revision behind.
    let all = v1::ListRequest { at: at.clone(), ..Default::default() };
    assert_eq!(world.ask(rpc::tenants::List, all).await.unwrap().tenants.len(), 1);
    assert_eq!(world.ask(rpc::hosts::List, lab).await.unwrap_err(), "UNKNOWN_TENANT");
    let changes = v1::ListChangesRequest { tenant: "shop".into(), ..Default::default() };
    let changes = world.ask(rpc::history::ListChanges, changes).await.unwrap().changes;
    let resources: Vec<_> = changes.iter().map(|change| change.resource.as_str()).collect();
    assert_eq!(resources, ["tenants/shop"]);
}

#[tokio::test]
async fn history_begins_anew_after_a_restore() {
    let before = World::start().await;
    before.user(host("acme", "old")).await;
    let (lost, mut state) = (before.revision(), before.state());
    state.begin_history(Revision(1_000_000));
    let node = before.node.successor(state, false).await;
    let world =
        World { viewer: node.client(Some(operator("vera"))), node, clock: before.clock.clone() };
    world.pass(5_000);
    world.user(host("acme", "new")).await;
    let (first, time) = (world.revision(), world.clock.now());
    world.pass(5_000);
    world.user(host("acme", "newer")).await;
    assert_eq!(world.host_names(first).await.unwrap(), ["new", "old"]);
    for at in [lost.to_string(), "999999".to_owned(), text_of(Timestamp(time.0 - 1))] {
        assert_eq!(world.host_names(&at).await.unwrap_err(), "COMPACTED", "{at}");
    }
    let oldest = node_core::past::timeline::Timeline::new(&world.node.context, &world.state())
        .oldest()
        .unwrap();
    assert_eq!((oldest.revision, oldest.time), (first, time));
    let changes = v1::ListChangesRequest { tenant: "acme".into(), ..Default::default() };
    let page = world.ask(rpc::history::ListChanges, changes).await.unwrap();
    assert_eq!(
        (page.changes.len(), page.incomplete_before),
        (2, api::convert::time_to_proto(time))
    );
}

#[tokio::test]
async fn a_pruned_journal_gives_no_partial_state() {
    let world = World::start().await;
    let old = world.revision();
    world.user(host("acme", "h")).await;
    // The ledger of a test keeps 4,096 revisions.
    for _ in 0..4_100 {
        world.user(Command::DeleteTenant { tenant: name("none") }).await;
    }
    assert_eq!(world.host_names(old).await.unwrap_err(), "COMPACTED");
    assert_eq!(world.host_names(world.revision().0 - 4_000).await.unwrap(), ["h"]);
}
