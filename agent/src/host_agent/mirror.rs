//! Runs the image mirror of a Kubernetes node, and brings back the images that the node has deleted.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use model::retry::Backoff;
use storage::disk::real::RealDisk;
use tokio::time::sleep;

use crate::drivers::helm::{Kubernetes, restore_images};
use crate::images::StoredImages;
use crate::machine::HostKubernetes;

/// Pause after an attempt. The API server may be starting, or the disk may still be full.
const PAUSE: Duration = Duration::from_secs(10);
/// Each attempt creates pods, and containerd may never have been told about the mirror.
const BACKOFF: Backoff = Backoff::new(PAUSE, Duration::from_secs(120));

/// Runs until it is dropped, if there is a mirror.
pub(super) async fn run(
    images: Arc<StoredImages<RealDisk>>,
    address: Option<SocketAddr>,
    imported: Option<Kubernetes>,
    local: Option<HostKubernetes>,
) {
    let cluster = imported.or_else(|| local.map(HostKubernetes::into_cluster));
    let (Some(address), Some(cluster)) = (address, cluster) else { return };
    tokio::select! {
        () = images.clone().run_mirror(address) => {}
        () = Box::pin(keep_restoring(&images, &cluster)) => {}
    }
}

async fn keep_restoring(images: &StoredImages<RealDisk>, cluster: &Kubernetes) {
    loop {
        images.layer_missed().await;
        let mut failures = 0;
        while let Err(error) = restore_images(cluster, &images.served().await).await {
            tracing::info!(%error, "could not bring back the images of pods yet");
            sleep(BACKOFF.pause(failures)).await;
            failures += 1;
        }
        sleep(PAUSE).await;
    }
}
