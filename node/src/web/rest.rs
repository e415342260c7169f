//! REST: turns an HTTP request into a gRPC call, and sends it through the access layer to the client port's services.
//!
//! Only a bearer token or a sign-in proves a caller here. A browser sends Basic passwords for other sites' pages too, and passes
//! lie on edge clusters.

mod terminal;

pub(super) use terminal::not_upgraded;

use super::{Body, credentials::RestToken, full, sign_in};
use api::{
    json::Schema,
    limits::REQUEST_BYTES_MAX,
    reason::bad_field,
    rest::{self, RestCall},
};
use bytes::{Buf, Bytes, BytesMut};
use consensus::Ledger;
use futures::{StreamExt, stream};
use http_body_util::{BodyExt, StreamBody};
use hyper::{
    HeaderMap, Request, Response,
    body::Frame,
    header::{ACCEPT, AUTHORIZATION, CONTENT_TYPE, HeaderValue},
};
use identity::Principal;
use model::{Caller, Class};
use node_core::{
    NodeContext,
    access::{AccessLayer, ConnectionInfo, authorized_somewhere},
    blocking::aside,
    grpc_status,
    grpc_status::rejected,
    limits::{PoolShare, QuotaOwner, parsed_size},
};
use percent_encoding::percent_decode_str;
use std::{sync::OnceLock, time::Duration};
use tokio::time::{timeout, timeout_at};
use tokio_util::sync::{CancellationToken, DropGuard};
use tonic::{Code, Status, service::Routes};
use tower::{Layer, ServiceExt};

const JSON: &str = "application/json";
const LINES: &str = "application/x-ndjson";
/// The same lines, for clients that do not know their type.
const TEXT: &str = "text/plain";
const PLAIN: &str = "application/octet-stream";
/// A stream is followed by the value of this header if it is complete. Some proxies hide a broken connection.
const END_MARK: &str = "muster-end-mark";
/// A flag and the length come before each gRPC message.
const PREFIX_BYTES: usize = 5;
/// A body up to this size is parsed in place, and for every caller, who then learns which role it lacks in which tenant.
const SMALL_BYTES: usize = 64 << 10;
/// An idle stream checks its token this often.
const CHECK_EVERY: Duration = Duration::from_millis(200);
/// An idle stream of lines sends a space this often, because proxies commonly end it after 60 s of silence.
const KEEP_ALIVE: Duration = Duration::from_secs(20);

/// Answers requests below `/v1`.
pub(super) struct RestGateway {
    context: NodeContext,
    access: AccessLayer,
    routes: Routes,
    /// Loaded at the first request: most nodes get none.
    schema: OnceLock<Option<Schema>>,
    openapi: OnceLock<Bytes>,
    manifest_schema: OnceLock<Bytes>,
}

impl RestGateway {
    pub(super) fn new(context: NodeContext, routes: Routes) -> Self {
        Self {
            access: AccessLayer::new(context.clone()),
            context,
            routes: routes.prepare(),
            schema: OnceLock::new(),
            openapi: OnceLock::new(),
            manifest_schema: OnceLock::new(),
        }
    }

    pub(super) async fn answer(&self, request: Request<Body>) -> Response<Body> {
        self.call(request).await.unwrap_or_else(error)
    }

    fn schema(&self) -> Result<&Schema, Status> {
        self.schema.get_or_init(|| Schema::load().ok()).as_ref().ok_or_else(api::status::fault)
    }

    /// The description of all calls. It is the same for every cluster, so it needs no token.
    pub(super) fn openapi(&self) -> Response<Body> {
        self.description(&self.openapi, rest::openapi)
    }

    /// The JSON Schema of manifests, for editors. It needs no token either.
    pub(super) fn manifest_schema(&self) -> Response<Body> {
        self.description(&self.manifest_schema, manifest::describe::json_schema)
    }

    fn description(
        &self,
        cache: &OnceLock<Bytes>,
        generate: fn(&Schema) -> serde_json::Value,
    ) -> Response<Body> {
        let document = self
            .schema()
            .map(|schema| cache.get_or_init(|| format!("{}\n", generate(schema)).into()));
        document.map_or_else(error, |bytes| typed(JSON, full(bytes.clone())))
    }

    async fn caller(&self, headers: &HeaderMap) -> Result<(RestToken, Principal), Status> {
        let proof = if headers.contains_key(sign_in::HEADER) {
            sign_in::proof(&self.context, headers)?
        } else {
            let shown =
                headers.get(AUTHORIZATION).and_then(|header| header.to_str().ok()?.split_once(' '));
            let token = shown.filter(|(scheme, _)| scheme.eq_ignore_ascii_case("bearer"));
            token
                .and_then(|(_, token)| token.trim().parse().ok())
                .map(|token| RestToken { token, is_browser: false })
        };
        let proof = proof.ok_or_else(no_token)?;
        if proof.principal(&self.context).is_none() {
            // Another node may have made it a moment ago.
            self.context.linearize(self.context.longest()).await?;
        }
        let Some(principal) = proof.principal(&self.context) else {
            // The console learns in this way that its sign-in has ended.
            if !proof.is_browser {
                super::credentials::record_invalid(&self.context, "web.login", Some(&proof.token));
            }
            return Err(no_token());
        };
        Ok((proof, principal))
    }

