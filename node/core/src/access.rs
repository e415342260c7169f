//! Decides whether a caller may make a call. No other module does.
//!
//! [`AccessLayer`] wraps all services of a port. It finds the caller in the connection and the
//! requirement in `api::access`. It rejects calls that need no look at the request: a wrong kind of
//! caller, a missing role in the cluster, a method that states no access.
//!
//! A role in a tenant can be checked only in the decoded request. So a service gets its request
//! from [`NodeContext::granted_in_tenant`] or [`NodeContext::granted`] only, and checks further
//! documents with [`AuthorizedCall::require`]. If a service called none of them, the layer withholds its
//! response.
//!
//! `rules` has the rules, and `limited` admits limited roles. Long streams are authorized repeatedly: [`NodeContext::while_granted`].

mod deployer;
mod layer;
mod limited;
mod narrowed;
mod rules;
pub mod span;
mod stream_auth;
#[cfg(test)]
mod tests;
mod tokens;

use crate::{
    grpc_status::{AccessError, rejected},
    limits::{QuotaOwner, quota::CallQuota},
};
pub use layer::AccessLayer;
use rules::{Check, authorized, authorized_within_limits};
pub use rules::{Visibility, authorized_somewhere};
use stream_auth::CallAuth;
pub use tokens::live_token;

use crate::{NodeContext, grpc_status};
use api::access::{AccessRule, RequiredScope, TenantRequest};
use consensus::Ledger;
use identity::Principal;
use model::{Caller, Digest, Name, RequestId, Role, State};
use std::sync::{
    Arc,
    atomic::{AtomicBool, Ordering},
};
use tokio::{
    sync::OwnedSemaphorePermit,
    time::{Instant, timeout_at},
};
use tonic::{Request, Status, Streaming};

/// The caller of a connection. tonic adds it to each request. The connection's slot on the port is
/// free again when the last clone is dropped. A REST call has none: the web port counts its own connections.
#[derive(Clone, Debug, Default)]
pub struct ConnectionInfo {
    pub peer: Option<Arc<identity::Peer>>,
    /// The id of the API token with which the caller's access ends.
    pub token: Option<Name>,
    /// Held for as long as the connection lives.
    pub slot: Option<Arc<OwnedSemaphorePermit>>,
    /// The turn of its handshake.
    pub turn: crate::limits::KeptTurn,
    /// The caller's address, on a direct connection.
    pub source: Option<std::net::IpAddr>,
}

/// The result of [`AccessLayer`] for one call. It travels in the request's extensions.
#[derive(Clone, Debug)]
struct Authenticated {
    principal: Option<Principal>,
    key: Option<Digest>,
    caller: Caller,
    requirement: &'static AccessRule,
    method: String,
    /// Expiry of the caller's certificate or sign-in, in Unix ms.
    not_after_ms: Option<u64>,
    token: Option<Name>,
    granted: Arc<AtomicBool>,
    quota: Arc<CallQuota>,
}

/// The messages of a request after its first one. They end with a rejection when the caller loses its permission.
pub type Further<T> = api::BoxStream<'static, Result<T, Status>>;

/// An authorized call.
#[derive(Debug)]
pub struct AuthorizedCall<T> {
    /// The caller, as the log records it.
    pub caller: Caller,
    /// The request.
    pub request: T,
    /// The caller stops waiting at this time.
    pub deadline: Instant,
    /// SHA-256 of the caller's public key, proved by the TLS handshake; `None` without a
    /// certificate.
    pub key: Option<Digest>,
    /// The path of the method.
    method: String,
    auth: CallAuth,
}

impl NodeContext {
    /// Returns a call whose requirement does not depend on the request; the layer has checked it.
    /// Methods of scope ANY check each part with [`AuthorizedCall::require`] themselves.
    ///
    /// # Errors
    /// INTERNAL for a method of scope TENANT: its service must use `granted_in_tenant`.
    pub fn granted<T>(&self, request: Request<T>) -> Result<AuthorizedCall<T>, Status> {
        let authenticated = Authenticated::of(&request)?;
        if authenticated.requirement.scope == RequiredScope::Tenant {
            return Err(Status::internal("the service must authorize this call in its tenant"));
        }
        Ok(self.grant(authenticated, None, request))
    }

