//! The callers of each rpc: a table that the build generates from the option `access` of every rpc,
//! and the tenant of a request. `node` uses them to authorise; there are no other access rules.

use crate::{reason::bad_field, resource, v1};
use model::{Name, Rejection, Role, TokenKind};
use std::fmt;

/// The access requirement of one rpc.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct AccessRule {
    /// Role that an operator needs within `scope`; `None` if the kind of caller is enough. Agents
    /// and nodes among `callers` need no role.
    pub role: Option<Role>,
    /// Scope of the role.
    pub scope: RequiredScope,
    /// Accepted kinds of callers; never empty.
    pub callers: &'static [CallerKind],
    /// Whether the request is a stream of messages, whose length the caller decides.
    pub streams: bool,
    /// Whether a role that is limited to some clusters or deployments is enough, if the service asks for that too.
    pub limited: bool,
}

/// The scope in which a caller needs a role.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum RequiredScope {
    /// The whole cluster.
    Cluster,
    /// The tenant of the request, see [`TenantRequest`]; a cluster role is valid there too. For an
    /// agent it must be the tenant in its certificate.
    Tenant,
    /// The host in the agent's certificate; the request names no tenant.
    OwnHost,
    /// No single scope: the service checks each tenant that it changes or shows.
    Any,
}

/// A kind of caller.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum CallerKind {
    /// A person or program with an operator certificate.
    Operator,
    /// The agent of a host.
    Agent,
    /// A control node of this cluster.
    Node,
    /// A caller without a certificate.
    Anonymous,
}

impl fmt::Display for CallerKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Operator => "operator",
            Self::Agent => "agent",
            Self::Node => "node",
            Self::Anonymous => "anonymous",
        })
    }
}

/// A request that names a tenant: every request of an rpc with scope `Tenant`.
pub trait TenantRequest {
    /// The tenant.
    ///
    /// # Errors
    /// `FIELD` when the field that names it is missing or malformed.
    fn tenant_named(&self) -> Result<Name, Rejection>;
}

/// The requirement of the rpc at `path`, such as `/muster.v1.Hosts/List`; `None` if there is no
/// such rpc.
pub fn requirement(path: &str) -> Option<&'static AccessRule> {
    let found = TABLE.binary_search_by_key(&path, |(path, _)| path).ok()?;
    TABLE.get(found).map(|(_, requirement)| requirement)
}

/// The requirement of gRPC's own services, which know nothing of tenants: health for everyone, reflection for operators.
pub fn standard(path: &str) -> Option<&'static AccessRule> {
    use CallerKind::{Agent, Anonymous, Node, Operator};
    const HEALTH: AccessRule = AccessRule {
        role: None,
        scope: RequiredScope::Any,
        callers: &[Operator, Agent, Node, Anonymous],
        streams: false,
        limited: false,
    };
    const REFLECTION: AccessRule = AccessRule { callers: &[Operator], streams: true, ..HEALTH };
    match path {
        "/grpc.health.v1.Health/Check" => Some(&HEALTH),
        "/grpc.reflection.v1.ServerReflection/ServerReflectionInfo"
        | "/grpc.reflection.v1alpha.ServerReflection/ServerReflectionInfo" => Some(&REFLECTION),
        _ => None,
    }
}

/// The requirement for one document of an `Apply`: that of its own kind's `Apply`, and its tenant
/// if the scope is `Tenant`.
///
/// # Errors
/// `FIELD` when the document is empty or its resource name is malformed.
pub fn document(document: &v1::Document) -> Result<(&'static AccessRule, Option<Name>), Rejection> {
    use v1::document::Draft;
    let (kind, resource) = match &document.draft {
        Some(Draft::Tenant(draft)) => (v1::Kind::Tenant, &draft.resource),
        Some(Draft::Host(draft)) => (v1::Kind::Host, &draft.resource),
        Some(Draft::Cluster(draft)) => (v1::Kind::Cluster, &draft.resource),
        Some(Draft::Package(draft)) => (v1::Kind::Package, &draft.resource),
        Some(Draft::Deployment(draft)) => (v1::Kind::Deployment, &draft.resource),
        Some(Draft::RoleBinding(draft)) => (v1::Kind::RoleBinding, &draft.resource),
        Some(Draft::Object(draft)) => (v1::Kind::Object, &draft.resource),
        Some(Draft::IdentityProvider(draft)) => (v1::Kind::IdentityProvider, &draft.resource),
        None => return Err(no_tenant("draft", "the document holds no draft")),
    };
    applying(kind, resource)
}

