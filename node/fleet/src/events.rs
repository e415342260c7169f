//! Changes of rows in words. Changes that matter to programs only have none.

use super::{cut, rows::job_phase};
use api::job_reason::without_retry_note;
use model::{
    Cluster, Contact, Deployment, ForwardRecord, Host, HostRun, HostRunState, HostState, Job,
    JobKey, Key, Meta, ObjectKind, Phase, RolloutPhase, Row, RowChange, SourceSync, StoredVolume,
};

const TEXT_MAX: usize = 1_000;

/// The event of a change, if it has one.
pub fn text(change: &RowChange) -> Option<String> {
    let text = match (&change.key, &change.before, &change.after) {
        (Key::Job(key), before, Some(Row::Job(after))) => {
            job(key, if let Some(Row::Job(row)) = before { Some(row) } else { None }, after)
        }
        (_, before, Some(Row::Release(after))) => {
            let known =
                if let Some(Row::Release(row)) = before { row.timeline.last() } else { None };
            after.timeline.last().filter(|note| Some(*note) != known).map(|note| note.text.clone())
        }
        (_, before, Some(Row::Sync(after))) => {
            source(if let Some(Row::Sync(row)) = before { Some(row) } else { None }, after)
        }
        (Key::Volume(key), before, Some(Row::Volume(after))) => {
            let before = if let Some(Row::Volume(row)) = before { Some(&**row) } else { None };
            restore(before, after).map(|text| format!("on {}: {text}", key.host))
        }
        (_, None, Some(row)) => meta(row).map(|_| "created".to_owned()),
        (_, Some(row), None) => meta(row).map(|_| "deleted".to_owned()),
        (_, Some(before), Some(after)) => changed(before, after),
        (_, None, None) => None,
    };
    // An event is one line, whatever a reason or an error has in it.
    text.map(|text| cut(&text, TEXT_MAX).replace(char::is_control, " "))
}

/// The envelope of a row of a kind with events.
pub(crate) fn meta(row: &Row) -> Option<&Meta> {
    Some(match row {
        Row::Tenant(row) => &row.meta,
        Row::Host(row) => &row.meta,
        Row::Cluster(row) => &row.meta,
        Row::Image(row) => &row.meta,
        Row::Package(row) => &row.meta,
        Row::Deployment(row) => &row.meta,
        Row::Object(row) => &row.meta,
        _ => return None,
    })
}

fn changed(before: &Row, after: &Row) -> Option<String> {
    let (was, is) = (meta(before)?, meta(after)?);
    if is.deletion.is_some() && was.deletion.is_none() {
        return Some("deletion requested".to_owned());
    }
    let own = match (before, after) {
        (Row::Host(before), Row::Host(after)) => host(before, after),
        (Row::Deployment(before), Row::Deployment(after)) => deployment(before, after),
        (Row::Cluster(before), Row::Cluster(after)) => cluster(before, after),
        _ => None,
    };
    own.or_else(|| (was.labels != is.labels).then(|| "labelled".to_owned()))
        .or_else(|| (was.generation != is.generation).then(|| "changed".to_owned()))
}

