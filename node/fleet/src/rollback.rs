//! The return to an earlier spec of a deployment: its target, and its effect on the clusters.

mod data;
mod effect;
mod site;
mod target;

pub(crate) use data::{returns, unrestored_copy};
pub use effect::effect;
pub use site::{effect_of_pin, pin, unpin};
pub(crate) use target::suggestion;

use api::{convert, v1};
use model::{Command, Key, Rejection, Revision, State};
use node_core::rows::{deployment_named, unknown};

/// The command that applies the version and settings of an earlier generation again.
pub fn command(state: &State, asked: &v1::RollbackDeploymentRequest) -> Result<Command, Rejection> {
    let (tenant, name) = deployment_named(state, &asked.resource)?;
    let key = Key::Deployment(tenant.clone(), name.clone());
    let found = state.deployment(&tenant, &name).ok_or_else(|| unknown(&key))?;
    let follows_newer = found.rollout.as_ref().is_some_and(|rollout| *rollout.replaces_newer);
    if asked.generation == 0 && (follows_newer || state.has_newer_jobs(&tenant, &name, None)) {
        let message = format!("the restored backup lacks the version of {name} that the sites had");
        let remedy = "deploy that version again, or choose a generation of the backup with --to";
        return Err(api::reason::bad_field("generation", message, remedy));
    }
    let target = target::choose(state, &tenant, found, asked)?;
    if asked.with_data {
        data::check_password_change(state, (&tenant, found), target)?;
    }
    let mut spec = Box::new(state.rolled_back((&tenant, found), target.spec));
    if target::restores_targets(found, asked) {
        spec.targets = target.spec.targets.clone();
    }
    // The change that an unfinished update has overtaken keeps waiting for windows and freezes.
    let stable = found.stable_spec();
    let continues = stable.runs_like(&spec)
        && (stable.restarts, &stable.restarts_of) != (spec.restarts, &spec.restarts_of)
        || !asked.with_data && found.overtaken_like(&spec).is_some();
    // The log accepts no other count of restarts for an application that the package lacks.
    let package = state.package_of(&tenant, &spec).map_or(&[][..], |package| &package.applications);
    let has = |application: &str| package.iter().any(|known| known.name.as_str() == application);
    spec.restarts_of.retain(|scope, count| {
        found.spec.restarts_of.get(scope) == Some(count)
            || scope
                .split_once('/')
                .is_none_or(|(_, application)| application == "*" || has(application))
    });
    let plan =
        asked.with_data.then(|| data::DataPlan::of(state, &tenant, found, None, target.spec));
    let restore = plan.as_ref().map(|plan| plan.command(&tenant, &name)).transpose()?;
    if let Some(plan) = plan.filter(|_| !asked.validate_only) {
        let warning = plan.password_warning(state, (&tenant, found), [target.spec; 2]);
        data::check_consent(warning, &asked.allow_removal)?;
    }
    // A rollback that has failed on the later version's data gets a second attempt with its own.
    let has_failed = found.rollout.as_ref().is_some_and(|rollout| rollout.has_failed())
        && target::before_update(found).is_some();
    let resume = (has_failed && *spec == found.spec).then(|| Command::PauseRollout {
        tenant: tenant.clone(),
        deployment: name.clone(),
        paused: false,
    });
    let mut annotations = found.meta.annotations.clone();
    annotations.insert(model::ROLLBACK_ANNOTATION.to_owned(), target.generation.to_string());
    let draft = model::Draft {
        name,
        labels: found.meta.labels.clone(),
        annotations,
        // The spec has the present targets and stops, so it must not overwrite a change that comes first.
        if_revision: Some(asked.if_revision.map_or(found.meta.revision, Revision)),
    };
    let mut command = Command::ApplyDeployment { tenant, draft, spec };
    convert::command::add_reason(&mut command, &asked.reason);
    if !continues {
        convert::command::add_now(&mut command);
    }
    let Some(restore) = restore else {
        return Ok(convert::command::at_revision(command, asked.at_revision));
    };
    let commands = Vec::from_iter([Some(command), resume, Some(restore)].into_iter().flatten());
    Ok(match asked.at_revision {
        0 => Command::Batch(commands),
        since => Command::BatchSince { since: Revision(since), commands },
    })
}
