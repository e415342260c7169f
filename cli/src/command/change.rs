//! Changes: only tried with `--dry-run`, and confirmed on a terminal before they stop running jobs, cost data or take something away.

pub(super) mod report;

use crate::{
    command::{Session, apply::change_line},
    failure::{Failure, exit},
    global::REMOVALS,
    render::{count, say, short},
};
use api::v1;
use std::{
    collections::BTreeSet,
    io::{self, BufRead, IsTerminal, Write},
    sync::{Mutex, Once},
};

/// Jobs that are listed after a dry run.
const JOBS_SHOWN: usize = 20;

/// The answer to a change.
pub(super) trait ChangeResponse {
    /// The effect on jobs, if the change was only tried.
    fn forecast(&self) -> Option<&v1::Forecast>;

    /// Results that the caller may not expect.
    fn warnings(&self) -> &[v1::Warning];

    /// The revision of the change, or the one at which it was tried.
    fn revision(&self) -> u64;

    /// The inputs and the losses of a deploy or a deletion.
    fn reports(&self) -> &[v1::DeployReport] {
        &[]
    }
}

impl ChangeResponse for v1::Outcome {
    fn forecast(&self) -> Option<&v1::Forecast> {
        self.forecast.as_ref()
    }

    fn warnings(&self) -> &[v1::Warning] {
        &self.warnings
    }

    fn revision(&self) -> u64 {
        self.revision
    }

    fn reports(&self) -> &[v1::DeployReport] {
        &self.reports
    }
}

impl ChangeResponse for v1::ApplyResponse {
    fn forecast(&self) -> Option<&v1::Forecast> {
        self.forecast.as_ref()
    }

    fn warnings(&self) -> &[v1::Warning] {
        &self.warnings
    }

    fn revision(&self) -> u64 {
        self.revision
    }

    fn reports(&self) -> &[v1::DeployReport] {
        &self.reports
    }
}

impl Session {
    /// [`Session::guarded_change`] for a request without `at_revision`.
    pub(super) async fn change<A: ChangeResponse>(
        &self,
        send: impl AsyncFn(bool) -> Result<A, Failure>,
    ) -> Result<A, Failure> {
        if !self.dry_run && self.may_ask() {
            self.review(&send(true).await?)?;
        }
        send(self.dry_run).await
    }

    /// Sends a change. `send` takes whether the control nodes only try it, and its `at_revision`. On a terminal a change
    /// that stops running jobs or costs data is tried first, and the confirmation holds only for that plan.
    pub(super) async fn guarded_change<A: ChangeResponse>(
        &self,
        send: impl AsyncFn(bool, u64) -> Result<A, Failure>,
    ) -> Result<A, Failure> {
        self.send_change(self.may_ask(), send).await
    }

    /// Like [`Session::guarded_change`], but it names the data that jobs lose even if it does not ask.
    pub(super) async fn change_naming_data<A: ChangeResponse>(
        &self,
        send: impl AsyncFn(bool, u64) -> Result<A, Failure>,
    ) -> Result<A, Failure> {
        self.send_change(self.may_ask() || !self.printer.is_structured(), send).await
    }

    async fn send_change<A: ChangeResponse>(
        &self,
        tries_first: bool,
        send: impl AsyncFn(bool, u64) -> Result<A, Failure>,
    ) -> Result<A, Failure> {
        let is_tried = tries_first && !self.dry_run;
        let at_revision = if is_tried { self.review(&send(true, 0).await?)? } else { 0 };
        send(self.dry_run, at_revision).await
    }

    /// The `allow_removal` of a request. `confirmed` is the revision of the plan that the user has confirmed, or 0.
    pub(super) fn allow_removal(&self, confirmed: u64) -> Vec<i32> {
        let kinds = REMOVALS.iter().map(|(_, kind)| *kind);
        let kinds = kinds.filter(|kind| self.yes || confirmed != 0 || self.removals.contains(kind));
        BTreeSet::from_iter(kinds.map(i32::from)).into_iter().collect()
    }

    pub(super) fn may_ask(&self) -> bool {
        !self.yes && io::stdin().is_terminal() && io::stderr().is_terminal()
    }

    /// The `at_revision` of a change that was confirmed after its trial at `revision`. `--yes` accepts any plan.
    pub(super) fn guard(&self, revision: u64) -> u64 {
        if self.yes { 0 } else { revision }
    }

