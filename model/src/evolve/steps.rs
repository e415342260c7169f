//! Events about recorded work, and the changes of clusters that may wait for a step.

use super::StateWriter;
use crate::{DeploymentWork, Name, PartChange, PendingWork, Work, WorkCursor, WorkEvent};
use std::{
    collections::{BTreeMap, BTreeSet},
    mem::take,
};

impl StateWriter<'_> {
    pub(super) fn work_changed(&mut self, event: &WorkEvent) {
        match event {
            WorkEvent::Added { tenant, work } => self.add_work(tenant, [work.clone()].into()),
            WorkEvent::Advanced { tenant, to } => self.work_advanced(tenant, to),
            WorkEvent::Done { tenant } => self.work_done(tenant),
        }
    }

    /// Changes a deployment on some of its clusters: in the coming steps if it has any, otherwise now.
    pub(super) fn change_parts(
        &mut self,
        (tenant, deployment): (&Name, &Name),
        changes: Vec<(Name, PartChange)>,
    ) {
        if changes.is_empty() || !self.state.is_in_steps(tenant, deployment) {
            for (cluster, change) in changes {
                self.apply_to_part((tenant.clone(), deployment.clone(), cluster), &change);
            }
            return;
        }
        let mut groups: BTreeMap<PartChange, BTreeSet<Name>> = BTreeMap::new();
        for (cluster, change) in changes {
            groups.entry(change).or_default().insert(cluster);
        }
        let items = groups.into_iter().map(|(change, clusters)| {
            Work::of(deployment, DeploymentWork::Parts(change, clusters.into()))
        });
        self.add_work(tenant, items.collect());
    }

    fn add_work(&mut self, tenant: &Name, items: BTreeSet<Work>) {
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
        let is_reached =
            |cluster: &Name| !matches!(to, WorkCursor::Cluster(last) if cluster > last);
        for mut work in take(&mut pending.items) {
            if let Work::Deployment(deployment, DeploymentWork::Parts(change, clusters)) = &mut work
            {
                for cluster in clusters.take_reached(is_reached).iter().cloned() {
                    self.apply_to_part((tenant.clone(), deployment.clone(), cluster), change);
                }
            }
            pending.items.insert(work);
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
        let changed = done.iter().filter_map(|work| match work {
            Work::Deployment(name, DeploymentWork::Parts(..)) => Some(name),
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
