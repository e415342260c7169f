//! Pins one cluster of a deployment, and lets it follow the others again. `deployment::pin` has the rules.

use super::{Decided, Decision, check, check::CheckResult, done, reason::other_update};
use crate::{
    Deployment, DeploymentSpec, Event, HaltCause, Name, PinAction, PinChange, PinRequest,
    Rejection, Revision, RolloutPhase, RolloutStep, SitePin, State,
    deployment::pin::probation::return_to_ended_pin,
    limits::{PINNED_VERSIONS_MAX, PINS_MAX, REASON_MAX_BYTES},
    pin_step,
    rejection::Code,
    state::index::DeploymentClusterKey,
};

fn rejected<T>(code: Code, field: &str, message: String, remedy: String) -> Result<T, Rejection> {
    Err(Rejection { remedy, ..code.reject(message).at(field) })
}

impl Decision<'_> {
    pub(super) fn change_pin(&mut self, request: &PinRequest) -> Decided {
        let PinRequest { tenant, deployment: name, cluster, action, reason } = request;
        self.need_live_tenant(tenant)?;
        self.finish_steps_of(tenant, name);
        let row = self.need_live_deployment(tenant, name)?.clone();
        if reason.len() > REASON_MAX_BYTES {
            return Err(check::too_large("reason", reason.len(), REASON_MAX_BYTES));
        }
        if row.specs().any(|(revision, ..)| revision == self.context.revision) {
            return Err(check::conflict("deployment", name, &row.meta));
        }
        let is_lifting = matches!(action, PinAction::Lift { .. });
        if self.state.target(tenant, &row, cluster).is_none()
            && !(is_lifting && row.pins.sites.contains_key(cluster))
        {
            let message = format!("deployment {name} does not go to cluster {cluster}");
            let remedy = format!("choose among the clusters in `muster rollout status {name}`");
            return rejected(Code::UnknownCluster, "cluster", message, remedy);
        }
        // The version that a person has chosen since a restore passes a pinned cluster by.
        if *action == PinAction::Keep || self.state.redeployed_at(&row).is_none() {
            self.need_no_newer_jobs(tenant, name, Some(cluster))?;
        }
        let (at, earlier) = ((tenant.clone(), name.clone(), cluster.clone()), self.state.clone());
        let changed = match *action {
            PinAction::Keep => self.set_pin(&at, &row, None, reason)?,
            PinAction::RollBack(generation) => self.set_pin(&at, &row, Some(generation), reason)?,
            PinAction::Lift { now } => self.lift_pin(&at, &row, now)?,
        };
        if changed {
            self.follow_renamed_volumes_on(&at, &earlier)?;
            self.release_pinned_specs(tenant, name);
        }
        done(format!("tenants/{tenant}/deployments/{name}"), changed)
    }

    fn set_pin(
        &mut self,
        at: &DeploymentClusterKey,
        row: &Deployment,
        asked: Option<u64>,
        reason: &str,
    ) -> Result<bool, Rejection> {
        let (tenant, name, cluster) = at;
        let Some(part) = self.state.target(tenant, row, cluster) else { return Ok(false) };
        let runs = row.revision_on(part);
        let (present, running) = row.spec_at(runs);
        let (generation, wanted) = match asked.filter(|asked| *asked != present) {
            Some(asked) => (asked, earlier_spec(at, row, runs, asked)?),
            None => (present, running),
        };
        let is_rollback = !wanted.runs_like(running);
        if !is_rollback && row.pins.of(cluster).is_some() {
            return Ok(false);
        }
        if asked.is_none() {
            self.check_runs_as_ordered(at, row, running)?;
        }
        if self.state.outdated_since(at, row, runs).is_some()
            && self.state.has_halted_secret(tenant, row)
        {
            let message = format!(
                "cluster {cluster} would get a changed secret that has failed, is paused or has yet to run"
            );
            let remedy = format!("correct the secret, or run `muster rollout resume {name}` first");
            return rejected(Code::UpdateUnfinished, "cluster", message, remedy);
        }
        let spec = self.state.spec_for_pin(at, row, runs, wanted);
        // A rollback must not bring a replaced password back, not even for one start.
        let renewed = self.state.with_new_passwords(tenant, &spec, row.proven_spec());
        let spec = renewed.filter(|_| is_rollback).unwrap_or(spec);
        check_number_of_pins(row, cluster, &spec)?;
        if is_rollback {
            self.check_pinned_spec(at, row, running, &spec)?;
        }
        let later = row.revisions.iter().find(|past| past.generation > generation);
        let takes_back =
            is_rollback.then(|| *later.map_or(&row.note.0, |past| &past.note.0).revision);
        let (spec, reason) = (Box::new(spec), reason.to_owned());
        self.emit_pin(at, PinChange::Set { generation, spec, takes_back, reason });
        self.check_secrets_of_pin(tenant, name, generation)?;
        self.retarget_on(tenant, vec![name.clone()], cluster);
        Ok(true)
    }

    /// A cluster that downloads, defers or has fallen back would be pinned to the version that it does not run.
    fn check_runs_as_ordered(
        &self,
        (tenant, name, cluster): &DeploymentClusterKey,
        row: &Deployment,
        ordered: &DeploymentSpec,
    ) -> CheckResult {
        let history = row.spec_history(self.state.target(tenant, row, cluster));
        let is_other = |revision: Revision| {
            let known = row.specs().find(|(at, ..)| *at == revision).map(|(.., spec)| spec);
            let past = || history.iter().rfind(|(since, _)| *since <= revision).map(|past| past.1);
            known.or_else(past).is_some_and(|spec| !spec.runs_like(ordered))
        };
        let jobs = self.state.jobs_of_deployment_cluster(tenant, name, cluster);
        let copies = jobs.flat_map(|(_, job)| &job.placements).filter(|copy| copy.scheduled.active);
        let mut reports = copies.filter_map(|copy| copy.current.as_ref());
        if !reports.any(|report| is_other(report.spec_revision)) {
            return Ok(());
        }
        let message = format!("cluster {cluster} has an update of {name} that it does not run");
        let remedy = format!(
            "keep the version before with `muster rollback {name} --cluster {cluster}`, or wait for the update"
        );
        rejected(Code::UpdateUnfinished, "cluster", message, remedy)
    }

    /// The checks of an update, for a spec that the deployment has had before.
    fn check_pinned_spec(
        &self,
        (tenant, name, cluster): &DeploymentClusterKey,
        row: &Deployment,
        running: &DeploymentSpec,
        spec: &DeploymentSpec,
    ) -> CheckResult {
        let package = self.check_package(tenant, spec)?;
        self.check_releases(tenant, Some(row), spec, &package)?;
        if self.state.cluster(tenant, cluster).is_some_and(crate::Cluster::is_production)
            && !running.has_version_of(spec)
            && self.state.is_barred(tenant, Some(row), spec)
        {
            let fact = format!("cluster {cluster} is production");
            return Err(self.not_certified(tenant, Some(row), spec, &fact).at("generation"));
        }
        let mut required = self.state.requirements_of(tenant, spec).into_iter();
        match required.find(|needed| !row.links.providers.contains_key(&needed.package)) {
            Some(needed) => {
                let message = format!(
                    "that generation requires {}, and {name} no longer does",
                    needed.package
                );
                let remedy = "choose another generation, or roll back all clusters".to_owned();
                rejected(Code::UnknownPackage, "generation", message, remedy)
            }
            None => Ok(()),
        }
    }

    /// A value may have been deleted since the deployment last used it.
    pub(super) fn check_secrets_of_pin(
        &self,
        tenant: &Name,
        name: &Name,
        generation: u64,
    ) -> CheckResult {
        let (state, revision) = (&self.state, self.context.revision);
        let row = self.need_live_deployment(tenant, name)?;
        let mut values = state.secrets_at(tenant, row, revision).into_iter();
        let is_missing = |(secret, key): &(Name, String)| {
            state.secret_value(tenant, (secret, key.as_str()), revision).is_none()
        };
        let Some((secret, key)) = values.find(is_missing) else { return Ok(()) };
        let message = format!("generation {generation} needs the value {key} of secret {secret}");
        let remedy = format!("set it with `muster secret set {secret}`");
        rejected(Code::UnknownObject, "generation", message, remedy)
    }

    fn lift_pin(
        &mut self,
        at: &DeploymentClusterKey,
        row: &Deployment,
        now: bool,
    ) -> Result<bool, Rejection> {
        let (tenant, name, cluster) = at;
        let Some(pin) = row.pins.sites.get(cluster) else { return Ok(false) };
        if self.state.target(tenant, row, cluster).is_none() {
            self.emit_pin(at, PinChange::Ended);
            return Ok(true);
        }
        if now && !row.spec.runs_like(row.stable_spec()) {
            return Err(other_update(name, "other clusters would get it despite their windows"));
        }
        let has_changed = !pin.is_lifted;
        if has_changed {
            // A new revision would try the failed update again, or end the pause.
            let phase = row.rollout.as_ref().map(|rollout| rollout.phase);
            if matches!(phase, Some(RolloutPhase::Paused | RolloutPhase::Held)) {
                let message = format!("the last update of {name} has failed or is paused");
                let remedy = format!(
                    "first deploy a correction, or run `muster rollback {name}` or `muster rollout resume {name}`"
                );
                return rejected(Code::UpdateUnfinished, "deployment", message, remedy);
            }
            self.emit_pin(at, PinChange::Lifted);
            let values = self.working_values(tenant, name);
            self.relabel(tenant, name, values, false);
        }
        let was_waiting = now && row.rollout.as_ref().is_none_or(|rollout| !*rollout.now);
        if now {
            self.hurry_restarts(tenant, std::slice::from_ref(name))?;
        }
        Ok(has_changed || was_waiting)
    }

    /// Takes the next step of a deployment's pins. Returns whether there was one.
    pub(super) fn step_pins(&mut self, tenant: &Name, name: &Name) -> bool {
        let revision = self.context.revision;
        let row = self.state.deployment(tenant, name);
        let is_free = row.is_some_and(|row| row.specs().all(|(at, ..)| at != revision));
        let step = pin_step(&self.state, tenant, name, self.context.time).filter(|_| is_free);
        let Some((cluster, change)) = step else { return false };
        let is_lifted = change == PinChange::Lifted;
        let again = row.and_then(|row| return_to_ended_pin(&self.state, tenant, row));
        let at = (tenant.clone(), name.clone(), cluster);
        self.emit_pin(&at, change);
        if let Some((.., failure)) = again {
            self.emit_pin(&at, PinChange::Returned(failure));
        }
        if is_lifted {
            let values = self.working_values(tenant, name);
            self.relabel(tenant, name, values, false);
        }
        self.release_pinned_specs(tenant, name);
        true
    }

    /// Returns the cluster on which a rollout fails to its lifted pin. Returns whether that is all: a version that the
    /// other clusters run already has not failed.
    pub(super) fn return_to_pin(&mut self, tenant: &Name, name: &Name, step: &RolloutStep) -> bool {
        let (cluster, reason) = match step {
            RolloutStep::Fail { reason, halt, .. } => match &halt.0 {
                Some(HaltCause::Failure(Some(cluster))) => (cluster, reason),
                _ => return false,
            },
            // After a failed probation, only the host knows whether the data allows a return.
            RolloutStep::Halt { cluster, reason, .. }
                if self.state.running_earlier(tenant, name, Some(cluster)) > 0 =>
            {
                (cluster, reason)
            }
            _ => return false,
        };
        let row = self.state.deployment(tenant, name);
        let Some(row) = row.filter(|row| row.pins.sites.contains_key(cluster)) else {
            return false;
        };
        let is_all = row.spec.runs_like(row.stable_spec());
        let at = (tenant.clone(), name.clone(), cluster.clone());
        self.emit_pin(&at, PinChange::Returned(reason.clone()));
        self.flag(tenant, name);
        is_all
    }

    /// Lets the pinned clusters of these deployments get changed secrets despite a freeze.
    pub(super) fn hurry_pins(&mut self, tenant: &Name, deployments: &[Name]) {
        for name in deployments {
            self.hurry_pins_if(tenant, name, |state, at, row, pin| {
                state.outdated_since(at, row, pin.revision).is_some()
            });
        }
    }

    /// The same for the new passwords of a Compose file.
    pub(super) fn hurry_passwords(&mut self, tenant: &Name, name: &Name) {
        self.hurry_pins_if(tenant, name, |state, _, row, pin| {
            let pinned = row.spec_at(pin.revision).1;
            state.with_new_passwords(tenant, pinned, &row.spec).is_some()
        });
    }

    fn hurry_pins_if(
        &mut self,
        tenant: &Name,
        name: &Name,
        is_due: impl Fn(&State, &DeploymentClusterKey, &Deployment, &SitePin) -> bool,
    ) {
        let Some(row) = self.state.deployment(tenant, name) else { return };
        let waiting = row.pins.sites.iter().filter_map(|(cluster, pin)| {
            let at = (tenant.clone(), name.clone(), cluster.clone());
            (!pin.is_hurried && is_due(&self.state, &at, row, pin)).then_some(at)
        });
        for at in Vec::from_iter(waiting) {
            self.emit_pin(&at, PinChange::Hurried);
        }
    }

    /// Drops what only the former specs of pins have needed.
    fn release_pinned_specs(&mut self, tenant: &Name, name: &Name) {
        self.drop_previous_values(tenant);
        self.drop_unused_providers(tenant, name);
        self.flag(tenant, name);
    }

    fn emit_pin(&mut self, at: &DeploymentClusterKey, change: PinChange) {
        let (tenant, deployment, cluster) = at.clone();
        self.emit(Event::PinChanged { tenant, deployment, cluster, change: Box::new(change) });
    }
}

