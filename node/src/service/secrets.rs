//! Sets secrets and renews their keys. This node encrypts the values; the log never has them in plain text.

use crate::{
    changes::{
        ATTEMPTS_MAX, owner_of_secret,
        secrets::{age_key, check_certificate, command_on, keys_in_use, secrets_of, set_value},
    },
    service::{ResourceApi, WriteOptions},
};
use api::{
    convert,
    reason::bad_field,
    v1::{self, secrets_server::Secrets as Service},
};
use consensus::Ledger;
use manifest::sops;
use model::{
    Command, Key, Name, Notifier, ObjectKind, Outcome, Rejection, SealedValue, Secret, State,
    rejection::Code,
};
use node_core::{access::AuthorizedCall, grpc_status, grpc_status::rejected};
use std::collections::BTreeMap;
use tonic::{Request, Response, Status};

/// The service.
pub(crate) struct Secrets(pub(crate) ResourceApi);

fn named(resource: &str) -> Result<(Name, Name), Rejection> {
    match api::resource::parse("resource", resource)? {
        Key::Object(tenant, ObjectKind::Secret, name) => Ok((tenant, name)),
        _ => Err(bad_field(
            "resource",
            "the resource is not a secret",
            "write tenants/TENANT/secrets/NAME",
        )),
    }
}

/// Rejects a change of a secret that is not the one that its caller has seen. Revision 0 stands for no secret.
fn check_revision(state: &State, (tenant, name): (&Name, &Name), seen: u64) -> Result<(), Status> {
    let row = state.objects.get(&(tenant.clone(), ObjectKind::Secret, name.clone()));
    let message = match row.map_or(0, |row| row.meta.revision.0) {
        present if present == seen => return Ok(()),
        0 => format!("secret {name} was deleted"),
        present => format!("secret {name} was changed at revision {present}"),
    };
    Err(rejected(Code::Conflict.reject(message).at("if_revision")))
}

impl Secrets {
    /// The command that changes a secret as it is now.
    async fn command<T>(
        &self,
        call: &AuthorizedCall<T>,
        (at, now): ((&Name, &Name), bool),
        change: impl Fn(Secret, u32) -> Result<Secret, Status>,
    ) -> Result<Command, Status> {
        let context = &self.0.context;
        context.linearize(call.deadline).await?;
        let state = context.ledger.read(State::clone);
        let mut command = command_on(&state, at, change)?;
        if now {
            convert::command::add_now(&mut command);
        }
        Ok(command)
    }

    /// Changes a secret, if nobody else does meanwhile; otherwise tries again with the new one.
    async fn change<T>(
        &self,
        call: &AuthorizedCall<T>,
        (at, now): ((&Name, &Name), bool),
        change: impl Fn(Secret, u32) -> Result<Secret, Status>,
    ) -> Result<Outcome, Status> {
        let mut attempt = 1;
        loop {
            let command = self.command(call, (at, now), &change).await?;
            let caller = call.caller.clone();
            let outcome = self.0.context.propose(caller, None, command, call.deadline).await?;
            match &outcome.result {
                Err(rejection)
                    if attempt < ATTEMPTS_MAX
                        && matches!(rejection.code.as_str(), "CONFLICT" | "EXISTS") =>
                {
                    attempt += 1;
                }
                _ => return Ok(outcome),
            }
        }
    }

    /// The secret with the values of a request.
    fn merged(
        &self,
        (tenant, name): (&Name, &Name),
        request: &v1::SetSecretRequest,
        (mut secret, newest): (Secret, u32),
    ) -> Result<Secret, Status> {
        let owner = self.0.context.ledger.read(|state| owner_of_secret(state, tenant, name));
        if let Some(owner) = owner
            && !(request.values.is_empty() && request.remove.is_empty())
        {
            // Its earlier versions rely on values that never change.
            let message = format!("secret {name} holds the passwords of {owner}");
            let remedy = "change the value in its file or flag, and deploy it again";
            return Err(rejected(bad_field("resource", message, remedy)));
        }
        if request.values.values().any(|value| sops::is_cipher_text(value)) {
            let message = "a value is encrypted by SOPS";
            return Err(rejected(bad_field("values", message, sops::ONLY_SOURCES_DECRYPT)));
        }
        let before = secret.clone();
        let url = secret.values.get(Notifier::URL_KEY).cloned();
        for key in &request.remove {
            if secret.values.remove(key).is_none() {
                let message = format!("secret {name} has no value {key}");
                return Err(rejected(bad_field("remove", message, "correct the key")));
            }
        }
        for (key, value) in &request.values {
            set_value(&self.0.context, &mut secret, (tenant, name, key), newest, value)?;
        }
        if secret.values.get(Notifier::URL_KEY).is_some_and(|new| Some(new) != url.as_ref())
            && secret.values.contains_key(Notifier::TOKEN_KEY)
            && !request.values.contains_key(Notifier::TOKEN_KEY)
        {
            self.check_token_unsent(tenant, name)?;
        }
        secret.memory_only = request.memory_only.unwrap_or(secret.memory_only);
        if let Some(seen) = request.if_revision.filter(|_| secret != before) {
            self.0.context.ledger.read(|state| check_revision(state, (tenant, name), seen))?;
        }
        Ok(secret)
    }

