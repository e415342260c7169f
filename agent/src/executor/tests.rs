//! Delayed starts, and the separate limits of starts, stops and kills, in simulated time.

use identity::{SealingKeys, SystemEntropy};
use model::{DriverKind, OnDisconnect, Order, Resources, ScheduledState, Slot};
use storage::disk::simulated::{SimulatedDisk, SimulatedDiskConfig};
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep};

use super::*;
use crate::agent_state::{AcceptedOrder, AgentState, StateRecord};
use crate::config::StateBounds;
use crate::drivers::fake::{FakeHost, JobScript};
use crate::images::FakeImages;

/// An executor on a fake host, fed as the main loop would.
struct Bench {
    host: FakeHost,
    executor: Arc<Executor<SimulatedDisk>>,
    memory: AgentState,
    _folder: tempfile::TempDir,
}

impl Bench {
    async fn new(config: WorkConfig) -> Self {
        let folder = tempfile::tempdir().unwrap();
        // The paused clock would jump ahead while a start waits for the threads of a real disk.
        let disk = SimulatedDisk::new(SimulatedDiskConfig::default());
        let host = FakeHost::new();
        let work: (Arc<dyn Driver>, Arc<dyn HostImages>) =
            (Arc::new(host.driver()), Arc::new(FakeImages::default()));
        let tenant = Name::new("acme").unwrap();
        let data = folder.path().to_owned();
        let key = Arc::new(SealingKeys::of(b"machine").key(&[]));
        let entropy = Arc::new(SystemEntropy::new());
        let secrets = HostSecrets::open(disk.clone(), data.clone(), (key, entropy)).await;
        let executor = Arc::new(Executor::new(work, (disk, secrets), data, tenant, config));
        let memory = AgentState::new(StateBounds::default());
        Self { host, executor, memory, _folder: folder }
    }

    /// Grants a lease from now on.
    async fn lease(&self, ttl_ms: u64) {
        let now = self.executor.driver.boottime_ms();
        self.executor.start_validity.granted(now + ttl_ms, now);
        self.executor.driver.renew(now + ttl_ms).await.unwrap();
    }

    /// Delivers orders.
    fn hear(&mut self, records: &[StateRecord]) {
        for record in records {
            self.memory.apply(record);
        }
        self.executor.start_validity.orders(&self.memory);
        self.executor.start_validity.session(true);
    }

    /// Begins a step as a plan does.
    fn begin(&self, step: Step) -> JoinHandle<FinishedStep> {
        if step.busy() == ActiveStep::Starting {
            let fence = self.memory.fence(step.key()).unwrap_or_default();
            self.executor.start_validity.begun(step.key(), fence);
        }
        tokio::spawn(self.executor.clone().carry_out(step))
    }

    fn start(&self, order: &Order) -> JoinHandle<FinishedStep> {
        let (key, workload) = (order.key.clone(), order.scheduled.workload.clone());
        let (assignment, deployment) = (order.assignment, order.deployment);
        self.begin(Step::Start {
            key,
            assignment,
            workload,
            deployment,
            times: Default::default(),
            chart: None,
        })
    }

    fn runs(&self, order: &Order) -> bool {
        let id = naming::job_id(&order.key).unwrap();
        self.host.running().iter().any(|(job, _)| *job == id)
    }
}

pub(crate) fn order(app: &str, partition: u32) -> Order {
    let name = |text: &str| Name::new(text).unwrap();
    Order {
        key: JobKey {
            tenant: name("acme"),
            deployment: name("shop"),
            cluster: name("north"),
            application: name(app),
            slot: Slot::Partition(partition),
        },
        assignment: Assignment(5),
        scheduled: ScheduledState {
            ending: Default::default(),
            active: true,
            revision: Revision(7),
            workload: Arc::new(Workload {
                spec_revision: Revision(3),
                version: "1.0.0".to_owned(),
                driver: DriverKind::Exec,
                num_partitions: 16,
                image: model::Digest([1; 32]),
                limits: Resources { cpu_millis: 100, memory_bytes: 1 << 20 },
                on_disconnect: OnDisconnect::Stop,
                stop_grace_ms: 1_000,
                env: Default::default(),
                zones: Vec::new(),
                serving: Default::default(),
                process: Default::default(),
            }),
            ports: Default::default(),
        },
        data_elsewhere: false,
        rules: Default::default(),
        deployment: None,
    }
}

fn accepted(order: &Order) -> StateRecord {
    StateRecord::Accepted { key: order.key.clone(), order: AcceptedOrder::from(order) }
}

fn one_at_a_time() -> WorkConfig {
    WorkConfig { steps_max: 1, ..WorkConfig::default() }
}

async fn pass(ms: u64) {
    sleep(Duration::from_millis(ms)).await;
}

