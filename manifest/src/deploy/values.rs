//! The values of a chart that a request does not bring along.
//!
//! A generated package gets a new version, as with the chart at hand. The values for a package that somebody wrote become
//! overrides, so they outlast an upgrade and leave its certification valid. Only other images need a new version of it.

use super::{
    Source, chart, invalid, name_in, no_effect, package, passwords::STAND_IN, planned,
    report::listed, stored,
};
use crate::Change;
use api::{json::Schema, v1};
use model::{EXTENSION_LABEL, FLAG_KEY, Name, Rejection, State, stand_in};
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};

/// The names for `unset` of the settings that a deployment may change in any package.
const CHANGEABLE: [&str; 4] = ["values", "set", "namespace", "images"];

/// Whether a name for `unset` is that of a chart's setting.
pub(super) fn is_setting(field: &str) -> bool {
    CHANGEABLE.contains(&field) || chart::SETTINGS.contains(&field) || field == "correct-drift"
}

/// The settings that are not for charts.
pub(super) fn other_settings(mut settings: v1::ApplicationSettings) -> v1::ApplicationSettings {
    (settings.values, settings.set, settings.chart) = Default::default();
    (settings.namespace, settings.correct_drift) = (None, false);
    settings
}

fn has_settings(request: &v1::DeployRequest) -> bool {
    request.settings.iter().any(|all| *all != other_settings(all.clone()))
        || request.unset.iter().any(|field| is_setting(field))
}

/// Whether the values of a request go into a new version of the package, and not into overrides.
pub fn values_go_to_package(state: &State, request: &v1::DeployRequest, source: &Source) -> bool {
    let of_generated_chart = || {
        let (tenant, name) =
            (Name::new(&request.tenant).ok()?, source.deployment_name(request).ok()?);
        let spec = &state.deployment(&tenant, &name)?.spec;
        let present = stored(state, &tenant, spec.package.as_str(), &spec.version)?;
        planned::chart_in(&present, request, source)?;
        Some(package::is_generated(state, &tenant, &present))
    };
    match source {
        Source::Image(_) => true,
        Source::Present => has_settings(request) && of_generated_chart() == Some(true),
        Source::Package(..) | Source::Compose(..) => false,
    }
}

/// A request with the chart that it is for.
pub(super) struct ChartUpdate<'a> {
    state: &'a State,
    request: &'a v1::DeployRequest,
    settings: v1::ApplicationSettings,
    /// The chart's application, as its package has it.
    application: v1::Application,
    /// Whether the package has got the settings already.
    is_in_package: bool,
}

impl<'a> ChartUpdate<'a> {
    /// `None` if the request is for no chart.
    pub(super) fn of(
        state: &'a State,
        request: &'a v1::DeployRequest,
        source: &Source,
        package: &v1::Package,
    ) -> Result<Option<Self>, Rejection> {
        let is_in_package = matches!(source, Source::Image(_));
        let Some(application) = planned::chart_in(package, request, source).cloned() else {
            if is_in_package || !has_settings(request) {
                return Ok(None);
            }
            let message = "these settings are for one chart, and the request selects none";
            let remedy = "name the chart with --app; other applications take --env";
            return Err(invalid("settings", message, remedy));
        };
        let settings = request.settings.clone().unwrap_or_default();
        let mut rest = settings.chart.clone().unwrap_or_default();
        (rest.values, rest.set, rest.secrets, rest.images) = Default::default();
        let is_fixed = |field: &String| is_setting(field) && !CHANGEABLE.contains(&field.as_str());
        let changes_fixed = rest != v1::Chart::default()
            || settings.correct_drift
            || request.unset.iter().any(is_fixed);
        if changes_fixed && !is_in_package {
            let name = &application.name;
            let message = format!("only the values, namespace and images of {name} can be changed");
            let remedy = "apply another version of the package: docs/manifests.md";
            return Err(invalid("settings", message, remedy));
        }
        Ok(Some(Self { state, request, settings, application, is_in_package }))
    }

