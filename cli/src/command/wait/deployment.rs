//! Reads a deployment until the control plane's verdict on a change ends the wait.

use super::{Poll, ProgressBar};
use crate::{
    command::{Session, status},
    failure::{Failure, exit},
    parse, render,
    resource_kind::{ListFilter, ResourceKind},
};
use api::{
    rpc,
    v1::{self, VerdictReason as Reason, VerdictState, WaitGoal},
};
use serde_json::Value;
use std::{collections::BTreeSet, process::ExitCode, time::Duration};

const KIND: ResourceKind = ResourceKind::Deployment;

/// A change of one deployment.
pub(in crate::command) struct Awaited {
    resource: String,
    change: v1::AwaitedChange,
    /// The reasons for which the deployment is not meant to run.
    excuses: &'static [Reason],
    /// Whether the wait has seen jobs or data that had yet to leave a host.
    was_leaving: bool,
}

impl Awaited {
    fn new(resource: &str, (goal, revision): (WaitGoal, u64), excuses: &'static [Reason]) -> Self {
        let change = v1::AwaitedChange { revision, goal: goal.into(), ..Default::default() };
        Self { resource: resource.to_owned(), change, excuses, was_leaving: false }
    }

    /// The change of this revision; 0 is the newest at the first read.
    pub(in crate::command) async fn named(
        session: &Session,
        name: &str,
        change: (WaitGoal, u64),
    ) -> Result<Self, Failure> {
        Ok(Self::new(&KIND.resource(&session.client.tenant().await?, name)?, change, &[]))
    }

    /// A manifest may stop its deployment.
    pub(super) fn applied(outcome: &v1::Outcome) -> Self {
        Self::new(&outcome.resource, (WaitGoal::Update, outcome.revision), &[Reason::Stopped])
    }

    /// A deployment that the change does not name.
    pub(in crate::command) fn affected(resource: &str, change: (WaitGoal, u64)) -> Self {
        Self::new(resource, change, &[Reason::Stopped, Reason::Deleted, Reason::NoClusters])
    }

    /// Limits a start, a stop or a pin to one cluster.
    pub(in crate::command) fn on(mut self, cluster: Option<&String>) -> Self {
        self.change.cluster = cluster.cloned().unwrap_or_default();
        self
    }

    /// Also waits for the data, if the change is a rollback with data.
    pub(in crate::command) fn with_data(mut self, with_data: bool) -> Self {
        self.change.with_data = with_data;
        self
    }

    pub(super) fn name(&self) -> &str {
        self.resource.rsplit('/').next().unwrap_or_default()
    }

    /// Waits, and shows the deployment, also before an error that its status explains.
    pub(in crate::command) async fn show_once_done(
        mut self,
        session: &Session,
        span: Duration,
    ) -> Result<ExitCode, Failure> {
        let (found, verdict) = self.last_verdict(session, &mut Poll::new(session, span)).await?;
        if verdict.state() == VerdictState::Done {
            status::show(session, &found)?;
            if verdict.reason() == Reason::Approval {
                session.printer.say(&verdict.text);
                session.printer.say(&self.choices(&found));
            }
            say_probation(session, &found);
            return Ok(ExitCode::SUCCESS);
        }
        if !is_halted(&verdict) {
            session.printer.before_error(KIND, &found)?;
            status::absent(&found).inspect(|text| session.printer.say(text));
        }
        Err(self.failure(session, (&found, verdict), span).await)
    }

    /// Waits, and returns the deployment unless it is not meant to run.
    pub(in crate::command) async fn row_once_done(
        mut self,
        session: &Session,
        poll: &mut Poll<'_>,
        span: Duration,
    ) -> Result<Option<Value>, Failure> {
        let (found, verdict) = match self.last_verdict(session, poll).await {
            Err(failure)
                if failure.code == "NOT_FOUND" && self.excuses.contains(&Reason::Deleted) =>
            {
                return Ok(None);
            }
            last => last?,
        };
        let is_done = verdict.state() == VerdictState::Done;
        if !is_done && !self.is_excused(&found, &verdict) {
            return Err(self.failure(session, (&found, verdict), span).await);
        }
        closing_line(self.name(), &verdict, self.was_leaving)
            .inspect(|text| session.printer.say(text));
        status::absent(&found).inspect(|text| session.printer.say(text));
        status::pinned(&found).inspect(|text| session.printer.say(text));
        if let Some(text) = found["progress"]["data_warning"].as_str() {
            session.printer.say(&format!("warning: {}", render::visible(text)));
        }
        Ok(is_done.then_some(found))
    }

    /// The ways to end a wait for approval.
    fn choices(&self, found: &Value) -> String {
        let (name, generation) = (self.name(), render::number(&found["meta"]["generation"]));
        format!(
            "continue with `muster rollout promote {name} --generation {generation}`, or undo it with `muster rollback {name}`"
        )
    }

