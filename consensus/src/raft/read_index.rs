//! Linearizable reads: all waiting reads share one confirmation of the leader.
//!
//! A read needs a confirmation that started after it. So reads that arrive during a confirmation
//! wait for the next one. The cost is one exchange with a majority per round, however many reads
//! there are.

use crate::{
    Error, Method,
    raft::{
        backoff::{back_off, try_until},
        core::{LeaderConfirmation, LedgerCore},
        pace::Heartbeat,
    },
    transport::messages::{ForwardAnswer, ForwardRequest},
};
use std::{sync::Arc, time::Duration};
use tokio::{
    sync::{mpsc, oneshot},
    time::Instant,
};

/// This many reads may wait for a confirmation.
const READS_MAX: usize = 16_384;

struct WaitingRead {
    deadline: Instant,
    answer: oneshot::Sender<Result<LeaderConfirmation, Error>>,
}

/// Requests confirmations. Clones share the rounds.
#[derive(Clone)]
pub(crate) struct ReadIndex {
    readers: mpsc::Sender<WaitingRead>,
}

impl ReadIndex {
    /// Creates it with its worker, which the caller must spawn.
    pub(crate) fn new(core: Arc<LedgerCore>) -> (Self, impl Future<Output = ()> + Send + 'static) {
        let (readers, waiting) = mpsc::channel(READS_MAX);
        (Self { readers }, rounds(core, waiting))
    }

    /// Waits for a confirmation that starts after this call. A state that has applied its index
    /// contains every write acknowledged before the call.
    pub(crate) async fn confirmed(&self, deadline: Instant) -> Result<LeaderConfirmation, Error> {
        let (answer, confirmed) = oneshot::channel();
        self.readers.try_send(WaitingRead { deadline, answer }).map_err(|error| match error {
            mpsc::error::TrySendError::Full(_) => Error::Overloaded,
            mpsc::error::TrySendError::Closed(_) => Error::Stopped,
        })?;
        match tokio::time::timeout_at(deadline, confirmed).await {
            Ok(Ok(answer)) => answer,
            Ok(Err(_)) if self.readers.is_closed() || Instant::now() < deadline => {
                Err(Error::Stopped)
            }
            // The worker drops a read whose deadline has passed, perhaps before this timer fires.
            Ok(Err(_)) | Err(_) => Err(Error::NotLeader { hint: None }),
        }
    }
}

async fn rounds(core: Arc<LedgerCore>, mut waiting: mpsc::Receiver<WaitingRead>) {
    let mut readers: Vec<WaitingRead> = Vec::new();
    let mut pauses = 0;
    loop {
        if readers.is_empty() {
            match waiting.recv().await {
                Some(reader) => readers.push(reader),
                None => return,
            }
        }
        while readers.len() < READS_MAX
            && let Ok(reader) = waiting.try_recv()
        {
            readers.push(reader);
        }
        let now = Instant::now();
        readers.retain(|reader| reader.deadline > now && !reader.answer.is_closed());
        let Some(deadline) = readers.iter().map(|reader| reader.deadline).max() else { continue };
        match round(&core, Heartbeat::Now, try_until(deadline)).await {
            Ok(confirmed) => {
                pauses = 0;
                readers.drain(..).for_each(|reader| drop(reader.answer.send(Ok(confirmed))));
            }
            Err(Error::Stopped) if core.is_stopped() => {
                for reader in readers.drain(..) {
                    drop(reader.answer.send(Err(Error::Stopped)));
                }
            }
            // A read has no effect, so it is repeated until its deadline.
            Err(_) => back_off(&core, &mut pauses, deadline).await,
        }
    }
}

/// Asks the leader once for a confirmation.
pub(crate) async fn round(
    core: &LedgerCore,
    heartbeat: Heartbeat,
    deadline: Instant,
) -> Result<LeaderConfirmation, Error> {
    let (at, clock) = (Instant::now(), core.clocks.own());
    let (node, lease_ttl_ms) = (core.node_id, core.leases.ttl_ms());
    let confirmed = |index, lease_ttl_ms: Option<u64>, unbroken| LeaderConfirmation {
        unbroken,
        at,
        clock,
        index,
        lease_ttl: lease_ttl_ms.map(Duration::from_millis),
    };
    match core.leader() {
        Some((id, _)) if id == node => {
            Ok(confirmed(core.read_index(heartbeat, deadline).await?, lease_ttl_ms, Duration::ZERO))
        }
        Some(leader) => {
            let leader_id = leader.0;
            let request = |deadline_ms| match heartbeat {
                Heartbeat::Now => ForwardRequest::Linearize { node, lease_ttl_ms, deadline_ms },
                Heartbeat::Next => {
                    ForwardRequest::LinearizeAtRest { node, lease_ttl_ms, deadline_ms }
                }
            };
            let of_leader = |index, lease_ttl_ms: Option<u64>, unbroken| {
                if let Some(ttl_ms) = lease_ttl_ms {
                    core.leases.note_ttl(leader_id, Duration::from_millis(ttl_ms));
                }
                Ok(confirmed(index, lease_ttl_ms, unbroken))
            };
            match core.ask_leader(leader, Method::Linearize, request, deadline).await {
                Ok(ForwardAnswer::Index { index, lease_ttl_ms }) => {
                    of_leader(index, lease_ttl_ms, Duration::ZERO)
                }
                Ok(ForwardAnswer::IndexWithTime { index, lease_ttl_ms, unbroken }) => {
                    of_leader(index, lease_ttl_ms, unbroken)
                }
                Ok(ForwardAnswer::Failed(error)) => Err(error),
                Ok(
                    ForwardAnswer::Outcome(_)
                    | ForwardAnswer::Outcomes(_)
                    | ForwardAnswer::Changed
                    | ForwardAnswer::StateHashes(_)
                    | ForwardAnswer::Clocks(_)
                    | ForwardAnswer::FeatureLevelMax(_)
                    | ForwardAnswer::Panics { .. },
                )
                | Err(_) => Err(Error::Unknown),
            }
        }
        None => Err(Error::NotLeader { hint: None }),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn read_that_is_dropped_at_its_deadline_does_not_report_a_stopping_node() {
        let (readers, mut waiting) = mpsc::channel(1);
        let (reads, deadline) = (ReadIndex { readers }, Instant::now() + Duration::from_secs(1));
        let mut read = std::pin::pin!(reads.confirmed(deadline));
        assert!(futures::poll!(&mut read).is_pending());
        tokio::time::advance(Duration::from_secs(1)).await;
        drop(waiting.try_recv().unwrap());
        assert_eq!(read.await.unwrap_err(), Error::NotLeader { hint: None });
    }
}
