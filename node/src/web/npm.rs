//! The npm registry of each tenant, at `/npm/TENANT/`. It has the tokens, roles and content store of the OCI registry.

mod body;
mod document;
mod path;
mod search;

pub(super) use path::without_token;

use super::{
    Body,
    credentials::{AuthError, caller, valid_token},
    full,
    registry::RepositoryAction,
};
use artifact::npm::NpmDocument;
use futures::StreamExt;
use http_body_util::{BodyExt, StreamBody};
use hyper::{
    HeaderMap, Method, Request, Response, StatusCode,
    body::Frame,
    header::{AUTHORIZATION, CONTENT_LENGTH, CONTENT_TYPE, HOST, HeaderValue, WWW_AUTHENTICATE},
    http::request::Parts,
};
use identity::{ApiToken, Principal};
use model::{Caller, Command, Name, TokenKind};
use node_core::limits::FairPool;
use node_registry::{
    Artifacts,
    npm::{NpmAccess, NpmRequest, NpmStore},
};
use path::{NpmRoute, PackagePart};
use serde_json::{Value, json};
use std::sync::Arc;
use tonic::{Code, Status};

/// Longest `host:port`.
const HOST_BYTES_MAX: usize = 260;
/// The start of every pass.
const PASS_PREFIX: &str = "MSTP.";

type Answer = Result<Response<Body>, Status>;

/// The packages, and the uploads that are arriving.
pub(super) struct Npm(Arc<NpmStore>, Arc<FairPool>);

fn answer(status: StatusCode, value: &Value) -> Response<Body> {
    let mut response = Response::new(full(value.to_string()));
    *response.status_mut() = status;
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static("application/json"));
    response
}

fn ok(value: &Value) -> Answer {
    Ok(answer(StatusCode::OK, value))
}

/// Clients print the field `error`, and repeat requests that get 429 or 5xx.
fn failure(status: Status) -> Response<Body> {
    let code = match status.code() {
        Code::Unauthenticated => StatusCode::UNAUTHORIZED,
        Code::PermissionDenied => StatusCode::FORBIDDEN,
        Code::NotFound => StatusCode::NOT_FOUND,
        Code::InvalidArgument | Code::FailedPrecondition => StatusCode::BAD_REQUEST,
        Code::AlreadyExists => StatusCode::CONFLICT,
        Code::ResourceExhausted => StatusCode::TOO_MANY_REQUESTS,
        Code::Unavailable | Code::DeadlineExceeded => StatusCode::SERVICE_UNAVAILABLE,
        _ => StatusCode::INTERNAL_SERVER_ERROR,
    };
    let mut response = answer(code, &json!({ "error": status.message() }));
    if code == StatusCode::UNAUTHORIZED {
        response.headers_mut().insert(WWW_AUTHENTICATE, HeaderValue::from_static("Bearer"));
    }
    response
}

fn unsupported() -> Status {
    Status::not_found("this registry does not support that npm operation")
}

impl Npm {
    pub(super) fn new(artifacts: Artifacts) -> Self {
        let uploads = FairPool::new(artifacts.context().config.web.uploads_max);
        Self(Arc::new(NpmStore::new(artifacts)), uploads)
    }

    /// Does the work that must not wait for a request.
    pub(super) fn tidy(&self) {
        self.0.begin_recall();
    }

    pub(super) async fn answer(&self, request: Request<Body>) -> Response<Body> {
        self.route(request).await.unwrap_or_else(failure)
    }

    async fn caller(&self, headers: &HeaderMap) -> Result<Principal, Status> {
        let found = caller(self.0.artifacts().context(), headers, None, self.0.deadline()).await;
        found.map_err(|unproven| match unproven {
            AuthError::Unauthenticated => {
                Status::unauthenticated("log in with an API token of muster as the password")
            }
            AuthError::Failed(status) => status,
        })
    }

