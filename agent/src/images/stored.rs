//! The real images: a blob store, the downloaded files of application images, and one folder per unpacked image.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use artifact::app_image::Manifest;
use artifact::{BlobCheck, ImageLimits, InspectError, Inspector, Store, StoreError};
use futures::FutureExt;
use futures::future::BoxFuture;
use guard::layout::{LAYERS, UNPACKED};
use guard::spec::{ModuleSpec, PodImage};
use model::{Digest, ImageTransfer, Name, WholeLayer};
use storage::{Disk, with_causes};
use tokio::sync::OwnedMutexGuard;

use super::deltas::PendingDelta;
use super::mirror::{Form, Mirror};
use super::modules::UnpackedImage;
use super::uses::Uses;
use super::{HostImages, Passwords};
use crate::config::AgentConfig;
use crate::control::nodes::ControlNodePool;
use crate::download_watch::DownloadProgress;
use crate::downloads::local::{FILES, LocalContent, digest_in_store, digest_of};
use crate::downloads::{Downloader, Fetch, Fetches, ImageError, WithoutLink};
use crate::host::naming::CACHE;
use crate::peers::Peers;

mod accounts;
mod cleanup;
mod download;
mod files;
mod programs;
mod repair;
mod shortcuts;
#[cfg(test)]
mod tests;
mod values;

pub(super) use download::Ask;

/// A download is requested again when its node has sent nothing for this long.
const DOWNLOAD_IDLE: Duration = Duration::from_secs(30);
/// Maximum size of an image's description, in bytes.
const MANIFEST_BYTES_MAX: u64 = 16 << 20;
/// The time in which a fetch notices an import.
const IMPORT_NOTICED: Duration = Duration::from_secs(2);

/// The images of this host.
pub struct StoredImages<D: Disk> {
    pub(super) disk: D,
    pub(super) store: Store<D>,
    inspector: Inspector,
    limits: ImageLimits,
    pub(super) downloader: Downloader,
    pub(super) fetches: Fetches,
    /// The folder of the blob store.
    pub(super) images: PathBuf,
    /// The folder with the caches of images that came file by file.
    files: PathBuf,
    unpacked: PathBuf,
    /// Unpacked layers of container images.
    pub(super) layers: PathBuf,
    /// The driver's cache of compiled modules.
    compiled: PathBuf,
    /// The smallest and the largest chunk that the store takes.
    chunk_bytes: (usize, usize),
    kept: usize,
    /// One lock per image, so that two jobs share a download.
    fetching: Mutex<BTreeMap<Digest, Arc<tokio::sync::Mutex<()>>>>,
    /// Programs whose digest this agent has checked. A power cut may leave zeros in a file of the right size.
    verified: Mutex<BTreeSet<PathBuf>>,
    /// Those of the contents that this agent has searched.
    pub(super) passwords: Mutex<BTreeMap<Digest, Passwords>>,
    /// By the digest of their packed layer.
    pub(super) deltas: Mutex<BTreeMap<Digest, PendingDelta>>,
    pub(super) local: LocalContent,
    pub(super) mirror: Mirror,
    /// The hosts with which this one shares its downloads.
    pub(crate) peers: Peers,
    transfers: Mutex<BTreeMap<Digest, ImageTransfer>>,
    pub(super) uses: Mutex<Uses>,
    /// Those uses as the disk has them.
    saved_uses: tokio::sync::Mutex<Uses>,
    /// The ordered images that have not fitted since the last cleanup. The next one makes all the room that it can.
    too_large: Mutex<BTreeSet<Digest>>,
    /// Held during a repair.
    repairing: tokio::sync::Mutex<()>,
}

impl<D: Disk> StoredImages<D> {
    /// Opens the images in the agent's data folder.
    ///
    /// # Errors
    /// A fault of the disk.
    pub async fn open(
        disk: D,
        config: &AgentConfig,
        control_nodes: Arc<ControlNodePool>,
    ) -> Result<Self, storage::Fault> {
        let root = config.data.join("images");
        let store = Store::open(disk.clone(), &root, config.store.clone(), 0).await?;
        let unpacked = config.data.join(UNPACKED);
        let layers = config.data.join(LAYERS);
        disk.create_dir(&unpacked).await?;
        disk.create_dir(&layers).await?;
        let idle = DOWNLOAD_IDLE;
        let artifact::StoreConfig { chunk_bytes_min, chunk_bytes_max, .. } = config.store;
        let uses = accounts::read_uses(&disk, &root).await;
        Ok(Self {
            saved_uses: uses.clone().into(),
            uses: Mutex::new(uses),
            transfers: Mutex::new(accounts::read(&disk, &root).await),
            too_large: Mutex::default(),
            local: LocalContent::new(&root),
            mirror: Mirror::new(&root, config.mirror().is_some()),
            peers: Peers::new(&root),
            disk,
            store,
            inspector: Inspector::new(config.image_limits.clone()),
            limits: config.image_limits.clone(),
            downloader: Downloader::new(control_nodes, idle),
            fetches: Fetches::default(),
            files: root.join(FILES),
            images: root,
            unpacked,
            layers,
            compiled: config.data.join(CACHE),
            chunk_bytes: (chunk_bytes_min as usize, chunk_bytes_max as usize),
            kept: config.work.images_kept,
            fetching: Mutex::default(),
            verified: Mutex::default(),
            passwords: Mutex::default(),
            deltas: Mutex::default(),
            repairing: tokio::sync::Mutex::default(),
        })
    }

