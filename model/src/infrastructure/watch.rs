//! Watches a host after its agent has carried out a run.
//!
//! The run succeeds when the host has stayed in contact for the soak time, and its jobs that were healthy before have
//! run for as long. A dead host counts as in contact until its lease ends, so only a sign of life after that time
//! completes the run: the host's session repeats the report of success when the agent renews its lease.

use super::{HostAction, HostRun, HostRunState, Operation};
use crate::{
    Contact, DriverKind, Host, Job, JobKey, Name, ObjectKind, ObjectSpec, Phase, Placement, State,
    Timestamp, Uid,
    job::counts::{JobHealth, breakage, job_health_where},
    limits::PROGRESS_DEADLINE_MS,
};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// The soak time of an operation that states none, in ms.
pub const USUAL_SOAK_MS: u64 = 20_000;

/// New sessions during the watch that show an agent which keeps crashing.
const SESSIONS_MAX: u64 = 3;

/// The facts by which the effect of a run is judged.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct RunCheck {
    /// The jobs of the host that were not healthy at the begin. Only a failed run keeps them, for its retry.
    pub unhealthy: BTreeSet<JobKey>,
    /// Whether the host had healthy jobs. Otherwise its success proves little.
    pub had_jobs: bool,
    /// The time and the session in which the agent reported its success.
    pub reported: Option<(Timestamp, u64)>,
}

impl Operation {
    /// Its soak time, in ms.
    pub fn soak_time_ms(&self) -> u64 {
        self.soak_ms.unwrap_or(USUAL_SOAK_MS)
    }
}

impl HostRun {
    /// The time and the session of the agent's report, while its host is watched.
    pub fn watched(&self) -> Option<(Timestamp, u64)> {
        self.check.as_ref()?.reported.filter(|_| !self.state.has_ended())
    }

    /// Whether its host had healthy jobs when it began.
    pub(crate) fn had_jobs(&self) -> bool {
        self.check.as_ref().is_some_and(|check| check.had_jobs)
    }
}

impl Host {
    /// The last run of an operation that has ended here, if it failed.
    pub(crate) fn failed_try(&self, operation: Uid) -> Option<&HostRun> {
        let last = self.runs.iter().rfind(|run| run.uid == operation && run.state.has_ended());
        last.filter(|run| run.state == HostRunState::Failed)
    }

    /// The failure of an earlier machine that a run cannot disprove, because it has another version. A retry keeps `had_jobs`.
    pub(crate) fn failure_behind(&self, run: &HostRun) -> Option<&HostRun> {
        let is_first_work = run.action == HostAction::Configure && !run.had_jobs();
        self.failed_try(run.uid).filter(|failed| is_first_work && failed.had_jobs())
    }
}

impl State {
    /// The facts of a run that begins now.
    pub(crate) fn run_check(&self, tenant: &Name, host: &Name) -> RunCheck {
        // A job that has just started counts too, unless it is on its way out of a failure.
        let has_started = |copy: &Placement| {
            let current = copy.current.as_ref().filter(|_| copy.scheduled.active);
            current.is_some_and(|current| current.phase == Phase::Running)
        };
        // The jobs of an outdated agent have to outlast its upgrade too.
        let is_seen =
            |copy: &Placement| self.host(tenant, &copy.host).is_some_and(Host::is_connected);
        let is_healthy = |(_, job): &(&JobKey, &Job)| match job_health_where(job, is_seen) {
            JobHealth::Running(_) => true,
            JobHealth::Pending => job.placements.iter().any(has_started),
            _ => false,
        };
        let (healthy, others): (Vec<_>, Vec<_>) = self.jobs_on(tenant, host).partition(is_healthy);
        let unhealthy = others.into_iter().map(|(key, _)| key.clone()).collect();
        RunCheck { unhealthy, had_jobs: !healthy.is_empty(), reported: None }
    }

