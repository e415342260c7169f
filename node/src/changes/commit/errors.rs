//! Gives the failures of a commit their files and lines.
//!
//! A status with `ManifestErrors` rejects the commit. Any other one may pass, and nothing is recorded.

use super::{prepare::Prepared, select::Missing, trial::Step};
use crate::changes::{
    folder::Item,
    manifests::{Failure, rejection_of},
    split_position,
};
use api::{reason::IMAGE_FETCHING, status::manifest_errors, v1};
use manifest::{Document, Errors, Kind, import::compose::normalise};
use model::{ObjectKind, Rejection, rejection::Code};
use node_core::grpc_status::rejected;
use tonic::Status;

fn in_file(file: &str, rejection: Rejection) -> v1::ManifestError {
    let Rejection { code: reason, message, remedy, .. } = rejection;
    v1::ManifestError { file: file.to_owned(), reason, message, remedy, ..Default::default() }
}

/// An error of the commit as a whole.
pub(super) fn of_commit(rejection: Rejection) -> Status {
    manifest_errors::status(vec![in_file(".", rejection.clone())], Some(&rejection))
}

/// The error of a resource that cannot be deleted, at the file that it had.
pub(super) fn of_deletion(missing: &Missing, rejection: Rejection) -> v1::ManifestError {
    let message =
        format!("{} is missing, and cannot be deleted: {}", missing.key, rejection.message);
    in_file(&missing.file, Rejection { message, ..rejection })
}

/// Gives another remedy to routes and clusters that each wait for a path or a host of another.
pub(super) fn explain_swaps(failures: &mut [(&Document, Failure)]) {
    let is_taken = |own: &Rejection| {
        [Code::Exists, Code::HostTaken].iter().any(|code| own.code == code.as_str())
    };
    let blocked: Vec<&Document> = failures
        .iter()
        .filter(|(_, own)| matches!(own, Failure::Rejected(all) if all.iter().any(is_taken)))
        .map(|(document, _)| *document)
        .collect();
    for (document, failure) in failures {
        let Failure::Rejected(all) = failure else { continue };
        let (kind, thing) = match document.kind() {
            Some(Kind::Cluster) => ("cluster", "host"),
            Some(Kind::Simple(ObjectKind::Route)) => ("route", "path"),
            _ => continue,
        };
        for own in all.iter_mut().filter(|own| is_taken(own)) {
            let others = blocked.iter().filter(|other| other.kind() == document.kind());
            let mut names = others.filter_map(|other| other.name());
            if names.any(|name| own.holder() == Some(format!("{kind}s/{name}"))) {
                own.remedy = format!(
                    "a swap needs two commits: free the {thing} in the first, and take it in the second"
                );
            }
        }
    }
}

/// The rejection in a status, unless another try may succeed.
pub(super) fn lasting(status: Status) -> Result<Rejection, Status> {
    let rejection = rejection_of(status)?;
    if rejection.code == IMAGE_FETCHING { Err(rejected(rejection)) } else { Ok(rejection) }
}

/// [`of_commit`] for a status, unless another try may succeed.
pub(super) fn of_whole(status: Status) -> Status {
    lasting(status).map_or_else(|passing| passing, of_commit)
}

/// The errors in a status about the Compose project of an item.
pub(super) fn of_project(item: &Item, status: Status) -> Result<Errors, Status> {
    let listed = manifest_errors::read(&status);
    let mut rejection = lasting(status)?;
    let Some(v1::ManifestErrors { mut errors, .. }) = listed else {
        if rejection.field == "name" {
            rejection.remedy = "give the deployment another name, or delete the other one".into();
        }
        let field = if rejection.field == "name" { "metadata.name" } else { "spec.compose" };
        return Ok(vec![item.document.locate(&rejection.at(field))]);
    };
    let folder = item.compose.as_ref().map_or("", |files| files.project.folder.as_str());
    for error in &mut errors {
        let path = normalise(&format!("{folder}/{}", error.file));
        error.file = path.trim_start_matches('/').to_owned();
    }
    Ok(errors)
}

/// The error for the rejection of a whole batch. `origins` has the step of each command.
pub(super) fn of_batch(rejection: Rejection, origins: &[Step], prepared: &Prepared) -> Status {
    let (position, rejection) = split_position(rejection);
    let Some(step) = position.and_then(|position| origins.get(position)) else {
        return of_commit(rejection);
    };
    let error = match *step {
        Step::Manifest(at) => prepared.manifests.entries[at].document.locate(&rejection),
        Step::Project(at) => prepared.project(at).0.document.locate(&rejection),
        Step::Delete(at) => of_deletion(&prepared.selection.missing[at], rejection.clone()),
    };
    manifest_errors::status(vec![error], Some(&rejection))
}
