//! The rollout of a database's new passwords or settings: one cluster proves them, and then the others follow.
//!
//! Jobs get the settings of the last setup that succeeded, so holding a cluster's setup back holds its jobs too. A role
//! belongs to one cluster, also on a shared server, so no cluster changes the passwords of another.
//!
//! A failed change stays until the operator acts, because any job or task may have written rows to a new server.

use super::{DatabaseConnection, DatabaseServer, TlsMode, named_databases};
use crate::{
    Deployment, Job, JobKey, Name, Revision, SealedValue, State, TaskKey, TaskOwner, TaskTarget,
    Timestamp, Uid, retry::stable_hash,
};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// The inputs of a setup that its connection does not show.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct SetupOrigin {
    /// The server, with its placeholders filled.
    pub server: DatabaseServer,
    /// The server's job, if it is an application.
    pub job: Option<Uid>,
    /// Its admin.
    pub admin: super::Admin,
    /// The extensions.
    pub extensions: Vec<String>,
}

/// The settings of one cluster whose change is a rollout. The authorities concern only the setup.
pub(crate) struct ClusterSettings {
    pub(crate) server: DatabaseServer,
    /// It is no part of the hash.
    pub(crate) admin: super::Admin,
    pub(crate) tls: TlsMode,
    pub(crate) extensions: Vec<String>,
    pub(crate) secret: Name,
    pub(crate) logins: [(String, String, SealedValue); 2],
}

/// The identity of a cluster's settings.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct SettingsHash {
    /// Of the passwords.
    pub passwords: u64,
    /// Of the server, its TLS mode and its extensions.
    pub server: u64,
}

/// A change that has worked on its first cluster.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct ChangeProof {
    /// The change there.
    pub change: DatabaseChange,
    /// Whether jobs have run with it. Otherwise it is enough only for clusters without jobs to lose.
    pub has_jobs: bool,
}

/// The changes of a database that may go on.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct DatabaseRollout {
    /// The newest proofs, the last one first.
    pub proofs: Vec<ChangeProof>,
    /// The changes up to this revision ignore windows and freezes.
    pub urgent: Revision,
    /// So do the changes of this revision, which come from labels.
    pub urgent_labels: Revision,
}

/// The fitness of a cluster for the first wave, the best first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum WaveRank {
    /// It has an earlier change that nothing has proven, or with which its jobs have failed.
    Unproven,
    /// A deployment that uses the database selects it for its own first wave.
    Selected,
    /// The jobs that use the database run.
    Running,
    /// Some of them do not run yet.
    Starting,
    /// It has no such jobs, or only broken ones.
    Unused,
    /// Its last setup failed.
    SetupFailed,
}

/// The phase of a change on one cluster.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum ChangePhase {
    /// A freeze, a window or the cluster itself keeps it from beginning.
    #[default]
    Held,
    /// It waits only for the first wave.
    Queued(WaveRank),
    /// Its setup is ordered, and can still be taken back.
    Ordered,
    /// Its setup runs, or has failed.
    SettingUp,
    /// The server has it. With the time since which all jobs run with it.
    Restarting(Option<Timestamp>),
}

/// A change that a cluster has not finished.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct DatabaseChange {
    /// The new settings.
    pub settings: SettingsHash,
    /// Revision of the command that made it.
    pub since: Revision,
    /// Revision of the command that made its part beyond passwords.
    pub server_since: Revision,
    /// Whether it changes more than passwords.
    pub changes_server: bool,
    /// Whether it ignores windows and freezes.
    pub is_urgent: bool,
    /// Phase.
    pub phase: ChangePhase,
    /// The revision at which the cluster became the first wave.
    pub first: Option<Revision>,
    /// The rank that follows from the change before.
    pub rank: Option<WaveRank>,
    /// Whether the hosts that it needs are out of contact.
    pub is_away: bool,
    /// The jobs that were broken before, and so say nothing about it.
    pub broken: BTreeSet<JobKey>,
    /// The jobs that have failed with it, or with a change that it corrects. Each has to be seen healthy.
    pub failed: BTreeSet<JobKey>,
}

/// The order of a database's unfinished changes in the index.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum ChangeTurn {
    /// The queued clusters wait for this one.
    Awaited,
    Queued(WaveRank),
    Other,
}

impl ChangeProof {
    /// Whether it holds for the change of another cluster. Labels and passwords may differ by cluster, so a later change
    /// says nothing about an earlier one with other settings.
    pub(crate) fn covers(&self, other: &DatabaseChange) -> bool {
        let own = &self.change;
        own.since == other.since && (own.changes_server || !other.changes_server)
            || own.settings == other.settings && Some(other.since) <= own.first
    }
}

impl ClusterSettings {
    pub(crate) fn hash(&self) -> SettingsHash {
        let server = match &self.server {
            DatabaseServer::Address { host, port } => format!("{host}:{port}"),
            DatabaseServer::Application { deployment, application, port } => {
                format!("{deployment}/{application}/{}", port.as_ref().map_or("", Name::as_str))
            }
        };
        let [owner, user] = self.logins.each_ref().map(|(.., value)| value.digest.to_string());
        SettingsHash {
            passwords: stable_hash([self.secret.as_str(), &owner, &user]),
            server: stable_hash([&*server, self.tls.as_str(), &self.extensions.join(",")]),
        }
    }
}

