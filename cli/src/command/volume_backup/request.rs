//! Requests backups or verifications, and waits until each host has answered.

use super::{list, request_for};
use crate::{
    command::{Session, rehearsal, wait::Poll},
    failure::{Failure, exit},
    parse,
    render::{bytes, visible},
    resource_kind::ListFilter,
    retry::CallKind,
};
use api::{
    rpc,
    v1::{self, backup_failure::Cause},
};
use serde_json::json;
use std::{collections::BTreeMap, time::Duration};

/// Flags of `muster backup run`, `verify` and `rehearse`.
#[derive(Debug, clap::Args)]
pub struct Arguments {
    /// DEPLOYMENT, or DEPLOYMENT/CLUSTER
    name: String,
    /// Only on this host
    #[arg(long)]
    host: Option<String>,
    /// Wait at most this long for the result
    #[arg(long, value_name = "DURATION", value_parser = parse::span, default_value = "1h", num_args = 0..=1, default_missing_value = "1h", require_equals = true)]
    wait: Duration,
    /// Only store the request; `muster get backups` or `muster get rehearsals` shows the result
    #[arg(long, conflicts_with = "wait")]
    no_wait: bool,
}

/// The end of a request on one host.
#[derive(Debug, PartialEq)]
enum Answer {
    Done(String),
    /// With the remedy.
    Failed(String, String),
    /// The request stays stored.
    Open(&'static str),
}

/// Answers by cluster and host.
type Answers = BTreeMap<(String, String), Answer>;

fn failed(failure: &v1::BackupFailure) -> Answer {
    Answer::Failed(failure.text.clone(), failure.remedy.clone())
}

/// The answer to a request for a backup; `before` is the id of the newest one at that time.
fn of_run(entry: &v1::BackupEntry, before: Option<&str>) -> Option<Answer> {
    if entry.held {
        let remedy = "see `muster status`".to_owned();
        return Some(Answer::Failed("its data is lost or being restored".to_owned(), remedy));
    }
    if entry.running {
        return None;
    }
    // These two do not concern the new backup.
    let is_other =
        |own: &&v1::BackupFailure| matches!(own.cause(), Cause::Retention | Cause::Damaged);
    let new = entry.newest.as_ref().filter(|own| Some(own.id.as_str()) != before);
    Some(match (new, &entry.failure) {
        (Some(own), failure) if failure.iter().all(|own| is_other(&own)) => {
            let (size, sent) = (bytes(own.size_bytes), bytes(own.sent_bytes));
            let pause = match own.mode() {
                v1::BackupMode::Live => ", live, so possibly inconsistent".to_owned(),
                _ if own.pause_ms == 0 => String::new(),
                _ => format!(", paused for {}ms", own.pause_ms),
            };
            let warnings = failure.iter().map(|own| &own.text).chain([&entry.warning]);
            let warnings = warnings.filter(|text| !text.is_empty());
            let note: String = warnings.map(|text| format!("; warning: {text}")).collect();
            Answer::Done(format!("backup {} complete: {size}, {sent} sent{pause}{note}", own.id))
        }
        (_, Some(failure)) => failed(failure),
        (_, None) => {
            Answer::Failed("no backup was made".to_owned(), "see `muster get backups`".to_owned())
        }
    })
}

fn of_verification(entry: &v1::BackupEntry) -> Option<Answer> {
    let own = entry.verification.as_ref().filter(|_| !entry.verifying)?;
    Some(match own.failure.clone() {
        None => Answer::Done(format!("backup {} is intact", own.id)),
        Some(failure) => {
            Answer::Failed(format!("{} failed: {}", own.id, failure.text), failure.remedy)
        }
    })
}

/// The rejections of a request, and `stored` for the other hosts.
fn answers_of(requested: v1::BackupsRequested, stored: impl Fn() -> Answer) -> Answers {
    let answer = |item: v1::backups_requested::Item| {
        let rejected = item.rejection.map(|own| Answer::Failed(own.message, own.remedy));
        ((item.cluster, item.host), rejected.unwrap_or_else(&stored))
    };
    requested.items.into_iter().map(answer).collect()
}

/// Requests backups, or with an id to `verify`, which may be empty, verifications.
pub(super) async fn run(
    session: &Session,
    arguments: Arguments,
    verify: Option<String>,
) -> Result<(), Failure> {
    let Arguments { name, host, wait, no_wait } = arguments;
    let filter = ListFilter { host: host.clone(), ..ListFilter::default() };
    let request = request_for(session, &name, host).await?;
    let resource = request.resource.clone();
    let place = |entry: &v1::BackupEntry| (entry.cluster.clone(), entry.host.clone());
    let before = list(session, &filter, Some(&name)).await?;
    let before: BTreeMap<_, _> = before.into_iter().map(|entry| (place(&entry), entry)).collect();
    let requested = match verify.clone() {
        Some(id) => {
            let request = v1::BackupsRequest { id, ..request };
            session.client.call_as(CallKind::NotIdempotent, rpc::backups::Verify, request).await?
        }
        None => session.client.call_as(CallKind::NotIdempotent, rpc::backups::Run, request).await?,
    };
    if no_wait {
        return print(
            session,
            &resource,
            &answers_of(requested, || Answer::Done("requested".to_owned())),
        );
    }
    let waiting = || Answer::Open("not finished yet, and continues");
    let mut answers = answers_of(requested, waiting);
    let mut poll = Poll::new(session, wait);
    loop {
        let entries = list(session, &filter, Some(&name)).await?;
        for entry in &entries {
            let Some(answer) = answers.get_mut(&place(entry)).filter(|own| **own == waiting())
            else {
                continue;
            };
            let was = before.get(&place(entry));
            let found = match &verify {
                _ if entry.policy.is_empty() => {
                    Some(Answer::Failed("no policy covers it any more".to_owned(), String::new()))
                }
                Some(_) => of_verification(entry),
                None => of_run(entry, was.and_then(|own| Some(own.newest.as_ref()?.id.as_str()))),
            };
            // A link that breaks during the upload is no reason to stop waiting.
            let is_away = !entry.connected && was.is_none_or(|own| !own.connected);
            let away = is_away.then_some(Answer::Open(
                "the host is out of contact, and gets the request when it returns",
            ));
            *answer = found.or(away).unwrap_or_else(waiting);
        }
        if answers.values().all(|own| *own != waiting()) || !poll.again().await {
            return print(session, &resource, &answers);
        }
    }
}

pub(super) async fn rehearse(session: &Session, arguments: Arguments) -> Result<(), Failure> {
    let Arguments { name, host, wait, no_wait } = arguments;
    let request = request_for(session, &name, host).await?;
    let (resource, method) = (request.resource.clone(), rpc::backups::RehearseBackup);
    let requested = session.client.call_as(CallKind::NotIdempotent, method, request).await?;
    let span = (!no_wait).then_some(wait);
    Box::pin(rehearsal::of_drill(session, &resource, requested.rehearsals, span)).await
}

pub(super) async fn forget(session: &Session, request: v1::BackupsRequest) -> Result<(), Failure> {
    let resource = request.resource.clone();
    let requested =
        session.client.call_as(CallKind::NotIdempotent, rpc::backups::Forget, request).await?;
    let done = || Answer::Done("forgotten; the backups stay in the repository".to_owned());
    print(session, &resource, &answers_of(requested, done))
}

/// Prints each answer, and fails unless all hosts are done.
fn print(session: &Session, resource: &str, answers: &Answers) -> Result<(), Failure> {
    let deployment = resource.rsplit('/').next().unwrap_or_default();
    let (mut items, mut failures, mut open) = (Vec::new(), Vec::new(), Vec::new());
    for ((cluster, host), answer) in answers {
        let line = |text: &str| visible(&format!("{deployment}/{cluster} on {host}: {text}"));
        let (result, text) = match answer {
            Answer::Done(text) => ("done", text.as_str()),
            Answer::Failed(text, remedy) => {
                failures.push((line(text), remedy.as_str()));
                ("failed", text.as_str())
            }
            Answer::Open(text) => {
                open.push((line(text), "`muster get backups` shows the result"));
                ("open", *text)
            }
        };
        items.push(json!({ "deployment": deployment, "cluster": cluster, "host": host, "result": result, "text": text }));
        // The error names the only host.
        if !session.printer.is_structured() && (result == "done" || answers.len() > 1) {
            session.printer.text(&format!("{}\n", line(text)))?;
        }
    }
    let (code, reason, verb, all) = match (failures, open) {
        (failures, _) if !failures.is_empty() => (exit::ERROR, "BACKUP_FAILED", "failed", failures),
        (_, open) => (exit::NOT_REACHED, "NOT_REACHED", "is not finished", open),
    };
    let Some((line, remedy)) = all.first() else {
        let document = json!({ "items": items });
        return if session.printer.is_structured() {
            session.printer.document(&document)
        } else {
            Ok(())
        };
    };
    let message = match answers.len() {
        1 => line.clone(),
        total => format!("the request {verb} on {} of {total} hosts, such as {line}", all.len()),
    };
    Err(Failure::of(code, reason, message, remedy))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_new_backup_counts_as_the_result_of_a_run() {
        let entry = |id: &str, cause: Option<Cause>| v1::BackupEntry {
            newest: Some(v1::VolumeBackup { id: id.to_owned(), ..Default::default() }),
            failure: cause
                .map(|cause| v1::BackupFailure { cause: cause.into(), ..Default::default() }),
            ..Default::default()
        };
        let is_done = |entry| matches!(of_run(&entry, Some("old")).unwrap(), Answer::Done(_));
        assert!(is_done(entry("new", None)));
        assert!(is_done(entry("new", Some(Cause::Retention))));
        assert!(!is_done(entry("old", None)));
        assert!(!is_done(entry("old", Some(Cause::Retention))));
        assert!(!is_done(entry("new", Some(Cause::Unreachable))), "an earlier upload has ended");
        assert!(!is_done(v1::BackupEntry { held: true, ..entry("new", None) }));
        assert_eq!(of_run(&v1::BackupEntry { running: true, ..entry("new", None) }, None), None);
    }
}
