//! Identity providers, and the approval and the end of logins.

use crate::{
    service::{ResourceApi, no_tenant, page_request},
    sign_on,
    sign_on::{
        SignOn, login,
        problems::{Patience, problems},
    },
};
use api::{
    convert::{self, access::provider_to_proto},
    reason::bad_field,
    v1::{self, identity_providers_server, logins_server},
};
use consensus::Ledger;
use model::{Caller, Command, IdentityProvider, Key, Name};
use node_core::{
    NodeContext, consistency::ReadRequest, grpc_status, grpc_status::rejected, page::Page,
    rows::unknown,
};
use std::ops::Bound::{Excluded, Unbounded};
use tonic::{Request, Response, Status};

/// The longest client secret, in bytes.
const SECRET_BYTES_MAX: usize = 4_096;

/// The service of providers.
pub(crate) struct IdentityProviders(pub(crate) ResourceApi, pub(crate) SignOn);

/// The service of logins.
pub(crate) struct Logins(pub(crate) NodeContext);

fn name_of(resource: &str) -> Result<Name, Status> {
    match api::resource::parse("resource", resource).map_err(rejected)? {
        Key::Provider(name) => Ok(name),
        _ => Err(rejected(bad_field(
            "resource",
            "resource is not an identity provider",
            "write providers/NAME",
        ))),
    }
}

/// OAuth allows only these characters. Others are the traces of an editor, and the provider would reject them.
fn check_secret(secret: &[u8]) -> Result<(), Status> {
    let is_printable = secret.iter().all(|byte| *byte == b' ' || byte.is_ascii_graphic());
    if is_printable && (1..=SECRET_BYTES_MAX).contains(&secret.len()) {
        return Ok(());
    }
    let message = format!(
        "a client secret is one line of 1 to {SECRET_BYTES_MAX} printable ASCII characters"
    );
    Err(rejected(bad_field("secret", message, "copy only the secret from the provider")))
}

impl IdentityProviders {
    fn row(&self, name: Name) -> Result<IdentityProvider, Status> {
        let row = self.0.context.ledger.read(|state| state.providers.get(&name).cloned());
        row.ok_or_else(|| rejected(unknown(&Key::Provider(name))))
    }
}

#[tonic::async_trait]
impl identity_providers_server::IdentityProviders for IdentityProviders {
    async fn get(
        &self,
        request: Request<v1::GetRequest>,
    ) -> Result<Response<v1::IdentityProvider>, Status> {
        let context = &self.0.context;
        let call = context.granted(request)?;
        let name = name_of(&call.request.resource)?;
        let consistency = call.request.consistency()?;
        let row = context.fork_for(&call, consistency).await?.0.providers.get(&name).cloned();
        let row = row.ok_or_else(|| rejected(unknown(&Key::Provider(name))))?;
        if consistency.is_past() {
            return Ok(Response::new(provider_to_proto(&row)));
        }
        let mut found = problems(&self.1, Patience::OF_QUESTION).await;
        let problem = found.remove(&row.meta.name).unwrap_or_default();
        Ok(Response::new(v1::IdentityProvider { problem, ..provider_to_proto(&row) }))
    }

    async fn list(
        &self,
        request: Request<v1::ListRequest>,
    ) -> Result<Response<v1::ListIdentityProvidersResponse>, Status> {
        let context = &self.0.context;
        let call = context.granted(request)?;
        let asked = &call.request;
        let page = self.0.list(
            &call,
            page_request("providers", asked),
            asked.consistency()?,
            |state, after| {
                no_tenant(&asked.tenant)?;
                let from = match after {
                    Some(Key::Provider(name)) => Excluded(name.clone()),
                    _ => Unbounded,
                };
                let rows = state.providers.range((from, Unbounded));
                Ok(Box::new(
                    rows.map(|(name, row)| (Key::Provider(name.clone()), provider_to_proto(row))),
                ))
            },
        );
        let Page { rows: mut providers, next: next_page_token, revision } = page.await?;
        // Failures of sign-ins are known only for the present.
        let failures = if asked.at.is_empty() {
            problems(&self.1, Patience::OF_QUESTION).await
        } else {
            Default::default()
        };
        for (name, problem) in failures {
            let is_meant = |meta: &v1::Meta| meta.name == name.as_str();
            if let Some(row) =
                providers.iter_mut().find(|row| row.meta.as_ref().is_some_and(is_meant))
            {
                row.problem = problem;
            }
        }
        Ok(Response::new(v1::ListIdentityProvidersResponse {
            providers,
            next_page_token,
            revision,
        }))
    }

    async fn set_secret(
        &self,
        request: Request<v1::SetProviderSecretRequest>,
    ) -> Result<Response<v1::Outcome>, Status> {
        let context = &self.0.context;
        let call = context.granted(request)?;
        let name = name_of(&call.request.resource)?;
        check_secret(&call.request.secret)?;
        context.linearize(call.deadline).await?;
        let row = self.row(name)?;
        let secret = sign_on::seal_secret(context, &row, &call.request.secret)
            .map_err(|error| Status::internal(error.to_string()))?;
        let (name, issuer, client_id) = (row.meta.name, row.spec.issuer, row.spec.client_id);
        let command = Command::SetProviderSecret { name, issuer, client_id, secret };
        let outcome = context.propose(call.caller.clone(), None, command, call.deadline).await?;
        let answer = convert::outcome::outcome(&outcome);
        answer.map(Response::new).map_err(|rejection| grpc_status::of_decision(&rejection))
    }

    async fn delete(
        &self,
        request: Request<v1::DeleteRequest>,
    ) -> Result<Response<v1::Outcome>, Status> {
        let call = self.0.context.granted(request)?;
        self.0.deleted(&call, v1::Kind::IdentityProvider).await
    }
}

#[tonic::async_trait]
impl logins_server::Logins for Logins {
    async fn approve(
        &self,
        request: Request<v1::ApproveLoginRequest>,
    ) -> Result<Response<v1::ApproveLoginResponse>, Status> {
        let call = self.0.granted(request)?;
        let ends_at =
            login::approve(&self.0, &call.caller, &call.request.code, call.deadline).await?;
        Ok(Response::new(v1::ApproveLoginResponse { expires_at: convert::time_to_proto(ends_at) }))
    }

    async fn end(
        &self,
        request: Request<v1::EndLoginRequest>,
    ) -> Result<Response<v1::EndLoginResponse>, Status> {
        let call = self.0.granted(request)?;
        let Caller::Person { sign_in, .. } = &call.caller else {
            let message = "a local operator has no sign-in through an identity provider";
            return Err(rejected(bad_field(
                "",
                message,
                "remove its roles with `muster role unbind`",
            )));
        };
        let command = Command::RevokeToken { id: sign_in.clone() };
        self.0.decided(call.caller.clone(), None, command, call.deadline).await?;
        Ok(Response::new(v1::EndLoginResponse {}))
    }
}
