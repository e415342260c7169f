//! `muster plan`: the dry run of `muster apply`, of `muster deploy` for a Compose project, or of a commit.

use crate::{
    command::{
        Session,
        compose::{self, SharedFlags, is_project},
        source,
    },
    failure::Failure,
};
use api::v1;
use std::path::PathBuf;

/// Flags of `muster plan`.
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:\n  \
    muster plan -f shop.yaml\n  \
    muster apply -f shop.yaml --at-revision 1234      apply what `plan` showed\n  \
    muster plan compose.yaml --cluster north\n  \
    muster plan --source stores -o markdown           the plan of this checkout as a commit\n\
    \n\
    Shows the changed fields, the clusters, and the jobs that start, stop, restart or move.\n\
    Nothing is changed.")]
pub struct Arguments {
    /// Compose file, or folder with one
    #[arg(value_name = "PROJECT", required_unless_present_any = ["file", "source"])]
    what: Option<PathBuf>,
    /// File, folder or archive of manifests, or - for standard input; or a Compose file; repeat for more
    #[arg(short, long, value_name = "FILE")]
    file: Vec<PathBuf>,
    /// Plan a commit of this Git source; -f names the folder that stands for the source's [default: its path in this checkout]
    #[arg(long, value_name = "NAME", conflicts_with_all = ["what", "reason", "now"])]
    source: Option<String>,
    /// Reason for the change, for `muster rollout history`
    #[arg(long, value_name = "TEXT")]
    reason: Option<String>,
    /// Ignore maintenance windows and freezes
    #[arg(long)]
    now: bool,
    #[command(flatten, next_help_heading = "Compose files")]
    flags: SharedFlags,
    /// Number of replicas that an update may stop at once [default: 1]
    #[arg(long, value_name = "NUMBER", value_parser = crate::parse::whole)]
    max_unavailable: Option<u32>,
    /// Remove a field, as in `muster deploy`; repeat for more
    #[arg(long, value_name = "FIELD")]
    unset: Vec<String>,
}

impl Arguments {
    pub(in crate::command) fn has_source(&self) -> bool {
        self.source.is_some()
    }
}

pub(in crate::command) async fn run(
    session: &Session,
    arguments: Arguments,
) -> Result<(), Failure> {
    let Arguments { mut what, file: mut files, source, reason, now, flags, max_unavailable, unset } =
        arguments;
    let has_flags =
        flags != SharedFlags::default() || max_unavailable.is_some() || !unset.is_empty();
    if let Some(name) = source {
        if has_flags || files.len() > 1 {
            let message = "--source takes one folder, and no flags for Compose files".to_owned();
            return Err(Failure::usage(message, "omit the others").at("source"));
        }
        return Box::pin(source::plan(session, &name, files.first().map(PathBuf::as_path))).await;
    }
    if let (None, [first, ..]) = (&what, &files[..]) {
        // Standard input cannot be looked at twice, so the flags decide.
        let is_piped = |file: &PathBuf| has_flags && !file.is_file() && !file.is_dir();
        if !files.iter().any(|file| is_project(file) || is_piped(file)) {
            if has_flags {
                let message = format!(
                    "{} is not a Compose file, and these flags are only for one",
                    first.display()
                );
                return Err(
                    Failure::usage(message, "omit them, and change the manifests").at("file")
                );
            }
            let arguments = super::Arguments {
                file: files,
                at_revision: 0,
                reason,
                now,
                wait: crate::command::wait::WaitFlag::default(),
            };
            return super::run(session, &arguments).await;
        }
        if files.len() == 1 && first.is_dir() {
            what = files.pop();
        }
    }
    if let Some(other) = what.as_ref().filter(|what| what.exists() && !is_project(what)) {
        let remedy = format!("for manifests, write `muster plan -f {}`", other.display());
        return Err(Failure::usage(
            format!("{} is not a Compose project", other.display()),
            &remedy,
        )
        .at("file"));
    }
    let (project, request) = flags.split(what, files);
    let request = v1::DeployRequest {
        reason: reason.unwrap_or_default(),
        now,
        max_unavailable,
        unset,
        ..request
    };
    Box::pin(compose::plan(session, &project, request)).await
}
