//! Installs and updates the CRDs of a chart's `crds` folders and of resource files. Helm would only install them.
//!
//! All releases of a cluster share a CRD, and it has no version of its own. So a copy replaces the present one only if it
//! adds something and drops nothing, or if it comes from the same chart in a version that is not older.

use std::cmp::Ordering;
use std::collections::BTreeSet;
use std::path::Path;
use std::{fs, io};

use artifact::chart::{self, Files};
use serde_json::{Value, json};

use super::install::Installation;
use super::manifest::{self, DEFINITION};
use super::release::HelmRelease;
use super::workloads::{identity, text};
use super::{Kubernetes, claims, disk, prerequisites};
use crate::driver::DriverError;

/// The annotation of a CRD with the name and version of the chart that has written it.
const CHART: &str = "muster/chart";
/// Most archives inside each other.
const DEPTH_MAX: usize = 8;
/// The files that decide which dependencies of a chart are enabled.
const SETTINGS: [&str; 3] = ["Chart.yaml", "values.yaml", "requirements.yaml"];

/// Applies the CRDs, and what lies beside them. `folder` takes temporary files.
pub(super) async fn apply(
    cluster: &Kubernetes,
    wanted: &Installation<'_>,
    installed_chart: Option<&Path>,
    folder: &Path,
) -> Result<(), DriverError> {
    let (cluster, unreadable) = (cluster.patient(), || disk("read the chart"));
    let files = fs::read(wanted.chart)
        .and_then(|archive| chart::unpacked(&archive))
        .map_err(unreadable())?;
    let about = manifest::parsed(&chart::about(&files)).unwrap_or_default();
    let mut documents = prerequisites::documents(wanted.chart).map_err(unreadable())?;
    // The chart of resource files has no version that grows.
    let version = if documents.is_empty() { text(&about, "/version") } else { "" };
    let origin = format!("{} {version}", text(&about, "/name"));
    if !*wanted.spec.process.chart.skip_crds
        && let (bare, true) = without_templates(files, 0).map_err(unreadable())?
    {
        documents += &of_enabled_charts(&cluster, wanted, &bare, folder).await?;
    }
    if documents.lines().all(|line| line.trim().is_empty() || line.starts_with(['#', '-'])) {
        return Ok(());
    }
    // A CRD is too deep for our YAML parser.
    let convert = ["create", "--dry-run=client", "--validate=false", "-f", "-", "-o", "json"];
    let cluster = cluster.within(&wanted.release.namespace).await?;
    let (definitions, others): (Vec<_>, Vec<_>) =
        (cluster.items(&convert, &documents).await?.into_iter())
            .partition(|object| object["kind"] == DEFINITION);
    if !others.is_empty() {
        cluster.apply(&list(&others), &format!("muster-{}", wanted.release.name), true).await?;
    }
    // A restart after a return must not count as a newer version of resource files.
    let is_same = version.is_empty() && installed_chart == Some(wanted.chart);
    write(&cluster, definitions, &origin, wanted.step.is_return || is_same).await
}

/// Writes those CRDs of a release's templates back that Helm has replaced by a copy with fewer fields or versions.
pub(super) async fn restore(
    cluster: &Kubernetes,
    release: &HelmRelease,
    before: &[Value],
) -> Result<(), DriverError> {
    if before.is_empty() {
        return Ok(());
    }
    let now = claims::definitions(cluster, release).await?;
    let has_shrunk = |old: &&Value| {
        let new = now.iter().find(|new| identity(new) == identity(old));
        new.is_some_and(|new| !features(old).is_subset(&features(new)))
    };
    let due = Vec::from_iter(before.iter().filter(has_shrunk).map(|old| {
        let metadata = json!({ "name": identity(old).2 });
        json!({ "apiVersion": old["apiVersion"], "kind": DEFINITION, "metadata": metadata, "spec": old["spec"] })
    }));
    if due.is_empty() {
        return Ok(());
    }
    cluster.patient().apply(&list(&due), "muster-crds", true).await
}

fn list(items: &[Value]) -> Value {
    json!({ "apiVersion": "v1", "kind": "List", "items": items })
}

