//! Clients send four times as many writes as the cluster can handle, without waiting for answers. Rejected
//! writes were certainly not done, accepted ones go on, and the cluster is back to normal soon after.
//!
//! Clients and nodes share the processors, so fewer writes per second may be the fault of either. Writes per
//! second of the nodes' own processor time measure the nodes alone.
//!
//! `MUSTER_OVERLOAD_SECONDS` sets the duration (default: 8). With it the nodes keep their default timings.
//! Without it they tolerate more before an election, because clients and other tests share the processors.

use crate::{BINARY, memory_usage::MemorySampler, processor_time::ProcessorTime, runtime};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{
        Arc, Mutex,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    thread,
    time::Duration,
};
use tests::{
    Cluster, ClusterSettings, OperatorClient, WriteOutcome, operator::request_id, until_some,
};
use tokio::{
    runtime::Runtime,
    task::JoinHandle,
    time::{Instant, sleep, timeout},
};

/// Connections to each node, each with a limited number of calls at a time.
const CONNECTIONS: usize = 16;

/// Number of tenants to write.
const KEYS: u64 = 64;

/// Most calls at a time. With more, this test would measure itself.
const CALLS_MAX: u64 = 20_000;

/// The smallest share of writes that must remain, by the nodes' processor time. Not all can remain, because
/// each rejection costs time too. A cluster that mostly rejects has far fewer.
const PART_LEFT: f64 = 1.0 / 3.0;

/// The smallest share of writes that must remain, by the wall clock: nodes that wait for each other or for a
/// disk use no processor time.
const PART_LEFT_BY_CLOCK: f64 = 1.0 / 30.0;

/// Attempts to reach the figures.
const ATTEMPTS: usize = 3;

/// The outcome of a write and its duration.
struct TimedWrite {
    value: String,
    took: Duration,
    came: WriteOutcome,
}

struct OverloadClients {
    operators: Vec<OperatorClient>,
    numbers: AtomicU64,
    calls: Mutex<Vec<TimedWrite>>,
    under_way: AtomicU64,
}

impl OverloadClients {
    async fn open(cluster: &Cluster) -> Arc<Self> {
        Arc::new(Self {
            operators: (0..CONNECTIONS).map(|_| OperatorClient::open(cluster)).collect(),
            numbers: AtomicU64::new(0),
            calls: Mutex::default(),
            under_way: AtomicU64::new(0),
        })
    }

    /// Writes once, through the nodes in turn.
    async fn write(&self) -> WriteOutcome {
        let number = self.numbers.fetch_add(1, Ordering::Relaxed);
        let operator = &self.operators[number as usize % self.operators.len()];
        let node = (number / self.operators.len() as u64) as usize % operator.nodes();
        let (key, value) = (format!("key-{}", number % KEYS), format!("v{number}"));
        let began = Instant::now();
        let came = operator.write(node, &key, &value, &request_id(u128::from(number))).await;
        let call = TimedWrite { value, took: began.elapsed(), came: came.clone() };
        self.calls.lock().unwrap().push(call);
        came
    }

    fn take_calls(&self) -> Vec<TimedWrite> {
        std::mem::take(&mut *self.calls.lock().unwrap())
    }
}

/// Writes on many lanes, each write after the one before. Returns the number of acknowledged writes.
async fn saturate(shared: &Arc<OverloadClients>, length: Duration) -> usize {
    let began = Instant::now();
    let lanes: Vec<_> = (0..256)
        .map(|_| {
            let shared = shared.clone();
            tokio::spawn(async move {
                while began.elapsed() < length {
                    shared.write().await;
                }
            })
        })
        .collect();
    for lane in lanes {
        lane.await.unwrap();
    }
    shared.take_calls().iter().filter(|call| matches!(call.came, WriteOutcome::Done(_))).count()
}

/// Sends `rate` writes per second whatever the answers are. Returns their number.
async fn pour(shared: &Arc<OverloadClients>, rate: f64, length: Duration) -> u64 {
    let began = Instant::now();
    let mut asked = 0;
    while began.elapsed() < length {
        let due = (began.elapsed().as_secs_f64() * rate) as u64;
        while asked < due {
            asked += 1;
            if shared.under_way.load(Ordering::Relaxed) >= CALLS_MAX {
                continue;
            }
            shared.under_way.fetch_add(1, Ordering::Relaxed);
            let shared = shared.clone();
            tokio::spawn(async move {
                shared.write().await;
                shared.under_way.fetch_sub(1, Ordering::Relaxed);
            });
        }
        sleep(Duration::from_millis(5)).await;
    }
    while shared.under_way.load(Ordering::Relaxed) > 0 {
        sleep(Duration::from_millis(5)).await;
    }
    asked
}

