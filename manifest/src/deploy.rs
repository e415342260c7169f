//! `Deployments.Deploy` and `Scale`: the changes that turn the present deployment into the requested one.

mod application;
mod chart;
pub mod compose;
mod container;
mod containers;
pub(crate) mod network;
mod no_effect;
mod overrides;
mod package;
pub mod passwords;
mod planned;
mod profile;
mod report;
mod sources;
mod stopped;
mod values;

pub use chart::make_typed;
pub(crate) use containers::completed;
pub(crate) use package::GENERATED;
pub use planned::{planned_chart, retagged_images};
pub use profile::check_not_a_package;
pub(crate) use profile::with_profile_limits;
pub use report::{counted, listed, loss, report};
pub use values::values_go_to_package;

use crate::{Change, Kind, Present, Target};
use api::{
    convert,
    json::Schema,
    reason::{INVALID_OPTION, bad_field},
    v1::{self, document::Draft},
};
use model::{Key, Name, Rejection, State, rejection::Code};
use std::collections::BTreeMap;

/// The thing to deploy.
#[derive(Clone, Debug)]
pub enum Source {
    /// The application that an image describes.
    Image(Box<v1::Application>),
    /// Name and version of a stored package.
    Package(Name, String),
    /// Name and version of the stored package that a Compose file has just been translated to.
    Compose(Name, String),
    /// The package version that the deployment has.
    Present,
}

/// Names for `unset` of fields of the deployment, beside `env.NAME`, `label.KEY` and `param.KEY`.
const UNSETTABLE: [&str; 5] = ["cpu", "memory", "replicas", "max-unavailable", "profile"];

fn invalid(field: &str, message: impl std::fmt::Display, remedy: impl Into<String>) -> Rejection {
    Rejection { code: INVALID_OPTION.to_owned(), ..bad_field(field, message, remedy) }
}

fn name_in(field: &str, text: &str) -> Result<Name, Rejection> {
    Name::new(text).map_err(|_| {
        let message = format!("{} is not a valid name", crate::path::quoted(text));
        bad_field(field, message, crate::read::name(text).err().unwrap_or_default())
    })
}

impl Source {
    /// Parses `NAME@VERSION`.
    ///
    /// # Errors
    /// `INVALID_OPTION` for another form.
    pub fn package(text: &str) -> Result<Self, Rejection> {
        let missing =
            || invalid("package", "the version of the package is missing", "write NAME@VERSION");
        let (name, version) = text.split_once('@').ok_or_else(missing)?;
        Ok(Self::Package(name_in("package", name)?, version.to_owned()))
    }

    /// The name of the deployment that gets it.
    ///
    /// # Errors
    /// `FIELD` for an invalid one.
    pub fn deployment_name(&self, request: &v1::DeployRequest) -> Result<Name, Rejection> {
        match (request.name.as_str(), self) {
            ("", Self::Image(application)) => name_in("name", &application.name),
            ("", Self::Package(name, _)) => Ok(name.clone()),
            (name, _) => name_in("name", name),
        }
    }
}

/// Rejects options that are invalid in every state, before an image is fetched for them.
///
/// # Errors
/// `INVALID_OPTION`.
pub fn check(request: &v1::DeployRequest) -> Result<(), Rejection> {
    let is_setting = |field: &String| {
        application::SETTINGS.contains(&field.as_str())
            || container::SETTINGS.contains(&field.as_str())
            || chart::SETTINGS.contains(&field.as_str())
    };
    let is_known = |field: &&String| {
        field.starts_with("env.")
            || field.starts_with("label.")
            || field.starts_with("param.")
            || UNSETTABLE.contains(&field.as_str())
            || is_setting(field)
    };
    if let Some(field) = request.unset.iter().find(|field| !is_known(field)) {
        let message = format!("{} is not a field that can be removed", crate::path::quoted(field));
        let remedy = format!(
            "write env.NAME, label.KEY, param.KEY, {}, {}, {}, {}",
            UNSETTABLE.join(", "),
            application::SETTINGS.join(", "),
            container::SETTINGS.join(", "),
            chart::SETTINGS.join(", ")
        );
        return Err(invalid("unset", message, remedy));
    }
    let settings = request.settings.clone().unwrap_or_default();
    network::check(&settings)?;
    let package = match &request.source {
        Some(v1::deploy_request::Source::Package(package)) => Some(package),
        Some(v1::deploy_request::Source::KeepVersion(_)) => Some(&request.name),
        _ => None,
    };
    let mut fixed = values::other_settings(settings.clone());
    let is_fixed = |field: &String| is_setting(field) && !values::is_setting(field);
    if matches!(request.source, Some(v1::deploy_request::Source::KeepVersion(_))) {
        (fixed.network, fixed.user) = (String::new(), None);
    }
    if let Some(package) = package
        && (fixed != v1::ApplicationSettings::default() || request.unset.iter().any(is_fixed))
    {
        let message = format!("the settings of the applications of {package} are fixed");
        let remedy =
            "set variables with --env, or apply another version of the package: docs/manifests.md";
        return Err(invalid("settings", message, remedy));
    }
    chart::check(&settings)
}

