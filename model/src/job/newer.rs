//! Jobs that run a newer order than a restored backup knows.
//!
//! After a restore each host names its orders from the lost history. Control cannot rebuild them, so it only notes them,
//! and gives those jobs no order: their agents keep the ones that they have. Meanwhile no other job of that deployment
//! starts or changes on the cluster, because it would have the backup's version.
//!
//! The hold on a cluster ends when its spec equals the noted orders, or when the first rollout that a person began after
//! the restore reaches it. Each note then goes when its job has that spec. `decide::newer` makes these changes.

use crate::{
    Assignment, Deployment, DeploymentCluster, Digest, Hold, HostState, JobKey, Meta, Name,
    OnDisconnect, Placement, PortNumbers, ReplicaMode, Revision, ScheduledState, Slot, State,
    UpdateRules, Version, Workload,
    deployment::workload::{copies, on_one_cluster, overridden},
    job::{first_key, ports, rules::secrets_mark},
    named_secrets,
    state::{hash::portable_hash, index::DeploymentClusterKey},
};
use serde::{Deserialize, Serialize};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

/// An annotation of a deployment's draft that is not stored. With it, an unchanged spec also replaces newer jobs.
pub const REDEPLOY_ANNOTATION: &str = "muster/redeploy";

/// The revisions that a restore has lost. Both ends are excluded.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct LostRevisions {
    /// The last revision of the backup.
    pub after: Revision,
    /// The first revision of the new history.
    pub before: Revision,
}

impl LostRevisions {
    /// Whether this revision is among them.
    pub fn contains(self, revision: Revision) -> bool {
        self.after < revision && revision < self.before
    }
}

/// An order from the lost history, as far as control needs to know it.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct NewerJob {
    /// The job.
    pub key: JobKey,
    /// Its assignment.
    pub assignment: Assignment,
    /// Whether it should run.
    pub active: bool,
    /// Version of its application.
    pub version: Version,
    /// Its image.
    pub image: Digest,
    /// The numbers of its ports.
    pub ports: PortNumbers,
    /// The keys of the database passwords that it has.
    pub logins: Vec<String>,
    /// Equal for workloads that [run alike](Workload::runs_like).
    pub fingerprint: u64,
    /// The [`UpdateRules::secrets_mark`] that came with it.
    pub secrets_mark: u64,
}

impl NewerJob {
    /// Describes an order that a host has. `None` for a `stop` job, which must not outlive control's knowledge of it.
    pub fn of(
        key: &JobKey,
        assignment: Assignment,
        order: &ScheduledState,
        rules: &UpdateRules,
    ) -> Option<Self> {
        let workload = &order.workload;
        let logins = named_secrets(workload.env.values()).filter(|(_, key)| key.contains('/'));
        (workload.on_disconnect != OnDisconnect::Stop).then(|| Self {
            key: key.clone(),
            assignment,
            active: order.active,
            version: workload.version.clone(),
            image: workload.image,
            ports: order.ports.0.clone(),
            logins: logins.map(|(_, key)| key.to_owned()).collect(),
            fingerprint: fingerprint(workload),
            secrets_mark: rules.secrets_mark,
        })
    }
}

impl Placement {
    /// Whether it came after a newer job on another host, and has begun to run.
    pub(crate) fn has_replaced(&self, job: &NewerJob, restored_at: Revision) -> bool {
        let workload = &self.scheduled.workload;
        // The backup's version only stood in while the host was away. With data it has to stay, because it has written.
        let stood_in = workload.serving.copies == ReplicaMode::Stateless
            && workload.spec_revision < restored_at
            && workload.image != job.image;
        self.scheduled.active
            && self.assignment > job.assignment
            && (self.assignment.0 < restored_at.0 || self.current.is_some() && !stood_in)
    }
}

fn fingerprint(workload: &Workload) -> u64 {
    let Workload { driver, num_partitions, image, limits, on_disconnect, env, .. } = workload;
    let mut process = workload.process.0.clone();
    (process.host_selector, process.depends_on, process.sidecar_of, process.reservations) =
        Default::default();
    if process.network.is_none() {
        process.group = Default::default();
    }
    let serving = workload.serving.without_start_period();
    let serving = serving.as_ref().unwrap_or(&workload.serving);
    let identity = (driver, num_partitions, image, limits, on_disconnect, workload.stop_grace_ms);
    portable_hash(&(identity, env, serving, process))
}