    /// The jobs that have to run after a run. One that has lost its host meanwhile counts until it has another.
    fn watched_jobs<'a>(
        &'a self,
        (tenant, host): (&Name, &'a Host),
        run: &'a HostRun,
    ) -> impl Iterator<Item = (&'a JobKey, &'a Job)> {
        let name = &host.meta.name;
        let cluster = self.cluster_of(tenant, name).map(|cluster| self.jobs_in(tenant, cluster));
        let homeless = cluster.into_iter().flatten().filter(move |(_, job)| {
            job.placements.is_empty() && job.data_on.as_ref() == Some(name)
        });
        let homeless = homeless.filter(|(_, job)| job.progress_since > run.since);
        // Charts cannot run before an installation or after a removal, so they say nothing about these.
        let keeps_charts =
            !matches!(run.action, HostAction::InstallKubernetes | HostAction::RemoveKubernetes);
        // The jobs of a new host wait for its other configurations, which wait for this run.
        let is_before_jobs = run.action == HostAction::Configure
            && run.check.as_ref().is_some_and(|check| !check.had_jobs);
        self.jobs_on(tenant, name).chain(homeless).filter(move |(key, job)| {
            job.active
                && !is_before_jobs
                && job.uid.revision < run.id
                && (keeps_charts || job.workload.driver != DriverKind::Helm)
                && run.check.as_ref().is_some_and(|check| !check.unhealthy.contains(key))
        })
    }

    /// The time since which a watched host and its jobs have been healthy, or the part that is not.
    fn healthy_since(&self, of: (&Name, &Host), run: &HostRun) -> Result<Timestamp, String> {
        let (Some((reported, _)), Contact::Connected { since, .. }) = (run.watched(), of.1.contact)
        else {
            return Err("the host is out of contact".to_owned());
        };
        let operation = self.operation_of(of.0, run);
        if let Some(shortfall) = operation.and_then(|own| self.kubernetes_shortfall(of, own)) {
            return Err(shortfall);
        }
        self.watched_jobs(of, run).try_fold(reported.max(since), |since, (key, job)| {
            let mut active = job.placements.iter().filter(|copy| copy.scheduled.active);
            let own = active.clone().find(|copy| copy.host == of.1.meta.name);
            let current = own.or_else(|| active.next()).and_then(|copy| copy.current.as_ref());
            let running = current.filter(|current| current.phase == Phase::Running);
            running
                .map(|current| since.max(current.since))
                .ok_or_else(|| format!("job {key} does not run"))
        })
    }

    fn operation_of(&self, tenant: &Name, run: &HostRun) -> Option<&Operation> {
        match self.object(tenant, ObjectKind::Operation, &run.operation)? {
            ObjectSpec::Operation(operation) => Some(operation),
            _ => None,
        }
    }

    /// The run of a host that has been healthy for the soak time, and lacks only a sign of life.
    pub fn soaked_run(&self, tenant: &Name, host: &Name, now: Timestamp) -> Option<&HostRun> {
        let row = self.host(tenant, host)?;
        let run = row.present_run().filter(|run| run.watched().is_some())?;
        let since = self.healthy_since((tenant, row), run).ok()?;
        (since.plus_ms(self.operation_of(tenant, run)?.soak_time_ms()) <= now).then_some(run)
    }

    /// The text of a watched run, for people.
    pub fn watch_text(&self, of: (&Name, &Host), run: &HostRun) -> String {
        match self.healthy_since(of, run) {
            Ok(_) => format!("{}; watching the host and its jobs", run.text),
            Err(reason) => format!("{}, but {reason}", run.text),
        }
    }

    /// The reason why a watched run has failed.
    pub(super) fn watch_failure(
        &self,
        of: (&Name, &Host),
        (operation, run): (&Operation, &HostRun),
        now: Timestamp,
    ) -> Option<String> {
        let (reported, session) = run.watched()?;
        let soak_ms = operation.soak_time_ms();
        // Sessions also end with their control nodes, so a long watch may have more of them.
        let sessions_max = SESSIONS_MAX + now.since_ms(reported) / PROGRESS_DEADLINE_MS;
        let reason = if of.1.contact.session() >= session + sessions_max {
            "its agent keeps losing its connection".to_owned()
        } else if now < reported.plus_ms(USUAL_SOAK_MS) {
            // Jobs may have failed while the command ran, and need a moment to recover.
            return None;
        } else if let Some((key, text)) =
            self.watched_jobs(of, run).find_map(|(key, job)| Some((key, breakage(job)?)))
        {
            format!("job {key} fails: {text}")
        } else if now >= reported.plus_ms(2 * soak_ms + PROGRESS_DEADLINE_MS) {
            let unsteady = || "the host and its jobs did not stay healthy".to_owned();
            self.healthy_since(of, run).err().unwrap_or_else(unsteady)
        } else {
            return None;
        };
        Some(format!("{}, but {reason}", run.text))
    }
}
