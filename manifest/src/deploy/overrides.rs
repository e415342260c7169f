//! The overrides of a deployment after a `Deploy`. The newest word wins: a flag of the request, then a field that its file
//! changes, then an earlier override.
//!
//! A file is compared with the package of the deployment's spec, so a rollback also brings back the earlier side of that
//! comparison. Overrides for certain clusters stay.

use super::{
    GENERATED, Source, chart, is_sidecar,
    no_effect::{parts, warning},
    profile::profile,
    report::listed,
    with_profile_limits,
};
use api::v1;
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
            let Some(changes) = spec.overrides.get_mut(&new.name) else { continue };
            let before = changes.clone();
            let has_flags = self.selected.is_none_or(|selected| selected == position);
            let mut comparison =
                Comparison { update: self, new, has_flags, warnings: &mut warnings };
            let mut all = earlier.into_iter().flat_map(|package| &package.applications);
            if let Some(old) = all.find(|old| old.name == new.name) {
                comparison.follow_file(changes, old);
            }
            if let Some(profile) = profile {
                comparison.follow_parameters(changes, profile, parameters);
            }
            if *changes != before && *changes == v1::Override::default() {
                spec.overrides.remove(&new.name);
            }
        }
        warnings.extend(earlier.and_then(|_| self.hiding_on_clusters(spec)));
        warnings
    }

    /// The warning about the variables of the file that overrides for certain clusters hide.
    fn hiding_on_clusters(&self, spec: &v1::DeploymentSpec) -> Option<v1::Warning> {
        let mut hidden = BTreeSet::new();
        for new in &self.package.applications {
            let all = spec.on_clusters.iter().filter_map(|entry| entry.overrides.get(&new.name));
            let variables = all.flat_map(|changes| &changes.env);
            let hiding = variables
                .filter(|(name, own)| new.env.get(*name).is_some_and(|value| value != *own));
            hidden.extend(hiding.map(|(name, _)| format!("env.{name} in {}", new.name)));
        }
        let hidden = Vec::from_iter(hidden);
        let message =
            format!("on some clusters, `onClusters` hides the file's {}", listed(&hidden));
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

/// The override of one application against the request. Its warnings name fields, and never values.
struct Comparison<'a> {
    update: &'a Update<'a>,
    new: &'a v1::Application,
    /// Whether the flags of the request are for this application.
    has_flags: bool,
    warnings: &'a mut Vec<v1::Warning>,
}