/// Writes the missing CRDs, and unless it is a return, the newer ones.
async fn write(
    cluster: &Kubernetes,
    definitions: Vec<Value>,
    origin: &str,
    is_return: bool,
) -> Result<(), DriverError> {
    if definitions.is_empty() {
        return Ok(());
    }
    let mut arguments =
        vec!["get", "customresourcedefinitions", "--ignore-not-found", "-o", "json"];
    arguments.extend(definitions.iter().map(|definition| identity(definition).2));
    let present = cluster.items(&arguments, "").await?;
    let mut due: Vec<Value> = Vec::new();
    for mut definition in definitions {
        let is_same = |other: &Value| other["metadata"]["name"] == definition["metadata"]["name"];
        // Two dependencies may each have a copy.
        let other = due.iter().chain(&present).find(|other| is_same(other));
        if other.is_none_or(|other| !is_return && replaces(&definition, origin, other)) {
            due.retain(|other| !is_same(other));
            definition["metadata"]["annotations"][CHART] = origin.into();
            due.push(definition);
        }
    }
    if due.is_empty() {
        return Ok(());
    }
    cluster.apply(&list(&due), "muster-crds", true).await?;
    let mut arguments =
        vec!["wait", "--for=condition=Established", "--timeout=60s", "customresourcedefinitions"];
    arguments.extend(due.iter().map(|definition| identity(definition).2));
    cluster.read("kubectl", &arguments, "").await.map(drop)
}

/// Whether a copy from the chart `origin` is to replace the present CRD.
fn replaces(copy: &Value, origin: &str, present: &Value) -> bool {
    let annotations = &present["metadata"]["annotations"];
    let (name, version) = origin.split_once(' ').unwrap_or_default();
    let writer = annotations[CHART].as_str().and_then(|origin| origin.split_once(' '));
    let is_foreign = writer
        .map_or(annotations["meta.helm.sh/release-name"].is_string(), |(other, _)| other != name);
    let parsed = |text: &str| semver::Version::parse(text.trim_start_matches('v')).ok();
    let age = match writer.filter(|_| !is_foreign) {
        Some(_) if version.is_empty() => Ordering::Greater,
        Some((_, earlier)) => parsed(version).cmp(&parsed(earlier)),
        None => Ordering::Equal,
    };
    let [new, old] = [copy, present].map(features);
    match (age, new.is_subset(&old), old.is_subset(&new)) {
        (Ordering::Less, ..) => false,
        (Ordering::Greater, ..) | (_, false, true) => true,
        (_, true, false) => false,
        // Helm or an earlier release has written it, for this chart or another. CRDs mostly grow.
        _ if writer.is_none() => {
            let stored = present["status"]["storedVersions"].as_array().into_iter().flatten();
            !is_foreign
                && new.len() >= old.len()
                && stored.filter_map(Value::as_str).all(|version| new.contains(version))
        }
        _ => !is_foreign,
    }
}

/// The versions, fields and allowed values of a CRD.
fn features(definition: &Value) -> BTreeSet<String> {
    let versions = definition["spec"]["versions"].as_array().into_iter().flatten();
    let mut open =
        Vec::from_iter(versions.map(|version| {
            (text(version, "/name").to_owned(), &version["schema"]["openAPIV3Schema"])
        }));
    let mut all = BTreeSet::new();
    while let Some((path, schema)) = open.pop() {
        let fields = schema["properties"].as_object().into_iter().flatten();
        open.extend(fields.map(|(name, field)| (format!("{path}.{name}"), field)));
        let parts = [&schema["items"], &schema["additionalProperties"]];
        open.extend(
            parts
                .into_iter()
                .filter(|part| part.is_object())
                .map(|part| (format!("{path}[]"), part)),
        );
        all.extend(
            schema["enum"].as_array().into_iter().flatten().map(|value| format!("{path}={value}")),
        );
        all.insert(path);
    }
    all
}

