//! Requests to a tenant's other registries. Only the origin of a registry gets its credentials, and any other address
//! that it names follows the rules for its redirects.

use super::NpmStore;
use crate::{
    spool::TempFile,
    upstream,
    upstream::{UpstreamClient, UpstreamError, host_of, location},
};
use artifact::npm::TARBALL_BYTES_MAX;
use futures::TryStreamExt;
use model::{Name, Registry};
use node_core::egress::EgressFilter;
use reqwest::{Method, RequestBuilder, Response, StatusCode, Url, header::ACCEPT};
use std::sync::Arc;
use storage::lock;
use tonic::Status;

pub(super) fn failed(registry: &Registry, problem: impl std::fmt::Display) -> Status {
    Status::unavailable(format!("the registry {} failed: {problem}", registry.address))
}

/// The URL of a path below the address of a registry.
pub(super) fn url_in(registry: &Registry, path: &str) -> Result<Url, Status> {
    Url::parse(&format!("{}/{path}", location::url(&registry.address)))
        .map_err(|error| failed(registry, error))
}

impl NpmStore {
    /// A file of a registry, with its size; `None` if it has none.
    pub(super) async fn get(
        &self,
        tenant: &Name,
        registry: &Registry,
        url: Url,
    ) -> Result<Option<(TempFile, u64)>, Status> {
        let get = |url: Url| async move {
            let host = host_of(&url);
            let request = self.upstream_request(tenant, registry, Method::GET, url).await?;
            upstream::send(&host, request).await.map_err(|error| failed(registry, error))
        };
        let response = upstream::follow(url, get).await?;
        if response.status() == StatusCode::NOT_FOUND {
            return Ok(None);
        }
        self.receive(registry, response, TARBALL_BYTES_MAX).await.map(Some)
    }

    /// The body of a successful response, with its size.
    pub(super) async fn receive(
        &self,
        registry: &Registry,
        response: Response,
        bytes_max: usize,
    ) -> Result<(TempFile, u64), Status> {
        let (host, status) = (host_of(response.url()), response.status());
        if !status.is_success() {
            let is_refusal = matches!(status, StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN);
            let is_own = host == location::host(&registry.address);
            let hint =
                if is_refusal && is_own { "; check the credentials of the Registry" } else { "" };
            return Err(failed(registry, format!("{host} answered {status}{hint}")));
        }
        let parts = response
            .bytes_stream()
            .map_err(|error| failed(registry, upstream::failed("its download", &error)));
        let too_large = || failed(registry, format!("it sent more than {} MiB", bytes_max >> 20));
        self.artifacts.spool(parts, bytes_max, too_large).await
    }

    /// A request that follows no redirect.
    pub(super) async fn upstream_request(
        &self,
        tenant: &Name,
        registry: &Registry,
        method: Method,
        mut url: Url,
    ) -> Result<RequestBuilder, Status> {
        let http = &self.artifacts.inner.config.http_registries;
        upstream::check_scheme(&url, http).map_err(|error| failed(registry, error))?;
        // The client would make a header of a login in the URL. Both calls fail only for a URL without a host.
        _ = url.set_username("");
        _ = url.set_password(None);
        let is_own = url.origin() == url_in(registry, "")?.origin();
        let client = self
            .client(tenant, &host_of(&url), &registry.ca)
            .map_err(|error| failed(registry, error))?;
        let request = Box::pin(client.request(method, url)).await;
        let request = request
            .map_err(|error| failed(registry, error))?
            .header(ACCEPT, "application/json, */*");
        let Some(secret) = registry.credentials.as_ref().filter(|_| is_own) else {
            return Ok(request);
        };
        let value = |key: &str| self.artifacts.secret_text(tenant, secret, key);
        if let Some((user, password)) = value("username").zip(value("password")) {
            return Ok(request.basic_auth(user, Some(password)));
        }
        let token = value("token").unwrap_or_default().trim().to_owned();
        if token.is_empty() || !token.bytes().all(|byte| byte.is_ascii_graphic()) {
            return Err(Status::failed_precondition(format!(
                "secret {secret} has neither a username and a password nor a token of one word: set them with `muster secret set`"
            )));
        }
        Ok(request.bearer_auth(token))
    }

    /// An install asks for hundreds of files, so the client of the last certificates and filter keeps its connections.
    fn client(
        &self,
        tenant: &Name,
        host: &str,
        ca: &str,
    ) -> Result<Arc<UpstreamClient>, UpstreamError> {
        let filter = EgressFilter::for_registries(&self.artifacts.inner.context, tenant);
        let mut last = lock(&self.client);
        match &*last {
            Some((trusted, client)) if trusted == ca && client.has_filter(&filter) => {
                Ok(client.clone())
            }
            _ => {
                let client = Arc::new(UpstreamClient::new(host, ca, filter)?);
                Ok(last.insert((ca.to_owned(), client)).1.clone())
            }
        }
    }
}
