//! `muster host approve`: admits new machines, and hosts whose certificate has expired.

use crate::{
    client::request_id,
    command::{Session, patch::Patch, print_outcome},
    failure::Failure,
    resource_kind::{ListFilter, ResourceKind},
};
use api::{rpc, v1};
use serde_json::Value;

/// The annotation of a new host that waits for approval.
const APPROVAL: &str = "muster/approval";
/// The annotation of a host that a machine has claimed.
const CLAIM: &str = "muster/machine";
/// The annotation of a machine that waits with a token for images.
const IMAGE_TOKEN: &str = "muster/image-token";

/// Flags of `muster host approve`.
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:\n  \
    muster host approve till-17 --site store-4\n  \
    muster host approve box-3f2a91c0 --as till-18\n  \
    muster host approve kiosk-1 kiosk-2\n  \
    muster host approve --expired")]
pub struct Arguments {
    /// Names of the hosts, as `muster get hosts` shows them
    #[arg(value_name = "NAME", required_unless_present = "expired")]
    names: Vec<String>,
    /// Approve all hosts that wait with an expired certificate
    #[arg(long, conflicts_with_all = ["names", "site", "as_host"])]
    expired: bool,
    /// Site of the hosts
    #[arg(long)]
    site: Option<String>,
    /// Host that the machine becomes: a new name, or a host without a machine [default: the host with its serial number]
    #[arg(long = "as", value_name = "HOST")]
    as_host: Option<String>,
}

pub(super) async fn run(session: &Session, arguments: Arguments) -> Result<(), Failure> {
    let tenant = session.client.tenant().await?;
    if arguments.expired {
        return all_expired(session, tenant).await;
    }
    if arguments.as_host.is_some() && arguments.names.len() > 1 {
        let message = "only one machine can become the host of --as".to_owned();
        return Err(Failure::usage(message, "approve each one by itself"));
    }
    // All are read first, so that a wrong name changes nothing.
    let mut hosts = Vec::new();
    for name in &arguments.names {
        let resource = ResourceKind::Host.resource(&tenant, name)?;
        let request = v1::GetRequest { resource, ..Default::default() };
        match session.client.call(rpc::hosts::Get, request).await {
            Ok(host) => hosts.push((name, host)),
            Err(failure) => {
                return Err(ResourceKind::Host
                    .with_suggestion(&session.client, name, failure)
                    .await);
            }
        }
    }
    for (name, host) in hosts {
        let has_expired = host.readmission.is_some();
        let annotations = host.meta.unwrap_or_default().annotations;
        let has_machine = host.agent_key.is_some()
            || annotations.contains_key(APPROVAL)
            || annotations.contains_key(CLAIM);
        if !has_machine || annotations.contains_key(IMAGE_TOKEN) || arguments.as_host.is_some() {
            let (as_host, site) = (arguments.as_host.clone(), arguments.site.clone());
            let terms = v1::ApproveHostRequest { as_host, site, ..Default::default() };
            approve(session, &tenant, name, terms).await?;
            continue;
        }
        // Control nodes of the last release approve a new machine only in this way.
        if !has_expired || arguments.site.is_some() {
            Patch::new(ResourceKind::Host, name)
                .set("site", arguments.site.clone())
                .annotation(APPROVAL, Some(Value::Null))
                .update(session)
                .await?;
        }
        if has_expired {
            approve(session, &tenant, name, v1::ApproveHostRequest::default()).await?;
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
        approve(session, &filter.tenant, name, v1::ApproveHostRequest::default()).await?;
    }
    Ok(())
}

async fn approve(
    session: &Session,
    tenant: &str,
    name: &str,
    terms: v1::ApproveHostRequest,
) -> Result<(), Failure> {
    let resource = ResourceKind::Host.resource(tenant, name)?;
    let call = session.guarded_change(async |validate_only, _| {
        let (resource, request_id) = (resource.clone(), request_id()?);
        let request =
            v1::ApproveHostRequest { resource, validate_only, request_id, ..terms.clone() };
        session.client.change(rpc::hosts::Approve, request).await
    });
    print_outcome(session, ResourceKind::Host, name, call.await, "approved").await
}
