//! Events about updates that go over the clusters of a deployment.

use super::{StateWriter, runs_otherwise};
use crate::{
    Added, Deployment, DeploymentCluster, DeploymentState, EarlierSpec, HaltCause, Name, OnFailure,
    PartChange, Revision, Rollout, RolloutPhase, RolloutStep, State,
    deployment::queue::first_wait,
    deployment::rollout::probation::failed_probations,
    deployment::rollout::{awaited, can_prove, crashing_jobs, flapping_jobs, is_proven},
    replay,
    state::index::DeploymentClusterKey,
};
use std::collections::BTreeSet;

type Part<'a> = (&'a DeploymentClusterKey, &'a DeploymentCluster);

/// Changes of a deployment by cluster.
type Changes = Vec<(Name, PartChange)>;

impl StateWriter<'_> {
    /// Begins the rollout of a spec with other workloads. All clusters keep their specs at first. `row` has the
    /// new spec and is not in the state yet.
    pub(super) fn begin_rollout(
        &mut self,
        (tenant, before): (&Name, &Deployment),
        row: &mut Deployment,
        may_return: bool,
    ) {
        row.finished_update.0 = self.state.continued_update((tenant, before), &row.spec);
        if row.has_approvals() {
            self.unbegin_restart(tenant, before);
        }
        let parts = targeted(self.state, tenant, &before.meta.name);
        let stable = self.state.stable_before((tenant, before), &row.spec);
        let is_stable = if self.is_before(17) {
            replay::v16::is_stable(before.spec_at(stable).1, &row.spec)
        } else {
            !runs_otherwise(self.state, (tenant, before, stable), &row.spec)
        };
        let is_back = may_return && before.rollout.is_some() && is_stable && !row.pins.has_lifted();
        // The new rollout begins its own renewal, if it needs one.
        row.restart.take_if(|restart| restart.renews.is_some());
        if is_back || parts.is_empty() {
            row.canary.0 = None;
            // A return to the last proven spec needs no proof.
            row.workload_revision = if is_back { stable } else { row.workload_revision };
            row.rollout = Added::default();
        } else {
            let runs = parts.iter().map(|(_, part)| before.revision_on(part));
            let overtaken = self.state.overtaken_update(before, &row.spec);
            let needed: BTreeSet<Revision> = runs.chain([stable]).chain(overtaken).collect();
            let earlier = before.unpinned_specs().filter(|(at, ..)| needed.contains(at));
            let earlier = earlier.map(|(revision, generation, spec)| EarlierSpec {
                revision,
                generation,
                spec: spec.clone(),
            });
            // A changed secret or label does not put an approval in doubt.
            let promoted = (before.rollout.as_ref())
                .filter(|rollout| *rollout.promoted > 0 && !rollout.has_failed())
                .filter(|_| before.spec.runs_like(&row.spec))
                .map_or(0, |rollout| *rollout.promoted);
            row.rollout.0 = Some(Box::new(Rollout {
                promoted: promoted.into(),
                is_unused: (row.has_approvals() || !self.is_before(18)).into(),
                renewals: Added::default(),
                earlier: earlier.collect(),
                stable,
                wave: 0,
                phase: RolloutPhase::Updating,
                reason: String::new(),
                began: Added::default(),
                now: self.state.continues_rollback(before, &row.spec).into(),
                waiting: Added::default(),
                halt: Added::default(),
                has_run: Added::default(),
                unproven_renewal: Added::default(),
                excused: Added::default(),
                has_urgent_secrets: Added::default(),
                resumes: Added::default(),
                overtaken: overtaken.filter(|at| *at != stable).into(),
                returns_data: before.rollout.as_ref().is_some_and(|last| *last.returns_data).into(),
                replaces_newer: before
                    .rollout
                    .as_ref()
                    .is_some_and(|own| *own.replaces_newer)
                    .into(),
            }));
        }
        self.keep_specs(tenant, before, row);
    }

    /// Keeps each cluster on its spec at the begin of a rollout. Without one, all get the new spec.
    fn keep_specs(&mut self, tenant: &Name, before: &Deployment, row: &Deployment) {
        let name = &before.meta.name;
        let (mut urgent, mut others) = (Vec::new(), Vec::new());
        // A rollback to an unfinished update is urgent only where it takes something back.
        let resumed =
            before.overtaken_like(&row.spec).filter(|_| !before.spec.runs_like(&row.spec));
        let undone = before.unpinned_specs().filter(|(.., spec)| spec.runs_like(&before.spec));
        let undone: BTreeSet<Revision> = undone.map(|(revision, ..)| revision).collect();
        for (at, part) in targeted(self.state, tenant, name) {
            let runs = match resumed {
                _ if row.rollout.is_none() => row.workload_revision,
                Some(resumed) if undone.contains(&before.revision_on(part)) => {
                    row.pins.way_back(&at.2, resumed)
                }
                _ => before.revision_on(part),
            };
            let change = PartChange::Release { runs, awaited: None, clears_wave: false };
            if row.revision_on(part) != runs {
                // Its row names no known spec, which would mean the new one.
                urgent.push((at.clone(), change));
            } else if part.queued.is_some() || *part.runs != runs {
                others.push((at.2.clone(), change));
            }
        }
        urgent.into_iter().for_each(|(at, change)| self.apply_to_part(at, &change));
        self.change_parts((tenant, name), others);
    }

    /// Gives the present spec a new workload revision, under which each cluster follows its labels.
    pub(super) fn deployment_relabelled(&mut self, tenant: &Name, deployment: &Name) {
        let Some(before) = self.state.deployment(tenant, deployment).cloned() else { return };
        let mut row = before.clone();
        row.meta.touch(self.context);
        row.meta.generation += 1;
        (row.workload_revision, row.in_progress) = (self.context.revision, true);
        self.begin_rollout((tenant, &before), &mut row, false);
        self.state.put_deployment((tenant.clone(), deployment.clone()), Some(row));
        self.mark_deployment_clusters(tenant, deployment);
    }

    /// Lets the present spec replace the jobs that are newer than a restored backup. They get it only in a rollout.
    pub(super) fn redeployed(&mut self, tenant: &Name, deployment: &Name) {
        let (row, revision) = (self.state.deployment(tenant, deployment), self.context.revision);
        if row.is_some_and(|row| row.workload_revision != revision)
            && self.state.has_newer_jobs(tenant, deployment, None)
        {
            self.deployment_relabelled(tenant, deployment);
        }
        self.change_deployment(tenant, deployment, |row| row.redeployed_at.0 = revision);
    }

    pub(super) fn rollout_stepped(&mut self, tenant: &Name, deployment: &Name, step: &RolloutStep) {
        let Some(row) = self.state.deployment(tenant, deployment).cloned() else { return };
        if self.probation_ended(tenant, &row, step) {
            return;
        }
        let urgent = match step {
            RolloutStep::IgnoreWindows => Some(row.workload_revision),
            RolloutStep::Promote => Some(Revision(0)),
            _ => None,
        };
        if let Some(revision) = urgent.filter(|_| self.state.has_idle_probes(tenant, &row)) {
            self.annotate(tenant, deployment, |note| note.urgent_revision.0 = revision);
        }
        let Some(mut rollout) = row.rollout.as_deref().cloned() else { return };
        let mut changes = Changes::new();
        rollout.is_unused.0 &=
            !matches!(step, RolloutStep::Begin { .. } | RolloutStep::Queue { .. });
        rollout.has_run.0 |= !self.is_before(16) && step.follows_proof(&rollout);
        match step {
            RolloutStep::Begin { wave, clusters } => {
                (rollout.wave, rollout.phase) = (*wave, RolloutPhase::Updating);
                let is_noted = !self.is_before(11);
                if is_noted {
                    rollout.began.0.entry(*wave).or_insert(self.context.time);
                }
                let wave = if is_noted { *wave } else { 0 };
                changes = begun(self.state, (tenant, &row), wave, clusters);
            }
            RolloutStep::Queue { wave, clusters } => {
                (rollout.wave, rollout.phase) = (*wave, RolloutPhase::Updating);
                for (cluster, wait) in clusters {
                    changes.push((cluster.clone(), PartChange::Queue(wait.clone())));
                }
            }
            RolloutStep::IgnoreWindows => rollout.now.0 = true,
            RolloutStep::HurrySecrets => rollout.has_urgent_secrets.0 = true,
            RolloutStep::Soak { until } => rollout.phase = RolloutPhase::Soaking(*until),
            RolloutStep::Interrupt => rollout.phase = RolloutPhase::Updating,
            RolloutStep::Fail { reason, halt } => {
                rollout.halt.0.clone_from(&halt.0);
                changes = self.rollout_failed((tenant, &row), &mut rollout, reason);
            }
            RolloutStep::Halt { cluster, reason } => rollout.halt_for(cluster, reason),
            RolloutStep::TakeBack { .. } => return,
            RolloutStep::AwaitApproval { .. } => rollout.phase = RolloutPhase::Approval,
            // The promotion may come days after the urgency, in a freeze.
            RolloutStep::Promote => (rollout.promoted.0, rollout.now.0) = (rollout.wave, false),
            RolloutStep::RenewStable => return self.stable_renewed(tenant, &row),
            RolloutStep::Withdraw(clusters) => {
                for (cluster, runs, wait) in clusters {
                    let (runs, awaited) = (*runs, Some(false));
                    let release = PartChange::Release { runs, awaited, clears_wave: false };
                    let both = [release, PartChange::Queue(wait.clone())];
                    changes.extend(both.map(|change| (cluster.clone(), change)));
                }
            }
            RolloutStep::Pause => {
                (rollout.phase, rollout.reason) = (RolloutPhase::Paused, "by an operator".into());
                let is_typed = !self.is_before(16);
                rollout.halt.0 = is_typed.then_some(HaltCause::Operator);
            }
            RolloutStep::Resume => changes = resume(self.state, (tenant, &row), &mut rollout),
            RolloutStep::Finish => return self.rollout_finished(tenant, &row),
        }
        self.change_parts((tenant, deployment), changes);
        rollout.waiting.0 = first_wait(self.state, tenant, deployment);
        self.change_deployment(tenant, deployment, |row| row.rollout.0 = Some(Box::new(rollout)));
    }

    fn rollout_failed(
        &mut self,
        (tenant, row): (&Name, &Deployment),
        rollout: &mut Rollout,
        reason: &str,
    ) -> Changes {
        let deployment = &row.meta.name;
        reason.clone_into(&mut rollout.reason);
        if !row.note.by.is_empty() {
            let change =
                row.failed_change(reason, self.context.time).filter(|_| !self.is_before(16));
            self.change_deployment(tenant, deployment, |row| match change {
                Some(change) => row.note.0.failed_change.0 = Some(change),
                None => reason.clone_into(&mut row.note.0.failure),
            });
        }
        rollout.phase = RolloutPhase::Paused;
        // A rollback would give newer jobs the spec of a restored backup. Their hosts fall back by themselves.
        let has_newer =
            *rollout.replaces_newer || self.state.has_newer_jobs(tenant, deployment, None);
        if *row.spec.strategy.on_failure != OnFailure::Rollback
            || has_newer
            || *rollout.returns_data
        {
            return Changes::new();
        }
        // The clusters keep several versions, so it stays paused.
        if let Some(changes) = self.state.return_to_overtaken(tenant, row) {
            return changes;
        }
        rollout.phase = RolloutPhase::Held;
        if row.restart.as_ref().is_some_and(|restart| restart.renews.is_some()) {
            self.change_deployment(tenant, deployment, |row| row.restart.0 = None);
        }
        self.held((tenant, row), rollout)
    }

    fn rollout_finished(&mut self, tenant: &Name, row: &Deployment) {
        let name = &row.meta.name;
        let parts = targeted(self.state, tenant, name).into_iter();
        let changes: Changes = parts
            .filter(|(_, part)| !part.pinned.is_empty())
            .map(|(at, _)| (at.2.clone(), PartChange::Unpin(row.workload_revision)))
            .collect();
        self.change_parts((tenant, name), changes);
        // A correction may still follow an automatic rollback.
        let keeps_canary = row.canary.is_some() && row.spec.runs_like(row.stable_spec());
        let finished = self.state.finishing_update((tenant, row), self.context.time);
        self.change_deployment(tenant, name, |row| {
            (row.rollout, row.finished_update.0) = (Added::default(), finished);
            row.canary.take_if(|_| !keeps_canary);
            row.note.0.failed_change.take_if(|change| change.generation == row.meta.generation);
            // The update has replaced the jobs whose restart failed.
            row.restart.take_if(|restart| !restart.failure.is_empty() || restart.renews.is_some());
        });
        self.mark_deployment_clusters(tenant, name);
    }

    /// Returns all clusters to the proven spec. Afterwards only its wave shows that the update has reached a cluster.
    fn held(&self, (tenant, row): (&Name, &Deployment), rollout: &Rollout) -> Changes {
        let parts = targeted(self.state, tenant, &row.meta.name).into_iter();
        let changes = parts.filter_map(|(at, part)| {
            let runs = row.pins.way_back(&at.2, rollout.stable);
            let clears_wave = !self.is_before(15)
                && row.revision_on(part) != row.workload_revision
                && (1..=rollout.wave).contains(&*part.wave);
            (clears_wave || part.queued.is_some() || *part.runs != runs)
                .then(|| (at.2.clone(), PartChange::Release { runs, awaited: None, clears_wave }))
        });
        changes.collect()
    }

    /// Updates the wait of a rollout after steps have changed its clusters.
    pub(super) fn note_first_wait(&mut self, tenant: &Name, deployment: &Name) {
        let text = first_wait(self.state, tenant, deployment);
        let row = self.state.deployment(tenant, deployment);
        let rollout = row.and_then(|row| row.rollout.as_deref());
        if rollout.is_some_and(|rollout| *rollout.waiting != text) {
            self.change_deployment(tenant, deployment, |row| {
                if let Some(rollout) = row.rollout.as_deref_mut() {
                    rollout.waiting.0 = text;
                }
            });
        }
    }

    /// Changes a deployment on one cluster. A rollout leaves it alone if it is no longer a target.
    pub(super) fn apply_to_part(&mut self, at: DeploymentClusterKey, change: &PartChange) {
        let Some(mut part) = self.state.deployment_clusters.get(&at).cloned() else { return };
        let is_pinned = self.state.deployment(&at.0, &at.1).is_some_and(|row| row.is_pinned(&part));
        match change {
            PartChange::Restart(turn) => self.restart_reaches(at, *turn),
            _ if !part.targeted || is_pinned => {}
            PartChange::Begin { runs, wave, awaited } => {
                let state: &State = self.state;
                let row = state.deployment(&at.0, &at.1);
                let proves = || row.is_some_and(|row| can_prove(state, row, (&at, &part)));
                let is_awaited = awaited.unwrap_or_else(proves);
                part.wave.0 = *wave;
                self.set_release(at, part, (*runs, Some(is_awaited)));
            }
            PartChange::Release { runs, awaited, clears_wave } => {
                self.set_release(at.clone(), part, (*runs, *awaited));
                if *clears_wave {
                    self.change_part(at, |part| part.wave.0 = 0);
                }
            }
            PartChange::Queue(wait) => {
                part.queued.0 = Some(Box::new(wait.clone()));
                self.state.put_deployment_cluster(at, Some(part));
            }
            PartChange::Unpin(newest) => {
                part.pinned.retain(|revision, _| revision >= newest);
                self.state.put_deployment_cluster(at, Some(part));
            }
        }
    }

    /// Sets the spec that a cluster is to run, and whether the rollout waits for it. It is no longer queued.
    fn set_release(
        &mut self,
        at: DeploymentClusterKey,
        mut part: DeploymentCluster,
        (runs, awaited): (Revision, Option<bool>),
    ) {
        let awaited = awaited.unwrap_or(*part.awaited);
        if part.queued.take().is_some() || (*part.runs, *part.awaited) != (runs, awaited) {
            part.slow.0 &= *part.runs == runs;
            (part.runs.0, part.awaited.0) = (runs, awaited);
            self.state.put_deployment_cluster(at, Some(part));
        }
    }
}

