//! Converts row changes to watch events.

use super::field;
use crate::{resource, v1};
use model::{Revision, Row, RowChange, Timestamp};

/// The common fields of all events of one revision.
#[derive(Clone, Copy, Debug)]
pub struct EventContext<'a> {
    /// The revision.
    pub revision: Revision,
    /// Time on the leader's clock.
    pub time: Timestamp,
    /// Caller of the change.
    pub caller: &'a str,
}

/// Whether only the recorded work of a tenant has changed, which its message lacks.
fn is_only_step(change: &RowChange) -> bool {
    let (Some(Row::Tenant(was)), Some(Row::Tenant(is))) = (&change.before, &change.after) else {
        return false;
    };
    (was.pending.is_some() || is.pending.is_some())
        && (&was.meta, &was.display_name, &was.status) == (&is.meta, &is.display_name, &is.status)
}

/// The event of one changed row; `None` for rows that are not resources, and for steps. The caller must set
/// `last`, because it depends on the watch's filter.
pub fn event(
    moment: &EventContext<'_>,
    change: &RowChange,
    include_previous: bool,
) -> Option<v1::WatchEvent> {
    let name = resource::format(&change.key).filter(|_| !is_only_step(change))?;
    let kind = match (&change.before, &change.after) {
        (None, _) => v1::WatchType::Added,
        (Some(_), Some(_)) => v1::WatchType::Modified,
        (Some(_), None) => v1::WatchType::Deleted,
    };
    let read = |row: &Option<Row>| row.as_ref().and_then(|row| super::row(&change.key, row));
    Some(v1::WatchEvent {
        r#type: kind.into(),
        revision: moment.revision.0,
        time: Some(field::time(moment.time)),
        kind: resource::kind(&change.key).into(),
        name,
        resource: read(&change.after),
        previous: if include_previous { read(&change.before) } else { None },
        last: false,
        caller: moment.caller.to_owned(),
    })
}

/// The event after all changes up to `revision` have been sent.
pub fn bookmark(revision: Revision, time: Timestamp) -> v1::WatchEvent {
    v1::WatchEvent {
        r#type: v1::WatchType::Bookmark.into(),
        revision: revision.0,
        time: Some(field::time(time)),
        last: true,
        ..v1::WatchEvent::default()
    }
}
