//! Roles, role bindings, join tokens and control nodes, as rows of the state.

mod limit;

pub(crate) use limit::check_limit;
pub use limit::{BindingLimit, RoleLimit, RoleLimits};

use crate::{
    Added, Meta, Name, NodeId, PeopleSelector, PersonSignIn, State, Timestamp, TokenCreator,
};
use serde::{Deserialize, Serialize};
use std::{fmt, iter};

/// A role: a set of rights. Roles have no order; [`Role::includes`] compares their rights.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Role {
    /// Reads.
    Viewer,
    /// Changes what runs.
    Operator,
    /// Grants, deletes tenants, changes the cluster.
    Admin,
    /// Reads, and sets secrets.
    #[serde(serialize_with = "crate::added_variant::<6, _>")]
    Secrets,
    /// Reads, and runs commands in jobs.
    #[serde(serialize_with = "crate::added_variant::<8, _>")]
    Exec,
    /// Reads, certifies versions, and sets the rules for that.
    #[serde(serialize_with = "crate::added_variant::<9, _>")]
    ReleaseManager,
    /// Takes versions and reports on them. Reads nothing else.
    #[serde(serialize_with = "crate::added_variant::<9, _>")]
    Validator,
    /// Pushes and pulls images and npm packages. Reads nothing else.
    #[serde(serialize_with = "crate::added_variant::<12, _>")]
    Publisher,
    /// Reads, and connects through hosts to the devices that their agents allow.
    #[serde(serialize_with = "crate::added_variant::<15, _>")]
    Tunnel,
    /// Reads, restarts jobs, and silences alerts for a day.
    #[serde(serialize_with = "crate::added_variant::<18, _>")]
    Support,
    /// Reads and updates the deployments of its limit, and pushes their images.
    #[serde(serialize_with = "crate::added_variant::<18, _>")]
    Deployer,
}

impl Role {
    /// All roles.
    pub const ALL: [Self; 11] = [
        Self::Viewer,
        Self::Secrets,
        Self::Exec,
        Self::ReleaseManager,
        Self::Validator,
        Self::Operator,
        Self::Admin,
        Self::Publisher,
        Self::Tunnel,
        Self::Support,
        Self::Deployer,
    ];

    /// Whether this role has all rights of `other`.
    pub fn includes(self, other: Self) -> bool {
        match self {
            Self::Viewer => matches!(other, Self::Viewer),
            Self::Secrets => matches!(other, Self::Viewer | Self::Secrets),
            Self::Exec => matches!(other, Self::Viewer | Self::Exec),
            Self::Deployer => matches!(other, Self::Viewer | Self::Publisher | Self::Deployer),
            Self::Tunnel | Self::Support => other == Self::Viewer || other == self,
            Self::ReleaseManager => matches!(other, Self::Viewer | Self::ReleaseManager),
            Self::Validator | Self::Publisher => other == self,
            Self::Operator => !matches!(
                other,
                Self::Admin | Self::ReleaseManager | Self::Validator | Self::Tunnel
            ),
            Self::Admin => true,
        }
    }

    /// The role's word in every interface.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Viewer => "viewer",
            Self::Secrets => "secrets",
            Self::Exec => "exec",
            Self::Tunnel => "tunnel",
            Self::Support => "support",
            Self::Deployer => "deployer",
            Self::ReleaseManager => "release-manager",
            Self::Validator => "validator",
            Self::Publisher => "publisher",
            Self::Operator => "operator",
            Self::Admin => "admin",
        }
    }
}

impl fmt::Display for Role {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

/// Where a role holds.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Scope {
    /// Everywhere.
    Cluster,
    /// In one tenant.
    Tenant(Name),
}

/// The caller of a command. Each log entry carries it.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Caller {
    /// muster itself: an actor or the leader.
    System,
    /// A control node.
    Node(NodeId),
    /// The agent of a host.
    Agent {
        /// Its tenant.
        tenant: Name,
        /// Its host.
        host: Name,
    },
    /// A person or program with an operator certificate.
    Operator(Name),
    /// A person or CI job of an identity provider. [`State::person_caller`] makes it.
    Person {
        /// The id of the sign-in, which has the claims.
        #[serde(serialize_with = "crate::common::added::added_value::<15, _, _>")]
        sign_in: Name,
        /// The identity provider.
        provider: Name,
        /// The person's name, which gives no rights.
        name: String,
    },
    /// A Git source. It has the roles of its spec in its own tenant.
    Source {
        /// Its tenant.
        #[serde(serialize_with = "crate::common::added::added_value::<15, _, _>")]
        tenant: Name,
        /// The source.
        source: Name,
        /// The full id of the commit that it applies; may be empty.
        commit: String,
    },
}

impl fmt::Display for Caller {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::System => f.write_str("system"),
            Self::Node(id) => write!(f, "node:{id}"),
            Self::Agent { tenant, host } => write!(f, "agent:{tenant}/{host}"),
            Self::Operator(name) => write!(f, "operator:{name}"),
            Self::Person { provider, name, .. } => {
                write!(f, "person:{}", crate::people::author(name, provider))
            }
            Self::Source { tenant, source, commit } => {
                write!(f, "source:{tenant}/{}", crate::source::with_commit(source, commit))
            }
        }
    }
}