/// The target clusters of a deployment that are not pinned.
fn targeted<'a>(state: &'a State, tenant: &Name, deployment: &Name) -> Vec<Part<'a>> {
    let Some(row) = state.deployment(tenant, deployment) else { return Vec::new() };
    let parts = state.deployment_clusters_of(tenant, deployment);
    parts.filter(|(_, part)| row.follows_updates(part)).collect()
}

/// Gives the clusters of a wave the update.
fn begun(state: &State, (tenant, row): (&Name, &Deployment), wave: u32, names: &[Name]) -> Changes {
    let names: BTreeSet<&Name> = names.iter().collect();
    let parts = names.into_iter().filter_map(|name| state.part(tenant, &row.meta.name, name));
    let parts: Vec<_> = parts.filter(|(_, part)| row.follows_updates(part)).collect();
    // Once the update is proven, each cluster is judged alone, so that can wait for its step.
    let all = (!is_proven(state, tenant, row)).then(|| awaited(state, row, &parts));
    let needs_approval = row.needs_approval(wave).then_some(true);
    let changes = parts.iter().map(|(at, _)| {
        let awaited = needs_approval.or_else(|| all.as_ref().map(|all| all.contains(&at.2)));
        (at.2.clone(), PartChange::Begin { runs: row.workload_revision, wave, awaited })
    });
    changes.collect()
}

