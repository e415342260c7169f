//! Decides which images of a Compose project are looked up again.
//!
//! A service keeps its digest while the name of its image stays, so that the edit of one service updates no other.

use super::Stack;
use api::v1;
use manifest::{deploy::compose::DeployedImages, image_fields, import::compose::ServiceImage};
use model::{Name, State};
use node_registry::Artifacts;
use std::collections::BTreeSet;

/// The images that a project names, and those that its deployment has.
pub(super) struct Tags {
    /// The image of each application, in the order of the package.
    pub(super) images: Vec<ServiceImage>,
    deployed: DeployedImages,
    /// Whether the request asks to look up all images.
    pull: bool,
    /// The applications that keep their digests.
    kept: BTreeSet<String>,
}

impl Tags {
    pub(super) fn new(
        state: &State,
        (tenant, name): (&Name, &Name),
        images: Vec<ServiceImage>,
        pull: bool,
    ) -> Self {
        let deployed = DeployedImages::of(state, tenant, name);
        Self { images, deployed, pull, kept: BTreeSet::new() }
    }

    /// Whether the request, or a service with this image, asks to look it up again.
    pub(super) fn pulls(&self, name: &str) -> bool {
        self.pull || self.images.iter().any(|image| image.name == name && image.is_always_pulled)
    }

    /// Whether another deploy or a rollback has replaced a kept digest, which this deploy would bring back unasked.
    pub(super) fn is_outdated(&self, state: &State, tenant: &Name, name: &Name) -> bool {
        let now = DeployedImages::of(state, tenant, name);
        let mut kept = self.images.iter().filter(|image| self.kept.contains(&image.application));
        kept.any(|image| now.digest(image) != self.deployed.digest(image))
    }
}

impl Stack {
    /// Replaces the names of the images that are kept by their digests. Returns a warning for each whose tag is known to
    /// have moved. Other registries are not asked.
    pub(super) fn keep_images(&mut self, registry: Option<&Artifacts>) -> Vec<v1::Warning> {
        let tenant = &self.tenant;
        let known = |name: &str| registry?.known_tag(tenant, name);
        let is_pushed = |name: &str| known(name).is_some_and(|tag| tag.is_pushed);
        let mut messages = Vec::new();
        for field in image_fields(&mut self.draft) {
            let Some(image) = self.tags.images.get(field.application as usize) else { continue };
            let Some(digest) = self.tags.deployed.digest(image) else { continue };
            let ServiceImage { application, name, is_always_pulled } = image;
            // A push is the only way to rebuild here, and Docker takes a rebuilt image too.
            let is_own_build = self.builds.iter().any(|build| build.image == *name)
                && (is_pushed(&format!("{tenant}/{name}")) || is_pushed(name));
            if self.tags.pull || *is_always_pulled || is_own_build {
                continue;
            }
            *field.text = digest.to_string();
            self.tags.kept.insert(application.clone());
            if let Some(moved) = known(name).filter(|tag| tag.digest != digest) {
                let (kept, newer) = (field.text.as_str(), moved.digest.to_string());
                messages.push(format!(
                    "service {application} keeps {kept:.19}, although {name} is now {newer:.19}; `muster deploy --pull` updates it"
                ));
            }
        }
        self.warnings("IMAGE_KEPT", messages)
    }

    /// A warning for each service that gets another digest under the same name. All images must be digests by now.
    pub(super) fn updated_images(&mut self) -> Vec<v1::Warning> {
        let mut messages = Vec::new();
        for field in image_fields(&mut self.draft) {
            let Some(image) = self.tags.images.get(field.application as usize) else { continue };
            let Some(digest) = self.tags.deployed.digest(image) else { continue };
            let (before, after) = (digest.to_string(), field.text.as_str());
            if before != after {
                let ServiceImage { application, name, .. } = image;
                messages.push(format!(
                    "service {application} is updated from {before:.19} to {after:.19}, because the tag of {name} has moved"
                ));
            }
        }
        self.warnings("IMAGE_UPDATED", messages)
    }

    pub(super) fn warnings(&self, code: &str, messages: Vec<String>) -> Vec<v1::Warning> {
        let resource = format!("tenants/{}/deployments/{}", self.tenant, self.name);
        let warning =
            |message| v1::Warning { resource: resource.clone(), code: code.to_owned(), message };
        messages.into_iter().map(warning).collect()
    }
}
