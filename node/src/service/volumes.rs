//! Lists and deletes volumes, and streams their files between operators and agents.

mod docker;
mod moves;
mod restore;
mod review;
mod shipped;
mod successor;
mod transfer;

use super::{ResourceApi, Rows, WriteOptions, exec::work_on, tenant_of};
use api::{
    BoxStream,
    convert::{
        command::at_revision,
        volume::{key_of_resource, to_proto},
    },
    reason::bad_field,
    v1::{self, volume_task::Action, volumes_server::Volumes as Service},
};
use consensus::Ledger;
use futures::{StreamExt, future, stream};
use model::{Command, Key, Name, Rejection, State, VolumeCommand, VolumeKey, rejection::Code};
use node_core::{
    consistency::ReadRequest,
    grpc_status::rejected,
    page::{Page, PageRequest},
    rows::name_in,
};
use node_sessions::{ExecInputs, Sessions};
use std::{collections::BTreeMap, time::Duration};
use tokio::time::{Instant, timeout_at};
use tonic::{Request, Response, Status, Streaming};

/// Longest wait for sizes. A list must not hang on a large volume or a slow link.
const SIZES_WAIT: Duration = Duration::from_secs(3);
/// Most agents that one list asks at a time.
const HOSTS_AT_ONCE: usize = 32;

/// The service.
pub(crate) struct Volumes(pub(crate) ResourceApi, pub(crate) Sessions);

#[tonic::async_trait]
impl Service for Volumes {
    type DownloadStream = BoxStream<'static, Result<v1::VolumeChunk, Status>>;
    type FetchMoveStream = Self::DownloadStream;
    type ImportDockerStream = docker::Progress;

    async fn list(
        &self,
        request: Request<v1::ListVolumesRequest>,
    ) -> Result<Response<v1::ListVolumesResponse>, Status> {
        let call = self.0.context.granted_in_tenant(request).await?;
        let asked = &call.request;
        if asked.sizes && !asked.at.is_empty() {
            let message = "sizes are known only for the present";
            return Err(rejected(bad_field("sizes", message, "leave out sizes or at")));
        }
        let name = |field, text: &Option<String>| {
            text.as_deref().map(|text| name_in(field, text)).transpose()
        };
        let filter = [
            name("deployment", &asked.deployment)?,
            name("cluster", &asked.cluster)?,
            name("host", &asked.host)?,
        ];
        let wanted = PageRequest {
            size: asked.page_size,
            token: &asked.page_token,
            filter: format!("volumes {} {filter:?}", asked.tenant),
        };
        let page = self.0.list(&call, wanted, asked.consistency()?, |state, after| {
            Ok(rows(state, tenant_of(state, &asked.tenant)?, filter, after))
        });
        let Page { rows: mut volumes, next: next_page_token, revision } = page.await?;
        if asked.sizes {
            self.add_sizes(&name_in("tenant", &asked.tenant)?, &mut volumes).await;
        }
        Ok(Response::new(v1::ListVolumesResponse { volumes, next_page_token, revision }))
    }

    async fn delete(
        &self,
        request: Request<v1::DeleteVolumeRequest>,
    ) -> Result<Response<v1::Outcome>, Status> {
        let context = &self.0.context;
        let call = context.granted_in_tenant(request).await?;
        let v1::DeleteVolumeRequest { resource, host, validate_only, request_id, .. } =
            &call.request;
        context.linearize(call.deadline).await?;
        let key = context.ledger.read(|state| named_copy(state, resource, host));
        let command = key.map(|key| Command::Volume(Box::new(VolumeCommand::Delete(key))));
        let command = command.map(|command| at_revision(command, call.request.at_revision));
        self.0
            .changed(&call, command, WriteOptions { validate_only: *validate_only, request_id })
            .await
    }

