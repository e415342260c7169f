//! `muster host`, `muster cordon` and `muster uncordon`: edge machines.

mod add;
mod allow;
mod approve;
mod import;
pub(super) mod operation;
mod replace;
mod theft;

use crate::{
    client::request_id,
    command::{
        Session,
        cluster::{LabelArguments, change_labels},
        delete::remove,
        drain, get,
        patch::Patch,
        print_outcome,
        wait::WaitFlag,
    },
    failure::Failure,
    parse,
    resource_kind::{ListFilter, ResourceKind},
};
use api::{rpc, v1};
use serde_json::json;

/// The annotations with which a machine is registered.
const SERIAL: &str = "muster/serial";
const UUID: &str = "muster/uuid";

/// Verbs of `muster host`.
#[derive(Debug, clap::Subcommand)]
pub enum Verb {
    /// Register a host before its agent joins, or update the given fields
    #[command(after_help = "Examples:\n  \
        muster host register till-17 --site store-4 --zone north\n  \
        muster host register till-17 --unset zone")]
    Register {
        /// Name of the host
        name: String,
        /// Site of the host
        #[arg(long)]
        site: Option<String>,
        /// Failure zone of the host
        #[arg(long)]
        zone: Option<String>,
        /// Serial number of the machine that becomes this host
        #[arg(long)]
        serial: Option<String>,
        /// Firmware UUID of the machine
        #[arg(long)]
        uuid: Option<String>,
        /// Label for selectors; repeat for more
        #[arg(long = "label", value_name = "K=V", value_parser = parse::pair)]
        labels: Vec<(String, String)>,
        /// Remove a field: site, zone or label.KEY; repeat for more
        #[arg(long, value_name = "FIELD")]
        unset: Vec<String>,
        #[command(flatten)]
        wait: WaitFlag,
    },
    /// Register the hosts of a CSV file, with their sites, regions and clusters
    Import(import::Arguments),
    /// Print a command that installs the agent on a Linux machine and joins it
    Add(add::Arguments),
    /// Approve machines that wait to join, or that are back with an expired certificate
    Approve(approve::Arguments),
    /// Give hosts permissions for jobs, reboots or updates
    Allow(allow::Arguments),
    /// Reboot hosts, one first and then in waves
    #[command(after_help = "Examples:\n  \
        muster host reboot till-17 --now --wait\n  \
        muster host reboot -l ring=early --parallel 20")]
    Reboot(operation::Arguments),
    /// Install operating system updates, and reboot if required
    #[command(after_help = "Examples:\n  \
        muster host update -l ring=early --wait\n  \
        muster host update --all --repeat --name nightly")]
    Update {
        #[command(flatten)]
        arguments: operation::Arguments,
        /// Keep the operation as a policy that installs new updates in each host's maintenance windows
        #[arg(long, conflicts_with_all = ["wait", "now"])]
        repeat: bool,
    },
    /// Upgrade agents while their jobs keep running
    #[command(after_help = "Examples:\n  \
        muster host upgrade -l ring=early --to 0.18.0 --wait")]
    Upgrade {
        #[command(flatten)]
        arguments: operation::Arguments,
        /// Version or digest of the programs that an admin has set with `muster control set-programs`
        #[arg(long, value_name = "VERSION")]
        to: String,
    },
    /// Set labels of a host, and remove those written as KEY-
    #[command(after_help = "Examples:\n  \
        muster host label till-17 rack=7 spare-")]
    Label(LabelArguments),
    /// List hosts
    #[command(after_help = "Examples:\n  \
        muster host list -o wide\n  \
        muster host list -l rack=7")]
    List {
        /// List only hosts with these labels
        #[arg(short = 'l', long, default_value = "", value_name = "K=V,..")]
        selector: String,
    },
    /// Show a host
    #[command(after_help = "Examples:\n  \
        muster host get till-17 -o yaml")]
    Get {
        /// Name of the host
        name: String,
    },
    /// Stop placing new jobs on a host
    #[command(after_help = "Examples:\n  \
        muster host cordon till-17")]
    Cordon(CordonArguments),
    /// Allow new jobs on a host again
    #[command(after_help = "Examples:\n  \
        muster host uncordon till-17")]
    Uncordon(CordonArguments),
    /// Move the jobs of a host to other hosts
    Drain(drain::Arguments),
    /// Replace a dead machine, and restore its volumes from their backups
    Replace(replace::Arguments),
    /// Declare that a host will not return, so that its jobs can start elsewhere
    #[command(after_help = "Examples:\n  \
        muster host declare-lost till-17\n  \
        muster host declare-lost till-17 --undo\n\
        \n\
        Jobs with data wait for a restore or `muster volume accept-loss`.\n\
        `muster host replace` restores the data too.")]
    DeclareLost {
        /// Name of the host
        name: String,
        /// Withdraw the declaration: the host will return
        #[arg(long)]
        undo: bool,
    },
    /// Permanently reject a stolen or compromised host
    Distrust(theft::Distrust),
    /// List the credentials that a distrusted machine knew, and that have not changed
    Exposure(theft::Exposure),
    /// Delete a host
    #[command(after_help = "Examples:\n  \
        muster host delete till-17\n  \
        muster host delete till-17 --force\n\
        \n\
        Its jobs first move with their data. Deleting the last host of a cluster stops them,\n\
        and needs a confirmation or --yes.")]
    Delete {
        /// Name of the host
        name: String,
        /// Do not wait for the host if it is out of contact
        #[arg(long)]
        force: bool,
    },
}