/// The changes of a `Deploy`: a package version if one is generated, then the deployment.
///
/// # Errors
/// `INVALID_OPTION`, `UNKNOWN_PACKAGE`, or `UNKNOWN_DEPLOYMENT`.
pub fn deploy(
    schema: &Schema,
    state: &State,
    request: &v1::DeployRequest,
    source: &Source,
) -> Result<Vec<Change>, Rejection> {
    let tenant = name_in("tenant", &request.tenant)?;
    let name = source.deployment_name(request)?;
    if matches!(source, Source::Present)
        && let Some(image) = network::present_image(state, (&tenant, &name), request)?
    {
        return deploy(schema, state, request, &Source::Image(Box::new(image)));
    }
    let mut draft = deployment_draft(state, &tenant, &name);
    let mut warnings = no_effect::unknown_names((state, &tenant), &draft, source, request);
    let mut spec = draft.spec.take().unwrap_or_default();
    let mut changes = Vec::new();
    let current = stored(state, &tenant, &spec.package, &spec.version);
    let (mut package, selected) = match source {
        Source::Package(name, version) | Source::Compose(name, version) => {
            with_selected(named_package(state, &tenant, name, version)?, &request.app)?
        }
        Source::Present => {
            with_selected(current.clone().ok_or_else(|| no_deployment(&name))?, &request.app)?
        }
        Source::Image(image) => {
            let built = package::with_image(
                state,
                &tenant,
                current.as_ref(),
                image,
                &spec.overrides,
                request,
            )?;
            changes.extend(built.change(schema, state, current.as_ref()));
            warnings.extend(overrides::hiding_values(&draft, &built.hiding));
            (built.package, Some(built.position))
        }
    };
    let chart = values::ChartUpdate::of(state, request, source, &package)?;
    if let Some(chart) = &chart {
        changes.extend(chart.carry_images(schema, &mut package)?);
    }
    let parameters = spec.parameters.clone();
    profile::choose(&mut spec, &package, request);
    spec.package = package.meta.clone().unwrap_or_default().name;
    spec.version.clone_from(&package.version);
    let serving = before_unproven_update(state, &tenant, &name);
    let update =
        overrides::Update { draft: &draft, request, source, package: &package, selected, serving };
    warnings.extend(update.apply(&mut spec, current.as_ref(), &parameters));
    if let Some(chart) = &chart {
        warnings.extend(chart.apply(&draft, &package, &mut spec)?);
    }
    network::check_replicas(&package, &spec)?;
    spec.follows_certified = request.follows_certified.unwrap_or(spec.follows_certified);
    spec.targets = request.targets.clone().or(spec.targets);
    if spec.targets.is_none() {
        return Err(no_targets(&name));
    }
    change_strategy(&mut spec, request);
    draft.labels.retain(|key, _| !request.unset.contains(&format!("label.{key}")));
    warnings.extend(stopped::stop_new_targets(
        state,
        (&tenant, &name),
        &mut spec,
        request.stopped,
    )?);
    draft.spec = Some(spec);
    changes.push(Change { warnings, ..deployment_change(schema, state, draft) });
    Ok(changes)
}

/// The package and the overrides that all clusters had before an update that has failed, or does not run yet.
fn before_unproven_update(
    state: &State,
    tenant: &Name,
    name: &Name,
) -> Option<(v1::Package, BTreeMap<String, v1::Override>)> {
    let row = state.deployment(tenant, name)?;
    row.rollout
        .as_ref()
        .filter(|_| !state.progress((tenant, row), None, state.globals.time).is_done)?;
    let spec = convert::deployment::spec_to_proto(row.stable_spec());
    Some((stored(state, tenant, &spec.package, &spec.version)?, spec.overrides))
}

fn named_package(
    state: &State,
    tenant: &Name,
    name: &Name,
    version: &str,
) -> Result<v1::Package, Rejection> {
    stored(state, tenant, name.as_str(), version).ok_or_else(|| {
        Code::UnknownPackage.reject(format!("there is no package {name} {version}")).at("package")
    })
}

fn no_deployment(name: &Name) -> Rejection {
    Code::UnknownDeployment.reject(format!("there is no deployment {name}")).at("name")
}

fn no_targets(name: &Name) -> Rejection {
    let remedy = "name clusters with --cluster NAME, or their labels with --selector K=V; \
                  `muster cluster list -o wide` shows both";
    invalid(
        "targets",
        format!("deployment {name} does not exist yet, and no cluster is named"),
        remedy,
    )
}

