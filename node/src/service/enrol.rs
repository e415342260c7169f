//! Issues certificates: the first one for a join token, and renewals for callers with a
//! certificate. Any caller can read the authority's certificate.
//!
//! The token is spent through the ledger, so each use counts once across all nodes. The request is
//! validated before, so that a malformed one spends no token. The id of a control node is the
//! revision at which its token was spent, which makes it unique. A repeated request gets the same
//! id.
//!
//! A renewed certificate is for the key that the connection proved. So a renewal is useless without
//! the private key, and the state still recognizes a host's machine by its key. A host that may not
//! open a session gets no certificate. For a host whose certificate has expired see `readmission`.

mod admission;
pub(crate) mod expiry;
mod readmission;

use api::{
    reason::bad_field,
    v1::{self, enrol_server::Enrol as Service},
};
use consensus::Ledger;
use identity::{CertificateSpec, JoinToken, Principal, random_serial};
use model::{
    Caller, Class, Command, Digest, HostProfile, Name, RequestId, Revision, State, TokenKind,
    rejection::Code,
};
use node_core::{NodeContext, context::peers_of, grpc_status, grpc_status::rejected};
use sha2::{Digest as _, Sha256};
use tonic::{Request, Response, Status};

/// The service.
pub(crate) struct Enrol(pub(crate) NodeContext);

#[tonic::async_trait]
impl Service for Enrol {
    async fn get_authority(
        &self,
        request: Request<v1::GetAuthorityRequest>,
    ) -> Result<Response<v1::Authority>, Status> {
        let (call, authority) = (self.0.granted(request)?, &self.0.authority);
        let ca_pem = if call.request.lasting {
            let copy = authority.lasting_certificate_pem(self.0.clock.now().0, &*self.0.entropy);
            copy.map_err(|error| Status::internal(error.to_string()))?
        } else {
            authority.certificate_pem()
        };
        let version = if call.key.is_some() { env!("CARGO_PKG_VERSION") } else { "" }.to_owned();
        let cluster_id = self.0.cluster_id.to_string();
        Ok(Response::new(v1::Authority { ca_pem, cluster_id, version }))
    }

    async fn enrol(
        &self,
        request: Request<v1::EnrolRequest>,
    ) -> Result<Response<v1::EnrolResponse>, Status> {
        let connection = request.extensions().get::<node_core::access::ConnectionInfo>();
        let source = connection.and_then(|connection| connection.source);
        let call = self.0.granted(request)?;
        let asked = &call.request;
        let mut enrolment = self.enrolment(asked)?;
        self.0.linearize(call.deadline).await?;
        let denied =
            |status: &Status| node_core::audit::denied(&self.0, None, ("enrol", None), status);
        let kind = self.kind_of(&enrolment.token, asked.kind()).inspect_err(denied)?;
        if matches!(kind, TokenKind::Agent { .. }) != enrolment.host.is_some() {
            let message = "host is required for an agent and not allowed for others";
            return Err(rejected(bad_field("host", message, "set host for an agent only")));
        }
        super::join::check_feature_level(&self.0, asked.rules_max)?;
        // An invalid request must spend no token. Only a signature checks the names that a control node asks for.
        if matches!(kind, TokenKind::Node) {
            self.sign(asked, Principal::Node { id: 0 })?;
        }
        let key = identity::request_key_sha256(&asked.csr_pem).map_err(bad_request)?;
        if let Some(host) = enrolment.host.take() {
            enrolment.host =
                Some(self.admit(&call, &enrolment.id, (host, Digest(key)), source).await?);
        }
        let level = self.0.ledger.read(|state| state.globals.feature_level);
        let command = Command::UseToken {
            id: enrolment.id,
            secret_hash: enrolment.token.hash().to_string(),
            host: enrolment.host.clone(),
            key: Digest(key),
            machine: admission::machine_of(asked).fingerprint(level).into(),
        };
        // The caller has no identity yet, so this node proposes for it.
        let caller = Caller::Node(self.0.node_id);
        let spent = self.0.decided(caller, enrolment.request_id, command, call.deadline).await;
        let (revision, _reply) = spent.inspect_err(denied)?;
        let (principal, node_id, tenant) = new_principal(&kind, enrolment.host, revision)?;
        let cert_pem = self.sign(asked, principal)?;
        tracing::info!(kind = ?asked.kind(), revision = revision.0, "issued the first certificate");
        Ok(Response::new(v1::EnrolResponse { node_id, ..self.response(cert_pem, tenant) }))
    }