/// The spec of a generation to which a cluster may return from the revision `runs`.
fn earlier_spec<'a>(
    (_, name, cluster): &DeploymentClusterKey,
    row: &'a Deployment,
    runs: Revision,
    asked: u64,
) -> Result<&'a DeploymentSpec, Rejection> {
    let listed = row.generations().into_iter().map(|(generation, spec, _)| (generation, spec));
    let mut all = listed.chain(row.specs().map(|(_, generation, spec)| (generation, spec)));
    let Some((_, spec)) = all.find(|(generation, _)| *generation == asked) else {
        let message = format!("deployment {name} has no generation {asked}");
        let remedy = format!("choose one from `muster rollout history {name}`");
        return rejected(Code::Range, "generation", message, remedy);
    };
    let (present, running) = row.spec_at(runs);
    // That would pass waves, approvals and freezes.
    if asked > present && !spec.runs_like(running) {
        let message = format!("generation {asked} is later than {present}, which {cluster} has");
        let remedy = format!("run `muster rollout unpin {name} --cluster {cluster}` to update it");
        return rejected(Code::Range, "generation", message, remedy);
    }
    Ok(spec)
}

fn check_number_of_pins(row: &Deployment, cluster: &Name, spec: &DeploymentSpec) -> CheckResult {
    let others = row.pins.sites.keys().filter(|pinned| *pinned != cluster).count();
    let message = if others >= PINS_MAX {
        format!("a deployment has at most {PINS_MAX} pinned clusters")
    } else if row.pins.versions_with(cluster, spec) > PINNED_VERSIONS_MAX {
        format!("the pins of a deployment have at most {PINNED_VERSIONS_MAX} different versions")
    } else {
        return Ok(());
    };
    let remedy = "unpin other clusters first, or roll back all clusters".to_owned();
    rejected(Code::TooMany, "cluster", message, remedy)
}
