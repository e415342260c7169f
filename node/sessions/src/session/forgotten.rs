//! Lets a machine that joined after a restored backup wait for approval. It gets no orders, so it keeps its jobs.

use super::Session;
use api::reason::WAITING_FOR_APPROVAL;
use consensus::Ledger;
use model::{Caller, CertifiedMachine, Class, Outcome, Revision, State};
use node_core::grpc_status::rejection;
use tonic::Status;

impl Session {
    /// Replaces the rejection of such a machine, which would stop its jobs. Any other rejection stays.
    pub(super) async fn spare_forgotten(
        &self,
        refused: Outcome,
        newest: Revision,
    ) -> Result<Outcome, Status> {
        let (context, (tenant, host)) = (self.sessions.context(), &self.host);
        let (key, issued_at) = (self.agent_key, self.issued_at);
        let machine = CertifiedMachine { key, issued_at, newest };
        if !context.ledger.read(|state| state.has_forgotten((tenant, host), machine)) {
            return Ok(refused);
        }
        let request = context.ledger.read(|state| state.request_of_forgotten((tenant, host), key));
        let caller = Caller::Node(context.node_id);
        // The agent asks every few seconds, so a rejected request must stay out of the log.
        let request = request.filter(|own| context.dry_run(caller.clone(), own).result.is_ok());
        let has_asked = request.is_some();
        if let Some(request) = request {
            drop(context.propose(caller, None, request, self.deadline()).await?);
        }
        let remedy = |state: &State| {
            if has_asked || state.host(tenant, host).is_some_and(|row| row.is_claimed_by(key)) {
                format!("run `muster host approve {host} --tenant {tenant}`")
            } else if state.tenants.contains(tenant) {
                format!("start its agent with a new token, and then delete the other host {host}")
            } else {
                format!("run `muster tenant create {tenant}`, and then approve the host")
            }
        };
        let remedy = context.ledger.read(remedy);
        let message =
            format!("host {host} joined after the restored backup, so it keeps its jobs and waits");
        let waits = rejection(Class::FailedPrecondition, WAITING_FOR_APPROVAL, &message, &remedy);
        Ok(Outcome { result: Err(waits), ..refused })
    }
}
