//! Turns the errors of images and drivers into the failures that `reconcile` counts.

use model::JobKey;
use storage::with_causes;

use crate::downloads::ImageError;
use crate::driver::{Cause, DriverError};
use crate::executor::start_validity::StaleStart;
use crate::reconcile::{Failure, FailureStage, IMAGE};

/// Reasons for a failed start.
pub(super) enum StartError {
    Image(ImageError),
    Driver(DriverError),
    Stale(StaleStart),
}

impl StartError {
    pub(super) fn failure(self, key: &JobKey) -> Failure {
        match self {
            Self::Stale(stale) => failure_of_stale_start(key, stale),
            Self::Image(error) => failure_of_image(FailureStage::Start, error),
            Self::Driver(error) if error.cause() == Cause::Lease => {
                failure_of_driver(FailureStage::Lease, &error)
            }
            Self::Driver(error) => failure_of_driver(FailureStage::Start, &error),
        }
    }
}

impl From<StaleStart> for StartError {
    fn from(stale: StaleStart) -> Self {
        Self::Stale(stale)
    }
}

impl From<ImageError> for StartError {
    fn from(error: ImageError) -> Self {
        Self::Image(error)
    }
}

impl From<DriverError> for StartError {
    fn from(error: DriverError) -> Self {
        Self::Driver(error)
    }
}

pub(super) fn failure_of_stale_start(key: &JobKey, stale: StaleStart) -> Failure {
    let (stage, text) = match stale {
        StaleStart::Order => (FailureStage::Withdrawn, "the order changed before it was executed"),
        StaleStart::Lease => {
            (FailureStage::Lease, "the lease expired before the order was executed")
        }
    };
    let (reason, text) = (Cause::Lease.code().to_owned(), format!("{key} was not started: {text}"));
    Failure { stage, reason, text, permanent: false }
}

pub(super) fn failure_of_image(stage: FailureStage, error: ImageError) -> Failure {
    let ImageError { permanent, message, .. } = error;
    Failure { stage, reason: IMAGE.to_owned(), text: message, permanent }
}

pub(crate) fn failure_of_driver(stage: FailureStage, error: &DriverError) -> Failure {
    Failure {
        stage,
        reason: error.cause().code().to_owned(),
        text: with_causes(error),
        permanent: !error.is_transient(),
    }
}
