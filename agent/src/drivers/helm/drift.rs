//! Differences between a release's objects on the cluster and its chart.
//!
//! The cluster itself tells what an installation would change: it knows the defaults, and which program wrote each
//! field. A field that a controller owns, such as the replicas of an autoscaled workload, is no drift.

use model::ChartSpec;
use serde_json::Value;

use super::Kubernetes;
use super::apply::{TRY_ON_CLIENT, TRY_ON_SERVER};
use super::expected::is_ignored;
use super::release::HelmRelease;
use super::workloads::identity;
use crate::driver::{Cause, DriverError};

/// The first field that an installation of the release's present revision would change.
pub(super) async fn difference(
    kubernetes: &Kubernetes,
    HelmRelease { name: release, namespace }: &HelmRelease,
    chart: &ChartSpec,
) -> Result<Option<String>, DriverError> {
    let manifest = ["get", "manifest", release, "--namespace", namespace];
    let manifest = kubernetes.read("helm", &manifest, "").await?;
    let manifest = String::from_utf8_lossy(&manifest);
    if manifest.trim().is_empty() {
        return Ok(None);
    }
    let kubernetes = kubernetes.within(namespace).await?;
    let place = ["-f", "-", "-o", "json"];
    let present = [&["get", "--ignore-not-found", "--show-managed-fields"], &place[..]].concat();
    let present = kubernetes.items(&present, &manifest).await?;
    let [on_server, on_client] =
        [&TRY_ON_SERVER[..], &TRY_ON_CLIENT[..]].map(|install| [install, &["-o", "json"]].concat());
    let mut installed = match kubernetes.items(&on_server, &manifest).await {
        Err(error) if error.cause() != Cause::NoAnswer => {
            kubernetes.items(&on_client, &manifest).await?
        }
        tried => tried?,
    };
    installed.retain(|object| !is_ignored(chart, identity(object)));
    Ok(first(&installed, &present))
}

fn first(installed: &[Value], present: &[Value]) -> Option<String> {
    installed.iter().find_map(|wanted| {
        let text = |path| wanted.pointer(path).and_then(Value::as_str).unwrap_or_default();
        let (kind, name) = (text("/kind").to_lowercase(), text("/metadata/name"));
        let is_same = |object: &&Value| {
            let same = |path| object.pointer(path) == wanted.pointer(path);
            same("/kind") && same("/metadata/name") && same("/metadata/namespace")
        };
        match present.iter().find(is_same) {
            // The cluster deletes jobs that have ended.
            None if kind == "job" => None,
            None => Some(format!("{kind} {name} is missing")),
            Some(found) => {
                let difference = changed(wanted, found, "", &of_controllers(found))
                    .or_else(|| super::additions::first(found))?;
                Some(format!("{kind} {name}: {difference}"))
            }
        }
    })
}

/// Fields that each write changes, or that the cluster or this driver writes.
const OWN_FIELDS: [&str; 7] = [
    ".metadata.annotations.kubectl.kubernetes.io/last-applied-configuration",
    ".spec.persistentVolumeClaimRetentionPolicy",
    ".status",
    ".metadata.managedFields",
    ".metadata.generation",
    ".metadata.resourceVersion",
    ".metadata.uid",
];

/// The names with which the tools of people begin.
const TOOLS: [&str; 7] = ["kubectl", "helm", "muster", "k9s", "dashboard", "Mozilla", "curl"];

pub(super) fn is_tool(manager: &str) -> bool {
    TOOLS.iter().any(|tool| manager.starts_with(tool))
}

/// The fields of an object that controllers own, in the format of `managedFields`.
fn of_controllers(object: &Value) -> Vec<&Value> {
    let all = object["metadata"]["managedFields"].as_array().into_iter().flatten();
    all.filter(|entry| !is_tool(entry["manager"].as_str().unwrap_or_default()))
        .map(|entry| &entry["fieldsV1"])
        .filter(|fields| fields.as_object().is_some_and(|map| !map.is_empty()))
        .collect()
}