/// The requirement for creating or changing a resource, and its tenant if the scope is `Tenant`.
///
/// # Errors
/// `FIELD` when the kind cannot be applied, or the resource name is malformed.
pub fn applying(
    kind: v1::Kind,
    resource: &str,
) -> Result<(&'static AccessRule, Option<Name>), Rejection> {
    let path = match kind {
        v1::Kind::Tenant => "/muster.v1.Tenants/Apply",
        v1::Kind::Host => "/muster.v1.Hosts/Apply",
        v1::Kind::Cluster => "/muster.v1.Clusters/Apply",
        // The rule of `Packages.Apply` names the role deployer, which nobody has in a whole tenant.
        v1::Kind::Package | v1::Kind::Deployment => "/muster.v1.Deployments/Apply",
        v1::Kind::RoleBinding => "/muster.v1.RoleBindings/Apply",
        v1::Kind::IdentityProvider => "/muster.v1.IdentityProviders/Delete",
        v1::Kind::Object => like_object(resource),
        _ => "",
    };
    let Some(requirement) = requirement(path) else {
        return Err(no_tenant("draft", "the document is of a kind that cannot be applied"));
    };
    let tenant = match requirement.scope {
        RequiredScope::Tenant => Some(tenant_of_resource("resource", Some(resource))?),
        RequiredScope::Cluster | RequiredScope::OwnHost | RequiredScope::Any => None,
    };
    Ok((requirement, tenant))
}

/// The call whose right changes a resource of a simple kind. An operator must not change the rules of the gate.
pub fn like_object(resource: &str) -> &'static str {
    match resource::parse("resource", resource) {
        Ok(model::Key::Object(_, kind, _)) if kind.is_of_releases() => {
            "/muster.v1.Releases/Certify"
        }
        Ok(model::Key::Object(_, model::ObjectKind::Task, _)) => "/muster.v1.Tasks/Cancel",
        Ok(model::Key::Object(_, model::ObjectKind::BackupPolicy, _)) => {
            "/muster.v1.Backups/Forget"
        }
        Ok(model::Key::Object(_, model::ObjectKind::HostConfig, _)) => {
            "/muster.v1.Infrastructure/Allow"
        }
        _ => "/muster.v1.Deployments/Delete",
    }
}

/// The requirement for a new join token, and its tenant: a host's token needs the role that registers the host.
pub fn token(kind: &TokenKind) -> Option<(&'static AccessRule, Option<Name>)> {
    let (path, tenant) = match kind {
        TokenKind::Agent { tenant, .. } => ("/muster.v1.Hosts/Apply", Some(tenant.clone())),
        TokenKind::Node | TokenKind::Operator { .. } | TokenKind::Api { .. } => {
            ("/muster.v1.Tokens/Revoke", None)
        }
        TokenKind::SignIn(_) | TokenKind::Person(_) => return None,
    };
    Some((requirement(path)?, tenant))
}

/// Reads a field that holds a tenant's name.
fn tenant_name(field: &str, value: Option<&str>) -> Result<Name, Rejection> {
    let name = value.unwrap_or_default();
    Name::new(name).map_err(|bad| bad_tenant(field, &format!("tenants/{name}"), &bad.to_string()))
}

/// Reads a field that holds a resource name below a tenant.
fn tenant_of_resource(field: &str, value: Option<&str>) -> Result<Name, Rejection> {
    let name = value.unwrap_or_default();
    resource::tenant(name).ok_or_else(|| {
        bad_tenant(field, name, "a resource name must begin with tenants/ and the tenant")
    })
}

/// The rejection of a resource name without a valid tenant.
fn bad_tenant(field: &str, resource: &str, message: &str) -> Rejection {
    let named = resource.strip_prefix("tenants/").is_some_and(|rest| !rest.is_empty());
    let explained = resource::parse(field, resource).err().filter(|_| named);
    explained.unwrap_or_else(|| no_tenant(field, message))
}

fn no_tenant(field: &str, message: &str) -> Rejection {
    let message = format!("the request does not specify a tenant: {message}");
    bad_field(field, message, format!("set {field} to name the tenant"))
}

include!(concat!(env!("OUT_DIR"), "/access_table.rs"));

#[cfg(test)]
mod tests {

    use super::*;