/// The roles of an operator, or of some people of an identity provider, in a scope. Keyed by (name, scope).
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct RoleBinding {
    /// The envelope; without `people`, the name is the operator's.
    pub meta: Meta,
    /// Scope.
    pub scope: Scope,
    /// Role.
    pub role: Role,
    /// Further roles.
    pub more_roles: ExtraRoles,
    /// The people who have the roles in place of an operator.
    pub people: Added<1583, Option<Box<PeopleSelector>>>,
    /// The part of the tenant to which the roles are limited.
    pub limit: BindingLimit,
}

/// The roles of a binding after the first.
pub type ExtraRoles = Added<501, Vec<Role>>;

impl RoleBinding {
    /// All roles.
    pub fn roles(&self) -> impl Iterator<Item = Role> {
        iter::once(self.role).chain(self.more_roles.iter().copied())
    }

    /// Whether one of the roles has all rights of `role`, without a limit.
    pub fn includes(&self, role: Role) -> bool {
        self.limit.is_none() && self.roles().any(|own| own.includes(role))
    }

    /// The limit, if it is a limited binding in `tenant`.
    pub fn limit_in(&self, tenant: &Name) -> Option<&RoleLimit> {
        self.limit.as_deref().filter(|_| matches!(&self.scope, Scope::Tenant(own) if own == tenant))
    }

    /// The limit, if it is a limited binding in `tenant` that has the rights of `role` there.
    pub fn limit_for(&self, tenant: &Name, role: Role) -> Option<&RoleLimit> {
        self.limit_in(tenant).filter(|_| self.roles().any(|own| own.includes(role)))
    }

    /// The people who have the roles; `None` for the binding of a local operator.
    pub fn selector(&self) -> Option<&PeopleSelector> {
        self.people.0.as_deref()
    }

    /// Whether the roles hold in all of `tenant`, or in the whole cluster if it is `None`.
    pub fn holds_in(&self, tenant: Option<&Name>) -> bool {
        match &self.scope {
            _ if self.limit.is_some() => false,
            Scope::Cluster => true,
            Scope::Tenant(bound) => Some(bound) == tenant,
        }
    }
}

impl State {
    /// The role bindings of a local operator.
    pub fn bindings_of(&self, operator: &Name) -> impl Iterator<Item = &RoleBinding> {
        let rows = self.bindings.range((operator.clone(), Scope::Cluster)..);
        let named = rows.take_while(move |((bound, _), _)| bound == operator);
        named.map(|(_, binding)| binding).filter(|binding| binding.selector().is_none())
    }
}

/// The kind of certificate that a join token buys.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum TokenKind {
    /// A control node.
    Node,
    /// The agent of a host of this tenant. Joining registers the host.
    Agent {
        /// The tenant.
        tenant: Name,
        /// How machines join.
        #[serde(default)]
        rules: crate::Added<1308, crate::JoinRules>,
    },
    /// An operator with this name. The token gives no role: bindings do.
    Operator {
        /// The operator's name.
        name: Name,
    },
    /// None: the token itself proves this operator to the web port, as often as it likes.
    Api {
        /// The operator's name.
        name: Name,
    },
    /// None: the token proves a browser to the web port.
    SignIn(#[serde(serialize_with = "crate::common::added::added_value::<11, _, _>")] SignIn),
    /// None: the token is the sign-in of a person or CI job of an identity provider.
    Person(
        #[serde(serialize_with = "crate::common::added::added_value::<15, _, _>")]
        Box<PersonSignIn>,
    ),
}

/// The sign-in of a browser.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct SignIn {
    /// The operator's name.
    pub name: Name,
    /// Whether it is a link, which is exchanged once for a sign-in.
    pub link: bool,
    /// The API token that began it, and with which it ends.
    pub parent: Option<Name>,
}

/// A join token. Its secret is never stored: only a hash.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Token {
    /// The envelope; the name is the token's public id.
    pub meta: Meta,
    /// Kind of the certificate.
    pub kind: TokenKind,
    /// Hex SHA-256 of the secret.
    pub secret_hash: String,
    /// End of its validity.
    pub expires_at: Timestamp,
    /// Uses left.
    pub uses_left: u32,
    /// The person who created it, unless it is a sign-in.
    pub created_by: Added<1584, Option<Box<TokenCreator>>>,
    /// The local operator who created it for another holder.
    pub created_by_operator: Added<1878, Option<Name>>,
}

/// A control node as the state knows it.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct ControlNode {
    /// The envelope; the name is `node-<id>`.
    pub meta: Meta,
    /// Its id.
    pub id: NodeId,
    /// `host:port` of its peer port.
    pub peer_addr: String,
    /// `host:port` of its client port.
    pub client_addr: String,
    /// Feature levels it can decide by: from 1 to this.
    pub feature_level_max: u32,
    /// Whether the leader is in contact with it. Only live nodes own work.
    pub alive: bool,
}

/// A control node that was removed for good. The cluster rejects its certificate.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct RemovedNode {
    /// Time of the removal.
    pub at: Timestamp,
}
