//! Shows the progress of a deployment during a wait.

use crate::{
    command::{
        Session,
        status::{absent, downloads},
    },
    render::{self, number},
};
use serde_json::Value;
use std::time::Duration;
use tokio::time::Instant;

/// Interval between two lines about downloads, without a terminal.
const DOWNLOADS_INTERVAL: Duration = Duration::from_secs(30);

/// A progress bar on terminals, and the time at which another output may get the next line about downloads.
pub(in crate::command) struct ProgressBar(indicatif::ProgressBar, Option<Instant>);

impl ProgressBar {
    pub(in crate::command) fn new(name: &str) -> Self {
        let bar = indicatif::ProgressBar::new(0);
        let style =
            indicatif::ProgressStyle::with_template("{prefix} [{bar:30}] {pos}/{len} {wide_msg}");
        if let Ok(style) = style {
            bar.set_style(style.progress_chars("=> "));
        }
        bar.set_prefix(name.to_owned());
        Self(bar, None)
    }

    pub(in crate::command) fn show(&self, deployment: &Value) {
        self.0.set_length(number(&deployment["counts"]["total"]));
        self.0.set_position(number(&deployment["counts"]["running"]));
        let state = deployment["state"].as_str().unwrap_or_default();
        let text = deployment["status"]["text"].as_str().unwrap_or_default();
        let downloads = downloads(deployment);
        let text = render::plain(downloads.as_deref().or(awaited(deployment)).unwrap_or(text));
        self.0.set_message(format!("{state} {}", render::visible(&text)));
    }

    /// Shows in the log of a pipeline why the wait takes long.
    pub(super) fn log_downloads(&mut self, session: &Session, deployment: &Value) {
        let is_due = self.0.is_hidden() && self.1.is_none_or(|next| Instant::now() >= next);
        // A host that was lost during its download is waited for.
        let has_waited = self.1.is_some() || self.0.elapsed() >= DOWNLOADS_INTERVAL;
        let away = || absent(deployment).filter(|_| has_waited);
        let leaving = || awaited(deployment).map(str::to_owned);
        if let Some(text) = downloads(deployment).or_else(leaving).or_else(away).filter(|_| is_due)
        {
            session.printer.say(&text);
            self.1 = Some(Instant::now() + DOWNLOADS_INTERVAL);
        }
    }

    pub(in crate::command) fn end(&self) {
        self.0.finish_and_clear();
    }
}

/// The job that has to leave, or the rehearsal that has to pass.
fn awaited(deployment: &Value) -> Option<&str> {
    ["leaving", "rehearsing"].into_iter().find_map(|field| deployment["progress"][field].as_str())
}

impl Drop for ProgressBar {
    fn drop(&mut self) {
        self.end();
    }
}
