//! `muster host approve`: admits new machines, and hosts whose certificate has expired.

use crate::{
    client::request_id,
    command::{Session, patch::Patch, print_outcome},
    failure::Failure,
    resource_kind::{ListFilter, ResourceKind},
};
use api::{rpc, v1};

/// The annotation of a new host that waits for approval.
const APPROVAL: &str = "muster/approval";

/// Flags of `muster host approve`.
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:\n  \
    muster host approve till-17 --site store-4\n  \
    muster host approve kiosk-1 kiosk-2\n  \
    muster host approve --expired")]
pub struct Arguments {
    /// Names of the hosts, as `muster get hosts` shows them
    #[arg(value_name = "NAME", required_unless_present = "expired")]
    names: Vec<String>,
    /// Approve all hosts that wait with an expired certificate
    #[arg(long, conflicts_with_all = ["names", "site"])]
    expired: bool,
    /// Site of the hosts
    #[arg(long)]
    site: Option<String>,
}

pub(super) async fn run(session: &Session, arguments: Arguments) -> Result<(), Failure> {
    let tenant = session.client.tenant().await?;
    if arguments.expired {
        return all_expired(session, tenant).await;
    }
    // All are read first, so that a wrong name changes nothing.
    let mut hosts = Vec::new();
    for name in &arguments.names {
        let resource = ResourceKind::Host.resource(&tenant, name)?;
        let request = v1::GetRequest { resource, ..Default::default() };
        match session.client.call(rpc::hosts::Get, request).await {
            Ok(host) => hosts.push((name, host.readmission.is_some())),
            Err(failure) => {
                return Err(ResourceKind::Host
                    .with_suggestion(&session.client, name, failure)
                    .await);
            }
        }
    }
    for (name, has_expired) in hosts {
        if !has_expired || arguments.site.is_some() {
            Patch::new(ResourceKind::Host, name)
                .set("site", arguments.site.clone())
                .annotation(APPROVAL, Some(serde_json::Value::Null))
                .update(session)
                .await?;
        }
        if has_expired {
            readmit(session, &tenant, name).await?;
        }
    }
    Ok(())
}

async fn all_expired(session: &Session, tenant: String) -> Result<(), Failure> {
    let filter = ListFilter { tenant, ..ListFilter::default() };
    let mut hosts = ResourceKind::Host.list(&session.client, &filter).await?;
    hosts.retain(|host| {
        let own = &host["readmission"];
        own.is_object() && own["approved_until"].is_null() && host["meta"]["deletion"].is_null()
    });
    if hosts.is_empty() && !session.printer.is_structured() {
        return session.printer.text("No host waits with an expired certificate.\n");
    }
    for name in hosts.iter().filter_map(|host| host["meta"]["name"].as_str()) {
        readmit(session, &filter.tenant, name).await?;
    }
    Ok(())
}

async fn readmit(session: &Session, tenant: &str, name: &str) -> Result<(), Failure> {
    let resource = ResourceKind::Host.resource(tenant, name)?;
    let call = session.guarded_change(async |validate_only, _| {
        let (resource, request_id) = (resource.clone(), request_id()?);
        let request = v1::ApproveHostRequest { resource, validate_only, request_id };
        session.client.change(rpc::hosts::Approve, request).await
    });
    print_outcome(session, ResourceKind::Host, name, call.await, "approved").await
}