    /// Returns a call if its caller has the required role in the tenant that the request names.
    ///
    /// # Errors
    /// NOT_FOUND for a tenant in which the caller has no role, PERMISSION_DENIED for a role that is
    /// too low, INVALID_ARGUMENT without a tenant, OVERLOADED when the tenant has used its quota of
    /// calls.
    pub async fn granted_in_tenant<T: TenantRequest + 'static>(
        &self,
        request: Request<T>,
    ) -> Result<AuthorizedCall<T>, Status> {
        self.granted_by(authorized, request).await
    }

    async fn granted_by<T: TenantRequest + 'static>(
        &self,
        check: Check,
        request: Request<T>,
    ) -> Result<AuthorizedCall<T>, Status> {
        let authenticated = Authenticated::of(&request)?;
        let named = request.get_ref().tenant_named();
        let tenant = named.map_err(rejected)?;
        let deadline = self.deadline(request.metadata().as_ref());
        let need = (authenticated.requirement, Some(&tenant));
        let principal = authenticated.principal.as_ref();
        let target = crate::audit::target_of(request.get_ref()).unwrap_or_default();
        self.authorize_call(check, (principal, &authenticated.method, &target), need, deadline)
            .await?;
        // Charged after the check, so that a caller without a role cannot use up the tenant's
        // quota.
        if !authenticated.quota.charge_tenant(&tenant) {
            return Err(grpc_status::of_ledger(&consensus::Error::Overloaded));
        }
        Ok(self.grant(authenticated, Some(tenant), request))
    }

    /// [`NodeContext::granted_in_tenant`] for a stream, whose first message names the tenant. Returns the call with that
    /// message, and the others. These are authorized like a response: a caller that reads nothing could otherwise send
    /// without a check.
    ///
    /// # Errors
    /// As [`NodeContext::granted_in_tenant`].
    pub async fn granted_by_first<T: TenantRequest + Default + Send + 'static>(
        &self,
        request: Request<Streaming<T>>,
    ) -> Result<(AuthorizedCall<T>, Further<T>), Status> {
        let (request, messages) = self.first_of(request).await?;
        let call = self.granted_in_tenant(request).await?;
        let further = self.while_granted::<T, T>(&call, Box::pin(messages));
        Ok((call, further))
    }

    /// The first message of a stream as a request, and the other messages.
    async fn first_of<T: Default + Send + 'static>(
        &self,
        request: Request<Streaming<T>>,
    ) -> Result<(Request<T>, Streaming<T>), Status> {
        let deadline = self.deadline(request.metadata().as_ref());
        let (metadata, extensions, mut messages) = request.into_parts();
        let first = timeout_at(deadline, messages.message()).await;
        let first =
            first.map_err(|_| Status::deadline_exceeded("the request has no message"))??;
        Ok((Request::from_parts(metadata, extensions, first.unwrap_or_default()), messages))
    }

    fn grant<T>(
        &self,
        authenticated: Authenticated,
        tenant: Option<Name>,
        request: Request<T>,
    ) -> AuthorizedCall<T> {
        authenticated.granted.store(true, Ordering::Relaxed);
        let deadline = self.deadline(request.metadata().as_ref());
        let Authenticated {
            principal, key, caller, requirement, method, not_after_ms, token, ..
        } = authenticated;
        let auth =
            CallAuth { principal, requirement, tenant, not_after_ms, token, is_limited: false };
        AuthorizedCall { caller, request: request.into_inner(), deadline, key, method, auth }
    }

    /// Checks a caller that proved itself with a password, not with a certificate: it may do what `path`, a call,
    /// needs.
    ///
    /// # Errors
    /// As [`NodeContext::granted_in_tenant`].
    pub async fn authorize_caller(
        &self,
        caller: &Principal,
        (path, tenant): (&str, Option<&Name>),
        deadline: Instant,
    ) -> Result<(), Status> {
        let requirement = api::access::requirement(path);
        let requirement =
            requirement.ok_or_else(|| Status::internal("no access rule for this request"))?;
        self.authorize(authorized, Some(caller), (requirement, tenant), deadline).await
    }

    /// Checks the local state. Before a rejection it checks again after a linearizable read,
    /// because another node may just have granted the role.
    async fn authorize(
        &self,
        check: Check,
        principal: Option<&Principal>,
        need: (&AccessRule, Option<&Name>),
        deadline: Instant,
    ) -> Result<(), Status> {
        if let Some(tenant) = need.1 {
            span::note_tenant(tenant);
        }
        let checked = || self.ledger.read(|state| check(state, principal, need));
        match checked() {
            Err(
                AccessError::NotVisible | AccessError::Role { .. } | AccessError::Limited { .. },
            ) => {
                self.linearize(deadline).await?;
                let is_person = matches!(principal, Some(Principal::Person { .. }));
                checked().map_err(|denied| grpc_status::of_denied_in(denied, need.1, is_person))
            }
            other => other.map_err(grpc_status::of_denied),
        }
    }
}

impl Authenticated {
    fn of<T>(request: &Request<T>) -> Result<Self, Status> {
        let authenticated = request.extensions().get::<Self>().cloned();
        authenticated
            .ok_or_else(|| Status::internal("the call did not come through the access layer"))
    }
}

impl<T> AuthorizedCall<T> {
    /// A call that did not pass a port.
    #[cfg(any(test, feature = "testing"))]
    pub fn for_test(caller: Caller, request: T) -> Self {
        let deadline = Instant::now() + std::time::Duration::from_secs(10);
        let requirement = &api::access::TABLE[0].1;
        let auth = CallAuth {
            principal: None,
            requirement,
            tenant: None,
            not_after_ms: None,
            token: None,
            is_limited: false,
        };
        Self { caller, request, deadline, key: None, method: String::new(), auth }
    }

