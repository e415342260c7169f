//! The profile and the parameters of a `Deploy`.

use api::{reason::bad_field, v1};
use model::{Name, Package, Rejection, State};
use std::collections::BTreeMap;

/// The profile with this name, or else the default one.
pub(super) fn profile<'a>(package: &'a v1::Package, name: Option<&str>) -> Option<&'a v1::Profile> {
    let catalog = package.catalog.as_ref()?;
    match name.or(catalog.default_profile.as_deref()) {
        Some(name) => catalog.profiles.iter().find(|profile| profile.name == name),
        None => catalog.profiles.first(),
    }
}

/// The applications of a package with the limits that a profile gives them.
pub(crate) fn with_profile_limits(
    package: &v1::Package,
    name: Option<&str>,
) -> Vec<v1::Application> {
    let profile = profile(package, name);
    let one = |application: &v1::Application| {
        let limits = profile.and_then(|profile| profile.overrides.get(&application.name)?.limits);
        v1::Application { limits: limits.or(application.limits), ..application.clone() }
    };
    package.applications.iter().map(one).collect()
}

/// Rejects the name of a package without its version, which would be looked for as a public image.
///
/// # Errors
/// If the request has a profile or parameters, and the tenant has a package with profiles under that name.
pub fn check_not_a_package(
    state: &State,
    tenant: &Name,
    image: &str,
    request: &v1::DeployRequest,
) -> Result<(), Rejection> {
    let is_meant = |package: &&Package| {
        package.meta.name.as_str() == image && !package.catalog.profiles.is_empty()
    };
    let has_flags = request.profile.is_some() || !request.parameters.is_empty();
    match state.packages_of(tenant).filter(is_meant).max_by_key(|package| package.meta.created_at) {
        Some(package) if has_flags => Err(bad_field(
            "image",
            format!("{image} is a package, and needs a version"),
            format!("write {image}@{}", package.version),
        )),
        _ => Ok(()),
    }
}

/// Sets them in a spec that is about to get `package`. The default profile is named, so that an upgrade to a version with
/// another default keeps it.
pub(super) fn choose(
    spec: &mut v1::DeploymentSpec,
    package: &v1::Package,
    request: &v1::DeployRequest,
) {
    let is_reset = request.unset.iter().any(|field| field == "profile");
    let kept = spec.profile.take().filter(|_| !is_reset);
    let default = || profile(package, None).map(|profile| profile.name.clone());
    spec.profile = request.profile.clone().or(kept).or_else(default);
    // A name alone is meant for all applications, so no earlier value for one of them may hide it.
    let unset = request.unset.iter().filter_map(|field| field.strip_prefix("param."));
    let remove = |values: &mut BTreeMap<String, v1::Value>, key: &str| {
        values
            .retain(|own, _| own != key && own.split_once(':').is_none_or(|(_, name)| name != key));
    };
    for key in unset {
        remove(&mut spec.parameters, key);
        spec.on_clusters.iter_mut().for_each(|entry| remove(&mut entry.parameters, key));
    }
    request.parameters.keys().for_each(|key| remove(&mut spec.parameters, key));
    spec.parameters.extend(request.parameters.clone());
}
