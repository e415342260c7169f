//! The fields that a rollback changes.

use super::ChangeApplier;
use api::v1;
use model::{Name, State};
use node_core::access::AuthorizedCall;
use tonic::Status;

const CHANGES_MAX: usize = 50;

impl ChangeApplier {
    /// The fields of a deployment and of its package that differ between two states.
    pub(crate) async fn changed_fields(
        &self,
        call: &AuthorizedCall<v1::RollbackDeploymentRequest>,
        states: Box<[State; 2]>,
        (tenant, name): (Name, Name),
    ) -> Result<Vec<v1::FieldChange>, Status> {
        let limits = call.limits(&states[0]);
        let compare = move |changes: &Self| -> Result<Vec<v1::FieldChange>, Status> {
            let [before, after] = &*states;
            let rows = before.deployment(&tenant, &name).zip(after.deployment(&tenant, &name));
            let Some((was, is)) = rows else { return Ok(Vec::new()) };
            let (schema, specs) = (changes.schema()?, [&was.spec, &is.spec]);
            // The node keeps this view. Narrowing `before` would copy the rows of all sites for each plan.
            let visible = limits.map(|own| changes.context.fork_within(&tenant, Some(&own)).0);
            let state = visible.as_ref().unwrap_or(before);
            Ok(manifest::history::between_specs(schema, state, (&tenant, was), specs, CHANGES_MAX))
        };
        self.compute(call, compare).await
    }
}
