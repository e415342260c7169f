//! The health of a release's custom resources, by the conventions of the library kstatus.

use model::ChartSpec;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::expected::is_ignored;
use super::release::HelmRelease;
use super::workloads::{identity, number, text};
use super::{Kubernetes, manifest};
use crate::driver::DriverError;

/// A custom resource in the manifest of a release.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct CustomResource {
    api_version: String,
    kind: String,
    name: String,
    namespace: String,
}

/// Those of a manifest. The kinds of Kubernetes itself have no condition `Ready`.
pub(super) fn custom_resources(
    installed: &str,
    release: &HelmRelease,
    chart: &ChartSpec,
) -> Vec<CustomResource> {
    let resource = |object: Value| {
        let (api_version, (kind, namespace, name)) =
            (text(&object, "/apiVersion"), identity(&object));
        let (group, _) = api_version.split_once('/')?;
        let namespace = if namespace.is_empty() { &release.namespace } else { namespace };
        let is_custom = group.contains('.') && !group.ends_with(".k8s.io") && !name.is_empty();
        let is_wanted = is_custom && !is_ignored(chart, (kind, namespace, name));
        let [api_version, kind, name, namespace] =
            [api_version, kind, name, namespace].map(str::to_owned);
        is_wanted.then_some(CustomResource { api_version, kind, name, namespace })
    };
    manifest::all(installed).filter_map(resource).collect()
}

/// Those that exist, unless they cannot be read, and the reason of the first that is not ready. A missing one is drift.
/// An error may be that of the chart's own conversion webhook.
pub(super) async fn look(
    cluster: &Kubernetes,
    resources: &[CustomResource],
) -> (Option<Vec<Value>>, Option<String>) {
    match read(cluster, resources).await {
        Ok(objects) => {
            let problem = objects.iter().find_map(unready);
            (Some(objects), problem)
        }
        Err(error) => (None, Some(format!("cannot read its custom resources: {error}"))),
    }
}

async fn read(
    cluster: &Kubernetes,
    resources: &[CustomResource],
) -> Result<Vec<Value>, DriverError> {
    if resources.is_empty() {
        return Ok(Vec::new());
    }
    let items = Vec::from_iter(resources.iter().map(|CustomResource { api_version, kind, name, namespace }| {
        json!({ "apiVersion": api_version, "kind": kind, "metadata": { "name": name, "namespace": namespace } })
    }));
    let list = json!({ "apiVersion": "v1", "kind": "List", "items": items }).to_string();
    cluster.items(&["get", "--ignore-not-found", "-f", "-", "-o", "json"], &list).await
}

/// Why a custom resource is not ready. One without conditions is.
fn unready(object: &Value) -> Option<String> {
    let (kind, _, name) = identity(object);
    let subject = format!("{} {name}", kind.to_lowercase());
    let conditions = object["status"]["conditions"].as_array().map_or(&[][..], Vec::as_slice);
    let of = |kind: &str| conditions.iter().find(|condition| condition["type"] == kind);
    let is_behind = |part: &Value| {
        part["observedGeneration"]
            .as_i64()
            .is_some_and(|seen| seen < number(object, "/metadata/generation"))
    };
    if is_behind(&object["status"]) || of("Ready").is_some_and(is_behind) {
        return Some(format!("{subject}: its controller has not seen the change yet"));
    }
    let is_true = |condition: &&Value| condition["status"] == "True";
    let bad = (of("Stalled").filter(is_true))
        .or(of("Ready").filter(|condition| !is_true(condition)))
        .or(of("Reconciling").filter(is_true))?;
    let state = format!("{}={}", text(bad, "/type"), text(bad, "/status"));
    let parts = [subject.as_str(), &state, text(bad, "/reason"), text(bad, "/message")];
    Some(Vec::from_iter(parts.into_iter().filter(|part| !part.is_empty())).join(": "))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn conditions_decide_once_the_controller_has_seen_the_change() {
        let look = |status: Value| {
            unready(
                &json!({"kind": "Database", "metadata": {"name": "main", "generation": 2}, "status": status}),
            )
        };
        let with = |kind: &str, status: &str| json!({"conditions": [{"type": kind, "status": status, "reason": "Full"}]});
        assert_eq!(look(Value::Null), None);
        assert_eq!(look(with("Ready", "True")), None);
        assert_eq!(look(with("Stalled", "False")), None);
        assert_eq!(look(json!({"observedGeneration": "7c9f"})), None);
        assert_eq!(look(with("Ready", "False")).unwrap(), "database main: Ready=False: Full");
        assert!(look(with("Ready", "Unknown")).is_some());
        assert!(look(with("Stalled", "True")).is_some());
        assert!(look(with("Reconciling", "True")).is_some());
        assert!(look(json!({"observedGeneration": 1})).unwrap().contains("has not seen"));
        assert!(look(json!({"conditions": [{"type": "Ready", "status": "True", "observedGeneration": 1}]})).is_some());
    }
}