    fn wanted(&self) -> v1::Chart {
        self.settings.chart.clone().unwrap_or_default()
    }

    /// Replaces a stored package by a generated version, if the request gives its chart other images.
    pub(super) fn carry_images(
        &self,
        schema: &Schema,
        package: &mut v1::Package,
    ) -> Result<Option<Change>, Rejection> {
        let own = BTreeSet::from_iter(chart::of(&self.application).images);
        let (images, is_unset) = (self.wanted().images, chart::unsets(self.request, "images"));
        let is_same =
            images.iter().all(|image| own.contains(image)) && (own.is_empty() || !is_unset);
        if self.is_in_package || is_same {
            return Ok(None);
        }
        let chart = Some(v1::Chart { images, ..Default::default() });
        let request = v1::DeployRequest {
            app: self.application.name.clone(),
            settings: Some(v1::ApplicationSettings { chart, ..Default::default() }),
            unset: Vec::from_iter(is_unset.then(|| "images".to_owned())),
            ..Default::default()
        };
        // Other tenants must not get the version of one deployment.
        let labels = &mut package.meta.get_or_insert_default().labels;
        labels.retain(|key, value| (key.as_str(), value.as_str()) != EXTENSION_LABEL);
        let (tenant, current) = (name_in("tenant", &self.request.tenant)?, Some(&*package));
        let (image, overrides) = (&self.application, BTreeMap::new());
        let built = package::with_image(self.state, &tenant, current, image, &overrides, &request)?;
        let change = built.change(schema, self.state, current);
        *package = built.package;
        Ok(change)
    }

    /// Changes the chart's override.
    pub(super) fn apply(
        &self,
        draft: &v1::DeploymentDraft,
        package: &v1::Package,
        spec: &mut v1::DeploymentSpec,
    ) -> Result<Vec<v1::Warning>, Rejection> {
        let name = &self.application.name;
        let earlier = spec.overrides.get(name).cloned().unwrap_or_default();
        let (mut changes, mut warnings) = (earlier.clone(), Vec::new());
        let mut warn = |code: &str, text: &str, paths: Vec<String>| {
            let message = format!("{text} {}", listed(&paths));
            warnings.extend((!paths.is_empty()).then(|| no_effect::warning(draft, code, message)));
        };
        // With the chart at hand the overrides stay.
        if !self.is_in_package || package::keeps_version(self.request) {
            self.remove_hiding(&mut changes);
        }
        if self.is_in_package {
            let variables = changes.env.keys().filter(|key| !self.request.env.contains_key(*key));
            let mut hiding = Vec::from_iter(variables.chain(changes.set.keys()).cloned());
            hiding.retain(|path| chart::sets(&self.settings, path));
            let hides_file = chart::has_values(&self.settings) && !changes.values.is_empty();
            hiding.extend(hides_file.then(|| "values".to_owned()));
            warn(
                "FILE_OVERRIDDEN",
                "these overrides of the deployment win over the flags:",
                hiding,
            );
        } else {
            let configured = planned::configured(package, &self.application, spec);
            let hiding = self.set_values(&mut changes, &configured);
            self.set_variables(&mut changes, &configured)?;
            warn("FILE_OVERRIDDEN", "single values win over the values file at", hiding);
            let mut gone = Vec::from_iter(earlier.set.keys().cloned());
            gone.retain(|path| {
                !changes.set.contains_key(path) && !chart::unsets(self.request, "set")
            });
            let text = "newer values replace those of an earlier --set, so this removes";
            warn("VALUES_REMOVED", text, gone);
        }
        if changes != earlier {
            spec.overrides.remove(name);
            spec.overrides
                .extend((changes != v1::Override::default()).then(|| (name.clone(), changes)));
        }
        Ok(warnings)
    }

