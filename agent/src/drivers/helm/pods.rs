//! Ends, brings back and restarts the pods of a release, by changing its workloads.

use serde_json::{Map, Value, json};

use super::release::HelmRelease;
use super::workloads::replaces_no_pods;
use super::{Kubernetes, manifest};
use crate::driver::DriverError;

/// The annotation of a stopped workload, with the patch that starts it again.
const UNDO: &str = "muster/start-with";
/// The same for a workload that is paused for a backup.
pub(super) const PAUSED: &str = "muster/paused-with";
/// The annotation of pods that changes with each restart.
pub(super) const RESTARTED: &str = "muster/restarted";
/// A label that no node has.
const NO_NODE: &str = "muster/stopped";

/// The kinds of all workloads.
pub(super) const KINDS: &str = "deployments,statefulsets,daemonsets,replicasets,cronjobs,jobs,pods";

/// The workloads of a release.
pub(super) async fn workloads(
    cluster: &Kubernetes,
    release: &HelmRelease,
) -> Result<Vec<Value>, DriverError> {
    let mut all = cluster.list(KINDS).await?;
    all.retain(|object| release.has(object));
    Ok(all)
}

/// The `spec` that ends a workload's pods, and the one that it has now.
fn stopped(object: &Value) -> Option<(Value, Value)> {
    let spec = &object["spec"];
    let nodes =
        |label: Value| json!({ "template": { "spec": { "nodeSelector": { NO_NODE: label } } } });
    match object["kind"].as_str()? {
        "DaemonSet" => Some((nodes("true".into()), nodes(Value::Null))),
        "Job" if !object["status"]["completionTime"].is_null() => None,
        "CronJob" | "Job" => {
            Some((json!({ "suspend": true }), json!({ "suspend": spec["suspend"] })))
        }
        _ => Some((json!({ "replicas": 0 }), json!({ "replicas": spec["replicas"] }))),
    }
}

/// Ends the pods. The next upgrade creates single ones again.
pub(super) async fn suspend(
    cluster: &Kubernetes,
    release: &HelmRelease,
) -> Result<(), DriverError> {
    let all = workloads(cluster, release).await?;
    for object in all.iter().filter(|object| object["kind"] != "Pod") {
        stop(cluster, object, UNDO).await?;
    }
    delete_single(cluster, &all).await
}

/// Ends the pods of a workload, and notes in an annotation how to start them again.
pub(super) async fn stop(
    cluster: &Kubernetes,
    object: &Value,
    annotation: &str,
) -> Result<(), DriverError> {
    let Some((spec, before)) = stopped(object) else { return Ok(()) };
    let undo = object["metadata"]["annotations"][annotation]
        .as_str()
        .map_or_else(|| before.to_string(), str::to_owned);
    let patch = json!({ "metadata": { "annotations": { annotation: undo } }, "spec": spec });
    cluster.patch(object, &patch).await
}

/// The replicas that a workload has, or had before it was stopped or paused.
pub(super) fn replicas(object: &Value) -> i64 {
    let undo = |name: &str| object["metadata"]["annotations"][name].as_str()?.parse::<Value>().ok();
    let before = undo(UNDO).or_else(|| undo(PAUSED));
    before.as_ref().unwrap_or(&object["spec"])["replicas"].as_i64().unwrap_or(1)
}

/// Deletes the pods that belong to no controller.
pub(super) async fn delete_single(cluster: &Kubernetes, all: &[Value]) -> Result<(), DriverError> {
    for pod in all.iter().filter(|object| object["kind"] == "Pod") {
        cluster.patient().on(pod, "delete", &["--ignore-not-found"]).await?;
    }
    Ok(())
}

pub(super) fn is_stopped(object: &Value) -> bool {
    object["metadata"]["annotations"][UNDO].is_string()
}

/// Takes `suspend` back, except for the fields that a manifest has set since. Helm leaves the others alone.
pub(super) async fn resume(
    cluster: &Kubernetes,
    all: &[Value],
    installed: &str,
) -> Result<(), DriverError> {
    let stated = manifest::of_kinds(
        installed,
        &["Deployment", "StatefulSet", "ReplicaSet", "CronJob", "Job"],
    );
    for object in all {
        let Some(undo) = object["metadata"]["annotations"][UNDO].as_str() else { continue };
        let own = stated.iter().find(|candidate| {
            candidate["kind"] == object["kind"]
                && candidate["metadata"]["name"] == object["metadata"]["name"]
        });
        let mut spec: Map<String, Value> = serde_json::from_str(undo).unwrap_or_default();
        spec.retain(|field, _| own.is_none_or(|own| own["spec"][field].is_null()));
        cluster
            .patch(object, &json!({ "metadata": { "annotations": { UNDO: null } }, "spec": spec }))
            .await?;
    }
    Ok(())
}

/// Replaces the pods of workloads whose template is still that of `before`, like `kubectl rollout restart`.
pub(super) async fn restart(
    cluster: &Kubernetes,
    release: &HelmRelease,
    before: &[Value],
    mark: &str,
) -> Result<(), DriverError> {
    let patch =
        json!({ "spec": { "template": { "metadata": { "annotations": { RESTARTED: mark } } } } });
    for object in workloads(cluster, release).await? {
        let is_same = |old: &Value| {
            ["/metadata/uid", "/spec/template"]
                .iter()
                .all(|at| old.pointer(at) == object.pointer(at))
        };
        if ["Deployment", "StatefulSet", "DaemonSet"].iter().any(|kind| object["kind"] == *kind)
            && before.iter().any(is_same)
            || replaces_no_pods(&object)
                && before.iter().any(|old| old["metadata"]["uid"] == object["metadata"]["uid"])
        {
            cluster.patch(&object, &patch).await?;
        }
    }
    Ok(())
}
