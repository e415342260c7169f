//! Databases: their fields, their settings on one cluster, and the variables that refer to them.

pub(crate) mod change;
pub(super) mod inside;

use super::{TaskKey, TaskOwner, spec::invalid};
use crate::{
    Added, Name, ObjectKind, ObjectSpec, SealedValue, State, Targets, Value, Workload,
    decide::check::{self, CheckResult},
    limits::{CA_BYTES_MAX, SQL_NAME_MAX_BYTES},
    retry::stable_hash,
    state::index::DeploymentClusterKey,
};
use serde::{Deserialize, Serialize};
use std::{collections::BTreeSet, sync::Arc};

/// The key of the random value from which nodes derive the passwords of each cluster.
pub const PASSWORD_SEED: &str = "seed";

/// The exit code with which the setup of a database asks for another attempt.
pub const EXIT_UNREACHABLE: i32 = 75;

const EXTENSIONS_MAX: usize = 64;

/// The variable with the extensions of a setup. Agents of earlier releases would ignore it.
pub(crate) const EXTENSIONS: &str = "DATABASE_EXTENSIONS";

/// The end of the name of a secret with generated passwords.
const GENERATED: &str = "-passwords";

/// A PostgreSQL database and schema with an owner and an application user, on each target cluster.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Database {
    /// The clusters.
    pub targets: Targets,
    /// The server.
    pub server: DatabaseServer,
    /// The protection of connections.
    pub tls: TlsMode,
    /// The authorities that `verify-full` trusts, in PEM; empty: those of the host.
    pub ca: String,
    /// The login that creates it.
    pub admin: Admin,
    /// Name of the database.
    pub database: String,
    /// Name of the schema.
    pub schema: String,
    /// The role that owns the schema.
    pub owner: String,
    /// The role that reads and writes rows.
    pub user: String,
    /// The secret with the passwords of both roles; `None`: they are generated.
    pub passwords: Option<Name>,
    /// The extensions that the admin creates.
    pub extensions: Added<1512, Vec<String>>,
}

/// The place of a server.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum DatabaseServer {
    /// An application on the same cluster.
    Application {
        /// Deployment.
        deployment: Name,
        /// Application.
        application: Name,
        /// Name of the port, if it has several.
        port: Option<Name>,
    },
    /// An address that the cluster reaches.
    Address {
        /// Host name or IP address.
        host: String,
        /// Port.
        port: u16,
    },
}

/// A login that may create roles and databases.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Admin {
    /// Name of the role.
    pub user: String,
    /// The secret with its password.
    pub secret: Name,
    /// The key in that secret.
    pub key: String,
}

/// The `sslmode` of PostgreSQL's clients.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum TlsMode {
    /// No TLS.
    Disable,
    /// TLS if the server offers it.
    #[default]
    Prefer,
    /// TLS with any certificate.
    Require,
    /// TLS with a trusted certificate for the server's name.
    VerifyFull,
}

/// A setting of a database that a variable can refer to. Variants are appended only.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[expect(missing_docs, reason = "docs/databases.md explains each")]
pub enum DatabaseField {
    Host,
    Port,
    Database,
    Schema,
    User,
    Password,
    Url,
    Owner,
    OwnerPassword,
    OwnerUrl,
}

/// The settings of a database on one cluster.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct DatabaseConnection {
    /// The server's host name or address.
    pub host: String,
    /// The server's port.
    pub port: u16,
    /// The protection of connections.
    pub tls: TlsMode,
    /// Name of the database.
    pub database: String,
    /// Name of the schema.
    pub schema: String,
    /// The secret that the passwords come from.
    pub secret: Name,
    /// For the owner and the user: role, key in the secret, and the value that it had.
    pub logins: [(String, String, SealedValue); 2],
    /// The rest of the settings that it was made from.
    pub origin: Added<1620, Option<Box<change::SetupOrigin>>>,
}

/// The setup of a database on one cluster.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct DatabaseSetup {
    /// The settings of the newest run.
    pub asked: DatabaseConnection,
    /// A hash of all inputs of that run.
    pub inputs: u64,
    /// Whether that run drops the database.
    pub drops: bool,
    /// The settings of the last run that succeeded. Jobs get these.
    pub ready: Option<DatabaseConnection>,
    /// Whether the server may have other data or passwords than that run left.
    pub outdated: Added<1513, bool>,
}

impl super::TaskTarget {
    /// The target of a database that has to be set up again; `None` for other targets.
    pub(crate) fn with_outdated_setup(&self) -> Option<Self> {
        let before = self.provision.as_deref().filter(|provision| !provision.drops)?;
        // No settings have these inputs, so the next step begins a run.
        let provision = DatabaseSetup { inputs: 0, outdated: Added(true), ..before.clone() };
        Some(Self { provision: Some(Box::new(provision)), ..self.clone() })
    }
}

