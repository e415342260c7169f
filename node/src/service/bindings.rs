//! Role bindings of operators, and of the people of identity providers.

use crate::{
    changes::people::of_tokens_ended_by,
    permissions::warnings_ahead,
    service::{ResourceApi, WriteOptions, no_tenant, page_request},
};
use api::{
    convert::{self, draft},
    v1::{
        self, document::Draft, resource::Resource, role_bindings_server::RoleBindings as Service,
    },
};
use consensus::Ledger;
use model::{
    BindingLimit, Command, Key, Rejection, Role, RoleBinding, Scope, State, rejection::Code,
};
use node_core::{consistency::ReadRequest, grpc_status, page::Page};
use std::ops::Bound::{Excluded, Unbounded};
use tonic::{Request, Response, Status};

/// The service.
pub(crate) struct RoleBindings(pub(crate) ResourceApi);

#[tonic::async_trait]
impl Service for RoleBindings {
    async fn get(
        &self,
        request: Request<v1::GetRequest>,
    ) -> Result<Response<v1::RoleBinding>, Status> {
        let call = self.0.context.granted(request)?;
        match self.0.get(&call, v1::Kind::RoleBinding).await? {
            Resource::RoleBinding(found) => Ok(Response::new(found)),
            _ => Err(Status::internal("unexpected kind of resource")),
        }
    }

    async fn list(
        &self,
        request: Request<v1::ListRequest>,
    ) -> Result<Response<v1::ListRoleBindingsResponse>, Status> {
        let call = self.0.context.granted(request)?;
        let asked = &call.request;
        let page = self.0.list(
            &call,
            page_request("bindings", asked),
            asked.consistency()?,
            |state, after| {
                no_tenant(&asked.tenant)?;
                let from = match after {
                    Some(Key::Binding(operator, scope)) => {
                        Excluded((operator.clone(), scope.clone()))
                    }
                    _ => Unbounded::<(model::Name, Scope)>,
                };
                let rows = state.bindings.range((from, Unbounded));
                Ok(Box::new(rows.map(|((operator, scope), row)| {
                    let key = Key::Binding(operator.clone(), scope.clone());
                    (key, convert::access::binding_to_proto(row))
                })))
            },
        );
        let Page { rows: role_bindings, next: next_page_token, revision } = page.await?;
        let answer = v1::ListRoleBindingsResponse { role_bindings, next_page_token, revision };
        Ok(Response::new(answer))
    }

    async fn apply(
        &self,
        request: Request<v1::ApplyRoleBindingRequest>,
    ) -> Result<Response<v1::Outcome>, Status> {
        let call = self.0.context.granted(request)?;
        let v1::ApplyRoleBindingRequest { role_binding, validate_only, request_id } = &call.request;
        let command = draft::apply(role_binding.clone().map(Draft::RoleBinding));
        self.0.context.linearize(call.deadline).await?;
        let removed = self.0.context.ledger.read(|state| {
            command.as_ref().map_or(Vec::new(), |command| other_roles(state, command))
        });
        let of_tokens = of_tokens_ended_by(&self.0.context, &call.caller, command.as_ref().ok());
        let of_limit = warnings_ahead(&self.0.context, &call.caller, command.as_ref().ok());
        let changed = self.0.changed(
            &call,
            command,
            WriteOptions { validate_only: *validate_only, request_id },
        );
        let mut outcome = changed.await?.into_inner();
        outcome.warnings.extend(of_tokens.into_iter().chain(of_limit));
        if !removed.is_empty() {
            let roles = removed.iter().map(Role::to_string).collect::<Vec<_>>().join(" and ");
            let message = format!(
                "this removes the role {roles}; `muster role grant` adds a role and keeps the others"
            );
            outcome.warnings.push(v1::Warning {
                resource: outcome.resource.clone(),
                code: "ROLE_REMOVED".to_owned(),
                message,
            });
        }
        Ok(Response::new(outcome))
    }

