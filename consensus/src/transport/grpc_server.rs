//! The gRPC services `Raft` and `Forward`, which every control node offers to the others.
//!
//! They only unpack requests. A [`PeerHandler`] authorizes the caller and carries out the call, so
//! a node, a simulation and a test can all use these services.

use super::{Method, ServiceError, grpc::REFUSED, streams::KEEPS_STREAMS};
use api::{
    BoxStream,
    limits::PEER_BYTES_MAX,
    v1::{
        PeerPayload, SnapshotPart,
        forward_server::{Forward, ForwardServer},
        raft_server::{Raft, RaftServer},
    },
};
use bytes::{Bytes, BytesMut};
use futures::{TryStreamExt as _, future::BoxFuture};
use std::sync::Arc;
use tonic::{Request, Response, Status, Streaming, metadata::MetadataValue};

/// The requests or answers of one stream.
pub type PeerPayloads = BoxStream<'static, Result<PeerPayload, Status>>;

/// Authorizes and answers calls that arrive by gRPC.
pub trait PeerHandler: Send + Sync + 'static {
    /// Checks that the caller is a control node of this cluster, and unpacks its request.
    ///
    /// # Errors
    /// The status for a caller that is none.
    fn authorize<T>(&self, request: Request<T>) -> Result<T, Status>;

    /// The same for each request of a stream, which it may also end between two requests.
    ///
    /// # Errors
    /// The status for a caller that is no control node.
    fn authorize_each(&self, request: Request<PeerPayloads>) -> Result<PeerPayloads, Status> {
        self.authorize(request)
    }

    /// Carries out one call.
    fn handle(&self, method: Method, body: Bytes) -> BoxFuture<'_, Result<Bytes, ServiceError>>;
}

/// The gRPC services of one node. Clones share the handler.
pub struct PeerServer<H>(Arc<H>);

impl<H> Clone for PeerServer<H> {
    fn clone(&self) -> Self {
        Self(self.0.clone())
    }
}

type Answer = Result<Response<PeerPayload>, Status>;
type Answers = Result<Response<PeerPayloads>, Status>;

impl<H: PeerHandler> PeerServer<H> {
    /// Both services, with the size limits of messages between control nodes.
    pub fn services(handler: H) -> (RaftServer<Self>, ForwardServer<Self>) {
        let server = Self(Arc::new(handler));
        let raft = RaftServer::new(server.clone())
            .max_decoding_message_size(PEER_BYTES_MAX)
            .max_encoding_message_size(PEER_BYTES_MAX);
        let forward = ForwardServer::new(server)
            .max_decoding_message_size(PEER_BYTES_MAX)
            .max_encoding_message_size(PEER_BYTES_MAX);
        (raft, forward)
    }

    async fn answer(&self, method: Method, request: Request<PeerPayload>) -> Answer {
        let body = self.0.authorize(request)?.payload;
        self.handle(method, body).await.map(Response::new)
    }

    fn answer_each(&self, method: Method, request: Request<Streaming<PeerPayload>>) -> Answers {
        let requests = self.0.authorize_each(request.map(|all| Box::pin(all) as PeerPayloads))?;
        let server = self.clone();
        let answers = requests.and_then(move |request| {
            let server = server.clone();
            async move { server.handle(method, request.payload).await }
        });
        let mut response = Response::new(Box::pin(answers) as PeerPayloads);
        response.metadata_mut().insert(KEEPS_STREAMS, MetadataValue::from_static("1"));
        Ok(response)
    }

    async fn handle(&self, method: Method, body: Bytes) -> Result<PeerPayload, Status> {
        match self.0.handle(method, body).await {
            Ok(payload) => Ok(PeerPayload { payload }),
            Err(error) => Err(Status::new(REFUSED, error.to_string())),
        }
    }
}

#[tonic::async_trait]
impl<H: PeerHandler> Raft for PeerServer<H> {
    type AppendStream = PeerPayloads;

    async fn append(&self, request: Request<Streaming<PeerPayload>>) -> Answers {
        self.answer_each(Method::Append, request)
    }

    async fn vote(&self, request: Request<PeerPayload>) -> Answer {
        self.answer(Method::Vote, request).await
    }

    async fn pre_vote(&self, request: Request<PeerPayload>) -> Answer {
        self.answer(Method::PreVote, request).await
    }

    /// One call carries one chunk of a snapshot, in any number of parts.
    async fn snapshot(&self, request: Request<Streaming<SnapshotPart>>) -> Answer {
        let mut parts = self.0.authorize(request)?;
        let mut body = BytesMut::new();
        while let Some(part) = parts.message().await? {
            if body.len() + part.data.len() > PEER_BYTES_MAX {
                let error = format!("a snapshot chunk may have at most {PEER_BYTES_MAX} bytes");
                return Err(Status::resource_exhausted(error));
            }
            body.extend_from_slice(&part.data);
            if part.last {
                break;
            }
        }
        self.handle(Method::Snapshot, body.freeze()).await.map(Response::new)
    }

    async fn transfer_leader(&self, request: Request<PeerPayload>) -> Answer {
        self.answer(Method::TransferLeader, request).await
    }
}

#[tonic::async_trait]
impl<H: PeerHandler> Forward for PeerServer<H> {
    type ProposeStream = PeerPayloads;

    async fn propose(&self, request: Request<Streaming<PeerPayload>>) -> Answers {
        self.answer_each(Method::Propose, request)
    }

    type LinearizeStream = PeerPayloads;

    async fn linearize(&self, request: Request<Streaming<PeerPayload>>) -> Answers {
        self.answer_each(Method::Linearize, request)
    }
}