impl DatabaseConnection {
    /// The settings that it was made from; `None` below level 16.
    pub(crate) fn settings(&self) -> Option<ClusterSettings> {
        let SetupOrigin { server, admin, extensions, .. } = self.origin.as_deref()?.clone();
        let (secret, logins) = (self.secret.clone(), self.logins.clone());
        Some(ClusterSettings { server, admin, tls: self.tls, extensions, secret, logins })
    }
}

impl TaskTarget {
    /// The connection that the jobs of a database's cluster get.
    pub(crate) fn ready(&self) -> Option<&DatabaseConnection> {
        self.provision.as_ref()?.ready.as_ref()
    }

    pub(crate) fn ready_hash(&self) -> Option<SettingsHash> {
        Some(self.ready()?.settings()?.hash())
    }

    /// Its change, unless that has begun.
    pub(crate) fn waiting_change(&self) -> Option<&DatabaseChange> {
        let change = self.database_change.as_deref()?;
        matches!(change.phase, ChangePhase::Held | ChangePhase::Queued(_)).then_some(change)
    }

    pub(crate) fn change_turn(&self) -> Option<ChangeTurn> {
        let change = self.database_change.as_deref()?;
        // A cluster out of contact proves nothing, but its failure stands.
        let has_failed = self.state.is_failure() || !change.failed.is_empty();
        let is_awaited = change.first.is_some() && (!change.is_away || has_failed);
        Some(match change.phase {
            _ if is_awaited => ChangeTurn::Awaited,
            ChangePhase::Queued(rank) => ChangeTurn::Queued(rank),
            _ => ChangeTurn::Other,
        })
    }
}

impl State {
    /// Whether the migrations of a job wait for another server or extension, which their version may need. New passwords
    /// alone wait for migrations instead.
    pub(crate) fn holds_migrations(&self, target: &TaskKey, job: &JobKey) -> bool {
        let row = self.tasks.get(target);
        let Some((change, ready)) =
            row.and_then(|row| row.database_change.as_deref().zip(row.ready_hash()))
        else {
            return false;
        };
        let rollout =
            self.deployment(&job.tenant, &job.deployment).and_then(|row| row.rollout.as_deref());
        change.settings.server != ready.server
            && (change.is_urgent || !rollout.is_some_and(|rollout| *rollout.now))
            && crate::expected_workload(self, job)
                .is_some_and(|own| own.spec_revision >= change.server_since)
    }

    /// The targets of a database that have an unfinished change, in their turn.
    pub(crate) fn changing_targets(
        &self,
        tenant: &Name,
        owner: &TaskOwner,
    ) -> impl Iterator<Item = (&TaskKey, &TaskTarget)> + use<'_> {
        let all = self.index.tasks.changing.get(&(tenant.clone(), owner.clone()));
        all.into_iter().flatten().filter_map(|(_, key)| Some((key, self.tasks.get(key)?)))
    }

    /// The active jobs that use a database on the cluster of its target.
    pub(crate) fn database_users<'a>(&'a self, key: &'a TaskKey) -> Vec<(&'a JobKey, &'a Job)> {
        let TaskKey { tenant, owner, cluster, .. } = key;
        let jobs = self
            .deployments_on(tenant, cluster)
            .flat_map(|name| self.jobs_of_deployment_cluster(tenant, name, cluster));
        let users = jobs.filter(|(at, job)| {
            let part = (tenant.clone(), at.deployment.clone(), cluster.clone());
            let workload = self.workload_on(&part, &at.application).filter(|_| job.active);
            workload.is_some_and(|workload| {
                named_databases(workload.env.values()).any(|name| name == owner.name())
            })
        });
        users.collect()
    }

    /// The text about a database's change that is newer than a deployment's spec, and unfinished on one of its clusters
    /// in contact.
    pub(crate) fn open_database_change(&self, tenant: &Name, row: &Deployment) -> Option<String> {
        if self.index.tasks.changing.is_empty() {
            return None;
        }
        let used: BTreeSet<&Name> =
            named_databases(self.variables_at(tenant, row, row.workload_revision)).collect();
        used.into_iter().find_map(|name| {
            let mut all = self.changing_targets(tenant, &TaskOwner::Database(name.clone()));
            let (key, target) = all.find(|(key, target)| {
                let change = target.database_change.as_deref().filter(|change| !change.is_away);
                change.is_some_and(|change| change.since >= row.meta.spec_revision)
                    && self.database_users(key).iter().any(|(at, _)| at.deployment == row.meta.name)
            })?;
            let reason = if target.reason.is_empty() { "its setup runs" } else { &target.reason };
            Some(format!("the change of database {name} on {}: {reason}", key.cluster))
        })
    }

    /// A database of which a cluster still has its passwords from this secret.
    pub(crate) fn database_leaving(&self, tenant: &Name, secret: &Name) -> Option<TaskOwner> {
        self.task_owners(tenant).map(|(owner, _)| owner).find(|owner| {
            let mut all = self.changing_targets(tenant, owner);
            all.any(|(_, row)| row.ready().is_some_and(|ready| ready.secret == *secret))
        })
    }
}
