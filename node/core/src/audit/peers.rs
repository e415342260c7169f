//! The two questions that nodes ask each other: which streams they have, and for one file of a stream.

use crate::{
    NodeContext,
    audit_log::{
        AuditLog,
        folder::{Head, Part, Wanted, is_stream},
    },
    grpc_status,
};
use api::v1::{self, peer_relay_client::PeerRelayClient};
use bytes::Bytes;
use consensus::Ledger;
use futures::future::{join, join_all};
use model::{Class, NodeId};
use serde::{Deserialize, Serialize, de::DeserializeOwned};
use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};
use tokio::time::{Instant, sleep, timeout};
use tonic::Status;

/// Longest wait of another node for its disk, before it answers a reader.
const FLUSH_FOR_PEER: Duration = Duration::from_millis(400);
/// The same of the reader's own node.
const FLUSH_FOR_SELF: Duration = Duration::from_secs(2);
/// Time for one file from another node.
const PART_TIMEOUT: Duration = Duration::from_secs(5);
/// Longest wait of a removal for the copies.
const HAND_OVER_WAIT: Duration = Duration::from_secs(3);
const HAND_OVER_PAUSE: Duration = Duration::from_millis(50);

#[derive(Serialize, Deserialize)]
enum Question {
    /// `has_news` makes the node copy now. With `is_fresh` it first writes what it knows.
    Streams {
        has_news: bool,
        is_fresh: bool,
    },
    Part(Wanted),
}

/// The audit log of one node.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Survey {
    pub(super) streams: BTreeMap<String, Head>,
    /// Whether it is still reading its folder or its journal.
    pub(super) is_busy: bool,
    pub(super) problem: String,
}

impl Survey {
    pub(super) fn head(&self, name: &str) -> Head {
        self.streams.get(name).copied().unwrap_or_default()
    }
}

/// The audit logs of all nodes.
#[derive(Default)]
pub(super) struct Surveys {
    pub(super) answers: BTreeMap<NodeId, Survey>,
    pub(super) silent: Vec<NodeId>,
}

impl Surveys {
    pub(super) fn names(&self) -> BTreeSet<String> {
        let all = self.answers.values().flat_map(|survey| survey.streams.keys());
        all.filter(|name| is_stream(name)).cloned().collect()
    }

    /// The copies of a stream, each with its node.
    pub(super) fn copies(&self, name: &str) -> Vec<(NodeId, Head)> {
        let all = self.answers.iter();
        all.filter_map(|(id, survey)| Some((*id, *survey.streams.get(name)?))).collect()
    }
}

/// The way to the other control nodes.
#[tonic::async_trait]
pub(super) trait Nodes: Send + Sync {
    /// Their ids, and whether the leader is in contact with each.
    fn others(&self) -> Vec<(NodeId, bool)>;

    async fn ask(
        &self,
        node: NodeId,
        asked: v1::AuditExchange,
    ) -> Result<v1::AuditExchange, Status>;
}

#[tonic::async_trait]
impl Nodes for NodeContext {
    fn others(&self) -> Vec<(NodeId, bool)> {
        self.ledger.read(|state| {
            let others = state.nodes.iter().filter(|(id, _)| **id != self.node_id);
            others.map(|(id, node)| (*id, node.alive)).collect()
        })
    }

    async fn ask(
        &self,
        node: NodeId,
        asked: v1::AuditExchange,
    ) -> Result<v1::AuditExchange, Status> {
        let mut relay = PeerRelayClient::new(self.peers.channel(node)?);
        Ok(relay.read_audit(asked).await?.into_inner())
    }
}

fn exchange(message: &impl Serialize, lines: Bytes) -> v1::AuditExchange {
    v1::AuditExchange { json: serde_json::to_vec(message).unwrap_or_default().into(), lines }
}

fn message_of<M: DeserializeOwned>(exchange: &v1::AuditExchange) -> Result<M, Status> {
    serde_json::from_slice(&exchange.json)
        .map_err(|_| Status::invalid_argument("the message about the audit log cannot be read"))
}

/// Answers another node.
pub async fn answer(log: &AuditLog, asked: v1::AuditExchange) -> Result<v1::AuditExchange, Status> {
    let question: Question = message_of(&asked)?;
    match question {
        Question::Streams { has_news, is_fresh } => {
            if has_news {
                log.hear_news();
            }
            let survey = own_survey(log, is_fresh.then_some(FLUSH_FOR_PEER)).await;
            Ok(exchange(&survey, Bytes::new()))
        }
        Question::Part(wanted) => {
            let part = own_part(log, &wanted).await?;
            Ok(exchange(&part, part.lines.clone()))
        }
    }
}

