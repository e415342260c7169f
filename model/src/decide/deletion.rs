//! Two-phase deletion: requested first, done when nothing blocks it.

use super::Decision;
use crate::{Event, HostState, Key, Meta, Name, State, limits::WAITING_ON_MAX};

impl Decision<'_> {
    /// Requests a deletion, or adds `force` to a requested one. Returns whether anything changed.
    pub(super) fn request_deletion(&mut self, key: Key, force: bool) -> bool {
        let deletion = meta(&self.state, &key).and_then(|meta| meta.deletion.as_ref());
        let changed = deletion.is_none_or(|deletion| force && !deletion.force);
        if changed {
            self.emit(Event::DeletionRequested { key, force });
        }
        changed
    }
}

/// The envelope of a resource that is deleted in two phases.
pub(super) fn meta<'a>(state: &'a State, key: &Key) -> Option<&'a Meta> {
    let pair = |a: &Name, b: &Name| (a.clone(), b.clone());
    match key {
        Key::Tenant(a) => state.tenants.get(a).map(|row| &row.meta),
        Key::Host(a, b) => state.hosts.get(&pair(a, b)).map(|row| &row.meta),
        Key::Cluster(a, b) => state.clusters.get(&pair(a, b)).map(|row| &row.meta),
        Key::Deployment(a, b) => state.deployments.get(&pair(a, b)).map(|row| &row.meta),
        _ => None,
    }
}

/// The resources that block a deletion: the first [`WAITING_ON_MAX`], in order.
pub(crate) fn waiting_on(state: &State, key: &Key) -> Vec<String> {
    match key {
        Key::Tenant(tenant) => {
            let start = (tenant.clone(), Name::first());
            let of = |at: &&(Name, Name)| at.0 == *tenant;
            let deployments = state.deployments.range(start.clone()..).map(|(at, _)| at);
            let clusters = state.clusters.range(start.clone()..).map(|(at, _)| at);
            let hosts = state.hosts.range(start..).map(|(at, _)| at);
            let deployments = deployments
                .take_while(of)
                .map(|(_, deployment)| format!("deployments/{deployment}"));
            let clusters =
                clusters.take_while(of).map(|(_, cluster)| format!("clusters/{cluster}"));
            let hosts = hosts.take_while(of).map(|(_, host)| format!("hosts/{host}"));
            deployments.chain(clusters).chain(hosts).take(WAITING_ON_MAX).collect()
        }
        Key::Host(tenant, host) => {
            let jobs = state.jobs_on(tenant, host).map(|(key, _)| format!("jobs/{key}"));
            // Only its agent can delete a volume.
            let row = state.host(tenant, host);
            let is_given_up = row.is_none_or(|row| {
                let is_forced = row.meta.deletion.as_ref().is_some_and(|deletion| deletion.force);
                row.state == HostState::Untrusted || is_forced && !row.is_connected()
            });
            let volumes = state
                .volumes_on(tenant, host)
                .filter(|(_, volume)| volume.deleting && !is_given_up);
            let tasks = state.tasks_on(tenant, host).map(|(key, _)| key.owner.to_string());
            // Volumes can move without a job, and jobs that have moved may come back.
            let moves = row.into_iter().flat_map(|row| row.moves.iter());
            let moves = moves.filter(|open| {
                // A move from below level 18 may have outlasted its cluster.
                let part = (tenant.clone(), open.deployment.clone(), open.cluster.clone());
                open.origin() == host
                    && !is_given_up
                    && !state.is_before(18)
                    && state.deployment_clusters.contains(&part)
            });
            jobs.chain(tasks)
                .chain(moves.map(|own| format!("deployments/{}", own.deployment)))
                .chain(volumes.map(|(key, _)| format!("volumes/{key}")))
                .take(WAITING_ON_MAX)
                .collect()
        }
        Key::Cluster(tenant, cluster) => {
            let deployments = state.deployments_on(tenant, cluster);
            deployments
                .map(|deployment| format!("deployments/{deployment}"))
                .take(WAITING_ON_MAX)
                .collect()
        }
        Key::Deployment(tenant, deployment) => {
            let parts = state.deployment_clusters_of(tenant, deployment);
            let parts = parts.map(|((_, _, cluster), _)| format!("clusters/{cluster}"));
            parts.take(WAITING_ON_MAX).collect()
        }
        _ => Vec::new(),
    }
}
