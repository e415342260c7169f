//! The pulling part of the OCI distribution protocol. For all else containerd goes on to the image's registry.

use std::fs::File;
use std::io;
use std::net::SocketAddr;
use std::os::unix::fs::FileExt;
use std::sync::Arc;
use std::time::Duration;

use artifact::chart::pods::{NO_STATUS, PROBE_TAG};
use artifact::{Digest, Reference};
use bytes::Bytes;
use futures::{StreamExt, TryStreamExt, stream};
use http_body_util::StreamBody;
use hyper::body::Frame;
use hyper::{Method, Request, Response, StatusCode, header};
use hyper_util::rt::{TokioIo, TokioTimer};
use storage::Disk;
use tokio::net::TcpListener;
use tokio::task::JoinSet;
use tokio::time::sleep;

use crate::host_files::blocking;
use crate::images::container::digest_of_model;
use crate::images::stored::StoredImages;

const CONNECTIONS_MAX: usize = 64;
const PART_BYTES: u64 = 256 << 10;
/// Pause after a failure to listen or to accept.
const PAUSE: Duration = Duration::from_secs(5);

type Parts = stream::BoxStream<'static, io::Result<Frame<Bytes>>>;
type Answer = Response<StreamBody<Parts>>;

enum Content {
    Document(Vec<u8>),
    Layer(File),
}

impl<D: Disk> StoredImages<D> {
    /// Serves the images for pods until it is dropped.
    pub(crate) async fn run_mirror(self: Arc<Self>, address: SocketAddr) {
        let mut has_warned = false;
        loop {
            match TcpListener::bind(address).await {
                Ok(listener) => return self.accept(listener).await,
                Err(error) if !std::mem::replace(&mut has_warned, true) => {
                    tracing::warn!(%address, %error, "the image mirror cannot listen");
                }
                Err(_) => {}
            }
            sleep(PAUSE).await;
        }
    }

    pub(super) async fn accept(self: Arc<Self>, listener: TcpListener) {
        let mut connections = JoinSet::new();
        loop {
            while connections.try_join_next().is_some() {}
            if connections.len() >= CONNECTIONS_MAX {
                connections.join_next().await;
            }
            let Ok((socket, _)) = listener.accept().await else {
                sleep(PAUSE).await;
                continue;
            };
            let images = self.clone();
            let service = hyper::service::service_fn(move |request: Request<_>| {
                let (images, request) = (images.clone(), request.map(drop));
                async move { Ok::<_, !>(images.answer(&request).await) }
            });
            // The timer closes idle connections.
            let mut server = hyper::server::conn::http1::Builder::new();
            connections.spawn(
                server.timer(TokioTimer::new()).serve_connection(TokioIo::new(socket), service),
            );
        }
    }

    async fn answer(&self, request: &Request<()>) -> Answer {
        if ![Method::GET, Method::HEAD].contains(request.method()) {
            return empty(StatusCode::METHOD_NOT_ALLOWED);
        }
        let Some(path) = request.uri().path().strip_prefix("/v2/") else {
            return empty(StatusCode::NOT_FOUND);
        };
        let mut steps = path.rsplitn(3, '/');
        let (Some(wanted), Some(kind), Some(repository)) =
            (steps.next(), steps.next(), steps.next())
        else {
            return empty(if path.is_empty() { StatusCode::OK } else { StatusCode::NOT_FOUND });
        };
        // containerd names the registry that the mirror stands in for.
        let query = request.uri().query().unwrap_or_default().replace("%3A", ":");
        let registry = query.split('&').find_map(|pair| pair.strip_prefix("ns="));
        let range = request.headers().get(header::RANGE).and_then(|value| value.to_str().ok());
        let from =
            range.and_then(|range| range.strip_prefix("bytes=")?.strip_suffix('-')?.parse().ok());
        let found = self.find((registry, repository), kind, wanted).await;
        found
            .and_then(|content| send(content, from))
            .or_else(|| pass_on(request, registry?, wanted))
            .unwrap_or_else(|| empty(StatusCode::NOT_FOUND))
    }

