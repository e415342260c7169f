//! The copies that a host makes of a deployment's data before an update, so that the update can be undone with its data.
//!
//! The host decides when to make and remove them. Control gives it the [`UpdateTerms`], and stores its list.

use super::{BackupFailure, BackupKey, BackupMethod, BackupMode, BackupOrder, Unprotected};
use crate::{
    Added, ConcurrencyPolicy, DatabaseServer, Deployment, DeploymentCluster, DeploymentSpec, Name,
    Revision, Schedule, State, Timestamp, Value, VolumeId, VolumeKey, Workload,
    deployment::pin::passwords::with_password_keys, state::hash::portable_hash,
    task::database::named_databases,
};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// The choice of a policy or a strategy about copies before updates. Variants are appended only.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum BeforeUpdate {
    /// The update also proceeds if the copy fails.
    #[default]
    Optional,
    /// The update waits for the copy.
    Required,
    /// Hosts make none.
    Never,
}

/// The facts by which a host makes, keeps and restores its copies.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct UpdateTerms {
    /// See [`State::copy_mode`].
    pub mode: BeforeUpdate,
    /// See [`Strategy::restore_data`](crate::Strategy::restore_data).
    pub restores_data: bool,
    /// The spec revision that the cluster should run.
    pub revision: Revision,
    /// The last spec revision that has succeeded on all clusters.
    pub stable: Revision,
    /// Whether no update is under way, and no failed one is open.
    pub is_settled: bool,
}

/// The fate of the update before which a copy was made. Variants are appended only.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum CopyState {
    /// The update is under way, or has failed.
    #[default]
    Needed,
    /// It was taken back, and the earlier version has run well on the present data since.
    Outlived,
    /// The copy was restored, or that of another attempt at its update was.
    Restored,
    /// That update or a later one has succeeded.
    Proved,
}

/// A copy on a host's disk.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct UpdateCopy {
    /// Its id, which has the form of a backup's.
    pub id: String,
    /// The instant of its data.
    pub time: Timestamp,
    /// The way in which it has treated the jobs that the update leaves running.
    pub mode: BackupMode,
    /// Its size.
    pub size_bytes: u64,
    /// Its volumes.
    pub volumes: Vec<VolumeId>,
    /// The newest spec revision that had started a job on the data.
    pub written_by: Revision,
    /// The spec revision of the update.
    pub before: Revision,
    /// Its state.
    pub state: CopyState,
}

/// The kind of a [`CopyEvent`]. Variants are appended only.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum CopyEventKind {
    /// The copy has failed, and the update has proceeded.
    Skipped(BackupFailure),
    /// The copy has failed, and the update waits for it.
    Blocked(BackupFailure),
    /// The host has tried in vain to restore the copy.
    NotReturned(BackupFailure),
    /// The host has restored the copy. The data that it has replaced is named after this revision.
    Returned(Revision),
}

/// Something that an operator has to know about a copy.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct CopyEvent {
    /// Its kind.
    pub kind: CopyEventKind,
    /// The spec revision of the update.
    pub before: Revision,
    /// The time of the copy, or of the first attempt to make it.
    pub time: Timestamp,
}

/// The copies of one deployment on one host.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct UpdateCopies {
    /// The copies, the oldest first.
    pub copies: Vec<UpdateCopy>,
    /// The last event.
    pub event: Option<CopyEvent>,
}

/// A request to restore copies of one deployment, which follows its rollback in one batch.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct ReturnCopies {
    /// Tenant.
    pub tenant: Name,
    /// Deployment.
    pub deployment: Name,
    /// The cluster, the host and the id of each copy.
    pub copies: Vec<(Name, Name, String)>,
    /// The clusters and hosts on which the update may have run, and that have no copy.
    pub missed: crate::Added<1872, Vec<(Name, Name)>>,
}

impl UpdateCopies {
    /// The most copies in a report.
    pub const MAX: usize = 5;

    /// The copy with this id.
    pub fn find(&self, id: &str) -> Option<&UpdateCopy> {
        self.copies.iter().find(|copy| copy.id == id)
    }

