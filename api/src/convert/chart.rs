//! Conversions of the settings of a Helm chart.

use super::field::{self, FieldContext, FieldResult};
use crate::{reason::bad_field, v1};
use model::{ChartCleanup, ChartSpec, Digest, IgnoredResource, SecretKey};
use serde_json::Value;
use std::collections::BTreeMap;

pub(super) fn to_proto(chart: &ChartSpec) -> Option<v1::Chart> {
    let chart = Some(chart).filter(|chart| **chart != ChartSpec::default())?.clone();
    let secret = |(path, SecretKey { name, key })| {
        (path, v1::SecretRef { name: name.to_string(), key, ..Default::default() })
    };
    let ignored =
        |IgnoredResource { kind, name, namespace }| v1::IgnoredResource { kind, name, namespace };
    Some(v1::Chart {
        values: chart.values,
        set: chart.set,
        secrets: chart.secrets.into_iter().map(secret).collect(),
        release: chart.release,
        namespace_labels: chart.namespace_labels,
        namespace_annotations: chart.namespace_annotations,
        timeout_ms: chart.timeout_ms,
        ignored_resources: chart.ignored_resources.into_iter().map(ignored).collect(),
        skip_crds: *chart.skip_crds,
        images: chart.images.0,
    })
}

/// Rejects values that are neither JSON nor the digest of stored ones.
pub(super) fn check_values(values: &[String], set: &BTreeMap<String, String>) -> FieldResult<()> {
    let fits = |text: &String, is_allowed: fn(&Value) -> bool| {
        text.parse::<Digest>().is_ok()
            || serde_json::from_str(text).is_ok_and(|value| is_allowed(&value))
    };
    if !values.iter().all(|text| fits(text, Value::is_object)) {
        return Err(bad_field(
            "values",
            "the values are not a JSON object",
            r#"write them like {"replicas": 2}"#,
        ));
    }
    if !set.values().all(|text| fits(text, |_| true)) {
        return Err(bad_field("set", "a value is not JSON", "put a string in double quotes"));
    }
    Ok(())
}

pub(super) fn from_proto(chart: Option<v1::Chart>) -> FieldResult<ChartSpec> {
    let chart = chart.unwrap_or_default();
    check_values(&chart.values, &chart.set)?;
    let secret = |(path, secret): (String, v1::SecretRef)| {
        let name = field::name("name", &secret.name).within(format_args!("secrets[{path:?}]"))?;
        Ok((path, SecretKey { name, key: secret.key }))
    };
    let ignored =
        |v1::IgnoredResource { kind, name, namespace }| IgnoredResource { kind, name, namespace };
    Ok(ChartSpec {
        values: chart.values,
        set: chart.set,
        secrets: chart.secrets.into_iter().map(secret).collect::<FieldResult<_>>()?,
        release: chart.release,
        namespace_labels: chart.namespace_labels,
        namespace_annotations: chart.namespace_annotations,
        timeout_ms: chart.timeout_ms,
        ignored_resources: chart.ignored_resources.into_iter().map(ignored).collect(),
        skip_crds: chart.skip_crds.into(),
        images: chart.images.into(),
    })
}

/// Makes the stored values and the images of a chart artifacts of its application, so that they are kept, certified and
/// copied to subscribers like the chart itself.
pub(super) fn with_artifacts(mut application: model::Application) -> model::Application {
    if application.driver == model::DriverKind::Helm {
        let chart = &application.process.chart;
        let images = Vec::from_iter(chart.pod_images().map(|(_, digest)| digest));
        for (prefix, digests) in
            [("stored-values-", chart.stored().collect()), ("pod-image-", images)]
        {
            application.artifacts.retain(|role, _| !role.as_str().starts_with(prefix));
            for (number, digest) in digests.into_iter().enumerate() {
                let role = model::Name::new(&format!("{prefix}{number}"));
                application.artifacts.extend(role.ok().map(|role| (role, digest)));
            }
        }
    }
    application
}

pub(super) fn ending_to_proto(ending: ChartCleanup) -> Option<v1::ChartEnding> {
    let none = v1::ChartEnding::default();
    let message = match ending {
        ChartCleanup::Uninstall { skip_hooks, delete_claims } => {
            v1::ChartEnding { skip_hooks, delete_claims, ..none }
        }
        ChartCleanup::Suspend => v1::ChartEnding { suspend: true, ..none },
        ChartCleanup::Keep => v1::ChartEnding { keep: true, ..none },
    };
    (message != none).then_some(message)
}

pub(super) fn ending_from_proto(ending: Option<v1::ChartEnding>) -> ChartCleanup {
    match ending.unwrap_or_default() {
        v1::ChartEnding { keep: true, .. } => ChartCleanup::Keep,
        v1::ChartEnding { suspend: true, .. } => ChartCleanup::Suspend,
        v1::ChartEnding { skip_hooks, delete_claims, .. } => {
            ChartCleanup::Uninstall { skip_hooks, delete_claims }
        }
    }
}
