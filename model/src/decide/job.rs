//! Placement of jobs: assignment, explanation of missing hosts, eviction.

use super::{Decided, Decision, check, rollout_allowance};
use crate::{
    Assignment, Event, Group, Job, JobAssignment, JobKey, Name, OnDisconnect, Placement,
    PlantedBug, Rejection, RemovalReason, Reply, RetireReason, Revision, Slot, State, Workload,
    expected_workload, feasible,
    job::counts::{JobHealth, job_health},
    limits::TEXT_MAX_BYTES,
    rejection::Code,
    state::index::is_replaceable,
    volume::binding::current_copies,
};

/// Most copies of a `replace` job, including those on lost hosts.
const COPIES_MAX: usize = 8;

impl Decision<'_> {
    pub(super) fn assign_jobs(&mut self, items: &[JobAssignment]) -> Decided {
        Ok(Reply::Items(items.iter().map(|item| self.assign_job(item)).collect()))
    }

    fn assign_job(&mut self, item: &JobAssignment) -> Result<(), Rejection> {
        let JobAssignment { key, host, seen } = item;
        let job = self.need_job(key, *seen)?;
        if job.revision == self.context.revision {
            return Err(stale(key, job.revision));
        }
        self.need_wanted(key, job)?;
        let here = |placement: &Placement| placement.host == *host;
        if !is_placeable(&self.state, key) || job.placements.iter().any(here) {
            return Err(placed(key));
        }
        let usage = self.state.usage(&key.tenant, host);
        feasible(&self.state, key, &job.workload, host, usage).map_err(|obstacle| {
            Code::Unfeasible
                .reject(format!("job {key} cannot run on host {host}: {obstacle}"))
                .at("host")
                .with("obstacle", obstacle)
        })?;
        let workload = job.workload.clone();
        if self.await_data(key, &workload, host) {
            return Ok(());
        }
        self.claim_for_group(key, &workload, host);
        if !self.is_before(15) && !workload.process.migrations.is_empty() {
            // On other data its migrations have to run first. The claim keeps the host for it.
            self.claim_volumes_on(key, &workload, host.clone());
            if self.state.start_obstacle(key, &workload).is_some() {
                return Ok(());
            }
        }
        self.emit(Event::JobAssigned { key: key.clone(), host: host.clone() });
        self.claim_volumes(key);
        self.settle_volumes(key);
        if PlantedBug::DoubleApplyItem.is_planted() {
            self.emit(Event::JobAssigned { key: key.clone(), host: host.clone() });
        }
        Ok(())
    }

    /// With the first member of a group that moves, all leave their data behind. Otherwise the old host would bind the
    /// later ones again when it returns.
    fn claim_for_group(&mut self, key: &JobKey, workload: &Workload, host: &Name) {
        let group = Group::of(&self.state, key, workload).filter(|group| group.host().is_none());
        let mut others = group.map(|group| group.others().to_vec()).unwrap_or_default();
        others.retain(|(other, workload)| {
            current_copies(&self.state, other, workload).iter().any(|(at, _)| at.host != *host)
        });
        for (other, workload) in others {
            self.claim_volumes_on(&other, &workload, host.clone());
        }
    }

    pub(super) fn explain_jobs(&mut self, items: &[(JobKey, Revision, String)]) -> Decided {
        let explain = |(key, seen, text): &(JobKey, Revision, String)| {
            self.explain_job(key, *seen, check::cut(text, TEXT_MAX_BYTES))
        };
        Ok(Reply::Items(items.iter().map(explain).collect()))
    }

    fn explain_job(&mut self, key: &JobKey, seen: Revision, text: &str) -> Result<(), Rejection> {
        let job = self.need_job(key, seen)?;
        self.need_wanted(key, job)?;
        if !is_placeable(&self.state, key) {
            return Err(placed(key));
        }
        if job.trouble.as_ref().is_none_or(|trouble| trouble.text != text) {
            self.emit(Event::JobExplained { key: key.clone(), text: text.into() });
        }
        Ok(())
    }

    pub(super) fn evict_jobs(&mut self, items: &[(JobKey, Assignment)]) -> Decided {
        let evict = |(key, assignment): &(JobKey, Assignment)| self.evict_job(key, *assignment);
        Ok(Reply::Items(items.iter().map(evict).collect()))
    }

    fn evict_job(&mut self, key: &JobKey, assignment: Assignment) -> Result<(), Rejection> {
        let Some(job) = self.state.jobs.get(key) else {
            return Err(check::unknown(Code::UnknownJob, "job", key, "key"));
        };
        let Some(placement) =
            job.placements.iter().find(|placement| placement.assignment == assignment)
        else {
            return Err(stale(key, job.revision));
        };
        if !is_evictable(&self.state, &key.tenant, placement) {
            let policy = placement.scheduled.workload.on_disconnect.as_str();
            return Err(Code::NotEvictable
                .reject(format!("job {key} cannot be taken from host {}", placement.host))
                .at("assignment")
                .with("on_disconnect", policy));
        }
        let why = RemovalReason::Evicted;
        self.emit(Event::PlacementRemoved { key: key.clone(), assignment, why });
        self.remove_if_empty(key);
        Ok(())
    }

    pub(super) fn move_jobs(&mut self, items: &[(JobKey, Assignment)]) -> Decided {
        let move_one = |(key, assignment): &(JobKey, Assignment)| self.move_job(key, *assignment);
        Ok(Reply::Items(items.iter().map(move_one).collect()))
    }

    /// Stops a copy on a drained host. Its job gets another host once the copy has ended. A member of a group takes
    /// the others along, whatever their strategy says if all replicas are on this host.
    fn move_job(&mut self, key: &JobKey, assignment: Assignment) -> Result<(), Rejection> {
        let Some(job) = self.state.jobs.get(key) else {
            return Err(check::unknown(Code::UnknownJob, "job", key, "key"));
        };
        let copy = job.placements.iter().find(|placement| placement.assignment == assignment);
        let Some(copy) = copy.filter(|copy| copy.scheduled.active) else {
            return Err(stale(key, job.revision));
        };
        let host = self.state.host(&key.tenant, &copy.host);
        if !host.is_some_and(|host| *host.draining) || matches!(key.slot, Slot::Host(_)) {
            return Err(Code::NotEvictable
                .reject(format!("host {} is not drained of job {key}", copy.host))
                .at("assignment"));
        }
        if host.is_some_and(|host| host.is_connected() && *host.is_outdated) {
            let message = format!("the agent of host {} is too old to stop job {key}", copy.host);
            return Err(Code::NotEvictable.reject(message).at("assignment"));
        }
        if crate::MovedGroup::of(&self.state, key, &copy.host).is_some() {
            let message = format!("job {key} moves only together with its data");
            return Err(Code::NotEvictable.reject(message).at("assignment"));
        }
        let group = Group::of(&self.state, key, &job.workload);
        let runs = matches!(job_health(&self.state, &key.tenant, job), JobHealth::Running(_));
        let counted = match &group {
            Some(group) if group.is_one_partition() => group.running(),
            Some(_) => Vec::new(),
            None => Vec::from_iter(runs.then_some(key)),
        };
        if counted.into_iter().any(|key| rollout_allowance(&self.state, key) == 0) {
            return Err(Code::RolloutLimit
                .reject(format!("job {key} cannot be moved while others are not running"))
                .at("strategy.max_unavailable"));
        }
        if let Some(group) = group {
            let cluster = self.state.cluster(&key.tenant, &key.cluster);
            let mut hosts = cluster.into_iter().flat_map(|row| &row.spec.members);
            if !hosts.any(|to| group.can_move((&copy.host, to), self.state.usage(&key.tenant, to)))
            {
                let message = format!("no other host can take group {} of job {key}", group.name());
                return Err(Code::NotEvictable.reject(message).at("assignment"));
            }
            for (key, assignment) in group.copies_on(&copy.host) {
                self.emit(Event::PlacementRetired { key, assignment, why: RetireReason::Unfit });
            }
            return Ok(());
        }
        let (key, why) = (key.clone(), RetireReason::Unfit);
        self.emit(Event::PlacementRetired { key, assignment, why });
        Ok(())
    }

    fn need_job(&self, key: &JobKey, seen: Revision) -> Result<&Job, Rejection> {
        let Some(job) = self.state.jobs.get(key) else {
            return Err(check::unknown(Code::UnknownJob, "job", key, "key"));
        };
        if job.revision == seen { Ok(job) } else { Err(stale(key, job.revision)) }
    }

    fn need_wanted(&self, key: &JobKey, job: &Job) -> Result<(), Rejection> {
        if job.active && expected_workload(&self.state, key).is_some() {
            Ok(())
        } else {
            Err(Code::JobInactive.reject(format!("job {key} is not to run")).at("key"))
        }
    }
}

