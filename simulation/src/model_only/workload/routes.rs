//! Routes: applications with a port, and users who lead requests to it.

use super::features::{Feature, TENANT, apply_object, some_deployment};
use crate::{names::name, rng::Rng};
use model::{
    Application, CatalogEntry, Command, DriverKind, ObjectKind, ObjectSpec, Route, State, Timestamp,
};

pub(super) const FEATURE: Feature = Feature { name: "routes", package, request, ..Feature::EMPTY };

fn package(_: (u64, u64), application: &mut Application, _: &mut CatalogEntry) {
    if application.driver != DriverKind::Wasm {
        application.serving.ports.insert(name("http"), None);
    }
}

fn request(rng: &mut Rng, state: &State, _: Timestamp) -> Option<Command> {
    let route = format!("route-{}", rng.below(3));
    if rng.permille(200) {
        let kind = ObjectKind::Route;
        return Some(Command::DeleteObject { tenant: name(TENANT), kind, name: name(&route) });
    }
    let spec = Route {
        host: "shop.example.com".to_owned(),
        path: format!("/{route}"),
        deployment: some_deployment(rng, state)?,
        application: Some(name("web")),
        port: name("http"),
        strip_prefix: rng.permille(500),
        tls_secret: None,
    };
    Some(apply_object(&route, ObjectSpec::Route(spec)))
}
