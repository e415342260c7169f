//! Fields that people have added to the pod template of a workload, as with `kubectl set env`. Helm leaves them alone.
//!
//! The cluster records who has written each field. What a controller adds belongs to that controller, and what an admission
//! webhook adds belongs to nobody. Additions to other objects stay, such as a key that somebody has put into a Secret.

use serde_json::{Value, json};

use super::Kubernetes;
use super::drift::{is_tool, of_item};
use super::expected::is_ignored;
use super::install::Installation;
use super::workloads::{identity, text};
use crate::driver::DriverError;

/// The JSON pointers of the fields that only tools of people have written, in the order of the object.
pub(super) fn of(object: &Value) -> Vec<String> {
    let steps: &[&str] = match text(object, "/kind") {
        "Deployment" | "StatefulSet" | "DaemonSet" => &["spec", "template", "spec"],
        "CronJob" => &["spec", "jobTemplate", "spec", "template", "spec"],
        _ => return Vec::new(),
    };
    let (mut people, mut others) = (Vec::new(), Vec::new());
    for entry in object["metadata"]["managedFields"].as_array().into_iter().flatten() {
        let manager = text(entry, "/manager");
        // The creator of an object owns its defaults.
        let is_creator = entry["fieldsV1"]["f:spec"].get("f:selector").is_some();
        let is_person = is_tool(manager)
            && !manager.starts_with("helm")
            && !manager.starts_with("muster")
            && !is_creator;
        let fields = steps
            .iter()
            .try_fold(&entry["fieldsV1"], |fields, step| fields.get(format!("f:{step}")));
        if is_person { &mut people } else { &mut others }.extend(fields);
    }
    let pointer = format!("/{}", steps.join("/"));
    // Without the fields of the chart, everything would look added.
    let template = object.pointer(&pointer).filter(|_| !others.is_empty());
    template.map_or_else(Vec::new, |template| below(template, &pointer, &people, &others))
}

fn below(value: &Value, pointer: &str, people: &[&Value], others: &[&Value]) -> Vec<String> {
    if people.is_empty() {
        return Vec::new();
    }
    match value {
        Value::Object(fields) if !others.is_empty() => (fields.iter())
            .flat_map(|(key, value)| {
                let name = format!("f:{key}");
                let [people, others] = [people, others]
                    .map(|all| Vec::from_iter(all.iter().filter_map(|own| own.get(&name))));
                below(
                    value,
                    &format!("{pointer}/{}", key.replace('~', "~0").replace('/', "~1")),
                    &people,
                    &others,
                )
            })
            .collect(),
        // A person may own a list to which a webhook has added items.
        Value::Array(items)
            if !others.is_empty() || items.iter().any(|item| !of_item(people, item).is_empty()) =>
        {
            let item = |(at, item)| {
                below(
                    item,
                    &format!("{pointer}/{at}"),
                    &of_item(people, item),
                    &of_item(others, item),
                )
            };
            items.iter().enumerate().flat_map(item).collect()
        }
        _ => Vec::from_iter(others.is_empty().then(|| pointer.to_owned())),
    }
}

/// Names an addition, such as `spec.template.spec.containers.0.env.0 (PAYMENTS) was added`.
pub(super) fn first(object: &Value) -> Option<String> {
    let pointer = of(object).into_iter().next()?;
    let name = object.pointer(&pointer)?["name"].as_str().map(|name| format!(" ({name})"));
    Some(format!("{}{} was added", pointer[1..].replace('/', "."), name.unwrap_or_default()))
}

/// Removes the additions from the workloads of a release.
pub(super) async fn remove(
    cluster: &Kubernetes,
    wanted: &Installation<'_>,
) -> Result<(), DriverError> {
    let kinds = "deployments,statefulsets,daemonsets,cronjobs";
    let all =
        cluster.items(&["get", kinds, "-A", "--show-managed-fields", "-o", "json"], "").await?;
    let is_own = |object: &&Value| {
        wanted.release.has(object) && !is_ignored(&wanted.spec.process.chart, identity(object))
    };
    for object in all.iter().filter(is_own) {
        let added = of(object);
        if added.is_empty() {
            continue;
        }
        // The positions in lists hold only for this generation, and only from the end.
        let same = json!({ "op": "test", "path": "/metadata/generation", "value": object["metadata"]["generation"] });
        let removals = added.iter().rev().map(|path| json!({ "op": "remove", "path": path }));
        let patch = Value::from_iter([same].into_iter().chain(removals)).to_string();
        cluster
            .on(object, "patch", &["--type=json", "--field-manager=muster", "-p", &patch])
            .await?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_what_people_add_is_an_addition() {
        let entry = |manager: &str, container: Value| {
            let spec = json!({"f:containers": {r#"k:{"name":"main"}"#: container}});
            json!({"manager": manager, "fieldsV1": {"f:spec": {"f:template": {"f:spec": spec}}}})
        };
        let variable = |name: &str| json!({"f:env": {".": {}, format!(r#"k:{{"name":"{name}"}}"#): {".": {}, "f:name": {}}}});
        let env = ["WEBHOOK", "PAYMENTS", "OPERATOR"].map(|name| json!({"name": name}));
        let look = |entries: &[Value]| {
            let entries = [&[entry("helm", json!({".": {}, "f:image": {}}))], entries].concat();
            let spec = json!({"template": {"spec": {"containers": [{"name": "main", "image": "a", "args": ["x"], "env": env}]}}});
            first(
                &json!({"kind": "Deployment", "metadata": {"managedFields": entries}, "spec": spec}),
            )
        };
        assert_eq!(look(&[entry("operator", variable("OPERATOR"))]), None);
        assert_eq!(look(&[entry("kubectl-edit", json!({"f:image": {}}))]), None);
        assert_eq!(
            look(&[
                entry("kubectl-set", variable("PAYMENTS")),
                entry("helm", variable("PAYMENTS"))
            ]),
            None
        );
        assert_eq!(
            look(&[entry("kubectl-set", variable("PAYMENTS"))]).unwrap(),
            "spec.template.spec.containers.0.env.1 (PAYMENTS) was added"
        );
        assert!(
            look(&[entry("kubectl-patch", json!({"f:args": {}}))])
                .unwrap()
                .ends_with("0.args was added")
        );
    }
}
