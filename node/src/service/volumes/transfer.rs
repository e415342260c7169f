//! Exports and imports volumes. The archive passes through the control nodes, which store nothing of it.

use super::{Volumes, end_of_input, named_copy};
use api::{
    BoxStream,
    convert::volume::key_of_resource,
    reason::{VOLUME_FAILED, bad_field},
    status::ClientError,
    v1::{self, volume_task::Action},
};
use consensus::Ledger;
use futures::{StreamExt, TryStreamExt, future, stream};
use model::{
    Caller, Class, Command, DriverKind, JobKey, Key, Name, Rejection, State, VolumeCommand,
    VolumeId, VolumeKey, rejection::Code,
};
use node_core::{
    NodeContext,
    access::{AuthorizedCall, Further},
    audit, grpc_status,
    grpc_status::rejected,
    rows::{name_in, unknown},
};
use std::{
    sync::{Arc, OnceLock},
    time::Duration,
};
use tokio::time::Instant;
use tonic::Status;

type Output = BoxStream<'static, Result<v1::ExecOutput, Status>>;
type Chunks = BoxStream<'static, Result<v1::VolumeChunk, Status>>;

impl Volumes {
    pub(super) async fn export(
        &self,
        call: AuthorizedCall<v1::DownloadVolumeRequest>,
    ) -> Result<Chunks, Status> {
        let (context, asked) = (&self.0.context, &call.request);
        context.linearize(call.deadline).await?;
        let key = context.ledger.read(|state| named_copy(state, &asked.resource, &asked.host));
        let key = key.map_err(rejected)?;
        check_is_volume(&key).map_err(rejected)?;
        tracing::info!(caller = ?call.caller, tenant = %key.tenant, volume = %key, host = %key.host, "exporting a volume");
        let task = v1::VolumeTask {
            action: Action::Export.into(),
            volumes: vec![key.to_string()],
            ..Default::default()
        };
        let output = self.task((&key.tenant, &key.host), task, end_of_input()).await?;
        let entry = audit::of_volume("volume.export.begin", &key);
        Box::pin(audit::record(context, &call.caller, entry)).await;
        let (own, caller) = (context.clone(), call.caller.clone());
        let output = output.try_filter_map(move |message| {
            let (context, caller, key) = (own.clone(), caller.clone(), key.clone());
            async move {
                let Ok(digest) = message.archive_digest.parse() else { return Ok(Some(message)) };
                let command = Command::Volume(Box::new(VolumeCommand::Exported(key, digest)));
                // Without this note an import of the archive only runs the migrations again.
                drop(context.propose(caller, None, command, deadline(&context)).await);
                Ok(None)
            }
        });
        let chunks =
            until_done(Box::pin(output)).map_ok(|part| v1::VolumeChunk { data: part.data });
        Ok(context.while_granted(&call, Box::pin(chunks)))
    }

    pub(super) async fn import(
        &self,
        call: AuthorizedCall<v1::UploadVolumeRequest>,
        further: Further<v1::UploadVolumeRequest>,
    ) -> Result<v1::Outcome, Status> {
        let (context, asked) = (&self.0.context, &call.request);
        let host = Some(asked.host.as_str()).filter(|host| !host.is_empty());
        let host = host.map(|host| name_in("host", host)).transpose()?;
        context.linearize(call.deadline).await?;
        let (key, driver) =
            context.ledger.read(|state| target(state, &asked.resource, host)).map_err(rejected)?;
        check_is_volume(&key).map_err(rejected)?;
        check_can_import(context, &call.caller, &key, asked.replace).map_err(rejected)?;

        let entry = audit::of_volume("volume.import.begin", &key).with("replace", asked.replace);
        Box::pin(audit::record(context, &call.caller, entry)).await;
        let action = if asked.replace { Action::Replace } else { Action::Import };
        let task = v1::VolumeTask {
            action: action.into(),
            volumes: vec![key.to_string()],
            driver: driver.into(),
            revision: context.ledger.read(|state| state.globals.revision.0) + 1,
            ..Default::default()
        };
        let parts = stream::once(future::ready(Ok(asked.clone()))).chain(further);
        let parts = parts.map_ok(|part| v1::ExecInput { data: part.data, ..Default::default() });
        let output = self
            .task((&key.tenant, &key.host), task, Box::pin(parts.chain(end_of_input())))
            .await?;
        let digest = Arc::new(OnceLock::new());
        let told = digest.clone();
        let output = output.inspect_ok(move |message| {
            let _ = message.archive_digest.parse().map(|digest| told.set(digest));
        });
        context
            .while_granted(&call, until_done(Box::pin(output)))
            .try_for_each(|_| future::ready(Ok(())))
            .await?;

        let command = Command::Volume(Box::new(match digest.get() {
            Some(digest) => VolumeCommand::ImportedArchive(key, *digest),
            None => VolumeCommand::Imported(key),
        }));
        let outcome =
            context.propose(call.caller.clone(), None, command, deadline(context)).await?;
        api::convert::outcome::outcome(&outcome)
            .map_err(|rejection| grpc_status::of_decision(&rejection))
    }
}

