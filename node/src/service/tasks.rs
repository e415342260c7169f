//! Lists the targets and results of tasks, migrations and databases, and cancels and retries them.

mod input;
mod output;

use super::{ResourceApi, WriteOptions, databases::check_all_clusters};
use api::{
    BoxStream,
    convert::task::{self, state_to_proto},
    reason::bad_field,
    v1::{self, tasks_server::Tasks as Service},
};
use model::{
    Command, Key, Name, State, TaskCommand, TaskKey, TaskOwner, TaskRun, TaskState, TaskTarget,
};
use node_core::{
    access::AuthorizedCall,
    grpc_status::rejected,
    rows::{name_in, unknown},
};
use node_sessions::Sessions;
use std::{cmp::Reverse, collections::BTreeMap};
use tonic::{Request, Response, Status, Streaming};

/// Most bytes of output in one list of results.
const RESULTS_BYTES_MAX: usize = 8 << 20;

pub(crate) struct Tasks(pub(crate) ResourceApi, pub(crate) Sessions);

/// The current state with an owner that exists in it.
struct OwnerState {
    state: State,
    tenant: Name,
    owner: TaskOwner,
    cluster: Option<Name>,
}

impl OwnerState {
    fn targets(&self) -> impl Iterator<Item = (&TaskKey, &TaskTarget)> {
        self.state.targets_of(&self.tenant, &self.owner, self.cluster.as_ref())
    }
}

/// The run that a target's state is about, or the last one of its schedule.
fn newest_run<'a>(state: &'a State, key: &TaskKey, row: &TaskTarget) -> Option<&'a TaskRun> {
    state.task_runs.get(&(key.clone(), row.run))
}

impl Tasks {
    async fn find<T>(
        &self,
        call: &AuthorizedCall<T>,
        resource: &str,
        cluster: Option<&str>,
    ) -> Result<OwnerState, Status> {
        let (tenant, owner) = task::owner(resource).map_err(rejected)?;
        let cluster = cluster.map(|cluster| name_in("cluster", cluster)).transpose()?;
        self.0.context.linearize(call.deadline).await?;
        let state = self.0.context.fork().0;
        let own = api::resource::parse("resource", resource).map_err(rejected)?;
        let mut keys = [own]
            .into_iter()
            .chain(cluster.clone().map(|cluster| Key::Cluster(tenant.clone(), cluster)));
        match keys.find(|key| state.row(key).is_none()) {
            Some(key) => Err(rejected(unknown(&key))),
            None => Ok(OwnerState { state, tenant, owner, cluster }),
        }
    }

    async fn control(
        &self,
        call: &AuthorizedCall<v1::TaskRequest>,
        command: impl FnOnce(Name, TaskOwner) -> TaskCommand,
    ) -> Result<Response<v1::Outcome>, Status> {
        let v1::TaskRequest { resource, validate_only, request_id, .. } = &call.request;
        let (tenant, owner) = task::owner(resource).map_err(rejected)?;
        let (requirement, _) =
            api::access::applying(v1::Kind::Object, resource).map_err(rejected)?;
        call.require_on(&self.0.context, (requirement, Some(&tenant)), resource).await?;
        let command = Command::Task(Box::new(command(tenant, owner)));
        self.0
            .changed(call, Ok(command), WriteOptions { validate_only: *validate_only, request_id })
            .await
    }
}

#[tonic::async_trait]
impl Service for Tasks {
    type ReadOutputStream = BoxStream<'static, Result<v1::LogsChunk, Status>>;

    async fn list_targets(
        &self,
        request: Request<v1::ListTaskTargetsRequest>,
    ) -> Result<Response<v1::ListTaskTargetsResponse>, Status> {
        let call = self.0.context.granted_in_tenant(request).await?;
        let v1::ListTaskTargetsRequest { resource, cluster, page_size, page_token } = &call.request;
        let size = api::page::ParsedPage::read(*page_size, "", "").map_err(rejected)?.size;
        let after = Some(page_token).filter(|token| !token.is_empty()).map(|token| {
            let key = hex::decode(token)
                .ok()
                .and_then(|bytes| serde_json::from_slice::<TaskKey>(&bytes).ok());
            key.ok_or_else(|| {
                rejected(bad_field(
                    "page_token",
                    "the page token is not valid",
                    "begin with the first page",
                ))
            })
        });
        let (after, found) =
            (after.transpose()?, self.find(&call, resource, cluster.as_deref()).await?);
        let mut rows = found.targets().skip_while(|(key, _)| Some(*key) <= after.as_ref());
        let page: Vec<_> = rows.by_ref().take(size).collect();
        let now = self.0.context.clock.now();
        let last = page.last().filter(|_| rows.next().is_some());
        Ok(Response::new(v1::ListTaskTargetsResponse {
            next_page_token: last
                .and_then(|(key, _)| serde_json::to_vec(key).ok())
                .map(hex::encode)
                .unwrap_or_default(),
            targets: page
                .iter()
                .map(|(key, row)| task::target_to_proto(&found.state, key, row, now))
                .collect(),
            revision: found.state.globals.revision.0,
        }))
    }

