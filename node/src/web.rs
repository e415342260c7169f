//! The web port: HTTP for browsers, and for programs that know nothing of muster, such as docker, helm and Prometheus.
//!
//! If it cannot be opened, the node runs on without it.
//!
//! Reading order: `port` (connections), [`Web::answer`] (paths), `headers`, `credentials` and `sign_in` (callers), `registry`,
//! `npm`, `rest`, `console`, `metrics`, `hooks`, `tunnel`.

mod console;
mod credentials;
mod headers;
mod hooks;
mod install;
mod metrics;
mod npm;
mod port;
mod registry;
mod rest;
mod sign_in;
mod sign_on;
mod tunnel;

pub(crate) use port::{PortParts, WebService, open};
pub(crate) use tunnel::Tunnels;

use crate::{changes::ChangeApplier, git::Follower, service::NodeParts};
use api::BoxFuture;
use bytes::Bytes;
use http_body_util::{BodyExt, Full, combinators::UnsyncBoxBody};
use hyper::{
    Method, Request, Response, StatusCode,
    header::{CONTENT_TYPE, HeaderValue},
};
use node_core::{NodeContext, access::span, raft_group::RaftGroup};
use node_registry::Artifacts;
use node_sessions::Sessions;
use registry::RegistryService;
use std::sync::Arc;

/// The body of a request or response.
pub(crate) type Body = UnsyncBoxBody<Bytes, Box<dyn std::error::Error + Send + Sync>>;

/// Answers requests of the web port.
pub(crate) struct Web {
    context: NodeContext,
    artifacts: Artifacts,
    raft_group: Arc<dyn RaftGroup>,
    sessions: Sessions,
    registry: RegistryService,
    npm: npm::Npm,
    programs: Arc<install::CompressedPrograms>,
    sign_on: sign_on::SignOnPaths,
    rest: Arc<rest::RestGateway>,
    tunnels: Tunnels,
    /// Webhooks wake it. Only a node on a real machine runs it.
    pub(crate) follower: Follower,
}

impl Web {
    pub(crate) fn new(
        artifacts: Artifacts,
        parts: NodeParts,
        routes: tonic::service::Routes,
        tunnels: Tunnels,
    ) -> Self {
        let NodeParts { context, raft_group, sessions, sign_on } = parts;
        let rest = Arc::new(rest::RestGateway::new(context.clone(), routes));
        let npm = npm::Npm::new(artifacts.clone());
        let registry = RegistryService::new(artifacts.clone());
        let sign_on = sign_on::SignOnPaths::new(context.clone(), sign_on);
        let changes = ChangeApplier::new(context.clone(), Some(artifacts.clone()));
        let follower = Follower::new(context.clone(), changes);
        let programs = Arc::default();
        Self {
            context,
            artifacts,
            npm,
            programs,
            sign_on,
            rest,
            tunnels,
            raft_group,
            sessions,
            registry,
            follower,
        }
    }

    async fn respond(&self, request: Request<Body>) -> Response<Body> {
        let (path, is_head) = (request.uri().path().to_owned(), request.method() == Method::HEAD);
        let is_https = headers::is_https_at_proxy(request.headers());
        let mut response = if path == "/v2" || path.starts_with("/v2/") {
            self.registry.answer(request).await
        } else {
            let gzip = headers::accepts_gzip(request.headers());
            headers::finish(self.route(&path, request).await, gzip).await
        };
        headers::protect(response.headers_mut());
        if is_https {
            headers::secure_cookies(response.headers_mut());
        }
        if is_head {
            headers::omit_body(&mut response);
        }
        response
    }