async fn own_survey(log: &AuditLog, flush: Option<Duration>) -> Survey {
    if let Some(limit) = flush {
        log.flush(limit).await;
    }
    let (is_ready, problem) = {
        let shared = log.shared();
        (shared.is_ready, shared.problem.clone())
    };
    let streams = log.folder().map(|folder| folder.heads()).unwrap_or_default();
    Survey { streams, is_busy: !is_ready && problem.is_empty(), problem }
}

async fn own_part(log: &AuditLog, wanted: &Wanted) -> Result<Part, Status> {
    let Some(folder) = log.folder() else { return Ok(Part::default()) };
    folder.part(wanted).await.map_err(|fault| {
        tracing::warn!(%fault, "could not read the audit log");
        Status::unavailable("a file of the audit log could not be read; try again")
    })
}

/// All control nodes, as this one reaches them.
pub(super) struct Plane<'a> {
    pub(super) context: &'a NodeContext,
    pub(super) nodes: &'a dyn Nodes,
}

impl Plane<'_> {
    async fn ask(
        &self,
        node: NodeId,
        question: &Question,
        limit: Duration,
    ) -> Result<v1::AuditExchange, Status> {
        let asked = exchange(question, Bytes::new());
        let late = |_| Status::unavailable(format!("control node {node} did not answer in time"));
        timeout(limit, self.nodes.ask(node, asked)).await.map_err(late)?
    }

    /// Asks all nodes at once. Those that the leader has lost are not waited for.
    pub(super) async fn survey(&self, has_news: bool, is_fresh: bool) -> Surveys {
        let question = Question::Streams { has_news, is_fresh };
        let limit = crate::peers::STATUS_TIME + FLUSH_FOR_PEER;
        let (mut all, mut ids, mut calls) = (Surveys::default(), Vec::new(), Vec::new());
        for (id, is_alive) in self.nodes.others() {
            if is_alive {
                ids.push(id);
                calls.push(self.ask(id, &question, limit));
            } else {
                all.silent.push(id);
            }
        }
        let own = own_survey(&self.context.audit, is_fresh.then_some(FLUSH_FOR_SELF));
        let (own, answers) = join(own, join_all(calls)).await;
        all.answers.insert(self.context.node_id, own);
        for (id, answer) in ids.into_iter().zip(answers) {
            match answer.and_then(|answer| message_of::<Survey>(&answer)) {
                Ok(survey) => drop(all.answers.insert(id, survey)),
                Err(_) => all.silent.push(id),
            }
        }
        all
    }

    pub(super) async fn part(&self, node: NodeId, wanted: Wanted) -> Result<Part, Status> {
        if node == self.context.node_id {
            return own_part(&self.context.audit, &wanted).await;
        }
        let answer = self.ask(node, &Question::Part(wanted), PART_TIMEOUT).await.map_err(|_| {
            Status::unavailable(format!("control node {node} did not send its audit log"))
        })?;
        let part: Part = message_of(&answer)?;
        Ok(part.with_lines(answer.lines))
    }

    /// Waits until other nodes have all records that `node` has now. Returns whether they do, or nothing can be done.
    pub(super) async fn has_copies_of(&self, node: NodeId, until: Instant) -> bool {
        let mut needed = None;
        loop {
            self.context.audit.hear_news();
            let mut others = self.survey(true, true).await.answers;
            let Some(leaving) = others.remove(&node) else { return true };
            let needed: &BTreeMap<String, Head> = needed.get_or_insert(leaving.streams);
            let is_copied = needed.iter().all(|(name, head)| {
                let mut copies = others.values().map(|survey| survey.head(name));
                copies.any(|copy| copy.end >= head.end && copy.through >= head.through)
            });
            if is_copied || others.is_empty() {
                return true;
            }
            if Instant::now() >= until {
                return false;
            }
            sleep(HAND_OVER_PAUSE).await;
        }
    }
}

/// Lets the other nodes copy the audit log of a node before its removal.
///
/// # Errors
/// `NOT_CAUGHT_UP` if the node answers, and has records that no other node has yet.
pub async fn hand_over(
    context: &NodeContext,
    node: NodeId,
    deadline: Instant,
) -> Result<(), Status> {
    let plane = Plane { context, nodes: context };
    let until = deadline.min(Instant::now() + HAND_OVER_WAIT);
    if context.audit.folder().is_none() || plane.has_copies_of(node, until).await {
        return Ok(());
    }
    let rejection = grpc_status::rejection(
        Class::FailedPrecondition,
        api::reason::NOT_CAUGHT_UP,
        &format!("control node {node} has records of the audit log that no other node has yet"),
        "repeat the command when the others have copied them; --force gives them up",
    );
    Err(grpc_status::of_rejection(&rejection.with("node", node)))
}
