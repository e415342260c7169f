//! The visible rows of clusters and of everything on them.

use super::{Narrowing, shared_meta};
use crate::{
    Cluster, DeploymentCluster, Host, Job, JobKey, Key, Meta, Name, PendingWork, Row, Slot, Status,
    TaskKey, TaskOwner, TaskPart, Tenant, Work, evolve::deleting_text,
};
use std::sync::Arc;

/// Leaves out the resources that a deletion waits for. They may belong to hidden deployments.
fn hide_blockers(meta: &mut Meta, status: &mut Status) {
    meta.deletion.iter_mut().for_each(|deletion| deletion.waiting_on.clear());
    if let Some(text) = deleting_text(meta) {
        status.text = text;
    }
}

fn without_name(text: &str, name: &str) -> String {
    let is_gap = |c: char| !c.is_ascii_alphanumeric() && c != '-';
    let masked = text.split_inclusive(is_gap).map(|word| {
        let is_name = word.trim_end_matches(is_gap) == name;
        if is_name { word.replace(name, "(hidden)") } else { word.to_owned() }
    });
    masked.collect()
}

impl<'a> Narrowing<'a> {
    /// Whether a cluster is permitted as a whole, or has a permitted deployment.
    pub(super) fn shows(self, cluster: &Cluster) -> bool {
        self.limits.iter().filter(|limit| limit.selects(cluster)).any(|limit| {
            let has = |name: &Name| self.has_part(name, &cluster.meta.name);
            limit.deployments.is_empty() || limit.deployments.iter().any(has)
        })
    }

