//! Updates that go over the clusters of a deployment: their next step, and an operator's pause.

use super::{Decided, Decision, check, done};
use crate::{
    Deployment, DeploymentWork, Draft, Event, NOW_ANNOTATION, Name, Rejection, Reply, RolloutPhase,
    RolloutStep, TaskOwner, TaskPart, TaskState, Work,
    deployment::rollout::probation::failed_probations, evolve::runs_otherwise, rejection::Code,
    rollout_step,
};

impl Decision<'_> {
    /// Takes the next step of a rollout. One at a time: the state of the clusters follows from it first.
    pub(super) fn step_rollout(&mut self, tenant: &Name, deployment: &Name) -> bool {
        let step = rollout_step(&self.state, tenant, deployment, self.context.time);
        // That takes a command of its own.
        if matches!(step, Some(RolloutStep::TakeBack { .. })) {
            return false;
        }
        if step.as_ref().is_some_and(|step| self.return_to_pin(tenant, deployment, step)) {
            return true;
        }
        let row = self.state.deployment(tenant, deployment);
        let renewed = row.filter(|_| step == Some(RolloutStep::RenewStable));
        // A renewal needs a second revision.
        if renewed.is_some_and(|row| row.workload_revision == self.context.revision) {
            return false;
        }
        let pins = renewed.map(|row| self.pins_of_restart(tenant, row, &row.spec));
        let changed = step.is_some();
        if let Some(step) = step.map(Box::new) {
            let finishes = *step == RolloutStep::Finish;
            let fails = matches!(*step, RolloutStep::Fail { .. });
            self.emit(Event::RolloutStepped {
                tenant: tenant.clone(),
                deployment: deployment.clone(),
                step,
            });
            pins.into_iter().flatten().for_each(|event| self.emit(event));
            if fails {
                self.note_failed_values(tenant, deployment);
            }
            if finishes {
                self.drop_previous_values(tenant);
                self.drop_unused_providers(tenant, deployment);
            }
            // Clusters may have waited for the end of the update to a certified version. No other step is worth a pass.
            let row = self.state.deployment(tenant, deployment);
            if row.is_some_and(|row| row.flag().is_some()) && (finishes || !self.steps.may_defer())
            {
                self.retarget_deployment(tenant, deployment);
            }
            self.flag(tenant, deployment);
            if finishes {
                self.follow(tenant, deployment);
            }
            // A label may have been corrected before its failure showed.
            if finishes || fails && !self.is_before(16) {
                self.roll_out_labels(tenant, deployment, None);
            }
            if fails {
                self.continue_overtaken_change(tenant, deployment);
            }
        }
        changed
    }

    /// Takes the step that follows the change of a deployment, once that change has reached all its clusters.
    pub(super) fn step_new_rollout(&mut self, tenant: &Name, deployment: &Name) {
        if !self.state.is_in_steps(tenant, deployment) {
            self.step_rollout(tenant, deployment);
        } else if self.state.deployment(tenant, deployment).is_some_and(|row| row.rollout.is_some())
        {
            self.defer(tenant, Work::of(deployment, DeploymentWork::Rollout));
        }
    }

    pub(super) fn advance_rollout(&mut self, tenant: &Name, deployment: &Name) -> Decided {
        self.need_tenant(tenant)?;
        // A pin and a rollout may each need the revision of this command.
        let changed = self.step_pins(tenant, deployment)
            || self.take_back(tenant, deployment)
            || self.step_rollout(tenant, deployment) | self.step_restart(tenant, deployment);
        done(resource(tenant, deployment), changed)
    }

    /// A held update would also hold the changed secret or the restart that it has overtaken. It is rolled back instead,
    /// and that change continues. A secret that came in one command with the update has failed with it.
    fn continue_overtaken_change(&mut self, tenant: &Name, deployment: &Name) {
        if self.is_before(17) {
            return;
        }
        let state = &self.state;
        let Some(row) = state.deployment(tenant, deployment) else { return };
        let held = row.rollout.as_deref().filter(|rollout| {
            rollout.phase == RolloutPhase::Held && !row.spec.runs_like(row.stable_spec())
        });
        let Some(rollout) = held else { return };
        let spec = state.rolled_back((tenant, row), row.stable_spec());
        let secrets = state.outdated_secrets(tenant, row);
        if !runs_otherwise(state, (tenant, row, rollout.stable), &spec)
            || secrets.iter().any(|old| old.until == *row.note.revision)
        {
            return;
        }
        // A Git source must not take the earlier spec for that of its commit.
        let (row, has_sources) = (row.clone(), !state.syncs.is_empty());
        let is_watched = std::mem::replace(&mut self.manual.is_watched, has_sources);
        self.finish_wave(tenant, deployment);
        self.apply_restart(tenant, row, spec);
        self.manual.is_watched = is_watched;
        let (tenant, deployment) = (tenant.clone(), deployment.clone());
        self.emit(Event::DeploymentRolledBack { tenant, deployment, is_accepted: false });
    }

    /// Rolls back a finished update that has failed its probation, as a person would. What the earlier version needs may
    /// be gone by now, and then the other clusters keep the update.
    fn take_back(&mut self, tenant: &Name, name: &Name) -> bool {
        let row = self.state.deployment(tenant, name).filter(|row| row.finished_update.is_some());
        let Some(row) = row else { return false };
        let step = rollout_step(&self.state, tenant, name, self.context.time);
        let Some((RolloutStep::TakeBack { reason }, earlier)) = step.zip(row.replaced_spec())
        else {
            return false;
        };
        let failed = failed_probations(&self.state, tenant, row).pop_first();
        let Some(cluster) = failed.map(|(cluster, _)| cluster.clone()) else { return false };
        let spec = self.state.rolled_back((tenant, row), earlier);
        let replaced = row.finished_update.0.map_or(0, |update| update.replaced);
        let (labels, mut annotations) = (row.meta.labels.clone(), row.meta.annotations.clone());
        annotations.insert(NOW_ANNOTATION.to_owned(), "true".to_owned());
        let draft = Draft { name: name.clone(), labels, annotations, if_revision: None };
        // A rejection may come after the first event, so a fork tries the change first.
        let mut trial = Decision::new(self.state.clone(), self.context);
        // A Git source must not take the earlier spec for that of its commit.
        let has_sources = !self.state.syncs.is_empty();
        let is_watched = std::mem::replace(&mut self.manual.is_watched, has_sources);
        let applied = (trial.apply_with_notes(tenant, &draft, &spec))
            .and_then(|_| trial.check_secrets_of_pin(tenant, name, replaced))
            .and_then(|()| self.apply_with_notes(tenant, &draft, &spec));
        self.manual.is_watched = is_watched;
        let (tenant, deployment) = (tenant.clone(), name.clone());
        let step = Box::new(if let Err(rejection) = applied {
            let reason = format!("{reason}; it cannot be rolled back: {}", rejection.message);
            RolloutStep::Halt { cluster, reason }
        } else {
            let (tenant, deployment) = (tenant.clone(), deployment.clone());
            self.emit(Event::DeploymentRolledBack { tenant, deployment, is_accepted: false });
            RolloutStep::TakeBack { reason }
        });
        self.emit(Event::RolloutStepped { tenant, deployment, step });
        true
    }

    pub(super) fn pause_rollout(
        &mut self,
        tenant: &Name,
        deployment: &Name,
        paused: bool,
    ) -> Decided {
        self.need_tenant(tenant)?;
        let row = self.need_live_deployment(tenant, deployment)?;
        let retries = !paused && !self.is_before(15);
        if retries {
            self.check_outcomes_known(tenant, row)?;
        }
        let Some(rollout) = row.rollout.as_ref() else {
            if retries && self.retry_with_new_values(tenant, deployment) {
                return done(resource(tenant, deployment), true);
            }
            // A site that was away gets its update after the rollout has ended.
            if retries
                && let reply @ Reply::Done { changed: true, .. } =
                    self.retry_deployment(tenant, deployment, None)?
            {
                return Ok(reply);
            }
            return Err(Code::NoRollout
                .reject(format!("no update of deployment {deployment} is under way"))
                .at("deployment"));
        };
        let is_paused = match rollout.phase {
            RolloutPhase::Paused | RolloutPhase::Held => true,
            RolloutPhase::Updating | RolloutPhase::Soaking(_) | RolloutPhase::Approval => false,
        };
        if !paused && rollout.awaits_approval() {
            let message =
                format!("the update of {deployment} is not paused: it waits for approval");
            let remedy = format!("run `muster rollout promote {deployment}`");
            return Err(Rejection {
                remedy,
                ..Code::UpdateUnfinished.reject(message).at("deployment")
            });
        }
        let changed = is_paused != paused;
        if retries && !changed {
            return self.retry_deployment(tenant, deployment, None);
        }
        let failed = self.state.failed_provider(tenant, row).map(|(name, _)| name.clone());
        if let Some(provider) = failed.filter(|_| changed && !paused) {
            self.pause_rollout(tenant, &provider, false)?;
        }
        if changed && (paused || !self.retry_with_new_values(tenant, deployment)) {
            let step = Box::new(if paused { RolloutStep::Pause } else { RolloutStep::Resume });
            self.emit(Event::RolloutStepped {
                tenant: tenant.clone(),
                deployment: deployment.clone(),
                step,
            });
            self.follow(tenant, deployment);
        }
        done(resource(tenant, deployment), changed)
    }

    /// A migration whose outcome is unknown does not run again without `muster retry`, so its update could not go on.
    fn check_outcomes_known(&self, tenant: &Name, row: &Deployment) -> check::CheckResult {
        let (name, owner) = (&row.meta.name, TaskOwner::Deployment(row.meta.name.clone()));
        let is_newest = |own: &Name, version: &String| {
            let mut all = self.state.workloads_of(tenant, name, row.workload_revision);
            all.any(|((.., application), workload)| {
                application == own && workload.version == *version
            })
        };
        let mut targets = self.state.targets_of(tenant, &owner, None);
        let unknown = targets.find_map(|(key, target)| match &key.part {
            TaskPart::Migration { application, name, version, .. }
                if target.state == TaskState::Unknown
                    && !target.may_repeat
                    && is_newest(application, version) =>
            {
                Some(format!("migration {name} has an unknown outcome on cluster {}", key.cluster))
            }
            _ => None,
        });
        let remedy =
            format!("check its data, then allow another run with `muster retry deployment {name}`");
        unknown.map_or(Ok(()), |message| {
            Err(Rejection { remedy, ..Code::MigrationUnknown.reject(message).at("deployment") })
        })
    }
}

fn resource(tenant: &Name, deployment: &Name) -> String {
    format!("tenants/{tenant}/deployments/{deployment}")
}
