//! Fetches the parts of a container image, and unpacks its layers.
//!
//! Every part is content by digest, so each is fetched in pieces, from any control node, like an application image. The
//! packed form of a layer is deleted when it is unpacked.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::sync::{Arc, atomic::AtomicBool};

use artifact::container::{
    ContainerError, DOCUMENT_BYTES_MAX, ImageConfig, ImageProcess, OciDocument, OciManifest,
    for_architecture,
};
use guard::files::removed;
use guard::layout::{ContainerImage, DESCRIPTION, LAYERS};
use model::Digest;
use nix::unistd::syncfs;
use storage::Disk;

use super::layer::unpack;
use super::layer_sources::Copying;
use super::mirror::Form;
use super::modules::UnpackedImage;
use super::stored::{StoredImages, disk_error, store_error};
use super::{checksum, deltas};
use crate::downloads::{Fetch, ImageError, local::digest_in_store, room::Room};
use crate::host_files::blocking;

/// The file with the archive of a chart.
pub(super) const CHART: &str = "chart.tgz";
/// Suffix of a folder into which a layer is being unpacked.
const PARTIAL: &str = ".partial";
/// Digits of a digest in the name of a layer's folder. Options of a mount name all layers and are short.
const LAYER_NAME_CHARS: usize = 24;

/// The layers and the program of an image, as its documents describe them.
pub(super) struct DescribedImage {
    pub(super) layers: Vec<DescribedLayer>,
    pub(super) process: ImageProcess,
}

pub(super) struct DescribedLayer {
    pub(super) packed: Digest,
    pub(super) size_bytes: u64,
    pub(super) diff_id: artifact::Digest,
    /// The name of its folder.
    pub(super) name: String,
    /// Whether the mirror gets its archive when it is unpacked.
    pub(super) keeps_archive: bool,
}

impl DescribedImage {
    /// `None` if the two documents list different layers.
    fn of(manifest: &OciManifest, config: ImageConfig) -> Option<Self> {
        let ids = config.rootfs.diff_ids;
        let all = manifest.layers.iter().zip(&ids).zip(layer_names(&ids));
        let layers = all.map(|((layer, diff_id), name)| DescribedLayer {
            packed: digest_of_model(&layer.digest),
            size_bytes: layer.size_bytes,
            diff_id: *diff_id,
            name,
            keeps_archive: false,
        });
        let described = Self { layers: layers.collect(), process: config.config };
        (ids.len() == manifest.layers.len()).then_some(described)
    }
}

impl<D: Disk> StoredImages<D> {
    /// Whether a stored blob is the manifest of a container image, not an application image.
    pub(super) async fn is_container(&self, image: Digest) -> Result<bool, ImageError> {
        let begin = self.store.read(&digest_in_store(image), 0, 1).await;
        Ok(begin.map_err(|error| store_error(&error))?.starts_with(b"{"))
    }

    /// Fetches and unpacks what a container image or a chart consists of. Describes it in `folder`.
    pub(super) async fn unpack_parts(
        &self,
        fetch: &Fetch,
        image: Digest,
        folder: PathBuf,
    ) -> Result<UnpackedImage, ImageError> {
        let manifest = self.manifest_of(fetch, image).await?;
        let Some(chart) = manifest.chart() else {
            if self.form_of(image) == Form::Documents {
                self.ensure_blob(fetch, digest_of_model(&manifest.config.digest)).await?;
                blocking(move || describe(&folder, DESCRIPTION, b"{}")).await.map_err(transient)?;
                return Ok(UnpackedImage::Documents { documents: true });
            }
            let container = self.unpack_container(fetch, image, manifest, &[]).await?;
            let text = serde_json::to_vec(&container).unwrap_or_default();
            blocking(move || describe(&folder, DESCRIPTION, &text)).await.map_err(transient)?;
            return Ok(UnpackedImage::Container { container: Box::new(container) });
        };
        let archive = digest_of_model(&chart.digest);
        let _turn = self.turn(fetch, archive).await;
        self.ensure_blob(fetch, archive).await?;
        let blob = self.blob_path(archive);
        let written = blocking(move || describe(&folder, CHART, &fs::read(blob)?)).await;
        written.map_err(transient)?;
        Ok(UnpackedImage::Chart { chart: CHART.to_owned() })
    }

