//! Transfers job output from a session to its reader.
//!
//! They share a bounded queue. The agent sends only as many parts as the queue can take, and gets
//! permission for more as the reader empties it. So a reader may be slow. If an agent sends without
//! permission, its log ends when the queue is full, because the session must
//! not wait: leases use the same stream. When a reader disconnects, the agent is asked to stop.

use api::v1;
use futures::{FutureExt, future::BoxFuture};
use node_core::limits::PoolShare;
use std::{
    collections::BTreeMap,
    pin::Pin,
    task::{Context, Poll, ready},
};
use tokio::sync::mpsc;
use tonic::Status;

type Chunk = Result<v1::LogsChunk, Status>;

/// An operator's request to a session.
pub(crate) enum SessionCommand {
    /// Start sending a log. Boxed, because the queue of each session has room for 32.
    Start(Box<v1::LogRequest>, LogReader),
    /// Permit further parts of a log.
    More(v1::LogMore),
    /// Stop sending a log.
    Cancel(u64),
    /// Call back for the command with this id.
    Exec(u64),
    /// End this command.
    EndExec(u64),
    /// Send the history of usage.
    Usage(Box<v1::UsageRequest>),
}

/// The session's end of the queue.
pub(crate) struct LogReader {
    chunks: mpsc::Sender<Chunk>,
    /// The slot reserved for the final error; `None` after the end.
    end_slot: Option<mpsc::OwnedPermit<Chunk>>,
    /// Whether the agent keeps the log until it is cancelled.
    is_transfer: bool,
}

impl LogReader {
    fn end(mut self, why: Option<Status>) {
        if let (Some(slot), Some(why)) = (self.end_slot.take(), why) {
            slot.send(Err(why));
        }
    }
}

/// A log that is dropped with its session, or with a request that the session never took, must not look complete.
impl Drop for LogReader {
    fn drop(&mut self) {
        if let Some(slot) = self.end_slot.take() {
            slot.send(Err(api::status::host_not_connected()));
        }
    }
}

/// The stream of job output for the client.
pub struct LogStream {
    id: u64,
    chunks: mpsc::Receiver<Chunk>,
    commands: mpsc::Sender<SessionCommand>,
    /// Parts read since the last permission.
    read: u32,
    /// Number of parts after which the agent gets a new permission.
    step: u32,
    /// The pending message with a permission.
    notifying: Option<BoxFuture<'static, ()>>,
    _slot: PoolShare,
}

impl LogStream {
    pub(crate) async fn begin(
        id: u64,
        (asked, former): (&v1::ReadLogsRequest, bool),
        commands: mpsc::Sender<SessionCommand>,
        (slot, parts_max): (PoolShare, usize),
    ) -> Result<Self, Status> {
        let parts_ahead = u32::try_from(parts_max.max(1)).unwrap_or(u32::MAX);
        let (sender, chunks) = mpsc::channel(parts_max.max(1) + 1);
        let reserved = sender.clone().reserve_owned().await;
        let end_slot = reserved.map_err(|_| api::status::host_not_connected())?;
        let request = v1::LogRequest {
            id,
            key: asked.job.clone(),
            stream: asked.stream,
            follow: asked.follow,
            tail_lines: asked.tail_lines,
            timestamps: asked.timestamps,
            parts_ahead,
            since_ms: asked.since_ms,
            former,
            masked: asked.masked,
            search: asked.search.clone().map(Box::new),
            transfer: asked.transfer,
            pod: asked.pod.clone().map(Box::new),
        };
        let is_transfer = asked.transfer.is_some();
        let reader = LogReader { chunks: sender, end_slot: Some(end_slot), is_transfer };
        let begun = commands.send(SessionCommand::Start(Box::new(request), reader)).await;
        begun.map_err(|_| api::status::host_not_connected())?;
        let step = parts_ahead.div_ceil(2);
        Ok(Self { id, chunks, commands, read: 0, step, notifying: None, _slot: slot })
    }
}

impl Drop for LogStream {
    fn drop(&mut self) {
        // If this fails, the session notices the closed queue.
        drop(self.commands.try_send(SessionCommand::Cancel(self.id)));
    }
}