/// A job is worth an event when it runs, fails or cannot be placed, not at each step between.
fn job(key: &JobKey, before: Option<&Job>, after: &Job) -> Option<String> {
    if let Some(run) = after
        .last_exec
        .as_deref()
        .filter(|_| before.is_none_or(|row| row.last_exec != after.last_exec))
    {
        return Some(format!("command run on {}: {}", run.host, run.program()));
    }
    // The restart of a deployment reaches a job at a later revision than that of its request.
    if let Some(copy) = after.placements.iter().rfind(|copy| *copy.restarted == after.revision) {
        return Some(format!("restart requested on {}", copy.host));
    }
    let (was, copy) = (before.and_then(|row| row.placements.last()), after.placements.last());
    let [old, new] = [was, copy].map(|copy| copy.and_then(|copy| copy.current.as_ref()));
    let has_moved = was.map(|copy| &copy.host) != copy.map(|copy| &copy.host)
        || old.map(|report| (report.phase, report.completed))
            != new.map(|report| (report.phase, report.completed));
    // A job keeps its last error until it has run for a while, and that error does not explain later changes.
    let error = new.and_then(|current| current.error.as_deref()).filter(|error| {
        let known = old.and_then(|current| current.error.as_deref());
        known.is_none_or(|known| (&known.reason, known.attempt) != (&error.reason, error.attempt))
    });
    let trouble = after.trouble.as_deref().filter(|trouble| {
        before
            .and_then(|row| row.trouble.as_deref())
            .is_none_or(|known| (&known.reason, &known.text) != (&trouble.reason, &trouble.text))
    });
    let why = trouble
        .map(|trouble| (&trouble.reason, &trouble.text))
        .or(error.map(|error| (&error.reason, &error.text)));
    let is_notable = new.is_some_and(|current| {
        matches!(current.phase, Phase::Running | Phase::Failing | Phase::Failed)
    });
    (why.is_some() || has_moved && is_notable).then(|| {
        let host = copy.map(|copy| format!(" on {}", copy.host)).unwrap_or_default();
        let why = why
            .map(|(reason, text)| format!(" {reason}: {}", without_retry_note(text)))
            .unwrap_or_default();
        format!("{}{host}{why}", job_phase(key, after))
    })
}

/// The begin, the failures and the end of a volume's restore.
fn restore(before: Option<&StoredVolume>, after: &StoredVolume) -> Option<String> {
    let was = before.and_then(|row| row.restore.as_deref());
    let known = after.restore.as_deref().or(was)?;
    let source = match known.source.options.kept {
        Some(_) => "the data from before a restore".to_owned(),
        None => format!("backup {}", known.source.id),
    };
    let failed = |restore: &model::Restore| {
        Some(format!("restore of {source} failed: {}", restore.failure.as_ref()?))
    };
    let Some(is) = after.restore.as_deref() else {
        let is_back = after.used > known.id && after.loss.is_none();
        return Some(match after.failed_restore.as_deref().and_then(failed) {
            Some(text) => text,
            None if is_back => format!("restored from {source}"),
            None => format!("restore of {source} ended without restoring it"),
        });
    };
    match was.filter(|was| was.id == is.id) {
        None => Some(format!("restore of {source} requested")),
        Some(was) => failed(is).filter(|_| was.failure != is.failure),
    }
}

/// The source whose progress has this key. The events of its commits are shown under its name.
pub fn source_of(key: &Key) -> Option<Key> {
    let Key::Sync(tenant, name) = key else { return None };
    Some(Key::Object(tenant.clone(), ObjectKind::GitSource, name.clone()))
}

/// Drift has no event here, because the changed resource has one.
fn source(before: Option<&SourceSync>, after: &SourceSync) -> Option<String> {
    let known = before.and_then(|row| row.commits.first());
    let newest = after.commits.first().filter(|newest| {
        known.is_none_or(|known| known.info != newest.info || known.result != newest.result)
    });
    if let Some(newest) = newest {
        return Some(newest.to_string());
    }
    let known = before.and_then(|row| row.approval.as_ref());
    if let Some(approval) = after.approval.as_ref().filter(|own| Some(*own) != known) {
        return Some(format!("commit {:.7} is approved", approval.commit));
    }
    match (before.and_then(|row| row.problem.as_ref()), &after.problem) {
        (None, Some(problem)) => Some(problem.text.clone()),
        (Some(known), Some(problem)) if known.reason != problem.reason => {
            Some(problem.text.clone())
        }
        (Some(_), None) => Some("its repository can be read again".to_owned()),
        _ => None,
    }
}

/// The job to which a change of a host forwards a port.
pub fn forwarded_job(change: &RowChange) -> Option<&JobKey> {
    let (Some(Row::Host(before)), Some(Row::Host(after))) = (&change.before, &change.after) else {
        return None;
    };
    new_forward(before, after)?.job.as_ref()
}

fn new_forward<'a>(before: &Host, after: &'a Host) -> Option<&'a ForwardRecord> {
    after.forwards.last().filter(|_| before.forwards != after.forwards)
}

