//! Chooses how Helm writes the objects of a release: by server-side apply, unless the cluster rejects that in a dry run.
//!
//! Server-side apply cannot remove a default that contradicts a new field, and takes no list with a key twice. Helm's
//! client-side merge can do both, but leaves some fields wrong, which [`complete`] sets. A second operation after a failed
//! one would need no dry run, but would run the hooks twice.

use std::collections::BTreeSet;

use serde_json::{Value, json};

use super::hooks::hooks_of;
use super::release::{self, HelmRelease, HelmRevision};
use super::workloads::{identity, text};
use super::{Kubernetes, manifest};
use crate::driver::{Cause, DriverError};

/// The arguments of `kubectl` that try what Helm would do with the objects of its input.
pub(super) const TRY_ON_SERVER: [&str; 7] = [
    "apply",
    "--server-side",
    "--force-conflicts",
    "--field-manager=helm",
    "--dry-run=server",
    "-f",
    "-",
];
pub(super) const TRY_ON_CLIENT: [&str; 5] =
    ["apply", "--field-manager=helm", "--dry-run=server", "-f", "-"];

/// The flags of Helm. An update ends changes by others.
const ON_SERVER: &[&str] = &["--server-side=true", "--force-conflicts"];
const ON_CLIENT: &[&str] = &["--server-side=false"];

/// The record of the revision that an operation of Helm would make; null if it fails, which the operation will explain.
pub(super) async fn render(
    cluster: &Kubernetes,
    operation: &[&str],
    values: &str,
) -> Result<Value, DriverError> {
    let arguments = [operation, &["--dry-run=server", "--output=json"]].concat();
    let printed = answer(cluster.patient().read("helm", &arguments, values).await)?;
    Ok(printed.and_then(|printed| serde_json::from_slice(&printed).ok()).unwrap_or_default())
}

/// The flags with which Helm is to write a revision's record. Only client-side apply lets unknown fields pass, so a
/// new version gets it if that helps, or if its release has had it.
pub(super) async fn flags(
    cluster: &Kubernetes,
    release: &HelmRelease,
    history: &[HelmRevision],
    record: &Value,
    is_return: bool,
) -> Result<&'static [&'static str], DriverError> {
    let objects = objects_to_try(record);
    if objects.trim().is_empty() {
        return Ok(ON_SERVER);
    }
    let cluster = cluster.patient().within(&release.namespace).await?;
    let rejection = match cluster.read("kubectl", &TRY_ON_SERVER, &objects).await {
        Ok(_) => return Ok(ON_SERVER),
        Err(error) if error.cause() == Cause::NoAnswer => return Err(error),
        Err(error) => error.to_string(),
    };
    if is_return
        || needs_client(&rejection)
        || answer(cluster.read("kubectl", &TRY_ON_CLIENT, &objects).await)?.is_some()
    {
        return Ok(ON_CLIENT);
    }
    let Some(present) = release::live(history).first() else { return Ok(ON_SERVER) };
    // Helm 3 has recorded no method.
    let was_on_server = release.record(&cluster, present).await?["apply_method"] == "ssa";
    Ok(if was_on_server { ON_SERVER } else { ON_CLIENT })
}

/// Whether a rejection is one of server-side apply alone. A dry run on the client could not show that while a namespace or
/// a service account is missing that Helm will create first.
fn needs_client(rejection: &str) -> bool {
    let known = ["duplicate entries for key", "Forbidden: may not be specified"];
    known.iter().any(|text| rejection.contains(text))
        && !rejection.contains("field not declared in schema")
}

/// The output of a dry run; `None` if it was rejected.
fn answer(output: Result<Vec<u8>, DriverError>) -> Result<Option<Vec<u8>>, DriverError> {
    match output {
        Err(error) if error.cause() == Cause::NoAnswer => Err(error),
        output => Ok(output.ok()),
    }
}

/// The manifest of a record, and the Jobs and Pods of its hooks. Those get another name, because Helm creates them anew.
fn objects_to_try(record: &Value) -> String {
    let is_run = |hook: &&Value| {
        let mut events = hook["events"].as_array().into_iter().flatten();
        events.any(|event| !matches!(event.as_str(), Some("test" | "pre-delete" | "post-delete")))
    };
    let hooks = hooks_of(record).filter(is_run);
    let hooks = hooks.flat_map(|hook| manifest::of_kinds(text(hook, "/manifest"), &["Job", "Pod"]));
    let mut objects = text(record, "/manifest").to_owned();
    for mut hook in hooks.filter(|hook| hook["metadata"].is_object()) {
        hook["metadata"]["name"] = "muster-dry-run".into();
        objects += &format!("\n---\n{hook}\n");
    }
    objects
}

/// Sets the fields that a client-side merge leaves wrong, if one has made the last revision.
pub(super) async fn complete(
    cluster: &Kubernetes,
    release: &HelmRelease,
) -> Result<(), DriverError> {
    let history = release.history(cluster).await?;
    let Some(last) = history.last() else { return Ok(()) };
    let record = release.record(cluster, last).await?;
    let installed = text(&record, "/manifest");
    if record["apply_method"] != "csa" || manifest::all(installed).next().is_none() {
        return Ok(());
    }
    let cluster = cluster.patient().within(&release.namespace).await?;
    // Our parser reads some scalars otherwise than Kubernetes.
    let convert = ["create", "--dry-run=client", "--validate=false", "-f", "-", "-o", "json"];
    for object in cluster.items(&convert, installed).await? {
        let Some(patch) = correction(&object) else { continue };
        let (kind, namespace, name) = identity(&object);
        let (group, version) = text(&object, "/apiVersion").split_once('/').unwrap_or_default();
        let (kind, namespace) =
            (format!("{kind}.{version}.{group}"), format!("--namespace={namespace}"));
        let format = if patch.is_array() { "--type=json" } else { "--type=merge" };
        // The patch may have secrets.
        let flags = [format, "--field-manager=helm", "--patch-file=/dev/stdin"];
        let arguments = [&["patch", kind.as_str(), name, namespace.as_str()][..], &flags].concat();
        cluster.read("kubectl", &arguments, &patch.to_string()).await?;
    }
    Ok(())
}

/// Helm does not compare a custom resource with the cluster's copy, and so leaves changes by others. And of two
/// variables with one name it changes the first, while the container gets the last.
fn correction(object: &Value) -> Option<Value> {
    let pod = match (text(object, "/apiVersion").split_once('/')?.0, text(object, "/kind")) {
        ("apps", _) => "/spec/template/spec",
        ("batch", "CronJob") => "/spec/jobTemplate/spec/template/spec",
        (group, _) => {
            return (group.contains('.') && !group.ends_with(".k8s.io")).then(|| object.clone());
        }
    };
    let mut operations = Vec::new();
    for list in ["initContainers", "containers"] {
        let containers = object.pointer(pod)?[list].as_array().into_iter().flatten();
        for (at, container) in containers.enumerate() {
            let Some(env) = container["env"].as_array() else { continue };
            let names = BTreeSet::from_iter(env.iter().map(|variable| text(variable, "/name")));
            if names.len() < env.len() {
                let path = format!("{pod}/{list}/{at}");
                operations.extend([
                    json!({ "op": "test", "path": format!("{path}/name"), "value": container["name"] }),
                    json!({ "op": "add", "path": format!("{path}/env"), "value": env }),
                ]);
            }
        }
    }
    (!operations.is_empty()).then_some(Value::Array(operations))
}
