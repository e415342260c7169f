//! Finds the workloads whose pods have started with other contents of a ConfigMap or a Secret.
//!
//! Kubernetes restarts no pod for those. So each attempt notes the contents before Helm runs, and the notes stay until
//! the release is ready: an attempt may be interrupted, and a Deployment may take the pods of an earlier template back.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use sha2::{Digest, Sha256};

use super::release::HelmRelease;
use super::workloads::{identity, replaces_no_pods, text};
use super::{HelmDriver, Kubernetes, pods};
use crate::driver::{DriverError, JobId};

/// The contents with which pods may have started. Both digests include the workload's uid, so that nobody can guess a
/// secret from them.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) struct Configuration {
    /// The digest of the pods' template.
    pods: String,
    contents: String,
}

/// A ConfigMap or a Secret that pods read.
struct Source<'a> {
    kind: &'static str,
    name: &'a str,
    /// Empty if they read all.
    keys: Vec<&'a str>,
}

impl HelmDriver {
    /// Notes what the pods of these workloads read, before Helm changes it.
    pub(super) async fn note_configurations(
        &self,
        job: &JobId,
        workloads: &[Value],
    ) -> Result<(), DriverError> {
        let present = read(&self.kubernetes, workloads).await?;
        let mut notes = self.notes(job);
        notes.started_with.extend(present.into_iter().map(|(_, configuration)| configuration));
        self.keep_notes(job, &notes)
    }

    /// The workloads that have to restart, because their pods would keep earlier contents. Single pods are replaced here.
    pub(super) async fn reconfigured(
        &self,
        job: &JobId,
        release: &HelmRelease,
    ) -> Result<Vec<Value>, DriverError> {
        let earlier = self.notes(job).started_with;
        if earlier.is_empty() {
            return Ok(Vec::new());
        }
        let workloads = pods::workloads(&self.kubernetes, release).await?;
        let mut present = read(&self.kubernetes, &workloads).await?;
        present.retain(|(_, new)| {
            earlier.iter().any(|old| old.pods == new.pods && old.contents != new.contents)
        });
        let outdated = Vec::from_iter(present.into_iter().map(|(workload, _)| workload.clone()));
        for pod in &outdated {
            if pod["kind"] == "Pod" {
                let cluster = self.kubernetes.within(identity(pod).1).await?;
                recreate(&cluster, pod, &self.manifest(release).await?).await?;
            }
        }
        Ok(outdated)
    }
}

/// Replaces a single pod as Helm would create it. After an interruption, the next attempt's Helm does.
async fn recreate(cluster: &Kubernetes, pod: &Value, installed: &str) -> Result<(), DriverError> {
    let convert = ["create", "--dry-run=client", "--validate=false", "-f", "-", "-o", "json"];
    let mut all = cluster.items(&convert, installed).await?;
    let Some(new) = all.iter_mut().find(|new| identity(new) == identity(pod)) else {
        return Ok(());
    };
    new["metadata"]["labels"]["app.kubernetes.io/managed-by"] = "Helm".into();
    for name in ["meta.helm.sh/release-name", "meta.helm.sh/release-namespace"] {
        new["metadata"]["annotations"][name] = pod["metadata"]["annotations"][name].clone();
    }
    pods::delete_single(cluster, std::slice::from_ref(pod)).await?;
    cluster.apply(&*new, "helm", true).await
}

/// The workloads that read a ConfigMap or a Secret, each with its present contents.
async fn read<'a>(
    cluster: &Kubernetes,
    workloads: &'a [Value],
) -> Result<Vec<(&'a Value, Configuration)>, DriverError> {
    let mut names = BTreeMap::<&str, BTreeSet<String>>::new();
    for workload in workloads {
        for Source { kind, name, .. } in sources(workload) {
            let place = format!("{}/{name}", kind.to_lowercase());
            names.entry(identity(workload).1).or_default().insert(place);
        }
    }
    let mut objects = Vec::new();
    for (namespace, names) in &names {
        let mut arguments = vec!["get"];
        arguments.extend(names.iter().map(String::as_str));
        arguments.extend(["-n", *namespace, "--ignore-not-found", "-o", "json"]);
        objects.extend(cluster.items(&arguments, "").await?);
    }
    let with_contents = |workload: &'a Value| Some((workload, configuration(workload, &objects)?));
    Ok(workloads.iter().filter_map(with_contents).collect())
}

fn configuration(workload: &Value, objects: &[Value]) -> Option<Configuration> {
    let mut contents = Vec::new();
    for Source { kind, name, keys } in sources(workload) {
        let place = (kind, identity(workload).1, name);
        let object = objects.iter().find(|object| identity(object) == place);
        let maps = object.into_iter().flat_map(|object| [&object["data"], &object["binaryData"]]);
        let mut entries = BTreeMap::from_iter(maps.filter_map(Value::as_object).flatten());
        entries.retain(|key, _| keys.is_empty() || keys.contains(&key.as_str()));
        contents.push(json!(entries));
    }
    let digest = |part: &Value| {
        let salted = json!([workload["metadata"]["uid"], part]);
        hex::encode(&Sha256::digest(salted.to_string())[..8])
    };
    // Such a workload keeps its pods with any template.
    let template = (!replaces_no_pods(workload)).then(|| &workload["spec"]["template"]);
    let pods = digest(&json!(template));
    (!contents.is_empty()).then(|| Configuration { pods, contents: digest(&json!(contents)) })
}

/// The sources of a workload whose pods last.
fn sources(workload: &Value) -> Vec<Source<'_>> {
    const FIELDS: [(&str, [&str; 3]); 2] = [
        ("ConfigMap", ["/configMapRef", "/valueFrom/configMapKeyRef", "/configMap"]),
        ("Secret", ["/secretRef", "/valueFrom/secretKeyRef", "/secret"]),
    ];
    let pod = match identity(workload).0 {
        "Deployment" | "StatefulSet" | "DaemonSet" | "ReplicaSet" => {
            &workload["spec"]["template"]["spec"]
        }
        "Pod" if workload["spec"]["restartPolicy"] == "Always" => &workload["spec"],
        _ => return Vec::new(),
    };
    let containers = items(&pod["initContainers"]).chain(items(&pod["containers"]));
    let variables = containers
        .flat_map(|container| items(&container["envFrom"]).chain(items(&container["env"])));
    let projected =
        items(&pod["volumes"]).flat_map(|volume| items(&volume["projected"]["sources"]));
    let mut sources = Vec::new();
    for user in variables.chain(items(&pod["volumes"])).chain(projected) {
        for (kind, fields) in FIELDS {
            let Some(source) = fields.iter().find_map(|field| user.pointer(field)) else {
                continue;
            };
            let keys = items(&source["items"]).map(|item| text(item, "/key"));
            let keys = keys.chain(source["key"].as_str()).collect();
            let name = source["name"].as_str().or(source["secretName"].as_str());
            sources.extend(name.map(|name| Source { kind, name, keys }));
        }
    }
    sources
}

fn items(list: &Value) -> impl Iterator<Item = &Value> {
    list.as_array().into_iter().flatten()
}