    /// The revision of [`CopyEventKind::Returned`].
    pub fn returned(&self) -> Option<Revision> {
        let CopyEventKind::Returned(revision) = self.event.as_ref()?.kind else { return None };
        Some(revision)
    }

    /// The copy to restore in a rollback to `target`. A later attempt may have copied data that the first one had
    /// ruined, so the oldest one comes first, unless that version has run well since.
    pub fn for_rollback(
        &self,
        row: &Deployment,
        part: Option<&DeploymentCluster>,
        target: &DeploymentSpec,
    ) -> Option<&UpdateCopy> {
        if self.copies.is_empty() {
            return None;
        }
        let specs = row.spec_history(part);
        let is_target = |(_, spec): &(Revision, &DeploymentSpec)| spec.runs_like(target);
        // A site that the last update has not reached may have the copy of an earlier one.
        let last_other = specs.iter().rposition(|own| !is_target(own)).unwrap_or(0);
        let left_at = specs[..last_other].iter().rposition(is_target).map_or(0, |at| at + 1);
        let fitting = self.copies.iter().filter(|copy| {
            let (from, until) = (position(&specs, copy.written_by), position(&specs, copy.before));
            let is_recent = match copy.state {
                CopyState::Needed => true,
                CopyState::Outlived | CopyState::Proved => until >= left_at,
                CopyState::Restored => false,
            };
            is_recent && specs[from..until.max(from + 1)].iter().any(is_target)
        });
        let fitting: Vec<&UpdateCopy> = fitting.collect();
        fitting.iter().find(|copy| copy.state != CopyState::Outlived).or(fitting.last()).copied()
    }
}

impl UpdateCopy {
    /// The spec that ran when it was made.
    pub fn spec<'a>(
        &self,
        row: &'a Deployment,
        part: Option<&'a DeploymentCluster>,
    ) -> &'a DeploymentSpec {
        let specs = row.spec_history(part);
        specs[position(&specs, self.written_by)].1
    }
}

fn position(specs: &[(Revision, &DeploymentSpec)], revision: Revision) -> usize {
    specs.iter().rposition(|(since, _)| *since <= revision).unwrap_or(0)
}

impl Workload {
    /// Differs if the image, the command, the environment or a chart's values do. Restarts and new passwords in variables
    /// do not count.
    pub fn program_mark(&self) -> u64 {
        let env = self.env.iter().filter(|(name, _)| !name.starts_with("MUSTER_RESTARTS"));
        let env = env.map(|(name, value)| {
            let login = value.database_login().map(|login| Value::Literal(login.to_owned()));
            let without_digests =
                || with_password_keys(value.clone(), |stem| Some(stem.to_owned()));
            (name, login.unwrap_or_else(without_digests))
        });
        let (process, chart) = (&self.process, &self.process.chart);
        let mark =
            portable_hash(&(self.image, &process.command, &process.args, Vec::from_iter(env)));
        if self.driver != crate::DriverKind::Helm {
            return mark;
        }
        portable_hash(&(mark, &chart.values, &chart.set, &*chart.images, &process.files))
    }
}

impl State {
    /// The places outside its volumes in which a deployment may keep data, in words.
    pub fn data_outside(&self, tenant: &Name, row: &Deployment) -> BTreeSet<String> {
        let name = &row.meta.name;
        let required = row.links.providers.values().map(|other| format!("the deployment {other}"));
        let mut all: BTreeSet<String> = required.collect();
        let workloads = row.specs().flat_map(|(at, ..)| self.workloads_of(tenant, name, at));
        for ((.., application), workload) in workloads {
            let migrations = workload.process.migrations.iter().flat_map(|own| own.env.values());
            for database in named_databases(workload.env.values().chain(migrations)) {
                all.extend(match self.database(tenant, database).map(|own| &own.server) {
                    Some(DatabaseServer::Application { deployment, .. }) => (deployment != name)
                        .then(|| format!("the database {database} of the deployment {deployment}")),
                    _ => Some(format!("the database {database}")),
                });
            }
            let paths = Unprotected::host_paths(name, application, workload, None);
            all.extend(paths.map(|path| path.to_string()));
        }
        all.extend(self.unsaved_claims(tenant, name).iter().map(|claim| claim.data.to_string()));
        all
    }