    fn is_excused(&self, found: &Value, verdict: &v1::Verdict) -> bool {
        let is_unused =
            verdict.reason() == Reason::NoClusters && found["spec"]["targets"]["required"] == true;
        // A later stop ends the change before it has run.
        let is_overtaken = verdict.reason() == Reason::Stopped
            && render::number(&found["meta"]["spec_revision"]) > self.change.revision;
        self.excuses.contains(&verdict.reason()) && !is_overtaken
            || is_unused && !self.excuses.is_empty()
    }

    /// Reads the deployment until the verdict ends the wait, or the time is over.
    async fn last_verdict(
        &mut self,
        session: &Session,
        poll: &mut Poll<'_>,
    ) -> Result<(Value, v1::Verdict), Failure> {
        let mut bar = ProgressBar::new(self.name());
        loop {
            let (resource, change) = (self.resource.clone(), Some(self.change.clone()));
            let request = v1::GetRequest { resource, change, ..Default::default() };
            let found = match session.client.call(rpc::deployments::Get, request).await {
                Ok(found) => found,
                Err(failure) => {
                    return Err(KIND.with_suggestion(&session.client, self.name(), failure).await);
                }
            };
            let is_update = matches!(self.change.goal(), WaitGoal::Update | WaitGoal::Rollback);
            if self.change.revision == 0 && is_update {
                self.change.revision = found.meta.as_ref().map_or(0, |meta| meta.revision);
            }
            let verdict = match &found.progress {
                Some(progress) => progress.verdict.clone().ok_or_else(|| {
                    Failure::from_status(&tonic::Status::unimplemented("no verdict"))
                })?,
                // It was deleted during the read, as the next one shows.
                None => v1::Verdict::default(),
            };
            let found = session.client.json(&found)?;
            let has_ended = matches!(verdict.state(), VerdictState::Done | VerdictState::Failed)
                || is_halted(&verdict)
                || self.is_excused(&found, &verdict);
            self.was_leaving |= verdict.reason() == Reason::Leaving;
            bar.show(&found);
            bar.log_downloads(session, &found);
            if has_ended || !poll.again().await {
                return Ok((found, verdict));
            }
        }
    }

    async fn failure(
        &self,
        session: &Session,
        (found, verdict): (&Value, v1::Verdict),
        span: Duration,
    ) -> Failure {
        let (name, text) = (self.name(), verdict.text.clone());
        let data_warning = found["progress"]["data_warning"].as_str();
        let has_stopped =
            verdict.state() == VerdictState::Failed || verdict.reason() == Reason::Paused;
        if let Some(warning) = data_warning.filter(|_| has_stopped) {
            session.printer.say(&format!("warning: {}", render::visible(warning)));
        }
        let failed =
            |message, remedy: String| Failure::of(exit::FAILED, "FAILED", message, &remedy);
        let open = |message, remedy: String| {
            Failure::of(exit::NOT_REACHED, "NOT_REACHED", message, &remedy)
        };
        let mut failure = match (verdict.state(), verdict.reason()) {
            (VerdictState::Failed, Reason::Held | Reason::JobFailed) => {
                let status = found["status"]["text"].as_str().unwrap_or_default();
                let remedy = format!(
                    "see the reason with `muster logs {name} --previous` or `muster describe deployment {name}`, then deploy a correction"
                );
                failed(format!("deployment {name} failed: {status}"), remedy).for_people(text)
            }
            (VerdictState::Failed, Reason::RestartFailed) => {
                failed(text, format!("correct the cause, and run `muster retry deployment {name}`"))
            }
            (VerdictState::Failed, Reason::DataNotBack) => failed(
                text,
                format!(
                    "other sites continue; `muster backup list {name}` shows what `muster volume restore` can bring back"
                ),
            ),
            (VerdictState::Failed, _) => {
                failed(text, format!("see the changes with `muster rollout history {name}`"))
            }
            (VerdictState::NeedsPerson, Reason::Approval) => {
                Failure::of(exit::FAILED, "NEEDS_APPROVAL", text, &self.choices(found))
            }
            (VerdictState::NeedsPerson, Reason::Pinned) => {
                failed(text, format!("run `muster rollout unpin {name} --cluster NAME`"))
            }
            (VerdictState::NeedsPerson, Reason::Paused) => open(text, ways_on(name, found)),
            (VerdictState::NeedsPerson, Reason::Leaving) => {
                let remedy = "correct that, and run `muster drain` for the old host";
                Failure::of(exit::FAILED, "MOVE_FAILED", text, remedy)
            }
            (VerdictState::NeedsPerson, Reason::Stopped) => {
                open(text, format!("continue with `muster start {name}`"))
            }
            _ => timeout(name, found, &verdict, span),
        };
        if let Some(reasons) = reasons(session, &self.resource).await {
            failure.metadata.insert("reasons".into(), reasons);
        }
        failure
    }
}

