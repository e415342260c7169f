//! `muster volume take-shipped`.

use super::SHOWN;
use crate::{
    command::{Session, wait::WaitFlag},
    failure::{Failure, exit},
    resource_kind::ResourceKind,
    retry::CallKind,
};
use api::{rpc, v1};

/// Arguments of `muster volume take-shipped`.
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:\n  \
    muster volume take-shipped shop --wait\n  \
    muster volume take-shipped shop/north config.yaml\n\
    \n\
    The jobs of those sites restart in waves. The site's config.yaml is kept as .config.yaml.~1~.")]
pub struct Arguments {
    /// DEPLOYMENT[/CLUSTER]
    name: String,
    /// Only these files or folders, as `muster status` names them [default: all changed files]
    paths: Vec<String>,
    #[command(flatten)]
    wait: WaitFlag,
}

pub(super) async fn take(session: &Session, arguments: Arguments) -> Result<(), Failure> {
    let Arguments { name, paths, wait } = arguments;
    let (name, cluster) = name.split_once('/').unwrap_or((&name, ""));
    let resource = ResourceKind::Deployment.resource(&session.client.tenant().await?, name)?;
    let (cluster, validate_only) = (cluster.to_owned(), session.dry_run);
    let request = v1::TakeShippedRequest { resource, cluster, paths, validate_only };
    let answer =
        session.client.call_as(CallKind::NotIdempotent, rpc::volumes::TakeShipped, request).await?;
    if session.printer.is_structured() {
        session.printer.document(&session.client.json(&answer)?)?;
    } else {
        let verb = if validate_only { "would get" } else { "gets" };
        for volume in &answer.taken {
            session.printer.text(&format!("{volume} {verb} the shipped files\n"))?;
        }
    }
    if answer.revision > 0 {
        wait.for_deployment(session, name, (v1::WaitGoal::Restart, answer.revision)).await?;
    }
    if answer.unreached.is_empty() {
        return Ok(());
    }
    let first = answer.unreached[..answer.unreached.len().min(SHOWN)].join(", ");
    let message = format!("the hosts of these volumes have not answered: {first}");
    let remedy = "repeat the command once they are in contact";
    Err(Failure::of(exit::FAILED, api::reason::VOLUME_FAILED, message, remedy))
}
