//! The catalog: shows and exports packages, and distributes extensions.

mod sync;

use crate::service::{ResourceApi, WriteOptions, tenant_of};
use api::{
    BoxStream,
    reason::bad_field,
    v1::{self, catalog_server::Catalog as Service},
};
use consensus::Ledger;
use futures::{StreamExt, TryStreamExt, stream};
use manifest::catalog;
use model::{CatalogCommand, Command, Name, Package, Rejection, State, rejection::Code};
use node_core::{grpc_status, grpc_status::rejected, rows::name_in};
use node_registry::Artifacts;
use std::collections::BTreeMap;
use tokio::time::Instant;
use tonic::{Request, Response, Status};

/// Most bytes of an archive in one message.
const CHUNK_BYTES: usize = 256 << 10;

/// The service.
pub(crate) struct Catalog(pub(crate) ResourceApi, pub(crate) Artifacts);

impl Catalog {
    /// A fork of the present state.
    async fn state(&self, deadline: Instant) -> Result<State, Status> {
        self.0.context.linearize(deadline).await?;
        Ok(self.0.context.ledger.read(State::clone))
    }
}

fn resource(tenant: &Name, package: &Package) -> String {
    format!("tenants/{tenant}/packages/{}/versions/{}", package.meta.name, package.version)
}

/// Rejects an export that could not be deployed, because a package that it requires is missing.
fn check_complete(state: &State, tenant: &Name, package: &Package) -> Result<(), Rejection> {
    let all = state.with_required(tenant, vec![package]);
    let mut required = all.iter().flat_map(|package| package.catalog.requirements());
    match required.find(|requirement| {
        state.package(tenant, &requirement.package, &requirement.version).is_none()
    }) {
        Some(missing) => {
            let message = format!(
                "there is no package {}@{}, which the export requires",
                missing.package, missing.version
            );
            Err(Code::UnknownPackage.reject(message).at("package"))
        }
        None => Ok(()),
    }
}

#[tonic::async_trait]
impl Service for Catalog {
    async fn list(
        &self,
        request: Request<v1::ListCatalogRequest>,
    ) -> Result<Response<v1::ListCatalogResponse>, Status> {
        let call = self.0.context.granted_in_tenant(request).await?;
        let state = self.state(call.deadline).await?;
        let tenant = tenant_of(&state, &call.request.tenant).map_err(rejected)?;
        Ok(Response::new(catalog::list(&state, &tenant, call.request.all)))
    }

    async fn get(
        &self,
        request: Request<v1::GetCatalogRequest>,
    ) -> Result<Response<v1::CatalogPackage>, Status> {
        let call = self.0.context.granted_in_tenant(request).await?;
        let state = self.state(call.deadline).await?;
        let tenant = tenant_of(&state, &call.request.tenant).map_err(rejected)?;
        let package = catalog::find(&state, &tenant, &call.request.package).map_err(rejected)?;
        Ok(Response::new(catalog::show(&state, &tenant, package)))
    }

    type DownloadStream = BoxStream<'static, Result<v1::CatalogChunk, Status>>;

    async fn download(
        &self,
        request: Request<v1::DownloadCatalogRequest>,
    ) -> Result<Response<Self::DownloadStream>, Status> {
        let call = self.0.context.granted_in_tenant(request).await?;
        let state = self.state(call.deadline).await?;
        let tenant = tenant_of(&state, &call.request.tenant).map_err(rejected)?;
        let package = catalog::find(&state, &tenant, &call.request.package).map_err(rejected)?;
        check_complete(&state, &tenant, package).map_err(rejected)?;
        let mut more = BTreeMap::new();
        for (name, digest) in &call.request.images {
            let image =
                digest.parse().ok().and_then(|digest| state.images.get(&(tenant.clone(), digest)));
            let remedy = "give the digest from `Artifacts.Resolve` for each REPOSITORY:TAG";
            let image = image.ok_or_else(|| {
                rejected(bad_field("images", "an image is not registered", remedy))
            })?;
            more.insert(name.clone(), image);
        }
        // Shipped files may have passwords, so they need the same role as in the registry.
        let packages = state.with_required(&tenant, vec![package]);
        let own = packages.into_iter().flat_map(|package| package.digests());
        let own = own.filter_map(|digest| state.images.get(&(tenant.clone(), digest)));
        let has_shipped_files = own
            .chain(more.values().copied())
            .any(|image| image.application.name.as_str() == artifact::content::REPOSITORY);
        if has_shipped_files {
            let rule = api::access::requirement("/muster.v1.Artifacts/WriteChunk")
                .ok_or_else(api::status::fault)?;
            call.require_on(&self.0.context, (rule, Some(&tenant)), &resource(&tenant, package))
                .await?;
        }
        let (size_bytes, bytes) = self.1.export(&state, &tenant, package, more).await?;
        let entry =
            node_core::audit::Entry::new("package.export.begin", resource(&tenant, package));
        Box::pin(node_core::audit::record(&self.0.context, &call.caller, entry)).await;
        let chunks = bytes.map_ok(move |bytes| {
            let starts = (0..bytes.len()).step_by(CHUNK_BYTES);
            stream::iter(starts.map(move |at| {
                Ok(v1::CatalogChunk {
                    data: bytes.slice(at..bytes.len().min(at + CHUNK_BYTES)),
                    size_bytes,
                })
            }))
        });
        Ok(Response::new(self.0.context.while_granted(&call, chunks.try_flatten().boxed())))
    }

