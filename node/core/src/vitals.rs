//! The problems of the control nodes, as this node knows them. `node::vitals` finds and exchanges them.
//!
//! They stay out of the log, because a node with a full disk or without a majority must still be able to tell them.

mod restore;

pub use restore::restore_key;

use api::{convert::time_to_proto, v1};
use identity::{RotatingCertificate, WebCertificate};
use model::{NodeId, State, Timestamp};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Arc, Mutex, MutexGuard},
};
use storage::lock;

/// A live node that has not answered this one for so long counts as down, in ms.
const SILENT_MS: u64 = 60_000;

pub const DISK: &str = "disk";
pub const BACKUP_DISK: &str = "backup-disk";
pub const BACKUPS: &str = "backups";
pub const BACKUP_UPLOADS: &str = "backup-uploads";
pub const CERTIFICATE: &str = "certificate";
pub const AUTHORITY: &str = "authority";
pub const WEB_CERTIFICATE: &str = "web-certificate";
pub const ACTORS: &str = "actors";
pub const AUDIT: &str = "audit";
pub const RULE_PANIC: &str = "rule-panic";
/// The kinds of problems that a node finds in itself.
pub const KINDS: [&str; 10] = [
    DISK,
    BACKUP_DISK,
    BACKUPS,
    BACKUP_UPLOADS,
    CERTIFICATE,
    AUTHORITY,
    WEB_CERTIFICATE,
    ACTORS,
    AUDIT,
    RULE_PANIC,
];

/// The id of a node's problem, which is the key of its alert too.
pub fn key(node: NodeId, kind: &str) -> String {
    format!("{}/node-{node}/{kind}", model::CONTROL_KEY)
}

/// The readings of one node. Clones share them.
#[derive(Clone, Default)]
pub struct Vitals(Arc<Mutex<Readings>>);

#[derive(Default)]
pub struct Readings {
    /// By the kinds of their problems.
    pub disks: BTreeMap<&'static str, Space>,
    pub certificate: Option<RotatingCertificate>,
    /// The operator's own certificate of the web port.
    pub web_certificate: Option<WebCertificate>,
    /// The last answer of each node, this one included.
    pub reports: BTreeMap<NodeId, Vec<v1::Problem>>,
    /// The first unanswered request to each node that is silent.
    pub silent_since: BTreeMap<NodeId, Timestamp>,
}

/// The figures of a file system, as in `df`.
#[derive(Clone, Copy, Debug, Default)]
pub struct Space {
    pub used_bytes: u64,
    pub available_bytes: u64,
    pub inodes_percent: u64,
}

/// The problems of all nodes at one moment.
#[derive(Clone, Debug, Default)]
pub struct ControlProblems {
    /// The worst first.
    pub all: Vec<v1::Problem>,
    /// The nodes whose own problems are unknown, and since when.
    pub unknown: Vec<(NodeId, Timestamp)>,
}

impl Readings {
    /// The begin and the end of each certificate in Unix ms, with the kind of its problem.
    pub fn certificates(&self) -> impl Iterator<Item = (&'static str, (u64, u64))> + use<> {
        let own = self.certificate.as_ref().map(RotatingCertificate::current);
        let all = [
            (CERTIFICATE, own.as_ref().map(|own| own.valid_ms())),
            (AUTHORITY, own.and_then(|own| own.authority_valid_ms())),
            (WEB_CERTIFICATE, self.web_certificate.as_ref().and_then(WebCertificate::valid_ms)),
        ];
        all.into_iter().filter_map(|(kind, valid)| Some((kind, valid?)))
    }
}

impl Vitals {
    pub fn lock(&self) -> MutexGuard<'_, Readings> {
        lock(&self.0)
    }

    /// The last problems that a node has reported.
    pub fn report_of(&self, node: NodeId) -> Vec<v1::Problem> {
        self.lock().reports.get(&node).cloned().unwrap_or_default()
    }

    /// The problems of the nodes in `state`, as the node `own` sees them.
    pub fn problems(
        &self,
        state: &State,
        voters: &BTreeSet<NodeId>,
        own: NodeId,
        now: Timestamp,
    ) -> ControlProblems {
        let (readings, mut found) = (self.lock(), ControlProblems::default());
        let up = voters.iter().filter(|id| state.is_alive(**id)).count();
        for (&id, node) in state.nodes.iter() {
            let silent =
                readings.silent_since.get(&id).filter(|at| now.since_ms(**at) >= SILENT_MS);
            let down = match silent {
                _ if !node.alive => Some(("is down".to_owned(), node.meta.updated_at)),
                Some(since) => Some((format!("does not answer node {own}"), *since)),
                None => None,
            };
            match (down, readings.reports.get(&id)) {
                (Some((words, since)), _) => {
                    let is_needed =
                        !node.alive && voters.contains(&id) && up <= voters.len() / 2 + 1;
                    let (health, harm) = if is_needed {
                        (v1::Health::Failing, "The control plane has no voter to spare. ")
                    } else {
                        (v1::Health::Lost, "")
                    };
                    found.unknown.push((id, since));
                    found.all.push(v1::Problem {
                        id: key(id, "down"),
                        health: health.into(),
                        title: format!("Control node {id} {words}"),
                        text: format!(
                            "{harm}Its peer port is {}. Run `muster doctor` on its machine. If that cannot be repaired, \
                             see docs/recovery.md.",
                            node.peer_addr
                        ),
                        since: time_to_proto(since),
                        ..v1::Problem::default()
                    });
                }
                (None, Some(problems)) => found.all.extend_from_slice(problems),
                (None, None) => found.unknown.push((id, now)),
            }
        }
        found.all.extend(restore::problem(state, now));
        found.all.sort_by_key(v1::Problem::health);
        found
    }
}
