//! Keeps the volume claims and CRDs of a release from Helm and Kubernetes, which would delete them with it.
//!
//! The modules below make the claims volumes. Reading order: `owners`, `survey`, `volumes`.

mod definition;
mod folder;
mod freezer;
mod owners;
mod pause;
mod seclusion;
mod survey;
#[cfg(test)]
mod tests;
mod volumes;

use serde_json::{Value, json};

use super::Kubernetes;
use super::release::HelmRelease;
use super::workloads::identity;
use crate::driver::DriverError;

pub(super) use owners::named_in;
pub(super) use pause::await_writers;
pub(super) use survey::ClusterClaims;

/// The kinds that outlive their release. A namespace would take its claims with it, and a CRD all resources of its kind.
pub(super) const KEPT_KINDS: [&str; 4] =
    ["PersistentVolumeClaim", "PersistentVolume", "Namespace", super::manifest::DEFINITION];
/// A file in a job's folder from a restore of its claims until its next start.
pub(super) const RESTORED: &str = "restored";
const CLAIMS: &str = "persistentvolumeclaims";
const DEFINITIONS: &str = "customresourcedefinitions";
const POLICY: &str = "helm.sh/resource-policy";
/// The labels with which a claim is found after its release is gone.
const RELEASE: &str = "muster/release";
const NAMESPACE: &str = "muster/release-namespace";

/// Marks the claims of a release, and of its stateful sets, so that neither an upgrade nor fewer pods delete them.
pub(super) async fn protect(
    cluster: &Kubernetes,
    release: &HelmRelease,
) -> Result<(), DriverError> {
    let all =
        cluster.list("statefulsets,persistentvolumeclaims,persistentvolumes,namespaces").await?;
    for (object, patch) in patches(release, &all) {
        cluster.patch(object, &patch).await?;
    }
    // CRDs are large, so only those that are not marked yet are read.
    let selector = format!("app.kubernetes.io/managed-by=Helm,!{RELEASE}");
    let found = cluster.json(&["get", DEFINITIONS, "-l", &selector, "-o", "json"]).await?;
    for (object, patch) in patches(release, found["items"].as_array().map_or(&[], Vec::as_slice)) {
        cluster.patch(object, &patch).await?;
    }
    Ok(())
}

/// The CRDs that `protect` has marked.
pub(super) async fn definitions(
    cluster: &Kubernetes,
    HelmRelease { name, namespace }: &HelmRelease,
) -> Result<Vec<Value>, DriverError> {
    let selector = format!("{RELEASE}={name},{NAMESPACE}={namespace}");
    cluster.items(&["get", DEFINITIONS, "-l", &selector, "-o", "json"], "").await
}

/// Deletes the claims and CRDs that `protect` has marked.
pub(super) async fn delete(
    cluster: &Kubernetes,
    HelmRelease { name, namespace }: &HelmRelease,
) -> Result<(), DriverError> {
    let selector = format!("{RELEASE}={name},{NAMESPACE}={namespace}");
    let marked = ["-l", selector.as_str(), "--wait=false"];
    let claims = [&["delete", "persistentvolumeclaims,persistentvolumes", "-A"][..], &marked];
    cluster.read("kubectl", &claims.concat(), "").await?;
    cluster.read("kubectl", &[&["delete", DEFINITIONS][..], &marked].concat(), "").await.map(drop)
}

/// The changes that are still missing. Those of stateful sets come first: their controller would undo the others.
fn patches<'a>(release: &HelmRelease, all: &'a [Value]) -> Vec<(&'a Value, Value)> {
    let sets: Vec<_> = all
        .iter()
        .filter(|object| object["kind"] == "StatefulSet" && release.has(object))
        .collect();
    let deletes = |set: &&&Value| {
        ["whenDeleted", "whenScaled"]
            .iter()
            .any(|at| set["spec"]["persistentVolumeClaimRetentionPolicy"][at] == "Delete")
    };
    let retain = json!({ "spec": { "persistentVolumeClaimRetentionPolicy": { "whenDeleted": "Retain", "whenScaled": "Retain" } } });
    let mut patches: Vec<_> =
        sets.iter().filter(deletes).map(|set| (*set, retain.clone())).collect();
    for object in all.iter().filter(|object| {
        object["kind"] != "StatefulSet" && object["metadata"]["deletionTimestamp"].is_null()
    }) {
        let (metadata, is_of_set) =
            (&object["metadata"], sets.iter().any(|set| is_claim_of(set, object)));
        let mut patch = json!({ "labels": { RELEASE: release.name, NAMESPACE: release.namespace }, "annotations": { POLICY: "keep" } });
        let owners = lasting_owner(object, all);
        let is_owned = is_of_set && metadata["ownerReferences"] != owners;
        if is_owned {
            patch["ownerReferences"] = owners;
        }
        let is_marked = metadata["labels"][RELEASE] == release.name
            && metadata["annotations"][POLICY] == "keep";
        if (is_of_set || release.has(object)) && (is_owned || !is_marked) {
            patches.push((object, json!({ "metadata": patch })));
        }
    }
    patches
}

/// The namespace of a claim, as its list of owners. An upgrade may bring `whenScaled: Delete` back together with fewer
/// replicas. Kubernetes then adds the pod as an owner, but deletes a claim only when all its owners are gone.
fn lasting_owner(claim: &Value, all: &[Value]) -> Value {
    let name = &claim["metadata"]["namespace"];
    let namespace = all
        .iter()
        .find(|object| object["kind"] == "Namespace" && object["metadata"]["name"] == *name);
    namespace.map_or(Value::Null, |namespace| {
        json!([{ "apiVersion": "v1", "kind": "Namespace", "name": name, "uid": namespace["metadata"]["uid"] }])
    })
}

/// The release that `protect` has marked an object for.
fn labelled_release(object: &Value) -> Option<HelmRelease> {
    let label = |name: &str| object["metadata"]["labels"][name].as_str().map(str::to_owned);
    Some(HelmRelease { name: label(RELEASE)?, namespace: label(NAMESPACE)? })
}

/// Whether a claim has the name and the labels that a stateful set gives it.
fn is_claim_of(set: &Value, claim: &Value) -> bool {
    let mut labels = set["spec"]["selector"]["matchLabels"].as_object().into_iter().flatten();
    claim["kind"] == "PersistentVolumeClaim"
        && labels.all(|(key, value)| claim["metadata"]["labels"][key] == *value)
        && ordinal(set, claim).is_some()
}

/// The number of a claim that is named `TEMPLATE-SET-NUMBER`.
fn ordinal(set: &Value, claim: &Value) -> Option<i64> {
    let ((_, namespace, set_name), (_, own, name)) = (identity(set), identity(claim));
    let templates = set["spec"]["volumeClaimTemplates"].as_array().filter(|_| namespace == own)?;
    templates.iter().find_map(|template| {
        let number = name.strip_prefix(&format!("{}-{set_name}-", identity(template).2))?;
        number.parse::<u32>().ok().map(i64::from)
    })
}
