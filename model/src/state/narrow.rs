//! The part of a tenant that limited roles may read, as a state of its own.
//!
//! A row enters it only by a rule of `sites`, `deployment` or `shared`. It follows the whole state by the rows that have
//! changed, so only the first read costs as much as its size.

mod deployment;
mod shared;
mod sites;

use crate::{
    BackupKey, Globals, Key, Meta, Name, RoleLimits, Row, State, TaskOwner,
    task::database::named_databases,
};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

/// The tasks and databases that the jobs of each deployment named by a limit wait for.
type Inputs = BTreeMap<Name, BTreeSet<TaskOwner>>;

/// A narrowed state that can follow the whole one.
#[derive(Debug)]
pub struct NarrowedState {
    /// The state that `view` was last derived from.
    whole: State,
    view: State,
    tenant: Name,
    limits: RoleLimits,
    inputs: Inputs,
}

/// All that decides which rows are visible.
#[derive(Clone, Copy)]
struct Narrowing<'a> {
    whole: &'a State,
    tenant: &'a Name,
    limits: &'a RoleLimits,
    inputs: &'a Inputs,
}

impl State {
    /// The rows of `tenant` that `limits` permit, for reading.
    #[must_use]
    pub fn narrowed(&self, tenant: &Name, limits: &RoleLimits) -> Self {
        NarrowedState::new(self, tenant, limits).view
    }

    /// The limits of a narrowed state; `None` for the whole one.
    pub fn narrowed_to(&self) -> Option<&RoleLimits> {
        self.index.limits.as_deref()
    }

    /// Writes or removes a row of a narrowed state.
    fn put_visible(&mut self, key: Key, row: Option<Row>) {
        match (key, row) {
            (Key::Job(key), Some(Row::Job(job))) => {
                self.put_job(&key, Some(Arc::unwrap_or_clone(job)));
            }
            (key, Some(row)) => self.put_row(key, row),
            (Key::Tenant(at), None) => drop(self.tenants.remove(&at)),
            (Key::Host(a, b), None) => self.put_host((a, b), None),
            (Key::Cluster(a, b), None) => self.put_cluster((a, b), None),
            (Key::Image(a, b), None) => self.put_image((a, b), None),
            (Key::Package(a, b, c), None) => drop(self.packages.remove(&(a, b, c))),
            (Key::DeploymentCluster(a, b, c), None) => self.put_deployment_cluster((a, b, c), None),
            (Key::Job(key), None) => self.put_job(&key, None),
            (Key::Object(a, kind, b), None) => self.put_object((a, kind, b), None),
            (Key::Volume(key), None) => self.put_volume(key, None),
            (Key::Task(key), None) => self.put_task(&key, None),
            (Key::TaskRun(key, number), None) => self.put_task_run(&key, number, None),
            (Key::Backup(key), None) => drop(self.backups.remove(&key)),
            (_, None) => {}
        }
    }
}

impl NarrowedState {
    /// Narrows `whole`. Of hidden clusters it reads only the labels.
    pub fn new(whole: &State, tenant: &Name, limits: &RoleLimits) -> Self {
        let inputs = inputs_of(whole, tenant, limits);
        let rules = Narrowing { whole, tenant, limits, inputs: &inputs };
        let named = limits.iter().flat_map(|limit| &limit.deployments);
        let mut keys: BTreeSet<Key> =
            named.map(|name| Key::Deployment(tenant.clone(), name.clone())).collect();
        for cluster in whole.clusters_of(tenant).filter(|cluster| rules.shows(cluster)) {
            rules.add_keys_in(whole, &cluster.meta.name, &mut keys);
        }
        let mut view = State::default();
        view.index.limits = Some(Arc::new(limits.clone()));
        rules.write(&mut view, keys);
        Self { whole: whole.clone(), view, tenant: tenant.clone(), limits: limits.clone(), inputs }
    }

    /// The visible rows.
    pub fn state(&self) -> &State {
        &self.view
    }

    /// Becomes what [`Self::new`] makes of another state.
    pub fn follow(&mut self, whole: &State) {
        let (was, is) = (&self.whole.globals, &whole.globals);
        let is_far = was.revision.0.abs_diff(is.revision.0) > self.view.rows_count() as u64;
        if is_far
            || was.feature_level != is.feature_level
            || self.inputs != inputs_of(whole, &self.tenant, &self.limits)
        {
            *self = Self::new(whole, &self.tenant, &self.limits);
            return;
        }
        let rules =
            Narrowing { whole, tenant: &self.tenant, limits: &self.limits, inputs: &self.inputs };
        let keys = rules.changed_keys(&self.whole, &self.view);
        rules.write(&mut self.view, keys);
        self.whole = whole.clone();
    }
}

