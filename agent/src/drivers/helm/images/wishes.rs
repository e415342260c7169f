//! Finds the images that the objects of a chart need, and where they need them.

use std::collections::BTreeSet;

use artifact::chart::pods::{images_of, pod_specs};
use base64::{Engine, engine::general_purpose::STANDARD};
use serde_json::{Map, Value, json};

use crate::drivers::helm::workloads::{identity, text};

/// The fields of a pod that choose its node, beside its affinity, and its credentials.
const COPIED: [&str; 5] =
    ["nodeName", "nodeSelector", "tolerations", "serviceAccountName", "imagePullSecrets"];

/// An image that a workload needs.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct Wish {
    pub(super) image: String,
    pub(super) namespace: String,
    /// The workload's placement and credentials, as fields of a pod.
    pub(super) fields: Map<String, Value>,
    /// A node on which the workload has a pod.
    pub(super) node: Option<String>,
    /// Whether the node has to ask for a tag that it knows.
    pub(super) is_forced: bool,
}

impl Wish {
    /// The wish for an image that no object names.
    pub(super) fn anywhere(image: &str, namespace: &str) -> Self {
        let fields =
            Map::from_iter([("tolerations".to_owned(), json!([{ "operator": "Exists" }]))]);
        let (image, namespace) = (image.to_owned(), namespace.to_owned());
        Self { image, namespace, fields, node: None, is_forced: false }
    }

    /// The names of its pull secrets.
    pub(super) fn secrets(&self) -> impl Iterator<Item = &str> {
        let all = self.fields.get("imagePullSecrets").and_then(Value::as_array);
        all.into_iter().flatten().map(|secret| text(secret, "/name"))
    }
}

/// Whether an object makes pods during an update or after it.
fn takes_part(object: &Value) -> bool {
    let events = text(object, "/metadata/annotations/helm.sh~1hook");
    (events.is_empty() || events.contains("-upgrade"))
        && object["spec"]["replicas"] != 0
        && object["spec"]["suspend"] != true
}

/// The images of some objects, each with the specification of its pod and that pod's object.
fn uses(objects: &[Value]) -> impl Iterator<Item = (&Value, &Value, &str)> {
    objects.iter().filter(|object| takes_part(object)).flat_map(|object| {
        pod_specs(object).into_iter().flat_map(move |spec| {
            let pulled =
                images_of(spec).filter(|(container, _)| container["imagePullPolicy"] != "Never");
            pulled.map(move |(_, image)| (object, spec, image))
        })
    })
}

pub(super) fn images_in(objects: &[Value]) -> BTreeSet<&str> {
    uses(objects).map(|(.., image)| image).collect()
}

/// The wishes of `objects`, one for each node on which a workload is among the `present` objects of the cluster.
pub(super) fn wishes(objects: &[Value], own_namespace: &str, present: &[Value]) -> Vec<Wish> {
    let mut all = Vec::new();
    for (object, spec, image) in uses(objects) {
        let namespace = Some(identity(object).1)
            .filter(|namespace| !namespace.is_empty())
            .unwrap_or(own_namespace);
        let mut fields = Map::from_iter(
            COPIED
                .iter()
                .filter(|name| !spec[name].is_null())
                .map(|name| ((*name).to_owned(), spec[name].clone())),
        );
        if let Some(affinity) =
            spec.pointer("/affinity/nodeAffinity").filter(|affinity| affinity.is_object())
        {
            fields.insert("affinity".to_owned(), json!({ "nodeAffinity": affinity }));
        }
        follow_account(&mut fields, namespace, (objects, present));
        let labels = object["spec"]["selector"]["matchLabels"].as_object();
        let is_own = |pod: &&Value| {
            let has = |(key, value): (&String, &Value)| pod["metadata"]["labels"][key] == *value;
            (identity(pod).0, identity(pod).1) == ("Pod", namespace)
                && labels.is_some_and(|labels| labels.iter().all(has))
        };
        let nodes =
            present.iter().filter(is_own).filter_map(|pod| pod["spec"]["nodeName"].as_str());
        let mut nodes = BTreeSet::from_iter(nodes.map(|node| Some(node.to_owned())));
        nodes.extend(nodes.is_empty().then_some(None));
        for node in nodes {
            let (image, namespace) = (image.to_owned(), namespace.to_owned());
            let wish = Wish { image, namespace, fields: fields.clone(), node, is_forced: false };
            all.extend((!all.contains(&wish)).then_some(wish));
        }
    }
    all
}

