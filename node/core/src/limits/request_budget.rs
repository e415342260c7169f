//! Limits the memory for requests and the time for their arrival.
//!
//! The bytes of a request count from their arrival until the call ends. The bytes of a stream count
//! until its next message begins.
//!
//! Rejects requests over the memory limit. They have no effect.

use super::PoolShare;
use crate::grpc_status;
use hyper::body::{Body as HttpBody, Bytes, Frame, SizeHint};
use std::{
    pin::Pin,
    sync::{Arc, Mutex},
    task::{Context, Poll, ready},
    time::Duration,
};
use storage::lock;
use tokio::time::{Instant, Sleep, sleep_until};
use tonic::{Status, body::Body};

/// A request may arrive later than its deadline by the time that its bytes need at this rate, in bytes per second:
/// 131 kbit/s. A chunk of an image takes long over a slow link.
const SLOWEST_RATE: u64 = 16 << 10;

/// The time that bytes take at the slowest rate.
pub fn time_for(bytes: usize) -> Duration {
    Duration::from_millis(bytes as u64 * 1_000 / SLOWEST_RATE)
}

/// Header before each gRPC message: 1 byte for compression and 4 for the length.
const HEADER_BYTES: usize = 5;

/// The memory permit of one call, released when the call and its body are both dropped.
pub(crate) type RequestPermit = Arc<Mutex<PoolShare>>;

/// A request body that counts its bytes.
pub(crate) struct MeteredBody {
    inner: Body,
    permit: RequestPermit,
    /// The position within the gRPC messages.
    position: MessagePosition,
    /// Deadline for the whole request; `None` for a stream.
    until: Option<Instant>,
    late: Option<Pin<Box<Sleep>>>,
}

/// A position in a sequence of gRPC messages.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct MessagePosition {
    /// The header bytes read so far.
    header: [u8; HEADER_BYTES],
    header_bytes: usize,
    /// Remaining bytes of the current message.
    left: u32,
}

impl MessagePosition {
    /// Advances by `bytes`. Returns the offset at which the last message in them begins, if one
    /// does.
    fn advance(&mut self, bytes: &[u8]) -> Option<usize> {
        let (mut at, mut begins) = (0, None);
        while at < bytes.len() {
            if self.header_bytes == 0 && self.left == 0 {
                begins = Some(at);
            }
            let rest = &bytes[at..];
            if self.left > 0 {
                let step = rest.len().min(self.left as usize);
                self.left -= step as u32;
                at += step;
                continue;
            }
            let step = rest.len().min(HEADER_BYTES - self.header_bytes);
            self.header[self.header_bytes..self.header_bytes + step].copy_from_slice(&rest[..step]);
            self.header_bytes += step;
            at += step;
            if self.header_bytes == HEADER_BYTES {
                let [_, length @ ..] = self.header;
                (self.left, self.header_bytes) = (u32::from_be_bytes(length), 0);
            }
        }
        begins
    }
}

impl MeteredBody {
    /// Counts the bytes of `inner` in `share`. `until` is the deadline for the whole request;
    /// `None` for a stream.
    pub(crate) fn new(
        inner: Body,
        share: PoolShare,
        until: Option<Instant>,
    ) -> (Self, RequestPermit) {
        let permit = Arc::new(Mutex::new(share));
        let (position, late) = (MessagePosition::default(), None);
        (Self { inner, permit: permit.clone(), position, until, late }, permit)
    }

    /// Reserves memory for `bytes`. In a stream, a new message releases the memory of the previous
    /// one.
    fn count(&mut self, bytes: &[u8]) -> Result<(), Status> {
        let begins = self.position.advance(bytes);
        let mut permit = lock(&self.permit);
        if begins.is_some() && self.until.is_none() {
            permit.release();
        }
        if !permit.grow(bytes.len()) {
            permit.release();
            return Err(grpc_status::of_ledger(&consensus::Error::Overloaded));
        }
        drop(permit);
        if let Some(until) = &mut self.until {
            *until += time_for(bytes.len());
            if let Some(late) = &mut self.late {
                late.as_mut().reset(*until);
            }
        }
        Ok(())
    }

    /// Ready when the request's deadline has passed.
    fn poll_late(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        let Some(until) = self.until else { return Poll::Pending };
        let late = self.late.get_or_insert_with(|| Box::pin(sleep_until(until)));
        late.as_mut().poll(cx)
    }
}

