//! Converts resources to manifests for `muster apply`. The status of a resource is below `status`,
//! which `apply` ignores.

use super::{deployment::deployment_spec, merge::APPLIED, serving};
use crate::{render::number, resource_kind::ResourceKind};
use serde_json::{Value, json};

/// Converts a resource of the API; `None` for kinds without manifests.
pub(crate) fn to_manifest(kind: ResourceKind, resource: &Value) -> Option<Value> {
    let mut status = resource.as_object()?.clone();
    let mut take = |field: &str| status.remove(field).unwrap_or_default();
    let mut meta = take("meta");
    let simple_name = kind.manifest_name();
    let (kind_name, spec) = match kind {
        ResourceKind::Simple(_) => (simple_name.as_str(), super::simple::spec(take("spec"))),
        ResourceKind::Tenant => ("Tenant", json!({ "displayName": take("display_name") })),
        ResourceKind::Host => ("Host", json!({ "site": take("site"), "zone": take("zone") })),
        ResourceKind::Cluster => ("Cluster", take("spec")),
        ResourceKind::Package => {
            let applications = take("applications");
            let applications = applications.as_array().into_iter().flatten().map(application);
            let applications = applications.collect::<Vec<_>>();
            ("Package", json!({ "version": take("version"), "applications": applications }))
        }
        ResourceKind::Deployment => ("Deployment", deployment_spec(&take("spec"))),
        ResourceKind::RoleBinding => {
            let (role, more, tenant) = (take("role"), take("more_roles"), take("tenant"));
            ("RoleBinding", json!({ "role": role, "moreRoles": more, "tenant": tenant }))
        }
        ResourceKind::Image | ResourceKind::Job | ResourceKind::Token | ResourceKind::Node => {
            return None;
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
        "apiVersion": "muster/v1", "kind": kind_name, "metadata": metadata, "spec": spec, "status": status,
    });
    remove_empty(&mut document);
    Some(document)
}

fn application(it: &Value) -> Value {
    json!({
        "name": it["name"], "version": it["version"], "driver": it["driver"],
        "numPartitions": it["num_partitions"], "image": it["artifacts"]["main"],
        "limits": limits(&it["limits"]), "onDisconnect": it["on_disconnect"],
        "stopGrace": format!("{}ms", number(&it["stop_grace_ms"])), "env": env(&it["env"]),
        "zones": it["zones"],
        "ports": serving::ports_spec(&it["ports"]),
        "startupProbe": serving::probe_spec(&it["startup_probe"]),
        "readinessProbe": serving::probe_spec(&it["readiness_probe"]),
        "livenessProbe": serving::probe_spec(&it["liveness_probe"]),
        "stateless": Some(true).filter(|set| it["stateless"] == *set),
        "command": it["process"]["command"], "args": it["process"]["args"],
        "user": it["process"]["user"], "workingDir": it["process"]["working_dir"],
        "stopSignal": it["process"]["stop_signal"], "files": it["process"]["files"],
        "volumes": volumes(&it["process"]["volumes"]),
        "devices": it["process"]["devices"], "after": it["process"]["after"],
        "namespace": it["process"]["namespace"],
        "correctDrift": Some(true).filter(|set| it["process"]["correct_drift"] == *set),
        "everyHost": Some(true).filter(|set| it["every_host"] == *set),
    })
}

fn volumes(volumes: &Value) -> Vec<Value> {
    let read_only = |it: &Value| Some(true).filter(|set| it["read_only"] == *set);
    let one = |it: &Value| json!({ "path": it["path"], "hostPath": it["host_path"], "readOnly": read_only(it) });
    volumes.as_array().into_iter().flatten().map(one).collect()
}

/// Limits of the API as manifests have them.
pub(crate) fn limits(limits: &Value) -> Value {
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

pub(super) fn env(values: &Value) -> Value {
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
pub(super) fn remove_empty(value: &mut Value) {
    match value {
        Value::Object(map) => {
            map.retain(|_, it| !is_empty_value(it));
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
