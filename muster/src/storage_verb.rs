//! `muster storage`: inspects and repairs the data folder of a stopped control node.

mod admin;
mod recover;
mod rejoin;

use crate::errors::report;
use anyhow::{Context, Result};
use cli::{Failure, exit};
use node::FolderReport;
use serde_json::{Value, json};
use std::{
    io::Write,
    path::{Path, PathBuf},
    process::ExitCode,
};

/// Flags of `muster storage`.
#[derive(Debug, clap::Args)]
pub(crate) struct Arguments {
    #[command(subcommand)]
    verb: Verb,
}

#[derive(Debug, clap::Subcommand)]
enum Verb {
    /// Show the contents of a stopped node's data folder, without changing it
    #[command(after_help = "Examples:\n  \
        muster storage inspect /var/lib/muster\n  \
        muster storage inspect /var/lib/muster -o json\n\
        \n\
        Stop the node first.\n\
        \n\
        Exit codes: 0 no damage found, 1 the folder cannot be read, 4 damage found")]
    Inspect(NodeFolder),
    /// Check a stopped node's data folder for damage, without changing it
    #[command(after_help = "Examples:\n  \
        muster storage verify /var/lib/muster && echo ok\n\
        \n\
        Reads every log record, snapshot and image, and a temporary copy of the store.\n\
        Then replays the log and compares the result with the stored state. Stop the\n\
        node first.\n\
        \n\
        Exit codes: 0 no damage, or the next start repairs it, 1 the folder cannot be\n\
        read, 4 damage found")]
    Verify(NodeFolder),
    /// Continue with one control node after the others are permanently lost
    #[command(after_help = "Examples:\n  \
        muster storage recover /var/lib/muster --as-only-node\n\
        \n\
        Use this only if a majority of the control nodes is permanently lost. If a majority\n\
        is left, remove the dead nodes with `muster control remove` instead.\n\
        \n\
        The node keeps its id and all of its data. Writes that only the lost nodes had\n\
        are lost, and those nodes are rejected from now on. Recover only one node, the\n\
        one with the highest revision in `muster storage inspect`; see docs/recovery.md.\n\
        \n\
        Stop the node first. The command can be repeated.")]
    Recover(recover::Arguments),
    /// Replace a stopped node whose data is lost or damaged with a new one that copies it from the others
    #[command(after_help = "Examples:\n  \
        muster storage rejoin /var/lib/muster --server 10.0.0.2:7400 --identity ./admin\n  \
        muster storage rejoin /var/lib/muster --node 3     after a disk was replaced, with the old \
        id\n  \
        muster storage rejoin /var/lib/muster --force      for DIVERGED, or LOG_LOST without \
        damage\n\
        \n\
        A majority of the control nodes must be left, and you need an admin's identity.\n\
        The machine gets a new node id and keeps its addresses and settings; the old id\n\
        is removed from the control plane. The old data is kept in the folder as\n\
        was-node-<id>. Afterwards, start the node as usual.\n\
        \n\
        Stop the node first. If the command is interrupted, run it again.")]
    Rejoin(rejoin::Arguments),
    /// Create a new admin identity on a control node's machine
    #[command(after_help = "Examples:\n  \
        muster storage admin /var/lib/muster\n  \
        muster storage admin /var/lib/muster --out ./admin\n  \
        muster storage admin /var/lib/muster --name ann    for another operator\n\
        \n\
        For admins who are locked out, because their certificates expired or are lost.\n\
        Run it as the user of any control node; the node may be running. The operator's\n\
        roles in the control plane do not change.")]
    Admin(admin::Arguments),
}

#[derive(Debug, clap::Args)]
struct NodeFolder {
    /// Data folder of the node: the `--data` of `muster serve`
    #[arg(value_name = "DIR")]
    data: PathBuf,
}

/// Exit code for damage.
const DAMAGED: u8 = 4;

