//! The operator who calls: name and permissions, and links to the web console.

use super::{name_in, rejected};
use crate::{NodeContext, web::sign_in};
use api::{
    access::{RequiredScope, TABLE},
    convert,
    reason::bad_field,
    v1::{self, callers_server::Callers as Service},
};
use consensus::Ledger;
use model::{Caller, Name, Role, SignIn};
use tonic::{Request, Response, Status};

/// The service.
pub(crate) struct Callers<L: Ledger>(pub(crate) NodeContext<L>);

fn operator(caller: &Caller) -> Result<&Name, Status> {
    match caller {
        Caller::Operator(name) => Ok(name),
        _ => Err(Status::internal("the caller is not an operator")),
    }
}

#[tonic::async_trait]
impl<L: Ledger> Service for Callers<L> {
    async fn get(
        &self,
        request: Request<v1::GetCallerRequest>,
    ) -> Result<Response<v1::CallerInfo>, Status> {
        let call = self.0.granted(request)?;
        let (name, tenant) = (operator(&call.caller)?, &call.request.tenant);
        let tenant = (!tenant.is_empty()).then(|| name_in("tenant", tenant)).transpose()?;
        self.0.linearize(call.deadline).await?;
        let (state, _) = self.0.fork();
        let allowed = TABLE.iter().filter(|(_, requirement)| {
            let is_decided = requirement.scope == RequiredScope::Cluster
                || requirement.scope == RequiredScope::Tenant && tenant.is_some();
            is_decided && call.is_still_allowed(&state, requirement, tenant.as_ref())
        });
        let (roles, visible): (Vec<_>, _) = (
            state.roles_of(name, tenant.as_ref()).collect(),
            call.visibility(&state, Role::Viewer),
        );
        Ok(Response::new(v1::CallerInfo {
            name: name.to_string(),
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
                "run `muster ui`, or paste the API token into the console",
            )));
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