pub(super) fn can_be_newer(key: &JobKey, workload: &Workload) -> bool {
    !matches!(key.slot, Slot::Run(_)) && workload.on_disconnect != OnDisconnect::Stop
}

pub(crate) fn part_of(key: &JobKey) -> DeploymentClusterKey {
    (key.tenant.clone(), key.deployment.clone(), key.cluster.clone())
}

impl State {
    /// The newer jobs of a tenant, each with its host, in key order.
    pub fn newer_jobs<'a>(
        &'a self,
        tenant: &Name,
    ) -> impl Iterator<Item = (&'a Name, &'a NewerJob)> + use<'a> {
        self.newer_jobs_in(tenant, None, None)
    }

    pub(crate) fn newer_jobs_in<'a>(
        &'a self,
        tenant: &Name,
        deployment: Option<&Name>,
        cluster: Option<&Name>,
    ) -> impl Iterator<Item = (&'a Name, &'a NewerJob)> + use<'a> {
        let (tenant, deployment, cluster) = (tenant.clone(), deployment.cloned(), cluster.cloned());
        let first = JobKey {
            tenant: tenant.clone(),
            deployment: deployment.clone().unwrap_or_else(Name::first),
            cluster: cluster.clone().unwrap_or_else(Name::first),
            ..first_key()
        };
        let own = self.index.newer.range((first, Name::first())..).take_while(move |(key, _)| {
            key.tenant == tenant
                && deployment.as_ref().is_none_or(|own| key.deployment == *own)
                && cluster.as_ref().is_none_or(|own| key.cluster == *own)
        });
        own.filter_map(|(key, host)| Some((host, self.newer_job(key, host)?)))
    }

    /// A note of a job, with its host.
    pub fn newer_copy(&self, key: &JobKey) -> Option<(&Name, &NewerJob)> {
        let (own, host) = self.index.newer.range((key.clone(), Name::first())..).next()?;
        Some((host, self.newer_job(key, host).filter(|_| own == key)?))
    }

    /// The note of a job on a host, if it is newer than the backup.
    pub fn newer_job(&self, key: &JobKey, host: &Name) -> Option<&NewerJob> {
        if self.index.newer.is_empty() {
            return None;
        }
        self.host(&key.tenant, host)?.newer_jobs.iter().find(|job| job.key == *key)
    }

    /// Whether a deployment has newer jobs, on one cluster or on any.
    pub fn has_newer_jobs(&self, tenant: &Name, deployment: &Name, cluster: Option<&Name>) -> bool {
        !self.index.newer.is_empty()
            && self.newer_jobs_in(tenant, Some(deployment), cluster).next().is_some()
    }

    /// The jobs that a host has to keep as they are, and for which [`State::orders`] has nothing. Each has the assignment
    /// of its copy there, if it has one.
    pub fn kept_copies(&self, tenant: &Name, host: &Name) -> Vec<(JobKey, Option<Assignment>)> {
        let row = self.host(tenant, host).filter(|row| row.state != HostState::Untrusted);
        let Some(row) = row.filter(|_| !self.index.newer.is_empty()) else { return Vec::new() };
        let mut all = BTreeMap::from_iter(row.newer_jobs.iter().map(|job| (&job.key, None)));
        for (key, job) in self.jobs_on(tenant, host) {
            let copy = job.placements.iter().find(|copy| copy.host == *host);
            all.insert(key, copy.map(|copy| copy.assignment));
        }
        all.retain(|key, _| self.is_kept(key, host));
        all.into_iter().map(|(key, assignment)| (key.clone(), assignment)).collect()
    }

    /// The deployments whose routes a host has to keep, because they have newer jobs on it or on its cluster.
    pub fn kept_deployments(&self, tenant: &Name, host: &Name) -> Vec<Name> {
        if self.index.newer.is_empty() {
            return Vec::new();
        }
        let cluster = self.cluster_of(tenant, host).and_then(|name| self.cluster(tenant, name));
        let hosts = cluster.into_iter().flat_map(|row| &row.spec.members).chain([host]);
        let jobs =
            hosts.filter_map(|host| self.host(tenant, host)).flat_map(|row| &row.newer_jobs.0);
        let names: BTreeSet<&Name> = jobs.map(|job| &job.key.deployment).collect();
        names.into_iter().cloned().collect()
    }

    /// Whether a host gets no order for a job: it has a newer one, or the order would start the backup's version beside
    /// newer jobs. An operator's stop reaches it, and so does the deletion of its host.
    pub(crate) fn is_kept(&self, key: &JobKey, host: &Name) -> bool {
        if !self.has_newer_jobs(&key.tenant, &key.deployment, Some(&key.cluster)) {
            return false;
        }
        let mut copies = self.jobs.get(key).into_iter().flat_map(|job| &job.placements);
        let order = copies.find(|copy| copy.host == *host).map(|copy| &copy.scheduled);
        let is_stopped = order
            .is_some_and(|own| !own.active && own.revision > *self.globals.restored_at)
            && self
                .deployment(&key.tenant, &key.deployment)
                .is_some_and(|row| row.spec.is_stopped_on(&key.cluster));
        let is_leaving = order.is_some_and(|own| !own.active)
            && self
                .host(&key.tenant, host)
                .is_some_and(|row| self.is_deleted_since_restore(&row.meta));
        !is_stopped
            && !is_leaving
            && (self.newer_job(key, host).is_some()
                || order.is_some_and(|own| self.newer_obstacle(key, &own.workload).is_some()))
    }

    /// The workload revision from which on a deployment's specs were chosen after the last restore.
    pub(crate) fn redeployed_at(&self, row: &Deployment) -> Option<Revision> {
        Some(*row.redeployed_at)
            .filter(|at| *at > *self.globals.restored_at && *at <= row.workload_revision)
    }

    pub(crate) fn is_deleted_since_restore(&self, meta: &Meta) -> bool {
        let since = self.globals.restored_from.unwrap_or_default();
        meta.deletion.as_ref().is_some_and(|deletion| deletion.requested_at > since)
    }

    /// Whether newer jobs keep a deployment from changing on a cluster.
    pub(crate) fn is_held_by_newer(&self, at: &DeploymentClusterKey) -> bool {
        let may_change = || {
            let (row, part) = (self.deployment(&at.0, &at.1)?, self.deployment_clusters.get(at)?);
            let revision = row.revision_on(part);
            let is_reached = self.redeployed_at(row).is_some_and(|from| revision >= from);
            Some(is_reached || part.targeted && self.has_newer_jobs_of_spec(at, row, revision))
        };
        self.has_newer_jobs(&at.0, &at.1, Some(&at.2)) && may_change() != Some(true)
    }

    /// Whether all newer jobs on a cluster have the workloads of a spec.
    fn has_newer_jobs_of_spec(
        &self,
        at: &DeploymentClusterKey,
        row: &Deployment,
        revision: Revision,
    ) -> bool {
        let mut all = self.newer_jobs_in(&at.0, Some(&at.1), Some(&at.2));
        all.all(|(host, job)| self.would_run_on(job, host, (row, revision)))
    }

    /// Whether the newest spec would restart nothing on a cluster with newer jobs, so that no wave or window has to hold it.
    pub(crate) fn runs_newest_already(
        &self,
        row: &Deployment,
        (at, part): (&DeploymentClusterKey, &DeploymentCluster),
    ) -> bool {
        let is_noted = |application: &Name| {
            let mut all = self.newer_jobs_in(&at.0, Some(&at.1), Some(&at.2));
            all.any(|(_, job)| job.key.application == *application)
        };
        self.has_newer_jobs(&at.0, &at.1, Some(&at.2))
            && self.has_newer_jobs_of_spec(at, row, row.workload_revision)
            && {
                let before = on_one_cluster(self, at, (row, row.revision_on(part)));
                let after = on_one_cluster(self, at, (row, row.workload_revision));
                after.iter().all(|next| is_noted(&next.0) || before.contains(next))
            }
    }

    /// Whether the order that a job would get under a spec is the one that it has.
    pub fn would_run_on(
        &self,
        job: &NewerJob,
        host: &Name,
        (row, revision): (&Deployment, Revision),
    ) -> bool {
        let key = &job.key;
        let workload = self.workload_under(key, row, revision).filter(|own| own.image == job.image);
        let is_member = self.cluster_of(&key.tenant, host) == Some(&key.cluster);
        // A control node of an earlier release sent no mark.
        let has_same_secrets = |own: &Arc<Workload>| {
            job.secrets_mark == 0 || job.secrets_mark == secrets_mark(self, &key.tenant, own)
        };
        let Some(workload) = workload.filter(|own| is_member && has_same_secrets(own)) else {
            return false;
        };
        let Some(ports) = ports::choose(self, (key, host), &workload, (&job.ports, false)) else {
            return false;
        };
        let mut placements = self.jobs.get(key).into_iter().flat_map(|own| &own.placements);
        let placed = placements.find(|own| own.host == *host && own.assignment == job.assignment);
        let mut copy = Placement::new(job.assignment, host.clone(), workload.clone(), ports);
        if let Some(placed) = placed {
            (copy.restarted, copy.first_partitions) = (placed.restarted, placed.first_partitions);
            let before = &placed.scheduled.workload;
            if *copy.first_partitions == 0 && self.scales(key, before, &workload) {
                copy.first_partitions.0 = before.num_partitions;
            }
        }
        fingerprint(&self.for_host(key, &copy, &copy.scheduled).workload) == job.fingerprint
    }

    /// The workload of a job under a spec that its cluster need not have yet.
    fn workload_under(
        &self,
        key: &JobKey,
        row: &Deployment,
        revision: Revision,
    ) -> Option<Arc<Workload>> {
        let JobKey { tenant, deployment, cluster, application, slot } = key;
        let at = (tenant.clone(), deployment.clone(), revision, application.clone());
        let plain = self.index.workloads.get(&at)?;
        let number = copies(self, (tenant, row), (cluster, application), plain);
        let has_slot = match (slot, plain.serving.copies) {
            (Slot::Host(_), ReplicaMode::EveryHost) => true,
            (Slot::Partition(n), ReplicaMode::Partitions | ReplicaMode::Stateless) => {
                u64::from(*n) < number
            }
            _ => false,
        };
        let own =
            overridden(self, (tenant, row), self.cluster(tenant, cluster)?, application, plain);
        let workload = own.map_or_else(|| plain.clone(), Arc::new);
        has_slot.then(|| self.with_databases((tenant, deployment, cluster), workload))
    }

    /// Why a job or its migration must not start with this workload: it is the backup's, beside newer jobs.
    pub(crate) fn newer_obstacle(&self, key: &JobKey, workload: &Workload) -> Option<Hold<'_>> {
        if !self.has_newer_jobs(&key.tenant, &key.deployment, Some(&key.cluster)) {
            return self.absent_host_hold(key, workload);
        }
        let at = can_be_newer(key, workload).then(|| part_of(key))?;
        let row = self.deployment(&at.0, &at.1)?;
        let revision = row.revision_on(self.deployment_clusters.get(&at)?);
        (workload.spec_revision != revision || self.is_held_by_newer(&at)).then_some(Hold::NewerJob)
    }

    /// A deployment that is held on a cluster, and whose jobs have a password of this database that neither the
    /// backup nor the `asked` setup has.
    pub(crate) fn newer_user_of(
        &self,
        (tenant, cluster): (&Name, &Name),
        database: &Name,
        asked: &crate::DatabaseConnection,
    ) -> Option<&Name> {
        let members =
            &self.cluster(tenant, cluster).filter(|_| !self.index.newer.is_empty())?.spec.members;
        let is_unknown = |login: &String| {
            login.split_once('/').is_some_and(|(name, _)| name == database.as_str())
                && asked.field_of(database, login).is_none()
                && self.database_secret(tenant, cluster, login).is_none()
        };
        let hosts = members.iter().filter_map(|host| self.host(tenant, host));
        let mut jobs = hosts.flat_map(|row| &row.newer_jobs.0);
        let job = jobs.find(|job| {
            job.logins.iter().any(is_unknown) && self.is_held_by_newer(&part_of(&job.key))
        })?;
        Some(&job.key.deployment)
    }

    /// Whether a deployment has newer jobs that wait for a person.
    pub fn awaits_redeployment(&self, tenant: &Name, row: &Deployment) -> bool {
        let is_new = row.meta.uid.revision > *self.globals.restored_at;
        self.has_newer_jobs(tenant, &row.meta.name, None)
            && self.redeployed_at(row).is_none()
            && !is_new
    }
}