/// The remedy for a paused update.
fn ways_on(name: &str, found: &Value) -> String {
    let has = |field: &str| found["progress"][field] == true;
    let flag =
        if has("has_copy") { ", adding --with-data only if it has changed the data" } else { "" };
    let first = if has("rehearsal_failed") {
        format!("run `muster logs {name} --rehearsal`, then rehearse again")
    } else {
        "continue".to_owned()
    };
    format!(
        "{first} with `muster rollout resume {name}`, or undo it with `muster rollback {name}`{flag}"
    )
}

/// The failure of a wait whose time is over.
fn timeout(name: &str, found: &Value, verdict: &v1::Verdict, span: Duration) -> Failure {
    // The status also has the error of a job that is retried.
    let (state, status) = (render::word(&found["state"]), render::status(found));
    let mut own = format!("deployment {name} is {state}: {status}");
    if let Some(warning) = found["progress"]["data_warning"].as_str() {
        own = format!("{own}; {}", render::visible(warning));
    }
    let text = if verdict.reason() == Reason::Updating { &own } else { &verdict.text };
    let more = status::downloads(found).map(|text| format!("; {text}")).unwrap_or_default();
    let step = if found["progress"]["rehearsing"].is_string() {
        format!("see its rehearsals with `muster get rehearsals {name}`")
    } else if found["rollout"]["waiting"].as_str().is_some_and(|text| !text.is_empty()) {
        format!("ignore windows and freezes with `muster rollout resume {name} --now`")
    } else {
        format!("see the reason with `muster describe deployment {name}`")
    };
    let remedy = if crate::command::rollout::is_unreached(found) {
        "ask an operator whether and when it will arrive".to_owned()
    } else {
        format!("the change continues; {step}, or wait longer with `muster status {name} --wait`")
    };
    let message = format!("after {} s, {text}{more}", span.as_secs());
    Failure::of(exit::NOT_REACHED, "NOT_REACHED", message, &remedy)
}

/// The last line of a wait that has not failed, unless the deployment runs and its row says so.
fn closing_line(name: &str, verdict: &v1::Verdict, was_leaving: bool) -> Option<String> {
    match (verdict.state(), verdict.reason()) {
        (VerdictState::Done, Reason::Stopped) => Some(verdict.text.clone()),
        (VerdictState::Done, _) => None,
        (_, Reason::Stopped) if was_leaving => {
            Some(format!("deployment {name} is stopped, and has nothing more to move"))
        }
        _ => Some(format!("not waiting: {}", verdict.text)),
    }
}

/// Whether an operator has to let the change continue. Other obstacles may end during the wait, as when a cluster joins.
fn is_halted(verdict: &v1::Verdict) -> bool {
    verdict.state() == VerdictState::NeedsPerson
        && matches!(
            verdict.reason(),
            Reason::Paused | Reason::Stopped | Reason::Approval | Reason::Pinned
        )
}

/// Returns the distinct reasons for which jobs of a deployment do not run; `None` if there are
/// none.
async fn reasons(session: &Session, resource: &str) -> Option<String> {
    let (tenant, name) = resource.strip_prefix("tenants/")?.split_once("/deployments/")?;
    let (tenant, deployment) = (tenant.to_owned(), Some(name.to_owned()));
    let filter = ListFilter { tenant, deployment, ..ListFilter::default() };
    let jobs = ResourceKind::Job.list(&session.client, &filter).await.ok()?;
    let reasons: BTreeSet<_> = jobs.iter().filter_map(render::reason).collect();
    let reasons: Vec<_> = reasons.into_iter().collect();
    (!reasons.is_empty()).then(|| reasons.join(", "))
}

/// Says how long a verb waits for a deployment.
pub(in crate::command) fn say_waiting(session: &Session, name: &str, span: Duration) {
    session.printer.say(&format!(
        "waiting up to {} until deployment {name} runs",
        render::duration(parse::ms(span)).replace("m0s", "m")
    ));
}

/// Ends a successful wait with the note that hosts may still take the update back.
pub(super) fn say_probation(session: &Session, deployment: &Value) {
    if let Some(text) = deployment["progress"]["probation"].as_str() {
        session.printer.say(text);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_wait_for_a_stopped_deployment_ends_on_its_result() {
        let line = |state: VerdictState, reason: Reason, was_leaving| {
            let (state, reason) = (state.into(), reason.into());
            let verdict = v1::Verdict { state, reason, text: "the verdict".to_owned() };
            closing_line("shop", &verdict, was_leaving).unwrap_or_default()
        };
        assert_eq!(line(VerdictState::Done, Reason::Stopped, true), "the verdict");
        assert_eq!(line(VerdictState::Done, Reason::Running, true), "");
        let stopped = |was_leaving| line(VerdictState::NeedsPerson, Reason::Stopped, was_leaving);
        assert_eq!(stopped(true), "deployment shop is stopped, and has nothing more to move");
        assert_eq!(stopped(false), "not waiting: the verdict");
    }
}
