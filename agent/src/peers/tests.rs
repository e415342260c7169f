//! Hosts that talk to each other on loopback.

use std::fs;

use api::site::{Offer, ReadyReplica};
use identity::{
    Authority, CertificateRequest, CertificateSpec, ListedKeys, Principal, SystemEntropy,
};
use model::Digest;
use storage::disk::real::RealDisk;

use super::*;
use crate::downloads::local::create_part;
use crate::images::testing::{TestImage, open};
use crate::images::{HostImages, StoredImages};

struct TestHost {
    listed: ListedPeer,
    certificate: RotatingCertificate,
    images: StoredImages<RealDisk>,
    data: tempfile::TempDir,
    running: JoinSet<()>,
}

fn name(text: &str) -> Name {
    Name::new(text).unwrap()
}

impl TestHost {
    /// Its certificate has expired long ago, and comes from an authority of its own.
    async fn start(host: &str, listen: &str) -> Self {
        let principal = Principal::Agent { tenant: name("acme"), host: name(host) };
        let (now_ms, entropy) = (1_000_000_000_000, SystemEntropy::new());
        let authority =
            Authority::generate(name("test"), now_ms, &entropy, Default::default()).unwrap();
        let request = CertificateRequest::generate(&principal).unwrap();
        let spec = CertificateSpec { principal, serial: 1, now_ms, server_names: Vec::new() };
        let pem = authority.sign(request.request_pem(), &spec).unwrap();
        let bundle = request.complete(&pem, &authority.certificate_pem()).unwrap();
        let (certificate, data) = (RotatingCertificate::new(bundle), tempfile::tempdir().unwrap());
        let (images, mut running) = (open(data.path()).await, JoinSet::new());
        let (listen, addresses) =
            (vec![listen.to_owned()], Box::new(|| vec!["127.0.0.1".to_owned()]));
        let network = PeerNetwork { certificate: certificate.clone(), listen, addresses };
        running.spawn(Box::pin(images.peers.clone().run(network)));
        images.peers.follow(&name(host), Some(&[]));
        let port = images.peers.view().wait_for(|view| view.port.is_some()).await.unwrap().port;
        let listed = ListedPeer {
            name: name(host),
            key: identity::key_sha256(&pem).unwrap(),
            addresses: vec![socket_address("127.0.0.1", port.unwrap())],
            was_heard: false,
            in_contact: false,
        };
        Self { listed, certificate, images, data, running }
    }

    fn list(&self, others: &[&Self]) {
        let others = others.iter().map(|other| other.listed.clone());
        let others = Vec::from_iter(others.filter(|other| *other != self.listed));
        self.images.peers.follow(&self.listed.name, Some(&others));
    }

    /// Waits until a peer has this number of ready replicas, or is silent.
    async fn sees(&self, peer: &str, replicas: Option<usize>) {
        let is_so = |view: &SiteView| {
            view.peers
                .get(&name(peer))
                .is_some_and(|own| own.replicas.as_ref().map(Vec::len) == replicas)
        };
        let mut views = self.images.peers.view();
        assert!(timeout(30 * BEAT, views.wait_for(is_so)).await.is_ok(), "{peer}: {replicas:?}");
    }

    fn hold(&self, digest: Digest, bytes: &[u8]) {
        let blob = self.data.path().join("blob");
        drop(fs::remove_file(&blob));
        self.images.peers.0.content.unshare();
        fs::write(&blob, bytes).unwrap();
        self.images.peers.0.content.share_blob(digest, &blob);
    }
}

async fn site() -> [TestHost; 3] {
    let start = |host| TestHost::start(host, "127.0.0.1:0");
    let all = [start("h1").await, start("h2").await, start("h3").await];
    all.iter().for_each(|host| host.list(&all.each_ref()));
    let links = |host: &TestHost| {
        lock(&host.images.peers.0.known).values().filter(|peer| peer.link.is_some()).count()
    };
    let mut ticks = tokio::time::interval(BEAT / 50);
    let linked = async {
        while all.iter().any(|host| links(host) < 2) {
            ticks.tick().await;
        }
    };
    timeout(30 * BEAT, linked).await.unwrap();
    all
}

#[tokio::test]
async fn one_of_three_hosts_fetches_and_the_others_get_it_from_a_peer() {
    let hosts = site().await;
    for number in 0..5 {
        let digest = Digest([number; 32]);
        let get = async |host: &TestHost| {
            let mut wish = host.images.peers.want(digest, 1 << 20, &Arc::default()).unwrap();
            let fetches = Box::pin(wish.next_source(|| true)).await.is_none();
            host.hold(digest, b"content");
            fetches
        };
        let fetchers = futures::future::join_all(hosts.iter().map(get)).await;
        assert_eq!(fetchers.iter().filter(|fetches| **fetches).count(), 1, "{fetchers:?}");
    }
}

#[tokio::test]
async fn wrong_bytes_of_a_peer_are_never_used() {
    let ([host, one, other], image, tenant) = (site().await, TestImage::new(1), name("acme"));
    let (layer, size) =
        (Digest(*artifact::Digest::of(&image.layer).as_bytes()), image.layer.len() as u64);
    let digest = image.describe(host.data.path(), size);
    one.hold(layer, &TestImage::new(2).layer);
    other.hold(layer, &image.layer.repeat(2));
    let error = host.images.fetch(&tenant, digest).await.unwrap_err();
    assert_eq!((error.message.as_str(), error.permanent), ("no control node is known", false));

    other.hold(layer, &image.layer);
    host.images.fetch(&tenant, digest).await.unwrap();
    assert_eq!(host.images.transfer(digest).unwrap().sent_bytes, 0);
    assert!(host.images.peers.0.content.has(layer), "it passes the layer on");
    host.images.peers.follow(&host.listed.name, None);
    host.images.retain([digest].into()).await.unwrap();
    assert!(!host.images.peers.0.content.has(layer), "a host without peers keeps nothing for them");
}

