//! Builds a state from its stored rows, one after the other.
//!
//! Loading needs no second copy of a large state: each row goes into its table at once, and the
//! tables' notes about written rows are dropped. Most rows are jobs. So data shared by all jobs of
//! a host or application is looked up and counted once.

use crate::{
    DueItem, Globals, Job, JobKey, Key, Name, Placement, Resources, Row, State, Workload,
    job::counts::{JobCounts, JobHealth, job_health_where},
    state::counted::OrdSet,
    state::hash::row_hash,
    state::index::{ScopedName, in_contact},
};
use std::{collections::BTreeMap, sync::Arc};

/// A state that is being loaded. Indexes are rebuilt, and equal workloads share memory again.
#[derive(Debug)]
pub struct StateLoader {
    state: State,
    /// Jobs by host that the index does not contain yet.
    hosts: BTreeMap<ScopedName, HostJobs>,
    group: Option<ApplicationJobs>,
}

/// The jobs of one host, by (tenant, host).
#[derive(Debug)]
struct HostJobs {
    /// The name, sharing memory with the key of its row.
    name: Name,
    seen: bool,
    usage: Resources,
    jobs: OrdSet<Arc<JobKey>>,
}

/// The jobs of one application on one cluster; their rows are adjacent.
#[derive(Debug)]
struct ApplicationJobs {
    /// The key of one of them; its names share memory with other rows.
    key: JobKey,
    jobs: JobCounts,
    /// Their workloads: as loaded, and an equal one to share.
    workloads: Vec<(Arc<Workload>, Arc<Workload>)>,
}

/// Most workloads of one application that are compared: that of its deployment, and older ones
/// during a rollout.
const WORKLOADS_MAX: usize = 8;

impl StateLoader {
    /// Begins with no rows.
    pub fn new(globals: Globals) -> Self {
        let state = State { globals, ..State::default() };
        Self { state, hosts: BTreeMap::new(), group: None }
    }

    /// Adds the next row. The order of [`State::rows`] is the fastest.
    pub fn put(&mut self, key: Key, row: Row) {
        if let (Key::Job(key), Row::Job(job)) = (&key, &row) {
            self.state.jobs.add_hash(row_hash(key, job.as_ref()));
        }
        self.put_unhashed(key, row);
    }

    /// Saves the time for the hash of a job, for a state that is never compared.
    pub(crate) fn put_unhashed(&mut self, key: Key, row: Row) {
        match (key, row) {
            (Key::Job(key), Row::Job(job)) => self.put_job(key, job),
            (key, row) => {
                self.flush();
                self.state.put_row(key, row);
                self.state.forget_changes();
            }
        }
    }

    /// Number of rows so far.
    pub fn rows_count(&self) -> usize {
        self.state.rows_count()
    }

    /// Ends the loading and returns the state.
    pub fn finish(mut self) -> State {
        self.flush();
        self.state
    }

    /// Adds a job unchanged: its derived fields are stored with it.
    fn put_job(&mut self, key: JobKey, mut job: Arc<Job>) {
        let mut group = match self.group.take() {
            Some(group) if group.has(&key) => group,
            before => {
                self.flush_application(before);
                ApplicationJobs::begin(&mut self.state, &key)
            }
        };
        let key = Arc::new(group.key_of(key));
        let own = Arc::make_mut(&mut job);
        group.share(&self.state, &mut own.workload);
        let mut unseen = Vec::new();
        for placement in &mut own.placements {
            group.share(&self.state, &mut placement.scheduled.workload);
            let on = host_jobs(&mut self.hosts, &mut self.state, &key.tenant, &placement.host);
            on.take(&key, placement);
            if !on.seen {
                unseen.push(on.name.clone());
            }
        }
        let health = job_health_where(own, |placement| !unseen.contains(&placement.host));
        group.jobs.add(health);
        self.group = Some(group);
        self.state.put_loaded_job(key, job, health);
    }

    /// Writes the collected counts into the index.
    fn flush(&mut self) {
        let group = self.group.take();
        self.flush_application(group);
        let index = &mut self.state.index;
        for (on, HostJobs { usage, jobs, .. }) in std::mem::take(&mut self.hosts) {
            index.usage.insert(on.clone(), usage);
            index.jobs_by_host.insert(on, jobs);
        }
    }

