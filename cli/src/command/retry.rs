//! `muster retry`: retries failed or waiting jobs now, with their attempts reset.

use crate::{
    client::request_id,
    command::{
        Session, print_outcome,
        task::{self, TaskAction},
        wait::WaitFlag,
    },
    failure::Failure,
    resource_kind::ResourceKind,
};
use api::{rpc, v1};

/// Verbs of `muster retry`.
#[derive(Debug, clap::Subcommand)]
pub enum Verb {
    /// Retry the failed and waiting jobs of a deployment now, at most 4,096 at once, and its migrations
    #[command(after_help = "Examples:\n  \
        muster retry deployment shop\n  \
        muster retry deployment shop --cluster north")]
    Deployment {
        /// Name of the deployment
        name: String,
        /// Retry only its jobs in this cluster
        #[arg(long)]
        cluster: Option<String>,
        #[command(flatten)]
        wait: WaitFlag,
    },
    /// Retry one failed or waiting job now
    #[command(after_help = "Examples:\n  \
        muster retry job shop/north/web/0")]
    Job {
        /// Name of the job, as `muster get jobs` shows it
        name: String,
    },
    /// Run a one-time task again on the targets where it did not succeed
    #[command(after_help = "Examples:\n  \
        muster retry task run-7f3a9c1e --cluster north")]
    Task {
        /// Name of the task
        name: String,
        /// Retry it only on this cluster
        #[arg(long)]
        cluster: Option<String>,
    },
    /// Run an operation again on the hosts where it has failed or was skipped
    #[command(after_help = "Examples:\n  \
        muster retry operation reboot-7f3a9c1e")]
    Operation {
        /// Name of the operation
        name: String,
    },
    /// Run the migrations of a deployment again, even if they have succeeded
    #[command(
        alias = "migrations",
        after_help = "Examples:\n  \
        muster retry migration shop --cluster north\n  \
        muster retry migration shop schema\n\
        \n\
        On clusters where the deployment is stopped, they run at its next start."
    )]
    Migration {
        /// Name of the deployment
        deployment: String,
        /// Name of one migration [default: all]
        migration: Option<String>,
        /// Run them only on this cluster
        #[arg(long)]
        cluster: Option<String>,
    },
    /// Set up a database again
    #[command(after_help = "Examples:\n  \
        muster retry database shop")]
    Database {
        /// Name of the database
        name: String,
        /// Set it up only on this cluster
        #[arg(long)]
        cluster: Option<String>,
    },
}

/// The outcome that is printed.
const DONE: &str = "retried";

pub(super) async fn run(session: &Session, verb: Verb) -> Result<(), Failure> {
    let tenant = session.client.tenant().await?;
    let request_id = request_id()?;
    match verb {
        Verb::Task { name, cluster } => {
            task::act(session, TaskAction::Retry, task::TASK, &name, cluster).await
        }
        Verb::Operation { name } => super::host::operation::retry(session, &name).await,
        Verb::Database { name, cluster } => {
            task::act(session, TaskAction::Retry, task::DATABASE, &name, cluster).await
        }
        Verb::Deployment { name, cluster, wait } => {
            let request = v1::RetryDeploymentRequest {
                resource: ResourceKind::Deployment.resource(&tenant, &name)?,
                cluster,
                request_id,
                validate_only: session.dry_run,
            };
            let call = session.client.change(rpc::deployments::Retry, request);
            print_outcome(session, ResourceKind::Deployment, &name, call.await, DONE).await?;
            wait.for_deployment(session, &name, (v1::WaitGoal::Update, 0)).await
        }
        Verb::Migration { deployment, migration, cluster } => {
            let kind = ResourceKind::Deployment;
            let (resource, validate_only) = (kind.resource(&tenant, &deployment)?, session.dry_run);
            let request = v1::RepeatMigrationsRequest {
                resource,
                cluster,
                migration,
                validate_only,
                request_id,
            };
            let call = session.client.change(rpc::tasks::RepeatMigrations, request);
            print_outcome(session, kind, &deployment, call.await, "scheduled to migrate again")
                .await
        }
        Verb::Job { name } => {
            let request = v1::RetryJobRequest {
                resource: ResourceKind::Job.resource(&tenant, &name)?,
                request_id,
                validate_only: session.dry_run,
            };
            let call = session.client.change(rpc::jobs::Retry, request);
            print_outcome(session, ResourceKind::Job, &name, call.await, DONE).await
        }
    }
}
