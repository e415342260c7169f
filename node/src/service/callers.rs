//! The operator or person who calls: name and permissions, and links to the web console.

use crate::sign_on::sign_in;
use api::{
    access::{RequiredScope, TABLE},
    convert,
    reason::bad_field,
    v1::{self, callers_server::Callers as Service},
};
use consensus::Ledger;
use model::{Caller, Name, PersonSignIn, PersonUse, Role, SignIn, State};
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
        let (name, provider) = match &call.caller {
            Caller::Person { name, provider, .. } => (name.clone(), provider.to_string()),
            other => (operator(other)?.to_string(), String::new()),
        };
        let tenant = &call.request.tenant;
        let tenant = (!tenant.is_empty()).then(|| name_in("tenant", tenant)).transpose()?;
        self.0.linearize(call.deadline).await?;
        let (state, _) = self.0.fork();
        let allowed = TABLE.iter().filter(|(_, requirement)| {
            let is_decided = requirement.scope == RequiredScope::Cluster
                || requirement.scope == RequiredScope::Tenant && tenant.is_some();
            is_decided && call.is_still_allowed(&state, requirement, tenant.as_ref())
        });
        let roles = state.roles_of_caller(&call.caller, tenant.as_ref());
        let visible = call.visibility(&state, Role::Viewer);
        let own = match &call.caller {
            Caller::Person { sign_in, .. } => state.person_sign_in(sign_in, state.globals.time),
            _ => None,
        };
        Ok(Response::new(v1::CallerInfo {
            name,
            provider,
            limits: Vec::new(),
            limited_methods: Vec::new(),
            subject: own.map(|own| own.person.subject.clone()).unwrap_or_default(),
            roles: Role::ALL
                .into_iter()
                .filter(|role| roles.contains(role))
                .map(|role| convert::access::role_to_proto(role).into())
                .collect(),
            methods: allowed
                .map(|(path, _)| path.trim_start_matches("/muster.v1.").to_owned())
                .collect(),
            tenants: state
                .tenants
                .iter()
                .map(|(name, _)| name)
                .filter(|name| visible.contains(name))
                .map(Name::to_string)
                .collect(),
        }))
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
