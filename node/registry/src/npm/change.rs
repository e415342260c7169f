//! Changes a package by compare-and-set on the digest of its metadata.

use super::{IN_MEMORY_BYTES, NpmAccess, NpmStore, PUBLISHED, REMOVED, of_npm};
use crate::spool::of_io;
use artifact::npm::{METADATA_BYTES_MAX, NpmError, Packument};
use model::{
    Blob, CatalogCommand, Command, ContentDigest, ContentManifest, ContentName, ContentReplacement,
    ContentValue, NPM_METADATA, Name, State, limits::TAG_MAX_BYTES, npm_tag, npm_unpublished_tag,
};
use node_core::{audit_log::commands::COPIED, blocking::aside, limits::WorkPermit};
use std::{
    collections::BTreeSet,
    io::{self, BufWriter, Seek, Write},
    sync::Arc,
};
use tonic::{Code, Status};

const TARBALL: &str = "application/gzip";
/// The content behind the tags of unpublished versions, and its media type.
const MARK: (&[u8], &str) = (b"unpublished\n", "text/plain");
/// Most versions that one command marks as unpublished. The metadata has all of them.
const MARKS_MAX: usize = 4_000;

/// Attempts of a change while other nodes change the same package.
const ATTEMPTS: u32 = 64;

type Items = Vec<(ContentName, ContentValue)>;

/// A change of metadata. It also gets a function that tells the versions whose tarball is stored.
pub(super) trait Edit:
    Fn(&mut Packument, &dyn Fn(&str) -> bool) -> Result<(), Status> + Send + Sync + 'static
{
}

impl<F> Edit for F where
    F: Fn(&mut Packument, &dyn Fn(&str) -> bool) -> Result<(), Status> + Send + Sync + 'static
{
}

/// Applies a change on another thread: it may parse every version.
async fn edited(
    mut package: Packument,
    (state, at): (&State, &NpmAccess),
    edit: Arc<impl Edit>,
) -> Result<Packument, Status> {
    let (state, tenant, repository) = (state.clone(), at.tenant.clone(), at.repository());
    let served = move |version: &str| state.npm_tarball(&tenant, &repository, version).is_some();
    aside(move || edit(&mut package, &served).map(|()| package)).await?
}

/// Stored bytes under tags.
fn tagged(tags: impl IntoIterator<Item = String>, blob: Blob, media_type: &str) -> Items {
    let digest = ContentDigest::from(blob.digest);
    let manifest = ContentManifest {
        blob,
        media_type: media_type.to_owned(),
        uses: Vec::new(),
        subject: None,
    };
    let mut items =
        vec![(ContentName::Manifest(digest.clone()), ContentValue::Manifest(Box::new(manifest)))];
    items.extend(
        tags.into_iter().map(|tag| (ContentName::Tag(tag), ContentValue::Tag(digest.clone()))),
    );
    items
}

impl NpmStore {
    /// Applies `edit` to the newest metadata, and stores the result with a tarball.
    pub(super) async fn change(
        &self,
        (at, turn): (&NpmAccess, &WorkPermit),
        tarball: Option<(&str, Blob)>,
        edit: impl Edit,
    ) -> Result<(), Status> {
        let (edit, context) = (Arc::new(edit), self.artifacts.context());
        let _turn = self.turns[at.name.bytes().map(usize::from).sum::<usize>() % self.turns.len()]
            .lock()
            .await;
        for _ in 0..ATTEMPTS {
            let state = self.state().await?;
            let old = self
                .stored((&state, turn), &at.tenant, &at.repository())
                .await?
                .unwrap_or_else(|| Packument::new(&at.name));
            let new = edited(old.clone(), (&state, at), edit.clone()).await?;
            let replacement =
                Box::pin(self.replacement((&state, at), (&old, new), tarball)).await?;
            let Some(replacement) = replacement else { return Ok(()) };
            let command = Command::Catalog(CatalogCommand::ReplaceContent(Box::new(replacement)));
            match context.decided(at.caller.clone(), None, command, self.deadline()).await {
                Err(status) if status.code() == Code::Aborted => {}
                decided => return decided.map(drop),
            }
        }
        Err(Status::unavailable(format!(
            "too many concurrent changes to {}: repeat the command",
            at.name
        )))
    }