fn inputs_of(whole: &State, tenant: &Name, limits: &RoleLimits) -> Inputs {
    let of = |name: &Name| {
        let row = whole.deployment(tenant, name)?;
        let mut owners = BTreeSet::new();
        for (revision, ..) in row.specs() {
            let databases = named_databases(whole.variables_at(tenant, row, revision));
            owners.extend(databases.cloned().map(TaskOwner::Database));
            for (_, workload) in whole.workloads_of(tenant, name, revision) {
                owners.extend(workload.process.after_tasks.iter().cloned().map(TaskOwner::Task));
            }
        }
        Some((name.clone(), owners))
    };
    limits.iter().flat_map(|limit| &limit.deployments).filter_map(of).collect()
}

/// The envelope of a resource that hidden sites share, without the texts and times that may tell of them.
fn shared_meta(meta: &Meta) -> Meta {
    let mut deletion = meta.deletion.clone();
    deletion.iter_mut().for_each(|deletion| deletion.waiting_on.clear());
    Meta {
        name: meta.name.clone(),
        uid: meta.uid,
        labels: meta.labels.clone(),
        annotations: BTreeMap::new(),
        generation: meta.generation,
        spec_revision: meta.spec_revision,
        revision: meta.spec_revision,
        user_revision: meta.spec_revision.into(),
        created_at: meta.created_at,
        updated_at: meta.created_at,
        deletion,
        owners: Vec::new(),
    }
}

/// Whether the change of a row may change which shared rows are visible.
fn reshapes(before: Option<&Row>, after: Option<&Row>) -> bool {
    match (before, after) {
        (Some(Row::Host(was)), Some(Row::Host(is))) => was.site != is.site || was.runs != is.runs,
        (Some(Row::DeploymentCluster(was)), Some(Row::DeploymentCluster(is))) => {
            was.kept_labels != is.kept_labels || was.pinned != is.pinned
        }
        (Some(row), None) | (None, Some(row)) => {
            matches!(row, Row::Host(_) | Row::DeploymentCluster(_) | Row::Task(_))
        }
        _ => false,
    }
}

