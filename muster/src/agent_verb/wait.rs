//! `muster agent wait`: tells whether the agent of this machine has got in contact, for the install line.

use agent::contact::{self, Contact, ContactRecord};
use anyhow::{Context, Result};
use cli::{Failure, GlobalFlags, exit};
use identity::{CertificateBundle, JoinToken};
use std::{
    path::{Path, PathBuf},
    time::Duration,
};
use tokio::time::{Instant, sleep};

const LOOK_EVERY: Duration = Duration::from_millis(50);
const READ_LOG: &str = "read its log, as with `journalctl -u muster-agent`";
const AFTER_REJECTION: &str = "follow the message, and run the line again. `muster host add` prints one with a new token; \
    for a machine that replaces a host, use the line of `muster host replace NAME`";

/// Flags of `muster agent wait`.
#[derive(Debug, clap::Args)]
pub(super) struct Arguments {
    /// Data folder of the agent
    #[arg(long, value_name = "DIR")]
    data: PathBuf,
    /// Fail if the agent belongs to another control plane than this token
    #[arg(long, value_name = "TOKEN", env = "MUSTER_TOKEN", hide_env_values = true)]
    join: Option<String>,
}

pub(super) fn run(Arguments { data, join }: &Arguments, global: &GlobalFlags) -> Result<()> {
    let token = join.as_deref().map(super::token).transpose()?;
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let last = runtime
        .block_on(watch(data, Duration::from_secs(global.timeout)))
        .with_context(|| format!("read the state of the agent in {}", data.display()))?;
    let is_elsewhere = token.is_some_and(|token| is_elsewhere(data, &token));
    check_tenant(last.as_ref().filter(|_| !is_elsewhere), global.tenant.as_deref())?;
    let text = outcome(last.as_ref(), is_elsewhere, global.timeout)?;
    if global.output().is_structured() {
        return Ok(cli::print(&serde_json::to_value(last)?, global)?);
    }
    Ok(cli::print_text(&format!("{text}\n"), global)?)
}

/// Returns the first state that ends the wait, or else the last one. `None` if no agent runs.
async fn watch(data: &Path, limit: Duration) -> std::io::Result<Option<Contact>> {
    let deadline = Instant::now() + limit;
    let first = contact::read(data)?;
    loop {
        let record = contact::read(data)?;
        let is_new = record != first;
        let contact = record.and_then(|ContactRecord { contact, is_current, .. }| {
            (is_current || matches!(contact, Contact::Failed { .. })).then_some(contact)
        });
        let is_final = match &contact {
            Some(Contact::Connected { .. } | Contact::WaitingForApproval { .. }) => true,
            // An earlier agent may have had another token.
            Some(Contact::Failed { .. }) => is_new,
            // A rejection ends when the agent's token takes effect, or the lease of another machine runs out.
            _ => false,
        };
        if is_final || Instant::now() >= deadline {
            return Ok(contact);
        }
        sleep(LOOK_EVERY).await;
    }
}

fn is_elsewhere(data: &Path, token: &JoinToken) -> bool {
    let bundle = CertificateBundle::load(&data.join("identity"));
    bundle.is_ok_and(|bundle| bundle.trust().sha256() != token.authority_sha256())
}

/// An agent that is accepted does not use its new token, so the line of another tenant has not moved the host.
fn check_tenant(last: Option<&Contact>, wanted: Option<&str>) -> Result<(), Failure> {
    match (last, wanted) {
        (Some(Contact::Connected { tenant, host }), Some(wanted)) if tenant != wanted => {
            let message =
                format!("this machine is host {host} of tenant {tenant}, not of {wanted}");
            let remedy = format!(
                "to move it, run `muster host delete {host} --tenant {tenant}`, and then the line again"
            );
            Err(Failure::of(exit::ERROR, "AGENT_FAILED", message, &remedy))
        }
        _ => Ok(()),
    }
}

fn outcome(last: Option<&Contact>, is_elsewhere: bool, seconds: u64) -> Result<String, Failure> {
    let fail = |reason, message, remedy| Err(Failure::of(exit::ERROR, reason, message, remedy));
    let agent_failed =
        |message, remedy| Err(Failure::of(exit::ERROR, "AGENT_FAILED", message, remedy));
    match last {
        Some(Contact::WaitingForApproval { reason }) => {
            Ok(format!("The agent runs, but {reason}."))
        }
        Some(Contact::Failed { reason }) => {
            agent_failed(format!("the agent has ended: {reason}"), AFTER_REJECTION)
        }
        None => agent_failed(format!("no agent has started within {seconds} s"), READ_LOG),
        Some(_) if is_elsewhere => fail(
            "OTHER_CLUSTER",
            "this machine is a host of another control plane than that of the token".to_owned(),
            "delete its host there, and use a new token; if that control plane is gone, the agent \
             changes over by itself after session.abandoned_ms (5 minutes)",
        ),
        Some(Contact::Connected { tenant, host }) => {
            Ok(format!("This machine is host {host} of tenant {tenant}, and in contact."))
        }
        Some(Contact::Rejected { reason } | Contact::RejoinFailed { reason }) => {
            agent_failed(format!("the control plane rejects the agent: {reason}"), AFTER_REJECTION)
        }
        Some(Contact::Unreachable { reason }) => fail(
            "UNREACHABLE",
            format!("the agent has not connected within {seconds} s: {reason}"),
            "check that this machine reaches the client port of a control node, and that its clock is right",
        ),
        Some(Contact::Connecting) => fail(
            "UNREACHABLE",
            format!("no control node has answered the agent within {seconds} s"),
            "check that this machine reaches the client port of a control node",
        ),
    }
}