    async fn grant(
        &self,
        request: Request<v1::ApplyRoleBindingRequest>,
    ) -> Result<Response<v1::Outcome>, Status> {
        let call = self.0.context.granted(request)?;
        let v1::ApplyRoleBindingRequest { role_binding, validate_only, request_id } = &call.request;
        let command = draft::apply(role_binding.clone().map(Draft::RoleBinding));
        self.0.context.linearize(call.deadline).await?;
        let (since, command) = self.0.context.ledger.read(|state| {
            (state.globals.revision, command.and_then(|command| adding(state, command)))
        });
        let of_limit = warnings_ahead(&self.0.context, &call.caller, command.as_ref().ok());
        // It is rejected if the present roles change meanwhile.
        let command = command.map(|command| Command::BatchSince { since, commands: vec![command] });
        let (outcome, _) = self
            .0
            .change(&call, command, WriteOptions { validate_only: *validate_only, request_id })
            .await?;
        let mut response = convert::outcome::apply_response(&outcome)
            .map_err(|rejection| grpc_status::of_decision(&rejection))?;
        let mut outcome = response.outcomes.pop().unwrap_or_default();
        outcome.warnings.extend(of_limit);
        Ok(Response::new(outcome))
    }

    async fn delete(
        &self,
        request: Request<v1::DeleteRequest>,
    ) -> Result<Response<v1::Outcome>, Status> {
        let call = self.0.context.granted(request)?;
        self.0.deleted(&call, v1::Kind::RoleBinding).await
    }
}

/// The present binding that a command would replace, and the roles that the command names.
fn replaced<'a>(state: &'a State, command: &Command) -> Option<(&'a RoleBinding, Vec<Role>)> {
    let (name, scope, role, more_roles) = match command {
        Command::BindRole { operator, scope, role, more_roles, .. } => {
            (operator, scope, role, more_roles)
        }
        Command::BindPeople(asked) => (&asked.name, &asked.scope, &asked.role, &asked.more_roles),
        _ => return None,
    };
    let present = state.bindings.get(&(name.clone(), scope.clone()))?;
    Some((present, [*role].into_iter().chain(more_roles.iter().copied()).collect()))
}

/// The present roles of a binding that a command does not name.
fn other_roles(state: &State, command: &Command) -> Vec<Role> {
    let Some((present, named)) = replaced(state, command) else { return Vec::new() };
    present.roles().filter(|own| !named.iter().any(|role| role.includes(*own))).collect()
}

/// The command that keeps the present roles too, and their limit.
fn adding(state: &State, mut command: Command) -> Result<Command, Rejection> {
    if let Some((present, named)) = replaced(state, &command) {
        let more: Vec<Role> = present.more_roles.iter().copied().chain(named).collect();
        match &mut command {
            Command::BindRole { role, more_roles, limit, .. } => {
                keep_limit(present, limit)?;
                (*role, more_roles.0) = (present.role, more);
            }
            // The present roles must not pass to other people.
            Command::BindPeople(asked)
                if present.selector().is_some_and(|own| *own != asked.people) =>
            {
                let message =
                    format!("role binding {} has another provider or other claims", asked.name);
                let remedy =
                    "choose another name, or replace it with `muster role bind`".to_owned();
                return Err(Rejection { remedy, ..Code::Exists.reject(message).at("claims") });
            }
            Command::BindPeople(asked) => {
                keep_limit(present, &mut asked.limit)?;
                asked.role = present.role;
                asked.more_roles.0 = more;
            }
            _ => {}
        }
    }
    Ok(command)
}

/// All roles of a binding share its limit, so another one would change the present roles too.
fn keep_limit(present: &RoleBinding, asked: &mut BindingLimit) -> Result<(), Rejection> {
    if asked.is_some() && *asked != present.limit {
        let limit = present.limit.as_deref();
        let limit =
            limit.map_or_else(|| "has no limit".to_owned(), |own| format!("is limited to {own}"));
        let rejection =
            Code::RoleLimit.reject(format!("role binding {} {limit}", present.meta.name));
        let remedy = "all its roles share one limit: replace it with `muster role bind`".to_owned();
        return Err(Rejection { remedy, ..rejection.at("selector") });
    }
    asked.clone_from(&present.limit);
    Ok(())
}