/// Runs a verb of `muster storage`.
pub(crate) fn run(arguments: &Arguments, global: &cli::GlobalFlags) -> ExitCode {
    let done = match &arguments.verb {
        Verb::Inspect(folder) => look(&folder.data, false, global),
        Verb::Verify(folder) => look(&folder.data, true, global),
        Verb::Recover(arguments) => recover::run(arguments, global).map(|()| true),
        Verb::Rejoin(arguments) => rejoin::run(arguments, global).map(|()| true),
        Verb::Admin(arguments) => admin::run(arguments, global).map(|()| true),
    };
    match done {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => ExitCode::from(DAMAGED),
        Err(error) => report(&error, global),
    }
}

fn look(data: &Path, deep: bool, global: &cli::GlobalFlags) -> Result<bool> {
    if !data.is_dir() {
        let message = format!("{} is not a folder", data.display());
        let remedy = "name the folder of `muster serve --data`";
        return Err(Failure::of(exit::ERROR, "DATA_FOLDER", message, remedy).at("data").into());
    }
    let scratch = tempfile::TempDir::with_prefix("muster-storage-")
        .context("create a folder for the copy of the store")?;
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let report = runtime.block_on(node::inspect(data, scratch.path(), deep))?;
    let document = document(&report);
    let text = match global.output() {
        cli::Output::Json => serde_json::to_string_pretty(&document)?,
        cli::Output::Yaml => serde_saphyr::to_string(&document)?,
        cli::Output::Table
        | cli::Output::Wide
        | cli::Output::Name
        | cli::Output::Markdown
        | cli::Output::CloudInit => tables(&document, deep),
    };
    writeln!(std::io::stdout().lock(), "{}", text.trim_end())
        .context("write to standard output")?;
    Ok(report.findings.is_empty())
}

/// Converts the report to JSON, from which the tables are drawn.
fn document(report: &FolderReport) -> Value {
    let ledger = &report.ledger;
    let log = ledger.log.as_ref().map(|log| {
        let files: Vec<_> = log
            .files
            .iter()
            .map(|file| {
                json!({
                    "file": file.file, "bytes": file.bytes, "generation": file.generation,
                    "use": format!("{:?}", file.used).to_uppercase(),
                    "entries": file.entries, "end": file.end,
                })
            })
            .collect();
        json!({
            "format": log.format, "first_index": log.first,
            "last_index": log.next.checked_sub(1).filter(|last| *last >= log.first),
            "vote": log.vote, "purged_index": log.purged, "committed_index": log.committed,
            "unacknowledged_records": log.unacknowledged, "segments": files,
        })
    });
    let snapshots: Vec<_> = ledger
        .snapshots
        .iter()
        .map(|snapshot| {
            json!({
                "file": snapshot.file, "format": snapshot.format, "bytes": snapshot.bytes, "index": snapshot.index, "revision": snapshot.revision,
                "hash": format!("{:032x}", snapshot.hash),
            })
        })
        .collect();
    let store = ledger.store.as_ref().map(|store| {
        json!({
            "format": store.format, "journal_bytes": store.journal_bytes, "applied_index": store.applied, "revision": store.revision,
            "hash": format!("{:032x}", store.hash), "rows": store.rows,
            "journal": store.journal.map(|(oldest, newest)| json!({"oldest": oldest, "newest": newest})),
            "agrees_with_log": store.agrees_with_log,
            "files": report.store_files.0, "bytes": report.store_files.1,
        })
    });
    let findings: Vec<_> = report
        .findings
        .iter()
        .map(|finding| {
            json!({
                "file": finding.path, "offset": finding.offset, "problem": finding.detail,
                "remedy": finding.remedy.text(),
            })
        })
        .collect();
    json!({
        "folder_format": report.node.as_ref().map(|node| node.format),
        "node_id": report.node.as_ref().map(|node| node.node_id.0),
        "cluster_id": report.node.as_ref().map(|node| node.cluster_id.clone()),
        "log": log, "snapshots": snapshots, "store": store,
        "blobs": {"count": report.blobs.0, "bytes": report.blobs.1},
        "whole": report.findings.is_empty(), "findings": findings,
    })
}