impl HttpBody for MeteredBody {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        let this = &mut *self;
        let Poll::Ready(frame) = Pin::new(&mut this.inner).poll_frame(cx) else {
            ready!(this.poll_late(cx));
            let message = "the request did not arrive within the time limit of a call";
            return Poll::Ready(Some(Err(Status::deadline_exceeded(message))));
        };
        if let Some(Ok(frame)) = &frame
            && let Some(bytes) = frame.data_ref()
            && let Err(full) = this.count(bytes)
        {
            return Poll::Ready(Some(Err(full)));
        }
        Poll::Ready(frame)
    }

    fn size_hint(&self) -> SizeHint {
        self.inner.size_hint()
    }

    fn is_end_stream(&self) -> bool {
        self.inner.is_end_stream()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::limits::FairPool;
    use futures::StreamExt;

    fn message(length: u32) -> Vec<u8> {
        [&[0], &length.to_be_bytes()[..], &vec![7; length as usize]].concat()
    }

    #[test]
    fn message_start_is_found_across_any_split() {
        let bytes = [message(3), message(0), message(2)].concat();
        assert_eq!(
            MessagePosition::default().advance(&bytes),
            Some(13),
            "the last message begins after 8 and 5 bytes"
        );
        for cut in 1..bytes.len() {
            let mut position = MessagePosition::default();
            let begins = [
                position.advance(&bytes[..cut]),
                position.advance(&bytes[cut..]).map(|at| at + cut),
            ];
            assert_eq!(begins.into_iter().flatten().max(), Some(13), "cut at {cut}");
            assert_eq!(position.left, 0);
        }
    }

    /// A body of these pieces, which then ends or stays open.
    fn body(pieces: Vec<Vec<u8>>, ends: bool) -> Body {
        let pieces = futures::stream::iter(pieces.into_iter().map(Bytes::from));
        let rest = if ends {
            futures::stream::empty().left_stream()
        } else {
            futures::stream::pending().right_stream()
        };
        Body::new(Pieces(Box::pin(pieces.chain(rest))))
    }

    struct Pieces(Pin<Box<dyn futures::Stream<Item = Bytes> + Send>>);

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

    async fn read(body_read: &mut MeteredBody) -> Option<Result<Frame<Bytes>, Status>> {
        std::future::poll_fn(|cx| Pin::new(&mut *body_read).poll_frame(cx)).await
    }

    #[tokio::test]
    async fn request_counts_until_call_end_and_stream_counts_last_message() {
        let budget = FairPool::new(100);
        let pieces = || vec![message(35), message(35)];
        let soon = Instant::now() + Duration::from_secs(5);
        for (until, left) in [(Some(soon), 20), (None, 60)] {
            let (mut body_read, permit) =
                MeteredBody::new(body(pieces(), true), budget.open(None), until);
            while let Some(frame) = read(&mut body_read).await {
                frame.unwrap();
            }
            drop(body_read);
            assert_eq!(budget.free(), left);
            drop(permit);
            assert_eq!(budget.free(), 100, "all memory is released at the end of the call");
        }
    }

    #[tokio::test]
    async fn request_over_memory_limit_is_rejected_and_releases_its_bytes() {
        let budget = FairPool::new(50);
        let pieces = vec![message(35), vec![0; 20]];
        let (mut body_read, _permit) =
            MeteredBody::new(body(pieces, true), budget.open(None), None);
        read(&mut body_read).await.unwrap().unwrap();
        let mut other = budget.open(None);
        assert!(other.grow(9));
        let refused = read(&mut body_read).await.unwrap().unwrap();
        assert_eq!(
            refused.into_data().unwrap().len(),
            20,
            "the memory of the first message is released"
        );
        let (mut body_read, _permit) =
            MeteredBody::new(body(vec![message(35)], true), budget.open(None), None);
        let refused = read(&mut body_read).await.unwrap().unwrap_err();
        assert_eq!(api::status::ClientError::from(refused).reason, api::reason::OVERLOADED);
        assert_eq!(budget.free(), 21);
    }

    #[tokio::test(start_paused = true)]
    async fn incomplete_request_times_out_but_stream_may_be_silent() {
        let budget = FairPool::new(50);
        let until = Instant::now() + Duration::from_secs(5);
        let half = || body(vec![message(9)[..7].to_vec()], false);
        let (mut body_read, _permit) = MeteredBody::new(half(), budget.open(None), Some(until));
        read(&mut body_read).await.unwrap().unwrap();
        let late = read(&mut body_read).await.unwrap().unwrap_err();
        assert_eq!((late.code(), Instant::now()), (tonic::Code::DeadlineExceeded, until));
        // Bytes that arrive extend the time: 32 KiB by 2 s.
        let (budget, until) = (FairPool::new(1 << 20), Instant::now() + Duration::from_secs(5));
        let slow = body(vec![message(1 << 20)[..32 << 10].to_vec()], false);
        let (mut body_read, _permit) = MeteredBody::new(slow, budget.open(None), Some(until));
        read(&mut body_read).await.unwrap().unwrap();
        read(&mut body_read).await.unwrap().unwrap_err();
        assert_eq!(Instant::now(), until + Duration::from_secs(2));
        let (mut body_read, _permit) = MeteredBody::new(half(), budget.open(None), None);
        read(&mut body_read).await.unwrap().unwrap();
        let waited = tokio::time::timeout(Duration::from_secs(60), read(&mut body_read)).await;
        assert!(waited.is_err(), "a stream may be silent");
    }
}
