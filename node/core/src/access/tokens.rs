//! Callers that prove themselves with a token instead of a certificate. They then pass the same check as all others.

use super::ConnectionInfo;
use crate::{NodeContext, audit};
use consensus::Ledger;
use identity::{Peer, Principal, ServerStream, TokenHash};
use model::{Name, State, Timestamp, Token, TokenKind, rejection::Code};
use std::{io, sync::Arc};
use tokio::io::{AsyncRead, AsyncWrite};

/// A token that has not ended at this time of the node's clock.
pub fn live_token<'a>(state: &'a State, id: &Name, clock: Timestamp) -> Option<&'a Token> {
    let known = state.tokens.get(id).filter(|token| !state.is_unconfirmed(&token.meta))?;
    let now = state.time_at(clock);
    let is_live = match &known.kind {
        TokenKind::Person(_) => state.person_sign_in(id, now).is_some(),
        kind => known.expires_at > now && kind.parent().is_none_or(|id| state.tokens.contains(id)),
    };
    is_live.then_some(known)
}

impl ConnectionInfo {
    /// A caller that has proved no key, so it cannot ask for a certificate.
    pub fn without_key(principal: Principal) -> Self {
        let (serial, not_before_ms, not_after_ms, key_sha256) = (0, 0, u64::MAX, [0; 32]);
        let peer = Peer { principal, serial, not_before_ms, not_after_ms, key_sha256 };
        Self { peer: Some(Arc::new(peer)), ..Self::default() }
    }
}

impl NodeContext {
    /// The operator and the stored hash of an API token that has not ended.
    pub fn api_token(&self, id: &Name) -> Option<(Name, TokenHash)> {
        self.ledger.read(|state| {
            let token = live_token(state, id, self.clock.now())?;
            let TokenKind::Api { name } = &token.kind else { return None };
            Some((name.clone(), token.secret_hash.parse().ok()?))
        })
    }

    /// Records that a caller has shown an invalid token or password. The record names only a token that exists.
    pub fn record_invalid_token(&self, action: &'static str, id: Option<&Name>) {
        let id = id.filter(|id| self.ledger.read(|state| state.tokens.contains(*id)));
        let resource = id.map(|id| format!("tokens/{id}")).unwrap_or_default();
        audit::refused(self, action, &resource, Code::TokenInvalid.as_str());
    }

    /// The caller of a new connection, if that begins with an API token.
    pub(crate) async fn token_caller<Io: AsyncRead + AsyncWrite + Unpin>(
        &self,
        stream: &mut ServerStream<Io>,
    ) -> io::Result<Option<ConnectionInfo>> {
        let Some(id) = identity::read_token_id(stream).await? else { return Ok(None) };
        if self.api_token(&id).is_none() {
            // Another node may have created it a moment ago.
            self.linearize(self.longest()).await.map_err(io::Error::other)?;
        }
        let ((name, hash), keys) = (self.api_token(&id).unzip(), self.authority.sealing_keys());
        let is_holder = identity::accept_token(stream, hash.as_ref(), &keys).await?;
        let Some(name) = name.filter(|_| is_holder) else {
            self.record_invalid_token("token.login", Some(&id));
            return Err(io::ErrorKind::PermissionDenied.into());
        };
        let caller = ConnectionInfo::without_key(Principal::Operator { name });
        Ok(Some(ConnectionInfo { token: Some(id), ..caller }))
    }
}
