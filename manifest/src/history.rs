//! Stored resources for people: as a manifest, and compared with their earlier forms.

use crate::{Kind, change::to_json, deploy::compose::image_names, diff::diff, export::export};
use api::{json::Schema, v1};
use model::{Deployment, DeploymentSpec, Digest, JobKey, Key, Name, Package, Row, State};
use serde_json::Value;
use std::collections::BTreeSet;

/// Longest value in a difference, in characters.
const VALUE_MAX: usize = 300;
/// Most services that the summary of a version names.
const SUMMARY_MAX: usize = 5;

/// A row as a manifest without its status; `None` for a kind that has none.
pub(crate) fn manifest_of(schema: &Schema, key: &Key, row: &Row) -> Option<Value> {
    let kind = match key {
        Key::Tenant(_) => Kind::Tenant,
        Key::Host(..) => Kind::Host,
        Key::Cluster(..) => Kind::Cluster,
        Key::Package(..) => Kind::Package,
        Key::Deployment(..) => Kind::Deployment,
        Key::Provider(_) => Kind::IdentityProvider,
        Key::Object(_, kind, _) => Kind::Simple(*kind),
        _ => return None,
    };
    let mut manifest = export(schema, kind, &to_json(schema, key, row)?);
    manifest.as_object_mut()?.remove("status");
    Some(manifest)
}

/// A resource in YAML. It has its revision, so applying it cannot undo a later change.
pub fn yaml(schema: &Schema, state: &State, key: &Key) -> Option<String> {
    serde_saphyr::to_string(&manifest_of(schema, key, &state.row(key)?)?).ok()
}

/// The first `most` differences between two forms of a row, with long values cut.
pub fn changes(
    schema: &Schema,
    key: &Key,
    before: &Row,
    after: &Row,
    most: usize,
) -> Vec<v1::FieldChange> {
    changes_from(schema, key, Some(before), after, most)
}

/// [`changes`] for a row that may be new. Then all its fields are added ones.
pub fn changes_from(
    schema: &Schema,
    key: &Key,
    before: Option<&Row>,
    after: &Row,
    most: usize,
) -> Vec<v1::FieldChange> {
    let [before, after] = [before, Some(after)]
        .map(|row| row.and_then(|row| manifest_of(schema, key, row)).unwrap_or_default());
    let cut = |text: String| match text.char_indices().nth(VALUE_MAX) {
        Some((end, _)) => format!("{}…", &text[..end]),
        None => text,
    };
    let short = |change: v1::FieldChange| v1::FieldChange {
        before: change.before.map(cut),
        after: change.after.map(cut),
        ..change
    };
    diff(&before, &after).into_iter().take(most).map(short).collect()
}

/// The first `most` differences between two specs of a deployment, and between their packages if both are still stored.
pub fn between_specs(
    schema: &Schema,
    state: &State,
    (tenant, row): (&Name, &Deployment),
    specs: [&DeploymentSpec; 2],
    most: usize,
) -> Vec<v1::FieldChange> {
    let with = |spec: &DeploymentSpec| {
        Row::Deployment(
            Deployment { spec: spec.clone(), revisions: Vec::new(), ..row.clone() }.into(),
        )
    };
    let mut all = changes(
        schema,
        &Key::Deployment(tenant.clone(), row.meta.name.clone()),
        &with(specs[0]),
        &with(specs[1]),
        most,
    );
    let [old, new] =
        specs.map(|spec| Key::Package(tenant.clone(), spec.package.clone(), spec.version.clone()));
    if let Some((before, after)) = state.row(&old).zip(state.row(&new)).filter(|_| old != new) {
        let of_applications = changes(schema, &new, &before, &after, most)
            .into_iter()
            .filter(|change| change.field.starts_with("spec.") && change.field != "spec.version");
        let shown = |value: Option<String>, package: &Row| {
            value.map(|value| with_tag(state, tenant, package, &value).unwrap_or(value))
        };
        all.extend(of_applications.map(|change| v1::FieldChange {
            field: change.field.replacen("spec.", "package.", 1),
            before: shown(change.before, &before),
            after: shown(change.after, &after),
            ..change
        }));
    }
    all.truncate(most);
    all
}

/// The tag of the image that a job of a Compose project runs. Its stored version is always `1`, so that another tag of the
/// same image restarts nothing.
pub fn compose_tag(state: &State, job: &JobKey, image: Digest) -> Option<String> {
    let row = state.deployment(&job.tenant, &job.deployment)?;
    let earlier = row.revisions.iter().rev().map(|own| &own.spec);
    let name = std::iter::once(&row.spec).chain(earlier).find_map(|spec| {
        // Most deployments are of another kind, and need no look-up.
        spec.version.strip_prefix("compose-")?;
        let package = state.package(&job.tenant, &spec.package, &spec.version)?;
        let mut all = package.applications.iter();
        all.find(|own| own.name == job.application && own.running_image() == Some(image))?;
        image_names(package).remove(job.application.as_str())
    })?;
    tag_of(&name).map(str::to_owned)
}

