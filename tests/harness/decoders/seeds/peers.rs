//! Messages between control nodes. Three nodes join one after the other, the second one takes the leadership
//! over, and then stops.

use super::super::{disks::block_on, fleet, peers::letter};
use super::{
    File,
    disk::{dependencies, take},
    named, of, request_id,
};
use api::BoxFuture;
use bytes::Bytes;
use consensus::{
    CallTarget, Ledger, LedgerConfig, MemberChange, Method, Peer, PeerService, RaftLedger,
    Transport, TransportError,
};
use model::{NodeId, RequestId};
use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex},
    time::Duration,
};
use storage::codec;
use tokio::time::{Instant, sleep, timeout_at};

/// Kinds of messages: requests and answers of five Raft methods, five requests to the leader, and six answers
/// to them.
const KINDS: usize = 21;
/// Pause between two checks of the cluster.
const LOOK: Duration = Duration::from_millis(100);

/// A transport that keeps the longest message of each kind.
#[derive(Clone, Default)]
struct RecordingTransport {
    nodes: Arc<Mutex<BTreeMap<NodeId, PeerService>>>,
    heard: Arc<Mutex<BTreeMap<String, Vec<u8>>>>,
}

impl RecordingTransport {
    /// Starts a new node that belongs to no cluster yet.
    async fn node(&self, id: NodeId) -> RaftLedger {
        let config =
            LedgerConfig { log_keep_entries: 2, hash_check_entries: 4, ..LedgerConfig::default() };
        let dependencies = dependencies(id, config, Arc::new(self.clone())).await;
        let (node, _) = Box::pin(RaftLedger::start(dependencies)).await.expect("a ledger");
        self.nodes.lock().expect("nobody broke it").insert(id, node.peer_service());
        node
    }

    /// Stops a node without a leadership transfer.
    async fn end(&self, node: RaftLedger) {
        self.nodes.lock().expect("nobody broke it").remove(&node.node_id());
        node.kill().await;
    }

    fn hear(&self, method: Method, is_answer: bool, body: &[u8]) {
        let (side, letter) = if is_answer {
            ("answer", letter(method).to_ascii_uppercase())
        } else {
            ("request", letter(method))
        };
        let kind = match method {
            // The second byte has the variant.
            Method::Propose | Method::Linearize => format!("good-forward-{side}-{}", body[1]),
            _ => format!("good-{}-{side}", method.as_str().replace('_', "-")),
        };
        let message = of(letter, body);
        let mut heard = self.heard.lock().expect("nobody broke it");
        let longest = heard.entry(kind).or_default();
        if message.len() > longest.len() {
            *longest = message;
        }
    }

    fn kinds_heard(&self) -> Vec<String> {
        self.heard.lock().expect("nobody broke it").keys().cloned().collect()
    }
}

impl Transport for RecordingTransport {
    fn call(
        &self,
        to: &CallTarget,
        method: Method,
        body: Bytes,
        deadline: Instant,
    ) -> BoxFuture<'static, Result<Bytes, TransportError>> {
        let (to, wire) = (to.id, self.clone());
        Box::pin(async move {
            // A real network has a delay too.
            sleep(Duration::from_millis(1)).await;
            wire.hear(method, false, &body);
            let node = wire.nodes.lock().expect("nobody broke it").get(&to).cloned();
            let Some(node) = node else {
                let reason = "it has ended".to_owned();
                return Err(TransportError::Unreachable { to, reason });
            };
            match timeout_at(deadline, node.handle(method, body)).await {
                Ok(Ok(answer)) => {
                    wire.hear(method, true, &answer);
                    Ok(answer)
                }
                Ok(Err(error)) => Err(TransportError::Refused { to, reason: error.to_string() }),
                Err(_) => Err(TransportError::Lost { to, reason: "it is late".to_owned() }),
            }
        })
    }
}

fn soon() -> Instant {
    Instant::now() + Duration::from_secs(60)
}

