//! Sends reports to control in order, batched, with one message in flight.
//!
//! The persisted state keeps each report until control confirms it. Reports that were unconfirmed
//! when a session ended are sent again in the next one; control ignores duplicates.

use std::time::Duration;

use api::v1::{self, agent_message};
use model::{Phase, Report};
use tokio::time::Instant;

use crate::agent_state::AgentState;
use crate::control::{OutboundQueues, message};

/// Reports are gathered into one message for this time.
const GATHER: Duration = Duration::from_millis(20);
/// Reports in one message.
const REPORTS_MAX: usize = 1_024;
/// Reports of steps on the way wait this long for the result. A quick start then costs control one command. It
/// is well below the time for which a copy outlives its routes.
const ON_THE_WAY: Duration = Duration::from_millis(300);
/// The same for the first start of a copy in a fleet with many hosts. No route has that copy yet.
const FIRST_START: Duration = Duration::from_secs(5);

/// The message in flight and the next due time.
#[derive(Debug, Default)]
pub(crate) struct Reporter {
    sequence: u64,
    /// Sequence number of the message in flight, and number of its last report.
    in_flight: Option<(u64, u64)>,
    due: Option<Instant>,
    has_many_hosts: bool,
}

impl Reporter {
    /// Forgets the message in flight, because the session started or ended.
    pub(crate) fn reset(&mut self) {
        self.in_flight = None;
        self.sequence = 0;
        self.due = None;
        self.has_many_hosts = false;
    }

    /// Lets first starts wait longer for their result, until the session ends.
    pub(crate) fn note_many_hosts(&mut self) {
        self.has_many_hosts = true;
    }

    pub(crate) fn has_many_hosts(&self) -> bool {
        self.has_many_hosts
    }

    /// When to call [`Reporter::send`]; `None` if there is nothing to send.
    pub(crate) fn due(&mut self, memory: &AgentState) -> Option<Instant> {
        if self.in_flight.is_some() || memory.unsent().next().is_none() {
            return None;
        }
        let due = *self.due.get_or_insert_with(|| Instant::now() + GATHER);
        let waits = memory.unsent().map(|(_, report)| wait_for_result(report, self.has_many_hosts));
        Some(due + waits.min().unwrap_or_default())
    }

    /// Sends unconfirmed reports, if they are due and no message is in flight.
    pub(crate) fn send(&mut self, memory: &AgentState, out: &OutboundQueues) {
        if self.due(memory).is_none_or(|due| due > Instant::now()) {
            return;
        }
        self.due = None;
        let batch: Vec<_> = memory.unsent().take(REPORTS_MAX).collect();
        let Some((through, _)) = batch.last() else { return };
        let (sequence, through) = (self.sequence + 1, *through);
        let report =
            |(_, report): &(u64, &model::Report)| api::convert::session::report_to_proto(report);
        let items = batch.iter().map(report).collect();
        let reports = agent_message::Message::Reports(v1::Reports { sequence, items });
        // If the queue is full, the next batch retries.
        if out.urgent.try_send(message(reports)).is_ok() {
            self.sequence = sequence;
            self.in_flight = Some((sequence, through));
        }
    }

    /// Handles control's answer. Returns the number of the last confirmed report.
    pub(crate) fn taken(&mut self, taken: &v1::ReportsTaken) -> Option<u64> {
        let (sequence, through) = self.in_flight?;
        if taken.sequence != sequence {
            return None;
        }
        self.in_flight = None;
        for rejection in taken.results.iter().filter_map(|result| result.rejection.as_ref()) {
            let (code, text) = (&rejection.code, &rejection.message);
            tracing::info!(code, text, "the control plane rejected a report");
        }
        Some(through)
    }
}

/// The time for which a report may wait for the next one of its job.
fn wait_for_result(report: &Report, has_many_hosts: bool) -> Duration {
    // The first order of a copy has the revision of its assignment.
    let is_first_start = report.order.0 == report.assignment.0
        && report.restarts == 0
        && report.phase != Phase::Stopping;
    if !is_on_the_way(report) {
        Duration::ZERO
    } else if has_many_hosts && is_first_start {
        FIRST_START
    } else {
        ON_THE_WAY
    }
}

fn is_on_the_way(report: &Report) -> bool {
    report.error.is_none()
        && matches!(
            report.phase,
            Phase::Accepted | Phase::Downloading | Phase::Starting | Phase::Stopping
        )
}

#[cfg(test)]
mod tests {
    use model::{Assignment, Digest, JobError, JobKey, Name, Revision, Slot};

    use super::*;

    #[test]
    fn only_a_first_start_among_many_hosts_waits_long() {
        let name = |text| Name::new(text).unwrap();
        let first = Report {
            key: JobKey {
                tenant: name("acme"),
                deployment: name("shop"),
                cluster: name("north"),
                application: name("web"),
                slot: Slot::Partition(0),
            },
            assignment: Assignment(7),
            order: Revision(7),
            phase: Phase::Starting,
            spec_revision: Revision(5),
            image: Digest([1; 32]),
            restarts: 0,
            data_left_behind: false,
            error: None,
            still_ready: Default::default(),
            ready_on_other_ports: false.into(),
            download: None.into(),
            completed: Default::default(),
        };
        assert_eq!(wait_for_result(&first, false), ON_THE_WAY);
        let error = Some(JobError {
            reason: "UNREADY".to_owned(),
            text: String::new(),
            retryable: true,
            attempt: 0,
        });
        let cases = [
            (Report { order: Revision(9), ..first.clone() }, ON_THE_WAY),
            (Report { restarts: 1, ..first.clone() }, ON_THE_WAY),
            (Report { phase: Phase::Stopping, ..first.clone() }, ON_THE_WAY),
            (Report { phase: Phase::Running, ..first.clone() }, Duration::ZERO),
            (Report { error, ..first.clone() }, Duration::ZERO),
            (first, FIRST_START),
        ];
        for (report, wait) in cases {
            assert_eq!(wait_for_result(&report, true), wait, "{report:?}");
        }
    }
}