fn tables(document: &Value, deep: bool) -> String {
    let mut text = String::new();
    if !deep {
        let facts = [
            ("node", "/node_id"),
            ("control plane", "/cluster_id"),
            ("folder format", "/folder_format"),
            ("log format", "/log/format"),
            ("snapshot format", "/snapshots/0/format"),
            ("store format", "/store/format"),
            ("log first index", "/log/first_index"),
            ("log last index", "/log/last_index"),
            ("log committed index", "/log/committed_index"),
            ("log purged index", "/log/purged_index"),
            ("vote", "/log/vote"),
            ("unacknowledged records", "/log/unacknowledged_records"),
            ("store applied index", "/store/applied_index"),
            ("store revision", "/store/revision"),
            ("store hash", "/store/hash"),
            ("store agrees with log", "/store/agrees_with_log"),
            ("journal oldest", "/store/journal/oldest"),
            ("journal newest", "/store/journal/newest"),
            ("journal bytes", "/store/journal_bytes"),
            ("images", "/blobs/count"),
            ("image bytes", "/blobs/bytes"),
        ];
        for (name, pointer) in facts {
            text.push_str(&format!("{name:<25} {}\n", cell(document.pointer(pointer))));
        }
        let rows = document["store"]["rows"].as_object();
        for (table, count) in rows.into_iter().flatten() {
            text.push_str(&format!("{:<25} {count}\n", format!("rows of {table}")));
        }
        text.push_str(&format!(
            "\n{:<24} {:<8} {:>12} {:>8}\n",
            "SEGMENT", "USE", "BYTES", "ENTRIES"
        ));
        for segment in document["log"]["segments"].as_array().into_iter().flatten() {
            let [file, used] = ["file", "use"].map(|key| cell(segment.get(key)));
            let [bytes, entries] = ["bytes", "entries"].map(|key| cell(segment.get(key)));
            text.push_str(&format!("{file:<24} {used:<8} {bytes:>12} {entries:>8}\n"));
        }
        text.push_str(&format!(
            "\n{:<44} {:>10} {:>10} {:>12}\n",
            "SNAPSHOT", "INDEX", "REVISION", "BYTES"
        ));
        for snapshot in document["snapshots"].as_array().into_iter().flatten() {
            let [file, index] = ["file", "index"].map(|key| cell(snapshot.get(key)));
            let [revision, bytes] = ["revision", "bytes"].map(|key| cell(snapshot.get(key)));
            text.push_str(&format!("{file:<44} {index:>10} {revision:>10} {bytes:>12}\n"));
        }
        text.push('\n');
    }
    let findings = document["findings"].as_array().map_or(&[][..], Vec::as_slice);
    if findings.is_empty() {
        text.push_str(if document["store"].is_null() {
            // sled treats data that it cannot read as an empty store.
            "no damage in log and snapshots; the store is missing, empty or unreadable, and \
                 the node rebuilds it at its next start\n\
                 "
        } else {
            "no damage: every record, snapshot and stored row is intact\n"
        });
    }
    for finding in findings {
        let [file, offset] = ["file", "offset"].map(|key| cell(finding.get(key)));
        let [problem, remedy] = ["problem", "remedy"].map(|key| cell(finding.get(key)));
        text.push_str(&format!("DAMAGED {file} at {offset}: {problem}\n  remedy: {remedy}\n"));
    }
    text
}

fn cell(value: Option<&Value>) -> String {
    match value {
        None | Some(Value::Null) => "-".to_owned(),
        Some(Value::String(text)) => text.clone(),
        Some(other) => other.to_string(),
    }
}