    async fn renew(
        &self,
        request: Request<v1::RenewRequest>,
    ) -> Result<Response<v1::EnrolResponse>, Status> {
        let call = self.0.granted(request)?;
        let (principal, tenant) = named(&call.caller)?;
        let cert_pem = self.certify(&call.request.csr_pem, principal, Vec::new())?;
        let key = identity::key_sha256(&cert_pem);
        let key = Digest(key.map_err(|error| Status::internal(error.to_string()))?);
        if call.key != Some(key) {
            let message = "the key of the request does not match the caller's certificate";
            let remedy = "make the request with the key that the certificate is for";
            return Err(rejected(bad_field("csr_pem", message, remedy)));
        }
        self.0.linearize(call.deadline).await?;
        let denied = |status: Status| call.denied(&self.0, status);
        match &call.caller {
            Caller::Agent { tenant, host } => {
                self.check_machine(tenant, host, key).map_err(denied)?
            }
            Caller::Operator(operator) => {
                self.check_role(operator).map_err(denied)?;
                let entry = node_core::audit::Entry::new("operator.renew", "");
                node_core::audit::note(&self.0, &call.caller, entry);
            }
            Caller::Node(_) | Caller::System | Caller::Person { .. } | Caller::Source { .. } => {}
        }
        tracing::info!(caller = ?call.caller, "renewed a certificate");
        Ok(Response::new(self.response(cert_pem, tenant)))
    }

    async fn readmit(
        &self,
        request: Request<v1::ReadmitRequest>,
    ) -> Result<Response<v1::EnrolResponse>, Status> {
        let call = self.0.granted(request)?;
        self.readmit_host(&call).await.map(Response::new)
    }
}

/// A parsed enrolment request.
struct ParsedEnrolment {
    token: JoinToken,
    id: Name,
    host: Option<Name>,
    request_id: Option<RequestId>,
}

impl Enrol {
    fn response(&self, cert_pem: String, tenant: Option<String>) -> v1::EnrolResponse {
        v1::EnrolResponse {
            cert_pem,
            ca_pem: self.0.authority.certificate_pem(),
            cluster_id: self.0.cluster_id.to_string(),
            peers: peers_of(&self.0),
            node_id: None,
            tenant,
            feature_level: self.0.ledger.read(|state| state.globals.feature_level),
        }
    }

    fn enrolment(&self, asked: &v1::EnrolRequest) -> Result<ParsedEnrolment, Status> {
        let token: JoinToken = asked.token.parse().map_err(|bad: identity::TokenError| {
            rejected(bad_field("token", bad, "copy the full token as it was printed"))
        })?;
        if token.authority_sha256() != self.0.authority.sha256() {
            let message = "the token belongs to another control plane";
            return Err(rejected(bad_field(
                "token",
                message,
                "ask a node of the token's control plane",
            )));
        }
        let id = Name::new(token.id()).map_err(|_| unknown_token())?;
        let host = asked.host.as_deref().map(Name::new).transpose();
        let host = host.map_err(|bad| {
            rejected(bad_field("host", bad, "choose a name such as edge-1 for the host"))
        })?;
        let request_id = api::request_id::parse(&asked.request_id).map_err(rejected)?;
        let request_id = request_id.map(|id| bind_request_id(id, asked));
        Ok(ParsedEnrolment { token, id, host, request_id })
    }

    /// Checks the token and returns its kind, if it fits the request. Reveals nothing to a caller
    /// without the secret.
    fn kind_of(&self, token: &JoinToken, asked: v1::EnrolKind) -> Result<TokenKind, Status> {
        let id = Name::new(token.id()).map_err(|_| unknown_token())?;
        let known = self.0.ledger.read(|state| state.tokens.get(&id).cloned());
        let known = known.ok_or_else(unknown_token)?;
        let hash: identity::TokenHash = known.secret_hash.parse().map_err(|_| unknown_token())?;
        if !hash.verify(token) {
            return Err(unknown_token());
        }
        // With this reason an agent keeps asking.
        let confirmed = self.0.ledger.read(|state| state.check_confirmed(&known));
        confirmed.map_err(|off| admission::waiting(&off.message, &off.remedy))?;
        let fits = matches!(
            (&known.kind, asked),
            (TokenKind::Node, v1::EnrolKind::Node)
                | (TokenKind::Agent { .. }, v1::EnrolKind::Agent)
                | (TokenKind::Operator { .. }, v1::EnrolKind::Operator)
        );
        if fits {
            Ok(known.kind)
        } else {
            let message = "the token is for another kind of caller";
            Err(rejected(Code::TokenKind.reject(message).at("token")))
        }
    }