    /// A visible cluster.
    pub(super) fn cluster(self, name: &Name) -> Option<&'a Cluster> {
        self.whole.cluster(self.tenant, name).filter(|cluster| self.shows(cluster))
    }

    fn has_part(self, deployment: &Name, cluster: &Name) -> bool {
        let at = (self.tenant.clone(), deployment.clone(), cluster.clone());
        self.whole.deployment_clusters.contains(&at)
    }

    /// A visible cluster on which a deployment is permitted.
    fn place(self, deployment: &Name, cluster: &Name) -> Option<&'a Cluster> {
        self.cluster(cluster).filter(|row| self.limits.permits(row, deployment))
    }

    /// Whether hosts that have left a cluster stay visible for a deployment, whose rollout waits for them.
    fn shows_former_hosts(self, deployment: &Name, cluster: &Name) -> bool {
        self.limits.permits_deployment(deployment) && self.has_part(deployment, cluster)
    }

    /// Whether that which a deployment has on a host for a cluster is visible.
    fn shows_on(self, deployment: &Name, cluster: &Name, host: &Name) -> bool {
        self.place(deployment, cluster).is_some_and(|row| row.spec.members.contains(host))
            || self.shows_former_hosts(deployment, cluster)
    }

    /// Masks the hosts that have left a cluster. A status names one for as long as a job waits for its data.
    fn hide_former_hosts(self, deployment: &Name, cluster: &Name, text: &mut String) {
        for (key, _) in self.whole.volumes_in(self.tenant, deployment, cluster) {
            if text.contains(key.host.as_str()) && !self.shows_on(deployment, cluster, &key.host) {
                *text = without_name(text, key.host.as_str());
            }
        }
    }

    fn shows_task(self, key: &TaskKey) -> bool {
        let Some(cluster) = self.cluster(&key.cluster) else { return false };
        let is_here =
            |name: &Name| self.limits.permits(cluster, name) && self.has_part(name, &key.cluster);
        let is_permitted = match &key.owner {
            TaskOwner::Deployment(name) => is_here(name),
            TaskOwner::Task(_) | TaskOwner::Database(_) => {
                let mut users = self.inputs.iter().filter(|(_, all)| all.contains(&key.owner));
                self.limits.permits_cluster(cluster) || users.any(|(name, _)| is_here(name))
            }
        };
        is_permitted
            && !matches!(&key.part, TaskPart::Host(host) if !cluster.spec.members.contains(host))
    }

    /// The visible form of a row, except for deployments and shared rows.
    pub(super) fn site_row(self, key: &Key) -> Option<Row> {
        let row = self.whole.row(key)?;
        match key {
            Key::Tenant(name) => {
                Some(Row::Tenant(Arc::new(self.tenant_row(self.whole.tenants.get(name)?))))
            }
            Key::Host(tenant, name) => {
                Some(Row::Host(Arc::new(self.host(self.whole.host(tenant, name)?)?)))
            }
            Key::Cluster(_, name) => {
                let mut row = self.cluster(name)?.clone();
                if !self.limits.permits_cluster(&row) {
                    hide_blockers(&mut row.meta, &mut row.status);
                }
                Some(Row::Cluster(Arc::new(row)))
            }
            Key::DeploymentCluster(_, deployment, cluster) => {
                self.place(deployment, cluster)?;
                match row {
                    Row::DeploymentCluster(part) if !self.limits.permits_deployment(deployment) => {
                        let mut part = without_waves(&part);
                        let Status { text, last_error, .. } = &mut part.status;
                        for text in last_error.iter_mut().chain([text]) {
                            self.hide_former_hosts(deployment, cluster, text);
                        }
                        Some(Row::DeploymentCluster(Arc::new(part)))
                    }
                    row => Some(row),
                }
            }
            Key::Job(key) => Some(Row::Job(Arc::new(self.job(key, self.whole.jobs.get(key)?)?))),
            Key::Volume(key) => {
                let shows = |host: &Name| self.shows_on(&key.deployment, &key.cluster, host);
                let mut volume = self.whole.volumes.get(key).filter(|_| shows(&key.host))?.clone();
                volume.left_on = volume.left_on.take().filter(shows);
                Some(Row::Volume(Arc::new(volume)))
            }
            Key::Task(key) => {
                let mut task = self.whole.tasks.get(key).filter(|_| self.shows_task(key))?.clone();
                // The spec that a freeze keeps names all its targets.
                task.frozen.iter_mut().for_each(|frozen| frozen.spec = None);
                Some(Row::Task(Arc::new(task)))
            }
            Key::TaskRun(key, _) => self.shows_task(key).then_some(row),
            Key::Backup(key) => {
                let members = &self.place(&key.deployment, &key.cluster)?.spec.members;
                let has_part = self.has_part(&key.deployment, &key.cluster);
                (has_part && members.contains(&key.host)).then_some(row)
            }
            Key::Deployment(..)
            | Key::Image(..)
            | Key::Package(..)
            | Key::Object(..)
            | Key::Binding(..)
            | Key::Token(_)
            | Key::Node(_)
            | Key::Tombstone(..)
            | Key::Request(_)
            | Key::RemovedNode(_)
            | Key::Frozen(..)
            | Key::Content(..)
            | Key::Release(_)
            | Key::Run(_)
            | Key::Alert(_)
            | Key::Delivery(..)
            | Key::Provider(_)
            | Key::Sync(..)
            | Key::ClusterList(..) => None,
        }
    }

    /// The tenant, with only the pending work for which a wholly permitted deployment waits.
    fn tenant_row(self, row: &Tenant) -> Tenant {
        let has_whole = self.limits.iter().any(|limit| !limit.has_selector());
        let is_awaited = |work: &&Work| match work.deployment() {
            Some(name) => self.limits.permits_deployment(name),
            None => has_whole && **work == Work::Labels,
        };
        let pending = row.pending.as_deref().map(|all| PendingWork {
            items: all.items.iter().chain(&all.later).filter(is_awaited).cloned().collect(),
            ..PendingWork::default()
        });
        let (mut meta, mut status) = (shared_meta(&row.meta), row.status.clone());
        hide_blockers(&mut meta, &mut status);
        Tenant {
            meta,
            display_name: row.display_name.clone(),
            status,
            pending: pending.filter(|own| !own.items.is_empty()).map(Box::new).into(),
            thefts: Default::default(),
        }
    }

    fn job(self, key: &JobKey, job: &Job) -> Option<Job> {
        self.place(&key.deployment, &key.cluster)?;
        let shows = |host: &Name| self.shows_on(&key.deployment, &key.cluster, host);
        if matches!(&key.slot, Slot::Host(host) if !shows(host)) {
            return None;
        }
        let mut job = job.clone();
        job.placements.retain(|copy| shows(&copy.host));
        job.data_on = job.data_on.take().filter(shows);
        job.last_exec.take_if(|exec| !shows(&exec.host));
        let held = job.held.iter_mut().map(|held| &mut held.text);
        for text in job.trouble.iter_mut().map(|trouble| &mut trouble.text).chain(held) {
            self.hide_former_hosts(&key.deployment, &key.cluster, text);
        }
        Some(job)
    }

    fn host(self, row: &Host) -> Option<Host> {
        let (whole, tenant, name) = (self.whole, self.tenant, &row.meta.name);
        let here = whole.cluster_of(tenant, name).and_then(|cluster| self.cluster(cluster));
        let is_leaving = || {
            let jobs = whole.jobs_on(tenant, name).map(|(key, _)| (&key.deployment, &key.cluster));
            let volumes = whole.volumes_on(tenant, name);
            jobs.chain(volumes.map(|(key, _)| (&key.deployment, &key.cluster)))
                .any(|(deployment, cluster)| self.shows_former_hosts(deployment, cluster))
        };
        let mut row = (here.is_some() || is_leaving()).then(|| row.clone())?;
        let shows = |deployment: &Name, cluster: &Name, host: &Name| {
            let is_local = |own: &Cluster| {
                own.meta.name == *cluster
                    && own.spec.members.contains(host)
                    && self.limits.permits(own, deployment)
            };
            self.limits.permits_deployment(deployment) || here.is_some_and(is_local)
        };
        let shows_job = |job: &JobKey| shows(&job.deployment, &job.cluster, name);
        let is_whole = here.is_some_and(|cluster| self.limits.permits_cluster(cluster));
        // A new field has to be listed here: the ignored ones are about the machine alone.
        #[rustfmt::skip]
        let Host {
            meta, status, freed_ports, forwards, newer_jobs, moves, joined_with, runs,
            site: _, zone: _, state: _, cordoned: _, declared_lost: _, replaceable: _, agent_key: _,
            contact: _, capacity: _, capacity_revision: _, drivers: _, fenced: _, facts: _,
            agent: _, draining: _, inherited: _, metered: _, waited_ms: _,
            reported_for: _, routes_at: _, fingerprint: _, readmission: _, outages: _, replaced: _,
            succession: _, sends_data: _, is_outdated: _,
        } = &mut row;
        hide_blockers(meta, status);
        freed_ports.retain(|port| shows_job(&port.job));
        forwards.retain(|forward| forward.job.as_ref().map_or(is_whole, shows_job));
        newer_jobs.retain(|job| shows_job(&job.key));
        moves.retain(|own| {
            [&own.from, &own.to].into_iter().all(|host| shows(&own.deployment, &own.cluster, host))
        });
        for check in runs.iter_mut().filter_map(|run| run.check.0.as_mut()) {
            check.unhealthy.retain(shows_job);
        }
        joined_with.0 = None;
        Some(row)
    }
}

/// A deployment on a cluster, without its place among the other clusters.
fn without_waves(part: &DeploymentCluster) -> DeploymentCluster {
    DeploymentCluster {
        targeted: part.targeted,
        num_partitions: part.num_partitions.clone(),
        state: part.state,
        counts: part.counts,
        status: part.status.clone(),
        runs: part.runs,
        awaited: (*part.awaited && part.counts.running < part.counts.total).into(),
        wave: (*part.wave).min(1).into(),
        queued: part.queued.clone(),
        pinned: part.pinned.clone(),
        pinned_periods: Default::default(),
        restart: part.restart.clone(),
        kept_labels: part.kept_labels.clone(),
        label_note: part.label_note.clone(),
        slow: part.slow,
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn only_the_whole_name_of_a_former_host_is_masked() {
        let text = super::without_name("host h1 has its data, not h1-b: `muster drain h1`", "h1");
        assert_eq!(text, "host (hidden) has its data, not h1-b: `muster drain (hidden)`");
    }
}
