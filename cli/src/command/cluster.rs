//! `muster cluster`: clusters of hosts. The verbs for control nodes are in `members`.

mod import;

use crate::{
    command::{
        Session,
        delete::{keeping_releases, remove},
        get, members,
        patch::Patch,
        wait::WaitFlag,
    },
    failure::Failure,
    parse,
    resource_kind::{ListFilter, ResourceKind},
};
use serde_json::json;

/// Verbs of `muster cluster`.
#[derive(Debug, clap::Subcommand)]
pub enum Verb {
    /// Create a cluster of hosts, or update the given fields
    #[command(after_help = "Examples:\n  \
        muster cluster create north --members h1,h2 --environment production\n  \
        muster cluster create north --label color=blue\n  \
        muster cluster create north --peers\n  \
        muster cluster create north --unset environment --unset label.color")]
    Create {
        /// Name of the cluster
        name: String,
        /// Names of all its hosts; `add-host` and `remove-host` change individual members
        #[arg(long, value_delimiter = ',', value_name = "HOST,..")]
        members: Vec<String>,
        /// Environment, such as production
        #[arg(long)]
        environment: Option<String>,
        /// Let its hosts share downloads, and correct their routes without the uplink
        #[arg(long, value_name = "BOOL", num_args = 0..=1, default_missing_value = "true", require_equals = true)]
        peers: Option<bool>,
        /// Label for selectors; repeat for more
        #[arg(long = "label", value_name = "K=V", value_parser = parse::pair)]
        labels: Vec<(String, String)>,
        /// Remove a field: members, environment or label.KEY; repeat for more
        #[arg(long, value_name = "FIELD")]
        unset: Vec<String>,
        #[command(flatten)]
        wait: WaitFlag,
    },
    /// Register a Kubernetes cluster, and install the agent that manages its Helm charts
    #[command(after_help = "Examples:\n  \
        muster cluster import north --kubeconfig north.yaml --label shop=yes\n\
        \n\
        The agent's image is built from this machine's muster, helm and kubectl. Repeat the command to update it.")]
    Import(import::ImportFlags),
    /// Add hosts to a cluster
    #[command(after_help = "Examples:\n  \
        muster cluster add-host north till-17 till-18")]
    AddHost {
        /// Name of the cluster
        name: String,
        /// Names of the hosts
        #[arg(required = true, value_name = "HOST")]
        hosts: Vec<String>,
        #[command(flatten)]
        wait: WaitFlag,
    },
    /// Remove hosts from a cluster; their jobs move to other hosts with their data
    #[command(after_help = "Examples:\n  \
        muster cluster remove-host north till-17\n\
        \n\
        Removing the last host stops the cluster's jobs, and needs a confirmation or --yes.")]
    RemoveHost {
        /// Name of the cluster
        name: String,
        /// Names of the hosts
        #[arg(required = true, value_name = "HOST")]
        hosts: Vec<String>,
        #[command(flatten)]
        wait: WaitFlag,
    },
    /// Set labels of a cluster, and remove those written as KEY-
    #[command(after_help = "Examples:\n  \
        muster cluster label north color=blue stage-")]
    Label(LabelArguments),
    /// List clusters of hosts
    #[command(after_help = "Examples:\n  \
        muster cluster list -o wide")]
    List {
        /// List only clusters with these labels
        #[arg(short = 'l', long, default_value = "", value_name = "K=V,..")]
        selector: String,
    },
    /// Show a cluster of hosts
    #[command(after_help = "Examples:\n  \
        muster cluster get north -o yaml")]
    Get {
        /// Name of the cluster
        name: String,
    },
    /// Delete a cluster of hosts, but not the hosts
    #[command(after_help = "Examples:\n  \
        muster cluster delete north\n  \
        muster cluster delete north --keep-releases")]
    Delete {
        /// Name of the cluster
        name: String,
        /// Do not wait for hosts that are out of contact, and skip the delete hooks of charts
        #[arg(long)]
        force: bool,
        /// Leave its Helm releases installed
        #[arg(long, conflicts_with = "force")]
        keep_releases: bool,
    },
    /// Print a CA certificate without a practical end, for programs such as curl, Docker and containerd
    #[command(after_help = "Examples:\n  \
        muster control ca > muster-ca.pem")]
    Ca,
}

/// Arguments of `muster cluster label` and `muster host label`.
#[derive(Debug, clap::Args)]
pub struct LabelArguments {
    /// Name of the resource
    name: String,
    /// Labels to set, or KEY- to remove one
    #[arg(required = true, value_name = "K=V|K-", value_parser = label)]
    labels: Vec<(String, Option<String>)>,
    /// Ignore maintenance windows and freezes in the updates that it causes
    #[arg(long)]
    now: bool,
    #[command(flatten)]
    wait: WaitFlag,
}

/// Parses `key=value` to set a label, or `key-` to remove it.
fn label(text: &str) -> Result<(String, Option<String>), String> {
    match (text.split_once('='), text.strip_suffix('-')) {
        (Some((key, value)), _) if !key.is_empty() => Ok((key.to_owned(), Some(value.to_owned()))),
        (None, Some(key)) if !key.is_empty() => Ok((key.to_owned(), None)),
        _ => Err("write it as KEY=VALUE, or KEY- to remove the label".into()),
    }
}

/// Changes the labels of an existing resource.
pub(super) async fn change_labels(
    session: &Session,
    kind: ResourceKind,
    arguments: &LabelArguments,
) -> Result<(), Failure> {
    Patch::new(kind, &arguments.name)
        .labels(&arguments.labels)
        .now(arguments.now)
        .wait(arguments.wait)
        .update(session)
        .await
}

pub(super) async fn run(session: &Session, verb: Verb) -> Result<(), Failure> {
    match verb {
        Verb::Create { name, members, environment, peers, labels, unset, wait } => {
            let patch = Patch::new(ResourceKind::Cluster, &name)
                .set("members", Some(members).filter(|members| !members.is_empty()))
                .set("environment", environment)
                .set("peers", peers)
                .labels(&labels)
                .wait(wait);
            patch.unset(&unset, &["members", "environment"])?.create_or_update(session).await
        }
        Verb::Import(wanted) => {
            import::install(session, &wanted).await?;
            Box::pin(run(session, wanted.cluster(session).await?)).await
        }
        Verb::AddHost { name, hosts, wait } => {
            let patch = Patch::new(ResourceKind::Cluster, &name).wait(wait);
            patch.set("members", Some(json!({ "$add": hosts }))).update(session).await
        }
        Verb::RemoveHost { name, hosts, wait } => {
            let patch = Patch::new(ResourceKind::Cluster, &name).wait(wait);
            patch.set("members", Some(json!({ "$remove": hosts }))).update(session).await
        }
        Verb::Label(arguments) => change_labels(session, ResourceKind::Cluster, &arguments).await,
        Verb::List { selector } => {
            get::list(
                session,
                ResourceKind::Cluster,
                ListFilter { selector, ..ListFilter::default() },
            )
            .await
        }
        Verb::Get { name } => get::one(session, ResourceKind::Cluster, &name).await,
        Verb::Delete { name, keep_releases: true, .. } => keeping_releases(session, &name).await,
        Verb::Delete { name, force, .. } => {
            remove(session, ResourceKind::Cluster, &name, force).await
        }
        Verb::Ca => members::run(session, members::Verb::Ca).await,
    }
}
