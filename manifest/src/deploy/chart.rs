//! The settings of a request for a Helm chart.

use super::{
    invalid,
    passwords::{STAND_IN, values::adopt_stand_ins},
};
use crate::chart;
use api::v1;
use model::{FLAG_KEY, PathStep, Rejection, merge_values, value_path, without_tag};
use serde::{Deserialize, Serialize};
use serde_json::Value;
use sha2::{Digest, Sha256};
use std::collections::BTreeMap;

/// Their names for `unset`, beside `values` and `set`.
pub(super) const SETTINGS: [&str; 8] = [
    "set-secret",
    "release",
    "namespace-label",
    "namespace-annotation",
    "hook-timeout",
    "ignore-resource",
    "skip-crds",
    "images",
];

/// The typed values that earlier requests gave.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct GivenValues {
    /// A hash of each object of values.
    values: Vec<String>,
    /// The single values, each with the manifest's own that it hides.
    pub(super) set: BTreeMap<String, Option<String>>,
}

fn hash(text: &str) -> String {
    format!("{:.16}", hex::encode(Sha256::digest(text)))
}

impl GivenValues {
    pub(super) fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    /// The values of an application that requests gave.
    pub(super) fn within(&self, application: &v1::Application) -> v1::Chart {
        let v1::Chart { mut values, mut set, .. } = of(application);
        values.retain(|text| self.values.contains(&hash(text)));
        set.retain(|path, _| self.set.contains_key(path));
        v1::Chart { values, set, ..Default::default() }
    }

    /// Replaces the objects of values of earlier requests. Those of a manifest stay.
    pub(super) fn replace_values(&mut self, process: &mut v1::Process, values: &[String]) {
        let own = &mut process.chart.get_or_insert_default().values;
        for earlier in &self.values {
            own.iter().rposition(|text| hash(text) == *earlier).map(|at| own.remove(at));
        }
        own.extend_from_slice(values);
        self.values = values.iter().map(|text| hash(text)).collect();
    }

    /// Replaces the single values of earlier requests. Those of a manifest return.
    pub(super) fn replace_set(
        &mut self,
        process: &mut v1::Process,
        values: &BTreeMap<String, String>,
    ) {
        let v1::Chart { set: own, secrets, .. } = process.chart.get_or_insert_default();
        for (path, hidden) in std::mem::take(&mut self.set) {
            own.remove(&path);
            // A password of `set` has become a secret, which goes with it.
            if secrets.get(&path).is_some_and(|secret| secret.key.starts_with(FLAG_KEY))
                && values.get(&path).is_none_or(|value| value != STAND_IN)
            {
                secrets.remove(&path);
            }
            own.extend(hidden.map(|value| (path, value)));
        }
        for (path, value) in values {
            self.set.insert(path.clone(), own.insert(path.clone(), value.clone()));
        }
    }
}

/// The variable that stands for a path, if there can be one. A path without a dot may have `__` in its place.
pub(super) fn variable(path: &str) -> Option<String> {
    let is_plain = |c: char| c.is_ascii_alphanumeric() || c == '_' || c == '.';
    (path.chars().all(is_plain) && !(path.contains("__") && path.contains('.')))
        .then(|| path.replace('.', "__"))
}

/// Whether a request has a values file.
pub(super) fn has_values(settings: &v1::ApplicationSettings) -> bool {
    !settings.values.is_empty()
        || settings.chart.as_ref().is_some_and(|chart| !chart.values.is_empty())
}

/// Whether a request has a single value.
pub(super) fn has_set(settings: &v1::ApplicationSettings) -> bool {
    !settings.set.is_empty() || settings.chart.as_ref().is_some_and(|chart| !chart.set.is_empty())
}

/// Whether a request has a single value at a path, or one that contains it.
pub(super) fn sets(settings: &v1::ApplicationSettings, path: &str) -> bool {
    let (path, typed) = (path.replace("__", "."), settings.chart.iter().flat_map(|own| &own.set));
    settings.set.iter().chain(typed).any(|(given, _)| {
        let rest = path.strip_prefix(given.replace("__", ".").as_str());
        rest.is_some_and(|rest| rest.is_empty() || rest.starts_with(['.', '[']))
    })
}

/// Whether a request removes a field.
pub(super) fn unsets(request: &v1::DeployRequest, name: &str) -> bool {
    request.unset.iter().any(|field| field == name)
}

/// The settings of a request, with the `earlier` values before its own, as by `helm upgrade --reuse-values`.
pub(super) fn merged(
    request: &v1::DeployRequest,
    mut earlier: v1::ApplicationSettings,
) -> v1::ApplicationSettings {
    let mut all = request.settings.clone().unwrap_or_default();
    let mut typed = earlier.chart.unwrap_or_default();
    if has_set(&all) && !unsets(request, "set") {
        earlier.set.retain(|path, _| !sets(&all, path));
        typed.set.retain(|path, _| !sets(&all, path));
        all.set.extend(earlier.set);
        all.chart.get_or_insert_default().set.extend(typed.set);
    }
    if has_values(&all) && !unsets(request, "values") {
        all.values.splice(..0, earlier.values);
        let own = &mut all.chart.get_or_insert_default().values;
        // The same file may come every day.
        typed.values.retain(|old| !own.iter().any(|new| covers(new, old)));
        own.splice(..0, typed.values);
    }
    all
}

