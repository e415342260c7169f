//! Stores links and sign-ins as tokens in the log.

use consensus::Ledger;
use identity::ApiToken;
use model::{
    Caller, Command, Name, PersonSignIn, PersonUse, SignIn, Timestamp, TokenKind,
    limits::SIGN_IN_MAX_MS,
};
use node_core::NodeContext;
use tokio::time::Instant;
use tonic::Status;

const LINK_MS: u64 = 5 * 60 * 1_000;

/// Stores a link or a sign-in, in exchange for the link `used`. Returns its token and its end.
pub(crate) async fn create(
    context: &NodeContext,
    kind: SignIn,
    used: Option<Name>,
    deadline: Instant,
) -> Result<(ApiToken, Timestamp), Status> {
    let expires_at = context.ledger.read(|state| {
        let own = state.time_at(context.clock.now()).plus_ms(if kind.link {
            LINK_MS
        } else {
            SIGN_IN_MAX_MS
        });
        kind.parent
            .as_ref()
            .and_then(|id| state.tokens.get(id))
            .map_or(own, |parent| own.min(parent.expires_at))
    });
    let caller = Caller::Operator(kind.name.clone());
    store(context, caller, (TokenKind::SignIn(kind), expires_at), used, deadline).await
}

/// [`create`] for a person of an identity provider. Nothing lasts beyond the end of `sign_in`.
pub(crate) async fn create_for_person(
    context: &NodeContext,
    sign_in: PersonSignIn,
    used: Option<Name>,
    deadline: Instant,
) -> Result<(ApiToken, Timestamp), Status> {
    let life_ms = match sign_in.used_by {
        PersonUse::Link => LINK_MS,
        other => other.life_max_ms(),
    };
    let (caller, now) = context.ledger.read(|state| {
        let earlier = used.as_ref().or(sign_in.parent.as_ref());
        (earlier.and_then(|id| state.person_caller(id)), state.time_at(context.clock.now()))
    });
    let expires_at = sign_in.ends_at.min(now.plus_ms(life_ms));
    let kind = TokenKind::Person(Box::new(sign_in));
    store(context, caller.unwrap_or(Caller::System), (kind, expires_at), used, deadline).await
}

async fn store(
    context: &NodeContext,
    caller: Caller,
    (kind, expires_at): (TokenKind, Timestamp),
    used: Option<Name>,
    deadline: Instant,
) -> Result<(ApiToken, Timestamp), Status> {
    let token = ApiToken::generate(&*context.entropy)
        .map_err(|error| Status::internal(error.to_string()))?;
    let id = Name::new(token.id()).map_err(|bad| Status::internal(bad.to_string()))?;
    let secret_hash = token.hash().to_string();
    let create = Command::CreateToken { id, kind, secret_hash, expires_at, uses: 1 };
    // Of two requests with one link, the second finds nothing to revoke.
    let commands = used.map(|id| Command::RevokeToken { id }).into_iter().chain([create]).collect();
    context.decided(caller, None, Command::Batch(commands), deadline).await?;
    Ok((token, expires_at))
}
