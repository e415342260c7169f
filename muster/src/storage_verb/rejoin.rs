//! `muster storage rejoin`: replaces a control node that lost its data by a new node on the same
//! machine.

use crate::{environment::variables, serve_verb::reuse_addresses};
use anyhow::{Context, Result};
use cli::{ControlNode, ControlNodes, Failure, GlobalFlags, Output, exit};
use node::{Config, NodeJoinOptions, Rejoin};
use serde_json::{Value, json};
use std::{
    fs,
    io::Write,
    path::{Path, PathBuf},
};

/// Flags of `muster storage rejoin`.
#[derive(Debug, clap::Args)]
pub(super) struct Arguments {
    /// Data folder of the node: the `--data` of `muster serve`
    #[arg(value_name = "DIR")]
    data: PathBuf,
    /// Old id of the node, if the folder does not contain it
    #[arg(long, value_name = "ID")]
    node: Option<u64>,
    /// Rejoin even if no damage is found, or the other nodes still reach the node
    #[arg(long)]
    force: bool,
}

/// Replaces the node and prints the next steps.
pub(super) fn run(arguments: &Arguments, global: &GlobalFlags) -> Result<()> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let document = runtime.block_on(rejoin(arguments, global))?;
    let text = match global.output() {
        Output::Json => serde_json::to_string_pretty(&document)?,
        Output::Yaml => serde_saphyr::to_string(&document)?,
        Output::Name => format!("node/{}", document["node_id"]),
        Output::Table | Output::Wide | Output::Markdown | Output::CloudInit => summary(&document),
    };
    writeln!(std::io::stdout().lock(), "{}", text.trim_end()).context("write to standard output")
}

async fn rejoin(arguments: &Arguments, global: &GlobalFlags) -> Result<Value> {
    let data = &arguments.data;
    let mut cluster = ControlNodes::open(global)?;
    let (cluster_id, members) = cluster.list().await?;
    let scratch = tempfile::TempDir::with_prefix("muster-storage-")
        .context("create a folder for the copy of the store")?;
    let (mut folder, findings) = Rejoin::begin(data, scratch.path()).await?;
    let (from_folder, new_identity) = (folder.old_node().await?, folder.new_node().await?);
    if let Some(other) =
        from_folder.iter().chain(&new_identity).find(|node| node.cluster_id != cluster_id)
    {
        return Err(foreign(data, &other.cluster_id, &cluster_id).into());
    }
    let (from_folder, noted) =
        (from_folder.map(|node| node.node_id.0), folder.recorded_old_id().await?);
    let former = former(data, (from_folder, noted), arguments.node)?;
    let member = former.and_then(|id| members.iter().find(|member| member.id == id));
    // The other nodes reject a removed node for good, even with intact data.
    let was_removed = from_folder.is_some() && member.is_none();
    if findings.is_empty() && new_identity.is_none() && !was_removed && !arguments.force {
        return Err(whole(data).into());
    }
    // If the folder does not contain the old id, the id must belong to a member. Otherwise the
    // cluster would get one voter more.
    if from_folder.or(noted).is_none() && member.is_none() && new_identity.is_none() {
        return Err(unknown(data, arguments.node, &members).into());
    }
    if let Some(member) = member
        && member.answers
        && !arguments.force
    {
        return Err(running(member).into());
    }
    folder.lock(former).await?;
    let id = match new_identity {
        Some(node) => node.node_id,
        None => {
            let config = config(data, member)?;
            let others = members.iter().filter(|other| Some(*other) != member);
            let servers = others.map(|other| other.client_addr.clone()).collect();
            let token = cluster.token().await?.parse().context("parse the join token")?;
            folder.enrol(config, &NodeJoinOptions { token, servers, learner: false }).await?
        }
    };
    if let Some(member) = member {
        cluster.remove(member.id).await?;
    }
    let old_data = folder.replace_identity(former).await?;
    Ok(json!({
        "node_id": id.0, "replaced": former, "aside": old_data, "data": data,
        "findings": findings.iter().map(|finding| format!("{}: {}", finding.path.display(), finding.detail)).collect::<Vec<_>>(),
    }))
}

/// Returns the old id of the node: from the folder, else from an interrupted rejoin, else from the
/// flag. A flag that contradicts the others is an error.
fn former(
    data: &Path,
    (from_folder, noted): (Option<u64>, Option<u64>),
    named: Option<u64>,
) -> Result<Option<u64>, Failure> {
    let data = data.display();
    let (message, remedy) = match (from_folder, noted, named) {
        (Some(from_folder), _, Some(named)) if from_folder != named => (
            format!("{data} contains node {from_folder}, not node {named}"),
            "omit --node, or correct the folder".to_owned(),
        ),
        (None, Some(noted), Some(named)) if noted != named => (
            format!("{data} contains an interrupted rejoin of node {noted}, not of node {named}"),
            format!(
                "to finish it, omit --node or use --node {noted}; to replace node {named}, name \
                 its own folder or an empty one"
            ),
        ),
        _ => return Ok(from_folder.or(noted).or(named)),
    };
    Err(Failure::usage(message, &remedy).at("node"))
}

