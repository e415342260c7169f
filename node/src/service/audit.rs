//! Reads the audit log, for admins.

use api::{
    access::{AccessRule, CallerKind, RequiredScope},
    v1::{self, audit_server::Audit as Service},
};
use consensus::Ledger;
use model::{Key, Role};
use node_core::{
    NodeContext,
    access::Visibility,
    grpc_status::rejected,
    limits::QuotaOwner,
    rows::{name_in, unknown},
};
use std::time::Duration;
use tokio::time::Instant;
use tonic::{Request, Response, Status};

/// An admin in the tenant of the request, or everywhere.
const IN_TENANT: AccessRule = AccessRule {
    role: Some(Role::Admin),
    scope: RequiredScope::Tenant,
    callers: &[CallerKind::Operator],
    streams: false,
    limited: false,
};
const EVERYWHERE: AccessRule = AccessRule { scope: RequiredScope::Cluster, ..IN_TENANT };
/// Longest wait for the leader. The log is also read without one, when it is needed most.
const LEADER_WAIT: Duration = Duration::from_secs(1);

/// The service.
pub(crate) struct Audit(pub(crate) NodeContext);

#[tonic::async_trait]
impl Service for Audit {
    async fn list(
        &self,
        request: Request<v1::ListAuditRequest>,
    ) -> Result<Response<v1::ListAuditResponse>, Status> {
        let (context, call) = (&self.0, self.0.granted(request)?);
        let named = Some(call.request.tenant.as_str()).filter(|tenant| !tenant.is_empty());
        let tenant = named.map(|tenant| name_in("tenant", tenant)).transpose()?;
        drop(context.linearize(call.deadline.min(Instant::now() + LEADER_WAIT)).await);
        let rule = if tenant.is_some() { &IN_TENANT } else { &EVERYWHERE };
        call.require(context, rule, tenant.as_ref()).await?;
        // An admin everywhere may also name a tenant that is gone.
        let own =
            context.ledger.read(|state| match (&tenant, call.visibility(state, Role::Admin)) {
                (_, Visibility::All) => Ok(None),
                (Some(name), visible) => {
                    let row = state.tenants.get(name).filter(|_| visible.contains(name));
                    let missing = || rejected(unknown(&Key::Tenant(name.clone())));
                    row.map(|row| Some(row.meta.clone())).ok_or_else(missing)
                }
                (None, _) => {
                    Err(Status::permission_denied("the caller has just lost the role admin"))
                }
            })?;
        let party = tenant.map_or_else(|| call.party(context), QuotaOwner::Tenant);
        let _turn = context.turns.views.wait(&party, 1, call.deadline).await?;
        let listed = Box::pin(node_core::audit::list(context, &call.request, own.as_ref())).await;
        listed.map(Response::new)
    }
}
