//! Indexes derived from rows, so that reads need no scan, and the functions that write such rows.
//!
//! Every indexed row is written by a `put_*` function of this file, which updates the index by the
//! difference between the old and the new row. `State::load` uses the same functions for all rows
//! but jobs; `state_loader` counts jobs in groups, because there are many. `invariants` checks that
//! an index rebuilt from scratch equals the updated one.

mod dirty;
mod held;
mod newer;
mod parts;
mod unsettled;
mod workloads;

pub(crate) use dirty::DirtyRows;
pub(crate) use parts::PartMark;

use crate::{
    Cluster, Deployment, Digest, DueItem, Host, Job, JobKey, Name, Placement, PlantedBug,
    Resources, Revision, State, Timestamp, VolumeKey, Workload,
    catalog::content::BlobUse,
    job::counts::{JobCounts, JobHealth, job_health},
    state::counted::{OrdMap, OrdSet},
    state::deadlines,
};
use std::sync::Arc;

/// (tenant, name).
pub(crate) type ScopedName = (Name, Name);
/// (tenant, deployment, cluster), or with another kind in its place.
pub(crate) type DeploymentClusterKey = (Name, Name, Name);

/// (tenant, deployment, cluster or none, spec revision, attempts, job). Each job has one entry for
/// its cluster and one for all clusters; the last entry of a range has the most attempts.
pub(crate) type RetryKey = (Name, Name, Option<Name>, Revision, u32, JobKey);

/// (tenant, deployment, workload revision, application).
pub(crate) type WorkloadKey = (Name, Name, Revision, Name);

/// Everything derived from rows.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Index {
    /// Jobs with a placement on a host, by (tenant, host).
    pub(crate) jobs_by_host: OrdMap<ScopedName, OrdSet<Arc<JobKey>>>,
    /// Reserved resources, by (tenant, host).
    pub(crate) usage: OrdMap<ScopedName, Resources>,
    /// Deadlines, by (tenant, time).
    pub(crate) due: OrdSet<(Name, Timestamp, DueItem)>,
    /// The cluster a host is in, by (tenant, host).
    pub(crate) cluster_of: OrdMap<ScopedName, Name>,
    /// Workload of each application, for all specs that clusters run or return to.
    pub(crate) workloads: OrdMap<WorkloadKey, Arc<Workload>>,
    /// Workloads with changes for a cluster, by (tenant, deployment, cluster, application).
    pub(crate) overridden: OrdMap<(Name, Name, Name, Name), Arc<Workload>>,
    /// Jobs by health, by (tenant, deployment, cluster, application).
    pub(crate) job_counts: OrdMap<(Name, Name, Name, Name), JobCounts>,
    /// Jobs that failed or made no progress, by (tenant, deployment, spec revision).
    pub(crate) troubled: OrdSet<(Name, Name, Revision, JobKey)>,
    /// Jobs whose update is held, by (tenant, deployment, spec revision of the update).
    pub(crate) held: OrdSet<(Name, Name, Revision, JobKey)>,
    /// Jobs with errors, and those that will count as running soon.
    pub(crate) unsettled: Arc<unsettled::UnsettledJobs>,
    /// Volumes by (tenant, host).
    pub(crate) volumes_by_host: OrdMap<ScopedName, OrdSet<VolumeKey>>,
    /// Volumes with changed files.
    pub(crate) changed_files: OrdSet<VolumeKey>,
    /// Volumes with a loss.
    pub(crate) losses: OrdSet<VolumeKey>,
    /// Volumes that a restore is about to fill.
    pub(crate) restoring: OrdSet<VolumeKey>,
    /// Jobs that are newer than a restored backup, each with its host.
    pub(crate) newer: OrdSet<(JobKey, Name)>,
    /// Hosts whose machines joined after a restored backup.
    pub(crate) forgotten: OrdSet<ScopedName>,
    /// Failed jobs that are retried.
    pub(crate) retrying: OrdSet<RetryKey>,
    /// Deployments on each cluster, by (tenant, cluster, deployment).
    pub(crate) parts_by_cluster: OrdSet<DeploymentClusterKey>,
    /// Deployments on clusters, by their marks.
    pub(crate) marked_parts: OrdSet<(PartMark, DeploymentClusterKey)>,
    /// Deployments that miss labels, by (tenant, deployment, whether they keep earlier values, cluster).
    pub(crate) label_notes: OrdSet<(Name, Name, bool, Name)>,
    /// Deployments that require others, by (tenant, provider, user).
    pub(crate) users: OrdSet<DeploymentClusterKey>,
    /// Stored bytes that images and repositories need, by (digest, tenant).
    pub(crate) blobs: OrdMap<(Digest, Name), BlobUse>,
    /// Role bindings of people, by a claim.
    pub(crate) people_bindings: crate::people::BindingIndex,
    /// Shared, so that a fork copies one pointer.
    pub(crate) tasks: Arc<crate::task::index::TaskIndex>,
    pub(crate) hosts: Arc<crate::infrastructure::HostIndex>,
    pub(crate) objects: Arc<crate::object::references::ObjectIndex>,
    /// Set in a narrowed state, where an absent row may be a hidden one.
    pub(crate) limits: Option<Arc<crate::RoleLimits>>,
}

