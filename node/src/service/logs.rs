//! Streams job output from the node that has the host's session, while the reader is authorized.
//!
//! Only a host knows all values that a job has had, so it masks them.

mod failures;
mod last_lines;
mod lines;
pub(super) mod pods;
mod resume;

use super::limited::{narrowed, while_visible};
use api::{
    BoxStream,
    log_search::LineFilter,
    reason::bad_field,
    v1::{self, logs_server::Logs as Service, peer_relay_client::PeerRelayClient},
};
use consensus::Ledger;
use model::{Job, JobKey, Key, Name, NodeId, Phase, Placement, Rejection, State, Value};
use node_core::{
    NodeContext,
    access::AuthorizedCall,
    grpc_status::rejected,
    rows::{HostKey, node_of_agent, outdated_agent, unknown},
};
use node_sessions::Sessions;
use std::sync::Arc;
use tokio::time::Instant;
use tonic::{Request, Response, Status};

/// The service.
#[derive(Clone)]
pub(crate) struct Logs(pub(crate) Sessions, pub(crate) super::fleet::Fleet);

#[tonic::async_trait]
impl Service for Logs {
    type ReadStream = BoxStream<'static, Result<v1::LogsChunk, Status>>;

    type ReadLinesStream = BoxStream<'static, Result<v1::LogLines, Status>>;

    async fn read(
        &self,
        request: Request<v1::ReadLogsRequest>,
    ) -> Result<Response<Self::ReadStream>, Status> {
        let context = self.0.context();
        let mut call = context.granted_within_limits(request).await?;
        let masked = needs_mask(context, &mut call);
        call.request.masked |= masked;
        let (mut asked, call) = (call.request.clone(), Arc::new(call));
        let key = api::convert::job::key_from_proto("job", asked.job.clone()).map_err(rejected)?;
        if let Some(visible) = narrowed(context, &*call).await? {
            let host = asked.host.as_deref();
            let found = find(&visible, &key, host)
                .or_else(|status| former_host(&visible, &key, host).ok_or(status));
            let ((_, host), _) = found?;
            asked.host = Some(host.to_string());
        }
        let chunks = self.search(asked, call.deadline).await?;
        let chunks = while_visible(context, &call, Key::Job(key), chunks);
        Ok(Response::new(context.while_granted(&*call, chunks)))
    }

    async fn read_lines(
        &self,
        request: Request<v1::ReadLinesRequest>,
    ) -> Result<Response<Self::ReadLinesStream>, Status> {
        let mut call = self.0.context().granted_within_limits(request).await?;
        let masked = needs_mask(self.0.context(), &mut call);
        let (context, call) = (self.0.context(), Arc::new(call));
        let mut lines = lines::LogMerge::start(self.clone(), call.clone(), masked).await?;
        if let Some(target) = followed(&call.request) {
            lines = while_visible(context, &call, target, lines);
        }
        let lines = self.1.counted(&*call, &call.request.tenant, lines)?;
        Ok(Response::new(context.while_granted(&*call, lines)))
    }

    async fn list_last_lines(
        &self,
        request: Request<v1::ListLastLinesRequest>,
    ) -> Result<Response<v1::LastLinesList>, Status> {
        let call = self.0.context().granted_within_limits(request).await?;
        Box::pin(self.last_lines(&call)).await.map(Response::new)
    }

    async fn list_pods(
        &self,
        request: Request<v1::ListPodsRequest>,
    ) -> Result<Response<v1::PodList>, Status> {
        let headers = request.metadata().as_ref();
        let deadline = self.0.context().extended_deadline(headers, api::limits::PODS_WAIT_MAX);
        let call = self.0.context().granted_within_limits(request).await?;
        if let Some(visible) = narrowed(self.0.context(), &call).await? {
            let key = api::convert::job::key_from_proto("job", call.request.job.clone());
            find(&visible, &key.map_err(rejected)?, None)?;
        }
        Box::pin(pods::list(&self.0, call.request.clone(), deadline)).await.map(Response::new)
    }

