//! Converts resources to manifests for `muster apply`. The status of a resource is below `status`,
//! which `apply` ignores.

mod task;

use crate::{Kind, merge::APPLIED, path::camel_case};
use model::is_template;
use serde_json::{Map, Value, json};

/// Converts a resource in the JSON of the API. A simple kind has its own fields directly below `spec`.
pub fn export(kind: Kind, resource: &Value) -> Value {
    let mut status = resource.as_object().cloned().unwrap_or_default();
    let mut take = |field: &str| status.remove(field).unwrap_or_default();
    let mut meta = take("meta");
    let spec = match kind {
        Kind::Simple(model::ObjectKind::Task) => task::task(&take("spec")),
        Kind::Simple(model::ObjectKind::Database) => task::database(&take("spec")),
        Kind::Simple(_) => match take("spec") {
            Value::Object(fields) => {
                fields.into_iter().map(|(name, value)| (camel_case(&name), value)).collect()
            }
            other => other,
        },
        Kind::Tenant => json!({ "displayName": take("display_name") }),
        Kind::Host => json!({ "site": take("site"), "zone": take("zone") }),
        Kind::Cluster => take("spec"),
        Kind::Package => {
            let applications = take("applications");
            let applications = applications.as_array().into_iter().flatten().map(application);
            let mut spec = catalog_fields(&take("catalog"));
            (spec["version"], spec["applications"]) = (take("version"), applications.collect());
            spec
        }
        Kind::Deployment => deployment_spec(&take("spec")),
        Kind::RoleBinding => {
            json!({ "role": take("role"), "moreRoles": take("more_roles"), "tenant": take("tenant") })
        }
    };
    let parts = meta["resource"].as_str().unwrap_or_default().split('/').collect::<Vec<_>>();
    let tenant = parts.get(1).filter(|_| kind.has_tenant());
    let mut metadata = json!({ "tenant": tenant, "revision": meta["revision"] });
    for field in ["name", "labels", "annotations"] {
        metadata[field] = meta[field].take();
    }
    // `apply` writes it again.
    if let Some(annotations) = metadata["annotations"].as_object_mut() {
        annotations.remove(APPLIED);
    }
    if let Some(Value::Object(said)) = status.remove("status") {
        status.extend(said);
    }
    status.insert("meta".into(), meta);
    let mut document = json!({
        "apiVersion": "muster/v1", "kind": kind.name(), "metadata": metadata, "spec": spec, "status": status,
    });
    remove_empty(&mut document);
    document
}

/// The spec of the API as manifests have it.
fn deployment_spec(spec: &Value) -> Value {
    let on_clusters = spec["on_clusters"].as_array().into_iter().flatten().map(
        |value| json!({
            "targets": value["targets"], "profile": value["profile"], "parameters": env(&value["parameters"]),
            "overrides": overrides_spec(&value["overrides"]),
        }),
    );
    let strategy = &spec["strategy"];
    let waves = strategy["waves"].as_array().into_iter().flatten().map(|value| {
        let soak = Some(number(&value["soak_ms"])).filter(|ms| *ms > 0);
        json!({
            "count": value["count"], "percent": value["percent"], "selector": value["selector"],
            "soak": soak.map(|ms| format!("{ms}ms")),
        })
    });
    json!({
        "package": spec["package"], "version": spec["version"], "profile": spec["profile"],
        "parameters": env(&spec["parameters"]), "overrides": overrides_spec(&spec["overrides"]),
        "onClusters": on_clusters.collect::<Vec<_>>(),
        "targets": spec["targets"],
        "strategy": {
            "maxUnavailable": strategy["max_unavailable"],
            "maxSurge": strategy["max_surge"].as_u64().filter(|surge| *surge > 0),
            "waves": waves.collect::<Vec<_>>(),
            // The default is left out.
            "onFailure": strategy["on_failure"].as_str().filter(|word| *word == "pause"),
            "respectMaintenance": flag(&strategy["respect_maintenance"]),
        },
        "stopped": Some(true).filter(|stopped| spec["stopped"] == *stopped),
        "stoppedOn": spec["stopped_on"],
        "restarts": spec["restarts"].as_u64().filter(|restarts| *restarts > 0),
        "restartsOf": spec["restarts_of"],
        "follow": flag(&spec["follows_certified"]).map(|_| "certified"),
    })
}

fn overrides_spec(overrides: &Value) -> Map<String, Value> {
    let change = |(name, value): (&String, &Value)| {
        let (env, limits) = (self::env(&value["env"]), self::limits(&value["limits"]));
        let chart = chart_fields(value);
        let change = json!({
            "env": env, "numPartitions": value["num_partitions"], "limits": limits, "files": value["files"],
            "args": value["args"], "devices": value["devices"], "namespace": text(&value["namespace"]),
            "values": chart["values"], "set": chart["set"], "setStored": chart["setStored"], "targets": value["targets"],
        });
        (name.clone(), change)
    };
    overrides.as_object().into_iter().flatten().map(change).collect()
}

