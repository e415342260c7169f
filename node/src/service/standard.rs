//! gRPC's own services: health checks for load balancers, and reflection for tools such as grpcurl.

use api::BoxStream;
use node_core::NodeContext;
use tonic::{Request, Response, Status, service::Routes};
use tonic_health::pb::{
    HealthCheckRequest, HealthCheckResponse,
    health_check_response::ServingStatus,
    health_server::{Health, HealthServer},
};

/// Adds them to the services of the client port.
pub(crate) fn add_to(routes: Routes, context: &NodeContext) -> Routes {
    let reflection = || {
        let own = tonic_reflection::server::Builder::configure()
            .register_encoded_file_descriptor_set(api::json::DESCRIPTORS);
        own.register_encoded_file_descriptor_set(tonic_health::pb::FILE_DESCRIPTOR_SET)
    };
    let routes = routes.add_service(HealthServer::new(Readiness(context.clone())));
    match (reflection().build_v1(), reflection().build_v1alpha()) {
        (Ok(current), Ok(earlier)) => routes.add_service(current).add_service(earlier),
        (Err(error), _) | (_, Err(error)) => {
            tracing::error!(%error, "the node runs without gRPC reflection");
            routes
        }
    }
}

/// Serves while the node has a leader, like `/readyz`.
struct Readiness(NodeContext);

#[tonic::async_trait]
impl Health for Readiness {
    type WatchStream = BoxStream<'static, Result<HealthCheckResponse, Status>>;

    async fn check(
        &self,
        request: Request<HealthCheckRequest>,
    ) -> Result<Response<HealthCheckResponse>, Status> {
        let service = self.0.granted(request)?.request.service;
        if !service.is_empty()
            && !api::access::TABLE.iter().any(|(path, _)| path.split('/').nth(1) == Some(&service))
        {
            return Err(Status::not_found("there is no such service"));
        }
        let has_leader = self.0.has_leader();
        let status = if has_leader { ServingStatus::Serving } else { ServingStatus::NotServing };
        Ok(Response::new(HealthCheckResponse { status: status.into() }))
    }

    /// Callers without a certificate may hold no streams. The protocol lets clients fall back to `Check`.
    async fn watch(
        &self,
        _: Request<HealthCheckRequest>,
    ) -> Result<Response<Self::WatchStream>, Status> {
        Err(Status::unimplemented("use Check"))
    }
}
