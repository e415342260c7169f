//! The operator or person who calls: name and permissions, and links to the web console.

use crate::{permissions, sign_on::sign_in};
use api::{
    access::{self, RequiredScope, TABLE},
    convert,
    reason::bad_field,
    v1::{self, callers_server::Callers as Service},
};
use consensus::Ledger;
use model::{Caller, Name, PersonSignIn, PersonUse, Role, RoleLimits, SignIn, State};
use node_core::{
    NodeContext, grpc_status,
    grpc_status::{AccessError, rejected},
    rows::name_in,
};
use tonic::{Request, Response, Status};

/// The service.
pub(crate) struct Callers(pub(crate) NodeContext);

fn operator(caller: &Caller) -> Result<&Name, Status> {
    match caller {
        Caller::Operator(name) => Ok(name),
        _ => Err(Status::internal("the caller is not an operator")),
    }
}

/// The caller's name, and its identity provider if it has one.
fn named(caller: &Caller) -> Result<(String, String), Status> {
    Ok(match caller {
        Caller::Person { name, provider, .. } => (name.clone(), provider.to_string()),
        other => (operator(other)?.to_string(), String::new()),
    })
}

/// A link that ends with the sign-in `id`, and the console at which the people of its provider sign in.
fn link_of_person(state: &State, id: &Name) -> Option<(PersonSignIn, String)> {
    let own = state.person_sign_in(id, state.globals.time)?;
    let console = format!("{}/ui/", state.providers.get(&own.person.provider)?.spec.console_root());
    Some((
        PersonSignIn { used_by: PersonUse::Link, parent: Some(id.clone()), ..own.clone() },
        console,
    ))
}

#[tonic::async_trait]
impl Service for Callers {
    async fn get(
        &self,
        request: Request<v1::GetCallerRequest>,
    ) -> Result<Response<v1::CallerInfo>, Status> {
        let call = self.0.granted(request)?;
        let (name, provider) = named(&call.caller)?;
        let tenant = &call.request.tenant;
        let tenant = (!tenant.is_empty()).then(|| name_in("tenant", tenant)).transpose()?;
        self.0.linearize(call.deadline).await?;
        let (state, _) = self.0.fork();
        let (mut methods, mut limited_methods) = (Vec::new(), Vec::new());
        for (path, requirement) in TABLE {
            let is_decided = requirement.scope == RequiredScope::Cluster
                || requirement.scope == RequiredScope::Tenant && tenant.is_some();
            if is_decided && call.may_call(&state, requirement, tenant.as_ref()) {
                let method = path.trim_start_matches("/muster.v1.");
                methods.push(method.to_owned());
                if !call.is_still_allowed(&state, requirement, tenant.as_ref()) {
                    limited_methods.push(method.to_owned());
                }
            }
        }
        let bindings = state.bindings_of_caller(&call.caller);
        let here = bindings.iter().filter(|row| permissions::applies_in(row, tenant.as_ref()));
        let roles = Vec::from_iter(here.flat_map(|row| row.roles()));
        let limits =
            tenant.as_ref().and_then(|own| state.limits_of(&call.caller, own, Role::Viewer));
        let visible = call.visibility(&state, Role::Viewer);
        let own = match &call.caller {
            Caller::Person { sign_in, .. } => state.person_sign_in(sign_in, state.globals.time),
            _ => None,
        };
        Ok(Response::new(v1::CallerInfo {
            name,
            provider,
            limits: limits
                .iter()
                .flat_map(RoleLimits::iter)
                .map(convert::access::limit_to_proto)
                .collect(),
            limited_methods,
            subject: own.map(|own| own.person.subject.clone()).unwrap_or_default(),
            roles: Role::ALL
                .into_iter()
                .filter(|role| roles.contains(role))
                .map(|role| convert::access::role_to_proto(role).into())
                .collect(),
            methods,
            tenants: state
                .tenants
                .iter()
                .map(|(name, _)| name)
                .filter(|name| {
                    visible.contains(name)
                        || bindings.iter().any(|row| row.limit_in(name).is_some())
                })
                .map(Name::to_string)
                .collect(),
        }))
    }

    async fn get_permissions(
        &self,
        request: Request<v1::GetPermissionsRequest>,
    ) -> Result<Response<v1::Permissions>, Status> {
        let call = self.0.granted(request)?;
        let v1::GetPermissionsRequest { tenant, name } = &call.request;
        let tenant = (!tenant.is_empty()).then(|| name_in("tenant", tenant)).transpose()?;
        // The name of a person proves nothing: an operator may have it too.
        let is_own = name.is_empty()
            || matches!(&call.caller, Caller::Operator(own) if own.as_str() == name);
        if !is_own {
            let listing = access::requirement("/muster.v1.RoleBindings/List");
            let listing =
                listing.ok_or_else(|| Status::internal("no access rule for this request"))?;
            call.require(&self.0, listing, None).await?;
        }
        self.0.linearize(call.deadline).await?;
        let (state, _) = self.0.fork();
        let (name, mut rows) = if is_own {
            (named(&call.caller)?.0, state.bindings_of_caller(&call.caller))
        } else {
            (name.clone(), permissions::bindings_named(&state, name))
        };
        rows.retain(|row| tenant.is_none() || permissions::applies_in(row, tenant.as_ref()));
        let permissions = rows.into_iter().map(|row| permissions::describe(&state, row)).collect();
        Ok(Response::new(v1::Permissions { name, permissions }))
    }

    async fn create_link(
        &self,
        request: Request<v1::CreateLinkRequest>,
    ) -> Result<Response<v1::SignInLink>, Status> {
        let (context, call) = (&self.0, self.0.granted(request)?);
        // A token must not buy a sign-in that outlives it.
        if call.key.is_none_or(|key| key.0 == [0; 32]) {
            return Err(rejected(bad_field(
                "",
                "creating a sign-in link requires a client certificate",
                "paste the API token into the console, or run `muster ui` with a login",
            )));
        }
        if let Caller::Person { sign_in: id, .. } = &call.caller {
            let found = context.ledger.read(|state| link_of_person(state, id));
            let (link, console) =
                found.ok_or_else(|| grpc_status::of_denied(AccessError::SignInEnded))?;
            let (token, expires_at) =
                sign_in::create_for_person(context, link, None, call.deadline).await?;
            return Ok(Response::new(v1::SignInLink {
                url: format!("{console}#code={token}"),
                expires_at: convert::time_to_proto(expires_at),
            }));
        }
        let Some(console) = context.console_url() else {
            return Err(rejected(bad_field(
                "",
                "this control node has no open web port",
                "open it with the setting web.addr",
            )));
        };
        let link = SignIn { name: operator(&call.caller)?.clone(), link: true, parent: None };
        let (token, expires_at) = sign_in::create(context, link, None, call.deadline).await?;
        Ok(Response::new(v1::SignInLink {
            url: format!("{console}#code={token}"),
            expires_at: convert::time_to_proto(expires_at),
        }))
    }
}
