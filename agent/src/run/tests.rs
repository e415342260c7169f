//! The agent's main loop on a fake host without a network: events in, running jobs out.

mod claims;
mod downloads;
mod networks;

use api::v1::control_message::Message;
use api::{Tcp, v1};
use identity::{
    Authority, CertificateRequest, CertificateSpec, Principal, SealingKeys, SystemEntropy,
};
use model::{
    Assignment, Clock, HostProfile, Name, OnDisconnect, Order, Revision, Slot, Timestamp, Uid,
    Workload,
};
use storage::disk::real::{RealDisk, RealDiskConfig};
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use super::*;
use crate::control::nodes::ControlNodePool;
use crate::driver::GuardWatcher;
use crate::drivers::fake::{FakeHost, JobScript};
use crate::host::naming::job_id;
use crate::images::FakeImages;
use crate::reconcile::FailureStage;

struct FixedClock;

impl Clock for FixedClock {
    fn now(&self) -> model::Timestamp {
        Timestamp(1_700_000_000_000)
    }
}

struct Bench {
    host: FakeHost,
    core: AgentLoop<RealDisk>,
    folder: tempfile::TempDir,
    /// Receives the agent's messages.
    said: mpsc::Receiver<v1::AgentMessage>,
    out: mpsc::Sender<v1::AgentMessage>,
    renewals: u64,
}

impl Bench {
    async fn new(change: impl FnOnce(&mut AgentConfig)) -> Self {
        Self::with_images(Arc::new(FakeImages::default()), change).await
    }

    async fn with_images(
        images: Arc<dyn crate::images::HostImages>,
        change: impl FnOnce(&mut AgentConfig),
    ) -> Self {
        let folder = tempfile::tempdir().unwrap();
        let mut config = AgentConfig::new(folder.path().to_owned());
        change(&mut config);
        let host = FakeHost::new();
        let clock: Arc<dyn Clock> = Arc::new(FixedClock);
        let deps = AgentDependencies {
            mover: None,
            peers: None,
            backups: None,
            volumes: None,
            disk: RealDisk::start(&RealDiskConfig::new()).unwrap(),
            driver: Arc::new(host.driver()),
            images,
            control_nodes: Arc::new(control_nodes(&clock)),
            profile: Arc::new(HostProfile::default),
            clock,
            tenant: Name::new("acme").unwrap(),
            host: Name::new("till-1").unwrap(),
            secrets: (
                Arc::new(SealingKeys::of(b"machine").key(&[])),
                Arc::new(SystemEntropy::new()),
            ),
            run_id: 1,
        };
        let (disk, path) = (deps.disk.clone(), config.agent_state_path());
        let log = AgentStateLog::open(disk, &path, config.agent_state.clone()).await.unwrap();
        let data_gc = DataGc::open(&deps.disk, config.data_gc_path(), config.data_gc).await;
        let hello_info = HelloInfo::default();
        let (hello, _) = watch::channel(hello_info);
        let (disk, data) = (deps.disk.clone(), config.data.clone());
        let secrets = HostSecrets::open(disk, data, deps.secrets.clone()).await;
        let core = AgentLoop::new(config, deps, (log, data_gc, secrets), hello).await.unwrap();
        let (out, said) = mpsc::channel(256);
        Self { host, core, folder, said, out, renewals: 0 }
    }

    async fn opens(&mut self) {
        let out = OutboundQueues { urgent: self.out.clone(), bulk: self.out.clone() };
        self.core.on_session_event(SessionEvent::Opened(out, Vec::new())).await.unwrap();
        self.renewals = 0;
    }

    /// Delivers the full set of orders.
    async fn hears(&mut self, revision: u64, orders: &[&Order]) {
        let orders =
            orders.iter().map(|order| api::convert::session::order_to_proto(order)).collect();
        let heard = v1::Orders { full: true, revision, orders, ..Default::default() };
        self.core.on_session_event(SessionEvent::Received(Message::Orders(heard))).await.unwrap();
    }

    async fn lease(&mut self, ttl_ms: u64) {
        self.renewals += 1;
        let sequence = self.renewals;
        let at_boot_ms = self.core.deps.driver.boottime_ms();
        self.core.on_session_event(SessionEvent::Renewing { sequence, at_boot_ms }).await.unwrap();
        let granted = v1::LeaseGranted { sequence, ttl_ms, ..Default::default() };
        self.core
            .on_session_event(SessionEvent::Received(Message::LeaseGranted(granted)))
            .await
            .unwrap();
    }

