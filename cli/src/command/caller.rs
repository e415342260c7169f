//! `muster ui`, `muster whoami`, and what other commands need to know about the caller.

use crate::{command::Session, failure::Failure, render::words};
use api::{rpc, v1};

pub(super) async fn link(session: &Session) -> Result<(), Failure> {
    // A link that nobody gets expires, so the call may be repeated.
    let link = session.client.call(rpc::callers::CreateLink, v1::CreateLinkRequest {}).await?;
    if session.printer.is_structured() {
        return session.printer.document(&session.client.json(&link)?);
    }
    session.printer.say("This link signs one browser in as you, within five minutes:");
    session.printer.text(&format!("{}\n", link.url))
}

/// The roles and limits of the caller in the tenant.
pub(super) async fn in_tenant(session: &Session) -> Result<v1::CallerInfo, Failure> {
    let request = v1::GetCallerRequest { tenant: session.client.tenant().await? };
    session.client.call(rpc::callers::Get, request).await
}

/// Whether the caller may restart jobs and silence alerts, but is no operator.
pub(super) async fn is_support(session: &Session) -> Result<bool, Failure> {
    let caller = in_tenant(session).await?;
    Ok(caller.methods.iter().any(|method| method == "Jobs/Restart")
        && !caller.roles().any(|role| matches!(role, v1::Role::Operator | v1::Role::Admin)))
}

pub(super) async fn whoami(session: &Session) -> Result<(), Failure> {
    // An operator may have no tenant, or several.
    let request =
        &v1::GetCallerRequest { tenant: session.client.tenant().await.unwrap_or_default() };
    let caller = session.client.call(rpc::callers::Get, request.clone()).await?;
    let json = session.client.json(&caller)?;
    if session.printer.is_structured() {
        return session.printer.document(&json);
    }
    let scope = if request.tenant.is_empty() {
        "everywhere".to_owned()
    } else {
        format!("in {}, including global roles", request.tenant)
    };
    let provider = match caller.provider.as_str() {
        "" => String::new(),
        provider => format!("Provider: {provider}\n"),
    };
    let limits = if caller.limited_methods.is_empty() {
        ""
    } else {
        "Limited:  to some clusters or deployments; see `muster role can`\n"
    };
    session.printer.text(&format!(
        "Operator: {}\n{provider}Roles:    {} ({scope})\n{limits}Tenants:  {}\n",
        caller.name,
        words(&json["roles"]),
        words(&json["tenants"])
    ))
}
