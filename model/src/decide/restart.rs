//! Restarts of running versions: their request and their steps.

use super::{Decided, Decision, check, done};
use crate::{
    Event, JobKey, Name, Obstacle, Rejection, Restart, RestartScope, RestartStep,
    deployment::restart::asked, job::counts::has_rolled_back, rejection::Code, restart_step,
    state::index::in_contact,
};

impl Decision<'_> {
    pub(super) fn begin_restart(
        &mut self,
        (tenant, name): (&Name, &Name),
        scope: &RestartScope,
        now: bool,
    ) -> Decided {
        self.need_live_tenant(tenant)?;
        let row = self.need_live_deployment(tenant, name)?;
        self.need_no_newer_jobs(tenant, name, scope.cluster.as_ref())?;
        let is_replaced = |restart: &Restart| {
            !restart.failure.is_empty()
                || restart.scope == *scope
                || *scope == RestartScope::default()
        };
        if row.restart.as_ref().is_some_and(|restart| restart.renews.is_some()) {
            let message = format!("the jobs of {name} are being restarted for a changed secret");
            let remedy =
                format!("wait for the end; after a failure, run `muster retry deployment {name}`");
            return Err(Rejection {
                remedy,
                ..Code::UpdateUnfinished.reject(message).at("deployment")
            });
        }
        if !row.restart.as_deref().is_none_or(is_replaced) {
            let message = format!("a restart of other jobs of {name} is under way");
            let remedy = "wait for its end, or restart all jobs".to_owned();
            return Err(Rejection {
                remedy,
                ..Code::Exists.reject(message).at("spec.restarts_of")
            });
        }
        let restart =
            Restart { id: self.context.revision, scope: scope.clone(), now, ..Restart::default() };
        let state = &self.state;
        if !state
            .deployment_clusters_of(tenant, name)
            .any(|(at, _)| restart.jobs(state, at).next().is_some())
        {
            let message =
                format!("no such job of {name} is on a host, so there is nothing to restart");
            let remedy = format!("see its state with `muster rollout status {name}`");
            return Err(Rejection { remedy, ..Code::NotRunning.reject(message).at("deployment") });
        }
        self.store_restart(tenant, name, restart);
        self.step_restart(tenant, name);
        done(format!("tenants/{tenant}/deployments/{name}"), true)
    }

    /// Restarts one job at once. No wave, window or `max_unavailable` holds it back, because an operator chose it.
    pub(super) fn restart_job(&mut self, key: &JobKey) -> Decided {
        self.need_tenant(&key.tenant)?;
        self.need_no_newer_jobs(&key.tenant, &key.deployment, Some(&key.cluster))?;
        let Some(job) = self.state.jobs.get(key) else {
            return Err(check::unknown(Code::UnknownJob, "job", key, "key"));
        };
        if !job.active {
            return Err(Code::JobInactive.reject(format!("job {key} is not to run")).at("key"));
        }
        let not_running = |message: String, remedy: String| Rejection {
            remedy,
            ..Code::NotRunning.reject(message).at("key")
        };
        let Some(copy) = job.placements.iter().rfind(|copy| copy.scheduled.active) else {
            let remedy = format!("see the reason with `muster describe job {key}`");
            return Err(not_running(format!("job {key} is waiting for a host"), remedy));
        };
        let (host, deployment, cluster) = (&copy.host, &key.deployment, &key.cluster);
        // The order could arrive days later, when nobody expects a restart.
        let row = self.state.host(&key.tenant, host);
        if !row.is_some_and(in_contact) {
            let absence = row.map_or("out of contact", crate::Host::absence);
            let remedy = format!(
                "repeat the command when the host is back; `muster restart {deployment} --cluster {cluster}` waits for it"
            );
            let rejection = Code::Unfeasible
                .reject(format!("host {host} of job {key} is {absence}"))
                .at("key")
                .with("obstacle", Obstacle::NotConnected);
            return Err(Rejection { remedy, ..rejection });
        }
        if copy.is_unconfirmed() {
            let message = format!("job {key} is about to start on host {host}");
            return Err(not_running(message, "wait until it has started".to_owned()));
        }
        // A new order would make the host try the failed version again.
        if has_rolled_back(copy) {
            let message = format!("the update of job {key} failed, and it runs the version before");
            let remedy = format!(
                "run `muster rollback {deployment}` first, or try the update again with `muster retry job {key}`"
            );
            return Err(not_running(message, remedy));
        }
        self.emit(Event::JobRestarted { key: key.clone(), id: self.context.revision });
        done(format!("tenants/{}/jobs/{key}", key.tenant), true)
    }

    /// Carries out the restart of a deployment on one of its jobs.
    pub(super) fn restart_as_asked(&mut self, key: &JobKey) {
        if let Some(id) = asked(&self.state, key) {
            self.emit(Event::JobRestarted { key: key.clone(), id });
        }
    }

    /// Takes the next step of a restart. Returns whether there was one.
    pub(super) fn step_restart(&mut self, tenant: &Name, name: &Name) -> bool {
        let Some(step) = restart_step(&self.state, tenant, name, self.context.time) else {
            return false;
        };
        let (tenant, deployment) = (tenant.clone(), name.clone());
        self.emit(Event::RestartStepped { tenant, deployment, step: Box::new(step) });
        true
    }

    /// Lets a restart ignore windows. Returns whether it did not before.
    pub(super) fn restart_now(&mut self, tenant: &Name, name: &Name) -> bool {
        let restart = self.state.deployment(tenant, name).and_then(|row| row.restart.as_deref());
        let Some(restart) = restart.filter(|restart| !restart.now).cloned() else { return false };
        self.store_restart(tenant, name, Restart { now: true, ..restart });
        true
    }

    /// Lets a restart go on after a failure. Returns whether it had one.
    pub(super) fn resume_restart(&mut self, tenant: &Name, name: &Name) -> bool {
        let restart = self.state.deployment(tenant, name).and_then(|row| row.restart.as_deref());
        let Some(restart) = restart.filter(|restart| !restart.failure.is_empty()).cloned() else {
            return false;
        };
        self.store_restart(tenant, name, Restart { failure: String::new(), ..restart });
        true
    }

    fn store_restart(&mut self, tenant: &Name, name: &Name, restart: Restart) {
        let step = Box::new(RestartStep { restart: Some(restart), clusters: Vec::new() });
        self.emit(Event::RestartStepped { tenant: tenant.clone(), deployment: name.clone(), step });
    }
}
