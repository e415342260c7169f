//! The tower layer around all services of a port.
//!
//! Every call passes this layer before it reaches a service. The layer puts its result into the
//! request's extensions. It withholds the response of a service that did not ask for authorization.

use super::{Authenticated, Check, ConnectionInfo, authorized, expired, span};
use crate::{
    NodeContext, audit,
    context::caller_of,
    grpc_status,
    grpc_status::AccessError,
    limits::{
        FairPool, PoolShare,
        quota::{CallQuota, QuotaOwner, QuotaSlot, Quotas},
        request_budget::MeteredBody,
        response_memory,
    },
};
use api::access::{AccessRule, RequiredScope};
use consensus::Ledger;
use identity::Principal;
use model::{Caller, Digest, Name, Role};
use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    task::{Context, Poll},
};
use tokio::{
    sync::{OwnedSemaphorePermit, Semaphore},
    time::Instant,
};
use tonic::{
    Status,
    body::Body,
    codegen::{
        BoxFuture,
        http::{Request, Response},
    },
};
use tower::{Layer, Service};

/// Each port serves at least this many calls of agents and control nodes at once.
const AGENT_CALLS_MIN: usize = 32_768;
/// Each port has this much memory for requests of agents and control nodes.
const AGENT_REQUEST_BYTES_MAX: usize = 256 << 20;

/// Wraps each service in an [`AccessService`].
#[derive(Clone)]
pub struct AccessLayer {
    context: NodeContext,
    /// Concurrent calls of operators and callers without a certificate. A stream counts until it
    /// begins.
    calls: Arc<Semaphore>,
    /// Concurrent calls of agents and control nodes. Busy operators cannot use these up.
    system_calls: Arc<Semaphore>,
    /// Request bytes of operators and callers without a certificate.
    bytes: Arc<FairPool>,
    /// Request bytes of agents and control nodes.
    system_bytes: Arc<FairPool>,
    /// Shares of `calls` by operator and tenant.
    quotas: Arc<Quotas>,
}

impl AccessLayer {
    pub fn new(context: NodeContext) -> Self {
        let slots = |max: usize| Arc::new(Semaphore::new(max.min(Semaphore::MAX_PERMITS)));
        let server = &context.config.server;
        // Each session is a call, and leaves room for another one of its agent.
        let agent_calls_max =
            context.config.sessions.sessions_max.saturating_mul(2).max(AGENT_CALLS_MIN);
        let (calls, system_calls) = (slots(server.calls_max), slots(agent_calls_max));
        let (bytes, system_bytes) =
            (FairPool::new(server.request_bytes_max), FairPool::new(AGENT_REQUEST_BYTES_MAX));
        let quotas =
            Quotas::new(server.calls_per_tenant_max.min((server.calls_max * 3 / 4).max(1)));
        Self { context, calls, system_calls, bytes, system_bytes, quotas }
    }

    fn record_denial(&self, request: &Request<Body>, denied: &Status) {
        let connection = request.extensions().get::<ConnectionInfo>();
        let peer = connection.and_then(|connection| connection.peer.as_deref());
        let action = audit::call_action(request.uri().path());
        audit::denied(&self.context, peer.map(|peer| &peer.principal), (&action, None), denied);
    }

    /// The permits for a call; `None` if a limit is reached.
    fn admit(&self, request: &Request<Body>) -> Option<CallPermits> {
        let connection = request.extensions().get::<ConnectionInfo>();
        let owner = match connection
            .and_then(|connection| connection.peer.as_deref())
            .map(|peer| &peer.principal)
        {
            Some(Principal::Agent { .. } | Principal::Node { .. }) => None,
            Some(principal) => {
                Some(self.context.ledger.read(|state| match caller_of(state, principal) {
                    Some(caller) => QuotaOwner::of_caller(state, &caller),
                    None => QuotaOwner::Anonymous,
                }))
            }
            None => Some(QuotaOwner::Anonymous),
        };
        let (calls, bytes) = match owner {
            None => (&self.system_calls, &self.system_bytes),
            Some(_) => (&self.calls, &self.bytes),
        };
        let bytes = bytes.open(owner.clone());
        let quota = match owner {
            None => None,
            Some(owner) => Some(self.quotas.take(owner)?),
        };
        let slot = calls.clone().try_acquire_owned().ok()?;
        Some(CallPermits { _slot: slot, quota, bytes })
    }
}

/// The permits that a call holds.
struct CallPermits {
    _slot: OwnedSemaphorePermit,
    quota: Option<QuotaSlot>,
    /// The bytes of its request.
    bytes: PoolShare,
}

/// Releases the quota of a call when the call ends in any way.
struct ReleaseQuota(Arc<CallQuota>);

impl Drop for ReleaseQuota {
    fn drop(&mut self) {
        self.0.release();
    }
}

