//! The spec of a deployment in manifests.

use super::{
    spec::{LimitsSpec, limits},
    to_manifest,
    value::{self, Env},
};
use crate::{failure::Failure, render::number};
use api::v1;
use serde::Deserialize;
use serde_json::{Map, Value, json};
use std::collections::BTreeMap;

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
pub(super) struct DeploymentSpec {
    package: String,
    version: String,
    #[serde(default)]
    profile: Option<String>,
    #[serde(default)]
    overrides: Overrides,
    #[serde(default)]
    on_clusters: Vec<OnClustersSpec>,
    targets: TargetsSpec,
    #[serde(default)]
    strategy: StrategySpec,
    #[serde(default)]
    stopped: bool,
    #[serde(default)]
    restarts: u32,
}

type Overrides = BTreeMap<String, OverrideSpec>;

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
struct OverrideSpec {
    #[serde(default)]
    env: Env,
    #[serde(default)]
    num_partitions: Option<u32>,
    #[serde(default)]
    limits: Option<LimitsSpec>,
}

/// Changes for some of the clusters.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
struct OnClustersSpec {
    targets: TargetsSpec,
    overrides: Overrides,
}

#[derive(Debug, Default, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
struct TargetsSpec {
    #[serde(default)]
    clusters: Option<Vec<String>>,
    #[serde(default)]
    selector: Option<BTreeMap<String, String>>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
struct StrategySpec {
    #[serde(default)]
    max_unavailable: Option<u32>,
    #[serde(default)]
    waves: Vec<WaveSpec>,
    #[serde(default, deserialize_with = "value::on_failure")]
    on_failure: Option<v1::OnFailure>,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
struct WaveSpec {
    #[serde(default)]
    count: Option<u32>,
    #[serde(default)]
    percent: Option<u32>,
    #[serde(default)]
    selector: Option<BTreeMap<String, String>>,
    #[serde(default, deserialize_with = "value::span")]
    soak: Option<u64>,
}

/// Converts the spec of the manifest `text` to the API.
pub(super) fn deployment(spec: DeploymentSpec, text: &str) -> Result<v1::DeploymentSpec, Failure> {
    let on_clusters = spec.on_clusters.into_iter().enumerate().map(|(index, it)| {
        let targets = targets(it.targets, &format!("spec.onClusters[{index}].targets"))?;
        Ok(v1::ClusterOverride { targets: Some(targets), overrides: overrides(it.overrides, text) })
    });
    let StrategySpec { max_unavailable, waves, on_failure } = spec.strategy;
    let waves = waves.into_iter().enumerate().map(|(index, it)| wave(it, index));
    Ok(v1::DeploymentSpec {
        package: spec.package,
        version: spec.version,
        profile: spec.profile,
        overrides: overrides(spec.overrides, text),
        on_clusters: on_clusters.collect::<Result<_, Failure>>()?,
        targets: Some(targets(spec.targets, "spec.targets")?),
        strategy: Some(v1::Strategy {
            max_unavailable: max_unavailable.unwrap_or(1),
            waves: waves.collect::<Result<_, _>>()?,
            on_failure: on_failure.unwrap_or_default().into(),
        }),
        stopped: spec.stopped,
        restarts: spec.restarts,
    })
}

fn overrides(overrides: Overrides, text: &str) -> BTreeMap<String, v1::Override> {
    let change = |(name, it): (String, OverrideSpec)| {
        let (env, limits) = (value::env(it.env, text), it.limits.as_ref().map(limits));
        (name, v1::Override { env, num_partitions: it.num_partitions, limits })
    };
    overrides.into_iter().map(change).collect()
}

fn targets(spec: TargetsSpec, field: &str) -> Result<v1::Targets, Failure> {
    use v1::targets::Targets;
    let targets = match (spec.clusters, spec.selector) {
        (Some(names), None) => Targets::Clusters(v1::ClusterNames { names }),
        (None, Some(labels)) => Targets::Selector(v1::LabelSelector { labels }),
        _ => {
            let failure = Failure::usage(
                "a deployment needs either a list of clusters or a selector".into(),
                "write one of targets.clusters and targets.selector",
            );
            return Err(failure.at(field));
        }
    };
    Ok(v1::Targets { targets: Some(targets) })
}

fn wave(spec: WaveSpec, index: usize) -> Result<v1::Wave, Failure> {
    use v1::wave::Clusters;
    let clusters = match (spec.count, spec.percent, spec.selector) {
        (Some(count), None, None) => Clusters::Count(count),
        (None, Some(percent), None) => Clusters::Percent(percent),
        (None, None, Some(labels)) => Clusters::Selector(v1::LabelSelector { labels }),
        _ => {
            let message = "a wave needs either a count, a percentage or a selector".to_owned();
            let failure = Failure::usage(message, "write one of count, percent and selector");
            return Err(failure.at(format!("spec.strategy.waves[{index}]")));
        }
    };
    Ok(v1::Wave { clusters: Some(clusters), soak_ms: spec.soak.unwrap_or_default() })
}

/// The spec of the API as manifests have it.
pub(super) fn deployment_spec(spec: &Value) -> Value {
    let on_clusters = spec["on_clusters"].as_array().into_iter().flatten().map(
        |it| json!({ "targets": it["targets"], "overrides": overrides_spec(&it["overrides"]) }),
    );
    let strategy = &spec["strategy"];
    let waves = strategy["waves"].as_array().into_iter().flatten().map(|it| {
        let soak = Some(number(&it["soak_ms"])).filter(|ms| *ms > 0);
        json!({
            "count": it["count"], "percent": it["percent"], "selector": it["selector"],
            "soak": soak.map(|ms| format!("{ms}ms")),
        })
    });
    json!({
        "package": spec["package"], "version": spec["version"], "profile": spec["profile"],
        "overrides": overrides_spec(&spec["overrides"]),
        "onClusters": on_clusters.collect::<Vec<_>>(),
        "targets": spec["targets"],
        "strategy": {
            "maxUnavailable": strategy["max_unavailable"],
            "waves": waves.collect::<Vec<_>>(),
            // The default is left out.
            "onFailure": strategy["on_failure"].as_str().filter(|it| *it == "pause"),
        },
        "stopped": Some(true).filter(|stopped| spec["stopped"] == *stopped),
        "restarts": spec["restarts"].as_u64().filter(|restarts| *restarts > 0),
    })
}

fn overrides_spec(overrides: &Value) -> Map<String, Value> {
    let change = |(name, it): (&String, &Value)| {
        let (env, limits) = (to_manifest::env(&it["env"]), to_manifest::limits(&it["limits"]));
        let change = json!({ "env": env, "numPartitions": it["num_partitions"], "limits": limits });
        (name.clone(), change)
    };
    overrides.as_object().into_iter().flatten().map(change).collect()
}
