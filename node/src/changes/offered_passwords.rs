//! Copies the passwords of products and extensions to the tenants that have got those packages.
//!
//! The rules copy a package, but only a node can encrypt its passwords for another tenant. Jobs wait for them meanwhile.

use super::{compose::ProjectSecret, secrets::set_value};
use model::{Caller, Command, Name, Package, ReleaseKey, State};
use node_core::NodeContext;
use std::{collections::BTreeSet, time::Duration};
use tonic::Status;

const PAUSE: Duration = Duration::from_secs(2);

/// Copies passwords until the node stops.
pub(crate) fn start(context: &NodeContext) {
    context.background("offered-passwords").start(context, run);
}

async fn run(context: NodeContext) {
    loop {
        copy_missing(&context).await;
        tokio::time::sleep(PAUSE).await;
    }
}

/// Copies the passwords that tenants lack. A failure is tried again with the next call.
pub(super) async fn copy_missing(context: &NodeContext) {
    let commands = missing(context, &context.fork().0);
    for command in commands {
        // Each has a guard, so nodes that copy at the same time do no harm.
        drop(context.propose(Caller::System, None, command, context.longest()).await);
    }
}

/// One command for each secret, so that its guard holds.
fn missing(context: &NodeContext, state: &State) -> Vec<Command> {
    if state.is_before(18) {
        return Vec::new();
    }
    let (extensions, mut commands, mut seen) = (state.extensions(), Vec::new(), BTreeSet::new());
    for ((tenant, name, version), package) in state.packages.iter() {
        let release = state.releases.get(&ReleaseKey::new(tenant, name, version));
        let is_extension =
            || extensions.iter().any(|one| one.meta.name == *name && one.version == *version);
        let source = state.globals.extension_source.as_ref().filter(|_| is_extension());
        let owner = release.map(|release| &release.owner).filter(|owner| *owner != tenant);
        let Some(owner) = owner.or(source).filter(|owner| *owner != tenant) else { continue };
        if !seen.contains(&(tenant, name))
            && let Ok(Some(command)) = copy(context, state, [owner, tenant], package)
        {
            seen.insert((tenant, name));
            commands.push(command);
        }
    }
    commands
}

/// Copies only the values that muster has taken out of the owner's package, and no other secret that it names.
fn copy(
    context: &NodeContext,
    state: &State,
    tenants: [&Name; 2],
    package: &Package,
) -> Result<Option<Command>, Status> {
    let ([owner, tenant], name) = (tenants, &package.meta.name);
    let secret = ProjectSecret::new(context, (tenant, name), &[])?;
    let mut keys = secret.keys_of(package);
    let stored = state.secret(tenant, secret.name());
    keys.retain(|key| {
        key.starts_with(model::FLAG_KEY)
            && stored.is_none_or(|stored| !stored.values.contains_key(*key))
    });
    let original = state.package(owner, name, &package.version);
    if keys.is_empty() || !original.is_some_and(|original| original.has_content_of(package)) {
        return Ok(None);
    }
    let open = |key: &str| {
        let sealed = state.secret(owner, secret.name())?.values.get(key)?;
        Some((key.to_owned(), context.open((owner, secret.name(), key), sealed)?))
    };
    let values = Vec::from_iter(keys.into_iter().filter_map(open));
    if values.is_empty() {
        return Ok(None);
    }
    let command = secret.command_on(state, |mut changed, newest| {
        for (key, value) in &values {
            let place = (tenant, secret.name(), key.as_str());
            set_value(context, &mut changed, place, newest, value.expose())?;
        }
        Ok(changed)
    });
    command.map(Some)
}
