//! The control nodes in the state.

use crate::service::{ResourceApi, no_tenant, page_request};
use api::{
    convert,
    v1::{self, nodes_server::Nodes as Service},
};
use consensus::Ledger;
use model::{Key, Role};
use node_core::{consistency::ReadRequest, page::Page};
use std::ops::Bound::{Excluded, Unbounded};
use tonic::{Request, Response, Status};

/// The service.
pub(crate) struct Nodes(pub(crate) ResourceApi);

#[tonic::async_trait]
impl Service for Nodes {
    async fn list(
        &self,
        request: Request<v1::ListRequest>,
    ) -> Result<Response<v1::ListNodesResponse>, Status> {
        let call = self.0.context.granted(request)?;
        let asked = &call.request;
        let consistency =
            self.0.context.ensure_present(asked.consistency()?, call.deadline).await?;
        let visible = self.0.context.ledger.read(|state| call.visibility(state, Role::Viewer));
        let page = self.0.list(&call, page_request("nodes", asked), consistency, |state, after| {
            no_tenant(&asked.tenant)?;
            let from = match after {
                Some(Key::Node(id)) => Excluded(*id),
                _ => Unbounded,
            };
            let rows = state.nodes.range((from, Unbounded));
            let rows = rows.filter(move |_| !visible.is_nothing());
            Ok(Box::new(
                rows.map(|(id, row)| (Key::Node(*id), convert::access::node_to_proto(row))),
            ))
        });
        let Page { rows: nodes, next: next_page_token, revision } = page.await?;
        let web = if consistency.is_past() { String::new() } else { self.0.context.web_addr() };
        let config = &self.0.context.config.web;
        let is_public = !web.is_empty() && config.public_url.starts_with("https://");
        let public_registry = config.public_registry().filter(|_| is_public).unwrap_or_default();
        Ok(Response::new(v1::ListNodesResponse {
            nodes,
            next_page_token,
            revision,
            web,
            public_registry,
        }))
    }
}
