//! Keeps the memory of a response message reserved until its last byte is sent.
//!
//! gRPC takes messages from a stream before the client reads them, and HTTP/2 takes their bytes. So
//! each unread stream has one or two messages waiting there. The reservation therefore travels with
//! the bytes: the stream puts it into a [`ResponseMemory`], and the response body attaches it to
//! the bytes.

use super::watch_quota::ReservedBytes;
use hyper::body::{Body as HttpBody, Bytes, Frame, SizeHint};
use std::{
    pin::Pin,
    sync::{Arc, Mutex, MutexGuard},
    task::{Context, Poll, ready},
};
use storage::lock;
use tonic::{Status, body::Body, codegen::http::Response};

/// The reservations of messages that a stream has handed out. The service puts it into the
/// extensions of its response.
#[derive(Clone, Default)]
pub struct ResponseMemory {
    /// Reservations that are not yet attached to bytes.
    pending: Arc<Mutex<Option<ReservedBytes>>>,
}

impl ResponseMemory {
    /// Adds the reservation of a message that the stream hands out.
    pub fn add(&self, reserved: ReservedBytes) {
        let mut pending = self.pending();
        match pending.as_mut() {
            Some(pending) => pending.merge(reserved),
            None => *pending = Some(reserved),
        }
    }

    /// Takes the reservations of all messages since the last call.
    pub fn take(&self) -> Option<ReservedBytes> {
        self.pending().take()
    }

    fn pending(&self) -> MutexGuard<'_, Option<ReservedBytes>> {
        lock(&self.pending)
    }
}

/// Attaches reservations to the bytes of a response, if it has a [`ResponseMemory`].
pub(crate) fn track(mut response: Response<Body>) -> Response<Body> {
    match response.extensions_mut().remove::<ResponseMemory>() {
        Some(memory) => response.map(|inner| Body::new(TrackedBody { inner, memory })),
        None => response,
    }
}

/// A body that attaches reservations to its bytes.
struct TrackedBody {
    inner: Body,
    memory: ResponseMemory,
}

impl HttpBody for TrackedBody {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        let frame = ready!(Pin::new(&mut self.inner).poll_frame(cx));
        let attach = |bytes: Bytes| match self.memory.take() {
            Some(reserved) => Bytes::from_owner(TrackedBytes { bytes, _reserved: reserved }),
            None => bytes,
        };
        Poll::Ready(frame.map(|frame| frame.map(|frame| frame.map_data(attach))))
    }

    fn size_hint(&self) -> SizeHint {
        self.inner.size_hint()
    }

    fn is_end_stream(&self) -> bool {
        self.inner.is_end_stream()
    }
}

/// Bytes with their reservation.
struct TrackedBytes {
    bytes: Bytes,
    _reserved: ReservedBytes,
}

impl AsRef<[u8]> for TrackedBytes {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{WatchConfig, limits::WatchQuota};
    use futures::{Stream, StreamExt, stream};
    use model::Caller;

    struct Pieces(Pin<Box<dyn Stream<Item = Bytes> + Send>>);

    impl HttpBody for Pieces {
        type Data = Bytes;
        type Error = Status;

        fn poll_frame(
            mut self: Pin<&mut Self>,
            cx: &mut Context<'_>,
        ) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
            self.0.as_mut().poll_next(cx).map(|piece| piece.map(|piece| Ok(Frame::data(piece))))
        }
    }

    async fn read(body: &mut Body) -> Option<Bytes> {
        let frame = std::future::poll_fn(|cx| Pin::new(&mut *body).poll_frame(cx)).await;
        frame.map(|frame| frame.unwrap().into_data().unwrap())
    }

    #[tokio::test]
    async fn bytes_stay_reserved_until_the_last_one_is_sent() {
        let quota = WatchQuota::new(&WatchConfig::default());
        let slot = quota.acquire(&Caller::System, None).unwrap();
        let memory = ResponseMemory::default();
        let from = memory.clone();
        // Two messages in the first piece, one in the next, none in the last.
        let pieces = stream::iter([vec![30, 50], vec![70], vec![]]).map(move |messages| {
            for bytes in &messages {
                from.add(slot.try_reserve(*bytes).unwrap());
            }
            Bytes::from(vec![7; messages.iter().sum()])
        });
        let mut response = Response::new(Body::new(Pieces(Box::pin(pieces))));
        response.extensions_mut().insert(memory);
        let mut body = track(response).into_body();
        let mut first = read(&mut body).await.unwrap();
        assert_eq!((first.len(), quota.reserved()), (80, 80));
        let half = first.split_to(40);
        drop(first);
        assert_eq!(quota.reserved(), 80, "some of the bytes are still there");
        let second = read(&mut body).await.unwrap();
        assert_eq!((second.len(), quota.reserved()), (70, 150));
        drop(half);
        assert_eq!(quota.reserved(), 70, "each piece has its own reservation");
        assert!(read(&mut body).await.unwrap().is_empty());
        assert!(read(&mut body).await.is_none());
        drop((body, second));
        assert_eq!(quota.reserved(), 0);
    }
}
