//! `SyncJobs`: changes each job, step by step, until it matches its deployment.

use super::{Decided, Decision};
use crate::{
    Event, HeldUpdate, Job, JobKey, OnDisconnect, PlantedBug, Rejection, RemovalReason, Reply,
    RetireReason, State,
    deployment::workload::{self, ReplicaEnd, SyncStep, step, superfluous},
    expected_workload,
    job::counts::{JobCounts, JobHealth, job_health},
    job::ending,
    job::update::{stays, update_obstacle},
    rejection::Code,
    replay,
};

/// More steps than any job needs: a guard against an endless loop.
const STEPS_MAX: usize = 8;

impl Decision<'_> {
    pub(super) fn sync_jobs(&mut self, keys: &[JobKey]) -> Decided {
        Ok(Reply::Items(keys.iter().map(|key| self.sync_job(key)).collect()))
    }

    fn sync_job(&mut self, key: &JobKey) -> Result<(), Rejection> {
        let (mut pruned, events) = (false, self.events.len());
        for _ in 0..STEPS_MAX {
            match step(&self.state, key) {
                SyncStep::Nothing => return Ok(()),
                SyncStep::Create => {
                    let uid = self.next_uid();
                    self.emit(Event::JobCreated { key: key.clone(), uid });
                }
                SyncStep::Update => match self.update_job(key) {
                    // Keep the pruning; the update waits for the rollout.
                    Err(_) if pruned => return Ok(()),
                    updated => updated?,
                },
                SyncStep::Restart => match self.check_room(key) {
                    // Keep the steps before; the restart waits for the other jobs.
                    Err(_) if self.events.len() > events => return Ok(()),
                    room => room.map(|()| self.restart_as_asked(key))?,
                },
                SyncStep::Release => self.emit(Event::JobHeld { key: key.clone(), held: None }),
                SyncStep::Retire => self.emit(Event::JobRetired { key: key.clone() }),
                SyncStep::EndStandby => self.emit(Event::StandbyEnded { key: key.clone() }),
                SyncStep::EndReleases => self.end_releases(key),
                SyncStep::Prune => {
                    self.prune_job(key);
                    pruned = true;
                }
                SyncStep::Remove => self.emit(Event::JobRemoved { key: key.clone() }),
            }
        }
        debug_assert!(false, "job {key} takes more than {STEPS_MAX} steps");
        Ok(())
    }

    fn update_job(&mut self, key: &JobKey) -> Result<(), Rejection> {
        let (Some(job), Some(workload)) =
            (self.state.jobs.get(key).cloned(), expected_workload(&self.state, key))
        else {
            return Ok(());
        };
        self.check_room(key)?;
        match job.placements.last() {
            Some(copy) if self.await_data(key, &workload, &copy.host) => return Ok(()),
            Some(_) => {}
            None => self.end_needless_waits(key),
        }
        if let Some(text) = update_obstacle(&self.state, key, &job, &workload) {
            let held = HeldUpdate { spec_revision: workload.spec_revision, text };
            self.emit(Event::JobHeld { key: key.clone(), held: Some(Box::new(held)) });
            return Ok(());
        }
        let active = || job.placements.iter().filter(|placement| placement.scheduled.active);
        let newest = active().next_back().map(|placement| placement.assignment);
        let busy = self.state.deferred_move(key, &job).filter(|copy| {
            newest.is_none()
                || copy.scheduled.workload.runs_like(&workload)
                    && stays(&self.state, key, copy, &workload)
                    && !self.has_later_copy(key, copy)
        });
        for placement in active() {
            // Only `replace` jobs may keep several copies.
            let alone = Some(placement.assignment) == newest;
            let shared = workload.on_disconnect == OnDisconnect::Replace;
            if busy.is_some()
                || !(alone || shared)
                || !stays(&self.state, key, placement, &workload)
            {
                self.emit(Event::PlacementRetired {
                    key: key.clone(),
                    assignment: placement.assignment,
                    why: RetireReason::Unfit,
                });
            }
        }
        let revived = job.placements.last().filter(|_| !job.active).or(busy);
        let revived = revived.filter(|placement| stays(&self.state, key, placement, &workload));
        let revived = revived.filter(|placement| !self.has_later_copy(key, placement));
        let revived = revived.map(|placement| placement.assignment);
        self.emit(Event::JobUpdated { key: key.clone(), revived });
        self.claim_volumes(key);
        if revived.is_some() {
            self.settle_volumes(key);
        }
        Ok(())
    }

    /// Rejects taking a running job down while too many others are.
    fn check_room(&self, key: &JobKey) -> Result<(), Rejection> {
        let Some(job) = self.state.jobs.get(key) else { return Ok(()) };
        let runs = matches!(job_health(&self.state, &key.tenant, job), JobHealth::Running(_));
        let room = if self.is_before(3) {
            replay::v4::rollout_allowance(&self.state, key)
        } else {
            rollout_allowance(&self.state, key)
        };
        if runs && room == 0 {
            return Err(Code::RolloutLimit
                .reject(format!("job {key} cannot be updated while others are not running"))
                .at("strategy.max_unavailable"));
        }
        Ok(())
    }

    fn end_releases(&mut self, key: &JobKey) {
        let Some(job) = self.state.jobs.get(key) else { return };
        for (assignment, ending) in ending::all_due(&self.state, key, job) {
            self.emit(Event::ChartEnds { key: key.clone(), assignment, ending });
        }
    }

    fn prune_job(&mut self, key: &JobKey) {
        let Some(job) = self.state.jobs.get(key) else { return };
        let ends: Vec<_> = superfluous(&self.state, key, job)
            .into_iter()
            .filter_map(|(at, end)| Some((job.placements.get(at)?.assignment, end)))
            .collect();
        for (assignment, end) in ends {
            let key = key.clone();
            self.emit(match end {
                ReplicaEnd::Retire(why) => Event::PlacementRetired { key, assignment, why },
                ReplicaEnd::Drop => {
                    Event::PlacementRemoved { key, assignment, why: RemovalReason::Dropped }
                }
            });
        }
    }

    /// Removes the row of an inactive job without placements.
    pub(super) fn remove_if_empty(&mut self, key: &JobKey) {
        let empty = |job: &Job| !job.active && job.placements.is_empty();
        if self.state.jobs.get(key).is_some_and(empty) {
            self.emit(Event::JobRemoved { key: key.clone() });
        }
    }
}

