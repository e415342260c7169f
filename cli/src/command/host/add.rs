//! `muster host add`: prints a line that installs and starts an agent.

use crate::{
    command::{Session, token},
    failure::{Failure, exit},
    global::Output,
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
    muster host add --for-image -o cloud-init\n  \
    muster host add --allow host_paths=/srv/media --allow cdi_devices=nvidia.com/gpu=all\n\
    \n\
    Run the printed command as root. It contains a join token. Without --for-image, it\n\
    fails unless the agent gets in contact or waits for approval.")]
pub struct Arguments {
    /// Number of machines that may use the command
    #[arg(long, default_value_t = 1)]
    uses: u32,
    /// Lifetime of the join token [default: 24h; three years with --for-image]
    #[arg(long, value_name = "DURATION", value_parser = parse::span)]
    ttl: Option<Duration>,
    /// Allow containers on the machine host_paths=PATH, capabilities=NAME, groups=NAME, cdi_devices=NAME,
    /// docker_paths=PATH or privileged, or allow executables root; repeat for more
    #[arg(long, value_name = "PERMISSION", num_args = 1..)]
    allow: Vec<String>,
    /// Do not let the control plane change the machine's settings and files
    #[arg(long)]
    locked: bool,
    /// Install without starting the agent, for a disk image of any number of machines, which wait for approval
    #[arg(long, conflicts_with = "uses")]
    for_image: bool,
    #[command(flatten)]
    rules: token::JoinRuleFlags,
}

/// The install line for a machine with exactly these permissions, with `@TOKEN@` in the place of its join token.
pub(super) async fn install_line(
    session: &Session,
    tenant: &str,
    allow: &[String],
) -> Result<String, Failure> {
    let request = v1::InstallLineRequest {
        tenant: tenant.to_owned(),
        allow: allow.to_vec(),
        locked: !allow.iter().any(|text| text == "managed"),
        for_image: false,
    };
    Ok(ask(session, request).await?.line)
}

async fn ask(
    session: &Session,
    request: v1::InstallLineRequest,
) -> Result<v1::InstallLine, Failure> {
    // The node hashes its programs for the first line, which takes longer than the usual try.
    let asked = session.client.call_as(CallKind::Read, rpc::programs::GetInstallLine, request);
    let answer = asked.await?;
    if answer.line.is_empty() {
        let message = "the control node serves no install script".to_owned();
        let remedy = "open its web port: docs/registry.md";
        return Err(Failure::of(exit::ERROR, "NO_REGISTRY", message, remedy));
    }
    Ok(answer)
}

pub(super) async fn run(session: &Session, arguments: &Arguments) -> Result<(), Failure> {
    let tenant = session.client.tenant().await?;
    let request = v1::InstallLineRequest {
        tenant: tenant.clone(),
        allow: arguments.allow.clone(),
        locked: arguments.locked,
        for_image: arguments.for_image,
    };
    let answer = ask(session, request).await?;
    // A node of the last release ignores these wishes, and its token would admit every copy of the image.
    let is_new = arguments.for_image || session.printer.output == Output::CloudInit;
    if is_new && answer.user_data.is_empty() {
        let message = "the control node is too old for images and cloud-init".to_owned();
        return Err(Failure::usage(message, "finish the upgrade of the control plane first"));
    }
    let mut kind = arguments.rules.kind(tenant);
    if let v1::token_kind::Kind::Agent(rules) = &mut kind {
        rules.for_image = arguments.for_image.then_some(true);
    }
    let made = token::created(&session.client, kind, (arguments.ttl, arguments.uses)).await?;
    if session.printer.output == Output::CloudInit {
        return session.printer.text(&answer.user_data.replace("@TOKEN@", &made.token));
    }
    let line = answer.line.replace("@TOKEN@", &made.token);
    if session.printer.is_structured() {
        return session.printer.document(&serde_json::json!({ "line": line }));
    }
    session.printer.text(&format!("{line}\n"))
}