fn host(before: &Host, after: &Host) -> Option<String> {
    if let Some(record) = new_forward(before, after) {
        return Some(format!("port-forward to {}", record.target));
    }
    let [was, is] = [before, after].map(|row| match row.contact {
        Contact::Connected { .. } => "in contact",
        Contact::Lost { .. } => "out of contact",
        Contact::Never => "never seen",
    });
    let asks = after.awaits_readmission().is_some();
    let is_drained = *after.draining && !*before.draining;
    let all = [
        (was != is, is),
        (is_drained, "drained"),
        (
            asks && before.readmission != after.readmission,
            "certificate expired, waits for approval",
        ),
        (
            !asks && after.readmission.is_some() && before.readmission != after.readmission,
            "approved",
        ),
        (after.cordoned && !before.cordoned && !is_drained, "cordoned"),
        (before.cordoned && !after.cordoned, "uncordoned"),
        (after.declared_lost && !before.declared_lost, "declared lost"),
        (after.state == HostState::Untrusted && before.state != after.state, "distrusted"),
        (before.capacity != after.capacity && was == is, "changed its capacity"),
    ];
    let texts = all.into_iter().filter(|(applies, _)| *applies).map(|(_, text)| text.to_owned());
    let texts: Vec<_> = texts.chain(halted_operations(before, after)).collect();
    (!texts.is_empty()).then(|| texts.join(", "))
}

/// The runs that have just failed, each of which halts its operation.
fn halted_operations(before: &Host, after: &Host) -> Vec<String> {
    let mark = |run: &HostRun| (run.uid, run.state, run.since);
    let failed = after.runs.iter().filter(|run| run.state == HostRunState::Failed);
    let new = failed.filter(|run| before.runs.iter().all(|known| mark(known) != mark(run)));
    new.map(|run| format!("failed, and halts operation {}: {}", run.operation, run.text)).collect()
}

fn deployment(before: &Deployment, after: &Deployment) -> Option<String> {
    let [was, is] = [before, after].map(|row| format!("{}@{}", row.spec.package, row.spec.version));
    let [old, new] = [before, after].map(|row| {
        row.rollout.as_ref().map(|rollout| (rollout.wave, rollout.phase == RolloutPhase::Paused))
    });
    let [waited, waits] =
        [before, after].map(|row| row.rollout.as_ref().is_some_and(|own| own.awaits_approval()));
    let [promoted_before, promoted] =
        [before, after].map(|row| row.rollout.as_ref().map_or(0, |rollout| *rollout.promoted));
    let reason = Some(&after.note.reason)
        .filter(|reason| !reason.is_empty() && before.note.at != after.note.at);
    let reason = reason.map(|reason| format!(": {reason}")).unwrap_or_default();
    Some(match (old, new) {
        _ if was != is => format!("changed from {was} to {is}{reason}"),
        _ if before.spec != after.spec => {
            format!("changed to generation {}{reason}", after.meta.generation)
        }
        _ if before.state != after.state => {
            format!("{}: {}", after.shown_state(), after.status.text)
        }
        _ if waits && !waited => "update waits for approval".to_owned(),
        _ if promoted > promoted_before => format!("wave {promoted} promoted"),
        (Some((_, false)), Some((_, true))) => "update paused".to_owned(),
        (Some((_, true)), Some((_, false))) => "update resumed".to_owned(),
        (Some((old, _)), Some((wave, _))) if wave > old => format!("began wave {wave}"),
        _ => return None,
    })
}

fn cluster(before: &Cluster, after: &Cluster) -> Option<String> {
    let names = |one: &Cluster, other: &Cluster, verb: &str| {
        let mut hosts = one.spec.members.difference(&other.spec.members);
        Some(match (hosts.next()?, hosts.count()) {
            (host, 0) => format!("host {host} {verb}"),
            (host, more) => format!("host {host} and {more} more {verb}"),
        })
    };
    let texts: Vec<_> =
        names(after, before, "joined").into_iter().chain(names(before, after, "left")).collect();
    (!texts.is_empty()).then(|| texts.join("; "))
}
