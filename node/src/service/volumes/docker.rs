//! Imports the data of a Docker Compose project. The agent copies it, and no byte of it leaves the host.

use super::{
    Volumes,
    transfer::{check_can_import, check_host, deadline, until_done},
};
use api::{
    BoxStream,
    reason::bad_field,
    v1::{self, docker_mount::Fate, docker_task::Mount, volume_task::Action},
};
use consensus::Ledger;
use futures::{TryStreamExt, stream};
use model::{
    Caller, Command, JobKey, Key, Name, Rejection, ReplicaMode, Slot, State, VolumeCommand,
    VolumeId, VolumeKey, Workload, rejection::Code,
};
use node_core::{
    NodeContext,
    access::{AuthorizedCall, Further},
    audit,
    grpc_status::rejected,
    rows::{name_in, unknown},
};
use std::{collections::BTreeSet, sync::Arc};
use tokio::sync::oneshot;
use tonic::Status;

/// Most bytes of a project's name.
const PROJECT_BYTES_MAX: usize = 255;
/// Most replicas of a service whose data is imported.
const REPLICAS_MAX: u32 = 100;

pub(super) type Progress = BoxStream<'static, Result<v1::DockerImport, Status>>;

/// A deployment on one host.
struct Site {
    tenant: Name,
    host: Name,
    volumes: BTreeSet<VolumeKey>,
    mounts: Vec<Mount>,
    warnings: Vec<String>,
}

impl Volumes {
    pub(super) async fn import_from_docker(
        &self,
        call: AuthorizedCall<v1::ImportDockerRequest>,
        further: Further<v1::ImportDockerRequest>,
    ) -> Result<Progress, Status> {
        let (context, asked) = (&self.0.context, &call.request);
        let key = api::resource::parse("resource", &asked.resource).map_err(rejected)?;
        let Key::Deployment(tenant, deployment) = key else {
            return Err(rejected(api::resource::other_kind("resource", v1::Kind::Deployment)));
        };
        if asked.project.len() > PROJECT_BYTES_MAX {
            let remedy = "write the name that `docker compose ls --all` shows";
            return Err(rejected(bad_field("project", "the project's name is too long", remedy)));
        }
        let project = Some(asked.project.clone()).filter(|name| !name.is_empty());
        let project = project.unwrap_or_else(|| deployment.to_string());
        let cluster = name_in("cluster", &asked.cluster)?;
        let host = Some(asked.host.as_str()).filter(|host| !host.is_empty());
        let host = host.map(|host| name_in("host", host)).transpose()?;
        context.linearize(call.deadline).await?;
        let at = (tenant, deployment, cluster);
        let site = context.ledger.read(|state| Site::of(state, &at, host, asked.replace));
        let site = Arc::new(site.map_err(rejected)?);
        for key in &site.volumes {
            check_can_import(context, &call.caller, key, asked.replace).map_err(rejected)?;
        }
        if !asked.validate_only {
            let entry = audit::Entry::new("volume.import-docker.begin", asked.resource.clone());
            let entry = entry.with("host", &site.host).with("project", &project);
            Box::pin(audit::record(context, &call.caller, entry.with("replace", asked.replace)))
                .await;
        }
        let (replace, validate_only) = (asked.replace, asked.validate_only);
        let task = v1::VolumeTask {
            action: Action::ImportDocker.into(),
            revision: context.ledger.read(|state| state.globals.revision.0) + 1,
            docker: Some(v1::DockerTask {
                project,
                replace,
                validate_only,
                mounts: site.mounts.clone(),
            }),
            ..Default::default()
        };
        let (copied, is_copied) = oneshot::channel();
        let input = stream::once(confirmation(is_copied, asked.confirms.then_some(further)));
        let output = self.task((&site.tenant, &site.host), task, Box::pin(input)).await?;
        let mut copied = Some(copied);
        let (own, caller) = (context.clone(), call.caller.clone());
        let progress = until_done(output).try_filter_map(move |message| {
            let is_copied = message.docker_import.as_ref().is_some_and(|state| state.copied);
            // Fails if the agent's call has ended.
            let _ = copied.take_if(|_| is_copied).map(|copied| copied.send(()));
            let (context, caller, site) = (own.clone(), caller.clone(), site.clone());
            async move {
                let Some(mut state) = message.docker_import else { return Ok(None) };
                if state.done {
                    state.host = site.host.to_string();
                    state.warnings.extend_from_slice(&site.warnings);
                }
                if state.done && !validate_only {
                    Box::pin(site.make_current(&context, &caller, &state.mounts)).await?;
                }
                Ok(Some(state))
            }
        });
        Ok(context.while_granted(&call, Box::pin(progress)))
    }
}

