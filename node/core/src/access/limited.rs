//! Admits callers whose role is limited to some clusters or deployments.
//!
//! A method opts in twice: with `limited` in its access rule, and by getting its request from here. Its service then
//! has to keep within [`AuthorizedCall::limits`].

use super::{AuthorizedCall, Further, authorized_within_limits};
use crate::NodeContext;
use api::access::{AccessRule, TenantRequest};
use consensus::Ledger;
use model::{Caller, Name, Role, RoleLimits, State};
use tonic::{Request, Status, Streaming};

impl NodeContext {
    /// [`NodeContext::granted_in_tenant`] that also admits a limited role, if the method's rule does.
    ///
    /// # Errors
    /// As [`NodeContext::granted_in_tenant`].
    pub async fn granted_within_limits<T: TenantRequest + 'static>(
        &self,
        request: Request<T>,
    ) -> Result<AuthorizedCall<T>, Status> {
        let mut call = self.granted_by(authorized_within_limits, request).await?;
        call.auth.is_limited = self.ledger.read(|state| call.limits(state).is_some());
        Ok(call)
    }

    /// [`NodeContext::granted_by_first`] that also admits a limited role, if the method's rule does.
    ///
    /// # Errors
    /// As [`NodeContext::granted_in_tenant`].
    pub async fn granted_by_first_within_limits<T: TenantRequest + Default + Send + 'static>(
        &self,
        request: Request<Streaming<T>>,
    ) -> Result<(AuthorizedCall<T>, Further<T>), Status> {
        let (request, messages) = self.first_of(request).await?;
        let call = self.granted_within_limits(request).await?;
        let further = self.while_granted::<T, T>(&call, Box::pin(messages));
        Ok((call, further))
    }
}

impl<T> AuthorizedCall<T> {
    /// The limits within which the whole `state` gives the caller the role of the call. `None` if it has the role in
    /// all of the tenant, and for a method that admits no limited role.
    pub fn limits(&self, state: &State) -> Option<RoleLimits> {
        let requirement = self.auth.requirement;
        let may_be_limited = (requirement.limited || self.auth.is_limited)
            && !matches!(self.caller, Caller::Agent { .. });
        let tenant = self.tenant().filter(|_| may_be_limited)?;
        state.limits_of(&self.caller, tenant, requirement.role.unwrap_or(Role::Viewer))
    }

    /// Whether a limited role admitted the caller. The stream of any other call ends when its caller gets a limit.
    pub fn began_limited(&self) -> bool {
        self.auth.is_limited
    }

    /// Whether `state` would admit the caller to a method, at least within limits. It grants nothing.
    pub fn may_call(&self, state: &State, requirement: &AccessRule, tenant: Option<&Name>) -> bool {
        authorized_within_limits(state, self.auth.principal.as_ref(), (requirement, tenant)).is_ok()
    }
}
