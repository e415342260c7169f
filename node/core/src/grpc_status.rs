//! Converts rejections and ledger errors to gRPC statuses, in the format of `api::status`.

use api::access::CallerKind;
use consensus::{Error, MembershipError};
use model::{Class, Name, NodeId, Rejection, Revision, Role, rejection::Code as RejectionCode};
use std::collections::{BTreeMap, BTreeSet};
use tonic::{Code, Status};
use tonic_types::{ErrorDetails, StatusExt};

/// OUT_OF_RANGE: the pages of a list have expired; list again from the first page.
pub const PAGE_EXPIRED: &str = "PAGE_EXPIRED";
/// UNAUTHENTICATED: the method needs a certificate, and the caller has none or an expired one.
pub const CERTIFICATE: &str = "CERTIFICATE";
/// UNAUTHENTICATED: a join token is unknown, spent or wrong, or an API token has ended.
pub const TOKEN: &str = "TOKEN";
/// PERMISSION_DENIED: the method is not for this kind of caller.
pub const CALLER: &str = "CALLER";
/// PERMISSION_DENIED: the caller's role is too low.
pub const ROLE: &str = "ROLE";
/// FAILED_PRECONDITION: a control node does not know the current feature level. `decide` uses the
/// same code.
pub const RULES_UNKNOWN: &str = "RULES_UNKNOWN";
/// FAILED_PRECONDITION: a control node announces a new address, but also answers at its old one.
pub const NODE_COPIED: &str = "NODE_COPIED";
/// FAILED_PRECONDITION: a control node does not answer at the address that it announces.
pub const NODE_UNREACHABLE: &str = "NODE_UNREACHABLE";
/// NOT_FOUND: the caller has no role in the tenant. The text does not reveal whether it exists.
pub const UNKNOWN_TENANT: &str = "UNKNOWN_TENANT";

/// The status for a rejection.
pub fn of_rejection(rejection: &Rejection) -> Status {
    api::status::rejected(rejection)
}

/// The status for a rejection that is the outcome of a proposal: see `api::status::decided`.
pub fn of_decision(rejection: &Rejection) -> Status {
    api::status::decided(rejection)
}

/// The status for a ledger error.
pub fn of_ledger(error: &Error) -> Status {
    match error {
        Error::NotLeader { hint } => api::status::unavailable_not_leader(*hint),
        Error::Overloaded => api::status::overloaded(),
        Error::Stopped => api::status::stopped(),
        Error::Unknown => api::status::unknown_outcome(),
        Error::Disputed => api::status::state_disputed(),
        Error::TooLarge { bytes, max } => api::status::command_too_large(*bytes, *max),
        Error::Members(refused) => of_rejection(&of_members(refused)),
    }
}

/// The rejection of a member change.
fn of_members(refused: &MembershipError) -> Rejection {
    use api::reason;
    let message = refused.to_string();
    let failed = |code, remedy| rejection(Class::FailedPrecondition, code, &message, remedy);
    match refused {
        MembershipError::Unknown { node } => {
            RejectionCode::UnknownNode.reject(message).with("node", node)
        }
        MembershipError::Removed { node } => removed(*node),
        MembershipError::LastVoter { node } => {
            RejectionCode::LastNode.reject(message).with("node", node)
        }
        MembershipError::Learner { node } => {
            failed(reason::LEARNER, "promote it first, or name a voter").with("node", node)
        }
        MembershipError::Silent { node } => {
            failed(reason::NODE_SILENT, "check that it is running and reachable").with("node", node)
        }
        MembershipError::Lagging { node, lag, max } => failed(
            reason::NOT_CAUGHT_UP,
            "wait until it has caught up: see `muster control status`",
        )
        .with("node", node)
        .with("lag", lag)
        .with("max", max),
        MembershipError::NoQuorum { node, voters, up, needed } => {
            let remedy = "restart the others first, or add a node; --force removes it anyway, \
                and all writes fail until enough of the others are back";
            failed(reason::QUORUM_AT_RISK, remedy)
                .with("node", node)
                .with("voters", voters)
                .with("up", up)
                .with("needed", needed)
        }
        MembershipError::NoCandidate => {
            failed(reason::NO_SUCCESSOR, "restart another voter, or add one")
        }
        MembershipError::NotTakenOver { node } => {
            let remedy = "see the current leader with `muster control status`, and retry";
            rejection(Class::Aborted, reason::NOT_TAKEN_OVER, &message, remedy).with("node", node)
        }
    }
}

/// The status for a denied caller.
pub fn of_denied(denied: AccessError) -> Status {
    let (class, code, remedy) = match denied {
        AccessError::Unauthenticated => {
            (Class::Unauthenticated, CERTIFICATE, "log in, and use the certificate from the login")
        }
        AccessError::TokenEnded => {
            (Class::Unauthenticated, TOKEN, "ask an admin of the control plane for a new token")
        }
        AccessError::Caller { .. } => {
            (Class::PermissionDenied, CALLER, "use an identity of a kind that this method allows")
        }
        AccessError::SignInEnded => {
            return of_rejection(&RejectionCode::SignInEnded.reject(denied.to_string()));
        }
        AccessError::NotVisible => return of_rejection(&not_visible()),
        AccessError::Removed { node } => return of_rejection(&removed(NodeId(node))),
        AccessError::Limited { .. } => {
            (Class::PermissionDenied, ROLE, "`muster role can` shows what you may do, and where")
        }
        AccessError::Role { .. } => {
            (Class::PermissionDenied, ROLE, "ask an admin of the control plane to grant you a role")
        }
    };
    of_rejection(&rejection(class, code, &denied.to_string(), remedy))
}