    /// Unpacks the layers that are missing or `damaged`.
    pub(super) async fn unpack_container(
        &self,
        fetch: &Fetch,
        image: Digest,
        manifest: OciManifest,
        damaged: &[String],
    ) -> Result<ContainerImage, ImageError> {
        let config = digest_of_model(&manifest.config.digest);
        let config =
            ImageConfig::read(&self.fetched(fetch, config).await?).map_err(unusable(image))?;
        let here = std::env::consts::ARCH;
        if config.platform.architecture() != Some(here) && !config.platform.is_unknown() {
            let built = &config.platform.architecture;
            let message = format!("image {image} is built for {built}, this host is {here}");
            return Err(ImageError::permanent(message));
        }
        let mut described = DescribedImage::of(&manifest, config).ok_or_else(|| {
            let message =
                format!("image {image}: its manifest and configuration list different layers");
            ImageError::permanent(message)
        })?;
        let form = self.form_of(image);
        described.layers.iter_mut().for_each(|layer| layer.keeps_archive = form == Form::Archives);
        let is_needed =
            |layer: &DescribedLayer| damaged.contains(&layer.name) || self.lacks_layer(layer, form);
        for layer in described.layers.iter().filter(|layer| is_needed(layer)) {
            self.fetches.part(fetch, layer.packed).announce(layer.size_bytes);
        }
        let is_patient = AtomicBool::new(true);
        for (at, layer) in described.layers.iter().enumerate() {
            // An update must not wait for the repair of a layer that it shares.
            if !is_needed(layer) {
                continue;
            }
            // Another image may be unpacking the same layer.
            let turn = Arc::new(self.turn(fetch, layer.packed).await);
            if !is_needed(layer) {
                continue;
            }
            // No layer shrinks when it is unpacked.
            let later = described.layers[at..].iter().filter(|layer| is_needed(layer));
            let room_bytes = later.fold(0_u64, |sum, layer| sum.saturating_add(layer.size_bytes));
            let is_patient = damaged.is_empty().then_some(&is_patient);
            let fetched = self.fetch_layer(fetch, (&described, at), (room_bytes, is_patient), turn);
            let (sent_bytes, whole) = Box::pin(fetched).await?;
            self.note_transfer(fetch, sent_bytes, layer.size_bytes, whole).await;
        }
        let layers = described.layers.into_iter().map(|layer| layer.name).collect();
        Ok(ContainerImage { layers, process: described.process })
    }

    /// The manifest for this host's architecture.
    pub(super) async fn manifest_of(
        &self,
        fetch: &Fetch,
        image: Digest,
    ) -> Result<OciManifest, ImageError> {
        let unusable = || unusable(image);
        let found = self.fetched(fetch, image).await?;
        let index = match OciDocument::read(&found).map_err(unusable())? {
            OciDocument::Manifest(manifest) => return Ok(manifest),
            OciDocument::Index(index) => index,
        };
        let own =
            for_architecture(&index, std::env::consts::ARCH, &machine()).map_err(unusable())?;
        let own = self.fetched(fetch, digest_of_model(&own.digest)).await?;
        match OciDocument::read(&own).map_err(unusable())? {
            OciDocument::Manifest(manifest) => Ok(manifest),
            OciDocument::Index(_) => Err(ImageError::permanent(format!(
                "image {image}: nested indexes are not supported"
            ))),
        }
    }

    /// Fetches a small document.
    pub(super) async fn fetched(
        &self,
        fetch: &Fetch,
        digest: Digest,
    ) -> Result<Vec<u8>, ImageError> {
        self.ensure_blob(fetch, digest).await?;
        self.document(digest).await
    }

    pub(super) async fn document(&self, digest: Digest) -> Result<Vec<u8>, ImageError> {
        let read = self.disk.read_file(&self.blob_path(digest), DOCUMENT_BYTES_MAX).await;
        Ok(read.map_err(|fault| disk_error(&fault))?.to_vec())
    }

    /// Unpacks the last of `layers` from a file, which is a delta if it has bases. The thread holds the `locks`, because
    /// it continues when the fetch is dropped.
    pub(super) async fn unpack_layer(
        &self,
        (blob, bases): (PathBuf, Option<Vec<PathBuf>>),
        layers: &[DescribedLayer],
        locks: impl Send + 'static,
    ) -> Result<(), ImageError> {
        let [lower @ .., DescribedLayer { packed, diff_id, name, size_bytes, keeps_archive }] =
            layers
        else {
            return Ok(());
        };
        let (layers, to, diff_id) = (self.layers.clone(), self.layers.join(name), *diff_id);
        let lower: Vec<PathBuf> = lower.iter().map(|own| layers.join(&own.name)).collect();
        // The files of a layer do not give its archive back, so peers need a copy of what a delta yields.
        let room = Room::of(&self.images);
        let has_room = room.free_bytes >= room.ample_for(size_bytes.saturating_mul(4));
        let is_shared = bases.is_some() && self.peers.is_enabled() && has_room;
        let shared = is_shared.then(|| self.local.shared_layer(&diff_id));
        let archives = keeps_archive.then(|| self.mirror.archives.clone());
        let unpack_here = move || {
            let part = to.with_extension(&PARTIAL[1..]);
            remove_folder(&part)?;
            let mut archive = Copying::new(
                match bases {
                    Some(bases) => Box::new(deltas::applied(File::open(blob)?, &bases)?),
                    None => Box::new(File::open(blob)?) as Box<dyn io::Read>,
                },
                shared,
            );
            let fill = |stream: &mut dyn io::Read| unpack(stream, &diff_id, &part, &lower);
            let unpacked = match archives {
                Some(archives) => archives.keep(&mut archive, &diff_id, fill),
                None => fill(&mut archive),
            };
            archive.end(unpacked.is_ok());
            unpacked.inspect_err(|_| drop(remove_folder(&part)))?;
            if to.exists() {
                syncfs(File::open(&part)?)?;
                return checksum::mend(&to, &part);
            }
            checksum::record(&part);
            // The packed layer is deleted next, so this one has to survive a power cut.
            syncfs(File::open(&part)?)?;
            fs::rename(&part, &to)?;
            File::open(&layers)?.sync_all()
        };
        let unpacked = blocking(move || unpack_here().map(|()| locks));
        unpacked.await.map(drop).map_err(|error| {
            let message = format!("layer {packed}: {error}");
            match error.kind() {
                io::ErrorKind::InvalidData => ImageError::permanent(message),
                kind => ImageError {
                    is_disk_full: kind == io::ErrorKind::StorageFull,
                    ..ImageError::transient(message)
                },
            }
        })
    }

