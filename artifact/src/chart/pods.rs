//! Finds the pods in the objects that a chart renders.

use serde_json::Value;

/// The usual address at which an agent serves the images for pods.
pub const MIRROR: &str = "127.0.0.1:740";
/// A part of the error that containerd 2 reports if no registry has answered with a status after the mirror.
pub const NO_STATUS: &str = "the-registry-is-unreachable-or-denies-access";
/// A tag that no registry has. For it the mirror sends containerd to the registry, so a pull shows that one's error.
pub const PROBE_TAG: &str = "muster-probe";

/// The specifications of the pods that an object makes, also deep in a custom resource. Test hooks make none, because
/// muster never runs them.
pub fn pod_specs(object: &Value) -> Vec<&Value> {
    let events = object["metadata"]["annotations"]["helm.sh/hook"].as_str();
    if events.is_some_and(|events| events.split(',').all(|one| one.trim().starts_with("test"))) {
        return Vec::new();
    }
    let (mut found, mut open) = (Vec::new(), vec![object]);
    while let Some(value) = open.pop() {
        match value {
            _ if images_of(value).next().is_some() => found.push(value),
            Value::Object(fields) => open.extend(fields.values()),
            Value::Array(items) => open.extend(items),
            _ => {}
        }
    }
    found
}

/// The containers of a pod's specification, each with its image.
pub fn images_of(spec: &Value) -> impl Iterator<Item = (&Value, &str)> {
    let lists = ["initContainers", "containers"].into_iter();
    let all = lists.flat_map(|list| spec[list].as_array().into_iter().flatten());
    all.filter_map(|container| Some((container, container["image"].as_str()?)))
        .filter(|(_, image)| !image.is_empty())
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn images_are_found_at_any_depth_but_not_in_tests() {
        let spec =
            json!({ "initContainers": [{ "image": "a" }], "containers": [{ "image": "b" }, {}] });
        let mut job =
            json!({ "spec": { "jobTemplate": { "spec": { "template": { "spec": spec } } } } });
        let count = |object| pod_specs(object).into_iter().flat_map(images_of).count();
        assert_eq!(count(&job), 2);
        job["metadata"] = json!({ "annotations": { "helm.sh/hook": "pre-upgrade, test" } });
        assert_eq!(pod_specs(&job).len(), 1);
        job["metadata"] = json!({ "annotations": { "helm.sh/hook": "test-success" } });
        assert!(pod_specs(&job).is_empty());
    }
}