/// The owned fields of an item in a list.
pub(super) fn of_item<'a>(owned: &[&'a Value], item: &Value) -> Vec<&'a Value> {
    let is_its = |name: &str| {
        let key = name.strip_prefix("k:").and_then(|key| key.parse::<Value>().ok());
        key.as_ref()
            .and_then(Value::as_object)
            .is_some_and(|key| key.iter().all(|(field, value)| item[field] == *value))
    };
    owned
        .iter()
        .filter_map(|fields| fields.as_object())
        .flatten()
        .filter(|(name, _)| is_its(name))
        .map(|(_, fields)| fields)
        .collect()
}

/// Names the first field whose value would change. Helm's own labels are only in the present object. Texts may be
/// secret, so only numbers are told.
fn changed(wanted: &Value, found: &Value, path: &str, owned: &[&Value]) -> Option<String> {
    // Without fields below it, a controller owns the whole value.
    if owned.iter().any(|node| node.as_object().is_some_and(|fields| fields.is_empty())) {
        return None;
    }
    match (wanted, found) {
        (Value::Object(fields), Value::Object(found)) => fields.iter().find_map(|(key, value)| {
            let path = format!("{path}.{key}");
            if OWN_FIELDS.contains(&path.as_str())
                || path == ".rules" && fields.contains_key("aggregationRule")
            {
                return None;
            }
            let owned: Vec<_> =
                owned.iter().filter_map(|fields| fields.get(format!("f:{key}"))).collect();
            changed(value, found.get(key).unwrap_or(&Value::Null), &path, &owned)
        }),
        (Value::Array(wanted), Value::Array(found)) if wanted.len() == found.len() => {
            let mut pairs = wanted.iter().zip(found).enumerate();
            pairs.find_map(|(at, (wanted, found))| {
                changed(wanted, found, &format!("{path}.{at}"), &of_item(owned, found))
            })
        }
        _ if wanted == found => None,
        (Value::Number(wanted), Value::Number(found)) => {
            Some(format!("{} is {found}, not {wanted}", path.trim_start_matches('.')))
        }
        _ => Some(format!("{} was changed", path.trim_start_matches('.'))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn fields_of_controllers_are_no_drift() {
        let object = |replicas: u32, image: &str, manager: &str, fields: Value| {
            json!({"kind": "Deployment", "metadata": {"name": "web", "managedFields": [{"manager": manager, "fieldsV1": fields}]},
                "spec": {"replicas": replicas, "containers": [{"name": "main", "image": image}]}})
        };
        let look = |found| first(&[object(1, "a", "helm", json!({}))], &[found]);
        let replicas = || json!({"f:spec": {"f:replicas": {}}});
        let image = json!({"f:spec": {"f:containers": {r#"k:{"name":"main"}"#: {"f:image": {}}}}});
        assert_eq!(look(object(2, "a", "kube-controller-manager", replicas())), None);
        assert_eq!(look(object(1, "b", "image-updater", image)), None);
        assert!(look(object(2, "a", "kubectl", replicas())).is_some());
        assert!(
            look(object(2, "b", "kube-controller-manager", replicas())).unwrap().contains("image")
        );
    }

    #[test]
    fn first_changed_field_is_named() {
        let deployment = |replicas: u32, image: &str, labels: Value| {
            json!({"kind": "Deployment", "metadata": {"name": "web", "generation": replicas, "labels": labels}, "spec": {
                "replicas": replicas, "containers": [{"image": image}],
            }})
        };
        let wanted = [deployment(2, "a", json!({}))];
        let own = json!({"app.kubernetes.io/managed-by": "Helm"});
        let look = |found: &[Value]| first(&wanted, found);
        assert_eq!(look(&[deployment(2, "a", own)]), None);
        let scaled = deployment(5, "a", json!({}));
        assert_eq!(look(&[scaled]).unwrap(), "deployment web: spec.replicas is 5, not 2");
        let other = deployment(2, "b", json!({}));
        assert_eq!(look(&[other]).unwrap(), "deployment web: spec.containers.0.image was changed");
        assert_eq!(look(&[]).unwrap(), "deployment web is missing");
        assert_eq!(first(&[json!({"kind": "Job", "metadata": {"name": "once"}})], &[]), None);
    }
}