/// Returns the settings of the new identity, with the old addresses. If the folder is lost, the
/// addresses come from the cluster and are stored for the next start.
fn config(data: &Path, member: Option<&ControlNode>) -> Result<Config> {
    let addr_file = data.join("addr.json");
    if let Some(ControlNode { client_addr, peer_addr, .. }) = member
        && !addr_file.exists()
    {
        let known = json!({ "client": client_addr, "peer": peer_addr });
        fs::write(&addr_file, known.to_string()).context("write addr.json")?;
    }
    let place = ("node.data".to_owned(), data.display().to_string());
    let mut config = Config::load(crate::packaged::node_settings(data), variables(), [place])?;
    reuse_addresses(&mut config);
    Ok(config)
}

fn whole(data: &Path) -> Failure {
    let message = format!("no damage was found in {}", data.display());
    let remedy =
        "start the node with `muster serve`; if that reports LOG_LOST or DIVERGED, add --force";
    Failure::of(exit::ERROR, "NOT_DAMAGED", message, remedy).at("data")
}

fn foreign(data: &Path, own: &str, asked: &str) -> Failure {
    let message = format!(
        "{} contains a node of control plane {own}, but --server is control plane {asked}",
        data.display()
    );
    let remedy = "name the node's own control plane with --server, and its admin with --identity";
    Failure::of(exit::USAGE, "OTHER_CLUSTER", message, remedy).at("server")
}

fn running(member: &ControlNode) -> Failure {
    let message =
        format!("node {} is running at {}; nothing was changed", member.id, member.client_addr);
    let remedy = "correct --node; if it is this node, stop it first, or add --force to remove it \
                  while it runs";
    Failure::of(exit::ERROR, "RUNNING", message, remedy).at("node")
}

fn unknown(data: &Path, named: Option<u64>, members: &[ControlNode]) -> Failure {
    let all: Vec<_> =
        members.iter().map(|member| format!("{} at {}", member.id, member.client_addr)).collect();
    let why = match named {
        Some(id) => format!("the control plane has no node {id}"),
        None => format!("{} does not contain the old id of the node", data.display()),
    };
    let message = format!("{why}; its nodes are {}", all.join(", "));
    let remedy = "name the lost node with --node ID; to add a machine instead of replacing a node, \
                  use `muster control add`";
    Failure::of(exit::USAGE, "UNKNOWN_NODE", message, remedy).at("node")
}

fn summary(document: &Value) -> String {
    let (id, data) = (&document["node_id"], document["data"].as_str().unwrap_or("DIR"));
    let mut text = String::new();
    for found in document["findings"].as_array().into_iter().flatten() {
        text.push_str(&format!("damage: {}\n", found.as_str().unwrap_or_default()));
    }
    match &document["replaced"] {
        Value::Null => text.push_str(&format!("this machine is now node {id}\n")),
        old => text.push_str(&format!("this machine is now node {id}; node {old} was removed\n")),
    }
    if let Some(old_data) = document["aside"].as_str() {
        text.push_str(&format!(
            "old data: {old_data}; delete it when `muster control status` shows node {id} as a voter\n"
        ));
    }
    text.push_str(&format!(
        "next: `muster serve --data {data}`; the node copies its data from the others"
    ));
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn node_flag_must_match_the_folder() {
        let of = |from_folder, named| former(Path::new("/data"), (from_folder, None), named);
        assert_eq!(of(None, Some(5)), Ok(Some(5)));
        assert_eq!(of(Some(5), None), Ok(Some(5)));
        assert_eq!(of(Some(5), Some(5)), Ok(Some(5)));
        assert_eq!(of(None, None), Ok(None));
        let rejected = of(Some(5), Some(3)).unwrap_err().to_string();
        assert_eq!(rejected, "/data contains node 5, not node 3");
    }

    #[test]
    fn rejoin_continues_only_for_the_same_node() {
        let of = |from_folder, named| former(Path::new("/data"), (from_folder, Some(5)), named);
        assert_eq!((of(None, None), of(None, Some(5))), (Ok(Some(5)), Ok(Some(5))));
        assert_eq!(of(Some(7), None), Ok(Some(7)), "another node was put there since");
        let rejected = of(None, Some(3)).unwrap_err();
        assert_eq!(
            rejected.to_string(),
            "/data contains an interrupted rejoin of node 5, not of node 3"
        );
        assert!(rejected.remedy().contains("--node 5"), "{}", rejected.remedy());
    }
}
