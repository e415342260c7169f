//! `muster delete`: deletes one resource, or those of manifests.
//!
//! A resource that is in use cannot be deleted, and a deployment is in use until its hosts have
//! stopped its jobs. So manifests are deleted from last to first, and a resource in use waits for
//! those deleted before it.

mod data;
mod versions;
mod wait;

pub(super) use data::keeping_releases;

use crate::{
    client::request_id,
    command::{Session, alert, caller, task, volume},
    failure::Failure,
    manifest_files::ManifestFiles,
    parse,
    render::short,
    resource_kind::{ReadConsistency, ResourceKind, kind_named},
};
use api::{rpc, v1};
use serde_json::{Value, json};
use std::{path::PathBuf, str::FromStr, time::Duration};
use tokio::time::Instant;
use wait::{until_config_has_left, until_gone, until_volumes_are_gone};

/// Flags of `muster delete`.
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:\n  \
    muster delete deployment/shop --wait\n  \
    muster delete deployment shop --force\n  \
    muster delete deployment shop --volumes --yes\n  \
    muster delete volume shop/north/data --host edge-1 --yes\n  \
    muster delete database shop --drop --yes\n  \
    muster delete -f shop.yaml\n  \
    muster delete -f shop.yaml --timeout 5m\n\
    \n\
    With -f the last manifest is deleted first. A resource that is still in use\n\
    waits until its users are gone, for at most --timeout. Resources that do\n\
    not exist are skipped. Volumes outlive their deployment unless --volumes is given.\n\
    \n\
    Exit codes: 0 deleted, 1 rejected, 3 a resource was still there at the timeout")]
pub struct Arguments {
    /// Kind of the resource, such as deployment; or KIND/NAME
    #[arg(required_unless_present = "file", requires = "name")]
    kind: Option<Subject>,
    /// Name of the resource
    name: Option<String>,
    /// Delete the resources of these manifests, the last one first; repeat for more
    #[arg(short, long, value_name = "FILE", conflicts_with = "kind")]
    file: Vec<PathBuf>,
    /// Do not wait for hosts that are out of contact, and skip the delete hooks of charts
    #[arg(long)]
    force: bool,
    /// Delete the volumes of a deployment too
    #[arg(long, conflicts_with = "file")]
    volumes: bool,
    /// Host of the volume's copy, if several hosts have one
    #[arg(long, conflicts_with_all = ["file", "volumes", "force"])]
    host: Option<String>,
    /// Drop the schema of a database with all its data, and its roles
    #[arg(long, conflicts_with_all = ["file", "volumes", "force", "host"])]
    drop: bool,
    /// Wait until it is gone, at most this long [default: 10m]
    #[arg(long, value_name = "DURATION", value_parser = parse::span, num_args = 0..=1,
        default_missing_value = "10m", require_equals = true, conflicts_with = "drop")]
    wait: Option<Duration>,
}

/// Things that can be deleted.
#[derive(Clone, Copy, Debug)]
enum Subject {
    Volume,
    Resource(ResourceKind),
}

impl FromStr for Subject {
    type Err = String;

    fn from_str(word: &str) -> Result<Self, String> {
        match kind_named(word) {
            Some("volume") => Ok(Self::Volume),
            _ => word.parse().map(Self::Resource),
        }
    }
}

pub(super) async fn run(session: &Session, arguments: &Arguments) -> Result<(), Failure> {
    let span = arguments.wait.filter(|_| !session.dry_run);
    let deleted = match (arguments.kind, &arguments.name, span) {
        (Some(Subject::Volume), _, Some(_)) => {
            let remedy = "omit --wait, and follow the deletion with `muster get volumes`";
            return Err(Failure::usage("--wait does not apply to a single volume".into(), remedy)
                .at("wait"));
        }
        (Some(kind), Some(name), _) => {
            Box::pin(named(session, (kind, name), arguments)).await?;
            let (Subject::Resource(kind), Some(_)) = (kind, span) else { return Ok(()) };
            vec![(kind, resource_of(session, kind, name).await?)]
        }
        _ => documents(session, &arguments.file, arguments.force).await?,
    };
    let Some(deadline) = span.map(|span| Instant::now() + span) else { return Ok(()) };
    // These are gone at once, and the caller may not be allowed to read them.
    let is_gone =
        |kind| matches!(kind, ResourceKind::RoleBinding | ResourceKind::Token | alert::SILENCE);
    for resource in deleted.iter().filter(|(kind, _)| !is_gone(*kind)) {
        until_gone(session, resource, deadline).await?;
        Box::pin(until_config_has_left(session, resource, deadline)).await?;
        if arguments.volumes {
            until_volumes_are_gone(session, resource, deadline).await?;
        }
    }
    Ok(())
}

