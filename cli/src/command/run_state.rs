//! `muster restart`, `stop`, `start` and `scale`: changes of how an existing deployment runs.

mod job;

use crate::{
    client::request_id,
    command::{
        Session, apply, caller, get,
        patch::Patch,
        print_outcome,
        wait::{Awaited, Poll, WaitFlag},
    },
    failure::Failure,
    parse,
    resource_kind::{ListFilter, ResourceKind},
};
use api::{
    rpc,
    v1::{self, WaitGoal},
};
use serde_json::json;
use std::{process::ExitCode, time::Duration};

/// The deployment or job of `muster restart`.
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:\n  \
    muster restart shop\n  \
    muster restart shop --cluster north --app web\n  \
    muster restart shop/north/web/0 --wait\n\
    \n\
    The jobs restart as in an update: one cluster first, and within the limits of\n\
    the deployment. While an update waits, the running version is restarted.\n\
    A single job restarts at once, on its host and with its data and version.")]
pub struct RestartArguments {
    /// Name of the deployment, or of one job as `muster get jobs` shows it
    name: String,
    /// Restart only the jobs in this cluster
    #[arg(long)]
    cluster: Option<String>,
    /// Restart only the jobs of this application
    #[arg(long, value_name = "NAME")]
    app: Option<String>,
    /// Ignore maintenance windows and freezes
    #[arg(long)]
    now: bool,
    /// Wait until the jobs run again, at most this long [default: 10m]
    #[arg(long, value_name = "DURATION", value_parser = parse::span, num_args = 0..=1,
        default_missing_value = "10m", require_equals = true)]
    wait: Option<Duration>,
}

/// The deployment of `muster stop` and `muster start`.
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:\n  \
    muster stop shop --wait\n  \
    muster stop shop --cluster north\n  \
    muster start shop\n\
    \n\
    Stopped jobs keep their hosts and data.")]
pub struct StopArguments {
    /// Name of the deployment
    name: String,
    /// Only the jobs in this cluster
    #[arg(long)]
    cluster: Option<String>,
    /// Wait until all jobs have stopped, or run, at most this long [default: 10m]
    #[arg(long, value_name = "DURATION", value_parser = parse::span, num_args = 0..=1,
        default_missing_value = "10m", require_equals = true)]
    wait: Option<Duration>,
}

/// Flags of `muster scale`.
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:\n  \
    muster scale shop --replicas 5 --wait\n  \
    muster scale shop web=5 worker=2\n\
    \n\
    Only stateless applications can be scaled: each replica of the others has data\n\
    of its own, so their number is fixed at the first deployment.")]
pub struct ScaleArguments {
    /// Name of the deployment
    name: String,
    /// Number of replicas per cluster, or APPLICATION=NUMBER for one application
    #[arg(required_unless_present = "replicas", value_name = "[APPLICATION=]NUMBER", value_parser = copies)]
    copies: Vec<(Option<String>, u32)>,
    /// The number of replicas per cluster as a flag
    #[arg(long, value_name = "NUMBER", value_parser = number_of_copies, conflicts_with = "copies")]
    replicas: Option<u32>,
    #[command(flatten)]
    wait: WaitFlag,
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
) -> Result<ExitCode, Failure> {
    if let Some(name) = job::name_in(&arguments.name) {
        return job::restart(session, name, arguments).await.map(|()| ExitCode::SUCCESS);
    }
    let revision = if !arguments.now && caller::is_support(session).await? {
        restart_running(session, arguments).await?
    } else {
        count_restart(session, arguments).await.map_err(|failure| {
            if arguments.now && failure.code == "PERMISSION_DENIED" {
                let remedy = "only an operator can use --now; with the role support, omit it";
                return failure.with_remedy(remedy);
            }
            failure
        })?
    };
    let change = (WaitGoal::Restart, revision);
    let Some(span) = arguments.wait.filter(|_| !session.dry_run) else {
        return Ok(ExitCode::SUCCESS);
    };
    Awaited::named(session, &arguments.name, change).await?.show_once_done(session, span).await
}

