//! Keeps the gRPC stream of a call open for the next one, as HTTP/1.1 does with a connection.
//!
//! A new stream costs several times as much as a message. Each stream has one call at a time, and ends if that call fails
//! or is cancelled. On the wire, a stream that ends after one request is a unary call, which is all that 0.17 knows.

use super::{Method, grpc::REFUSED};
use api::v1::PeerPayload;
use bytes::Bytes;
use futures::{
    FutureExt as _,
    channel::mpsc::{self, UnboundedReceiver, UnboundedSender},
};
use std::sync::Mutex;
use tonic::{Response, Status, Streaming};

/// The header with which a node says that it answers a request before the end of its stream.
pub(super) const KEEPS_STREAMS: &str = "muster-keeps-streams";

/// The streams of one connection.
pub(super) struct Streams(Mutex<Pool>);

#[derive(Default)]
struct Pool {
    idle: Vec<OpenStream>,
    idle_max: usize,
    may_keep: bool,
}

struct OpenStream {
    method: Method,
    requests: UnboundedSender<PeerPayload>,
    answers: Streaming<PeerPayload>,
}

impl Streams {
    pub(super) fn new(idle_max: usize) -> Self {
        Self(Mutex::new(Pool { idle_max, ..Pool::default() }))
    }

    /// Makes a call on an idle stream, or on one that `open` begins.
    pub(super) async fn call<F>(
        &self,
        (method, payload): (Method, Bytes),
        open: impl FnOnce(UnboundedReceiver<PeerPayload>) -> F,
    ) -> Result<PeerPayload, Status>
    where
        F: Future<Output = Result<Response<Streaming<PeerPayload>>, Status>>,
    {
        let request = PeerPayload { payload };
        // If a stream takes no request, its answers tell the reason.
        let mut stream = if let Some(stream) = self.take_idle(method) {
            drop(stream.requests.unbounded_send(request));
            stream
        } else {
            let (requests, sent) = mpsc::unbounded();
            drop(requests.unbounded_send(request));
            if !storage::lock(&self.0).may_keep {
                requests.close_channel();
            }
            let response = Box::pin(open(sent)).await?;
            storage::lock(&self.0).may_keep = response.metadata().contains_key(KEEPS_STREAMS);
            OpenStream { method, requests, answers: response.into_inner() }
        };
        let Some(answer) = stream.answers.message().await? else {
            // A node ends a stream only between two requests. A reset looks alike, but has no trailers.
            return Err(match stream.answers.trailers().await? {
                Some(_) => Status::new(REFUSED, "the node is stopping"),
                None => Status::unavailable("the stream was reset"),
            });
        };
        if stream.requests.is_closed() {
            // Dropped before its end, the stream would be reset.
            drop(stream.answers.trailers().await);
            return Ok(answer);
        }
        let mut pool = storage::lock(&self.0);
        if pool.idle.len() < pool.idle_max {
            pool.idle.push(stream);
        }
        Ok(answer)
    }

    /// A request on a stream that has ended would have an unknown outcome, although the peer's port may be closed.
    fn take_idle(&self, method: Method) -> Option<OpenStream> {
        let mut pool = storage::lock(&self.0);
        let before = pool.idle.len();
        pool.idle.retain_mut(|stream| stream.answers.message().now_or_never().is_none());
        // After the end of any stream, another release may answer at that address.
        pool.may_keep = pool.may_keep && pool.idle.len() == before;
        let at = pool.idle.iter().rposition(|stream| stream.method == method)?;
        Some(pool.idle.remove(at))
    }
}
