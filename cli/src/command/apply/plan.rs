//! `muster plan`: the dry run of `muster apply`, of `muster deploy` for a Compose project, or of a commit.

use crate::{
    command::{
        Session,
        compose::{self, SharedFlags, is_project},
        rehearsal, source,
    },
    failure::Failure,
};
use api::v1;
use std::{path::PathBuf, time::Duration};

/// Flags of `muster plan`.
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:\n  \
    muster plan -f shop.yaml\n  \
    muster apply -f shop.yaml --at-revision 1234      apply what `plan` showed\n  \
    muster plan compose.yaml --cluster north\n  \
    muster plan compose.yaml --rehearse               also start it on a copy of each site's data\n  \
    muster plan --source stores -o markdown           the plan of this checkout as a commit\n\
    \n\
    Shows the changed fields, the clusters, and the jobs that start, stop, restart or move.\n\
    Nothing is changed, but --rehearse uploads images and shipped files.")]
pub struct Arguments {
    /// Compose file, or folder with one
    #[arg(value_name = "PROJECT", required_unless_present_any = ["file", "source"])]
    what: Option<PathBuf>,
    /// File, folder or archive of manifests, or - for standard input; or a Compose file; repeat for more
    #[arg(short, long, value_name = "FILE")]
    file: Vec<PathBuf>,
    /// Plan a commit of this Git source; -f names the folder that stands for the source's [default: its path in this checkout]
    #[arg(long, value_name = "NAME", conflicts_with_all = ["what", "reason", "now", "rehearse"])]
    source: Option<String>,
    /// Reason for the change, for `muster rollout history`
    #[arg(long, value_name = "TEXT")]
    reason: Option<String>,
    /// Ignore maintenance windows and freezes
    #[arg(long)]
    now: bool,
    /// Start the planned version on a copy of each site's data, and list the sites at which it fails
    #[arg(long)]
    rehearse: bool,
    /// Wait at most this long for the rehearsals [default: 1h]
    #[arg(long, value_name = "DURATION", value_parser = crate::parse::span, requires = "rehearse", num_args = 0..=1,
        default_missing_value = "1h", require_equals = true)]
    wait: Option<Duration>,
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
    let Arguments { mut what, file: mut files, source, reason, flags, unset, .. } = arguments;
    let Arguments { now, max_unavailable, rehearse, wait, .. } = arguments;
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
            let arguments = super::Arguments { file: files, reason, now, ..Default::default() };
            if rehearse {
                return Box::pin(rehearse_manifests(session, arguments, wait)).await;
            }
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
    let reason = reason.unwrap_or_default();
    let request = v1::DeployRequest { reason, now, max_unavailable, unset, rehearse, ..request };
    if rehearse {
        let response = Box::pin(compose::deploy(session, &project, request)).await?;
        return Box::pin(rehearsal::of_plan(session, response, wait)).await;
    }
    Box::pin(compose::plan(session, &project, request)).await
}

async fn rehearse_manifests(
    session: &Session,
    super::Arguments { file, reason, now, .. }: super::Arguments,
    wait: Option<Duration>,
) -> Result<(), Failure> {
    let empty = || Failure::usage("the list is empty".to_owned(), "name a deployment's manifest");
    let request = Box::pin(super::request_for(session, &file, false)).await?.ok_or_else(empty)?;
    let reason = reason.unwrap_or_default();
    let request = v1::ApplyManifestsRequest { reason, now, rehearse: true, ..request };
    let response = Box::pin(super::send_manifests(session, request)).await?;
    Box::pin(rehearsal::of_plan(session, response, wait)).await
}
