//! The answers to an operator whose request for a job has failed.

use std::collections::BTreeMap;

use model::{Class, Rejection};

use crate::driver::{Cause, DriverError};

pub(super) fn rejection(class: Class, code: &str, text: &str) -> Rejection {
    Rejection {
        class,
        code: code.to_owned(),
        message: text.to_owned(),
        field: String::new(),
        remedy: "try again later".to_owned(),
        details: BTreeMap::new(),
    }
}

pub(crate) fn unknown_job() -> Rejection {
    rejection(Class::NotFound, "UNKNOWN_JOB", "the job has not been started on this host")
}

pub(crate) fn rejection_of(error: &DriverError) -> Rejection {
    match error.cause() {
        Cause::Unknown => unknown_job(),
        _ => rejection(Class::Aborted, "FAULT", &storage::with_causes(error)),
    }
}

/// [`rejection_of`] a request that names a pod.
pub(crate) fn rejection_of_pod(error: &DriverError) -> Rejection {
    if error.cause() != Cause::Spec {
        return rejection_of(error);
    }
    api::reason::bad_field("pod", error, "see the pods with `muster describe job`")
}