    async fn route(&self, path: &str, request: Request<Body>) -> Response<Body> {
        if path == "/v1" || path.starts_with("/v1/") {
            return self.rest.answer(request).await;
        }
        if path == "/terminal" {
            return self.rest.clone().open_terminal(request).unwrap_or_else(rest::error);
        }
        if path == outbound::TUNNEL_PATH {
            return tunnel::open(&self.tunnels, request).unwrap_or_else(rest::error);
        }
        if path.starts_with("/npm/") {
            return self.npm.answer(request).await;
        }
        if path.starts_with(hooks::PREFIX) && request.method() == Method::POST {
            return Box::pin(hooks::answer(&self.context, &self.follower, request)).await;
        }
        if sign_on::has_path(path) {
            return Box::pin(self.sign_on.answer(request)).await;
        }
        let (head, body) = request.into_parts();
        let method = if head.method == Method::HEAD { &Method::GET } else { &head.method };
        match (method, path) {
            (&Method::GET, "/healthz") => text(StatusCode::OK, "ok\n"),
            (&Method::GET, "/readyz") => self.ready(),
            (&Method::GET, "/metrics") => self.metrics(&head).await,
            (&Method::GET, "/openapi.json") => self.rest.openapi(),
            (&Method::GET, "/schema.json") => self.rest.manifest_schema(),
            (&Method::GET, "/install.sh") => {
                let query = head.uri.query().unwrap_or_default();
                install::script(&self.artifacts, query).await.unwrap_or_else(rest::error)
            }
            (&Method::GET, "/install/muster") => {
                install::own_program().await.unwrap_or_else(rest::error)
            }
            (&Method::GET, _) if let Some(program) = path.strip_prefix("/install/muster/") => {
                install::program(&self.artifacts, &self.programs, program)
                    .await
                    .unwrap_or_else(rest::error)
            }
            (&Method::POST, "/auth/sign-in") => {
                sign_in::begin(&self.context, Request::from_parts(head, body))
                    .await
                    .unwrap_or_else(rest::error)
            }
            (&Method::POST, "/auth/sign-out") => {
                sign_in::end(&self.context, &head.headers).await.unwrap_or_else(rest::error)
            }
            (&Method::GET, "/" | "/ui") => console::redirect(),
            (&Method::GET, _) if path.starts_with("/ui/") => {
                console::file(&self.context.config.web, &path["/ui/".len()..], &head.headers).await
            }
            _ => {
                let known = "this is a control node of muster: its console (/ui/), its API (/v1/, /openapi.json), the schema of manifests (/schema.json), registries (/v2/, /npm/TENANT/), /healthz, /readyz and /metrics\n";
                text(StatusCode::NOT_FOUND, known)
            }
        }
    }

    /// Whether this node can serve requests.
    fn ready(&self) -> Response<Body> {
        if self.context.has_leader() {
            return text(StatusCode::OK, "ok\n");
        }
        let why = "this control node has no leader that a majority follows\n";
        text(StatusCode::SERVICE_UNAVAILABLE, why)
    }
}

impl WebService for Web {
    fn answer(self: Arc<Self>, request: Request<Body>) -> BoxFuture<'static, Response<Body>> {
        let id = span::request_id(request.headers(), &*self.context.entropy);
        let header = id.clone();
        let method = request.method().clone();
        let path = npm::without_token(request.uri().path()).to_owned();
        let answer = async move {
            let mut response = self.respond(request).await;
            let status = response.status().as_u16();
            if response.status().is_server_error() && path != "/readyz" {
                tracing::info!(%method, path, status, "could not serve a request");
            } else {
                tracing::debug!(%method, path, status, "answered");
            }
            response.headers_mut().insert(span::REQUEST_ID, header);
            response
        };
        span::traced(&id, Box::pin(answer))
    }

    fn tidy(&self) -> BoxFuture<'_, ()> {
        Box::pin(async {
            self.registry.expire_uploads();
            self.npm.tidy();
            self.programs.tidy().await;
        })
    }
}

fn text(status: StatusCode, text: &'static str) -> Response<Body> {
    let mut response = Response::new(full(Bytes::from_static(text.as_bytes())));
    *response.status_mut() = status;
    let kind = HeaderValue::from_static("text/plain; charset=utf-8");
    response.headers_mut().insert(CONTENT_TYPE, kind);
    response
}

/// The bytes of a body; `None` if it breaks off or has more than `most`.
async fn whole(mut body: Body, most: usize) -> Option<Vec<u8>> {
    let mut bytes = Vec::new();
    while let Some(frame) = body.frame().await {
        bytes.extend_from_slice(&frame.ok()?.into_data().unwrap_or_default());
        if bytes.len() > most {
            return None;
        }
    }
    Some(bytes)
}

/// A body that is complete.
fn full(bytes: impl Into<Bytes>) -> Body {
    Full::new(bytes.into()).map_err(|never| match never {}).boxed_unsync()
}

#[cfg(test)]
pub(crate) mod tests;
