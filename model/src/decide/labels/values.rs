//! Pins the values of placeholders whose labels a command changes.
//!
//! One command may relabel many hosts, and a cluster twice. So the values are noted before each such event, and compared
//! once afterwards.

use crate::{
    Deployment, DeploymentSpec, Event, Job, KeptLabels, Name, PinnedValues, PlantedBug, Revision,
    State, TaskKey, Workload,
    decide::Decision,
    evolve::{started, started_task},
    placeholder::LabelSources,
    state::index::DeploymentClusterKey,
};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

/// The values of placeholders before the present command changed labels.
#[derive(Default)]
pub(in crate::decide) struct EarlierValues {
    parts: BTreeMap<DeploymentClusterKey, PinnedValues>,
    /// Without their pins, so that they show which labels have changed.
    schedules: BTreeMap<TaskKey, PinnedValues>,
}

/// The cluster whose labels an event changes, or those of one of its hosts.
#[derive(Clone, Copy)]
struct Relabelled<'a> {
    state: &'a State,
    tenant: &'a Name,
    cluster: &'a Name,
    host: Option<&'a Name>,
}

impl<'a> Relabelled<'a> {
    fn by(state: &'a State, event: &'a Event) -> Option<Self> {
        let (tenant, cluster, host) = match event {
            Event::ClusterInherits { tenant, cluster, .. } => (tenant, cluster, None),
            Event::HostInherits { tenant, host, .. } => {
                (tenant, state.cluster_of(tenant, host)?, Some(host))
            }
            Event::ClusterApplied { tenant, written, spec } => {
                state
                    .cluster(tenant, &written.name)
                    .filter(|row| row.meta.labels != written.labels || row.spec != *spec)?;
                (tenant, &written.name, None)
            }
            Event::HostApplied { tenant, written, .. } => {
                let host = &written.name;
                state.host(tenant, host).filter(|row| row.meta.labels != written.labels)?;
                (tenant, state.cluster_of(tenant, host)?, Some(host))
            }
            _ => return None,
        };
        Some(Self { state, tenant, cluster, host })
    }

    /// The workloads that the jobs of a deployment have here, may get, or may return to. None before its first start.
    fn workloads(self, at: &DeploymentClusterKey, row: &Deployment) -> Vec<Arc<Workload>> {
        let Self { state, tenant, cluster, host } = self;
        let jobs = || state.jobs_of_deployment_cluster(tenant, &at.1, cluster).map(|(_, job)| job);
        if !jobs().any(Job::has_had_host) {
            return Vec::new();
        }
        // A host that is away may be several specs behind.
        let mut all = match host {
            Some(host) => {
                let own = state.jobs_on(tenant, host).filter(|(key, _)| key.deployment == at.1);
                started(own.map(|(_, job)| job))
            }
            None => started(jobs()),
        };
        let of_specs = row.specs().flat_map(|(revision, ..)| state.workloads_on(at, row, revision));
        all.extend(of_specs.map(|(_, workload)| workload));
        all
    }

    /// Adds the present values of a workload, unless an earlier event has done so.
    fn note(self, workload: &Workload, kept: &KeptLabels, noted: &mut PinnedValues) {
        let Self { state, tenant, cluster, host } = self;
        let sources = LabelSources {
            cluster: state.cluster(tenant, cluster),
            host: host.and_then(|host| state.host(tenant, host)),
            kept: Some(kept),
        };
        let revision = workload.spec_revision;
        for (key, value) in state.values_at(tenant, (workload, revision), sources) {
            noted.entry(revision).or_default().entry(key).or_insert(value);
        }
    }
}

/// The pins that preserve the `earlier` values. The revision `newest` waits for a missing label instead, because a pin
/// would begin a rollout that cannot end.
fn pins_after(
    state: &State,
    place: (&Name, &Name),
    kept: &KeptLabels,
    earlier: PinnedValues,
    newest: Option<Revision>,
) -> PinnedValues {
    let mut all = kept.pinned.0.clone();
    for (revision, values) in earlier {
        let pins = all.entry(revision).or_default();
        for (key, was) in values {
            match key.value(state, place, kept) {
                Some(now) if now == was => drop(pins.remove(&key)),
                None if Some(revision) == newest => {}
                _ => drop(pins.insert(key, was)),
            }
        }
    }
    all.retain(|_, pins| !pins.is_empty());
    all
}

