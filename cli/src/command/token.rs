//! `muster token`: manages the tokens with which nodes, agents and operators join, and those of programs.

use crate::{
    client::{Client, request_id},
    command::{Session, delete, get},
    failure::{Failure, exit},
    global::Output,
    parse,
    render::count,
    resource_kind::{ListFilter, ResourceKind},
    retry::CallKind,
};
use api::{rpc, v1};
use clap::ValueEnum;
use serde_json::{Value, json};
use std::time::Duration;

/// Lifetime of a pass in ms, unless the certificate or the API token ends earlier.
const PASS_MS: u64 = 12 * 60 * 60 * 1_000;

/// Verbs of `muster token`.
#[derive(Debug, clap::Subcommand)]
pub enum Verb {
    /// Create a token and print it once
    #[command(after_help = "Examples:\n  \
        muster token create --kind agent --tenant acme --uses 50 --ttl 1h\n  \
        muster token create --kind node\n  \
        muster token create --kind operator --name ann\n  \
        muster token create --kind api --name ci")]
    Create(CreateTokenArguments),
    /// List tokens and sign-ins with their owners, without their secrets
    #[command(after_help = "Examples:\n  \
        muster token list")]
    List,
    /// Print a password for docker login and npm that works for 12 hours, or until the login or the API token ends
    #[command(after_help = "Examples:\n  \
        muster token pass | docker login muster.example.com --username ci --password-stdin")]
    Pass,
    /// Turn on the tokens of a backup, after a restore of the control plane
    #[command(after_help = "Examples:\n  \
        muster token confirm")]
    Confirm,
    /// Revoke a token, or end all sign-ins of a person
    #[command(after_help = "Examples:\n  \
        muster token revoke k3x9a2\n  \
        muster token revoke --person ann@example.com")]
    Revoke {
        /// Public id of the token
        #[arg(required_unless_present = "person", conflicts_with_all = ["person", "provider"])]
        id: Option<String>,
        /// End all sign-ins of this owner or subject, and the tokens that this person has created
        #[arg(long, value_name = "NAME")]
        person: Option<String>,
        /// End only the sign-ins through this identity provider
        #[arg(long, value_name = "NAME", requires = "person")]
        provider: Option<String>,
    },
}

/// Flags of `muster token create`.
#[derive(Debug, clap::Args)]
pub struct CreateTokenArguments {
    /// Kind of member that joins with the token
    #[arg(long)]
    kind: MemberKind,
    /// Name of the operator, for tokens of kind operator and api
    #[arg(long, required_if_eq_any([("kind", "operator"), ("kind", "api")]))]
    name: Option<String>,
    /// How many times the token works
    #[arg(long, default_value_t = 1)]
    uses: u32,
    /// Lifetime of the token [default: 24h; 90d for kind api]
    #[arg(long, value_name = "DURATION", value_parser = parse::span)]
    ttl: Option<Duration>,
    #[command(flatten)]
    rules: JoinRuleFlags,
}

/// The flags of a token for agents.
#[derive(Clone, Copy, Debug, clap::Args)]
pub(super) struct JoinRuleFlags {
    /// Make unregistered machines wait for `muster host approve`
    #[arg(long)]
    approval: bool,
    /// Create a cluster for each host that has none, named after the host
    #[arg(long)]
    cluster_per_host: bool,
}

impl JoinRuleFlags {
    pub(super) fn kind(self, tenant: String) -> v1::token_kind::Kind {
        v1::token_kind::Kind::Agent(v1::AgentToken {
            tenant,
            approval: self.approval,
            cluster_per_host: self.cluster_per_host,
            host: None,
            for_image: None,
        })
    }
}

/// The kinds of members that join with tokens.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum MemberKind {
    /// A control node
    Node,
    /// The agent of a host in the tenant
    Agent,
    /// An operator
    Operator,
    /// A program that uses the token as an operator's password, such as docker login, or this CLI with MUSTER_TOKEN
    Api,
}

pub(super) async fn run(session: &Session, verb: Verb) -> Result<(), Failure> {
    match verb {
        Verb::Create(create) => make(session, create).await,
        Verb::List => get::list(session, ResourceKind::Token, ListFilter::default()).await,
        Verb::Confirm => confirm(session).await,
        Verb::Pass => pass(session).await,
        Verb::Revoke { id: None, person, provider } => {
            revoke_person(session, person.unwrap_or_default(), provider).await
        }
        Verb::Revoke { id: Some(id), .. } => {
            let resource = ResourceKind::Token.resource("", &id)?;
            delete::remove_resource(session, ResourceKind::Token, &resource, false).await
        }
    }
}

async fn confirm(session: &Session) -> Result<(), Failure> {
    let Session { client, printer, .. } = session;
    let request =
        v1::ConfirmTokensRequest { validate_only: session.dry_run, request_id: request_id()? };
    let outcome = client.change(rpc::tokens::Confirm, request).await?;
    if printer.is_structured() {
        return printer.document(&client.json(&outcome)?);
    }
    if !outcome.changed {
        return printer.text("no restore waits for a confirmation\n");
    }
    printer.text(&format!("tokens of the restored backup {}\n", session.done("confirmed")))
}