/// How many running partitions of the job's application on its cluster may be updated now:
/// `strategy.max_unavailable` less the partitions that are down. Partitions with copies on
/// unreachable hosts only do not count: no update took them down.
pub fn rollout_allowance(state: &State, key: &JobKey) -> u64 {
    allowance_without(state, key, |jobs| jobs.unknown - jobs.unknown_seen)
}

/// [`rollout_allowance`], where `unseen` returns the partitions that do not count.
pub(crate) fn allowance_without(state: &State, key: &JobKey, unseen: fn(&JobCounts) -> u64) -> u64 {
    if PlantedBug::IgnoreRolloutRoom.is_planted() {
        return u64::MAX;
    }
    let JobKey { tenant, deployment, cluster, application, .. } = key;
    let (Some(row), Some(workload)) =
        (state.deployment(tenant, deployment), expected_workload(state, key))
    else {
        return u64::MAX;
    };
    let at = (tenant.clone(), deployment.clone(), cluster.clone(), application.clone());
    let jobs = state.index.job_counts.get(&at);
    let (available, unseen) = jobs.map_or((0, 0), |jobs| (jobs.available(), unseen(jobs)));
    let total = workload::copies(state, (tenant, row), (cluster, application), &workload);
    let unavailable = total.saturating_sub(available).saturating_sub(unseen);
    u64::from(row.spec.strategy.max_unavailable).saturating_sub(unavailable)
}
