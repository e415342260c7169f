//! `muster completion` and `muster manual`: files for shells and for `man`, made from the verbs.

use anyhow::{Context, Result};
use std::{io::Write, path::PathBuf};

/// Flags of `muster completion`.
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:\n  \
    source <(muster completion bash)")]
pub(crate) struct CompletionArguments {
    /// The shell
    shell: clap_complete::Shell,
}

/// Flags of `muster manual`.
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:\n  \
    muster manual ~/.local/share/man/man1")]
pub(crate) struct ManualArguments {
    /// Folder for the pages
    folder: PathBuf,
}

pub(crate) fn completion(
    arguments: &CompletionArguments,
    mut command: clap::Command,
) -> Result<()> {
    let mut text = Vec::new();
    clap_complete::generate(arguments.shell, &mut command, "muster", &mut text);
    std::io::stdout().write_all(&text).context("write to standard output")
}

pub(crate) fn manual(
    ManualArguments { folder }: &ManualArguments,
    command: clap::Command,
) -> Result<()> {
    let written =
        std::fs::create_dir_all(folder).and_then(|()| clap_mangen::generate_to(command, folder));
    written.with_context(|| format!("write to {}", folder.display()))
}
