//! The client port and the peer port: their services and their TLS handshakes.
//!
//! The client port accepts any caller, and `access` authorizes each call. The peer port accepts
//! only control nodes of this cluster. The number of connections is limited, and the TLS handshake
//! identifies the caller before HTTP begins.

use crate::{
    Config, NodeContext,
    access::{AccessLayer, ConnectionInfo},
    artifacts::Artifacts as Images,
    changes::{ChangeApplier, ImageSource},
    membership::raft_group::RaftGroup,
    service::{
        self, ResourceApi, agents::Agents, apply::Apply, bindings::RoleBindings,
        clusters::Clusters, control_plane::ControlPlane, deployments::Deployments, enrol::Enrol,
        git::GitSources, hosts::Hosts, images, inspect::Inspect, jobs::Jobs, join::Join,
        logs::Logs, nodes::Nodes, objects::Objects, packages::Packages, raft::PeerCalls,
        relay::PeerRelay, tenants::Tenants, tokens::Tokens, watch::Watch,
    },
    sessions::Sessions,
};
use api::{
    BoxFuture, Incoming, Network,
    limits::{CHUNK_MESSAGE_BYTES_MAX, REQUEST_BYTES_MAX, RESPONSE_BYTES_MAX, SESSION_BYTES_MAX},
    network::GrpcConfig,
    v1,
};
use consensus::{Ledger, PeerServer};
use futures::StreamExt;
use identity::{ServerConfig, ServerStream};
use std::{
    io,
    sync::{Arc, Mutex, PoisonError},
    time::Duration,
};
use storage::Disk;
use tokio::{sync::Semaphore, task::JoinHandle, time::Instant};
use tokio_util::sync::CancellationToken;
use tonic::service::Routes;

/// Shortest time between two messages about connections that were not accepted.
const LOG_EVERY: Duration = Duration::from_secs(10);

/// An open port.
pub struct Listener<Io> {
    /// Address of the port, `host:port`.
    pub addr: String,
    /// Its connections.
    pub incoming: Incoming<Io>,
}

/// The settings of a port.
pub(crate) struct Port {
    pub(crate) name: &'static str,
    pub(crate) tls: Arc<ServerConfig>,
    pub(crate) wire: GrpcConfig,
    pub(crate) connections_max: usize,
    /// Closes the port: it accepts no new connections, and existing ones end with their calls.
    pub(crate) stop: CancellationToken,
}

/// Services of the client port.
pub(crate) fn client_routes<L: Ledger>(
    context: &NodeContext<L>,
    raft_group: &Arc<dyn RaftGroup>,
    inspect: Inspect<L>,
    sessions: &Sessions<L>,
    images: Option<Arc<dyn ImageSource>>,
) -> Routes {
    with_agents(routes_without_agents(context, raft_group, inspect, sessions, images), sessions)
}

/// Adds the sessions of agents.
pub(super) fn with_agents<L: Ledger>(routes: Routes, sessions: &Sessions<L>) -> Routes {
    routes.add_service(
        v1::agents_server::AgentsServer::new(Agents(sessions.clone()))
            .max_decoding_message_size(SESSION_BYTES_MAX)
            .max_encoding_message_size(SESSION_BYTES_MAX),
    )
}

