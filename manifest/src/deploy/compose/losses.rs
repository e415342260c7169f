//! The losses that only a Compose project has: values of variables, and the project itself.
//!
//! A translated package does not show where its values came from. So each version has a [`Record`] of its inputs, which
//! the next deploy compares with its own. The record is not part of the version's content.

use super::IMAGES_ANNOTATION;
use crate::{
    deploy::report::{listed, loss},
    import::compose::{FILE_NAMES, Inputs, OVERRIDE_NAMES},
};
use api::v1::{self, FileRole, LossKind};
use model::{Application, DeploymentSpec, IDLE_IMAGES_ANNOTATION, Name, Package, Value};
use serde::{Deserialize, Serialize, de::DeserializeOwned};
use std::collections::{BTreeMap, BTreeSet};

/// The annotation of a package with its [`Record`].
const ANNOTATION: &str = "muster/compose-inputs";
/// Most names in a list of a record, and most bytes of each, so that it fits into an annotation.
const NAMES_MAX: usize = 500;
const NAME_BYTES_MAX: usize = 128;
const IMAGE_BYTES_MAX: usize = 256;
/// In a record, the folder of every file outside the project. Its real place differs from one machine to the next.
const OUTSIDE: &str = "../";
/// Names of folders that say nothing about the project in them.
const COMMON_FOLDERS: &str =
    "app compose deploy deployment dev docker docker-compose infra prod production src stack";

type Annotations = BTreeMap<String, String>;

/// The inputs of a version. Earlier releases and `muster convert` have left none.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
struct Record {
    /// The variables that had a value.
    variables: BTreeSet<String>,
    /// The variables of services that came from an `env_file`.
    of_env_files: BTreeSet<String>,
    /// The files of `env_file` with several variables.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    filled_files: BTreeSet<String>,
    /// The files of variables.
    files: BTreeSet<String>,
    /// The files that another deploy may lack without an error: overrides, and those that flags have named.
    optional_files: BTreeSet<String>,
    /// The folder that gave the project its name, with the parents that tell it from others, as in `shop/docker`.
    folder: Option<String>,
    /// The applications of the services with `scale: 0`.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    stopped: BTreeSet<String>,
}

fn bounded(names: impl Iterator<Item = String>) -> BTreeSet<String> {
    names.filter(|name| name.len() <= NAME_BYTES_MAX).take(NAMES_MAX).collect()
}

fn is_common(folder: &str) -> bool {
    COMMON_FOLDERS.split(' ').any(|own| own == folder)
}

impl Record {
    fn of(inputs: &Inputs) -> Self {
        // An included project may have a value that the outer one lacks.
        let variables = inputs.set.iter().filter(|name| !inputs.unset.contains_key(*name));
        let files = |roles: &[FileRole]| {
            inputs.paths(roles).into_iter().map(|path| match path.rsplit_once('/') {
                Some((_, name)) if path.starts_with(OUTSIDE) || path.starts_with('/') => {
                    format!("{OUTSIDE}{name}")
                }
                _ => path,
            })
        };
        let optional =
            files(&[FileRole::Compose, FileRole::Override, FileRole::Variables]).filter(|path| {
                !FILE_NAMES.contains(&path.as_str()) && path.rsplit('/').next() != Some(".env")
            });
        let folder = inputs.naming_folder.as_ref().and_then(|path| {
            let parts = Vec::from_iter(path.split('/').filter(|part| !part.is_empty()));
            let first = parts.split_last()?.1.iter().rposition(|part| !is_common(part))?;
            Some(parts[first..].join("/")).filter(|path| path.len() <= NAME_BYTES_MAX)
        });
        let filled = inputs.env_file_sizes.iter().filter(|(_, size)| **size > 1);
        Self {
            filled_files: bounded(filled.map(|(path, _)| path.clone())),
            variables: bounded(variables.cloned()),
            of_env_files: bounded(inputs.of_env_files.iter().cloned()),
            files: bounded(files(&[FileRole::Variables, FileRole::EnvFile])),
            optional_files: bounded(optional),
            folder,
            stopped: bounded(inputs.stopped.iter().cloned()),
        }
    }
}

/// The files that are no longer read. One outside the project may have another name each time, as a pipe has.
fn unread(earlier: &BTreeSet<String>, present: &BTreeSet<String>) -> Vec<String> {
    let is_outside = |path: &String| path.starts_with(OUTSIDE);
    let has_outside = present.iter().any(is_outside);
    earlier.difference(present).filter(|path| !(has_outside && is_outside(path))).cloned().collect()
}