    async fn route(&self, request: Request<Body>) -> Answer {
        let (head, body) = request.into_parts();
        let (tenant, target) = path::read(head.uri.path()).ok_or_else(unsupported)?;
        match (&head.method, &target) {
            (&Method::PUT, NpmRoute::Login) => return self.log_in(&self.small(body).await?).await,
            (&Method::DELETE, NpmRoute::Logout(token)) => {
                return self.log_out(&head.headers, token).await;
            }
            _ => {}
        }
        let principal = self.caller(&head.headers).await?;
        let right = match (&head.method, &target) {
            (&Method::GET | &Method::HEAD, _) | (_, NpmRoute::Audit(_)) => RepositoryAction::Pull,
            (_, NpmRoute::Package(_, PackagePart::Revision(_) | PackagePart::RemovedTarball)) => {
                RepositoryAction::Delete
            }
            _ => RepositoryAction::Push,
        };
        let named = match &target {
            NpmRoute::Package(package, _) => format!("tenants/{tenant}/npm/{package}"),
            _ => String::new(),
        };
        let context = self.0.artifacts().context();
        right.check(context, (&principal, &tenant), &named, self.0.deadline()).await?;
        let caller = context.caller_of(&principal)?;
        let by = caller.author().unwrap_or_else(|| principal.to_string());
        match (&head.method, target) {
            (&Method::GET, NpmRoute::Ping) => ok(&json!({})),
            (&Method::GET, NpmRoute::WhoAmI) => ok(&json!({ "username": by })),
            (&Method::GET, NpmRoute::Search) => {
                ok(&self.search(&tenant, head.uri.query().unwrap_or_default()).await?)
            }
            (&Method::POST, NpmRoute::Audit(kind)) => {
                self.0.recall_once().await;
                Box::pin(self.audit(&tenant, kind, body)).await
            }
            (method, NpmRoute::Package(name, part)) => {
                let at = NpmAccess { caller, tenant, name };
                match *method {
                    Method::GET | Method::HEAD => {
                        self.0.recall_once().await;
                        Box::pin(self.read(&at, &part, &head)).await
                    }
                    _ => {
                        self.0.recall().await?;
                        Box::pin(self.write(&at, (method, part), (body, by))).await
                    }
                }
            }
            _ => Err(unsupported()),
        }
    }

    /// The password is an API token, and goes back as the token.
    async fn log_in(&self, sent: &Value) -> Answer {
        let password = sent["password"].as_str().unwrap_or_default();
        let proof = HeaderValue::from_str(&format!("Bearer {password}"))
            .unwrap_or(HeaderValue::from_static(""));
        self.caller(&HeaderMap::from_iter([(AUTHORIZATION, proof)])).await?;
        Ok(answer(StatusCode::CREATED, &json!({ "ok": true, "token": password })))
    }

    /// Revokes a token of the caller. One that has ended already is no error, so that the client can forget it.
    async fn log_out(&self, headers: &HeaderMap, token: &str) -> Answer {
        // A pass cannot be revoked by itself. After an error npm would keep it, and print it as part of the address.
        if token.starts_with(PASS_PREFIX) {
            return ok(&json!({ "ok": true }));
        }
        let token = token
            .parse::<ApiToken>()
            .map_err(|_| Status::invalid_argument("only an API token of muster can be revoked"))?;
        let context = self.0.artifacts().context();
        context.linearize(self.0.deadline()).await?;
        if let Some((id, kind)) = valid_token(context, &token) {
            let name = match (kind, self.caller(headers).await?) {
                (TokenKind::Api { name }, Principal::Operator { name: own }) if name == own => name,
                _ => {
                    return Err(Status::permission_denied(
                        "the token is not an API token of the caller",
                    ));
                }
            };
            let revoke = Command::RevokeToken { id };
            context.decided(Caller::Operator(name), None, revoke, self.0.deadline()).await?;
        }
        ok(&json!({ "ok": true }))
    }

