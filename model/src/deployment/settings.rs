//! Applies a profile, the values of its parameters, and overrides to an application.

use crate::{
    Application, CHART_SECRET, CHART_SECRET_TYPE, ClusterOverride, DeploymentSpec, Digest,
    DriverKind, Name, Override, Package, Parameter, ParameterType, ParameterValues, Process,
    Profile, State, Value, Workload, catalog::sidecar::override_of,
};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// Changes to the start of an application's program. Empty fields change nothing.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct ProcessOverride {
    /// Files that are added, or replace the application's.
    pub files: BTreeMap<String, String>,
    /// Arguments instead of the application's.
    pub args: Vec<String>,
    /// Further devices.
    pub devices: Vec<String>,
    /// The namespace of a chart.
    pub namespace: String,
    /// Objects of values after those of the chart's application.
    pub values: Vec<String>,
    /// Single values of a chart by path.
    pub set: BTreeMap<String, String>,
    /// Amounts instead of the application's.
    #[serde(default)]
    pub reservations: crate::Added<1608, crate::Reservations>,
}

/// Whether a container's file is a template unless its manifest says otherwise.
pub fn is_template(text: &str) -> bool {
    text.contains("${cluster.") || text.contains("${host.")
}

impl ProcessOverride {
    /// The digests of its values in the content store.
    pub(crate) fn stored(&self) -> impl Iterator<Item = Digest> {
        self.values.iter().chain(self.set.values()).filter_map(|text| text.parse().ok())
    }

    pub(crate) fn apply(&self, driver: DriverKind, process: &mut Process) {
        for (path, text) in &self.files {
            if driver == DriverKind::Container && is_template(text) {
                process.file_options.entry(path.clone()).or_default().template = true;
            }
            process.files.insert(path.clone(), text.clone());
        }
        if !self.args.is_empty() {
            process.args.clone_from(&self.args);
        }
        for device in &self.devices {
            if !process.devices.contains(device) {
                process.devices.push(device.clone());
            }
        }
        if !self.namespace.is_empty() {
            process.namespace.0.clone_from(&self.namespace);
        }
        process.chart.values.extend(self.values.iter().cloned());
        process.chart.set.extend(self.set.clone());
        process.reservations.0 = self.reservations.or(*process.reservations);
    }
}

impl Application {
    /// Removes the variables and the secret that an agent would put over a single value of a chart.
    pub(crate) fn unset_chart_value(&mut self, path: &str) {
        self.env.retain(|name, _| name.replace("__", ".") != path);
        self.process.chart.secrets.remove(path);
    }
}

impl Override {
    pub(crate) fn apply(&self, application: &mut Application) {
        for path in self.process.set.keys() {
            application.unset_chart_value(path);
        }
        application.env.extend(self.env.clone());
        application.num_partitions = self.num_partitions.unwrap_or(application.num_partitions);
        application.limits = self.limits.unwrap_or(application.limits);
        self.process.apply(application.driver, &mut application.process);
    }
}

/// The profile and the values of parameters that count on some clusters.
pub(crate) struct ProfileSelection<'a> {
    pub(crate) profile: Option<&'a Profile>,
    /// Later ones win.
    values: Vec<&'a ParameterValues>,
    /// The lead of each sidecar.
    leads: BTreeMap<&'a Name, &'a Name>,
}

impl<'a> ProfileSelection<'a> {
    /// That of a spec with these entries of its `on_clusters`.
    pub(crate) fn new(
        package: &'a Package,
        spec: &'a DeploymentSpec,
        entries: impl IntoIterator<Item = &'a ClusterOverride>,
    ) -> Self {
        let (mut profile, mut values) = (spec.profile.as_ref(), vec![&*spec.parameters]);
        for entry in entries {
            profile = entry.profile.as_ref().or(profile);
            values.push(&entry.parameters);
        }
        let all = package.applications.iter();
        let leads = all.filter_map(|own| Some((&own.name, own.process.sidecar_of.as_ref()?)));
        Self { profile: package.catalog.profile(profile), values, leads: leads.collect() }
    }