/// `None` for an image that is named only by its digest.
fn tag_of(image: &str) -> Option<&str> {
    let (name, is_pinned) = image.split_once('@').map_or((image, false), |(name, _)| (name, true));
    match name.rsplit('/').next()?.split_once(':') {
        Some(("sha256", _)) => None,
        Some((_, tag)) => Some(tag),
        None => (!is_pinned).then_some("latest"),
    }
}

/// The digest of an application's image as `"NAME:TAG (sha256:…)"`; `None` for any other value in JSON. See [`deployed_name`].
fn with_tag(state: &State, tenant: &Name, package: &Row, value: &str) -> Option<String> {
    let Row::Package(package) = package else { return None };
    let text: String = serde_json::from_str(value).ok()?;
    let digest: Digest = text.parse().ok()?;
    let mut applications = package.applications.iter();
    let user = applications.find(|own| own.artifacts.iter().any(|(_, its)| *its == digest))?;
    let name = image_names(package).remove(user.name.as_str());
    let name = name.or_else(|| deployed_name((state, tenant), package, &user.name, digest))?;
    Some(Value::from(format!("{name} ({text:.19})")).to_string())
}

/// `NAME:TAG` with which an application's image was deployed. Without a record it is the name with which the image was
/// first stored, unless that may be of another repository, which a limited role must not learn.
pub fn deployed_name(
    (state, tenant): (&State, &Name),
    package: &Package,
    application: &Name,
    digest: Digest,
) -> Option<String> {
    if let Some((repository, tag, _)) = package.image_sources().find(|own| own.2 == digest) {
        return Some(format!("{repository}:{tag}"));
    }
    let row = state.images.get(&(tenant.clone(), digest))?;
    let names = BTreeSet::from_iter(row.parts.names.iter().map(|own| own.rsplit('/').next()));
    let (first, is_only) = (&row.application, names.len() <= 1 && state.narrowed_to().is_none());
    (is_only || first.name == *application).then(|| format!("{}:{}", first.name, first.version))
}

/// The services in which a version of a Compose project differs from the one before, such as `web 1.26 to 1.27, db added`.
pub fn compose_summary(before: Option<&Package>, after: &Package) -> Option<String> {
    let (old_names, new_names) = (before.map(image_names).unwrap_or_default(), image_names(after));
    let earlier = before.filter(|_| !old_names.is_empty()).map_or(&[][..], |old| &old.applications);
    let changed = after.applications.iter().filter_map(|new| {
        let (name, image) = (&new.name, new_names.get(new.name.as_str())?);
        let Some(old) = earlier.iter().find(|old| old.name == *name) else {
            let note = if earlier.is_empty() { tag_of(image) } else { Some("added") };
            return Some(note.map_or_else(|| name.to_string(), |note| format!("{name} {note}")));
        };
        match old_names.get(name.as_str()).filter(|was| *was != image) {
            Some(was) => Some(format!("{name} {}", image_change(was, image))),
            None if old.running_image() != new.running_image() => Some(format!("{name} pulled")),
            None => (old != new).then(|| format!("{name} changed")),
        }
    });
    let removed = earlier.iter().filter(|old| !new_names.contains_key(old.name.as_str()));
    let mut parts =
        Vec::from_iter(changed.chain(removed.map(|old| format!("{} removed", old.name))));
    if parts.len() > SUMMARY_MAX {
        let more = parts.split_off(SUMMARY_MAX - 1).len();
        parts.push(format!("and {more} more"));
    }
    (!parts.is_empty() && !new_names.is_empty()).then(|| parts.join(", "))
}

/// Names only the tags, if the repository is the same.
fn image_change(old: &str, new: &str) -> String {
    let split = |image| {
        let tag = tag_of(image)?;
        Some((str::strip_suffix(image, tag)?, tag))
    };
    match (split(old), split(new)) {
        (Some((was, old)), Some((is, new))) if was == is => format!("{old} to {new}"),
        _ => format!("{old:.60} to {new:.60}"),
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn change_of_an_image_names_its_repository_only_if_that_changes() {
        assert_eq!(super::image_change("hub:5000/web:1.26", "hub:5000/web:1.27"), "1.26 to 1.27");
        assert_eq!(super::image_change("nginx:1", "caddy:1"), "nginx:1 to caddy:1");
        assert_eq!(super::image_change("web", "web:2"), "web to web:2");
    }

    #[test]
    fn tag_is_neither_a_port_nor_a_digest() {
        let names = ["web:1.2", "hub:5000/web", "web:2@sha256:ab", "web@sha256:ab", "sha256:ab"];
        assert_eq!(names.map(super::tag_of), [Some("1.2"), Some("latest"), Some("2"), None, None]);
    }
}
