//! Stores the passwords of a manifest in the secret that belongs to its resource.

use super::{compose::ProjectSecret, dry_run::DryRun};
use api::{json::Schema, v1::document::Draft};
use manifest::{
    Change, Present, Target,
    deploy::{
        Source,
        passwords::{check_host_config, hide_in_change, is_temporary, parameters},
    },
};
use model::{Name, Rejection};
use node_core::grpc_status::rejected;
use tonic::Status;

/// The owner of the one secret of all temporary tasks, as nothing would delete a secret of each. A new password removes
/// those that no task needs any more.
const TEMPORARY_TASKS: &str = "temporary-tasks";

/// Replaces the passwords in a change by references, and adds the new ones to the trial. Returns the rejection of the
/// first one that no host can fill in, and that the change therefore still has.
pub(super) fn hide(
    schema: &Schema,
    trial: &mut DryRun,
    (target, present): (&Target, Option<&Present>),
    change: &mut Change,
    is_offline: bool,
) -> Result<Option<Rejection>, Status> {
    check_host_config(&change.document).map_err(rejected)?;
    let shared = is_temporary(&change.document).then_some(TEMPORARY_TASKS);
    let name = shared.or(target.resource.split('/').nth(3)).and_then(|name| Name::new(name).ok());
    let Some((tenant, name)) = api::resource::tenant(&target.resource).zip(name) else {
        return Ok(None);
    };
    if trial.so_far().is_before(18) {
        return Ok(None);
    }
    let source = match &change.document.draft {
        Some(Draft::Deployment(draft)) => draft.spec.as_ref().and_then(|spec| {
            Some(Source::Package(Name::new(&spec.package).ok()?, spec.version.clone()))
        }),
        _ => None,
    };
    let declared = source.map(|source| parameters(trial.so_far(), (&tenant, &name), &source));
    let declared = declared.unwrap_or_default();
    let mut secret = ProjectSecret::new(&trial.context, (&tenant, &name), &[])?;
    let deployed = is_offline.then(|| format!("{present:?}"));
    let hidden = hide_in_change(schema, present, change, &declared, &mut |value| match &deployed {
        Some(deployed) => secret.insert_stand_in(deployed, &value),
        None => secret.insert(&trial.context, value),
    });
    if !secret.is_in(trial.so_far()) {
        secret.add_to(trial, "")?;
    }
    Ok(hidden.err())
}
