//! The CLI: the commands of `muster` that call the API. It parses flags, reads files, calls the API and prints;
//! the control nodes decide.
//!
//! Reading order: [`Verb`] (the verbs), `global` and `profile` (flags, identity, servers), `client`
//! and `retry` (calls), `renewal` (renews the certificate), `servers` (stores the addresses of the
//! control nodes), `resource_kind` and `simple_kind` (kinds of resources), `command` (one module per group of verbs),
//! `manifest_files` (YAML files), `chart` and `registry` (charts on this machine, and their way to the registry),
//! `runner` (a command as a validator), `render` (output), `failure` (errors and exit codes).
//!
//! Data goes to standard output, messages to standard error. Exit codes: 0 success, 1 error, 2
//! usage, 3 not reached in time, 4 failed permanently.

mod archive_file;
mod chart;
mod client;
mod command;
mod content_version;
mod dial;
mod digest;
mod failure;
mod global;
mod link;
mod manifest_files;
mod moment;
mod node_channel;
mod oci;
mod pages;
pub mod parse;
mod profile;
mod registry;
mod render;
mod renewal;
mod resource_kind;
mod retry;
mod runner;
mod servers;
mod simple_kind;
mod token_login;

pub use client::{Client, request_id};
pub use command::{
    BackupInfo, ControlNode, ControlNodes, Verb, attach_terminal, log_time_ms, require_consent,
    terminal_size,
};
pub use failure::{Failure, exit};
pub use global::{GlobalFlags, Output};
pub use link::{Link, LinkError};
pub use manifest::suggest::nearest;
pub use parse::bytes;
pub use profile::{
    ClientFile, announce_dev, config_folder, identity_folder, read_client_file, retire_dev,
    running_dev,
};
pub use render::{bytes as bytes_text, duration as duration_text, number, short as short_name};
pub use resource_kind::{LISTED_KINDS, kind_named};
pub use token_login::TOKEN_VARIABLE;

use std::{path::Path, process::ExitCode};

/// Prints a JSON value to standard output in the format of the flags; as YAML for tables.
///
/// # Errors
/// If standard output cannot be written.
pub fn print(document: &serde_json::Value, global: &GlobalFlags) -> Result<(), Failure> {
    render::Printer::new(global).document(document)
}

/// Prints text to standard output.
///
/// # Errors
/// If standard output cannot be written.
pub fn print_text(text: &str, global: &GlobalFlags) -> Result<(), Failure> {
    render::Printer::new(global).text(text)
}

/// Prints a table to standard output, formatted like the tables of all verbs.
///
/// # Errors
/// If standard output cannot be written.
pub fn print_table(
    headings: &[&str],
    rows: Vec<Vec<String>>,
    global: &GlobalFlags,
) -> Result<(), Failure> {
    render::Printer::new(global).cells(headings, rows)
}

/// Reads manifests like `muster apply -f`. Calls `tenant` if a manifest needs a tenant and names
/// none.
///
/// # Errors
/// The errors of `muster apply` for files and manifests that cannot be read.
pub fn read_manifests(
    file: &Path,
    tenant: impl FnOnce() -> Result<String, Failure>,
) -> Result<Vec<api::v1::Document>, Failure> {
    let files =
        runtime()?.block_on(manifest_files::ManifestFiles::read(file, async || tenant()))?;
    files.drafts(&client::load_schema()?)
}

/// Backs up the cluster that the flags name into a file.
///
/// # Errors
/// If no control node sends the backup, or the file cannot be written.
pub fn take_backup(file: &Path, global: &GlobalFlags) -> Result<BackupInfo, Failure> {
    runtime()?.block_on(command::backup_to(file, global))
}

fn runtime() -> Result<tokio::runtime::Runtime, Failure> {
    // Connections have a thread of their own, so they stay alive while a slow reader blocks the output.
    let runtime =
        tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build();
    runtime.map_err(|error| {
        let message = format!("the async runtime cannot start: {error}");
        Failure::usage(message, "check the process limits of this user (`ulimit -a`)")
    })
}

/// Runs a verb, prints its error if it fails, and returns the exit code.
pub fn run(verb: Verb, global: GlobalFlags) -> ExitCode {
    let output = global.output;
    let ran = runtime().and_then(|runtime| runtime.block_on(command::run(verb, &global)));
    match ran {
        Ok(code) => code,
        Err(failure) => failure.show(output),
    }
}