impl TlsMode {
    /// Its word in PostgreSQL.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Disable => "disable",
            Self::Prefer => "prefer",
            Self::Require => "require",
            Self::VerifyFull => "verify-full",
        }
    }
}

impl Database {
    /// The secret with the passwords of the database `name`.
    pub fn secret(&self, name: &Name) -> Option<Name> {
        self.passwords.clone().or_else(|| Name::new(&format!("{name}{GENERATED}")).ok())
    }

    /// The fields that name objects in PostgreSQL.
    pub(crate) fn names(&self) -> [(&'static str, &str); 4] {
        let Self { database, schema, owner, user, .. } = self;
        [("database", database), ("schema", schema), ("owner", owner), ("user", user)]
    }

    pub(crate) fn check(&self) -> CheckResult {
        if self.targets == Targets::Required {
            return Err(invalid("spec.targets", "a database needs clusters or a selector"));
        }
        for (field, name) in self.names().into_iter().chain([("admin.user", &*self.admin.user)]) {
            let bytes = crate::interpolate(name, |_| Some("x")).len();
            let rule = if bytes == 0
                || bytes > SQL_NAME_MAX_BYTES
                || name.len() > 4 * SQL_NAME_MAX_BYTES
            {
                "has 1 to 63 bytes"
            } else if name.chars().any(char::is_control) {
                "has no control characters"
            } else if name.starts_with("pg_") {
                "does not begin with pg_"
            } else {
                continue;
            };
            return Err(invalid(&format!("spec.{field}"), format!("a name in PostgreSQL {rule}")));
        }
        if self.owner == self.user || [&self.owner, &self.user].contains(&&self.admin.user) {
            return Err(invalid("spec.user", "admin, owner and user are three different roles"));
        }
        if ["public", "information_schema"].contains(&&*self.schema) {
            let message = format!("the schema {} belongs to PostgreSQL: name another", self.schema);
            return Err(invalid("spec.schema", message));
        }
        if self.extensions.len() > EXTENSIONS_MAX {
            return Err(check::too_many("spec.extensions", self.extensions.len(), EXTENSIONS_MAX));
        }
        if !self.extensions.iter().all(|name| check::label_word(name)) {
            return Err(invalid("spec.extensions", "write names such as postgis or uuid-ossp"));
        }
        if !check::label_word(&self.admin.key) {
            return Err(invalid("spec.admin.key", "this is not a valid key of a secret"));
        }
        if let DatabaseServer::Address { host, .. } = &self.server {
            let is_plain = |c: char| c.is_ascii_alphanumeric() || "-._:".contains(c);
            if host.is_empty()
                || host.len() > 253
                || !crate::interpolate(host, |_| Some("x")).chars().all(is_plain)
            {
                return Err(invalid("spec.server.address", "write HOST or HOST:PORT"));
            }
        }
        if !self.ca.is_empty()
            && (self.tls != TlsMode::VerifyFull || !self.ca.contains("BEGIN CERTIFICATE"))
        {
            return Err(invalid(
                "spec.ca",
                "ca has certificates in PEM, and needs tls: verify-full",
            ));
        }
        if self.ca.len() > CA_BYTES_MAX {
            Err(check::too_large("spec.ca", self.ca.len(), CA_BYTES_MAX))
        } else {
            Ok(())
        }
    }
}

impl DatabaseField {
    /// The fields whose values only the hosts of their jobs read.
    const SECRET: [Self; 4] = [Self::Password, Self::Url, Self::OwnerPassword, Self::OwnerUrl];

    /// Whether it is a whole URL.
    pub fn is_url(self) -> bool {
        matches!(self, Self::Url | Self::OwnerUrl)
    }
}

impl DatabaseConnection {
    /// The role, key and value behind a field.
    pub fn login(&self, field: DatabaseField) -> &(String, String, SealedValue) {
        use DatabaseField::{Owner, OwnerPassword, OwnerUrl};
        &self.logins[usize::from(!matches!(field, Owner | OwnerPassword | OwnerUrl))]
    }

    /// The key under which a host gets a secret field. It changes with the value, so that jobs restart.
    fn key(&self, database: &Name, field: DatabaseField) -> String {
        let (role, _, value) = self.login(field);
        let place = format!("{}:{}?{}", self.host, self.port, self.tls.as_str());
        let mark = stable_hash([&*place, &self.database, role, &value.digest.to_string()]);
        format!("{database}/{}/{mark:x}", field as u8)
    }

    /// The secret field that has this key.
    pub(crate) fn field_of(&self, database: &Name, key: &str) -> Option<DatabaseField> {
        DatabaseField::SECRET.into_iter().find(|field| self.key(database, *field) == key)
    }

