//! The names with which the images of a package were deployed. A digest does not tell: several repositories may hold it.

use crate::{ContentName, Digest, Name, Package, Repository, State};

/// The annotation with these names, as words `REPOSITORY:TAG@DIGEST`. It has only repositories of the tenant.
pub const SOURCES_ANNOTATION: &str = "muster/image-sources";

/// The repository, the tag and the digest in a word of [`SOURCES_ANNOTATION`].
pub fn image_source(word: &str) -> Option<(Repository, &str, Digest)> {
    let (name, digest) = word.split_once('@')?;
    let (repository, tag) = name.split_once(':')?;
    Some((Repository::new(repository).ok()?, tag, digest.parse().ok()?))
}

impl Package {
    /// The [sources](image_source) of its images, as far as they are recorded.
    pub fn image_sources(&self) -> impl Iterator<Item = (Repository, &str, Digest)> {
        let words = self.meta.annotations.get(SOURCES_ANNOTATION).map_or("", String::as_str);
        words.split(' ').filter_map(image_source)
    }
}

impl State {
    /// The repositories that have a manifest.
    pub fn repositories_with(&self, tenant: &Name, digest: Digest) -> Vec<Repository> {
        let (mut all, name) = (self.repositories_of(tenant), ContentName::Manifest(digest.into()));
        all.retain(|own| self.contents.contains(&(tenant.clone(), own.clone(), name.clone())));
        all
    }
}
