//! Commits the entries of the proposal queue through openraft.

use crate::{
    Error,
    log::{
        entry::{self, LogEntry},
        queue::Committer,
        raft_types::{Outcomes, RaftTypes},
    },
    raft::{
        clocks::ClusterClocks,
        core::write_error,
        machine::{ReplicaState, StateMachine},
    },
};
use futures::future::BoxFuture;
use model::Timestamp;
use openraft::{Raft, async_runtime::watch::WatchReceiver, raft::ClientWriteResponse};
use std::sync::Arc;

/// The [`Committer`] of a replicated ledger.
pub(crate) struct RaftCommitter {
    raft: Raft<RaftTypes, StateMachine>,
    replica: Arc<ReplicaState>,
    clocks: Arc<ClusterClocks>,
}

impl RaftCommitter {
    pub(crate) fn new(
        raft: Raft<RaftTypes, StateMachine>,
        replica: Arc<ReplicaState>,
        clocks: Arc<ClusterClocks>,
    ) -> Self {
        Self { raft, replica, clocks }
    }
}

impl Committer for RaftCommitter {
    fn commit(&self, entry: LogEntry) -> BoxFuture<'static, Result<Outcomes, Error>> {
        let (raft, replica) = (self.raft.clone(), self.replica.clone());
        Box::pin(async move {
            if raft.metrics().borrow_watched().running_state.is_err() {
                return Err(Error::Stopped);
            }
            match raft.client_write(entry).await {
                Ok(ClientWriteResponse { data, log_id, .. }) => {
                    if data.0.iter().any(entry::has_panicked) {
                        // Once a caller knows the rejection, it must prevail over the results of other nodes.
                        let settled = replica.panics.change(|list| list.settle(log_id.index)).await;
                        settled.map_err(|_| Error::Unknown)?;
                    }
                    Ok(data)
                }
                Err(error) => Err(write_error(error)),
            }
        })
    }

    fn feature_level(&self) -> u32 {
        self.replica.published.read(entry::feature_level_in_force)
    }

    fn stamp(&self) -> Timestamp {
        self.clocks.stamp()
    }

    fn hosts(&self) -> usize {
        self.replica.published.read(|state| state.hosts.len())
    }
}
