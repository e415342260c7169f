//! Finds rows of the state for a request, or rejects it.

use crate::grpc_status::rejected;
use api::reason::bad_field;
use model::{Class, Contact, Key, Name, NodeId, Rejection, State, Table, rejection::Code};
use std::{
    collections::BTreeMap,
    ops::Bound::{Excluded, Included, Unbounded},
};
use tonic::Status;

/// Rows of a tenant in a table by (tenant, name), after the row at `after`.
pub fn of_tenant<'a, V: Clone + std::hash::Hash>(
    table: &'a Table<(Name, Name), V>,
    tenant: &Name,
    after: Option<&Key>,
) -> impl Iterator<Item = (&'a (Name, Name), &'a V)> + use<'a, V> {
    let from = match after {
        Some(
            Key::Host(tenant, name) | Key::Cluster(tenant, name) | Key::Deployment(tenant, name),
        ) => Excluded((tenant.clone(), name.clone())),
        _ => Included((tenant.clone(), first_name(tenant))),
    };
    let tenant = tenant.clone();
    table.range((from, Unbounded)).take_while(move |((of, _), _)| *of == tenant)
}

/// The smallest valid name, as the start of a range.
pub fn first_name(any: &Name) -> Name {
    // "0" is a valid name, so `any` is never used.
    Name::new("0").unwrap_or_else(|_| any.clone())
}

/// The rejection for a resource that does not exist.
pub fn unknown(key: &Key) -> Rejection {
    let kind = api::resource::kind(key).as_str_name().trim_start_matches("KIND_").to_owned();
    let code = match key {
        Key::Binding(..) => "UNKNOWN_BINDING".to_owned(),
        Key::Node(_) => "UNKNOWN_NODE".to_owned(),
        Key::Object(..) => "UNKNOWN_OBJECT".to_owned(),
        Key::DeploymentCluster(..) => "UNKNOWN_DEPLOYMENT".to_owned(),
        _ => format!("UNKNOWN_{kind}"),
    };
    let resource = api::resource::format(key).unwrap_or_default();
    Rejection {
        class: Class::NotFound,
        code,
        message: format!("{resource} does not exist"),
        field: "resource".to_owned(),
        remedy: "list the existing resources, or correct the name".to_owned(),
        details: BTreeMap::from([("resource".to_owned(), resource)]),
    }
}

/// The name in a field of a request.
pub fn name_in(field: &str, text: &str) -> Result<Name, Status> {
    Name::new(text)
        .map_err(|bad| rejected(bad_field(field, bad, format!("give the name of a {field}"))))
}

/// Tenant and name of an existing deployment.
pub fn deployment_named(state: &State, resource: &str) -> Result<(Name, Name), Rejection> {
    let key = api::resource::parse("resource", resource)?;
    match key {
        Key::Deployment(tenant, name) if state.deployment(&tenant, &name).is_some() => {
            Ok((tenant, name))
        }
        Key::Deployment(..) => Err(unknown(&key)),
        _ => {
            let message = "the resource is not a deployment";
            Err(bad_field("resource", message, "write it like tenants/acme/deployments/shop"))
        }
    }
}

/// The node with the session of a host, for a request to its agent.
///
/// # Errors
/// `HOST_NOT_CONNECTED`, and `AGENT_TOO_OLD` for an outdated agent. That one would ignore the parts of a request that it
/// does not know, such as the user of a command or the masking of secrets.
pub fn node_of_agent(state: &State, tenant: &Name, host: &Name) -> Result<NodeId, Status> {
    let row = state.host(tenant, host).ok_or_else(api::status::host_not_connected)?;
    match row.contact {
        Contact::Never | Contact::Lost { .. } => Err(api::status::host_not_connected()),
        Contact::Connected { .. } if row.has_outdated_agent() => {
            Err(rejected(outdated_agent(host)))
        }
        Contact::Connected { node, .. } => Ok(node),
    }
}

/// The rejection of a request that relies on an outdated agent.
pub fn outdated_agent(host: &Name) -> Rejection {
    let remedy =
        format!("run `{}`, or install the new release on the host", upgrade_command(host.as_str()));
    Rejection {
        remedy,
        ..Code::AgentTooOld.reject(format!("the agent of host {host} is outdated"))
    }
}

/// The command that brings the agents of some hosts to this release.
pub fn upgrade_command(hosts: &str) -> String {
    format!("muster host upgrade {hosts} --to {}", env!("CARGO_PKG_VERSION"))
}

/// A host: tenant and name.
pub type HostKey = (Name, Name);