/// The fields of a package beside its version and its applications.
fn catalog_fields(catalog: &Value) -> Value {
    let each = |list: &Value, one: &dyn Fn(&Value) -> Value| -> Value {
        list.as_array().into_iter().flatten().map(one).collect()
    };
    let parameter = |value: &Value| {
        json!({
            "name": value["name"], "application": value["application"], "description": text(&value["description"]),
            "type": value["type"], "default": value["default"], "preset": flag(&value["preset"]),
            "suggestedValues": value["suggested_values"], "validator": text(&value["validator"]),
            "mandatory": flag(&value["mandatory"]), "secret": flag(&value["secret"]),
        })
    };
    let profile = |value: &Value| {
        json!({
            "name": value["name"], "displayName": text(&value["display_name"]), "description": text(&value["description"]),
            "overrides": overrides_spec(&value["overrides"]), "parameters": each(&value["parameters"], &parameter),
            "requires": value["requires"],
        })
    };
    json!({
        "displayName": text(&catalog["display_name"]), "description": text(&catalog["description"]),
        "icon": text(&catalog["icon"]), "single": flag(&catalog["single"]), "hidden": flag(&catalog["hidden"]),
        "profiles": each(&catalog["profiles"], &profile), "defaultProfile": catalog["default_profile"],
    })
}

/// Ports of the API as manifests have them.
fn ports_spec(ports: &Value) -> Value {
    let one = |(name, number): (&String, &Value)| match number.as_u64() {
        Some(0) | None => (name.clone(), "auto".into()),
        Some(_) => (name.clone(), number.clone()),
    };
    ports.as_object().into_iter().flatten().map(one).collect()
}

/// A probe of the API as manifests have it.
fn probe_spec(probe: &Value) -> Value {
    match probe {
        Value::Object(fields) => {
            let set = fields.iter().filter(|(_, value)| **value != 0);
            set.map(|(name, value)| (camel_case(name), value.clone())).collect()
        }
        _ => Value::Null,
    }
}

/// A string, unless it is empty.
fn text(value: &Value) -> Option<&str> {
    value.as_str().filter(|text| !text.is_empty())
}

/// A number, which the JSON of the API may write as a string.
fn number(value: &Value) -> u64 {
    value.as_u64().or_else(|| value.as_str()?.parse().ok()).unwrap_or_default()
}

/// The duration, unless it is the default.
fn stop_after(ms: &Value) -> Option<String> {
    Some(number(ms)).filter(|ms| *ms > 0).map(|ms| format!("{ms}ms"))
}

/// `true` if the value is.
fn flag(value: &Value) -> Option<bool> {
    value.as_bool().filter(|flag| *flag)
}

fn application(value: &Value) -> Value {
    let mut fields = common_fields(value);
    fields["migrations"] = task::migrations(value);
    for more in [container_fields(value), chart_fields(&value["process"]["chart"])] {
        if let (Some(fields), Value::Object(more)) = (fields.as_object_mut(), more) {
            fields.extend(more);
        }
    }
    fields
}

fn chart_fields(chart: &Value) -> Value {
    // The digest of stored values is no JSON.
    let parsed = |text: &Value| text.as_str()?.parse::<Value>().ok();
    let mut values: Vec<Value> = chart["values"]
        .as_array()
        .into_iter()
        .flatten()
        .map(|text| parsed(text).unwrap_or_else(|| text.clone()))
        .collect();
    let values = if values.len() == 1 { values.remove(0) } else { values.into() };
    let (mut set, mut stored) = (Map::new(), Map::new());
    for (path, text) in chart["set"].as_object().into_iter().flatten() {
        match parsed(text) {
            Some(value) => set.insert(path.clone(), value),
            None => stored.insert(path.clone(), text.clone()),
        };
    }
    let secrets = chart["secrets"].as_object().into_iter().flatten();
    let secrets =
        secrets.map(|(path, it)| (path.clone(), json!({ "name": it["name"], "key": it["key"] })));
    let ignored = chart["ignored_resources"].as_array().into_iter().flatten();
    let ignored = ignored.map(
        |it| json!({ "kind": it["kind"], "name": it["name"], "namespace": text(&it["namespace"]) }),
    );
    json!({
        "values": values, "set": set, "setStored": stored, "secretValues": secrets.collect::<Map<_, _>>(),
        "releaseName": text(&chart["release"]), "namespaceLabels": chart["namespace_labels"],
        "namespaceAnnotations": chart["namespace_annotations"],
        "timeout": Some(number(&chart["timeout_ms"])).filter(|ms| *ms > 0).map(|ms| format!("{ms}ms")),
        "ignoredResources": ignored.collect::<Vec<_>>(),
    })
}

