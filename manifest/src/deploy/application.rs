//! Changes one application: its image, and the settings of a request.

use super::{
    chart::{self, GivenValues},
    container, network,
};
use api::v1::{self, value::Value};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// The names of settings for `unset`.
pub(super) const SETTINGS: [&str; 12] = [
    "port",
    network::PUBLISH,
    "volume",
    "device",
    "command",
    "user",
    "workdir",
    "values",
    "set",
    "namespace",
    "correct-drift",
    "args",
];

/// The settings that earlier requests gave, which are stored as an annotation of the package. They do not follow
/// the image, and a new `values` or `set` replaces them.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Given {
    ports: Vec<String>,
    volumes: Vec<String>,
    devices: Vec<String>,
    command: Option<String>,
    user: Option<String>,
    workdir: Option<String>,
    values: Vec<String>,
    set: Vec<(String, String)>,
    namespace: Option<String>,
    correct_drift: bool,
    args: Vec<String>,
    /// Whether the policy for lost contact was given.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub(super) on_disconnect: bool,
    /// The manifest's own values that `set` hides.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    hidden: BTreeMap<String, Hidden>,
    /// The names of the given ones among [`container::SETTINGS`], and the notes of [`network::publish`].
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub(super) others: BTreeSet<String>,
    #[serde(skip_serializing_if = "GivenValues::is_empty")]
    typed: GivenValues,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(untagged)]
enum Hidden {
    Literal(String),
    Secret {
        name: String,
        key: String,
        file: bool,
        #[serde(default, skip_serializing_if = "String::is_empty")]
        path: String,
    },
    Database {
        database: String,
        field: String,
    },
}

impl Given {
    /// The paths of the single values.
    pub(super) fn paths(&self) -> BTreeSet<String> {
        self.set
            .iter()
            .map(|(name, _)| name.replace("__", "."))
            .chain(self.typed.set.keys().cloned())
            .collect()
    }

    /// The values of a chart that requests gave.
    pub(super) fn values_of(&self, application: &v1::Application) -> v1::ApplicationSettings {
        let set = self.set.iter().map(|(name, text)| (name.replace("__", "."), text.clone()));
        let (values, chart) = (self.values.clone(), Some(self.typed.within(application)));
        v1::ApplicationSettings { values, set: set.collect(), chart, ..Default::default() }
    }

    /// Sorts the lists whose order has no meaning.
    pub(super) fn sort(&mut self) {
        self.ports.sort();
        self.set.sort_by(|(one, _), (other, _)| one.cmp(other));
    }
}

/// Gives an application another image. All its settings stay.
pub(super) fn replace_image(application: &mut v1::Application, image: &v1::Application) {
    application.artifacts.extend(image.artifacts.clone());
    application.version.clone_from(&image.version);
    application.driver = image.driver;
    // Only containers have a private network.
    if image.driver() != v1::DriverKind::Container {
        application.process.iter_mut().for_each(|process| process.network = None);
    }
}

/// Gives an application the defaults of the `new` image where it still has those of the `old` one.
pub(super) fn follow_defaults(
    application: &mut v1::Application,
    old: &v1::Application,
    new: &v1::Application,
    given: &Given,
) {
    macro_rules! follow {
        ($($field:ident),+) => {$(
            if application.$field == old.$field {
                application.$field.clone_from(&new.$field);
            }
        )+};
    }
    follow!(num_partitions, limits, stop_grace_ms, stateless, every_host);
    if !given.others.contains("startup-probe") {
        follow!(startup_probe);
    }
    if !given.others.contains("readiness-probe") {
        follow!(readiness_probe);
    }
    if !given.others.contains("liveness-probe") {
        follow!(liveness_probe);
    }
    if given.ports.is_empty() {
        follow!(ports);
    }
    if !given.on_disconnect {
        follow!(on_disconnect);
    }
}

/// Makes a container's program process 1, unless an init process was requested. Returns whether it was not before.
pub(super) fn default_to_no_init(application: &mut v1::Application, given: &Given) -> bool {
    let is_container = application.driver() == v1::DriverKind::Container;
    if is_container && given.others.contains("init") {
        return false;
    }
    !std::mem::replace(&mut application.process.get_or_insert_default().without_init, is_container)
        && is_container
}

