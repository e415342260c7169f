//! The widest prune leaves all that deployments, their histories and their jobs need.

use super::OracleResult;
use model::{Caller, CatalogCommand, Command, NodeId, Prune, PruneLimits, Stamp, State};

/// Prunes each tenant on a fork.
pub(crate) fn keeps_what_is_needed(state: &State) -> OracleResult {
    let (time, feature_level) = (state.globals.time, state.globals.feature_level);
    let stamp = Stamp { time, feature_level, caller: Caller::Node(NodeId(1)), request_id: None };
    let mut after = state.clone();
    for (tenant, _) in state.tenants.iter() {
        let found = after.prunable(tenant, PruneLimits { before: time, keep: 0 });
        let items = found.into_iter().map(|(_, item)| item).collect();
        let prune =
            CatalogCommand::Prune(Box::new(Prune { tenant: tenant.clone(), before: time, items }));
        if let Err(rejection) = after.apply(&stamp, &Command::Catalog(prune)).outcome.result {
            return Err(format!("the prune of {tenant} is rejected: {}", rejection.message));
        }
    }
    for ((tenant, name), row) in state.deployments.iter() {
        for spec in row.revisions.iter().map(|own| &own.spec).chain([&row.spec]) {
            let images = |of: &State| {
                let all = of.package(tenant, &spec.package, &spec.version)?.digests().into_iter();
                Some(all.filter(|own| of.images.contains(&(tenant.clone(), *own))).count())
            };
            if images(&after) != images(state) {
                return Err(format!("a prune takes version {} from {tenant}/{name}", spec.version));
            }
        }
    }
    match model::invariants::check(&after).first() {
        Some(violation) => Err(format!("after a prune: {violation:?}")),
        None => Ok(()),
    }
}
