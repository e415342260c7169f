//! `muster rollout files`: the Compose files that a deployment keeps.

use crate::{
    command::{Session, apply::diff_text},
    failure::{Failure, exit},
    render,
    resource_kind::ResourceKind,
    retry::CallKind,
};
use api::{
    rpc,
    v1::{self, compose_files::Origin},
};

/// Flags of `muster rollout files`.
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:\n  \
    muster rollout files shop > compose.yaml\n  \
    muster rollout files shop compose.override.yaml\n  \
    muster rollout files shop --generation 3 --diff\n\
    \n\
    The output has any passwords that the file has. It never includes .env.")]
pub struct Arguments {
    /// Name of the deployment
    name: String,
    /// Path of the file, if the project has several
    path: Option<String>,
    /// Generation, as listed by `muster rollout history` [default: the present one]
    #[arg(long, default_value_t = 0, hide_default_value = true)]
    generation: u64,
    /// Print the differences from the generation before
    #[arg(long, conflicts_with = "path")]
    diff: bool,
}

pub(super) async fn run(session: &Session, arguments: Arguments) -> Result<(), Failure> {
    let Arguments { name, path, generation, diff } = arguments;
    let resource = ResourceKind::Deployment.resource(&session.client.tenant().await?, &name)?;
    let request = v1::GetComposeFilesRequest { resource, generation };
    let method = rpc::deployments::GetComposeFiles;
    let kept = session.client.call_as(CallKind::Read, method, request).await?;
    let missing =
        |message: String, remedy| Err(Failure::of(exit::ERROR, "NOT_FOUND", message, remedy));
    match kept.origin() {
        Origin::Kept => {}
        Origin::Unspecified => {
            return missing(
                format!("{name} is not from a Compose file"),
                "`muster get -o yaml` prints manifests",
            );
        }
        Origin::Unknown => {
            return missing(
                format!("muster has no files of this version of {name}"),
                "it keeps them from the next deploy on",
            );
        }
        Origin::Git => {
            return missing(
                format!("{name} is from the Git source {}", kept.source),
                "read the files in its repository",
            );
        }
    }
    if session.printer.is_structured() {
        return session.printer.document(&session.client.json(&kept)?);
    }
    if let Some(failure) = &kept.failure {
        session.printer.say(&format!(
            "warning: the update to this file failed on {}; `muster rollout history {name}` lists the values for --generation",
            render::visible(failure)
        ));
    }
    if diff {
        return session.printer.text(&kept.diffs.iter().map(diff_text).collect::<String>());
    }
    if kept.is_outdated {
        session.printer.say(&format!(
            "warning: this file is older than what runs, and deploying it undoes later changes; see `muster rollout history {name}`"
        ));
    }
    let only = kept.files.values().next().filter(|_| kept.files.len() == 1);
    match path.map_or(only, |path| kept.files.get(path.trim_start_matches("./"))) {
        // A carriage return would be escaped.
        Some(text) => session.printer.text(&text.replace("\r\n", "\n")),
        None => {
            let paths = Vec::from_iter(kept.files.into_keys()).join(", ");
            let message = format!("the Compose files of {name} are {paths}");
            Err(Failure::usage(message, "name one of them").at("path"))
        }
    }
}
