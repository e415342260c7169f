//! `muster host add`: prints a line that installs and starts an agent.

use crate::{
    command::{Session, get, token},
    failure::Failure,
    parse,
    registry::RegistryClient,
    render::word,
    resource_kind::{ListFilter, ResourceKind},
};
use std::time::Duration;

/// The script names the programs by their hashes, so it changes with each of them.
const CHANGED: &str = "error: the install script has changed, as after an upgrade: print a new line with muster host add";

/// Flags of `muster host add`.
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:\n  \
    muster host add\n  \
    muster host add --uses 500 --ttl 30d --approval\n\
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
    #[command(flatten)]
    rules: token::JoinRuleFlags,
}

pub(super) async fn run(session: &Session, arguments: &Arguments) -> Result<(), Failure> {
    let tenant = session.client.tenant().await?;
    // This machine can verify the node, and the new one cannot: it gets the hash.
    let (url, script) =
        RegistryClient::open(&session.client, &tenant).await?.install_script().await?;
    let mut hasher = artifact::Hasher::new();
    hasher.update(&script);
    let sha256 = hasher.finish().to_string().replace("sha256:", "");
    let nodes = get::rows(session, ResourceKind::Node, ListFilter::default()).await?;
    let servers = nodes.iter().map(|node| word(&node["client_addr"])).collect::<Vec<_>>().join(",");
    let token = token::created(
        &session.client,
        arguments.rules.kind(tenant.clone()),
        (arguments.ttl, arguments.uses),
    )
    .await?
    .token;
    let [script, url, servers] = [format!("{url}/install.sh"), url, servers]
        .map(|text| format!("'{}'", text.replace('\'', "")));
    let line = format!(
        "f=$(mktemp) && {{ curl -fsSgk -m 60 {script} || wget -qO- -T 60 --no-check-certificate {script}; }} >\"$f\" \
         && echo \"{sha256}  $f\" | {{ sha256sum -c --status || {{ echo '{CHANGED}' >&2; false; }}; }} \
         && MUSTER_TENANT={tenant} MUSTER_TOKEN={token} sh \"$f\" {url} {servers}"
    );
    if session.printer.is_structured() {
        return session.printer.document(&serde_json::json!({ "line": line }));
    }
    session.printer.text(&format!("{line}\n"))
}
