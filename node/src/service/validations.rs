//! The calls of validators: take a version, fetch its images, upload files, report.

use api::{
    BoxStream,
    convert::{package, release},
    reason::bad_field,
    v1::{self, validations_server::Validations as Service},
};
use consensus::Ledger;
use futures::stream;
use model::{
    Application, Blob, Caller, Command, Digest, Key, Name, ReleaseCommand, Reply, RequestId, Run,
    RunKey, RunPhase, RunReport, State,
    limits::{RUN_LEASE_MAX_MS, RUN_LEASE_MIN_MS},
};
use node_core::{
    NodeContext,
    access::AuthorizedCall,
    grpc_status,
    grpc_status::rejected,
    rows::{name_in, unknown},
};
use node_registry::Artifacts;
use std::time::Duration;
use tokio::time::{Instant, sleep};
use tonic::{Request, Response, Status};

type Answer<M> = Result<Response<M>, Status>;

/// The lease of a validator that asks for none, in ms.
const LEASE_MS: u64 = 6 * 3_600_000;
/// Time between two empty tasks of a waiting stream.
const HEARTBEAT: Duration = Duration::from_secs(10);
/// Time between two looks of a waiting stream at the local state.
const LOOK_EVERY: Duration = Duration::from_millis(250);

/// A new stream takes no expired version for this long: after an outage, a busy runner needs time to renew its lease.
const GRACE: Duration = Duration::from_secs(3);

/// The service.
pub(crate) struct Validations(pub(crate) Artifacts);

/// Decides a command, and waits until this node has its effect.
async fn decide(
    context: &NodeContext,
    caller: &Caller,
    request_id: Option<RequestId>,
    command: ReleaseCommand,
) -> Result<v1::Outcome, Status> {
    // Storing files may have used up the time of the call.
    let deadline = context.longest();
    let (revision, reply) = context
        .decided(caller.clone(), request_id, Command::Release(command.into()), deadline)
        .await?;
    context
        .ledger
        .wait_for(revision, deadline)
        .await
        .map_err(|error| grpc_status::of_ledger(&error))?;
    match reply {
        Reply::Done { resource, changed } => {
            Ok(v1::Outcome { resource, changed, revision: revision.0, ..Default::default() })
        }
        _ => Err(Status::internal("unexpected kind of reply")),
    }
}

/// A validator's request for a version.
struct TaskRequest {
    context: NodeContext,
    caller: Caller,
    tenant: Name,
    product: Name,
    version: Option<String>,
    lease_ms: u64,
}

impl TaskRequest {
    async fn of(
        context: &NodeContext,
        call: &AuthorizedCall<v1::NextValidationRequest>,
    ) -> Result<Self, Status> {
        let asked = &call.request;
        let (tenant, product) =
            (name_in("tenant", &asked.tenant)?, name_in("product", &asked.product)?);
        let lease_ms = if asked.lease_ms == 0 { LEASE_MS } else { asked.lease_ms };
        if !(RUN_LEASE_MIN_MS..=RUN_LEASE_MAX_MS).contains(&lease_ms) {
            return Err(rejected(bad_field(
                "lease_ms",
                "a lease must last between 1 second and 7 days",
                "choose a duration in that range",
            )));
        }
        context.linearize(call.deadline).await?;
        Ok(Self {
            context: context.clone(),
            caller: call.caller.clone(),
            tenant,
            product,
            version: asked.version.clone(),
            lease_ms,
        })
    }

