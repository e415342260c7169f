//! The messages that a manifest writes in another way than the API. Each has its fields, its way into the API and its way
//! back side by side. A new field needs nothing here unless it is irregular itself.

mod network;

use super::{
    Message, Property, Type, Word,
    scalars::{ANY, DIGEST, NUMBER, PATHS, SIGNED, SIZE, STRING},
};
use crate::field::Object;
use serde_json::{Map, Value, json};

/// The steps of a message beside reading and writing its properties. All but the last work on the JSON of the API.
#[derive(Clone, Copy)]
pub(crate) struct Form {
    pub(crate) after_read: fn(&mut Value, &Message, &Object<'_>),
    pub(crate) before_write: Option<fn(&mut Value)>,
    pub(crate) after_write: fn(&mut Map<String, Value>),
}

impl Default for Form {
    fn default() -> Self {
        Self { after_read: |_, _, _| {}, before_write: None, after_write: |_| {} }
    }
}

pub(super) fn adapt(mut message: Message) -> Message {
    let adapt: fn(&mut Message) -> Option<()> = match message.name.as_str() {
        "Application" => application,
        "Chart" => chart,
        "DatabaseRef" => database_reference,
        "DeploymentSpec" => deployment,
        "Migration" => migration,
        "Override" => overrides,
        "Process" => process,
        "Schedule" => schedule,
        "SecretRef" => secret_reference,
        "Strategy" => strategy,
        "TaskSpec" => task,
        "Value" => |value| value.take("literal").map(drop),
        _ => return message,
    };
    adapt(&mut message);
    message
}

pub(super) fn adapt_words(name: &str, mut words: Vec<Word>) -> Vec<Word> {
    match name {
        "DriverKind" => words.push(Word {
            name: "manifests".to_owned(),
            constant: "DRIVER_KIND_HELM".to_owned(),
            description: "Kubernetes resource files, which become a chart.",
        }),
        "Role" => words.iter_mut().for_each(|word| word.name = word.name.replace('_', "-")),
        _ => {}
    }
    words
}

impl Message {
    fn property(&mut self, key: &str) -> Option<&mut Property> {
        self.properties.iter_mut().find(|property| property.key == key)
    }

    fn take(&mut self, key: &str) -> Option<Property> {
        let index = self.properties.iter().position(|property| property.key == key)?;
        Some(self.properties.remove(index))
    }

