//! `muster host distrust` and `muster host exposure`: the answer to a stolen machine.

use crate::{
    client::request_id,
    command::{Session, print_outcome, volume},
    failure::Failure,
    render::visible,
    resource_kind::ResourceKind,
};
use api::{rpc, v1};

/// Flags of `muster host distrust`.
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:\n  \
    muster host distrust till-17 --reason 'stolen on Friday'\n\
    \n\
    The control nodes reject the machine from now on, which cannot be undone. The command\n\
    lists the credentials that the machine knew, with the command to change each. Then\n\
    `muster host replace` gives the host and its backups to a new machine.")]
pub struct Distrust {
    /// Name of the host
    name: String,
    /// Reason, shown to other operators
    #[arg(long, value_name = "TEXT")]
    reason: String,
}

/// Flags of `muster host exposure`.
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:\n  \
    muster host exposure till-17\n  \
    muster host exposure till-17 --accept")]
pub struct Exposure {
    /// Name of the host, which may be replaced or deleted by now
    name: String,
    /// Accept the risk of these credentials, so that `muster status` no longer reports them
    #[arg(long)]
    accept: bool,
}

pub(super) async fn distrust(session: &Session, arguments: &Distrust) -> Result<(), Failure> {
    let (name, tenant) = (&arguments.name, session.client.tenant().await?);
    let resource = ResourceKind::Host.resource(&tenant, name)?;
    let call = session.change_naming_data(async |validate_only, at_revision| {
        let (resource, request_id) = (resource.clone(), request_id()?);
        let reason = arguments.reason.clone();
        let request =
            v1::DistrustHostRequest { resource, reason, validate_only, request_id, at_revision };
        session.client.change(rpc::hosts::Distrust, request).await
    });
    print_outcome(session, ResourceKind::Host, name, call.await, "distrusted").await
}

pub(super) async fn exposure(session: &Session, arguments: &Exposure) -> Result<(), Failure> {
    let (name, tenant) = (&arguments.name, session.client.tenant().await?);
    let resource = ResourceKind::Host.resource(&tenant, name)?;
    let send = async |validate_only| {
        let (resource, request_id) = (resource.clone(), request_id()?);
        let request = v1::AcceptExposureRequest { resource, validate_only, request_id };
        session.client.change(rpc::hosts::AcceptExposure, request).await
    };
    let found = send(true).await?;
    if arguments.accept {
        session.warn(&found.warnings);
        if found.changed {
            volume::need_consent(session, "this accepts that a thief has these credentials")?;
        }
        return session.print_changed(&send(session.dry_run).await?, "cleared of its exposure");
    }
    let lines: Vec<&str> = found.warnings.iter().map(|warning| warning.message.as_str()).collect();
    if session.printer.is_structured() {
        return session.printer.document(&serde_json::json!({ "exposures": lines }));
    }
    if lines.is_empty() {
        session.printer.say(&format!(
            "no distrusted machine of host {name} has a credential that is left to change"
        ));
    }
    session.printer.text(&lines.iter().map(|line| visible(line) + "\n").collect::<String>())
}
