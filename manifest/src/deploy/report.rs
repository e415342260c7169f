//! The inputs of a deploy and the values that it loses, from the states before and after it. The node adds what the
//! clusters lose.

use super::compose::{self, Deployed};
use crate::import::compose::Inputs;
use api::v1::{self, LossKind, RemovalKind};
use model::{DeploymentSpec, Name, State, Targets};

/// Most files that a report names.
const FILES_MAX: usize = 200;
/// Most names of a loss, and most of them in its text.
const NAMES_MAX: usize = 100;
const NAMES_SHOWN: usize = 20;

/// The report of a deploy that has turned `before` into `after`. `inputs` are those of a Compose project.
pub fn report(
    [before, after]: [&State; 2],
    tenant: &Name,
    name: &Name,
    inputs: Option<&Inputs>,
) -> v1::DeployReport {
    let resource = format!("tenants/{tenant}/deployments/{name}");
    let mut report = v1::DeployReport { resource, ..Default::default() };
    if let Some(inputs) = inputs {
        report.files = inputs.files.iter().take(FILES_MAX).cloned().collect();
        let profiles = |wanted: bool| {
            let chosen = inputs.profiles.iter().filter(|(_, is_enabled)| **is_enabled == wanted);
            chosen.map(|(name, _)| name.clone()).take(NAMES_MAX).collect()
        };
        (report.profiles, report.disabled_profiles) = (profiles(true), profiles(false));
    }
    let [Some(was), Some(is)] = [before, after].map(|state| {
        let spec = &state.deployment(tenant, name)?.spec;
        Some(Deployed { spec, package: state.package_of(tenant, spec)? })
    }) else {
        return report;
    };
    let is_renamed = is.names().any(|name| was.application(name).is_none());
    let losses = &mut report.losses;
    losses.extend(inputs.and_then(|inputs| compose::replaced_project(was, is, inputs)));
    let removed = was.names().filter(|name| is.application(name).is_none());
    losses.extend(removed.filter_map(|name| overrides(was.spec, name, is_renamed)));
    losses.extend(inputs.into_iter().flat_map(|inputs| compose::lost_values(was, is, inputs)));
    losses.extend(inputs.and_then(|_| compose::lost_site_values([before, after], tenant, name)));
    report
}

/// The consent that a kind of loss needs.
fn consent_for(kind: LossKind) -> RemovalKind {
    match kind {
        LossKind::Clusters | LossKind::LastHost => RemovalKind::Cluster,
        LossKind::Project | LossKind::Services => RemovalKind::Service,
        LossKind::Volumes | LossKind::Data => RemovalKind::Volume,
        LossKind::Variables | LossKind::Environment | LossKind::Files => RemovalKind::Variable,
        LossKind::Frozen => RemovalKind::Frozen,
        LossKind::Edits => RemovalKind::Edit,
        // Overrides go only with their service, and a value for each site only on request.
        LossKind::Overrides | LossKind::SiteValues | LossKind::Unspecified => {
            RemovalKind::Unspecified
        }
    }
}

/// The loss of the things with these names; `None` without names.
pub fn loss(
    kind: LossKind,
    mut names: Vec<String>,
    text: impl FnOnce(&[String]) -> String,
) -> Option<v1::DeployLoss> {
    let total = u32::try_from(names.len()).unwrap_or(u32::MAX);
    let text = (total > 0).then(|| text(&names))?;
    names.truncate(NAMES_MAX);
    Some(v1::DeployLoss {
        kind: kind.into(),
        names,
        total,
        text,
        consent: consent_for(kind).into(),
    })
}

/// The first names, and the number of the others.
pub fn listed(names: &[String]) -> String {
    match names.split_at_checked(NAMES_SHOWN) {
        Some((first, rest @ [_, ..])) => format!("{} and {} more", first.join(", "), rest.len()),
        _ => names.join(", "),
    }
}

/// Such as `cluster north` or `clusters north, south`.
pub fn counted(noun: &str, names: &[String]) -> String {
    format!("{noun}{} {}", if names.len() == 1 { "" } else { "s" }, listed(names))
}

/// The overrides that go with a removed application.
fn overrides(spec: &DeploymentSpec, name: &Name, is_renamed: bool) -> Option<v1::DeployLoss> {
    let entries = spec.on_clusters.iter().filter(|entry| entry.overrides.contains_key(name));
    let of_clusters = entries.map(|entry| match &entry.clusters {
        Targets::Clusters(names) => listed(&Vec::from_iter(names.iter().map(Name::to_string))),
        Targets::Selector(labels) => {
            Vec::from_iter(labels.iter().map(|(key, value)| format!("{key}={value}"))).join(",")
        }
        Targets::Expression(terms) => terms.to_string(),
        Targets::Required => "required clusters".to_owned(),
    });
    let of_all = spec.overrides.contains_key(name).then(|| "all clusters".to_owned());
    let places: Vec<String> = of_all.into_iter().chain(of_clusters).collect();
    let names = Vec::from_iter((!places.is_empty()).then(|| name.to_string()));
    let note = if is_renamed { "; they do not move to a new name" } else { "" };
    loss(LossKind::Overrides, names, |_| {
        format!("the overrides of {name} for {}{note}", listed(&places))
    })
}
