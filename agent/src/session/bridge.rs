//! Renews the lease of a broken session until the next one is admitted.
//!
//! A new session needs an entry in the log, for which thousands of agents may be waiting. The node that held the last
//! session renews its lease from memory.

use api::network::RpcChannel;
use api::v1::{self, agents_client::AgentsClient};
use tokio::time::{Instant, sleep_until, timeout_at};
use tonic::Code;

use super::{SessionClient, SessionEvent, progress::ANSWER};

impl SessionClient {
    /// Renews the lease of `session` over `calls`, until the node refuses or the lease has ended.
    pub(super) async fn bridge(&self, calls: RpcChannel, session: u64) {
        let mut client = AgentsClient::new(calls);
        loop {
            let (sent_at, ends_at) = (Instant::now(), self.lease().ends_at());
            if sent_at >= ends_at {
                return;
            }
            // Read before sending, so that the agent's lease never ends later than control's.
            let at_boot_ms = self.driver.boottime_ms();
            let request = v1::RenewLeaseRequest { session, incarnation: self.incarnation.clone() };
            let next = match timeout_at(ends_at, client.renew(request)).await {
                Ok(Ok(answer)) => {
                    let ttl_ms = answer.into_inner().ttl_ms;
                    self.lease().note_grant(sent_at, ttl_ms);
                    let renewed = SessionEvent::Renewed { at_boot_ms, ttl_ms };
                    if self.events.send(renewed).await.is_err() {
                        return;
                    }
                    self.lease().next_renewal(sent_at, true)
                }
                Ok(Err(status)) if !is_final(status.code()) => sent_at + ANSWER,
                Ok(Err(_)) | Err(_) => return,
            };
            sleep_until(next).await;
        }
    }
}

/// Whether the node will never renew this lease.
fn is_final(code: Code) -> bool {
    matches!(code, Code::FailedPrecondition | Code::PermissionDenied)
}
