//! The sign-in of a browser: the code flow with PKCE. Between its two steps only an encrypted cookie remembers it, so
//! any node can finish it, and a start costs no node any memory.

use super::{
    Cause, Failure, SignOn,
    claims::{Profile, bound_claims},
    issuer::{Issuer, Metadata, Tokens},
    issuer_named, key, open_secret,
};
use crate::sign_on::sign_in;
use api::status::ClientError;
use base64::{Engine, prelude::BASE64_URL_SAFE_NO_PAD};
use consensus::Ledger;
use identity::{ApiToken, IdToken, is_same_issuer};
use model::{Person, PersonSignIn, PersonUse, ProviderSpec, rejection::Code};
use node_core::NodeContext;
use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};
use std::{collections::BTreeMap, sync::Arc};
use tonic::Status;

/// Time for a person to sign in at the provider, in ms.
pub(crate) const LIFE_MS: u64 = 15 * 60 * 1_000;
/// Each flow has a cookie of its own, whose name ends with its state. So several tabs can sign in at once.
const COOKIE_PREFIX: &str = "muster-flow-";
/// Browsers accept a cookie with this prefix only from the host itself, so a neighbour cannot plant its own flow.
pub(crate) const SECURE_PREFIX: &str = "__Host-";
/// The end of the state of a flow in a popup. It is not in the cookie, because the page needs it after that has expired.
const POPUP_SUFFIX: &str = ".popup";
/// The errors of an authorization request that an admin can repair.
const SETUP_ERRORS: [&str; 5] = [
    "invalid_scope",
    "invalid_request",
    "invalid_client",
    "unauthorized_client",
    "unsupported_response_type",
];

/// The parameters of a request.
pub(crate) type Query = BTreeMap<String, String>;

/// The content of the cookie.
#[derive(Serialize, Deserialize)]
pub(crate) struct Flow {
    provider: String,
    /// The revision of the provider's spec. A code must not go to another issuer.
    revision: u64,
    nonce: String,
    verifier: String,
    ends_ms: u64,
    /// The address of the console to continue at; may be empty.
    pub(crate) return_to: String,
}

/// A flow that has begun.
pub(crate) struct Started {
    /// The provider's page for the browser.
    pub(crate) url: String,
    /// Name and value.
    pub(crate) cookie: (String, String),
}

/// The state of the flow whose cookie has this name.
pub(crate) fn state_of_cookie(name: &str) -> Option<&str> {
    name.strip_prefix(SECURE_PREFIX).unwrap_or(name).strip_prefix(COOKIE_PREFIX)
}

pub(crate) fn is_popup(state: &str) -> bool {
    state.ends_with(POPUP_SUFFIX)
}

impl Flow {
    /// The flow in a cookie, unless it has expired. It opens only under the name that it was set with.
    pub(crate) fn open(context: &NodeContext, name: &str, value: &str) -> Option<Self> {
        let plain = key(context, "flow").open(name, &BASE64_URL_SAFE_NO_PAD.decode(value).ok()?)?;
        let flow: Self = serde_json::from_slice(plain.expose()).ok()?;
        (context.clock.now().0 < flow.ends_ms).then_some(flow)
    }

    fn seal(&self, context: &NodeContext, name: &str) -> Option<String> {
        let plain = serde_json::to_vec(self).ok()?;
        let sealed = key(context, "flow").seal(name, &plain, &*context.entropy).ok()?;
        Some(BASE64_URL_SAFE_NO_PAD.encode(sealed))
    }
}

/// 256 random bits, in the form that PKCE asks for.
fn random(context: &NodeContext) -> Result<String, Failure> {
    let mut bytes = [0; 32];
    context
        .entropy
        .fill(&mut bytes)
        .map_err(|error| Cause::Unavailable.because(error.to_string()))?;
    Ok(BASE64_URL_SAFE_NO_PAD.encode(bytes))
}

