//! A registry by the OCI distribution specification: images, charts and any other content of tenants.
//!
//! The first part of a name is the tenant, the rest the repository: `acme/shop/web`. The replicated state has the
//! names and tags, the content store the bytes. A push is acknowledged when a majority has both.
//!
//! Reading order: `path` (what a request asks for), `failure` (errors), `blobs`, `uploads`, `manifests`, `lists`, `deployer`,
//! `carried`.

mod blobs;
mod carried;
mod deployer;
mod failure;
mod lists;
mod manifests;
mod path;
mod statements;
mod uploads;

use super::{
    Body,
    credentials::{AuthError, caller},
    full,
};
use consensus::Ledger;
use failure::RegistryError;
use hyper::{
    HeaderMap, Method, Request, Response, StatusCode,
    header::{CONTENT_LENGTH, HeaderName, HeaderValue},
};
use identity::Principal;
use model::{Caller, Command, Content, ContentDigest, ContentName, ContentValue, Name, Repository};
use node_core::NodeContext;
use node_registry::Artifacts;
use path::{Query, RegistryRoute};
use std::{sync::Mutex, time::Duration};
use tokio::time::Instant;
use uploads::Uploads;

/// Clients look for it to recognise a registry.
const API_VERSION: HeaderName = HeaderName::from_static("docker-distribution-api-version");
const CONTENT_DIGEST: HeaderName = HeaderName::from_static("docker-content-digest");

type Answer = Result<Response<Body>, RegistryError>;

/// The registry of this node.
pub(super) struct RegistryService {
    artifacts: Artifacts,
    uploads: Mutex<Uploads>,
}

/// A repository, and a caller that may do what it asks for.
struct Access {
    caller: Principal,
    tenant: Name,
    repository: Repository,
    /// The caller, if it has that right only as a deployer.
    deployer: Option<Caller>,
}

impl Access {
    /// The name as clients write it.
    fn name(&self) -> String {
        format!("{}/{}", self.tenant, self.repository)
    }

    fn at(&self, name: ContentName) -> (Name, Repository, ContentName) {
        (self.tenant.clone(), self.repository.clone(), name)
    }
}

/// Kinds of access to a repository.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum RepositoryAction {
    Pull,
    Push,
    Delete,
}

impl RepositoryAction {
    /// Checks that a caller has it in a tenant. Pushing includes pulling, because clients look before they push.
    pub(super) async fn check(
        self,
        context: &NodeContext,
        (caller, tenant): (&Principal, &Name),
        target: &str,
        deadline: Instant,
    ) -> Result<(), tonic::Status> {
        let check =
            |right: Self| context.authorize_caller(caller, (right.like(), Some(tenant)), deadline);
        let checked = match check(self).await {
            Err(denied) if self == Self::Pull && denied.code() == tonic::Code::PermissionDenied => {
                check(Self::Push).await.map_err(|_| denied)
            }
            checked => checked,
        };
        let action = match self {
            Self::Pull => "repository.pull",
            Self::Push => "repository.push",
            Self::Delete => "repository.delete",
        };
        checked.inspect_err(|denied| {
            node_core::audit::denied_on(
                context,
                Some(caller),
                (action, Some(tenant), target),
                denied,
            );
        })
    }

    /// The call that needs the same right.
    fn like(self) -> &'static str {
        match self {
            Self::Pull => "/muster.v1.Artifacts/Download",
            Self::Push => "/muster.v1.Artifacts/WriteChunk",
            Self::Delete => "/muster.v1.Images/Delete",
        }
    }
}

impl RegistryService {
    pub(super) fn new(artifacts: Artifacts) -> Self {
        Self { artifacts, uploads: Mutex::default() }
    }

    fn context(&self) -> &NodeContext {
        self.artifacts.context()
    }

    pub(super) async fn answer(&self, request: Request<Body>) -> Response<Body> {
        let is_head = request.method() == Method::HEAD;
        let mut response = match self.route(request).await {
            Ok(response) => response,
            Err(failure) => failure.response(),
        };
        let version = HeaderValue::from_static("registry/2.0");
        response.headers_mut().insert(API_VERSION, version);
        if is_head {
            // The length stays that of the body which GET sends.
            *response.body_mut() = full("");
        }
        response
    }

