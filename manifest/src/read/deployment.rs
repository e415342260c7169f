//! The spec of a deployment.

use super::package::{duration_ms, env, limits};
use crate::field::Field;
use api::v1;
use std::collections::BTreeMap;

pub(super) fn spec(field: &Field<'_>) -> v1::DeploymentSpec {
    let spec = field.object(&[
        "package",
        "version",
        "profile",
        "parameters",
        "overrides",
        "onClusters",
        "targets",
        "strategy",
        "stopped",
        "stoppedOn",
        "restarts",
        "restartsOf",
        "follow",
    ]);
    let on_clusters = spec.get("onClusters").list(|entry| {
        let entry = entry.object(&["targets", "profile", "parameters", "overrides"]);
        v1::ClusterOverride {
            targets: Some(targets(&entry.require("targets"))),
            overrides: overrides(&entry.get("overrides")),
            profile: entry.get("profile").optional_text(),
            parameters: env(&entry.get("parameters")),
        }
    });
    v1::DeploymentSpec {
        package: spec.require("package").text(),
        version: spec.require("version").text(),
        profile: spec.get("profile").optional_text(),
        parameters: env(&spec.get("parameters")),
        overrides: overrides(&spec.get("overrides")),
        on_clusters,
        targets: Some(targets(&spec.require("targets"))),
        strategy: Some(strategy(&spec.get("strategy"))),
        stopped: spec.get("stopped").flag(),
        stopped_on: spec
            .get("stoppedOn")
            .map(|it| it.flag())
            .into_iter()
            .filter(|(_, it)| *it)
            .collect(),
        follows_certified: spec.get("follow").parse(follow).unwrap_or_default(),
        restarts: spec.get("restarts").number().unwrap_or_default(),
        restarts_of: spec
            .get("restartsOf")
            .map(|count| count.required().number().unwrap_or_default()),
    }
}

/// Parses the versions that a deployment follows. Returns whether those are the certified ones.
///
/// # Errors
/// The valid words.
pub fn follow(word: &str) -> Result<bool, String> {
    match word {
        "certified" => Ok(true),
        "none" => Ok(false),
        _ => Err("write certified or none".to_owned()),
    }
}

pub(super) fn overrides(field: &Field<'_>) -> BTreeMap<String, v1::Override> {
    field.map(|entry| {
        let entry = entry.object(&[
            "env",
            "numPartitions",
            "limits",
            "files",
            "args",
            "devices",
            "namespace",
            "values",
            "set",
            "setStored",
            "targets",
        ]);
        let (values, set) = super::chart::values(&entry);
        v1::Override {
            files: entry.get("files").map(|text| text.required().text()),
            args: entry.get("args").texts(),
            devices: entry.get("devices").texts(),
            namespace: entry.get("namespace").text(),
            values,
            set,
            targets: Some(entry.get("targets")).filter(Field::is_set).as_ref().map(targets),
            env: env(&entry.get("env")),
            num_partitions: entry.get("numPartitions").number(),
            limits: Some(entry.get("limits")).filter(Field::is_set).as_ref().map(limits),
        }
    })
}

fn selector(field: &Field<'_>) -> v1::LabelSelector {
    v1::LabelSelector { labels: field.map(|value| value.required().text()) }
}

pub(super) fn targets(field: &Field<'_>) -> v1::Targets {
    use v1::targets::Targets;
    let fields = field.object(&["clusters", "selector", "required"]);
    let (clusters, required) = (fields.get("clusters"), fields.get("required").flag());
    fields.require_one_of(if required {
        &["clusters", "selector", "required"]
    } else {
        &["clusters", "selector"]
    });
    let targets = if required {
        Targets::Required(true)
    } else if clusters.is_set() {
        Targets::Clusters(v1::ClusterNames { names: clusters.texts() })
    } else {
        Targets::Selector(selector(&fields.get("selector")))
    };
    v1::Targets { targets: Some(targets) }
}

fn strategy(field: &Field<'_>) -> v1::Strategy {
    let fields =
        field.object(&["maxUnavailable", "maxSurge", "waves", "onFailure", "respectMaintenance"]);
    let on_failure = fields.get("onFailure").parse(|word| match word {
        "rollback" => Ok(v1::OnFailure::Rollback),
        "pause" => Ok(v1::OnFailure::Pause),
        _ => Err("write rollback or pause".to_owned()),
    });
    v1::Strategy {
        max_unavailable: fields.get("maxUnavailable").number().unwrap_or(1),
        max_surge: fields.get("maxSurge").number().unwrap_or(0),
        waves: fields.get("waves").list(|entry| wave(&entry)),
        on_failure: on_failure.unwrap_or_default().into(),
        respect_maintenance: fields.get("respectMaintenance").flag(),
    }
}

fn wave(field: &Field<'_>) -> v1::Wave {
    use v1::wave::Clusters;
    let fields = field.object(&["count", "percent", "selector", "soak"]);
    fields.require_one_of(&["count", "percent", "selector"]);
    let count = fields.get("count").number().map(Clusters::Count);
    let percent = fields.get("percent").number().map(Clusters::Percent);
    let clusters =
        count.or(percent).unwrap_or_else(|| Clusters::Selector(selector(&fields.get("selector"))));
    v1::Wave {
        clusters: Some(clusters),
        soak_ms: duration_ms(&fields.get("soak")).unwrap_or_default(),
    }
}
