//! Updates that go over the clusters of a deployment: their next step, and an operator's pause.

use super::{Decided, Decision, check, done};
use crate::{Event, Name, RolloutPhase, RolloutStep, rejection::Code, rollout_step};

impl Decision<'_> {
    /// Takes the next step of a rollout. One at a time: the state of the clusters follows from it first.
    pub(super) fn step_rollout(&mut self, tenant: &Name, deployment: &Name) -> bool {
        let step = rollout_step(&self.state, tenant, deployment, self.context.time);
        let changed = step.is_some();
        if let Some(step) = step.map(Box::new) {
            let finishes = *step == RolloutStep::Finish;
            self.emit(Event::RolloutStepped {
                tenant: tenant.clone(),
                deployment: deployment.clone(),
                step,
            });
            if finishes {
                self.drop_previous_values(tenant);
                self.drop_unused_providers(tenant, deployment);
            }
            // Clusters may have waited for the end of the update to a certified version.
            if self.state.deployment(tenant, deployment).is_some_and(|row| row.flag().is_some()) {
                self.retarget_deployment(tenant, deployment);
            }
            self.flag(tenant, deployment);
            if finishes {
                self.follow(tenant, deployment);
            }
        }
        changed
    }

    pub(super) fn advance_rollout(&mut self, tenant: &Name, deployment: &Name) -> Decided {
        self.need_tenant(tenant)?;
        let changed = self.step_rollout(tenant, deployment);
        done(resource(tenant, deployment), changed)
    }

    pub(super) fn pause_rollout(
        &mut self,
        tenant: &Name,
        deployment: &Name,
        paused: bool,
    ) -> Decided {
        self.need_tenant(tenant)?;
        let Some(row) = self.state.deployment(tenant, deployment) else {
            let code = Code::UnknownDeployment;
            return Err(check::unknown(code, "deployment", deployment, "deployment"));
        };
        check::need_live(Some(&row.meta), &format!("deployment {deployment}"))
            .map_err(|it| it.at("deployment"))?;
        let Some(rollout) = row.rollout.as_ref() else {
            return Err(Code::NoRollout
                .reject(format!("no update of deployment {deployment} is under way"))
                .at("deployment"));
        };
        let is_paused = match rollout.phase {
            RolloutPhase::Paused | RolloutPhase::Held => true,
            RolloutPhase::Updating | RolloutPhase::Soaking(_) => false,
        };
        let changed = is_paused != paused;
        let failed = self.state.failed_provider(tenant, row).map(|(name, _)| name.clone());
        if let Some(provider) = failed.filter(|_| changed && !paused) {
            self.pause_rollout(tenant, &provider, false)?;
        }
        if changed {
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
}

fn resource(tenant: &Name, deployment: &Name) -> String {
    format!("tenants/{tenant}/deployments/{deployment}")
}
