//! Calls of other control nodes to the Raft group. `consensus::PeerServer` has the gRPC services.

use crate::{NodeContext, membership::raft_group::RaftGroup};
use api::BoxFuture;
use bytes::Bytes;
use consensus::{Ledger, Method, PeerHandler, ServiceError};
use std::sync::Arc;
use tonic::{Request, Status};

/// Authorizes calls by the access layer, and passes them to the Raft group.
pub(crate) struct PeerCalls<L: Ledger> {
    pub(crate) context: NodeContext<L>,
    pub(crate) raft_group: Arc<dyn RaftGroup>,
}

impl<L: Ledger> PeerHandler for PeerCalls<L> {
    fn authorize<T>(&self, request: Request<T>) -> Result<T, Status> {
        Ok(self.context.granted(request)?.request)
    }

    fn handle(&self, method: Method, body: Bytes) -> BoxFuture<'_, Result<Bytes, ServiceError>> {
        self.raft_group.handle(method, body)
    }
}