/// Whether an object of values leaves nothing of an older one.
fn covers(new: &str, old: &str) -> bool {
    let (Ok(later), Ok(mut all)) = (new.parse::<Value>(), old.parse::<Value>()) else {
        return new == old;
    };
    merge_values(&mut all, later.clone());
    all == later
}

/// The chart settings of an application.
pub(super) fn of(application: &v1::Application) -> v1::Chart {
    application.process.as_ref().and_then(|process| process.chart.clone()).unwrap_or_default()
}

/// The objects of values of an application; `None` if one is in the content store.
pub(super) fn documents(application: &v1::Application) -> Option<Vec<Value>> {
    let process = application.process.clone().unwrap_or_default();
    // Agents without typed values get the files themselves.
    let files = process.files.iter().filter(|(name, _)| name.ends_with("-values.yaml"));
    let files = files.flat_map(|(_, text)| chart::values(text).unwrap_or_default());
    let texts = files.chain(process.chart.unwrap_or_default().values);
    texts.map(|text| serde_json::from_str(&text).ok()).collect()
}

/// The [`documents`] of two versions of an application, to compare them.
pub(super) fn both_documents(
    old: &v1::Application,
    new: &v1::Application,
) -> Option<(Vec<Value>, Vec<Value>)> {
    let (mut was, is) = documents(old).zip(documents(new))?;
    was.iter_mut().zip(&is).for_each(|(older, newer)| adopt_stand_ins(older, newer));
    Some((was, is))
}

/// The value at a path in the last object that has one.
pub(super) fn value_at<'a>(documents: &'a [Value], path: &str) -> Option<&'a Value> {
    let steps = value_path(path)?;
    documents.iter().rev().find_map(|document| {
        steps.iter().try_fold(document, |value, step| match step {
            PathStep::Key(key) => value.get(key.as_str()),
            PathStep::Index(index) => value.get(*index),
        })
    })
}

pub(super) fn check(settings: &v1::ApplicationSettings) -> Result<(), Rejection> {
    match settings.set.keys().find(|path| value_path(path).is_none()) {
        Some(path) => {
            let message = format!("{} is not a valid path of a value", crate::path::quoted(path));
            Err(invalid("settings.set", message, "write it like image.tag or hosts[0].name"))
        }
        None => Ok(()),
    }
}

/// Moves `values` and `set` of a request into its typed settings.
///
/// # Errors
/// `INVALID_OPTION` for a values file that is not valid.
pub fn make_typed(settings: &mut v1::ApplicationSettings) -> Result<(), Rejection> {
    let typed = settings.chart.get_or_insert_default();
    if !settings.values.is_empty() {
        let mut documents = Vec::new();
        for text in std::mem::take(&mut settings.values) {
            let read = chart::values(&text)
                .map_err(|error| invalid("settings.values", &error, &error.remedy));
            documents.extend(read?);
        }
        // An empty file still replaces earlier ones.
        typed
            .values
            .splice(..0, if documents.is_empty() { vec!["{}".to_owned()] } else { documents });
    }
    settings.set.retain(|path, text| {
        // A variable gets its type after `${...}` is filled in.
        let stays = variable(path).is_some() && (text.contains("${") || path.contains("__"));
        if !stays {
            typed.set.entry(path.clone()).or_insert_with(|| chart::scalar(text).to_string());
        }
        stays
    });
    settings.chart.take_if(|chart| *chart == v1::Chart::default());
    Ok(())
}

pub(super) fn unset(process: &mut v1::Process, name: &str) {
    let chart = process.chart.get_or_insert_default();
    match name {
        "set-secret" => chart.secrets.clear(),
        "release" => chart.release.clear(),
        "namespace-label" => chart.namespace_labels.clear(),
        "namespace-annotation" => chart.namespace_annotations.clear(),
        "hook-timeout" => chart.timeout_ms = 0,
        "ignore-resource" => chart.ignored_resources.clear(),
        "skip-crds" => chart.skip_crds = false,
        "images" => chart.images.clear(),
        _ => {}
    }
}

/// Sets the settings that are not empty, except values.
pub(super) fn set(process: &mut v1::Process, wanted: &v1::Chart) {
    let chart = process.chart.get_or_insert_default();
    chart.secrets.extend(wanted.secrets.clone());
    chart.namespace_labels.extend(wanted.namespace_labels.clone());
    chart.namespace_annotations.extend(wanted.namespace_annotations.clone());
    if !wanted.release.is_empty() {
        chart.release.clone_from(&wanted.release);
    }
    if wanted.timeout_ms > 0 {
        chart.timeout_ms = wanted.timeout_ms;
    }
    chart.skip_crds |= wanted.skip_crds;
    if !wanted.images.is_empty() {
        // An earlier image of another repository may be one that rendering does not find.
        let is_replaced =
            |old: &str| wanted.images.iter().any(|new| without_tag(new) == without_tag(old));
        chart.images.retain(|old| !is_replaced(old));
        chart.images.extend_from_slice(&wanted.images);
        chart.images.sort();
        chart.images.dedup();
    }
    if !wanted.ignored_resources.is_empty() {
        chart.ignored_resources.clone_from(&wanted.ignored_resources);
    }
    process.chart.take_if(|chart| *chart == v1::Chart::default());
}
