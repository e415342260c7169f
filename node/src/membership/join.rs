//! Joins an existing cluster: the node exchanges its join token for a certificate, and gets the
//! authority's key with it.
//!
//! The new node knows only the hash of the authority, from its token, and connects to no server
//! with another authority. Its private key never leaves the machine. It repeats the same request
//! until it gets an answer, so a lost answer costs no second token. It joins the Raft group later,
//! when it serves: see `self_registration`.

use crate::keys::node_identity::{
    FOLDER_FORMAT, LogStage, NodeFile, NodeIdentity, NodeIdentityError, private_folder,
    server_names,
};
use api::{
    Network,
    v1::{self, enrol_client::EnrolClient, join_client::JoinClient},
};
use identity::{
    Authority, CertificateBundle, CertificateRequest, Entropy, JoinToken, Principal, Secret,
};
use model::{Clock, FEATURE_LEVEL_MIN, NodeId, RequestId};
use node_core::{Config, Folders, clock::time, grpc_status::RULES_UNKNOWN, peers::wrap_as_peer};
use std::{io, sync::Arc, time::Duration};
use storage::Disk;
use tokio::time::Instant;
use tonic::{Request, Status, transport::Channel};

/// Options for joining a cluster.
#[derive(Clone, Debug)]
pub struct NodeJoinOptions {
    /// The join token.
    pub token: JoinToken,
    /// `host:port` of client ports of the cluster, tried in order.
    pub servers: Vec<String>,
    /// Whether the node stays a learner until an operator promotes it.
    pub learner: bool,
}

/// An error while joining.
#[derive(Debug, thiserror::Error)]
pub enum JoinError {
    /// No server was given.
    #[error("could not join: no server is specified")]
    NoServer,
    /// An address is invalid.
    #[error("could not join through {addr}")]
    Address {
        /// The address.
        addr: String,
        /// The problem.
        #[source]
        source: api::network::AddressError,
    },
    /// The cluster rejected the node, or no server answered in time.
    #[error("could not join through {addr}: {status}")]
    Refused {
        /// The server asked last.
        addr: String,
        /// Its answer.
        status: Box<Status>,
    },
    /// The control plane runs rules that are older than this release supports.
    #[error(
        "could not join: feature level {level} is in force, and this release needs level {FEATURE_LEVEL_MIN}: upgrade all \
         control nodes to 0.{FEATURE_LEVEL_MIN} first and let the level rise, or stop them all and start them with this release"
    )]
    OldControlPlane {
        /// The level in force.
        level: u32,
    },
    /// The received certificate or authority cannot be used or stored.
    #[error("could not store the certificate and authority of the control plane")]
    NodeIdentity(#[from] NodeIdentityError),
    /// TLS cannot be configured with the new certificate.
    #[error("could not use the new certificate")]
    Tls(#[from] identity::TlsError),
}

/// The settings and interfaces for joining.
pub(crate) struct Joiner<'a, F: Network, D: Disk> {
    pub(crate) network: &'a F,
    pub(crate) disk: &'a D,
    pub(crate) config: &'a Config,
    pub(crate) clock: Arc<dyn Clock>,
    pub(crate) entropy: &'a dyn Entropy,
}