impl<S> Layer<S> for AccessLayer {
    type Service = AccessService<S>;

    fn layer(&self, inner: S) -> AccessService<S> {
        AccessService { access: self.clone(), inner }
    }
}

/// Authorizes each call before it reaches `inner`.
#[derive(Clone)]
pub struct AccessService<S> {
    access: AccessLayer,
    inner: S,
}

impl<S> Service<Request<Body>> for AccessService<S>
where
    S: Service<Request<Body>, Response = Response<Body>, Error = !> + Clone + Send,
    S: 'static,
    S::Future: Send,
{
    type Response = Response<Body>;
    type Error = !;
    type Future = BoxFuture<Response<Body>, !>;

    fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), !>> {
        self.inner.poll_ready(cx)
    }

    fn call(&mut self, mut request: Request<Body>) -> Self::Future {
        // `poll_ready` made this instance ready, so it handles the call and the clone replaces it.
        let clone = self.inner.clone();
        let mut inner = std::mem::replace(&mut self.inner, clone);
        let access = self.access.clone();
        // Drawn in any case, so that a simulation takes the same course with and without its logs.
        let id = span::request_id(request.headers(), &*access.context.entropy);
        let answer: Self::Future = Box::pin(async move {
            let turn = request.extensions().get::<ConnectionInfo>().and_then(|own| own.turn.take());
            if let Some(turn) = &turn {
                request.extensions_mut().insert(turn.clone());
            }
            let Some(mut permits) = access.admit(&request) else {
                let full = grpc_status::of_ledger(&consensus::Error::Overloaded);
                return Ok(full.into_http());
            };
            let release = ReleaseQuota(CallQuota::new(permits.quota.take()));
            let info = CallInfo::of(&request, &access.context);
            let streams = info.requirement.is_some_and(|requirement| requirement.streams);
            let until = (!streams).then(|| access.context.longest());
            let authenticated = match access.authenticate(info, release.0.clone()).await {
                Ok(authenticated) => authenticated,
                Err(refused) => {
                    access.record_denial(&request, &refused);
                    return Ok(refused.into_http());
                }
            };
            let granted = authenticated.granted.clone();
            request.extensions_mut().insert(authenticated);
            let (parts, body) = request.into_parts();
            let (body, permit) = MeteredBody::new(body, permits.bytes, until);
            let request = Request::from_parts(parts, Body::new(body));
            let charge = move |bytes| permit.lock().is_ok_and(|mut share| share.grow(bytes));
            let response = api::codec::charging(charge, inner.call(request)).await?;
            if succeeds(&response) && !granted.load(Ordering::Relaxed) {
                tracing::error!("a service answered without an authorization check");
                return Ok(
                    Status::internal("the service skipped the authorization check").into_http()
                );
            }
            tracing::debug!(ok = succeeds(&response), "answered a call");
            Ok(response_memory::track(response))
        });
        if span::is_needed() { span::traced(&id, answer) } else { answer }
    }
}

/// Facts about a call before its request is read.
struct CallInfo {
    method: String,
    requirement: Option<&'static AccessRule>,
    connection: Option<ConnectionInfo>,
    deadline: Instant,
}

impl CallInfo {
    fn of(request: &Request<Body>, context: &NodeContext) -> Self {
        Self {
            method: request.uri().path().to_owned(),
            requirement: api::access::requirement(request.uri().path())
                .or_else(|| api::access::standard(request.uri().path())),
            connection: request.extensions().get::<ConnectionInfo>().cloned(),
            deadline: context.deadline(request.headers()),
        }
    }
}

