//! The package version and the deployment for a translated Compose project, and the choices that outlast a deploy.

mod deferred;
mod deployed;
mod losses;
mod values;

pub(crate) use deployed::is_same_project;
pub use deployed::{DeployedImages, image_names, is_translated};
pub(super) use losses::{Deployed, lost_values, replaced_project};
pub use losses::{record_inputs, stopped_services};
pub(super) use values::lost_site_values;

use super::{Source, invalid, name_in, stored};
use crate::{
    Change, Kind, Present, Target,
    import::compose::{
        Bindings, Choice, Options, PathKind, ServiceImage, Shipped, Translation, Variable,
        normalise,
    },
};
use api::{
    convert,
    json::Schema,
    v1::{self, document::Draft},
};
use model::{JOINED_NETWORKS_ANNOTATION, Name, Package, Rejection, State, rejection::Code};
use serde::{Deserialize, Serialize};
use serde_json::Value;
use sha2::{Digest, Sha256};
use std::collections::{BTreeMap, BTreeSet};

/// The annotation of everything that comes from a Compose file. It has the [`Choices`] of a deployment. A package has them
/// too, because it outlasts the deployment, as the volumes do.
pub const ANNOTATION: &str = model::COMPOSE_ANNOTATION;
/// The annotation of a package with the name of each application's image, as a JSON object.
const IMAGES_ANNOTATION: &str = "muster/compose-images";
/// The name for `unset` of the labels that a host must have.
const HOST_SELECTOR: &str = "host-selector";

/// The choices that a deployment keeps until a request changes them.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Choices {
    /// The entries of [`Options::stored`], each `true` for [`Choice::Ship`].
    shipped: BTreeMap<String, bool>,
    /// For variables whose names mislead, whether they are secrets.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    secret: BTreeMap<String, bool>,
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    host_selector: BTreeMap<String, String>,
    /// The variables that come from labels or secrets.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    values: BTreeMap<String, Variable>,
}

impl Choices {
    /// Those in the annotations of a deployment.
    pub fn read(annotations: &BTreeMap<String, String>) -> Self {
        let text = annotations.get(ANNOTATION);
        text.and_then(|text| serde_json::from_str(text).ok()).unwrap_or_default()
    }

    /// Those that a deleted deployment has left, from the revisions and annotations of its packages.
    pub fn left_in<'a>(
        packages: impl Iterator<Item = (u64, &'a BTreeMap<String, String>)>,
    ) -> Self {
        let newest = packages.max_by_key(|(revision, _)| *revision);
        let left = newest.map(|(_, annotations)| Self::read(annotations)).unwrap_or_default();
        Self { host_selector: BTreeMap::new(), ..left }
    }

    /// Those of a deployment, or of a deleted one with its name.
    pub fn of(state: &State, tenant: &Name, name: &Name) -> Self {
        if let Some(row) = state.deployment(tenant, name) {
            let package = state.package_of(tenant, &row.spec).map(|own| &own.meta.annotations);
            return Self::read(&row.meta.annotations).with_values_of(package);
        }
        let own = state.packages_of(tenant).filter(|package| package.meta.name == *name);
        Self::left_in(own.map(|package| (package.meta.revision.0, &package.meta.annotations)))
    }

    /// The value of [`ANNOTATION`].
    pub fn text(&self) -> String {
        serde_json::to_string(self).unwrap_or_default()
    }

    fn variables_after(&self, project: &v1::ComposeProject) -> BTreeMap<String, bool> {
        let mut all = self.secret.clone();
        all.extend(project.plain_variables.iter().map(|name| (name.clone(), false)));
        all.extend(project.secret_variables.iter().map(|name| (name.clone(), true)));
        all
    }