/// Rejects an import before its work, if a job uses the volume or the log would not record it.
pub(super) fn check_can_import(
    context: &NodeContext,
    caller: &Caller,
    key: &VolumeKey,
    replace: bool,
) -> Result<(), Rejection> {
    if replace && context.ledger.read(|state| has_agent_of_17(state, key)) {
        let message = format!("the agent of host {} would delete the present files", key.host);
        let remedy = format!("upgrade it with `muster host upgrade`, or first delete volume {key}");
        return Err(bad_field("replace", message, remedy));
    }
    if let Some(job) = context.ledger.read(|state| state.users_of_volume(key).next().cloned()) {
        let message = format!("volume {key} on host {} is in use by job {job}", key.host);
        let remedy = format!(
            "stop it with `muster stop {} --cluster {} --wait`",
            key.deployment, key.cluster
        );
        return Err(Rejection { remedy, ..Code::InUse.reject(message).at("resource") });
    }
    let command = Command::Volume(Box::new(VolumeCommand::Imported(key.clone())));
    context.dry_run(caller.clone(), &command).result.map(drop)
}

/// Whether the agent of a copy would delete the files that an import replaces.
fn has_agent_of_17(state: &State, key: &VolumeKey) -> bool {
    state.volumes.contains(key)
        && state.host(&key.tenant, &key.host).is_some_and(|row| row.agent.feature_level < 18)
}

pub(super) fn deadline(context: &NodeContext) -> Instant {
    Instant::now() + Duration::from_millis(context.config.server.call_timeout_ms)
}

/// The messages of a task. It ends with an error unless the agent said that the task succeeded.
pub(super) fn until_done(output: Output) -> Output {
    Box::pin(stream::try_unfold(output, async |mut output: BoxStream<'static, _>| {
        let next = match output.try_next().await {
            // Without a reason it is an error of the connection.
            Err(status) if ClientError::from(status.clone()).reason.is_empty() => None,
            next => next?,
        };
        match next {
            Some(v1::ExecOutput { exit_code: Some(0), .. }) => Ok(None),
            Some(message) if message.exit_code.is_none() => Ok(Some((message, output))),
            Some(_) | None => {
                let (message, remedy) = (
                    "the connection to the agent ended before the transfer was complete",
                    "repeat it once the host is in contact",
                );
                Err(rejected(grpc_status::rejection(
                    Class::FailedPrecondition,
                    VOLUME_FAILED,
                    message,
                    remedy,
                )))
            }
        }
    }))
}

/// The copy that is to become the current one, and the driver of its job.
pub(super) fn target(
    state: &State,
    resource: &str,
    host: Option<Name>,
) -> Result<(VolumeKey, v1::DriverKind), Rejection> {
    let volume = key_of_resource(resource)?;
    let driver = driver_of(state, &volume);
    if driver.is_none() && state.copies_of(volume.clone()).next().is_none() {
        let rejection = Code::UnknownVolume
            .reject(format!("there is no volume {volume}, and no deployment declares it"));
        let remedy =
            "correct the name, or first apply the deployment with `stopped: true`".to_owned();
        return Err(Rejection { remedy, ..rejection.at("resource") });
    }
    let host = host.or_else(|| state.current_copy(volume.clone()).map(|(key, _)| key.host.clone()));
    let host = host.ok_or_else(|| {
        bad_field("host", format!("no host has volume {volume} yet"), "name one with --host")
    })?;
    let key = VolumeKey { host, ..volume };
    check_host(state, (&key.tenant, &key.cluster, &key.host))?;
    let driver = match driver {
        None => v1::DriverKind::Unspecified,
        Some(DriverKind::Container) => v1::DriverKind::Container,
        Some(_) => v1::DriverKind::Exec,
    };
    Ok((key, driver))
}

/// Rejects a host folder, whose files only backups and restores touch.
fn check_is_volume(key: &VolumeKey) -> Result<(), Rejection> {
    key.id.host_folder().map_or(Ok(()), |path| {
        let message = format!("{key} is a host path, which is neither exported nor imported");
        Err(bad_field(
            "resource",
            message,
            format!("copy {path} with the tools of host {}", key.host),
        ))
    })
}

/// Rejects a host on which the volume's job would not run.
pub(super) fn check_host(
    state: &State,
    (tenant, cluster, host): (&Name, &Name, &Name),
) -> Result<(), Rejection> {
    let row = state
        .host(tenant, host)
        .ok_or_else(|| unknown(&Key::Host(tenant.clone(), host.clone())).at("host"))?;
    let (why, remedy) = if state.cluster_of(tenant, host) != Some(cluster) {
        (
            format!("is not a member of cluster {cluster}"),
            format!("`muster cluster add-host {cluster} {host}`"),
        )
    } else if *row.draining {
        ("is drained".to_owned(), format!("`muster uncordon {host}`"))
    } else {
        return Ok(());
    };
    let message = format!("host {host} {why}, so no job would use that copy");
    Err(bad_field("host", message, format!("name another one with --host, or first run {remedy}")))
}

/// The driver of an application that declares the volume.
pub(super) fn driver_of(state: &State, volume: &VolumeKey) -> Option<DriverKind> {
    let VolumeKey { tenant, deployment, cluster, id, .. } = volume;
    let row = state.deployment(tenant, deployment)?;
    state.cluster(tenant, cluster)?;
    let mut workloads = state.workloads_of(tenant, deployment, row.workload_revision);
    workloads.find_map(|((.., application), workload)| {
        let slot = match id {
            VolumeId::OfJob { slot, .. } => slot.clone(),
            VolumeId::Named(_) => model::Slot::Partition(0),
        };
        let (tenant, deployment, cluster) = (tenant.clone(), deployment.clone(), cluster.clone());
        let job = JobKey { tenant, deployment, cluster, application: application.clone(), slot };
        state.volumes_of_job(&job, workload).contains(id).then_some(workload.driver)
    })
}
