//! `muster host approve`: admits new machines, and hosts whose certificate has expired.

use crate::{
    client::request_id,
    command::{Session, patch::Patch, print_outcome},
    failure::{Failure, exit},
    resource_kind::{ListFilter, ResourceKind},
};
use api::{rpc, v1};
use serde_json::Value;

/// The annotation of a new host that waits for approval.
const APPROVAL: &str = "muster/approval";
/// The annotation of a host that a machine has claimed.
const CLAIM: &str = "muster/machine";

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
    let (mut hosts, mut unclaimed) = (Vec::new(), Vec::new());
    for name in &arguments.names {
        let resource = ResourceKind::Host.resource(&tenant, name)?;
        let request = v1::GetRequest { resource, ..Default::default() };
        match session.client.call(rpc::hosts::Get, request).await {
            Ok(host) => {
                hosts.push((name, host.readmission.is_some()));
                let annotations = host.meta.unwrap_or_default().annotations;
                let is_claimed =
                    annotations.contains_key(APPROVAL) || annotations.contains_key(CLAIM);
                unclaimed.extend((host.agent_key.is_none() && !is_claimed).then_some(name));
            }
            Err(failure) => {
                return Err(ResourceKind::Host
                    .with_suggestion(&session.client, name, failure)
                    .await);
            }
        }
    }
    if !unclaimed.is_empty() {
        let filter = ListFilter { tenant: tenant.clone(), ..ListFilter::default() };
        let all = ResourceKind::Host.list(&session.client, &filter).await?;
        unclaimed.into_iter().try_for_each(|name| check_no_namesake(name, &all))?;
    }
    for (name, has_expired) in hosts {
        if !has_expired || arguments.site.is_some() {
            Patch::new(ResourceKind::Host, name)
                .set("site", arguments.site.clone())
                .annotation(APPROVAL, Some(Value::Null))
                .update(session)
                .await?;
        }
        if has_expired {
            readmit(session, &tenant, name).await?;
        }
    }
    Ok(())
}

/// Fails if a machine that gave the name of this registered host waits under another one, which the approval would miss.
fn check_no_namesake(name: &str, hosts: &[Value]) -> Result<(), Failure> {
    let start = format!("{name:.54}-");
    let is_hash = |end: &str| end.len() == 8 && end.bytes().all(|byte| byte.is_ascii_hexdigit());
    for host in hosts {
        let annotations = &host["meta"]["annotations"];
        let waiting = host["meta"]["name"].as_str().unwrap_or_default();
        if annotations[APPROVAL].is_null() || !waiting.strip_prefix(&start).is_some_and(is_hash) {
            continue;
        }
        let delete = format!("`muster delete host {waiting}`");
        let register = format!("`muster host register {name} --serial SERIAL`");
        // Two hosts cannot have the same serial number.
        let steps = match annotations[super::SERIAL].as_str() {
            Some(_) => format!("{delete} and at once {register}"),
            None => format!("{register} and then {delete}"),
        };
        let message = format!(
            "a name alone does not claim the registered host {name}, so the machine waits as {waiting}"
        );
        let remedy = format!(
            "if it is {name}, run {steps}, with the serial number in its /sys/class/dmi/id/product_serial; \
             without one, join it with a token without --approval; `muster host approve {waiting}` admits it as another host"
        );
        return Err(Failure::of(exit::ERROR, "NOT_WAITING", message, &remedy));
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

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn approval_of_a_registered_host_names_the_machine_that_waits_beside_it() {
        let waiting =
            |name: &str| json!({"meta": {"name": name, "annotations": {APPROVAL: "pending"}}});
        let approved = json!({"meta": {"name": "till-0123abcd"}});
        let mut hosts = vec![approved, waiting("till-17"), waiting("till-17-e642a837")];
        check_no_namesake("till", &hosts).unwrap();
        hosts.push(waiting("till-e642a837"));
        let failure = check_no_namesake("till", &hosts).unwrap_err();
        assert!(failure.message.ends_with("waits as till-e642a837"), "{failure:?}");
        assert!(failure.remedy.contains("muster host register till --serial"), "{failure:?}");
    }
}
