//! The overrides of a deployment after a `Deploy`. The newest word wins: a flag of the request, then a field that its file
//! changes, then an earlier override.
//!
//! A file is compared with the package of the deployment's spec, so a rollback also brings back the earlier side of that
//! comparison. So does a failed update. Overrides for certain clusters stay.

mod comparison;

use super::{
    GENERATED, Source, chart, is_sidecar, no_effect::warning, profile::profile, report::listed,
    with_profile_limits,
};
use api::v1;
use comparison::{Comparison, application};
use std::collections::{BTreeMap, BTreeSet};

/// A request with the package that it deploys.
pub(super) struct Update<'a> {
    /// The deployment, for the warnings.
    pub(super) draft: &'a v1::DeploymentDraft,
    pub(super) request: &'a v1::DeployRequest,
    pub(super) source: &'a Source,
    pub(super) package: &'a v1::Package,
    /// The position of the only application that gets the flags.
    pub(super) selected: Option<usize>,
    /// The package and the overrides that the hosts still run, unless the last update has succeeded.
    pub(super) serving: Option<(v1::Package, BTreeMap<String, v1::Override>)>,
}

impl Update<'_> {
    /// Changes the overrides of a spec that had the `earlier` package and these `parameters`.
    pub(super) fn apply(
        &self,
        spec: &mut v1::DeploymentSpec,
        earlier: Option<&v1::Package>,
        parameters: &BTreeMap<String, v1::Value>,
    ) -> Vec<v1::Warning> {
        drop_unknown_overrides(spec, self.package);
        change_overrides(spec, self.package, self.selected, self.request);
        let earlier = earlier.filter(|_| self.has_file());
        let profile = profile(self.package, spec.profile.as_deref());
        let mut warnings = Vec::new();
        for (position, new) in self.package.applications.iter().enumerate() {
            let before = spec.overrides.get(&new.name).cloned();
            let changes = spec.overrides.entry(new.name.clone()).or_default();
            let has_flags = self.selected.is_none_or(|selected| selected == position);
            let mut comparison =
                Comparison { update: self, new, has_flags, warnings: &mut warnings };
            if let Some(package) = earlier {
                let old = application(package, &new.name);
                old.inspect(|old| comparison.follow_file(changes, old));
                comparison.follow_serving_file(changes, old);
            }
            if let Some(profile) = profile {
                comparison.follow_parameters(changes, profile, parameters);
            }
            if before.as_ref() != Some(&*changes) && *changes == v1::Override::default() {
                spec.overrides.remove(&new.name);
            }
        }
        warnings.extend(earlier.and_then(|_| self.hiding_from_elsewhere(spec)));
        warnings
    }

    /// The warning about the variables of the file that overrides for certain clusters, or those of a sidecar's lead, hide.
    fn hiding_from_elsewhere(&self, spec: &v1::DeploymentSpec) -> Option<v1::Warning> {
        let mut hidden = BTreeSet::new();
        for new in &self.package.applications {
            let lead = new.process.as_ref().map_or("", |process| &process.sidecar_of);
            let on_clusters = spec.on_clusters.iter().flat_map(|entry| {
                [&*new.name, lead].map(|name| (entry.overrides.get(name), "`onClusters`"))
            });
            for (changes, place) in on_clusters.chain([(spec.overrides.get(lead), lead)]) {
                let variables = changes.into_iter().flat_map(|changes| &changes.env);
                let hiding = variables.filter(|(name, value)| {
                    new.env.get(*name).is_some_and(|of_file| of_file != *value)
                        && (place != lead || !self.request.env.contains_key(*name))
                });
                hidden.extend(
                    hiding.map(|(name, _)| format!("env.{name} in {} (from {place})", new.name)),
                );
            }
        }
        let hidden = Vec::from_iter(hidden);
        let message = format!("other overrides hide the file's {}", listed(&hidden));
        (!hidden.is_empty()).then(|| warning(self.draft, "FILE_OVERRIDDEN", message))
    }

    /// Whether the package has the words of a Compose file, an `application.json` or a chart's values file. A stored package
    /// and a container image have only their maker's defaults, which an operator's overrides outlast.
    fn has_file(&self) -> bool {
        match self.source {
            Source::Compose(..) => true,
            Source::Image(image) if image.driver() == v1::DriverKind::Helm => {
                self.request.settings.as_ref().is_some_and(chart::has_values)
            }
            // Only an `application.json` gives an image limits.
            Source::Image(image) => {
                let meta = self.package.meta.as_ref();
                image.limits.unwrap_or_default() != v1::Resources::default()
                    && meta.is_some_and(|meta| meta.annotations.contains_key(GENERATED))
            }
            Source::Package(..) | Source::Present => false,
        }
    }
}