/// Whether orders reach a host: it is connected, and its agent is not outdated.
pub fn in_contact(host: &Host) -> bool {
    host.is_connected() && !*host.is_outdated
}

impl State {
    /// Writes or removes a job.
    pub(crate) fn put_job(&mut self, key: &JobKey, job: Option<Job>) {
        let own = self.jobs.own(key).map(|(own, row)| (own.clone(), row.clone()));
        let (own, before) = own.unzip();
        let key = own.unwrap_or_else(|| Arc::new(self.shared_key(key)));
        let job = job.map(|mut job| {
            job.due_at = deadlines::of_job(&job);
            job
        });
        self.move_placements(&key, before.as_deref(), job.as_ref());
        self.move_held(&key, before.as_deref(), job.as_ref());
        self.mark_newer(&key);
        self.move_unsettled(&key, before.as_deref(), job.as_ref());
        let due_before = before.as_ref().and_then(|job| job.due_at);
        let due_after = job.as_ref().and_then(|job| job.due_at);
        self.move_due(&key.tenant, || DueItem::Job(JobKey::clone(&key)), due_before, due_after);
        let was = before.as_ref().map(|job| job_health(self, &key.tenant, job));
        let is = job.as_ref().map(|job| job_health(self, &key.tenant, job));
        self.move_job_counts(&key, was, is);
        self.mark_host_slot(&key, before.as_deref(), job.as_ref());
        match job {
            Some(job) => self.jobs.put(key, job),
            None => {
                self.jobs.remove(&key);
            }
        }
    }

    /// The key, with names that share memory with other rows.
    pub(crate) fn shared_key(&self, key: &JobKey) -> JobKey {
        let mut shared = key.clone();
        let part = (key.tenant.clone(), key.deployment.clone(), key.cluster.clone());
        if let Some((own, _)) = self.deployment_clusters.own(&part) {
            let (tenant, deployment, cluster) = own.as_ref();
            shared.tenant = tenant.clone();
            shared.deployment = deployment.clone();
            shared.cluster = cluster.clone();
        }
        let row = self.deployment(&part.0, &part.1);
        let revision = row.map_or(Revision(0), |row| row.workload_revision);
        let application = (part.0, part.1, revision, key.application.clone());
        if let Some(((.., application), _)) = self.index.workloads.get_key_value(&application) {
            shared.application = application.clone();
        }
        shared
    }

    fn move_placements(&mut self, key: &Arc<JobKey>, before: Option<&Job>, after: Option<&Job>) {
        let old = before.map_or(&[][..], |job| &job.placements);
        let new = after.map_or(&[][..], |job| &job.placements);
        let claim = |placement: &Placement| {
            (placement.host.clone(), placement.scheduled.workload.reserved())
        };
        if old.iter().map(claim).eq(new.iter().map(claim)) {
            return;
        }
        let has = |list: &[Placement], host: &Name| list.iter().any(|p| p.host == *host);
        for placement in old {
            let on = (key.tenant.clone(), placement.host.clone());
            let reserved = placement.scheduled.workload.reserved();
            let usage = self.index.usage.entry(on.clone()).or_default();
            if !PlantedBug::KeepUsage.is_planted() {
                usage.cpu_millis = usage.cpu_millis.saturating_sub(reserved.cpu_millis);
            }
            usage.memory_bytes = usage.memory_bytes.saturating_sub(reserved.memory_bytes);
            if !has(new, &placement.host) {
                let jobs = self.index.jobs_by_host.entry(on.clone()).or_default();
                jobs.remove(key);
                if jobs.is_empty() {
                    self.index.jobs_by_host.remove(&on);
                    self.index.usage.remove(&on);
                }
                self.dirty.hosts.insert(on);
            }
        }
        for placement in new {
            let on = (key.tenant.clone(), placement.host.clone());
            let reserved = placement.scheduled.workload.reserved();
            let usage = self.index.usage.entry(on.clone()).or_default();
            *usage = usage.plus(reserved);
            if !has(old, &placement.host) {
                self.index.jobs_by_host.entry(on).or_default().insert(key.clone());
            }
        }
    }