pub(super) fn routes_without_agents<L: Ledger>(
    context: &NodeContext<L>,
    raft_group: &Arc<dyn RaftGroup>,
    inspect: Inspect<L>,
    sessions: &Sessions<L>,
    images: Option<Arc<dyn ImageSource>>,
) -> Routes {
    let resources = ResourceApi::new(context.clone());
    let changes = ChangeApplier::new(context.clone(), images);
    let fleet = service::fleet::Fleet::new(sessions.clone());
    macro_rules! mount {
        ($routes:expr, $($server:ident :: $kind:ident ( $service:expr )),+ $(,)?) => {
            $routes$(.add_service(
                v1::$server::$kind::new($service)
                    .max_decoding_message_size(REQUEST_BYTES_MAX)
                    .max_encoding_message_size(RESPONSE_BYTES_MAX),
            ))+
        };
    }
    mount!(
        service::standard::add_to(Routes::default(), context),
        tenants_server::TenantsServer(Tenants(resources.clone())),
        hosts_server::HostsServer(Hosts(resources.clone(), sessions.clone())),
        clusters_server::ClustersServer(Clusters(resources.clone())),
        images_server::ImagesServer(images::Images(resources.clone())),
        packages_server::PackagesServer(Packages(resources.clone())),
        deployments_server::DeploymentsServer(Deployments(resources.clone(), changes.clone())),
        git_sources_server::GitSourcesServer(GitSources::new(resources.clone(), changes.clone())),
        jobs_server::JobsServer(Jobs(resources.clone())),
        objects_server::ObjectsServer(Objects(resources.clone())),
        secrets_server::SecretsServer(service::secrets::Secrets(resources.clone())),
        role_bindings_server::RoleBindingsServer(RoleBindings(resources.clone())),
        tokens_server::TokensServer(Tokens(resources.clone())),
        identity_providers_server::IdentityProvidersServer(service::sign_on::IdentityProviders(
            resources.clone()
        )),
        logins_server::LoginsServer(service::sign_on::Logins(context.clone())),
        nodes_server::NodesServer(Nodes(resources.clone())),
        notifiers_server::NotifiersServer(service::notifiers::Notifiers::new(context.clone())),
        apply_server::ApplyServer(Apply(resources.clone(), changes)),
        logs_server::LogsServer(Logs(sessions.clone(), fleet.clone())),
        alerts_server::AlertsServer(service::alerts::Alerts(resources.clone(), fleet.clone())),
        events_server::EventsServer(service::events::Events(fleet.clone())),
        history_server::HistoryServer(service::history::History::new(fleet.clone())),
        usage_server::UsageServer(service::usage::Usage::new(sessions.clone(), fleet.clone())),
        fleet_server::FleetServer(fleet),
        callers_server::CallersServer(service::callers::Callers(context.clone())),
        audit_server::AuditServer(service::audit::Audit(context.clone())),
        volumes_server::VolumesServer(service::volumes::Volumes(
            resources.clone(),
            sessions.clone()
        )),
        tasks_server::TasksServer(service::tasks::Tasks(resources.clone(), sessions.clone())),
        databases_server::DatabasesServer(service::databases::Databases(resources.clone())),
        infrastructure_server::InfrastructureServer(service::infrastructure::Infrastructure(
            resources.clone()
        )),
        routes_server::RoutesServer(service::routes::Routes(resources.clone())),
        exec_server::ExecServer(service::exec::Exec(sessions.clone())),
        watch_server::WatchServer(Watch::new(context.clone())),
        enrol_server::EnrolServer(Enrol(context.clone())),
        inspect_server::InspectServer(inspect),
        control_plane_server::ControlPlaneServer(ControlPlane {
            context: context.clone(),
            resources,
            raft_group: raft_group.clone(),
        }),
    )
}

/// Services of the peer port.
pub(crate) fn peer_routes<L: Ledger>(
    context: &NodeContext<L>,
    raft_group: &Arc<dyn RaftGroup>,
    inspect: Inspect<L>,
    sessions: &Sessions<L>,
) -> Routes {
    let (context, raft_group) = (context.clone(), raft_group.clone());
    let calls = PeerCalls { context: context.clone(), raft_group: raft_group.clone() };
    let (raft, forward) = PeerServer::services(calls);
    Routes::default()
        .add_service(raft)
        .add_service(forward)
        .add_service(v1::join_server::JoinServer::new(Join { context, raft_group }))
        .add_service(v1::inspect_server::InspectServer::new(inspect))
        .add_service(v1::peer_relay_server::PeerRelayServer::new(PeerRelay(sessions.clone())))
}

/// Adds the services with images and other files to those of the client port.
pub(crate) fn with_images<L: Ledger, D: Disk>(routes: Routes, images: &Images<L, D>) -> Routes {
    let service = service::artifacts::Artifacts(images.clone());
    let releases =
        service::releases::Releases(ResourceApi::new(images.context().clone()), images.clone());
    let validations = v1::validations_server::ValidationsServer::new(
        service::validations::Validations(images.clone()),
    );
    let catalog =
        service::catalog::Catalog(ResourceApi::new(images.context().clone()), images.clone());
    let programs =
        service::programs::Programs(ResourceApi::new(images.context().clone()), images.clone());
    routes
        .add_service(v1::programs_server::ProgramsServer::new(programs))
        .add_service(
            v1::catalog_server::CatalogServer::new(catalog)
                .max_encoding_message_size(RESPONSE_BYTES_MAX),
        )
        .add_service(v1::releases_server::ReleasesServer::new(releases))
        .add_service(validations.max_decoding_message_size(REQUEST_BYTES_MAX))
        .add_service(
            v1::artifacts_server::ArtifactsServer::new(service)
                .max_decoding_message_size(CHUNK_MESSAGE_BYTES_MAX)
                .max_encoding_message_size(CHUNK_MESSAGE_BYTES_MAX),
        )
}

