//! The images of the load generator's agents: downloaded as a real agent does, counted and discarded.

use agent::{
    ControlNodePool,
    downloads::{DownloadSource, Downloader, ImageError, NodeError, WithoutLink},
    guard::spec::ModuleSpec,
    images::{FakeImages, HostImages},
};
use api::v1;
use artifact::{
    ImageLimits,
    app_image::files::{FileList, selection},
};
use futures::future::BoxFuture;
use model::{Digest, Name};
use std::{
    collections::BTreeSet,
    sync::{
        Arc, OnceLock,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};
use tokio::sync::Mutex;

/// The agents share a core, so they wait longer for a chunk than a real one.
const IDLE: Duration = Duration::from_secs(600);

/// The sizes of all images that the agents of this process have fetched, as zips.
pub(crate) static IMAGE_BYTES: AtomicU64 = AtomicU64::new(0);
/// The bytes that they have received for them.
pub(crate) static DOWNLOADED_BYTES: AtomicU64 = AtomicU64::new(0);

/// Downloads each image once, and keeps only its digest.
pub(crate) struct DiscardedImages {
    downloader: Downloader,
    present: FakeImages,
    turn: Mutex<()>,
}

impl DiscardedImages {
    pub(crate) fn new(control_nodes: Arc<ControlNodePool>) -> Self {
        let downloader = Downloader::new(control_nodes, IDLE);
        Self { downloader, present: FakeImages::default(), turn: Mutex::default() }
    }

    /// Asks for the list of the image's files, and then for those that this host needs. A small image comes at once.
    async fn download(&self, tenant: &Name, image: Digest) -> Result<(), ImageError> {
        let (progress, list) = (Arc::default(), OnceLock::new());
        let attempt = |source| Box::pin(discard(source, (tenant, image), &list));
        self.downloader.download(&progress, WithoutLink::Wait, attempt).await?;
        let Some(files) = list.get() else { return Ok(()) };
        self.downloader.download(&progress, WithoutLink::Wait, attempt).await?;
        IMAGE_BYTES.fetch_add(files.zip_bytes, Ordering::Relaxed);
        Ok(())
    }
}

impl HostImages for DiscardedImages {
    fn present(&self) -> BoxFuture<'_, Result<BTreeSet<Digest>, ImageError>> {
        self.present.present()
    }

    fn fetch<'a>(
        &'a self,
        tenant: &'a Name,
        image: Digest,
    ) -> BoxFuture<'a, Result<(), ImageError>> {
        Box::pin(async move {
            let _turn = self.turn.lock().await;
            if !self.present().await?.contains(&image) {
                self.download(tenant, image).await?;
            }
            self.present.fetch(tenant, image).await
        })
    }

    fn modules(&self, image: Digest) -> BoxFuture<'_, Result<Vec<ModuleSpec>, ImageError>> {
        self.present.modules(image)
    }

    fn retain(
        &self,
        in_use: BTreeSet<Digest>,
    ) -> BoxFuture<'_, Result<BTreeSet<Digest>, ImageError>> {
        self.present.retain(in_use)
    }
}

/// Fetches the list into `list`, or the needed files if the list is there.
async fn discard(
    source: DownloadSource,
    (tenant, image): (&Name, Digest),
    list: &OnceLock<FileList>,
) -> Result<(), NodeError> {
    let needed =
        |list: &FileList| selection::of(&list.needed(std::env::consts::ARCH), list.files.len());
    let files = list.get().map(needed).unwrap_or_default();
    let asked = v1::DownloadRequest {
        tenant: tenant.to_string(),
        digest: image.to_string(),
        offset: 0,
        size_bytes_max: 0,
        selection: Some(v1::ImageSelection { files: files.into(), offset: 0 }),
        delta: None,
    };
    let mut chunks = source.open(image, asked).await?;
    let (is_first, is_selection) = (list.get().is_none(), chunks.is_selection());
    let mut encoded = Vec::new();
    while let Some(chunk) = chunks.chunk().await? {
        if is_first && is_selection {
            encoded.extend_from_slice(&chunk.data);
        }
    }
    DOWNLOADED_BYTES.fetch_add(chunks.received_bytes(), Ordering::Relaxed);
    if is_first && is_selection {
        let found = FileList::decode(&encoded, &ImageLimits::default());
        drop(list.set(found.map_err(ImageError::permanent)?));
    } else if is_first {
        IMAGE_BYTES.fetch_add(chunks.received_bytes(), Ordering::Relaxed);
    }
    Ok(())
}
