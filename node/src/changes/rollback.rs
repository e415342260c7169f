//! The return to an earlier spec of a deployment: its target, and whether that has failed before.

use super::ChangeApplier;
use crate::{
    access::AuthorizedCall,
    service::{deployments::deployment_named, unknown},
};
use api::{convert, reason::bad_field, v1};
use consensus::Ledger;
use model::{Command, Deployment, DeploymentSpec, Key, Name, Rejection, Revision, State};
use tonic::Status;

const CHANGES_MAX: usize = 50;

/// The spec of a generation; for 0, the one before the present spec.
fn target<'a>(
    state: &State,
    (tenant, found): (&Name, &'a Deployment),
    generation: u64,
) -> Result<&'a DeploymentSpec, Rejection> {
    let differs = |spec: &DeploymentSpec| !spec.runs_like(&found.spec);
    let stable = found.rollout.as_deref().map(|rollout| found.spec_at(rollout.stable).1);
    let wanted = match (generation, stable) {
        // The update that is under way or held is the one to take back.
        (0, Some(stable)) if differs(stable) => return Ok(stable),
        (0, _)
            if found.is_relabelling()
                && found.rollout.iter().any(|rollout| rollout.has_failed()) =>
        {
            let message = "the failed update was caused by a change of cluster labels";
            let remedy = "correct the labels or `onClusters`, or name a generation with --to";
            return Err(bad_field("generation", message, remedy));
        }
        (0, _) => {
            let mut others = found.revisions.iter().filter(|revision| differs(&revision.spec));
            // From a flagged version the way back leads to a certified one.
            let certified = others.clone().rfind(|revision| {
                found.flag().is_some()
                    && state.uncertified_in(tenant, Some(found), &revision.spec).is_none()
            });
            certified.or(others.next_back()).or(found.revisions.last())
        }
        (generation, _) => found.revisions.iter().find(|before| before.generation == generation),
    };
    wanted.map(|revision| &revision.spec).ok_or_else(|| {
        let message = "the deployment has no such earlier generation";
        bad_field("generation", message, "choose one of the generations that the deployment lists")
    })
}

/// The command that applies an earlier spec again. Labels and annotations stay.
pub(crate) fn command(
    state: &State,
    asked: &v1::RollbackDeploymentRequest,
) -> Result<Command, Rejection> {
    let (tenant, name) = deployment_named(state, &asked.resource)?;
    let key = Key::Deployment(tenant.clone(), name.clone());
    let found = state.deployment(&tenant, &name).ok_or_else(|| unknown(&key))?;
    let wanted = target(state, (&tenant, found), asked.generation)?.clone();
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

/// The generation in which a spec has failed, with the failure, unless the spec has run on all clusters since. A
/// rollback copies a spec, so all generations that run like it count.
fn failure_of<'a>(row: &'a Deployment, spec: &DeploymentSpec) -> Option<(u64, &'a str)> {
    let earlier = row.revisions.iter().map(|own| (own.generation, &own.spec, &**own.note));
    let mut all = earlier.chain([(row.meta.generation, &row.spec, &**row.note)]);
    let (generation, _, note) = all.rfind(|(_, own, note)| {
        (note.ran_at.is_some() || !note.failure.is_empty()) && own.runs_like(spec)
    })?;
    note.ran_at.is_none().then_some((generation, note.failure.as_str()))
}

/// The generation to offer: the default one, or else the newest with other settings that has not failed.
pub(crate) fn suggestion(state: &State, tenant: &Name, row: &Deployment) -> Option<u64> {
    let usual = target(state, (tenant, row), 0).ok()?;
    if failure_of(row, usual).is_none() {
        // The spec that clusters still run may be older than the history.
        let listed = row.revisions.iter().rfind(|own| own.spec == *usual);
        return Some(listed.map_or(0, |own| own.generation));
    }
    let sound = row
        .revisions
        .iter()
        .rfind(|own| !own.spec.runs_like(&row.spec) && failure_of(row, &own.spec).is_none());
    sound.map(|own| own.generation)
}

/// Says that a rollback leads to a spec that has failed.
pub(crate) fn warning(
    state: &State,
    (tenant, name): (&Name, &Name),
    asked: &v1::RollbackDeploymentRequest,
) -> Option<v1::Warning> {
    let row = state.deployment(tenant, name)?;
    let spec = target(state, (tenant, row), asked.generation).ok()?;
    let (generation, failure) = failure_of(row, spec)?;
    let (package, version) = (&spec.package, &spec.version);
    Some(v1::Warning {
        resource: asked.resource.clone(),
        code: "VERSION_FAILED".to_owned(),
        message: format!(
            "this returns to {package}@{version} with the settings that failed in generation {generation}: {failure}"
        ),
    })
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