    /// Begins a run. While no version waits, nothing enters the log.
    async fn take(
        &self,
        request_id: Option<RequestId>,
        takes_expired: bool,
    ) -> Result<v1::ValidationTask, Status> {
        let (tenant, product) = (self.tenant.clone(), self.product.clone());
        let (state, now) = self.context.fork();
        let now = if takes_expired { now } else { model::Timestamp::default() };
        let validator = state.validator_of(&self.caller, &tenant, &product).map_err(rejected)?;
        let is_repeated = request_id.as_ref().is_some_and(|id| state.requests.contains(id));
        if !is_repeated
            && self.version.is_none()
            && state.next_validation(&tenant, &product, &validator, now).is_none()
        {
            return Ok(v1::ValidationTask::default());
        }
        let command = ReleaseCommand::Begin {
            tenant,
            product,
            version: self.version.clone(),
            lease_ms: self.lease_ms,
        };
        let run = decide(&self.context, &self.caller, request_id, command).await?.resource;
        // Another runner may have been faster.
        let key = release::run_key(&run).ok().filter(|key| key.release.tenant == self.tenant);
        Ok(key.and_then(|key| task(&self.context.fork().0, &key)).unwrap_or_default())
    }

    /// The next message of a stream.
    async fn wait(&self, opened: Instant) -> Result<v1::ValidationTask, Status> {
        let until = Instant::now() + HEARTBEAT;
        while Instant::now() < until {
            let task = self.take(None, opened.elapsed() > GRACE).await?;
            if !task.run.is_empty() {
                return Ok(task);
            }
            self.context
                .stop
                .run_until_cancelled(sleep(LOOK_EVERY))
                .await
                .ok_or_else(api::status::stopped)?;
        }
        // A node that is cut off learns of no version: its error sends the validator to another one.
        self.context.linearize(self.context.longest()).await?;
        Ok(v1::ValidationTask::default())
    }
}

fn task(state: &State, key: &RunKey) -> Option<v1::ValidationTask> {
    let tenant = &key.release.tenant;
    let stored = state.packages.get(&key.release.package())?;
    let package = package::to_proto(tenant, stored);
    let artifact = |(own, application): (&Application, &v1::Application)| {
        // An application image with only containers is a zip, although its driver is `container`.
        let image = state.images.get(&(tenant.clone(), own.running_image()?))?;
        let parts = image.parts.blobs.iter().map(|blob| blob.digest.to_string()).collect();
        Some(v1::ValidationArtifact {
            application: application.name.clone(),
            driver: application.driver,
            digest: image.digest.to_string(),
            parts,
        })
    };
    let artifacts =
        stored.applications.iter().zip(&package.applications).filter_map(artifact).collect();
    Some(v1::ValidationTask {
        run: key.resource(),
        version: key.release.version.clone(),
        artifacts,
        package: Some(package),
    })
}

impl Validations {
    /// A run of the caller, and the state that has it.
    async fn own_run<T>(
        &self,
        call: &AuthorizedCall<T>,
        resource: &str,
    ) -> Result<(RunKey, Run, State), Status> {
        let key = release::run_key(resource).map_err(rejected)?;
        self.0.context().linearize(call.deadline).await?;
        let (state, _) = self.0.context().fork();
        let validator = state
            .validator_of(&call.caller, &key.release.tenant, &key.release.product)
            .map_err(rejected)?;
        match state.runs.get(&key).filter(|run| run.validator == validator).cloned() {
            Some(run) => Ok((key, run, state)),
            None => Err(rejected(unknown(&Key::Run(key)))),
        }
    }

    /// Rejects a command before any bytes are stored for it.
    fn check(&self, caller: &Caller, command: ReleaseCommand) -> Result<(), Status> {
        let context = self.0.context();
        let (command, rows) = (Command::Release(command.into()), context.config.actors.step_rows);
        // A verdict may reach a whole fleet. It meets earlier steps only after its checks have passed.
        let command = context.ledger.read(|state| state.in_steps(command, rows));
        let outcome = context.dry_run(caller.clone(), &command);
        if outcome.waits_for_work().is_some() {
            return Ok(());
        }
        outcome.result.map(drop).map_err(rejected)
    }
}

#[tonic::async_trait]
impl Service for Validations {
    async fn next(
        &self,
        request: Request<v1::NextValidationRequest>,
    ) -> Answer<v1::ValidationTask> {
        let call = self.0.context().granted_in_tenant(request).await?;
        let request_id = call.request_id(self.0.context(), &call.request.request_id)?;
        TaskRequest::of(self.0.context(), &call)
            .await?
            .take(request_id, true)
            .await
            .map(Response::new)
    }

