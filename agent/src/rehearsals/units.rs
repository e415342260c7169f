//! The jobs and migrations of a rehearsal: their closed workloads, and the rules for their starts. Nothing here does I/O.

use std::sync::Arc;
use std::time::Duration;

use model::{
    HOST_GATEWAY, JobKey, Name, OnDisconnect, RehearsedVersion, RestartPolicy, Slot,
    StartCondition, VolumeId, Workload,
};
use tokio::time::Instant;

/// The time for which all jobs have to be healthy.
pub(super) const STABLE: Duration = Duration::from_secs(10);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum State {
    Waiting,
    /// It has crashed, and starts again at this time.
    Down(Instant),
    Unready,
    /// Since this time.
    Ready(Instant),
    Completed,
}

/// A job or a migration.
pub(super) struct Unit {
    /// The job whose data it has.
    pub(super) job: JobKey,
    /// The key of its own guard.
    pub(super) key: JobKey,
    /// Its name for people.
    pub(super) name: String,
    pub(super) workload: Workload,
    /// The positions of the units that come first.
    needs: Vec<(usize, StartCondition)>,
    /// The time that it has to settle.
    pub(super) limit: Duration,
    pub(super) must_complete: bool,
    pub(super) state: State,
    pub(super) crashes: u32,
}

pub(super) fn workloads(version: &RehearsedVersion) -> impl Iterator<Item = &Arc<Workload>> {
    let migrations = version.jobs.iter().flat_map(|job| &job.migrations);
    version.jobs.iter().map(|job| &job.workload).chain(migrations.map(|own| &own.workload))
}

/// Whether a version needs a copy of a volume. It never gets a host folder or a claim.
pub(super) fn mounts(version: &RehearsedVersion, id: &VolumeId) -> bool {
    match id {
        VolumeId::Named(name) => workloads(version)
            .flat_map(|workload| workload.process.volumes.iter())
            .any(|volume| volume.name.as_ref() == Some(name)),
        _ if id.host_folder().is_some() || id.claim().is_some() => false,
        VolumeId::OfJob { path, .. } => {
            version.jobs.iter().any(|job| VolumeId::of_job(&job.key, path) == *id)
        }
    }
}

/// The workload without any way in or out. It ends with its lease.
pub(super) fn closed(key: &JobKey, workload: &Workload) -> Workload {
    let mut workload = workload.clone();
    (workload.on_disconnect, workload.stop_grace_ms) = (OnDisconnect::Stop, 0);
    workload.serving.ports.clear();
    let process = &mut workload.process.0;
    (process.group.0, process.stop_after_ms.0) = (Some(key.deployment.clone()), 0);
    process.address.clear();
    process.container.dns.servers.clear();
    process.container.extra_hosts.retain(|entry| !entry.ends_with(HOST_GATEWAY));
    let network = process.network.0.get_or_insert_default();
    (network.internal, network.host_loopback.0) = (true, false);
    network.publish.clear();
    network.shared.clear();
    network.aliases.insert(format!("{}.{}.internal", key.application, key.deployment));
    workload
}

/// The units of a version. `limit` is the time for a job.
pub(super) fn units_of(version: &RehearsedVersion, limit: Duration) -> Vec<Unit> {
    let new = |job: &JobKey, name: String, workload: &Workload| Unit {
        job: job.clone(),
        key: job.clone(),
        name,
        workload: closed(job, workload),
        needs: Vec::new(),
        limit,
        must_complete: false,
        state: State::Waiting,
        crashes: 0,
    };
    let jobs = &version.jobs;
    let of = |name: &Name| {
        Vec::from_iter((0..jobs.len()).filter(|at| jobs[*at].key.application == *name))
    };
    let mut units = Vec::from_iter(
        jobs.iter().map(|job| new(&job.key, job.key.application.to_string(), &job.workload)),
    );
    for (position, job) in jobs.iter().enumerate() {
        let process = &job.workload.process;
        let after = process.after.iter().map(|name| (name, &StartCondition::Healthy));
        for (name, condition) in process.depends_on.iter().chain(after) {
            units[position].needs.extend(of(name).into_iter().map(|at| (at, *condition)));
        }
        for migration in &job.migrations {
            let name = format!("migration {} of {}", migration.name, job.key.application);
            if units.iter().any(|unit| unit.name == name) {
                continue;
            }
            let (mut unit, number) = (new(&job.key, name, &migration.workload), units.len());
            unit.key.slot = Slot::Run(number as u64);
            unit.workload.process.restart.0 = RestartPolicy::Never;
            unit.limit = Duration::from_millis(migration.timeout_ms);
            unit.needs.clone_from(&units[position].needs);
            units.push(unit);
            for replica in of(&job.key.application) {
                units[replica].needs.push((number, StartCondition::Completed));
            }
        }
    }
    for (at, condition) in Vec::from_iter(units.iter().flat_map(|unit| unit.needs.clone())) {
        units[at].must_complete |= condition == StartCondition::Completed;
    }
    units
}

