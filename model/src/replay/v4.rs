//! Rules up to feature level 4.

use crate::{
    JobKey, Meta, Name, Revision, State,
    decide::{allowance_without, check::CheckResult},
    rejection::Code,
};

/// Before level 3, a job with a copy out of contact never counted as down.
pub(crate) fn rollout_allowance(state: &State, key: &JobKey) -> u64 {
    allowance_without(state, key, |jobs| jobs.unknown)
}

/// Any write of a resource made a user's change outdated, also one of its status.
pub(crate) fn guard(meta: &Meta, asked: Revision, what: &str, name: &Name) -> CheckResult {
    if meta.revision == asked {
        return Ok(());
    }
    let message = format!("{what} {name} changed at revision {}", meta.revision);
    Err(Code::Conflict.reject(message).at("if_revision").with("current_revision", meta.revision))
}