impl Decision<'_> {
    /// Notes the values that an event is about to change.
    pub(in crate::decide) fn note_values(&mut self, event: &Event) {
        if self.is_before(16) {
            return;
        }
        let Some(place) = Relabelled::by(&self.state, event) else { return };
        if PlantedBug::RelabelAtOnce.is_planted() {
            return;
        }
        let Relabelled { state, tenant, cluster, host } = place;
        let now = self.revision_of_labels(tenant);
        for name in state.deployments_on(tenant, cluster) {
            let Some(row) = state.deployment(tenant, name) else { continue };
            let Some(part) = state.target(tenant, row, cluster) else { continue };
            let at = (tenant.clone(), name.clone(), cluster.clone());
            let workloads = place.workloads(&at, row);
            let noted = self.earlier_values.parts.entry(at).or_default();
            for workload in workloads.iter().filter(|workload| workload.spec_revision != now) {
                place.note(workload, &part.kept_labels, noted);
            }
        }
        let targets = match host {
            Some(host) => state.index.tasks.by_host.get(&(tenant.clone(), host.clone())),
            None => state.index.tasks.live.get(&(tenant.clone(), cluster.clone())),
        };
        for key in targets.into_iter().flatten() {
            // The search for a freeze reads all windows, so it comes last.
            if let Some((row, workload)) = state.tasks.get(key).zip(started_task(state, key))
                && !state.placeholders(tenant, &workload).is_empty()
                && self.freeze_of_schedule(key).is_some()
            {
                let noted = self.earlier_values.schedules.entry(key.clone()).or_default();
                let mut unpinned = row.kept_labels.0.clone();
                unpinned.pinned.clear();
                place.note(&workload, &unpinned, noted);
            }
        }
    }

    /// Pins the noted values that have changed, and begins the rollouts of the new ones.
    pub(in crate::decide) fn pin_values(&mut self) {
        let EarlierValues { parts, schedules } = std::mem::take(&mut self.earlier_values);
        for (at, earlier) in parts {
            let is_corrected = self.forget_failed_values(&at);
            if let Some(pinned) = self.new_pins(&at, earlier) {
                let (tenant, deployment, cluster) = at.clone();
                self.emit(Event::ValuesPinned { tenant, deployment, cluster, pinned });
            } else if !is_corrected {
                continue;
            }
            self.roll_out_labels(&at.0, &at.1, Some(&at.2));
        }
        for (key, mut earlier) in schedules {
            let Some(mut row) = self.state.tasks.get(&key).cloned() else { continue };
            let place = (&key.tenant, &key.cluster);
            for (revision, pins) in row.kept_labels.pinned.iter() {
                earlier.entry(*revision).or_default().extend(pins.clone());
            }
            row.kept_labels.pinned.0 =
                pins_after(&self.state, place, &row.kept_labels, earlier, None);
            self.store_target(&key, row);
        }
    }

    /// [`Decision::pin_values`] for a change that overrides freezes: its schedules take the new values at once.
    pub(in crate::decide) fn pin_values_urgently(&mut self) {
        for (key, earlier) in std::mem::take(&mut self.earlier_values.schedules) {
            let Some(mut row) = self.state.tasks.get(&key).cloned() else { continue };
            let (place, kept) = ((&key.tenant, &key.cluster), row.kept_labels.0.clone());
            row.kept_labels.pinned.retain(|revision, pins| {
                pins.retain(|pin, _| {
                    let was = earlier.get(revision).and_then(|values| values.get(pin));
                    was.is_none_or(|was| pin.value(&self.state, place, &kept) == Some(was.as_str()))
                });
                !pins.is_empty()
            });
            self.store_target(&key, row);
        }
        self.pin_values();
    }

    /// The pins of a deployment on a cluster, if they change. Those of revisions that no job can get are dropped then.
    fn new_pins(&self, at: &DeploymentClusterKey, earlier: PinnedValues) -> Option<PinnedValues> {
        let (state, (tenant, name, cluster)) = (&self.state, at);
        let row = state.deployment(tenant, name)?;
        let kept = &state.target(tenant, row, cluster)?.kept_labels;
        let newest = Some(row.workload_revision);
        let pinned = pins_after(state, (tenant, cluster), kept, earlier, newest);
        (pinned != *kept.pinned).then(|| self.used_pins(at, row, pinned))
    }

    /// The pins of the revisions that a job can get.
    pub(super) fn used_pins(
        &self,
        at: &DeploymentClusterKey,
        row: &Deployment,
        mut pinned: PinnedValues,
    ) -> PinnedValues {
        let jobs = self.state.jobs_of_deployment_cluster(&at.0, &at.1, &at.2).map(|(_, job)| job);
        let of_jobs = started(jobs).into_iter().map(|workload| workload.spec_revision);
        let used: BTreeSet<_> = row.specs().map(|(at, ..)| at).chain(of_jobs).collect();
        pinned.retain(|revision, _| used.contains(revision));
        pinned
    }

    /// The events that keep clusters on their values in the restart `spec`.
    pub(super) fn values_of_restart(
        &self,
        tenant: &Name,
        row: &Deployment,
        spec: &DeploymentSpec,
    ) -> Vec<Event> {
        self.carried_values(tenant, row, |runs| {
            [runs, row.workload_revision]
                .into_iter()
                .find(|revision| row.spec_at(*revision).1.runs_like(spec))
        })
    }

    /// The same for a return to an earlier generation, unless the labels have changed in the same command.
    pub(in crate::decide) fn values_of_rollback(
        &self,
        tenant: &Name,
        name: &Name,
        spec: &DeploymentSpec,
    ) -> Vec<Event> {
        let row = self.state.deployment(tenant, name).filter(|row| {
            row.workload_revision != self.context.revision
                && row.revisions.iter().any(|earlier| earlier.spec.runs_like(spec))
        });
        let stable = row.and_then(|row| Some((row, row.rollout.as_ref()?.stable)));
        stable
            .map(|(row, stable)| self.carried_values(tenant, row, |_| Some(stable)))
            .unwrap_or_default()
    }

    /// The events that give this command's revision the pins of another, which `source` chooses by the one that a cluster runs.
    fn carried_values(
        &self,
        tenant: &Name,
        row: &Deployment,
        source: impl Fn(Revision) -> Option<Revision>,
    ) -> Vec<Event> {
        let parts = self.state.deployment_clusters_of(tenant, &row.meta.name);
        let parts = parts.filter(|(_, part)| !part.kept_labels.pinned.is_empty());
        let events = parts.filter_map(|(at, part)| {
            let like = source(row.revision_on(part))?;
            let mut pinned = part.kept_labels.pinned.0.clone();
            pinned.insert(self.context.revision, pinned.get(&like)?.clone());
            let (tenant, deployment, cluster) = at.clone();
            Some(Event::ValuesPinned { tenant, deployment, cluster, pinned })
        });
        events.collect()
    }
}