    /// Reconciles and finishes steps until none is left.
    async fn settle(&mut self) {
        self.core.reconcile(&mut Instant::now()).await.unwrap();
        while let Some(done) = self.core.steps.join_next().await {
            self.core.on_step_finished(done.unwrap()).await.unwrap();
            self.core.reconcile(&mut Instant::now()).await.unwrap();
        }
    }

    /// Takes the part of a running job's guard, and lets the loop open its watch.
    fn listens_as_guard(&mut self, key: &JobKey) -> tokio::net::UnixListener {
        let (jobs, id) = (self.folder.path().join("jobs"), job_id(key).unwrap());
        std::fs::create_dir_all(jobs.join(id.as_str())).unwrap();
        let dir = std::fs::File::open(jobs.join(id.as_str())).unwrap();
        let listener = tokio::net::UnixListener::bind(guard::control::short_path(&dir)).unwrap();
        self.core.rest = rest::Rest::new(Some(GuardWatcher::new(jobs)));
        self.core.follow_guards();
        listener
    }

    /// Waits for a notice of a guard, and begins the probes that follow from it.
    async fn hears_guard(&mut self) {
        self.core.rest.watches.hear().await.unwrap();
        self.core.follow_guards();
    }

    /// Finishes a round of probes. Returns whether one had begun.
    async fn has_probed(&mut self) -> bool {
        let Some(probes) = self.core.probes.finished().await else { return false };
        self.core.on_probed(probes);
        true
    }
}

fn control_nodes(clock: &Arc<dyn Clock>) -> ControlNodePool {
    let entropy = SystemEntropy::new();
    let (now_ms, cluster) = (clock.now().0, model::Name::new("c1").unwrap());
    let lifetimes = identity::AuthorityConfig::default();
    let authority = Authority::generate(cluster, now_ms, &entropy, lifetimes).unwrap();
    let principal = Principal::Node { id: 1 };
    let request = CertificateRequest::generate(&principal).unwrap();
    let serial = identity::random_serial(&entropy).unwrap();
    let issue = CertificateSpec { principal, serial, now_ms, server_names: Vec::new() };
    let certificate = authority.sign(request.request_pem(), &issue).unwrap();
    let bundle = request.complete(&certificate, &authority.certificate_pem()).unwrap();
    let wire = (crate::credentials::enrol::time_of(clock), api::network::GrpcConfig::default());
    ControlNodePool::new(Tcp::default(), &bundle, wire, (Vec::new(), 8)).unwrap()
}

fn order(policy: OnDisconnect) -> Order {
    let mut order = crate::executor::tests::order("web", 0);
    let workload = Arc::make_mut(&mut order.scheduled.workload);
    workload.num_partitions = 1;
    workload.on_disconnect = policy;
    Order { deployment: Some(uid(2)), ..order }
}

#[tokio::test]
async fn local_restart_stops_only_what_can_start_again() {
    for (policy, starts) in [(OnDisconnect::KeepRunning, 2), (OnDisconnect::Stop, 1)] {
        let (mut bench, order) = (Bench::new(|_| {}).await, order(policy));
        bench.opens().await;
        bench.hears(7, &[&order]).await;
        bench.lease(60_000).await;
        bench.settle().await;
        bench.core.on_session_event(SessionEvent::Closed).await.unwrap();
        let (data, id) = (bench.folder.path().to_owned(), job_id(&order.key).unwrap());
        // The first attempt to create the folder fails.
        std::fs::write(data.join("restarts"), "").unwrap();
        bench.core.restarts = RestartRequests::watch(&data);
        std::fs::remove_file(data.join("restarts")).unwrap();
        bench.core.restarts.restore();
        let serve = Box::pin(async {
            let jobs = bench.core.restarts.arrived().await.unwrap();
            bench.core.restart_jobs(jobs).await.unwrap();
        });
        let (answer, ()) = tokio::join!(crate::host::restart::request(&data, id.as_str()), serve);
        assert_eq!(answer.is_ok(), starts == 2, "{answer:?}");
        bench.settle().await;
        let job = bench.core.log.state().job(&order.key).unwrap();
        assert_eq!(job.launch.as_ref().unwrap().starts, starts);
        assert!(job.retry.is_none() && bench.core.found[&order.key].is_up());
    }
}

fn uid(revision: u64) -> Uid {
    Uid { revision: Revision(revision), ordinal: 0 }
}

fn folder(order: &Order) -> DataFolder {
    DataFolder { key: order.key.clone(), deployment: order.deployment }
}

