//! Keeps the values of labels whose rollout has failed out of later generations, until an operator asks for them.

use crate::{
    DeploymentCluster, Event, FailedValues, Name, RolloutPhase,
    decide::{Decided, Decision},
    state::index::DeploymentClusterKey,
};
use std::collections::BTreeSet;

impl Decision<'_> {
    /// Blames the values that were new on the cluster where an update of the same spec has failed, on all clusters that have them.
    pub(in crate::decide) fn note_failed_values(&mut self, tenant: &Name, name: &Name) {
        if self.is_before(16) {
            return;
        }
        let state = &self.state;
        let Some(row) = state.deployment(tenant, name) else { return };
        let held = row.rollout.as_deref().filter(|rollout| {
            rollout.phase == RolloutPhase::Held && row.spec.runs_like(row.stable_spec())
        });
        let Some(rollout) = held else { return };
        let new_on = |(at, part): (&DeploymentClusterKey, &DeploymentCluster)| -> FailedValues {
            let kept = &part.kept_labels;
            let proven = kept.pinned.get(&rollout.stable).into_iter().flatten();
            let new = proven.filter_map(|(key, was)| {
                let pin = kept.pinned.get(&row.workload_revision).and_then(|pins| pins.get(key));
                let tried = pin.map(String::as_str).or(key.value(state, (tenant, &at.2), kept))?;
                (tried != was).then(|| (key.clone(), tried.to_owned()))
            });
            new.collect()
        };
        let parts = || state.deployment_clusters_of(tenant, name);
        let origin = parts().find(|(at, _)| rollout.failed_on().as_ref() == Some(&at.2));
        let Some(blamed) = origin.map(new_on) else { return };
        let blamed: BTreeSet<_> = blamed.iter().map(|(key, value)| (key.name(), value)).collect();
        let events = parts().filter_map(|(at, part)| {
            let mut kept = part.kept_labels.0.clone();
            let new = new_on((at, part)).into_iter();
            kept.failed.extend(new.filter(|(key, value)| blamed.contains(&(key.name(), value))));
            let failed = kept.still_failed(state, at);
            let (tenant, deployment, cluster) = at.clone();
            (failed != *part.kept_labels.failed).then_some(Event::ValuesFailed {
                tenant,
                deployment,
                cluster,
                failed,
            })
        });
        for event in events.collect::<Vec<_>>() {
            self.emit(event);
        }
    }

    /// Forgets the failures of values that the labels no longer have. Returns whether there were any.
    pub(super) fn forget_failed_values(&mut self, at: &DeploymentClusterKey) -> bool {
        let Some(part) = self.state.deployment_clusters.get(at) else { return false };
        let kept = &part.kept_labels;
        let failed = kept.still_failed(&self.state, at);
        if failed == *kept.failed {
            return false;
        }
        // An earlier command of the batch may have begun a generation without them.
        let mut pinned = kept.pinned.0.clone();
        if let Some(pins) = pinned.get_mut(&self.context.revision) {
            pins.retain(|key, _| failed.contains_key(key) || !kept.failed.contains_key(key));
        }
        pinned.retain(|_, pins| !pins.is_empty());
        if pinned != *kept.pinned {
            let (tenant, deployment, cluster) = at.clone();
            self.emit(Event::ValuesPinned { tenant, deployment, cluster, pinned });
        }
        let (tenant, deployment, cluster) = at.clone();
        self.emit(Event::ValuesFailed { tenant, deployment, cluster, failed });
        true
    }

    /// The events that give this command's revision the working values in the place of failed ones.
    pub(in crate::decide) fn working_values(&self, tenant: &Name, name: &Name) -> Vec<Event> {
        if self.is_before(16) {
            return Vec::new();
        }
        let row = self.state.deployment(tenant, name).filter(|row| {
            row.workload_revision != self.context.revision
                && (!row.spec.on_clusters.is_empty()
                    || row.rollout.is_some()
                    || self.state.uses_labels(tenant, row))
        });
        let Some(row) = row else { return Vec::new() };
        let events = self.state.deployment_clusters_of(tenant, name).filter_map(|(at, part)| {
            let working = self.state.working_values(row, (at, part));
            (!working.is_empty()).then(|| {
                let mut pinned = self.used_pins(at, row, part.kept_labels.pinned.0.clone());
                pinned.insert(self.context.revision, working);
                let (tenant, deployment, cluster) = at.clone();
                Event::ValuesPinned { tenant, deployment, cluster, pinned }
            })
        });
        events.collect()
    }

    /// Changes a deployment without trying its failed values again.
    pub(in crate::decide) fn with_working_values(
        &mut self,
        (tenant, name): (&Name, &Name),
        apply: impl FnOnce(&mut Self) -> Decided,
    ) -> Decided {
        // They come first, because the choice of the first wave depends on them.
        self.working_values(tenant, name).into_iter().for_each(|event| self.emit(event));
        apply(self)
    }
}
