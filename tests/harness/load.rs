//! Clients that write and read registers while a test changes the cluster, and the result of every try.

use crate::{
    OperatorClient, WriteOutcome,
    history::{Anomaly, Call, Operation, check},
    operator::request_id,
};
use std::{
    collections::BTreeMap,
    sync::{
        Arc, Mutex,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    time::Duration,
};
use tokio::{
    runtime::Runtime,
    task::JoinHandle,
    time::{Instant, sleep},
};

/// Number of registers.
const KEYS: u64 = 4;

/// Pause after a failed call.
const PAUSE: Duration = Duration::from_millis(5);

/// Pause of a throttled client after each call.
const THROTTLE: Duration = Duration::from_millis(250);

/// Number and behaviour of the clients.
#[derive(Clone, Copy, Debug)]
pub struct LoadSettings {
    /// Number of writers.
    pub writers: u64,
    /// Number of readers.
    pub readers: u64,
    /// An unacknowledged write is repeated for this long, with the same request id and through the other
    /// nodes in turn. With zero it is never repeated, so that its outcome stays unknown.
    pub patience: Duration,
    /// Whether to keep the result of every call. Long tests do not, because it takes too much memory.
    pub keep: bool,
}

/// One try of one write.
#[derive(Clone, Debug)]
pub struct WriteAttempt {
    /// The number of the write, which all its tries share.
    pub number: u64,
    /// The register.
    pub key: String,
    /// The contacted node.
    pub node: usize,
    /// Start of the try.
    pub began: Instant,
    /// End of the try.
    pub ended: Instant,
    /// Its result.
    pub change: WriteOutcome,
}

/// Data that all clients share.
struct LoadState {
    operator: OperatorClient,
    /// Prefix of the registers' names.
    name: String,
    clients: LoadSettings,
    /// Indexes of the nodes to call.
    nodes: Mutex<Vec<usize>>,
    began: Instant,
    over: AtomicBool,
    paused: AtomicBool,
    throttled: AtomicBool,
    tries: Mutex<Vec<WriteAttempt>>,
    reads: Mutex<Vec<Call>>,
    numbers: AtomicU64,
    written: AtomicU64,
}

/// Running clients.
pub struct Load {
    shared: Arc<LoadState>,
    running: Vec<JoinHandle<()>>,
}

/// The answers that the clients got.
#[derive(Debug)]
pub struct LoadResult {
    began: Instant,
    /// Every try of every write.
    pub tries: Vec<WriteAttempt>,
    /// Answered reads.
    pub reads: Vec<Call>,
}

impl Load {
    /// Starts clients that call `nodes`. The registers' names begin with `name`, which must be unique in the
    /// cluster.
    pub fn start(
        runtime: &Runtime,
        (operator, name): (OperatorClient, &str),
        nodes: &[usize],
        clients: LoadSettings,
    ) -> Self {
        let shared = Arc::new(LoadState {
            operator,
            name: name.to_owned(),
            clients,
            nodes: Mutex::new(nodes.to_vec()),
            began: Instant::now(),
            over: AtomicBool::new(false),
            paused: AtomicBool::new(false),
            throttled: AtomicBool::new(false),
            tries: Mutex::default(),
            reads: Mutex::default(),
            numbers: AtomicU64::new(1),
            written: AtomicU64::new(0),
        });
        let running = (0..clients.writers)
            .map(|client| runtime.spawn(write(shared.clone(), client)))
            .chain((0..clients.readers).map(|client| runtime.spawn(read(shared.clone(), client))))
            .collect();
        Self { shared, running }
    }

    /// Sets the nodes to call.
    ///
    /// # Panics
    /// A client panicked.
    pub fn call(&self, nodes: &[usize]) {
        *self.shared.nodes.lock().unwrap() = nodes.to_vec();
    }

    /// Stops or continues new writes.
    pub fn pause(&self, paused: bool) {
        self.shared.paused.store(paused, Ordering::Relaxed);
    }

    /// Slows the clients down until the next [`Self::write_more`]. At full speed they take all free processor time.
    pub fn throttle(&self) {
        self.shared.throttled.store(true, Ordering::Relaxed);
    }

    /// Lets the clients run at full speed, and waits for more acknowledged writes.
    ///
    /// # Panics
    /// The writes do not come in time.
    #[track_caller]
    pub fn write_more(&self) {
        self.shared.throttled.store(false, Ordering::Relaxed);
        let before = self.written();
        crate::until("writes go on", 60, || self.written() > before + 50);
    }

    /// Number of acknowledged writes so far.
    pub fn written(&self) -> u64 {
        self.shared.written.load(Ordering::Relaxed)
    }

    /// Stops the clients, reads every register through each of `nodes`, and returns all answers.
    ///
    /// # Panics
    /// A client panicked, or a register cannot be read.
    pub fn end(self, runtime: &Runtime, nodes: &[usize]) -> LoadResult {
        let Self { shared, running } = self;
        shared.over.store(true, Ordering::Relaxed);
        runtime.block_on(async {
            for client in running {
                client.await.unwrap();
            }
            for node in nodes {
                for key in (0..KEYS).map(|key| shared.key(key)) {
                    shared.read_at_last(*node, key).await;
                }
            }
        });
        LoadResult {
            began: shared.began,
            tries: std::mem::take(&mut *shared.tries.lock().unwrap()),
            reads: std::mem::take(&mut *shared.reads.lock().unwrap()),
        }
    }
}

impl LoadResult {
    /// Every read, and every write with its final result.
    pub fn calls(&self) -> Vec<Call> {
        let mut writes: BTreeMap<u64, Call> = BTreeMap::new();
        for attempt in &self.tries {
            let value = value(attempt.number);
            let call = writes.entry(attempt.number).or_insert_with(|| Call {
                key: attempt.key.clone(),
                began: micros(self.began, attempt.began),
                ended: 0,
                done: Operation::Refused(value.clone()),
            });
            call.ended = micros(self.began, attempt.ended);
            match &attempt.change {
                WriteOutcome::Done(revision) => call.done = Operation::Wrote(value, *revision),
                WriteOutcome::Unknown(_) => call.done = Operation::Attempted(value),
                // This does not say whether an earlier try had an effect.
                WriteOutcome::Refused(_) => {}
            }
        }
        writes.into_values().chain(self.reads.iter().cloned()).collect()
    }

    /// Tries that certainly had no effect: the contacted node and its message.
    pub fn refused(&self) -> Vec<(usize, &str)> {
        let tries =
            self.tries.iter().filter(|sent| matches!(sent.change, WriteOutcome::Refused(_)));
        tries.map(|sent| (sent.node, said_by(sent))).collect()
    }

    /// Tries with an unknown outcome: the contacted node and its message.
    pub fn unknown(&self) -> Vec<(usize, &str)> {
        let tries =
            self.tries.iter().filter(|sent| matches!(sent.change, WriteOutcome::Unknown(_)));
        tries.map(|sent| (sent.node, said_by(sent))).collect()
    }

    /// Writes of which no try was acknowledged.
    pub fn undone(&self) -> Vec<Call> {
        let undone =
            |call: &Call| matches!(call.done, Operation::Attempted(_) | Operation::Refused(_));
        self.calls().into_iter().filter(undone).collect()
    }

    /// Checks that the history is linearizable and no acknowledged write is lost.
    ///
    /// # Errors
    /// The first contradiction.
    pub fn check(&self) -> Result<(), Anomaly> {
        check(&self.calls())
    }
}

fn said_by(attempt: &WriteAttempt) -> &str {
    match &attempt.change {
        WriteOutcome::Refused(said) | WriteOutcome::Unknown(said) => said,
        WriteOutcome::Done(_) => "done",
    }
}

fn value(number: u64) -> String {
    format!("v{number}")
}

fn micros(since: Instant, at: Instant) -> u64 {
    u64::try_from(at.duration_since(since).as_micros()).unwrap_or(u64::MAX)
}

impl LoadState {
    async fn rest(&self) {
        if self.throttled.load(Ordering::Relaxed) {
            sleep(THROTTLE).await;
        }
    }

    async fn read(&self, node: usize, key: String) -> Result<(), String> {
        let began = micros(self.began, Instant::now());
        let done = Operation::Read(self.operator.read(node, &key).await?);
        if self.clients.keep {
            let ended = micros(self.began, Instant::now());
            self.reads.lock().unwrap().push(Call { key, began, ended, done });
        }
        Ok(())
    }

    /// Reads through a node until it answers, for at most half a minute.
    async fn read_at_last(&self, node: usize, key: String) {
        let limit = Instant::now() + Duration::from_secs(30);
        while let Err(error) = self.read(node, key.clone()).await {
            assert!(Instant::now() < limit, "{key}: {error}");
            sleep(PAUSE).await;
        }
    }

    /// Tries a write once. `true` if it was acknowledged.
    async fn attempt(&self, number: u64, id: &str, node: usize) -> bool {
        let (key, began) = (self.key(number), Instant::now());
        let change = self.operator.write(node, &key, &value(number), id).await;
        let done = matches!(change, WriteOutcome::Done(_));
        if self.clients.keep {
            let ended = Instant::now();
            self.tries.lock().unwrap().push(WriteAttempt {
                number,
                key,
                node,
                began,
                ended,
                change,
            });
        }
        self.written.fetch_add(u64::from(done), Ordering::Relaxed);
        done
    }

    /// The number of the next call.
    fn next(&self) -> u64 {
        self.numbers.fetch_add(1, Ordering::Relaxed)
    }

    /// The node to contact: another one each turn.
    fn node(&self, turn: u64) -> usize {
        let nodes = self.nodes.lock().unwrap();
        nodes[usize::try_from(turn).unwrap_or_default() % nodes.len()]
    }

    fn key(&self, number: u64) -> String {
        format!("{}-{}", self.name, number % KEYS)
    }
}

async fn write(shared: Arc<LoadState>, client: u64) {
    while !shared.over.load(Ordering::Relaxed) {
        if shared.paused.load(Ordering::Relaxed) {
            sleep(PAUSE).await;
            continue;
        }
        let (number, until) = (shared.next(), Instant::now() + shared.clients.patience);
        let (id, mut turn) = (request_id(u128::from(number)), client + number / 8);
        // A write that has begun is finished, so that its outcome is known.
        while !shared.attempt(number, &id, shared.node(turn)).await {
            sleep(PAUSE).await;
            if Instant::now() > until {
                break;
            }
            turn += 1;
        }
        shared.rest().await;
    }
}

async fn read(shared: Arc<LoadState>, client: u64) {
    while !shared.over.load(Ordering::Relaxed) {
        let number = shared.next();
        let node = shared.node(client + number / 8);
        if shared.read(node, shared.key(number)).await.is_err() {
            sleep(PAUSE).await;
        }
        shared.rest().await;
    }
}
