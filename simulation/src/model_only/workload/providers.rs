//! Profiles and providers: each package has a profile that requires another package.

use super::{
    features::{Feature, TENANT},
    package_of,
};
use crate::{
    names::{draft, name},
    rng::Rng,
};
use model::{
    Application, CatalogEntry, Command, DeploymentSpec, Override, Profile, Requirement, State,
    Timestamp, Value,
};
use std::collections::BTreeMap;

pub(super) const FEATURE: Feature =
    Feature { name: "providers", found, package, deployment, request, ..Feature::EMPTY };

/// The required package, and the deployment that is created for it.
pub(super) const PROVIDER: &str = "package-4";

fn found() -> Vec<Command> {
    (1..3).flat_map(|version| package_of(TENANT, 4, version)).collect()
}

fn profile(profile: &str, requires: Vec<Requirement>) -> Profile {
    let env = BTreeMap::from([("PROFILE".to_owned(), Value::Literal(profile.to_owned()))]);
    Profile {
        name: name(profile),
        display_name: String::new(),
        description: String::new(),
        overrides: BTreeMap::from([(name("web"), Override { env, ..Override::default() })]),
        parameters: Vec::new(),
        requires,
    }
}

/// The last version needs a newer provider, so an update of a user updates the provider or is rejected.
fn package((_, version): (u64, u64), _: &mut Application, catalog: &mut CatalogEntry) {
    let needed = if version == 3 { "2.0.0" } else { "1.0.0" };
    let requirement = Requirement {
        package: name(PROVIDER),
        version: needed.to_owned(),
        profile: None,
        application: None,
    };
    catalog.profiles = vec![profile("plain", Vec::new()), profile("linked", vec![requirement])];
}

fn deployment(rng: &mut Rng, spec: &mut DeploymentSpec) {
    if rng.permille(350) {
        spec.profile = Some(name("linked"));
    }
}

/// Restarts the provider under its users, or tries to delete it.
fn request(rng: &mut Rng, state: &State, _: Timestamp) -> Option<Command> {
    let (tenant, deployment) = (name(TENANT), name(PROVIDER));
    let mut spec = Box::new(state.deployment(&tenant, &deployment)?.spec.clone());
    if rng.permille(250) {
        return Some(Command::DeleteDeployment { tenant, deployment, force: rng.permille(400) });
    }
    spec.restarts.0 += 1;
    Some(Command::ApplyDeployment { tenant, draft: draft(PROVIDER), spec })
}
