//! The progress of Git sources: their commits, and the resources that they manage.

mod command;
mod commit;
mod drift;
mod invariants;

pub use command::{InventoryItem, SourceCommand, SourceGuard, SourceStep};
pub use commit::{CommitCause, CommitError, CommitInfo, CommitResult, CommitWarning, SeenCommit};
pub(crate) use commit::{one_line, short_id, with_commit};
pub(crate) use drift::meta_of;
pub use drift::{AppliedFields, AppliedSpec, ManualChange};
pub(crate) use invariants::violations;

use crate::{
    Digest, GitSource, Key, Meta, Name, Object, ObjectKind, ObjectSpec, Revision, State, Timestamp,
    Uid, Version,
};
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use std::{collections::BTreeMap, fmt};

/// The annotation of the deployments, packages and secrets that come from a Compose file.
pub const COMPOSE_ANNOTATION: &str = "muster/compose";
/// The annotation of a Compose project's package whose networks were left joined for a machine of an earlier release.
pub const JOINED_NETWORKS_ANNOTATION: &str = "muster/joined-networks";
/// The annotation of a Compose project's package with the names of its services that have `scale: 0` or a profile that is
/// not enabled, separated by commas.
pub const IDLE_SERVICES_ANNOTATION: &str = "muster/idle-services";

/// A resource that a source can manage, within the source's tenant. Variants are appended only.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum ManagedKey {
    /// A host.
    Host(Name),
    /// A cluster.
    Cluster(Name),
    /// A package version.
    Package(Name, Version),
    /// A deployment.
    Deployment(Name),
    /// A resource of a simple kind.
    Object(ObjectKind, Name),
}

impl ManagedKey {
    /// The key without its tenant; `None` for a kind that no source can manage.
    pub fn of(key: &Key) -> Option<Self> {
        match key {
            Key::Host(_, name) => Some(Self::Host(name.clone())),
            Key::Cluster(_, name) => Some(Self::Cluster(name.clone())),
            Key::Package(_, name, version) => Some(Self::Package(name.clone(), version.clone())),
            Key::Deployment(_, name) => Some(Self::Deployment(name.clone())),
            Key::Object(_, kind, name) if *kind != ObjectKind::GitSource => {
                Some(Self::Object(*kind, name.clone()))
            }
            _ => None,
        }
    }

    /// Whether a source deletes it when its manifest is gone. Other resources hold data or stand for machines.
    pub fn is_pruned(&self, feature_level: u32) -> bool {
        matches!(self, Self::Deployment(_) | Self::Object(ObjectKind::Route | ObjectKind::Task, _))
            || self.is_rule() && feature_level >= 16
    }

    /// Whether it has no jobs, but keeps acting on the fleet for as long as it exists.
    pub fn is_rule(&self) -> bool {
        use ObjectKind::{
            BackupPolicy, HostConfig, LogSink, Notifier, Operation, Policy, Silence, Validator,
            Window,
        };
        matches!(
            self,
            Self::Object(
                Window
                    | Silence
                    | Notifier
                    | LogSink
                    | BackupPolicy
                    | HostConfig
                    | Policy
                    | Validator
                    | Operation,
                _
            )
        )
    }

    /// Whether several sources may have it. The content of a package version cannot change, so they cannot disagree.
    pub fn is_shared(&self, feature_level: u32) -> bool {
        matches!(self, Self::Package(..)) && feature_level >= 16
    }

    /// The key of its row.
    pub fn key(&self, tenant: &Name) -> Key {
        let tenant = tenant.clone();
        match self.clone() {
            Self::Host(name) => Key::Host(tenant, name),
            Self::Cluster(name) => Key::Cluster(tenant, name),
            Self::Package(name, version) => Key::Package(tenant, name, version),
            Self::Deployment(name) => Key::Deployment(tenant, name),
            Self::Object(kind, name) => Key::Object(tenant, kind, name),
        }
    }
}

/// Its resource name below the tenant, such as `deployments/shop`.
impl fmt::Display for ManagedKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Host(name) => write!(f, "hosts/{name}"),
            Self::Cluster(name) => write!(f, "clusters/{name}"),
            Self::Package(name, version) => write!(f, "packages/{name}/versions/{version}"),
            Self::Deployment(name) => write!(f, "deployments/{name}"),
            Self::Object(kind, name) => write!(f, "{}/{name}", kind.plural()),
        }
    }
}

/// A resource of the applied commit.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Managed {
    /// The file of its manifest.
    pub file: String,
    /// Identifies its manifest and the files that this names.
    pub fingerprint: Digest,
    /// Its uid when the source last applied it. The source deletes no other resource of that name.
    pub uid: Uid,
    /// Its generation at that time. An automatic rollback keeps the generation of a deployment, but a changed secret or
    /// label and `follow` raise it. So without drift, every generation from this one on has the spec from Git.
    pub generation: u64,
    /// The manual change since then.
    pub drift: Option<ManualChange>,
}

/// The reason why a repository cannot be read.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct SourceProblem {
    /// A stable code.
    pub reason: String,
    /// One line for people.
    pub text: String,
    /// The time since which it has this reason.
    pub since: Timestamp,
}