/// Writes with connections and a thread of its own until `over` is set. So the duration depends on the nodes,
/// and not on how busy the other clients are.
fn bystander(cluster: &Cluster, over: &AtomicBool) -> Vec<TimedWrite> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    runtime.block_on(async {
        let operator = OperatorClient::open(cluster);
        let mut calls = Vec::new();
        while !over.load(Ordering::Relaxed) {
            let number = calls.len();
            let (node, value) = (number % operator.nodes(), format!("bystander-{number}"));
            // Above all numbers of the other clients.
            let id = request_id(1 << 64 | number as u128);
            let began = Instant::now();
            let came = operator.write(node, "bystander", &value, &id).await;
            calls.push(TimedWrite { value, took: began.elapsed(), came });
            sleep(Duration::from_millis(5)).await;
        }
        calls
    })
}

/// All values written after a revision, each with its revision, up to `upto` once that is known.
async fn watch_writes(
    operator: OperatorClient,
    mut after: u64,
    upto: Arc<AtomicU64>,
) -> BTreeMap<String, u64> {
    let mut seen = BTreeMap::new();
    loop {
        let Ok(mut events) = operator.watch(0, after, None).await else {
            sleep(Duration::from_millis(50)).await;
            continue;
        };
        while let Ok(Some(event)) = events.message().await {
            let tenant = event.resource.and_then(|resource| resource.resource);
            if let Some(api::v1::resource::Resource::Tenant(tenant)) = tenant {
                seen.insert(tenant.display_name, event.revision);
            }
            after = event.revision;
            let upto = upto.load(Ordering::Relaxed);
            if upto > 0 && after >= upto {
                return seen;
            }
        }
    }
}

/// Writes once more, waits until the watcher has seen that, and returns all values it saw.
fn last_seen(
    (runtime, shared): (&Runtime, &Arc<OverloadClients>),
    watch_writes: JoinHandle<BTreeMap<String, u64>>,
    upto: &AtomicU64,
) -> Option<BTreeMap<String, u64>> {
    let end = until_some("the last write is done", 30, || match runtime.block_on(shared.write()) {
        WriteOutcome::Done(revision) => Some(revision),
        WriteOutcome::Refused(_) | WriteOutcome::Unknown(_) => None,
    });
    upto.store(end, Ordering::Relaxed);
    let seen = runtime.block_on(async { timeout(Duration::from_secs(60), watch_writes).await });
    seen.ok().map(Result::unwrap)
}

/// The usual duration of a write without load.
async fn quiet(shared: &OverloadClients) -> Duration {
    let mut took = Vec::new();
    while took.len() < 50 {
        let began = Instant::now();
        if let WriteOutcome::Done(_) = shared.write().await {
            took.push(began.elapsed());
        }
    }
    shared.take_calls();
    took.sort();
    took[took.len() / 2]
}

/// Time until ten writes in a row take at most `limit` each; `None`: at once.
async fn normal(shared: &OverloadClients, limit: Duration) -> Option<Duration> {
    let (began, mut slow, mut in_a_row) = (Instant::now(), None, 0);
    while in_a_row < 10 {
        let call = Instant::now();
        let done = matches!(shared.write().await, WriteOutcome::Done(_));
        in_a_row += 1;
        if !done || call.elapsed() >= limit {
            (slow, in_a_row) = (Some(began.elapsed()), 0);
        }
        assert!(began.elapsed() < Duration::from_secs(60), "it is not as before");
    }
    slow
}

/// Median and 99th percentile of durations.
fn spread(took: &mut [Duration]) -> String {
    took.sort();
    let at = |part: f64| took.get(((took.len().max(1) - 1) as f64 * part) as usize).copied();
    format!("p50 {:?}, p99 {:?}", at(0.5).unwrap_or_default(), at(0.99).unwrap_or_default())
}

fn term(cluster: &Cluster) -> (usize, serde_json::Value) {
    let status = cluster.cli(&["control", "status", "-o", "json"]).json();
    (cluster.leader(), status["term"].clone())
}

/// Durations of acknowledged writes, and of rejected ones with their reasons.
#[derive(Default)]
struct CallSummary {
    done: Vec<Duration>,
    refused: Vec<Duration>,
    reasons: BTreeSet<String>,
    unknown: usize,
}

/// Compares the answers with the values that the watcher saw.
fn judge(calls: &[TimedWrite], seen: &BTreeMap<String, u64>) -> CallSummary {
    let mut all = CallSummary::default();
    for call in calls {
        match &call.came {
            WriteOutcome::Done(revision) => {
                assert_eq!(seen.get(&call.value), Some(revision), "an acknowledged write is there");
                all.done.push(call.took);
            }
            WriteOutcome::Refused(why) => {
                assert_eq!(seen.get(&call.value), None, "a rejected write was not done: {why}");
                all.reasons.insert(why.split(' ').next().unwrap_or_default().to_owned());
                all.refused.push(call.took);
            }
            WriteOutcome::Unknown(_) => all.unknown += 1,
        }
    }
    all
}