/// Restarts the running versions. Returns the revision of the change.
async fn restart_running(session: &Session, arguments: &RestartArguments) -> Result<u64, Failure> {
    let (kind, name) = (ResourceKind::Deployment, &arguments.name);
    let request = v1::RestartJobRequest {
        resource: kind.resource(&session.client.tenant().await?, name)?,
        cluster: arguments.cluster.clone(),
        application: arguments.app.clone(),
        validate_only: session.dry_run,
        request_id: request_id()?,
    };
    let answer = session.client.change(rpc::jobs::Restart, request).await;
    let revision = answer.as_ref().map_or(0, |outcome| outcome.revision);
    print_outcome(session, kind, name, answer, "restarted").await.map(|()| revision)
}

/// Returns the revision of the change.
async fn count_restart(session: &Session, arguments: &RestartArguments) -> Result<u64, Failure> {
    let patch = Patch::new(ResourceKind::Deployment, &arguments.name).now(arguments.now);
    let once_more = json!({ "$increment": 1 });
    let RestartArguments { cluster, app, name, .. } = arguments;
    if cluster.is_none() && app.is_none() {
        return patch.set("restarts", Some(once_more)).revision_of_update(session).await;
    }
    let deployment = Some(name.clone());
    let filter = ListFilter { deployment, cluster: cluster.clone(), ..ListFilter::default() };
    let jobs = get::rows(session, ResourceKind::Job, filter).await?;
    if !jobs.iter().any(|job| app.as_ref().is_none_or(|app| job["key"]["application"] == *app)) {
        let remedy =
            format!("see its clusters and applications with `muster get jobs --deployment {name}`");
        return Err(Failure::usage(format!("{name} has no such jobs"), &remedy));
    }
    let part = format!("{}/{}", cluster.as_deref().unwrap_or("*"), app.as_deref().unwrap_or("*"));
    patch.set("restartsOf", Some(json!({ part: once_more }))).revision_of_update(session).await
}

pub(super) async fn stop(
    session: &Session,
    arguments: &StopArguments,
    stopped: bool,
) -> Result<ExitCode, Failure> {
    let (name, patch) = (&arguments.name, Patch::new(ResourceKind::Deployment, &arguments.name));
    let patch = match (&arguments.cluster, stopped) {
        (Some(cluster), true) => patch.set("stoppedOn", Some(json!({ cluster: true }))),
        (None, true) => patch.set("stopped", Some(true)),
        (Some(cluster), false) => {
            let row = get::read(session, ResourceKind::Deployment, name).await?;
            if row["spec"]["stopped"] == true {
                let remedy = format!("start it everywhere with `muster start {name}`");
                let message = format!("{name} is stopped on all clusters");
                return Err(Failure::usage(message, &remedy).at("cluster"));
            }
            patch.set("stoppedOn", Some(json!({ cluster: null })))
        }
        (None, false) => patch.set("stopped", Some(false)).set("stoppedOn", Some(json!(null))),
    };
    let revision = patch.revision_of_update(session).await?;
    let Some(span) = arguments.wait.filter(|_| !session.dry_run) else {
        return Ok(ExitCode::SUCCESS);
    };
    let goal = if stopped { WaitGoal::Stop } else { WaitGoal::Run };
    let awaited = Awaited::named(session, name, (goal, revision)).await?;
    let awaited = awaited.on(arguments.cluster.as_ref());
    if !stopped {
        return awaited.show_once_done(session, span).await;
    }
    awaited.row_once_done(session, &mut Poll::new(session, span), span).await?;
    Ok(ExitCode::SUCCESS)
}

pub(super) async fn scale(session: &Session, arguments: &ScaleArguments) -> Result<(), Failure> {
    let kind = ResourceKind::Deployment;
    let resource = kind.resource(&session.client.tenant().await?, &arguments.name)?;
    let mut request =
        v1::ScaleRequest { resource, replicas: arguments.replicas, ..Default::default() };
    for (application, number) in &arguments.copies {
        match application {
            Some(name) => _ = request.applications.insert(name.clone(), *number),
            None => request.replicas = Some(*number),
        }
    }
    let sent = session.guarded_change(async |validate_only, at_revision| {
        let request = v1::ScaleRequest {
            validate_only,
            at_revision,
            request_id: request_id()?,
            ..request.clone()
        };
        session.client.change(rpc::deployments::Scale, request).await
    });
    match sent.await {
        Ok(response) => {
            apply::print(session, &response)?;
            let change = (WaitGoal::Run, response.revision);
            arguments.wait.for_deployment(session, &arguments.name, change).await
        }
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
