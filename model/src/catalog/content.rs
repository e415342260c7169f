//! Content of repositories: the blobs, manifests and tags that clients of a registry push.
//!
//! A row says that a tenant has content under a name. The bytes are on the control nodes' disks, once for all names
//! and tenants.

use crate::{Digest, Image, Name, State, Timestamp, limits::BATCH_MAX};
use serde::{Deserialize, Serialize};
use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
    ops::Bound::{Excluded, Unbounded},
    str::FromStr,
    sync::Arc,
};

/// The path of a repository within its tenant, such as `web` or `shop/cart`.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Repository(Arc<str>);

/// A text that is no path of a repository.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "a repository has 1 to 200 characters: parts of a-z and 0-9, separated by '/', '-', '_' or '.'"
)]
pub struct BadRepository;

impl Repository {
    const BYTES_MAX: usize = 200;

    /// Checks and wraps `text`.
    ///
    /// # Errors
    /// [`BadRepository`] when the text breaks the rule.
    pub fn new(text: &str) -> Result<Self, BadRepository> {
        let fits = text.len() <= Self::BYTES_MAX && text.split('/').all(is_path_part);
        if fits { Ok(Self(text.into())) } else { Err(BadRepository) }
    }

    /// The path as text.
    pub fn as_str(&self) -> &str {
        &self.0
    }

    /// The repository of an npm package.
    pub fn of_npm(package: &str) -> Self {
        Self(format!("{}{package}", super::npm::PREFIX).into())
    }

    /// The name of the npm package that it holds.
    pub fn npm_package(&self) -> Option<&str> {
        self.0.strip_prefix(super::npm::PREFIX)
    }

    /// The lowest path in order, for the start of ranges.
    pub fn first() -> Self {
        Self("".into())
    }
}

/// Letters and digits, in runs that `.`, `_`, `__` or dashes separate.
fn is_path_part(text: &str) -> bool {
    let plain = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit();
    let between = text.split(plain).filter(|separator| !separator.is_empty());
    let known = |separator: &str| {
        matches!(separator, "." | "_" | "__") || separator.bytes().all(|c| c == b'-')
    };
    text.starts_with(plain) && text.ends_with(plain) && between.into_iter().all(known)
}

impl fmt::Display for Repository {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl fmt::Debug for Repository {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

/// A digest as clients of a registry write it: `sha256:` or `sha512:` and lower-case hex digits.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct ContentDigest(Arc<str>);

/// A text that is no such digest.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("a digest is sha256: with 64 or sha512: with 128 lower-case hex digits")]
pub struct BadContentDigest;

impl ContentDigest {
    /// The digest as text.
    pub fn as_str(&self) -> &str {
        &self.0
    }

    /// Whether it is a SHA-512, not a SHA-256.
    pub fn is_sha512(&self) -> bool {
        self.0.starts_with("sha512:")
    }
}

impl From<Digest> for ContentDigest {
    fn from(digest: Digest) -> Self {
        Self(digest.to_string().into())
    }
}

impl FromStr for ContentDigest {
    type Err = BadContentDigest;

    fn from_str(text: &str) -> Result<Self, BadContentDigest> {
        let digits = match text.split_once(':') {
            Some(("sha256", digits)) if digits.len() == 64 => digits,
            Some(("sha512", digits)) if digits.len() == 128 => digits,
            _ => return Err(BadContentDigest),
        };
        let is_digit = |c: u8| c.is_ascii_digit() || (b'a'..=b'f').contains(&c);
        if digits.bytes().all(is_digit) { Ok(Self(text.into())) } else { Err(BadContentDigest) }
    }
}

impl fmt::Display for ContentDigest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl fmt::Debug for ContentDigest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

/// The name of content in its repository.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum ContentName {
    /// A layer, a configuration or another blob.
    Blob(ContentDigest),
    /// A manifest or an index.
    Manifest(ContentDigest),
    /// A tag.
    Tag(String),
}

impl fmt::Display for ContentName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Blob(digest) => write!(f, "blob {digest}"),
            Self::Manifest(digest) => write!(f, "manifest {digest}"),
            Self::Tag(tag) => write!(f, "tag {tag}"),
        }
    }
}

/// The content behind a name.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum ContentValue {
    /// Bytes.
    Blob(Blob),
    /// A manifest or an index.
    Manifest(Box<ContentManifest>),
    /// The manifest that a tag names.
    Tag(ContentDigest),
}

/// Stored bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Blob {
    /// Their identity on the control nodes.
    pub digest: Digest,
    /// Their number.
    pub size_bytes: u64,
}

