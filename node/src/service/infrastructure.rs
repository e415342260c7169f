//! Shows the tree of places and the distributions of Kubernetes, and retries operations.

use super::{ResourceApi, WriteOptions, tenant_of};
use api::{
    reason::bad_field,
    v1::{self, infrastructure_server::Infrastructure as Service},
};
use model::{Command, InfrastructureCommand, Key, KubernetesVersion, Name, ObjectKind, State};
use node_core::{blocking::aside, grpc_status::rejected, rows::of_tenant};
use node_fleet::FleetView;
use tonic::{Request, Response, Status};

pub(crate) struct Infrastructure(pub(crate) ResourceApi);

#[tonic::async_trait]
impl Service for Infrastructure {
    async fn get_tree(
        &self,
        request: Request<v1::PlaceTreeRequest>,
    ) -> Result<Response<v1::PlaceTree>, Status> {
        let call = self.0.context.granted_in_tenant(request).await?;
        self.0.context.linearize(call.deadline).await?;
        let turn =
            self.0.context.turns.views.wait(&call.party(&self.0.context), 1, call.deadline).await?;
        let (state, now) = self.0.context.fork();
        let tenant = tenant_of(&state, &call.request.tenant).map_err(rejected)?;
        let (tree, _) = aside(move || (FleetView::new(&state, &tenant, now).tree(), turn)).await?;
        Ok(Response::new(tree))
    }

    async fn list_distributions(
        &self,
        request: Request<v1::ListDistributionsRequest>,
    ) -> Result<Response<v1::Distributions>, Status> {
        let call = self.0.context.granted_in_tenant(request).await?;
        self.0.context.linearize(call.deadline).await?;
        let turn =
            self.0.context.turns.views.wait(&call.party(&self.0.context), 1, call.deadline).await?;
        let (state, _) = self.0.context.fork();
        let tenant = tenant_of(&state, &call.request.tenant).map_err(rejected)?;
        let (found, _) = aside(move || (distributions(&state, &tenant), turn)).await?;
        Ok(Response::new(found))
    }

    async fn retry_operation(
        &self,
        request: Request<v1::RetryOperationRequest>,
    ) -> Result<Response<v1::Outcome>, Status> {
        let call = self.0.context.granted_in_tenant(request).await?;
        let v1::RetryOperationRequest { resource, validate_only, request_id } = &call.request;
        let command = api::resource::parse("resource", resource).and_then(|key| match key {
            Key::Object(tenant, ObjectKind::Operation, operation) => {
                Ok(Command::Infrastructure(Box::new(InfrastructureCommand::RetryOperation {
                    tenant,
                    operation,
                })))
            }
            _ => Err(bad_field(
                "resource",
                "the resource is not an operation",
                "write tenants/TENANT/operations/NAME",
            )),
        });
        self.0
            .changed(&call, command, WriteOptions { validate_only: *validate_only, request_id })
            .await
    }
}

fn distributions(state: &State, tenant: &Name) -> v1::Distributions {
    let installed: Vec<KubernetesVersion> = of_tenant(&state.hosts, tenant, None)
        .filter_map(|(_, host)| host.kubernetes_version())
        .collect();
    let all = state.distributions(tenant).into_iter().filter_map(|version| {
        let hosts = installed.iter().filter(|own| version.is_met_by(own)).count();
        Some(v1::Distribution {
            digest: state.distribution(tenant, &version)?.to_string(),
            version: version.to_string(),
            hosts: u32::try_from(hosts).unwrap_or(u32::MAX),
        })
    });
    v1::Distributions { distributions: all.collect() }
}
