//! The choice of a node, and the pauses between attempts.

use std::sync::{Mutex, atomic::AtomicU64};

use tokio::time::{Instant, sleep};

use super::*;

/// A host that knows three nodes.
struct Host {
    downloader: Downloader,
    dialled: Arc<Mutex<Vec<String>>>,
    progress: Arc<PartProgress>,
}

fn unconnected(addr: &str) -> Result<api::network::RpcChannel, api::network::AddressError> {
    let (tcp, wire) = (api::Tcp::default(), Default::default());
    api::network::channel(&tcp, addr, api::network::plain, wire).map(api::network::rpc_channel)
}

fn broken() -> Result<(), NodeError> {
    Err(NodeError::Broken("reset".to_owned()))
}

impl Host {
    fn in_contact() -> Self {
        let dialled = Arc::new(Mutex::new(Vec::new()));
        let noted = dialled.clone();
        let dial = move |addr: &str| {
            noted.lock().unwrap().push(addr.to_owned());
            unconnected(addr)
        };
        let known = ["a:1", "b:1", "c:1"].map(str::to_owned).into();
        let nodes = Arc::new(ControlNodePool::with_dial(dial, (known, 8)));
        let downloader = Downloader::new(nodes, Duration::from_secs(30));
        let host = Self { downloader, dialled, progress: Arc::default() };
        host.set_session(true);
        host
    }

    fn set_session(&self, is_open: bool) {
        let session = is_open.then(|| ("b:1", unconnected("b:1").unwrap()));
        self.downloader.nodes.note_session(session, 7);
    }

    /// Runs a download whose attempts end as `answer` says.
    async fn download(
        &self,
        without_link: WithoutLink,
        answer: impl Fn() -> Result<(), NodeError>,
    ) -> Result<(), ImageError> {
        let attempt = |_| std::future::ready(answer());
        self.downloader.download(&self.progress, without_link, attempt).await
    }

    fn dialled(&self) -> Vec<String> {
        self.dialled.lock().unwrap().clone()
    }
}

#[tokio::test(start_paused = true)]
async fn download_continues_with_each_new_session_however_often_the_link_breaks() {
    let host = Host::in_contact();
    let attempts = AtomicU64::new(0);
    let answer = || {
        host.set_session(false);
        if attempts.fetch_add(1, Ordering::Relaxed) < 20 { broken() } else { Ok(()) }
    };
    let link = async {
        for sessions in 1.. {
            sleep(Duration::from_millis(1)).await;
            assert_eq!(attempts.load(Ordering::Relaxed), sessions);
            sleep(Duration::from_secs(600)).await;
            host.set_session(true);
        }
    };
    tokio::select! {
        ended = host.download(WithoutLink::Wait, answer) => assert_eq!(ended, Ok(())),
        () = link => unreachable!(),
    }
    assert!(host.dialled().is_empty());
}

#[tokio::test(start_paused = true)]
async fn download_that_holds_up_other_work_outlasts_only_a_short_break() {
    let (host, began) = (Host::in_contact(), Instant::now());
    host.download(WithoutLink::Fail, broken).await.unwrap_err();
    assert_eq!(began.elapsed(), Duration::ZERO);
    host.progress.note_life();
    host.download(WithoutLink::Fail, broken).await.unwrap_err();
    assert!((30..90).contains(&began.elapsed().as_secs()));
}

#[tokio::test(start_paused = true)]
async fn node_that_keeps_its_session_but_sends_nothing_is_passed_over() {
    let host = Host::in_contact();
    let answer = || if host.dialled().len() == 2 { Ok(()) } else { broken() };
    assert_eq!(host.download(WithoutLink::Wait, answer).await, Ok(()));
    assert_eq!(host.dialled(), ["b:1", "a:1"]);
}

#[tokio::test(start_paused = true)]
async fn busy_node_is_waited_for_without_another_connection() {
    let host = Host::in_contact();
    let free_at = Instant::now() + Duration::from_secs(30);
    let answer = || if Instant::now() < free_at { Err(NodeError::Busy) } else { Ok(()) };
    assert_eq!(host.download(WithoutLink::Wait, answer).await, Ok(()));
    assert!(host.dialled().is_empty());
}

#[tokio::test(start_paused = true)]
async fn other_nodes_are_asked_while_one_stays_busy() {
    let host = Host::in_contact();
    let answer = || if host.dialled().len() == 3 { Ok(()) } else { Err(NodeError::Busy) };
    assert_eq!(host.download(WithoutLink::Wait, answer).await, Ok(()));
}

#[tokio::test(start_paused = true)]
async fn rejection_ends_the_download_although_other_nodes_are_out_of_reach() {
    let host = Host::in_contact();
    let unknown = ImageError::transient("unknown image");
    // Each round asks over the session, and then dials the three nodes.
    let attempts = AtomicU64::new(0);
    let answer = || match attempts.fetch_add(1, Ordering::Relaxed) % 4 {
        0 => Err(unknown.clone().into()),
        _ => broken(),
    };
    assert_eq!(host.download(WithoutLink::Wait, answer).await, Err(unknown));
    assert_eq!(host.dialled().len(), 6);
}

#[tokio::test(start_paused = true)]
async fn full_disk_ends_the_download_at_once() {
    let (host, attempts) = (Host::in_contact(), AtomicU64::new(0));
    let full = ImageError { is_disk_full: true, ..ImageError::transient("no space") };
    let answer = || {
        attempts.fetch_add(1, Ordering::Relaxed);
        Err(full.clone().into())
    };
    assert_eq!(host.download(WithoutLink::Wait, answer).await, Err(full.clone()));
    assert_eq!(attempts.into_inner(), 1);
}