/// The permission to carry out the removals of one commit.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Approval {
    /// The id of the commit.
    pub commit: String,
    /// The plan that the caller has seen.
    pub plan_id: String,
    /// Whether the resources that the commit lacks are released instead of deleted.
    pub keep: bool,
    /// The caller, such as `operator:ann`.
    pub by: String,
}

/// The progress of a source. The row begins with its first step, and ends with the source.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct SourceSync {
    /// The revision of the last change of this row.
    pub revision: Revision,
    /// The last commits, the newest first.
    pub commits: Vec<SeenCommit>,
    /// The id of the commit that was applied last.
    pub applied: Option<String>,
    /// The [`SourceGuard::source`] with which the newest commit was read. A changed source is read again.
    pub applied_spec: Revision,
    /// The resources of the applied commit.
    #[serde(serialize_with = "write_pairs", deserialize_with = "read_pairs")]
    pub inventory: BTreeMap<ManagedKey, Managed>,
    /// The reason why the last fetch failed.
    pub problem: Option<SourceProblem>,
    /// The approval of the newest commit, until that is applied or waits again.
    pub approval: Option<Approval>,
    /// The revision of the last request to fetch.
    pub requested: Revision,
    /// Whether resources with drift are to be applied again.
    pub reset: bool,
    /// The last request that was carried out, with or without success.
    pub synced: Revision,
    /// The last tasks and operations whose manifests were removed, the oldest first. A revert must not repeat them unasked.
    pub removed_runs: crate::Added<1881, Vec<ManagedKey>>,
}

type Inventory = BTreeMap<ManagedKey, Managed>;

/// Rows are also printed as JSON, in which the keys of a map have to be strings.
fn write_pairs<S: Serializer>(inventory: &Inventory, serializer: S) -> Result<S::Ok, S::Error> {
    serializer.collect_seq(inventory)
}

fn read_pairs<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Inventory, D::Error> {
    let pairs = Vec::<(ManagedKey, Managed)>::deserialize(deserializer)?;
    Ok(pairs.into_iter().collect())
}

fn as_source(row: &Object) -> Option<(&Meta, &GitSource)> {
    match &row.spec {
        ObjectSpec::GitSource(source) => Some((&row.meta, source)),
        _ => None,
    }
}

impl State {
    /// A Git source.
    pub fn git_source(&self, tenant: &Name, name: &Name) -> Option<(&Meta, &GitSource)> {
        as_source(self.objects.get(&(tenant.clone(), ObjectKind::GitSource, name.clone()))?)
    }

    /// The Git sources of a tenant, in the order of their names.
    pub fn git_sources_of(
        &self,
        tenant: &Name,
    ) -> impl Iterator<Item = (&Meta, &GitSource)> + use<'_> {
        let tenant = tenant.clone();
        let rows = self.objects.range((tenant.clone(), ObjectKind::GitSource, Name::first())..);
        rows.take_while(move |((of, ..), _)| *of == tenant).map_while(|(_, row)| as_source(row))
    }

    /// The progress of a source; `None` before its first step.
    pub fn source_sync(&self, tenant: &Name, name: &Name) -> Option<&SourceSync> {
        self.syncs.get(&(tenant.clone(), name.clone()))
    }

    /// The guard for the result of a fetch that begins now; `None` if there is no such source.
    pub fn source_guard(&self, tenant: &Name, name: &Name) -> Option<SourceGuard> {
        let source = self.git_source(tenant, name)?.0.spec_revision;
        let sync = self.source_sync(tenant, name).map(|row| row.revision).unwrap_or_default();
        Some(SourceGuard { source, sync })
    }

    /// The source that manages a resource; the first one, if it [is shared](ManagedKey::is_shared).
    pub fn managed_by(&self, tenant: &Name, key: &ManagedKey) -> Option<&Name> {
        let rows = self.syncs.range((tenant.clone(), Name::first())..);
        let mut own = rows.take_while(|((of, _), _)| of == tenant);
        own.find(|(_, row)| row.inventory.contains_key(key)).map(|((_, name), _)| name)
    }

    /// The entry of a resource at the source that manages it.
    pub fn managed(&self, tenant: &Name, key: &ManagedKey) -> Option<&Managed> {
        self.source_sync(tenant, self.managed_by(tenant, key)?)?.inventory.get(key)
    }

    /// The reason why a source does not apply the newest commit of its repository, if one is known.
    pub fn git_source_problem(&self, tenant: &Name, name: &Name) -> Option<String> {
        let keys = self.git_source(tenant, name)?.1.secret_keys();
        if let Some((secret, _)) = keys.iter().find(|(own, _)| self.secret(tenant, own).is_none()) {
            return Some(format!("there is no secret {secret}"));
        }
        let sync = self.source_sync(tenant, name)?;
        if let Some(problem) = &sync.problem {
            return Some(problem.text.clone());
        }
        let newest = sync.commits.first()?;
        let is_applied = matches!(newest.result, CommitResult::Applied { .. });
        (!is_applied && sync.approval.is_none()).then(|| newest.to_string())
    }
}