async fn named(
    session: &Session,
    (kind, name): (Subject, &str),
    arguments: &Arguments,
) -> Result<(), Failure> {
    if arguments.drop {
        return match kind {
            Subject::Resource(task::DATABASE) => {
                task::act(session, task::TaskAction::Drop, task::DATABASE, name, None).await
            }
            _ => {
                Err(Failure::usage("--drop applies to databases".into(), "omit --drop").at("drop"))
            }
        };
    }
    match (kind, &arguments.host, arguments.volumes) {
        (Subject::Volume, host, false) => volume::delete(session, name, host.clone()).await,
        (Subject::Resource(ResourceKind::Deployment), None, true) => {
            data::with_volumes(session, name, arguments.force).await
        }
        (Subject::Resource(kind), None, false) => {
            remove(session, kind, name, arguments.force).await
        }
        (_, Some(_), _) => {
            Err(Failure::usage("--host applies to volumes".into(), "omit --host").at("host"))
        }
        (_, None, true) => {
            Err(Failure::usage("--volumes applies to deployments".into(), "omit --volumes")
                .at("volumes"))
        }
    }
}

/// The kind and the resource name of a resource.
type Resource = (ResourceKind, String);

async fn documents(
    session: &Session,
    paths: &[PathBuf],
    force: bool,
) -> Result<Vec<Resource>, Failure> {
    let files = ManifestFiles::read_all(paths, async || session.client.tenant().await).await?;
    let drafts = files.drafts(session.client.schema())?;
    let targets = drafts.iter().rev().filter_map(manifest::Target::of);
    let resources = targets
        .filter_map(|target| Some((ResourceKind::of_manifest(target.kind)?, target.resource)));
    let mut resources: Vec<Resource> = resources.collect();
    versions::correct(session, &files, &mut resources).await;
    let mut volumes = Vec::new();
    for (kind, resource) in &resources {
        volumes.push(data::before(session, *kind, resource).await?);
    }
    let deadline = Instant::now() + session.client.timeout;
    let mut outcomes = Vec::new();
    let deleted = in_order(
        &resources,
        async |(kind, resource)| match ask(session, *kind, resource, force).await {
            // Its users were only tried too, so they are still there.
            Err(used) if session.dry_run && is_user_among(&used, &resources) => {
                Ok(json!({ "resource": resource, "changed": true }))
            }
            outcome => {
                session.client.json(&outcome.inspect(|outcome| session.warn(&outcome.warnings))?)
            }
        },
        async |user| until_gone(session, user, deadline).await,
        |outcome, done| {
            if session.printer.is_structured() {
                outcomes.push(outcome);
                Ok(())
            } else {
                session.printer.outcome(&outcome, &session.done(done))
            }
        },
    );
    let deleted = deleted.await;
    if deleted.is_ok() && resources.iter().all(|(kind, _)| *kind != ResourceKind::Tenant) {
        for ((kind, resource), volumes) in resources.iter().zip(&volumes) {
            data::after(session, *kind, resource, volumes);
        }
    }
    if !outcomes.is_empty() {
        session.printer.document(&json!({ "outcomes": outcomes }))?;
    }
    deleted.map(|()| resources)
}

/// Whether a resource cannot be deleted only because one of `resources` uses it.
fn is_user_among(rejected: &Failure, resources: &[Resource]) -> bool {
    let user = rejected.metadata.get("by").map(|by| format!("/{by}"));
    user.is_some_and(|user| resources.iter().any(|(_, resource)| resource.ends_with(&user)))
}

/// Deletes resources in their order. If one is still used by an earlier one, waits until that is
/// gone and retries. Calls `report` with each outcome.
async fn in_order(
    resources: &[Resource],
    delete: impl AsyncFn(&Resource) -> Result<Value, Failure>,
    gone: impl AsyncFn(&Resource) -> Result<(), Failure>,
    mut report: impl FnMut(Value, &str) -> Result<(), Failure>,
) -> Result<(), Failure> {
    let mut going = Vec::new();
    for resource in resources {
        let deleted = loop {
            let deleted = delete(resource).await;
            let user = deleted.as_ref().err().and_then(|rejected| rejected.metadata.get("by"));
            let Some(user) = user else { break deleted };
            let is_user = |going: &&Resource| going.1.ends_with(&format!("/{user}"));
            let Some(found) = going.iter().position(is_user) else { break deleted };
            gone(going.swap_remove(found)).await?;
        };
        match deleted {
            Ok(outcome) => {
                going.push(resource);
                report(outcome, "deletion requested")?;
            }
            Err(missing) if missing.code == "NOT_FOUND" => {
                report(json!({ "resource": resource.1, "changed": false }), "")?;
            }
            Err(failure) => return Err(failure.with_context(&short(&resource.1))),
        }
    }
    Ok(())
}

async fn resource_of(session: &Session, kind: ResourceKind, name: &str) -> Result<String, Failure> {
    let tenant = if kind.has_tenant() { session.client.tenant().await? } else { String::new() };
    Box::pin(kind.resolve(&session.client, (&tenant, name), ReadConsistency::default())).await
}

/// Deletes the resource with this name.
pub(super) async fn remove(
    session: &Session,
    kind: ResourceKind,
    name: &str,
    force: bool,
) -> Result<(), Failure> {
    let resource = resource_of(session, kind, name).await?;
    match remove_resource(session, kind, &resource, force).await {
        Err(failure) => Err(kind.with_suggestion(&session.client, name, failure).await),
        Ok(()) => Ok(()),
    }
}

