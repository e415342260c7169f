//! `ReportJobs`: reports of a host on its copies, accepted only for the assignment in force.

use super::{Decided, Decision, check};
use crate::{
    Assignment, ChartCleanup, CurrentState, Event, Job, JobError, JobKey, Name, Phase, Placement,
    PlantedBug, Rejection, RemovalReason, Reply, Report, ReportNumber, State,
    deployment::workload::keeps_place,
    job::{ending, ports},
    limits::TEXT_MAX_BYTES,
    rejection::Code,
};

/// Reason of an agent that found another program at a port of the job.
const PORT_TAKEN: &str = "PORT_TAKEN";

/// Longest reason of an error, in bytes.
const REASON_MAX_BYTES: usize = 32;

impl Decision<'_> {
    pub(super) fn report_jobs(
        &mut self,
        tenant: &Name,
        host: &Name,
        first: ReportNumber,
        items: &[Report],
    ) -> Decided {
        self.need_trusted_host(tenant, host)?;
        let newest = self.state.host(tenant, host).map_or(0, |row| row.contact.session());
        if u64::from(first.session) > newest {
            return Err(Code::ReportInvalid
                .reject("the report is of a session that has not begun")
                .at("first.session")
                .with("newest", newest));
        }
        let number = |position: u32| {
            let item = first.item.saturating_add(position);
            ReportNumber { item, ..first }
        };
        let numbered = (0..).map(number).zip(items);
        let answers = numbered.map(|(number, item)| self.report_job((tenant, host), number, item));
        Ok(Reply::Items(answers.collect()))
    }

    fn report_job(
        &mut self,
        (tenant, host): (&Name, &Name),
        number: ReportNumber,
        item: &Report,
    ) -> Result<(), Rejection> {
        let Report { key, assignment, .. } = item;
        if key.tenant != *tenant {
            return Err(Code::ReportInvalid.reject("the job is not of this tenant").at("key"));
        }
        let job = self.state.jobs.get(key);
        let mut placements = job.into_iter().flat_map(|job| &job.placements);
        let named = |placement: &Placement| {
            placement.assignment == *assignment || PlantedBug::TakeStaleReport.is_planted()
        };
        let in_force = |placement: &&Placement| named(placement) && placement.host == *host;
        let Some(placement) = placements.find(in_force) else {
            return Err(Code::StaleReport
                .reject(format!("assignment {assignment} of job {key} is not in force"))
                .at("assignment"));
        };
        let (assignment, before) = (placement.assignment, placement.current.as_ref());
        // A newer job answers an order that control lacks. Its health counts for the one that it keeps from it.
        let is_kept = self.state.is_kept(key, host) && item.order < *self.state.globals.restored_at;
        let as_ordered = is_kept.then(|| Report {
            order: placement.scheduled.revision,
            spec_revision: placement.scheduled.workload.spec_revision,
            ..item.clone()
        });
        let item = as_ordered.as_ref().unwrap_or(item);
        if item.order > placement.scheduled.revision {
            return Err(Code::ReportInvalid
                .reject("the report answers an order that was not given")
                .at("order")
                .with("newest", placement.scheduled.revision));
        }
        let late = |before: &CurrentState| (item.order, number) < (before.order, before.number);
        if before.is_some_and(late) && !PlantedBug::TakeLateReport.is_planted() {
            return Err(Code::StaleReport
                .reject(format!("a newer report of job {key} is known"))
                .at("order"));
        }
        let current = self.current(before, number, item)?;
        let gone = item.phase == Phase::Stopped
            && !placement.scheduled.active
            && item.order == placement.scheduled.revision
            && !keeps_place(&self.state, key, host)
            && *placement.scheduled.ending != ChartCleanup::Suspend
            && ending::due(&self.state, key, placement).is_none();
        let port_taken = !self.is_before(6)
            && placement.scheduled.active
            && placement.scheduled.ports.is_some()
            && item.order == placement.scheduled.revision
            && item.error.as_ref().is_some_and(|error| error.reason == PORT_TAKEN)
            && !is_kept
            && self.has_other_ports(key, host, placement);
        if before != Some(&current) {
            self.store_report(key, assignment, current);
            if item.phase >= Phase::Starting {
                self.use_host_folders(key, host);
            }
        }
        if gone {
            let key = key.clone();
            self.emit(Event::PlacementRemoved { key, assignment, why: RemovalReason::Stopped });
            self.remove_if_empty(&item.key);
        } else if port_taken {
            self.emit(Event::JobPortsChanged { key: item.key.clone(), assignment });
        }
        Ok(())
    }

    fn store_report(&mut self, key: &JobKey, assignment: Assignment, current: CurrentState) {
        let downloads = |state: &State| state.jobs.get(key).and_then(Job::slow_host).is_some();
        let downloaded = downloads(&self.state);
        self.emit(Event::JobReported { key: key.clone(), assignment, current: Box::new(current) });
        if downloaded != downloads(&self.state) {
            self.download_changed((&key.tenant, &key.cluster), Some(key), downloaded);
        }
    }

    /// Whether other ports are free for a copy. Without any the agent tries the same again, with its pauses.
    fn has_other_ports(&self, key: &JobKey, host: &Name, copy: &Placement) -> bool {
        let (had, workload) = (&*copy.scheduled.ports, &copy.scheduled.workload);
        let other = ports::choose(&self.state, (key, host), workload, (had, true));
        other.is_some_and(|ports| ports != *had)
    }

    /// The new `CurrentState` of a copy after a report. `since` and `stable` stay while phase, spec and
    /// number of restarts stay.
    fn current(
        &self,
        before: Option<&CurrentState>,
        number: ReportNumber,
        item: &Report,
    ) -> Result<CurrentState, Rejection> {
        let error = item.error.as_ref().map(error).transpose()?.map(Box::new);
        let goes_on = before.filter(|before| {
            before.phase == item.phase
                && before.spec_revision == item.spec_revision
                && before.restarts == item.restarts
        });
        Ok(CurrentState {
            phase: item.phase,
            spec_revision: item.spec_revision,
            image: item.image,
            order: item.order,
            number,
            since: goes_on.map_or(self.context.time, |before| before.since),
            restarts: item.restarts,
            stable: goes_on.is_some_and(|before| before.stable),
            data_left_behind: item.data_left_behind,
            still_ready: item.still_ready.0.into(),
            ready_on_other_ports: item.ready_on_other_ports.0.into(),
            completed: item.completed.0.into(),
            download: item.download.0.clone().into(),
            error,
        })
    }
}

fn error(error: &JobError) -> Result<JobError, Rejection> {
    let reason = |c: u8| c.is_ascii_uppercase() || c.is_ascii_digit() || c == b'_';
    let length = error.reason.len();
    if length == 0 || length > REASON_MAX_BYTES || !error.reason.bytes().all(reason) {
        return Err(Code::ReportInvalid
            .reject("the reason of an error is one word of A-Z, 0-9 and '_'")
            .at("error.reason"));
    }
    Ok(JobError { text: check::cut(&error.text, TEXT_MAX_BYTES).into(), ..error.clone() })
}