/// Adds copies of images to the services of the peer port.
pub(crate) fn with_copies<L: Ledger, D: Disk>(routes: Routes, images: &Images<L, D>) -> Routes {
    let service = service::peer_artifacts::PeerArtifacts(images.clone());
    routes.add_service(
        v1::peer_artifacts_server::PeerArtifactsServer::new(service)
            .max_decoding_message_size(CHUNK_MESSAGE_BYTES_MAX)
            .max_encoding_message_size(CHUNK_MESSAGE_BYTES_MAX),
    )
}

/// Serves `routes` on a port until it is stopped.
///
/// After [`Config::connection_age`] a connection takes no new calls. The client is notified and
/// reconnects with its current certificate. Running calls continue without a limit. So an agent's
/// session may outlive the certificate it began with: the certificate was checked at the start, and
/// from then on the state decides whether the host may renew its lease. Other streams end when
/// their caller's certificate expires.
pub(crate) fn serve_port<L: Ledger, F: Network>(
    context: &NodeContext<L>,
    incoming: Incoming<F::Io>,
    routes: Routes,
    port: Port,
) -> JoinHandle<()> {
    let Port { name, tls, wire, connections_max, stop } = port;
    let incoming = log_errors(incoming, name);
    let slots = Arc::new(Semaphore::new(connections_max.min(Semaphore::MAX_PERMITS)));
    let full = Arc::new(LogLimit::default());
    let handshake = move |io: F::Io| -> BoxFuture<'static, Proven<F::Io>> {
        let (tls, slots, full) = (tls.clone(), slots.clone(), full.clone());
        Box::pin(async move {
            let Ok(slot) = slots.try_acquire_owned() else {
                if full.allows() {
                    tracing::warn!(
                        port = name,
                        "closing connections, the port has reached its limit"
                    );
                }
                return Err(io::ErrorKind::ConnectionRefused.into());
            };
            match identity::accept(io, tls).await {
                Ok((stream, peer)) => {
                    let peer = peer.map(Arc::new);
                    Ok((stream, ConnectionInfo { peer, slot: Some(Arc::new(slot)) }))
                }
                Err(error) => {
                    tracing::debug!(port = name, %error, "rejected a connection");
                    Err(io::Error::other(error))
                }
            }
        })
    };
    let connections = api::network::accept(incoming, handshake, context.config.accept);
    // `max_connection_age_grace` is not set: with it tonic does not notify the client and
    // interrupts running calls.
    let server = api::network::server(wire).max_connection_age(context.config.connection_age());
    let server = server.layer(AccessLayer::new(context.clone())).add_routes(routes);
    let ended = stop.cancelled_owned();
    tokio::spawn(async move {
        let served = server.serve_with_incoming_shutdown(connections, ended).await;
        if let Err(error) = served {
            tracing::error!(port = name, %error, "the listener failed");
        }
    })
}

/// Allows one message per [`LOG_EVERY`]: clients may open thousands of connections a second.
#[derive(Default)]
struct LogLimit(Mutex<Option<Instant>>);

impl LogLimit {
    fn allows(&self) -> bool {
        let mut last = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let allows = last.is_none_or(|at| at.elapsed() >= LOG_EVERY);
        if allows {
            *last = Some(Instant::now());
        }
        allows
    }
}

/// Logs connections that could not be accepted.
fn log_errors<Io: Send + 'static>(incoming: Incoming<Io>, port: &'static str) -> Incoming<Io> {
    let limit = LogLimit::default();
    Box::pin(incoming.inspect(move |accepted| {
        if let Err(error) = accepted
            && limit.allows()
        {
            tracing::warn!(port, %error, "could not accept a connection");
        }
    }))
}

/// An encrypted connection with its caller.
type Proven<Io> = io::Result<(ServerStream<Io>, ConnectionInfo)>;

/// Opens both ports of a configuration over TCP.
///
/// # Errors
/// If the node cannot listen on an address.
pub(crate) async fn listen(
    tcp: api::Tcp,
    config: &Config,
) -> io::Result<(Listener<tokio::net::TcpStream>, Listener<tokio::net::TcpStream>)> {
    let (client, client_incoming) = tcp.bind(&config.node.client_addr).await?;
    let (peer, peer_incoming) = tcp.bind(&config.node.peer_addr).await?;
    Ok((
        Listener { addr: client.to_string(), incoming: client_incoming },
        Listener { addr: peer.to_string(), incoming: peer_incoming },
    ))
}
