//! Finds the jobs to create, update, retire or remove so that they match their deployments.
//!
//! `SyncJobs` carries only keys: `decide` derives each job's new content. Creations and retirements
//! are proposed at once, updates of running jobs as the rollout allows. Rollouts count each cluster
//! separately, so a change on one of ten thousand clusters needs a look at that cluster only.

use model::{Command, JobKey, Name, State, Value, expected_jobs_on, is_synced, is_update};

use crate::{
    Plan, PlanReport,
    chunk::chunks,
    rollout::{self, ProjectedState},
};

/// Returns `SyncJobs` for every job of a tenant that differs from its deployment and may change
/// now.
pub fn sync_jobs(state: &State, tenant: &Name) -> Plan {
    let (mut due, mut projected) = (JobsToSync::default(), ProjectedState::of(state));
    for deployment in deployments_of(state, tenant) {
        for ((.., cluster), _) in state.deployment_clusters_of(tenant, deployment) {
            due.add_cluster(&mut projected, (tenant, deployment, cluster));
        }
    }
    due.into_plan()
}

/// Collects the jobs that need `SyncJobs` now, from any number of clusters.
#[derive(Clone, Debug, Default)]
pub struct JobsToSync {
    keys: Vec<JobKey>,
    report: PlanReport,
}

impl JobsToSync {
    /// Adds the jobs of one cluster.
    pub fn add(&mut self, state: &State, tenant: &Name, cluster: &Name) {
        self.add_some(state, tenant, cluster, |_| true);
    }

    /// Adds the jobs that the changed deployments have on one cluster, and those that may depend on them.
    pub fn add_some(
        &mut self,
        state: &State,
        tenant: &Name,
        cluster: &Name,
        is_changed: impl Fn(&Name) -> bool,
    ) {
        let mut projected = ProjectedState::of(state);
        for deployment in state.deployments_on(tenant, cluster) {
            if is_changed(deployment) || depends_on_others(state, tenant, deployment, cluster) {
                self.add_cluster(&mut projected, (tenant, deployment, cluster));
            }
        }
    }

    fn add_cluster(&mut self, projected: &mut ProjectedState<'_>, of: (&Name, &Name, &Name)) {
        let (state, (tenant, deployment, cluster)) = (projected.now(), of);
        let (mut now, mut updates) = (Vec::new(), Vec::new());
        for key in expected_jobs_on(state, tenant, deployment, cluster) {
            if !is_synced(state, &key) {
                if is_update(state, &key) { &mut updates } else { &mut now }.push(key);
            }
        }
        projected.add(&now);
        let step = rollout::next_step(projected, updates);
        self.report.held_back += step.held_back;
        self.report.out_of_contact += step.out_of_contact;
        self.keys.extend(now.into_iter().chain(step.update));
    }

    /// Number of collected jobs.
    pub fn count(&self) -> usize {
        self.keys.len()
    }

    /// Returns `SyncJobs` for all collected jobs.
    pub fn into_plan(self) -> Plan {
        sync(self.keys, self.report)
    }
}

/// Whether a deployment that it does not require may change its jobs on a cluster. A held update may wait for any other
/// one, and the address of a database follows the workload of its server.
fn depends_on_others(state: &State, tenant: &Name, deployment: &Name, cluster: &Name) -> bool {
    let at = (tenant.clone(), deployment.clone(), cluster.clone());
    let rows = state.deployment(tenant, deployment).zip(state.deployment_clusters.get(&at));
    state.jobs_with_errors(tenant, deployment, Some(cluster)).next().is_some()
        || rows.is_some_and(|(row, part)| {
            let workloads = state.workloads_on(&at, row, row.revision_on(part));
            let mut values = workloads.iter().flat_map(|(_, workload)| workload.env.values());
            values.any(|value| matches!(value, Value::DatabaseRef { .. }))
        })
}

/// Returns `SyncJobs` for the jobs on one cluster that must end, or that have copies to end.
pub(crate) fn end_jobs_on(state: &State, tenant: &Name, cluster: &Name) -> Plan {
    let jobs = state.jobs_in(tenant, cluster).map(|(key, _)| key);
    let ending = jobs.filter(|key| !is_synced(state, key) && !is_update(state, key));
    sync(ending.cloned().collect(), PlanReport::default())
}

fn sync(keys: Vec<JobKey>, mut report: PlanReport) -> Plan {
    report.synced += keys.len();
    let commands = chunks(keys).into_iter().map(|keys| Command::SyncJobs { keys }).collect();
    Plan { commands, report }
}

/// The names of a tenant's deployments, in order.
pub(crate) fn deployments_of<'a>(state: &'a State, tenant: &Name) -> Vec<&'a Name> {
    // `0` sorts before all other names.
    let first = Name::new("0").unwrap_or_else(|_| tenant.clone());
    let from = (tenant.clone(), first);
    let rows = state.deployments.range(from..).map(|(key, _)| key);
    rows.take_while(|(of, _)| of == tenant).map(|(_, name)| name).collect()
}
