//! The proposal queue before a slow log.

use super::*;
use model::{NodeId, Reply, Revision};
use std::sync::atomic::AtomicU64;

/// A log that needs `entry_ms` for each entry.
struct Slow {
    entry_ms: u64,
    commands: AtomicU64,
    /// Commands in the largest entry.
    most: AtomicU64,
    hosts: AtomicU64,
}

impl Slow {
    fn new(entry_ms: u64) -> Arc<Self> {
        let [commands, most, hosts] = Default::default();
        Arc::new(Self { entry_ms, commands, most, hosts })
    }
}

impl Committer for Slow {
    fn commit(&self, entry: LogEntry) -> BoxFuture<'static, Result<Outcomes, Error>> {
        let LogEntry::V1 { commands, .. } = entry;
        self.commands.fetch_add(commands.len() as u64, Ordering::Relaxed);
        self.most.fetch_max(commands.len() as u64, Ordering::Relaxed);
        let took = Duration::from_millis(self.entry_ms);
        Box::pin(async move {
            tokio::time::sleep(took).await;
            let outcome =
                || Outcome { revision: Revision(1), result: Ok(Reply::Batch(Vec::new())) };
            Ok(Outcomes(commands.iter().map(|_| outcome()).collect()))
        })
    }

    fn feature_level(&self) -> u32 {
        1
    }

    fn stamp(&self) -> Timestamp {
        Timestamp(1)
    }

    fn hosts(&self) -> usize {
        self.hosts.load(Ordering::Relaxed) as usize
    }
}

fn queue(config: LedgerConfig, entry_ms: u64) -> (ProposalQueue, Arc<Slow>) {
    let log = Slow::new(entry_ms);
    let (queue, work) = ProposalQueue::new(Arc::new(config), log.clone());
    tokio::spawn(work);
    (queue, log)
}

/// One command per entry, and one entry at a time.
fn narrow() -> LedgerConfig {
    LedgerConfig { batch_bytes_max: 1, entries_in_flight_max: 1, ..LedgerConfig::default() }
}

/// A command with little work.
fn blob() -> (EncodedBytes, usize) {
    (EncodedBytes(vec![0; 100]), 1)
}

fn within(ms: u64) -> Instant {
    Instant::now() + Duration::from_millis(ms)
}

/// Proposes in a task of its own. The proposal is queued when this returns.
async fn ask(
    queue: &ProposalQueue,
    priority: Priority,
    ms: u64,
) -> tokio::task::JoinHandle<Result<Outcome, Error>> {
    let (queue, deadline) = (queue.clone(), within(ms));
    let asked = tokio::spawn(async move { queue.propose(blob(), priority, deadline).await });
    tokio::task::yield_now().await;
    asked
}

#[tokio::test(start_paused = true)]
async fn full_queue_rejects_every_proposal_at_once() {
    let (queue, log) = queue(LedgerConfig { queue_proposals_max: 3, ..narrow() }, 100);
    let mut asked = Vec::new();
    for _ in 0..4 {
        asked.push(ask(&queue, Priority::System, 5_000).await);
    }
    let began = Instant::now();
    for priority in [Priority::Operator, Priority::System] {
        assert_eq!(queue.propose(blob(), priority, within(5_000)).await, Err(Error::Overloaded));
    }
    assert_eq!(began.elapsed(), Duration::ZERO);
    for asked in asked {
        assert!(asked.await.unwrap().is_ok());
    }
    assert_eq!(log.commands.load(Ordering::Relaxed), 4, "what was refused was not done");
}

#[tokio::test(start_paused = true)]
async fn entry_has_at_most_batch_commands_max_commands() {
    let config =
        LedgerConfig { batch_commands_max: 3, entries_in_flight_max: 1, ..LedgerConfig::default() };
    let (queue, log) = queue(config, 10);
    let mut asked = Vec::new();
    for _ in 0..20 {
        asked.push(ask(&queue, Priority::System, 5_000).await);
    }
    for asked in asked {
        assert!(asked.await.unwrap().is_ok());
    }
    let seen = [&log.commands, &log.most].map(|counter| counter.load(Ordering::Relaxed));
    assert_eq!(seen, [20, 3]);
}

#[tokio::test(start_paused = true)]
async fn entry_is_limited_in_work_and_the_rest_follows_without_a_pause() {
    for (work, most) in [(1, 6), (ENTRY_WORK_MAX / 2, 2), (ENTRY_WORK_MAX * 10, 1)] {
        let (queue, log) = queue(LedgerConfig::default(), 1);
        let began = Instant::now();
        let asked =
            (0..6).map(|_| queue.propose((blob().0, work), Priority::System, within(5_000)));
        assert!(futures::future::join_all(asked).await.iter().all(Result::is_ok));
        assert_eq!(log.most.load(Ordering::Relaxed), most, "commands with work {work}");
        assert!(began.elapsed() < GATHER, "{:?}", began.elapsed());
    }
}

