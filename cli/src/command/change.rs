//! Changes: only tried with `--dry-run`, and confirmed on a terminal before they stop running jobs.

use crate::{
    command::Session,
    failure::{Failure, exit},
    render::{count, short},
};
use api::v1;
use std::{
    collections::BTreeSet,
    io::{self, BufRead, IsTerminal, Write},
    sync::Mutex,
};

/// Jobs that are listed after a dry run.
const JOBS_SHOWN: usize = 20;

/// The answer to a change.
pub(super) trait ChangeResponse {
    /// The effect on jobs, if the change was only tried.
    fn forecast(&self) -> Option<&v1::Forecast>;

    /// Results that the caller may not expect.
    fn warnings(&self) -> &[v1::Warning];
}

impl ChangeResponse for v1::Outcome {
    fn forecast(&self) -> Option<&v1::Forecast> {
        self.forecast.as_ref()
    }

    fn warnings(&self) -> &[v1::Warning] {
        &self.warnings
    }
}

impl ChangeResponse for v1::ApplyResponse {
    fn forecast(&self) -> Option<&v1::Forecast> {
        self.forecast.as_ref()
    }

    fn warnings(&self) -> &[v1::Warning] {
        &self.warnings
    }
}

impl Session {
    /// Sends a change. `send` takes whether the control nodes only try it. On a terminal a change that stops
    /// running jobs is tried first, and then confirmed.
    pub(super) async fn change<A: ChangeResponse>(
        &self,
        send: impl AsyncFn(bool) -> Result<A, Failure>,
    ) -> Result<A, Failure> {
        if self.dry_run {
            return send(true).await;
        }
        if !self.yes && io::stdin().is_terminal() && io::stderr().is_terminal() {
            let tried = send(true).await?;
            let ends_release = tried
                .warnings()
                .iter()
                .any(|warning| ["DELETES_CLAIMS", "UNINSTALLS"].contains(&warning.code.as_str()));
            let of_release = ends_release.then(|| "this uninstalls Helm releases".to_owned());
            if let Some(question) = tried.forecast().and_then(question).or(of_release) {
                self.warn(tried.warnings());
                confirm(&question)?;
            }
        }
        send(false).await
    }

    /// Prints the warnings that were not printed before.
    pub(super) fn warn(&self, warnings: &[v1::Warning]) {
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
        match &outcome.forecast {
            Some(forecast) if forecast.clusters_total > 0 => {
                self.print_forecast(outcome, outcome.revision)
            }
            _ => Ok(()),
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
        self.printer.text(&text(forecast, revision))
    }
}

/// The sentence to confirm, if a change stops running jobs where they are.
fn question(forecast: &v1::Forecast) -> Option<String> {
    let stops = || format!("stops {}", count(forecast.stops, "running job"));
    let moves = || format!("moves {} to other hosts", count(forecast.moves, "running job"));
    match (forecast.stops, forecast.moves) {
        (0, 0) => None,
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
    if forecast.moves > 0 {
        text.push_str("a job that moves starts without the data on its old host\n");
    }
    text.push_str(&format!("the placement is a forecast, based on revision {revision}\n"));
    text
}

#[cfg(test)]
mod tests {
    use super::*;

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
