//! The canary of an update, and the promotion of a wave. `deployment::rollout::approval` has the rules.

use super::{Decided, Decision, check, done};
use crate::{
    CANARY_ANNOTATION, Deployment, DeploymentSpec, Draft, Event, Name, Rejection, RolloutPhase,
    RolloutStep, evolve::runs_otherwise, limits::CANARY_MAX, rejection::Code,
};
use std::collections::BTreeSet;

fn unsuitable(message: String, remedy: &str) -> Rejection {
    Rejection { remedy: remedy.to_owned(), ..Code::CanaryInvalid.reject(message).at("canary") }
}

impl Decision<'_> {
    /// Takes the canary out of a draft, and stores it for the update that `spec` begins. Returns whether there is one.
    pub(super) fn take_canary(
        &mut self,
        tenant: &Name,
        draft: &mut Draft,
        spec: &DeploymentSpec,
    ) -> Result<bool, Rejection> {
        if self.is_before(17) {
            return Ok(false);
        }
        let Some(text) = draft.annotations.remove(CANARY_ANNOTATION) else {
            return Ok(false);
        };
        let name = &draft.name;
        let Some(row) = self.state.deployment(tenant, name) else {
            let message =
                format!("there is no deployment {name}, and a first installation has no canary");
            return Err(unsuitable(
                message,
                "deploy to one cluster first, and add the others later",
            ));
        };
        let clusters = self.canary_clusters((tenant, row), spec, &text)?;
        if spec.runs_like(&row.spec)
            || !runs_otherwise(&self.state, (tenant, row, row.workload_revision), spec)
        {
            if row.rolls_forward() && row.canary.as_ref() != Some(&clusters) {
                let message = format!("this update of {name} has begun without that canary");
                let remedy = format!(
                    "hold it with `muster rollout pause {name}`, or take it back with `muster rollback {name}`"
                );
                return Err(unsuitable(message, &remedy));
            }
            let replicas = |spec: &DeploymentSpec| {
                let all = spec.overrides.iter();
                Vec::from_iter(
                    all.filter_map(|(name, own)| Some((name.clone(), own.num_partitions?))),
                )
            };
            let has_secret = row.workload_revision == self.context.revision;
            if has_secret || replicas(spec) != replicas(&row.spec) {
                let message =
                    format!("only secrets or replicas of {name} change, and they have no canary");
                return Err(unsuitable(message, "leave out --canary"));
            }
            return Ok(false);
        }
        self.emit(Event::CanarySet { tenant: tenant.clone(), deployment: name.clone(), clusters });
        Ok(true)
    }

    fn canary_clusters(
        &self,
        (tenant, row): (&Name, &Deployment),
        spec: &DeploymentSpec,
        text: &str,
    ) -> Result<BTreeSet<Name>, Rejection> {
        let name = &row.meta.name;
        let remedy = format!("choose among the clusters in `muster rollout status {name}`");
        let mut clusters = BTreeSet::new();
        for given in text.split(',').filter(|given| !given.is_empty()) {
            let cluster =
                Name::new(given).ok().and_then(|given| self.state.cluster(tenant, &given));
            let cluster = cluster.filter(|cluster| {
                self.state.target(tenant, row, &cluster.meta.name).is_some()
                    && self.state.is_meant_for(tenant, Some(row), spec, cluster)
                    && !spec.is_stopped_on(&cluster.meta.name)
            });
            let Some(cluster) = cluster else {
                let message = format!("deployment {name} does not run on {}", check::shown(given));
                return Err(unsuitable(message, &remedy));
            };
            if row.pins.of(&cluster.meta.name).is_some() {
                let message = format!("cluster {given} is pinned, and gets no update");
                return Err(unsuitable(message, &remedy));
            }
            clusters.insert(cluster.meta.name.clone());
        }
        match clusters.len() {
            0 => Err(unsuitable(format!("the canary matches no cluster of {name}"), &remedy)),
            1..=CANARY_MAX => Ok(clusters),
            number => Err(check::too_many("canary", number, CANARY_MAX)),
        }
    }

    /// A required deployment has its own rollout, which would pass the canary.
    pub(super) fn check_providers_unchanged(
        &self,
        tenant: &Name,
        name: &Name,
    ) -> check::CheckResult {
        let providers = self.state.with_providers(tenant, [name.clone()]);
        let mut rows =
            providers.iter().skip(1).filter_map(|own| self.state.deployment(tenant, own));
        match rows.find(|row| row.workload_revision == self.context.revision && row.rolls_forward())
        {
            Some(row) => {
                let provider = &row.meta.name;
                let message =
                    format!("this would also update deployment {provider}, beyond the canary");
                Err(unsuitable(message, &format!("update {provider} first")))
            }
            None => Ok(()),
        }
    }

    pub(super) fn promote(
        &mut self,
        (tenant, name): (&Name, &Name),
        generation: u64,
        force: bool,
    ) -> Decided {
        self.need_tenant(tenant)?;
        let row = self.need_live_deployment(tenant, name)?;
        let resource = format!("tenants/{tenant}/deployments/{name}");
        let rejected = |code: Code, message: String, remedy: String| {
            Err(Rejection { remedy, ..code.reject(message).at("deployment") })
        };
        let look = format!("look at it with `muster rollout status {name}`");
        // A changed secret or the stop of a cluster raises the number, and shares its entry in the history.
        let replaced = row.revisions.last().map_or(0, |last| {
            last.note.failed_change.as_ref().map_or(0, |own| own.generation).max(last.generation)
        });
        if !(replaced + 1..=row.meta.generation).contains(&generation) {
            let (present, spec) = (row.meta.generation, &row.spec);
            let message = format!(
                "deployment {name} has generation {present} ({}@{}), not {generation}",
                spec.package, spec.version
            );
            return rejected(Code::OtherGeneration, message, look);
        }
        let Some(rollout) = row.rollout.as_deref() else {
            let message = format!("no update of deployment {name} is under way");
            return rejected(Code::NoRollout, message, look);
        };
        if matches!(rollout.phase, RolloutPhase::Paused | RolloutPhase::Held) {
            let what = if rollout.has_failed() { "has failed" } else { "is paused" };
            let remedy =
                format!("deploy a correction, or run `muster rollout resume {name}` first");
            return rejected(
                Code::NotAwaitingApproval,
                format!("the update of {name} {what}"),
                remedy,
            );
        }
        let is_needed = row.needs_approval(rollout.wave);
        if !(rollout.awaits_approval() || is_needed && force) {
            if !row.has_approval_ahead() && *rollout.promoted > 0 {
                return done(resource, false);
            }
            let message = format!("the update of {name} does not wait for approval yet");
            return match (is_needed, row.has_approval_ahead()) {
                (true, _) => {
                    let remedy = format!("{look}; --force promotes a wave with an absent site");
                    rejected(Code::NotAwaitingApproval, message, remedy)
                }
                (false, true) => rejected(Code::NotAwaitingApproval, message, look),
                (false, false) => {
                    let message = format!("the update of {name} needs no approval");
                    rejected(Code::NotAwaitingApproval, message, look)
                }
            };
        }
        if !force && self.state.is_wave_untried(tenant, row) {
            let message = format!("the update of {name} is untried: its wave does not run it");
            let remedy = format!(
                "start it there with `muster start {name}`; --force promotes an untried update"
            );
            return rejected(Code::NotAwaitingApproval, message, remedy);
        }
        let (tenant, deployment) = (tenant.clone(), name.clone());
        self.emit(Event::RolloutStepped {
            tenant,
            deployment,
            step: Box::new(RolloutStep::Promote),
        });
        done(resource, true)
    }
}
