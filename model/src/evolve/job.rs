//! Events about jobs and their placements.

use super::StateWriter;
use crate::{
    Added, Assignment, ChartCleanup, CurrentState, ExecRecord, Job, JobKey, JobProblem, Name,
    Phase, Placement, PortNumbers, State, Uid, Workload,
    deployment::restart,
    expected_workload,
    job::counts,
    job::ports,
    job::standby,
    state::deadlines::{self, PROGRESS_DEADLINE},
};
use std::sync::Arc;

/// `JobProblem::reason` of a job that fits on no host.
const UNSCHEDULABLE: &str = "UNSCHEDULABLE";

impl StateWriter<'_> {
    /// Changes a job. When it stops running its current spec, its progress deadline starts anew;
    /// while it runs it, it has no trouble.
    pub(super) fn change_job(&mut self, key: &JobKey, change: impl FnOnce(&mut Job)) {
        let Some(mut job) = self.state.jobs.get(key).cloned() else { return };
        let ran = counts::runs_current_spec(&job);
        change(&mut job);
        let runs = counts::runs_current_spec(&job);
        if ran && !runs {
            job.progress_since = self.context.time;
        }
        if runs {
            job.trouble = None;
        }
        job.progress_deadline_ms.0 = deadlines::of_strategy(self.state, key, &job.workload);
        job.revision = self.context.revision;
        self.note_freed_ports(key, &job);
        self.state.put_job(key, Some(job));
    }

    pub(super) fn change_placement(
        &mut self,
        key: &JobKey,
        assignment: Assignment,
        change: impl FnOnce(&mut Placement),
    ) {
        self.change_job(key, |job| {
            let mut placements = job.placements.iter_mut();
            if let Some(placement) = placements.find(|p| p.assignment == assignment) {
                change(placement);
            }
        });
    }

    pub(super) fn job_created(&mut self, key: &JobKey, uid: Uid) {
        let Some(workload) = expected_workload(self.state, key) else { return };
        let progress_deadline_ms = deadlines::of_strategy(self.state, key, &workload).into();
        let job = Job {
            uid,
            revision: self.context.revision,
            created_at: self.context.time,
            active: true,
            workload,
            placements: Vec::new(),
            trouble: None,
            due_at: None,
            progress_since: self.context.time,
            data_on: None,
            last_exec: Added::default(),
            held: Added::default(),
            progress_deadline_ms,
            failures: Added::default(),
            ran_until: Added::default(),
        };
        self.state.put_job(key, Some(job));
    }

    pub(super) fn job_updated(&mut self, key: &JobKey, revived: Option<Assignment>) {
        let Some(workload) = expected_workload(self.state, key) else { return };
        let (revision, now) = (self.context.revision, self.context.time);
        let waves = !self.is_before(6);
        let may_be_revoked =
            !self.is_before(10) && self.state.releases_of(&key.tenant, None).next().is_some();
        let restart = restart::asked(self.state, key);
        let copies = self.state.jobs.get(key).map_or(&[][..], |job| &job.placements);
        let changes: Vec<(PortNumbers, bool, bool)> = copies
            .iter()
            .map(|copy| {
                let ports =
                    port_numbers(self.state, (key, &copy.host), &workload, &copy.scheduled.ports);
                let before = &copy.scheduled.workload;
                let scales = self.state.scales(key, before, &workload);
                // The host of a newer job never ran the order before.
                let is_newer = self.state.newer_job(key, &copy.host).is_some();
                (ports, !is_newer && self.state.runs_on_with(key, before, &workload), scales)
            })
            .collect();
        let row = self.state.deployment(&key.tenant, &key.deployment);
        let stable = row.and_then(|row| row.rollout.as_ref()).map(|rollout| rollout.stable);
        self.change_job(key, |job| {
            if let Some(failures) = job.failures.as_deref_mut() {
                let (from, to) = (job.workload.spec_revision, workload.spec_revision);
                let goes_on = changes.last().is_some_and(|(_, goes_on, _)| *goes_on);
                failures.note_update([from, to, stable.unwrap_or(to)], goes_on, now);
            }
            job.active = true;
            job.held.0 = None;
            job.trouble = None;
            job.progress_since = now;
            for (placement, (ports, goes_on, scales)) in job.placements.iter_mut().zip(changes) {
                let scheduled = &mut placement.scheduled;
                if scheduled.active || revived == Some(placement.assignment) {
                    if may_be_revoked
                        && !(scheduled.active && workload.is_version_of(&scheduled.workload))
                    {
                        placement.previous.get_or_insert_with(|| Box::new(scheduled.clone()));
                    }
                    (scheduled.active, scheduled.ending) = (true, Added::default());
                    placement.standby.0 = false;
                    let before = std::mem::replace(&mut scheduled.workload, workload.clone());
                    scheduled.revision = revision;
                    scheduled.ports.0 = ports;
                    if scales && *placement.first_partitions == 0 {
                        placement.first_partitions.0 = before.num_partitions;
                    }
                    if let Some(id) = restart.filter(|_| !goes_on) {
                        placement.restarted.0 = id;
                    }
                    let Some(current) = placement.current.as_mut().filter(|_| waves) else {
                        continue;
                    };
                    let (was, is) = (before.spec_revision, workload.spec_revision);
                    if goes_on && current.spec_revision == was {
                        // The job runs on, and counts as updated at once.
                        current.spec_revision = is;
                    } else if !goes_on && was == is {
                        // Labels of its cluster changed. It counts as running again once it has run the change.
                        (current.since, current.stable) = (now, false);
                    }
                }
            }
            job.workload = workload;
        });
    }

    pub(super) fn job_reported(
        &mut self,
        key: &JobKey,
        assignment: Assignment,
        current: &CurrentState,
    ) {
        if !self.state.index.tasks.live.is_empty() {
            // It may be the server of a database.
            self.state.dirty.task_clusters.insert((key.tenant.clone(), key.cluster.clone()));
        }
        let context = self.context;
        let remembers = !self.is_before(16);
        self.change_job(key, |job| {
            let mut placements = job.placements.iter_mut();
            let Some(placement) = placements.find(|p| p.assignment == assignment) else { return };
            if current.order == placement.scheduled.revision {
                placement.previous.0 = None;
                // Until then the host may run a spec of the lost history.
                if current.spec_revision == placement.scheduled.workload.spec_revision
                    || current.phase == Phase::Stopped
                {
                    placement.unconfirmed.0 = false;
                }
            }
            let before = placement.current.replace(current.clone());
            if let Some(before) = before.filter(|_| remembers && placement.scheduled.active) {
                job.note_report(&before, current, context);
            }
        });
    }

    pub(super) fn chart_ends(
        &mut self,
        key: &JobKey,
        assignment: Assignment,
        ending: ChartCleanup,
    ) {
        let revision = self.context.revision;
        self.change_placement(key, assignment, |placement| {
            (placement.scheduled.ending.0, placement.scheduled.revision) = (ending, revision);
        });
    }

    pub(super) fn job_executed(&mut self, key: &JobKey, host: &Name, command: &str) {
        let (at, by) = (self.context.time, self.context.caller.to_string());
        let (host, command) = (host.clone(), command.to_owned());
        let record = Box::new(ExecRecord { at, by, host, command });
        self.change_job(key, |job| job.last_exec.0 = Some(record));
    }

    pub(super) fn job_retired(&mut self, key: &JobKey) {
        let revision = self.context.revision;
        let newest = self.state.jobs.get(key).and_then(|job| job.placements.last());
        let kept = newest.filter(|copy| standby::is_due(self.state, key, copy));
        let kept = kept.map(|copy| copy.assignment);
        self.change_job(key, |job| {
            job.active = false;
            job.held.0 = None;
            job.trouble = None;
            for placement in job.placements.iter_mut().filter(|copy| copy.scheduled.active) {
                placement.scheduled.active = false;
                placement.scheduled.revision = revision;
                if kept == Some(placement.assignment) {
                    placement.standby.0 = true;
                    // It never runs beside its successors, and its host knows its limits.
                    let workload = Arc::make_mut(&mut placement.scheduled.workload);
                    (workload.limits, workload.process.0.reservations) = Default::default();
                }
            }
        });
    }

    pub(super) fn standby_ended(&mut self, key: &JobKey) {
        let revision = self.context.revision;
        self.change_job(key, |job| {
            for placement in job.placements.iter_mut().filter(|copy| *copy.standby) {
                (placement.standby.0, placement.scheduled.revision) = (false, revision);
            }
        });
    }

    pub(super) fn placement_removed(&mut self, key: &JobKey, assignment: Assignment) {
        let now = self.context.time;
        self.change_job(key, |job| {
            let Some(at) = job.placements.iter().position(|p| p.assignment == assignment) else {
                return;
            };
            let gone = job.placements.remove(at);
            let started = gone.current.as_ref().is_some_and(|current| match current.phase {
                Phase::Accepted | Phase::Downloading => false,
                Phase::Starting
                | Phase::Running
                | Phase::Stopping
                | Phase::Stopped
                | Phase::Failing
                | Phase::Failed => true,
            });
            if started {
                job.data_on = Some(gone.host);
            }
            if job.placements.is_empty() {
                job.progress_since = now;
            }
            job.placements.shrink_to_fit();
        });
    }

    pub(super) fn job_data_moved(&mut self, key: &JobKey, host: &Name) {
        self.change_job(key, |job| job.data_on = Some(host.clone()));
    }

    pub(super) fn replace_move(
        &mut self,
        tenant: &Name,
        hosts: [&Name; 2],
        id: crate::Revision,
        next: Option<&Arc<crate::DataMove>>,
    ) {
        for host in hosts {
            self.change_host(tenant, host, |row| {
                row.moves.0.retain(|own| own.id != id);
                row.moves.0.extend(next.cloned());
                row.moves.0.sort_by_key(|own| own.id);
            });
        }
    }

    pub(super) fn job_assigned(&mut self, key: &JobKey, host: &Name) {
        let (revision, now) = (self.context.revision, self.context.time);
        let host = self.state.shared_host(&key.tenant, host);
        let ports = self.state.jobs.get(key).and_then(|job| {
            port_numbers(self.state, (key, &host), &job.workload, &PortNumbers::None)
        });
        self.change_job(key, |job| {
            let workload = job.workload.clone();
            job.trouble = None;
            job.progress_since = now;
            job.placements.reserve_exact(1);
            job.placements.push(Placement::new(Assignment(revision.0), host, workload, ports));
        });
    }

    /// Like a new copy, but under the assignment that its host has, so that it runs on.
    pub(super) fn job_adopted(&mut self, key: &JobKey, host: &Name, assignment: Assignment) {
        self.job_assigned(key, host);
        self.change_job(key, |job| job.data_on = Some(host.clone()));
        self.change_placement(key, Assignment(self.context.revision.0), |copy| {
            copy.assignment = assignment;
            copy.unconfirmed.0 = copy.scheduled.workload.on_disconnect == crate::OnDisconnect::Stop;
        });
    }

    pub(super) fn newer_job_released(&mut self, key: &JobKey, host: &Name) {
        self.change_host(&key.tenant, host, |row| row.newer_jobs.retain(|job| job.key != *key));
        let row = self.state.deployment(&key.tenant, &key.deployment);
        if row.and_then(|row| row.rollout.as_ref()).is_some_and(|own| !*own.replaces_newer) {
            self.change_deployment(&key.tenant, &key.deployment, |row| {
                row.rollout.iter_mut().for_each(|rollout| rollout.replaces_newer.0 = true);
            });
        }
    }

    pub(super) fn job_explained(&mut self, key: &JobKey, text: &str) {
        let now = self.context.time;
        self.change_job(key, |job| {
            let before = job.trouble.take();
            job.trouble = Some(Box::new(JobProblem {
                reason: before.as_ref().map_or(UNSCHEDULABLE.into(), |b| b.reason.clone()),
                text: text.into(),
                since: before.as_ref().map_or(now, |b| b.since),
                attempt: before.map_or(1, |b| b.attempt.saturating_add(1)),
                next_retry_at: None,
            }));
        });
    }

    /// Gives a copy other ports, with a new order.
    pub(super) fn job_ports_changed(&mut self, key: &JobKey, assignment: Assignment) {
        let revision = self.context.revision;
        let Some(job) = self.state.jobs.get(key) else { return };
        let Some(copy) = job.placements.iter().find(|placement| placement.assignment == assignment)
        else {
            return;
        };
        let (place, before) = ((key, &copy.host), (&*copy.scheduled.ports, true));
        let Some(ports) = ports::choose(self.state, place, &job.workload, before) else { return };
        self.change_placement(key, assignment, |placement| {
            placement.scheduled.ports.0 = ports;
            placement.scheduled.revision = revision;
        });
    }

    /// Gives copies that do not run a new order: agents count attempts per order.
    pub(super) fn job_retried(&mut self, key: &JobKey) {
        let (revision, now) = (self.context.revision, self.context.time);
        self.change_job(key, |job| {
            job.trouble = None;
            job.progress_since = now;
            for placement in &mut job.placements {
                if placement.scheduled.active && !counts::runs_current_order(placement) {
                    placement.scheduled.revision = revision;
                }
            }
        });
    }

    pub(super) fn job_deadline_renewed(&mut self, key: &JobKey) {
        let now = self.context.time;
        self.change_job(key, |job| {
            job.trouble.take_if(|trouble| trouble.reason == PROGRESS_DEADLINE);
            job.progress_since = now;
        });
    }

    pub(super) fn job_stalled(&mut self, key: &JobKey) {
        let now = self.context.time;
        let says_why = !self.is_before(6);
        self.change_job(key, |job| {
            let before = job.trouble.take();
            let mut text = "does not run as asked within the progress deadline".to_owned();
            // The next report of a download is then its begin, with which the job recovers.
            for current in job.placements.iter_mut().filter_map(|copy| copy.current.as_mut()) {
                current.download.0 = None;
            }
            if let Some(error) = counts::worst_error(job).filter(|_| says_why) {
                text = format!("{text}: {}: {}", error.reason, error.text);
            }
            job.trouble = Some(Box::new(JobProblem {
                reason: PROGRESS_DEADLINE.into(),
                text: before.as_ref().map_or(text, |b| b.text.clone()),
                since: now,
                attempt: before.map_or(1, |b| b.attempt),
                next_retry_at: None,
            }));
        });
    }
}

/// The numbers of a copy's ports. Those that it has stay.
fn port_numbers(
    state: &State,
    place: (&JobKey, &Name),
    workload: &Workload,
    before: &PortNumbers,
) -> PortNumbers {
    let before = state.newer_job(place.0, place.1).map_or(before, |job| &job.ports);
    // `feasible` and `stays` have checked that there are such ports.
    ports::choose(state, place, workload, (before, false)).unwrap_or_default()
}