    async fn r#use(
        &self,
        request: Request<v1::UseVolumeRequest>,
    ) -> Result<Response<v1::Outcome>, Status> {
        let context = &self.0.context;
        let call = context.granted_in_tenant(request).await?;
        let v1::UseVolumeRequest { resource, host, validate_only, request_id, .. } = &call.request;
        let host = name_in("host", host)?;
        context.linearize(call.deadline).await?;
        let key = context.ledger.read(|state| transfer::target(state, resource, Some(host)));
        let command = key.map(|(key, _)| Command::Volume(Box::new(VolumeCommand::Choose(key))));
        let command = command.map(|command| at_revision(command, call.request.at_revision));
        self.0
            .changed(&call, command, WriteOptions { validate_only: *validate_only, request_id })
            .await
    }

    async fn accept_loss(
        &self,
        request: Request<v1::AcceptLossRequest>,
    ) -> Result<Response<v1::Outcome>, Status> {
        let context = &self.0.context;
        let call = context.granted_in_tenant(request).await?;
        let v1::AcceptLossRequest { resource, host, validate_only, request_id, .. } = &call.request;
        context.linearize(call.deadline).await?;
        let key = context.ledger.read(|state| named_copy(state, resource, host));
        let command = key.map(|key| Command::Volume(Box::new(VolumeCommand::AcceptLoss(key))));
        let command = command.map(|command| at_revision(command, call.request.at_revision));
        self.0
            .changed(&call, command, WriteOptions { validate_only: *validate_only, request_id })
            .await
    }

    async fn restore(
        &self,
        request: Request<v1::RestoreVolumesRequest>,
    ) -> Result<Response<v1::VolumesRestore>, Status> {
        let call = self.0.context.granted_in_tenant(request).await?;
        self.0.restore_volumes(&call).await.map(Response::new)
    }

    async fn take_shipped(
        &self,
        request: Request<v1::TakeShippedRequest>,
    ) -> Result<Response<v1::TakeShippedResponse>, Status> {
        let call = self.0.context.granted_in_tenant(request).await?;
        Box::pin(self.take_shipped_files(&call)).await.map(Response::new)
    }

    async fn review(
        &self,
        request: Request<v1::ReviewDataRequest>,
    ) -> Result<Response<v1::DataReview>, Status> {
        let call = self.0.context.granted_in_tenant(request).await?;
        self.review_data(&call).await.map(Response::new)
    }

    async fn download(
        &self,
        request: Request<v1::DownloadVolumeRequest>,
    ) -> Result<Response<Self::DownloadStream>, Status> {
        let call = self.0.context.granted_in_tenant(request).await?;
        self.export(call).await.map(Response::new)
    }

    async fn upload(
        &self,
        request: Request<Streaming<v1::UploadVolumeRequest>>,
    ) -> Result<Response<v1::Outcome>, Status> {
        let (call, further) = self.0.context.granted_by_first(request).await?;
        self.import(call, further).await.map(Response::new)
    }

    async fn fetch_move(
        &self,
        request: Request<Streaming<v1::MoveRequest>>,
    ) -> Result<Response<Self::FetchMoveStream>, Status> {
        let (call, further) = self.0.context.granted_by_first(request).await?;
        self.relay_move(call, further).await.map(Response::new)
    }

    async fn import_docker(
        &self,
        request: Request<Streaming<v1::ImportDockerRequest>>,
    ) -> Result<Response<Self::ImportDockerStream>, Status> {
        let (call, further) = self.0.context.granted_by_first(request).await?;
        self.import_from_docker(call, further).await.map(Response::new)
    }
}

