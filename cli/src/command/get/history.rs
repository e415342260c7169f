//! The history of a job, read from the journal. A job holds the revision of its last change, and
//! the event of that change holds the job before it. So the history is followed back change by
//! change, until the journal ends.

use crate::{
    command::{Session, watch},
    failure::Failure,
    render,
};
use api::{
    reason::{COMPACTED, LAGGED},
    v1,
};
use serde_json::{Value, json as object};

/// At most this many transitions are shown.
const TRANSITIONS_MAX: usize = 20;

/// At most this many changes are read. Not every change is a transition.
const CHANGES_MAX: usize = 60;

/// Returns the last transitions of a job, the newest last.
pub(super) async fn transitions(session: &Session, job: &Value) -> Result<Vec<Value>, Failure> {
    let resource = job["resource"].as_str().unwrap_or_default();
    walk(job, async |revision| change(session, resource, revision).await).await
}

/// Formats a transition as one line, with its age.
pub(super) fn line(transition: &Value) -> String {
    let (age, what) = (render::age(&transition["time"]), render::word(&transition["what"]));
    format!("  {age:<6}  {what}\n")
}

/// Follows the changes of a job back. `read` returns the event at a revision.
async fn walk(
    job: &Value,
    read: impl AsyncFn(u64) -> Result<Value, Failure>,
) -> Result<Vec<Value>, Failure> {
    let mut found = Vec::new();
    let mut revision = render::number(&job["revision"]);
    for _ in 0..CHANGES_MAX {
        if revision == 0 || found.len() == TRANSITIONS_MAX {
            break;
        }
        let event = match read(revision).await {
            // The journals begin after this revision, or the caller's role is limited.
            Err(failure) if is_gone(&failure) || failure.code == "PERMISSION_DENIED" => break,
            event => event?,
        };
        let (before, after) = (&event["previous"]["job"], &event["resource"]["job"]);
        if let Some(what) = transition_text(before, after) {
            let (time, caller) = (&event["time"], &event["caller"]);
            let transition =
                object!({ "revision": revision, "time": time, "caller": caller, "what": what });
            found.push(transition);
        }
        revision = render::number(&before["revision"]);
    }
    found.reverse();
    Ok(found)
}

/// Describes the job after a change, with the errors that the change brought; `None` if nothing
/// visible changed.
fn transition_text(before: &Value, after: &Value) -> Option<String> {
    let now = phase_and_host(after);
    let has_moved = before.is_null() || now != phase_and_host(before);
    let why = render::detail(&without_known_errors(before, after, has_moved));
    // The next attempt has been made since.
    let why = render::without_retry_note(&why);
    (has_moved || !why.is_empty()).then(|| format!("{now} {why}").trim_end().to_owned())
}

/// Phase and host of the newest copy of a job.
fn phase_and_host(job: &Value) -> String {
    match render::placement(job)["host"].as_str() {
        Some(host) => format!("{} on {host}", render::phase(job)),
        None => render::phase(job),
    }
}

/// Removes the errors that a job had before the change. A job keeps its last error until it has run
/// for a while, and that error does not explain later changes.
fn without_known_errors(before: &Value, after: &Value, has_moved: bool) -> Value {
    let mut job = after.clone();
    let same = |was: &Value, now: &Value, key: &str| was[key] == now[key];
    let is_old = |was: &Value, now: &Value| same(was, now, "reason") && same(was, now, "text");
    if is_old(&before["trouble"], &after["trouble"]) {
        job["trouble"] = Value::Null;
    }
    let copies = job.get_mut("placements").and_then(Value::as_array_mut);
    let Some(copy) = copies.and_then(|all| all.last_mut()) else { return job };
    let mut earlier = before["placements"].as_array().into_iter().flatten();
    let Some(earlier) = earlier.find(|previous| same(previous, copy, "assignment")) else {
        return job;
    };
    let (was, now) = (&earlier["current"], &mut copy["current"]);
    // Two attempts may fail with the same text. A copy that fell back to its last good version
    // keeps its error.
    let is_same_try = same(was, now, "order") && same(&was["error"], &now["error"], "attempt");
    if is_old(&was["error"], &now["error"]) && (is_same_try || !has_moved) {
        now["error"] = Value::Null;
    }
    if was["data_left_behind"] == true {
        now["data_left_behind"] = false.into();
    }
    job
}

/// Reads the event that changed a resource at a revision. Asks one server after the other, since
/// the journal of a server that restored a snapshot is shorter.
async fn change(session: &Session, resource: &str, revision: u64) -> Result<Value, Failure> {
    for _ in 1..session.client.servers_count() {
        match change_at_one(session, resource, revision).await {
            Err(failure) if is_gone(&failure) => session.client.next_server(),
            event => return event,
        }
    }
    change_at_one(session, resource, revision).await
}

fn is_gone(failure: &Failure) -> bool {
    [COMPACTED, LAGGED].contains(&failure.reason.as_str())
}

