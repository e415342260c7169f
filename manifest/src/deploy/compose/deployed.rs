//! The versions that the deployment of a Compose project has had: their images, and their differences.

use super::{Choices, IMAGES_ANNOTATION, losses::annotation};
use crate::import::compose::ServiceImage;
use api::{convert::package::application_to_proto, v1};
use model::{AppliedSpec, DeploymentSpec, Digest, ManagedKey, Name, Package, State};
use std::collections::BTreeMap;

/// Whether a version is the translation of a Compose file. A deploy of one image makes a version that inherits the
/// annotations, which then name another image than it has.
pub fn is_translated(package: &Package) -> bool {
    let hash = package.version.strip_prefix("compose-");
    hash.is_some_and(|hash| hash.len() == 12 && hex::decode(hash).is_ok())
}

/// The name of each application's image, as the Compose file has it.
pub fn image_names(package: &Package) -> BTreeMap<String, String> {
    if !is_translated(package) {
        return BTreeMap::new();
    }
    annotation(&package.meta.annotations, IMAGES_ANNOTATION)
}

/// The version that a Git source had applied before the deployment was changed by hand.
fn before_drift<'a>(state: &'a State, tenant: &Name, name: &Name) -> Option<&'a Package> {
    let managed = state.managed(tenant, &ManagedKey::Deployment(name.clone()))?;
    let AppliedSpec::Deployment(spec) = &managed.drift.as_ref()?.applied.as_ref()?.spec else {
        return None;
    };
    state.package(tenant, &spec.package, &spec.version)
}

/// The names and digests of the images that a deployment has from its Compose file. The names are stored with the version,
/// so a rollback brings back both.
#[derive(Clone, Debug, Default)]
pub struct DeployedImages(Vec<(ImageUse, Digest)>);

/// An application, and the name of its image.
type ImageUse = (String, String);

impl DeployedImages {
    /// Those of the last translated version of a deployment, and then those from Git; none if it does not exist.
    pub fn of(state: &State, tenant: &Name, name: &Name) -> Self {
        let specs = state.deployment(tenant, name).into_iter().flat_map(|row| {
            std::iter::once(&row.spec).chain(row.revisions.iter().rev().map(|own| &own.spec))
        });
        let last = specs
            .filter_map(|spec| state.package(tenant, &spec.package, &spec.version))
            .find(|package| is_translated(package));
        let mut all = Vec::new();
        for package in last.into_iter().chain(before_drift(state, tenant, name)) {
            let names = image_names(package);
            all.extend(package.applications.iter().filter_map(|own| {
                let (_, digest) = own.artifacts.iter().find(|(role, _)| role.as_str() == "main")?;
                Some(((own.name.to_string(), names.get(own.name.as_str())?.clone()), *digest))
            }));
        }
        Self(all)
    }

    /// The digest that a service has under its image's name, or else that of another service with this name. So a new or
    /// renamed service gets the image that the project runs already.
    pub fn digest(&self, image: &ServiceImage) -> Option<Digest> {
        let mut all = self.0.iter();
        let own = all.find(|((of, name), _)| *of == image.application && *name == image.name);
        own.map(|(_, digest)| *digest).or_else(|| self.named(&image.name))
    }

    /// The digest of the first service whose image has this name.
    pub fn named(&self, image: &str) -> Option<Digest> {
        self.0.iter().find(|((_, name), _)| name == image).map(|(_, digest)| *digest)
    }
}

impl Choices {
    /// These choices without those that were made by hand since a Git source applied the deployment. The choices of paths
    /// stay, because volumes may have data by now.
    #[must_use]
    pub fn without_drift(&self, state: &State, tenant: &Name, name: &Name) -> Self {
        let Some(package) = before_drift(state, tenant, name) else { return self.clone() };
        let Self { secret, host_selector, .. } = Self::read(&package.meta.annotations);
        Self { secret, host_selector, ..self.clone() }
    }
}

/// Whether two specs have versions of one Compose project that differ only by moved tags and by the choices of paths.
pub(crate) fn is_same_project(state: &State, tenant: &Name, specs: [&DeploymentSpec; 2]) -> bool {
    let packages = specs.map(|spec| state.package(tenant, &spec.package, &spec.version));
    let [Some(was), Some(is)] = packages else { return false };
    let names = image_names(was);
    if names.is_empty() || names != image_names(is) {
        return false;
    }
    let [before, after] = [was, is].map(|own| Choices::read(&own.meta.annotations).shipped);
    let has_other_paths =
        before.iter().any(|(path, choice)| after.get(path).is_some_and(|now| now != choice));
    let plain = |package: &Package| -> Vec<v1::Application> {
        let mut all: Vec<_> = package.applications.iter().map(application_to_proto).collect();
        for application in &mut all {
            application.artifacts.remove("main");
            if let Some(process) = application.process.as_mut().filter(|_| has_other_paths) {
                process.volumes.clear();
            }
        }
        all
    };
    plain(was) == plain(is)
}