    /// The address under which the client reached a tenant's registry. It sends its token only there.
    fn address(&self, tenant: &Name, head: &Parts) -> String {
        let header =
            |name: &str| head.headers.get(name)?.to_str().ok()?.split(',').next().map(str::trim);
        let own = if self.0.artifacts().context().config.web.tls { "https" } else { "http" };
        let scheme = header("x-forwarded-proto")
            .filter(|scheme| ["http", "https"].contains(scheme))
            .unwrap_or(own);
        let host = header("x-forwarded-host")
            .or(header(HOST.as_str()))
            .or(head.uri.authority().map(|authority| authority.as_str()));
        format!(
            "{scheme}://{}/npm/{tenant}",
            host.filter(|host| host.len() <= HOST_BYTES_MAX).unwrap_or_default()
        )
    }

    async fn read(&self, at: &NpmAccess, part: &PackagePart, head: &Parts) -> Answer {
        let address = self.address(&at.tenant, head);
        match part {
            PackagePart::Whole => self.document(at, address, head).await,
            PackagePart::Tags => ok(&json!(self.0.package(at, false).await?.0.tags)),
            PackagePart::Version(version) => {
                let manifest = self.0.package(at, false).await?.0.manifest(version, &address);
                ok(&manifest.ok_or_else(|| {
                    Status::not_found(format!("{} has no version {version:.100}", at.name))
                })?)
            }
            PackagePart::Tarball(version) => {
                let (bytes, size) = self.0.tarball(at, version).await?;
                let frames = bytes.map(|part| part.map(Frame::data).map_err(Into::into));
                let mut response = Response::new(StreamBody::new(frames).boxed_unsync());
                response.headers_mut().insert(CONTENT_LENGTH, size.into());
                response
                    .headers_mut()
                    .insert(CONTENT_TYPE, HeaderValue::from_static("application/octet-stream"));
                Ok(response)
            }
            PackagePart::Tag(_) | PackagePart::Revision(_) | PackagePart::RemovedTarball => {
                Err(unsupported())
            }
        }
    }

    async fn write(
        &self,
        at: &NpmAccess,
        request: (&Method, PackagePart),
        (body, by): (Body, String),
    ) -> Answer {
        let store = &self.0;
        match request {
            (&Method::PUT, PackagePart::Whole) => {
                let sent = self.large(at, body).await?;
                if sent.document.is_publication() {
                    return self.publish(at, sent, by).await;
                }
                let NpmRequest { document, turn, .. } = sent;
                let edit = store.edit(at, Some(turn), move |package| {
                    document.revision().map_or(Ok(()), |own| package.check_revision(own))?;
                    package.deprecate(&document)
                });
                edit.await?
            }
            (&Method::PUT | &Method::POST, PackagePart::Tag(tag)) => {
                let version = self.small(body).await?;
                store
                    .edit(at, None, move |package| {
                        package.set_tag(&tag, version.as_str().unwrap_or_default())
                    })
                    .await?
            }
            (&Method::DELETE, PackagePart::Tag(tag)) => {
                store.edit(at, None, move |package| package.remove_tag(&tag)).await?
            }
            (method @ (&Method::PUT | &Method::DELETE), PackagePart::Revision(revision)) => {
                let (kept, turn) = match *method {
                    Method::PUT => {
                        self.large(at, body).await.map(|sent| (sent.document, Some(sent.turn)))?
                    }
                    _ => (NpmDocument::without_versions(), None),
                };
                store.unpublish(at, turn, (revision, kept)).await?
            }
            // It went with its version, in the request before.
            (&Method::DELETE, PackagePart::RemovedTarball) => return ok(&json!({ "ok": true })),
            _ => return Err(unsupported()),
        };
        ok(&json!({ "ok": true }))
    }

    async fn publish(&self, at: &NpmAccess, sent: NpmRequest, by: String) -> Answer {
        let (version, blob) = self.0.publish(at, sent, by).await?;
        let id = format!("{}@{version}", at.name);
        Ok(answer(
            StatusCode::CREATED,
            &json!({ "ok": true, "id": id, "digest": blob.digest.to_string(), "size": blob.size_bytes }),
        ))
    }
}
