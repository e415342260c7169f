//! `muster cluster`: clusters of hosts. The verbs for control nodes are in `members`.

mod import;

use crate::{
    command::{
        Session,
        delete::remove,
        edit::{edit, set_labels, unset},
        get, members,
    },
    failure::Failure,
    manifest::merge::set,
    parse,
    resource_kind::{ListFilter, ResourceKind},
};
use serde_json::Value;

/// Verbs of `muster cluster`.
#[derive(Debug, clap::Subcommand)]
pub enum Verb {
    /// Create a cluster of hosts, or change the fields that the flags name
    #[command(after_help = "Examples:\n  \
        muster cluster create north --members h1,h2 --environment production\n  \
        muster cluster create north --label color=blue\n  \
        muster cluster create north --unset environment --unset label.color")]
    Create {
        /// Name of the cluster
        name: String,
        /// Names of all its hosts; `add-host` and `remove-host` change single ones
        #[arg(long, value_delimiter = ',', value_name = "HOST,..")]
        members: Vec<String>,
        /// Environment, such as production
        #[arg(long)]
        environment: Option<String>,
        /// Label for selectors; repeat for more
        #[arg(long = "label", value_name = "K=V", value_parser = parse::pair)]
        labels: Vec<(String, String)>,
        /// Remove a field: members, environment or label.KEY; repeat for more
        #[arg(long, value_name = "FIELD")]
        unset: Vec<String>,
    },
    /// Make a cluster of a Kubernetes cluster: install the agent there, which then installs Helm charts
    #[command(after_help = "Examples:\n  \
        muster cluster import north --kubeconfig north.yaml --label shop=yes\n\
        \n\
        This program, `helm` and `kubectl` of this machine become the agent's image. Repeat the command to update it.")]
    Import(import::Import),
    /// Add hosts to a cluster
    #[command(after_help = "Examples:\n  \
        muster cluster add-host north till-17 till-18")]
    AddHost {
        /// Name of the cluster
        name: String,
        /// Names of the hosts
        #[arg(required = true, value_name = "HOST")]
        hosts: Vec<String>,
    },
    /// Take hosts out of a cluster; their jobs move to other hosts
    #[command(after_help = "Examples:\n  \
        muster cluster remove-host north till-17")]
    RemoveHost {
        /// Name of the cluster
        name: String,
        /// Names of the hosts
        #[arg(required = true, value_name = "HOST")]
        hosts: Vec<String>,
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
        muster cluster delete north")]
    Delete {
        /// Name of the cluster
        name: String,
        /// Do not wait for hosts that are out of contact
        #[arg(long)]
        force: bool,
    },
    /// The verbs of `muster control`, which were here before.
    #[command(flatten)]
    Nodes(members::Verb),
}

/// Arguments of `muster cluster label` and `muster host label`.
#[derive(Debug, clap::Args)]
pub struct LabelArguments {
    /// Name of the resource
    name: String,
    /// Labels to set, or KEY- to remove one
    #[arg(required = true, value_name = "K=V|K-", value_parser = label)]
    labels: Vec<(String, Option<String>)>,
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
    // An unknown name must not create a resource.
    get::read(session, kind, &arguments.name).await?;
    edit(session, kind, &arguments.name, |manifest| {
        for (key, value) in &arguments.labels {
            match value {
                Some(value) => set_labels(manifest, &[(key.clone(), value.clone())]),
                None => unset(manifest, &[format!("label.{key}")], &[])?,
            }
        }
        Ok(())
    })
    .await
}

const MEMBERS: &str = "/spec/members";

/// Changes the members of an existing cluster.
async fn change_members(
    session: &Session,
    name: &str,
    change: impl Fn(&mut Vec<Value>),
) -> Result<(), Failure> {
    get::read(session, ResourceKind::Cluster, name).await?;
    edit(session, ResourceKind::Cluster, name, |manifest| {
        let present = manifest.pointer(MEMBERS).and_then(Value::as_array);
        let mut members = present.cloned().unwrap_or_default();
        change(&mut members);
        set(manifest, MEMBERS, Some(members.into()));
        Ok(())
    })
    .await
}

pub(super) async fn run(session: &Session, verb: Verb) -> Result<(), Failure> {
    match verb {
        Verb::Create { name, members, environment, labels, unset: removed } => {
            edit(session, ResourceKind::Cluster, &name, |manifest| {
                if !members.is_empty() {
                    set(manifest, MEMBERS, Some(members.clone().into()));
                }
                if let Some(environment) = &environment {
                    set(manifest, "/spec/environment", Some(environment.as_str().into()));
                }
                set_labels(manifest, &labels);
                let known = [("members", MEMBERS), ("environment", "/spec/environment")];
                unset(manifest, &removed, &known)
            })
            .await
        }
        Verb::Import(wanted) => {
            import::install(session, &wanted).await?;
            Box::pin(run(session, wanted.cluster(session).await?)).await
        }
        Verb::AddHost { name, hosts } => {
            change_members(session, &name, |members| {
                let new = hosts.iter().filter(|host| !members.iter().any(|it| it == *host));
                let new: Vec<Value> = new.map(|host| host.as_str().into()).collect();
                members.extend(new);
            })
            .await
        }
        Verb::RemoveHost { name, hosts } => {
            change_members(session, &name, |members| {
                members.retain(|it| !hosts.iter().any(|host| it == host));
            })
            .await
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
        Verb::Delete { name, force } => remove(session, ResourceKind::Cluster, &name, force).await,
        Verb::Nodes(verb) => members::run(session, verb).await,
    }
}
