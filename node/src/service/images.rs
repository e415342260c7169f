//! Registered images. `Artifacts` transfers their bytes.

mod prune;

use crate::service::{ResourceApi, page_request, tenant_of};
use api::{
    convert,
    selector::Selector,
    v1::{self, images_server::Images as Service, resource::Resource},
};
use consensus::Ledger;
use model::{ContentName, ContentValue, Digest, Key, Name, State};
use node_core::{consistency::ReadRequest, grpc_status::rejected, page::Page};
use std::ops::Bound::{Excluded, Included, Unbounded};
use tonic::{Request, Response, Status};

/// Most tags in the answer of `ListPushed`.
const PUSHED_MAX: usize = 100;

/// The service.
pub(crate) struct Images(pub(crate) ResourceApi);

#[tonic::async_trait]
impl Service for Images {
    async fn get(&self, request: Request<v1::GetRequest>) -> Result<Response<v1::Image>, Status> {
        let call = self.0.context.granted_in_tenant(request).await?;
        match self.0.get(&call, v1::Kind::Image).await? {
            Resource::Image(found) => Ok(Response::new(found)),
            _ => Err(Status::internal("unexpected kind of resource")),
        }
    }

    async fn list(
        &self,
        request: Request<v1::ListRequest>,
    ) -> Result<Response<v1::ListImagesResponse>, Status> {
        let call = self.0.context.granted_in_tenant(request).await?;
        let asked = &call.request;
        let page = self.0.list(
            &call,
            page_request("images", asked),
            asked.consistency()?,
            |state, after| {
                let tenant = tenant_of(state, &asked.tenant)?;
                let selector = Selector::parse(&asked.selector)?;
                let from = match after {
                    Some(Key::Image(tenant, digest)) => Excluded((tenant.clone(), *digest)),
                    _ => Included((tenant.clone(), Digest([0; 32]))),
                };
                let rows = state.images.range((from, Unbounded));
                let rows = rows.take_while(move |((of, _), _)| *of == tenant);
                let rows = rows.filter(move |(_, row)| selector.matches(&row.meta.labels));
                Ok(Box::new(rows.map(|((tenant, digest), row)| {
                    let key = Key::Image(tenant.clone(), *digest);
                    (key, convert::package::image_to_proto(tenant, row))
                })))
            },
        );
        let Page { rows: images, next: next_page_token, revision } = page.await?;
        Ok(Response::new(v1::ListImagesResponse { images, next_page_token, revision }))
    }

    async fn prune(
        &self,
        request: Request<v1::PruneRequest>,
    ) -> Result<Response<v1::PruneResponse>, Status> {
        let call = self.0.context.granted_in_tenant(request).await?;
        prune::run(&self.0.context, &call).await.map(Response::new)
    }

    async fn list_pushed(
        &self,
        request: Request<v1::ListPushedRequest>,
    ) -> Result<Response<v1::PushedImages>, Status> {
        let context = &self.0.context;
        let call = context.granted_in_tenant(request).await?;
        context.linearize(call.deadline).await?;
        let state = context.ledger.read(State::clone);
        let tenant = tenant_of(&state, &call.request.tenant).map_err(rejected)?;
        let mut names = pushed(&state, &tenant);
        let first = names.by_ref().take(PUSHED_MAX).collect();
        Ok(Response::new(v1::PushedImages {
            names: first,
            more: names.next().is_some(),
            npm_packages: npm_packages(&state, &tenant),
        }))
    }

    async fn delete(
        &self,
        request: Request<v1::DeleteRequest>,
    ) -> Result<Response<v1::Outcome>, Status> {
        let call = self.0.context.granted_in_tenant(request).await?;
        self.0.deleted(&call, v1::Kind::Image).await
    }
}

fn npm_packages(state: &State, tenant: &Name) -> Vec<v1::NpmPackage> {
    const MOST: usize = 1_000;
    let all = state.npm_packages(tenant).filter_map(|repository| {
        let versions = state.tags_after(tenant, &repository, model::NPM_METADATA).count();
        let (_, metadata) =
            state.tagged(tenant, &repository, model::NPM_METADATA).filter(|_| versions > 0)?;
        Some(v1::NpmPackage {
            name: repository.npm_package()?.to_owned(),
            versions: u32::try_from(versions).unwrap_or(u32::MAX),
            is_copy: node_registry::npm::is_copy(state, tenant, &repository),
            changed_at: api::convert::time_to_proto(metadata.since),
        })
    });
    let mut all: Vec<_> = all.collect();
    all.retain(|package| !package.is_copy || !state.is_npm_reserved(tenant, &package.name));
    all.sort_by_key(|image| image.is_copy);
    all.truncate(MOST);
    all
}

/// The tags of a tenant's repositories whose manifest is no registered image.
fn pushed<'a>(state: &'a State, tenant: &'a Name) -> impl Iterator<Item = String> + 'a {
    let all = std::iter::successors(state.repository_after(None), |last| {
        state.repository_after(Some(last))
    });
    let own = all.skip_while(move |(of, _)| of < tenant).take_while(move |(of, _)| of == tenant);
    let own = own.filter(|(_, repository)| repository.as_str() != model::KUBERNETES_REPOSITORY);
    own.filter(|(_, repository)| repository.npm_package().is_none()).flat_map(
        move |(_, repository)| {
            state.tags_after(tenant, &repository, "").filter_map(move |tag| {
                let value = |name| {
                    Some(&state.contents.get(&(tenant.clone(), repository.clone(), name))?.value)
                };
                let ContentValue::Tag(digest) = value(ContentName::Tag(tag.to_owned()))? else {
                    return None;
                };
                let ContentValue::Manifest(manifest) =
                    value(ContentName::Manifest(digest.clone()))?
                else {
                    return None;
                };
                let is_image = state.images.contains(&(tenant.clone(), manifest.blob.digest));
                (!is_image).then(|| format!("{repository}:{tag}"))
            })
        },
    )
}
