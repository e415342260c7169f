//! Events about recorded work, and the changes of clusters that may wait for a step.

use super::StateWriter;
use crate::{DeploymentWork, Name, PartChange, PendingWork, Work, WorkCursor, WorkEvent};
use std::{collections::BTreeSet, mem::take};

impl StateWriter<'_> {
    pub(super) fn work_changed(&mut self, event: &WorkEvent) {
        match event {
            WorkEvent::Added { tenant, work } => self.add_work(tenant, work.clone()),
            WorkEvent::Advanced { tenant, to } => self.work_advanced(tenant, to),
            WorkEvent::Done { tenant } => self.work_done(tenant),
        }
    }

    /// Changes a deployment on some of its clusters: in the coming steps if it has any, otherwise now.
    pub(super) fn change_parts(
        &mut self,
        (tenant, deployment): (&Name, &Name),
        mut changes: Vec<(Name, PartChange)>,
    ) {
        if changes.is_empty() || !self.state.is_in_steps(tenant, deployment) {
            for (cluster, change) in changes {
                self.apply_to_part((tenant.clone(), deployment.clone(), cluster), &change);
            }
            return;
        }
        let is_wave = changes
            .iter()
            .any(|(_, change)| matches!(change, PartChange::Begin { .. } | PartChange::Queue(_)));
        // The sort is stable, so the changes of one cluster keep their order.
        changes.sort_by(|(a, _), (b, _)| a.cmp(b));
        let list = self.state.cluster_lists_of(tenant).next_back().map_or(0, |last| last + 1);
        self.state.cluster_lists.put((tenant.clone(), list), changes);
        self.add_work(tenant, Work::of(deployment, DeploymentWork::Parts { list, is_wave }));
    }

    fn add_work(&mut self, tenant: &Name, work: Work) {
        let items = BTreeSet::from([work]);
        self.mark_concerned(tenant, &items);
        let new = || PendingWork { since: self.context.revision, ..PendingWork::default() };
        let mut pending = self.state.pending_work(tenant).cloned().unwrap_or_else(new);
        let has_begun = pending.cursor != WorkCursor::Start;
        let pass = if has_begun { &mut pending.later } else { &mut pending.items };
        pass.extend(items);
        self.store_work(tenant, Some(pending));
    }

    fn work_advanced(&mut self, tenant: &Name, to: &WorkCursor) {
        let Some(mut pending) = self.state.pending_work(tenant).cloned() else { return };
        for work in &pending.items {
            let Work::Deployment(deployment, DeploymentWork::Parts { list, .. }) = work else {
                continue;
            };
            let row = self.state.cluster_lists.get_arc(&(tenant.clone(), *list));
            let Some(changes) = row.cloned() else { continue };
            let reached = pending.cursor.passed(&changes)..to.passed(&changes);
            for (cluster, change) in changes.get(reached).unwrap_or_default() {
                self.apply_to_part((tenant.clone(), deployment.clone(), cluster.clone()), change);
            }
        }
        (pending.cursor, pending.steps) = (to.clone(), pending.steps.wrapping_add(1));
        self.store_work(tenant, Some(pending));
    }

    fn work_done(&mut self, tenant: &Name) {
        let Some(mut pending) = self.state.pending_work(tenant).cloned() else { return };
        let done = std::mem::replace(&mut pending.items, take(&mut pending.later));
        pending.cursor = WorkCursor::Start;
        self.store_work(tenant, Some(pending).filter(|next| !next.items.is_empty()));
        self.mark_concerned(tenant, &done);
        for list in done.iter().filter_map(Work::cluster_list) {
            self.state.cluster_lists.remove(&(tenant.clone(), list));
        }
        let changed = done.iter().filter_map(|work| match work {
            Work::Deployment(name, DeploymentWork::Parts { .. }) => Some(name),
            _ => None,
        });
        for deployment in changed.collect::<BTreeSet<_>>() {
            self.note_first_wait(tenant, deployment);
        }
    }

    /// The status of a deployment says whether it is in steps.
    fn mark_concerned(&mut self, tenant: &Name, items: &BTreeSet<Work>) {
        let concerned = self.state.concerned_by(tenant, items).into_iter();
        self.state.dirty.deployments.extend(concerned.map(|name| (tenant.clone(), name)));
    }

    /// The revision of the tenant stays, because its users see no change.
    fn store_work(&mut self, tenant: &Name, pending: Option<PendingWork>) {
        let Some(mut row) = self.state.tenants.get(tenant).cloned() else { return };
        row.pending.0 = pending.map(Box::new);
        self.state.tenants.put(tenant.clone(), row);
    }
}