/// The agent's only input: data if it may replace the volumes, and otherwise the end. It follows the agent's news that the
/// copy is complete, and the answer of a caller that wants to be asked.
async fn confirmation(
    is_copied: oneshot::Receiver<()>,
    caller: Option<Further<v1::ImportDockerRequest>>,
) -> Result<v1::ExecInput, Status> {
    let mut is_confirmed = is_copied.await.is_ok();
    if let Some(mut caller) = caller.filter(|_| is_confirmed) {
        is_confirmed = matches!(caller.try_next().await, Ok(Some(answer)) if answer.confirms);
    }
    let data = if is_confirmed { "confirmed" } else { "" };
    Ok(v1::ExecInput { data: data.into(), end: !is_confirmed, ..Default::default() })
}

impl Site {
    fn of(
        state: &State,
        at: &(Name, Name, Name),
        host: Option<Name>,
        replace: bool,
    ) -> Result<Self, Rejection> {
        let (tenant, deployment, cluster) = at;
        let row = state.deployment(tenant, deployment).ok_or_else(|| {
            unknown(&Key::Deployment(tenant.clone(), deployment.clone())).at("resource")
        })?;
        let Some(part) = state.deployment_clusters.get(at).filter(|part| part.targeted) else {
            let message = format!("deployment {deployment} does not go to cluster {cluster}");
            return Err(bad_field(
                "cluster",
                message,
                "first add the cluster with `muster deploy --stopped`",
            ));
        };
        if !row.spec.is_stopped_on(cluster) {
            let message = format!("deployment {deployment} is not stopped on cluster {cluster}");
            let remedy =
                format!("stop it with `muster stop {deployment} --cluster {cluster} --wait`");
            return Err(Rejection { remedy, ..Code::InUse.reject(message).at("cluster") });
        }
        let host = chosen_host(state, (tenant, cluster), host)?;
        let (volumes, mounts, warnings) = Default::default();
        let mut site = Self { tenant: tenant.clone(), host, volumes, mounts, warnings };
        for (application, workload) in state.workloads_on(at, row, row.revision_on(part)) {
            site.check_host(state, &application, &workload);
            let slots = match workload.serving.copies {
                ReplicaMode::EveryHost => vec![Slot::Host(site.host.clone())],
                _ => (0..workload.num_partitions.min(REPLICAS_MAX)).map(Slot::Partition).collect(),
            };
            for (replica, slot) in (0..).zip(slots) {
                let (tenant, deployment, cluster) = at.clone();
                let job =
                    JobKey { tenant, deployment, cluster, application: application.clone(), slot };
                if let Some(missing) =
                    state.label_obstacle(&job, &workload).filter(|_| replica == 0)
                {
                    site.warnings.push(format!("{application} cannot start: {missing}"));
                }
                site.add(state, (&job, replica), &workload);
            }
        }
        let hosts = state.cluster(tenant, cluster).map_or(0, |row| row.spec.members.len());
        if hosts > 1 && site.volumes.is_empty() {
            let warning = "no volume binds the jobs to this host; if they need its paths, deploy with --host-selector";
            site.warnings.push(warning.to_owned());
        }
        for key in site.volumes.iter().filter(|_| !replace) {
            if let Some((other, _)) = state
                .current_copy(key.clone())
                .filter(|(other, copy)| *other != key && !copy.is_awaited())
            {
                let message = format!("volume {key} already has data on host {}", other.host);
                let remedy = "add --replace to leave that data behind".to_owned();
                return Err(Rejection { remedy, ..Code::Exists.reject(message).at("host") });
            }
        }
        Ok(site)
    }

