//! The image store of a real agent fetches from three nodes, over a link that counts bytes and can break.

use super::*;
use ::agent::{
    AgentConfig, ControlNodePool,
    downloads::ImageError,
    images::{HostImages, StoredImages},
};
use api::network::{RpcChannel, rpc_channel};
use artifact::{ImageLimits, app_image::pack_files};
use futures::StreamExt;
use http_body_util::{BodyStream, StreamBody};
use hyper::{Response, body::Frame};
use node_core::config::ArtifactsConfig;
use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
    path::PathBuf,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering::Relaxed},
    },
};
use storage::disk::real::{RealDisk, RealDiskConfig};
use tonic::{body::Body, transport::Channel};
use tower::ServiceExt;

/// The size of each executable.
const PROGRAM_BYTES: usize = 400_000;
/// Enough for a list, the descriptors and the framing of the smallest messages.
const OVERHEAD_BYTES: usize = 12_000;

/// Bytes that do not compress.
pub(super) fn noise(seed: u8, bytes: usize) -> Vec<u8> {
    let (mut digest, mut noise) = (Digest::of(&[seed]), Vec::new());
    while noise.len() < bytes {
        noise.extend_from_slice(digest.as_bytes());
        digest = Digest::of(digest.as_bytes());
    }
    noise
}