    /// The options for a request. `name` is that of the deployment, or empty.
    pub fn options(&self, name: &str, project: &v1::ComposeProject) -> Options {
        let paths = |paths: &[String]| paths.iter().map(|path| normalise(path)).collect::<Vec<_>>();
        let choice = |(path, is_shipped): (&String, &bool)| {
            (path.clone(), if *is_shipped { Choice::Ship } else { Choice::Volume })
        };
        let variables = self.variables_after(project);
        let named = |wanted: bool| -> BTreeSet<String> {
            variables.iter().filter(|own| *own.1 == wanted).map(|own| own.0.clone()).collect()
        };
        Options {
            name: Some(name.to_owned()).filter(|name| !name.is_empty()),
            folder: project.folder.clone(),
            files: paths(&project.compose_files),
            env_files: paths(&project.env_files),
            project_directory: Some(&project.project_directory)
                .filter(|path| !path.is_empty())
                .map(|path| normalise(path)),
            profiles: project.profiles.clone(),
            stored: self.shipped.iter().map(choice).collect(),
            ship: paths(&project.ship).into_iter().collect(),
            volume: paths(&project.volume).into_iter().collect(),
            secret: named(true),
            plain: named(false),
            values: self.values.clone().into_iter().chain(values::given(project)).collect(),
            is_of_source: false,
        }
    }

    /// The choices after a request. Those of paths that are no longer mounted stay, because their volumes do.
    #[must_use]
    pub fn after(
        &self,
        (project, unset): (&v1::ComposeProject, &[String]),
        translation: &Translation,
    ) -> Self {
        let mut after = Self { secret: self.variables_after(project), ..self.clone() };
        after.values.clone_from(&translation.site_values);
        let choices = translation.stored.iter();
        after.shipped.extend(choices.map(|(path, choice)| (path.clone(), *choice == Choice::Ship)));
        if !project.host_selector.is_empty() || unset.iter().any(|field| field == HOST_SELECTOR) {
            after.host_selector.clone_from(&project.host_selector);
        }
        after
    }

    /// The meaning of each relative path of a translation, compared with these choices.
    pub fn outcomes(&self, translation: &Translation) -> Vec<v1::PathOutcome> {
        let outcome = |(path, choice): (&String, &Choice)| {
            let shipped = *choice == Choice::Ship;
            v1::PathOutcome {
                path: path.clone(),
                shipped,
                volume: translation.volumes.get(path).cloned().unwrap_or_default(),
                changed: self.shipped.get(path) == Some(&!shipped),
            }
        };
        translation.choices.iter().map(outcome).collect()
    }

    /// The manifest of the package, with the labels that its host must have.
    pub fn manifest(&self, translation: &Translation, bindings: Bindings<'_>) -> Value {
        let mut manifest = translation.package(bindings);
        for application in manifest["spec"]["applications"].as_array_mut().into_iter().flatten() {
            for (key, value) in &self.host_selector {
                application["hostSelector"][key] = value.as_str().into();
            }
        }
        manifest
    }
}

impl PathKind {
    /// The facts that a request has about the path; `None` if it is missing.
    pub fn to_proto(&self) -> Option<v1::MountedPath> {
        let (is_folder, size_bytes, files, data) = match self.clone() {
            Self::Missing => return None,
            Self::File { bytes } => (false, bytes, 0, None),
            Self::Folder { bytes, files, data } => (true, bytes, files, data),
        };
        let data_file = data.unwrap_or_default();
        Some(v1::MountedPath { is_folder, size_bytes, files, data_file, ..Default::default() })
    }
}

impl From<&v1::MountedPath> for PathKind {
    fn from(path: &v1::MountedPath) -> Self {
        let (bytes, files) = (path.size_bytes, path.files);
        let data = Some(path.data_file.clone()).filter(|file| !file.is_empty());
        if path.is_folder { Self::Folder { bytes, files, data } } else { Self::File { bytes } }
    }
}