/// Flags of `muster cordon` and `muster uncordon`.
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:\n  \
    muster cordon till-17\n  \
    muster uncordon till-17")]
pub struct CordonArguments {
    /// Name of the host
    pub(super) name: String,
}

/// Whether a host takes jobs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Cordon {
    /// It takes new jobs.
    Open,
    /// It keeps its jobs and takes no new ones.
    Closed,
    /// Its jobs move to other hosts too.
    Drained,
    /// They also leave their volumes behind.
    DrainedWithoutData,
}

pub(super) async fn run(session: &Session, verb: Verb) -> Result<(), Failure> {
    match verb {
        Verb::Register { name, site, zone, serial, uuid, labels, unset, wait } => {
            let patch = Patch::new(ResourceKind::Host, &name)
                .set("site", site)
                .set("zone", zone)
                .annotation(SERIAL, serial)
                .annotation(UUID, uuid)
                .labels(&labels)
                .wait(wait);
            patch.unset(&unset, &["site", "zone"])?.create_or_update(session).await
        }
        Verb::Import(arguments) => import::run(session, &arguments).await,
        Verb::Add(arguments) => add::run(session, &arguments).await,
        Verb::Approve(arguments) => approve::run(session, arguments).await,
        Verb::Allow(arguments) => allow::run(session, arguments).await,
        Verb::Reboot(arguments) => {
            operation::start(session, &arguments, json!({ "action": "reboot" })).await
        }
        Verb::Update { arguments, repeat } => {
            operation::start(session, &arguments, json!({ "action": "update", "repeat": repeat }))
                .await
        }
        Verb::Upgrade { arguments, to } => {
            let image = operation::program(session, &to).await?;
            operation::start(session, &arguments, json!({ "action": "upgrade", "image": image }))
                .await
        }
        Verb::Label(arguments) => change_labels(session, ResourceKind::Host, &arguments).await,
        Verb::List { selector } => {
            get::list(session, ResourceKind::Host, ListFilter { selector, ..ListFilter::default() })
                .await
        }
        Verb::Get { name } => get::one(session, ResourceKind::Host, &name).await,
        Verb::Cordon(host) => cordon(session, &host.name, Cordon::Closed).await,
        Verb::Uncordon(host) => cordon(session, &host.name, Cordon::Open).await,
        Verb::Drain(arguments) => drain::run(session, &arguments).await,
        Verb::Replace(arguments) => replace::run(session, &arguments).await,
        Verb::DeclareLost { name, undo } => declare_lost(session, &name, !undo).await,
        Verb::Distrust(arguments) => theft::distrust(session, &arguments).await,
        Verb::Exposure(arguments) => theft::exposure(session, &arguments).await,
        Verb::Delete { name, force } => remove(session, ResourceKind::Host, &name, force).await,
    }
}

pub(super) async fn cordon(session: &Session, name: &str, cordon: Cordon) -> Result<(), Failure> {
    let tenant = session.client.tenant().await?;
    let resource = ResourceKind::Host.resource(&tenant, name)?;
    let without_data = cordon == Cordon::DrainedWithoutData;
    let (cordoned, drain) = (cordon != Cordon::Open, cordon == Cordon::Drained || without_data);
    let send = async |validate_only, at_revision| {
        let (resource, request_id) = (resource.clone(), request_id()?);
        let request = v1::CordonHostRequest {
            at_revision,
            resource,
            cordoned,
            drain,
            without_data,
            validate_only,
            request_id,
        };
        session.client.change(rpc::hosts::Cordon, request).await
    };
    let answer = if drain {
        session.change_naming_data(send).await
    } else {
        session.guarded_change(send).await
    };
    let done = match cordon {
        Cordon::Open => "uncordoned",
        Cordon::Closed => "cordoned",
        Cordon::Drained | Cordon::DrainedWithoutData => "draining",
    };
    print_outcome(session, ResourceKind::Host, name, answer, done).await
}

async fn declare_lost(session: &Session, name: &str, lost: bool) -> Result<(), Failure> {
    let tenant = session.client.tenant().await?;
    let resource = ResourceKind::Host.resource(&tenant, name)?;
    let call = session.change_naming_data(async |validate_only, at_revision| {
        let (resource, request_id) = (resource.clone(), request_id()?);
        let request =
            v1::DeclareHostLostRequest { resource, lost, validate_only, request_id, at_revision };
        session.client.change(rpc::hosts::DeclareLost, request).await
    });
    let done = if lost { "declared lost" } else { "no longer declared lost" };
    print_outcome(session, ResourceKind::Host, name, call.await, done).await
}
