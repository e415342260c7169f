//! The output formats that only one verb has.

use super::{Verb, host};
use crate::{failure::Failure, global::Output};

/// Rejects a format that belongs to another verb.
pub(super) fn check(verb: &Verb, output: Output) -> Result<(), Failure> {
    let message = match output {
        Output::Markdown if !matches!(verb, Verb::Plan(plan) if plan.has_source()) => {
            "only `muster plan --source` prints Markdown"
        }
        Output::CloudInit if !matches!(verb, Verb::Host(host::Verb::Add(_))) => {
            "only `muster host add` prints user data for cloud-init"
        }
        _ => return Ok(()),
    };
    Err(Failure::usage(message.to_owned(), "choose another output format").at("output"))
}
