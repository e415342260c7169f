//! Certificates for `muster login`: of a person who approves its code in the console, or of a CI job with its token.
//!
//! The ids of these sign-ins follow from the request. So a login that waits is stored nowhere, and a repeated request
//! finds its sign-in at any node.

use super::{
    Cause, Failure, SignOn,
    claims::{Profile, bound_claims},
    issuer::Issuer,
    issuer_named,
};
use api::reason::{PROVIDER_MISCONFIGURED, bad_field};
use consensus::Ledger;
use identity::{CertificateSpec, Principal, random_serial};
use model::{
    Caller, Class, Command, Name, PersonSignIn, PersonUse, Rejection, Timestamp, TokenKind,
    rejection::Code,
};
use node_core::{
    NodeContext,
    context::peers_of,
    grpc_status,
    grpc_status::{rejected, rejection},
};
use serde_json::{Value, json};
use std::sync::Arc;
use tokio::time::Instant;
use tonic::Status;

/// An approval waits this long for its command line, in ms.
const APPROVAL_MS: u64 = 5 * 60 * 1_000;
/// Bytes of a digest in an id. API tokens have shorter ids, so no password can name one of these sign-ins.
const ID_BYTES: usize = 8;

/// The answer to a login.
pub(crate) enum Login {
    /// It waits for its approval at this page.
    Pending(String),
    /// The certificate, and all that a client needs to use it.
    Granted(Value),
}

/// The id of a sign-in, and the digest that stands for the hash of its secret.
struct Place {
    id: Name,
    digest: String,
}

impl Place {
    fn of(context: &NodeContext, purpose: &[&str], proof: &[u8]) -> Result<Self, Status> {
        let name = [&["sign-on"][..], purpose].concat();
        let digest = context.authority.sealing_keys().digest(&name, proof);
        let id = Name::new(&hex::encode(&digest[..ID_BYTES]));
        Ok(Self {
            id: id.map_err(|bad| Status::internal(bad.to_string()))?,
            digest: hex::encode(digest),
        })
    }

    fn of_approval(context: &NodeContext, code: &str) -> Result<Self, Status> {
        Self::of(context, &["approval"], code.as_bytes())
    }

    /// The valid sign-in that it has.
    fn sign_in(&self, context: &NodeContext) -> Option<PersonSignIn> {
        context.ledger.read(|state| {
            state.tokens.get(&self.id).filter(|token| token.secret_hash == self.digest)?;
            state.person_sign_in(&self.id, state.time_at(context.clock.now())).cloned()
        })
    }

    /// Stores a sign-in in exchange for the approval `used`, and returns the sign-in that the place has then. That may
    /// be the one of a simultaneous request.
    async fn store(
        &self,
        context: &NodeContext,
        (caller, deadline): (Caller, Instant),
        sign_in: PersonSignIn,
        used: Option<Name>,
    ) -> Result<PersonSignIn, Status> {
        let (now, has_expired) = context.ledger.read(|state| {
            let now = state.time_at(context.clock.now());
            (now, state.tokens.get(&self.id).is_some_and(|token| token.expires_at <= now))
        });
        let is_approval = sign_in.used_by == PersonUse::Approval;
        let create = Command::CreateToken {
            id: self.id.clone(),
            expires_at: if is_approval { now.plus_ms(APPROVAL_MS) } else { sign_in.ends_at },
            kind: TokenKind::Person(Box::new(sign_in)),
            secret_hash: self.digest.clone(),
            uses: 1,
        };
        let ended = used.into_iter().chain(has_expired.then(|| self.id.clone()));
        let command =
            Command::Batch(ended.map(|id| Command::RevokeToken { id }).chain([create]).collect());
        // A rejection would be an entry of the log too.
        let stored = match context.dry_run(caller.clone(), &command).result {
            Ok(_) => context.decided(caller, None, command, deadline).await.map(drop),
            Err(refusal) => Err(rejected(Rejection { field: String::new(), ..refusal })),
        };
        context.linearize(deadline).await?;
        let revoked = || rejected(Code::SignInEnded.reject("the sign-in was revoked"));
        self.sign_in(context).ok_or_else(|| stored.err().unwrap_or_else(revoked))
    }
}

