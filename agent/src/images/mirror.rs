//! Keeps the images that packages carry for pods in a form that containerd can pull, and serves them on loopback.
//!
//! A delta yields a layer only without its compression. So the mirror has plain archives, and a manifest of its own that
//! names them. The configuration stays, and with it the id of the image. A pod that names the original digest needs no
//! packed layer once the plain form has been pulled.

mod server;
#[cfg(test)]
mod tests;

use std::fs::{self, File};
use std::io::{self, Read};
use std::path::{Path, PathBuf};
use std::sync::Mutex;

use artifact::Digest;
use artifact::compression::decompressed;
use artifact::container::{ImageConfig, OciDocument, for_architecture};
use guard::spec::PodImage;
use serde_json::json;
use storage::Disk;
use tokio::sync::Notify;

use super::container::{DescribedLayer, digest_of_model, machine};
use super::stored::StoredImages;
use crate::downloads::local::digest_in_store;

const CONFIG: &str = "application/vnd.oci.image.config.v1+json";
const LAYER: &str = "application/vnd.oci.image.layer.v1.tar";

/// The parts of a container image that this host keeps.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Form {
    /// Only pods use it, and there is no mirror. Its documents tell whether they run it.
    Documents,
    /// Its unpacked layers.
    Layers,
    /// Those, which are the bases of deltas, and their archives for the mirror.
    Archives,
}

pub(super) struct Mirror {
    pub(super) is_enabled: bool,
    pub(super) archives: Archives,
    /// See [`super::HostImages::serve`].
    served: Mutex<Vec<String>>,
    /// See [`StoredImages::layer_missed`].
    missed: Notify,
}

impl Mirror {
    pub(super) fn new(images: &Path, is_enabled: bool) -> Self {
        let archives = Archives(images.join("mirror"));
        Self { is_enabled, archives, served: Mutex::default(), missed: Notify::new() }
    }

    pub(super) fn serve(&self, names: Vec<String>) {
        let mut served = storage::lock(&self.served);
        // Pulls may have failed while the agent was down.
        if served.is_empty() && !names.is_empty() {
            self.missed.notify_one();
        }
        *served = names;
    }
}

/// The folder with the plain archives of layers, named by their digests.
#[derive(Clone)]
pub(super) struct Archives(PathBuf);

impl Archives {
    fn path(&self, layer: &Digest) -> PathBuf {
        self.0.join(layer.to_hex())
    }

    /// Writes the plain form of a layer, and keeps it if `unpack` accepts it. That checks its digest.
    pub(super) fn keep(
        &self,
        packed: impl Read,
        layer: &Digest,
        unpack: impl FnOnce(&mut dyn Read) -> io::Result<()>,
    ) -> io::Result<()> {
        let (part, mut file) = crate::downloads::local::create_part(&self.path(layer))?;
        let keep = || {
            io::copy(&mut decompressed(packed)?, &mut file)?;
            unpack(&mut io::BufReader::new(File::open(&part)?))?;
            file.sync_all()?;
            fs::rename(&part, self.path(layer))
        };
        keep().inspect_err(|_| drop(fs::remove_file(&part)))
    }

    /// Deletes the other archives, and incomplete ones. Do not unpack layers meanwhile.
    pub(super) fn retain(&self, is_needed: impl Fn(&Digest) -> bool) {
        for entry in fs::read_dir(&self.0).into_iter().flatten().flatten() {
            let layer = format!("sha256:{}", entry.file_name().to_string_lossy()).parse();
            if !layer.is_ok_and(|layer| is_needed(&layer)) {
                drop(fs::remove_file(entry.path()));
            }
        }
    }
}

/// An image as the mirror has it.
pub(super) struct MirroredImage {
    /// The index, if there is one, and the manifest of this host's architecture.
    manifests: Vec<Digest>,
    config: Digest,
    layers: Vec<Digest>,
    /// The manifest that names the plain layers.
    plain: String,
    /// Whether all layers are here.
    pub(super) is_whole: bool,
}

impl<D: Disk> StoredImages<D> {
    /// Waits until the node may have asked for a packed layer of a served image, which it does after deleting that image.
    pub(crate) async fn layer_missed(&self) {
        self.mirror.missed.notified().await;
    }

    /// The images that the mirror is to serve.
    pub(crate) async fn served(&self) -> Vec<PodImage> {
        let (names, mut all) = (storage::lock(&self.mirror.served).clone(), Vec::new());
        for name in names {
            all.push(self.describe_for_pods(&name).await);
        }
        all
    }

    pub(super) fn form_of(&self, image: model::Digest) -> Form {
        match storage::lock(&self.uses).users_of(image) {
            (true, _) if self.mirror.is_enabled => Form::Archives,
            (true, false) => Form::Documents,
            _ => Form::Layers,
        }
    }

    pub(super) fn lacks_layer(&self, layer: &DescribedLayer, form: Form) -> bool {
        form != Form::Documents && !self.layers.join(&layer.name).exists()
            || form == Form::Archives && !self.mirror.archives.path(&layer.diff_id).exists()
    }

    /// `None` while a document is missing.
    pub(super) async fn mirrored(&self, image: model::Digest) -> Option<MirroredImage> {
        let mut manifests = vec![digest_in_store(image)];
        let mut document = OciDocument::read(&self.document(image).await.ok()?).ok()?;
        if let OciDocument::Index(index) = &document {
            let own = for_architecture(index, std::env::consts::ARCH, &machine()).ok()?.digest;
            manifests.push(own);
            document = OciDocument::read(&self.document(digest_of_model(&own)).await.ok()?).ok()?;
        }
        let OciDocument::Manifest(manifest) = document else { return None };
        let config = manifest.config.digest;
        let text = self.document(digest_of_model(&config)).await.ok()?;
        let layers = ImageConfig::read(&text).ok()?.rootfs.diff_ids;
        let size_of =
            |layer| fs::metadata(self.mirror.archives.path(layer)).ok().map(|file| file.len());
        let sizes = Vec::from_iter(layers.iter().map(size_of));
        let describe = |kind: &str, digest: &Digest, size: Option<u64>| json!({ "mediaType": kind, "digest": digest.to_string(), "size": size });
        let plain = json!({
            "schemaVersion": 2, "mediaType": artifact::chart::MANIFEST,
            "config": describe(CONFIG, &config, Some(text.len() as u64)),
            "layers": Vec::from_iter(layers.iter().zip(&sizes).map(|(layer, size)| describe(LAYER, layer, *size))),
        });
        let is_whole = sizes.iter().all(Option::is_some);
        Some(MirroredImage { manifests, config, layers, plain: plain.to_string(), is_whole })
    }

    pub(super) async fn describe_for_pods(&self, name: &str) -> PodImage {
        let mut described = PodImage { name: name.to_owned(), ..PodImage::default() };
        let Some((_, digest)) = model::pinned_image(name) else { return described };
        let Some(image) = self.mirrored(digest).await else { return described };
        let plain = image.is_whole.then(|| Digest::of(image.plain.as_bytes()));
        let all = image.manifests.into_iter().chain([image.config]).chain(plain);
        described.digests = all.map(|digest| digest.to_string()).collect();
        described.mirrored =
            plain.filter(|_| self.mirror.is_enabled).map(|digest| digest.to_string());
        described
    }
}