/// An image for two architectures, with these static files.
pub(super) fn shop(pages: &[(&str, &[u8])]) -> Vec<u8> {
    let program = |seed| [b"#!/bin/sh\n".to_vec(), noise(seed, PROGRAM_BYTES)].concat();
    let (intel, arm) = (program(1), program(2));
    let application = r#"{"schema_version": 1, "name": "shop", "version": "1.0.0"}"#;
    let mut files = BTreeMap::from([
        ("application.json", application.as_bytes()),
        ("cart/package.json", r#"{"name": "cart", "version": "1.0.0"}"#.as_bytes()),
        ("cart/package.exe.x86_64", intel.as_slice()),
        ("cart/package.exe.aarch64", arm.as_slice()),
        ("web/static.json", r#"{"name": "web"}"#.as_bytes()),
    ]);
    files.extend(pages.iter().copied());
    pack_files(&files, &ImageLimits::default()).unwrap()
}

/// The calls and the received bytes of a host.
#[derive(Default)]
pub(super) struct Link {
    calls: AtomicUsize,
    pub(super) bytes: AtomicUsize,
    /// The nodes fail when this many bytes have arrived; 0: never.
    breaks_at: AtomicUsize,
    /// The connection of each call is reset after this many bytes; 0: never.
    pub(super) resets_after: AtomicUsize,
}

fn counted(channel: Channel, link: Arc<Link>) -> RpcChannel {
    let channel = rpc_channel(channel);
    RpcChannel::new(channel.map_response(move |response: Response<Body>| {
        link.calls.fetch_add(1, Relaxed);
        let (link, before) = (link.clone(), link.bytes.load(Relaxed));
        let count = move |frame: Result<Frame<bytes::Bytes>, Status>| {
            if (1..=link.bytes.load(Relaxed)).contains(&link.breaks_at.load(Relaxed)) {
                return Err(Status::unavailable("the node has a fault"));
            }
            if (1..=link.bytes.load(Relaxed) - before).contains(&link.resets_after.load(Relaxed)) {
                let reset = std::io::Error::from(std::io::ErrorKind::ConnectionReset);
                return Err(Status::from_error(Box::new(reset)));
            }
            let data = frame.as_ref().ok().and_then(Frame::data_ref);
            link.bytes.fetch_add(data.map_or(0, |data| data.len()), Relaxed);
            frame
        };
        response.map(|body| Body::new(StreamBody::new(BodyStream::new(body).map(count))))
    }))
}

pub(super) struct Site {
    pub(super) three: ThreeNodeCluster,
    pub(super) images: StoredImages<RealDisk>,
    pub(super) link: Arc<Link>,
    pub(super) data: tempfile::TempDir,
    /// The images of the host's only job, the newest first.
    ordered: std::sync::Mutex<Vec<model::Digest>>,
}

impl Site {
    pub(super) async fn start() -> Self {
        let three = ThreeNodeCluster::start(ArtifactsConfig::default()).await;
        let (link, data) = (Arc::<Link>::default(), tempfile::tempdir().unwrap());
        let channels = [1, 2, 3].map(|id| three.channel(id, agent("acme", "h1")));
        let shared = link.clone();
        let dial = move |addr: &str| {
            Ok(counted(channels[addr.parse::<usize>().unwrap()].clone(), shared.clone()))
        };
        let known = ["0", "1", "2"].map(str::to_owned).into();
        let nodes = Arc::new(ControlNodePool::with_dial(dial, (known, 3)));
        let disk = RealDisk::start(&RealDiskConfig::default()).unwrap();
        let mut config = AgentConfig::new(data.path().to_owned());
        config.work.images_kept = 0;
        let images = StoredImages::open(disk, &config, nodes).await.unwrap();
        Self { three, images, link, data, ordered: Default::default() }
    }

    pub(super) async fn push(&self, zip: &[u8]) -> model::Digest {
        push(&mut self.three.client(1, operator("root")), "acme", zip).await;
        model::Digest(*Digest::of(zip).as_bytes())
    }

    /// Lets the nodes send the image only as a whole.
    fn forget_list(&self, image: model::Digest) {
        for node in &self.three.nodes {
            node.images.inner.file_lists.insert(Digest::from_bytes(image.0), None);
        }
    }

    /// Updates the job to this image.
    pub(super) fn order(&self, image: model::Digest) {
        let mut ordered = storage::lock(&self.ordered);
        ordered.insert(0, image);
        let mut uses = ordered.iter().map(|image| ("shop/web".to_owned(), *image));
        self.images.follow_uses(&mut uses, &Default::default());
    }

    /// Fetches an image from nodes that fail after `limit` bytes, or never. Returns the calls and the bytes.
    async fn try_fetch(
        &self,
        image: model::Digest,
        limit: usize,
    ) -> (Result<(), ImageError>, usize, usize) {
        self.order(image);
        self.link.breaks_at.store(limit, Relaxed);
        let fetched = self.images.fetch(&name("acme"), image).await;
        (fetched, self.link.calls.swap(0, Relaxed), self.link.bytes.swap(0, Relaxed))
    }

    pub(super) async fn fetch(&self, image: model::Digest) -> (usize, usize) {
        let (fetched, calls, bytes) = self.try_fetch(image, 0).await;
        fetched.unwrap();
        (calls, bytes)
    }

    /// The paths of an image's program, which is intact, and of its static files.
    pub(super) async fn paths(&self, image: model::Digest) -> (PathBuf, PathBuf) {
        let module = self.images.modules(image).await.unwrap().remove(0);
        (module.path, module.static_dir.unwrap())
    }
}

#[tokio::test]
async fn host_downloads_its_architecture_and_then_only_the_changed_file() {
    let site = Site::start().await;
    let first = site.push(&shop(&[("web/page", &noise(3, 20_000))])).await;
    let (calls, bytes) = site.fetch(first).await;
    assert_eq!(calls, 2);
    assert!((0..OVERHEAD_BYTES).contains(&(bytes - PROGRAM_BYTES - 20_000)), "{bytes}");

    let page = noise(4, 20_000);
    let second = site.push(&shop(&[("web/page", &page)])).await;
    let (_, bytes) = site.fetch(second).await;
    assert!((0..OVERHEAD_BYTES).contains(&(bytes - 20_000)), "{bytes}");
    assert_eq!(fs::read(site.paths(second).await.1.join("page")).unwrap(), page);

    let kept = BTreeSet::from([second]);
    assert_eq!(site.images.retain(kept.clone()).await.unwrap(), kept);
    assert_eq!(fs::read_dir(site.data.path().join("images/files")).unwrap().count(), 1);
    fs::write(site.paths(second).await.0, "damaged").unwrap();
    site.images.modules(second).await.unwrap_err();
    assert_eq!(site.fetch(second).await, (0, 0), "the host repairs an image without its link");
    site.paths(second).await;

    let selection = Some(v1::ImageSelection::default());
    let (tenant, digest) = ("other".to_owned(), second.to_string());
    let asked = v1::DownloadRequest { tenant, digest, selection, ..Default::default() };
    let refused = site.three.client(1, agent("other", "h9")).download(asked).await.unwrap_err();
    assert_eq!(refused.code(), Code::NotFound, "another tenant gets no list");
}

#[tokio::test]
async fn many_files_take_two_calls_and_travel_compressed() {
    let site = Site::start().await;
    let text = |number: usize| (format!("web/{number}"), format!("line {number}\n").repeat(500));
    let texts: Vec<(String, String)> = (0..100).map(text).collect();
    let pages: Vec<_> = texts.iter().map(|(path, text)| (path.as_str(), text.as_bytes())).collect();
    let image = site.push(&shop(&pages)).await;
    let (calls, bytes) = site.fetch(image).await;
    assert_eq!(calls, 2);
    assert!(bytes < PROGRAM_BYTES + 50_000, "{bytes}");
    let folder = site.paths(image).await.1;
    for (number, (_, text)) in texts.iter().enumerate() {
        assert_eq!(&fs::read_to_string(folder.join(number.to_string())).unwrap(), text);
    }
}

#[tokio::test]
async fn broken_download_continues_at_another_node() {
    let site = Site::start().await;
    let image = site.push(&shop(&[])).await;
    let (fetched, _, _) = site.try_fetch(image, 200_000).await;
    assert!(!fetched.unwrap_err().permanent);
    assert_eq!(site.images.retain(BTreeSet::from([image])).await.unwrap(), BTreeSet::new());
    site.three.kill(1).await;
    let (_, bytes) = site.fetch(image).await;
    assert!(bytes < PROGRAM_BYTES - 100_000, "{bytes}");
    site.paths(image).await;
}

#[tokio::test]
async fn nodes_without_a_list_send_the_zip_whose_files_are_reused() {
    let site = Site::start().await;
    let zip = shop(&[]);
    let first = site.push(&zip).await;
    site.forget_list(first);
    let (calls, bytes) = site.fetch(first).await;
    assert_eq!(calls, 1);
    assert!(bytes > zip.len(), "{bytes}");

    let second = site.push(&shop(&[("web/page", b"new")])).await;
    let (_, bytes) = site.fetch(second).await;
    assert!(bytes < OVERHEAD_BYTES, "{bytes}");

    // The host has the list, and then reaches only nodes that send zips.
    let third = site.push(&shop(&[("web/film", &noise(3, PROGRAM_BYTES))])).await;
    site.try_fetch(third, 50_000).await.0.unwrap_err();
    site.forget_list(third);
    site.fetch(third).await;
    assert_eq!(fs::read(site.paths(third).await.1.join("film")).unwrap(), noise(3, PROGRAM_BYTES));
}

#[tokio::test]
async fn node_does_not_list_a_copy_that_has_changed_since_its_last_check() {
    let site = Site::start().await;
    let image = site.push(&shop(&[("web/page", b"right")])).await;
    let blobs = site.three.nodes[0].context.folders.blobs().join("blobs/sha256");
    let copy = blobs.join(Digest::from_bytes(image.0).to_hex());
    fs::remove_file(&copy).unwrap();
    fs::write(&copy, shop(&[("web/page", b"wrong")])).unwrap();
    site.fetch(image).await;
    assert_eq!(fs::read(site.paths(image).await.1.join("page")).unwrap(), b"right");
}

#[tokio::test]
async fn download_recovers_from_the_zeros_that_a_power_cut_leaves() {
    let site = Site::start().await;
    let image = site.push(&shop(&[])).await;
    site.try_fetch(image, 200_000).await.0.unwrap_err();
    let cache = site.data.path().join("images/files").join(Digest::from_bytes(image.0).to_hex());
    for path in fs::read_dir(cache).unwrap().map(|entry| entry.unwrap().path()) {
        if path.ends_with("list") || path.extension().is_some_and(|end| end == "part") {
            let zeros = vec![0_u8; fs::read(&path).unwrap().len()];
            fs::write(&path, zeros).unwrap();
        }
    }
    assert!(!site.try_fetch(image, 0).await.0.unwrap_err().permanent);
    assert_eq!(site.images.present().await.unwrap(), BTreeSet::new());
    site.fetch(image).await;
    site.paths(image).await;
}

#[tokio::test]
async fn resets_are_no_failures_and_cost_few_bytes() {
    let site = Site::start().await;
    site.fetch(site.push(&shop(&[])).await).await;
    site.link.resets_after.store(30_000, Relaxed);
    // The limit keeps the messages small.
    site.images.limit_rate(Some(100_000));
    let text: String = noise(3, 60_000).into_iter().map(|byte| byte.to_string()).collect();
    let image = site.push(&shop(&[("web/page", text.as_bytes())])).await;
    let (calls, bytes) = site.fetch(image).await;
    assert!(calls > 2 && bytes < text.len(), "{calls}, {bytes}");
    assert_eq!(fs::read_to_string(site.paths(image).await.1.join("page")).unwrap(), text);

    // Each call brings less than the smallest chunk that the store takes.
    site.link.resets_after.store(50_000, Relaxed);
    let application = r#"{"schema_version": 1, "name": "film", "version": "1.0.0"}"#;
    let program = [b"#!/bin/sh\n".to_vec(), noise(4, 200_000)].concat();
    let files = BTreeMap::from([
        ("application.json", application.as_bytes()),
        ("main/package.json", r#"{"name": "main", "version": "1.0.0"}"#.as_bytes()),
        ("main/package.exe.x86_64", program.as_slice()),
        ("main/package.exe.aarch64", b"#!/bin/sh\n".as_slice()),
    ]);
    let zip = pack_files(&files, &ImageLimits::default()).unwrap();
    let image = site.push(&zip).await;
    site.forget_list(image);
    let (calls, bytes) = site.fetch(image).await;
    assert!(calls > 2 && bytes < zip.len() + 4 * OVERHEAD_BYTES, "{calls}, {bytes}");
}

#[tokio::test]
async fn limited_download_shows_its_progress_outlasts_pruning_and_continues_when_dropped() {
    let site = Site::start().await;
    let (image, tenant) = (site.push(&shop(&[])).await, name("acme"));
    site.images.limit_rate(Some(200_000));
    let images = &site.images;
    let reaches = |bytes| {
        let progress = move || images.progress(image).filter(|now| now.received_bytes >= bytes);
        until("the download advances", move || std::future::ready(progress()))
    };
    let watched = async {
        reaches(50_000).await;
        site.images.retain(BTreeSet::new()).await.unwrap();
        reaches(150_000).await
    };
    let progress = tokio::select! {
        ended = site.images.fetch(&tenant, image) => panic!("{ended:?}"),
        progress = watched => progress,
    };
    assert!((0..OVERHEAD_BYTES).contains(&(progress.total_bytes as usize - PROGRAM_BYTES)));
    assert!((1..=220_000).contains(&progress.bytes_per_second), "{progress:?}");
    assert_eq!(site.images.progress(image), None);
    site.images.limit_rate(None);
    let (_, bytes) = site.fetch(image).await;
    assert!(bytes < PROGRAM_BYTES + 100_000, "both attempts together took {bytes}");
}

#[tokio::test]
async fn node_sends_only_the_bytes_that_have_credit() {
    let site = Site::start().await;
    let zip = shop(&[]);
    let (tenant, digest) = ("acme".to_owned(), site.push(&zip).await.to_string());
    let download = Some(v1::DownloadRequest { tenant, digest, offset: 10, ..Default::default() });
    let credit = |download, credit_bytes| v1::PacedDownloadRequest {
        download,
        credit_bytes,
        message_bytes: 1_000,
        bytes_per_second: 0,
    };
    let credits = tokio_stream::iter([credit(download, 1_500), credit(None, 0), credit(None, 7)]);
    let answer = site.three.client(1, agent("acme", "h1")).download_paced(credits).await;
    let chunks: Vec<_> = answer.unwrap().into_inner().map(Result::unwrap).collect().await;
    let found: Vec<_> = chunks.iter().map(|chunk| (chunk.offset, &chunk.data[..])).collect();
    let expected =
        [(10, &zip[10..1_010]), (1_010, &zip[1_010..1_510]), (1_510, &zip[1_510..1_517])];
    assert_eq!(found, expected);
}
