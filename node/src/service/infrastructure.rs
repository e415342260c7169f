//! Shows the tree of places and the distributions of Kubernetes, retries operations, and gives hosts permissions.

mod allow;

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

    async fn allow(
        &self,
        request: Request<v1::AllowRequest>,
    ) -> Result<Response<v1::AllowResponse>, Status> {
        let call = self.0.context.granted_in_tenant(request).await?;
        self.0.context.linearize(call.deadline).await?;
        let ((state, _), asked) = (self.0.context.fork(), call.request.clone());
        let tenant = tenant_of(&state, &asked.tenant).map_err(rejected)?;
        let planned = aside(move || allow::plan(&state, &tenant, &asked)).await?;
        let (command, answer) = planned.map_err(rejected)?;
        if let Some(command) = command {
            let v1::AllowRequest { validate_only, request_id, .. } = &call.request;
            let options = WriteOptions { validate_only: *validate_only, request_id };
            self.0.changed(&call, Ok(command), options).await?;
        }
        Ok(Response::new(answer))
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