    /// The work of a Git source, which comes through no port. It has no rights until [`AuthorizedCall::require`] or
    /// [`AuthorizedCall::check_again`] finds them among the source's roles.
    pub fn of_source(
        (tenant, source): (&Name, &Name),
        commit: &str,
        request: T,
        deadline: Instant,
    ) -> Self {
        const READING: AccessRule = AccessRule {
            role: Some(Role::Viewer),
            scope: RequiredScope::Tenant,
            callers: &[api::access::CallerKind::Operator],
            streams: false,
            limited: false,
        };
        let (source, commit) = (source.clone(), commit.to_owned());
        let caller = Caller::Source { tenant: tenant.clone(), source, commit };
        let tenant = Some(tenant.clone());
        let auth = CallAuth {
            principal: None,
            requirement: &READING,
            tenant,
            not_after_ms: None,
            token: None,
            is_limited: false,
        };
        Self { caller, request, deadline, key: None, method: String::new(), auth }
    }

    /// Reads the request's id, and binds it to this caller, method and request.
    ///
    /// # Errors
    /// INVALID_ARGUMENT for an id that is not valid.
    pub fn request_id(&self, context: &NodeContext, text: &str) -> Result<Option<RequestId>, Status>
    where
        T: api::json::Message,
    {
        let mut id = api::request_id::parse(text).map_err(rejected)?;
        if let Some(id) = &mut id {
            tracing::Span::current().record("request_id", text);
            // With a key, because a request may contain a secret that could be guessed from a plain hash.
            let caller = match &self.caller {
                // Two people may have the same name.
                Caller::Person { sign_in, .. } => format!("person:{sign_in}"),
                other => other.to_string(),
            };
            let name = ["request", caller.as_str(), self.method.as_str()];
            let hash =
                context.authority.sealing_keys().digest(&name, &self.request.encode_to_vec());
            id.request.0 = hash.first_chunk().map_or(0, |bytes| u64::from_be_bytes(*bytes));
        }
        Ok(id)
    }

    /// Checks a further `requirement`, in `tenant` if it has scope TENANT.
    ///
    /// # Errors
    /// As [`NodeContext::granted_in_tenant`].
    pub async fn require(
        &self,
        context: &NodeContext,
        requirement: &AccessRule,
        tenant: Option<&Name>,
    ) -> Result<(), Status> {
        self.require_on(context, (requirement, tenant), "").await
    }

    /// Whether `state` still allows the caller what `requirement` asks. For long streams.
    pub fn is_still_allowed(
        &self,
        state: &State,
        requirement: &AccessRule,
        tenant: Option<&Name>,
    ) -> bool {
        self.check_again(state, requirement, tenant).is_ok()
    }

    /// [`AuthorizedCall::is_still_allowed`] with the reason.
    pub fn check_again(
        &self,
        state: &State,
        requirement: &AccessRule,
        tenant: Option<&Name>,
    ) -> Result<(), AccessError> {
        if matches!(self.caller, Caller::Source { .. }) {
            return rules::authorized_source(state, &self.caller, (requirement, tenant));
        }
        authorized(state, self.auth.principal.as_ref(), (requirement, tenant))
    }

    /// Makes `requirement` that of the call, so that its stream ends when the caller no longer meets it.
    pub fn raise_requirement(&mut self, requirement: &'static AccessRule) {
        self.auth.requirement = requirement;
    }

    /// The tenant in which the call is authorized; `None` for a method of another scope.
    pub fn tenant(&self) -> Option<&Name> {
        self.auth.tenant.as_ref()
    }

    /// The party whose turns the call takes.
    pub fn party(&self, context: &NodeContext) -> QuotaOwner {
        match &self.auth.tenant {
            Some(tenant) => QuotaOwner::Tenant(tenant.clone()),
            None => context.ledger.read(|state| QuotaOwner::of_caller(state, &self.caller)),
        }
    }

    /// Rejects a caller whose certificate, sign-in or API token has ended since the call began. For long streams.
    ///
    /// # Errors
    /// UNAUTHENTICATED `CERTIFICATE`, `SIGN_IN_ENDED` or `TOKEN`.
    pub fn check_not_expired(&self, context: &NodeContext) -> Result<(), Status> {
        let now = context.clock.now();
        let checked = context.ledger.read(|state| self.auth.check_not_expired(state, now));
        checked.map_err(grpc_status::of_denied)
    }

    /// The tenants in which `state` gives the caller at least `role`.
    pub fn visibility(&self, state: &State, role: Role) -> Visibility {
        rules::visibility(state, self.auth.principal.as_ref(), role)
    }
}

/// The tenants in which `state` gives an operator at least `role`.
pub fn visible_to(state: &State, caller: &Principal, role: Role) -> Visibility {
    rules::visibility(state, Some(caller), role)
}

/// The denial for a caller whose time is over.
fn expired(principal: Option<&Principal>) -> AccessError {
    match principal {
        Some(Principal::Person { .. }) => AccessError::SignInEnded,
        _ => AccessError::Unauthenticated,
    }
}
