//! The plan of `muster rollback --with-data`.

use crate::{
    command::Session,
    failure::{Failure, exit},
};
use api::v1;

/// Says from when each copy is, before anything changes. A node of 0.16 would ignore the flag.
pub(super) fn show(session: &Session, plan: &v1::Outcome) -> Result<(), Failure> {
    if plan.warnings.iter().any(|warning| warning.code == "DATA_REPLACED") {
        session.warn(&plan.warnings);
        return Ok(());
    }
    let message = "the control node cannot roll back with data".to_owned();
    Err(Failure::of(exit::ERROR, "NO_BACKUP", message, "upgrade the control nodes first"))
}
