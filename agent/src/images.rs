//! Images on this host: downloaded by digest from any control node, verified, unpacked once.
//!
//! Of an application image the host gets only the files that it needs and lacks (`stored/files`).
//! A download resumes where the last one stopped, from any node (`downloads`). An unpacked image has passed
//! validation and has the ordered digest. The description of its modules lies beside it, so
//! starting a job does not read the image. A container image consists of several parts, whose unpacked
//! layers are shared (`container`, `layer`) and arrive as `deltas` against the previous image of their job (`uses`).
//! Kubernetes gets the images for its pods from the `mirror`. Content from an
//! `import` or for peers is in `downloads::local`. [`FakeImages`] is for simulation.

mod checksum;
mod container;
mod deltas;
pub(crate) mod distribution;
pub mod import;
pub(crate) mod layer;
mod layer_sources;
pub(crate) mod mirror;
mod modules;
mod prune;
mod shipped;
pub mod stored;
#[cfg(test)]
pub(crate) mod testing;
mod uses;

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::{Arc, Mutex};

use futures::FutureExt;
use futures::future::BoxFuture;
use guard::spec::{ModuleSpec, PodImage};
use identity::Secret;
use model::{Digest, ImageTransfer, Name, WholeLayer};

use crate::{download_watch::DownloadProgress, downloads::ImageError};
pub use stored::StoredImages;

/// Passwords and private keys, or the lines that have them.
pub type Passwords = Vec<Secret<Vec<u8>>>;

/// The images of this host. Several jobs may fetch the same image at once.
pub trait HostImages: Send + Sync + 'static {
    /// Complete images on this host.
    fn present(&self) -> BoxFuture<'_, Result<BTreeSet<Digest>, ImageError>>;

    /// Downloads, verifies and unpacks an image. Succeeds at once if it is present.
    ///
    /// It continues after each break of the link, and fails only for another cause. Dropping the future ends the
    /// download, whose bytes stay until [`HostImages::retain`] drops them.
    fn fetch<'a>(
        &'a self,
        tenant: &'a Name,
        image: Digest,
    ) -> BoxFuture<'a, Result<(), ImageError>>;

    /// Like [`HostImages::fetch`] for an image that no job needs yet. It fails unless the disk has ample room.
    fn fetch_ahead<'a>(
        &'a self,
        tenant: &'a Name,
        image: Digest,
    ) -> BoxFuture<'a, Result<(), ImageError>> {
        self.fetch(tenant, image)
    }

    /// Takes the images of all jobs by their use, and those for which there is no order yet.
    fn follow_uses(
        &self,
        _current: &mut dyn Iterator<Item = (String, Digest)>,
        _upcoming: &BTreeMap<String, Digest>,
    ) {
    }

    /// Lets the mirror serve these images for pods, and no others. Of two with the same tag the first has it.
    fn serve(&self, _names: Vec<String>) {}

    /// The digests of an image for pods, whose name ends with the digest in its package.
    fn pod_image<'a>(&'a self, name: &'a str) -> BoxFuture<'a, PodImage> {
        futures::future::ready(PodImage { name: name.to_owned(), ..PodImage::default() }).boxed()
    }

    /// The images of which a whole layer has been downloading for a while.
    fn whole_layers(&self) -> BTreeMap<Digest, WholeLayer> {
        BTreeMap::new()
    }

    /// The cost of a present image on the link, if these images count it.
    fn transfer(&self, _image: Digest) -> Option<ImageTransfer> {
        None
    }

    /// The progress of an image while [`HostImages::fetch`] waits for the link, downloads or unpacks it.
    fn progress(&self, _image: Digest) -> Option<DownloadProgress> {
        None
    }

    /// Limits all downloads of this host together.
    fn limit_rate(&self, _bytes_per_second: Option<u64>) {}

    /// Says whether jobs would end if a download delayed the lease.
    fn protect_lease(&self, _is_needed: bool) {}

    /// Reads all files of a present image, and replaces the damaged ones. The image stays present if that fails.
    fn repair<'a>(
        &'a self,
        _tenant: &'a Name,
        _image: Digest,
    ) -> BoxFuture<'a, Result<(), ImageError>> {
        futures::future::ready(Ok(())).boxed()
    }

    /// The modules of a present image in their start order, with paths, arguments and environment.
    fn modules(&self, image: Digest) -> BoxFuture<'_, Result<Vec<ModuleSpec>, ImageError>>;

    /// The texts of a present content that the output of its jobs must not show.
    fn passwords(&self, _content: Digest) -> BoxFuture<'_, Result<Passwords, ImageError>> {
        futures::future::ready(Ok(Vec::new())).boxed()
    }

    /// Stored values of a chart. They are downloaded unless they are here.
    fn values<'a>(
        &'a self,
        _tenant: &'a Name,
        digest: Digest,
    ) -> BoxFuture<'a, Result<String, ImageError>> {
        futures::future::ready(Err(ImageError::permanent(format!(
            "{digest} cannot be fetched here"
        ))))
        .boxed()
    }

    /// Removes unused images, except the previous ones of each job, and unfinished downloads of
    /// unused images. Returns the remaining images. It keeps those that are being fetched, and removes
    /// nothing while one is being unpacked.
    fn retain(
        &self,
        in_use: BTreeSet<Digest>,
    ) -> BoxFuture<'_, Result<BTreeSet<Digest>, ImageError>>;
}

/// Images for a simulated host. Each fetch succeeds at once, and each image has one module.
#[derive(Clone, Debug, Default)]
pub struct FakeImages {
    present: Arc<Mutex<BTreeSet<Digest>>>,
}

impl HostImages for FakeImages {
    fn present(&self) -> BoxFuture<'_, Result<BTreeSet<Digest>, ImageError>> {
        let present = storage::lock(&self.present).clone();
        futures::future::ready(Ok(present)).boxed()
    }

    fn fetch<'a>(
        &'a self,
        _tenant: &'a Name,
        image: Digest,
    ) -> BoxFuture<'a, Result<(), ImageError>> {
        storage::lock(&self.present).insert(image);
        futures::future::ready(Ok(())).boxed()
    }

    fn modules(&self, image: Digest) -> BoxFuture<'_, Result<Vec<ModuleSpec>, ImageError>> {
        let module = ModuleSpec {
            name: "main".to_owned(),
            path: PathBuf::from(format!("/{image}/main")),
            ..ModuleSpec::default()
        };
        futures::future::ready(Ok(vec![module])).boxed()
    }

    fn retain(
        &self,
        in_use: BTreeSet<Digest>,
    ) -> BoxFuture<'_, Result<BTreeSet<Digest>, ImageError>> {
        let mut present = storage::lock(&self.present);
        present.retain(|image| in_use.contains(image));
        futures::future::ready(Ok(present.clone())).boxed()
    }
}
