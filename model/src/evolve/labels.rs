//! Keeps the values of placeholders for jobs and tasks that have run, when their labels are gone.

use super::StateWriter;
use crate::{
    Cluster, Host, InheritedLabels, Job, JobKey, KeptLabels, Labels, Name, State, TaskKey,
    TaskOwner, Workload,
    limits::LABELS_MAX,
    placeholder::{LabelSources, OF_CLUSTER, OF_HOST},
    state::index::DeploymentClusterKey,
    task::desired::wanted,
};
use std::sync::Arc;

/// A change of the labels of a cluster, or of one host.
struct Relabelling<'a> {
    host: Option<&'a Name>,
    /// The removed labels, as placeholders name them, with their last values.
    removed: Vec<(String, &'a str)>,
    /// The labels that have a new value.
    set: Vec<String>,
}

impl<'a> Relabelling<'a> {
    fn new(host: Option<&'a Name>, before: &'a Labels, after: &Labels) -> Self {
        let prefix = if host.is_some() { OF_HOST } else { OF_CLUSTER };
        let removed = before.iter().filter(|(key, _)| !after.contains_key(*key));
        let removed = removed.map(|(key, value)| (format!("{prefix}{key}"), value.as_str()));
        let set = after.iter().filter(|(key, value)| before.get(*key) != Some(*value));
        let set = set.map(|(key, _)| format!("{prefix}{key}"));
        Self { host, removed: removed.collect(), set: set.collect() }
    }

    fn is_empty(&self) -> bool {
        self.removed.is_empty() && self.set.is_empty()
    }

    /// The kept values after the change, for an owner that has run these workloads.
    fn apply(
        &self,
        (state, tenant): (&State, &Name),
        mut kept: KeptLabels,
        workloads: &[Arc<Workload>],
    ) -> KeptLabels {
        self.set.iter().for_each(|label| kept.remove(self.host, label));
        for workload in workloads {
            let placeholders = state.placeholders(tenant, workload);
            // The placeholders in values that an earlier release stored are not known.
            let may_use_all = workload.process.chart.stored().next().is_some();
            for (label, value) in &self.removed {
                let is_needed = placeholders.iter().any(|own| own.name == label.as_str());
                if is_needed || may_use_all && kept.count() < 4 * LABELS_MAX {
                    kept.insert(self.host, label, value);
                }
            }
        }
        kept
    }
}

/// The workloads that hosts have got of these jobs, or will get without a further update.
pub(crate) fn started<'a>(jobs: impl Iterator<Item = &'a Job>) -> Vec<Arc<Workload>> {
    let mut all = Vec::new();
    for job in jobs.filter(|job| job.has_had_host()) {
        let earlier = job.placements.iter().filter_map(|copy| copy.previous.as_deref());
        let orders = job.placements.iter().map(|copy| &copy.scheduled).chain(earlier);
        for workload in orders.map(|order| &order.workload).chain([&job.workload]) {
            if !all.last().is_some_and(|last| Arc::ptr_eq(last, workload)) {
                all.push(workload.clone());
            }
        }
    }
    all
}

/// The workload of a task's target that has had a host. A migration counts with the jobs of its deployment.
pub(crate) fn started_task(state: &State, key: &TaskKey) -> Option<Arc<Workload>> {
    let is_task = matches!(key.owner, TaskOwner::Task(_));
    state.tasks.get(key).filter(|row| is_task && row.host.is_some())?;
    Some(wanted(state, key)?.work.ok()?.workload)
}

/// Adds an empty value for each label that the workloads miss. That of a host's label counts on every host, so
/// that a job can move.
fn with_empty_values(
    state: &State,
    (tenant, cluster): (&Name, &Name),
    mut kept: KeptLabels,
    workloads: &[Arc<Workload>],
    hosts: &[&Name],
) -> KeptLabels {
    let cluster = state.cluster(tenant, cluster);
    for placeholder in workloads.iter().flat_map(|own| state.placeholders(tenant, own)) {
        let lacks = |host: Option<&Host>| {
            LabelSources { cluster, host, kept: None }.label(placeholder).is_none()
        };
        let is_missing = if placeholder.is_of_host {
            hosts.iter().any(|host| lacks(state.host(tenant, host)))
        } else {
            lacks(None)
        };
        let is_kept = kept.get(None, placeholder.label).is_some();
        if is_missing && !is_kept && placeholder.default.is_none() {
            kept.insert(None, placeholder.label, "");
        }
    }
    kept
}

