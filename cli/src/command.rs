//! The verbs of the CLI, one module per group. A verb reads its arguments, calls the API and
//! prints the result. `failure` formats every error.
//!
//! A new verb needs examples in its help, output as a table and as JSON, and exit codes. It calls the API with
//! `client.call`. `docs/testing.md` says how to update the generated reference.

mod alert;
mod apply;
mod audit;
mod backup;
mod caller;
mod catalog;
mod change;
mod cluster;
mod compose;
mod delete;
mod deploy;
mod diff;
mod drain;
mod exec;
mod explain;
mod feature_level;
mod fleet;
mod get;
mod host;
mod image;
mod inspect;
mod kubernetes;
mod login;
mod logs;
mod members;
mod output_format;
mod patch;
mod place;
mod pods;
mod port_forward;
mod product;
mod programs;
mod provider;
mod prune;
mod registry;
mod rehearsal;
mod release;
mod retry;
mod role;
mod rollout;
mod route;
mod run_state;
mod secret;
mod session;
mod source;
mod status;
mod task;
mod tenant;
mod token;
mod top;
mod validator;
mod volume;
mod volume_backup;
mod wait;
mod watch;

use crate::{client::Client, failure::Failure, global::GlobalFlags, render::Printer};
use clap::Subcommand;
use session::print_outcome;
use std::{path::Path, process::ExitCode};

pub use backup::BackupInfo;
pub use change::require_consent;
pub use exec::{attach_terminal, terminal_size};
pub use logs::log_time_ms;
pub use members::{ControlNode, ControlNodes};
pub(crate) use session::Session;

