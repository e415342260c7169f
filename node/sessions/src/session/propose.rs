//! Proposes the reports of agents.

use super::{AgentGone, ReportAnswers, Session};
use crate::Sessions;
use api::v1::{self, control_message};
use consensus::{Error, Ledger, Proposal};
use model::{
    Caller, Command, HostProfile, Outcome, PlantedBug, Rejection, Reply, Report, ReportNumber,
    Revision, State, TaskCommand,
};
use node_core::rows::HostKey;
use storage::Failpoint;
use tokio::{
    task::JoinSet,
    time::{Instant, sleep},
};

/// This many messages with reports may wait for the log. An agent that sends more is disconnected.
const REPORTS_WAITING_MAX: usize = 4;

/// Most reports in one proposal, which keeps the command below 1 MiB.
const REPORTS_AT_ONCE: usize = 256;

impl Session {
    pub(super) fn accept_reports(&mut self, reports: v1::Reports) -> Result<(), AgentGone> {
        if self.waiting.len() >= REPORTS_WAITING_MAX {
            return Err(AgentGone);
        }
        let sequence = reports.sequence;
        let items = api::convert::session::reports_from_proto(reports).map_err(|_| AgentGone)?;
        self.waiting.push_back((sequence, items));
        self.propose_next();
        Ok(())
    }

    pub(super) fn propose_next(&mut self) {
        if !self.proposing.is_empty() {
            return;
        }
        let (sessions, host) = (self.sessions.clone(), self.host.clone());
        // Volumes come first: a stopped job must not get another host before its data is known.
        if !self.volumes.is_empty() {
            let volumes = self.volumes.take();
            self.proposing.spawn(async move {
                let taken = volumes.propose(&sessions, &host).await;
                taken.map(control_message::Message::MissingTaken)
            });
        } else if !self.restores.reported.is_empty() {
            let restores = std::mem::take(&mut self.restores.reported);
            self.proposing.spawn(async move {
                restores.propose(&sessions, &host).await;
                None
            });
        } else if let Some((sequence, items)) = self.waiting.pop_front() {
            let mut next = self.next;
            self.next.item = next.item.saturating_add(count(&items));
            self.proposing.spawn(async move {
                let mut results = Vec::with_capacity(items.len());
                for items in items.chunks(REPORTS_AT_ONCE) {
                    let first = next;
                    next.item = next.item.saturating_add(count(items));
                    results.extend(propose_reports(&sessions, &host, first, items.to_vec()).await);
                }
                Some(control_message::Message::ReportsTaken(api::convert::session::taken_to_proto(
                    sequence, &results,
                )))
            });
        } else if let Some(report) = self.task_report.take() {
            let (tenant, host) = host;
            let caller = Caller::Agent { tenant: tenant.clone(), host: host.clone() };
            let command = Command::Task(Box::new(TaskCommand::Report { tenant, host, report }));
            // It may halt a task on all its targets, or have an earlier one removed. It never waits for other steps.
            let context = sessions.context();
            let rows = context.config.actors.step_rows;
            let command = context.ledger.read(|state| state.in_steps(command, rows));
            self.proposing.spawn(async move {
                drop(persist(&sessions, caller, command).await);
                Some(control_message::Message::TaskReportTaken(v1::TaskReportTaken {}))
            });
        } else if let Some(command) = self.moves.take(&host).or_else(|| self.backups.take(&host)) {
            self.proposing.spawn(async move {
                Box::pin(super::backups::propose(&sessions, host, command)).await;
                None
            });
        } else if let Some(report) = self.run_report.take()
            && let Some(state) = api::convert::operation::state_from_proto(report.state())
        {
            let (tenant, host) = host;
            let caller = Caller::Agent { tenant: tenant.clone(), host: host.clone() };
            let text = report.text.chars().take(model::limits::TEXT_MAX_BYTES).collect();
            let report = model::InfrastructureCommand::Report {
                tenant,
                host,
                run: Revision(report.id),
                state,
                text,
            };
            self.proposing.spawn(async move {
                drop(persist(&sessions, caller, Command::Infrastructure(Box::new(report))).await);
                None
            });
        }
    }

