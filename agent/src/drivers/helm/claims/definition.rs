//! The objects from which a claim is made again on a new cluster, in a form that the release's installation adopts.

use std::fs;
use std::time::Duration;

use model::{ClaimObstacle, VolumeKey};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use tokio::time::{Instant, sleep};

use super::super::disk;
use super::super::workloads::{identity, text};
use super::labelled_release;
use super::owners::{self, OWNERS, Role};
use super::survey::{ClusterClaims, Found, annotated};
use crate::driver::{Cause, DriverError};
use crate::host::mounts::check_folder;
use crate::volumes::claims::Claim;

/// Makes a provisioner create the volume without a pod.
const SELECTED_NODE: &str = "volume.kubernetes.io/selected-node";
/// The beginnings of annotations that are true only for the object that has them.
const PASSING: [&str; 5] = [
    "pv.kubernetes.io/",
    "volume.kubernetes.io/",
    "volume.beta.kubernetes.io/storage-provisioner",
    "kubectl.kubernetes.io/",
    OWNERS,
];
/// A provisioner may have to pull the image of its helper first.
const BINDING_MAX: Duration = Duration::from_secs(180);

/// Backups keep it as JSON.
#[derive(Serialize, Deserialize)]
pub(super) struct Definition {
    role: Role,
    /// The host name of the node that had the claim.
    node: String,
    /// Namespaces, Secrets, a static PersistentVolume, and last the claim.
    objects: Vec<Value>,
}

fn failure(message: String) -> DriverError {
    DriverError::transient(Cause::Mount, message)
}

fn host_name(node: &Value) -> &str {
    text(node, "/metadata/labels/kubernetes.io~1hostname")
}

/// An object without all that its cluster has added.
fn portable(object: &Value) -> Value {
    let (metadata, mut copy) = (&object["metadata"], object.clone());
    let mut annotations = metadata["annotations"].as_object().cloned().unwrap_or_default();
    annotations.retain(|name, _| !PASSING.iter().any(|start| name.starts_with(start)));
    copy["metadata"] = json!({
        "name": metadata["name"], "namespace": metadata["namespace"], "labels": metadata["labels"],
        "annotations": annotations,
    });
    copy["status"] = Value::Null;
    copy
}

impl Definition {
    /// `others` are namespaces and Secrets.
    pub(super) fn of(found: &Found, node: &Value, others: &[Value]) -> Self {
        let mut objects = Vec::from_iter(others.iter().map(portable));
        let mut claim = portable(&found.object);
        // The backup fills it.
        claim["spec"]["dataSource"] = Value::Null;
        claim["spec"]["dataSourceRef"] = Value::Null;
        let maker = text(&found.volume, "/metadata/annotations/pv.kubernetes.io~1provisioned-by");
        if maker.is_empty() && !found.volume.is_null() {
            let ((_, namespace, name), mut volume) =
                (identity(&found.object), portable(&found.volume));
            volume["spec"]["claimRef"] = json!({ "namespace": namespace, "name": name });
            objects.push(volume);
        } else {
            claim["spec"]["volumeName"] = Value::Null;
        }
        objects.push(claim);
        let role = found.owners.get(&owners::entry(&found.claim.key)).copied();
        Self { role: role.unwrap_or(Role::Foreign), node: host_name(node).to_owned(), objects }
    }

    /// The objects for the cluster of this node.
    pub(super) fn on(&self, node: &Value) -> Vec<Value> {
        let mut objects = self.objects.clone();
        for object in &mut objects {
            if let Some(affinity) = object.pointer_mut("/spec/nodeAffinity") {
                let [old, new] =
                    [self.node.as_str(), host_name(node)].map(|name| json!(name).to_string());
                *affinity = affinity.to_string().replace(&old, &new).parse().unwrap_or_default();
            }
            if object["kind"] == "PersistentVolumeClaim" && object["spec"]["volumeName"].is_null() {
                object["metadata"]["annotations"][SELECTED_NODE] = identity(node).2.into();
            }
        }
        objects
    }

    /// Whether it makes the claim of a volume, and nothing that could run.
    pub(super) fn is_of(&self, key: &VolumeKey) -> bool {
        let Some((claim, others)) = self.objects.split_last() else { return false };
        let (kind, namespace, name) = identity(claim);
        (kind, key.id.claim()) == ("PersistentVolumeClaim", Some((namespace, name)))
            && others.iter().all(|other| {
                matches!(identity(other).0, "Namespace" | "Secret" | "PersistentVolume")
            })
    }
}

impl ClusterClaims {
    /// The object of the cluster that has the kind and name of this one.
    async fn present(&self, object: &Value) -> Result<Option<Value>, DriverError> {
        let (kind, namespace, name) = identity(object);
        let place = format!("--namespace={namespace}");
        let arguments = ["get", &place, "--ignore-not-found", "-o", "json", "--", kind, name];
        Ok(self.driver.kubernetes.items(&arguments, "").await?.pop())
    }

