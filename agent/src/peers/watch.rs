//! Calls one peer every second, finds it again at another address, and notices its death.

use std::collections::BTreeSet;
use std::io::{self, ErrorKind};
use std::sync::Arc;
use std::time::Duration;

use api::site::{self, site_client::SiteClient};
use api::{BoxFuture, GrpcConfig, Network, Tcp, TcpConfig};
use futures::StreamExt;
use futures::stream::FuturesUnordered;
use identity::{ClientConfig, ListedKeys, RotatingCertificate};
use storage::lock;
use tokio::time::{Instant, sleep, timeout};
use tonic::transport::Channel;

use super::{BEAT, ListedPeer, PeerKey, Peers};

/// The time for a handshake, and for the answer to a small call. Tests share their processor with many others.
pub(super) const ANSWER: Duration = Duration::from_millis(if cfg!(test) { 15_000 } else { 1_500 });
/// The time for a TCP connection, in ms.
const CONNECT_MS: u64 = 1_000;
/// After this time without a sign of life, a peer counts as dead.
const SILENCE: Duration = Duration::from_secs(5);
/// After this time, a peer that only control reaches is a problem.
const UNREACHED: Duration = Duration::from_secs(30);

/// Two connections to a peer, so that a download delays no other call. They never use a proxy.
#[derive(Clone)]
pub(super) struct Link {
    pub(super) calls: SiteClient<Channel>,
    pub(super) downloads: SiteClient<Channel>,
}

fn tcp() -> Tcp {
    Tcp::new(TcpConfig { connect_timeout_ms: CONNECT_MS, ..TcpConfig::default() })
}

impl Link {
    pub(super) fn open(address: &str, tls: &Arc<ClientConfig>) -> Option<Self> {
        let tls = tls.clone();
        let wrap = move |io| {
            let tls = tls.clone();
            Box::pin(
                async move { Ok(identity::connect(io, tls).await.map_err(io::Error::other)?.0) },
            ) as BoxFuture<'static, io::Result<_>>
        };
        let client = || {
            let channel =
                api::network::channel(&tcp(), address, wrap.clone(), GrpcConfig::default());
            channel.ok().map(SiteClient::new)
        };
        Some(Self { calls: client()?, downloads: client()? })
    }
}

/// The finding at one address.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Probe {
    Reached,
    /// A machine is there, but no agent answers. Its jobs run on while the agent restarts.
    OnlyMachine,
    Nothing,
}

async fn probe(address: String, tls: Arc<ClientConfig>) -> (String, Probe) {
    let found = match tcp().dial(address.clone()).await {
        Ok(io) => match timeout(ANSWER, Box::pin(identity::connect(io, tls))).await {
            Ok(Ok(_)) => Probe::Reached,
            Ok(Err(error)) if error.is_other_server() => Probe::Nothing,
            Ok(Err(_)) | Err(_) => Probe::OnlyMachine,
        },
        Err(error) if error.kind() == ErrorKind::ConnectionRefused => Probe::OnlyMachine,
        Err(_) => Probe::Nothing,
    };
    (address, found)
}

impl Peers {
    pub(super) async fn watch(self, key: PeerKey, certificate: RotatingCertificate) {
        let tls = ListedKeys::new(move |found| found == key).client_config(&certificate);
        let Ok(tls) = tls else { return };
        let (mut link, mut usual) = (None, None);
        let (mut lived_at, mut missed_since) = (Instant::now(), Instant::now());
        while let Some(peer) = self.listed(key) {
            let mut status = self.exchange(link.as_ref()).await;
            if status.is_none() {
                let found = self.search(&peer, &tls, &mut usual).await;
                let reached = usual.as_deref().filter(|_| found == Probe::Reached);
                link = reached.and_then(|address| Link::open(address, &tls));
                lived_at = if found == Probe::Nothing { lived_at } else { Instant::now() };
                status = self.exchange(link.as_ref()).await;
            }
            let answers = status.map(|status| self.hear(key, status)).is_some();
            let heard_at = lock(&self.0.known).get_mut(&key).and_then(|known| {
                known.link = link.clone().filter(|_| answers);
                known.heard_at
            });
            lived_at = heard_at.map_or(lived_at, |at| at.max(lived_at));
            let was_heard = heard_at.is_some() || peer.was_heard;
            if was_heard && lived_at.elapsed() >= SILENCE {
                self.note_state(&peer.name, None);
            }
            if answers || !peer.in_contact {
                missed_since = Instant::now();
            }
            self.0.view.send_if_modified(|view| {
                if missed_since.elapsed() < UNREACHED {
                    view.unreached.remove(&peer.name)
                } else {
                    view.unreached.insert(peer.name.clone())
                }
            });
            sleep(BEAT).await;
        }
    }

    async fn exchange(&self, link: Option<&Link>) -> Option<site::HostStatus> {
        let mut calls = link?.calls.clone();
        let answer = timeout(ANSWER, Box::pin(calls.status(self.own_status()))).await;
        Some(answer.ok()?.ok()?.into_inner())
    }

    /// Tries all addresses of a peer at once. `usual` is the last one that has worked, and only there a machine
    /// counts as the peer's: others, such as those of bridges, may exist on every host.
    async fn search(
        &self,
        peer: &ListedPeer,
        tls: &Arc<ClientConfig>,
        usual: &mut Option<String>,
    ) -> Probe {
        let told = lock(&self.0.known).get(&peer.key).map(|known| known.addresses.clone());
        let all = Vec::from_iter(told.into_iter().flatten().chain(peer.addresses.clone()));
        let own = usual.clone().or_else(|| all.first().cloned());
        let all = BTreeSet::from_iter(all.into_iter().chain(own.clone()));
        let mut probes: FuturesUnordered<_> =
            all.into_iter().map(|address| probe(address, tls.clone())).collect();
        let mut finding = Probe::Nothing;
        while let Some((address, found)) = probes.next().await {
            if found == Probe::Reached {
                *usual = Some(address);
                return found;
            }
            finding = if own == Some(address) { found } else { finding };
        }
        finding
    }
}