    /// Rejects a new address for a token that a notifier sends: whoever may set secrets could then read it.
    fn check_token_unsent(&self, tenant: &Name, name: &Name) -> Result<(), Status> {
        let sender = self.0.context.ledger.read(|state| {
            state
                .notifiers(tenant)
                .find(|(_, own)| {
                    (own.secret.as_ref() == Some(name) && own.sends_token())
                        || own.heartbeat.as_ref() == Some(name)
                })
                .map(|(sender, _)| sender.clone())
        });
        let Some(sender) = sender else { return Ok(()) };
        let message = format!("notifier {sender} would send the stored token to the new url");
        let remedy = "set url and token in one command, or remove the token";
        Err(rejected(bad_field("values", message, remedy)))
    }

    /// The secret, encrypted with another key of its tenant.
    fn sealed_anew(
        &self,
        (tenant, name): (&Name, &Name),
        secret: Secret,
        number: u32,
    ) -> Result<Secret, Status> {
        let context = &self.0.context;
        let anew = |(key, value): (String, SealedValue)| {
            let place = (tenant, name, key.as_str());
            let Some(plain) = context.open(place, &value) else {
                return Err(Status::failed_precondition(format!(
                    "this control plane's authority cannot decrypt secret {name}: set its values again"
                )));
            };
            let sealed = context.seal(place, number, plain.expose());
            Ok((key, sealed.map_err(|error| Status::internal(error.to_string()))?))
        };
        let values = secret.values.into_iter().map(anew).collect::<Result<BTreeMap<_, _>, _>>()?;
        Ok(Secret { values, ..secret })
    }
}

#[tonic::async_trait]
impl Service for Secrets {
    async fn set(
        &self,
        request: Request<v1::SetSecretRequest>,
    ) -> Result<Response<v1::Outcome>, Status> {
        let call = self.0.context.granted_in_tenant(request).await?;
        let (tenant, name) = named(&call.request.resource).map_err(rejected)?;
        let at = (&tenant, &name);
        let sets_both =
            ["tls.crt", "tls.key"].iter().all(|key| call.request.values.contains_key(*key));
        let merge = |before: Secret, newest| {
            let secret = self.merged(at, &call.request, (before.clone(), newest))?;
            let (context, state) = (&self.0.context, self.0.context.ledger.read(State::clone));
            check_certificate((context, &state), at, [&before, &secret], sets_both).map(|()| secret)
        };
        if call.request.validate_only {
            let command = Ok(self.command(&call, (at, call.request.now), merge).await?);
            let options = WriteOptions { validate_only: true, request_id: "" };
            return self.0.changed(&call, command, options).await;
        }
        let outcome = self.change(&call, (at, call.request.now), merge).await?;
        let ledger = &self.0.context.ledger;
        if ledger.read(|state| state.newer_jobs(&tenant).next().is_some()) {
            // The secret is set also if this node is late.
            drop(ledger.wait_for(outcome.revision, call.deadline).await);
        }
        let warnings = ledger.read(|state| crate::changes::secrets::held_users(state, at));
        let answer = convert::outcome::outcome(&outcome).map(|own| v1::Outcome { warnings, ..own });
        answer.map(Response::new).map_err(|rejection| grpc_status::of_decision(&rejection))
    }

    async fn get_public_key(
        &self,
        request: Request<v1::GetPublicKeyRequest>,
    ) -> Result<Response<v1::GetPublicKeyResponse>, Status> {
        let context = &self.0.context;
        let call = context.granted_in_tenant(request).await?;
        context.linearize(call.deadline).await?;
        let key = context.ledger.read(|state| {
            let tenant = super::tenant_of(state, &call.request.tenant).map_err(rejected)?;
            age_key(context, state, &tenant)
        });
        Ok(Response::new(v1::GetPublicKeyResponse { recipient: key?.recipient }))
    }

    async fn rotate_keys(
        &self,
        request: Request<v1::RotateKeysRequest>,
    ) -> Result<Response<v1::RotateKeysResponse>, Status> {
        let context = &self.0.context;
        let call = context.granted_in_tenant(request).await?;
        context.linearize(call.deadline).await?;
        let found = context.ledger.read(|state| {
            let tenant = super::tenant_of(state, &call.request.tenant)?;
            let used = keys_in_use(state, &tenant);
            // With two keys in use, an earlier call was cut off: this one completes it.
            let newest = used.last().copied().unwrap_or(1);
            let number = if used.len() > 1 { newest } else { newest.saturating_add(1) };
            let has_other =
                |secret: &Secret| secret.values.values().any(|value| value.key != number);
            let due = secrets_of(state, &tenant).filter(|(_, _, secret)| has_other(secret));
            let names: Vec<Name> = due.map(|(name, ..)| name.clone()).collect();
            Ok((names, number, tenant))
        });
        let (names, number, tenant) = found.map_err(rejected)?;
        let mut secrets = 0;
        for name in &names {
            let at = (&tenant, name);
            let anew = |before, _| self.sealed_anew(at, before, number);
            let exists = |state: &State| state.secret(&tenant, name).is_some();
            if !context.ledger.read(exists) {
                continue;
            }
            let outcome = self.change(&call, (at, false), anew).await?;
            match outcome.result {
                Err(rejection) => return Err(grpc_status::of_decision(&rejection)),
                Ok(_) => secrets += 1,
            }
        }
        Ok(Response::new(v1::RotateKeysResponse { secrets }))
    }
}