impl Narrowing<'_> {
    /// Adds the keys of all rows that a state has on a cluster.
    fn add_keys_in(self, state: &State, cluster: &Name, keys: &mut BTreeSet<Key>) {
        let Some(row) = state.cluster(self.tenant, cluster) else { return };
        let tenant = || self.tenant.clone();
        keys.insert(Key::Cluster(tenant(), cluster.clone()));
        for host in &row.spec.members {
            keys.insert(Key::Host(tenant(), host.clone()));
            let volumes = state.volumes_on(self.tenant, host);
            keys.extend(volumes.map(|(key, _)| Key::Volume(key.clone())));
        }
        let mut owners = Vec::from_iter(state.task_owners(self.tenant).map(|(owner, _)| owner));
        let all = state.deployments_on(self.tenant, cluster);
        for name in all.filter(|name| self.limits.permits(row, name)) {
            owners.push(TaskOwner::Deployment(name.clone()));
            keys.insert(Key::DeploymentCluster(tenant(), name.clone(), cluster.clone()));
            for (key, job) in state.jobs_of_deployment_cluster(self.tenant, name, cluster) {
                keys.insert(Key::Job(key.clone()));
                keys.extend(job.placements.iter().map(|on| Key::Host(tenant(), on.host.clone())));
            }
            for (key, _) in state.volumes_in(self.tenant, name, cluster) {
                keys.extend([Key::Volume(key.clone()), Key::Host(tenant(), key.host.clone())]);
            }
            for host in row.spec.members.iter().cloned() {
                let (deployment, cluster) = (name.clone(), cluster.clone());
                let key = BackupKey { tenant: tenant(), deployment, cluster, host };
                keys.extend(state.backups.contains(&key).then_some(Key::Backup(key)));
            }
        }
        for owner in &owners {
            for (key, _) in state.targets_of(self.tenant, owner, Some(cluster)) {
                keys.insert(Key::Task(key.clone()));
                let runs = state.task_runs_of(key);
                keys.extend(runs.map(|(number, _)| Key::TaskRun(key.clone(), number)));
            }
        }
    }

    /// The keys of the rows that may differ from `view`, which was derived from `earlier`.
    fn changed_keys(self, earlier: &State, view: &State) -> BTreeSet<Key> {
        let (whole, mut keys) = (self.whole, BTreeSet::<Key>::new());
        let mut clusters = BTreeSet::<&Name>::new();
        macro_rules! changed {
            ($table:ident, $at:pat => $tenant:expr, $keys:expr) => {
                for ($at, _) in whole.$table.differences(&earlier.$table) {
                    if $tenant == self.tenant {
                        keys.extend($keys);
                    }
                }
            };
        }
        changed!(hosts, (a, b) => a, [Key::Host(a.clone(), b.clone())]);
        changed!(images, (a, b) => a, [Key::Image(a.clone(), *b)]);
        changed!(packages, (a, b, c) => a, [Key::Package(a.clone(), b.clone(), c.clone())]);
        changed!(deployments, (a, b) => a, [Key::Deployment(a.clone(), b.clone())]);
        changed!(objects, (a, kind, b) => a, [Key::Object(a.clone(), *kind, b.clone())]);
        changed!(tasks, key => &key.tenant, [Key::Task(key.clone())]);
        changed!(task_runs, (key, run) => &key.tenant, [Key::TaskRun(key.clone(), *run)]);
        changed!(backups, key => &key.tenant, [Key::Backup(key.clone())]);
        let host = |name: &Name| Key::Host(self.tenant.clone(), name.clone());
        changed!(volumes, key => &key.tenant, [Key::Volume(key.clone()), host(&key.host)]);
        // The texts of a cluster's jobs are masked by the volumes on its former hosts.
        for (key, _) in whole.volumes.differences(&earlier.volumes) {
            if key.tenant == *self.tenant
                && whole.cluster_of(self.tenant, &key.host) != Some(&key.cluster)
            {
                clusters.insert(&key.cluster);
            }
        }
        for (key, job) in whole.jobs.differences(&earlier.jobs) {
            if key.tenant == *self.tenant {
                keys.insert(Key::Job(key.clone()));
                keys.extend(job.placements.iter().map(|copy| host(&copy.host)));
            }
        }
        for (at, _) in whole.deployment_clusters.differences(&earlier.deployment_clusters) {
            if at.0 == *self.tenant {
                keys.insert(Key::DeploymentCluster(at.0.clone(), at.1.clone(), at.2.clone()));
                let has = |state: &State| state.deployment_clusters.contains(at);
                clusters.extend((has(whole) != has(earlier)).then_some(&at.2));
            }
        }
        for ((tenant, cluster), _) in whole.clusters.differences(&earlier.clusters) {
            clusters.extend((tenant == self.tenant).then_some(cluster));
        }
        for cluster in clusters {
            self.add_keys_in(view, cluster, &mut keys);
            if self.cluster(cluster).is_some() {
                self.add_keys_in(whole, cluster, &mut keys);
            }
        }
        keys
    }

    /// Brings these rows of `view` up to date, and then the deployments and shared rows that follow from them.
    fn write(self, view: &mut State, mut keys: BTreeSet<Key>) {
        let (whole, tenant) = (self.whole, self.tenant);
        view.globals = Globals { extension_source: Default::default(), ..whole.globals.clone() };
        keys.insert(Key::Tenant(tenant.clone()));
        let (mut deployments, mut parts) = (BTreeSet::<Name>::new(), Vec::new());
        // A host has to leave its cluster before another one can take it.
        for key in &keys {
            let Key::Cluster(_, name) = key else { continue };
            if view.cluster(tenant, name) != self.cluster(name) {
                view.put_cluster((tenant.clone(), name.clone()), None);
            }
        }
        let mut is_reshaped = keys.iter().any(|key| matches!(key, Key::Cluster(..)));
        if is_reshaped {
            deployments.extend(view.deployments_of(tenant).map(|row| row.meta.name.clone()));
        }
        for key in keys {
            if let Key::Deployment(_, name) = key {
                deployments.insert(name);
                continue;
            }
            if matches!(key, Key::Image(..) | Key::Package(..) | Key::Object(..)) {
                is_reshaped = true;
                continue;
            }
            let (before, after) = (view.row(&key), self.site_row(&key));
            if let Key::DeploymentCluster(a, b, c) = &key {
                parts.extend(after.as_ref().map(|_| (a.clone(), b.clone(), c.clone())));
            }
            if before != after {
                is_reshaped |= reshapes(before.as_ref(), after.as_ref());
                if let Key::Job(job) = &key {
                    deployments.insert(job.deployment.clone());
                }
                view.put_visible(key, after);
            }
        }
        deployments.extend(view.dirty.deployment_clusters.iter().map(|at| at.1.clone()));
        deployments.extend(view.dirty.deployments.iter().map(|at| at.1.clone()));
        for name in &deployments {
            is_reshaped |= self.write_deployment(view, name);
        }
        // The overrides of a cluster come from the row of its deployment, which is complete only now.
        parts.iter().for_each(|at| view.override_part(at));
        if is_reshaped {
            self.write_shared(view);
        }
        view.forget_changes();
    }
}
