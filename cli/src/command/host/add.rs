//! `muster host add`: prints a line that installs and starts an agent.

use crate::{
    command::{Session, token},
    failure::{Failure, exit},
    parse,
    retry::CallKind,
};
use api::{rpc, v1};
use std::time::Duration;

/// Flags of `muster host add`.
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:\n  \
    muster host add\n  \
    muster host add --uses 500 --ttl 30d --approval\n  \
    muster host add --allow host_paths=/srv/media --allow cdi_devices=nvidia.com/gpu=all\n\
    \n\
    Run the printed command as root. It contains a join token, and fails unless the\n\
    agent gets in contact or waits for approval.")]
pub struct Arguments {
    /// Number of machines that may use the command
    #[arg(long, default_value_t = 1)]
    uses: u32,
    /// Lifetime of the join token [default: 24h]
    #[arg(long, value_name = "DURATION", value_parser = parse::span)]
    ttl: Option<Duration>,
    /// Allow containers on the machine host_paths=PATH, capabilities=NAME, groups=NAME, cdi_devices=NAME,
    /// docker_paths=PATH or privileged, or allow executables root; repeat for more
    #[arg(long, value_name = "PERMISSION", num_args = 1..)]
    allow: Vec<String>,
    #[command(flatten)]
    rules: token::JoinRuleFlags,
}

/// The install line, with `@TOKEN@` in the place of its join token.
pub(super) async fn install_line(
    session: &Session,
    tenant: &str,
    allow: &[String],
) -> Result<String, Failure> {
    let request = v1::InstallLineRequest { tenant: tenant.to_owned(), allow: allow.to_vec() };
    // The node hashes its programs for the first line, which takes longer than the usual try.
    let asked = session.client.call_as(CallKind::Read, rpc::programs::GetInstallLine, request);
    let line = asked.await?.line;
    if line.is_empty() {
        let message = "the control node serves no install script".to_owned();
        let remedy = "open its web port: docs/registry.md";
        return Err(Failure::of(exit::ERROR, "NO_REGISTRY", message, remedy));
    }
    Ok(line)
}

pub(super) async fn run(session: &Session, arguments: &Arguments) -> Result<(), Failure> {
    let tenant = session.client.tenant().await?;
    let line = install_line(session, &tenant, &arguments.allow).await?;
    let kind = arguments.rules.kind(tenant);
    let made = token::created(&session.client, kind, (arguments.ttl, arguments.uses)).await?;
    let line = line.replace("@TOKEN@", &made.token);
    if session.printer.is_structured() {
        return session.printer.document(&serde_json::json!({ "line": line }));
    }
    session.printer.text(&format!("{line}\n"))
}
