//! `muster restart`, `stop`, `start` and `scale`: changes of how an existing deployment runs.

use crate::{
    client::request_id,
    command::{Session, apply, patch::Patch},
    failure::Failure,
    resource_kind::ResourceKind,
};
use api::v1::{self, deployments_client::DeploymentsClient};
use serde_json::json;

/// The deployment of `muster restart`.
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:\n  \
    muster restart shop\n\
    \n\
    The jobs restart as in an update: one cluster first, and within the limits of\n\
    the deployment.")]
pub struct RestartArguments {
    /// Name of the deployment
    name: String,
}

/// The deployment of `muster stop` and `muster start`.
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:\n  \
    muster stop shop\n  \
    muster start shop\n\
    \n\
    Stopped jobs keep their hosts and data.")]
pub struct StopArguments {
    /// Name of the deployment
    name: String,
}

/// Flags of `muster scale`.
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:\n  \
    muster scale shop 5\n  \
    muster scale shop web=5 worker=2\n\
    \n\
    Only stateless applications can be scaled: each partition of the others has data\n\
    of its own, so their number is fixed at the first deployment.")]
pub struct ScaleArguments {
    /// Name of the deployment
    name: String,
    /// Number of replicas per cluster, for one application: APPLICATION=NUMBER
    #[arg(required = true, value_name = "[APPLICATION=]NUMBER", value_parser = copies)]
    copies: Vec<(Option<String>, u32)>,
}

fn copies(text: &str) -> Result<(Option<String>, u32), String> {
    match text.split_once('=') {
        Some((name, number)) => Ok((Some(name.to_owned()), number_of_copies(number)?)),
        None => Ok((None, number_of_copies(text)?)),
    }
}

fn number_of_copies(text: &str) -> Result<u32, String> {
    match text.parse() {
        Ok(0) => Err("`muster stop` stops all replicas".to_owned()),
        Ok(number @ 1..=65_535) => Ok(number),
        _ => Err("write a number from 1 to 65535, or APPLICATION=NUMBER".to_owned()),
    }
}

pub(super) async fn restart(
    session: &Session,
    arguments: &RestartArguments,
) -> Result<(), Failure> {
    let patch = Patch::new(ResourceKind::Deployment, &arguments.name);
    patch.set("restarts", Some(json!({ "$increment": 1 }))).update(session).await
}

pub(super) async fn stop(
    session: &Session,
    arguments: &StopArguments,
    stopped: bool,
) -> Result<(), Failure> {
    Patch::new(ResourceKind::Deployment, &arguments.name)
        .set("stopped", Some(stopped))
        .update(session)
        .await
}

pub(super) async fn scale(session: &Session, arguments: &ScaleArguments) -> Result<(), Failure> {
    let kind = ResourceKind::Deployment;
    let resource = kind.resource(&session.client.tenant().await?, &arguments.name)?;
    let mut request = v1::ScaleRequest { resource, ..Default::default() };
    for (application, number) in &arguments.copies {
        match application {
            Some(name) => _ = request.applications.insert(name.clone(), *number),
            None => request.replicas = Some(*number),
        }
    }
    let sent = session.change(async |validate_only| {
        let request =
            v1::ScaleRequest { validate_only, request_id: request_id()?, ..request.clone() };
        let call = session.client.change(|channel| {
            let request = request.clone();
            async move { DeploymentsClient::new(channel).scale(request).await }
        });
        call.await
    });
    match sent.await {
        Ok(response) => apply::print(session, &response),
        Err(failure) if failure.field == "replicas" => Err(failure.at("copies")),
        Err(failure) => Err(kind.with_suggestion(&session.client, &arguments.name, failure).await),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn number_of_copies_may_name_its_application() {
        assert_eq!(copies("5"), Ok((None, 5)));
        assert_eq!(copies("web=5"), Ok((Some("web".to_owned()), 5)));
        assert!(copies("web=many").is_err());
    }
}