#[tokio::test]
async fn layer_that_is_compressed_differently_is_checked_and_passed_on() {
    let ([host, one, other], image, tenant) = (site().await, TestImage::new(1), name("acme"));
    let (diff_id, content) = (artifact::Digest::of(&image.layer), &one.images.peers.0.content);
    let digest = image.describe(host.data.path(), image.layer.len() as u64);
    let hold = |layer: &[u8]| {
        let (part, file) = create_part(&content.shared_layer(&diff_id)).unwrap();
        zstd::stream::copy_encode(layer, file, 1).unwrap();
        std::fs::rename(part, content.shared_layer(&diff_id)).unwrap();
    };
    hold(&TestImage::new(2).layer);
    host.images.fetch(&tenant, digest).await.unwrap_err();
    hold(&image.layer);
    host.images.fetch(&tenant, digest).await.unwrap();
    host.images.retain([digest].into()).await.unwrap();

    content.unshare();
    image.describe(other.data.path(), image.layer.len() as u64);
    other.images.fetch(&tenant, digest).await.unwrap();
    assert_eq!(other.images.transfer(digest).unwrap().sent_bytes, 0);
}

#[tokio::test]
async fn only_a_listed_key_gets_an_answer_also_on_an_open_connection() {
    let [host, peer, _] = site().await;
    let link = |caller: &TestHost, expected: PeerKey| {
        let tls = ListedKeys::new(move |key| key == expected).client_config(&caller.certificate);
        watch::Link::open(&host.listed.addresses[0], &tls.unwrap()).unwrap()
    };
    let asks = async |link: &watch::Link| {
        let digest = Digest([1; 32]).to_string();
        Box::pin(link.calls.clone().find(site::FindRequest { digest, is_layer: false }))
            .await
            .is_ok()
    };
    let (open, stranger) =
        (link(&peer, host.listed.key), TestHost::start("h2", "127.0.0.1:0").await);
    assert!(asks(&open).await);
    assert!(!asks(&link(&stranger, host.listed.key)).await);
    assert!(!asks(&link(&peer, stranger.listed.key)).await, "the caller checks the key too");
    host.list(&[]);
    assert!(!asks(&open).await);
}

#[tokio::test]
async fn peer_is_silent_once_its_machine_is_gone_but_not_while_only_its_agent_is() {
    let start = |host| TestHost::start(host, "127.0.0.1:0");
    let (host, other_machine) = (start("h1").await, start("h9").await);
    let (mut restarting, mut dead, mut blocked) =
        (start("h2").await, start("h3").await, start("h4").await);
    for peer in [&mut restarting, &mut dead, &mut blocked] {
        peer.running.shutdown().await;
    }
    (restarting.listed.was_heard, dead.listed.was_heard) = (true, true);
    restarting.listed.addresses = vec!["127.0.0.1:1".to_owned()];
    dead.listed.addresses.clone_from(&other_machine.listed.addresses);
    blocked.listed.addresses.clone_from(&other_machine.listed.addresses);
    host.list(&[&restarting, &blocked, &dead]);
    host.sees("h3", None).await;
    assert_eq!(Vec::from_iter(host.images.peers.view().borrow().peers.keys()), [&name("h3")]);
}

#[tokio::test]
async fn peer_at_a_new_address_is_found_because_it_calls_too() {
    let (host, mut moved) =
        (TestHost::start("h1", "127.0.0.1:0").await, TestHost::start("h2", "127.0.0.1:0").await);
    moved.listed.addresses.clone_from(&host.listed.addresses);
    host.list(&[&moved]);
    moved.list(&[&host]);
    host.sees("h2", Some(0)).await;
    moved.images.peers.announce(vec![ReadyReplica::default()]);
    host.sees("h2", Some(1)).await;
    let digest = Digest([1; 32]);
    moved.hold(digest, b"content");
    let wish = host.images.peers.want(digest, 1 << 20, &Arc::default()).unwrap();
    timeout(30 * BEAT, wish.until_holder()).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn host_waits_only_for_a_peer_that_advances_or_while_it_has_no_link_itself() {
    let lasts_for = async |step_bytes: u64, is_served, has_link| {
        let mut patience = sharing::Patience::new();
        for seconds in 0..1_000 {
            let offer =
                Offer { received_bytes: seconds * step_bytes, is_served, ..Offer::default() };
            if !patience.lasts(&offer, 100 << 20, has_link) {
                return seconds;
            }
            tokio::time::advance(BEAT).await;
        }
        u64::MAX
    };
    assert_eq!(lasts_for(2_000, false, true).await, u64::MAX);
    assert_eq!(lasts_for(10, false, true).await, 30);
    assert_eq!(lasts_for(0, true, true).await, 600);
    assert_eq!(lasts_for(0, false, false).await, u64::MAX);
    assert_eq!(lasts_for(1 << 30, false, true).await, 31, "no peer has more than all bytes");
}