fn stale(key: &JobKey, current: Revision) -> Rejection {
    Code::StalePlan
        .reject(format!("job {key} has moved on to revision {current}"))
        .at("seen")
        .with("current_revision", current)
}

fn placed(key: &JobKey) -> Rejection {
    Code::Placed.reject(format!("job {key} has a host already")).at("key")
}

/// Whether a job may get a host, or another one, now. Jobs under `stop` and `keep_running` have at
/// most one copy, and a stopping copy counts. Jobs under `replace` get another copy when every
/// active copy is on a host that was declared lost or has been lost for longer than the grace.
pub fn is_placeable(state: &State, key: &JobKey) -> bool {
    let Some(job) = state.jobs.get(key) else { return false };
    if !job.active || job.placements.is_empty() {
        return job.active;
    }
    let replace = |policy: OnDisconnect| policy == OnDisconnect::Replace;
    let shared = replace(job.workload.on_disconnect)
        && job
            .placements
            .iter()
            .all(|placement| replace(placement.scheduled.workload.on_disconnect));
    let given_up = |placement: &Placement| {
        !placement.scheduled.active || is_replaceable(state.host(&key.tenant, &placement.host))
    };
    shared && job.placements.len() < COPIES_MAX && job.placements.iter().all(given_up)
}

/// Whether a copy may be evicted from its host. The host must be unreachable, and either an
/// operator declared it lost, or the copy's last order had policy `stop` and its `stopAfter` has
/// passed: then the copy is dead by now.
pub fn is_evictable(state: &State, tenant: &Name, placement: &Placement) -> bool {
    let Some(host) = state.host(tenant, &placement.host) else { return true };
    if host.is_connected() && !PlantedBug::EvictInContact.is_planted() {
        return false;
    }
    match placement.scheduled.workload.on_disconnect {
        OnDisconnect::Stop => !host.may_still_run(placement),
        OnDisconnect::KeepRunning | OnDisconnect::Replace => host.declared_lost,
    }
}