#[tokio::test(start_paused = true)]
async fn own_work_of_a_large_fleet_shares_an_entry_and_an_operator_does_not_wait() {
    for (hosts, priority, most) in
        [(63, Priority::System, 1), (64, Priority::System, 5), (64, Priority::Operator, 1)]
    {
        let (queue, log) = queue(LedgerConfig::default(), 1);
        log.hosts.store(hosts, Ordering::Relaxed);
        let mut asked = Vec::new();
        for _ in 0..5 {
            asked.push(ask(&queue, priority, 5_000).await);
            tokio::time::sleep(GATHER / 6).await;
        }
        futures::future::join_all(asked).await;
        assert_eq!(log.most.load(Ordering::Relaxed), most, "{hosts} hosts, {priority:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn overloaded_queue_rejects_operators_and_accepts_system_proposals() {
    let (queue, _log) = queue(LedgerConfig { queue_wait_ms: 150, ..narrow() }, 100);
    let mut asked = Vec::new();
    for _ in 0..4 {
        asked.push(ask(&queue, Priority::Operator, 5_000).await);
    }
    tokio::time::sleep(Duration::from_millis(190)).await;
    let began = Instant::now();
    let refused = queue.propose(blob(), Priority::Operator, within(5_000)).await;
    assert_eq!((refused, began.elapsed()), (Err(Error::Overloaded), Duration::ZERO));
    asked.push(ask(&queue, Priority::System, 5_000).await);
    for asked in asked {
        assert!(asked.await.unwrap().is_ok());
    }
    assert!(
        queue.propose(blob(), Priority::Operator, within(5_000)).await.is_ok(),
        "all is well again"
    );
}

#[tokio::test(start_paused = true)]
async fn proposal_queued_too_long_is_rejected_when_dequeued() {
    let (queue, log) = queue(LedgerConfig { queue_wait_ms: 10, ..narrow() }, 100);
    let mut answers = Vec::new();
    let mut asked = Vec::new();
    for _ in 0..3 {
        asked.push(ask(&queue, Priority::Operator, 5_000).await);
    }
    for asked in asked {
        answers.push(asked.await.unwrap().err());
    }
    assert_eq!(answers, [None, Some(Error::Overloaded), Some(Error::Overloaded)]);
    assert_eq!(log.commands.load(Ordering::Relaxed), 1);
}

#[tokio::test(start_paused = true)]
async fn timed_out_proposal_has_no_effect_while_queued_and_unknown_outcome_once_in_the_log() {
    let (queue, log) = queue(narrow(), 1_000);
    let taken = ask(&queue, Priority::Operator, 100).await;
    let waits = ask(&queue, Priority::Operator, 100).await;
    assert_eq!(taken.await.unwrap(), Err(Error::Unknown));
    assert_eq!(waits.await.unwrap(), Err(Error::Overloaded));
    tokio::time::sleep(Duration::from_secs(3)).await;
    assert_eq!(log.commands.load(Ordering::Relaxed), 1, "what was given up never got there");
}

#[tokio::test(start_paused = true)]
async fn closed_queue_answers_stopped_to_pending_and_new_proposals() {
    let log = Slow::new(1_000);
    let (queue, work) = ProposalQueue::new(Arc::new(narrow()), log);
    let work = tokio::spawn(work);
    let taken = ask(&queue, Priority::System, 5_000).await;
    let waits = ask(&queue, Priority::System, 5_000).await;
    tokio::task::yield_now().await;
    work.abort();
    assert_eq!(taken.await.unwrap(), Err(Error::Unknown));
    assert_eq!(waits.await.unwrap(), Err(Error::Stopped));
    assert_eq!(queue.propose(blob(), Priority::System, within(5_000)).await, Err(Error::Stopped));
}

#[test]
fn only_operators_have_operator_priority() {
    let name = model::Name::new("a").unwrap();
    assert_eq!(Priority::of(&Caller::Operator(name.clone())), Priority::Operator);
    let agent = Caller::Agent { tenant: name.clone(), host: name };
    for caller in [Caller::System, Caller::Node(NodeId(1)), agent] {
        assert_eq!(Priority::of(&caller), Priority::System);
    }
}

#[tokio::test(start_paused = true)]
async fn second_entry_starts_only_beside_a_slow_one() {
    for (entry_ms, started) in [(4, Duration::from_millis(4)), (100, OVERLAP_AFTER)] {
        let (queue, _log) = queue(LedgerConfig::default(), entry_ms);
        let began = Instant::now();
        let _first = ask(&queue, Priority::Operator, 5_000).await;
        tokio::time::sleep(Duration::from_millis(1)).await;
        queue.propose(blob(), Priority::Operator, within(5_000)).await.unwrap();
        assert_eq!(began.elapsed(), started + Duration::from_millis(entry_ms));
    }
}
