//! `muster storage recover`: continues with one control node after a majority is lost for good.

use anyhow::{Context, Result};
use cli::{GlobalFlags, Output};
use serde_json::{Value, json};
use std::{io::Write, path::PathBuf};

/// Flags of `muster storage recover`.
#[derive(Debug, clap::Args)]
pub(super) struct Arguments {
    /// Data folder of the node: the `--data` of `muster serve`
    #[arg(value_name = "DIR")]
    data: PathBuf,
    /// Confirm that the other control nodes, and the writes only they had, are lost
    #[arg(long, required = true)]
    as_only_node: bool,
}

/// Makes the node the only one of its cluster.
pub(super) fn run(arguments: &Arguments, global: &GlobalFlags) -> Result<()> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let recovered = runtime.block_on(node::recover(&arguments.data, &node::SystemClock));
    let (node, recovered) = recovered?;
    let removed = recovered.removed.iter();
    let removed: Vec<Value> =
        removed.map(|(id, peer)| json!({ "id": id.0, "peer_addr": peer.peer_addr })).collect();
    let document = json!({
        "cluster_id": node.cluster_id, "node_id": node.node_id.0,
        "removed": removed,
        "kept_revision": recovered.found.0, "revision": recovered.revision.0,
    });
    let data = arguments.data.display();
    let text = match global.output() {
        Output::Json => serde_json::to_string_pretty(&document)?,
        Output::Yaml => serde_saphyr::to_string(&document)?,
        Output::Name => format!("node/{}", node.node_id),
        Output::Table | Output::Wide | Output::Markdown | Output::CloudInit => {
            summary(&document, &data.to_string())
        }
    };
    writeln!(std::io::stdout().lock(), "{}", text.trim_end()).context("write to standard output")
}

fn summary(document: &Value, data: &str) -> String {
    let (node, cluster) = (&document["node_id"], document["cluster_id"].as_str().unwrap_or("-"));
    let kept_revision = &document["kept_revision"];
    let removed = document["removed"].as_array().map_or(&[][..], Vec::as_slice);
    let lost = match removed {
        [] => "if this folder is a copy, writes after the copy are lost",
        _ => "later writes that only the other nodes had are lost",
    };
    let mut text = format!(
        "node {node} is now the only node of control plane {cluster}\n\
         kept: all data of this node, up to revision {kept_revision}; {lost}\n\
         new revisions begin above {}, so that no revision is used twice\n",
        document["revision"]
    );
    for gone in removed {
        let addr = gone["peer_addr"].as_str().unwrap_or("-");
        text.push_str(&format!("rejected from now on: node {} ({addr})\n", gone["id"]));
    }
    if !removed.is_empty() {
        text.push_str(
            "never start these nodes again: together they would continue as the old control plane\n",
        );
    }
    text.push_str(&format!(
        "next: `muster serve --data {data}`, then `muster control add` for each new node"
    ));
    text
}