/// Removes the settings that `unset` names. `defaults` is the image, if the application follows it.
pub(super) fn unset(
    application: &mut v1::Application,
    given: &mut Given,
    unset: &[String],
    defaults: Option<&v1::Application>,
) {
    for field in unset {
        let field = if field == network::PUBLISH { "port" } else { field };
        if field == "port" {
            network::publish(application, &mut given.others, &BTreeMap::new());
        }
        container::unset(application, field, defaults);
        given.others.remove(field);
        let process = application.process.get_or_insert_default();
        chart::unset(process, field);
        match field {
            "port" => {
                application.ports = defaults.map(|image| image.ports.clone()).unwrap_or_default();
                given.ports.clear();
            }
            "volume" => {
                (process.volumes, given.volumes) = Default::default();
                application.stateless =
                    defaults.map_or(application.stateless, |image| image.stateless);
            }
            "device" => (process.devices, given.devices) = Default::default(),
            "command" => (process.command, given.command) = Default::default(),
            "args" => (process.args, given.args) = Default::default(),
            "user" => (process.user, given.user) = Default::default(),
            "workdir" => (process.working_dir, given.workdir) = Default::default(),
            "namespace" => (process.namespace, given.namespace) = Default::default(),
            "correct-drift" => (process.correct_drift, given.correct_drift) = Default::default(),
            "values" => replace_values(process, given, &[], &[]),
            "set" => replace_set(application, given, Vec::new(), &BTreeMap::new()),
            other => _ = other.strip_prefix("env.").and_then(|name| application.env.remove(name)),
        }
    }
}

/// Sets the settings of a request that are not empty.
pub(super) fn set(
    application: &mut v1::Application,
    given: &mut Given,
    settings: &v1::ApplicationSettings,
) {
    container::set(application, &mut given.others, settings);
    if settings.on_disconnect != 0 {
        (application.on_disconnect, given.on_disconnect) = (settings.on_disconnect, true);
    }
    if !settings.ports.is_empty() || !settings.publish.is_empty() {
        network::publish(application, &mut given.others, &settings.publish);
    }
    if !settings.ports.is_empty() {
        application.ports.clone_from(&settings.ports);
        given.ports =
            settings.ports.iter().map(|(name, number)| port_flag(name, *number)).collect();
    }
    let typed = settings.chart.clone().unwrap_or_default();
    if chart::has_set(settings) {
        // In the environment `__` stands for the dot.
        let values =
            settings.set.iter().map(|(path, value)| (path.replace('.', "__"), value.clone()));
        replace_set(application, given, values.collect(), &typed.set);
    }
    let process = application.process.get_or_insert_default();
    if !settings.volumes.is_empty() {
        process.volumes.clone_from(&settings.volumes);
        given.volumes = settings.volumes.iter().map(volume_flag).collect();
    }
    if !given.volumes.is_empty() {
        // Replicas with data of their own are told apart.
        application.stateless &= process.volumes.iter().all(|volume| !volume.host_path.is_empty());
    }
    if !settings.values.is_empty() || !typed.values.is_empty() {
        replace_values(process, given, &settings.values, &typed.values);
    }
    chart::set(process, &typed);
    for (wanted, field, remembered) in [
        (&settings.devices, &mut process.devices, &mut given.devices),
        (&settings.args, &mut process.args, &mut given.args),
    ] {
        if !wanted.is_empty() {
            (*field, *remembered) = (wanted.clone(), wanted.clone());
        }
    }
    for (wanted, field, remembered) in [
        (&settings.user, &mut process.user, &mut given.user),
        (&settings.working_dir, &mut process.working_dir, &mut given.workdir),
        (&settings.namespace, &mut process.namespace, &mut given.namespace),
    ] {
        if let Some(text) = wanted {
            (*field, *remembered) = (text.clone(), wanted.clone());
        }
    }
    if let Some(command) = &settings.command {
        (process.command, given.command) = (vec![command.clone()], Some(command.clone()));
    }
    process.correct_drift |= settings.correct_drift;
    given.correct_drift |= settings.correct_drift;
    given.sort();
    application.process.take_if(|process| *process == v1::Process::default());
}

/// Sets the network after the other settings. `of_image` has the ports of its image, if the application follows that, and
/// `unpublished` the ports that were kept to the cluster before.
pub(super) fn set_network(
    application: &mut v1::Application,
    given: &mut Given,
    (settings, is_new): (&v1::ApplicationSettings, bool),
    (of_image, unpublished): (Option<&BTreeMap<String, u32>>, &BTreeSet<String>),
) {
    let was_disabled = network::is_disabled(application);
    network::choose(application, &mut given.others, (settings.network.as_str(), is_new));
    if network::is_disabled(application) && settings.ports.is_empty() {
        (application.ports, given.ports) = Default::default();
    } else if was_disabled && let Some(ports) = of_image.filter(|_| given.ports.is_empty()) {
        application.ports.clone_from(ports);
    }
    if given.ports.is_empty() {
        network::keep_to_cluster(application, |name| {
            of_image.is_some() || unpublished.contains(name)
        });
    }
    application.process.take_if(|process| *process == v1::Process::default());
}