    /// Shows what a tried change costs, and asks if it can. Returns the revision of the confirmed plan; 0 without a question.
    fn review(&self, tried: &impl ChangeResponse) -> Result<u64, Failure> {
        let has = |code: &str| tried.warnings().iter().any(|warning| warning.code == code);
        let of_warning = if has("DELETES_CLAIMS") || has("UNINSTALLS") {
            Some("this uninstalls Helm releases")
        } else if has("PASSWORD_CHANGED") {
            Some(
                "this sets aside the data that was written since the update, and restores data that is older than a password",
            )
        } else if has("DATA_REPLACED") {
            Some("this sets aside the data that was written since the update")
        } else if has("DATA_MIGRATED") {
            Some("this starts the earlier version on data that may have been migrated")
        } else if has("MOVES_DATA") {
            Some("this stops each job while its last changes are copied")
        } else if has("UPDATE_CANCELLED") {
            Some("this cancels an update that waits")
        } else if has("PASSWORD_RETURNS") {
            Some("this brings back a password that was replaced")
        } else {
            has("VERSION_FAILED").then_some("this applies a version that has failed")
        };
        let losses = || tried.reports().iter().flat_map(|report| &report.losses);
        let is_allowed = |loss: &v1::DeployLoss| self.removals.contains(&loss.consent());
        // An allowed removal stops jobs, and a pipeline with a terminal could not answer a question about them.
        let stops_jobs = |loss: &v1::DeployLoss| {
            is_allowed(loss)
                && !matches!(loss.consent(), v1::RemovalKind::Variable | v1::RemovalKind::Edit)
        };
        let has_more = |forecast: &v1::Forecast| {
            let mut fates = forecast.losses.iter().map(v1::DataLoss::fate);
            forecast.moves > 0
                || fates
                    .any(|fate| matches!(fate, v1::DataFate::Deleted | v1::DataFate::LeftBehind))
        };
        let forecast =
            tried.forecast().filter(|forecast| has_more(forecast) || !losses().any(stops_jobs));
        let parts = [
            report::question(losses().filter(|loss| !is_allowed(loss))),
            of_warning.map(str::to_owned),
            forecast.and_then(question),
        ];
        let question = Vec::from_iter(parts.into_iter().flatten()).join(", and ");
        if question.is_empty() || !self.may_ask() {
            self.say_losses(tried.forecast());
            return Ok(0);
        }
        for version in tried.forecast().into_iter().flat_map(|all| &all.versions).take(JOBS_SHOWN) {
            self.printer.say(&version.text);
        }
        self.say_losses(tried.forecast());
        self.warn(tried.warnings());
        say_reports(tried.reports(), "would be removed");
        confirm(&question)?;
        Ok(tried.revision())
    }

    fn say_losses(&self, forecast: Option<&v1::Forecast>) {
        forecast.into_iter().flat_map(data_lines).for_each(|line| self.printer.say(&line));
    }

    /// Prints what a deploy has read and takes away, unless the question has shown it. Output for programs
    /// gets it only for a loss.
    pub(super) fn say_reports(&self, reports: &[v1::DeployReport]) {
        if !self.printer.is_structured() || reports.iter().any(|own| !own.losses.is_empty()) {
            say_reports(reports, &self.done("removed"));
        }
    }

    /// Prints the losses of a plan before a question that its caller asks.
    pub(super) fn say_planned_losses(&self, reports: &[v1::DeployReport]) {
        if self.may_ask() || self.dry_run {
            say_reports(reports, "would be removed");
        }
    }

    /// Prints the warnings that were not printed before.
    pub(crate) fn warn(&self, warnings: &[v1::Warning]) {
        static SAID: Mutex<BTreeSet<String>> = Mutex::new(BTreeSet::new());
        for warning in warnings {
            if SAID.lock().is_ok_and(|mut said| said.insert(warning.message.clone())) {
                self.printer.say(&format!("warning: {}", warning.message));
            }
        }
    }

    /// The words for a change that was made, or only tried.
    pub(super) fn done(&self, done: &str) -> String {
        match (self.dry_run, done) {
            (false, done) => done.to_owned(),
            (true, "deletion requested") => "would be deleted".to_owned(),
            (true, done) => format!("would be {done}"),
        }
    }

    /// Prints the outcome of a change of one resource.
    pub(super) fn print_changed(&self, outcome: &v1::Outcome, done: &str) -> Result<(), Failure> {
        self.warn(&outcome.warnings);
        self.printer.outcome(&self.client.json(outcome)?, &self.done(done))?;
        if self.dry_run && !self.printer.is_structured() {
            self.printer.text(&outcome.changes.iter().map(change_line).collect::<String>())?;
        }
        match &outcome.forecast {
            Some(forecast) if forecast.clusters_total + forecast.versions_total > 0 => {
                self.print_forecast(outcome, outcome.revision)
            }
            forecast => {
                self.say_losses(forecast.as_ref());
                Ok(())
            }
        }
    }