    #[test]
    fn every_rpc_is_found_by_its_path_and_nothing_else_is() {
        for (path, requirement_of) in TABLE {
            assert_eq!(requirement(path), Some(requirement_of), "{path}");
        }
        assert_eq!(requirement("/muster.v1.Hosts/"), None);
        assert_eq!(requirement("/muster.v1.Hosts/Destroy"), None);
        assert_eq!(requirement(""), None);
    }

    #[test]
    fn only_the_authority_and_enrolment_are_open_to_anyone() {
        let open = |(_, requirement): &&(&str, AccessRule)| {
            requirement.callers.contains(&CallerKind::Anonymous)
        };
        let open: Vec<&str> = TABLE.iter().filter(open).map(|(path, _)| *path).collect();
        let wanted = ["Enrol", "GetAuthority", "Readmit"];
        assert_eq!(open, wanted.map(|method| format!("/muster.v1.Enrol/{method}")));
    }

    #[test]
    fn few_requests_are_streams() {
        let streams = |(_, requirement): &&(&str, AccessRule)| requirement.streams;
        let streams: Vec<&str> = TABLE.iter().filter(streams).map(|(path, _)| *path).collect();
        let wanted = [
            "Agents/Exec",
            "Agents/Session",
            "Artifacts/DownloadPaced",
            "Exec/Forward",
            "Exec/Run",
            "Exec/Tunnel",
            "Forward/Linearize",
            "Forward/Propose",
            "GitSources/PlanFiles",
            "PeerRelay/AnswerExec",
            "PeerRelay/Exec",
            "Raft/Append",
            "Raft/Snapshot",
            "Tasks/SendInput",
            "Volumes/FetchMove",
            "Volumes/ImportDocker",
            "Volumes/Upload",
        ];
        assert_eq!(streams, wanted.map(|method| format!("/muster.v1.{method}")));
    }

    #[test]
    fn operators_need_a_role_wherever_they_may_call() {
        for (path, requirement) in TABLE {
            let exempt = [
                "/muster.v1.Apply/Apply",
                "/muster.v1.Apply/ApplyManifests",
                "/muster.v1.Callers/CreateLink",
                "/muster.v1.Callers/Get",
                "/muster.v1.Callers/GetPermissions",
                "/muster.v1.Enrol/Enrol",
                "/muster.v1.Enrol/GetAuthority",
                "/muster.v1.Enrol/Renew",
                "/muster.v1.Logins/Approve",
                "/muster.v1.Logins/End",
                "/muster.v1.Tokens/Create",
            ];
            if requirement.callers.contains(&CallerKind::Operator) && !exempt.contains(path) {
                assert!(requirement.role.is_some(), "{path}");
            }
        }
    }

    #[test]
    fn a_request_names_its_tenant_or_is_refused() {
        let get = |resource: &str| {
            let resource = resource.to_owned();
            let request = v1::GetRequest { resource, ..v1::GetRequest::default() };
            request.tenant_named().map(|tenant| tenant.to_string())
        };
        assert_eq!(get("tenants/acme/hosts/h1"), Ok("acme".to_owned()));
        assert_eq!(get("tenants/acme"), Ok("acme".to_owned()));
        for wrong in ["", "tenants/", "tenants/ACME", "tenant/acme", "nodes/1", "/tenants/acme"] {
            assert_eq!(get(wrong).unwrap_err().field, "resource", "{wrong}");
        }
        let logs = v1::ReadLogsRequest::default();
        assert_eq!(logs.tenant_named().unwrap_err().field, "job.tenant");
        let apply = v1::ApplyHostRequest::default();
        assert_eq!(apply.tenant_named().unwrap_err().field, "host.resource");
    }

    #[test]
    fn a_document_asks_what_its_noun_asks() {
        let of = |draft| document(&v1::Document { draft: Some(draft) }).unwrap();
        let tenant = v1::TenantDraft { resource: "tenants/acme".to_owned(), ..Default::default() };
        let (requirement, named) = of(v1::document::Draft::Tenant(tenant));
        assert_eq!(
            (requirement.role, requirement.scope),
            (Some(Role::Admin), RequiredScope::Cluster)
        );
        assert_eq!(named, None);
        let host =
            v1::HostDraft { resource: "tenants/acme/hosts/h".to_owned(), ..Default::default() };
        let (requirement, named) = of(v1::document::Draft::Host(host));
        assert_eq!(
            (requirement.role, requirement.scope),
            (Some(Role::Operator), RequiredScope::Tenant)
        );
        assert_eq!(named.unwrap().as_str(), "acme");
        assert!(document(&v1::Document { draft: None }).is_err());
    }
}