    async fn route(&self, request: Request<Body>) -> Answer {
        let deadline = self.deadline();
        let pulls = pulled_repository(&request);
        let caller = caller(self.context(), request.headers(), pulls.as_deref(), deadline).await;
        let caller = caller.map_err(|unproven| match unproven {
            AuthError::Unauthenticated => RegistryError::unauthenticated(),
            AuthError::Failed(status) => status.into(),
        })?;
        let method = request.method().clone();
        let query = Query::of(request.uri());
        let target = RegistryRoute::of(request.uri().path())?;
        if let Some(answer) = self.carried(&caller, &target, (&method, request.headers())).await? {
            return Ok(answer);
        }
        let right = needed_right(&method, &target, &caller);
        let place = match &target {
            RegistryRoute::Base => return Ok(empty(StatusCode::OK)),
            RegistryRoute::Catalog => return self.catalog(&caller, &query),
            RegistryRoute::Tags(place)
            | RegistryRoute::Uploads(place)
            | RegistryRoute::Upload(place, _)
            | RegistryRoute::Blob(place, _)
            | RegistryRoute::Manifest(place, _)
            | RegistryRoute::Referrers(place, _) => place.clone(),
        };
        let access = self.access(caller, place, right).await?;
        if matches!(method, Method::GET | Method::HEAD)
            && !matches!(target, RegistryRoute::Upload(..))
        {
            access.check_readable()?;
        }
        match (&method, target) {
            (&Method::GET | &Method::HEAD, RegistryRoute::Tags(_)) => self.tags(&access, &query),
            (&Method::POST, RegistryRoute::Uploads(_)) => {
                self.begin(&access, &query, request).await
            }
            (&Method::PATCH, RegistryRoute::Upload(_, id)) => {
                self.receive(&access, &id, request).await
            }
            (&Method::PUT, RegistryRoute::Upload(_, id)) => {
                self.finish(&access, &id, (&query, request)).await
            }
            (&Method::GET | &Method::HEAD, RegistryRoute::Upload(_, id)) => {
                self.progress(&access, &id).await
            }
            (&Method::DELETE, RegistryRoute::Upload(_, id)) => self.cancel(&access, &id).await,
            (&Method::GET | &Method::HEAD, RegistryRoute::Blob(_, digest)) => {
                self.blob(&access, digest, (&method, request.headers())).await
            }
            (&Method::GET | &Method::HEAD, RegistryRoute::Manifest(_, reference)) => {
                self.manifest(&access, reference).await
            }
            (&Method::PUT, RegistryRoute::Manifest(_, reference)) => {
                self.put_manifest(&access, reference, (&query, request)).await
            }
            (&Method::DELETE, RegistryRoute::Blob(_, digest)) => {
                self.remove(&access, ContentName::Blob(digest)).await
            }
            (&Method::DELETE, RegistryRoute::Manifest(_, reference)) => {
                self.remove(&access, reference).await
            }
            (&Method::GET | &Method::HEAD, RegistryRoute::Referrers(_, digest)) => {
                self.referrers(&access, digest, &query).await
            }
            _ => Err(RegistryError::method()),
        }
    }

    fn deadline(&self) -> Instant {
        Instant::now() + Duration::from_millis(self.context().config.server.call_timeout_ms)
    }

    async fn access(
        &self,
        caller: Principal,
        (tenant, repository): (Name, Repository),
        right: RepositoryAction,
    ) -> Result<Access, RegistryError> {
        let target = format!("tenants/{tenant}/repositories/{repository}");
        let as_deployer = || self.as_deployer(&caller, (&tenant, &repository), right);
        let deployer = match as_deployer() {
            Some(Ok(own)) => Some(own),
            _ => match right
                .check(self.context(), (&caller, &tenant), &target, self.deadline())
                .await
            {
                Ok(()) => None,
                // The check has brought the state up to date.
                Err(denied) => Some(as_deployer().unwrap_or(Err(denied))?),
            },
        };
        Ok(Access { caller, tenant, repository, deployer })
    }

    /// The content under a name. Another node may have stored it a moment ago.
    async fn find(&self, access: &Access, name: ContentName) -> Result<Content, RegistryError> {
        let context = self.context();
        let at = access.at(name);
        let look = || context.ledger.read(|state| state.contents.get(&at).cloned());
        if let Some(found) = look() {
            return Ok(found);
        }
        context.linearize(self.deadline()).await?;
        look().ok_or_else(|| RegistryError::unknown(&at.2, &access.name()))
    }