/// The chart with only its CRDs and [`SETTINGS`], and whether it has CRDs. Its templates may need them for rendering.
fn without_templates(files: Files, depth: usize) -> io::Result<(Files, bool)> {
    let (mut kept, mut has_crds) = (Files::new(), false);
    for (path, mut bytes) in files {
        let parts = Vec::from_iter(path.iter().skip(1).filter_map(|part| part.to_str()));
        let mut within = &parts[..];
        while let ["charts", _, rest @ ..] = within
            && !rest.is_empty()
        {
            within = rest;
        }
        match within {
            ["crds", _, ..] => has_crds = true,
            ["charts", name] if name.ends_with(".tgz") && depth < DEPTH_MAX => {
                let (inner, has_own) = without_templates(chart::unpacked(&bytes)?, depth + 1)?;
                (bytes, has_crds) = (chart::packed(&inner)?, has_crds || has_own);
            }
            [name] if SETTINGS.contains(name) => {}
            _ => continue,
        }
        kept.insert(path, bytes);
    }
    Ok((kept, has_crds))
}

/// Lets Helm print the `crds` folders of the chart and of the dependencies that its values enable.
async fn of_enabled_charts(
    cluster: &Kubernetes,
    wanted: &Installation<'_>,
    bare: &Files,
    folder: &Path,
) -> Result<String, DriverError> {
    let path = folder.join("crds.tgz");
    chart::packed(bare)
        .and_then(|archive| fs::write(&path, archive))
        .map_err(disk("write the chart's CRDs"))?;
    let versions = cluster.json(&["version", "-o", "json"]).await?;
    let version = text(&versions, "/serverVersion/gitVersion");
    let path = path.display().to_string();
    let arguments = ["template", &wanted.release.name, "--include-crds", "--kube-version", version];
    let printed = cluster
        .read("helm", &[&arguments[..], &wanted.source(&path)].concat(), &wanted.values.to_string())
        .await?;
    Ok(String::from_utf8_lossy(&printed).into_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn definition(fields: &[&str], writer: Option<&str>) -> Value {
        let fields = Value::from_iter(fields.iter().map(|name| (*name, json!({"type": "string"}))));
        let version = json!({"name": "v1", "schema": {"openAPIV3Schema": {"properties": fields}}});
        json!({"metadata": {"annotations": {CHART: writer}}, "spec": {"versions": [version]}})
    }

    #[test]
    fn no_older_copy_replaces_a_crd() {
        for (fields, origin, writer, is_written) in [
            (&["a", "b", "c"][..], "gate 1.0.0", Some("gate 1.0.0"), true),
            (&["a", "b", "c"], "other 0.1.0", Some("gate 2.0.0"), true),
            (&["a", "c"], "gate 1.0.0", None, true),
            (&["a"], "gate 1.10.0", Some("gate 1.9.0"), true),
            (&["a"], "files ", Some("files "), true),
            (&["a"], "gate 1.0.0", None, false),
            (&["c"], "gate 1.0.0", None, false),
            (&["a"], "files ", None, false),
            (&["a"], "gate 1.0.0", Some("gate 1.0.0"), false),
            (&["a", "b"], "other 9.0.0", Some("gate 1.0.0"), false),
            (&["a", "c"], "other 9.0.0", Some("gate 1.0.0"), false),
            (&["a", "b", "c"], "gate 1.0.0", Some("gate 2.0.0"), false),
        ] {
            let (copy, present) = (definition(fields, None), definition(&["a", "b"], writer));
            assert_eq!(
                replaces(&copy, origin, &present),
                is_written,
                "{fields:?} of {origin} over {writer:?}"
            );
        }
    }

    #[test]
    fn crds_of_packed_dependencies_are_found() {
        let files =
            |paths: &[&str]| Files::from_iter(paths.iter().map(|path| (path.into(), Vec::new())));
        let mut outer =
            files(&["a/Chart.yaml", "a/templates/crds/x.yaml", "a/charts/b/values.yaml"]);
        assert_eq!(
            without_templates(outer.clone(), 0).unwrap(),
            (files(&["a/Chart.yaml", "a/charts/b/values.yaml"]), false)
        );
        let inner = chart::packed(&files(&["c/crds/x.yaml", "c/templates/y.yaml"])).unwrap();
        outer.insert("a/charts/b/charts/c-1.tgz".into(), inner);
        let (bare, has_crds) = without_templates(outer, 0).unwrap();
        assert!(has_crds);
        assert_eq!(
            chart::unpacked(&bare[Path::new("a/charts/b/charts/c-1.tgz")]).unwrap(),
            files(&["c/crds/x.yaml"])
        );
    }
}
