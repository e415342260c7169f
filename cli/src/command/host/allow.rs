//! `muster host allow`: gives hosts permissions from the centre.

use super::operation;
use crate::{
    client::request_id,
    command::{Session, status::some_of, wait::WaitFlag},
    failure::Failure,
    parse,
    render::count,
};
use api::{rpc, v1};
use std::collections::BTreeMap;

/// Flags of `muster host allow`.
#[derive(Debug, clap::Args)]
#[command(group = clap::ArgGroup::new("selection").required(true))]
#[command(after_help = "Examples:\n  \
    muster host allow host_paths=/dev/scanner groups=dialout --deployment till --wait\n  \
    muster host allow reboot os_update --all\n\
    \n\
    It writes a HostConfig. Deleting that takes the permissions back.")]
pub struct Arguments {
    /// host_paths=PATH, capabilities=NAME, groups=NAME, cdi_devices=NAME, docker_paths=PATH, privileged, root,
    /// reboot or os_update
    #[arg(required = true, value_name = "PERMISSION")]
    permissions: Vec<String>,
    /// Names of the hosts
    #[arg(long = "host", value_name = "HOST", num_args = 1.., group = "selection")]
    hosts: Vec<String>,
    /// Select the hosts with these labels, also future ones
    #[arg(short = 'l', long, value_name = "K=V,..", value_parser = parse::pairs, group = "selection")]
    selector: Option<BTreeMap<String, String>>,
    /// Select the hosts of this deployment's clusters that lack a permission
    #[arg(long, group = "selection")]
    deployment: Option<String>,
    /// Select all hosts of the tenant, also future ones
    #[arg(long, group = "selection")]
    all: bool,
    #[command(flatten)]
    wait: WaitFlag,
}

pub(super) async fn run(session: &Session, arguments: Arguments) -> Result<(), Failure> {
    let request = v1::AllowRequest {
        tenant: session.client.tenant().await?,
        allow: arguments.permissions,
        hosts: arguments.hosts,
        selector: arguments.selector.unwrap_or_default(),
        deployment: arguments.deployment.unwrap_or_default(),
        all: arguments.all,
        validate_only: session.dry_run,
        request_id: request_id()?,
    };
    let answer = session.client.change(rpc::infrastructure::Allow, request).await?;
    if !answer.locked_hosts.is_empty() {
        let locked = some_of(answer.locked_hosts.len() as u64, answer.locked_hosts.iter().cloned());
        session.printer.say(&format!(
            "warning: locked until root runs `touch /var/lib/muster-agent/allow-managed` there: {locked}"
        ));
    }
    let name = answer.config.rsplit('/').next().unwrap_or_default();
    if session.printer.is_structured() {
        session.printer.document(&session.client.json(&answer)?)?;
    } else if name.is_empty() {
        session.printer.say("no host lacks these permissions");
    } else {
        let hosts = count(answer.hosts.into(), "host");
        let note = if session.dry_run { " (dry run)" } else { "" };
        session.printer.text(&format!("hostconfig {name}: {hosts}{note}\n"))?;
    }
    operation::wait_for_configs(session, &[answer.config.as_str()], arguments.wait).await
}
