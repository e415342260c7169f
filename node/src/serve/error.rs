//! The errors of a control node.

use crate::{RestoreError, keys::node_identity::NodeIdentityError, membership::join::JoinError};
use consensus::StartError;
use model::NodeId;
use std::{io, path::PathBuf};
use storage::Fault;

/// An error that prevents the start of a node or stops it.
#[derive(Debug, thiserror::Error)]
pub enum ServeError {
    /// The disk failed, or another process uses the folder.
    #[error("could not use the data folder")]
    Storage(#[from] Fault),
    /// The node's identity is missing or invalid.
    #[error(transparent)]
    NodeIdentity(#[from] NodeIdentityError),
    /// The folder for a new node contains other files.
    #[error("{} is not a node's data folder, and contains other files: {found}", path.display())]
    Foreign {
        /// The folder.
        path: PathBuf,
        /// Some of these files.
        found: String,
    },
    /// The node could not join.
    #[error(transparent)]
    Join(#[from] JoinError),
    /// The cluster cannot be restored.
    #[error(transparent)]
    Restore(#[from] RestoreError),
    /// The certificate cannot be used.
    #[error("could not configure TLS")]
    Tls(#[from] identity::TlsError),
    /// The node cannot listen on an address.
    #[error("could not listen on {client} and {peer}")]
    Listen {
        /// The client address.
        client: String,
        /// The peer address.
        peer: String,
        /// The error of the system.
        #[source]
        source: io::Error,
    },
    /// The ledger failed to start.
    #[error("could not start the ledger")]
    Ledger(#[from] StartError),
    /// The actors failed to start.
    #[error("could not start the actors: {0}")]
    Actors(String),
    /// The certificate belongs to another cluster or node than `node.json`.
    #[error("the certificate in {} does not match its node.json", path.display())]
    OtherIdentity {
        /// The folder.
        path: PathBuf,
    },
    /// The node was removed from its cluster.
    #[error("node {node} was removed from its control plane and the other nodes reject it")]
    Removed {
        /// Its id.
        node: NodeId,
    },
    /// The node runs from another copy of its folder, or has moved on with one.
    #[error("node {node} runs or ran at {addr} from another copy of this folder")]
    Copied {
        /// Its id.
        node: NodeId,
        /// The peer address of the other process.
        addr: String,
    },
    /// The ledger or a port has ended, so the node must stop.
    #[error("the node stopped: {reason}")]
    Stopped {
        /// The reason.
        reason: String,
    },
}

impl ServeError {
    /// Reason and remedy of an error that a plain restart cannot solve.
    pub fn lasting(&self) -> Option<(&'static str, &'static str)> {
        match self {
            Self::Foreign { .. } => Some((
                "DATA_FOLDER",
                "name an empty or new folder with --data; nothing was changed \
                 in this one",
            )),
            Self::Ledger(StartError::FeatureLevel(consensus::StopReason::OlderNodes {
                ..
            })) => Some((
                "RULES_UNKNOWN",
                "start this node with its previous program, which finds all data, and choose one of these ways; \
                 agents before 0.17 get no changes from this release until you upgrade them",
            )),
            Self::Ledger(StartError::FeatureLevel(_)) => Some((
                "RULES_UNKNOWN",
                "start the node with the release that the other control nodes run; nothing is lost",
            )),
            Self::Join(JoinError::OldControlPlane { .. }) => {
                Some(("RULES_UNKNOWN", "after the upgrade, join with a new token"))
            }
            Self::Ledger(StartError::PanicInReplay { .. }) => Some((
                "RULE_PANICKED",
                "start the node with the program that it ran until now; nothing is lost",
            )),
            Self::Ledger(StartError::LogLost { .. }) => Some((
                "LOG_LOST",
                "do not restart it: `muster storage rejoin DIR --server OTHER --identity ADMIN` \
                 makes it a new node that copies all data from the others (`muster storage admin \
                 DIR` creates such an identity); if it was the only node, restore a backup with \
                 `muster serve --restore` and a new --data",
            )),
            Self::Ledger(StartError::Diverged { .. }) => Some((
                "DIVERGED",
                "`muster storage rejoin DIR --force --server OTHER --identity ADMIN` makes it a \
                 new node that copies all data from the others",
            )),
            Self::Copied { .. } => Some((
                "NODE_COPIED",
                "keep the node at that address and delete this folder; to move the node, stop it \
                 first and then copy its folder again",
            )),
            _ => None,
        }
    }
}