/// The positions of a server, its sidecars and all that they need.
pub(super) fn with_needs(units: &[Unit], server: &Name) -> Vec<usize> {
    let is_server = |own: &Unit| own.workload.process.lead(&own.job.application) == server;
    let mut all = Vec::from_iter((0..units.len()).filter(|at| is_server(&units[*at])));
    while let Some(more) =
        all.iter().flat_map(|at| &units[*at].needs).map(|need| need.0).find(|at| !all.contains(at))
    {
        all.push(more);
    }
    all
}

impl Unit {
    fn has_health_check(&self) -> bool {
        let probes = &self.workload.serving.probes;
        probes.startup.is_some() || probes.readiness.is_some()
    }

    pub(super) fn may_be_one_shot(&self) -> bool {
        *self.workload.process.restart != RestartPolicy::Always && !self.has_health_check()
    }

    /// Whether it has completed, or has been healthy for [`STABLE`].
    pub(super) fn is_settled(&self, now: Instant) -> bool {
        match self.state {
            State::Ready(since) => !self.must_complete && now >= since + STABLE,
            state => state == State::Completed,
        }
    }

    /// Whether others may fail only because it is not up yet. They need not name it, because live it runs already.
    pub(super) fn is_coming_up(&self, now: Instant) -> bool {
        let is_healthy = matches!(self.state, State::Ready(_)) && self.has_health_check();
        self.crashes == 0 && self.state != State::Waiting && !is_healthy && !self.is_settled(now)
    }

    /// Whether it may start now. While `is_patient`, one that must complete waits for all that are coming up.
    pub(super) fn may_start(&self, all: &[Self], now: Instant, is_patient: bool) -> bool {
        let is_met = |(at, condition): &(usize, StartCondition)| match all[*at].state {
            State::Completed => true,
            State::Ready(_) => *condition != StartCondition::Completed,
            State::Unready => *condition == StartCondition::Started,
            State::Waiting | State::Down(_) => false,
        };
        let is_due = |unit: &Self| unit.state == State::Waiting && unit.needs.iter().all(is_met);
        let is_ahead = |own: &Self| own.is_coming_up(now) || !own.must_complete && is_due(own);
        match self.state {
            State::Waiting if !self.must_complete || !is_patient => is_due(self),
            State::Waiting => is_due(self) && !all.iter().any(is_ahead),
            State::Down(until) => now >= until,
            State::Unready | State::Ready(_) | State::Completed => false,
        }
    }

    /// The line of a settled unit in the result.
    pub(super) fn checked(&self) -> String {
        let seen = match self.state {
            State::Completed => "completed",
            _ if self.has_health_check() => "health check passed",
            _ if self.workload.serving.probes.liveness.is_some() => {
                "ran for 10s, has only a liveness probe"
            }
            _ if self.may_be_one_shot() => "was still running after 10s, has no health check",
            _ => "ran for 10s, has no health check",
        };
        match self.crashes {
            0 => format!("{}: {seen}", self.name),
            crashes => format!("{}: {seen}, at attempt {}", self.name, crashes + 1),
        }
    }
}