    /// Prints the effect on jobs after a dry run, unless the output is for programs, which have it already.
    pub(super) fn print_forecast(
        &self,
        answer: &impl ChangeResponse,
        revision: u64,
    ) -> Result<(), Failure> {
        let Some(forecast) = answer.forecast().filter(|_| !self.printer.is_structured()) else {
            return Ok(());
        };
        self.printer.text(&effect(forecast, revision))?;
        self.say_losses(Some(forecast));
        Ok(())
    }
}

fn say_reports(reports: &[v1::DeployReport], done: &str) {
    static SAID: Once = Once::new();
    if !reports.is_empty() {
        SAID.call_once(|| {
            reports.iter().flat_map(|own| report::lines(own, done)).for_each(|line| say(&line))
        });
    }
}

/// The lines about data that is out of sight after a change.
pub(super) fn data_lines(forecast: &v1::Forecast) -> Vec<String> {
    forecast.losses.iter().flat_map(loss_lines).collect()
}

fn loss_lines(loss: &v1::DataLoss) -> Vec<String> {
    let mut lines = vec![format!("{}:", loss.summary)];
    lines.extend(loss.items.iter().take(JOBS_SHOWN).map(|item| format!("  {}", item.text)));
    if loss.total > JOBS_SHOWN as u64 {
        lines.push(format!("  and {} more", loss.total - JOBS_SHOWN as u64));
    }
    lines.extend(Some(loss.effect.clone()).filter(|text| !text.is_empty()));
    lines
}

/// The effect on deployments and jobs for a person.
pub(super) fn effect(forecast: &v1::Forecast, revision: u64) -> String {
    versions(forecast) + &text(forecast, revision)
}

/// A line for each deployment that changes.
fn versions(forecast: &v1::Forecast) -> String {
    let mut text = String::new();
    for version in forecast.versions.iter().take(JOBS_SHOWN) {
        text.push_str(&format!("{}\n", version.text));
    }
    if forecast.versions_total > JOBS_SHOWN as u64 {
        text.push_str(&format!("and {} more\n", forecast.versions_total - JOBS_SHOWN as u64));
    }
    text
}

/// The sentence to confirm, if a change stops running jobs where they are, or puts data out of sight.
fn question(forecast: &v1::Forecast) -> Option<String> {
    let stops = || format!("stops {}", count(forecast.stops, "running job"));
    let moves = || format!("moves {} to other hosts", count(forecast.moves, "running job"));
    match (forecast.stops, forecast.moves) {
        (0, 0) => forecast.losses.first().map(|loss| loss.summary.clone()),
        (_, 0) => Some(format!("this {}", stops())),
        (0, _) => Some(format!("this {}", moves())),
        _ => Some(format!("this {} and {}", stops(), moves())),
    }
}

/// Asks on the terminal before a step that otherwise needs `--yes`.
///
/// # Errors
/// If there is no terminal, or the answer is not yes.
pub fn require_consent(what: &str) -> Result<(), Failure> {
    if io::stdin().is_terminal() && io::stderr().is_terminal() {
        return confirm(what);
    }
    let message = format!("{what}, and there is no terminal to confirm it: nothing changed");
    Err(Failure::of(exit::ERROR, "NOT_CONFIRMED", message, "add --yes"))
}

/// Asks on the terminal.
pub(super) fn confirm(what: &str) -> Result<(), Failure> {
    let mut err = io::stderr().lock();
    // If the question cannot be written, nobody answers it.
    let _ = write!(err, "{what}. Continue? [y/N] ").and_then(|()| err.flush());
    let mut answer = String::new();
    let read = io::stdin().lock().read_line(&mut answer);
    if read.is_ok() && matches!(answer.trim().to_ascii_lowercase().as_str(), "y" | "yes") {
        return Ok(());
    }
    let message = format!("{what}, and was not confirmed: nothing changed");
    Err(Failure::of(exit::ERROR, "NOT_CONFIRMED", message, "answer y, or use --yes"))
}