    fn sign(&self, asked: &v1::EnrolRequest, principal: Principal) -> Result<String, Status> {
        let is_node = matches!(principal, Principal::Node { .. });
        let server_names = if is_node && asked.kind() == v1::EnrolKind::Node {
            asked.server_names.clone()
        } else {
            Vec::new()
        };
        self.certify(&asked.csr_pem, principal, server_names)
    }

    fn certify(
        &self,
        csr_pem: &str,
        principal: Principal,
        server_names: Vec<String>,
    ) -> Result<String, Status> {
        let serial =
            random_serial(&*self.0.entropy).map_err(|error| Status::internal(error.to_string()))?;
        let issue =
            CertificateSpec { principal, serial, now_ms: self.0.clock.now().0, server_names };
        self.0.authority.sign(csr_pem, &issue).map_err(bad_request)
    }

    /// Rejects a machine that could not open a session as the host, with the same reason: the host
    /// is deleted or distrusted, or another machine has replaced it.
    fn check_machine(&self, tenant: &Name, host: &Name, agent_key: Digest) -> Result<(), Status> {
        let node = self.0.node_id;
        let (tenant, host, profile) = (tenant.clone(), host.clone(), Box::<HostProfile>::default());
        let command = Command::ConnectHost { tenant, host, node, agent_key, profile };
        let outcome = self.0.dry_run(Caller::Node(node), &command);
        outcome.result.map(drop).map_err(rejected)
    }
}

impl Enrol {
    /// Rejects an operator without any role. So a stolen key becomes useless when its certificate
    /// expires, after an admin removed its roles.
    fn check_role(&self, operator: &Name) -> Result<(), Status> {
        let bound = |state: &State| state.bindings_of(operator).next().is_some();
        if self.0.ledger.read(bound) {
            Ok(())
        } else {
            Err(grpc_status::of_denied(node_core::grpc_status::AccessError::NotVisible))
        }
    }
}

/// The principal of a caller's certificate, and the tenant of an agent.
fn named(caller: &Caller) -> Result<(Principal, Option<String>), Status> {
    Ok(match caller {
        Caller::Operator(operator) => (Principal::Operator { name: operator.clone() }, None),
        Caller::Agent { tenant, host } => {
            let principal = Principal::Agent { tenant: tenant.clone(), host: host.clone() };
            (principal, Some(tenant.to_string()))
        }
        // Only the provider knows whether the person still has an account.
        Caller::Person { .. } => {
            return Err(rejected(grpc_status::rejection(
                Class::PermissionDenied,
                grpc_status::CALLER,
                "the certificate of a sign-in through an identity provider cannot be renewed",
                "sign in again with `muster login`",
            )));
        }
        Caller::Node(_) | Caller::System | Caller::Source { .. } => {
            return Err(Status::internal("the caller is neither operator nor agent"));
        }
    })
}

/// The principal of the new caller, with its node id or its tenant.
fn new_principal(
    kind: &TokenKind,
    host: Option<Name>,
    revision: Revision,
) -> Result<(Principal, Option<u64>, Option<String>), Status> {
    Ok(match (kind, host) {
        (TokenKind::Node, None) => (Principal::Node { id: revision.0 }, Some(revision.0), None),
        (TokenKind::Agent { tenant, .. }, Some(host)) => {
            let principal = Principal::Agent { tenant: tenant.clone(), host };
            (principal, None, Some(tenant.to_string()))
        }
        (TokenKind::Operator { name: operator }, None) => {
            (Principal::Operator { name: operator.clone() }, None, None)
        }
        _ => return Err(Status::internal("the token does not match the request")),
    })
}

/// Binds a request id to the token and the key, because the response to a repeated request contains
/// a certificate.
fn bind_request_id(id: RequestId, asked: &v1::EnrolRequest) -> RequestId {
    let mut hash = Sha256::new();
    hash.update(id.unique.to_be_bytes());
    for part in [&asked.token, &asked.csr_pem, asked.host.as_ref().unwrap_or(&String::new())] {
        hash.update((part.len() as u64).to_be_bytes());
        hash.update(part.as_bytes());
    }
    let hash: [u8; 32] = hash.finalize().into();
    let unique = hash.iter().take(16).fold(0, |number: u128, byte| number << 8 | u128::from(*byte));
    RequestId::new(id.at, unique)
}

fn bad_request(bad: identity::Error) -> Status {
    rejected(bad_field("csr_pem", bad, "send a PEM request for an ECDSA P-256 key"))
}

fn unknown_token() -> Status {
    let message = "the token is unknown, used up or invalid";
    let remedy = "ask an admin of the control plane for a new token";
    rejected(grpc_status::rejection(Class::Unauthenticated, grpc_status::TOKEN, message, remedy))
}
