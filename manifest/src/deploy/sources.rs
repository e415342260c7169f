//! Records in a package from which repositories its images were deployed: [`SOURCES_ANNOTATION`].

use crate::import::compose::ServiceImage;
use api::v1::{self, deploy_request::Source};
use model::{Digest, Name, Repository, SOURCES_ANNOTATION, State, image_source};
use std::collections::BTreeMap;

fn digest_of(application: &v1::Application) -> Option<Digest> {
    application.artifacts.get("main")?.parse().ok()
}

/// The word for an image, if exactly one of the repositories with its digest is meant, and is not a copy.
fn word(
    (state, tenant): (&State, &Name),
    (tag, digest): (&str, Digest),
    is_meant: impl Fn(&str) -> bool,
) -> Option<String> {
    let mut all: Vec<Repository> = state.repositories_with(tenant, digest);
    all.retain(|own| is_meant(own.as_str()));
    let [only] = all.as_slice() else { return None };
    let registry = only.as_str().split_once('/').map_or("", |(first, _)| first);
    let is_copy = registry.contains('.') || registry.starts_with("localhost");
    (!is_copy).then(|| format!("{only}:{tag}@{digest}"))
}

fn write(annotations: &mut BTreeMap<String, String>, words: &[String]) {
    annotations.remove(SOURCES_ANNOTATION);
    annotations
        .extend((!words.is_empty()).then(|| (SOURCES_ANNOTATION.to_owned(), words.join(" "))));
}

/// Records the image of a request in a new version, beside those of `earlier` that it still has.
pub(super) fn record_image(
    at: (&State, &Name),
    package: &mut v1::Package,
    (image, request): (&v1::Application, &v1::DeployRequest),
    earlier: &str,
) {
    // For a digest, the description has the name with which anybody has stored the image first.
    let is_named = match &request.source {
        Some(Source::Image(name)) => !name.starts_with("sha256:"),
        other => matches!(other, Some(Source::Descriptor(_))),
    };
    let is_meant =
        |own: &str| own.rsplit('/').next().unwrap_or(own).replace(['.', '_'], "-") == image.name;
    let named = digest_of(image).filter(|_| is_named);
    let new = named.and_then(|digest| word(at, (&image.version, digest), is_meant));
    let mut used = Vec::from_iter(package.applications.iter().filter_map(digest_of));
    used.retain(|digest| new.is_none() || Some(*digest) != named);
    let is_used = |own: &&str| image_source(own).is_some_and(|(.., its)| used.contains(&its));
    let kept = earlier.split(' ').filter(is_used).map(str::to_owned);
    let words = Vec::from_iter(kept.chain(new));
    write(&mut package.meta.get_or_insert_default().annotations, &words);
}

/// Records the images of a Compose project. One that is deployed without a record gets none: a deployer keeps such an
/// image without access to its repository.
pub(super) fn record_project(
    at: (&State, &Name),
    draft: &mut v1::PackageDraft,
    (images, deployed): (&[ServiceImage], Option<&v1::Package>),
) {
    let records = deployed.and_then(|own| own.meta.as_ref()?.annotations.get(SOURCES_ANNOTATION));
    let running = deployed.iter().flat_map(|own| &own.applications).filter_map(digest_of);
    let mut unrecorded = Vec::from_iter(running);
    unrecorded.retain(|own| records.is_none_or(|all| !all.contains(&own.to_string())));
    let of_service = |image: &ServiceImage| {
        let application = draft.applications.iter().find(|own| own.name == image.application)?;
        let name = image.name.split('@').next()?;
        let tagged = name.rsplit_once(':').filter(|(_, tag)| !tag.contains('/'));
        let (path, tag) = tagged.unwrap_or((name, "latest"));
        let is_meant =
            |own: &str| path == own || format!("/{path}").ends_with(&format!("/{}/{own}", at.1));
        let digest = digest_of(application).filter(|own| !unrecorded.contains(own))?;
        word(at, (tag, digest), is_meant)
    };
    let words = Vec::from_iter(images.iter().filter_map(of_service));
    write(&mut draft.annotations, &words);
}
