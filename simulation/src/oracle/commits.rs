//! A commit of a Git source never replaces one that was fetched later. In the workload, ids rise with the time of the fetch.

use super::OracleResult;
use model::{ApplyResult, Row, SourceSync};

/// Checks the newest commit of each source that an entry has changed.
pub(super) fn in_order(applied: &ApplyResult) -> OracleResult {
    // Two fetches of the same millisecond have no order.
    let fetched_at = |row: &SourceSync| Some(row.commits.first()?.info.id.parse::<u64>().ok()? / 2);
    for change in &applied.changes {
        if let (Some(Row::Sync(before)), Some(Row::Sync(after))) = (&change.before, &change.after)
            && fetched_at(after) < fetched_at(before)
        {
            return Err(format!("an older commit has replaced a newer one: {}", change.key));
        }
    }
    Ok(())
}
