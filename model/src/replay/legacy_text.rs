//! Reads the facts that rows below feature level 16 have only in their text. The phrases are a data format: never
//! change them.

use crate::{Caller, HaltCause, Name, NoteKind, ReleaseNote, TaskState};

/// The cause in the reason of a paused or held rollout.
pub(crate) fn halt_cause(reason: &str) -> HaltCause {
    let cluster = || Name::new(reason.strip_prefix("cluster ")?.split_once(':')?.0).ok();
    if reason == "by an operator" { HaltCause::Operator } else { HaltCause::Failure(cluster()) }
}

/// The kind of an entry in the history of a release.
pub(crate) fn note_kind(note: &ReleaseNote, owner: &Name) -> NoteKind {
    let of_owner = note.text.strip_prefix(&format!("{owner} "));
    let (kind, text) = match of_owner.filter(|_| note.by == Caller::System) {
        Some(rest) => (NoteKind::OwnerOverride, rest),
        None => (NoteKind::Override, note.text.as_str()),
    };
    if text.starts_with("certified by override") { kind } else { NoteKind::Other }
}

/// Whether the reason of a task's target is a missing label.
pub(crate) fn lacks_label(state: TaskState, reason: &str) -> bool {
    reason.starts_with("its change waits, because ")
        || state == TaskState::Waiting
            && (reason.contains(" lacks the label") || reason.contains(" has no value for "))
}

/// Whether a skipped run lost its operation while it ran.
pub(crate) fn is_orphaned(text: &str) -> bool {
    text == "the operation was deleted while it ran here"
}

/// Whether a check of its setup found the failure of a notifier.
pub(crate) fn is_of_setup(text: &str) -> bool {
    text.starts_with("its setup is wrong: ")
}

/// The resource in the rejection of a route whose path is taken.
pub(crate) fn route_holder(message: &str) -> Option<String> {
    Some(format!("routes/{}", message.strip_prefix("route ")?.split_once(" already has ")?.0))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn texts_of_level_15_keep_their_meaning_and_quoted_phrases_have_none() {
        let acme = Name::new("acme").unwrap();
        assert_eq!(halt_cause("by an operator"), HaltCause::Operator);
        let failure = HaltCause::Failure(Some(acme.clone()));
        assert_eq!(halt_cause("cluster acme: by an operator"), failure);
        let of_provider = "the required deployment db: cluster acme: app db: CRASHED";
        assert_eq!(halt_cause(of_provider), HaltCause::Failure(None));
        let ann = || Caller::Operator(Name::new("ann").unwrap());
        for (by, text, kind) in [
            (ann(), "certified by override: urgent", NoteKind::Override),
            (ann(), "certified: certified by override", NoteKind::Other),
            (Caller::System, "acme certified by override", NoteKind::OwnerOverride),
            (Caller::System, "acme-2 certified by override", NoteKind::Other),
        ] {
            let (at, text) = (crate::Timestamp(0), text.to_owned());
            assert_eq!(note_kind(&ReleaseNote { at, by, text, kind: None.into() }, &acme), kind);
        }
        let change = "its change waits, because cluster old lacks the label shelf";
        assert!(lacks_label(TaskState::Scheduled, change));
        assert!(!lacks_label(TaskState::Scheduled, &format!("exit code 1 | {change}")));
        assert!(lacks_label(TaskState::Waiting, "host h1 lacks the labels a, b"));
        assert!(lacks_label(
            TaskState::Waiting,
            "the cluster has no value for ${cluster.labels.a}"
        ));
        assert!(is_orphaned("the operation was deleted while it ran here"));
        assert!(is_of_setup("its setup is wrong: no URL") && !is_of_setup("no answer"));
        assert!(!is_orphaned("the operation was deleted"));
        assert_eq!(route_holder("route shop already has example.com/").unwrap(), "routes/shop");
    }

    #[test]
    fn stored_fact_outranks_a_text_that_imitates_a_phrase() {
        let reason = "database db is not ready: it lacks the label".to_owned();
        let mut row = crate::TaskTarget { state: TaskState::Waiting, reason, ..Default::default() };
        assert!(row.waits_for_label());
        row.classify_reason(16, false);
        assert!(!row.waits_for_label());
    }
}
