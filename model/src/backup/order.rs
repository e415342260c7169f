//! Finds the hosts that have data to back up, and builds their orders.

use super::{BackupKey, BackupMethod, BackupPolicy, DumpFiles, Retention, UpdateTerms};
use crate::{
    Added, BackupCause, Component, Facts, HostState, Meta, Name, RepositoryAddress, Revision,
    Schedule, Slot, State, StoredVolume, Timestamp, Version, VolumeId, VolumeKey,
    infrastructure::download_rate,
};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// A host's order for the backups of one deployment. It names its secrets, whose values the host gets like those of jobs.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct BackupOrder {
    /// The deployment.
    pub deployment: Name,
    /// The cluster.
    pub cluster: Name,
    /// The way in which its data is read.
    pub method: BackupMethod,
    /// The volumes that a backup has to have.
    pub volumes: Vec<VolumeId>,
    /// The times, in the zone that it names.
    pub schedule: Schedule,
    /// The [`RepositoryAddress`] of the cluster. Empty if the order is only about copies before updates.
    pub repository: String,
    /// The secret that has the cluster's password, under [`BackupOrder::password_key`].
    pub password: Name,
    /// The secret with the login.
    pub credentials: Option<Name>,
    /// The keys of that secret that the host gets.
    pub login_keys: Vec<String>,
    /// The time from which scheduled backups are due. The clock of a host may be wrong by years.
    pub since: Timestamp,
    /// Whether data is lost, in doubt or being restored, so that the host makes no backup and removes none.
    pub hold: bool,
    /// The backups that stay; `None`: remove none.
    pub retention: Option<Retention>,
    /// The upload rate; 0: no limit.
    pub bytes_per_second: u64,
    /// The package version that the cluster should run; empty if the deployment does not exist.
    pub version: Version,
    /// An operator's open request for a backup now; 0 without one.
    pub run: Revision,
    /// An operator's open request for a verification; 0 without one.
    pub verify: Revision,
    /// The id of the backup to verify.
    pub verify_id: String,
    /// See [`BackupPolicy::format`]. It is 0 below feature level 17, which can store neither damage nor files beside a dump.
    pub format: Added<1721, u32>,
    /// Whether control knows a backup in the repository, so that it must not be created again.
    pub has_backups: Added<1722, bool>,
    /// The terms for copies before updates; `None` without the deployment, and below feature level 17.
    pub update: Added<1750, Option<UpdateTerms>>,
    /// The repositories that the cluster had before thefts, the oldest first. The host only reads them.
    pub retired: Added<1793, Vec<String>>,
    /// The host folders that a backup has to have. Copies before updates have none.
    pub host_folders: Added<1821, Vec<VolumeId>>,
}

impl BackupOrder {
    /// Whether a policy asks for backups. Otherwise only the volumes and the terms for copies count.
    pub fn has_repository(&self) -> bool {
        !self.repository.is_empty()
    }
}

/// Data on a host that a policy names.
#[derive(Clone, Debug)]
pub struct BackupTarget<'a> {
    /// The data.
    pub key: BackupKey,
    /// The envelope of the policy.
    pub meta: &'a Meta,
    /// The policy.
    pub policy: &'a BackupPolicy,
    /// The method on this host. Where the application of a dump does not run, or shares a volume, the jobs are paused.
    pub method: &'a BackupMethod,
    /// See [`BackupOrder::volumes`].
    pub volumes: Vec<VolumeId>,
    /// See [`BackupOrder::host_folders`].
    pub host_folders: Vec<VolumeId>,
}

impl Component {
    /// The kind of the component by which an agent says that it follows backup orders. The name is [`Self::RESTIC`],
    /// with the version as the detail, or `none`.
    pub const BACKUP: &str = "backup";
    /// See [`Self::BACKUP`].
    pub const RESTIC: &str = "restic";
}

impl Facts {
    /// Whether the host has restic; `None` if its agent knows no backups.
    pub fn has_restic(&self) -> Option<bool> {
        let own = self.components.iter().find(|component| component.kind == Component::BACKUP);
        own.map(|component| component.name == Component::RESTIC)
    }
}

