//! The services of the client port and of the peer port.
//!
//! The client port accepts any caller, and `access` authorizes each call. The peer port accepts only control nodes.

use crate::{
    changes::ChangeApplier,
    service,
    service::{
        NodeParts, ResourceApi, apply::Apply, bindings::RoleBindings, clusters::Clusters,
        control_plane::ControlPlane, deployments::Deployments, enrol::Enrol, git::GitSources,
        hosts::Hosts, images, jobs::Jobs, join::Join, logs::Logs, nodes::Nodes, objects::Objects,
        packages::Packages, raft::PeerCalls, relay::PeerRelay, tenants::Tenants, tokens::Tokens,
        watch::Watch,
    },
};
use api::{
    limits::{REQUEST_BYTES_MAX, RESPONSE_BYTES_MAX},
    v1,
};
use consensus::PeerServer;
use node_registry::Artifacts as Images;
use node_sessions::service::with_agents;
use tonic::service::Routes;

/// Services of the client port. A simulated node has no images.
pub(crate) fn client_routes(parts: &NodeParts, images: Option<&Images>) -> Routes {
    let NodeParts { context, raft_group, sessions, sign_on } = parts;
    let routes = with_agents(service::standard::add_to(Routes::default(), context), sessions);
    let routes = images.into_iter().fold(routes, with_images);
    let resources = ResourceApi::new(context.clone());
    let changes = ChangeApplier::new(context.clone(), images.cloned());
    let fleet = service::fleet::Fleet::new(sessions.clone(), sign_on.clone());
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
        routes,
        tenants_server::TenantsServer(Tenants(resources.clone())),
        hosts_server::HostsServer(Hosts(resources.clone(), sessions.clone())),
        clusters_server::ClustersServer(Clusters(resources.clone())),
        images_server::ImagesServer(images::Images(resources.clone())),
        packages_server::PackagesServer(Packages(resources.clone(), changes.clone())),
        deployments_server::DeploymentsServer(Deployments(resources.clone(), changes.clone())),
        git_sources_server::GitSourcesServer(GitSources::new(resources.clone(), changes.clone())),
        jobs_server::JobsServer(Jobs(resources.clone())),
        objects_server::ObjectsServer(Objects(resources.clone())),
        secrets_server::SecretsServer(service::secrets::Secrets(resources.clone())),
        role_bindings_server::RoleBindingsServer(RoleBindings(resources.clone())),
        tokens_server::TokensServer(Tokens(resources.clone())),
        identity_providers_server::IdentityProvidersServer(service::sign_on::IdentityProviders(
            resources.clone(),
            sign_on.clone()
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
        backups_server::BackupsServer(service::backups::Backups(service::volumes::Volumes(
            resources.clone(),
            sessions.clone()
        ))),
        tasks_server::TasksServer(service::tasks::Tasks(resources.clone(), sessions.clone())),
        databases_server::DatabasesServer(service::databases::Databases(resources.clone())),
        infrastructure_server::InfrastructureServer(service::infrastructure::Infrastructure(
            resources.clone()
        )),
        routes_server::RoutesServer(service::routes::Routes(resources.clone())),
        exec_server::ExecServer(service::exec::Exec(sessions.clone())),
        watch_server::WatchServer(Watch::new(context.clone())),
        enrol_server::EnrolServer(Enrol(context.clone())),
        inspect_server::InspectServer(parts.clone()),
        control_plane_server::ControlPlaneServer(ControlPlane {
            context: context.clone(),
            resources,
            images: images.cloned(),
            raft_group: raft_group.clone(),
        }),
    )
}

/// Services of the peer port.
pub(crate) fn peer_routes(parts: &NodeParts, images: &Images) -> Routes {
    let NodeParts { context, raft_group, sessions, .. } = parts.clone();
    let calls = PeerCalls { context: context.clone(), raft_group: raft_group.clone() };
    let (raft, forward) = PeerServer::services(calls);
    node_registry::peer_service::with_copies(Routes::default(), images)
        .add_service(raft)
        .add_service(forward)
        .add_service(v1::join_server::JoinServer::new(Join { context, raft_group }))
        .add_service(v1::inspect_server::InspectServer::new(parts.clone()))
        .add_service(v1::peer_relay_server::PeerRelayServer::new(PeerRelay(sessions)))
}

/// Adds the services with images and other files to those of the client port.
fn with_images(routes: Routes, images: &Images) -> Routes {
    let releases =
        service::releases::Releases(ResourceApi::new(images.context().clone()), images.clone());
    let validations = v1::validations_server::ValidationsServer::new(
        service::validations::Validations(images.clone()),
    );
    let catalog =
        service::catalog::Catalog(ResourceApi::new(images.context().clone()), images.clone());
    let programs =
        service::programs::Programs(ResourceApi::new(images.context().clone()), images.clone());
    node_registry::service::with_transfers(routes, images)
        .add_service(v1::programs_server::ProgramsServer::new(programs))
        .add_service(
            v1::catalog_server::CatalogServer::new(catalog)
                .max_encoding_message_size(RESPONSE_BYTES_MAX),
        )
        .add_service(v1::releases_server::ReleasesServer::new(releases))
        .add_service(validations.max_decoding_message_size(REQUEST_BYTES_MAX))
}