async fn pass(session: &Session) -> Result<(), Failure> {
    // The pass is signed here, so only a call shows that the login has not been revoked.
    session.client.call(rpc::callers::Get, v1::GetCallerRequest::default()).await?;
    let (pass, _) = session.client.pass(PASS_MS, None)?;
    if session.printer.is_structured() {
        return session.printer.document(&json!({ "pass": pass.expose() }));
    }
    session.printer.text(&format!("{}\n", pass.expose()))
}

async fn revoke_person(
    session: &Session,
    person: String,
    provider: Option<String>,
) -> Result<(), Failure> {
    let Session { client, printer, .. } = session;
    let request = v1::RevokePersonRequest {
        person: person.clone(),
        provider,
        validate_only: session.dry_run,
        request_id: request_id()?,
    };
    let answer = client.change(rpc::tokens::RevokePerson, request).await?;
    // After a mistyped name, a success would say that somebody is out who still has access.
    if answer.revoked.is_empty() && answer.remaining.is_empty() {
        let message = format!("{person} has no sign-in and no token, so nothing has ended");
        let remedy = "compare the name with the owners in `muster token list`";
        return Err(Failure::of(exit::ERROR, "NOT_FOUND", message, remedy).at("person"));
    }
    if printer.is_structured() {
        return printer.document(&client.json(&answer)?);
    }
    let rows = |tokens: &[v1::Token]| -> Result<Vec<Value>, Failure> {
        tokens.iter().map(|token| client.json(token)).collect()
    };
    if printer.output == Output::Name {
        return printer.list(ResourceKind::Token, &rows(&answer.revoked)?);
    }
    let (own, created): (Vec<v1::Token>, Vec<v1::Token>) =
        answer.revoked.iter().cloned().partition(|token| token.created_by.is_empty());
    let sign_ins = count(own.len() as u64, "sign-in");
    printer.text(&format!("{sign_ins} of {person} {}\n", session.done("ended")))?;
    if !created.is_empty() {
        let tokens = count(created.len() as u64, "token");
        printer.text(&format!("{tokens} created by {person} {}:\n", session.done("ended")))?;
        printer.list(ResourceKind::Token, &rows(&created)?)?;
    }
    if rows(&answer.revoked)?.iter().any(|token| token["kind"]["person"]["use"] == "ci") {
        printer.say("warning: a CI job can log in again until you remove its role binding");
    }
    if answer.remaining.is_empty() {
        return Ok(());
    }
    printer.text("These tokens stay valid until `muster token revoke ID` revokes them:\n")?;
    printer.list(ResourceKind::Token, &rows(&answer.remaining)?)
}

async fn make(session: &Session, create: CreateTokenArguments) -> Result<(), Failure> {
    use v1::token_kind::Kind as Shape;
    let kind = match create.kind {
        MemberKind::Node => Shape::Node(v1::NodeToken {}),
        MemberKind::Agent => create.rules.kind(session.client.tenant().await?),
        _ if create.rules.approval || create.rules.cluster_per_host => {
            return Err(Failure::usage(
                "--approval and --cluster-per-host are for agents".into(),
                "use --kind agent",
            )
            .at("kind"));
        }
        MemberKind::Operator => {
            Shape::Operator(v1::OperatorToken { name: create.name.unwrap_or_default() })
        }
        MemberKind::Api => Shape::Api(v1::ApiToken { name: create.name.unwrap_or_default() }),
    };
    let is_for_operator = matches!(kind, Shape::Operator(_));
    let made = created(&session.client, kind, (create.ttl, create.uses)).await?;
    print(session, &made)?;
    if is_for_operator {
        let servers = session.client.addresses().join(",");
        session.printer.say(&format!(
            "the operator logs in with `muster login --server {servers} --token TOKEN`"
        ));
    }
    Ok(())
}

/// Prints a new token.
pub(super) fn print(session: &Session, made: &v1::CreateTokenResponse) -> Result<(), Failure> {
    if session.printer.is_structured() {
        return session.printer.document(&session.client.json(made)?);
    }
    session.printer.text(&format!("{}\n", made.token))
}

/// Creates a token with this lifetime, or the usual one, and number of uses.
pub(super) async fn created(
    client: &Client,
    kind: v1::token_kind::Kind,
    (ttl, uses): (Option<Duration>, u32),
) -> Result<v1::CreateTokenResponse, Failure> {
    let kind = Some(v1::TokenKind { kind: Some(kind) });
    let request = v1::CreateTokenRequest { kind, ttl_ms: ttl.map_or(0, parse::ms), uses };
    // Each try would create another token.
    client.call_as(CallKind::NotIdempotent, rpc::tokens::Create, request).await
}