/// Approves the login with this code for a person's browser. Returns the end of the login.
pub(crate) async fn approve(
    context: &NodeContext,
    caller: &Caller,
    typed: &str,
    deadline: Instant,
) -> Result<Timestamp, Status> {
    let code = identity::read_login_code(typed).ok_or_else(|| {
        let remedy = "type the code that `muster login` shows, such as KQ7M-2XWD-9FHG";
        rejected(bad_field("code", "the code is mistyped or incomplete", remedy))
    })?;
    let not_a_browser = || {
        let message = "only a person who has signed in to the console through an identity provider can approve a login";
        let remedy = "sign in to the console through the provider; a local operator logs in with `muster login --token`";
        rejected(bad_field("", message, remedy))
    };
    let Caller::Person { sign_in: parent, .. } = caller else { return Err(not_a_browser()) };
    context.linearize(deadline).await?;
    let own = context
        .ledger
        .read(|state| state.person_sign_in(parent, state.time_at(context.clock.now())).cloned());
    let own = own.filter(|own| own.used_by == PersonUse::Browser).ok_or_else(not_a_browser)?;
    let place = Place::of_approval(context, &code)?;
    let approval = match place.sign_in(context) {
        Some(earlier) => earlier,
        None => {
            let asked = PersonSignIn {
                used_by: PersonUse::Approval,
                parent: Some(parent.clone()),
                ..own.clone()
            };
            place.store(context, (caller.clone(), deadline), asked, None).await?
        }
    };
    if !approval.person.is_same(&own.person) {
        let remedy = "run `muster login` again, and approve its new code".to_owned();
        let taken = Code::Exists.reject("another person has approved this code").at("code");
        return Err(rejected(Rejection { remedy, ..taken }));
    }
    Ok(approval.ends_at)
}

/// The login of a person's command line.
pub(crate) async fn of_person(context: &NodeContext, csr_pem: &str) -> Result<Login, Status> {
    let key = identity::request_key_sha256(csr_pem).map_err(bad_request)?;
    let (place, deadline) = (Place::of(context, &["login"], &key)?, context.longest());
    let approval =
        Place::of_approval(context, &identity::login_code(csr_pem).map_err(bad_request)?)?;
    context.linearize(deadline).await?;
    let sign_in = match (place.sign_in(context), approval.sign_in(context)) {
        (Some(earlier), _) => earlier,
        (None, Some(approved)) => {
            let asked = PersonSignIn { used_by: PersonUse::Cli, parent: None, ..approved };
            place.store(context, (Caller::System, deadline), asked, Some(approval.id)).await?
        }
        (None, None) => return approval_page(context).map(Login::Pending),
    };
    grant(context, csr_pem, place.id, &sign_in)
}

fn approval_page(context: &NodeContext) -> Result<String, Status> {
    let page = context.ledger.read(|state| {
        let (_, provider) = state.providers.iter().find(|(_, row)| !row.spec.is_for_ci())?;
        Some(format!("{}/ui/#/-/login", provider.spec.console_root()))
    });
    page.ok_or_else(|| {
        let remedy =
            "log in with `muster login --token`, or with --provider in a CI job".to_owned();
        let none = Code::UnknownIdentityProvider
            .reject("this control plane has no identity provider for people");
        rejected(Rejection { remedy, ..none })
    })
}

/// The provider for CI with this name.
async fn issuer_for_ci(sign_on: &SignOn, name: &str) -> Result<Arc<Issuer>, Status> {
    let context = &sign_on.context;
    context.linearize(context.longest()).await?;
    issuer_named(sign_on, name).filter(|issuer| issuer.provider.spec.is_for_ci()).ok_or_else(|| {
        let remedy =
            "name a provider that has an audience; people log in without --provider".to_owned();
        let none =
            Code::UnknownIdentityProvider.reject("no identity provider for CI has this name");
        rejected(Rejection { remedy, ..none.at("provider") })
    })
}

/// The audience that the tokens of a provider for CI must have.
pub(crate) async fn audience(sign_on: &SignOn, provider: &str) -> Result<String, Status> {
    Ok(issuer_for_ci(sign_on, provider).await?.provider.spec.audience.clone())
}

