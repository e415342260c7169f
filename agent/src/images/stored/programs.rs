//! Finds the programs of an unpacked image, and checks them before a start.

use std::fs;
use std::path::Path;

use guard::layout::DESCRIPTION;
use guard::spec::ModuleSpec;
use model::Digest;
use storage::Disk;

use super::{StoredImages, disk_error};
use crate::downloads::ImageError;
use crate::host_files::blocking;
use crate::images::modules::{UnpackedImage, digest_of_file, lone_module, spec_of};

impl<D: Disk> StoredImages<D> {
    /// See [`HostImages::modules`](crate::images::HostImages::modules).
    pub(super) async fn modules_of(&self, image: Digest) -> Result<Vec<ModuleSpec>, ImageError> {
        let damaged = || ImageError::transient(format!("image {image} has to be unpacked again"));
        let folder = self.folder(image);
        let manifest = match self.manifest(image).await?.ok_or_else(damaged)? {
            UnpackedImage::Application(manifest) => manifest,
            UnpackedImage::Container { container } => {
                return self.lone(image, DESCRIPTION, &container.layers).await;
            }
            UnpackedImage::Documents { .. } => return Err(damaged()),
            UnpackedImage::Chart { chart } => return self.lone(image, &chart, &[]).await,
        };
        let mut modules = Vec::new();
        for module in &manifest.modules {
            let (file, spec) = spec_of(module, &manifest, &folder)?;
            if !self.is_intact(&spec.path, file).await {
                // Without its description the image counts as missing.
                let removed = self.disk.remove(&self.manifest_path(image)).await;
                removed.map_err(|fault| disk_error(&fault))?;
                return Err(damaged());
            }
            modules.push(spec);
        }
        Ok(modules)
    }

    /// The only module of an image, whose file and layers are there.
    async fn lone(
        &self,
        image: Digest,
        file: &str,
        layers: &[String],
    ) -> Result<Vec<ModuleSpec>, ImageError> {
        let module = lone_module(&self.folder(image), file);
        let mut layers = layers.iter().map(|name| self.layers.join(name));
        if module.path.exists() && layers.all(|layer| layer.exists()) {
            return Ok(vec![module]);
        }
        // Without its description the image counts as missing.
        let removed = self.disk.remove(&self.manifest_path(image)).await;
        removed.map_err(|fault| disk_error(&fault))?;
        Err(ImageError::transient(format!("image {image} has to be unpacked again")))
    }

    async fn is_intact(&self, path: &Path, file: &artifact::app_image::File) -> bool {
        let verified = || storage::lock(&self.verified);
        if fs::metadata(path).map_or(0, |found| found.len()) != file.size_bytes {
            return false;
        }
        if verified().contains(path) {
            return true;
        }
        let program = path.to_owned();
        let is_intact = blocking(move || digest_of_file(&program))
            .await
            .is_ok_and(|found| found == file.digest);
        if is_intact {
            verified().retain(|other| other.exists());
            verified().insert(path.to_owned());
        }
        is_intact
    }
}