    /// Whether hosts copy a deployment's data before an update. Neither its strategy nor its policy can lift the
    /// other's requirement.
    pub fn copy_mode(&self, tenant: &Name, row: &Deployment) -> BeforeUpdate {
        let policy = self.backup_policy_of(tenant, &row.meta.name);
        match (*row.spec.strategy.before_update, policy.map(|(_, own)| *own.before_update)) {
            (BeforeUpdate::Optional, Some(mode))
            | (_, Some(mode @ BeforeUpdate::Required))
            | (mode, _) => mode,
        }
    }

    /// Whether a host gets an order for copies before updates even without a policy. It lasts as long as any of the
    /// volumes, so that the copies stay listed with them.
    pub fn keeps_copies(&self, key: &BackupKey) -> bool {
        let BackupKey { tenant, deployment, cluster, host } = key;
        !self.is_before(18)
            && self.host(tenant, host).is_some_and(|row| !row.agent_lacks(18))
            && self
                .volumes_in(tenant, deployment, cluster)
                .any(|(at, _)| at.host == *host && at.id.host_folder().is_none())
    }

    /// The copies from before updates that have the data of a volume, the oldest first.
    pub fn update_copies_of<'a>(
        &'a self,
        key: &'a VolumeKey,
    ) -> impl Iterator<Item = &'a UpdateCopy> {
        let record = self.backups.get(&BackupKey::of(key));
        let all = record.into_iter().flat_map(|record| &record.update.0.copies);
        all.filter(move |copy| copy.volumes.contains(&key.id))
    }

    /// The order for data that is no target of a policy.
    pub(super) fn copy_order(&self, key: &BackupKey) -> BackupOrder {
        let volumes = Vec::from_iter(self.volumes_to_back_up(key).map(|(at, _)| at.id.clone()));
        BackupOrder {
            deployment: key.deployment.clone(),
            cluster: key.cluster.clone(),
            method: BackupMethod::Pause,
            update: self.update_terms(key).filter(|_| !volumes.is_empty()).into(),
            volumes,
            host_folders: Added::default(),
            hold: true,
            // The other fields have no meaning without a repository.
            repository: String::new(),
            schedule: Schedule {
                cron: String::new(),
                time_zone: String::new(),
                overlap: ConcurrencyPolicy::Skip,
                catch_up_ms: 0,
                suspended: true,
                site_time: Added::default(),
            },
            password: key.deployment.clone(),
            credentials: None,
            login_keys: Vec::new(),
            since: Timestamp(0),
            retention: None,
            bytes_per_second: 0,
            version: String::new(),
            run: Revision(0),
            verify: Revision(0),
            verify_id: String::new(),
            format: Added::default(),
            has_backups: Added::default(),
            retired: Added::default(),
        }
    }

    /// The terms for the data on a host; `None` if its deployment is gone.
    pub(super) fn update_terms(&self, key: &BackupKey) -> Option<UpdateTerms> {
        let row = self.deployment(&key.tenant, &key.deployment)?;
        let at = (key.tenant.clone(), key.deployment.clone(), key.cluster.clone());
        let part = self.deployment_clusters.get(&at);
        let stable = row.rollout.as_ref().map_or(row.workload_revision, |rollout| rollout.stable);
        // The updates of the other clusters say nothing about the data of a pinned one.
        let pin = row.pins.of(&key.cluster);
        let stable = pin.map_or(stable, |pin| pin.revision);
        let is_undone = pin.map_or(row.undone_failure().is_some(), |pin| !pin.failure.is_empty());
        Some(UpdateTerms {
            mode: self.copy_mode(&key.tenant, row),
            restores_data: *row.spec.strategy.restore_data,
            revision: part.map_or(row.workload_revision, |part| row.revision_on(part)),
            stable: if is_undone { Revision(0) } else { stable },
            is_settled: (row.rollout.is_none() || pin.is_some()) && !is_undone,
        })
    }
}
