//! Stores npm packages: bytes on a majority first, then their names by compare-and-set.

mod upstream;

use super::{Artifacts, aside};
use artifact::npm::{NpmError, Packument, Publication};
use consensus::Ledger;
use futures::TryStreamExt;
use model::{
    Blob, Caller, CatalogCommand, Command, ContentDigest, ContentManifest, ContentName,
    ContentValue, NPM_METADATA, Name, Repository, State, npm_tag,
};
use std::{collections::BTreeMap, sync::Mutex, time::Duration};
use storage::Disk;
use tokio::time::Instant;
use tonic::{Code, Status};

/// Media types of the metadata, so that the state alone tells a copy from a published package.
const PUBLISHED: &str = "application/vnd.muster.npm.published+json";
const COPIED: &str = "application/vnd.muster.npm.copied+json";
const TARBALL: &str = "application/gzip";

const METADATA_BYTES_MAX: usize = 64 << 20;

/// Attempts of a change while other nodes change the same package.
const ATTEMPTS: u32 = 64;

/// The npm packages of all tenants.
pub(crate) struct NpmStore<L: Ledger, D: Disk> {
    artifacts: Artifacts<L, D>,
    /// Changes of one package take turns on this node, so that they conflict only with those of other nodes.
    turns: [tokio::sync::Mutex<()>; 32],
    /// When this node last asked another registry for a package.
    asked: Mutex<BTreeMap<(Name, Repository), Instant>>,
    client: Mutex<Option<(String, reqwest::Client)>>,
}

/// A package, and a caller that may use it.
pub(crate) struct NpmPlace {
    pub(crate) caller: Caller,
    pub(crate) tenant: Name,
    pub(crate) name: String,
}

impl NpmPlace {
    fn repository(&self) -> Repository {
        Repository::of_npm(&self.name)
    }

    pub(crate) fn missing(&self) -> Status {
        Status::not_found(format!("tenant {} has no package {}", self.tenant, self.name))
    }
}

pub(crate) fn of_npm(error: NpmError) -> Status {
    match error {
        NpmError::Invalid(message) => Status::invalid_argument(message),
        NpmError::Missing(message) => Status::not_found(message),
        NpmError::Conflict(message) => Status::already_exists(message),
    }
}

/// Whether a package is a copy from another registry.
pub(crate) fn is_copy(state: &State, tenant: &Name, package: &Repository) -> bool {
    let metadata = state.tagged(tenant, package, NPM_METADATA).map(|(_, row)| &row.value);
    matches!(metadata, Some(ContentValue::Manifest(it)) if it.media_type == COPIED)
}

/// Stored bytes under a tag.
fn tagged(tag: String, blob: Blob, media_type: &str) -> [(ContentName, ContentValue); 2] {
    let digest = ContentDigest::from(blob.digest);
    let manifest = ContentManifest {
        blob,
        media_type: media_type.to_owned(),
        uses: Vec::new(),
        subject: None,
    };
    [
        (ContentName::Manifest(digest.clone()), ContentValue::Manifest(Box::new(manifest))),
        (ContentName::Tag(tag), ContentValue::Tag(digest)),
    ]
}

impl<L: Ledger, D: Disk> NpmStore<L, D> {
    pub(crate) fn new(artifacts: Artifacts<L, D>) -> Self {
        Self {
            artifacts,
            turns: Default::default(),
            asked: Mutex::default(),
            client: Mutex::default(),
        }
    }

    pub(crate) fn artifacts(&self) -> &Artifacts<L, D> {
        &self.artifacts
    }

    pub(crate) fn deadline(&self) -> Instant {
        Instant::now()
            + Duration::from_millis(self.artifacts.context().config.server.call_timeout_ms)
    }

    /// The state with every acknowledged change.
    pub(crate) async fn state(&self) -> Result<State, Status> {
        let context = self.artifacts.context();
        context.linearize(self.deadline()).await?;
        Ok(context.ledger.read(State::clone))
    }

    /// The metadata that a state names.
    pub(crate) async fn stored(
        &self,
        state: &State,
        tenant: &Name,
        repository: &Repository,
    ) -> Result<Option<Packument>, Status> {
        let row = state.tagged(tenant, repository, NPM_METADATA).map(|(_, row)| row);
        let Some((row, blob)) = row.and_then(|row| Some((row, row.blob()?))) else {
            return Ok(None);
        };
        // After a restore the bytes may be gone. A copy is then fetched again, and a package is published again. The
        // revision of a restore is its time in microseconds.
        let is_copy = is_copy(state, tenant, repository);
        let is_from_backup = row.since.0.saturating_mul(1_000) < state.globals.restored_at.0.0;
        if is_copy && !self.artifacts.is_available(tenant, blob).await {
            return Ok(None);
        }
        if is_from_backup && self.artifacts.is_lost(tenant, blob).await {
            return Ok(Some(Packument::lost(repository.npm_package().unwrap_or_default())));
        }
        let parts: Vec<_> =
            self.artifacts.content(tenant, blob, (0, blob.size_bytes)).await?.try_collect().await?;
        aside(move || serde_json::from_slice(&parts.concat()))
            .await?
            .map_err(|error| Status::internal(error.to_string()))
    }

