//! Adds the last log lines of a failure to its alert.
//!
//! They are read when a message is sent, so that neither the Raft log nor a backup has them.

use super::message::{Alert, Message};
use crate::last_lines::of_all_nodes;
use api::{log_search::without_sequences, v1};
use futures::future::join_all;
use model::{Name, Notifier, State};
use node_core::NodeContext;
use node_fleet::{FleetView, Place};
use node_sessions::last_lines::FailureKey;
use std::collections::{BTreeMap, BTreeSet};

/// Most alerts whose lines are looked up for one message.
const LOOKUPS_MAX: usize = 50;
/// The newest failures of an update, among which one that the notifier selects is looked for.
const FAILURES_MAX: u32 = 20;
/// Missing lines are looked up again for this time after the announcement, in ms.
const LATE_MS: u64 = 10 * 60_000;
/// Most text of the lines of one alert.
pub(super) const BYTES_MAX: usize = 1_500;
/// An agent may notice a failure this long before its report is in the log, in seconds.
const REPORT_DELAY_S: i64 = 60;

/// The lines that were found for a notifier, by key and incident. Each repetition replaces the annotations in Alertmanager.
#[derive(Default)]
pub(super) struct SentLines(BTreeMap<(String, String), Vec<String>>);

impl SentLines {
    /// Gives the firing alerts of failed jobs their lines. One whose lines cannot be had is sent without them.
    pub(super) async fn add_to(
        &mut self,
        context: &NodeContext,
        message: &mut Message,
        notifier: &Notifier,
    ) {
        let (state, _) = context.fork();
        let rows =
            state.alerts_of(&message.tenant, &message.notifier).filter(|row| row.is_firing());
        let firing: BTreeSet<_> =
            rows.map(|row| (row.last.cause.as_str(), row.last.content.incident_id())).collect();
        self.0.retain(|(key, incident), _| firing.contains(&(key.as_str(), incident.as_str())));
        let at = |alert: &Alert| (alert.key.clone(), alert.incident.clone());
        let mut lookups = Vec::new();
        for alert in &message.alerts {
            let is_wanted = alert.is_firing() && !alert.logs_command.is_empty();
            if is_wanted && !self.0.contains_key(&at(alert)) && lookups.len() < LOOKUPS_MAX {
                let (state, tenant, own) = (&state, &message.tenant, at(alert));
                lookups.push(Box::pin(async move {
                    let lines = lines_of(context, state, (tenant, notifier), alert).await;
                    // Lines may be late, or on a node that is away for a moment.
                    let age_ms = context.clock.now().since_ms(alert.began_at);
                    let is_late = age_ms > notifier.for_ms + LATE_MS;
                    Some((own, lines.or_else(|| is_late.then(Vec::new))?))
                }));
            }
        }
        self.0.extend(join_all(lookups).await.into_iter().flatten());
        for alert in message.alerts.iter_mut().filter(|alert| alert.is_firing()) {
            let lines = self.0.get(&at(alert)).map(Vec::as_slice).unwrap_or_default();
            alert.log_lines =
                lines[lines.len().saturating_sub(*notifier.log_lines as usize)..].to_vec();
        }
    }
}

/// The lines of the first job that an alert names, or of any job of a failed update that the notifier selects.
async fn lines_of(
    context: &NodeContext,
    state: &State,
    (tenant, notifier): (&Name, &Notifier),
    alert: &Alert,
) -> Option<Vec<String>> {
    let job = alert.examples.iter().find(|name| name.contains('/'));
    let asked = v1::ListLastLinesRequest {
        tenant: tenant.to_string(),
        jobs: job.map(String::as_str).or(alert.key.split('/').nth(1))?.to_owned(),
        newest_spec: alert.key.starts_with("update/"),
        limit: FAILURES_MAX,
        ..Default::default()
    };
    let list = Box::pin(of_all_nodes(context, state, tenant, &asked, context.longest())).await;
    let view = FleetView::new(state, tenant, context.clock.now());
    let failure = list.failures.iter().find(|failure| {
        FailureKey::of(failure).job_in(tenant).is_some_and(|key| {
            let host = Name::new(&failure.host).ok();
            let place =
                Place { host, cluster: Some(key.cluster), deployment: Some(key.deployment) };
            view.is_selected(&place, &notifier.selector)
        })
    })?;
    let began_s = i64::try_from(alert.began_at.0 / 1_000).ok()?;
    if job.is_some() && failure.time?.seconds + REPORT_DELAY_S < began_s {
        return None;
    }
    Some(shown(failure))
}

/// The newest lines that fit, without colours.
fn shown(failure: &v1::LastLines) -> Vec<String> {
    let (mut lines, mut room) = (Vec::new(), BYTES_MAX);
    for line in failure.lines.iter().rev() {
        let mut text = without_sequences(&line.text);
        if text.len() >= room {
            if lines.is_empty() {
                text.truncate(text.floor_char_boundary(room));
                lines.push(text);
            }
            break;
        }
        room -= text.len() + 1;
        lines.push(text);
    }
    lines.reverse();
    lines
}

#[cfg(test)]
mod tests {
    use super::*;

    fn shown_of(texts: &[&str]) -> Vec<String> {
        let line = |text: &&str| v1::LogLine { text: (*text).to_owned(), ..Default::default() };
        let failure =
            v1::LastLines { lines: texts.iter().map(line).collect(), ..Default::default() };
        shown(&failure)
    }

    #[test]
    fn lines_lose_their_colours_and_what_does_not_fit() {
        assert_eq!(shown_of(&["\u{1b}[31mred\u{1b}[0m!", "plain"]), ["red!", "plain"]);
        assert_eq!(shown_of(&["older", &"x".repeat(2 * BYTES_MAX)]), ["x".repeat(BYTES_MAX)]);
    }
}