    /// Names content in the repository.
    async fn put(
        &self,
        access: &Access,
        items: Vec<(ContentName, ContentValue)>,
    ) -> Result<(), RegistryError> {
        self.check_tags(access, &items).await?;
        let (tenant, repository) = (access.tenant.clone(), access.repository.clone());
        let sent = items.first().and_then(|(_, value)| match value {
            ContentValue::Blob(blob) => Some(blob.digest),
            ContentValue::Manifest(manifest) => Some(manifest.blob.digest),
            ContentValue::Tag(_) => None,
        });
        let shipped = sent.filter(|_| repository.as_str() == artifact::content::REPOSITORY);
        self.decide(access, Command::PutContent { tenant, repository, items }).await?;
        if let Some(digest) = shipped {
            let caller = self.context().caller_of(&access.caller)?;
            self.context().note_upload((&access.tenant, &caller), digest);
        }
        Ok(())
    }

    async fn remove(&self, access: &Access, name: ContentName) -> Answer {
        self.find(access, name.clone()).await?;
        let (tenant, repository) = (access.tenant.clone(), access.repository.clone());
        let names = vec![name];
        let command = Command::RemoveContent { tenant, repository, names, unused_since: None };
        self.decide(access, command).await?;
        Ok(empty(StatusCode::ACCEPTED))
    }

    /// Decides a command and waits until this node has its effect.
    async fn decide(&self, access: &Access, command: Command) -> Result<(), RegistryError> {
        let (context, deadline) = (self.context(), self.deadline());
        let caller = context.caller_of(&access.caller)?;
        let (revision, _) = context.decided(caller, None, command, deadline).await?;
        let applied = context.ledger.wait_for(revision, deadline).await;
        applied.map_err(|error| node_core::grpc_status::of_ledger(&error))?;
        Ok(())
    }
}

fn needed_right(method: &Method, target: &RegistryRoute, caller: &Principal) -> RepositoryAction {
    match (method, target) {
        (&Method::GET | &Method::HEAD, RegistryRoute::Upload(..)) => RepositoryAction::Push,
        (&Method::DELETE, RegistryRoute::Upload(..)) => RepositoryAction::Push,
        // Shipped files may have passwords, so viewers do not get them.
        (&Method::GET | &Method::HEAD, RegistryRoute::Blob((_, repository), _))
            if repository.as_str() == artifact::content::REPOSITORY
                && !matches!(caller, Principal::Agent { .. }) =>
        {
            RepositoryAction::Push
        }
        (&Method::GET | &Method::HEAD, _) => RepositoryAction::Pull,
        (&Method::DELETE, _) => RepositoryAction::Delete,
        _ => RepositoryAction::Push,
    }
}

/// The repository from which a request reads a blob or manifest; empty for the registry's root.
fn pulled_repository(request: &Request<Body>) -> Option<String> {
    let reads = matches!(*request.method(), Method::GET | Method::HEAD);
    match RegistryRoute::of(request.uri().path()).ok().filter(|_| reads)? {
        RegistryRoute::Base => Some(String::new()),
        RegistryRoute::Blob((tenant, repository), _)
        | RegistryRoute::Manifest((tenant, repository), _) => {
            Some(format!("{tenant}/{repository}"))
        }
        _ => None,
    }
}

fn empty(status: StatusCode) -> Response<Body> {
    let mut response = Response::new(full(""));
    *response.status_mut() = status;
    response.headers_mut().insert(CONTENT_LENGTH, HeaderValue::from(0));
    response
}

/// Adds a header. Values come from checked names and digests; others are left out.
fn add(headers: &mut HeaderMap, name: HeaderName, value: &str) {
    if let Ok(value) = HeaderValue::from_str(value) {
        headers.append(name, value);
    }
}

/// The answer to a push: where the content is.
fn created(access: &Access, kind: &str, digest: &ContentDigest) -> Response<Body> {
    let mut response = empty(StatusCode::CREATED);
    let headers = response.headers_mut();
    let location = format!("/v2/{}/{kind}/{digest}", access.name());
    add(headers, hyper::header::LOCATION, &location);
    add(headers, CONTENT_DIGEST, digest.as_str());
    response
}
