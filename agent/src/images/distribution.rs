//! Fetches the files of a distribution of Kubernetes. Like layers, they go to the disk in pieces, from any control node.

use std::fs::{self, File, Permissions};
use std::io;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

use artifact::BlobCheck;
use futures::FutureExt;
use futures::future::BoxFuture;
use model::{Digest, Name};
use storage::Disk;

use super::stored::{StoredImages, store_error};
use crate::downloads::{ImageError, WithoutLink};
use crate::host_files::blocking;

/// The place from which a host gets distributions.
pub(crate) trait DistributionSource: Send + Sync + 'static {
    /// Puts this host's files of a distribution into an empty folder. All are executable.
    fn fetch_files<'a>(
        &'a self,
        tenant: &'a Name,
        manifest: Digest,
        folder: &'a Path,
    ) -> BoxFuture<'a, Result<(), ImageError>>;
}

impl<D: Disk> DistributionSource for StoredImages<D> {
    fn fetch_files<'a>(
        &'a self,
        tenant: &'a Name,
        manifest: Digest,
        folder: &'a Path,
    ) -> BoxFuture<'a, Result<(), ImageError>> {
        async move {
            let fetch = self.fetches.begin(tenant, manifest, WithoutLink::Wait).await;
            let manifest = self.fetched(&fetch, manifest).await?;
            let files = artifact::distribution::files_for(&manifest, std::env::consts::ARCH);
            for (name, digest) in files.map_err(ImageError::permanent)? {
                let id = Digest(*digest.as_bytes());
                let _turn = self.turn(&fetch, id).await;
                self.ensure_blob(&fetch, id).await?;
                // A command of an earlier attempt may have changed the file through its link.
                let check =
                    self.store.verify(&digest).await.map_err(|error| store_error(&error))?;
                if matches!(check, BlobCheck::Bad) {
                    self.store.delete(&digest).await.map_err(|error| store_error(&error))?;
                    self.ensure_blob(&fetch, id).await?;
                }
                let blob = self.blob_path(id);
                let file = folder.join(&name);
                let linked = blocking(move || link_program(&blob, &file)).await;
                linked.map_err(|error| ImageError::transient(format!("{name}: {error}")))?;
            }
            Ok(())
        }
        .boxed()
    }
}

/// Gives a file a second name, under which it is executable. That needs no further space on the same file system.
pub(crate) fn link_program(from: &Path, to: &Path) -> io::Result<()> {
    // A copy onto an earlier link would empty the file itself.
    guard::files::removed(fs::remove_file(to))?;
    fs::hard_link(from, to).or_else(|_| fs::copy(from, to).map(drop))?;
    fs::set_permissions(to, Permissions::from_mode(0o755))?;
    File::open(to)?.sync_all()
}
