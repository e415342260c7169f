//! Copies the passwords of products and extensions to the tenants that have got those packages.
//!
//! The rules copy a package, but only a node can encrypt its passwords for another tenant. Jobs wait for them meanwhile.

use super::{compose::ProjectSecret, secrets::set_value};
use consensus::Ledger;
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
    let mut settled = None;
    loop {
        let is_leader = context.ledger.leadership().borrow().is_leader;
        // Reports of hosts and jobs change none of these, so they cause no search.
        let inputs = context.ledger.read(|state| {
            let tables = [state.packages.hash(), state.releases.hash(), state.objects.hash()];
            Some((tables, state.globals.extension_source.clone(), state.globals.feature_level))
        });
        if is_leader && inputs != settled && !copy_missing(&context).await {
            settled = inputs;
        }
        tokio::time::sleep(PAUSE).await;
    }
}

/// Copies the passwords that tenants lack, and returns whether any did. A failure is tried again with the next call.
pub(super) async fn copy_missing(context: &NodeContext) -> bool {
    let commands = missing(context, &context.fork().0);
    let is_missing = !commands.is_empty();
    for command in commands {
        // Each has a guard, so a former leader does no harm.
        drop(context.propose(Caller::System, None, command, context.longest()).await);
    }
    is_missing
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
        if seen.contains(&(tenant, name)) {
            continue;
        }
        match copy(context, state, [owner, tenant], package) {
            Ok(Some(command)) => {
                seen.insert((tenant, name));
                commands.push(command);
            }
            Ok(None) => {}
            Err(status) => {
                let error = status.message();
                tracing::warn!(%tenant, package = %name, error, "could not copy the passwords of a package");
            }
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