    fn flush_application(&mut self, group: Option<ApplicationJobs>) {
        let Some(ApplicationJobs { key, jobs, .. }) = group else { return };
        let JobKey { tenant, deployment, cluster, application, .. } = key;
        self.state.index.job_counts.insert((tenant, deployment, cluster, application), jobs);
    }
}

/// The collected jobs of a host.
fn host_jobs<'a>(
    hosts: &'a mut BTreeMap<ScopedName, HostJobs>,
    state: &mut State,
    tenant: &Name,
    host: &Name,
) -> &'a mut HostJobs {
    hosts.entry((tenant.clone(), host.clone())).or_insert_with_key(|on| HostJobs {
        name: state.shared_host(&on.0, &on.1),
        seen: state.hosts.get(on).is_some_and(in_contact),
        usage: state.index.usage.remove(on).unwrap_or_default(),
        jobs: state.index.jobs_by_host.remove(on).unwrap_or_default(),
    })
}

impl HostJobs {
    fn take(&mut self, key: &Arc<JobKey>, placement: &mut Placement) {
        self.usage = self.usage.plus(placement.scheduled.workload.reserved());
        self.jobs.insert(key.clone());
        placement.host = self.name.clone();
    }
}

impl ApplicationJobs {
    fn begin(state: &mut State, key: &JobKey) -> Self {
        let key = state.shared_key(key);
        let JobKey { tenant, deployment, cluster, application, .. } = key.clone();
        let jobs = state.index.job_counts.remove(&(tenant, deployment, cluster, application));
        Self { key, jobs: jobs.unwrap_or_default(), workloads: Vec::new() }
    }

    fn has(&self, key: &JobKey) -> bool {
        self.key.application == key.application
            && self.key.cluster == key.cluster
            && self.key.deployment == key.deployment
            && self.key.tenant == key.tenant
    }

    /// The key, with names that share memory with other rows.
    fn key_of(&self, key: JobKey) -> JobKey {
        JobKey { slot: key.slot, ..self.key.clone() }
    }

    /// Replaces a loaded workload by an equal shared one.
    fn share(&mut self, state: &State, workload: &mut Arc<Workload>) {
        let same = |(read, _): &&(Arc<Workload>, _)| Arc::ptr_eq(read, workload);
        if let Some((_, shared)) = self.workloads.iter().find(same) {
            *workload = shared.clone();
            return;
        }
        let JobKey { tenant, deployment, application, .. } = self.key.clone();
        let known =
            state.index.workloads.get(&(tenant, deployment, workload.spec_revision, application));
        let mut known = known.into_iter().chain(self.workloads.iter().map(|(_, shared)| shared));
        let shared = known.find(|known| **known == *workload).cloned();
        let shared = shared.unwrap_or_else(|| workload.clone());
        let read = std::mem::replace(workload, shared.clone());
        if self.workloads.len() < WORKLOADS_MAX {
            self.workloads.push((read, shared));
        }
    }
}

impl State {
    /// The state with these rows, in key order; see [`StateLoader`].
    pub fn load(globals: Globals, rows: impl Iterator<Item = (Key, Row)>) -> Self {
        let mut loading = StateLoader::new(globals);
        rows.for_each(|(key, row)| loading.put(key, row));
        loading.finish()
    }

    /// Adds a loaded job and its own index entries.
    fn put_loaded_job(&mut self, key: Arc<JobKey>, job: Arc<Job>, health: JobHealth) {
        if let Some(at) = job.due_at {
            self.index.due.insert((key.tenant.clone(), at, DueItem::Job(JobKey::clone(&key))));
        }
        self.mark(&key, Some(health), true);
        self.move_unsettled(&key, None, Some(&*job));
        if job.held.is_some() {
            self.move_held(&key, None, Some(&job));
            self.dirty = Default::default();
        }
        self.jobs.put_unhashed(key, job);
    }

