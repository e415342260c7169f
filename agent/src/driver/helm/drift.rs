//! Differences between a release's objects on the cluster and its chart.
//!
//! The cluster itself tells what an installation would change: it knows the defaults, and the fields that others own.

use serde_json::Value;

use super::Kubernetes;
use crate::driver::DriverError;

/// The first field that an installation of the release's present revision would change.
pub(super) async fn difference(
    kubernetes: &Kubernetes,
    release: &str,
    namespace: &str,
) -> Result<Option<String>, DriverError> {
    let manifest = ["get", "manifest", release, "--namespace", namespace];
    let manifest = kubernetes.read("helm", &manifest, "").await?;
    let manifest = String::from_utf8_lossy(&manifest);
    if manifest.trim().is_empty() {
        return Ok(None);
    }
    let kubernetes = kubernetes.within(namespace).await?;
    let place = ["-f", "-", "-o", "json"];
    let present = [&["get", "--ignore-not-found"], &place[..]].concat();
    let present = kubernetes.read("kubectl", &present, &manifest).await?;
    let install = ["apply", "--server-side", "--force-conflicts", "--field-manager=helm"];
    let install = [&install[..], &["--dry-run=server"], &place[..]].concat();
    let installed = kubernetes.read("kubectl", &install, &manifest).await?;
    Ok(first(&objects(&installed), &objects(&present)))
}

/// The objects that `kubectl` prints: a list, or a single one.
fn objects(json: &[u8]) -> Vec<Value> {
    match serde_json::from_slice::<Value>(json) {
        Ok(mut list) if list["kind"] == "List" => match list["items"].take() {
            Value::Array(items) => items,
            _ => Vec::new(),
        },
        Ok(single) => vec![single],
        Err(_) => Vec::new(),
    }
}

fn first(installed: &[Value], present: &[Value]) -> Option<String> {
    installed.iter().find_map(|wanted| {
        let text = |path| wanted.pointer(path).and_then(Value::as_str).unwrap_or_default();
        let (kind, name) = (text("/kind").to_lowercase(), text("/metadata/name"));
        let is_same = |it: &&Value| {
            let same = |path| it.pointer(path) == wanted.pointer(path);
            same("/kind") && same("/metadata/name") && same("/metadata/namespace")
        };
        match present.iter().find(is_same) {
            // The cluster deletes jobs that have ended.
            None if kind == "job" => None,
            None => Some(format!("{kind} {name} is missing")),
            Some(found) => {
                let difference = changed(wanted, found, "")?;
                Some(format!("{kind} {name}: {difference}"))
            }
        }
    })
}

/// Fields that each write changes, or that the cluster itself writes.
const OWN_FIELDS: [&str; 5] = [
    ".status",
    ".metadata.managedFields",
    ".metadata.generation",
    ".metadata.resourceVersion",
    ".metadata.uid",
];

/// Names the first field whose value would change. Helm's own labels are only in the present object. Texts may be
/// secret, so only numbers are told.
fn changed(wanted: &Value, found: &Value, path: &str) -> Option<String> {
    match (wanted, found) {
        (Value::Object(wanted), Value::Object(found)) => wanted.iter().find_map(|(key, value)| {
            let path = format!("{path}.{key}");
            let is_own = OWN_FIELDS.contains(&path.as_str());
            if is_own {
                None
            } else {
                changed(value, found.get(key).unwrap_or(&Value::Null), &path)
            }
        }),
        (Value::Array(wanted), Value::Array(found)) if wanted.len() == found.len() => {
            let mut pairs = wanted.iter().zip(found).enumerate();
            pairs.find_map(|(at, (wanted, found))| changed(wanted, found, &format!("{path}.{at}")))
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
        assert_eq!(objects(wanted[0].to_string().as_bytes()).len(), 1);
        assert_eq!(
            objects(json!({"kind": "List", "items": wanted}).to_string().as_bytes()).len(),
            1
        );
    }
}