fn print_bystander(mut little: CallSummary) {
    println!(
        "a single client beside them: {} done, {}; {} rejected, {}; {} unknown",
        little.done.len(),
        spread(&mut little.done),
        little.refused.len(),
        spread(&mut little.refused),
        little.unknown,
    );
}

#[test]
fn excess_writes_are_rejected_under_fourfold_load() {
    // Other programs may take the processors between the two measurements. A wrong answer fails at once.
    let attempts = (0..ATTEMPTS).map(|_| overload().err());
    let misses: Vec<_> = attempts.map_while(|miss| miss).collect();
    assert!(misses.len() < ATTEMPTS, "{misses:#?}");
}

/// Fails with the first figure that is missed.
fn overload() -> Result<(), String> {
    let seconds = std::env::var("MUSTER_OVERLOAD_SECONDS").ok().and_then(|text| text.parse().ok());
    let length = Duration::from_secs(seconds.unwrap_or(8));
    let runtime = runtime();
    let settings = ClusterSettings::new(3);
    let settings = if seconds.is_none() { settings.patient() } else { settings };
    let cluster = Cluster::start(BINARY, settings);
    let shared = runtime.block_on(OverloadClients::open(&cluster));
    let usual = runtime.block_on(quiet(&shared));
    let (most, alone) =
        ProcessorTime::on(&cluster, || runtime.block_on(saturate(&shared, Duration::from_secs(3))));
    let capacity = most as f64 / alone.wall.as_secs_f64();
    let before = term(&cluster);
    let from = match runtime.block_on(shared.write()) {
        WriteOutcome::Done(revision) => revision,
        other => panic!("a quiet cluster writes: {other:?}"),
    };
    shared.take_calls();
    let upto = Arc::new(AtomicU64::new(0));
    let mut watcher = shared.operators[0].clone();
    watcher.limit = Duration::from_secs(30);
    let watch_writes = runtime.spawn(watch_writes(watcher, from, upto.clone()));
    let memory = MemorySampler::sample(&runtime, &cluster);

    let over = AtomicBool::new(false);
    let ((asked, spent), others) = thread::scope(|scope| {
        let bystander = scope.spawn(|| bystander(&cluster, &over));
        let poured =
            ProcessorTime::on(&cluster, || runtime.block_on(pour(&shared, capacity * 4.0, length)));
        over.store(true, Ordering::Relaxed);
        (poured, bystander.join().unwrap())
    });
    let calls = shared.take_calls();
    // Beside other tests there is no usual duration.
    let limit = if seconds.is_some() { usual * 4 } else { Duration::from_secs(5) };
    let back = runtime.block_on(normal(&shared, limit));
    let back = back.map_or_else(|| "at once".to_owned(), |slow| format!("{slow:?} later"));
    let rss = memory.stop();
    let after = term(&cluster);

    let seen = last_seen((&runtime, &shared), watch_writes, &upto)
        .ok_or("the watcher fell behind the journal")?;
    let CallSummary { mut done, mut refused, reasons, unknown } = judge(&calls, &seen);
    let rate = done.len() as f64 / length.as_secs_f64();
    let (each, each_alone) = (spent.each_second(done.len()), alone.each_second(most));
    println!(
        "alone {capacity:.0} writes/s, one takes {usual:?}; asked {asked} in {length:?}: \
         {rate:.0} writes/s acknowledged, {}; {} refused {reasons:?}, {}; {unknown} unknown; \
         {} not even sent; most RSS {rss:?} MiB; normal {back}",
        spread(&mut done),
        refused.len(),
        spread(&mut refused),
        asked - calls.len() as u64,
    );
    print_bystander(judge(&others, &seen));
    println!(
        "writes in each second of the nodes' processor time: {each_alone:.0} alone ({alone}), \
         {each:.0} under overload ({spent})"
    );
    let figures = [
        (after == before, "the leader was lost".to_owned()),
        (refused.len() > done.len() / 4, "that was no overload".to_owned()),
        (reasons.contains("OVERLOADED"), format!("no refusal says why: {reasons:?}")),
        (each >= each_alone * PART_LEFT, format!("{each:.0} of {each_alone:.0} writes are left")),
        (
            rate >= capacity * PART_LEFT_BY_CLOCK,
            format!("{rate:.0} of {capacity:.0} writes/s are left"),
        ),
        (rss.iter().all(|mib| *mib < 400), format!("{rss:?} MiB")),
    ];
    figures.into_iter().find(|(is_reached, _)| !is_reached).map_or(Ok(()), |(_, miss)| Err(miss))
}
