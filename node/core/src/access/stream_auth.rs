//! Ends a stream when its caller loses the permission for it.
//!
//! A unary call is authorized once. A stream is authorized again before each message, and every
//! `server.judge_ms` while it is idle. So a removed role, a distrusted host, a revoked sign-in or token, or an expired
//! certificate ends running streams too.

use super::{AuthorizedCall, authorized, authorized_within_limits, expired, live_token};
use crate::{NodeContext, grpc_status, grpc_status::AccessError};
use api::{BoxStream, access::AccessRule};
use consensus::Ledger;
use futures::{StreamExt, TryStreamExt, future, stream};
use identity::Principal;
use model::{Name, State, Timestamp};
use std::time::Duration;
use tonic::Status;

/// The facts on which a call was authorized.
#[derive(Clone, Debug)]
pub(crate) struct CallAuth {
    pub(super) principal: Option<Principal>,
    pub(super) requirement: &'static AccessRule,
    pub(super) tenant: Option<Name>,
    /// Expiry of the caller's certificate or sign-in, in Unix ms.
    pub(super) not_after_ms: Option<u64>,
    /// The id of the caller's API token.
    pub(super) token: Option<Name>,
    /// Whether a limited role admitted the caller. A stream that began without a limit ends when its caller gets one.
    pub(super) is_limited: bool,
}

impl CallAuth {
    /// Fails if the caller's certificate or sign-in has expired, or its API token has ended.
    pub(super) fn check_not_expired(
        &self,
        state: &State,
        now: Timestamp,
    ) -> Result<(), AccessError> {
        if self.token.as_ref().is_some_and(|id| live_token(state, id, now).is_none()) {
            return Err(AccessError::TokenEnded);
        }
        match self.not_after_ms {
            Some(end) if end <= now.0 => Err(expired(self.principal.as_ref())),
            _ => Ok(()),
        }
    }

    fn authorize(&self, state: &State, now: Timestamp) -> Result<(), AccessError> {
        self.check_not_expired(state, now)?;
        let need = (self.requirement, self.tenant.as_ref());
        let check: super::Check =
            if self.is_limited { authorized_within_limits } else { authorized };
        check(state, self.principal.as_ref(), need)
    }
}

/// A stream that is authorized repeatedly. `inner` is dropped at its end, which tells the producer
/// to stop.
struct AuthorizedStream<M> {
    context: NodeContext,
    auth: CallAuth,
    inner: Option<BoxStream<'static, Result<M, Status>>>,
}

impl<M> AuthorizedStream<M> {
    fn authorize(&self) -> Result<(), Status> {
        let now = self.context.clock.now();
        let checked = self.context.ledger.read(|state| self.auth.authorize(state, now));
        checked.map_err(grpc_status::of_denied)
    }

    async fn next(&mut self) -> Option<Result<M, Status>> {
        let pause = Duration::from_millis(self.context.config.server.judge_ms);
        loop {
            let inner = self.inner.as_mut()?;
            let message = tokio::select! {
                biased;
                message = inner.next() => Some(message?),
                () = tokio::time::sleep(pause) => None,
            };
            if let Err(denied) = self.authorize() {
                self.inner = None;
                return Some(Err(denied));
            }
            if message.is_some() {
                return message;
            }
        }
    }
}

impl NodeContext {
    /// Passes `inner` on while the caller of `call` is authorized. Then the stream ends with the
    /// rejection.
    pub fn while_granted<T, M: Send + 'static>(
        &self,
        call: &AuthorizedCall<T>,
        inner: BoxStream<'static, Result<M, Status>>,
    ) -> BoxStream<'static, Result<M, Status>> {
        let auth = call.auth.clone();
        let checked = AuthorizedStream { context: self.clone(), auth, inner: Some(inner) };
        Box::pin(stream::unfold(checked, async |mut checked: AuthorizedStream<M>| {
            checked.next().await.map(|message| (message, checked))
        }))
    }

    /// [`NodeContext::while_granted`] for output that ends when its input is rejected. The end is authorized too, so
    /// that the caller learns the reason.
    pub fn while_granted_to_end<T, M: Send + 'static>(
        &self,
        call: &AuthorizedCall<T>,
        inner: BoxStream<'static, Result<M, Status>>,
    ) -> BoxStream<'static, Result<M, Status>> {
        let marked = inner.map_ok(Some).chain(stream::once(future::ready(Ok(None))));
        let checked = self.while_granted::<T, Option<M>>(call, Box::pin(marked));
        Box::pin(checked.try_filter_map(|message| future::ready(Ok(message))))
    }
}