/// The verbs of the CLI.
#[derive(Debug, Subcommand)]
pub enum Verb {
    /// Log in by single sign-on or with a join token, and store the certificate
    Login(login::Arguments),
    /// End a login by single sign-on, and delete the key and the certificate from this machine
    #[command(after_help = "Examples:\n  \
        muster logout")]
    Logout,
    /// Print a link that signs a browser in to the web console
    #[command(after_help = "Examples:\n  \
        muster ui")]
    Ui,
    /// Show the operator's name, roles and tenants
    #[command(after_help = "Examples:\n  \
        muster whoami")]
    Whoami,
    /// Manage join tokens for control nodes, agents and operators
    #[command(subcommand)]
    Token(token::Verb),
    /// Manage tenants
    #[command(subcommand)]
    Tenant(tenant::Verb),
    /// Manage hosts, the edge machines that run jobs
    #[command(subcommand)]
    Host(host::Verb),
    /// Manage regions, which contain sites and other regions
    #[command(subcommand)]
    Region(place::RegionVerb),
    /// Manage sites, the locations of hosts
    #[command(subcommand)]
    Site(place::SiteVerb),
    /// Manage clusters of hosts
    #[command(subcommand)]
    Cluster(cluster::Verb),
    /// Install, upgrade and remove Kubernetes on hosts
    #[command(subcommand)]
    Kubernetes(kubernetes::Verb),
    /// Manage the control nodes
    #[command(subcommand)]
    Control(members::Verb),
    /// Manage application images
    #[command(subcommand)]
    Image(image::Verb),
    /// Test the logins for other registries
    #[command(subcommand)]
    Registry(registry::Verb),
    /// Browse and export packages, and give tenants extensions
    #[command(subcommand)]
    Catalog(catalog::Verb),
    /// Deploy an image, a package or a Compose file to clusters
    Deploy(Box<deploy::Arguments>),
    /// Apply manifests from a file, a folder or standard input
    Apply(apply::Arguments),
    /// Show the effect of manifests or of a Compose file without applying them
    Plan(Box<apply::PlanArguments>),
    /// Follow and approve the commits of Git sources
    #[command(subcommand)]
    Source(source::Verb),
    /// Print the manifests for a Compose file
    Convert(Box<compose::ConvertArguments>),
    /// Describe a kind of manifest, or one of its fields
    Explain(explain::Arguments),
    /// Print the JSON Schema of manifests, for editors and validators
    #[command(after_help = "Examples:\n  \
        muster schema > muster.schema.json")]
    Schema,
    /// Delete resources by name or by manifest
    Delete(delete::Arguments),
    /// List resources, or show one
    Get(get::Arguments),
    /// Search a large fleet by health, labels and keywords
    Find(fleet::Arguments),
    /// Show how much CPU, memory and disk hosts and jobs use, now or over time
    #[command(subcommand)]
    Top(top::Verb),
    /// Show the details of one resource, with its state, jobs and recent events
    Describe(get::DescribeArguments),
    /// Show the specs and labels that have changed, and their authors
    Diff(diff::Arguments),
    /// Print changes of resources as they happen
    Watch(watch::Arguments),
    /// Show the status of deployments, or wait until one runs
    Status(status::Arguments),
    /// Print the logs of a job, a deployment or a task
    Logs(logs::Arguments),
    /// Run a command in a job, with a terminal if there is one
    Exec(exec::Arguments),
    /// Forward ports of this machine to a job, or to a device at a site
    PortForward(port_forward::Arguments),
    /// Run a program once on clusters or hosts
    Run(Box<task::RunArguments>),
    /// Cancel a task, or the current runs of a schedule or of migrations
    Cancel(task::CancelArguments),
    /// Rotate the passwords of databases
    #[command(subcommand)]
    Database(task::DatabaseVerb),
    /// Find the replicas that serve a request
    #[command(subcommand)]
    Route(route::Verb),
    /// Test notifiers, which send alerts
    #[command(subcommand)]
    Notifier(alert::NotifierVerb),
    /// Keep notifiers from announcing some problems for a time
    Silence(Box<alert::SilenceArguments>),
    /// Stop placing new jobs on a host
    Cordon(host::CordonArguments),
    /// Allow new jobs on a host again
    Uncordon(host::CordonArguments),
    /// Move the jobs of a host to other hosts
    Drain(drain::Arguments),
    /// Delete old package versions, tags and images that nothing needs
    Prune(prune::Arguments),
    /// Show, pause and resume updates
    #[command(subcommand)]
    Rollout(rollout::Verb),
    /// Roll back to an earlier generation of a deployment
    Rollback(rollout::RollbackArguments),
    /// Restart the jobs of a deployment, some of them, or one job
    Restart(run_state::RestartArguments),
    /// Stop a deployment without deleting it
    Stop(run_state::StopArguments),
    /// Start a stopped deployment
    Start(run_state::StopArguments),
    /// Change the number of replicas of a stateless application
    Scale(run_state::ScaleArguments),
    /// Retry failed or waiting jobs now
    #[command(subcommand)]
    Retry(retry::Verb),
    /// Manage secrets; only hosts whose jobs use a secret can read it
    #[command(subcommand)]
    Secret(secret::Verb),
    /// List, export, import and delete volumes
    #[command(subcommand)]
    Volume(volume::Verb),
    /// List, make, verify and rehearse backups of volumes
    #[command(subcommand)]
    Backup(volume_backup::Verb),
    /// Manage products, subscriptions and the policy for production
    #[command(subcommand)]
    Product(product::Verb),
    /// Submit, follow and certify versions of products
    #[command(subcommand)]
    Release(release::Verb),
    /// Manage and run validators, the CI systems that test versions
    #[command(subcommand)]
    Validator(validator::Verb),
    /// Grant and revoke roles of operators
    #[command(subcommand)]
    Role(role::Verb),
    /// Manage identity providers for single sign-on
    #[command(subcommand)]
    Provider(provider::Verb),
    /// Show who changed, signed in, exported or was denied, and when
    Audit(Box<audit::Arguments>),
    /// Show the internal state of control nodes
    Inspect(inspect::Arguments),
}