fn named<'a>(
    objects: &'a [Value],
    (kind, namespace, name): (&str, &str, &str),
) -> Option<&'a Value> {
    objects.iter().find(|object| {
        let own = identity(object);
        (own.0, own.2) == (kind, name) && [namespace, ""].contains(&own.1)
    })
}

/// Gives a pod the pull secrets that its service account will have. The update may be the one that creates that.
fn follow_account(
    fields: &mut Map<String, Value>,
    namespace: &str,
    (new, present): (&[Value], &[Value]),
) {
    let name =
        fields.get("serviceAccountName").and_then(Value::as_str).filter(|name| !name.is_empty());
    let account = ("ServiceAccount", namespace, name.unwrap_or("default"));
    let (new, present) = (named(new, account), named(present, account));
    let secrets = new.into_iter().chain(present).map(|account| &account["imagePullSecrets"]);
    let own = fields.get("imagePullSecrets").into_iter();
    let secrets =
        own.chain(secrets).find(|list| list.as_array().is_some_and(|all| !all.is_empty()));
    fields.extend(secrets.cloned().map(|list| ("imagePullSecrets".to_owned(), list)));
    if present.is_none() {
        fields.remove("serviceAccountName");
    }
}

/// Whether the update writes a pull secret that differs from the `present` one.
pub(super) fn changes_secret(objects: &[Value], present: &Value) -> bool {
    named(objects, identity(present)).is_some_and(|new| {
        let mut data = new["data"].as_object().cloned().unwrap_or_default();
        for (key, text) in new["stringData"].as_object().into_iter().flatten() {
            data.insert(key.clone(), STANDARD.encode(text.as_str().unwrap_or_default()).into());
        }
        present["data"] != Value::Object(data)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn image_is_wanted_where_its_workload_runs_with_the_secrets_of_its_account() {
        let workload = |name: &str, replicas: u32| {
            let pod = json!({
                "serviceAccountName": "new", "nodeSelector": { "disk": "ssd" }, "volumes": [],
                "affinity": { "podAntiAffinity": {} },
                "containers": [{ "image": name }, { "image": "built-here", "imagePullPolicy": "Never" }],
            });
            let selector = json!({ "matchLabels": { "app": name } });
            json!({ "spec": { "replicas": replicas, "selector": selector, "template": { "spec": pod } } })
        };
        let secrets = json!([{ "name": "login" }]);
        let account = json!({ "kind": "ServiceAccount", "metadata": { "name": "new" }, "imagePullSecrets": secrets });
        let pod = |node: &str| {
            let metadata = json!({ "namespace": "shop", "labels": { "app": "db" } });
            json!({ "kind": "Pod", "metadata": metadata, "spec": { "nodeName": node } })
        };
        let objects = [workload("db", 2), workload("web", 1), workload("idle", 0), account];
        let all = wishes(&objects, "shop", &[pod("a"), pod("b"), pod("a")]);
        let places = Vec::from_iter(all.iter().map(|wish| (&*wish.image, wish.node.as_deref())));
        assert_eq!(places, [("db", Some("a")), ("db", Some("b")), ("web", None)]);
        let fields = json!({ "nodeSelector": { "disk": "ssd" }, "imagePullSecrets": secrets });
        assert_eq!(json!(all[0].fields), fields);
    }
}