    pub(super) async fn answer(&mut self, answers: ReportAnswers) -> Result<(), AgentGone> {
        self.propose_next();
        let Some(answer) = answers else { return Ok(()) };
        if matches!(answer, control_message::Message::MissingTaken(_)) {
            // With its earlier orders the agent would start the jobs on empty volumes.
            self.send_orders(false).await?;
            let ledger = &self.sessions.context().ledger;
            let has_orders = !self.awaits_data && self.outdated.is_none();
            if !has_orders || ledger.read(|state| self.is_superseded(state)) {
                return Ok(());
            }
        }
        self.send(answer).await
    }

    /// Proposes the machine's new profile and drops a pending older one.
    pub(super) fn report_host(&mut self, profile: HostProfile) {
        let (sessions, (tenant, host)) = (self.sessions.clone(), self.host.clone());
        self.profile = JoinSet::new();
        // The finished task stays until the next profile, and the box frees its memory before that.
        self.profile.spawn(Box::pin(async move {
            let caller = Caller::Agent { tenant: tenant.clone(), host: host.clone() };
            let command = Command::ReportHost { tenant, host, profile: Box::new(profile) };
            drop(persist(&sessions, caller, command).await);
        }));
    }
}

fn count(items: &[Report]) -> u32 {
    u32::try_from(items.len()).unwrap_or(u32::MAX)
}

/// Proposes in the next round of reports, until there is an outcome.
pub(super) async fn persist(sessions: &Sessions, caller: Caller, command: Command) -> Outcome {
    sessions.next_round().await;
    persist_now(sessions, caller, command).await
}

/// Proposes until there is an outcome. Reports are safe to repeat.
async fn persist_now(sessions: &Sessions, caller: Caller, command: Command) -> Outcome {
    let ledger = &sessions.context().ledger;
    loop {
        let turn = (sessions.inner.admission.report().await, ledger.throttle().turn().await);
        let deadline = Instant::now() + crate::PROPOSE_TIME;
        let (caller, command) = (caller.clone(), command.clone());
        let result = ledger.propose(Proposal { command, caller, request_id: None, deadline }).await;
        // A node that is behind must not add work, nor repeat a command that waits in the log.
        match &result {
            Ok(outcome) => drop(ledger.wait_for(outcome.revision, deadline).await),
            Err(Error::Unknown) => {
                drop(ledger.linearize(Instant::now() + crate::PROPOSE_TIME).await)
            }
            Err(_) => {}
        }
        drop(turn);
        match result {
            Ok(outcome) => return outcome,
            Err(_) if PlantedBug::DropReports.is_planted() => {
                let result = Ok(Reply::Done { resource: String::new(), changed: false });
                return Outcome { revision: Revision(0), result };
            }
            Err(error) => {
                tracing::debug!(%error, "could not propose an agent's report, retrying");
                sleep(crate::SWEEP / 2).await;
            }
        }
    }
}

/// Proposes reports, numbered from `first`, and returns the result of each.
async fn propose_reports(
    sessions: &Sessions,
    (tenant, host): &HostKey,
    first: ReportNumber,
    items: Vec<Report>,
) -> Vec<Result<(), Rejection>> {
    sessions.context().ledger.failpoints().pass(Failpoint::ReportsBeforePropose).await;
    let count = items.len();
    let caller = Caller::Agent { tenant: tenant.clone(), host: host.clone() };
    // A copy that leaves its routes runs only a few seconds more, and the other hosts have to know before it stops.
    let may_change_routes =
        |state: &State| items.iter().any(|item| state.serves_other_hosts(&item.key, host));
    let is_urgent = sessions.context().ledger.read(may_change_routes);
    let command = Command::ReportJobs { tenant: tenant.clone(), host: host.clone(), first, items };
    let outcome = if is_urgent {
        persist_now(sessions, caller, command).await
    } else {
        persist(sessions, caller, command).await
    };
    match outcome.result {
        Ok(Reply::Items(results)) => results,
        Ok(_) => vec![Ok(()); count],
        Err(rejection) => vec![Err(rejection); count],
    }
}