    async fn keep(&self, tenant: &Name, bytes: &[u8]) -> Result<Blob, Status> {
        let mut staging = self.artifacts.stage(self.artifacts.push_id()?).await?;
        staging.append(bytes).await.map_err(super::of_store)?;
        self.artifacts.keep_content(tenant, staging).await
    }

    async fn keep_metadata(
        &self,
        tenant: &Name,
        package: Packument,
    ) -> Result<(Packument, Blob), Status> {
        let (bytes, package) = aside(move || (serde_json::to_vec(&package), package)).await?;
        let bytes = bytes.map_err(|error| Status::internal(error.to_string()))?;
        if bytes.len() > METADATA_BYTES_MAX {
            return Err(Status::failed_precondition(format!(
                "the metadata of {} would have more than 64 MiB",
                package.name
            )));
        }
        Ok((package, self.keep(tenant, &bytes).await?))
    }

    /// Adds a version. Returns its tarball.
    pub(crate) async fn publish(&self, at: &NpmPlace, new: &Publication) -> Result<Blob, Status> {
        let (blob, now) = (self.keep(&at.tenant, &new.tarball).await?, self.now());
        let add = |package: &mut Packument, served: &dyn Fn(&str) -> bool| {
            package.publish(new, served, &now).map_err(of_npm)
        };
        self.change(at, Some((&new.version, blob)), add).await?;
        Ok(blob)
    }

    /// Changes the metadata of a package that the tenant has published.
    pub(crate) async fn edit(
        &self,
        at: &NpmPlace,
        edit: impl Fn(&mut Packument) -> Result<(), NpmError>,
    ) -> Result<Packument, Status> {
        self.change(at, None, |package, _| match package {
            Packument { is_copy: true, .. } => Err(Status::failed_precondition(format!(
                "{} is a copy from another registry",
                at.name
            ))),
            _ if package.versions.is_empty() => Err(at.missing()),
            _ => edit(package).map_err(of_npm),
        })
        .await
    }

    fn now(&self) -> String {
        let ms = i64::try_from(self.artifacts.context().clock.now().0).unwrap_or_default();
        format!("{:.3}", jiff::Timestamp::from_millisecond(ms).unwrap_or_default())
    }

    /// Applies `edit` to the newest metadata, and stores the result with a tarball. `edit` also gets a function that tells
    /// the versions whose tarball is stored.
    async fn change(
        &self,
        at: &NpmPlace,
        tarball: Option<(&str, Blob)>,
        edit: impl Fn(&mut Packument, &dyn Fn(&str) -> bool) -> Result<(), Status>,
    ) -> Result<Packument, Status> {
        let (context, tenant, repository) = (self.artifacts.context(), &at.tenant, at.repository());
        let _turn = self.turns[at.name.bytes().map(usize::from).sum::<usize>() % self.turns.len()]
            .lock()
            .await;
        for _ in 0..ATTEMPTS {
            let state = self.state().await?;
            let before =
                state.tagged(tenant, &repository, NPM_METADATA).map(|(digest, _)| digest.clone());
            let old = self
                .stored(&state, tenant, &repository)
                .await?
                .unwrap_or_else(|| Packument::new(&at.name));
            let served = |version: &str| state.npm_tarball(tenant, &repository, version).is_some();
            let mut new = old.clone();
            edit(&mut new, &served)?;
            let gone =
                old.versions.keys().filter(|it| !new.versions.contains_key(*it) && served(it));
            let mut remove: Vec<_> =
                gone.map(|version| ContentName::Tag(npm_tag(version))).collect();
            if let Some((version, blob)) = tarball
                && state.npm_tarball(tenant, &repository, version).is_some_and(|it| it != blob)
            {
                return Err(of_npm(NpmError::published_before(&at.name, version)));
            }
            let tarball = tarball.filter(|(version, _)| !served(version));
            let mut items: Vec<_> = tarball
                .into_iter()
                .flat_map(|(version, blob)| tagged(npm_tag(version), blob, TARBALL))
                .collect();
            // A tarball moves the metadata's tag too: others decide by the tarballs that they saw.
            if new != old || !items.is_empty() {
                new.touch(&self.now());
                let blob;
                (new, blob) = self.keep_metadata(tenant, new).await?;
                items.extend(tagged(
                    NPM_METADATA.to_owned(),
                    blob,
                    if new.is_copy { COPIED } else { PUBLISHED },
                ));
                // A backup may name the old metadata. Named again, it stays as long as other unused content.
                match state.tagged(tenant, &repository, NPM_METADATA) {
                    Some((digest, _)) if old.is_copy => {
                        remove.push(ContentName::Manifest(digest.clone()))
                    }
                    Some((digest, row)) => {
                        items.push((ContentName::Manifest(digest.clone()), row.value.clone()))
                    }
                    None => {}
                }
            }
            if items.is_empty() {
                return Ok(new);
            }
            let (tenant, repository, unchanged) =
                (tenant.clone(), repository.clone(), (NPM_METADATA.to_owned(), before));
            let command = Command::Catalog(CatalogCommand::ReplaceContent(Box::new(
                model::ContentReplacement { tenant, repository, unchanged, remove, items },
            )));
            match context.decided(at.caller.clone(), None, command, self.deadline()).await {
                Err(status) if status.code() == Code::Aborted => {}
                decided => return decided.map(|_| new),
            }
        }
        Err(Status::unavailable(format!(
            "too many others change {} now: repeat the command",
            at.name
        )))
    }
}