/// The first step.
pub(crate) async fn start(
    sign_on: &SignOn,
    provider: &str,
    return_to: &str,
    in_popup: bool,
) -> Result<Started, Cause> {
    let context = &sign_on.context;
    // Another node may just have changed the provider, and without a leader no sign-in can end well.
    context.linearize(context.longest()).await.map_err(|_| Cause::Unavailable)?;
    let issuer = issuer_named(sign_on, provider).filter(|issuer| !issuer.provider.spec.is_for_ci());
    let issuer = issuer.ok_or(Cause::Misconfigured)?;
    let started = issuer.current().await.and_then(|metadata| {
        let state = random(context)? + if in_popup { POPUP_SUFFIX } else { "" };
        authorization(context, (&*issuer, &*metadata), &state, return_to)
    });
    started.map_err(|failure| issuer.note(&failure))
}

fn authorization(
    context: &NodeContext,
    (issuer, metadata): (&Issuer, &Metadata),
    state: &str,
    return_to: &str,
) -> Result<Started, Failure> {
    let (meta, spec) = (&issuer.provider.meta, &issuer.provider.spec);
    let flow = Flow {
        provider: meta.name.to_string(),
        revision: meta.spec_revision.0,
        nonce: random(context)?,
        verifier: random(context)?,
        ends_ms: context.clock.now().plus_ms(LIFE_MS).0,
        return_to: return_to.to_owned(),
    };
    let challenge = BASE64_URL_SAFE_NO_PAD.encode(Sha256::digest(flow.verifier.as_bytes()));
    let mut url = metadata.endpoint("authorization_endpoint")?;
    url.query_pairs_mut()
        .append_pair("response_type", "code")
        .append_pair("client_id", &spec.client_id)
        .append_pair("redirect_uri", &spec.redirect_url())
        .append_pair("scope", &scopes(spec, metadata))
        .append_pair("state", state)
        .append_pair("nonce", &flow.nonce)
        .append_pair("code_challenge", &challenge)
        .append_pair("code_challenge_method", "S256");
    // The browser's scheme counts, not that of the port: a proxy may lie between them.
    let prefix = if spec.console_url.starts_with("https://") { SECURE_PREFIX } else { "" };
    let name = format!("{prefix}{COOKIE_PREFIX}{state}");
    let value = flow.seal(context, &name);
    let value =
        value.ok_or_else(|| Cause::Unavailable.because("the cookie cannot be encrypted"))?;
    Ok(Started { url: url.to_string(), cookie: (name, value) })
}

/// Keycloak and Okta reject a request with a scope that they do not know.
fn scopes(spec: &ProviderSpec, metadata: &Metadata) -> String {
    let is_offered =
        |scope: &str| metadata.offers("scopes_supported", scope).unwrap_or(scope != "groups");
    let mut scopes = vec!["openid"];
    if spec.scopes.is_empty() {
        scopes.extend(["profile", "email", "groups"].into_iter().filter(|scope| is_offered(scope)));
    }
    scopes.extend(spec.scopes.iter().map(String::as_str).filter(|scope| *scope != "openid"));
    scopes.join(" ")
}

/// The second step. Returns a link, which the console exchanges for the sign-in.
pub(crate) async fn finish(
    sign_on: &SignOn,
    flow: &Flow,
    query: &Query,
) -> Result<ApiToken, Cause> {
    let context = &sign_on.context;
    context.linearize(context.longest()).await.map_err(|_| Cause::Unavailable)?;
    let issuer = issuer_named(sign_on, &flow.provider)
        .filter(|issuer| issuer.provider.meta.spec_revision.0 == flow.revision)
        .ok_or(Cause::Expired)?;
    // Any caller can forge an answer with an error, so that is not kept as a problem of the provider.
    let code = code_in(query, &issuer.provider.spec).map_err(|failure| issuer.log(&failure))?;
    let link = Box::pin(link(context, &issuer, flow, code)).await;
    link.map_err(|failure| issuer.note(&failure))
}

