//! Events about the pins of single clusters.

use super::{StateWriter, restart::copy_entry};
use crate::{
    Deployment, DeploymentSpec, Name, PinChange, PinnedPeriod, Revision, SitePin,
    deployment::pin::EndedPin, limits::PINNED_PERIODS_MAX, state::index::DeploymentClusterKey,
};

impl StateWriter<'_> {
    pub(super) fn pin_changed(&mut self, at: &DeploymentClusterKey, change: &PinChange) {
        let (tenant, name, cluster) = at;
        let Some(row) = self.state.deployment(tenant, name).cloned() else { return };
        let (revision, before) = (self.context.revision, row.pins.sites.get(cluster).cloned());
        match (change, before) {
            (PinChange::Set { generation, spec, takes_back, reason }, _) => {
                let pin = SitePin {
                    revision,
                    since: revision,
                    by: self.context.caller.to_string(),
                    at: self.context.time,
                    reason: reason.clone(),
                    takes_back: *takes_back,
                    urgent_revision: if takes_back.is_some() { revision } else { Revision(0) },
                    is_hurried: false,
                    renewal: None,
                    is_lifted: false,
                    failure: String::new(),
                };
                self.pin_spec(at, &row, pin, *generation, spec);
                self.begin_period(at, revision, spec);
            }
            (PinChange::Renewed(spec, renewal), Some(pin)) => {
                let generation = row.spec_at(pin.revision).0;
                let urgent_revision = if pin.is_hurried { revision } else { pin.urgent_revision };
                let renewal = Some(*renewal);
                let pin = SitePin { revision, urgent_revision, is_hurried: false, renewal, ..pin };
                self.pin_spec(at, &row, pin, generation, spec);
                // The period of a lifted pin has to include this revision.
                self.begin_period(at, revision, spec);
            }
            (PinChange::Proven, Some(pin)) => self.put_pin(at, SitePin { renewal: None, ..pin }),
            (PinChange::Hurried, Some(pin)) => {
                self.put_pin(at, SitePin { is_hurried: true, ..pin });
            }
            (PinChange::Lifted, Some(pin)) => {
                self.put_pin(at, SitePin { is_lifted: true, failure: String::new(), ..pin });
                self.end_period(at, revision);
            }
            (PinChange::Returned(failure), Some(pin)) => {
                let runs = pin.revision;
                self.put_pin(at, SitePin { is_lifted: false, failure: failure.clone(), ..pin });
                self.leave_rollout(at, runs);
                self.begin_period(at, revision, row.spec_at(runs).1);
            }
            (PinChange::Ended, pin) => {
                self.end_pin(at);
                if let Some(pin) = pin.filter(|pin| pin.is_lifted) {
                    self.remember_pin(at, &row, pin);
                }
            }
            (_, None) => {}
        }
    }

    /// Follows a cluster that has become a target, or has ceased to be one. It returns to its pin.
    pub(super) fn retarget_pin(&mut self, at: &DeploymentClusterKey, targeted: bool) {
        let (tenant, name, cluster) = at;
        let Some(row) = self.state.deployment(tenant, name) else { return };
        let Some(pin) = row.pins.sites.get(cluster) else { return };
        let (runs, since, spec) = (pin.revision, pin.since, row.spec_at(pin.revision).1.clone());
        if pin.is_lifted || targeted && !self.state.has_cluster(tenant, cluster, pin) {
            self.end_pin(at);
        } else if targeted {
            self.leave_rollout(at, runs);
            self.begin_period(at, since, &spec);
        }
    }

    fn put_pin(&mut self, (tenant, name, cluster): &DeploymentClusterKey, pin: SitePin) {
        self.change_deployment(tenant, name, |row| {
            row.pins.change(|sites| drop(sites.insert(cluster.clone(), pin)));
        });
    }

    fn end_pin(&mut self, at: &DeploymentClusterKey) {
        let cluster: &Name = &at.2;
        self.change_deployment(&at.0, &at.1, |row| {
            row.pins.change(|sites| drop(sites.remove(cluster)));
        });
        self.end_period(at, self.context.revision);
    }

    fn remember_pin(&mut self, at: &DeploymentClusterKey, row: &Deployment, pin: SitePin) {
        let (generation, spec) = row.spec_at(pin.revision);
        let (spec, takes_back, reason) = (Box::new(spec.clone()), pin.takes_back, pin.reason);
        let again = PinChange::Set { generation, spec, takes_back, reason };
        let ended = Box::new(EndedPin { at: self.context.time, again });
        self.change_part(at.clone(), |part| {
            if let Some(last) = part.pinned_periods.last_mut() {
                last.ended = Some(ended);
            }
        });
    }

    /// Gives a cluster the spec of a pin with a new revision. It keeps the values of its labels.
    fn pin_spec(
        &mut self,
        at: &DeploymentClusterKey,
        row: &Deployment,
        pin: SitePin,
        generation: u64,
        spec: &DeploymentSpec,
    ) {
        let Some(part) = self.state.deployment_clusters.get(at) else { return };
        let (before, runs) = (row.revision_on(part), pin.revision);
        let has_same_entries = row.spec_at(before).1.on_clusters == spec.on_clusters;
        self.change_deployment(&at.0, &at.1, |row| row.pins.put(&at.2, pin, generation, spec));
        self.change_part(at.clone(), |part| {
            if has_same_entries {
                copy_entry(&mut part.pinned.0, before, runs);
            }
            copy_entry(&mut part.kept_labels.pinned.0, before, runs);
        });
        self.leave_rollout(at, runs);
    }

    fn leave_rollout(&mut self, at: &DeploymentClusterKey, runs: Revision) {
        let mut was_queued = false;
        self.change_part(at.clone(), |part| {
            (part.runs.0, part.wave.0, part.awaited.0, part.slow.0) = (runs, 0, false, false);
            was_queued = part.queued.take().is_some();
        });
        // Its jobs are not down while they change.
        self.change_deployment(&at.0, &at.1, |row| row.in_progress = true);
        self.state.mark_down_parts(&at.0, &at.1);
        if was_queued {
            self.note_first_wait(&at.0, &at.1);
        }
    }

    fn begin_period(&mut self, at: &DeploymentClusterKey, since: Revision, spec: &DeploymentSpec) {
        // Copies of the data belong to the version, whichever passwords it had.
        let spec = &spec.without_later_passwords();
        self.change_part(at.clone(), |part| {
            let periods = &mut part.pinned_periods.0;
            if let Some(last) = periods.last_mut().filter(|last| last.until.is_none()) {
                if last.spec.runs_like(spec) {
                    return;
                }
                last.until = Some(since);
            }
            periods.iter_mut().for_each(|period| period.ended = None);
            periods.push(PinnedPeriod { since, until: None, spec: spec.clone(), ended: None });
            periods.drain(..periods.len().saturating_sub(PINNED_PERIODS_MAX));
        });
    }

    fn end_period(&mut self, at: &DeploymentClusterKey, until: Revision) {
        self.change_part(at.clone(), |part| {
            if let Some(last) = part.pinned_periods.last_mut() {
                last.until.get_or_insert(until);
            }
        });
    }
}