    fn move_due(
        &mut self,
        tenant: &Name,
        due: impl Fn() -> DueItem,
        before: Option<Timestamp>,
        after: Option<Timestamp>,
    ) {
        if before == after {
            return;
        }
        if let Some(at) = before {
            self.index.due.remove(&(tenant.clone(), at, due()));
        }
        if let Some(at) = after {
            self.index.due.insert((tenant.clone(), at, due()));
        }
    }

    fn move_job_counts(&mut self, key: &JobKey, was: Option<JobHealth>, is: Option<JobHealth>) {
        if was == is && trouble_of(is).is_none() {
            return;
        }
        let JobKey { tenant, deployment, cluster, application, .. } = key;
        let part = (tenant.clone(), deployment.clone(), cluster.clone());
        let at = (tenant.clone(), deployment.clone(), cluster.clone(), application.clone());
        let jobs = self.index.job_counts.entry(at.clone()).or_default();
        if let Some(health) = was {
            jobs.take(health);
        }
        if let Some(health) = is {
            jobs.add(health);
        }
        if jobs.rows == 0 {
            self.index.job_counts.remove(&at);
        }
        if was != is {
            self.mark(key, was, false);
            self.mark(key, is, true);
        }
        let marked = |health| trouble_of(health).is_some() || retry_of(health).is_some();
        if marked(was) || marked(is) {
            self.dirty.deployments.insert((tenant.clone(), deployment.clone()));
        }
        self.dirty.deployment_clusters.insert(part);
    }

    /// Adds a failed or retried job to the index, or removes it.
    pub(crate) fn mark(&mut self, key: &JobKey, health: Option<JobHealth>, holds: bool) {
        let (tenant, deployment) = (key.tenant.clone(), key.deployment.clone());
        if let Some(at) = trouble_of(health) {
            let mark = (tenant.clone(), deployment.clone(), at, key.clone());
            if holds {
                self.index.troubled.insert(mark)
            } else {
                self.index.troubled.remove(&mark)
            };
        }
        let Some((at, attempt)) = retry_of(health) else { return };
        for cluster in [None, Some(key.cluster.clone())] {
            let mark = (tenant.clone(), deployment.clone(), cluster, at, attempt, key.clone());
            if holds {
                self.index.retrying.insert(mark)
            } else {
                self.index.retrying.remove(&mark)
            };
        }
    }

    /// Writes or removes a host. Recounts its jobs if contact with it changed.
    pub(crate) fn put_host(&mut self, key: ScopedName, host: Option<Host>) {
        let before = self.hosts.get_arc(&key).cloned();
        self.index_host(&key, before.as_deref(), host.as_ref());
        self.index_forgotten(&key, before.as_deref(), host.as_ref());
        self.move_newer(&key.1, before.as_deref(), host.as_ref());
        let contact_before = before.as_deref().is_some_and(in_contact);
        let contact_after = host.as_ref().is_some_and(in_contact);
        let due_before = before.as_deref().and_then(deadlines::of_host);
        let due_after = host.as_ref().and_then(deadlines::of_host);
        self.move_due(&key.0, || DueItem::Host(key.1.clone()), due_before, due_after);
        let jobs: Vec<Arc<JobKey>> = if contact_before == contact_after {
            Vec::new()
        } else {
            let jobs = self.index.jobs_by_host.get(&key);
            jobs.into_iter().flatten().cloned().collect()
        };
        let health = |state: &Self| -> Vec<Option<JobHealth>> {
            let of =
                |job: &Arc<JobKey>| state.jobs.get(job).map(|row| job_health(state, &key.0, row));
            jobs.iter().map(of).collect()
        };
        let was = health(self);
        self.dirty.hosts.insert(key.clone());
        match host {
            Some(host) => self.hosts.put(key.clone(), host),
            None => {
                self.hosts.remove(&key);
                self.dirty.tenants.insert(key.0.clone());
            }
        }
        let zone = |row: Option<&Host>| row.and_then(|row| row.zone.clone());
        let relabelled = !self.is_before(15)
            && before
                .as_deref()
                .zip(self.hosts.get(&key))
                .is_some_and(|(was, is)| !was.labels().eq(is.labels()));
        let moved = relabelled || zone(before.as_deref()) != zone(self.hosts.get(&key));
        if let Some(cluster) = self.cluster_of(&key.0, &key.1).cloned()
            && (contact_before != contact_after || moved)
        {
            self.recount_hosts(&(key.0.clone(), cluster));
        }
        let is = health(self);
        for (job, (was, is)) in jobs.iter().zip(was.into_iter().zip(is)) {
            self.move_job_counts(job, was, is);
        }
    }