fn peer(id: NodeId) -> Peer {
    Peer { peer_addr: format!("peer-{id}:1"), client_addr: format!("client-{id}:1") }
}

/// Lets a node purge the beginning of its log: a node that lacks it gets a snapshot.
async fn purge(node: &RaftLedger) {
    let until = soon();
    while node.status().purged_index.is_none() {
        assert!(Instant::now() < until, "nothing was purged");
        node.snapshot().await.expect("it runs");
        sleep(LOOK).await;
    }
}

async fn talk(wire: &RecordingTransport) {
    let (one, two, three) = (NodeId(1), NodeId(2), NodeId(3));
    let first = wire.node(one).await;
    first.bootstrap(peer(one)).await.expect("a cluster of one");
    let mut early = fleet::commands();
    let late = early.split_off(early.len() / 2);
    for command in early {
        take(&first, command, None).await;
    }
    purge(&first).await;
    let second = wire.node(two).await;
    first.add_node(two, peer(two), soon()).await.expect("it comes");
    let third = wire.node(three).await;
    second.add_node(three, peer(three), soon()).await.expect("it comes");
    for (number, command) in late.into_iter().enumerate() {
        let id = RequestId { unique: number as u128, ..request_id() };
        take(&second, command, Some(id)).await;
    }
    let nobody = MemberChange::Promote { id: NodeId(9) };
    second.change_members(nobody, soon()).await.expect_err("there is no such node");
    let change = MemberChange::Transfer { from: one, to: Some(two) };
    second.change_members(change, soon()).await.expect("it takes over");
    // The remaining nodes hold an election.
    wire.end(second).await;
    let until = soon();
    while wire.kinds_heard().len() < KINDS {
        assert!(Instant::now() < until, "nothing was heard but {:?}", wire.kinds_heard());
        sleep(LOOK).await;
    }
    wire.end(first).await;
    wire.end(third).await;
}

/// A forwarded command with these bytes: variant, command, deadline.
fn command(bytes: &[u8]) -> Vec<u8> {
    of(b'c', codec::encode(&(0_u32, bytes, 1_000_u64)).expect("it can be written"))
}

/// Forwarded commands with these bytes: variant, commands, deadline.
fn batch(commands: &[&[u8]]) -> Vec<u8> {
    of(b'c', codec::encode(&(5_u32, commands, 1_000_u64)).expect("it can be written"))
}

pub(super) fn peers() -> Vec<File> {
    let wire = RecordingTransport::default();
    block_on(talk(&wire));
    let heard = std::mem::take(&mut *wire.heard.lock().expect("nobody broke it"));
    let mut files: Vec<File> = heard.into_iter().collect();
    // A batch of a batch of a batch.
    let deep: Vec<u8> = [vec![1, 0, 0], [0, 1].repeat(5_000), vec![0, 0]].concat();
    // A vote, no log id, and a huge number of entries.
    let long = [&[1, 1, 1, 1, 1, 0, 253][..], &u64::MAX.to_le_bytes()].concat();
    // Node 7 raises the feature level, with a request id.
    let raise: &[u8] = &[1, 1, 7, 1, 5, 9, 0x20, 1];
    files.extend(named(vec![
        ("good-forward-request-5", batch(&[raise, raise])),
        // One command was rejected as overloaded, and the outcome of the other is unknown.
        ("good-forward-answer-6", of(b'C', b"\x01\x06\x02\x01\x01\x01\x03")),
        ("bad-batch", batch(&[raise, &[9_u8][..]])),
        ("bad-deep", command(&deep)),
        ("bad-command", command(&[9])),
        ("bad-length", of(b'a', long)),
        ("bad-version", of(b'v', b"\x09")),
        ("bad-answer", of(b'S', b"\x01\x09")),
        ("bad-method", of(b'x', b"\x01")),
        ("bad-empty", Vec::new()),
    ]));
    files
}