/// The effect on jobs for a person.
fn text(forecast: &v1::Forecast, revision: u64) -> String {
    let parts = [
        (forecast.starts, "start"),
        (forecast.restarts, "restart"),
        (forecast.moves, "move to another host"),
        (forecast.stops, "stop"),
        (forecast.stays, "stay, because no other host has room"),
    ];
    let parts: Vec<_> = parts
        .into_iter()
        .filter(|(number, _)| *number > 0)
        .map(|(number, verb)| format!("{number} {verb}"))
        .collect();
    if parts.is_empty() {
        return "jobs: no change\n".to_owned();
    }
    let clusters = count(forecast.clusters_total, "cluster");
    let mut text = format!("jobs: {}; on {clusters}: ", parts.join(", "));
    text.push_str(&forecast.clusters.iter().take(10).cloned().collect::<Vec<_>>().join(", "));
    text.push_str(if forecast.clusters_total > 10 { ", ..\n" } else { "\n" });
    for job in forecast.jobs.iter().take(JOBS_SHOWN) {
        let change = match job.change() {
            v1::JobChange::Start => "start",
            v1::JobChange::Stop => "stop",
            v1::JobChange::Restart => "restart",
            v1::JobChange::Move => "move",
            v1::JobChange::Stay => "stay",
            v1::JobChange::Unspecified => "change",
        };
        let host = match (&job.host, job.trouble.as_str()) {
            (Some(host), _) if job.change() == v1::JobChange::Move => format!("from {host}"),
            (Some(host), "") => format!("on {host}"),
            (Some(host), trouble) => format!("on {host}, but {trouble}"),
            (None, "") => String::new(),
            (None, trouble) => format!("waits: {trouble}"),
        };
        text.push_str(format!("  {change:<7} {} {host}", short(&job.resource)).trim_end());
        text.push('\n');
    }
    let total =
        forecast.starts + forecast.restarts + forecast.moves + forecast.stops + forecast.stays;
    if total > JOBS_SHOWN as u64 {
        text.push_str(&format!("  and {} more\n", total - JOBS_SHOWN as u64));
    }
    for trouble in forecast.troubles.iter().filter(|_| total > JOBS_SHOWN as u64) {
        text.push_str(&format!(
            "{} on {} would wait: {}\n",
            count(trouble.jobs, "job"),
            count(trouble.clusters_total, "cluster"),
            trouble.text
        ));
    }
    if forecast.waves.len() > 1 {
        let sizes: Vec<_> = forecast.waves.iter().map(u64::to_string).collect();
        text.push_str(&format!("clusters in each wave: {}\n", sizes.join(", ")));
    }
    text.push_str(&format!("the placement is a forecast, based on revision {revision}\n"));
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn loss_of_data_is_listed_and_asked_for_although_no_job_stops() {
        let item =
            |number| v1::LostData { text: format!("db/c{number}/db/0"), ..Default::default() };
        let loss = v1::DataLoss {
            summary: "the data of 9000 jobs is no longer mounted".into(),
            effect: "it stays on the host".into(),
            items: (0..100).map(item).collect(),
            total: 9_000,
            ..Default::default()
        };
        let lines = loss_lines(&loss);
        assert_eq!(lines[..2], ["the data of 9000 jobs is no longer mounted:", "  db/c0/db/0"]);
        assert_eq!(lines[21..], ["  and 8980 more", "it stays on the host"]);
        let mut forecast = v1::Forecast { restarts: 9_000, ..Default::default() };
        assert_eq!(question(&forecast), None);
        forecast.losses.push(loss.clone());
        assert_eq!(question(&forecast), Some(loss.summary));
    }

    #[test]
    fn forecast_counts_and_names_the_jobs() {
        let job = |change: v1::JobChange, host: Option<&str>, trouble: &str| v1::JobForecast {
            resource: "tenants/acme/jobs/shop/north/web/0".into(),
            change: change.into(),
            host: host.map(str::to_owned),
            trouble: trouble.into(),
        };
        let forecast = v1::Forecast {
            clusters: vec!["north".into()],
            clusters_total: 1,
            starts: 2,
            stops: 1,
            jobs: vec![
                job(v1::JobChange::Start, Some("h1"), ""),
                job(v1::JobChange::Start, None, "not enough memory on 2 hosts"),
                job(v1::JobChange::Stop, Some("h2"), ""),
            ],
            ..v1::Forecast::default()
        };
        let expected = "jobs: 2 start, 1 stop; on 1 cluster: north\n  \
                        start   job/shop/north/web/0 on h1\n  \
                        start   job/shop/north/web/0 waits: not enough memory on 2 hosts\n  \
                        stop    job/shop/north/web/0 on h2\n\
                        the placement is a forecast, based on revision 7\n";
        assert_eq!(text(&forecast, 7), expected);
        assert_eq!(text(&v1::Forecast::default(), 7), "jobs: no change\n");
    }
}