    /// The parts of a container image and its description, as far as its documents are here.
    pub(super) async fn documents(
        &self,
        image: Digest,
    ) -> (BTreeSet<Digest>, Option<DescribedImage>) {
        let (mut parts, mut described) = (BTreeSet::new(), None);
        // The zip of an application image may have megabytes.
        let mut next = (self.is_container(image).await == Ok(true)).then_some(image);
        while let Some(document) = next.take() {
            let Ok(text) = self.document(document).await else { break };
            match OciDocument::read(&text) {
                Ok(OciDocument::Manifest(manifest)) => {
                    let all = manifest.layers.iter().chain([&manifest.config]);
                    parts.extend(all.map(|descriptor| digest_of_model(&descriptor.digest)));
                    let config = self.document(digest_of_model(&manifest.config.digest)).await;
                    let config = config.ok().and_then(|text| ImageConfig::read(&text).ok());
                    described = config.and_then(|config| DescribedImage::of(&manifest, config));
                }
                Ok(OciDocument::Index(index)) if parts.is_empty() => {
                    let own = for_architecture(&index, std::env::consts::ARCH, &machine()).ok();
                    next = own.map(|own| digest_of_model(&own.digest));
                    parts.extend(next);
                }
                Ok(OciDocument::Index(_)) | Err(_) => {}
            }
        }
        (parts, described)
    }
}

/// Names of the folders of layers. Each follows from the layer and from those below it, because links to lower files are
/// copied from there.
fn layer_names(diff_ids: &[artifact::Digest]) -> Vec<String> {
    let mut chain = String::new();
    let mut name = |diff_id: &artifact::Digest| {
        chain = match chain.as_str() {
            "" => diff_id.to_string(),
            below => artifact::Digest::of(format!("{below} {diff_id}").as_bytes()).to_string(),
        };
        chain.trim_start_matches("sha256:").chars().take(LAYER_NAME_CHARS).collect()
    };
    diff_ids.iter().map(&mut name).collect()
}

/// The processor, such as `armv7l`.
pub(super) fn machine() -> String {
    let system = nix::sys::utsname::uname();
    system.map(|system| system.machine().to_string_lossy().into_owned()).unwrap_or_default()
}

fn unusable(image: Digest) -> impl FnOnce(ContainerError) -> ImageError {
    move |error| ImageError::permanent(format!("image {image}: {error}"))
}

pub(super) fn digest_of_model(digest: &artifact::Digest) -> Digest {
    Digest(*digest.as_bytes())
}

/// Writes the file that the driver reads.
fn describe(folder: &Path, name: &str, content: &[u8]) -> io::Result<()> {
    remove_folder(folder)?;
    fs::create_dir_all(folder)?;
    let mut file = File::create(folder.join(name))?;
    file.write_all(content)?;
    file.sync_all()?;
    File::open(folder)?.sync_all()
}

pub(super) fn transient(error: io::Error) -> ImageError {
    ImageError::transient(error.to_string())
}

/// Removes the folders of layers that no image needs, and incomplete ones.
pub(super) fn prune_layers(data: &Path, needed: &BTreeSet<String>) -> io::Result<()> {
    for entry in fs::read_dir(data.join(LAYERS))? {
        let entry = entry?;
        if !entry.file_name().to_str().is_some_and(|name| needed.contains(name)) {
            remove_folder(&entry.path())?;
        }
    }
    Ok(())
}

/// Removes a folder with foreign files, if it is there.
fn remove_folder(folder: &Path) -> io::Result<()> {
    removed(fs::remove_dir_all(folder))
}