    async fn find(
        &self,
        (registry, repository): (Option<&str>, &str),
        kind: &str,
        wanted: &str,
    ) -> Option<(Digest, Content)> {
        let (names, digest) = (storage::lock(&self.mirror.served).clone(), wanted.parse().ok());
        let mut is_missed = false;
        for name in names {
            let Ok(reference) = Reference::read(&name) else { continue };
            let place = reference.place();
            if place.1 != repository || registry.is_some_and(|asked| asked != place.0) {
                continue;
            }
            if digest.is_none() && reference.tag != wanted {
                continue;
            }
            let image = self.mirrored(model::pinned_image(&name)?.1).await;
            let Some(image) = image.filter(|image| image.is_whole) else {
                // Another image must not take the place of the one that has the tag.
                digest?;
                continue;
            };
            let plain = Digest::of(image.plain.as_bytes());
            let digest = digest.unwrap_or(plain);
            let content = match kind {
                "manifests" if digest == plain => Content::Document(image.plain.into()),
                "blobs" if image.layers.contains(&digest) => {
                    Content::Layer(File::open(self.mirror.archives.path(&digest)).ok()?)
                }
                "manifests" | "blobs"
                    if image.manifests.contains(&digest) || image.config == digest =>
                {
                    Content::Document(self.document(digest_of_model(&digest)).await.ok()?)
                }
                _ => {
                    is_missed |= kind == "blobs";
                    continue;
                }
            };
            return Some((digest, content));
        }
        if is_missed {
            self.mirror.missed.notify_one();
        }
        None
    }
}

/// The answer to containerd 2 when it looks up an image that is not here. Of all hosts it reports a 404 rather than a failed
/// request, so ours would turn an outage of the registry into "not found". A redirect that leads nowhere yields to any
/// status of the registry. containerd 1 ignores a 404, but would report that redirect.
fn pass_on(request: &Request<()>, registry: &str, wanted: &str) -> Option<Answer> {
    let client = request.headers().get(header::USER_AGENT)?.to_str().ok()?;
    let version = client.strip_prefix("containerd/")?.trim_start_matches('v');
    if request.method() != Method::HEAD || version.starts_with("1.") {
        return None;
    }
    let location = if wanted == PROBE_TAG {
        let is_local = ["localhost:", "127.", "[::1]"].iter().any(|own| registry.starts_with(own));
        let host = if registry == "docker.io" { "registry-1.docker.io" } else { registry };
        format!("{}://{host}{}", if is_local { "http" } else { "https" }, request.uri().path())
    } else {
        format!("muster:{NO_STATUS}")
    };
    let mut answer = empty(StatusCode::TEMPORARY_REDIRECT);
    answer.headers_mut().insert(header::LOCATION, location.parse().ok()?);
    Some(answer)
}

fn empty(status: StatusCode) -> Answer {
    let mut answer = Response::new(StreamBody::new(stream::empty().boxed()));
    *answer.status_mut() = status;
    answer
}

/// Sends content, and a layer `from` an offset on if containerd continues it.
fn send((digest, content): (Digest, Content), from: Option<u64>) -> Option<Answer> {
    let mut answer = Response::builder().header("docker-content-digest", digest.to_string());
    let (kind, size, parts) = match content {
        Content::Document(bytes) => {
            let kind = artifact::archive::media_type_of(&bytes);
            (kind, bytes.len() as u64, stream::iter([Ok(Bytes::from(bytes))]).boxed())
        }
        Content::Layer(file) => {
            let size = file.metadata().ok()?.len();
            let from = from.filter(|from| *from < size);
            if let Some(from) = from {
                let range = format!("bytes {from}-{}/{size}", size - 1);
                answer =
                    answer.status(StatusCode::PARTIAL_CONTENT).header(header::CONTENT_RANGE, range);
            }
            let from = from.unwrap_or(0);
            (super::LAYER.to_owned(), size - from, read(file, from, size).boxed())
        }
    };
    let answer = answer.header(header::CONTENT_TYPE, kind).header(header::CONTENT_LENGTH, size);
    answer.body(StreamBody::new(parts.map_ok(Frame::data).boxed())).ok()
}

fn read(file: File, from: u64, size: u64) -> impl futures::Stream<Item = io::Result<Bytes>> {
    let file = Arc::new(file);
    stream::iter((from..size).step_by(PART_BYTES as usize)).then(move |offset| {
        let file = file.clone();
        blocking(move || {
            let mut part = vec![0; usize::try_from(PART_BYTES.min(size - offset)).unwrap_or(0)];
            file.read_exact_at(&mut part, offset).map(|()| part.into())
        })
    })
}
