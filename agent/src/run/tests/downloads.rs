//! Downloads that take long.

use std::sync::Mutex;

use futures::FutureExt;
use futures::future::BoxFuture;
use guard::spec::ModuleSpec;

use super::*;
use crate::download_watch::DownloadProgress;
use crate::downloads::ImageError;
use crate::images::HostImages;

/// The only image whose download ends.
const SMALL: Digest = Digest([9; 32]);

#[derive(Default)]
struct SlowImages {
    small: FakeImages,
    /// Each open download holds a clone.
    open: Arc<()>,
    rate: Mutex<Option<u64>>,
    protects_lease: Mutex<bool>,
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

    fn protect_lease(&self, is_needed: bool) {
        *storage::lock(&self.protects_lease) = is_needed;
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

#[tokio::test]
async fn lease_is_protected_only_for_jobs_that_would_soon_end_with_it() {
    use OnDisconnect::{KeepRunning, Stop};
    for (on_disconnect, stop_after_ms, is_protected) in
        [(KeepRunning, 0, false), (Stop, 0, true), (Stop, 10_000, true), (Stop, 120_000, false)]
    {
        let images = Arc::new(SlowImages::default());
        let mut bench = Bench::with_images(images.clone(), |_| {}).await;
        let mut order = order(on_disconnect);
        Arc::make_mut(&mut order.scheduled.workload).process.stop_after_ms.0 = stop_after_ms;
        bench.opens().await;
        bench.hears(7, &[&order]).await;
        bench.core.follow_downloads();
        assert_eq!(*storage::lock(&images.protects_lease), is_protected, "{stop_after_ms}");
    }
}

#[tokio::test]
async fn end_of_a_tasks_download_during_a_break_is_reported() {
    let images = Arc::new(SlowImages::default());
    let mut bench = Bench::with_images(images.clone(), |_| {}).await;
    let mut task = crate::tasks::tests::once(false, 0);
    // The download of this image has figures until `advancing` is dropped.
    Arc::make_mut(&mut task.workload).image = Digest([2; 32]);
    let advancing = images.open.clone();
    let reports_in_a_new_session = async |bench: &mut Bench| {
        bench.opens().await;
        let tasks =
            Some(v1::TaskOrders { orders: vec![api::convert::task::order_to_proto(&task)] });
        let orders = v1::Orders { full: true, revision: 7, tasks, ..Default::default() };
        bench.core.on_session_event(SessionEvent::Received(Message::Orders(orders))).await.unwrap();
        bench.core.tasks.advance(FixedClock.now()).await.unwrap();
        tokio::time::pause();
        tokio::time::sleep(Duration::from_secs(6)).await;
        tokio::time::resume();
        bench.core.follow_downloads();
        let (mut reports, out) = (Vec::new(), bench.core.out.clone().unwrap());
        for _ in 0..3 {
            bench.core.tasks.report(&out);
            bench.core.tasks.taken();
        }
        while let Ok(said) = bench.said.try_recv() {
            if let Some(v1::agent_message::Message::TaskReport(report)) = said.message {
                let progress = api::convert::task::report_from_proto(report).unwrap().progress;
                reports.push((progress.state, progress.download.is_some()));
            }
        }
        bench.core.on_session_event(SessionEvent::Closed).await.unwrap();
        reports
    };
    assert_eq!(reports_in_a_new_session(&mut bench).await, [(model::TaskState::Pending, true)]);
    drop(advancing);
    assert_eq!(reports_in_a_new_session(&mut bench).await, [(model::TaskState::Pending, false)]);
}

#[tokio::test]
async fn stop_after_gives_an_upgrade_time_for_a_slow_link() {
    let mut bench = Bench::new(|_| {}).await;
    let mut order = order(OnDisconnect::Stop);
    Arc::make_mut(&mut order.scheduled.workload).process.stop_after_ms.0 = 120_000;
    bench.opens().await;
    bench.hears(7, &[&order]).await;
    bench.lease(20_000).await;
    let action = v1::HostAction::Reboot.into();
    let run = Some(v1::HostRun { id: 1, action, ..Default::default() });
    bench.core.machine.accept(&v1::MachineOrders { run, ..Default::default() });
    let left_ms =
        bench.core.situation().stops_at_ms.unwrap() - bench.core.deps.driver.boottime_ms();
    assert!((120_000..140_000).contains(&left_ms), "{left_ms}");
}
