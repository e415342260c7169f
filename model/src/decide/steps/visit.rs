//! Takes the steps of recorded work.

use super::chunk::Chunk;
use crate::{
    DeploymentWork, Event, Key, Name, VolumeKey, Work, WorkCursor, WorkEvent,
    decide::{Decided, Decision, done},
};
use std::collections::BTreeSet;

impl Decision<'_> {
    /// The number of the step lets several nodes drive the same work: only the first proposal of each step counts.
    pub(in crate::decide) fn continue_work(
        &mut self,
        tenant: &Name,
        step: u32,
        rows: u32,
    ) -> Decided {
        let is_next = self.state.pending_work(tenant).is_some_and(|pending| pending.steps == step);
        if is_next {
            self.steps.limit(rows);
            self.take_step(tenant);
        }
        done("", is_next)
    }

    /// Finishes all work of a tenant. The rest of the command defers nothing.
    pub(in crate::decide) fn at_once(&mut self, tenant: &Name) {
        self.steps.rows = None;
        while self.state.pending_work(tenant).is_some() {
            self.take_step(tenant);
        }
    }

    fn take_step(&mut self, tenant: &Name) {
        let Some(pending) = self.state.pending_work(tenant) else { return };
        let chunk = Chunk::next(&self.state, tenant, pending, self.steps.at_most(usize::MAX));
        // `evolve` carries out the changes of parts.
        let items = pending.items.iter().map(|work| match work {
            Work::Deployment(name, DeploymentWork::Parts { .. }) => {
                Work::of(name, DeploymentWork::Summaries)
            }
            other => other.clone(),
        });
        let items: BTreeSet<Work> = items.collect();
        let to = chunk.to.clone();
        self.emit(Event::Work(Box::new(WorkEvent::Advanced { tenant: tenant.clone(), to })));
        for work in &items {
            self.work_on(tenant, work, &chunk.clusters);
        }
        // Together, so that providers come after their users.
        let retargeted: Vec<Name> = items.iter().filter_map(Work::retargeted).cloned().collect();
        for cluster in &chunk.clusters {
            self.retarget_on(tenant, retargeted.clone(), cluster);
        }
        for host in &chunk.hosts {
            items.iter().for_each(|work| self.work_on_host(tenant, work, host));
        }
        self.pin_values();
        if chunk.to == WorkCursor::End {
            self.emit(Event::Work(Box::new(WorkEvent::Done { tenant: tenant.clone() })));
            self.conclude(tenant, &items);
        }
    }

    /// Does one piece of work on the clusters of a step.
    fn work_on(&mut self, tenant: &Name, work: &Work, clusters: &[Name]) {
        match work {
            Work::Labels => clusters.iter().for_each(|name| self.hand_down_labels(tenant, name)),
            Work::Deployment(name, DeploymentWork::Summaries) => {
                for cluster in clusters {
                    let at = (tenant.clone(), name.clone(), cluster.clone());
                    if self.state.deployment_clusters.contains(&at) {
                        self.state.dirty.deployment_clusters.insert(at);
                    }
                }
            }
            Work::Deployment(name, DeploymentWork::Orders) => {
                clusters.iter().for_each(|cluster| self.release_orders_on(tenant, name, cluster));
            }
            Work::Deployment(..) => {}
            Work::Deletion => {
                for cluster in clusters {
                    self.request_deletion(Key::Cluster(tenant.clone(), cluster.clone()), false);
                }
            }
            Work::Task(owner, pass) => self.pass_task((tenant, owner), *pass, clusters),
            Work::TaskReview => self.review_tasks_in(tenant, clusters),
            Work::Migrations(deployment, name) => {
                for cluster in clusters {
                    self.repeat_on((tenant, deployment), Some(cluster), name.as_ref());
                }
            }
            Work::Operation(name) => self.queue_in(tenant, name, Some(clusters)),
            Work::OperationEnd(uid) => self.skip_in(tenant, *uid, Some(clusters)),
        }
    }

    fn work_on_host(&mut self, tenant: &Name, work: &Work, host: &Name) {
        if *work == Work::Labels {
            self.inherit_from_site(tenant, host);
        } else if *work == Work::Deletion {
            // The deletion of the host waits only for the volumes that are being deleted.
            self.delete_volumes_on((tenant, host), None);
            self.request_deletion(Key::Host(tenant.clone(), host.clone()), false);
        } else if let Work::Deployment(name, DeploymentWork::Volumes) = work {
            self.delete_volumes_on((tenant, host), Some(name));
        }
    }

    fn delete_volumes_on(&mut self, (tenant, host): (&Name, &Name), deployment: Option<&Name>) {
        let kept = self.state.volumes_on(tenant, host).filter(|(key, copy)| {
            !copy.deleting && deployment.is_none_or(|name| key.deployment == *name)
        });
        let keys: Vec<VolumeKey> = kept.map(|(key, _)| key.clone()).collect();
        keys.into_iter().for_each(|key| self.request_volume_deletion(key));
    }

    /// Does what has waited for the end of a pass.
    fn conclude(&mut self, tenant: &Name, items: &BTreeSet<Work>) {
        for work in items {
            match work {
                Work::Task(owner, pass) => self.end_task_pass((tenant, owner), *pass),
                Work::Operation(name) => self.queue_in(tenant, name, None),
                Work::OperationEnd(uid) => self.skip_in(tenant, *uid, None),
                _ => {}
            }
        }
        for name in self.state.concerned_by(tenant, items) {
            if self.state.deployment(tenant, &name).is_none_or(|row| row.meta.deletion.is_some()) {
                continue;
            }
            self.flag(tenant, &name);
            if items.contains(&Work::of(&name, DeploymentWork::Rollout)) {
                self.step_new_rollout(tenant, &name);
            }
            self.roll_out_labels(tenant, &name, None);
        }
    }
}