#[tokio::test]
async fn new_control_nodes_are_saved() {
    let first = "nodes.example:7400".to_owned();
    let mut bench = Bench::new(|config| config.servers = vec![first.clone()]).await;
    bench.core.deps.control_nodes.learn(vec![first.clone()]);
    bench.opens().await;
    let kept = std::fs::read_to_string(bench.core.config.servers_path()).unwrap();
    assert!(kept.contains(&first), "a later start may not be told again: {kept}");
    let peer = v1::Peer { client_addr: "node-4:7400".to_owned(), ..v1::Peer::default() };
    let now = v1::Peers { peers: vec![peer], feature_level: model::FEATURE_LEVEL_MAX };
    bench.core.on_session_event(SessionEvent::Received(Message::Peers(now))).await.unwrap();
    assert_eq!(bench.core.deps.control_nodes.known(), ["node-4:7400", &first]);
    let kept = std::fs::read_to_string(bench.core.config.servers_path()).unwrap();
    assert!(kept.contains("node-4:7400"), "{kept}");
}

#[tokio::test]
async fn start_is_cancelled_when_a_new_session_withdraws_the_order() {
    let mut bench = Bench::new(|_| {}).await;
    bench.host.script("web", JobScript { prepare_ms: 2_000, ..JobScript::default() });
    let job = order(OnDisconnect::Stop);
    bench.opens().await;
    bench.lease(60_000).await;
    bench.hears(7, &[&job]).await;
    bench.core.reconcile(&mut Instant::now()).await.unwrap();
    let fetched = bench.core.steps.join_next().await.unwrap().unwrap();
    bench.core.on_step_finished(fetched).await.unwrap();
    bench.core.reconcile(&mut Instant::now()).await.unwrap();
    assert_eq!(bench.core.busy.get(&job.key), Some(&ActiveStep::Starting));

    bench.core.on_session_event(SessionEvent::Closed).await.unwrap();
    bench.opens().await;
    bench.lease(60_000).await;
    bench.hears(9, &[]).await;
    let done = bench.core.steps.join_next().await.unwrap().unwrap();
    assert!(bench.host.running().is_empty(), "a second copy of a job that moved");
    // Depends on what the step checked first: the new session, or the missing order.
    let stage = done.result.as_ref().unwrap_err().stage;
    assert!(matches!(stage, FailureStage::Withdrawn | FailureStage::Lease), "{stage:?}");
    bench.core.on_step_finished(done).await.unwrap();
    bench.settle().await;
    assert!(bench.core.log.state().job(&job.key).is_none(), "nothing of it is left");

    // A new assignment starts it again.
    let again = Order { assignment: Assignment(11), ..job };
    bench.host.script("web", JobScript::default());
    bench.hears(11, &[&again]).await;
    bench.settle().await;
    assert_eq!(bench.host.running().len(), 1);
}

#[tokio::test]
async fn only_data_of_gone_jobs_is_deleted() {
    let mut bench = Bench::new(|config| config.data_gc.data_keep_ms = 0).await;
    let job = order(OnDisconnect::KeepRunning);
    let all = || BTreeSet::from([folder(&job)]);
    bench.opens().await;
    bench.hears(7, &[&job]).await;
    bench.settle().await;
    assert_eq!(bench.host.running().len(), 1);
    bench.core.delete_unused_data(all()).await;
    bench.settle().await;
    assert!(bench.host.data_removed().is_empty(), "it runs");

    let mut stopped = job.clone();
    stopped.scheduled.active = false;
    stopped.scheduled.revision = Revision(8);
    bench.hears(8, &[&stopped]).await;
    bench.settle().await;
    bench.core.delete_unused_data(all()).await;
    bench.settle().await;
    assert!(bench.host.data_removed().is_empty(), "it is stopped, and may be started again");

    bench.hears(9, &[]).await;
    bench.settle().await;
    bench.core.on_session_event(SessionEvent::Closed).await.unwrap();
    bench.core.delete_unused_data(all()).await;
    bench.settle().await;
    assert!(bench.host.data_removed().is_empty(), "without a link nobody knows what is gone");

    bench.opens().await;
    bench.hears(9, &[]).await;
    bench.core.delete_unused_data(all()).await;
    assert_eq!(bench.core.busy.get(&job.key), Some(&ActiveStep::Stopping), "an order waits for it");
    bench.settle().await;
    assert_eq!(bench.host.data_removed(), [folder(&job).path(bench.folder.path())]);
    assert!(bench.core.busy.is_empty() && bench.core.versions.is_empty());
}