/// The warning about the paths at which an earlier `--set` hides a values file, or may do so.
pub(super) fn hiding_values(draft: &v1::DeploymentDraft, paths: &[String]) -> Option<v1::Warning> {
    let message = format!(
        "an earlier --set of {} wins over the values file; to remove all of --set, add `--unset set` to this command",
        listed(paths)
    );
    (!paths.is_empty()).then(|| warning(draft, "FILE_OVERRIDDEN", message))
}

/// Overrides of applications that the package no longer has would be rejected. The report names them.
fn drop_unknown_overrides(spec: &mut v1::DeploymentSpec, package: &v1::Package) {
    let of_clusters = spec.on_clusters.iter_mut().map(|entry| &mut entry.overrides);
    for overrides in of_clusters.chain([&mut spec.overrides]) {
        overrides.retain(|name, _| package.applications.iter().any(|known| known.name == *name));
    }
}

/// Changes the override of the `selected` application, or those of all.
fn change_overrides(
    spec: &mut v1::DeploymentSpec,
    package: &v1::Package,
    selected: Option<usize>,
    request: &v1::DeployRequest,
) {
    let applications = with_profile_limits(package, spec.profile.as_deref());
    for (position, application) in applications.iter().enumerate() {
        if selected.is_none() && is_sidecar(application) {
            // It gets these from its lead. Copies would hide later changes there.
            let own =
                v1::DeployRequest { env: BTreeMap::new(), partitions: None, ..request.clone() };
            change_override(&mut spec.overrides, application, &own);
        } else if selected.is_none_or(|selected| selected == position) {
            change_override(&mut spec.overrides, application, request);
        }
    }
}

fn change_override(
    overrides: &mut BTreeMap<String, v1::Override>,
    application: &v1::Application,
    request: &v1::DeployRequest,
) {
    let before = overrides.get(&application.name).cloned().unwrap_or_default();
    let mut after = before.clone();
    let is_of_package = |name: &String, value: &v1::Value| {
        super::passwords::is_of_word(name) && application.env.get(name) == Some(value)
    };
    after.env.extend(request.env.clone().into_iter().filter(|own| !is_of_package(&own.0, &own.1)));
    for variable in request.unset.iter().filter_map(|field| field.strip_prefix("env.")) {
        after.env.remove(variable);
    }
    let keeps_replicas = request.unset.iter().all(|field| field != "replicas");
    after.num_partitions = request.partitions.or(after.num_partitions).filter(|_| keeps_replicas);
    // An override has both limits, so the one that is left out keeps its value.
    let own = application.limits.unwrap_or_default();
    let reset =
        |name: &str, own: u64| request.unset.iter().any(|field| field == name).then_some(own);
    let (cpu, memory) = (reset("cpu", own.cpu_millis), reset("memory", own.memory_bytes));
    let is_reset = cpu.or(memory).is_some();
    let (cpu, memory) = (cpu.or(request.cpu_millis), memory.or(request.memory_bytes));
    if cpu.or(memory).is_some() {
        let present = after.limits.unwrap_or(own);
        let limits = v1::Resources {
            cpu_millis: cpu.unwrap_or(present.cpu_millis),
            memory_bytes: memory.unwrap_or(present.memory_bytes),
        };
        after.limits = Some(limits).filter(|limits| !is_reset || *limits != own);
    }
    if after == before {
        return;
    }
    if after == v1::Override::default() {
        overrides.remove(&application.name);
    } else {
        overrides.insert(application.name.clone(), after);
    }
}
