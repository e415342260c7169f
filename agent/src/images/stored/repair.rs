//! Checks an unpacked image, and replaces its damaged files. The image stays usable meanwhile, and after a failure.

use std::path::PathBuf;

use artifact::BlobCheck;
use guard::files::{read_json, remove_tree, write_json};
use guard::layout::{ContainerImage, DESCRIPTION};
use model::{Digest, Name};
use storage::Disk;

use super::{StoredImages, store_error};
use crate::downloads::{Fetch, ImageError, WithoutLink, local::digest_in_store};
use crate::host_files::blocking;
use crate::images::modules::UnpackedImage;
use crate::images::{checksum, container::transient};

impl<D: Disk> StoredImages<D> {
    pub(super) async fn check_and_mend(
        &self,
        tenant: &Name,
        image: Digest,
    ) -> Result<(), ImageError> {
        let _repairing = self.repairing.lock().await;
        let fetch = self.fetches.begin(tenant, image, WithoutLink::Fail).await;
        let Some(description) = self.manifest(image).await? else { return Ok(()) };
        tracing::info!(%image, "checking the files of an image");
        if let UnpackedImage::Container { container } = description {
            let mended = self.mend_container(&fetch, image, *container).await;
            storage::lock(&self.passwords).remove(&image);
            return mended;
        }
        let folder = self.folder(image);
        if blocking(move || Ok(checksum::is_intact(&folder))).await.map_err(transient)?
            == Some(true)
        {
            return Ok(());
        }
        let _turn = self.turn(&fetch, image).await;
        self.drop_damaged_blobs(image).await?;
        Box::pin(self.fetch_and_unpack(&fetch, image)).await
    }

    async fn mend_container(
        &self,
        fetch: &Fetch,
        image: Digest,
        container: ContainerImage,
    ) -> Result<(), ImageError> {
        let (path, layers) = (self.folder(image).join(DESCRIPTION), self.layers.clone());
        let checked = blocking(move || {
            if read_json::<ContainerImage>(&path).ok().as_ref() != Some(&container) {
                write_json(&path, &container)?;
            }
            let mut names = container.layers;
            names.retain(|name| checksum::is_intact(&layers.join(name)) == Some(false));
            Ok(names)
        });
        let damaged = checked.await.map_err(transient)?;
        if damaged.is_empty() {
            return Ok(());
        }
        self.drop_damaged_blobs(image).await?;
        let manifest = Box::pin(self.manifest_of(fetch, image)).await?;
        Box::pin(self.unpack_container(fetch, image, manifest, &damaged)).await.map(drop)
    }

    async fn drop_damaged_blobs(&self, image: Digest) -> Result<(), ImageError> {
        let (mut parts, _) = self.documents(image).await;
        parts.insert(image);
        for part in parts {
            let digest = digest_in_store(part);
            if matches!(self.store.verify(&digest).await, Ok(BlobCheck::Bad)) {
                self.store.delete(&digest).await.map_err(|error| store_error(&error))?;
            }
        }
        Ok(())
    }

    /// The place for a second copy of an application image. Pruning the layers removes its remains.
    fn spare_folder(&self, image: Digest) -> PathBuf {
        self.layers.join(hex::encode(image.0))
    }

    /// A free place to unpack an application image. An existing folder stays, because jobs may be using it.
    pub(super) async fn free_folder(&self, image: Digest) -> Result<PathBuf, ImageError> {
        let (folder, spare) = (self.folder(image), self.spare_folder(image));
        let free = blocking(move || {
            remove_tree(&spare)?;
            Ok(if folder.exists() { spare } else { folder })
        });
        free.await.map_err(transient)
    }

    /// Completes the folder of an image that has just been unpacked.
    pub(super) async fn complete_folder(&self, image: Digest) -> Result<(), ImageError> {
        let (folder, spare) = (self.folder(image), self.spare_folder(image));
        let completed = blocking(move || {
            if spare.exists() {
                return checksum::mend(&folder, &spare);
            }
            checksum::record(&folder);
            Ok(())
        });
        completed.await.map_err(transient)
    }
}