    async fn read_failures(
        &self,
        request: Request<v1::ReadFailuresRequest>,
    ) -> Result<Response<v1::ReleaseFailures>, Status> {
        let call = self.0.context().granted_in_tenant(request).await?;
        self.failures(&call.request.resource, call.deadline).await.map(Response::new)
    }
}

impl Logs {
    /// Checks the search of a request, and opens its log.
    async fn search(
        &self,
        mut asked: v1::ReadLogsRequest,
        deadline: Instant,
    ) -> Result<BoxStream<'static, Result<v1::LogsChunk, Status>>, Status> {
        let filter = asked.search.as_ref().map(LineFilter::of).transpose().map_err(rejected)?;
        if filter.is_some() && asked.tail_lines.is_some() {
            let rule = "tail_lines cannot be combined with search";
            return Err(rejected(bad_field("tail_lines", rule, "set search.newest instead")));
        }
        asked.timestamps |= filter.is_some();
        self.open(asked, deadline).await
    }

    /// Opens a log, without a check of access.
    async fn open(
        &self,
        asked: v1::ReadLogsRequest,
        deadline: Instant,
    ) -> Result<BoxStream<'static, Result<v1::LogsChunk, Status>>, Status> {
        let context = self.0.context();
        let key = api::convert::job::key_from_proto("job", asked.job.clone());
        let key = key.map_err(rejected)?;
        let (host, node) = match locate(context, &key, asked.host.as_deref(), deadline).await {
            Ok(found) => found,
            Err(status) => context
                .ledger
                .read(|state| former_host(state, &key, asked.host.as_deref()))
                .ok_or(status)?,
        };
        if asked.pod.is_some() {
            pods::check(context, &key, asked.pod.as_ref())?;
        }
        if asked.masked {
            context.ledger.read(|state| check_mask(state, &key, &host.1)).map_err(rejected)?;
        }
        resume::open(&self.0, host, node, asked).await
    }
}

/// The deployment or cluster whose merged log a request follows.
fn followed(asked: &v1::ReadLinesRequest) -> Option<Key> {
    let tenant = Name::new(&asked.tenant).ok().filter(|_| asked.follow)?;
    let mut parts = asked.job.iter().flat_map(|job| job.split('/'));
    let deployment = parts.next().or(asked.deployment.as_deref());
    let cluster = parts.next().or(asked.cluster.as_deref());
    match [deployment, cluster].map(|text| Name::new(text?).ok()) {
        [Some(name), Some(cluster)] => Some(Key::DeploymentCluster(tenant, name, cluster)),
        [Some(name), None] => Some(Key::Deployment(tenant, name)),
        [None, cluster] => Some(Key::Cluster(tenant, cluster?)),
    }
}

/// Whether a caller gets output masked. One who may run tasks can use the secrets anyway, and the call then ends with that role.
pub(super) fn needs_mask<T>(context: &NodeContext, call: &mut AuthorizedCall<T>) -> bool {
    let Some(exec) = api::access::requirement("/muster.v1.Tasks/Retry") else { return true };
    let is_exact = context.ledger.read(|state| call.is_still_allowed(state, exec, call.tenant()));
    if is_exact {
        call.raise_requirement(exec);
    }
    !is_exact
}

/// An agent of 0.17 would ignore the request for a mask.
fn check_mask(state: &State, key: &JobKey, host: &Name) -> Result<(), Rejection> {
    let is_old = state.host(&key.tenant, host).is_some_and(|row| row.agent.feature_level < 18);
    // A job that is gone may have had secrets.
    let is_plain = state.jobs.get(key).is_some_and(|job| {
        let ordered = job.placements.iter().map(|copy| &copy.scheduled.workload);
        let mut values = ordered.chain([&job.workload]).flat_map(|workload| workload.env.values());
        values.all(|value| matches!(value, Value::Literal(_)))
    });
    if !is_old || is_plain {
        return Ok(());
    }
    let message = format!("the agent of host {host} cannot mask this job's secrets for a viewer");
    Err(Rejection { message, ..outdated_agent(host) })
}

