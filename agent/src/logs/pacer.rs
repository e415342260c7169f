//! Limits the bytes of logs that are on their way in a session, because renewals of the lease wait behind them.
//!
//! The node confirms each part in order. The limit grows while confirmations come as fast as ever, and shrinks when they
//! come later, because the parts then wait in a queue.

use std::collections::VecDeque;
use std::time::Duration;

use api::v1;
use tokio::sync::{Mutex, mpsc, watch};
use tokio::time::Instant;

/// The least limit fills a link of 128 kbit/s with a round trip of 1.5 s.
const LIMIT_BYTES_MIN: usize = 24 << 10;
const LIMIT_BYTES_MAX: usize = 512 << 10;
/// The bytes around the data of a part.
const FRAME_BYTES: usize = 64;
/// The time for which parts may wait in queues.
const QUEUE_MAX: Duration = Duration::from_millis(300);

/// The parts that the node has not confirmed.
struct Flight {
    /// Size and sending time of each.
    parts: VecDeque<(usize, Instant)>,
    bytes: usize,
    limit_bytes: usize,
    fastest: Duration,
}

/// Paces all logs of one session.
pub(super) struct LogPacer {
    /// Logs take turns, and their parts enter the queue in the order of `flight`.
    turn: Mutex<()>,
    flight: watch::Sender<Flight>,
}

impl Default for LogPacer {
    fn default() -> Self {
        let (limit_bytes, fastest) = (LIMIT_BYTES_MIN, Duration::MAX);
        let flight = Flight { parts: VecDeque::new(), bytes: 0, limit_bytes, fastest };
        Self { turn: Mutex::default(), flight: watch::Sender::new(flight) }
    }
}

impl LogPacer {
    /// Sends a part with so many bytes of data when there is room. `None` if the session has ended.
    pub(super) async fn send(
        &self,
        out: &mpsc::Sender<v1::AgentMessage>,
        part: v1::AgentMessage,
        bytes: usize,
    ) -> Option<()> {
        let _turn = self.turn.lock().await;
        let mut flight = self.flight.subscribe();
        drop(flight.wait_for(|flight| flight.bytes < flight.limit_bytes).await);
        let slot = out.reserve().await.ok()?;
        self.flight.send_modify(|flight| {
            flight.parts.push_back((bytes + FRAME_BYTES, Instant::now()));
            flight.bytes += bytes + FRAME_BYTES;
        });
        slot.send(part);
        Some(())
    }

    /// The node has confirmed the oldest part.
    pub(super) fn confirm(&self) {
        self.flight.send_modify(|flight| {
            let Some((bytes, sent_at)) = flight.parts.pop_front() else { return };
            let took = sent_at.elapsed();
            flight.fastest = flight.fastest.min(took);
            if took > flight.fastest + QUEUE_MAX {
                flight.limit_bytes = flight.limit_bytes.saturating_sub(bytes / 2);
            } else if flight.bytes >= flight.limit_bytes / 2 {
                // Only a limit that is in use shows what the link can carry.
                flight.limit_bytes += bytes;
            }
            flight.limit_bytes = flight.limit_bytes.clamp(LIMIT_BYTES_MIN, LIMIT_BYTES_MAX);
            flight.bytes -= bytes;
        });
    }
}
