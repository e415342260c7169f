//! gRPC statuses of image errors.

use api::{
    reason::{IMAGE_FETCHING, bad_field},
    status::FieldError,
    v1,
};
use artifact::{StoreError, app_image};
use model::{BadName, Class};
use node_core::{grpc_status, grpc_status::rejected};
use storage::Fault;
use tonic::Status;

/// INVALID_ARGUMENT: an image violates the format; each violation is listed.
pub(crate) const IMAGE_LAYOUT: &str = "IMAGE_LAYOUT";
/// INVALID_ARGUMENT: the uploaded bytes do not match the digest.
pub(crate) const IMAGE_DIGEST: &str = "IMAGE_DIGEST";
/// NOT_FOUND: the tenant has no upload of this digest.
pub(crate) const UNKNOWN_UPLOAD: &str = "UNKNOWN_UPLOAD";

/// The rejection of a name in an image.
pub(crate) fn bad_name(bad: BadName) -> Status {
    rejected(bad_field("application.name", bad, "rename the application"))
}

/// ABORTED `IMAGE_FETCHING`: the containers of an application image are not stored yet.
pub(crate) fn fetching_containers(bytes: u64) -> Status {
    let message = "the containers of the image are still being fetched";
    let remedy = "repeat the request at the same control node";
    let rejection = grpc_status::rejection(Class::Aborted, IMAGE_FETCHING, message, remedy);
    rejected(rejection.at("image").with("fetched_bytes", bytes))
}

/// INVALID_ARGUMENT `IMAGE_LAYOUT`, with one entry per violation.
pub(crate) fn layout(violations: &[app_image::Violation]) -> Status {
    let message = format!("the image has {} violations", violations.len());
    let remedy = "correct each listed path; docs/image-violations.md explains the rules";
    let rejection = grpc_status::rejection(Class::InvalidArgument, IMAGE_LAYOUT, &message, remedy);
    let described: Vec<FieldError> = violations.iter().map(describe).collect();
    api::status::rejected_with(&rejection, &described)
}

fn describe(violation: &app_image::Violation) -> FieldError {
    let app_image::Violation { path, field, code, detail } = violation;
    let place = if path.is_empty() { "(image)" } else { path };
    let field = if field.is_empty() { place.to_owned() } else { format!("{place} {field}") };
    FieldError { field, description: format!("[{code}] {detail}; {}", code.remedy()) }
}

pub(crate) fn warning(warning: &app_image::Warning) -> v1::ImageWarning {
    v1::ImageWarning {
        code: warning.code.to_string(),
        path: warning.path.clone(),
        message: format!("{}; {}", warning.detail, warning.code.remedy()),
    }
}

fn other_bytes() -> Status {
    let message = "the uploaded bytes do not match the digest";
    let remedy = "compute the digest of the file again, and begin a new upload";
    rejected(grpc_status::rejection(Class::InvalidArgument, IMAGE_DIGEST, message, remedy))
}

pub(crate) fn unknown_upload() -> Status {
    let message = "the tenant has no upload of this digest";
    let remedy = "begin the upload";
    rejected(grpc_status::rejection(Class::NotFound, UNKNOWN_UPLOAD, message, remedy))
}

/// UNAVAILABLE: too few nodes answered; a retry may succeed.
pub(crate) fn no_majority(what: &str) -> Status {
    Status::unavailable(format!("a majority of control nodes did not {what} in time"))
}

/// The rejection of a field.
pub(crate) fn field(field: &str, message: &str, remedy: &str) -> Status {
    rejected(bad_field(field, message, remedy))
}

/// The status for an error of the store.
pub fn of_store(error: StoreError) -> Status {
    match error {
        StoreError::WrongOffset { expected } => api::status::upload_offset(expected),
        StoreError::Incomplete { durable, .. } => api::status::upload_offset(durable),
        StoreError::UnknownUpload(_) => unknown_upload(),
        StoreError::UnknownBlob(digest) => Status::not_found(format!("there is no blob {digest}")),
        StoreError::DigestMismatch { .. } => other_bytes(),
        StoreError::Busy { .. } => api::status::overloaded(),
        StoreError::Stopped => api::status::stopped(),
        StoreError::OtherContent { size_bytes, .. } => field(
            "size_bytes",
            &format!("the upload was started with a size of {size_bytes} bytes"),
            "continue with that size, or wait until the upload has expired",
        ),
        StoreError::BeyondEnd { .. }
        | StoreError::ChunkSize { .. }
        | StoreError::BlobTooLarge { .. } => field(
            "data",
            &error.to_string(),
            "send chunks of the size and offset that `Upload` states",
        ),
        StoreError::Fault(fault @ Fault::Full { .. }) => {
            tracing::error!(%fault, "there is no space left for images");
            api::status::disk_full()
        }
        StoreError::Fault(fault) => {
            tracing::error!(%fault, "the disk that stores images failed");
            api::status::fault()
        }
    }
}