#[tokio::test(start_paused = true)]
async fn start_planned_before_a_lease_gap_is_cancelled() {
    let mut bench = Bench::new(one_at_a_time()).await;
    bench.host.script("slow", JobScript { start_ms: 60_000, ..JobScript::default() });
    let (slow, moved) = (order("slow", 0), order("web", 1));
    bench.hear(&[accepted(&slow), accepted(&moved)]);
    bench.lease(20_000).await;
    let first = bench.start(&slow);
    pass(100).await;
    let waiting = bench.start(&moved);
    // The link stays down until long after the lease. The job may run elsewhere by now.
    pass(50_000).await;
    bench.executor.start_validity.session(false);
    bench.lease(20_000).await;
    first.await.unwrap();
    let done = waiting.await.unwrap();
    assert_eq!(done.result.unwrap_err().stage, FailureStage::Lease, "orders were not heard yet");
    assert!(!bench.runs(&moved), "two copies of a job that must have one");

    // Nor does it start under a lease that followed a gap, even with new orders.
    bench.lease(20_000).await;
    bench.hear(&[]);
    let blocking = bench.start(&slow);
    pass(100).await;
    let waiting = bench.start(&moved);
    pass(30_000).await;
    bench.lease(60_000).await;
    bench.hear(&[]);
    blocking.await.unwrap();
    assert_eq!(waiting.await.unwrap().result.unwrap_err().stage, FailureStage::Lease);
    assert!(!bench.runs(&moved));

    // A newly planned start succeeds.
    let done = bench.start(&moved).await.unwrap();
    assert_eq!((done.result, bench.runs(&moved)), (Ok(()), true));
}

#[tokio::test(start_paused = true)]
async fn start_is_cancelled_when_its_order_changes() {
    let mut bench = Bench::new(WorkConfig::default()).await;
    bench.host.script("web", JobScript { prepare_ms: 90_000, ..JobScript::default() });
    let (gone, changed) = (order("web", 0), order("web", 1));
    bench.hear(&[accepted(&gone), accepted(&changed)]);
    bench.lease(400_000).await;
    let starts = [bench.start(&gone), bench.start(&changed)];
    pass(10_000).await;
    let mut newer = changed.clone();
    newer.scheduled.revision = Revision(8);
    bench.hear(&[StateRecord::Dropped { key: gone.key.clone() }, accepted(&newer)]);
    for start in starts {
        let done = start.await.unwrap();
        assert_eq!(done.result.unwrap_err().stage, FailureStage::Withdrawn);
    }
    assert!(!bench.runs(&gone) && !bench.runs(&changed));
}

#[tokio::test(start_paused = true)]
async fn stale_replacement_does_not_stop_the_running_copy() {
    let mut bench = Bench::new(WorkConfig::default()).await;
    let mut job = order("web", 0);
    Arc::make_mut(&mut job.scheduled.workload).on_disconnect = OnDisconnect::KeepRunning;
    bench.hear(&[accepted(&job)]);
    bench.start(&job).await.unwrap().result.unwrap();
    let (key, workload) = (job.key.clone(), job.scheduled.workload.clone());
    let (assignment, deployment) = (job.assignment, job.deployment);
    let step = Step::Replace {
        key,
        grace_ms: 1_000,
        assignment,
        workload,
        deployment,
        times: Default::default(),
        chart: None,
    };
    let replacing = bench.begin(step);
    bench.hear(&[StateRecord::Dropped { key: job.key.clone() }]);
    assert_eq!(replacing.await.unwrap().result.unwrap_err().stage, FailureStage::Withdrawn);
    assert!(bench.runs(&job), "the next round stops it, with its grace");
}

#[tokio::test(start_paused = true)]
async fn slow_stops_do_not_delay_starts_and_kills() {
    let mut bench = Bench::new(WorkConfig::default()).await;
    bench.host.script("slow", JobScript { stop_ms: 590_000, ..JobScript::default() });
    let stopping: Vec<Order> = (0..16).map(|number| order("slow", number)).collect();
    let (fresh, doomed) = (order("web", 0), order("web", 1));
    let all: Vec<StateRecord> = stopping.iter().chain([&fresh, &doomed]).map(accepted).collect();
    bench.hear(&all);
    bench.lease(2_000_000).await;
    for order in stopping.iter().chain([&doomed]) {
        bench.start(order).await.unwrap().result.unwrap();
    }
    let stop = |order: &Order| Step::Stop { key: order.key.clone(), grace_ms: 600_000 };
    let stops: Vec<_> = stopping.iter().map(|order| bench.begin(stop(order))).collect();
    pass(10).await;
    let begun = Instant::now();
    bench.begin(Step::Kill { key: doomed.key.clone() }).await.unwrap().result.unwrap();
    bench.start(&fresh).await.unwrap().result.unwrap();
    assert!(begun.elapsed() < Duration::from_secs(5), "{:?}", begun.elapsed());
    assert!(bench.runs(&fresh) && !bench.runs(&doomed));
    for stop in stops {
        stop.await.unwrap().result.unwrap();
    }
    assert!(begun.elapsed() < Duration::from_secs(600), "stops do not wait for each other");
}

#[tokio::test(start_paused = true)]
async fn job_with_too_long_grace_for_the_lease_is_not_started() {
    let mut bench = Bench::new(one_at_a_time()).await;
    let order = order("web", 0);
    bench.hear(&[accepted(&order)]);
    // Grace 1 s and margin 0.5 s do not fit into a lease that is renewed every 0.45 s.
    bench.lease(1_800).await;
    let FinishedStep { result: Err(rejected), .. } = bench.start(&order).await.unwrap() else {
        panic!("it must not be started")
    };
    assert_eq!(rejected.reason, "NO_LEASE");
    assert!(rejected.text.contains("stop_grace_ms to at most 850"), "{}", rejected.text);
    bench.lease(2_000).await;
    assert!(bench.start(&order).await.unwrap().result.is_ok(), "this one has room for it");
}
