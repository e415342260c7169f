//! Packages: immutable versions of applications to deploy.

use crate::{
    changes::{ChangeApplier, DraftRequest},
    service::{ResourceApi, WriteOptions, page_request, tenant_of},
};
use api::{
    convert::{self, draft},
    selector::Selector,
    v1::{self, document::Draft, packages_server::Packages as Service, resource::Resource},
};
use model::Key;
use node_core::{
    consistency::ReadRequest,
    grpc_status::of_rejection,
    page::Page,
    rows::{first_name, unknown},
};
use std::ops::Bound::{Excluded, Included, Unbounded};
use tonic::{Request, Response, Status};

/// The service.
pub(crate) struct Packages(pub(crate) ResourceApi, pub(crate) ChangeApplier);

#[tonic::async_trait]
impl Service for Packages {
    async fn get(&self, request: Request<v1::GetRequest>) -> Result<Response<v1::Package>, Status> {
        let call = self.0.context.granted_within_limits(request).await?;
        let (found, state, _) = self.0.get_with_state(&call, v1::Kind::Package).await?;
        // The profiles of a package may be those of hidden sites.
        if let Some(limits) = state.narrowed_to()
            && let Ok(key) = api::resource::parse("resource", &call.request.resource)
            && let Key::Package(tenant, name, _) = &key
            && !state
                .deployments_of(tenant)
                .any(|row| row.spec.package == *name && limits.permits_deployment(&row.meta.name))
        {
            return Err(of_rejection(&unknown(&key)));
        }
        match found {
            Resource::Package(found) => Ok(Response::new(found)),
            _ => Err(Status::internal("unexpected kind of resource")),
        }
    }

    async fn list(
        &self,
        request: Request<v1::ListRequest>,
    ) -> Result<Response<v1::ListPackagesResponse>, Status> {
        let call = self.0.context.granted_in_tenant(request).await?;
        let asked = &call.request;
        let page = self.0.list(
            &call,
            page_request("packages", asked),
            asked.consistency()?,
            |state, after| {
                let tenant = tenant_of(state, &asked.tenant)?;
                let selector = Selector::parse(&asked.selector)?;
                let from = match after {
                    Some(Key::Package(tenant, name, version)) => {
                        Excluded((tenant.clone(), name.clone(), version.clone()))
                    }
                    _ => Included((tenant.clone(), first_name(&tenant), String::new())),
                };
                let rows = state.packages.range((from, Unbounded));
                let rows = rows.take_while(move |((of, ..), _)| *of == tenant);
                let rows = rows.filter(move |(_, row)| selector.matches(&row.meta.labels));
                Ok(Box::new(rows.map(|((tenant, name, version), row)| {
                    let key = Key::Package(tenant.clone(), name.clone(), version.clone());
                    (key, convert::package::to_proto(tenant, row))
                })))
            },
        );
        let Page { rows: packages, next: next_page_token, revision } = page.await?;
        Ok(Response::new(v1::ListPackagesResponse { packages, next_page_token, revision }))
    }

    async fn apply(
        &self,
        request: Request<v1::ApplyPackageRequest>,
    ) -> Result<Response<v1::Outcome>, Status> {
        let call = self.0.context.granted_within_limits(request).await?;
        let v1::ApplyPackageRequest { package, validate_only, request_id } = &call.request;
        let mut package = package.clone();
        if let Some(package) = &mut package {
            let name = package.resource.split('/').nth(3).unwrap_or_default();
            self.1.check_as_deployer(&call, |own| own.check_package(name)).await?;
            self.0.context.linearize(call.deadline).await?;
            manifest::fill_networks(&self.0.context.fork().0, package);
        }
        let documents = [v1::Document { draft: package.map(Draft::Package) }];
        let command = draft::command(documents[0].clone());
        let drafts = DraftRequest {
            documents: &documents,
            validate_only: *validate_only,
            request_id,
            ..DraftRequest::default()
        };
        if command.is_ok()
            && let Some(outcome) = self.1.apply_one_with_passwords(&call, drafts).await?
        {
            return Ok(Response::new(outcome));
        }
        self.1.check_command(&call, &command, request_id).await?;
        self.0
            .changed(&call, command, WriteOptions { validate_only: *validate_only, request_id })
            .await
    }

    async fn delete(
        &self,
        request: Request<v1::DeleteRequest>,
    ) -> Result<Response<v1::Outcome>, Status> {
        let call = self.0.context.granted_in_tenant(request).await?;
        self.0.deleted(&call, v1::Kind::Package).await
    }
}
