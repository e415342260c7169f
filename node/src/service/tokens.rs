//! Join tokens: generated here, returned once and stored as a hash.

use crate::service::{ResourceApi, WriteOptions, no_tenant, page_request};
use api::{
    convert,
    reason::bad_field,
    v1::{self, tokens_server::Tokens as Service},
};
use consensus::Ledger;
use identity::{ApiToken, EntropyError, JoinToken, TokenHash};
use model::{
    Command, InfrastructureCommand, Key, Name, Reply, State, TokenKind,
    limits::{IMAGE_TOKEN_LIFE_MS, PROVIDER_TEXT_MAX_BYTES, TOKEN_LIFE_MAX_MS},
};
use node_core::{
    NodeContext, consistency::ReadRequest, grpc_status, grpc_status::rejected, page::Page,
    rows::name_in,
};
use std::{
    collections::BTreeSet,
    ops::Bound::{Excluded, Unbounded},
};
use tonic::{Request, Response, Status};

/// A new token: its id, the hash of its secret, and its text.
fn make(
    context: &NodeContext,
    kind: &TokenKind,
) -> Result<(String, TokenHash, String), EntropyError> {
    let entropy = &*context.entropy;
    Ok(match kind {
        TokenKind::Api { .. } | TokenKind::SignIn(_) | TokenKind::Person(_) => {
            let token = ApiToken::generate(entropy)?;
            (token.id().to_owned(), token.hash(), token.to_string())
        }
        TokenKind::Node | TokenKind::Agent { .. } | TokenKind::Operator { .. } => {
            let token = JoinToken::generate(context.authority.sha256(), entropy)?;
            (token.id().to_owned(), token.hash(), token.to_string())
        }
    })
}

/// The tokens that a revocation has ended. `before` lacks them if the request is repeated: then only their names are known.
fn revoked(before: &State, reply: &Reply) -> Vec<v1::Token> {
    let Reply::Batch(replies) = reply else { return Vec::new() };
    let token = |reply: &Reply| {
        let Reply::Done { resource, .. } = reply else { return None };
        let Ok(Key::Token(id)) = api::resource::parse("resource", resource) else { return None };
        Some(match before.tokens.get(&id) {
            Some(row) => convert::access::token_to_proto(row),
            None => {
                let meta = v1::Meta {
                    resource: resource.clone(),
                    name: id.to_string(),
                    ..Default::default()
                };
                v1::Token { meta: Some(meta), ..Default::default() }
            }
        })
    };
    replies.iter().filter_map(token).collect()
}

/// The service.
pub(crate) struct Tokens(pub(crate) ResourceApi);

#[tonic::async_trait]
impl Service for Tokens {
    async fn create(
        &self,
        request: Request<v1::CreateTokenRequest>,
    ) -> Result<Response<v1::CreateTokenResponse>, Status> {
        let context = &self.0.context;
        let call = context.granted(request)?;
        let v1::CreateTokenRequest { kind, ttl_ms, uses } = call.request.clone();
        let kind = convert::access::token_kind_from_proto(kind).map_err(rejected)?;
        let (requirement, tenant) = api::access::token(&kind).ok_or_else(|| {
            rejected(bad_field("kind", "this call cannot create a sign-in link", "run `muster ui`"))
        })?;
        call.require(context, requirement, tenant.as_ref()).await?;
        let limits = &context.config.server;
        let (usual_ms, ttl_max_ms) = match &kind {
            TokenKind::Api { .. } => (limits.api_token_ttl_ms, TOKEN_LIFE_MAX_MS),
            _ if kind.is_for_image() => (IMAGE_TOKEN_LIFE_MS, IMAGE_TOKEN_LIFE_MS),
            _ => (limits.token_ttl_ms, limits.token_ttl_max_ms),
        };
        let ttl_ms = if ttl_ms == 0 { usual_ms } else { ttl_ms };
        if ttl_ms > ttl_max_ms {
            let message = format!("a token is valid for at most {ttl_max_ms} ms");
            return Err(rejected(bad_field("ttl_ms", message, "choose a shorter duration")));
        }
        let (id, secret_hash, token) =
            make(context, &kind).map_err(|error| Status::internal(error.to_string()))?;
        let id = Name::new(&id).map_err(|bad| Status::internal(bad.to_string()))?;
        // Tokens expire by the state's time, which may differ from the clock.
        let now = context.ledger.read(|state| state.time_at(context.clock.now()));
        let expires_at = now.plus_ms(ttl_ms);
        let command = Command::CreateToken {
            id: id.clone(),
            kind,
            secret_hash: secret_hash.to_string(),
            expires_at,
            uses: uses.max(1),
        };
        context.decided(call.caller.clone(), None, command, call.deadline).await?;
        Ok(Response::new(v1::CreateTokenResponse {
            token,
            resource: api::resource::format(&Key::Token(id)).unwrap_or_default(),
            expires_at: convert::time_to_proto(expires_at),
        }))
    }