/// Rejects the options that a Compose project does not take.
///
/// # Errors
/// `INVALID_OPTION`, or `FIELD` for the name.
pub fn check(request: &v1::DeployRequest, project: &v1::ComposeProject) -> Result<(), Rejection> {
    if !request.name.is_empty() {
        name_in("name", &request.name)?;
    }
    let settings = request.settings.clone().unwrap_or_default();
    let given = [
        ("app", !request.app.is_empty()),
        ("partitions", request.partitions.is_some()),
        ("env", !request.env.is_empty()),
        ("cpu_millis", request.cpu_millis.is_some()),
        ("memory_bytes", request.memory_bytes.is_some()),
        ("settings", settings != v1::ApplicationSettings::default()),
        ("follows_certified", request.follows_certified.is_some()),
        ("profile", request.profile.is_some()),
        ("parameters", !request.parameters.is_empty()),
    ];
    if let Some((field, _)) = given.into_iter().find(|(_, is_given)| *is_given) {
        let message = format!("a Compose project does not take {field}");
        return Err(invalid(field, message, "leave it out, and change the Compose file instead"));
    }
    let is_known = |field: &&String| {
        [HOST_SELECTOR, "cpu", "memory", "replicas", "max-unavailable"].contains(&field.as_str())
            || ["env.", "label.", values::UNSET].iter().any(|start| field.starts_with(start))
    };
    if let Some(field) = request.unset.iter().find(|field| !is_known(field)) {
        let message =
            format!("{} cannot be removed from a Compose project", crate::path::quoted(field));
        let remedy = "write var.NAME, host-selector, max-unavailable, label.KEY, or for overrides env.NAME, cpu, memory or replicas";
        return Err(invalid("unset", message, remedy));
    }
    values::check(project)?;
    let plain: BTreeSet<_> = project.plain_variables.iter().collect();
    match project.secret_variables.iter().find(|name| plain.contains(name)) {
        Some(name) => {
            let message = format!("{} is named as secret and as plain", crate::path::quoted(name));
            Err(invalid("plain_variables", message, "name it once"))
        }
        None => Ok(()),
    }
}

/// Whether a package version was generated from a Compose file.
pub fn is_generated(package: &Package) -> bool {
    package.meta.annotations.contains_key(ANNOTATION)
}

/// Whether a package version was generated, or applied from the output of `muster convert`.
fn is_of_compose(package: &Package) -> bool {
    is_generated(package) || deployed::is_translated(package)
}

/// Rejects a name that a deployment or package of another origin has.
///
/// # Errors
/// `INVALID_OPTION`.
pub fn check_name(state: &State, tenant: &Name, name: &Name) -> Result<(), Rejection> {
    let taken = |message: String, kind: &str| {
        invalid(
            "name",
            message,
            format!("choose another name with --name, or delete that {kind} first"),
        )
    };
    let foreign =
        state.packages_of(tenant).find(|own| own.meta.name == *name && !is_of_compose(own));
    if let Some(row) = state.deployment(tenant, name)
        && (row.spec.package != *name
            || !state.package_of(tenant, &row.spec).is_some_and(is_of_compose))
    {
        let (package, version) = (&row.spec.package, &row.spec.version);
        let message = format!(
            "deployment {name} runs {package}@{version}, which is not from this Compose project"
        );
        return Err(taken(message, "deployment"));
    }
    foreign.map_or(Ok(()), |package| {
        let message = format!("package {name}@{} is not from a Compose file", package.version);
        Err(taken(message, "package"))
    })
}

/// A version that follows from a content.
pub fn version_of(content: &[u8]) -> String {
    format!("compose-{:.12}", hex::encode(Sha256::digest(content)))
}