/// The status for a caller denied in `tenant`, or in the whole control plane. It says where the role is
/// missing. A person of an identity provider gets roles by claims, not by name.
pub fn of_denied_in(denied: AccessError, tenant: Option<&Name>, is_person: bool) -> Status {
    let AccessError::Role { needed } = denied else { return of_denied(denied) };
    let (place, flag) = match tenant {
        Some(tenant) => (format!("in tenant {tenant}"), format!("--tenant {tenant}")),
        None => ("of the whole control plane".to_owned(), "--everywhere".to_owned()),
    };
    let remedy = if is_person {
        format!(
            "ask an admin of the control plane to bind the role {needed} to your claims; after a change of your groups, sign in again"
        )
    } else {
        format!("ask an admin of the control plane for `muster role grant YOU {needed} {flag}`")
    };
    let message = format!("{denied} {place}");
    let refused = rejection(Class::PermissionDenied, ROLE, &message, &remedy);
    of_rejection(&refused.with("needed", needed))
}

/// A rejection made by this crate.
pub fn rejection(class: Class, code: &str, message: &str, remedy: &str) -> Rejection {
    Rejection {
        class,
        code: code.to_owned(),
        message: message.to_owned(),
        field: String::new(),
        remedy: remedy.to_owned(),
        details: BTreeMap::new(),
    }
}

/// PERMISSION_DENIED `NODE_REMOVED`: the answer to a removed control node.
pub fn removed(node: NodeId) -> Rejection {
    let message = format!("node {node} was removed from the control plane");
    RejectionCode::NodeRemoved.reject(message).with("node", node)
}

/// FAILED_PRECONDITION `REMOVAL_BEGUN`: the removal of a node's vote has started but cannot finish.
pub fn removal_begun(node: NodeId, after: &BTreeSet<NodeId>) -> Rejection {
    let voters: Vec<_> = after.iter().map(ToString::to_string).collect();
    let needed = after.len() / 2 + 1;
    let message = format!(
        "removing node {node} has started but not finished: it needs {needed} of the remaining \
         voters (node {}), and until then all writes fail",
        voters.join(", node ")
    );
    let remedy = "restart enough of them: the leader then finishes the removal by itself; if \
                  they are permanently lost, see `muster storage recover --help`";
    rejection(Class::FailedPrecondition, api::reason::REMOVAL_BEGUN, &message, remedy)
        .with("node", node)
        .with("needed", needed)
}

/// OUT_OF_RANGE `PAGE_EXPIRED`.
pub fn page_expired(revision: Revision) -> Status {
    let facts = [
        ("revision", revision.to_string()),
        ("remedy", "list again from the first page".to_owned()),
        ("done", "no".to_owned()),
    ];
    let facts = facts.map(|(key, value)| (key.to_owned(), value));
    let details = ErrorDetails::with_error_info(PAGE_EXPIRED, api::status::DOMAIN, facts);
    let message = format!("the pages of revision {revision} have expired");
    Status::with_error_details(Code::OutOfRange, message, details)
}

/// The answer to a caller without a role in a tenant, whether the tenant exists or not.
fn not_visible() -> Rejection {
    let message = "the tenant does not exist, or you have no role in it";
    let remedy = "list your tenants with `muster tenant list`, name one with --tenant, or ask \
                  an admin for `muster role grant YOU ROLE --tenant TENANT`";
    let field = "tenant".to_owned();
    Rejection { field, ..rejection(Class::NotFound, UNKNOWN_TENANT, message, remedy) }
}

/// The status for a request that is rejected before it is proposed.
pub fn rejected(rejection: Rejection) -> Status {
    of_rejection(&rejection)
}

/// Why a call is denied. Only `NotVisible` may depend on the object asked for.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum AccessError {
    /// UNAUTHENTICATED: a certificate is needed and none was shown.
    #[error("caller must present a certificate of this control plane")]
    Unauthenticated,
    /// UNAUTHENTICATED: the sign-in of a person is not valid any more.
    #[error("the sign-in has expired or was revoked")]
    SignInEnded,
    /// UNAUTHENTICATED: the API token of the connection is not valid any more.
    #[error("the API token has expired or was revoked")]
    TokenEnded,
    /// PERMISSION_DENIED: the method is not open to this kind of caller.
    #[error("caller of kind {kind} may not make this request")]
    Caller {
        /// The caller's kind.
        kind: CallerKind,
    },
    /// PERMISSION_DENIED: a control node that was removed from the cluster.
    #[error("control node {node} was removed from the control plane")]
    Removed {
        /// Its id.
        node: u64,
    },
    /// NOT_FOUND, with the same text as for an object that does not exist.
    #[error("object is not visible to the caller")]
    NotVisible,
    /// PERMISSION_DENIED: the operator has roles in the scope, but none with the right.
    #[error("caller needs role {needed}")]
    Role {
        /// The least role that suffices.
        needed: Role,
    },
    /// PERMISSION_DENIED: the operator's role in the tenant is limited, and the method needs one that is not.
    #[error(
        "caller's role is limited to some clusters or deployments, and this needs role {needed} in the whole tenant"
    )]
    Limited {
        /// The least role that suffices.
        needed: Role,
    },
}

#[cfg(test)]
mod tests {
    use super::*;
    use api::status::ClientError;

    #[test]
    fn missing_role_error_names_tenant_or_cluster() {
        let acme = Name::new("acme").unwrap();
        for (tenant, place) in
            [(Some(&acme), "in tenant acme"), (None, "of the whole control plane")]
        {
            let denied = AccessError::Role { needed: model::Role::Viewer };
            let told = ClientError::from(of_denied_in(denied, tenant, false));
            assert_eq!(told.message, format!("caller needs role viewer {place}"));
            assert_eq!((told.reason.as_str(), told.metadata["needed"].as_str()), (ROLE, "viewer"));
        }
    }
}
