//! The caller of a request at the web port.
//!
//! An API token is the password of an operator, a pass that of the holder of a certificate or token: with HTTP Basic under any
//! user name, or as a bearer token. Then the same access check applies as for the caller's own calls.

use consensus::Ledger;
use hyper::{
    HeaderMap,
    header::{AUTHORIZATION, HOST, ORIGIN},
};
use identity::{ApiToken, Principal, password_of};
use model::{Digest, Name, PersonUse, TokenKind};
use node_core::{NodeContext, access::live_token};
use tokio::time::Instant;
use tonic::Status;

/// Why a request has no caller.
#[derive(Debug)]
pub(super) enum AuthError {
    /// It shows no valid token.
    Unauthenticated,
    /// The check itself failed.
    Failed(Status),
}

/// The caller that proved itself with a request's headers. `pulls` is the repository that the request only reads;
/// empty for the registry's root.
pub(super) async fn caller(
    context: &NodeContext,
    headers: &HeaderMap,
    pulls: Option<&str>,
    deadline: Instant,
) -> Result<Principal, AuthError> {
    let of = |name| Principal::Operator { name };
    if !headers.contains_key(AUTHORIZATION) {
        let anonymous = Name::new(&context.config.web.anonymous).ok();
        return anonymous.filter(|_| is_local(headers)).map(of).ok_or(AuthError::Unauthenticated);
    }
    let shown = headers.get(AUTHORIZATION).and_then(|header| header.to_str().ok());
    let password = shown.and_then(password_of).ok_or(AuthError::Unauthenticated)?;
    let look = || match password.expose().parse::<ApiToken>() {
        Ok(token) => operator(context, &token).map(of),
        Err(_) => holder(context, password.expose(), pulls),
    };
    if let Some(caller) = look() {
        return Ok(caller);
    }
    // The token may have been created, or the agent may have joined, a moment ago through another node.
    context.linearize(deadline).await.map_err(AuthError::Failed)?;
    look().ok_or_else(|| {
        // A client without a login may send an empty password.
        if !password.expose().is_empty() {
            let token = password.expose().parse::<ApiToken>().ok();
            record_invalid(context, "web.login", token.as_ref());
        }
        AuthError::Unauthenticated
    })
}

/// Records that a caller has shown an invalid token or password.
pub(super) fn record_invalid(
    context: &NodeContext,
    action: &'static str,
    token: Option<&ApiToken>,
) {
    let id = token.and_then(|token| Name::new(token.id()).ok());
    context.record_invalid_token(action, id.as_ref());
}

/// The holder of a pass. An agent counts only while no other machine has joined as its host, and a person only
/// while the sign-in lasts.
fn holder(context: &NodeContext, pass: &str, pulls: Option<&str>) -> Option<Principal> {
    let covers =
        |only: Option<&str>| only.is_none_or(|only| pulls == Some("") || pulls == Some(only));
    let (now_ms, keys) = (context.clock.now().0, context.authority.sealing_keys());
    let stored = |id: &Name| context.api_token(id).map(|(_, hash)| hash);
    if let Some((id, only)) = identity::token_of_pass(pass, now_ms, &keys, stored) {
        let (name, _) = context.api_token(&id)?;
        return covers(only.as_deref()).then_some(Principal::Operator { name });
    }
    let (peer, only) = context.authority.trust().holder_of(pass, now_ms)?;
    if !covers(only.as_deref()) {
        return None;
    }
    let is_current = match &peer.principal {
        Principal::Operator { .. } => true,
        Principal::Person { sign_in } => context.ledger.read(|state| {
            state.person_sign_in(sign_in, state.time_at(context.clock.now())).is_some()
        }),
        Principal::Agent { tenant, host } => {
            let key = Digest(peer.key_sha256);
            context.ledger.read(|state| state.is_enrolled_as(tenant, host, key))
        }
        Principal::Node { .. } => false,
    };
    is_current.then_some(peer.principal)
}

/// The operator of a valid API token.
fn operator(context: &NodeContext, token: &ApiToken) -> Option<Name> {
    match valid_token(context, token)? {
        (_, TokenKind::Api { name }) => Some(name),
        _ => None,
    }
}

/// The id and the kind of a token that has not ended.
pub(super) fn valid_token(context: &NodeContext, token: &ApiToken) -> Option<(Name, TokenKind)> {
    let id = Name::new(token.id()).ok()?;
    context.ledger.read(|state| {
        let known = live_token(state, &id, context.clock.now())?;
        let hash: identity::TokenHash = known.secret_hash.parse().ok()?;
        hash.is_same(&token.hash()).then(|| (id, known.kind.clone()))
    })
}

/// The token of a REST call.
pub(super) struct RestToken {
    pub(super) token: ApiToken,
    /// Whether it came as the two halves of a sign-in. Neither kind of token works in the place of the other.
    pub(super) is_browser: bool,
}

impl RestToken {
    /// The operator or person that it proves now.
    pub(super) fn principal(&self, context: &NodeContext) -> Option<Principal> {
        let (id, kind) = valid_token(context, &self.token)?;
        match kind {
            TokenKind::Api { name } if !self.is_browser => Some(Principal::Operator { name }),
            TokenKind::SignIn(own) if self.is_browser && !own.link => {
                Some(Principal::Operator { name: own.name })
            }
            TokenKind::Person(own) if self.is_browser && own.used_by == PersonUse::Browser => {
                Some(Principal::Person { sign_in: id })
            }
            _ => None,
        }
    }
}

/// Whether a program on this machine asks for this machine. A page in a browser can also send requests to loopback:
/// then the browser names the page's origin, or the name under which it found this address.
fn is_local(headers: &HeaderMap) -> bool {
    let host = headers.get(HOST).and_then(|host| host.to_str().ok()).unwrap_or_default();
    let name = match host.rsplit_once(':') {
        Some((name, port)) if port.bytes().all(|c| c.is_ascii_digit()) => name,
        _ => host,
    };
    !headers.contains_key(ORIGIN) && matches!(name, "localhost" | "127.0.0.1" | "[::1]")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pages_of_other_sites_are_not_local() {
        let of = |pairs: &[(hyper::header::HeaderName, &str)]| -> HeaderMap {
            pairs.iter().map(|(name, value)| (name.clone(), value.parse().unwrap())).collect()
        };
        for host in ["localhost", "localhost:7402", "127.0.0.1:7402", "[::1]:7402", "[::1]"] {
            assert!(is_local(&of(&[(HOST, host)])), "{host}");
        }
        for host in ["evil.example", "evil.example:7402", "127.0.0.1.evil.example", ""] {
            assert!(!is_local(&of(&[(HOST, host)])), "{host}");
        }
        assert!(!is_local(&of(&[(HOST, "localhost"), (ORIGIN, "https://evil.example")])));
    }
}
