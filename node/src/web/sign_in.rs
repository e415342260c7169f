//! Sign-ins of browsers.
//!
//! A sign-in is a token in the log. One half of its secret is in a cookie that scripts cannot read, and the other in a header
//! that other sites cannot send. Cookies also reach other ports of the host, where jobs may listen; the header does not.

use super::{
    Body,
    credentials::{RestToken, record_invalid, valid_token},
    full, whole,
};
use crate::sign_on::sign_in::{create, create_for_person};
use api::reason::bad_field;
use hyper::{
    HeaderMap, Request, Response,
    header::{CONTENT_TYPE, COOKIE, HeaderValue, ORIGIN, SET_COOKIE},
};
use identity::ApiToken;
use model::{
    Class, Command, Name, PersonSignIn, PersonUse, SignIn, TokenKind, limits::SIGN_IN_MAX_MS,
};
use node_core::{NodeContext, grpc_status, grpc_status::rejected};
use serde_json::{Value, json};
use tokio::time::timeout_at;
use tonic::Status;

/// The header with the token's id and the first half of its secret.
pub(super) const HEADER: &str = "muster-sign-in";
/// Characters of the secret that are in the cookie.
const COOKIE_CHARS: usize = 16;
const BODY_BYTES_MAX: usize = 4_096;

/// `POST /auth/sign-in` with `{"secret": CODE_OR_API_TOKEN}`. Answers with the value for the header.
pub(super) async fn begin(
    context: &NodeContext,
    request: Request<Body>,
) -> Result<Response<Body>, Status> {
    check_origin(request.headers())?;
    let deadline = context.longest();
    let body = timeout_at(deadline, whole(request.into_body(), BODY_BYTES_MAX)).await;
    let body = body.ok().flatten().and_then(|body| serde_json::from_slice::<Value>(&body).ok());
    let body = body.ok_or_else(|| {
        rejected(bad_field(
            "body",
            "the body is not a short JSON object",
            "send {\"secret\": TOKEN}",
        ))
    })?;
    let denied = |token: Option<&ApiToken>| {
        record_invalid(context, "signin.begin", token);
        invalid()
    };
    let shown = body["secret"].as_str().and_then(|text| text.trim().parse::<ApiToken>().ok());
    let shown = shown.ok_or_else(|| denied(None))?;
    context.linearize(deadline).await?;
    let (id, kind) = valid_token(context, &shown).ok_or_else(|| denied(Some(&shown)))?;
    let created = match kind {
        TokenKind::Api { name } => {
            create(context, SignIn { name, link: false, parent: Some(id) }, None, deadline).await
        }
        TokenKind::SignIn(SignIn { name, link: true, .. }) => {
            create(context, SignIn { name, link: false, parent: None }, Some(id), deadline).await
        }
        TokenKind::Person(link) if link.used_by == PersonUse::Link => {
            let browser = PersonSignIn { used_by: PersonUse::Browser, ..*link };
            create_for_person(context, browser, Some(id), deadline).await
        }
        _ => return Err(denied(Some(&shown))),
    };
    let (token, _) = created.map_err(|status| match status.code() {
        tonic::Code::NotFound | tonic::Code::Unauthenticated => invalid(),
        _ => status,
    })?;
    let text = token.to_string();
    let (header, cookie) = text.split_at(text.len() - COOKIE_CHARS);
    answer(context, &json!({ "header": header }), (&token, cookie), SIGN_IN_MAX_MS / 1_000)
}

/// `POST /auth/sign-out`.
pub(super) async fn end(
    context: &NodeContext,
    headers: &HeaderMap,
) -> Result<Response<Body>, Status> {
    let proof = proof(context, headers)?.ok_or_else(invalid)?;
    context.linearize(context.longest()).await?;
    if let Some((principal, id)) = proof.principal(context).zip(Name::new(proof.token.id()).ok()) {
        let caller = context.caller_of(&principal)?;
        context.decided(caller, None, Command::RevokeToken { id }, context.longest()).await?;
    }
    answer(context, &json!({}), (&proof.token, ""), 0)
}

/// The sign-in that a request shows; `None` if it lacks a half.
///
/// # Errors
/// If a page of another origin has sent it.
pub(super) fn proof(
    context: &NodeContext,
    headers: &HeaderMap,
) -> Result<Option<RestToken>, Status> {
    check_origin(headers)?;
    let token = || {
        let first = headers.get(HEADER)?.to_str().ok()?;
        let name = cookie_name(context, first.split('.').nth(1)?);
        let cookies = headers
            .get_all(COOKIE)
            .iter()
            .flat_map(|value| value.as_bytes().split(|byte| *byte == b';'));
        let mut halves = cookies.filter_map(|cookie| {
            str::from_utf8(cookie).ok()?.trim().strip_prefix(&name)?.strip_prefix('=')
        });
        format!("{first}{}", halves.find(|half| half.len() == COOKIE_CHARS)?).parse().ok()
    };
    Ok(token().map(|token| RestToken { token, is_browser: true }))
}

/// The name has the token's id, because all control nodes on one host get the same cookies.
fn cookie_name(context: &NodeContext, id: &str) -> String {
    format!("{}muster-{id}", if context.config.web.tls { "__Host-" } else { "" })
}

fn answer(
    context: &NodeContext,
    body: &Value,
    (token, half): (&ApiToken, &str),
    seconds: u64,
) -> Result<Response<Body>, Status> {
    let secure = if context.config.web.tls { "; Secure" } else { "" };
    let cookie = format!(
        "{}={half}; Path=/; Max-Age={seconds}; HttpOnly; SameSite=Strict{secure}",
        cookie_name(context, token.id())
    );
    let mut response = Response::new(full(format!("{body}\n")));
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static("application/json"));
    response.headers_mut().insert(SET_COOKIE, cookie.parse().map_err(|_| api::status::fault())?);
    Ok(response)
}

/// Rejects a request of another origin's page. The browser's own verdict counts first, because a proxy may change `Host`.
fn check_origin(headers: &HeaderMap) -> Result<(), Status> {
    let text = |name: &str| headers.get(name).map(|value| value.to_str().unwrap_or("?"));
    let is_own = match (text("sec-fetch-site"), text(ORIGIN.as_str())) {
        (Some(site), _) => site == "same-origin",
        (None, Some(origin)) => super::headers::is_own_origin(headers, origin),
        (None, None) => true,
    };
    let foreign = || {
        grpc_status::rejection(
            Class::PermissionDenied,
            model::rejection::Code::TokenInvalid.as_str(),
            "the request comes from a page of another origin",
            "open the console at this control node",
        )
    };
    if is_own { Ok(()) } else { Err(rejected(foreign())) }
}

fn invalid() -> Status {
    let (code, message) = (
        model::rejection::Code::TokenInvalid.as_str(),
        "the link or token is unknown, used, expired or revoked",
    );
    rejected(grpc_status::rejection(
        Class::Unauthenticated,
        code,
        message,
        "get a new link with `muster ui`",
    ))
}