    /// Writes or removes a cluster.
    pub(crate) fn put_cluster(&mut self, key: ScopedName, cluster: Option<Cluster>) {
        let before = self.clusters.get_arc(&key).cloned();
        let members = before.as_ref().map(|row| &row.spec.members);
        if members != cluster.as_ref().map(|row| &row.spec.members) {
            self.recount_hosts(&key);
        }
        for host in before.iter().flat_map(|cluster| &cluster.spec.members) {
            if !cluster.as_ref().is_some_and(|after| after.spec.members.contains(host)) {
                self.index.cluster_of.remove(&(key.0.clone(), host.clone()));
            }
        }
        for host in cluster.iter().flat_map(|cluster| &cluster.spec.members) {
            self.index.cluster_of.insert((key.0.clone(), host.clone()), key.1.clone());
        }
        self.dirty.clusters.insert(key.clone());
        self.dirty.written_clusters.insert(key.clone());
        let selectable = |row: Option<&Cluster>| {
            row.map(|row| (row.merged_labels(), row.spec.environment.clone()))
        };
        let relabelled = selectable(before.as_deref()) != selectable(cluster.as_ref());
        match cluster {
            Some(cluster) => self.clusters.put(key.clone(), cluster),
            None => {
                self.clusters.remove(&key);
                self.dirty.tenants.insert(key.0.clone());
            }
        }
        if relabelled {
            self.relabel_parts(&key);
        }
    }

    /// Writes or removes a deployment.
    pub(crate) fn put_deployment(&mut self, key: ScopedName, deployment: Option<Deployment>) {
        let before = self.deployments.get_arc(&key).cloned();
        let due_before = before.as_deref().and_then(deadlines::of_deployment);
        let due_after = deployment.as_ref().and_then(deadlines::of_deployment);
        self.move_due(&key.0, || DueItem::Deployment(key.1.clone()), due_before, due_after);
        let respecified = self.move_workloads(&key, before.as_deref(), deployment.as_ref());
        self.move_users(&key, before.as_deref(), deployment.as_ref());
        self.dirty.deployments.insert(key.clone());
        match deployment {
            Some(deployment) => self.deployments.put(key.clone(), deployment),
            None => {
                self.deployments.remove(&key);
                self.dirty.tenants.insert(key.0.clone());
            }
        }
        if respecified {
            self.override_parts(&key, before.as_deref());
        }
    }

    /// The name of a host, sharing memory with the key of its row.
    pub(crate) fn shared_host(&self, tenant: &Name, host: &Name) -> Name {
        let own = self.hosts.own(&(tenant.clone(), host.clone()));
        own.map_or_else(|| host.clone(), |(own, _)| own.1.clone())
    }
}

/// The spec revision at which a job failed or made no progress.
fn trouble_of(health: Option<JobHealth>) -> Option<Revision> {
    match health? {
        JobHealth::Failed(at) | JobHealth::Stalled(at) => Some(at),
        JobHealth::Retired
        | JobHealth::Running(_)
        | JobHealth::Pending
        | JobHealth::Unknown { .. }
        | JobHealth::Retrying(..) => None,
    }
}

/// The spec revision at which a job is retried, and its failed attempts.
fn retry_of(health: Option<JobHealth>) -> Option<(Revision, u32)> {
    match health? {
        JobHealth::Retrying(at, attempt) => Some((at, attempt)),
        JobHealth::Retired
        | JobHealth::Running(_)
        | JobHealth::Pending
        | JobHealth::Unknown { .. }
        | JobHealth::Failed(_)
        | JobHealth::Stalled(_) => None,
    }
}

/// Whether another copy of a `replace` job may start beside the one on this host.
pub(crate) fn is_replaceable(host: Option<&Host>) -> bool {
    host.is_none_or(|host| !host.is_connected() && (host.replaceable || host.declared_lost))
}