impl<F: Network, D: Disk> Joiner<'_, F, D> {
    /// Gets a certificate and the authority, and writes them into the data folder.
    ///
    /// # Errors
    /// See [`JoinError`].
    pub(crate) async fn join(&self, join_options: &NodeJoinOptions) -> Result<(), JoinError> {
        let folders = Folders::new(&self.config.node.data);
        if NodeIdentity::exists(self.disk, &folders).await? {
            let path = folders.data().to_owned();
            return Err(NodeIdentityError::Exists { path }.into());
        }
        private_folder(folders.data())?;
        private_folder(&folders.identity())?;
        let (bundle, peers) = self.enrol(join_options).await?;
        let Principal::Node { id } = bundle.identity().principal else {
            return Err(NodeIdentityError::Identity(identity::Error::NotAuthority).into());
        };
        let peers: Vec<_> = peers.into_iter().map(|peer| peer.peer_addr).collect();
        // Once in the group, a node that refuses to run would be a dead voter.
        let level = Box::pin(self.level_in_force(&bundle, &peers)).await?;
        if level < FEATURE_LEVEL_MIN.min(self.config.raft.feature_level_max) {
            return Err(JoinError::OldControlPlane { level });
        }
        bundle.save(&folders.identity()).map_err(NodeIdentityError::from)?;
        let authority = self.fetch_authority(&bundle, &peers).await?;
        authority.save(&folders.identity()).map_err(NodeIdentityError::from)?;
        let cluster_id = authority.cluster().to_string();
        let (node_id, log) = (NodeId(id), LogStage::New);
        let (format, bootstrap, learner) = (FOLDER_FORMAT, false, join_options.learner);
        let node = NodeFile { format, cluster_id, node_id, bootstrap, peers, learner, log };
        node.save(self.disk, &folders).await?;
        tracing::info!(cluster_id = node.cluster_id, node = id, "joined a control plane");
        Ok(())
    }

    /// Sends the same request to the servers in order until one gives a final answer.
    async fn enrol(
        &self,
        join_options: &NodeJoinOptions,
    ) -> Result<(CertificateBundle, Vec<v1::Peer>), JoinError> {
        let hint = Principal::Node { id: 0 };
        let request = CertificateRequest::generate(&hint).map_err(NodeIdentityError::from)?;
        let asked = v1::EnrolRequest {
            token: join_options.token.to_string(),
            csr_pem: request.request_pem().to_owned(),
            kind: v1::EnrolKind::Node.into(),
            host: None,
            server_names: server_names(self.config),
            request_id: self.request_id()?,
            rules_max: self.config.raft.feature_level_max,
            ..Default::default()
        };
        let (asked, sha256) = (&asked, join_options.token.authority_sha256());
        let answer = self.try_in_order(&join_options.servers, |addr| {
            let channel = self.pinned(addr, sha256);
            async move { Ok(EnrolClient::new(channel?).enrol(self.request(asked.clone())).await) }
        });
        let answer = answer.await?;
        let bundle = request.complete(&answer.cert_pem, &answer.ca_pem);
        let bundle = bundle.map_err(NodeIdentityError::from)?;
        if bundle.trust().sha256() != sha256 {
            return Err(NodeIdentityError::Identity(identity::Error::ForeignAuthority).into());
        }
        Ok((bundle, answer.peers))
    }

    /// Asks as a node of level 1 would. Every release names its level in the refusal.
    async fn level_in_force(
        &self,
        bundle: &CertificateBundle,
        peers: &[String],
    ) -> Result<u32, JoinError> {
        let Err(error) = self.ask_peers(bundle, peers, 1).await else { return Ok(1) };
        let JoinError::Refused { status, .. } = &error else { return Err(error) };
        let refusal = api::status::ClientError::from(Status::clone(status));
        let level = refusal.metadata.get("rules").filter(|_| refusal.reason == RULES_UNKNOWN);
        level.and_then(|level| level.parse().ok()).ok_or(error)
    }

    /// Sends a request to join without addresses, which changes nothing.
    async fn ask_peers(
        &self,
        bundle: &CertificateBundle,
        peers: &[String],
        rules_max: u32,
    ) -> Result<v1::JoinResponse, JoinError> {
        let Principal::Node { id } = bundle.identity().principal else {
            return Err(NodeIdentityError::Identity(identity::Error::NotAuthority).into());
        };
        let tls = identity::client_config(bundle.trust(), Some(bundle), time(&self.clock))?;
        let asked = v1::JoinRequest { node_id: id, rules_max, ..v1::JoinRequest::default() };
        let (asked, tls) = (&asked, &tls);
        let answer = self.try_in_order(peers, |addr| {
            let tls = tls.clone();
            let wrap = move |io| wrap_as_peer(io, tls.clone(), None);
            let channel = api::network::channel(self.network, addr, wrap, self.config.peer_wire);
            let channel =
                channel.map_err(|source| JoinError::Address { addr: addr.to_owned(), source });
            async move { Ok(JoinClient::new(channel?).join(self.request(asked.clone())).await) }
        });
        answer.await
    }

    async fn fetch_authority(
        &self,
        bundle: &CertificateBundle,
        peers: &[String],
    ) -> Result<Authority, JoinError> {
        let answer = self.ask_peers(bundle, peers, self.config.raft.feature_level_max).await?;
        let key = Secret::new(answer.ca_key_pem);
        let life = self.config.certificates.clone();
        let authority =
            Authority::import(&answer.ca_pem, &key, life).map_err(NodeIdentityError::from)?;
        if authority.sha256() == bundle.trust().sha256() {
            Ok(authority)
        } else {
            Err(NodeIdentityError::Identity(identity::Error::ForeignAuthority).into())
        }
    }

    /// Asks the addresses in order, repeatedly, until one succeeds, one rejects permanently or
    /// the time for an attempt is over.
    async fn try_in_order<'b, T, A, Fut>(&self, addrs: &'b [String], ask: A) -> Result<T, JoinError>
    where
        A: Fn(&'b str) -> Fut,
        Fut: Future<Output = Result<Result<tonic::Response<T>, Status>, JoinError>>,
    {
        let deadline = Instant::now() + node_core::peers::JOIN_TIME;
        let pause = Duration::from_millis(self.config.server.join_retry_ms);
        let mut last = JoinError::NoServer;
        loop {
            for addr in addrs {
                match ask(addr).await? {
                    Ok(answer) => return Ok(answer.into_inner()),
                    Err(status) => {
                        let stays =
                            !api::status::ClientError::from(status.clone()).is_worth_repeating();
                        let status = Box::new(status);
                        last = JoinError::Refused { addr: addr.clone(), status };
                        if stays {
                            return Err(last);
                        }
                        tracing::info!(addr, error = %last, "could not join yet");
                    }
                }
            }
            if addrs.is_empty() || Instant::now() + pause >= deadline {
                return Err(last);
            }
            tokio::time::sleep(pause).await;
        }
    }

    fn pinned(&self, addr: &str, sha256: [u8; 32]) -> Result<Channel, JoinError> {
        let clock = self.clock.clone();
        let wrap = move |io| {
            let time = time(&clock);
            Box::pin(async move {
                let connected = identity::connect_pinned(io, sha256, time, "").await;
                connected.map(|(stream, _node)| stream).map_err(io::Error::other)
            }) as api::BoxFuture<'static, io::Result<identity::ClientStream<F::Io>>>
        };
        api::network::channel(self.network, addr, wrap, self.config.client_wire)
            .map_err(|source| JoinError::Address { addr: addr.to_owned(), source })
    }

    fn request<T>(&self, message: T) -> Request<T> {
        let mut request = Request::new(message);
        request.set_timeout(Duration::from_millis(self.config.server.call_timeout_ms));
        request
    }

    fn request_id(&self) -> Result<String, JoinError> {
        let mut unique = [0; 16];
        self.entropy.fill(&mut unique).map_err(NodeIdentityError::from)?;
        let id = RequestId::new(self.clock.now(), u128::from_be_bytes(unique));
        Ok(api::request_id::format(&id))
    }
}