async fn link(
    context: &NodeContext,
    issuer: &Arc<Issuer>,
    flow: &Flow,
    code: &str,
) -> Result<ApiToken, Failure> {
    let secret = open_secret(context, &issuer.provider)?;
    let tokens = Box::pin(issuer.exchange((code, flow.verifier.as_str()), secret.as_ref())).await?;
    let (nonce, now) = (Some(flow.nonce.as_str()), context.clock.now());
    let token = issuer.verify(tokens.id_token.expose(), nonce, now.0).await?;
    issuer.note_success();
    let person = Box::pin(person(context, issuer, &tokens, &token)).await?;
    let used_by = PersonUse::Link;
    let now = context.ledger.read(|state| state.time_at(context.clock.now()));
    let ends_at = now.plus_ms(used_by.life_max_ms());
    let asked = PersonSignIn { person, used_by, parent: None, ends_at };
    let created = sign_in::create_for_person(context, asked, None, context.longest()).await;
    created.map(|(link, _)| link).map_err(of_status)
}

/// The code in the provider's answer. Any caller can write that answer, so no failure repeats its words.
fn code_in<'a>(query: &'a Query, spec: &ProviderSpec) -> Result<&'a str, Failure> {
    if query.get("iss").is_some_and(|named| !is_same_issuer(named, &spec.issuer)) {
        return Err(Cause::Refused.because("a browser came back from another issuer"));
    }
    let error = query.get("error").map(String::as_str);
    if let Some(known) = SETUP_ERRORS.into_iter().find(|known| error == Some(*known)) {
        let remedy = "compare spec.clientId and spec.scopes with the client at the provider";
        return Err(
            Cause::Misconfigured.because(format!("a browser came back with {known}; {remedy}"))
        );
    }
    if matches!(error, Some("server_error" | "temporarily_unavailable")) {
        return Err(Cause::Unreachable.because("a browser came back with a fault of the provider"));
    }
    let code = query.get("code").filter(|code| error.is_none() && !code.is_empty());
    code.map(String::as_str).ok_or_else(|| Cause::Refused.because("it did not let the person in"))
}

/// The person of a verified token, if a binding matches. Claims that are missing can only cost roles, so a person who
/// has a role without them gets in.
async fn person(
    context: &NodeContext,
    issuer: &Arc<Issuer>,
    tokens: &Tokens,
    token: &IdToken,
) -> Result<Person, Failure> {
    let bound = context.ledger.read(|state| bound_claims(state, &issuer.provider.meta.name));
    let (mut profile, mut trouble) = (Profile::default(), None);
    profile.add(&token.claims);
    if profile.is_thin() || profile.lacks_any(&bound) {
        match issuer.details(tokens, &token.subject).await {
            Ok(details) => profile.add(&details),
            Err(failure) if profile.lacks_any(&bound) => trouble = Some(failure),
            Err(failure) => tracing::debug!(reason = %failure.text, "could not read userinfo"),
        }
    }
    let person = profile.person(&issuer.provider, &token.subject, &bound);
    if profile.misses_groups(&bound) {
        let remedy = "let it send only the groups that are assigned to the application, or bind the claim roles";
        let text = format!("it left out the groups of {}, who has too many; {remedy}", person.name);
        trouble = Some(Cause::GroupsOmitted.because(text));
    }
    let has_role = context.ledger.read(|state| state.bindings_matching(&person).next().is_some());
    if !has_role {
        return Err(trouble.unwrap_or_else(|| no_role(&person)));
    }
    if let Some(failure) = trouble {
        issuer.note(&failure);
    }
    Ok(person)
}

/// Names the claims, because an admin cannot see the token.
fn no_role(person: &Person) -> Failure {
    let claims: Vec<_> = person.claims.keys().collect();
    let groups: Vec<_> = person.claims.get("groups").into_iter().flatten().take(20).collect();
    let (name, subject) = (&person.name, &person.subject);
    Cause::NoRole.because(format!(
        "no role binding matches {name} (sub {subject:?}), with the claims {claims:?} and the first groups {groups:?}"
    ))
}

fn of_status(status: Status) -> Failure {
    let error = ClientError::from(status);
    let cause = if error.reason == Code::NoBinding.as_str() {
        Cause::NoRole
    } else if error.reason == Code::Claims.as_str() {
        Cause::TokenInvalid
    } else {
        Cause::Unavailable
    };
    cause.because(error.message)
}