/// Names the version of a package, whose images are digests. Returns it with the change that stores it, which has the
/// differences from the version that the deployment has; no change if that is the same. Warnings follow.
///
/// # Errors
/// If an application is invalid.
pub fn package(
    (schema, state): (&Schema, &State),
    (tenant, name): (&Name, &Name),
    (draft, choices, images): (v1::Document, &Choices, &[ServiceImage]),
) -> Result<(String, Option<Change>, Vec<v1::Warning>), Rejection> {
    let Some(Draft::Package(mut draft)) = draft.draft else {
        return Err(Code::Empty.reject("the project has no package"));
    };
    let joined = super::network::join_for_earlier_hosts(state, (tenant, name), &mut draft);
    for application in &mut draft.applications {
        // A deploy has to work while the control nodes are being upgraded.
        if state.is_before(18) {
            let volumes = application.process.iter_mut().flat_map(|process| &mut process.volumes);
            volumes.for_each(|volume| volume.external = false);
        }
        // In the form of a stored one, with which it is compared. The log reports what is invalid.
        if let Ok(read) = convert::package::application_from_proto(application.clone()) {
            *application = convert::package::application_to_proto(&read);
        }
    }
    let current = state.deployment(tenant, name).map(|row| row.spec.version.clone());
    let deployed = current.as_ref().and_then(|own| stored(state, tenant, name.as_str(), own));
    let mut warnings = deferred::defer(&mut draft, deployed.as_ref());
    let is_joined = joined.is_some();
    warnings.extend(joined);
    // Fields that a later release adds are left out of these bytes while they are unset, so the version stays.
    let mut content: Vec<u8> = draft.applications.iter().flat_map(encoded).collect();
    // Another tag of the same image is another version, so that the stored names are those of the last deploy.
    let names = images.iter().map(|image| (image.application.as_str(), image.name.as_str()));
    let names = Value::from_iter(names).to_string();
    content.extend(names.bytes().chain(choices.values_text().bytes()));
    content.extend(keep_idle_names(&mut draft));
    let (version, known) = loop {
        let version = version_of(&content);
        match stored(state, tenant, name.as_str(), &version) {
            Some(taken) if taken.applications != draft.applications => content.push(0),
            known => break (version, known),
        }
    };
    let resource = |version: &str| format!("tenants/{tenant}/packages/{name}/versions/{version}");
    let mut meta = known.and_then(|package| package.meta).unwrap_or_default();
    let was_joined = meta.annotations.remove(JOINED_NETWORKS_ANNOTATION).is_some();
    let has_new_inputs = losses::has_new_inputs(&draft.annotations, &meta.annotations);
    if current.as_ref() == Some(&version) && !has_new_inputs && was_joined == is_joined {
        return Ok((version, None, warnings));
    }
    (draft.resource, draft.if_revision) = (resource(&version), Some(meta.revision));
    draft.labels.extend(meta.labels);
    draft.annotations = meta.annotations.into_iter().chain(draft.annotations).collect();
    draft.annotations.insert(ANNOTATION.to_owned(), choices.text());
    draft.annotations.insert(IMAGES_ANNOTATION.to_owned(), names);
    super::sources::record_project((state, tenant), &mut draft, (images, deployed.as_ref()));
    if is_joined {
        draft.annotations.insert(JOINED_NETWORKS_ANNOTATION.to_owned(), "true".to_owned());
    }
    let before = current.and_then(|version| {
        Present::read(schema, state, &Target { kind: Kind::Package, resource: resource(&version) })
    });
    let document = v1::Document { draft: Some(Draft::Package(draft)) };
    let mut change = Change::new(schema, before.as_ref(), document);
    change.fields.retain(|change| change.field.starts_with("spec.applications"));
    Ok((version, Some(change), warnings))
}

/// In a shared network, idle services keep their names from other projects, so they are part of the version.
fn keep_idle_names(draft: &mut v1::PackageDraft) -> Vec<u8> {
    let mut networks = draft
        .applications
        .iter()
        .filter_map(|application| application.process.as_ref()?.network.as_ref());
    if networks.all(|network| network.shared.is_empty()) {
        draft.annotations.remove(model::IDLE_SERVICES_ANNOTATION);
    }
    draft.annotations.get(model::IDLE_SERVICES_ANNOTATION).cloned().unwrap_or_default().into_bytes()
}

fn encoded(application: &v1::Application) -> Vec<u8> {
    prost_reflect::prost::Message::encode_length_delimited_to_vec(application)
}

/// The change of the deployment. `state` has the package version.
///
/// # Errors
/// `INVALID_OPTION` if a new deployment has no targets.
pub fn deployment(
    (schema, state): (&Schema, &State),
    request: &v1::DeployRequest,
    (name, version): (&Name, &str),
    choices: &Choices,
) -> Result<Vec<Change>, Rejection> {
    let request = v1::DeployRequest { name: name.to_string(), ..request.clone() };
    let source = Source::Compose(name.clone(), version.to_owned());
    let mut changes = super::deploy(schema, state, &request, &source)?;
    for change in &mut changes {
        if let Some((annotations, _)) = crate::change::metadata(&mut change.document) {
            annotations.insert(ANNOTATION.to_owned(), choices.text());
        }
    }
    Ok(changes)
}

/// The warning about a link in a shipped folder whose target is outside it. `inner` is the link's path in the folder.
pub fn check_link(shipped: &Shipped, inner: &str, target: &str) -> Option<v1::Warning> {
    let from_the_top = normalise(&format!("{inner}/../{target}"));
    let leaves = target.starts_with('/') || from_the_top.split('/').next() == Some("..");
    let (file, line, path) = (&shipped.place.file, shipped.place.line, &shipped.path);
    leaves.then(|| v1::Warning {
        resource: String::new(),
        code: "LINK_LEAVES".to_owned(),
        message: format!(
            "{file}:{line}: {path}/{inner} is a link out of the folder; the link is shipped, but not its target"
        ),
    })
}