#[tokio::test]
async fn recreated_deployment_keeps_its_data() {
    let mut bench = Bench::new(|config| config.data_gc.data_keep_ms = 0).await;
    let old = order(OnDisconnect::KeepRunning);
    bench.opens().await;
    bench.hears(7, &[&old]).await;
    bench.settle().await;
    let data_dirs = |bench: &Bench| -> Vec<_> {
        bench.host.running().into_iter().map(|(_, spec)| spec.data_dir.clone()).collect()
    };
    assert_eq!(data_dirs(&bench), [folder(&old).path(bench.folder.path())]);

    // An update keeps the data. So does a control node that does not send the deployment.
    let mut updated = Order { deployment: None, ..old.clone() };
    updated.scheduled.revision = Revision(8);
    updated.scheduled.workload = Arc::new(Workload {
        spec_revision: Revision(8),
        image: Digest([2; 32]),
        ..Workload::clone(&old.scheduled.workload)
    });
    bench.hears(8, &[&updated]).await;
    bench.settle().await;
    assert_eq!(data_dirs(&bench), [folder(&old).path(bench.folder.path())]);

    // The deployment was deleted by force and created again while this host had no link.
    let mut new = Order { deployment: Some(uid(20)), assignment: Assignment(21), ..updated };
    new.scheduled.revision = Revision(21);
    let both = || BTreeSet::from([folder(&old), folder(&new)]);
    let paths: BTreeSet<_> = both().iter().map(|data| data.path(bench.folder.path())).collect();
    assert_eq!(paths.len(), 2, "each has its own");
    bench.hears(21, &[&new]).await;
    bench.core.delete_unused_data(both()).await;
    bench.settle().await;
    assert_eq!(data_dirs(&bench), [folder(&new).path(bench.folder.path())]);
    bench.core.delete_unused_data(both()).await;
    bench.settle().await;
    assert!(bench.host.data_removed().is_empty(), "the driver hands the old folder over");
    assert_eq!(bench.host.running().len(), 1, "the job of the new one goes on");

    // A restarted agent still knows the deployment that owns the data.
    let (disk, path) = (bench.core.deps.disk.clone(), bench.core.config.agent_state_path());
    let config = bench.core.config.agent_state.clone();
    drop(bench.core.log);
    let log = AgentStateLog::open(disk, &path, config).await.unwrap();
    let known = log.state().job(&new.key).unwrap().order.as_ref().unwrap().deployment;
    assert_eq!(known, new.deployment);
}

#[tokio::test]
async fn completed_job_runs_again_after_a_reboot_unless_it_is_a_container() {
    use model::{
        DriverKind::{Container, Exec},
        RestartPolicy::{Never, OnFailure},
    };
    for (driver, policy, total) in
        [(Exec, Never, 2), (Container, Never, 1), (Container, OnFailure, 1)]
    {
        let mut bench = Bench::new(|_| {}).await;
        bench.host.script("web", JobScript { ends_after: Some((0, 0)), ..JobScript::default() });
        let mut order = order(OnDisconnect::KeepRunning);
        let workload = Arc::make_mut(&mut order.scheduled.workload);
        (workload.driver, *workload.process.restart) = (driver, policy);
        bench.opens().await;
        bench.hears(7, &[&order]).await;
        bench.settle().await;
        for (reboots, starts) in [(false, 1), (true, total), (false, total)] {
            if reboots {
                bench.host.restart();
            }
            bench.core.found.clear();
            bench.core.recover().await.unwrap();
            bench.settle().await;
            let report = bench.core.log.state().job(&order.key).unwrap().reported.as_ref().unwrap();
            assert!(*report.completed && report.error.is_none(), "{report:?}");
            assert_eq!(bench.host.starts(), starts);
        }
    }
}