    pub(super) fn folder(&self, image: Digest) -> PathBuf {
        self.unpacked.join(hex::encode(image.0))
    }

    pub(super) fn blob_path(&self, digest: Digest) -> PathBuf {
        artifact::blobs_folder(&self.images).join(hex::encode(digest.0))
    }

    fn manifest_path(&self, image: Digest) -> PathBuf {
        self.unpacked.join(format!("{}.json", hex::encode(image.0)))
    }

    /// Whether the image is unpacked and its description readable. A damaged one is unpacked again.
    async fn is_present(&self, image: Digest) -> Result<bool, ImageError> {
        let folder = self.disk.exists(&self.folder(image)).await;
        if !folder.map_err(|fault| disk_error(&fault))? {
            return Ok(false);
        }
        Ok(match (self.manifest(image).await?, self.form_of(image)) {
            (None, _) => false,
            (Some(UnpackedImage::Documents { .. }), form) => form == Form::Documents,
            (Some(_), Form::Archives) => {
                self.mirrored(image).await.is_some_and(|image| image.is_whole)
            }
            (Some(_), _) => true,
        })
    }

    /// The description of an unpacked image; `None` if it is missing or damaged.
    pub(super) async fn manifest(
        &self,
        image: Digest,
    ) -> Result<Option<UnpackedImage>, ImageError> {
        match self.disk.read_file(&self.manifest_path(image), MANIFEST_BYTES_MAX).await {
            Ok(text) => Ok(serde_json::from_slice(&text).ok()),
            Err(fault) if fault.is_not_found() => Ok(None),
            Err(fault) => Err(disk_error(&fault)),
        }
    }

    async fn ensure_present(
        &self,
        tenant: &Name,
        image: Digest,
        is_ahead: bool,
    ) -> Result<(), ImageError> {
        loop {
            let attempt = Box::pin(async {
                let fetch = self.fetches.begin(tenant, image, WithoutLink::Wait).await;
                fetch.is_ahead.store(is_ahead, Ordering::Relaxed);
                let _turn = self.turn(&fetch, image).await;
                if self.is_present(image).await? {
                    return Ok(());
                }
                self.fetch_and_unpack(&fetch, image).await
            });
            let before = self.local.last_import();
            let imported = async {
                while self.local.last_import() == before {
                    tokio::time::sleep(IMPORT_NOTICED).await;
                }
            };
            tokio::select! {
                biased;
                fetched = attempt => {
                    let mut too_large = storage::lock(&self.too_large);
                    too_large.remove(&image);
                    let is_short = fetched.as_ref().is_err_and(|error| error.is_disk_full);
                    too_large.extend((is_short && !is_ahead).then_some(image));
                    return fetched;
                }
                () = imported => {}
            }
        }
    }

    async fn fetch_and_unpack(&self, fetch: &Fetch, image: Digest) -> Result<(), ImageError> {
        let description = match Box::pin(self.fetch_files_of(fetch, image)).await? {
            Some(manifest) => UnpackedImage::Application(manifest),
            None => {
                // The size so far was that of a list or of files.
                self.fetches.part(fetch, image).restart(0);
                self.ensure_blob(fetch, image).await?;
                if self.is_container(image).await? {
                    self.unpack_parts(fetch, image, self.folder(image)).await?
                } else {
                    UnpackedImage::Application(Box::new(self.unpack(image).await?))
                }
            }
        };
        self.complete_folder(image).await?;
        self.save_uses().await;
        let text = serde_json::to_vec(&description)
            .map_err(|error| ImageError::permanent(format!("image {image}: {error}")))?;
        let written = self.disk.replace_file(&self.manifest_path(image), text.into()).await;
        written.map_err(|fault| disk_error(&fault))
    }

    /// Takes the lock of an image or a layer.
    pub(super) async fn turn(&self, fetch: &Fetch, digest: Digest) -> OwnedMutexGuard<()> {
        let turn = {
            let mut fetching = storage::lock(&self.fetching);
            fetching.retain(|_, turn| Arc::strong_count(turn) > 1);
            fetching.entry(digest).or_default().clone()
        };
        fetch.wait_for(turn.lock_owned()).await
    }