    /// The value that the deployment gives a parameter. A sidecar without one of its own has that of its lead.
    pub(crate) fn value(&self, parameter: &Parameter, application: &Name) -> Option<&'a Value> {
        let lead = self.leads.get(application).copied().filter(|lead| parameter.is_for(lead));
        self.values.iter().rev().find_map(|values| {
            let has_own = || values.contains_key(&format!("{application}:{}", parameter.name));
            parameter.value_in(values, lead.filter(|_| !has_own()).unwrap_or(application))
        })
    }

    /// An application with the profile's overrides.
    pub(crate) fn with_profile(&self, application: &Application) -> Application {
        let mut changed = application.clone();
        let (name, lead) = (&application.name, application.lead());
        if let Some(changes) =
            self.profile.and_then(|profile| override_of(&profile.overrides, name, lead))
        {
            changes.apply(&mut changed);
        }
        changed
    }

    /// An application with the profile's overrides and the values of its parameters.
    pub(crate) fn configured(&self, application: &Application) -> Application {
        let (mut changed, name) = (self.with_profile(application), &application.name);
        if self.leads.values().any(|lead| *lead == name) {
            // Its jobs have to know that they belong to those of its sidecars.
            changed.process.sidecar_of.0 = Some(name.clone());
        }
        let parameters = || self.profile.into_iter().flat_map(|profile| &profile.parameters);
        let of_lead = parameters()
            .filter(|parameter| !parameter.is_for(name) && parameter.is_for(application.lead()));
        for parameter in of_lead.chain(parameters().filter(|parameter| parameter.is_for(name))) {
            let default = parameter.default.clone().filter(|_| !parameter.preset);
            if let Some(value) =
                self.value(parameter, name).cloned().or(default.map(Value::Literal))
            {
                parameter.set(&mut changed, value);
            }
        }
        changed
    }
}

impl DeploymentSpec {
    /// The profiles that it uses on any cluster, each once.
    pub fn profiles<'a>(&self, package: &'a Package) -> Vec<&'a Profile> {
        let mut names: Vec<_> =
            self.on_clusters.iter().filter_map(|entry| entry.profile.as_ref()).collect();
        names.extend(package.catalog.profile(self.profile.as_ref()).map(|profile| &profile.name));
        package.catalog.profiles.iter().filter(|profile| names.contains(&&profile.name)).collect()
    }
}

impl State {
    /// The package of a spec.
    pub fn package_of(&self, tenant: &Name, spec: &DeploymentSpec) -> Option<&Package> {
        self.package(tenant, &spec.package, &spec.version)
    }

    /// Tells the agent of a chart which secrets are the values of numbers and booleans. Specs from before
    /// level 15 stay as they are, so that only a rollout changes a running chart.
    pub(crate) fn add_secret_types(
        &self,
        (tenant, spec, entries): (&Name, &DeploymentSpec, &[&ClusterOverride]),
        application: &Name,
        workload: &mut Workload,
    ) {
        if self.is_before(15) {
            return;
        }
        let applies = workload.driver == DriverKind::Helm
            && workload.spec_revision > *self.globals.typed_since;
        let Some(package) = self.package_of(tenant, spec).filter(|_| applies) else { return };
        let profile = ProfileSelection::new(package, spec, entries.iter().copied()).profile;
        let type_at = |path: &str| {
            let mut all = profile?.parameters.iter();
            match all.find(|own| own.name == path && own.is_for(application))?.kind {
                ParameterType::String => None,
                ParameterType::Number => Some("number"),
                ParameterType::Boolean => Some("boolean"),
            }
        };
        let secrets = workload.env.iter().filter(|(_, own)| matches!(own, Value::SecretRef { .. }));
        let types = secrets.filter_map(|(name, _)| {
            let word = match name.strip_prefix(CHART_SECRET) {
                Some(path) => type_at(path),
                None => type_at(&name.replace("__", ".")),
            };
            Some((format!("{CHART_SECRET_TYPE}{name}"), Value::Literal(word?.to_owned())))
        });
        let types: Vec<_> = types.collect();
        workload.env.extend(types);
    }
}