    /// Warns if an application could not start on the host, which the operator has to know before Docker is stopped.
    fn check_host(&mut self, state: &State, application: &Name, workload: &Workload) {
        let Some(row) = state.host(&self.tenant, &self.host) else { return };
        let grants = workload.process.grants().into_iter().filter(|grant| !row.agent.has(grant));
        let label = workload.process.missing_label(row);
        let label = label.map(|(key, value)| format!("the label {key}={value}"));
        let missing =
            Vec::from_iter(grants.map(|grant| format!("the permission {grant}")).chain(label));
        if !missing.is_empty() {
            let (host, missing) = (&self.host, missing.join(", "));
            self.warnings
                .push(format!("{application} cannot start on host {host} without {missing}"));
        }
    }

    /// Adds the mounts of a job, with those of its image.
    fn add(&mut self, state: &State, (job, replica): (&JobKey, u32), workload: &Workload) {
        let declared = state.declared_volumes(job, workload);
        let of_image = declared.iter().filter_map(|id| match id {
            VolumeId::OfJob { path, .. }
                if workload.process.volumes.iter().all(|own| own.path != *path) =>
            {
                Some(model::Volume { path: path.clone(), ..Default::default() })
            }
            _ => None,
        });
        for volume in workload.process.volumes.iter().cloned().chain(of_image) {
            let id =
                volume.name.0.map_or_else(|| VolumeId::of_job(job, &volume.path), VolumeId::Named);
            let key = declared.contains(&id).then(|| VolumeKey::of(job, id, &self.host));
            self.mounts.push(Mount {
                application: job.application.to_string(),
                replica,
                path: volume.path,
                volume: key.as_ref().map(ToString::to_string).unwrap_or_default(),
                sub_path: volume.sub_path.0,
                content: volume.content.0.map(|digest| digest.to_string()).unwrap_or_default(),
                host_path: volume.host_path,
            });
            self.volumes.extend(key);
        }
    }

    /// Records each volume that the agent has filled as an import, which binds its jobs to this host.
    async fn make_current(
        &self,
        context: &NodeContext,
        caller: &Caller,
        mounts: &[v1::DockerMount],
    ) -> Result<(), Status> {
        let copied = mounts.iter().filter(|mount| mount.fate() == Fate::Copied);
        let copied: BTreeSet<&str> = copied.map(|mount| mount.volume.as_str()).collect();
        for key in self.volumes.iter().filter(|key| copied.contains(key.to_string().as_str())) {
            // No export has this digest, so the import does not count as a move, and migrations run again.
            let command = VolumeCommand::ImportedArchive(key.clone(), model::Digest([0; 32]));
            let command = Command::Volume(Box::new(command));
            context.decided(caller.clone(), None, command, deadline(context)).await?;
        }
        Ok(())
    }
}

/// The named host, or else the only one of the cluster.
fn chosen_host(
    state: &State,
    (tenant, cluster): (&Name, &Name),
    host: Option<Name>,
) -> Result<Name, Rejection> {
    let members = state.cluster(tenant, cluster).into_iter().flat_map(|row| &row.spec.members);
    let host = match (host, &members.collect::<Vec<_>>()[..]) {
        (Some(host), _) => host,
        (None, [only]) => (*only).clone(),
        (None, all) => {
            let message = format!("cluster {cluster} has {} hosts", all.len());
            return Err(bad_field("host", message, "name the one with Docker's data with --host"));
        }
    };
    check_host(state, (tenant, cluster, &host))?;
    Ok(host)
}