/// Runs a verb.
pub(crate) async fn run(verb: Verb, global: &GlobalFlags) -> Result<ExitCode, Failure> {
    let printer = Printer::new(global);
    output_format::check(&verb, global.output)?;
    match verb {
        Verb::Explain(arguments) => {
            return explain::explain(&arguments, printer).map(|()| ExitCode::SUCCESS);
        }
        Verb::Schema => return explain::schema(printer).map(|()| ExitCode::SUCCESS),
        Verb::Convert(arguments) => {
            return compose::convert(*arguments, printer).map(|()| ExitCode::SUCCESS);
        }
        Verb::Image(image::Verb::Init(arguments)) => {
            image::init(&arguments, printer)?;
            return Ok(ExitCode::SUCCESS);
        }
        Verb::Image(image::Verb::Validate(arguments)) => {
            image::validate(&arguments, printer)?;
            return Ok(ExitCode::SUCCESS);
        }
        _ => {}
    }
    if global.dry_run && !can_be_tried(&verb) {
        let remedy = "omit --dry-run";
        return Err(
            Failure::usage("this command does not support --dry-run".into(), remedy).at("dry_run")
        );
    }
    match verb {
        Verb::Login(arguments) => login::run(arguments, global).await,
        Verb::Logout => Box::pin(login::logout(global)).await.map(|()| ExitCode::SUCCESS),
        Verb::Validator(validator::Verb::Run(arguments)) => {
            crate::runner::run(&arguments, global).await
        }
        Verb::Image(image::Verb::Build(arguments)) => {
            Box::pin(image::build(&arguments, global)).await.map(|()| ExitCode::SUCCESS)
        }
        Verb::Image(image::Verb::Push(arguments)) => {
            Box::pin(image::push_as_asked(&arguments, global)).await.map(|()| ExitCode::SUCCESS)
        }
        verb => {
            let global = &GlobalFlags {
                dry_run: global.dry_run || matches!(verb, Verb::Plan(_)),
                ..global.clone()
            };
            Box::pin(Session::with(global, async |session| {
                Box::pin(carry_out(session, verb)).await
            }))
            .await
        }
    }
}

/// Whether `--dry-run` has a meaning for a verb.
fn can_be_tried(verb: &Verb) -> bool {
    use members::Verb as Control;
    match verb {
        Verb::Login(_)
        | Verb::Logout
        | Verb::Ui
        | Verb::Token(token::Verb::Create(_) | token::Verb::Pass)
        | Verb::Provider(provider::Verb::SetSecret { .. })
        | Verb::Host(host::Verb::Add(_))
        | Verb::Kubernetes(
            kubernetes::Verb::Push { .. } | kubernetes::Verb::DeleteVersion { .. },
        )
        | Verb::Secret(secret::Verb::RotateKeys)
        | Verb::Exec(_)
        | Verb::Backup(_)
        | Verb::PortForward(_)
        | Verb::Notifier(_)
        | Verb::Registry(_)
        | Verb::Catalog(catalog::Verb::Export(_))
        | Verb::Volume(volume::Verb::Export(_) | volume::Verb::Import(_))
        | Verb::Validator(validator::Verb::Run(_) | validator::Verb::Token { .. })
        | Verb::Image(image::Verb::Push(_) | image::Verb::Build(_)) => false,
        Verb::Control(verb) => !matches!(
            verb,
            Control::Add { .. }
                | Control::Promote { .. }
                | Control::Remove { .. }
                | Control::TransferLeader { .. }
                | Control::Backup(_)
                | Control::SetPrograms(_)
        ),
        _ => true,
    }
}

