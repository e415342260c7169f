//! Downloads that take long.

use std::sync::Mutex;

use futures::FutureExt;
use futures::future::BoxFuture;
use guard::spec::ModuleSpec;

use super::*;
use crate::images::{DownloadProgress, HostImages, ImageError};

/// The only image whose download ends.
const SMALL: Digest = Digest([9; 32]);

#[derive(Default)]
struct SlowImages {
    small: FakeImages,
    /// Each open download holds a clone.
    open: Arc<()>,
    rate: Mutex<Option<u64>>,
    kept: Mutex<BTreeSet<Digest>>,
}

impl HostImages for SlowImages {
    fn present(&self) -> BoxFuture<'_, Result<BTreeSet<Digest>, ImageError>> {
        self.small.present()
    }

    fn fetch<'a>(
        &'a self,
        tenant: &'a Name,
        image: Digest,
    ) -> BoxFuture<'a, Result<(), ImageError>> {
        if image == SMALL {
            return self.small.fetch(tenant, image);
        }
        let open = self.open.clone();
        async move {
            let _open = open;
            futures::future::pending().await
        }
        .boxed()
    }

    fn progress(&self, image: Digest) -> Option<DownloadProgress> {
        let progress = DownloadProgress { received_bytes: 5, total_bytes: 8, ..Default::default() };
        // Like a real one, it has none before it has begun.
        (usize::from(image.0[0]) < Arc::strong_count(&self.open)).then_some(progress)
    }

    fn limit_rate(&self, bytes_per_second: Option<u64>) {
        *storage::lock(&self.rate) = bytes_per_second;
    }

    fn modules(&self, image: Digest) -> BoxFuture<'_, Result<Vec<ModuleSpec>, ImageError>> {
        self.small.modules(image)
    }

    fn retain(
        &self,
        in_use: BTreeSet<Digest>,
    ) -> BoxFuture<'_, Result<BTreeSet<Digest>, ImageError>> {
        storage::lock(&self.kept).clone_from(&in_use);
        self.small.retain(in_use)
    }
}

fn order_of(application: &str, image: Digest) -> Order {
    let mut order = order(OnDisconnect::KeepRunning);
    order.key.application = Name::new(application).unwrap();
    Arc::make_mut(&mut order.scheduled.workload).image = image;
    order
}

#[tokio::test(start_paused = true)]
async fn slow_downloads_are_reported_hold_up_nothing_and_end_with_their_orders() {
    let images = Arc::new(SlowImages::default());
    let mut bench = Bench::with_images(images.clone(), |_| {}).await;
    let orders = [("a", Digest([1; 32])), ("b", Digest([2; 32])), ("c", SMALL)];
    let [first, second, small] = orders.map(|(name, image)| order_of(name, image));
    bench.opens().await;
    bench.core.control_level = model::LEVEL_FALLBACK;
    bench.hears(7, &[&first, &second, &small]).await;
    bench.core.reconcile(&mut Instant::now()).await.unwrap();
    let fetched = tokio::time::timeout(Duration::from_secs(60), bench.core.steps.join_next()).await;
    // A start uses the real disk, during which a paused clock would jump ahead.
    tokio::time::resume();
    bench.core.on_step_finished(fetched.unwrap().unwrap().unwrap()).await.unwrap();
    bench.core.reconcile(&mut Instant::now()).await.unwrap();
    assert_eq!(bench.core.busy.get(&small.key), Some(&ActiveStep::Starting));
    let started = bench.core.steps.join_next().await.unwrap().unwrap();
    bench.core.on_step_finished(started).await.unwrap();
    assert_eq!(bench.host.running().len(), 1);
    let report = bench.core.log.state().job(&first.key).unwrap().reported.clone().unwrap();
    assert_eq!(report.download.as_ref().map(|own| own.received_bytes), Some(5));
    bench.core.refresh_host().await;
    assert_eq!(*storage::lock(&images.kept), orders.map(|(_, image)| image).into());

    let mut stopped = second.clone();
    (stopped.scheduled.active, stopped.scheduled.revision) = (false, Revision(8));
    bench.hears(8, &[&stopped, &small]).await;
    bench.core.reconcile(&mut Instant::now()).await.unwrap();
    assert!(bench.core.busy.is_empty());
    while bench.core.steps.join_next().await.is_some() {}
    assert_eq!(Arc::strong_count(&images.open), 1);
}

#[tokio::test]
async fn rate_limit_holds_after_a_restart_until_orders_lift_it() {
    let images = Arc::new(SlowImages::default());
    let mut bench = Bench::with_images(images.clone(), |_| {}).await;
    bench.opens().await;
    let machine =
        Some(v1::MachineOrders { download_bytes_per_second: 4_000, ..Default::default() });
    let orders = v1::Orders { full: true, revision: 7, machine, ..Default::default() };
    bench.core.on_session_event(SessionEvent::Received(Message::Orders(orders))).await.unwrap();
    assert_eq!(storage::lock(&images.rate).take(), Some(4_000));
    bench.core.recover().await.unwrap();
    assert_eq!(*storage::lock(&images.rate), Some(4_000));
    bench.hears(8, &[]).await;
    assert_eq!(*storage::lock(&images.rate), None);
    bench.core.recover().await.unwrap();
    assert_eq!(*storage::lock(&images.rate), None);
}
