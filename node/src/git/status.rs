//! The state of a source and of its commits. The log has the result of each commit; whether the applied one runs follows
//! from its resources, in `running`.

mod running;

use api::{
    convert::time_to_proto,
    json::Schema,
    v1::{self, CommitState},
};
use model::{CommitError, CommitResult, Name, SeenCommit, SourceSync, State, Timestamp};
use node_fleet::counted;
use running::AppliedCommit;

/// The state at the time of a request.
#[derive(Clone, Copy)]
pub(crate) struct Present<'a> {
    pub(crate) state: &'a State,
    pub(crate) now: Timestamp,
    /// The end of a recent outage of control.
    pub(crate) outage_end: Option<Timestamp>,
}

/// The status of a source without the address of its webhook; `None` if there is no such source.
pub(crate) fn status_of(
    schema: &Schema,
    Present { state, now, outage_end }: Present<'_>,
    tenant: &Name,
    name: &Name,
) -> Option<v1::SourceStatus> {
    let ((_, source), guard) = (state.git_source(tenant, name)?, state.source_guard(tenant, name)?);
    let unread = SourceSync::default();
    let sync = state.source_sync(tenant, name).unwrap_or(&unread);
    let drift = manifest::drift::of_source(schema, state, tenant, name);
    let is_changed = !source.paused && sync.applied_spec != guard.source;
    let commit = |(position, seen): (usize, &SeenCommit)| {
        let (verdict, detail) = match &seen.result {
            CommitResult::Applied { changed, removals, .. }
                if sync.applied.as_ref() == Some(&seen.info.id) =>
            {
                let (source, drift, has_removals) = (name, drift.as_slice(), !removals.is_empty());
                AppliedCommit { state, now, tenant, source, sync, changed, has_removals, drift }
                    .verdict(outage_end)
            }
            result => not_in_force(sync, result, position == 0),
        };
        // Another folder or repository may be meant by now.
        let (verdict, detail) = if verdict == CommitState::Running && is_changed && position == 0 {
            (CommitState::Updating, "the source has changed, and is read again".to_owned())
        } else {
            (verdict, detail)
        };
        v1::SourceCommit { state: verdict.into(), detail, ..recorded(tenant, sync, seen) }
    };
    let commits = sync.commits.iter().enumerate().map(commit).collect();
    let resources = sync.inventory.iter().map(|(key, managed)| v1::SourceResource {
        resource: format!("tenants/{tenant}/{key}"),
        file: managed.file.clone(),
    });
    let problem = sync.problem.as_ref();
    Some(v1::SourceStatus {
        resource: format!("tenants/{tenant}/gitsources/{name}"),
        url: source.url.clone(),
        r#ref: source.reference.clone(),
        path: source.folder(),
        paused: source.paused,
        commits,
        applied: sync.applied.clone().unwrap_or_default(),
        problem: problem.map(|problem| problem.text.clone()).unwrap_or_default(),
        problem_since: problem.and_then(|problem| time_to_proto(problem.since)),
        resources: resources.collect(),
        drift_total: u32::try_from(drift.len()).unwrap_or(u32::MAX),
        drift,
        synced: sync.synced.0,
        webhook_url: String::new(),
        pending: is_changed && problem.is_none() || !source.paused && sync.synced < sync.requested,
    })
}

/// The state and its reason for any commit but the one that was applied last.
fn not_in_force(
    sync: &SourceSync,
    result: &CommitResult,
    is_newest: bool,
) -> (CommitState, String) {
    use CommitState::{Rejected, Superseded, Waiting};
    match (result, &sync.approval) {
        (CommitResult::Rejected { total, .. }, _) => {
            (Rejected, format!("it has {}", counted(*total as usize, "error")))
        }
        (CommitResult::Applied { .. }, _) => (Superseded, "a later commit was applied".to_owned()),
        _ if !is_newest => (Superseded, "it was never applied".to_owned()),
        (_, Some(approval)) => {
            (Waiting, format!("{} has approved it, and the source applies it next", approval.by))
        }
        (_, None) => (Waiting, "it needs an approval".to_owned()),
    }
}

/// A commit as the log has it, without its state.
fn recorded(tenant: &Name, sync: &SourceSync, seen: &SeenCommit) -> v1::SourceCommit {
    let warnings = seen.warnings.iter().map(|warning| v1::Warning {
        resource: warning.resource.clone(),
        code: warning.code.clone(),
        message: warning.message.clone(),
    });
    let commit = v1::SourceCommit {
        id: seen.info.id.clone(),
        subject: seen.info.subject.clone(),
        author: seen.info.author.clone(),
        seen_at: time_to_proto(seen.seen_at),
        warnings: warnings.collect(),
        ..Default::default()
    };
    match &seen.result {
        CommitResult::Rejected { errors, total } => v1::SourceCommit {
            errors: errors.iter().cloned().map(error_to_proto).collect(),
            errors_total: *total,
            ..commit
        },
        CommitResult::Waiting { removals, .. } => {
            let approval =
                sync.approval.as_ref().filter(|approval| approval.commit == seen.info.id);
            let approved_by = approval.map(|approval| approval.by.clone()).unwrap_or_default();
            v1::SourceCommit { removals: removals.clone(), approved_by, ..commit }
        }
        CommitResult::Applied { revision, changed, removals, approved_by } => v1::SourceCommit {
            revision: revision.0,
            changed: changed.iter().map(|key| format!("tenants/{tenant}/{key}")).collect(),
            removals: removals.clone(),
            approved_by: approved_by.clone(),
            ..commit
        },
    }
}

fn error_to_proto(error: CommitError) -> v1::ManifestError {
    let CommitError { file, document, line, column, field, reason, message, remedy } = error;
    v1::ManifestError { file, document, line, column, field, reason, message, remedy }
}

#[cfg(test)]
mod tests;
