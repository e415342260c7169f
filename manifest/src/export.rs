//! Converts resources to manifests for `muster apply`. The status of a resource is below `status`,
//! which `apply` ignores.

use crate::{Kind, merge::APPLIED, path::camel_case};
use serde_json::{Map, Value, json};

/// Converts a resource in the JSON of the API. A simple kind has its own fields directly below `spec`.
pub fn export(kind: Kind, resource: &Value) -> Value {
    let mut status = resource.as_object().cloned().unwrap_or_default();
    let mut take = |field: &str| status.remove(field).unwrap_or_default();
    let mut meta = take("meta");
    let spec = match kind {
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
            json!({ "version": take("version"), "applications": applications.collect::<Vec<_>>() })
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
        |value| json!({ "targets": value["targets"], "overrides": overrides_spec(&value["overrides"]) }),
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
        "overrides": overrides_spec(&spec["overrides"]),
        "onClusters": on_clusters.collect::<Vec<_>>(),
        "targets": spec["targets"],
        "strategy": {
            "maxUnavailable": strategy["max_unavailable"],
            "waves": waves.collect::<Vec<_>>(),
            // The default is left out.
            "onFailure": strategy["on_failure"].as_str().filter(|word| *word == "pause"),
        },
        "stopped": Some(true).filter(|stopped| spec["stopped"] == *stopped),
        "restarts": spec["restarts"].as_u64().filter(|restarts| *restarts > 0),
    })
}

fn overrides_spec(overrides: &Value) -> Map<String, Value> {
    let change = |(name, value): (&String, &Value)| {
        let (env, limits) = (self::env(&value["env"]), self::limits(&value["limits"]));
        let change =
            json!({ "env": env, "numPartitions": value["num_partitions"], "limits": limits });
        (name.clone(), change)
    };
    overrides.as_object().into_iter().flatten().map(change).collect()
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

fn application(value: &Value) -> Value {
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
        "stateless": Some(true).filter(|set| value["stateless"] == *set),
        "command": value["process"]["command"], "args": value["process"]["args"],
        "user": text(&value["process"]["user"]), "workingDir": text(&value["process"]["working_dir"]),
        "stopSignal": text(&value["process"]["stop_signal"]), "files": value["process"]["files"],
        "volumes": volumes(&value["process"]["volumes"]),
        "devices": value["process"]["devices"], "after": value["process"]["after"],
        "namespace": text(&value["process"]["namespace"]),
        "correctDrift": Some(true).filter(|set| value["process"]["correct_drift"] == *set),
        "everyHost": Some(true).filter(|set| value["every_host"] == *set),
    })
}

fn volumes(volumes: &Value) -> Vec<Value> {
    let read_only = |value: &Value| Some(true).filter(|set| value["read_only"] == *set);
    let one = |value: &Value| json!({ "path": value["path"], "hostPath": text(&value["host_path"]), "readOnly": read_only(value) });
    volumes.as_array().into_iter().flatten().map(one).collect()
}

/// Limits of the API as manifests have them.
fn limits(limits: &Value) -> Value {
    if limits.is_null() {
        return Value::Null;
    }
    let (cpu, memory) = (number(&limits["cpu_millis"]), number(&limits["memory_bytes"]));
    // The largest unit without a remainder.
    let units = [("GiB", 30), ("MiB", 20), ("KiB", 10)];
    let whole = units.into_iter().find(|(_, shift)| memory.trailing_zeros() >= *shift);
    let (unit, shift) = whole.unwrap_or(("", 0));
    json!({ "cpu": format!("{cpu}m"), "memory": format!("{}{unit}", memory >> shift) })
}

fn env(values: &Value) -> Value {
    let one = |(name, value): (&String, &Value)| match value.get("secret_ref") {
        Some(secret) => {
            let mut secret = secret.clone();
            let is_usual = |(name, value): (&String, &Value)| name == "file" && *value == false;
            if let Some(fields) = secret.as_object_mut() {
                fields.retain(|name, value| !is_usual((name, value)));
            }
            (name.clone(), json!({ "secret": secret }))
        }
        None => (name.clone(), value.clone()),
    };
    values.as_object().into_iter().flatten().map(one).collect()
}

/// Removes empty fields.
pub(crate) fn remove_empty(value: &mut Value) {
    match value {
        Value::Object(map) => {
            map.retain(|_, value| !is_empty_value(value));
            map.values_mut().for_each(remove_empty);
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
