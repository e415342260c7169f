//! Digests for the names of images, in a plan that may not ask any registry.

use crate::changes::Options;
use api::{
    convert::package::{application_from_proto, application_to_proto},
    v1::{self, document::Draft},
};
use manifest::{Target, image_fields, pin_image, pod_image_fields};
use model::{Blob, Digest, Image, Key, Name, Package, State, pinned_image};
use node_core::grpc_status::rejected;
use node_registry::{Artifacts, ImageDescription};
use sha2::{Digest as _, Sha256};
use tonic::Status;

/// Replaces each name in a draft by the digest of a registered image, or else by that of a stand-in.
pub(super) fn fill(
    (state, registry): (&State, Option<&Artifacts>),
    tenant: &Name,
    draft: &mut v1::Document,
    options: &mut Options,
) -> Result<(), Status> {
    let resource = Target::of(draft).map(|target| target.resource).unwrap_or_default();
    let (stored, newest) = versions(state, &resource);
    let applications = match &draft.draft {
        Some(Draft::Package(package)) => package.applications.clone(),
        _ => Vec::new(),
    };
    let image = |digest: Digest| state.images.get(&(tenant.clone(), digest));
    for field in image_fields(draft) {
        let name = field.text.clone();
        if name.starts_with("sha256:") || name.starts_with(['.', '/']) {
            continue;
        }
        let known = registry.and_then(|registry| registry.known_tag(tenant, &name));
        if let Some(known) = known.and_then(|tag| image(tag.digest)) {
            *field.text = known.digest.to_string();
            continue;
        }
        let own = applications.get(field.application as usize);
        let role = if field.migration.is_empty() { "main" } else { field.migration.as_str() };
        let image_in = |package: Option<&Package>| {
            let own = own?;
            let was = package?.applications.iter().find(|was| was.name.as_str() == own.name)?;
            image(*was.artifacts.iter().find(|(known, _)| known.as_str() == role)?.1)
        };
        // A stored version cannot have another image.
        let digest = match image_in(stored) {
            Some(stored) => stored.digest,
            None => {
                let driver = own.map_or(v1::DriverKind::Container, v1::Application::driver);
                let described = stand_in(&name, driver, image_in(newest))?;
                options.registrations.push(described.registration(tenant));
                described.blob.digest
            }
        };
        *field.text = digest.to_string();
        options.warnings.push(not_checked(&resource, &name));
    }
    for field in pod_image_fields(draft) {
        let name = field.text.clone();
        let known = registry.and_then(|registry| registry.known_tag(tenant, &name));
        let known = pinned_image(&name).map(|(_, digest)| digest).or(known.map(|tag| tag.digest));
        let all = stored.into_iter().flat_map(|package| &package.applications);
        let earlier = all.flat_map(|own| own.process.chart.pod_images()).find(|own| own.0 == name);
        let digest = match earlier.map(|(_, digest)| digest).or(known).and_then(image) {
            Some(row) => row.digest,
            None => {
                let described = stand_in(&name, v1::DriverKind::Container, None)?;
                options.registrations.push(described.registration(tenant));
                options.warnings.push(not_checked(&resource, &name));
                described.blob.digest
            }
        };
        pin_image(field.text, &digest.to_string());
    }
    Ok(())
}

fn not_checked(resource: &str, name: &str) -> v1::Warning {
    v1::Warning {
        resource: resource.to_owned(),
        code: "IMAGE_NOT_CHECKED".to_owned(),
        message: format!("this plan does not check the image {name:?}, and uses a stand-in"),
    }
}

/// The package version with this resource name, and the newest version of that package.
fn versions<'a>(state: &'a State, resource: &str) -> (Option<&'a Package>, Option<&'a Package>) {
    let Ok(Key::Package(tenant, name, version)) = api::resource::parse("resource", resource) else {
        return (None, None);
    };
    let own = state.packages_of(&tenant).filter(|package| package.meta.name == name);
    let newest = own.max_by_key(|package| package.meta.uid).map(|package| package.version.clone());
    let find = |version: &str| state.package(&tenant, &name, version);
    (find(&version), newest.as_deref().and_then(find))
}

/// An image like the `earlier` one of its application, so that the plan does not lose that one's ports, volumes and
/// containers.
fn stand_in(
    name: &str,
    driver: v1::DriverKind,
    earlier: Option<&Image>,
) -> Result<ImageDescription, Status> {
    let digest = Digest(Sha256::digest(format!("stand-in for {name}")).into());
    let mut described = ImageDescription::of_volume_content(Blob { digest, size_bytes: 1 })?;
    let mut application = application_to_proto(&described.application);
    let earlier = earlier.map(|row| (application_to_proto(&row.application), &row.parts));
    match earlier.filter(|(own, _)| own.driver() == driver) {
        Some((own, parts)) => (application, described.parts) = (own, parts.0.clone()),
        None if driver == v1::DriverKind::Container => {}
        None => {
            application.set_driver(driver);
            application.limits = Some(v1::Resources { cpu_millis: 100, memory_bytes: 64 << 20 });
        }
    }
    application.artifacts.insert("main".to_owned(), digest.to_string());
    described.application = application_from_proto(application).map_err(rejected)?;
    Ok(described)
}