    /// Downloads content that this host lacks.
    pub(super) async fn ensure_blob(
        &self,
        fetch: &Fetch,
        digest: Digest,
    ) -> Result<(), ImageError> {
        let blob = self.store.blob(&digest_in_store(digest)).await;
        match blob.map_err(|fault| disk_error(&fault))? {
            Some(blob) => {
                self.fetches.part(fetch, digest).set(blob.size_bytes, blob.size_bytes);
                Ok(())
            }
            None => Box::pin(self.download(fetch, digest, Ask::Whole)).await,
        }
    }

    async fn unpack(&self, image: Digest) -> Result<Manifest, ImageError> {
        let (digest, folder) = (digest_in_store(image), self.free_folder(image).await?);
        let validated = self.inspector.unpack(&self.store, &digest, folder).await;
        if validated.is_err() && matches!(self.store.verify(&digest).await, Ok(BlobCheck::Bad)) {
            self.store.delete(&digest).await.map_err(|error| store_error(&error))?;
            let message =
                format!("image {image} is damaged on this disk and will be downloaded again");
            return Err(ImageError::transient(message));
        }
        let validated = validated.map_err(|error| {
            let message = format!("image {image}: {}", with_causes(&error));
            match error {
                InspectError::Invalid(artifact::app_image::ValidationError::Violations(_)) => {
                    ImageError::permanent(message)
                }
                _ => ImageError::transient(message),
            }
        })?;
        Ok(validated.manifest)
    }
}

impl<D: Disk> HostImages for StoredImages<D> {
    fn present(&self) -> BoxFuture<'_, Result<BTreeSet<Digest>, ImageError>> {
        async move {
            let names = self.disk.list(&self.unpacked).await.map_err(|fault| disk_error(&fault))?;
            let mut present = BTreeSet::new();
            for name in names {
                let Some(image) = digest_of(&name) else { continue };
                if self.is_present(image).await? {
                    present.insert(image);
                }
            }
            Ok(present)
        }
        .boxed()
    }

    fn fetch<'a>(
        &'a self,
        tenant: &'a Name,
        image: Digest,
    ) -> BoxFuture<'a, Result<(), ImageError>> {
        self.ensure_present(tenant, image, false).boxed()
    }

    fn fetch_ahead<'a>(
        &'a self,
        tenant: &'a Name,
        image: Digest,
    ) -> BoxFuture<'a, Result<(), ImageError>> {
        self.ensure_present(tenant, image, true).boxed()
    }

    fn follow_uses(
        &self,
        current: &mut dyn Iterator<Item = (String, Digest)>,
        upcoming: &BTreeMap<String, Digest>,
    ) {
        storage::lock(&self.uses).follow(current, upcoming);
    }

    fn serve(&self, names: Vec<String>) {
        self.mirror.serve(names);
    }

    fn pod_image<'a>(&'a self, name: &'a str) -> BoxFuture<'a, PodImage> {
        self.describe_for_pods(name).boxed()
    }

    fn whole_layers(&self) -> BTreeMap<Digest, WholeLayer> {
        self.fetches.whole_layers()
    }

    fn transfer(&self, image: Digest) -> Option<ImageTransfer> {
        Some(storage::lock(&self.transfers).get(&image).copied().unwrap_or_default())
    }

    fn progress(&self, image: Digest) -> Option<DownloadProgress> {
        self.fetches.progress(image)
    }

    fn limit_rate(&self, bytes_per_second: Option<u64>) {
        self.downloader.limit_rate(bytes_per_second);
    }

    fn protect_lease(&self, is_needed: bool) {
        self.downloader.protect_lease(is_needed);
    }

    fn repair<'a>(
        &'a self,
        tenant: &'a Name,
        image: Digest,
    ) -> BoxFuture<'a, Result<(), ImageError>> {
        self.check_and_mend(tenant, image).boxed()
    }

    fn modules(&self, image: Digest) -> BoxFuture<'_, Result<Vec<ModuleSpec>, ImageError>> {
        self.modules_of(image).boxed()
    }

    fn passwords(&self, content: Digest) -> BoxFuture<'_, Result<Passwords, ImageError>> {
        self.passwords_of(content).boxed()
    }

    fn values<'a>(
        &'a self,
        tenant: &'a Name,
        digest: Digest,
    ) -> BoxFuture<'a, Result<String, ImageError>> {
        self.read_values(tenant, digest).boxed()
    }

    fn retain(
        &self,
        in_use: BTreeSet<Digest>,
    ) -> BoxFuture<'_, Result<BTreeSet<Digest>, ImageError>> {
        storage::lock(&self.passwords).retain(|content, _| in_use.contains(content));
        self.remove_unused(in_use).boxed()
    }
}

pub(super) fn disk_error(fault: &storage::Fault) -> ImageError {
    let is_disk_full = matches!(fault, storage::Fault::Full { .. });
    ImageError { is_disk_full, ..ImageError::transient(with_causes(fault)) }
}

pub(super) fn store_error(error: &StoreError) -> ImageError {
    let is_disk_full = matches!(error, StoreError::Fault(storage::Fault::Full { .. }));
    ImageError { is_disk_full, ..ImageError::transient(with_causes(error)) }
}
