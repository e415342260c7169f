//! Calls of other control nodes to the Raft group. `consensus::PeerServer` has the gRPC services.

use api::BoxFuture;
use bytes::Bytes;
use consensus::{Method, PeerHandler, ServiceError};
use node_core::{NodeContext, raft_group::RaftGroup};
use std::sync::Arc;
use tonic::{Request, Status};

/// Authorizes calls by the access layer, and passes them to the Raft group.
pub(crate) struct PeerCalls {
    pub(crate) context: NodeContext,
    pub(crate) raft_group: Arc<dyn RaftGroup>,
}

impl PeerHandler for PeerCalls {
    fn authorize<T>(&self, request: Request<T>) -> Result<T, Status> {
        Ok(self.context.granted(request)?.request)
    }

    fn handle(&self, method: Method, body: Bytes) -> BoxFuture<'_, Result<Bytes, ServiceError>> {
        self.raft_group.handle(method, body)
    }
}
