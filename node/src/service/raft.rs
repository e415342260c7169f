//! Calls of other control nodes to the Raft group. `consensus::PeerServer` has the gRPC services.

use api::BoxFuture;
use bytes::Bytes;
use consensus::{Method, PeerHandler, PeerPayloads, ServiceError};
use futures::{FutureExt as _, StreamExt as _, stream};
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

    fn authorize_each(&self, request: Request<PeerPayloads>) -> Result<PeerPayloads, Status> {
        let mut call = self.context.granted(request)?;
        let requests = std::mem::replace(&mut call.request, Box::pin(stream::empty()));
        let (requests, stop) =
            (self.context.while_granted(&call, requests), self.context.stop.clone());
        // The port waits for open streams, so a node that is stopping answers one request on each.
        let ending = requests.into_future().map(move |(first, rest)| {
            stream::iter(first).chain(rest.take_until(stop.cancelled_owned()))
        });
        Ok(Box::pin(ending.flatten_stream()))
    }

    fn handle(&self, method: Method, body: Bytes) -> BoxFuture<'_, Result<Bytes, ServiceError>> {
        self.raft_group.handle(method, body)
    }
}
