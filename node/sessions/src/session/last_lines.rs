//! Asks the agent for the last lines of its failed jobs, one failure at a time, and stores them beside the session.

use super::{AgentGone, Session};
use api::v1::{self, control_message};
use model::retry::Backoff;
use std::time::Duration;
use tokio::time::{sleep, timeout};

/// Storing the last lines of a failure may take this long. It is also the first pause before the agent is asked again.
const RETRY: Duration = Duration::from_secs(30);

impl Session {
    /// Asks for the first failure.
    pub(super) async fn request_last_lines(&mut self) -> Result<(), AgentGone> {
        self.send(request(false)).await
    }

    /// Stores a failure, and then asks for the next one. Failures that were not asked for are dropped.
    pub(super) fn accept_last_lines(&self, report: v1::LastLinesReport) {
        let Ok(mut turn) = self.last_lines_turn.clone().try_lock_owned() else { return };
        let (context, host) = (self.sessions.context().clone(), self.host.clone());
        // A strong sender would keep the stream of an ended session open.
        let out = self.out.downgrade();
        tokio::spawn(async move {
            let keep = Box::pin(crate::last_lines::keep(&context, &host, report));
            let taken = timeout(RETRY, keep).await.unwrap_or(false);
            let failed = if taken { 0 } else { turn.saturating_add(1) };
            *turn = failed;
            if !taken {
                // The pause grows, because each attempt costs a metered host 4 KiB.
                sleep(Backoff::new(RETRY, RETRY.saturating_mul(128)).pause(failed - 1)).await;
            }
            drop(turn);
            if let Some(out) = out.upgrade() {
                let message = v1::ControlMessage { message: Some(request(taken)) };
                // It fails with the session, and the next one asks again.
                drop(timeout(RETRY, out.send(Ok(Box::new(message)))).await);
            }
        });
    }
}

fn request(taken: bool) -> control_message::Message {
    control_message::Message::LastLinesRequest(v1::LastLinesRequest { taken })
}
