//! Stores the passwords of a manifest in the secret that belongs to its resource.

use super::{compose::ProjectSecret, dry_run::DryRun};
use api::{json::Schema, v1::document::Draft};
use manifest::{
    Change, Present, Target,
    deploy::{
        Source,
        passwords::{hide_in_change, parameters},
    },
};
use model::Name;
use node_core::grpc_status::rejected;
use tonic::Status;

/// Replaces the passwords in a change by references, and adds the new ones to the trial.
pub(super) fn hide(
    schema: &Schema,
    trial: &mut DryRun,
    (target, present): (&Target, Option<&Present>),
    change: &mut Change,
    is_offline: bool,
) -> Result<(), Status> {
    let name = target.resource.split('/').nth(3).and_then(|name| Name::new(name).ok());
    let Some((tenant, name)) = api::resource::tenant(&target.resource).zip(name) else {
        return Ok(());
    };
    if trial.so_far().is_before(18) {
        return Ok(());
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
    hide_in_change(schema, present, change, &declared, &mut |value| match &deployed {
        Some(deployed) => secret.insert_stand_in(deployed, &value),
        None => secret.insert(&trial.context, value),
    })
    .map_err(rejected)?;
    if secret.is_in(trial.so_far()) { Ok(()) } else { secret.add_to(trial, "") }
}