    /// Drops the notes about written rows.
    pub(super) fn forget_changes(&mut self) {
        self.dirty = Default::default();
        self.tenants.forget_touched();
        self.hosts.forget_touched();
        self.clusters.forget_touched();
        self.images.forget_touched();
        self.packages.forget_touched();
        self.deployments.forget_touched();
        self.deployment_clusters.forget_touched();
        self.jobs.forget_touched();
        self.bindings.forget_touched();
        self.tokens.forget_touched();
        self.nodes.forget_touched();
        self.tombstones.forget_touched();
        self.requests.forget_touched();
        self.removed_nodes.forget_touched();
        self.frozen.forget_touched();
        self.objects.forget_touched();
        self.contents.forget_touched();
        self.releases.forget_touched();
        self.runs.forget_touched();
        self.volumes.forget_touched();
        self.tasks.forget_touched();
        self.task_runs.forget_touched();
        self.alerts.forget_touched();
        self.deliveries.forget_touched();
        self.providers.forget_touched();
        self.syncs.forget_touched();
        self.cluster_lists.forget_touched();
        self.backups.forget_touched();
    }

    pub(super) fn put_row(&mut self, key: Key, row: Row) {
        match (key, row) {
            (Key::Tenant(at), Row::Tenant(row)) => self.tenants.put_arc(at, row),
            (Key::Host(a, b), Row::Host(row)) => {
                self.put_host((a, b), Some(Arc::unwrap_or_clone(row)));
            }
            (Key::Cluster(a, b), Row::Cluster(row)) => {
                self.put_cluster((a, b), Some(Arc::unwrap_or_clone(row)));
            }
            (Key::Image(a, b), Row::Image(row)) => self.put_image((a, b), Some(row)),
            (Key::Package(a, b, c), Row::Package(row)) => self.packages.put_arc((a, b, c), row),
            (Key::Deployment(a, b), Row::Deployment(row)) => {
                self.put_deployment((a, b), Some(Arc::unwrap_or_clone(row)));
            }
            (Key::DeploymentCluster(a, b, c), Row::DeploymentCluster(row)) => {
                self.put_deployment_cluster((a, b, c), Some(Arc::unwrap_or_clone(row)));
            }
            (Key::Binding(a, b), Row::Binding(row)) => self.put_binding((a, b), Some(row)),
            (Key::Token(at), Row::Token(row)) => self.tokens.put_arc(at, row),
            (Key::Node(at), Row::Node(row)) => self.nodes.put_arc(at, row),
            (Key::Tombstone(a, b), Row::Tombstone(row)) => self.tombstones.put_arc((a, b), row),
            (Key::Request(at), Row::Request(row)) => self.requests.put_arc(at, row),
            (Key::RemovedNode(at), Row::RemovedNode(row)) => self.removed_nodes.put_arc(at, row),
            (Key::Frozen(a, b), Row::Frozen(row)) => self.frozen.put_arc((a, b), row),
            (Key::Object(a, kind, b), Row::Object(row)) => self.put_object((a, kind, b), Some(row)),
            (Key::Content(a, b, c), Row::Content(row)) => self.put_content((a, b, c), Some(row)),
            (Key::Release(at), Row::Release(row)) => self.releases.put_arc(at, row),
            (Key::Run(at), Row::Run(row)) => self.put_run(at, Some(row)),
            (Key::Volume(at), Row::Volume(row)) => self.put_volume(at, Some(row)),
            (Key::Task(at), Row::Task(row)) => self.put_task(&at, Some(row)),
            (Key::TaskRun(at, n), Row::TaskRun(row)) => self.put_task_run(&at, n, Some(row)),
            (Key::Alert(at), Row::Alert(row)) => self.alerts.put_arc(at, row),
            (Key::Delivery(a, b), Row::Delivery(row)) => self.deliveries.put_arc((a, b), row),
            (Key::Provider(at), Row::Provider(row)) => self.providers.put_arc(at, row),
            (Key::Backup(key), Row::Backup(row)) => self.backups.put_arc(key, row),
            (Key::Sync(a, b), Row::Sync(row)) => self.syncs.put_arc((a, b), row),
            (Key::ClusterList(a, n), Row::ClusterList(row)) => {
                self.cluster_lists.put_arc((a, n), row)
            }
            // Key and row are of different kinds. This is never written; if it was read, the row is
            // missing from the state and the state hash differs.
            (_key, _row) => {}
        }
    }
}
