//! The rows that a caller may read. A handler that serves limited roles takes its state from here.

use super::AuthorizedCall;
use crate::{NodeContext, blocking::aside, health::KeptHealth, limits::QuotaOwner};
use consensus::Ledger;
use model::{Name, RoleLimits, State, Timestamp};
use tonic::Status;

impl NodeContext {
    /// [`NodeContext::fork`] with only the rows that the caller may read. It does not linearize.
    ///
    /// # Errors
    /// The status of a node that is too busy before the call's deadline.
    pub fn visible_to<T>(
        &self,
        call: &AuthorizedCall<T>,
    ) -> impl Future<Output = Result<(State, Timestamp), Status>> + Send + use<T> {
        let limited = call.tenant().cloned().zip(self.limits_of(call));
        let (context, deadline) = (Box::new(self.clone()), call.deadline);
        async move {
            let Some((tenant, limits)) = limited else { return Ok(context.fork()) };
            let owner = QuotaOwner::Tenant(tenant.clone());
            let turn = context.turns.views.wait(&owner, 1, deadline).await?;
            let narrowed = aside(move || {
                let _turn = turn;
                Box::new(context.fork_within(&tenant, Some(&limits)))
            });
            Ok(*narrowed.await?)
        }
    }

    /// The present limits of a call's caller; `None` if it has its role in the whole tenant.
    pub fn limits_of<T>(&self, call: &AuthorizedCall<T>) -> Option<RoleLimits> {
        self.ledger.read(|state| call.limits(state))
    }

    /// [`NodeContext::fork`], narrowed if there are limits. That may take long, so call it [`aside`].
    pub fn fork_within(&self, tenant: &Name, limits: Option<&RoleLimits>) -> (State, Timestamp) {
        let Some(limits) = limits else { return self.fork() };
        self.narrowed.narrow((tenant, limits), self.clock.now(), || self.fork())
    }

    /// The state in which to judge a deployment of `visible`. One that is permitted on all its clusters gets its real
    /// verdict, which also depends on hidden providers, unless its row has changed meanwhile.
    pub fn for_verdict(&self, visible: State, tenant: &Name, deployment: &Name) -> State {
        if !visible.narrowed_to().is_some_and(|limits| limits.permits_deployment(deployment)) {
            return visible;
        }
        let (whole, _) = self.fork();
        let is_same =
            whole.deployment(tenant, deployment) == visible.deployment(tenant, deployment);
        if is_same { whole } else { visible }
    }

    /// The kept health that belongs to a state. A narrowed one shares it only with callers of equal limits.
    pub fn health_of(&self, state: &State, tenant: &Name) -> KeptHealth {
        let Some(limits) = state.narrowed_to() else { return self.health.clone() };
        self.narrowed.health(tenant, limits)
    }
}