async fn carry_out(session: &Session, verb: Verb) -> Result<ExitCode, Failure> {
    match verb {
        Verb::Explain(_) | Verb::Schema | Verb::Convert(_) | Verb::Login(_) | Verb::Logout => {}
        Verb::Ui => caller::link(session).await?,
        Verb::Whoami => caller::whoami(session).await?,
        Verb::Find(arguments) => fleet::find(session, arguments).await?,
        Verb::Top(verb) => Box::pin(top::run(session, verb)).await?,
        Verb::Token(verb) => token::run(session, verb).await?,
        Verb::Tenant(verb) => tenant::run(session, verb).await?,
        Verb::Host(verb) => Box::pin(host::run(session, verb)).await?,
        Verb::Region(verb) => place::region(session, verb).await?,
        Verb::Site(verb) => place::site(session, verb).await?,
        Verb::Cluster(verb) => cluster::run(session, verb).await?,
        Verb::Kubernetes(verb) => Box::pin(kubernetes::run(session, verb)).await?,
        Verb::Control(verb) => members::run(session, verb).await?,
        Verb::Image(verb) => image::run(session, verb).await?,
        Verb::Registry(verb) => registry::run(session, verb).await?,
        Verb::Catalog(verb) => catalog::run(session, verb).await?,
        Verb::Deploy(arguments) => return Box::pin(deploy::run(session, *arguments)).await,
        Verb::Apply(arguments) => apply::run(session, &arguments).await?,
        Verb::Plan(arguments) => apply::plan(session, *arguments).await?,
        Verb::Source(verb) => Box::pin(source::run(session, verb)).await?,
        Verb::Delete(arguments) => delete::run(session, &arguments).await?,
        Verb::Get(arguments) => get::run(session, arguments).await?,
        Verb::Describe(arguments) => get::describe(session, &arguments).await?,
        Verb::Diff(arguments) => Box::pin(diff::run(session, arguments)).await?,
        Verb::Watch(arguments) => watch::run(session, &arguments).await?,
        Verb::Status(arguments) => return status::run(session, &arguments).await,
        Verb::Logs(arguments) => logs::run(session, &arguments).await?,
        Verb::Exec(arguments) => return exec::run(session, arguments).await,
        Verb::PortForward(arguments) => Box::pin(port_forward::run(session, arguments)).await?,
        Verb::Run(arguments) => return Box::pin(task::run(session, &arguments)).await,
        Verb::Cancel(arguments) => task::cancel(session, &arguments).await?,
        Verb::Database(verb) => task::database(session, verb).await?,
        Verb::Route(verb) => route::run(session, verb).await?,
        Verb::Notifier(verb) => alert::notifier(session, verb).await?,
        Verb::Silence(arguments) => alert::silence(session, *arguments).await?,
        Verb::Cordon(host) => host::cordon(session, &host.name, host::Cordon::Closed).await?,
        Verb::Uncordon(host) => host::cordon(session, &host.name, host::Cordon::Open).await?,
        Verb::Drain(arguments) => drain::run(session, &arguments).await?,
        Verb::Prune(arguments) => prune::run(session, &arguments).await?,
        Verb::Rollout(verb) => return rollout::run(session, verb).await,
        Verb::Rollback(arguments) => rollout::rollback(session, arguments).await?,
        Verb::Restart(arguments) => return run_state::restart(session, &arguments).await,
        Verb::Stop(arguments) => return run_state::stop(session, &arguments, true).await,
        Verb::Start(arguments) => return run_state::stop(session, &arguments, false).await,
        Verb::Scale(arguments) => run_state::scale(session, &arguments).await?,
        Verb::Retry(verb) => retry::run(session, verb).await?,
        Verb::Secret(verb) => secret::run(session, verb).await?,
        Verb::Volume(verb) => volume::run(session, verb).await?,
        Verb::Backup(verb) => Box::pin(volume_backup::run(session, verb)).await?,
        Verb::Product(verb) => product::run(session, verb).await?,
        Verb::Release(verb) => release::run(session, verb).await?,
        Verb::Validator(verb) => validator::run(session, verb).await?,
        Verb::Role(verb) => role::run(session, verb).await?,
        Verb::Provider(verb) => provider::run(session, verb).await?,
        Verb::Audit(arguments) => Box::pin(audit::run(session, *arguments)).await?,
        Verb::Inspect(arguments) => inspect::run(session, &arguments).await?,
    }
    Ok(ExitCode::SUCCESS)
}

/// Backs up the cluster that the flags name into a file, for other verbs of this program.
pub(crate) async fn backup_to(file: &Path, global: &GlobalFlags) -> Result<BackupInfo, Failure> {
    backup::take(&Client::open(global)?, file).await
}