/// A manifest or an index. Its bytes have everything else.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct ContentManifest {
    /// Its bytes.
    pub blob: Blob,
    /// Its media type, as the client sent it.
    pub media_type: String,
    /// The blobs and manifests that it names.
    pub uses: Vec<ContentName>,
    /// The manifest that it is about, such as the image that it signs. That one need not exist.
    pub subject: Option<ContentDigest>,
}

/// Content under one name.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Content {
    /// Time of the last push.
    pub since: Timestamp,
    /// The content behind the name.
    pub value: ContentValue,
    /// Whether it belongs to a distribution of Kubernetes that an admin has stored.
    pub is_chosen: crate::Added<1828, bool>,
}

impl Content {
    /// Its bytes; `None` for a tag.
    pub fn blob(&self) -> Option<Blob> {
        match &self.value {
            ContentValue::Blob(blob) => Some(*blob),
            ContentValue::Manifest(manifest) => Some(manifest.blob),
            ContentValue::Tag(_) => None,
        }
    }
}

/// After all tags: none has a character above `~`.
const TAGS_END: &str = "\u{7f}";

/// Key of a content row: tenant, repository, name.
pub type ContentKey = (Name, Repository, ContentName);

/// The size of stored bytes, and the number of rows of a tenant that need them.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub(crate) struct BlobUse {
    size_bytes: u64,
    rows: u32,
}

