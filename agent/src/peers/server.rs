//! Answers the calls of peers.

use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;
use std::sync::Arc;

use api::site::{self, site_server};
use api::{AcceptConfig, BoxFuture, BoxStream, GrpcConfig, Tcp};
use identity::ListedKeys;
use model::{Digest, limits::PEERS_MAX};
use tokio::sync::Semaphore;
use tokio_stream::{StreamExt, wrappers::ReceiverStream};
use tonic::{Request, Response, Status, Streaming};

use super::{PeerKey, PeerNetwork, Peers};
use crate::host_files::blocking;

/// The bytes of one message.
const CHUNK_BYTES: usize = 256 << 10;
/// Downloads that are sent at a time.
const DOWNLOADS_MAX: usize = 4 * PEERS_MAX;

/// The key that the other end of a connection has proven.
#[derive(Clone, Copy)]
struct Caller(PeerKey);

struct Service {
    peers: Peers,
    downloads: Arc<Semaphore>,
}

impl Peers {
    /// Returns only after a failure.
    pub(super) async fn serve(&self, network: &PeerNetwork) -> io::Error {
        let peers = self.clone();
        let keys = ListedKeys::new(move |key| peers.listed(key).is_some());
        let tls = match keys.server_config(&network.certificate) {
            Ok(tls) => tls,
            Err(error) => return io::Error::other(error),
        };
        let mut bound = Err(io::Error::from(io::ErrorKind::AddrNotAvailable));
        for address in &network.listen {
            if bound.is_err() {
                bound = Tcp::default().bind(address).await;
            }
        }
        let (address, incoming) = match bound {
            Ok(bound) => bound,
            Err(error) => return error,
        };
        tracing::info!(%address, "listening for peers");
        self.change_view(|view| view.port = Some(address.port()));
        let handshake = move |io| {
            let tls = tls.clone();
            Box::pin(async move {
                let (stream, peer) = identity::accept(io, tls).await.map_err(io::Error::other)?;
                Ok((stream, Caller(peer.ok_or(io::ErrorKind::PermissionDenied)?.key_sha256)))
            }) as BoxFuture<'static, io::Result<_>>
        };
        // Anybody at the site may connect, and must not use up the agent's files.
        let limits = AcceptConfig { handshakes_max: 64, handshake_timeout_ms: 2_000 };
        let downloads = Arc::new(Semaphore::new(DOWNLOADS_MAX));
        let service = site_server::SiteServer::new(Service { peers: self.clone(), downloads });
        let server = api::network::server(GrpcConfig::default());
        let callers = api::network::accept(incoming, handshake, limits);
        match server.serve_with_incoming(service, callers).await {
            Ok(()) => io::ErrorKind::ConnectionAborted.into(),
            Err(error) => io::Error::other(error),
        }
    }

    /// A connection may outlast the place of its key in the list.
    fn admit(&self, caller: Option<Caller>) -> Result<PeerKey, Status> {
        let listed = caller.and_then(|Caller(key)| self.listed(key));
        listed.map(|peer| peer.key).ok_or_else(|| Status::permission_denied("you are not listed"))
    }
}

fn digest(text: &str) -> Result<Digest, Status> {
    text.parse().map_err(|_| Status::invalid_argument("not a valid digest"))
}

#[tonic::async_trait]
impl site_server::Site for Service {
    async fn status(
        &self,
        request: Request<site::HostStatus>,
    ) -> Result<Response<site::HostStatus>, Status> {
        let key = self.peers.admit(request.extensions().get().copied())?;
        self.peers.hear(key, request.into_inner());
        Ok(Response::new(self.peers.own_status()))
    }

    async fn find(
        &self,
        request: Request<site::FindRequest>,
    ) -> Result<Response<site::Offer>, Status> {
        self.peers.admit(request.extensions().get().copied())?;
        let asked = request.get_ref();
        Ok(Response::new(self.peers.own_offer(digest(&asked.digest)?, asked.is_layer)))
    }

    type FetchMoveStream = BoxStream<'static, Result<site::MovePart, Status>>;

    async fn fetch_move(
        &self,
        request: Request<Streaming<site::MovePart>>,
    ) -> Result<Response<Self::FetchMoveStream>, Status> {
        let (peers, caller) = (self.peers.clone(), request.extensions().get().copied());
        let (key, mut parts) = (peers.admit(caller)?, request.into_inner());
        let mut next = parts.message().await?;
        let server = storage::lock(&peers.0.moves).clone().zip(peers.listed(key));
        let (server, peer) = server.ok_or_else(|| Status::not_found("it has no volumes"))?;
        let (request, answer) = server(next.as_ref().map_or(0, |first| first.id), peer.name);
        while let Some(part) = next {
            let is_read = request.send(part.data).await.is_ok();
            next = if is_read { parts.message().await? } else { None };
        }
        let answer = ReceiverStream::new(answer);
        Ok(Response::new(Box::pin(
            answer.map(move |data| peers.admit(caller).map(|_| site::MovePart { id: 0, data })),
        )))
    }

    type DownloadStream = BoxStream<'static, Result<site::ContentChunk, Status>>;

    async fn download(
        &self,
        request: Request<site::ContentRequest>,
    ) -> Result<Response<Self::DownloadStream>, Status> {
        let (peers, caller) = (self.peers.clone(), request.extensions().get().copied());
        peers.admit(caller)?;
        let turn = self.downloads.clone().try_acquire_owned();
        let turn = turn.map_err(|_| Status::resource_exhausted("it has too many downloads"))?;
        let asked = request.into_inner();
        let image = (!asked.image.is_empty()).then(|| digest(&asked.image)).transpose()?;
        let (content, digest) = (&peers.0.content, digest(&asked.digest)?);
        let found = if asked.is_layer {
            content.find_layer(digest).map(|(path, _)| (path, false))
        } else {
            content.find(digest, image)
        };
        let (path, is_deflated) = found.ok_or_else(|| Status::not_found("it lacks the content"))?;
        let file = Arc::new((File::open(path)?, turn));
        let next = move |offset: u64| {
            let (admitted, file) = (peers.admit(caller), file.clone());
            async move {
                admitted?;
                let read = blocking(move || {
                    let mut data = vec![0; CHUNK_BYTES];
                    let count = file.0.read_at(&mut data, offset)?;
                    data.truncate(count);
                    Ok(data)
                });
                let data = bytes::Bytes::from(read.await?);
                let end = offset + data.len() as u64;
                Ok::<_, Status>(
                    (end > offset).then_some((site::ContentChunk { data, is_deflated }, end)),
                )
            }
        };
        Ok(Response::new(Box::pin(futures::stream::try_unfold(asked.offset, next))))
    }
}