    type WaitStream = BoxStream<'static, Result<v1::ValidationTask, Status>>;

    async fn wait(&self, request: Request<v1::NextValidationRequest>) -> Answer<Self::WaitStream> {
        let context = self.0.context();
        let call = context.granted_in_tenant(request).await?;
        let request = TaskRequest::of(context, &call).await?;
        context
            .ledger
            .read(|state| state.validator_of(&call.caller, &request.tenant, &request.product))
            .map_err(rejected)?;
        let opened = Instant::now();
        let tasks = stream::unfold(Some(request), move |request| async move {
            let request = request?;
            let task = request.wait(opened).await;
            let goes_on = task.as_ref().is_ok_and(|task| task.run.is_empty());
            Some((task, goes_on.then_some(request)))
        });
        Ok(Response::new(context.while_granted(&call, Box::pin(tasks))))
    }

    type DownloadStream = BoxStream<'static, Result<v1::DownloadChunk, Status>>;

    async fn download(
        &self,
        request: Request<v1::DownloadArtifactRequest>,
    ) -> Answer<Self::DownloadStream> {
        let call = self.0.context().granted_in_tenant(request).await?;
        let (RunKey { release: key, .. }, _, state) =
            self.own_run(&call, &call.request.resource).await?;
        let digests = state.releases.get(&key).into_iter().flat_map(|release| &release.images);
        let images = digests.filter_map(|digest| state.images.get(&(key.tenant.clone(), *digest)));
        let blob = images
            .flat_map(|image| image.blobs())
            .find(|blob| blob.digest.to_string() == call.request.digest);
        let blob = blob.ok_or_else(|| {
            rejected(bad_field(
                "digest",
                format!("{key} has no such part"),
                "use a digest of the task",
            ))
        })?;
        let chunks = self.0.open_parts(&key.tenant, &[blob], call.request.offset).await?;
        Ok(Response::new(self.0.context().while_granted(&call, chunks)))
    }

    async fn upload(&self, request: Request<v1::UploadRunFileRequest>) -> Answer<v1::Outcome> {
        let call = self.0.context().granted_in_tenant(request).await?;
        let v1::UploadRunFileRequest { resource, name, data, offset } = call.request.clone();
        let (key, ..) = self.own_run(&call, &resource).await?;
        if data.is_empty() {
            return Ok(Response::new(v1::Outcome { resource, ..Default::default() }));
        }
        let tenant = key.release.tenant.clone();
        let part = Blob {
            digest: Digest(*artifact::Digest::of(&data).as_bytes()),
            size_bytes: data.len() as u64,
        };
        let command = ReleaseCommand::Append { key, name, offset, part };
        self.check(&call.caller, command.clone())?;
        self.0.keep_bytes(&tenant, &data).await?;
        decide(self.0.context(), &call.caller, None, command).await.map(Response::new)
    }

    async fn report(&self, request: Request<v1::ReportRunRequest>) -> Answer<v1::Run> {
        let call = self.0.context().granted_in_tenant(request).await?;
        let v1::ReportRunRequest { resource, phase, comment, no_logs_reason } =
            call.request.clone();
        let phase = release::phase_from_proto(phase).map_err(rejected)?;
        let (key, run, state) = self.own_run(&call, &resource).await?;
        let mut report = RunReport { phase, comment, no_logs_reason, ..RunReport::default() };
        if phase.is_some_and(RunPhase::is_final) && !run.phase().is_final() {
            self.check(
                &call.caller,
                ReleaseCommand::Report { key: key.clone(), report: report.clone() },
            )?;
            self.0
                .complete_report(&key.release.tenant, &run, state.tests_before(&key), &mut report)
                .await?;
        }
        decide(
            self.0.context(),
            &call.caller,
            None,
            ReleaseCommand::Report { key: key.clone(), report },
        )
        .await?;
        let (state, _) = self.0.context().fork();
        Ok(Response::new(release::run_to_proto(&key, state.runs.get(&key).unwrap_or(&run))))
    }
}
