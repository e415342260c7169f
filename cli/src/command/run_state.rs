//! `muster restart`, `stop`, `start` and `scale`: changes of how an existing deployment runs.

use crate::{
    command::{Session, edit::edit, get},
    failure::Failure,
    manifest::merge::{escape, set},
    render::word,
    resource_kind::ResourceKind,
};
use serde_json::Value;

/// The deployment of `muster restart`.
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:\n  \
    muster restart shop\n\
    \n\
    The jobs restart like in an update: one cluster first, and within the limits of\n\
    the deployment.")]
pub struct RestartArguments {
    /// Name of the deployment
    name: String,
}

/// The deployment of `muster stop` and `muster start`.
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:\n  \
    muster stop shop\n  \
    muster start shop\n\
    \n\
    Stopped jobs keep their hosts and data.")]
pub struct StopArguments {
    /// Name of the deployment
    name: String,
}

/// Flags of `muster scale`.
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:\n  \
    muster scale shop 5\n  \
    muster scale shop web=5 worker=2\n\
    \n\
    Only stateless applications can be scaled: each partition of the others has data\n\
    of its own, so their number is fixed at the first deployment.")]
pub struct ScaleArguments {
    /// Name of the deployment
    name: String,
    /// Number of copies per cluster, for one application: APPLICATION=NUMBER
    #[arg(required = true, value_name = "[APPLICATION=]NUMBER", value_parser = copies)]
    copies: Vec<(Option<String>, u32)>,
}

fn copies(text: &str) -> Result<(Option<String>, u32), String> {
    match text.split_once('=') {
        Some((name, number)) => Ok((Some(name.to_owned()), number_of_copies(number)?)),
        None => Ok((None, number_of_copies(text)?)),
    }
}

fn number_of_copies(text: &str) -> Result<u32, String> {
    match text.parse() {
        Ok(0) => Err("`muster stop` stops all copies".to_owned()),
        Ok(number @ 1..=65_535) => Ok(number),
        _ => Err("write a number from 1 to 65535, or APPLICATION=NUMBER".to_owned()),
    }
}

/// Changes a deployment that exists.
async fn change(
    session: &Session,
    name: &str,
    change: impl Fn(&mut Value) -> Result<(), Failure>,
) -> Result<(), Failure> {
    // An unknown name must not create a deployment.
    get::read(session, ResourceKind::Deployment, name).await?;
    edit(session, ResourceKind::Deployment, name, change).await
}

pub(super) async fn restart(
    session: &Session,
    arguments: &RestartArguments,
) -> Result<(), Failure> {
    change(session, &arguments.name, |manifest| {
        let restarts = manifest.pointer("/spec/restarts").and_then(Value::as_u64).unwrap_or(0);
        set(manifest, "/spec/restarts", Some((restarts + 1).into()));
        Ok(())
    })
    .await
}

pub(super) async fn stop(
    session: &Session,
    arguments: &StopArguments,
    stopped: bool,
) -> Result<(), Failure> {
    change(session, &arguments.name, |manifest| {
        set(manifest, "/spec/stopped", stopped.then_some(true.into()));
        Ok(())
    })
    .await
}

pub(super) async fn scale(session: &Session, arguments: &ScaleArguments) -> Result<(), Failure> {
    let found = get::read(session, ResourceKind::Deployment, &arguments.name).await?;
    let package =
        format!("{}@{}", word(&found["spec"]["package"]), word(&found["spec"]["version"]));
    let package = get::read(session, ResourceKind::Package, &package).await?;
    let applications = package["applications"].as_array().cloned().unwrap_or_default();
    let known: Vec<String> = applications.iter().map(|it| word(&it["name"])).collect();
    let mut wanted = Vec::new();
    for (application, number) in &arguments.copies {
        let application = match (application, known.as_slice()) {
            (Some(name), known) if known.contains(name) => name.clone(),
            (None, [only]) => only.clone(),
            _ => {
                let message = match application {
                    Some(name) => format!("the deployment has no application {name}"),
                    None => "the deployment has several applications".to_owned(),
                };
                let remedy = format!("write APPLICATION=NUMBER, with one of {}", known.join(", "));
                return Err(Failure::usage(message, &remedy).at("copies"));
            }
        };
        let is_it = |it: &&Value| it["name"] == application.as_str();
        if !applications.iter().find(is_it).is_some_and(|it| it["stateless"] == true) {
            let message = format!(
                "application {application} is not stateless, so its number of copies is fixed"
            );
            let remedy =
                "mark it as `stateless` in a new version, if its copies need no data of their own";
            return Err(Failure::usage(message, remedy).at("copies"));
        }
        wanted.push((application, *number));
    }
    change(session, &arguments.name, |manifest| {
        for (application, number) in &wanted {
            let place = format!("/spec/overrides/{}/numPartitions", escape(application));
            set(manifest, &place, Some((*number).into()));
        }
        Ok(())
    })
    .await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn number_of_copies_may_name_its_application() {
        assert_eq!(copies("5"), Ok((None, 5)));
        assert_eq!(copies("web=5"), Ok((Some("web".to_owned()), 5)));
        assert!(copies("web=many").is_err());
    }
}
