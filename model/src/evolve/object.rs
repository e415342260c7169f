//! Events about resources of simple kinds.

use super::StateWriter;
use crate::{DatabaseRollout, Meta, Name, Object, ObjectKind, ObjectSpec, WrittenMeta};
use std::sync::Arc;

impl StateWriter<'_> {
    pub(super) fn database_stepped(
        &mut self,
        tenant: &Name,
        name: &Name,
        rollout: DatabaseRollout,
    ) {
        let at = (tenant.clone(), ObjectKind::Database, name.clone());
        let Some(mut row) = self.state.objects.get(&at).cloned() else { return };
        row.control.rollout.0 = rollout;
        row.meta.touch(self.context);
        self.state.objects.put(at, row);
    }

    pub(super) fn object_applied(
        &mut self,
        tenant: &Name,
        written: &WrittenMeta,
        spec: &ObjectSpec,
    ) {
        let at = (tenant.clone(), spec.kind(), written.name.clone());
        let before = self.state.objects.get(&at);
        let meta = Meta::written(before.map(|row| &row.meta), written, self.context);
        let previous = before.map(|row| row.previous.clone()).unwrap_or_default();
        let mut control = before.map(|row| row.control.clone()).unwrap_or_default();
        let is_new = before.is_none() || written.respecified;
        if is_new && matches!(at.1, ObjectKind::Task | ObjectKind::Database) {
            control.by = self.context.caller.to_string();
        }
        if let Some(ObjectSpec::Task(task)) = before.map(|row| &row.spec).filter(|was| *was != spec)
            && !self.is_before(16)
        {
            control.change.number += 1;
            control.change.before = Some(Arc::new(task.clone()));
        }
        let calendars =
            before.filter(|_| !is_new).map(|row| row.calendars.clone()).unwrap_or_default();
        let row = Object { meta, spec: spec.clone(), previous, control, calendars };
        self.state.put_object(at, Some(Arc::new(row)));
        if spec.kind() == ObjectKind::Secret {
            // Their notes may say that they wait for it.
            for (deployment, cluster) in self.state.sites_with_secret(tenant, &written.name) {
                self.state.dirty.deployment_clusters.insert((tenant.clone(), deployment, cluster));
            }
        }
    }
}
