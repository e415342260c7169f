//! Gives a new certificate to a host whose last one has expired, after an operator's approval.
//!
//! TLS rejects an expired certificate, so the caller is anonymous. It sends that certificate and a request signed with
//! its key. Both are checked before the ledger is asked, so a stranger learns nothing and causes no entry in any log.

use super::{Enrol, admission::waiting};
use api::{reason::bad_field, v1};
use identity::Principal;
use model::{Caller, Command, Digest, InfrastructureCommand, Name, Reply};
use node_core::{access::AuthorizedCall, grpc_status::rejected};
use tonic::Status;

impl Enrol {
    pub(super) async fn readmit_host(
        &self,
        call: &AuthorizedCall<v1::ReadmitRequest>,
    ) -> Result<v1::EnrolResponse, Status> {
        let (tenant, host, agent_key) = self.proven_host(&call.request)?;
        self.0.linearize(call.deadline).await?;
        let request = InfrastructureCommand::RequestReadmission {
            tenant: tenant.clone(),
            host: host.clone(),
            agent_key,
        };
        let (caller, command) =
            (Caller::Node(self.0.node_id), Command::Infrastructure(Box::new(request)));
        // The agent asks until it is approved, and only the first request is worth a log entry.
        let reply = self.0.dry_run(caller.clone(), &command).result.map_err(rejected)?;
        if matches!(reply, Reply::Done { changed: true, .. }) {
            self.0.decided(caller, None, command, call.deadline).await?;
        }
        let (state, now) = self.0.fork();
        let row = state.host(&tenant, &host).filter(|row| row.agent_key == Some(agent_key));
        if !row.is_some_and(|row| row.is_readmitted(now)) {
            return Err(waiting(
                &format!("host {host} waits for approval, because its certificate has expired"),
                &format!("run `muster host approve {host} --tenant {tenant}`"),
            ));
        }
        tracing::info!(%tenant, %host, "replaced an expired certificate");
        let principal = Principal::Agent { tenant: tenant.clone(), host };
        let cert_pem = self.certify(&call.request.csr_pem, principal, Vec::new())?;
        Ok(self.response(cert_pem, Some(tenant.to_string())))
    }

    /// The tenant, host and key of the expired certificate, if the caller has that key.
    fn proven_host(&self, asked: &v1::ReadmitRequest) -> Result<(Name, Name, Digest), Status> {
        let key = identity::request_key_sha256(&asked.csr_pem).ok();
        let holder = self.0.authority.holder_of(&asked.cert_pem);
        let holder = holder.filter(|holder| Some(holder.key_sha256) == key);
        let Some(identity::Peer {
            principal: Principal::Agent { tenant, host },
            not_after_ms,
            key_sha256,
            ..
        }) = holder
        else {
            let message =
                "it is not signed with the key of a host's certificate from this control plane";
            return Err(rejected(bad_field("csr_pem", message, "join with a token")));
        };
        if self.0.clock.now().0 < not_after_ms {
            let message = "the certificate has not expired by the clock of the control node";
            return Err(rejected(bad_field("cert_pem", message, "check the clock of the host")));
        }
        Ok((tenant, host, Digest(key_sha256)))
    }
}