/// Deletes the resource with this resource name, and prints the outcome.
pub(super) async fn remove_resource(
    session: &Session,
    kind: ResourceKind,
    resource: &str,
    force: bool,
) -> Result<(), Failure> {
    let volumes = data::before(session, kind, resource).await?;
    let outcome = ask(session, kind, resource, force).await?;
    if kind == ResourceKind::Tenant && !volumes.is_empty() {
        return volume::print_deleted(session, outcome);
    }
    session.print_changed(&outcome, "deletion requested")?;
    data::after(session, kind, resource, &volumes);
    Ok(())
}

async fn ask(
    session: &Session,
    kind: ResourceKind,
    resource: &str,
    force: bool,
) -> Result<v1::Outcome, Failure> {
    if kind == alert::SILENCE && Box::pin(caller::is_support(session)).await? {
        return Box::pin(alert::end_silence(session, resource)).await;
    }
    let client = &session.client;
    let send = async |validate_only, at_revision| {
        let request = v1::DeleteRequest {
            resource: resource.to_owned(),
            force,
            validate_only,
            request_id: request_id()?,
            at_revision,
            allow_removal: session.allow_removal(at_revision),
            ..Default::default()
        };
        match kind {
            ResourceKind::Tenant => client.change(rpc::tenants::Delete, request).await,
            ResourceKind::Host => client.change(rpc::hosts::Delete, request).await,
            ResourceKind::Cluster => client.change(rpc::clusters::Delete, request).await,
            ResourceKind::Image => client.change(rpc::images::Delete, request).await,
            ResourceKind::Package => client.change(rpc::packages::Delete, request).await,
            ResourceKind::Deployment => client.change(rpc::deployments::Delete, request).await,
            ResourceKind::RoleBinding => client.change(rpc::role_bindings::Delete, request).await,
            ResourceKind::Provider => client.change(rpc::identity_providers::Delete, request).await,
            ResourceKind::Simple(_) => client.change(rpc::objects::Delete, request).await,
            ResourceKind::Token => client.change(rpc::tokens::Revoke, request).await,
            ResourceKind::Job => {
                let remedy = "delete the deployment that the job belongs to";
                Err(Failure::usage("jobs cannot be deleted directly".into(), remedy).at("kind"))
            }
            ResourceKind::Node => {
                let id = resource.trim_start_matches("nodes/");
                let remedy =
                    format!("remove it from the control plane with `muster control remove {id}`");
                let message = "control nodes cannot be deleted like other resources";
                Err(Failure::usage(message.into(), &remedy).at("kind"))
            }
        }
    };
    session.guarded_change(send).await
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::failure::exit;
    use std::cell::{Cell, RefCell};

    /// Deletes a deployment and its package. Like a real cluster, the test removes the deployment
    /// only after a wait.
    async fn delete(is_there: bool, goes: bool) -> (Result<(), Failure>, Vec<String>) {
        let deployment = Cell::new(is_there);
        let reported = RefCell::new(Vec::new());
        let rejected = |code: &str, reason: &str| {
            let failure = Failure::of(exit::ERROR, reason, "no".into(), "");
            let by = ("by".to_owned(), "deployments/shop".to_owned());
            let metadata = (reason == "IN_USE").then_some(by).into_iter().collect();
            Failure { code: code.into(), metadata, ..failure }
        };
        let resources = [
            (ResourceKind::Deployment, "tenants/a/deployments/shop".to_owned()),
            (ResourceKind::Package, "tenants/a/packages/shop/versions/1".to_owned()),
        ];
        let deleted = in_order(
            &resources,
            async |(kind, resource)| match kind {
                ResourceKind::Package if deployment.get() => {
                    Err(rejected("FAILED_PRECONDITION", "IN_USE"))
                }
                ResourceKind::Deployment if !deployment.get() => {
                    Err(rejected("NOT_FOUND", "UNKNOWN_DEPLOYMENT"))
                }
                _ => Ok(json!({ "resource": resource, "changed": true })),
            },
            async |user| {
                assert_eq!(user, &resources[0]);
                deployment.set(!goes);
                if goes { Ok(()) } else { Err(rejected("NOT_REACHED", "NOT_REACHED")) }
            },
            |outcome, _| {
                reported
                    .borrow_mut()
                    .push(format!("{} {}", outcome["resource"], outcome["changed"]));
                Ok(())
            },
        );
        let deleted = deleted.await;
        (deleted, reported.into_inner())
    }

    #[tokio::test]
    async fn package_is_deleted_after_its_deployment_and_missing_resources_are_skipped() {
        let package = "\"tenants/a/packages/shop/versions/1\" true";
        let (deleted, reported) = delete(true, true).await;
        assert_eq!(deleted, Ok(()));
        assert_eq!(reported, ["\"tenants/a/deployments/shop\" true", package]);
        let (deleted, reported) = delete(false, true).await;
        assert_eq!(deleted, Ok(()));
        assert_eq!(reported, ["\"tenants/a/deployments/shop\" false", package]);
        let (late, _) = delete(true, false).await;
        assert_eq!(late.unwrap_err().reason, "NOT_REACHED");
    }
}
