//! Tasks, migrations and databases: `muster cancel`, `retry task`, `database`, and their part in `get`, `describe` and
//! `logs`.

mod database;
mod run;
mod show;

pub(super) use database::DatabaseVerb;
pub(super) use database::database;
pub(super) use run::{Arguments as RunArguments, run};
pub(super) use show::{describe, logs, migrations};

use crate::{
    client::request_id,
    command::{Session, print_outcome, volume::need_consent},
    failure::Failure,
    resource_kind::ResourceKind,
};
use api::{rpc, v1};

pub(super) const TASK: ResourceKind = ResourceKind::Simple("task");
pub(super) const DATABASE: ResourceKind = ResourceKind::Simple("database");

/// Arguments of `muster cancel`.
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:\n  \
    muster cancel run-7f3a9c1e\n  \
    muster cancel task nightly-dump     its current runs; the schedule stays\n  \
    muster cancel deployment shop       its running migrations")]
pub struct CancelArguments {
    /// Name of a task, or a kind: task, database or deployment
    #[arg(value_name = "NAME|KIND")]
    first: String,
    /// Name, after a kind
    name: Option<String>,
}

/// A call that changes a task or database.
#[derive(Clone, Copy)]
pub(super) enum TaskAction {
    Cancel,
    Retry,
    Drop,
    Rotate { now: bool },
}

pub(super) async fn cancel(session: &Session, arguments: &CancelArguments) -> Result<(), Failure> {
    let (kind, name) = match (&arguments.name, arguments.first.split_once('/')) {
        (Some(name), _) => (&*arguments.first, &**name),
        (None, parts) => parts.unwrap_or(("task", &arguments.first)),
    };
    let kind =
        kind.parse().ok().filter(|kind| [TASK, DATABASE, ResourceKind::Deployment].contains(kind));
    let kind = kind.ok_or_else(|| {
        Failure::usage(
            "this kind of resource has no tasks".into(),
            "write task, database or deployment",
        )
        .at("kind")
    })?;
    act(session, TaskAction::Cancel, kind, name, None).await
}

/// Makes the call, and prints its outcome.
pub(super) async fn act(
    session: &Session,
    action: TaskAction,
    kind: ResourceKind,
    name: &str,
    cluster: Option<String>,
) -> Result<(), Failure> {
    let resource = kind.resource(&session.client.tenant().await?, name)?;
    let mut at_revision = 0;
    let done = match action {
        TaskAction::Cancel => "cancelled",
        TaskAction::Retry => "retried",
        TaskAction::Rotate { .. } => "rotation requested",
        TaskAction::Drop => {
            // A rejection comes before the question.
            let tried = send(session, action, &resource, None, (true, 0)).await?;
            at_revision = session.guard(tried.revision);
            let found = kind.get(&session.client, &resource).await?;
            let clusters =
                crate::render::count(crate::render::number(&found["status"]["targets"]), "cluster");
            let schema = crate::render::word(&found["spec"]["schema"]);
            need_consent(
                session,
                &format!(
                    "this drops schema {schema} with all its data, and its roles, on {clusters}"
                ),
            )?;
            "deletion requested"
        }
    };
    print_outcome(
        session,
        kind,
        name,
        send(session, action, &resource, cluster, (session.dry_run, at_revision)).await,
        done,
    )
    .await
}

async fn send(
    session: &Session,
    action: TaskAction,
    resource: &str,
    cluster: Option<String>,
    (validate_only, at_revision): (bool, u64),
) -> Result<v1::Outcome, Failure> {
    let request = v1::TaskRequest {
        resource: resource.to_owned(),
        cluster,
        validate_only,
        request_id: request_id()?,
        at_revision,
        now: matches!(action, TaskAction::Rotate { now: true }),
    };
    match action {
        TaskAction::Cancel => session.client.change(rpc::tasks::Cancel, request).await,
        TaskAction::Retry => session.client.change(rpc::tasks::Retry, request).await,
        TaskAction::Drop => session.client.change(rpc::databases::Drop, request).await,
        TaskAction::Rotate { .. } => {
            session.client.change(rpc::databases::RotatePasswords, request).await
        }
    }
}