    async fn list_results(
        &self,
        request: Request<v1::ListTaskResultsRequest>,
    ) -> Result<Response<v1::ListTaskResultsResponse>, Status> {
        let call = self.0.context.granted_in_tenant(request).await?;
        let found =
            self.find(&call, &call.request.resource, call.request.cluster.as_deref()).await?;
        let mut groups: BTreeMap<_, Vec<String>> = BTreeMap::new();
        for (key, row) in found.targets() {
            // A database's change is not done with its setup: its jobs have to run too.
            let is_settled = |run: &&model::TaskRun| {
                row.database_change.is_none() || run.progress.state == row.state
            };
            let result = match newest_run(&found.state, key, row)
                .filter(is_settled)
                .map(|run| &run.progress)
            {
                Some(run) => {
                    (run.state, run.exit_code, &*run.message, &*run.output, run.output_cut)
                }
                None => (row.state, None, &*row.reason, "", false),
            };
            groups.entry(result).or_default().push(key.target());
        }
        let mut groups: Vec<_> = groups.into_iter().collect();
        groups.sort_by_cached_key(|((state, ..), targets)| {
            (*state != TaskState::Succeeded, Reverse(targets.len()), targets.first().cloned())
        });
        let mut bytes = 0;
        // From the end, so that failures keep their output.
        let results = groups.into_iter().rev().map(
            |((state, exit_code, message, output, is_cut), targets)| {
                bytes += output.len();
                let kept = if bytes > RESULTS_BYTES_MAX { "" } else { output };
                let (message, output_cut) =
                    (message.to_owned(), is_cut || kept.len() < output.len());
                v1::TaskResult {
                    targets,
                    state: state_to_proto(state),
                    exit_code,
                    message,
                    output: kept.to_owned(),
                    output_cut,
                }
            },
        );
        let mut results: Vec<_> = results.collect();
        results.reverse();
        Ok(Response::new(v1::ListTaskResultsResponse {
            results,
            revision: found.state.globals.revision.0,
        }))
    }

    async fn read_output(
        &self,
        request: Request<v1::ReadTaskOutputRequest>,
    ) -> Result<Response<Self::ReadOutputStream>, Status> {
        let mut call = self.0.context.granted_in_tenant(request).await?;
        let found = self.find(&call, &call.request.resource, None).await?;
        let masked = super::logs::needs_mask(&self.0.context, &mut call);
        let chunks = output::read(self.1.clone(), &found, &call.request, masked)?;
        Ok(Response::new(self.0.context.while_granted(&call, chunks)))
    }

    async fn cancel(
        &self,
        request: Request<v1::TaskRequest>,
    ) -> Result<Response<v1::Outcome>, Status> {
        let call = self.0.context.granted_in_tenant(request).await?;
        check_all_clusters(call.request.cluster.as_deref())?;
        self.control(&call, |tenant, owner| TaskCommand::Cancel { tenant, owner }).await
    }

    async fn repeat_migrations(
        &self,
        request: Request<v1::RepeatMigrationsRequest>,
    ) -> Result<Response<v1::Outcome>, Status> {
        let call = self.0.context.granted_in_tenant(request).await?;
        let v1::RepeatMigrationsRequest { resource, cluster, migration, validate_only, request_id } =
            &call.request;
        let (tenant, TaskOwner::Deployment(deployment)) =
            task::owner(resource).map_err(rejected)?
        else {
            return Err(rejected(bad_field(
                "resource",
                "only deployments have migrations",
                "name a deployment",
            )));
        };
        let name = |field, text: &Option<String>| {
            text.as_deref().map(|text| name_in(field, text)).transpose()
        };
        let (cluster, migration) = (name("cluster", cluster)?, name("migration", migration)?);
        let command =
            Command::Task(Box::new(TaskCommand::Repeat { tenant, deployment, cluster, migration }));
        self.0
            .changed(&call, Ok(command), WriteOptions { validate_only: *validate_only, request_id })
            .await
    }

    async fn send_input(
        &self,
        request: Request<Streaming<v1::TaskInput>>,
    ) -> Result<Response<v1::Outcome>, Status> {
        let (call, further) = self.0.context.granted_by_first(request).await?;
        let found = self.find(&call, &call.request.resource, None).await?;
        input::send(&self.1, (&call, further), &found).await.map(Response::new)
    }

    async fn retry(
        &self,
        request: Request<v1::TaskRequest>,
    ) -> Result<Response<v1::Outcome>, Status> {
        let call = self.0.context.granted_in_tenant(request).await?;
        let cluster = call
            .request
            .cluster
            .as_deref()
            .map(|cluster| name_in("cluster", cluster))
            .transpose()?;
        self.control(&call, |tenant, owner| TaskCommand::Retry { tenant, owner, cluster }).await
    }
}