impl State {
    /// Like [`Self::data_to_back_up`], without host folders.
    pub fn volumes_to_back_up<'a>(
        &'a self,
        key: &'a BackupKey,
    ) -> impl Iterator<Item = (&'a VolumeKey, &'a StoredVolume)> {
        self.data_to_back_up(key).filter(|(volume, _)| volume.id.host_folder().is_none())
    }

    /// The copies that hold the present data of a deployment on a host. Those that a job has left behind do not.
    pub fn data_to_back_up<'a>(
        &'a self,
        key: &'a BackupKey,
    ) -> impl Iterator<Item = (&'a VolumeKey, &'a StoredVolume)> {
        self.volumes_on(&key.tenant, &key.host).filter(move |(volume, copy)| {
            (&volume.deployment, &volume.cluster) == (&key.deployment, &key.cluster)
                && !copy.deleting
                && !volume.id.is_replaced()
                && (copy.restore.is_some() || !self.is_left_out(volume))
                && !matches!(volume.id, VolumeId::OfJob { slot: Slot::Run(_), .. })
                && (self.is_current_copy(volume)
                    || copy.loss.is_some()
                    || copy.restore.is_some()
                    || self.users_of_volume(volume).next().is_some())
        })
    }

    /// The target of a key; `None` if no policy names it, or the host has no data of it or is not in its cluster.
    pub fn backup_target<'a>(
        &'a self,
        tenant: &'a Name,
        key: BackupKey,
    ) -> Option<BackupTarget<'a>> {
        let (meta, policy) = self.backup_policy_of(tenant, &key.deployment)?;
        // Any agent can report a volume of another cluster, and must not get its password for that.
        let is_member = self.cluster_of(tenant, &key.host) == Some(&key.cluster);
        let mut method = policy.deployments.get(&key.deployment).filter(|_| is_member)?;
        let volumes: Vec<VolumeId> =
            self.volumes_to_back_up(&key).map(|(volume, _)| volume.id.clone()).collect();
        // The folder of a job that has not started may not exist yet.
        let host_folders = self.data_to_back_up(&key).filter(|(volume, copy)| {
            volume.id.host_folder().is_some()
                && (copy.restore.is_some() || !*copy.is_fresh && !*copy.awaits_first_use)
        });
        let host_folders: Vec<VolumeId> =
            host_folders.map(|(volume, _)| volume.id.clone()).collect();
        if let BackupMethod::Dump(dump) = method {
            let mut jobs = self.jobs_of_deployment_cluster(tenant, &key.deployment, &key.cluster);
            let is_here = jobs.any(|(job, row)| {
                job.application == dump.application && row.last_host() == Some(&key.host)
            });
            let writer = || {
                self.other_writer(tenant, &key.deployment, Some(&key.cluster), &dump.application)
            };
            let can_dump = is_here && writer().is_none();
            // A restore needs the load command before its job has a host.
            if !can_dump && !self.data_to_back_up(&key).any(|(_, copy)| copy.restore.is_some()) {
                let is_live = *dump.files == DumpFiles::Live;
                method = if is_live { &BackupMethod::Live } else { &BackupMethod::Pause };
            }
        }
        let has_data = !volumes.is_empty()
            || !host_folders.is_empty()
            || matches!(method, BackupMethod::Dump(_));
        has_data.then_some(BackupTarget { key, meta, policy, method, volumes, host_folders })
    }

    /// The targets on a host.
    pub fn backup_targets_on<'a>(&'a self, tenant: &'a Name, host: &Name) -> Vec<BackupTarget<'a>> {
        if self.backup_policies(tenant).next().is_none() {
            return Vec::new();
        }
        let stored = self.volumes_on(tenant, host).map(|(key, _)| (&key.deployment, &key.cluster));
        let placed = self.jobs_on(tenant, host).map(|(key, _)| (&key.deployment, &key.cluster));
        let parts: BTreeSet<_> = stored.chain(placed).collect();
        let target = |(deployment, cluster): (&Name, &Name)| {
            let (deployment, cluster) = (deployment.clone(), cluster.clone());
            let key = BackupKey { tenant: tenant.clone(), deployment, cluster, host: host.clone() };
            self.backup_target(tenant, key)
        };
        parts.into_iter().filter_map(target).collect()
    }

    /// The targets of a deployment on all hosts, in key order.
    pub fn backup_targets_of<'a>(
        &'a self,
        tenant: &'a Name,
        deployment: &Name,
    ) -> Vec<BackupTarget<'a>> {
        let keys = self.backup_candidates(tenant, deployment, None);
        keys.filter_map(|key| self.backup_target(tenant, key)).collect()
    }

    /// The keys of a deployment that may be targets, on all its clusters or on one, in key order. It is cheap to skip one.
    pub fn backup_candidates(
        &self,
        tenant: &Name,
        deployment: &Name,
        cluster: Option<&Name>,
    ) -> impl Iterator<Item = BackupKey> + use<'_> {
        let stored = self.volumes_of(tenant, Some(deployment)).map(|(key, _)| &key.cluster);
        let placed = self.deployment_clusters_of(tenant, deployment).map(|((.., own), _)| own);
        let clusters: BTreeSet<Name> = match cluster {
            Some(only) => [only.clone()].into(),
            None => stored.chain(placed).cloned().collect(),
        };
        let (tenant, deployment) = (tenant.clone(), deployment.clone());
        clusters.into_iter().flat_map(move |cluster| {
            let members =
                self.cluster(&tenant, &cluster).into_iter().flat_map(|row| &row.spec.members);
            let (tenant, deployment) = (tenant.clone(), deployment.clone());
            members.map(move |host| BackupKey {
                tenant: tenant.clone(),
                deployment: deployment.clone(),
                cluster: cluster.clone(),
                host: host.clone(),
            })
        })
    }

    /// The reason why a host with a present agent cannot back up a target, if the state shows one.
    pub fn backup_obstacle(&self, target: &BackupTarget<'_>) -> Option<BackupCause> {
        let host = self.host(&target.key.tenant, &target.key.host)?;
        let address = self.repository_of(&target.key.tenant, target.policy, &target.key.cluster);
        let address = RepositoryAddress::parse(&address).ok()?;
        if !host.facts.has_restic()? {
            return Some(BackupCause::NoRestic);
        }
        let mut folders = target.host_folders.iter().filter_map(VolumeId::host_folder);
        if folders.any(|path| host.agent_lacks(18) || !host.agent.allows(path)) {
            return Some(BackupCause::HostFolder);
        }
        address.folder().filter(|path| !host.agent.allows(path)).map(|_| BackupCause::NotAllowed)
    }

    /// See [`BackupOrder::hold`].
    pub fn holds_backups(&self, key: &BackupKey) -> bool {
        let mut all = self.data_to_back_up(key);
        all.any(|(_, copy)| copy.doubt.is_some() || copy.lack().is_some() || copy.restore.is_some())
    }

    /// Whether data of a deployment is lost or being restored on any host of a cluster.
    pub(crate) fn may_need_backups(&self, key: &BackupKey) -> bool {
        let mut all = self.volumes_in(&key.tenant, &key.deployment, &key.cluster);
        all.any(|(_, copy)| copy.loss.is_some() || copy.restore.is_some())
    }

    /// The keys of a cluster's login that restic uses. Hosts get no others.
    pub(crate) fn backup_login_keys(
        &self,
        tenant: &Name,
        policy: &BackupPolicy,
        cluster: &Name,
    ) -> Option<Vec<String>> {
        let secret = self.secret(tenant, &policy.login_of(cluster)?)?;
        let kind = RepositoryAddress::parse(&policy.repository).ok()?.kind();
        let known = kind.required_keys().iter().chain(kind.optional_keys());
        Some(
            known
                .map(|key| (*key).to_owned())
                .filter(|key| secret.values.contains_key(key))
                .collect(),
        )
    }

    /// The later of the last change of a target's policy and the arrival of its data on the host.
    pub fn backed_up_since(&self, target: &BackupTarget<'_>) -> Timestamp {
        let BackupKey { tenant, deployment, cluster, .. } = &target.key;
        let stored = self.data_to_back_up(&target.key).map(|(_, copy)| copy.created_at).min();
        let jobs = self.jobs_of_deployment_cluster(tenant, deployment, cluster);
        let arrival = stored.or_else(|| jobs.map(|(_, job)| job.created_at).min());
        target.meta.updated_at.max(arrival.unwrap_or_default())
    }

    /// The schedule of a policy on a host. As for tasks, a host without a site or a zone has UTC.
    pub fn backup_schedule(&self, target: &BackupTarget<'_>) -> Schedule {
        let (mut schedule, tenant) = (target.policy.schedule.clone(), &target.key.tenant);
        if std::mem::take(&mut schedule.site_time.0) {
            let site = self.host(tenant, &target.key.host).and_then(|row| row.site.as_ref());
            let site = site.and_then(|site| self.site(tenant, site));
            schedule.time_zone = site.map(|site| site.time_zone.clone()).unwrap_or_default();
        }
        schedule
    }

    /// The order for a target.
    pub fn backup_order(&self, target: &BackupTarget<'_>) -> BackupOrder {
        let BackupTarget { key, policy, .. } = target;
        let at = (key.tenant.clone(), key.deployment.clone(), key.cluster.clone());
        let spec = self.deployment(&key.tenant, &key.deployment).map(|row| {
            let part = self.deployment_clusters.get(&at);
            part.map_or(&row.spec, |part| row.spec_at(row.revision_on(part)).1)
        });
        let record = self.backups.get(key);
        let verifies = record.filter(|own| own.is_verifying());
        let repository = self.repository_of(&key.tenant, policy, &key.cluster);
        let has_backups = self.has_backups_in(key, &repository);
        BackupOrder {
            deployment: key.deployment.clone(),
            cluster: key.cluster.clone(),
            method: target.method.clone(),
            volumes: target.volumes.clone(),
            host_folders: target.host_folders.clone().into(),
            schedule: self.backup_schedule(target),
            repository,
            format: BackupPolicy::TAR.max(*policy.format).into(),
            has_backups: has_backups.into(),
            update: self.update_terms(key).into(),
            retired: self.retired_repositories(key, policy).into(),
            password: policy.password.clone(),
            credentials: policy.login_of(&key.cluster),
            login_keys: self
                .backup_login_keys(&key.tenant, policy, &key.cluster)
                .unwrap_or_default(),
            since: self.backed_up_since(target),
            hold: self.holds_backups(key),
            retention: policy.retention,
            bytes_per_second: download_rate::parse(&policy.rate).unwrap_or(0),
            version: spec.map(|spec| spec.version.clone()).unwrap_or_default(),
            run: record.filter(|own| own.is_running()).map_or(Revision(0), |own| own.run),
            verify: verifies.map_or(Revision(0), |own| own.verify),
            verify_id: verifies.map(|own| own.verify_id.clone()).unwrap_or_default(),
        }
    }

    /// The orders of a host. An agent of an earlier release gets none, and neither does a host that is not trusted.
    pub fn backup_orders(&self, tenant: &Name, host: &Name) -> Vec<BackupOrder> {
        let is_able = self.host(tenant, host).is_some_and(|row| {
            row.state == HostState::Onboarded && row.facts.has_restic().is_some()
        });
        let targets = if is_able { self.backup_targets_on(tenant, host) } else { Vec::new() };
        let mut orders = Vec::from_iter(targets.iter().map(|target| self.backup_order(target)));
        let stored = self.volumes_on(tenant, host).map(|(key, _)| BackupKey::of(key));
        let mut others: BTreeSet<BackupKey> = stored.filter(|_| is_able).collect();
        others.retain(|key| targets.iter().all(|own| own.key != *key) && self.keeps_copies(key));
        orders.extend(others.iter().map(|key| self.copy_order(key)));
        orders
    }
}