    /// Removes the earlier overrides that would hide the flags of the request.
    fn remove_hiding(&self, changes: &mut v1::Override) {
        let wanted = self.wanted();
        for path in wanted.set.keys().chain(self.settings.set.keys()) {
            changes.set.remove(path);
            changes.env.retain(|name, _| {
                chart::variable(path).as_ref() != Some(name) || self.request.env.contains_key(name)
            });
        }
        for (application, name) in self.request.parameters.keys().map(|key| no_effect::parts(key)) {
            if application.is_none_or(|application| application == self.application.name) {
                changes.set.remove(name);
            }
        }
        if self.settings.namespace.is_some() || chart::unsets(self.request, "namespace") {
            changes.namespace = self.settings.namespace.clone().unwrap_or_default();
            changes.namespace.retain(|_| !self.is_in_package);
        }
    }

    /// Adds the values. Returns the paths at which older single values hide the request's files.
    fn set_values(&self, changes: &mut v1::Override, configured: &v1::Application) -> Vec<String> {
        let parsed = |texts: &[String]| -> Vec<Value> {
            texts.iter().filter_map(|text| text.parse().ok()).collect()
        };
        let wanted = self.wanted();
        let (values, set) = (changes.values.clone(), changes.set.clone());
        let chart = Some(v1::Chart { values, set, ..Default::default() });
        let earlier = v1::ApplicationSettings { chart, ..Default::default() };
        let all = chart::merged(self.request, earlier).chart.unwrap_or_default();
        let (was, is) = (parsed(&changes.values), parsed(&all.values));
        if chart::unsets(self.request, "values") || chart::has_values(&self.settings) {
            changes.values = all.values;
        }
        if chart::unsets(self.request, "set") || chart::has_set(&self.settings) {
            changes.set = all.set;
        }
        changes.set.retain(|path, _| {
            is.is_empty()
                || wanted.set.contains_key(path)
                || chart::value_at(&was, path) == chart::value_at(&is, path)
        });
        let mut single = chart::of(configured).set;
        single.extend(changes.set.clone());
        single.extend(planned::variables(configured.env.iter().chain(&changes.env)));
        single.retain(|path, json| {
            let differs = |value: &Value| json.parse::<Value>().ok().as_ref() != Some(value);
            !wanted.set.contains_key(path) && chart::value_at(&is, path).is_some_and(differs)
        });
        single.into_keys().collect()
    }

    /// Adds the values with placeholders and those from secrets, for which an override has only variables and stand-ins.
    fn set_variables(
        &self,
        changes: &mut v1::Override,
        configured: &v1::Application,
    ) -> Result<(), Rejection> {
        use v1::value::Value::{Literal, SecretRef};
        let (wanted, of_package) = (self.wanted(), chart::of(configured).secrets);
        let refusal = |path: &str, rule: &str| {
            let message = format!("{} {rule}", crate::path::quoted(path));
            let remedy = "use --env or the package's parameter, or apply another version of it";
            invalid("settings.set", message, remedy)
        };
        for path in wanted.set.keys().chain(wanted.secrets.keys()) {
            let has_variable = chart::variable(path).is_some_and(|name| {
                configured.env.contains_key(&name) && wanted.set.contains_key(path)
            });
            if has_variable || of_package.contains_key(path) {
                return Err(refusal(path, "has a variable or secret of the package, which wins"));
            }
        }
        let texts = self.settings.set.clone().into_iter();
        let mut variables = Vec::from_iter(texts.map(|(path, text)| (path, Literal(text))));
        for (path, secret) in wanted.secrets {
            if secret.key.starts_with(FLAG_KEY) && !self.state.is_before(18) {
                let text = Value::from(stand_in(&secret.name, &secret.key, false));
                changes.set.insert(path, text.to_string());
            } else {
                changes.set.retain(|other, json| *other != path || json.as_str() != STAND_IN);
                variables.push((path, SecretRef(secret)));
            }
        }
        for (path, value) in variables {
            let name = chart::variable(&path)
                .ok_or_else(|| refusal(&path, "cannot be the name of a deployment's variable"))?;
            changes.env.insert(name, v1::Value { value: Some(value) });
        }
        Ok(())
    }
}
