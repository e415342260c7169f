//! Clusters: sets of hosts.

use crate::service::{ResourceApi, WriteOptions, page_request, tenant_of};
use api::{
    convert::{self, draft},
    selector::Selector,
    v1::{self, clusters_server::Clusters as Service, document::Draft, resource::Resource},
};
use model::Key;
use node_core::{consistency::ReadRequest, page::Page, rows::of_tenant};
use node_fleet::FleetView;
use tonic::{Request, Response, Status};

/// The service.
pub(crate) struct Clusters(pub(crate) ResourceApi);

fn add_health<'a>(view: FleetView<'a>, row: &'a model::Cluster, message: &mut v1::Cluster) {
    let (health, text) = view.explain_cluster(row);
    (message.health, message.health_text) = (health.into(), text);
}

#[tonic::async_trait]
impl Service for Clusters {
    async fn get(&self, request: Request<v1::GetRequest>) -> Result<Response<v1::Cluster>, Status> {
        let call = self.0.context.granted_within_limits(request).await?;
        match self.0.get_with_state(&call, v1::Kind::Cluster).await? {
            (Resource::Cluster(mut found), state, now) => {
                if let Ok(Key::Cluster(tenant, name)) =
                    api::resource::parse("resource", &call.request.resource)
                    && let Some(row) = state.cluster(&tenant, &name)
                {
                    let view = FleetView::new(&state, &tenant, now);
                    add_health(view, row, &mut found);
                    (found.names, found.addresses) =
                        (view.names_in(&name), view.addresses_in(&name));
                }
                Ok(Response::new(found))
            }
            _ => Err(Status::internal("unexpected kind of resource")),
        }
    }

    async fn list(
        &self,
        request: Request<v1::ListRequest>,
    ) -> Result<Response<v1::ListClustersResponse>, Status> {
        let call = self.0.context.granted_within_limits(request).await?;
        let (asked, now) = (call.request.clone(), self.0.context.clock.now());
        let (wanted, consistency) = (page_request("clusters", &call.request), asked.consistency()?);
        let page = self.0.list_in_fleet(&call, wanted, consistency, move |state, after| {
            let now = consistency.now(state, now);
            let tenant = tenant_of(state, &asked.tenant)?;
            let selector = Selector::parse(&asked.selector)?;
            let rows = of_tenant(&state.clusters, &tenant, after);
            let rows = rows.filter(move |(_, row)| selector.matches_by(|key| row.label(key)));
            Ok(Box::new(rows.map(move |((tenant, name), row)| {
                let key = Key::Cluster(tenant.clone(), name.clone());
                let mut cluster = convert::cluster::to_proto(tenant, row);
                convert::computed::add_deletion(
                    state,
                    &key,
                    cluster.meta.as_ref(),
                    &mut cluster.status,
                );
                add_health(FleetView::new(state, tenant, now), row, &mut cluster);
                (key, cluster)
            })))
        });
        let Page { rows: clusters, next: next_page_token, revision } = page.await?;
        Ok(Response::new(v1::ListClustersResponse { clusters, next_page_token, revision }))
    }

    async fn apply(
        &self,
        request: Request<v1::ApplyClusterRequest>,
    ) -> Result<Response<v1::Outcome>, Status> {
        let call = self.0.context.granted_in_tenant(request).await?;
        let v1::ApplyClusterRequest { cluster, validate_only, request_id, allow_removal } =
            &call.request;
        let command = draft::apply(cluster.clone().map(Draft::Cluster));
        let options = WriteOptions { validate_only: *validate_only, request_id };
        self.0.check_consent(&call, &command, allow_removal, &options).await?;
        self.0.changed(&call, command, options).await
    }

    async fn delete(
        &self,
        request: Request<v1::DeleteRequest>,
    ) -> Result<Response<v1::Outcome>, Status> {
        let call = self.0.context.granted_in_tenant(request).await?;
        self.0.deleted(&call, v1::Kind::Cluster).await
    }
}
