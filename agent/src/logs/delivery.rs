//! Takes the parts of one log to the node, in as many sessions as that needs.
//!
//! A part is kept until the node confirms it. When the session ends, the log waits for a request that continues it.
//! A log that was requested without a `transfer` ends with the session.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use api::v1::{self, agent_message::Message};
use tokio::sync::{Semaphore, mpsc, watch};
use tokio::time::sleep;

use super::{AgentMessages, pacer::LogPacer};
use crate::control::message;

/// Time for which a log waits without a session. The node may notice the end of that session later than the agent.
const KEPT: Duration = api::limits::HOST_WAIT_MAX.saturating_mul(2);

/// A message of a log, still without the id of a request.
#[derive(Clone)]
pub(super) enum LogItem {
    Part(v1::LogPart),
    End(v1::LogEnd),
}

/// The request that a log answers at present.
#[derive(Clone)]
pub(super) struct LogRoute {
    id: u64,
    out: AgentMessages,
    /// The parts that may be sent ahead of the reader, and their most; `None` if the node does not set a limit.
    window: Option<(Arc<Semaphore>, usize)>,
    /// `None` if the node confirms nothing.
    pacer: Option<Arc<LogPacer>>,
}

impl LogRoute {
    pub(super) fn new(asked: &v1::LogRequest, out: AgentMessages, pacer: &Arc<LogPacer>) -> Self {
        let parts_max = usize::try_from(asked.parts_ahead).ok().filter(|parts| *parts > 0);
        let parts_max = parts_max.map(|parts| parts.min(Semaphore::MAX_PERMITS));
        let window = parts_max.map(|parts| (Arc::new(Semaphore::new(parts)), parts));
        Self { id: asked.id, out, window, pacer: asked.transfer.map(|_| pacer.clone()) }
    }

    /// The reader has processed more parts.
    pub(super) fn allow(&self, parts: u32) {
        if let Some((window, parts_max)) = &self.window {
            let room = parts_max.saturating_sub(window.available_permits());
            window.add_permits(room.min(usize::try_from(parts).unwrap_or(usize::MAX)));
        }
    }

    /// `None` if the session has ended.
    async fn send(&self, item: LogItem) -> Option<()> {
        let id = self.id;
        let part = match item {
            LogItem::Part(part) => v1::LogPart { id, ..part },
            LogItem::End(end) => {
                let end = Message::LogEnd(v1::LogEnd { id, ..end });
                return self.out.send(message(end)).await.ok();
            }
        };
        if let Some((window, _)) = &self.window {
            window.acquire().await.ok()?.forget();
        }
        let bytes = part.data.len();
        match &self.pacer {
            Some(pacer) => pacer.send(&self.out, message(Message::LogPart(part)), bytes).await,
            None => self.out.send(message(Message::LogPart(part))).await.ok(),
        }
    }
}

/// The messages of one log.
pub(super) struct LogDelivery {
    items: mpsc::Receiver<LogItem>,
    /// Those that were taken from `items`, and that the node may not have.
    unconfirmed: VecDeque<LogItem>,
    /// Number of the last part that was taken.
    taken: u64,
    /// Number of the last part that the node has.
    confirmed: Arc<AtomicU64>,
}

impl LogDelivery {
    pub(super) fn new(items: mpsc::Receiver<LogItem>, confirmed: Arc<AtomicU64>) -> Self {
        Self { items, unconfirmed: VecDeque::new(), taken: 0, confirmed }
    }

    /// Sends the log along the newest route. `None` stands for the time between two sessions.
    pub(super) async fn run(mut self, mut routes: watch::Receiver<Option<LogRoute>>) {
        loop {
            let route = routes.borrow_and_update().clone();
            let work = async {
                match &route {
                    Some(route) if route.pacer.is_some() => {
                        self.send_numbered(route).await;
                        // The node cancels the log when it has the end.
                        std::future::pending::<()>().await;
                    }
                    Some(route) => {
                        while let Some(item) = self.items.recv().await
                            && route.send(item).await.is_some()
                        {}
                    }
                    None => sleep(KEPT).await,
                }
            };
            tokio::select! {
                biased;
                changed = routes.changed() => if changed.is_err() { return },
                () = work => return,
            }
        }
    }

    /// Sends all that is not confirmed, and then the rest. It may be dropped at any point.
    async fn send_numbered(&mut self, route: &LogRoute) -> Option<()> {
        let mut next = 0_usize;
        loop {
            let confirmed = self.confirmed.load(Ordering::Relaxed);
            while matches!(self.unconfirmed.front(), Some(LogItem::Part(part)) if part.number <= confirmed)
            {
                self.unconfirmed.pop_front();
                next = next.saturating_sub(1);
            }
            if next == self.unconfirmed.len() {
                let mut item = self.items.recv().await?;
                if let LogItem::Part(part) = &mut item {
                    self.taken += 1;
                    part.number = self.taken;
                }
                self.unconfirmed.push_back(item);
            }
            route.send(self.unconfirmed.get(next)?.clone()).await?;
            next += 1;
        }
    }
}