/// Whether the annotations of a draft record an input that those of its stored version lack. A value that moves into
/// `.env` changes no application.
pub(super) fn has_new_inputs(draft: &Annotations, stored: &Annotations) -> bool {
    let [new, old] = [draft, stored].map(|own| annotation::<Record>(own, ANNOTATION));
    !new.variables.is_subset(&old.variables)
        || !new.of_env_files.is_subset(&old.of_env_files)
        || !unread(&new.optional_files, &old.optional_files).is_empty()
        || new.stopped != old.stopped
        || draft
            .get(IDLE_IMAGES_ANNOTATION)
            .is_some_and(|names| stored.get(IDLE_IMAGES_ANNOTATION) != Some(names))
}

/// The applications that a version lacks only because their services have `scale: 0`.
pub fn stopped_services(package: &Package) -> BTreeSet<String> {
    annotation::<Record>(&package.meta.annotations, ANNOTATION).stopped
}

pub(super) fn annotation<T: Default + DeserializeOwned>(all: &Annotations, key: &str) -> T {
    all.get(key).and_then(|text| serde_json::from_str(text).ok()).unwrap_or_default()
}

/// Adds the record of a project's inputs to the draft of its package.
pub fn record_inputs(inputs: &Inputs, package: &mut v1::Document) {
    if let Some((annotations, _)) = crate::change::metadata(package) {
        let text = serde_json::to_string(&Record::of(inputs)).unwrap_or_default();
        annotations.insert(ANNOTATION.to_owned(), text);
        let idle = inputs.idle_images.iter().filter(|name| name.len() <= IMAGE_BYTES_MAX);
        let idle = Vec::from_iter(idle.take(NAMES_MAX).map(String::as_str));
        if !idle.is_empty() {
            annotations.insert(IDLE_IMAGES_ANNOTATION.to_owned(), idle.join(" "));
        }
        let names = inputs.idle_names.iter().filter(|name| name.len() <= IMAGE_BYTES_MAX);
        let names = Vec::from_iter(names.take(NAMES_MAX).map(String::as_str));
        if !names.is_empty() {
            annotations.insert(model::IDLE_SERVICES_ANNOTATION.to_owned(), names.join(","));
        }
    }
}

/// The spec of a deployment with its package.
#[derive(Clone, Copy)]
pub(in crate::deploy) struct Deployed<'a> {
    pub(in crate::deploy) spec: &'a DeploymentSpec,
    pub(in crate::deploy) package: &'a Package,
}

impl<'a> Deployed<'a> {
    pub(in crate::deploy) fn names(self) -> impl Iterator<Item = &'a Name> {
        self.package.applications.iter().map(|application| &application.name)
    }

    pub(in crate::deploy) fn application(self, name: &Name) -> Option<&'a Application> {
        self.package.applications.iter().find(|application| application.name == *name)
    }
}

/// The name of an image without its tag and digest.
fn repository(image: &str) -> &str {
    let name = image.split('@').next().unwrap_or(image);
    name.rsplit_once(':').filter(|(_, tag)| !tag.contains('/')).map_or(name, |(name, _)| name)
}

/// The loss of a project that only has its folder's name in common with the new one. Another path alone does not show
/// that, because each colleague has a checkout of their own.
pub(in crate::deploy) fn replaced_project(
    was: Deployed<'_>,
    is: Deployed<'_>,
    inputs: &Inputs,
) -> Option<v1::DeployLoss> {
    inputs.naming_folder.as_ref().filter(|_| was.spec.version != is.spec.version)?;
    let [old, new] = [was, is]
        .map(|own| annotation::<Annotations>(&own.package.meta.annotations, IMAGES_ANNOTATION));
    let is_other_program = |name: &&Name| {
        let images = old.get(name.as_str()).zip(new.get(name.as_str()));
        images.is_some_and(|(old, new)| repository(old) != repository(new))
    };
    let (all, replaced) = (was.names().count(), was.names().filter(is_other_program).count());
    let removed = was.names().filter(|name| is.application(name).is_none()).count();
    let name = is.spec.package.as_str();
    let earlier = annotation::<Record>(&was.package.meta.annotations, ANNOTATION).folder;
    let is_other = match earlier.as_ref().zip(Record::of(inputs).folder.as_ref()) {
        Some((earlier, present)) if earlier == present => false,
        Some(_) => replaced > 0 || 2 * removed > all || is_common(name),
        None => removed + replaced == all || replaced > 0 && is_common(name),
    };
    let origin = earlier.map(|folder| format!(" from the folder {folder}")).unwrap_or_default();
    loss(LossKind::Project, Vec::from_iter(is_other.then(|| name.to_owned())), |_| {
        format!(
            "the project {name}{origin}, which seems to be another one; to run both, deploy this one under another name"
        )
    })
}