impl State {
    /// The content of a repository, in order: blobs, manifests, tags.
    pub fn contents_of(
        &self,
        tenant: &Name,
        repository: &Repository,
    ) -> impl DoubleEndedIterator<Item = (&ContentName, &Content)> + use<'_> {
        let first = ContentName::Blob(ContentDigest("".into()));
        let last = ContentName::Tag(TAGS_END.to_owned());
        let at = |name| (tenant.clone(), repository.clone(), name);
        self.contents.range(at(first)..at(last)).map(|((.., name), row)| (name, row))
    }

    /// The content that a tag or a manifest of the repository names, or whose subject is there.
    pub fn used_content(&self, tenant: &Name, repository: &Repository) -> BTreeSet<ContentName> {
        let mut used = BTreeSet::new();
        for (name, row) in self.contents_of(tenant, repository) {
            match &row.value {
                ContentValue::Blob(_) => {}
                ContentValue::Manifest(manifest) => {
                    used.extend(manifest.uses.iter().cloned());
                    let subject = manifest.subject.clone().map(ContentName::Manifest);
                    let is_there = |subject| {
                        self.contents.contains(&(tenant.clone(), repository.clone(), subject))
                    };
                    if subject.is_some_and(is_there) {
                        used.insert(name.clone());
                    }
                }
                ContentValue::Tag(manifest) => {
                    used.insert(ContentName::Manifest(manifest.clone()));
                }
            }
        }
        used
    }

    /// Content that was pushed before `limit` and that nothing uses, by repository; at most a batch from each.
    pub fn unused_content(
        &self,
        limit: Timestamp,
    ) -> BTreeMap<(Name, Repository), Vec<ContentName>> {
        let mut old: BTreeMap<_, Vec<ContentName>> = BTreeMap::new();
        for ((tenant, repository, name), row) in self.contents.iter() {
            if row.since <= limit && !matches!(name, ContentName::Tag(_)) {
                old.entry((tenant.clone(), repository.clone())).or_default().push(name.clone());
            }
        }
        old.retain(|(tenant, repository), names| {
            let used = self.used_content(tenant, repository);
            names.retain(|name| !used.contains(name));
            names.truncate(BATCH_MAX);
            !names.is_empty()
        });
        old
    }

    /// The tags of a repository after `last`, in order.
    pub fn tags_after(
        &self,
        tenant: &Name,
        repository: &Repository,
        last: &str,
    ) -> impl Iterator<Item = &str> + use<'_> {
        let at = |name| (tenant.clone(), repository.clone(), name);
        let first = Excluded(at(ContentName::Tag(last.to_owned())));
        let last = Excluded(at(ContentName::Tag(TAGS_END.to_owned())));
        self.contents.range((first, last)).filter_map(|((.., name), _)| match name {
            ContentName::Tag(tag) => Some(tag.as_str()),
            ContentName::Blob(_) | ContentName::Manifest(_) => None,
        })
    }

    /// The repository after `last`, or the first one.
    pub fn repository_after(
        &self,
        last: Option<&(Name, Repository)>,
    ) -> Option<(Name, Repository)> {
        let after = match last.cloned() {
            Some((tenant, repository)) => {
                Excluded((tenant, repository, ContentName::Tag(TAGS_END.to_owned())))
            }
            None => Unbounded,
        };
        let next = self.contents.range((after, Unbounded)).next();
        next.map(|((tenant, repository, _), _)| (tenant.clone(), repository.clone()))
    }

    /// A manifest that names this content.
    pub(crate) fn user_of_content(
        &self,
        tenant: &Name,
        repository: &Repository,
        name: &ContentName,
    ) -> Option<&ContentName> {
        let mut all = self.contents_of(tenant, repository);
        let user = all.find(|(_, row)| match &row.value {
            ContentValue::Manifest(manifest) => manifest.uses.contains(name),
            ContentValue::Blob(_) | ContentValue::Tag(_) => false,
        });
        user.map(|(user, _)| user)
    }

    /// The tags of a manifest.
    pub(crate) fn tags_of(
        &self,
        tenant: &Name,
        repository: &Repository,
        name: &ContentName,
    ) -> Vec<ContentName> {
        let ContentName::Manifest(manifest) = name else { return Vec::new() };
        let of =
            |row: &Content| matches!(&row.value, ContentValue::Tag(tagged) if tagged == manifest);
        let tags = self.contents_of(tenant, repository).filter(|(_, row)| of(row));
        tags.map(|(tag, _)| tag.clone()).collect()
    }

    /// The size of bytes that a tenant has, under whatever name.
    pub fn blob_size(&self, tenant: &Name, digest: Digest) -> Option<u64> {
        let found = self.index.blobs.get(&(digest, tenant.clone()));
        found.map(|blob| blob.size_bytes)
    }

    /// All bytes that the control nodes have to keep, each with a tenant and its size.
    pub fn blobs(&self) -> impl Iterator<Item = (Digest, &Name, u64)> {
        self.index.blobs.iter().map(|((digest, tenant), blob)| (*digest, tenant, blob.size_bytes))
    }

    /// Whether a tenant needs these bytes.
    pub fn needs_blob(&self, digest: Digest) -> bool {
        let after = self.index.blobs.range((digest, Name::first())..).next();
        after.is_some_and(|((found, _), _)| *found == digest)
    }

    /// Writes or removes an image.
    pub(crate) fn put_image(&mut self, key: (Name, Digest), image: Option<Arc<Image>>) {
        let before = self.images.get_arc(&key).cloned();
        self.move_blobs(&key.0, before.iter().flat_map(|image| image.blobs()), false);
        self.move_blobs(&key.0, image.iter().flat_map(|image| image.blobs()), true);
        match image {
            Some(image) => self.images.put_arc(key, image),
            None => drop(self.images.remove(&key)),
        }
    }

    /// Writes or removes content.
    pub(crate) fn put_content(&mut self, key: ContentKey, content: Option<Arc<Content>>) {
        let before = self.contents.get_arc(&key).cloned();
        self.move_blobs(&key.0, before.iter().filter_map(|content| content.blob()), false);
        self.move_blobs(&key.0, content.iter().filter_map(|content| content.blob()), true);
        match content {
            Some(content) => self.contents.put_arc(key, content),
            None => drop(self.contents.remove(&key)),
        }
    }

    pub(crate) fn move_blobs(
        &mut self,
        tenant: &Name,
        blobs: impl Iterator<Item = Blob>,
        needed: bool,
    ) {
        for Blob { digest, size_bytes } in blobs {
            let at = (digest, tenant.clone());
            let mut blob = self.index.blobs.get(&at).copied().unwrap_or_default();
            blob.size_bytes = size_bytes;
            blob.rows = if needed { blob.rows + 1 } else { blob.rows.saturating_sub(1) };
            match blob.rows {
                0 => self.index.blobs.remove(&at),
                _ => self.index.blobs.insert(at, blob),
            };
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn paths_of_repositories_follow_the_distribution_specification() {
        for good in ["web", "a/b/c", "a-b", "a--b", "a.b_c__d", "0", "x/0a"] {
            assert!(Repository::new(good).is_ok(), "{good}");
        }
        let long = "a".repeat(201);
        for bad in
            ["", "/", "a/", "/a", "a//b", "-a", "a-", "A", "a..b", "a___b", "a._b", "ä", &long]
        {
            assert_eq!(Repository::new(bad), Err(BadRepository), "{bad}");
        }
    }

    #[test]
    fn digests_have_one_spelling() {
        let (short, long) = ("0a".repeat(32), "0a".repeat(64));
        for good in [format!("sha256:{short}"), format!("sha512:{long}")] {
            assert_eq!(good.parse::<ContentDigest>().unwrap().as_str(), good);
        }
        let upper = short.to_uppercase();
        for bad in
            [format!("sha256:{long}"), format!("sha256:{upper}"), format!("md5:{short}"), short]
        {
            assert_eq!(bad.parse::<ContentDigest>(), Err(BadContentDigest), "{bad}");
        }
    }
}