    async fn get_source(
        &self,
        request: Request<v1::GetSourceRequest>,
    ) -> Result<Response<v1::ExtensionSource>, Status> {
        let call = self.0.context.granted(request)?;
        let state = self.state(call.deadline).await?;
        let tenant = state.globals.extension_source.iter().map(Name::as_str).collect();
        let packages = state
            .extensions()
            .iter()
            .map(|extension| format!("{}@{}", extension.meta.name, extension.version))
            .collect();
        Ok(Response::new(v1::ExtensionSource { tenant, packages }))
    }

    async fn set_source(
        &self,
        request: Request<v1::SetSourceRequest>,
    ) -> Result<Response<v1::Outcome>, Status> {
        let call = self.0.context.granted(request)?;
        let v1::SetSourceRequest { source, validate_only, request_id } = &call.request;
        let source = (!source.is_empty()).then(|| name_in("tenant", source)).transpose()?;
        let command = Ok(Command::Catalog(CatalogCommand::SetSource(source)));
        self.0
            .changed(&call, command, WriteOptions { validate_only: *validate_only, request_id })
            .await
    }

    async fn sync(
        &self,
        request: Request<v1::SyncCatalogRequest>,
    ) -> Result<Response<v1::ApplyResponse>, Status> {
        let (context, call) = (&self.0.context, self.0.context.granted(request)?);
        let state = self.state(call.deadline).await?;
        let (tenants, warnings) = sync::scope(&state, &call.request.tenants).map_err(rejected)?;
        let revision = state.globals.revision.0;
        let mut response = v1::ApplyResponse { revision, warnings, ..Default::default() };
        let (extensions, mut failed) = (state.extensions(), None);
        for tenant in tenants {
            let own =
                |package: &Package| state.package(&tenant, &package.meta.name, &package.version);
            for package in extensions.iter().filter(|extension| {
                own(extension).is_some_and(|own| !own.has_content_of(extension))
            }) {
                let message = format!(
                    "tenant {tenant} already has a different package {}@{}, and keeps it",
                    package.meta.name, package.version
                );
                let (resource, code) =
                    (resource(&tenant, package), "PACKAGE_IN_THE_WAY".to_owned());
                response.warnings.push(v1::Warning { resource, code, message });
            }
            let lacking: Vec<_> = extensions
                .iter()
                .filter(|extension| own(extension).is_none())
                .map(|extension| resource(&tenant, extension))
                .collect();
            if lacking.is_empty() {
                continue;
            }
            let (caller, command) =
                (call.caller.clone(), Command::Catalog(CatalogCommand::Sync(tenant.clone())));
            let outcome = if call.request.validate_only {
                context.dry_run(caller, &command)
            } else {
                context.propose(caller, None, command, call.deadline).await?
            };
            if let Err(rejection) = outcome.result {
                let message = format!(
                    "tenant {tenant} received no extensions, but the other tenants were tried: {}",
                    rejection.message
                );
                failed.get_or_insert(Rejection { message, ..rejection });
                continue;
            }
            let revision = outcome.revision.0;
            response.revision = revision;
            response.outcomes.extend(lacking.into_iter().map(|resource| v1::Outcome {
                resource,
                changed: true,
                revision,
                ..Default::default()
            }));
        }
        failed.map_or(Ok(Response::new(response)), |rejection| {
            Err(grpc_status::of_decision(&rejection))
        })
    }
}
