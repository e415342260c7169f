//! The turns of agents' downloads. They are apart from all others, so that an image for a thousand sites holds up
//! neither operators nor the copies between control nodes.
//!
//! An agent asks over the connection of its session, which costs no handshake. It gets a small image there. For a
//! large one, which would delay its lease, it is invited to open another connection. Ten thousand agents that
//! connected at once would all time out, so invitations are paced.

use std::{sync::Arc, time::Duration};
use tokio::{
    sync::{OwnedSemaphorePermit, Semaphore},
    time::{sleep, timeout},
};
use tonic::Status;

/// Small images that are sent at a time.
const SMALL_MAX: usize = 64;
/// Invitations within [`INVITATION`].
const INVITATIONS_MAX: usize = 64;
const INVITATION: Duration = Duration::from_millis(500);
/// Below the time that an agent waits for an answer.
pub(crate) const WAIT_MAX: Duration = Duration::from_secs(5);

/// All methods fail with RESOURCE_EXHAUSTED if no turn comes soon. The agent then tries again later.
pub(crate) struct AgentDownloads {
    small: Arc<Semaphore>,
    invitations: Arc<Semaphore>,
    large: Arc<Semaphore>,
}

impl AgentDownloads {
    pub(crate) fn new(large_max: usize) -> Self {
        let turns = |max: usize| Arc::new(Semaphore::new(max.min(Semaphore::MAX_PERMITS)));
        Self {
            small: turns(SMALL_MAX),
            invitations: turns(INVITATIONS_MAX),
            large: turns(large_max),
        }
    }

    /// Waits for the turn of a download over the connection of a session.
    pub(crate) async fn small(&self) -> Result<OwnedSemaphorePermit, Status> {
        turn(&self.small).await
    }

    /// Waits for the turn of a download over its own connection.
    pub(crate) async fn large(&self) -> Result<OwnedSemaphorePermit, Status> {
        turn(&self.large).await
    }

    /// Waits until an agent may connect for a large download.
    pub(crate) async fn invite(&self) -> Result<(), Status> {
        let invitation = turn(&self.invitations).await?;
        if self.large.available_permits() == 0 {
            return Err(api::status::overloaded());
        }
        tokio::spawn(async move {
            sleep(INVITATION).await;
            drop(invitation);
        });
        Ok(())
    }
}

async fn turn(turns: &Arc<Semaphore>) -> Result<OwnedSemaphorePermit, Status> {
    let turn = timeout(WAIT_MAX, turns.clone().acquire_owned()).await;
    turn.ok().and_then(Result::ok).ok_or_else(api::status::overloaded)
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::time::Instant;

    #[tokio::test(start_paused = true)]
    async fn invitations_are_paced_and_end_while_all_large_downloads_run() {
        let (downloads, began) = (AgentDownloads::new(1), Instant::now());
        for _ in 0..=2 * INVITATIONS_MAX {
            downloads.invite().await.unwrap();
        }
        assert_eq!(began.elapsed(), 2 * INVITATION);
        let running = downloads.large().await.unwrap();
        assert_eq!(downloads.invite().await.unwrap_err().code(), tonic::Code::ResourceExhausted);
        assert!(downloads.large().await.is_err());
        assert!(downloads.small().await.is_ok(), "small images do not wait for large ones");
        drop(running);
        downloads.invite().await.unwrap();
    }
}