/// The login of a CI job.
pub(crate) async fn of_job(
    sign_on: &SignOn,
    csr_pem: &str,
    (provider, id_token): (&str, &str),
) -> Result<Login, Status> {
    let context = &sign_on.context;
    let key = identity::request_key_sha256(csr_pem).map_err(bad_request)?;
    let issuer = issuer_for_ci(sign_on, provider).await?;
    let verified = issuer.verify(id_token, None, context.clock.now().0).await;
    let token = verified.map_err(|failure| refusal_of_job(&issuer, failure))?;
    issuer.note_success();
    let place = Place::of(context, &["job", provider], &[&key[..], id_token.as_bytes()].concat())?;
    if let Some(earlier) = place.sign_in(context) {
        return grant(context, csr_pem, place.id, &earlier);
    }
    let (bound, now) = context.ledger.read(|state| {
        (bound_claims(state, &issuer.provider.meta.name), state.time_at(context.clock.now()))
    });
    let (mut profile, used_by) = (Profile::default(), PersonUse::Ci);
    profile.add(&token.claims);
    let person = profile.person(&issuer.provider, &token.subject, &bound);
    // The same issuer serves the jobs of strangers, so only a binding that nearly matches is a problem.
    let obstacle =
        context.ledger.read(|state| super::obstacles::near_miss(state, &profile, &person));
    if let Some(failure) = obstacle {
        issuer.note(&failure);
    }
    let asked =
        PersonSignIn { person, used_by, parent: None, ends_at: now.plus_ms(used_by.life_max_ms()) };
    let sign_in = place.store(context, (Caller::System, context.longest()), asked, None).await?;
    grant(context, csr_pem, place.id, &sign_in)
}

/// The caller learns what is wrong with its token. The faults of the provider may name private addresses, so they are
/// only for admins.
fn refusal_of_job(issuer: &Issuer, failure: Failure) -> Status {
    if failure.cause == Cause::TokenInvalid {
        let spec = &issuer.provider.spec;
        let remedy =
            format!("send a new token of {} for the audience {}", spec.issuer, spec.audience);
        let invalid = Code::TokenInvalid.reject(failure.text).at("id_token");
        return rejected(Rejection { remedy, ..invalid });
    }
    if issuer.note(&failure) != Cause::Misconfigured {
        return api::status::provider_unreachable();
    }
    let message = "the control node cannot use the identity provider";
    let remedy = "ask an admin of the control plane to look at `muster get providers`";
    grpc_status::of_rejection(&rejection(
        Class::FailedPrecondition,
        PROVIDER_MISCONFIGURED,
        message,
        remedy,
    ))
}

fn bad_request(error: identity::Error) -> Status {
    rejected(bad_field("csr_pem", error, "send a PEM request for an ECDSA P-256 key"))
}

/// Signs a certificate that names a sign-in and ends with it.
fn grant(
    context: &NodeContext,
    csr_pem: &str,
    id: Name,
    sign_in: &PersonSignIn,
) -> Result<Login, Status> {
    let serial =
        random_serial(&*context.entropy).map_err(|error| Status::internal(error.to_string()))?;
    let (principal, now_ms) = (Principal::Person { sign_in: id }, context.clock.now().0);
    let issue = CertificateSpec { principal, serial, now_ms, server_names: Vec::new() };
    let cert_pem = context.authority.sign_until(csr_pem, &issue, sign_in.ends_at.0);
    let cert_pem = cert_pem.map_err(|error| Status::internal(error.to_string()))?;
    let tenants: Vec<String> = context.ledger.read(|state| {
        let bindings: Vec<_> = state.bindings_matching(&sign_in.person).collect();
        let all = state.tenants.iter().map(|(name, _)| name);
        let own = all.filter(|name| {
            bindings
                .iter()
                .any(|binding| binding.holds_in(Some(*name)) || binding.limit_in(name).is_some())
        });
        own.map(Name::to_string).collect()
    });
    let servers: Vec<String> = peers_of(context).into_iter().map(|peer| peer.client_addr).collect();
    let seconds = i64::try_from(sign_in.ends_at.0 / 1_000).unwrap_or_default();
    Ok(Login::Granted(json!({
        "cert_pem": cert_pem,
        "ca_pem": context.authority.certificate_pem(),
        "cluster_id": context.cluster_id.as_str(),
        "servers": servers,
        "name": sign_in.person.name,
        "expires_at": jiff::Timestamp::from_second(seconds).unwrap_or_default().to_string(),
        "tenants": tenants,
    })))
}
