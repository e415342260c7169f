//! Stores the passwords of a manifest in the secret that belongs to its resource.

use super::{compose::ProjectSecret, dry_run::DryRun};
use api::json::Schema;
use manifest::{Change, Present, Target, deploy::passwords::hide_in_change};
use model::Name;
use node_core::grpc_status::rejected;
use tonic::Status;

/// Replaces the passwords in a change by references, and adds the new ones to the trial.
pub(super) fn hide(
    schema: &Schema,
    trial: &mut DryRun,
    (target, present): (&Target, Option<&Present>),
    change: &mut Change,
) -> Result<(), Status> {
    let name = target.resource.split('/').nth(3).and_then(|name| Name::new(name).ok());
    let Some((tenant, name)) = api::resource::tenant(&target.resource).zip(name) else {
        return Ok(());
    };
    // Subscribers get the package of a product, and would lack the secret.
    let is_offered =
        target.kind == manifest::Kind::Package && trial.so_far().product(&tenant, &name).is_some();
    if is_offered || trial.so_far().is_before(18) {
        return Ok(());
    }
    let mut secret = ProjectSecret::new(&trial.context, (&tenant, &name), &[])?;
    hide_in_change(schema, present, change, &mut |value| secret.insert(&trial.context, value))
        .map_err(rejected)?;
    if secret.is_in(trial.so_far()) { Ok(()) } else { secret.add_to(trial, "") }
}