fn container_fields(value: &Value) -> Value {
    let process = &value["process"];
    let size = |bytes: &Value| Some(number(bytes)).filter(|bytes| *bytes > 0).map(size);
    let tmpfs = process["tmpfs"].as_object().into_iter().flatten();
    let tmpfs = tmpfs.map(|(path, bytes)| match size(bytes) {
        Some(size) => json!({ "path": path, "size": size }),
        None => json!(path),
    });
    json!({
        "init": Some(true).filter(|_| value["driver"] == "container" && process["without_init"] != true),
        "capAdd": process["cap_add"], "groups": process["groups"], "privileged": flag(&process["privileged"]),
        "tmpfs": tmpfs.collect::<Vec<_>>(), "shmSize": size(&process["shm_size_bytes"]),
        "readOnlyRoot": flag(&process["read_only_root"]),
        "stopAfter": stop_after(&process["stop_after_ms"]),
    })
}

/// The files of an application. One is an object only if its text alone would be read otherwise.
fn files(value: &Value) -> Map<String, Value> {
    let one = |(path, text): (&String, &Value)| {
        let options = &value["process"]["file_options"][path];
        let looks_like_one =
            value["driver"] == "container" && text.as_str().is_some_and(is_template);
        let template =
            Some(options["template"] == true).filter(|template| *template != looks_like_one);
        match (flag(&options["executable"]), template) {
            (None, None) => (path.clone(), text.clone()),
            (executable, template) => (
                path.clone(),
                json!({ "text": text, "executable": executable, "template": template }),
            ),
        }
    };
    value["process"]["files"].as_object().into_iter().flatten().map(one).collect()
}

fn common_fields(value: &Value) -> Value {
    json!({
        "name": value["name"], "version": value["version"], "driver": value["driver"],
        "numPartitions": value["num_partitions"], "image": value["artifacts"]["main"],
        "limits": limits(&value["limits"]), "onDisconnect": value["on_disconnect"],
        "stopGrace": format!("{}ms", number(&value["stop_grace_ms"])), "env": env(&value["env"]),
        "zones": value["zones"],
        "ports": ports_spec(&value["ports"]),
        "startupProbe": probe_spec(&value["startup_probe"]),
        "readinessProbe": probe_spec(&value["readiness_probe"]),
        "livenessProbe": probe_spec(&value["liveness_probe"]),
        "stateless": flag(&value["stateless"]),
        "command": value["process"]["command"], "args": value["process"]["args"],
        "user": text(&value["process"]["user"]), "workingDir": text(&value["process"]["working_dir"]),
        "stopSignal": text(&value["process"]["stop_signal"]), "files": files(value),
        "volumes": volumes(&value["process"]["volumes"]),
        "devices": value["process"]["devices"], "after": value["process"]["after"],
        "namespace": text(&value["process"]["namespace"]),
        "correctDrift": flag(&value["process"]["correct_drift"]),
        "everyHost": flag(&value["every_host"]),
    })
}

fn volumes(volumes: &Value) -> Vec<Value> {
    let one = |value: &Value| {
        json!({
            "name": text(&value["name"]), "path": value["path"], "hostPath": text(&value["host_path"]),
            "readOnly": flag(&value["read_only"]),
        })
    };
    volumes.as_array().into_iter().flatten().map(one).collect()
}

/// Limits of the API as manifests have them.
fn limits(limits: &Value) -> Value {
    if limits.is_null() {
        return Value::Null;
    }
    let (cpu, memory) = (number(&limits["cpu_millis"]), number(&limits["memory_bytes"]));
    json!({ "cpu": format!("{cpu}m"), "memory": size(memory) })
}

/// Bytes in the largest unit without a remainder.
fn size(bytes: u64) -> String {
    let units = [("GiB", 30), ("MiB", 20), ("KiB", 10)];
    let whole = units.into_iter().find(|(_, shift)| bytes > 0 && bytes.trailing_zeros() >= *shift);
    let (unit, shift) = whole.unwrap_or(("", 0));
    format!("{}{unit}", bytes >> shift)
}

fn env(values: &Value) -> Value {
    let one = |(name, value): (&String, &Value)| match value.get("secret_ref") {
        Some(secret) => {
            let mut secret = secret.clone();
            let is_usual = |(name, value): (&String, &Value)| {
                name == "file" && *value == false || name == "path" && *value == ""
            };
            if let Some(fields) = secret.as_object_mut() {
                fields.retain(|name, value| !is_usual((name, value)));
            }
            (name.clone(), json!({ "secret": secret }))
        }
        None => match value.get("database_ref") {
            Some(database) => (name.clone(), json!({ "database": database })),
            None => (name.clone(), value.clone()),
        },
    };
    values.as_object().into_iter().flatten().map(one).collect()
}

/// Removes empty fields.
pub(crate) fn remove_empty(value: &mut Value) {
    match value {
        Value::Object(map) => {
            map.retain(|_, value| !is_empty_value(value));
            // In the values of a chart, null and empty ones replace its defaults.
            let fields =
                map.iter_mut().filter(|(name, _)| !["values", "set"].contains(&name.as_str()));
            fields.for_each(|(_, value)| remove_empty(value));
        }
        Value::Array(items) => items.iter_mut().for_each(remove_empty),
        _ => {}
    }
}

fn is_empty_value(value: &Value) -> bool {
    match value {
        Value::Null => true,
        Value::Array(items) => items.is_empty(),
        Value::Object(map) => map.is_empty(),
        _ => false,
    }
}