async fn change_at_one(session: &Session, resource: &str, revision: u64) -> Result<Value, Failure> {
    let tenant = api::resource::tenant(resource).map(|tenant| tenant.to_string());
    let request = v1::WatchRequest {
        tenant: tenant.unwrap_or_default(),
        resources: vec![resource.to_owned()],
        from_revision: Some(revision.saturating_sub(1)),
        include_previous: true,
        ..v1::WatchRequest::default()
    };
    session.client.json(&watch::first_event(session, request).await?)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        client::tests::{MakeStatus, rejected, session_with_rejecting_nodes},
        failure::exit,
    };

    /// A job that changes at every third revision, and changes its phase at every second of them.
    fn job(revision: u64) -> Value {
        let phase = if revision % 12 < 6 { "RUNNING" } else { "FAILING" };
        let copy = object!({ "host": "h1", "current": { "phase": phase } });
        object!({ "revision": revision, "phase": phase, "placements": [copy] })
    }

    async fn walked(newest: u64, oldest: u64) -> Vec<u64> {
        let read = async |revision: u64| {
            if revision < oldest {
                return Err(Failure::of(exit::ERROR, COMPACTED, String::new(), ""));
            }
            let mut event = object!({ "time": "now", "resource": { "job": job(revision) } });
            if revision > 3 {
                event["previous"] = object!({ "job": job(revision - 3) });
            }
            Ok(event)
        };
        let found = walk(&job(newest), read).await.unwrap();
        assert!(found.iter().all(|event| event["what"].as_str().unwrap().contains(" on h1")));
        found.iter().map(|event| render::number(&event["revision"])).collect()
    }

    #[tokio::test]
    async fn last_transitions_are_found_by_walking_back_the_journal() {
        assert_eq!(walked(24, 0).await, [3, 6, 12, 18, 24], "back to its beginning");
        assert_eq!(walked(24, 10).await, [12, 18, 24], "as far as the journal goes");
        let many = walked(600, 0).await;
        assert_eq!((many.len(), many.last()), (TRANSITIONS_MAX, Some(&600)));
    }

    #[tokio::test]
    async fn event_missing_from_one_journal_is_read_from_the_other_servers() {
        let gone = || rejected(COMPACTED, false);
        let asked = async |reasons: [MakeStatus; 3]| {
            change(&session_with_rejecting_nodes(reasons).await, "tenants/acme", 7)
                .await
                .unwrap_err()
                .reason
        };
        assert_eq!(asked([gone, gone, || rejected("EXISTS", false)]).await, "EXISTS");
        assert_eq!(asked([gone, gone, gone]).await, COMPACTED);
    }

    #[test]
    fn transition_shows_only_errors_new_in_its_change() {
        let steps = [
            ("RUNNING", 0, "", Some("RUNNING on h1")),
            ("FAILING", 1, "", Some("FAILING on h1 CRASHED: code 1")),
            ("STARTING", 1, "", Some("STARTING on h1")),
            ("FAILING", 2, "", Some("FAILING on h1 CRASHED: code 1")),
            ("FAILING", 2, "late", Some("FAILING on h1 PROGRESS_DEADLINE: late")),
            ("STARTING", 2, "late", Some("STARTING on h1")),
            ("FAILING", 3, "late", Some("FAILING on h1 CRASHED: code 1")),
            ("RUNNING", 3, "", Some("RUNNING on h1")),
            ("RUNNING", 0, "", None),
            ("FAILED", 1, "", Some("FAILED on h1 CRASHED: code 1")),
            ("FAILED", 2, "", None),
        ];
        let mut before = Value::Null;
        for (phase, attempt, trouble, expected) in steps {
            let error = object!({ "reason": "CRASHED", "text": "code 1", "attempt": attempt });
            let error = (attempt > 0).then_some(error);
            let trouble = object!({ "reason": "PROGRESS_DEADLINE", "text": trouble });
            let trouble = Some(trouble).filter(|trouble| trouble["text"] != "");
            let current = object!({ "phase": phase, "order": "7", "error": error });
            let copy = object!({ "assignment": "5", "host": "h1", "current": current });
            let after = object!({ "phase": phase, "placements": [copy], "trouble": trouble });
            assert_eq!(transition_text(&before, &after).as_deref(), expected, "{after}");
            before = after;
        }
    }

    #[test]
    fn old_error_of_an_older_copy_is_not_repeated() {
        let error = object!({ "reason": "CRASHED", "text": "code 1", "attempt": 1 });
        let current = object!({ "phase": "FAILING", "error": error });
        let old = object!({ "assignment": "5", "host": "h1", "current": current });
        let new = object!({ "assignment": "9", "host": "h2" });
        let both = object!({ "phase": "SCHEDULED", "placements": [old, new] });
        let one = object!({ "phase": "FAILING", "placements": [old] });
        assert_eq!(transition_text(&one, &both).as_deref(), Some("SCHEDULED on h2"));
        assert_eq!(transition_text(&both, &one).as_deref(), Some("FAILING on h1"));
    }
}
