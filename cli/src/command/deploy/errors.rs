//! Explains the errors of `muster deploy` that come from a mistaken name.

use super::Arguments;
use crate::{
    command::{Session, get},
    failure::Failure,
    resource_kind::ResourceKind,
};
use std::path::Path;

/// Adds a suggestion for a misspelled package or cluster to an error.
pub(super) async fn with_suggestion(
    session: &Session,
    arguments: &Arguments,
    failure: Failure,
) -> Failure {
    let (kind, names) = match failure.reason.as_str() {
        "UNKNOWN_CLUSTER" => (ResourceKind::Cluster, arguments.clusters.as_slice()),
        "UNKNOWN_PACKAGE" => (ResourceKind::Package, std::slice::from_ref(&arguments.what)),
        "UNKNOWN_DEPLOYMENT" if arguments.keep_version => {
            (ResourceKind::Deployment, arguments.name.as_slice())
        }
        _ if failure.field == "targets" => return failure.at("cluster"),
        "UNKNOWN_CONTENT" | "REGISTRY_FAILED" => {
            return of_source(session, arguments, failure).await;
        }
        _ => return failure,
    };
    for name in names {
        let better = kind.with_suggestion(&session.client, name, failure.clone()).await;
        if better != failure {
            return better;
        }
    }
    failure
}

/// A name that is no image may be meant as a file, or as an existing deployment.
async fn of_source(session: &Session, arguments: &Arguments, failure: Failure) -> Failure {
    let (what, failure) = (&arguments.what, not_a_file(arguments, failure));
    if what.contains("://") || failure.metadata.contains_key("login_failed") {
        return failure;
    }
    let name = what.strip_prefix("deployment/").unwrap_or(what);
    let is_file = Path::new(what).extension().is_some_and(|own| own == "yaml" || own == "yml");
    let message = if is_file {
        format!("there is no file {what}, and it is no image either: {}", failure.message)
    } else if get::read(session, ResourceKind::Deployment, name).await.is_ok() {
        format!(
            "{}\n  to change only the settings of deployment {name}, add your flags to `muster deploy --name {name} --keep-version`",
            failure.message
        )
    } else {
        return failure;
    };
    failure.for_people(message)
}

/// An unknown name may be a misspelled path, unless it was looked up as a chart or URL, or a registry refused the login.
fn not_a_file(arguments: &Arguments, mut failure: Failure) -> Failure {
    let Arguments { what, chart, .. } = arguments;
    if failure.reason == "UNKNOWN_CONTENT"
        && !what.contains("://")
        && !failure.metadata.contains_key("chart")
        && !failure.metadata.contains_key("login_failed")
        && chart
            .reference(what)
            .is_ok_and(|name| !name.starts_with("http://") && !name.starts_with("https://"))
    {
        failure.message = format!("{}; there is no file {what} either", failure.message);
    }
    failure
}