    async fn call(&self, request: Request<Body>) -> Result<Response<Body>, Status> {
        let (head, body) = request.into_parts();
        let (token, principal) = self.caller(&head.headers).await?;
        let schema = self.schema()?;
        let path = percent_decode_str(head.uri.path()).decode_utf8_lossy();
        let path = path.trim_start_matches("/v1").trim_matches('/');
        if path.is_empty() {
            return Ok(typed(JSON, full(format!("{:#}\n", rest::index(schema)))));
        }
        let unknown =
            || Status::not_found("there is no such call, or it needs POST; GET /v1 lists all");
        let mut call = RestCall::find(schema, &head.method, path).ok_or_else(unknown)?;
        for (name, text) in form_urlencoded::parse(head.uri.query().unwrap_or_default().as_bytes())
        {
            call.set(&name, &text);
        }
        let caller = self.context.caller_of(&principal)?;
        let body = self.messages(&call, &caller, body, is_file(&head.headers)).await;
        let body = body.inspect_err(|denied| {
            let action = node_core::audit::call_action(&call.path());
            node_core::audit::denied(&self.context, Some(&principal), (&action, None), denied);
        })?;
        // The end of a stream of requests tells the service that its caller is gone.
        let gone = CancellationToken::new();
        let open = stream::pending()
            .take_until(gone.clone().cancelled_owned())
            .take(call.takes_stream().into());
        let body = StreamBody::new(stream::iter([Ok::<_, Status>(Frame::data(body))]).chain(open));
        let _caller = gone.drop_guard();
        let request = Request::post(call.path())
            .header(CONTENT_TYPE, "application/grpc")
            .extension(ConnectionInfo::without_key(principal))
            .body(tonic::body::Body::new(body));
        let request = request.map_err(|error| Status::internal(error.to_string()))?;
        let Ok(response) = self.access.layer(self.routes.clone()).oneshot(request).await;
        check_status(response.headers())?;
        let is_plain =
            head.headers.get(ACCEPT).is_some_and(|wanted| wanted == PLAIN) && call.answers_bytes();
        let (context, body) = (self.context.clone(), response.into_body());
        let mut messages =
            Messages { context, token, call, is_plain, body, buffer: BytesMut::new(), _caller };
        if messages.call.streams() {
            let is_text = head.headers.get(ACCEPT).is_some_and(|wanted| wanted == TEXT);
            let lines = if is_text { "text/plain; charset=utf-8" } else { LINES };
            let mark = head.headers.get(END_MARK);
            let end = mark.map(|mark| Bytes::copy_from_slice(mark.as_bytes()));
            let mut response = typed(if is_plain { PLAIN } else { lines }, messages.into_body(end));
            if let Some(mark) = mark {
                response.headers_mut().insert(END_MARK, mark.clone());
            }
            Ok(response)
        } else {
            Ok(typed(JSON, full(messages.next().await?.unwrap_or_default())))
        }
    }

    /// The gRPC body for the body of a request.
    async fn messages(
        &self,
        call: &RestCall,
        caller: &Caller,
        body: Body,
        is_file: bool,
    ) -> Result<Bytes, Status> {
        let context = &self.context;
        let party = context.ledger.read(|state| QuotaOwner::of_caller(state, caller));
        let mut memory = context.turns.bodies.open(Some(party.clone()));
        let body = self.read(body, &mut memory).await?;
        if body.len() <= SMALL_BYTES {
            return call.request(body, is_file).map_err(rejected);
        }
        let allowed =
            || context.ledger.read(|state| authorized_somewhere(state, caller, &call.path()));
        if allowed().is_err() {
            // Another node may just have granted the role.
            context.linearize(context.longest()).await?;
            allowed().map_err(grpc_status::of_denied)?;
        }
        if is_file {
            return call.request(body, is_file).map_err(rejected);
        }
        let turn =
            context.turns.requests.wait(&party, parsed_size(body.len() as u64), context.longest());
        let (turn, call) = (turn.await?, call.clone());
        aside(move || (call.request(body, is_file), turn)).await?.0.map_err(rejected)
    }

