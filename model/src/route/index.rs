//! Finds routes without a look at the others, and keeps the numbers that limit those of a tenant.

use super::Route;
use crate::{
    Name, Object, ObjectKind, ObjectSpec, Rejection, State,
    decide::check,
    limits::{ROUTES_MAX, SHARED_ROUTES_MAX},
    object::references::Reference,
    rejection::Code,
    state::counted::OrdMap,
};

/// The numbers of one tenant.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
struct RouteCounts {
    routes: usize,
    /// Routes without an exact host.
    shared: usize,
    /// Different values of `host`.
    hosts: usize,
}

/// Derived from routes.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct RouteIndex {
    by_tenant: OrdMap<Name, RouteCounts>,
    /// The number of routes by (tenant, host).
    by_host: OrdMap<(Name, String), usize>,
}

impl RouteIndex {
    /// Adds a route, or takes it out.
    pub(crate) fn count(&mut self, tenant: &Name, route: &Route, holds: bool) {
        let step = |number: usize| if holds { number + 1 } else { number - 1 };
        let at = (tenant.clone(), route.host.clone());
        let before = self.by_host.remove(&at).unwrap_or(0);
        let after = step(before);
        if after > 0 {
            self.by_host.insert(at, after);
        }
        let mut counts = self.by_tenant.remove(tenant).unwrap_or_default();
        counts.routes = step(counts.routes);
        if !route.precedence().0 {
            counts.shared = step(counts.shared);
        }
        if before == 0 || after == 0 {
            counts.hosts = step(counts.hosts);
        }
        if counts.routes > 0 {
            self.by_tenant.insert(tenant.clone(), counts);
        }
    }
}

fn as_route(row: &Object) -> Option<(&Name, &Route)> {
    match &row.spec {
        ObjectSpec::Route(route) => Some((&row.meta.name, route)),
        _ => None,
    }
}

impl State {
    /// The routes to a deployment, by name.
    pub fn routes_to(
        &self,
        tenant: &Name,
        deployment: &Name,
    ) -> impl Iterator<Item = (&Name, &Route)> + use<'_> {
        self.referrers(tenant, Reference::Deployment(deployment.clone())).filter_map(as_route)
    }

    /// Rejects a second route for the same requests, and one beyond the limits of its tenant.
    pub(crate) fn check_route(
        &self,
        tenant: &Name,
        name: &Name,
        route: &Route,
    ) -> Result<(), Rejection> {
        let address = Reference::Address(route.host.clone(), route.path.clone());
        let mut same = self.referrers(tenant, address).map(|row| &row.meta.name);
        if let Some(other) = same.find(|other| *other != name) {
            let message = format!("route {other} already has {}{}", route.host, route.path);
            let remedy = "choose another host or path, or delete that route".to_owned();
            let taken = Rejection { remedy, ..Code::Exists.reject(message).at("spec.path") };
            let is_typed = !self.is_before(16);
            return Err(if is_typed { taken.with("by", format!("routes/{other}")) } else { taken });
        }
        let mut index = self.index.objects.routes.clone();
        if let Some(ObjectSpec::Route(before)) = self.object(tenant, ObjectKind::Route, name) {
            index.count(tenant, before, false);
        }
        index.count(tenant, route, true);
        let counts = index.by_tenant.get(tenant).copied().unwrap_or_default();
        let pairs = counts.shared * counts.hosts;
        if pairs > SHARED_ROUTES_MAX {
            let what = "pairs of a host and a route without an exact host";
            return Err(check::too_many(what, pairs, SHARED_ROUTES_MAX));
        }
        if counts.routes > ROUTES_MAX {
            return Err(check::too_many("routes", counts.routes, ROUTES_MAX));
        }
        Ok(())
    }
}
