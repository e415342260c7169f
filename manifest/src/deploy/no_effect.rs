//! Warns of the options of a `Deploy` that have no effect. They are no errors, because a script may repeat them.

use super::{Source, stored};
use crate::path::quoted;
use api::v1;
use model::{Name, State};

/// The entries of `unset` that name nothing that it can remove from the deployment.
pub(super) fn unknown_names(
    (state, tenant): (&State, &Name),
    before: &v1::DeploymentDraft,
    source: &Source,
    request: &v1::DeployRequest,
) -> Vec<v1::Warning> {
    let spec = before.spec.as_ref().filter(|_| !request.unset.is_empty());
    let Some(spec) = spec else { return Vec::new() };
    let package = stored(state, tenant, &spec.package, &spec.version).unwrap_or_default();
    let has_variable = |name: &str| {
        // The variables of a stored package are fixed.
        let is_own = matches!(source, Source::Image(image)
            if package.applications.iter().chain([&**image]).any(|own| own.env.contains_key(name)));
        is_own || spec.overrides.values().any(|own| own.env.contains_key(name))
    };
    let has_parameter = |name: &str| {
        let of_clusters = spec.on_clusters.iter().flat_map(|entry| entry.parameters.keys());
        let mut keys = spec.parameters.keys().chain(of_clusters);
        keys.any(|key| key == name || parts(key).1 == name)
    };
    let is_on_clusters = |name: &str| {
        let mut overrides = spec.on_clusters.iter().flat_map(|entry| entry.overrides.values());
        overrides.any(|own| own.env.contains_key(name))
    };
    let message = |field: &String| {
        let is_set = match field.split_once('.')? {
            ("env", name) if is_on_clusters(name) => {
                let field = quoted(field);
                return Some(format!("{field} stays in onClusters; remove it from the manifest"));
            }
            ("env", name) => has_variable(name),
            ("param", name) => has_parameter(name),
            ("label", key) => before.labels.contains_key(key),
            _ => true,
        };
        (!is_set)
            .then(|| format!("the deployment does not set {}, so it is not removed", quoted(field)))
    };
    let messages = request.unset.iter().filter_map(message);
    messages.map(|message| warning(before, "NOTHING_TO_REMOVE", message)).collect()
}

/// The application and the name in the key of a parameter.
pub(super) fn parts(key: &str) -> (Option<&str>, &str) {
    key.split_once(':').map_or((None, key), |(application, name)| (Some(application), name))
}

pub(super) fn warning(draft: &v1::DeploymentDraft, code: &str, message: String) -> v1::Warning {
    v1::Warning { resource: draft.resource.clone(), code: code.to_owned(), message }
}