/// The optional files that are no longer read.
fn lost_files(earlier: &BTreeSet<String>, present: &BTreeSet<String>) -> Option<v1::DeployLoss> {
    let text = |names: &[String]| format!("the settings of {}", listed(names));
    let mut lost = loss(LossKind::Files, unread(earlier, present), text)?;
    // A file that has another name each time was not forgotten. The override file is read just when `-f` is forgotten.
    let is_named =
        |path: &&String| !OVERRIDE_NAMES.contains(&path.rsplit('/').next().unwrap_or_default());
    if present.iter().filter(is_named).count() >= earlier.len() {
        lost.set_consent(v1::RemovalKind::Unspecified);
    }
    Some(lost)
}

/// The optional files that are no longer read, and the variables that had a value and now have none.
pub(in crate::deploy) fn lost_values(
    was: Deployed<'_>,
    is: Deployed<'_>,
    inputs: &Inputs,
) -> Vec<v1::DeployLoss> {
    if was.spec.version == is.spec.version {
        return Vec::new();
    }
    let earlier: Record = annotation(&was.package.meta.annotations, ANNOTATION);
    let (present, has_record) =
        (Record::of(inputs), was.package.meta.annotations.contains_key(ANNOTATION));
    // Whether a variable that is not set is filled into the one of a service.
    let fills = |variable: &String, name: &str| {
        let key = inputs.unset.get(variable).and_then(|place| place.field.rsplit('.').next());
        variable == name || key == Some(name)
    };
    // Without a record, a password that changes while its variable is not set has returned to its default.
    let may_be_default = |name: &str| inputs.unset.keys().any(|variable| fills(variable, name));
    let mut variables = Vec::from_iter(earlier.variables);
    variables.retain(|name| inputs.unset.contains_key(name));
    let has_value = |value: &Value| !matches!(value, Value::Literal(text) if text.is_empty());
    let unread_files = unread(&earlier.files, &present.files);
    // A pipeline that lacks its secret writes an empty file, while a person deletes single lines.
    let is_emptied = |path: &String| inputs.env_file_sizes.get(path) == Some(&0);
    let lacks_env_file = !unread_files.is_empty()
        || earlier.filled_files.iter().any(is_emptied)
        || earlier.of_env_files.len() > 1 && present.of_env_files.is_empty();
    let mut environment = Vec::new();
    for old in &was.package.applications {
        let Some(new) = is.application(&old.name) else { continue };
        let overridden = is.spec.overrides.get(&old.name).map(|own| &own.env);
        for (name, before) in old.env.iter().filter(|(_, value)| has_value(value)) {
            // A line that was deleted from `environment` or from an `env_file` is an ordinary edit.
            let is_guessed = !has_record && matches!(before, Value::SecretRef { .. });
            let is_lost = new.env.get(name).map_or_else(
                || {
                    is_guessed
                        || lacks_env_file && earlier.of_env_files.contains(name)
                        || inputs.unset.contains_key(name)
                },
                |value| !has_value(value) || is_guessed && value != before && may_be_default(name),
            );
            let is_replaced = overridden.is_some_and(|env| env.contains_key(name));
            if is_lost && !is_replaced && !variables.iter().any(|variable| fills(variable, name)) {
                environment.push(format!("{}.{name}", old.name));
            }
        }
    }
    let cause = match &unread_files[..] {
        [] => String::new(),
        [file] => format!(", because {file} is not read"),
        files => format!(", because {} are not read", listed(files)),
    };
    let text = |names: &[String]| {
        format!("the value{} of {}{cause}", if names.len() == 1 { "" } else { "s" }, listed(names))
    };
    let placed = |name: &String| match inputs.unset.get(name) {
        Some(place) => format!("${name} ({}:{})", place.file, place.line),
        None => format!("${name}"),
    };
    let of_files = loss(LossKind::Variables, variables, |names| {
        text(&Vec::from_iter(names.iter().map(placed)))
    });
    [
        lost_files(&earlier.optional_files, &present.optional_files),
        of_files,
        loss(LossKind::Environment, environment, text),
    ]
    .into_iter()
    .flatten()
    .collect()
}
