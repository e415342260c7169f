//! Continues a log in the next session of its host, so that its reader notices neither a stall nor a break of the link.
//!
//! The agent numbers the parts, and keeps those that no node has confirmed.

use super::open_on;
use api::{BoxStream, limits::HOST_WAIT_MAX, reason::HOST_NOT_CONNECTED, status::ClientError, v1};
use consensus::Ledger;
use futures::{TryStreamExt, stream};
use model::{Contact, HostState, NodeId, State};
use node_core::rows::{HostKey, node_of_agent};
use node_sessions::Sessions;
use std::time::Duration;
use tokio::time::{Instant, sleep};
use tonic::Status;

/// Time between two looks for the host's next session.
const LOOK_EVERY: Duration = Duration::from_millis(500);
/// A log that stays open for this time has continued, even if it is quiet.
const SETTLED: Duration = Duration::from_secs(5);

type Chunks = BoxStream<'static, Result<v1::LogsChunk, Status>>;

/// A log on its way to its reader.
struct Transfer {
    sessions: Sessions,
    host: HostKey,
    asked: v1::ReadLogsRequest,
    id: u64,
    /// Parts that the reader has got.
    parts: u64,
    /// Whether a follower has all stored output.
    is_live: bool,
    chunks: Chunks,
}

/// Opens a log on a host whose session is at `node`.
pub(super) async fn open(
    sessions: &Sessions,
    host: HostKey,
    node: NodeId,
    mut asked: v1::ReadLogsRequest,
) -> Result<Chunks, Status> {
    let id = sessions.request_id();
    asked.transfer = Some(v1::LogTransfer { id, parts: 0 });
    let chunks = open_on(sessions, host.clone(), node, asked.clone()).await?;
    let sessions = sessions.clone();
    let transfer = Transfer { sessions, host, asked, id, parts: 0, is_live: false, chunks };
    Ok(Box::pin(stream::try_unfold(transfer, |mut transfer| async move {
        let chunk = transfer.next().await?;
        Ok::<_, Status>(chunk.map(|chunk| (chunk, transfer)))
    })))
}

impl Transfer {
    async fn next(&mut self) -> Result<Option<v1::LogsChunk>, Status> {
        let mut give_up_at = None;
        let chunk = loop {
            let began = Instant::now();
            match self.chunks.try_next().await {
                Ok(Some(chunk)) => break chunk,
                Ok(None) => return Ok(None),
                Err(status) if is_interruption(&status) => {
                    give_up_at =
                        give_up_at.filter(|_| !self.asked.follow || began.elapsed() < SETTLED);
                    let until = *give_up_at.get_or_insert_with(|| Instant::now() + HOST_WAIT_MAX);
                    // This gives back its slot.
                    self.chunks = Box::pin(stream::empty());
                    self.chunks = Box::pin(self.open_again(until)).await?;
                }
                Err(status) => return Err(status),
            }
        };
        self.is_live |= chunk.data.is_empty();
        self.parts += 1;
        if chunk.number != self.parts {
            // The reader must get neither a gap nor a repetition.
            return Err(api::status::host_not_connected());
        }
        Ok(Some(v1::LogsChunk { number: 0, ..chunk }))
    }

    async fn open_again(&mut self, until: Instant) -> Result<Chunks, Status> {
        self.asked.transfer = Some(v1::LogTransfer { id: self.id, parts: self.parts });
        let (context, (tenant, name)) = (self.sessions.context(), &self.host);
        let contact = |state: &State| {
            let row = state.host(tenant, name).filter(|row| row.state != HostState::Untrusted);
            row.map(|row| row.contact)
        };
        while Instant::now() < until && !context.stop.is_cancelled() {
            sleep(LOOK_EVERY).await;
            match context.ledger.read(contact) {
                Some(Contact::Connected { .. }) => {
                    // An upgrade that fails brings back the agent before it.
                    let node = context.ledger.read(|state| node_of_agent(state, tenant, name))?;
                    let (host, asked) = (self.host.clone(), self.asked.clone());
                    match open_on(&self.sessions, host, node, asked).await {
                        Err(status) if is_interruption(&status) => {}
                        opened => return opened,
                    }
                }
                // A host that has sent nothing was probably gone before the request. A follower wants to hear of
                // the loss, and asks again by itself.
                Some(Contact::Lost { .. }) if self.parts > 0 && !self.is_live => {}
                Some(Contact::Lost { .. } | Contact::Never) | None => break,
            }
        }
        Err(api::status::host_not_connected())
    }
}

/// Whether the session has ended, or the connection to its node. An error of a connection has no reason.
fn is_interruption(status: &Status) -> bool {
    let reason = ClientError::from(status.clone()).reason;
    reason.is_empty() || reason == HOST_NOT_CONNECTED
}