/// Removes the single values of earlier requests at the paths that the values files have changed since `old`. Returns the
/// paths at which others still hide the files.
pub(super) fn follow_values(
    application: &mut v1::Application,
    given: &mut Given,
    old: &v1::Application,
    settings: &v1::ApplicationSettings,
) -> Vec<String> {
    let mut hiding = Vec::new();
    let mut paths = given.paths();
    paths.retain(|path| !chart::sets(settings, path));
    if paths.is_empty() || !chart::has_values(settings) {
        return hiding;
    }
    let Some((was, is)) = chart::both_documents(old, application) else {
        return Vec::from_iter(paths);
    };
    let mut stays = |path: &str, text: &str| {
        let (before, after) = (chart::value_at(&was, path), chart::value_at(&is, path));
        let differs = after.is_some_and(|value| {
            value.as_str() != Some(text) && value.to_string().as_str() != text
        });
        if before == after && differs {
            hiding.push(path.to_owned());
        }
        before == after
    };
    let mut plain = given.set.clone();
    plain.retain(|(name, text)| {
        chart::sets(settings, name) || stays(&name.replace("__", "."), text)
    });
    let mut typed = given.typed.within(application).set;
    typed.retain(|path, text| chart::sets(settings, path) || stays(path, text));
    replace_set(application, given, plain, &typed);
    hiding
}

/// Replaces the values files of earlier requests. Those of a manifest stay.
fn replace_values(
    process: &mut v1::Process,
    given: &mut Given,
    values: &[String],
    typed: &[String],
) {
    given.typed.replace_values(process, typed);
    process
        .files
        .retain(|name, text| !(name.ends_with("-values.yaml") && given.values.contains(text)));
    // Helm gets the files in the order of their names, and the new ones must win.
    let last = process.files.keys().next_back().cloned().unwrap_or_default();
    for (index, text) in values.iter().enumerate() {
        process.files.insert(format!("{last}{index:02}-values.yaml"), text.clone());
    }
    given.values = values.to_vec();
}

/// Replaces the single values of earlier requests. Those of a manifest return.
fn replace_set(
    application: &mut v1::Application,
    given: &mut Given,
    values: Vec<(String, String)>,
    typed: &BTreeMap<String, String>,
) {
    given.typed.replace_set(application.process.get_or_insert_default(), typed);
    for (name, _) in &given.set {
        application.env.remove(name);
    }
    for (name, hidden) in std::mem::take(&mut given.hidden) {
        let value = match hidden {
            Hidden::Literal(text) => Value::Literal(text),
            Hidden::Secret { name, key, file, path } => {
                Value::SecretRef(v1::SecretRef { name, key, file, path })
            }
            Hidden::Database { database, field } => {
                Value::DatabaseRef(v1::DatabaseRef { name: database, field })
            }
        };
        application.env.insert(name, v1::Value { value: Some(value) });
    }
    // A variable would win over a typed value.
    for name in values
        .iter()
        .map(|(name, _)| name.clone())
        .chain(typed.keys().filter_map(|path| chart::variable(path)))
    {
        let hidden = match application.env.remove(&name).and_then(|own| own.value) {
            Some(Value::Literal(text)) => Hidden::Literal(text),
            Some(Value::SecretRef(v1::SecretRef { name, key, file, path })) => {
                Hidden::Secret { name, key, file, path }
            }
            Some(Value::DatabaseRef(v1::DatabaseRef { name, field })) => {
                Hidden::Database { database: name, field }
            }
            Some(Value::Join(_)) | None => continue,
        };
        given.hidden.insert(name, hidden);
    }
    let literal = |text: &String| v1::Value { value: Some(Value::Literal(text.clone())) };
    application.env.extend(values.iter().map(|(name, text)| (name.clone(), literal(text))));
    given.set = values;
}

fn port_flag(name: &str, number: u32) -> String {
    match number {
        0 => format!("{name}=auto"),
        number if name == format!("tcp-{number}") => number.to_string(),
        number => format!("{name}={number}"),
    }
}

fn volume_flag(volume: &v1::Volume) -> String {
    let parts = [
        volume.name.as_str(),
        &volume.host_path,
        &volume.path,
        if volume.read_only { "ro" } else { "" },
    ];
    parts.into_iter().filter(|part| !part.is_empty()).collect::<Vec<_>>().join(":")
}
