//! Ends, brings back and restarts the pods of a release, by changing its workloads.

use serde_json::{Value, json};

use super::Kubernetes;
use super::release::Release;
use crate::driver::DriverError;

/// The annotation of a stopped workload, with the patch that starts it again.
const UNDO: &str = "muster/start-with";
/// A label that no node has.
const NO_NODE: &str = "muster/stopped";

/// The workloads of a release.
pub(super) async fn workloads(
    cluster: &Kubernetes,
    release: &Release,
) -> Result<Vec<Value>, DriverError> {
    let mut all =
        cluster.list("deployments,statefulsets,daemonsets,replicasets,cronjobs,jobs,pods").await?;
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
pub(super) async fn suspend(cluster: &Kubernetes, release: &Release) -> Result<(), DriverError> {
    let all = workloads(cluster, release).await?;
    for object in all.iter().filter(|it| it["kind"] != "Pod") {
        let Some((spec, before)) = stopped(object) else { continue };
        let undo = object["metadata"]["annotations"][UNDO]
            .as_str()
            .map_or_else(|| before.to_string(), str::to_owned);
        cluster
            .patch(object, &json!({ "metadata": { "annotations": { UNDO: undo } }, "spec": spec }))
            .await?;
    }
    delete_single(cluster, &all).await
}

/// Deletes the pods that belong to no controller.
pub(super) async fn delete_single(cluster: &Kubernetes, all: &[Value]) -> Result<(), DriverError> {
    for pod in all.iter().filter(|it| it["kind"] == "Pod") {
        cluster.patient().on(pod, "delete", &["--ignore-not-found"]).await?;
    }
    Ok(())
}

pub(super) fn is_stopped(object: &Value) -> bool {
    object["metadata"]["annotations"][UNDO].is_string()
}

/// Takes `suspend` back. Helm would not: it leaves fields alone that the chart does not have.
pub(super) async fn resume(cluster: &Kubernetes, all: &[Value]) -> Result<(), DriverError> {
    for object in all {
        let Some(undo) = object["metadata"]["annotations"][UNDO].as_str() else { continue };
        let spec = undo.parse::<Value>().unwrap_or_else(|_| json!({}));
        cluster
            .patch(object, &json!({ "metadata": { "annotations": { UNDO: null } }, "spec": spec }))
            .await?;
    }
    Ok(())
}

/// Replaces the pods of workloads whose template is still that of `before`, like `kubectl rollout restart`.
pub(super) async fn restart(
    cluster: &Kubernetes,
    release: &Release,
    before: &[Value],
    mark: &str,
) -> Result<(), DriverError> {
    let patch = json!({ "spec": { "template": { "metadata": { "annotations": { "muster/restarted": mark } } } } });
    for object in workloads(cluster, release).await? {
        let is_same = |old: &Value| {
            ["/metadata/uid", "/spec/template"]
                .iter()
                .all(|at| old.pointer(at) == object.pointer(at))
        };
        if ["Deployment", "StatefulSet", "DaemonSet"].iter().any(|kind| object["kind"] == *kind)
            && before.iter().any(is_same)
        {
            cluster.patch(&object, &patch).await?;
        }
    }
    Ok(())
}