impl Volumes {
    /// Starts a task on the agent of a host. `input` follows the message that names the task.
    pub(super) async fn task(
        &self,
        (tenant, host): (&Name, &Name),
        task: v1::VolumeTask,
        input: ExecInputs,
    ) -> Result<BoxStream<'static, Result<v1::ExecOutput, Status>>, Status> {
        let node = self
            .0
            .context
            .ledger
            .read(|state| node_core::rows::node_of_agent(state, tenant, host))?;
        let first = v1::ExecInput {
            job: Some(v1::JobKey { tenant: tenant.to_string(), ..Default::default() }),
            host: Some(host.to_string()),
            volume_task: Some(task),
            ..Default::default()
        };
        work_on(&self.1, (&(tenant.clone(), host.clone()), node), first, input).await
    }

    /// Adds the sizes that the agents send in time.
    async fn add_sizes(&self, tenant: &Name, volumes: &mut [v1::StoredVolume]) {
        let mut by_host: BTreeMap<Name, Vec<String>> = BTreeMap::new();
        let is_measured = |volume: &&v1::StoredVolume| {
            !matches!(volume.state(), v1::VolumeState::Lost | v1::VolumeState::AwaitingData)
                && volume.host_path.is_none()
        };
        for volume in volumes.iter().filter(is_measured) {
            let Ok(host) = Name::new(&volume.host) else { continue };
            by_host.entry(host).or_default().push(volume.name.clone());
        }
        let deadline = Instant::now() + SIZES_WAIT;
        let asked =
            by_host.into_iter().map(|(host, names)| self.sizes((tenant, host), names, deadline));
        let asked: Vec<_> = asked.collect();
        let sizes: BTreeMap<_, _> =
            stream::iter(asked).buffer_unordered(HOSTS_AT_ONCE).collect().await;
        for volume in volumes {
            volume.size_bytes =
                sizes.get(&volume.host).and_then(|sizes| sizes.get(&volume.name)).copied();
        }
    }

    async fn sizes(
        &self,
        (tenant, host): (&Name, Name),
        volumes: Vec<String>,
        deadline: Instant,
    ) -> (String, BTreeMap<String, u64>) {
        let mut sizes = BTreeMap::new();
        if Instant::now() >= deadline {
            return (host.to_string(), sizes);
        }
        let task = v1::VolumeTask { action: Action::Measure.into(), volumes, ..Default::default() };
        let measure = async {
            let Ok(mut output) = self.task((tenant, &host), task, end_of_input()).await else {
                return;
            };
            while let Some(Ok(message)) = output.next().await {
                sizes.extend(message.volume_sizes);
            }
        };
        if timeout_at(deadline, measure).await.is_err() {
            tracing::debug!(%tenant, %host, "some hosts did not report their volume sizes in time");
        }
        (host.to_string(), sizes)
    }
}

pub(super) fn end_of_input() -> ExecInputs {
    Box::pin(stream::once(future::ready(Ok(v1::ExecInput { end: true, ..Default::default() }))))
}

/// The volumes with this deployment, cluster and host, as far as they are given.
fn rows<'a>(
    state: &'a State,
    tenant: Name,
    [deployment, cluster, host]: [Option<Name>; 3],
    after: Option<&Key>,
) -> Rows<'a, v1::StoredVolume> {
    let first = match after {
        Some(Key::Volume(key)) => std::ops::Bound::Excluded(key.clone()),
        _ => std::ops::Bound::Included(VolumeKey::first(&tenant, deployment.as_ref())),
    };
    let rows = state.volumes.range((first, std::ops::Bound::Unbounded));
    let rows = rows.take_while(move |(key, _)| {
        key.tenant == tenant && deployment.as_ref().is_none_or(|name| key.deployment == *name)
    });
    let rows = rows.filter(move |(key, _)| {
        cluster.as_ref().is_none_or(|name| key.cluster == *name)
            && host.as_ref().is_none_or(|name| key.host == *name)
    });
    Box::new(rows.map(|(key, copy)| (Key::Volume(key.clone()), to_proto(state, key, copy))))
}

/// The copy that a request names. The host may be left out if there is only one.
fn named_copy(state: &State, resource: &str, host: &str) -> Result<VolumeKey, Rejection> {
    let volume = key_of_resource(resource)?;
    let copies: Vec<&VolumeKey> = state.copies_of(volume.clone()).map(|(key, _)| key).collect();
    let hosts = copies.iter().map(|key| key.host.as_str()).collect::<Vec<_>>().join(", ");
    let found = copies.iter().find(|key| key.host.as_str() == host);
    match (found, &copies[..]) {
        (Some(key), _) => Ok((*key).clone()),
        (None, []) => {
            Err(Code::UnknownVolume.reject(format!("there is no volume {volume}")).at("resource"))
        }
        (None, [only]) if host.is_empty() => Ok((*only).clone()),
        (None, _) if host.is_empty() => {
            let message = format!("volume {volume} has a copy on each of the hosts {hosts}");
            Err(bad_field("host", message, "name one of them with --host"))
        }
        (None, _) => {
            let message =
                format!("host {host:?} has no copy of volume {volume}, which is on {hosts}");
            Err(Code::UnknownVolume.reject(message).at("host"))
        }
    }
}