    /// Stores the bytes of a change, and returns the names for them; `None` if nothing changes.
    async fn replacement(
        &self,
        (state, at): (&State, &NpmAccess),
        (old, mut new): (&Packument, Packument),
        tarball: Option<(&str, Blob)>,
    ) -> Result<Option<ContentReplacement>, Status> {
        let (tenant, repository) = (at.tenant.clone(), at.repository());
        let stored = |version: &str| state.npm_tarball(&tenant, &repository, version);
        let mut items = Items::new();
        if let Some((version, blob)) = tarball {
            match stored(version) {
                Some(stored) if stored == blob => {}
                Some(_) => return Err(of_npm(NpmError::published_before(&at.name, version))),
                None => items = tagged([npm_tag(version)], blob, TARBALL),
            }
        }
        // A tarball moves the metadata's tag too: others decide by the tarballs that they saw.
        if new == *old && items.is_empty() {
            return Ok(None);
        }
        // Lost metadata lists no versions, but the state may still name their tarballs.
        let known: BTreeSet<&String> =
            old.versions.keys().chain(new.retired.difference(&old.retired)).collect();
        let mut remove: Vec<ContentName> = (known.into_iter())
            .filter(|version| !new.versions.contains_key(*version) && stored(version).is_some())
            .map(|version| ContentName::Tag(npm_tag(version)))
            .collect();
        items.extend(self.marks(&tenant, old, &new).await?);
        new.touch(&self.now());
        new.stamp = new.needs_stamp().then(|| self.stamp(&tenant, *state.globals.restored_at));
        let media_type = match (new.is_copy, new.is_removed) {
            (true, _) => COPIED,
            (false, true) => REMOVED,
            (false, false) => PUBLISHED,
        };
        let blob = self.keep_metadata(&tenant, new).await?;
        items.extend(tagged([NPM_METADATA.to_owned()], blob, media_type));
        let before = state.tagged(&tenant, &repository, NPM_METADATA);
        // A backup may name the old metadata. Named again, it stays as long as other unused content.
        match before {
            Some((digest, _)) if old.is_copy => remove.push(ContentName::Manifest(digest.clone())),
            Some((digest, row)) => {
                items.push((ContentName::Manifest(digest.clone()), row.value.clone()))
            }
            None => {}
        }
        let unchanged = (NPM_METADATA.to_owned(), before.map(|(digest, _)| digest.clone()));
        Ok(Some(ContentReplacement { tenant, repository, unchanged, remove, items }))
    }

    /// Marks newly retired versions in the state, so that they stay away if a restore loses the metadata. The media type
    /// does that for a copy that is removed as a whole.
    async fn marks(
        &self,
        tenant: &Name,
        old: &Packument,
        new: &Packument,
    ) -> Result<Items, Status> {
        let tags: Vec<String> = (new.retired.difference(&old.retired))
            .map(|version| npm_unpublished_tag(version))
            .filter(|tag| tag.len() <= TAG_MAX_BYTES)
            .take(MARKS_MAX)
            .collect();
        if tags.is_empty() || new.is_removed {
            return Ok(Items::new());
        }
        let mut file = self.artifacts.temp_file(IN_MEMORY_BYTES);
        file.write_all(MARK.0).map_err(of_io)?;
        Ok(tagged(tags, self.artifacts.keep_temp_file(tenant, file).await?, MARK.1))
    }

    async fn keep_metadata(&self, tenant: &Name, package: Packument) -> Result<Blob, Status> {
        let (name, mut text) =
            (package.name.clone(), BufWriter::new(self.artifacts.temp_file(IN_MEMORY_BYTES)));
        let written = aside(move || -> io::Result<_> {
            package.write(&mut text)?;
            Ok((text.stream_position()?, text.into_parts().0))
        });
        let (size, text) = written.await?.map_err(of_io)?;
        if size > METADATA_BYTES_MAX as u64 {
            return Err(Status::failed_precondition(format!(
                "the metadata of {name} would have more than 64 MiB"
            )));
        }
        self.artifacts.keep_temp_file(tenant, text).await
    }
}