impl AccessLayer {
    /// Checks everything that needs no look at the request.
    async fn authenticate(
        &self,
        info: CallInfo,
        quota: Arc<CallQuota>,
    ) -> Result<Authenticated, Status> {
        let requirement =
            info.requirement.ok_or_else(|| Status::unimplemented("there is no such method"))?;
        let connection =
            info.connection.ok_or_else(|| Status::internal("the connection has no caller"))?;
        let peer = connection.peer.as_deref();
        let principal = peer.map(|peer| peer.principal.clone());
        let mut not_after_ms = peer.map(|peer| peer.not_after_ms);
        if not_after_ms.is_some_and(|end| end <= self.context.clock.now().0) {
            // The certificate expired after the connection was opened.
            return Err(grpc_status::of_denied(expired(principal.as_ref())));
        }
        if connection.token.as_ref().is_some_and(|id| self.context.api_token(id).is_none()) {
            return Err(grpc_status::of_denied(AccessError::TokenEnded));
        }
        if let Some(Principal::Person { sign_in }) = &principal {
            let end = self.end_of_sign_in(sign_in, info.deadline).await?;
            not_after_ms = not_after_ms.min(Some(end));
        }
        let caller = match &principal {
            Some(principal) => self.context.caller_of(principal)?,
            // Only enrolment allows callers without a certificate; this node acts for them.
            None => Caller::Node(self.context.node_id),
        };
        if let Caller::Agent { tenant, .. } = &caller {
            span::note_tenant(tenant);
        }
        let key = peer.map(|peer| Digest(peer.key_sha256));
        if requirement.scope == RequiredScope::Tenant {
            self.check_agent_key((&caller, key), info.deadline).await?;
        }
        let need = (requirement, None);
        if requirement.scope == RequiredScope::Cluster && requirement.role.is_some() {
            self.context.authorize(authorized, principal.as_ref(), need, info.deadline).await?;
        } else {
            // The role in a tenant is checked when the request names the tenant.
            let checked =
                self.context.ledger.read(|state| authorized(state, principal.as_ref(), need));
            checked.map_err(grpc_status::of_denied)?;
        }
        // gRPC's own services need no more than the check above.
        let granted = Arc::new(AtomicBool::new(api::access::standard(&info.method).is_some()));
        Ok(Authenticated {
            principal,
            key,
            caller,
            requirement,
            method: info.method,
            not_after_ms,
            token: connection.token,
            granted,
            quota,
        })
    }
}

impl AccessLayer {
    /// The time at which a valid sign-in ends by this node's clock, in Unix ms. The state's time stands still while
    /// nothing is written, so the rules alone would not see that end.
    async fn end_of_sign_in(&self, id: &Name, deadline: Instant) -> Result<u64, Status> {
        let end = || {
            let clock = self.context.clock.now();
            self.context.ledger.read(|state| {
                let now = state.time_at(clock);
                let token = state.person_sign_in(id, now).and(state.tokens.get(id))?;
                Some(clock.plus_ms(token.expires_at.since_ms(now)).0)
            })
        };
        if end().is_none() {
            // It may have begun at another node a moment ago.
            self.context.linearize(deadline).await?;
        }
        end().ok_or_else(|| grpc_status::of_denied(AccessError::SignInEnded))
    }

    /// Rejects an agent if another machine has joined as its host since, or if the host was
    /// registered anew and no machine has joined yet.
    async fn check_agent_key(
        &self,
        (caller, key): (&Caller, Option<Digest>),
        deadline: Instant,
    ) -> Result<(), Status> {
        let (Caller::Agent { tenant, host }, Some(key)) = (caller, key) else { return Ok(()) };
        let known = || self.context.ledger.read(|state| state.is_enrolled_as(tenant, host, key));
        if known() {
            return Ok(());
        }
        // The local state may be outdated.
        self.context.linearize(deadline).await?;
        if known() { Ok(()) } else { Err(grpc_status::of_denied(AccessError::NotVisible)) }
    }
}

impl NodeContext {
    /// Authorizes a call of the method at a path, and records a denial.
    pub(super) async fn authorize_call(
        &self,
        check: Check,
        (principal, method, target): (Option<&Principal>, &str, &str),
        need: (&AccessRule, Option<&Name>),
        deadline: Instant,
    ) -> Result<(), Status> {
        self.authorize(check, principal, need, deadline).await.inspect_err(|denied| {
            // Commands such as `describe` try reads that a limit closes. Like reads of hidden rows, they are not recorded.
            let checked = self.ledger.read(|state| authorized(state, principal, need));
            if checked == Err(AccessError::Limited { needed: Role::Viewer }) {
                return;
            }
            audit::denied_on(
                self,
                principal,
                (&audit::call_action(method), need.1, target),
                denied,
            );
        })
    }
}

impl<T> super::AuthorizedCall<T> {
    /// [`Self::require`] for one resource, which the record of a denial names.
    pub async fn require_on(
        &self,
        context: &NodeContext,
        need: (&AccessRule, Option<&Name>),
        target: &str,
    ) -> Result<(), Status> {
        if matches!(self.caller, Caller::Source { .. }) {
            let checked = context.ledger.read(|state| self.check_again(state, need.0, need.1));
            return checked.map_err(grpc_status::of_denied);
        }
        let principal = self.auth.principal.as_ref();
        context
            .authorize_call(authorized, (principal, &self.method, target), need, self.deadline)
            .await
    }

    /// Records the error of an access check that the service has made itself, and returns it.
    pub fn denied(&self, context: &NodeContext, status: Status) -> Status {
        let action = audit::call_action(&self.method);
        audit::denied(context, self.auth.principal.as_ref(), (&action, self.tenant()), &status);
        status
    }
}

/// Whether the response is a success. An error response has its status in the headers.
fn succeeds(response: &Response<Body>) -> bool {
    let status = response.headers().get("grpc-status");
    status.is_none_or(|status| status.as_bytes() == b"0")
}