fn resume(state: &State, (tenant, row): (&Name, &Deployment), rollout: &mut Rollout) -> Changes {
    let runs = row.workload_revision;
    let flapping = flapping_jobs(state, tenant, row);
    if rollout.phase == RolloutPhase::Held || state.has_returned_to_overtaken(tenant, row) {
        (rollout.wave, rollout.began, rollout.has_run, rollout.promoted) = Default::default();
        rollout.excused.clear();
    }
    rollout.phase = RolloutPhase::Updating;
    rollout.resumes.0 += u32::from(*row.spec.strategy.rehearse);
    // The operator has seen the failures that paused it.
    let seen = rollout.halt_cause() != HaltCause::Operator;
    (rollout.reason, rollout.halt) = Default::default();
    let (crashing, late) =
        (crashing_jobs(state, tenant, row), failed_probations(state, tenant, row));
    if seen && rollout.wave > 0 {
        rollout.excused.extend(late.keys().map(|cluster| (*cluster).clone()));
    }
    let failed = targeted(state, tenant, &row.meta.name).into_iter().filter(|(at, part)| {
        seen && row.revision_on(part) == runs
            && (part.state == DeploymentState::Error
                || crashing.contains_key(&at.2)
                || late.contains_key(&at.2)
                || flapping.contains_key(&at.2))
    });
    let change = PartChange::Release { runs, awaited: Some(false), clears_wave: false };
    failed.map(|(at, _)| (at.2.clone(), change.clone())).collect()
}