impl futures::Stream for LogStream {
    type Item = Chunk;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Chunk>> {
        if let Some(notifying) = &mut self.notifying {
            // First send the pending permission: without it the agent may wait forever.
            ready!(notifying.poll_unpin(cx));
            self.notifying = None;
        }
        let chunk = ready!(self.chunks.poll_recv(cx));
        self.read += 1;
        if self.read >= self.step {
            let more = v1::LogMore { id: self.id, parts: std::mem::take(&mut self.read) };
            let commands = self.commands.clone();
            // The send fails if the session ended.
            self.notifying =
                Some(async move { drop(commands.send(SessionCommand::More(more)).await) }.boxed());
        }
        Poll::Ready(chunk)
    }
}

/// The logs that a session is sending.
#[derive(Default)]
pub(crate) struct LogReaders(BTreeMap<u64, LogReader>);

impl LogReaders {
    pub(crate) fn add(&mut self, id: u64, reader: LogReader) {
        self.0.insert(id, reader);
    }

    /// Whether the log is being sent.
    pub(crate) fn holds(&self, id: u64) -> bool {
        self.0.contains_key(&id)
    }

    /// Removes a log. True if it was being sent.
    pub(crate) fn remove(&mut self, id: u64) -> bool {
        self.0.remove(&id).is_some()
    }

    /// Passes a part to its reader. False if there is no reader any more and the agent must stop.
    pub(crate) fn pass(&mut self, part: v1::LogPart) -> bool {
        let Some(reader) = self.0.get(&part.id) else { return true };
        let v1::LogPart { stream, data, time, number, .. } = part;
        let chunk = v1::LogsChunk { stream, data, time, number };
        match reader.chunks.try_send(Ok(chunk)) {
            Ok(()) => true,
            Err(mpsc::error::TrySendError::Closed(_)) => {
                self.0.remove(&part.id);
                false
            }
            Err(mpsc::error::TrySendError::Full(_)) => {
                if let Some(reader) = self.0.remove(&part.id) {
                    let why = "the log stream was closed because it was read more slowly than the agent sends it";
                    reader.end(Some(Status::resource_exhausted(why)));
                }
                false
            }
        }
    }

    /// Ends a log. True if the agent has to hear that its end has arrived.
    pub(crate) fn end(&mut self, end: v1::LogEnd) -> bool {
        let Some(reader) = self.0.remove(&end.id) else { return false };
        let is_transfer = reader.is_transfer;
        reader.end(end.rejection.map(|found| match api::convert::rejection::from_proto(found) {
            Ok(rejection) | Err(rejection) => api::status::rejected(&rejection),
        }));
        is_transfer
    }

    /// Ends all logs with the session.
    pub(crate) fn end_all(&mut self) {
        self.0.clear();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures::StreamExt;

    #[tokio::test]
    async fn request_that_no_session_takes_is_no_empty_log() {
        let slot = node_core::limits::FairPool::new(1).open(None);
        let (commands, asked) = mpsc::channel(1);
        let request = v1::ReadLogsRequest::default();
        let mut stream = LogStream::begin(7, (&request, false), commands, (slot, 4)).await.unwrap();
        drop(asked);
        assert_eq!(stream.next().await.unwrap().unwrap_err().code(), tonic::Code::Unavailable);
    }

    /// Simulates an agent that sends as many parts as permitted.
    #[tokio::test]
    async fn slow_reader_gets_the_whole_log() {
        const PARTS: u64 = 40;
        let slot = node_core::limits::FairPool::new(1).open(None);
        let (commands, mut asked) = mpsc::channel(1);
        let request = v1::ReadLogsRequest::default();
        let mut stream = LogStream::begin(7, (&request, false), commands, (slot, 4)).await.unwrap();
        let Some(SessionCommand::Start(request, reader)) = asked.recv().await else {
            panic!("no start")
        };
        let mut readers = LogReaders::default();
        readers.add(7, reader);
        let (mut may, mut sent, mut read) = (u64::from(request.parts_ahead), 0, 0);
        assert_eq!(may, 4, "as many as the queue holds");
        while read < PARTS {
            // The agent sends all permitted parts before the reader takes one.
            while sent < may.min(PARTS) {
                let part = v1::LogPart { id: 7, ..v1::LogPart::default() };
                assert!(readers.pass(part), "part {sent} found a full queue");
                sent += 1;
            }
            assert!(stream.next().await.unwrap().is_ok());
            read += 1;
            while let Ok(SessionCommand::More(more)) = asked.try_recv() {
                may += u64::from(more.parts);
            }
        }
        readers.end(v1::LogEnd { id: 7, rejection: None });
        assert!(stream.next().await.is_none());
    }
}