fn change_strategy(spec: &mut v1::DeploymentSpec, request: &v1::DeployRequest) {
    let strategy =
        spec.strategy.get_or_insert(v1::Strategy { max_unavailable: 1, ..Default::default() });
    let reset = request.unset.iter().any(|field| field == "max-unavailable").then_some(1);
    strategy.max_unavailable =
        reset.or(request.max_unavailable).unwrap_or(strategy.max_unavailable);
    strategy.rehearse = request.rehearses_updates.or(strategy.rehearse).filter(|is_on| *is_on);
}

/// The package with the position of the application that a request names.
fn with_selected(
    package: v1::Package,
    app: &str,
) -> Result<(v1::Package, Option<usize>), Rejection> {
    let selected = (!app.is_empty()).then(|| position_of(&package, app, "app")).transpose()?;
    Ok((package, selected))
}

fn is_sidecar(application: &v1::Application) -> bool {
    application.process.as_ref().is_some_and(|process| !process.sidecar_of.is_empty())
}

/// The change of a `Scale`.
///
/// # Errors
/// `INVALID_OPTION`, or `UNKNOWN_DEPLOYMENT`.
pub fn scale(
    schema: &Schema,
    state: &State,
    request: &v1::ScaleRequest,
) -> Result<Change, Rejection> {
    let Key::Deployment(tenant, name) = api::resource::parse("resource", &request.resource)? else {
        return Err(api::resource::other_kind("resource", v1::Kind::Deployment));
    };
    let mut draft = deployment_draft(state, &tenant, &name);
    let unknown = || no_deployment(&name).at("resource");
    let spec = draft.spec.as_mut().ok_or_else(unknown)?;
    let package = stored(state, &tenant, &spec.package, &spec.version).ok_or_else(unknown)?;
    let mut wanted = request.applications.clone();
    let leads: Vec<_> = package.applications.iter().filter(|own| !is_sidecar(own)).collect();
    match (request.replicas, leads.as_slice()) {
        (Some(replicas), [only]) => _ = wanted.entry(only.name.clone()).or_insert(replicas),
        (Some(_), _) => {
            let remedy = format!(
                "give a number for each application to scale, by its name (APPLICATION=NUMBER): {}",
                names(&package)
            );
            return Err(invalid("replicas", "the deployment has several applications", remedy));
        }
        (None, _) if wanted.is_empty() => {
            return Err(invalid("replicas", "no number is given", "set replicas or applications"));
        }
        (None, _) => {}
    }
    for (name, replicas) in wanted {
        if !package.applications[position_of(&package, &name, "replicas")?].stateless {
            if package
                .meta
                .as_ref()
                .is_some_and(|own| own.annotations.contains_key(compose::ANNOTATION))
            {
                let message = format!("the Compose file sets the number of replicas of {name}");
                return Err(invalid(
                    "replicas",
                    message,
                    "change its `scale`, and deploy it again",
                ));
            }
            let message =
                format!("application {name} is not stateless, so its number of replicas is fixed");
            let remedy = "mark it as `stateless` in a new version, if its replicas need no data of their own";
            return Err(invalid("replicas", message, remedy));
        }
        spec.overrides.entry(name).or_default().num_partitions = Some(replicas);
    }
    network::check_replicas(&package, spec)?;
    Ok(deployment_change(schema, state, draft))
}

/// The present deployment as a guarded draft; without a spec if it does not exist.
fn deployment_draft(state: &State, tenant: &Name, name: &Name) -> v1::DeploymentDraft {
    let present =
        state.deployment(tenant, name).map(|row| convert::deployment::to_proto(tenant, row));
    let v1::Deployment { meta, spec, .. } = present.unwrap_or_default();
    let v1::Meta { labels, annotations, revision, .. } = meta.unwrap_or_default();
    let resource = format!("tenants/{tenant}/deployments/{name}");
    v1::DeploymentDraft { resource, labels, annotations, if_revision: Some(revision), spec }
}

fn deployment_change(schema: &Schema, state: &State, draft: v1::DeploymentDraft) -> Change {
    let target = Target { kind: Kind::Deployment, resource: draft.resource.clone() };
    let present = Present::read(schema, state, &target);
    Change::new(schema, present.as_ref(), v1::Document { draft: Some(Draft::Deployment(draft)) })
}

pub(crate) fn stored(
    state: &State,
    tenant: &Name,
    name: &str,
    version: &str,
) -> Option<v1::Package> {
    let row = state.packages.get(&(tenant.clone(), Name::new(name).ok()?, version.to_owned()))?;
    Some(convert::package::to_proto(tenant, row))
}

fn names(package: &v1::Package) -> String {
    package
        .applications
        .iter()
        .map(|application| application.name.as_str())
        .collect::<Vec<_>>()
        .join(", ")
}

fn position_of(package: &v1::Package, name: &str, field: &str) -> Result<usize, Rejection> {
    package.applications.iter().position(|application| application.name == name).ok_or_else(|| {
        let message = format!("the deployment has no application {}", crate::path::quoted(name));
        invalid(field, message, format!("name one of {}", names(package)))
    })
}

#[cfg(test)]
mod tests;