    async fn read(&self, mut body: Body, memory: &mut PoolShare) -> Result<Bytes, Status> {
        let (mut bytes, mut total, mut has_memory) = (BytesMut::new(), 0_usize, true);
        let invalid = |message: String| {
            bad_field(
                "body",
                message,
                format!("send at most {} MiB at a time", REQUEST_BYTES_MAX >> 20),
            )
        };
        // A body that is too large is read to its end too: a client reads the answer only after it has sent all.
        let read = timeout_at(self.context.longest(), async {
            while let Some(frame) = body.frame().await {
                let data = frame
                    .map_err(|error| invalid(format!("the body cannot be read: {error}")))?
                    .into_data()
                    .unwrap_or_default();
                total = total.saturating_add(data.len());
                has_memory = has_memory && total <= REQUEST_BYTES_MAX && memory.grow(data.len());
                if has_memory {
                    bytes.extend_from_slice(&data);
                } else {
                    bytes = BytesMut::new();
                    memory.release();
                }
            }
            Ok(())
        });
        let read = read.await;
        if total > REQUEST_BYTES_MAX {
            return Err(rejected(
                invalid("the body is too large".to_owned())
                    .with(rest::BODY_BYTES_MAX, REQUEST_BYTES_MAX),
            ));
        }
        read.map_err(|_| Status::deadline_exceeded("the request did not arrive in time"))?
            .map_err(rejected)?;
        if has_memory { Ok(bytes.freeze()) } else { Err(api::status::overloaded()) }
    }
}

/// The messages of a gRPC answer.
struct Messages {
    context: NodeContext,
    token: RestToken,
    call: RestCall,
    is_plain: bool,
    body: tonic::body::Body,
    buffer: BytesMut,
    _caller: DropGuard,
}

impl Messages {
    async fn next(&mut self) -> Result<Option<Bytes>, Status> {
        loop {
            if self.call.streams() && self.token.principal(&self.context).is_none() {
                return Err(no_token());
            }
            let end = self
                .buffer
                .get(1..PREFIX_BYTES)
                .map(|mut prefix| prefix.get_u32() as usize + PREFIX_BYTES);
            if let Some(end) = end.filter(|end| *end <= self.buffer.len()) {
                let message = self.buffer.split_to(end).freeze().slice(PREFIX_BYTES..);
                return self.call.answer(message, self.is_plain).map(Some);
            }
            let Ok(frame) = timeout(CHECK_EVERY, self.body.frame()).await else { continue };
            let Some(frame) = frame.transpose()? else { return Ok(None) };
            frame.trailers_ref().map_or(Ok(()), check_status)?;
            self.buffer.extend(frame.into_data().ok());
        }
    }

    /// An error is the last line. Plain bytes have no place for it, so the connection breaks off. `end`
    /// never follows an error.
    fn into_body(self, end: Option<Bytes>) -> Body {
        let frames = stream::unfold(Some((self, false, end)), |state| async move {
            let (mut messages, is_line_open, end) = state?;
            let patience = if messages.is_plain { Duration::MAX } else { KEEP_ALIVE };
            let next = timeout(patience, messages.next()).await;
            // JSON may begin with spaces. A line without JSON would break clients.
            let Ok(next) = next else {
                let space = Frame::data(Bytes::from_static(b" "));
                return Some((Ok(space), Some((messages, true, end))));
            };
            if is_line_open && end.is_none() && matches!(next, Ok(None)) {
                return Some((messages.call.answer(Bytes::new(), false).map(Frame::data), None));
            }
            let Some(next) = next.transpose() else { return Some((Ok(Frame::data(end?)), None)) };
            Some(match next {
                Ok(bytes) => (Ok(Frame::data(bytes)), Some((messages, false, end))),
                Err(status) if messages.is_plain => (Err(status), None),
                Err(status) => (Ok(Frame::data(rest::error(status).1)), None),
            })
        });
        StreamBody::new(frames).map_err(Into::into).boxed_unsync()
    }
}

/// Whether the body is a file for the field `data`, and not a request in JSON.
fn is_file(headers: &HeaderMap) -> bool {
    let header =
        headers.get(CONTENT_TYPE).and_then(|value| value.to_str().ok()).unwrap_or_default();
    let media_type = header.split(';').next().unwrap_or_default().trim().to_ascii_lowercase();
    [PLAIN, "application/yaml", "application/x-yaml", "text/yaml"].contains(&media_type.as_str())
}

fn check_status(headers: &HeaderMap) -> Result<(), Status> {
    Status::from_header_map(headers).filter(|status| status.code() != Code::Ok).map_or(Ok(()), Err)
}

/// The answer for an error.
pub(super) fn error(status: Status) -> Response<Body> {
    let (status, text) = rest::error(status);
    let mut response = typed(JSON, full(text));
    *response.status_mut() = status;
    response
}

fn no_token() -> Status {
    let message = "the API token is missing, expired or revoked, or off since a restore";
    let code = model::rejection::Code::TokenInvalid.as_str();
    rejected(grpc_status::rejection(
        Class::Unauthenticated,
        code,
        message,
        "send a valid one as Authorization: Bearer TOKEN",
    ))
}

fn typed(media_type: &'static str, body: Body) -> Response<Body> {
    let mut response = Response::new(body);
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static(media_type));
    response
}
