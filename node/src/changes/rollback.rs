//! The return to an earlier spec of a deployment: its target, and its effect on the clusters.

mod effect;
mod target;

pub(crate) use effect::effect;
pub(crate) use target::suggestion;

use super::ChangeApplier;
use crate::{
    access::AuthorizedCall,
    service::{deployments::deployment_named, unknown},
};
use api::{convert, v1};
use consensus::Ledger;
use model::{Command, DeploymentSpec, Key, Name, Rejection, Revision, State};
use tonic::Status;

const CHANGES_MAX: usize = 50;

/// The command that applies an earlier spec again. Labels and annotations stay.
pub(crate) fn command(
    state: &State,
    asked: &v1::RollbackDeploymentRequest,
) -> Result<Command, Rejection> {
    let (tenant, name) = deployment_named(state, &asked.resource)?;
    let key = Key::Deployment(tenant.clone(), name.clone());
    let found = state.deployment(&tenant, &name).ok_or_else(|| unknown(&key))?;
    let wanted = target::choose(state, &tenant, found, asked.generation)?.spec.clone();
    let follows_certified =
        (*found.spec.follows_certified && wanted.package == found.spec.package).into();
    let draft = model::Draft {
        name,
        labels: found.meta.labels.clone(),
        annotations: found.meta.annotations.clone(),
        if_revision: asked.if_revision.map(Revision),
    };
    let wanted = found.with_present_restarts(wanted);
    let stopped_on = found.spec.stopped_on.clone();
    let spec = Box::new(DeploymentSpec { follows_certified, stopped_on, ..wanted });
    let mut command = Command::ApplyDeployment { tenant, draft, spec };
    convert::command::add_reason(&mut command, &asked.reason, state);
    convert::command::add_now(&mut command, state);
    Ok(convert::command::at_revision(command, asked.at_revision))
}

impl<L: Ledger> ChangeApplier<L> {
    /// The fields of a deployment and of its package that differ between two states.
    pub(crate) async fn changed_fields(
        &self,
        call: &AuthorizedCall<v1::RollbackDeploymentRequest>,
        states: Box<[State; 2]>,
        (tenant, name): (Name, Name),
    ) -> Result<Vec<v1::FieldChange>, Status> {
        let compare = move |changes: &Self| -> Result<Vec<v1::FieldChange>, Status> {
            let [before, after] = &*states;
            let rows = before.deployment(&tenant, &name).zip(after.deployment(&tenant, &name));
            let Some((was, is)) = rows else { return Ok(Vec::new()) };
            let (schema, specs) = (changes.schema()?, [&was.spec, &is.spec]);
            Ok(manifest::history::between_specs(schema, before, (&tenant, was), specs, CHANGES_MAX))
        };
        self.compute(call, compare).await
    }
}