/// Opens a log on a host whose session is at `node`.
pub(super) async fn open_on(
    sessions: &Sessions,
    host: HostKey,
    node: NodeId,
    mut asked: v1::ReadLogsRequest,
) -> Result<BoxStream<'static, Result<v1::LogsChunk, Status>>, Status> {
    if node == sessions.context().node_id {
        return Ok(Box::pin(sessions.read_logs(&host, &asked).await?));
    }
    asked.host = Some(host.1.to_string());
    let mut relay = PeerRelayClient::new(sessions.context().peers.channel(node)?);
    Ok(Box::pin(relay.read_logs(asked).await?.into_inner()))
}

/// The host of a copy of a job, and the node with its session.
pub(super) async fn locate(
    context: &NodeContext,
    key: &JobKey,
    host: Option<&str>,
    deadline: Instant,
) -> Result<(HostKey, NodeId), Status> {
    let find = || context.ledger.read(|state| find(state, key, host));
    match find() {
        Ok(found) => Ok(found),
        // The local state may be outdated.
        Err(_) => {
            context.linearize(deadline).await?;
            find()
        }
    }
}

/// A host that has no copy of a job, but may have the log of an earlier one.
fn former_host(state: &State, key: &JobKey, host: Option<&str>) -> Option<(HostKey, NodeId)> {
    let name = Name::new(host?).ok()?;
    let node = node_of_agent(state, &key.tenant, &name).ok()?;
    state.jobs.contains(key).then(|| ((key.tenant.clone(), name), node))
}

fn find(state: &State, key: &JobKey, host: Option<&str>) -> Result<(HostKey, NodeId), Status> {
    let job = state.jobs.get(key).ok_or_else(|| rejected(unknown(&Key::Job(key.clone()))))?;
    let placement = match host {
        Some(host) => placement_on(state, (key, job), host).map_err(rejected)?,
        None => {
            let has_started = |placement: &&Placement| {
                let phase = placement.current.as_ref().map(|current| current.phase);
                phase.is_some_and(|phase| phase >= Phase::Running)
            };
            let newest = job.placements.iter().rfind(has_started).or(job.placements.last());
            newest.ok_or_else(|| rejected(without_host(key)))?
        }
    };
    let node = node_of_agent(state, &key.tenant, &placement.host)?;
    Ok(((key.tenant.clone(), placement.host.clone()), node))
}

/// The copy on this host, or a rejection that says where the job has copies.
fn placement_on<'a>(
    state: &State,
    (key, job): (&JobKey, &'a Job),
    host: &str,
) -> Result<&'a Placement, Rejection> {
    let name = Name::new(host).map_err(|bad| bad_field("host", bad, "give the name of a host"))?;
    if let Some(placement) = job.placements.iter().rfind(|placement| placement.host == name) {
        return Ok(placement);
    }
    if state.host(&key.tenant, &name).is_none() {
        return Err(unknown(&Key::Host(key.tenant.clone(), name)));
    }
    let hosts: Vec<_> = job.placements.iter().map(|placement| placement.host.as_str()).collect();
    if hosts.is_empty() {
        Err(without_host(key))
    } else {
        Err(bad_field(
            "host",
            format!("host {host} has no replica of {key}"),
            format!("its replica is on {}", hosts.join(", ")),
        ))
    }
}

fn without_host(key: &JobKey) -> Rejection {
    Rejection {
        message: format!("{key} is not assigned to a host yet"),
        field: "job".to_owned(),
        remedy: format!("see the reason with `muster describe job {key}`"),
        ..unknown(&Key::Job(key.clone()))
    }
}