    async fn list(
        &self,
        request: Request<v1::ListRequest>,
    ) -> Result<Response<v1::ListTokensResponse>, Status> {
        let call = self.0.context.granted(request)?;
        let asked = &call.request;
        let page = self.0.list(
            &call,
            page_request("tokens", asked),
            asked.consistency()?,
            |state, after| {
                no_tenant(&asked.tenant)?;
                let from = match after {
                    Some(Key::Token(id)) => Excluded(id.clone()),
                    _ => Unbounded,
                };
                let rows = state.tokens.range((from, Unbounded));
                Ok(Box::new(rows.map(move |(id, row)| {
                    let is_off = state.is_unconfirmed(&row.meta).then_some(true);
                    let token = v1::Token { is_off, ..convert::access::token_to_proto(row) };
                    (Key::Token(id.clone()), token)
                })))
            },
        );
        let Page { rows: tokens, next: next_page_token, revision } = page.await?;
        Ok(Response::new(v1::ListTokensResponse { tokens, next_page_token, revision }))
    }

    async fn revoke(
        &self,
        request: Request<v1::DeleteRequest>,
    ) -> Result<Response<v1::Outcome>, Status> {
        let call = self.0.context.granted(request)?;
        self.0.deleted(&call, v1::Kind::Token).await
    }

    async fn confirm(
        &self,
        request: Request<v1::ConfirmTokensRequest>,
    ) -> Result<Response<v1::Outcome>, Status> {
        let call = self.0.context.granted(request)?;
        let v1::ConfirmTokensRequest { validate_only, request_id } = &call.request;
        let command = Command::Infrastructure(Box::new(InfrastructureCommand::ConfirmRestore));
        let options = WriteOptions { validate_only: *validate_only, request_id };
        self.0.changed(&call, Ok(command), options).await
    }

    async fn revoke_person(
        &self,
        request: Request<v1::RevokePersonRequest>,
    ) -> Result<Response<v1::RevokePersonResponse>, Status> {
        let context = &self.0.context;
        let call = context.granted(request)?;
        let v1::RevokePersonRequest { person, provider, validate_only, request_id } = &call.request;
        if person.is_empty() || person.len() > 2 * PROVIDER_TEXT_MAX_BYTES {
            let remedy = "give the name that `muster token list` shows as the owner";
            return Err(rejected(bad_field("person", "person is empty or too long", remedy)));
        }
        let provider = provider.as_deref().map(|text| name_in("provider", text)).transpose()?;
        context.linearize(call.deadline).await?;
        let (before, now) = context.fork();
        let command = Command::RevokePerson { person: person.clone(), provider: provider.clone() };
        let options = WriteOptions { validate_only: *validate_only, request_id };
        let (outcome, _) = self.0.change(&call, Ok(command), options).await?;
        let reply = outcome.result.map_err(|rejection| grpc_status::of_decision(&rejection))?;
        // The person may have created a token up to the moment of the revocation.
        context.linearize(call.deadline).await?;
        let (after, _) = context.fork();
        // Only the sign-ins of `before` lead to the tokens that were created under an earlier name.
        let ids: BTreeSet<&Name> = [&before, &after]
            .into_iter()
            .flat_map(|state| state.tokens_of_person(person, provider.as_ref()))
            .map(|token| &token.meta.name)
            .collect();
        let remaining = ids
            .into_iter()
            .filter_map(|id| after.tokens.get(id))
            .filter(|token| {
                !token.kind.is_sign_in() && token.expires_at > now && token.uses_left > 0
            })
            .map(convert::access::token_to_proto)
            .collect();
        Ok(Response::new(v1::RevokePersonResponse { revoked: revoked(&before, &reply), remaining }))
    }
}