    /// The message of a property, or of its map's values.
    fn inner(&mut self, key: &str) -> Option<&mut Self> {
        let value = match &mut self.property(key)?.value {
            Type::Map { values, .. } => &mut **values,
            value => value,
        };
        if let Type::Message(message) = value { Some(message) } else { None }
    }
}

/// Removes a field of an object, and returns its value.
fn remove(object: &mut Value, key: &str) -> Value {
    object.as_object_mut().and_then(|fields| fields.remove(key)).unwrap_or_default()
}

/// Removes a map from an object, and returns its entries.
fn remove_map(object: &mut Value, key: &str) -> Map<String, Value> {
    if let Value::Object(entries) = remove(object, key) { entries } else { Map::new() }
}

fn migrations(application: &mut Value) -> impl Iterator<Item = &mut Value> {
    let list = application.pointer_mut("/process/migrations").and_then(Value::as_array_mut);
    list.into_iter().flatten()
}

/// The API has the images of an application and of its migrations in `artifacts`.
fn application(message: &mut Message) -> Option<()> {
    let description = "A name in a registry such as `web:1.0`, which `muster apply` resolves to a digest; the digest \
        of a pushed image; or a path relative to the manifest that begins with `.` or `/`, which the command line uploads.";
    *message.property("artifacts")? =
        Property::new("image", Type::Scalar(&STRING), description).required();
    add_replicas(message)?;
    message.form.after_read = |application, _, fields| {
        read_replicas(application, fields);
        let mut artifacts = Map::new();
        for migration in migrations(application) {
            if let image @ Value::String(_) = remove(migration, "image") {
                artifacts.insert(migration["name"].as_str().unwrap_or_default().to_owned(), image);
            }
        }
        artifacts.insert("main".to_owned(), remove(application, "image"));
        application["artifacts"] = artifacts.into();
    };
    message.form.before_write = Some(|application| {
        let artifacts = remove(application, "artifacts");
        for migration in migrations(application) {
            migration["image"] = artifacts[migration["name"].as_str().unwrap_or_default()].clone();
        }
        application["image"] = artifacts["main"].clone();
        application["process"]["is_container"] = (application["driver"] == "container").into();
    });
    message.form.after_write = |fields| {
        if fields.get("driver").is_some_and(|driver| driver == "container") {
            // Left out, these fields would get the defaults of the image.
            fields.entry("ports").or_insert(json!({}));
            fields.entry("readinessProbe").or_insert(Value::Null);
        }
    };
    Some(())
}

fn migration(message: &mut Message) -> Option<()> {
    let description = "Its image, written like that of an application. Default: the application's.";
    message.properties.insert(1, Property::new("image", Type::Scalar(&STRING), description));
    Some(())
}

/// A file has its options beside its text, `tmpfs` is a list with options, one number stands for both values of a
/// `ulimit`, and `init` is the opposite of `without_init`.
fn process(message: &mut Message) -> Option<()> {
    let mut file = std::mem::take(message.inner("file_options")?);
    message.take("file_options");
    (file.name, file.description) = ("File".to_owned(), "A file: its text alone, or an object.");
    file.properties.insert(0, Property::new("text", Type::Scalar(&STRING), "Its text.").required());
    // `template: false` turns a default off.
    file.property("template")?.keeps_zero = true;
    message.property("files")?.value = Type::map(Type::StringOr(file), false);

    let size = Property::new("size", Type::Scalar(&SIZE), "Default: half of the host's memory.");
    let path = Property::new("path", Type::Scalar(&STRING), "The path in the container.");
    let options = "Options as in Docker, such as `exec`, `ro`, `mode=1777` and `uid=1000`. Default: \
        `noexec`, `nosuid`, `nodev` and `mode=1777`.";
    let options = Property::new("options", Type::List(Box::new(Type::Scalar(&STRING))), options);
    message.take("tmpfs_options");
    let mount = Message {
        name: "Tmpfs".to_owned(),
        description: "A file system in memory: its path alone, or an object.",
        properties: vec![path.required(), size, options],
        ..Default::default()
    };
    let mounts = Type::List(Box::new(Type::StringOr(mount)));
    *message.property("tmpfs")? =
        Property::new("tmpfs", mounts, "File systems in memory, for a container.");

    let mut limit = std::mem::take(message.inner("ulimits")?);
    limit.description =
        "A resource limit: one number for both values, or an object. -1 means unlimited.";
    for value in &mut limit.properties {
        (value.is_required, value.keeps_zero) = (true, true);
    }
    message.property("ulimits")?.value = Type::map(Type::StringOr(limit), false);

    network::adapt(message)?;

    let init = message.property("without_init")?;
    (init.name, init.key, init.keeps_zero) = ("init".to_owned(), "init".to_owned(), true);
    init.description = "Whether an init process starts the program of a container, which is otherwise \
        process 1. Default: `false` in a package, and `true` in a task.";
    message.form.after_read = |process, _, fields| {
        read_process(process);
        read_ulimits(process, fields);
        network::read(process, fields);
    };
    message.form.before_write = Some(write_process);
    Some(())
}

fn read_process(process: &mut Value) {
    for (path, mut file) in remove_map(process, "files") {
        if !file.is_string() {
            let text = remove(&mut file, "text");
            if file.as_object().is_some_and(|options| options.values().any(|flag| flag == true)) {
                process["file_options"][&path] = file;
            }
            file = text;
        }
        process["files"][path] = file;
    }
    for mount in remove(process, "tmpfs").as_array().into_iter().flatten() {
        let path = mount.as_str().or(mount["path"].as_str()).unwrap_or_default();
        process["tmpfs"][path] = mount["size"].as_u64().unwrap_or_default().into();
        let options = mount["options"].as_array().into_iter().flatten();
        let options: Vec<_> = options.filter_map(Value::as_str).collect();
        if !options.is_empty() {
            process["tmpfs_options"][path] = options.join(",").into();
        }
    }
    if remove(process, "init") == false {
        process["without_init"] = true.into();
    }
}

fn read_ulimits(process: &mut Value, fields: &Object<'_>) {
    for (name, mut limit) in remove_map(process, "ulimits") {
        if limit.as_str().is_some() {
            let both = (SIGNED.read)(&fields.get("ulimits").peek(&name));
            limit = json!({ "soft": both, "hard": both });
        }
        process["ulimits"][name] = limit;
    }
}

fn write_process(process: &mut Value) {
    // `defaults` gives the containers of packages other defaults than tasks have.
    let is_container = process["is_container"] == true;
    network::write(process, is_container);
    let has_init = process["without_init"] != true;
    process["init"] = Some(has_init).filter(|has_init| *has_init == is_container).into();
    for (path, text) in remove_map(process, "files") {
        let options = &process["file_options"][&path];
        let by_default = is_container && text.as_str().is_some_and(model::is_template);
        let template = Some(options["template"] == true).filter(|template| *template != by_default);
        process["files"][path] = match (options["executable"] == true, template) {
            (false, None) => text,
            (executable, _) => {
                json!({ "text": text, "executable": executable, "template": template })
            }
        };
    }
    let options = remove(process, "tmpfs_options");
    let mount = |(path, size): (String, Value)| {
        let options = options[&path].as_str().filter(|list| !list.is_empty());
        let options = options.map(|list| list.split(',').collect::<Vec<_>>());
        match (Some(size).filter(|size| *size != 0), options) {
            (None, None) => json!(path),
            (size, options) => json!({ "path": path, "size": size, "options": options }),
        }
    };
    process["tmpfs"] = remove_map(process, "tmpfs").into_iter().map(mount).collect();
    for (name, limit) in remove_map(process, "ulimits") {
        let [soft, hard] = ["soft", "hard"].map(|key| limit.get(key).cloned().unwrap_or(0.into()));
        process["ulimits"][name] =
            if soft == hard { soft } else { json!({ "soft": soft, "hard": hard }) };
    }
}

fn chart(message: &mut Message) -> Option<()> {
    let secret = message.inner("secrets")?;
    secret.name = "ChartSecret".to_owned();
    secret.properties.retain(|property| property.is_required);
    set_stored(message)
}

/// Manifests may use the manual's word. Exports keep `numPartitions`, which users' programs read.
fn add_replicas(message: &mut Message) -> Option<()> {
    let index = message.properties.iter().position(|property| property.key == "num_partitions")?;
    let description = "Another name for `numPartitions`. Exports do not use it.";
    message.properties.insert(index, Property::new("replicas", Type::Scalar(&NUMBER), description));
    Some(())
}

fn read_replicas(json: &mut Value, fields: &Object<'_>) {
    let replicas = remove(json, "replicas");
    if !replicas.is_null() {
        if fields.get("numPartitions").is_set() {
            fields.get("replicas").must("means the same as numPartitions", "keep one of them");
        }
        json["num_partitions"] = replicas;
    }
}

fn overrides(message: &mut Message) -> Option<()> {
    set_stored(message)?;
    message.form.after_read = |changes, _, fields| {
        read_stored(changes);
        read_replicas(changes, fields);
    };
    add_replicas(message)
}

fn read_stored(chart: &mut Value) {
    for (path, digest) in remove_map(chart, "setStored") {
        chart["set"][path] = digest;
    }
}

/// A value of the API's `set` is JSON or a digest. A manifest has the digests in `setStored`.
fn set_stored(message: &mut Message) -> Option<()> {
    let index = message.properties.iter().position(|property| property.key == "set")?;
    message.properties[index].value = Type::map(Type::Scalar(&ANY), true);
    let description = "Like `set`, with the digests of large values that muster has stored.";
    let stored = Property::new("setStored", Type::map(Type::Scalar(&DIGEST), false), description);
    message.properties.insert(index + 1, stored);
    message.form.after_read = |chart, _, _| read_stored(chart);
    message.form.before_write = Some(|chart| {
        for (path, text) in remove_map(chart, "set") {
            let is_stored = text.as_str().is_some_and(|text| text.starts_with("sha256:"));
            chart[if is_stored { "setStored" } else { "set" }][path] = text;
        }
    });
    Some(())
}

/// A path makes the value a file.
fn secret_reference(message: &mut Message) -> Option<()> {
    message.form.after_read = |secret, _, _| {
        if secret["path"].is_string() {
            secret["file"] = true.into();
        }
    };
    Some(())
}

fn database_reference(message: &mut Message) -> Option<()> {
    let word =
        |(_, word): (_, &str)| Word { name: word.into(), constant: word.into(), description: "" };
    message.property("field")?.value = Type::Enum(api::convert::database::FIELDS.map(word).into());
    Some(())
}

/// The API lists only the clusters on which a deployment is stopped. A Git source replaces `compose` before the manifest
/// is read.
fn deployment(message: &mut Message) -> Option<()> {
    let description = "Only in a Git source, and in place of `package` and `version`: the path of a Compose file or of \
        its folder, relative to the manifest. The files of a list are merged in order. An object has these in `path`, beside \
        options such as `ship`, `volume` and `profiles`. See docs/compose.md#deploy-from-git.";
    message.properties.push(Property::new("compose", Type::Scalar(&PATHS), description));
    message.form.after_read = |spec, _, _| {
        let clusters = remove_map(spec, "stopped_on").into_iter();
        spec["stopped_on"] = clusters.filter(|(_, is_stopped)| is_stopped == true).collect();
    };
    Some(())
}

/// The API fills in the default of `on_failure`, which an export leaves out.
fn strategy(message: &mut Message) -> Option<()> {
    message.form.after_write =
        |fields| fields.retain(|name, value| name != "onFailure" || value != "rollback");
    Some(())
}

/// A task has only a part of the fields of a process, and no limits by default.
fn task(message: &mut Message) -> Option<()> {
    let process = message.inner("process")?;
    let of_groups = ["group", "host_selector", "depends_on", "restart", "sidecar_of"];
    for key in ["after", "namespace", "correct_drift", "chart", "migrations", "stop_after_ms"]
        .into_iter()
        .chain(of_groups)
        .chain(["reservations", "failover_without_data", "address"])
    {
        process.take(key)?;
    }
    let limits = message.inner("limits")?;
    limits.name = "TaskLimits".to_owned();
    limits.properties.iter_mut().for_each(|limit| limit.default = Some("0".to_owned()));
    Some(())
}

/// The other fields of a schedule need its times.
fn schedule(message: &mut Message) -> Option<()> {
    message.property("cron")?.keeps_zero = true;
    message.form.after_read = |_, message, fields| {
        let has_times = fields.get("schedule").is_set();
        let settings = message.names().into_iter().map(|name| fields.get(name));
        for setting in settings.filter(|setting| setting.is_set() && !has_times) {
            setting.must("needs a schedule", "set spec.schedule");
        }
    };
    Some(())
}