    pub(super) async fn define(&self, key: &VolumeKey) -> Result<Definition, DriverError> {
        let (cluster, survey) = (&self.driver.kubernetes, self.survey(None).await?);
        let found = survey.get(key).ok_or_else(|| failure(format!("{key} is gone")))?;
        let release = survey.chart_of(key).map(|chart| chart.release.clone());
        let release = release.or_else(|| labelled_release(&found.object));
        let mut arguments = vec!["get", "namespaces", "-o", "json", identity(&found.object).1];
        arguments.extend(release.as_ref().map(|release| release.namespace.as_str()));
        arguments.dedup();
        let mut others = cluster.items(&arguments, "").await?;
        if let Some(release) = &release {
            // A chart may generate a password once, and the data needs that one.
            let of_helm = "--selector=app.kubernetes.io/managed-by=Helm";
            let arguments = ["get", "secrets", "-n", &release.namespace, of_helm, "-o", "json"];
            others.extend(cluster.items(&arguments, "").await?.into_iter().filter(|secret| {
                release.has(secret) && secret["type"] != "kubernetes.io/service-account-token"
            }));
        }
        Ok(Definition::of(found, survey.nodes.first().unwrap_or(&Value::Null), &others))
    }

    pub(super) async fn make(
        &self,
        key: &VolumeKey,
        definition: &Definition,
    ) -> Result<Claim, DriverError> {
        let is_bound = |claim: &Claim| claim.facts.obstacle != Some(ClaimObstacle::Unbound);
        let survey = self.survey(None).await?;
        if let Some(chart) = survey.chart_of(key) {
            let note = self.driver.dir(&chart.job).join(super::RESTORED);
            guard::files::write_json(&note, &true).map_err(disk("note the restore"))?;
        }
        if !survey.get(key).is_some_and(|found| is_bound(&found.claim)) {
            self.apply(key, definition).await?;
        }
        let began = Instant::now();
        let claim = loop {
            let claim = self.survey(None).await?.get(key).map(|found| found.claim.clone());
            if let Some(claim) = claim.filter(is_bound) {
                break claim;
            }
            if began.elapsed() > BINDING_MAX {
                let remedy = "check its storage class with `kubectl describe pvc`";
                return Err(failure(format!("Kubernetes has not bound {key}: {remedy}")));
            }
            sleep(Duration::from_secs(1)).await;
        };
        if let Some(obstacle) = claim.facts.obstacle {
            return Err(failure(format!("cannot fill {key}, because {obstacle}")));
        }
        if let Some(folder) = &claim.folder {
            let made = check_folder(&self.root, folder).and_then(|()| fs::create_dir_all(folder));
            made.map_err(disk("create the folder of a claim"))?;
        }
        Ok(claim)
    }

    /// Creates the objects that are absent, and lets the others bind.
    async fn apply(&self, key: &VolumeKey, definition: &Definition) -> Result<(), DriverError> {
        let cluster = &self.driver.kubernetes;
        let nodes = cluster.list("nodes").await?;
        let [node] = &nodes[..] else {
            return Err(failure(format!("cannot create {key} unless the cluster has one node")));
        };
        for mut object in definition.on(node) {
            let present = self.present(&object).await?;
            let mut patch = Value::Null;
            if object["kind"] == "PersistentVolumeClaim" {
                let mut owners = present.as_ref().map(owners::stated).unwrap_or_default();
                // Only its maker may delete a claim.
                let role = if present.is_some() { Role::Foreign } else { definition.role };
                owners.entry(owners::entry(key)).or_insert(role);
                patch = annotated(&owners);
                let annotations = &mut object["metadata"]["annotations"];
                annotations[OWNERS] = patch["metadata"]["annotations"][OWNERS].clone();
                if let Some(node) = annotations.get(SELECTED_NODE) {
                    patch["metadata"]["annotations"][SELECTED_NODE] = node.clone();
                }
            }
            let Some(present) = present else {
                let create = ["create", "--field-manager=muster", "--validate=false", "-f", "-"];
                cluster.read("kubectl", &create, &object.to_string()).await?;
                continue;
            };
            // A volume whose claim was deleted remembers that one's uid.
            let is_same = |field: &&str| {
                present["spec"]["claimRef"][*field] == object["spec"]["claimRef"][*field]
            };
            if present["status"]["phase"] == "Released" && ["namespace", "name"].iter().all(is_same)
            {
                patch = json!({ "spec": { "claimRef": { "uid": null, "resourceVersion": null } } });
            }
            if !patch.is_null() {
                cluster.patch(&present, &patch).await?;
            }
        }
        Ok(())
    }
}