#[tokio::test]
async fn loop_rests_only_while_it_knows_the_state_of_each_job() {
    let mut bench = Bench::new(|_| {}).await;
    let job = order(OnDisconnect::KeepRunning);
    bench.opens().await;
    bench.hears(7, &[&job]).await;
    bench.settle().await;
    bench.core.renew_certificates().await;
    bench.core.tasks.advance(FixedClock.now()).await.unwrap();
    assert!(!bench.core.is_at_rest(), "the fake driver announces nothing");

    let listener = bench.listens_as_guard(&job.key);
    let (mut socket, _) = listener.accept().await.unwrap();
    let mut request = [0_u8; 6];
    socket.read_exact(&mut request).await.unwrap();
    assert_eq!(&request[..], guard::control::WATCH.as_bytes());
    bench.core.probe_jobs();
    assert!(bench.has_probed().await && !bench.core.is_at_rest(), "an old guard is polled");

    socket.write_all(b"\n").await.unwrap();
    bench.hears_guard().await;
    assert!(bench.has_probed().await, "the job may have changed before the confirmation");
    bench.core.probe_jobs();
    assert!(!bench.has_probed().await && bench.core.is_at_rest());

    socket.write_all(b"\n").await.unwrap();
    bench.hears_guard().await;
    socket.write_all(b"\n").await.unwrap();
    bench.hears_guard().await;
    assert!(bench.has_probed().await && !bench.core.is_at_rest(), "a notice during a probe");
    bench.core.follow_guards();
    bench.core.bump_version(&job.key);
    assert!(bench.has_probed().await && !bench.core.is_at_rest(), "an outdated answer");
    bench.core.probe_jobs();
    assert!(bench.has_probed().await && bench.core.is_at_rest());

    bench.core.rest.watches.check_all();
    bench.core.follow_guards();
    assert!(bench.has_probed().await && bench.core.is_at_rest(), "the slow poll");

    assert!(bench.host.kill_guard(&job_id(&job.key).unwrap()));
    drop(socket);
    bench.hears_guard().await;
    assert!(bench.has_probed().await && !bench.core.found[&job.key].is_up());
}

#[tokio::test]
async fn silence_of_an_earlier_guard_says_nothing_about_the_next_one() {
    let mut bench = Bench::new(|_| {}).await;
    let job = order(OnDisconnect::KeepRunning);
    bench.opens().await;
    bench.hears(7, &[&job]).await;
    bench.settle().await;
    let listener = bench.listens_as_guard(&job.key);
    let (mut earlier, _) = listener.accept().await.unwrap();

    // The driver loses the job while its watch stays open, as when its directory is deleted.
    assert!(bench.host.kill_guard(&job_id(&job.key).unwrap()));
    earlier.write_all(b"\n").await.unwrap();
    bench.hears_guard().await;
    assert!(bench.has_probed().await);
    bench.settle().await;
    assert_eq!(bench.host.starts(), 2);
    bench.core.probe_jobs();
    assert!(bench.has_probed().await && !bench.core.rest.watches.is_quiet(&job.key));

    drop(earlier);
    bench.hears_guard().await;
    let (mut next, _) = listener.accept().await.unwrap();
    next.write_all(b"\n").await.unwrap();
    bench.hears_guard().await;
    assert!(bench.has_probed().await && bench.core.rest.watches.is_quiet(&job.key));
}

#[tokio::test]
async fn watches_are_limited_and_a_failed_one_is_not_repeated_at_once() {
    let folder = tempfile::tempdir().unwrap();
    let watcher = GuardWatcher::new(folder.path().to_owned());
    let mut all = watches::JobWatches::new(Some(watcher), 1);
    let first = order(OnDisconnect::KeepRunning).key;
    let second = JobKey { slot: Slot::Partition(1), ..first.clone() };
    all.follow(&BTreeSet::from([first.clone(), second.clone()]));
    while all.hear().await.is_some() {}
    assert!(all.has_changed(&first) && !all.has_changed(&second));

    all.note_asked(&first);
    all.note_answered(&first);
    let running = BTreeSet::from([first.clone()]);
    all.follow(&running);
    assert!(all.hear().await.is_none() && !all.is_quiet(&first), "it is polled");
    all.check_all();
    all.follow(&running);
    assert!(all.hear().await.is_some());
}

#[tokio::test]
async fn logs_of_removed_jobs_go_with_their_tenant() {
    let mut bench = Bench::new(|_| {}).await;
    bench.opens().await;
    let kind = model::Component::LOG_FORWARDER;
    let add =
        |own: &mut HelloInfo| crate::host::add_component(&mut own.profile.facts, kind, "", "");
    let logs = bench.folder.path().join("former-logs/shop.web.0");
    std::fs::create_dir_all(&logs).unwrap();
    for (revision, tenant_deleted) in [(7, false), (6, true), (8, true)] {
        bench.core.hello.send_modify(add);
        let orders = v1::Orders { full: true, revision, tenant_deleted, ..Default::default() };
        bench.core.on_session_event(SessionEvent::Received(Message::Orders(orders))).await.unwrap();
        assert_eq!(logs.exists(), revision < 8);
    }
}