impl Comparison<'_> {
    fn follow_file(&mut self, changes: &mut v1::Override, old: &v1::Application) {
        let new = self.new;
        let Some((was, is)) = chart::documents(old).zip(chart::documents(new)) else {
            let message = format!(
                "the values of {} are too large to compare, so its overrides stay",
                new.name
            );
            return self.warn("FILE_OVERRIDDEN", message);
        };
        changes.env.retain(|name, value| {
            let of_file = [variable(old, &was, name), variable(new, &is, name)];
            // A password leaves the file once it is in a secret.
            let is_moved =
                of_file[1].is_none() && !matches!(value.value, Some(v1::value::Value::Literal(_)));
            is_moved || self.keeps(&format!("env.{name}"), Some(value.clone()), of_file)
        });
        changes.set.retain(|path, text| {
            let of_file = [&was, &is].map(|all| Some(chart::value_at(all, path)?.to_string()));
            self.keeps(&format!("set.{path}"), Some(text.clone()), of_file)
        });
        let [was, is] = [old, new].map(|side| side.process.clone().unwrap_or_default());
        changes.files.retain(|path, text| {
            let of_file = [was.files.get(path), is.files.get(path)];
            self.keeps(&format!("files.{path}"), Some(&*text), of_file)
        });
        let of_file = [&was.args, &is.args].map(|args| (!args.is_empty()).then_some(args));
        if !changes.args.is_empty() && !self.keeps("args", Some(&changes.args), of_file) {
            changes.args.clear();
        }
        if new.driver() != v1::DriverKind::Helm {
            self.follow_sizes(changes, old);
        }
    }

    fn follow_sizes(&mut self, changes: &mut v1::Override, old: &v1::Application) {
        let new = self.new;
        // The first deploy has fixed the number of other replicas.
        let is_scalable = new.stateless || matches!(self.update.source, Source::Compose(..));
        let of_file = [Some(old.num_partitions), Some(new.num_partitions)];
        if is_scalable {
            changes
                .num_partitions
                .take_if(|number| !self.keeps("replicas", Some(*number), of_file));
        }
        let Some(limits) = &mut changes.limits else { return };
        let [was, is] = [old, new].map(|side| side.limits.unwrap_or_default());
        // An override has both limits, and 0 stands for none.
        let limit = |amount: u64| (amount > 0).then_some(amount);
        for (field, amount, of_file) in [
            ("cpu", &mut limits.cpu_millis, [was.cpu_millis, is.cpu_millis]),
            ("memory", &mut limits.memory_bytes, [was.memory_bytes, is.memory_bytes]),
        ] {
            if !self.keeps(field, limit(*amount), of_file.map(limit)) {
                *amount = of_file[1];
            }
        }
        changes.limits.take_if(|limits| was != is && *limits == is);
    }

    /// A variable hides the parameter of the same name, until a request changes that parameter.
    fn follow_parameters(
        &mut self,
        changes: &mut v1::Override,
        profile: &v1::Profile,
        earlier: &BTreeMap<String, v1::Value>,
    ) {
        let (request, new) = (self.update.request, self.new);
        let application = new.name.as_str();
        let fits = |wanted: Option<&str>| wanted.is_none_or(|wanted| wanted == application);
        for (key, value) in &request.parameters {
            let (named, name) = parts(key);
            let is_meant = |parameter: &v1::Parameter| {
                parameter.name == name && fits(parameter.application.as_deref())
            };
            let is_hidden = changes.env.contains_key(name) && fits(named);
            if !is_hidden || !profile.parameters.iter().any(is_meant) {
                continue;
            }
            let field = format!("env.{name}");
            if earlier.get(key) == Some(value) || self.is_given(&field) {
                let message = format!(
                    "parameter {name} has no effect on application {application}, because a variable overrides it; \
                     remove that with --unset {field}"
                );
                self.warn("PARAMETER_OVERRIDDEN", message);
            } else {
                changes.env.remove(name);
                self.warn_of_removal(&field, "a parameter");
            }
        }
    }

    /// Whether the override of a field stays. `was` and `is` are the values of the earlier file and of the new one.
    fn keeps<T: PartialEq>(
        &mut self,
        field: &str,
        value: Option<T>,
        [was, is]: [Option<T>; 2],
    ) -> bool {
        if self.is_given(field) {
            return true;
        }
        if was != is && value != was && value != is {
            self.warn_of_removal(field, "the file");
        } else if was == is && is.is_some() && value != is {
            let (draft, application) = (self.update.draft, &self.new.name);
            let name = draft.resource.rsplit('/').next().unwrap_or_default();
            let remedy = if field.starts_with("env.") || super::UNSETTABLE.contains(&field) {
                format!(
                    "with `muster deploy --name {name} --keep-version --app {application} --unset {field}`"
                )
            } else {
                "from `overrides` in the deployment's manifest, and run `muster apply`".to_owned()
            };
            let message = format!(
                "an override of {field} in {application} hides the value of the file; remove it {remedy}"
            );
            self.warn("FILE_OVERRIDDEN", message);
        }
        was == is
    }

    /// Whether a flag of the request sets a field.
    fn is_given(&self, field: &str) -> bool {
        let request = self.update.request;
        let is_given = match field {
            "replicas" => request.partitions.is_some(),
            "cpu" => request.cpu_millis.is_some(),
            "memory" => request.memory_bytes.is_some(),
            _ => field.strip_prefix("env.").is_some_and(|name| request.env.contains_key(name)),
        };
        is_given && self.has_flags
    }

    fn warn_of_removal(&mut self, field: &str, cause: &str) {
        let application = &self.new.name;
        let message =
            format!("{cause} changes {field} in {application}, so this removes its override");
        self.warn("OVERRIDE_REMOVED", message);
    }

    fn warn(&mut self, code: &str, message: String) {
        self.warnings.push(warning(self.update.draft, code, message));
    }
}

/// The variable of an application, or the value of its chart that such a variable would hide.
fn variable(
    application: &v1::Application,
    values: &[serde_json::Value],
    name: &str,
) -> Option<v1::Value> {
    application.env.get(name).cloned().or_else(|| {
        let value = chart::value_at(values, &name.replace("__", "."))?;
        let text = value.as_str().map_or_else(|| value.to_string(), str::to_owned);
        Some(v1::Value { value: Some(v1::value::Value::Literal(text)) })
    })
}

/// The warning about the paths at which an earlier `--set` hides a values file.
pub(super) fn hiding_values(draft: &v1::DeploymentDraft, paths: &[String]) -> Option<v1::Warning> {
    let message = format!(
        "an earlier --set hides {} of the values file; to remove all of --set, add `--unset set` to this command",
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
    after.env.extend(request.env.clone());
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