    /// The value of a variable that refers to a field.
    pub(crate) fn value(&self, database: &Name, field: DatabaseField) -> Value {
        Value::Literal(match field {
            DatabaseField::Host => self.host.clone(),
            DatabaseField::Port => self.port.to_string(),
            DatabaseField::Database => self.database.clone(),
            DatabaseField::Schema => self.schema.clone(),
            DatabaseField::User | DatabaseField::Owner => self.login(field).0.clone(),
            _ => {
                let (name, key) = (self.secret.clone(), self.key(database, field));
                return Value::SecretRef { name, key, file: Added(false), path: Added::default() };
            }
        })
    }
}

/// The databases that variables refer to.
pub(crate) fn named_databases<'a>(
    env: impl IntoIterator<Item = &'a Value>,
) -> impl Iterator<Item = &'a Name> {
    env.into_iter().filter_map(|value| match value {
        Value::DatabaseRef { name, .. } => Some(name),
        Value::Literal(_) | Value::SecretRef { .. } | Value::Joined(_) => None,
    })
}

impl State {
    /// A database.
    pub fn database(&self, tenant: &Name, name: &Name) -> Option<&Database> {
        match self.object(tenant, ObjectKind::Database, name)? {
            ObjectSpec::Database(database) => Some(database),
            _ => None,
        }
    }

    pub(crate) fn provision(
        &self,
        tenant: &Name,
        cluster: &Name,
        database: &Name,
    ) -> Option<&DatabaseSetup> {
        let key = TaskKey::first(tenant, &TaskOwner::Database(database.clone()), Some(cluster));
        self.tasks.get(&key)?.provision.as_deref()
    }

    /// The databases that an application or its migrations use on a cluster, also while it is stopped.
    pub(crate) fn databases_of(
        &self,
        at: &DeploymentClusterKey,
        application: &Name,
    ) -> BTreeSet<&Name> {
        let workload = self.workload_on(at, application);
        let own = workload.into_iter().flat_map(|workload| workload.env.values());
        let migrations =
            workload.into_iter().flat_map(|workload| workload.process.migrations.iter());
        named_databases(own.chain(migrations.flat_map(|migration| migration.env.values())))
            .collect()
    }

    /// The workload of an application on a cluster, with its references to databases.
    pub(crate) fn workload_on(
        &self,
        at: &DeploymentClusterKey,
        application: &Name,
    ) -> Option<&Workload> {
        let (tenant, deployment, cluster) = at.clone();
        let row = self.deployment(&tenant, &deployment)?;
        let revision = row.revision_on(self.deployment_clusters.get(at)?);
        let general = (tenant.clone(), deployment.clone(), revision, application.clone());
        let own = self.index.overridden.get(&(tenant, deployment, cluster, application.clone()));
        own.or_else(|| self.index.workloads.get(&general)).map(|workload| &**workload)
    }

    /// The settings and the field behind the key of a secret, if a database on the cluster made that key.
    pub fn database_secret(
        &self,
        tenant: &Name,
        cluster: &Name,
        key: &str,
    ) -> Option<(DatabaseConnection, DatabaseField)> {
        let database = Name::new(key.split_once('/')?.0).ok()?;
        let provision = self.provision(tenant, cluster, &database)?;
        let place = (tenant, cluster, &database);
        let inside = provision.ready.iter().flat_map(|ready| self.connections_inside(place, ready));
        let mut all = provision.ready.iter().chain([&provision.asked]).cloned().chain(inside);
        all.find_map(|connection| {
            let field = connection.field_of(&database, key)?;
            Some((connection, field))
        })
    }

    /// The workload with the settings of the databases that are ready on a cluster. References to others stay.
    pub(crate) fn with_databases(
        &self,
        (tenant, deployment, cluster): (&Name, &Name, &Name),
        mut workload: Arc<Workload>,
    ) -> Arc<Workload> {
        if named_databases(workload.env.values()).next().is_none() {
            return workload;
        }
        let (is_private, group) =
            (!workload.process.reaches_host_loopback(), workload.process.group.0.clone());
        let is_internal = workload.process.network.as_ref().is_some_and(|network| network.internal);
        let uses_names = !is_internal && self.uses_names(&workload);
        for value in Arc::make_mut(&mut workload).env.values_mut() {
            if let Value::DatabaseRef { name, field } = value
                && let Some(DatabaseSetup { ready: Some(ready), drops: false, .. }) =
                    self.provision(tenant, cluster, name)
            {
                let (place, own) = ((tenant, cluster, &*name), (deployment, group.as_ref()));
                let inside =
                    is_private.then(|| self.connection_inside(place, own, uses_names, ready));
                *value = inside.flatten().as_ref().unwrap_or(ready).value(name, *field);
            }
        }
        workload
    }
}