impl StateWriter<'_> {
    /// Lets the jobs and schedules that run with empty values go on with them, in one tenant or in all. This reads all
    /// their rows, and happens only when the placeholders of an earlier release become known.
    pub(crate) fn keep_empty_values(&mut self, only: Option<&Name>) {
        let is_meant = |tenant: &Name| only.is_none_or(|only| only == tenant);
        let parts = self.state.deployment_clusters.iter().map(|(at, _)| at);
        for at in parts.filter(|at| is_meant(&at.0)).cloned().collect::<Vec<_>>() {
            let state: &State = self.state;
            let Some(part) = state.deployment_clusters.get(&at) else { continue };
            let jobs = || state.jobs_of_deployment_cluster(&at.0, &at.1, &at.2).map(|(_, job)| job);
            let hosts = jobs().flat_map(|job| {
                let copies = job.placements.iter().map(|copy| &copy.host);
                copies.chain(job.data_on.as_ref().filter(|_| job.placements.is_empty()))
            });
            let (hosts, kept): (Vec<_>, _) = (hosts.collect(), part.kept_labels.0.clone());
            let kept = with_empty_values(state, (&at.0, &at.2), kept, &started(jobs()), &hosts);
            self.keep_for_part(at, kept);
        }
        let live = self.state.index.tasks.live.values().flatten();
        for key in live.filter(|key| is_meant(&key.tenant)).cloned().collect::<Vec<_>>() {
            let state: &State = self.state;
            let Some((row, workload)) = state.tasks.get(&key).zip(started_task(state, &key)) else {
                continue;
            };
            let (place, hosts) = ((&key.tenant, &key.cluster), Vec::from_iter(&row.host));
            let kept = row.kept_labels.0.clone();
            let kept = with_empty_values(state, place, kept, &[workload], &hosts);
            self.keep_for_task(&key, kept);
        }
    }

    pub(super) fn host_inherits(&mut self, tenant: &Name, host: &Name, labels: &InheritedLabels) {
        self.relabel_host((tenant, host), |write| {
            write.change_host(tenant, host, |row| row.inherited.0.clone_from(labels));
        });
    }

    pub(super) fn cluster_inherits(
        &mut self,
        tenant: &Name,
        name: &Name,
        labels: &InheritedLabels,
    ) {
        self.relabel_cluster((tenant, name), |write| {
            write.change_cluster(tenant, name, |row| row.inherited.0.clone_from(labels));
        });
    }

    /// Makes a change that may give a cluster other labels or hosts.
    pub(super) fn relabel_cluster(
        &mut self,
        (tenant, cluster): (&Name, &Name),
        change: impl FnOnce(&mut Self),
    ) {
        let before = self.state.cluster(tenant, cluster).map(Cluster::placeholder_labels);
        change(self);
        let after = self.state.cluster(tenant, cluster).map(Cluster::placeholder_labels);
        if let Some((before, after)) = before.zip(after) {
            self.follow_labels((tenant, cluster), &Relabelling::new(None, &before, &after));
        }
    }

    /// Makes a change that may give a host other labels.
    pub(super) fn relabel_host(
        &mut self,
        (tenant, host): (&Name, &Name),
        change: impl FnOnce(&mut Self),
    ) {
        let before = self.state.host(tenant, host).map(Host::merged_labels);
        change(self);
        let after = self.state.host(tenant, host).map(Host::merged_labels);
        let cluster = self.state.cluster_of(tenant, host).cloned();
        let Some(((before, after), cluster)) = before.zip(after).zip(cluster) else { return };
        let relabelling = Relabelling::new(Some(host), &before, &after);
        if !relabelling.is_empty() {
            self.follow_labels((tenant, &cluster), &relabelling);
        }
    }

    fn follow_labels(&mut self, (tenant, cluster): (&Name, &Name), change: &Relabelling<'_>) {
        if self.state.is_before(15) {
            return;
        }
        for deployment in self.state.deployments_on(tenant, cluster).cloned().collect::<Vec<_>>() {
            let state: &State = self.state;
            let at = (tenant.clone(), deployment, cluster.clone());
            let Some(part) = state.deployment_clusters.get(&at) else { continue };
            let workloads = match change.host {
                _ if change.removed.is_empty() => Vec::new(),
                Some(host) => {
                    let is_own = |(key, _): &(&JobKey, &Job)| key.deployment == at.1;
                    started(state.jobs_on(tenant, host).filter(is_own).map(|(_, job)| job))
                }
                None => {
                    let jobs = state.jobs_of_deployment_cluster(tenant, &at.1, cluster);
                    started(jobs.map(|(_, job)| job))
                }
            };
            let kept = change.apply((state, tenant), part.kept_labels.0.clone(), &workloads);
            self.keep_for_part(at, kept);
        }
        let tasks = &self.state.index.tasks;
        let keys = match change.host {
            _ if change.is_empty() => None,
            Some(host) => tasks.by_host.get(&(tenant.clone(), host.clone())),
            None => tasks.live.get(&(tenant.clone(), cluster.clone())),
        };
        for key in keys.into_iter().flatten().cloned().collect::<Vec<_>>() {
            let state: &State = self.state;
            let Some(row) = state.tasks.get(&key) else { continue };
            let workloads = Vec::from_iter(started_task(state, &key));
            let kept = change.apply((state, tenant), row.kept_labels.0.clone(), &workloads);
            self.keep_for_task(&key, kept);
        }
    }

    /// Stores the kept values of a deployment on a cluster, and has its note about labels checked.
    fn keep_for_part(&mut self, at: DeploymentClusterKey, kept: KeptLabels) {
        let state: &State = self.state;
        let rows = state.deployment(&at.0, &at.1).zip(state.deployment_clusters.get(&at));
        let Some((row, part)) = rows else { return };
        if kept != part.kept_labels.0 {
            return self.change_part(at, |part| part.kept_labels.0 = kept);
        }
        let workloads = state.workloads_on(&at, row, row.revision_on(part));
        let uses_labels =
            workloads.iter().any(|(_, own)| !state.placeholders(&at.0, own).is_empty());
        if uses_labels || part.label_note.is_some() {
            self.state.dirty.deployment_clusters.insert(at);
        }
    }

    fn keep_for_task(&mut self, key: &TaskKey, kept: KeptLabels) {
        let row = self.state.tasks.get(key).filter(|row| row.kept_labels.0 != kept);
        let Some(mut row) = row.cloned() else { return };
        row.kept_labels.0 = kept;
        self.state.put_task(key, Some(Arc::new(row)));
    }
}
