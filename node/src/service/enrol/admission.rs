//! Finds the host that a joining machine is, and registers an unknown one.

use super::Enrol;
use api::{reason::WAITING_FOR_APPROVAL, v1};
use model::{
    Caller, Class, Digest, JoinDecision, JoinRequest, MachineId, Name, TokenKind, rejection::Code,
};
use node_core::{
    access::AuthorizedCall,
    grpc_status::{rejected, rejection},
};
use tonic::Status;

/// Hosts of a tenant that wait for approval. They spend no token, so nothing else limits them.
const PENDING_MAX: usize = 1_000;

impl Enrol {
    /// The name under which a machine joins. The secret of its token has been checked.
    pub(super) async fn admit(
        &self,
        call: &AuthorizedCall<v1::EnrolRequest>,
        token: &Name,
        (asked, key): (Name, Digest),
        source: Option<std::net::IpAddr>,
    ) -> Result<Name, Status> {
        let (state, now) = self.0.fork();
        let Some((token, TokenKind::Agent { tenant, rules })) =
            state.tokens.get(token).map(|token| (token, &token.kind))
        else {
            return Ok(asked);
        };
        // Spares keep asking with it, and each rejection by the log would be a write.
        if *rules.for_image && token.expires_at <= now {
            return Err(rejected(Code::TokenExpired.reject("the token has expired").at("token")));
        }
        let machine = machine_of(&call.request);
        let request = JoinRequest { token: &token.meta.name, rules, source, time: now };
        let caller = Caller::Node(self.0.node_id);
        let host = match state
            .admission(tenant, rules, (&asked, key), &machine)
            .map_err(rejected)?
        {
            JoinDecision::Joins(host) => return Ok(host),
            // The log rejects the token with its reason.
            JoinDecision::Waits(host) | JoinDecision::Unknown(host, _)
                if token.uses_left == 0 || token.expires_at <= now =>
            {
                return Ok(host);
            }
            JoinDecision::Waits(host) => {
                if let Some(command) = request.renewal(&state, tenant, &host) {
                    // The next request repeats a renewal that has failed.
                    drop(self.0.propose(caller, None, command, call.deadline).await);
                }
                host
            }
            JoinDecision::Unknown(name, mut annotations) => {
                if rules.approval && state.hosts_awaiting_approval(tenant) >= PENDING_MAX {
                    return Err(waiting(
                        &format!("{PENDING_MAX} other hosts wait for approval"),
                        "approve or delete some, or revoke their token",
                    ));
                }
                request.note(&state, &mut annotations);
                let command = state.claim_command((tenant, &name), annotations);
                let outcome = self.0.propose(caller, None, command, call.deadline).await?;
                match outcome.result {
                    // Another machine has taken the name meanwhile. The next request finds a free one.
                    Err(rejection) if matches!(rejection.code.as_str(), "CONFLICT" | "EXISTS") => {
                        return Err(api::status::overloaded());
                    }
                    Err(rejection) => return Err(rejected(rejection)),
                    Ok(_) if !rules.approval => return Ok(name),
                    Ok(_) => {}
                }
                name
            }
        };
        let message = format!("host {host} waits for approval, with the code {}", key.short_code());
        Err(waiting(&message, &format!("run `muster host approve {host}`")))
    }
}

pub(super) fn machine_of(request: &v1::EnrolRequest) -> MachineId {
    let short = |text: &str| text.chars().take(200).collect();
    MachineId { serial: short(&request.serial), uuid: short(&request.uuid) }
}

pub(super) fn waiting(message: &str, remedy: &str) -> Status {
    rejected(rejection(Class::FailedPrecondition, WAITING_FOR_APPROVAL, message, remedy))
}
