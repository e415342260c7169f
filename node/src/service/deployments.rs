//! Deployments, their status by cluster, and rollback.

use crate::{
    changes::{ChangeApplier, DraftRequest, compose_files, required},
    service::{ResourceApi, Rows, WriteOptions, is_small, page_request, tenant_of},
};
use api::{
    convert::{
        self,
        computed::add_deletion,
        deployment::{add_shown, add_upcoming},
        draft,
    },
    selector::Selector,
    v1::{self, deployments_server::Deployments as Service, document::Draft, resource::Resource},
};
use model::{Key, Rejection, State, Timestamp};
use node_core::{
    audit::Entry,
    consistency::ReadRequest,
    grpc_status,
    page::{Page, PageRequest},
    rows::{deployment_named, first_name, of_tenant, unknown},
};
use node_fleet::{FleetView, rollback};
use std::ops::Bound::{Excluded, Included, Unbounded};
use tonic::{Request, Response, Status};

/// The service.
pub(crate) struct Deployments(pub(crate) ResourceApi, pub(crate) ChangeApplier);

#[tonic::async_trait]
impl Service for Deployments {
    async fn get(
        &self,
        request: Request<v1::GetRequest>,
    ) -> Result<Response<v1::Deployment>, Status> {
        let call = self.0.context.granted_within_limits(request).await?;
        let (found, state, now) = self.0.get_with_state(&call, v1::Kind::Deployment).await?;
        let Resource::Deployment(mut found) = found else {
            return Err(Status::internal("unexpected kind of resource"));
        };
        let key = api::resource::parse("resource", &call.request.resource);
        let state = match &key {
            Ok(Key::Deployment(tenant, name)) => self.0.context.for_verdict(state, tenant, name),
            _ => state,
        };
        let is_past = call.request.consistency()?.is_past();
        let outage_end =
            node_sessions::recent_outage_end(&self.0.context, &state, now).filter(|_| !is_past);
        let change = call.request.change.clone().unwrap_or_default();
        let (small, state) = (is_small(&state), Box::new(state));
        let complete = move || {
            if let Ok(Key::Deployment(tenant, name)) = key {
                add_upcoming(&mut found.status, &state.upcoming(&tenant).of(&name, None), now);
                let earlier = state.running_earlier(&tenant, &name, None);
                add_shown(&mut found.status, &mut found.counts, earlier);
                let view = FleetView::new(&state, &tenant, now);
                let row = state.deployment(&tenant, &name);
                if let Some(row) = row {
                    view.hide_waves(row, &mut found);
                }
                found.progress = row.map(|row| view.judge(row, outage_end, &change));
            }
            found
        };
        self.0.walk(&call, small, Box::new(complete)).await.map(Response::new)
    }

    async fn list(
        &self,
        request: Request<v1::ListRequest>,
    ) -> Result<Response<v1::ListDeploymentsResponse>, Status> {
        let call = self.0.context.granted_within_limits(request).await?;
        let (asked, now) = (call.request.clone(), self.0.context.clock.now());
        let (wanted, consistency) =
            (page_request("deployments", &call.request), asked.consistency()?);
        let page = self.0.list_in_fleet(&call, wanted, consistency, move |state, after| {
            let now = consistency.now(state, now);
            let tenant = tenant_of(state, &asked.tenant)?;
            let selector = Selector::parse(&asked.selector)?;
            let rows = of_tenant(&state.deployments, &tenant, after);
            let rows = rows.filter(move |(_, row)| selector.matches(&row.meta.labels));
            let upcoming = state.upcoming(&tenant);
            Ok(Box::new(rows.map(move |((tenant, name), row)| {
                let key = Key::Deployment(tenant.clone(), name.clone());
                let mut message = convert::deployment::to_proto(tenant, row);
                FleetView::new(state, tenant, now).hide_waves(row, &mut message);
                add_upcoming(&mut message.status, &upcoming.of(name, None), now);
                add_deletion(state, &key, message.meta.as_ref(), &mut message.status);
                add_shown(
                    &mut message.status,
                    &mut message.counts,
                    state.running_earlier(tenant, name, None),
                );
                (key, message)
            })))
        });
        let Page { rows: deployments, next: next_page_token, revision } = page.await?;
        Ok(Response::new(v1::ListDeploymentsResponse { deployments, next_page_token, revision }))
    }

    async fn list_clusters(
        &self,
        request: Request<v1::ListDeploymentClustersRequest>,
    ) -> Result<Response<v1::ListDeploymentClustersResponse>, Status> {
        let call = self.0.context.granted_within_limits(request).await?;
        let v1::ListDeploymentClustersRequest { resource, page_size, page_token, .. } =
            &call.request;
        let filter = format!("deployment_clusters {resource}");
        let wanted = PageRequest { size: *page_size, token: page_token, filter };
        let (consistency, now) = (call.request.consistency()?, self.0.context.clock.now());
        let resource = resource.clone();
        let page = self.0.list_in_fleet(&call, wanted, consistency, move |state, after| {
            parts(state, &resource, after, consistency.now(state, now))
        });
        let Page { rows: deployment_clusters, next: next_page_token, revision } = page.await?;
        Ok(Response::new(v1::ListDeploymentClustersResponse {
            deployment_clusters,
            next_page_token,
            revision,
        }))
    }

    async fn apply(
        &self,
        request: Request<v1::ApplyDeploymentRequest>,
    ) -> Result<Response<v1::Outcome>, Status> {
        let call = self.0.context.granted_in_tenant(request).await?;
        let v1::ApplyDeploymentRequest { deployment, validate_only, request_id, allow_removal } =
            &call.request;
        let documents = [v1::Document { draft: deployment.clone().map(Draft::Deployment) }];
        let command = draft::command(documents[0].clone());
        let drafts = DraftRequest {
            documents: &documents,
            validate_only: *validate_only,
            request_id,
            allow_removal,
            ..DraftRequest::default()
        };
        if command.is_ok()
            && let Some(outcome) = self.1.apply_one_with_passwords(&call, drafts).await?
        {
            return Ok(Response::new(outcome));
        }
        let options = WriteOptions { validate_only: *validate_only, request_id };
        self.0.check_consent(&call, &command, allow_removal, &options).await?;
        self.0.changed(&call, command, options).await
    }

    async fn deploy(
        &self,
        request: Request<v1::DeployRequest>,
    ) -> Result<Response<v1::ApplyResponse>, Status> {
        let call = self.0.context.granted_within_limits(request).await?;
        Box::pin(self.1.deploy(call)).await.map(Response::new)
    }

    async fn get_compose_files(
        &self,
        request: Request<v1::GetComposeFilesRequest>,
    ) -> Result<Response<v1::ComposeFiles>, Status> {
        let call = self.0.context.granted_in_tenant(request).await?;
        self.0.context.linearize(call.deadline).await?;
        let (context, asked) = (self.0.context.clone(), call.request.clone());
        let read = move || {
            let (state, _) = context.fork();
            let (tenant, name) = deployment_named(&state, &asked.resource)?;
            let missing = || unknown(&Key::Deployment(tenant.clone(), name.clone()));
            let row = state.deployment(&tenant, &name).ok_or_else(missing)?;
            compose_files(&context, &state, (&tenant, row), asked.generation)
        };
        let files = self.0.context.plan(&call, read).await?.0.map_err(grpc_status::rejected)?;
        if !files.files.is_empty() {
            let entry = Entry::new("call.Deployments.GetComposeFiles", &call.request.resource);
            node_core::audit::note(&self.0.context, &call.caller, entry);
        }
        Ok(Response::new(files))
    }

    async fn scale(
        &self,
        request: Request<v1::ScaleRequest>,
    ) -> Result<Response<v1::ApplyResponse>, Status> {
        self.1.scale(self.0.context.granted_in_tenant(request).await?).await.map(Response::new)
    }

    async fn delete(
        &self,
        request: Request<v1::DeleteRequest>,
    ) -> Result<Response<v1::Outcome>, Status> {
        let call = self.0.context.granted_in_tenant(request).await?;
        self.0.deleted(&call, v1::Kind::Deployment).await
    }

    async fn rollback(
        &self,
        request: Request<v1::RollbackDeploymentRequest>,
    ) -> Result<Response<v1::Outcome>, Status> {
        let call = self.0.context.granted_within_limits(request).await?;
        self.0.context.linearize(call.deadline).await?;
        let v1::RollbackDeploymentRequest { resource, validate_only, request_id, .. } =
            &call.request;
        self.1.check_deployment(&call, resource.rsplit('/').next().unwrap_or_default()).await?;
        let (before, _) = self.0.context.fork();
        let (command, mut after) = (self.1.rollback_command(&call, &before), before.clone());
        // The first try of this request may have left no generation to return to.
        if command.is_err()
            && !validate_only
            && let Some(id) = call.request_id(&self.0.context, request_id)?
            && let Some(first) = before.answer_to(&id)
        {
            let answer = convert::outcome::outcome(&first).map(Response::new);
            return answer.map_err(|rejection| grpc_status::of_decision(&rejection));
        }
        self.1.check_command(&call, &command, request_id).await?;
        if let Ok(command) = command.clone() {
            let (context, caller) = (self.0.context.clone(), call.caller.clone());
            let is_costly = before.is_costly(&command) || context.needs_steps(&before, &command);
            let trial = move || {
                context.try_on(&mut after, caller, &command, &Default::default());
                after
            };
            after = if is_costly { self.0.context.plan(&call, trial).await?.0 } else { trial() };
        }
        let named = deployment_named(&before, &call.request.resource);
        let options = WriteOptions { validate_only: *validate_only, request_id };
        let mut outcome = self.0.changed(&call, command, options).await?.into_inner();
        let Ok((tenant, name)) = named else { return Ok(Response::new(outcome)) };
        let revision = before.globals.revision.0;
        // With data it is a batch, whose answer names no resource.
        outcome.resource = format!("tenants/{tenant}/deployments/{name}");
        if call.limits(&before).is_none() {
            outcome.warnings = required::of_rollback(&before, &after, (&tenant, &name));
        }
        outcome.warnings.extend(crate::changes::drift::warning(&before, &call.request.resource));
        // A repeated request gets its first answer, and the state has its effect already.
        if (*validate_only || outcome.revision > revision)
            && let Some((result, warnings)) =
                rollback::effect(&before, &tenant, &name, &call.request)
        {
            outcome.rollback = Some(result);
            outcome.warnings.extend(warnings);
        }
        if *validate_only {
            // The target was chosen at this revision, so the guard of the plan has to begin there.
            outcome.revision = revision;
            let states = Box::new([before, after]);
            outcome.changes = self.1.changed_fields(&call, states, (tenant, name)).await?;
        }
        Ok(Response::new(outcome))
    }

    async fn pause_rollout(
        &self,
        request: Request<v1::PauseRolloutRequest>,
    ) -> Result<Response<v1::Outcome>, Status> {
        let call = self.0.context.granted_within_limits(request).await?;
        let command = convert::command::pause_rollout(&call.request);
        let v1::PauseRolloutRequest { validate_only, request_id, .. } = &call.request;
        self.1.check_command(&call, &command, request_id).await?;
        self.0
            .changed(&call, command, WriteOptions { validate_only: *validate_only, request_id })
            .await
    }

    async fn promote(
        &self,
        request: Request<v1::PromoteRequest>,
    ) -> Result<Response<v1::Outcome>, Status> {
        let call = self.0.context.granted_within_limits(request).await?;
        let command = convert::command::promote(&call.request);
        let v1::PromoteRequest { validate_only, request_id, .. } = &call.request;
        self.1.check_command(&call, &command, request_id).await?;
        let options = WriteOptions { validate_only: *validate_only, request_id };
        self.0.changed(&call, command, options).await
    }

    async fn pin(&self, request: Request<v1::PinRequest>) -> Result<Response<v1::Outcome>, Status> {
        let call = self.0.context.granted_in_tenant(request).await?;
        self.0.context.linearize(call.deadline).await?;
        let v1::PinRequest { resource, validate_only, request_id, .. } = &call.request;
        let (before, _) = self.0.context.fork();
        let command = rollback::pin(&before, &call.request);
        // The first try of this request may have used up the copy of the data.
        if command.is_err()
            && !validate_only
            && let Some(id) = call.request_id(&self.0.context, request_id)?
            && let Some(first) = before.answer_to(&id)
        {
            let answer = convert::outcome::outcome(&first).map(Response::new);
            return answer.map_err(|rejection| grpc_status::of_decision(&rejection));
        }
        let options = WriteOptions { validate_only: *validate_only, request_id };
        let mut outcome = self.0.changed(&call, command, options).await?.into_inner();
        // With data it is a batch, whose answer names no resource.
        outcome.resource.clone_from(resource);
        if let Some((result, warnings)) = rollback::effect_of_pin(&before, &call.request) {
            outcome.rollback = Some(result);
            outcome.warnings.extend(warnings);
        }
        if *validate_only {
            outcome.revision = before.globals.revision.0;
        }
        Ok(Response::new(outcome))
    }

    async fn unpin(
        &self,
        request: Request<v1::UnpinRequest>,
    ) -> Result<Response<v1::Outcome>, Status> {
        let call = self.0.context.granted_in_tenant(request).await?;
        self.0.context.linearize(call.deadline).await?;
        let command = rollback::unpin(&self.0.context.fork().0, &call.request);
        let v1::UnpinRequest { validate_only, request_id, .. } = &call.request;
        let options = WriteOptions { validate_only: *validate_only, request_id };
        self.0.changed(&call, command, options).await
    }

    async fn accept_backup(
        &self,
        request: Request<v1::AcceptBackupRequest>,
    ) -> Result<Response<v1::Outcome>, Status> {
        let call = self.0.context.granted_in_tenant(request).await?;
        let command = convert::command::accept_backup(&call.request);
        let v1::AcceptBackupRequest { validate_only, request_id, .. } = &call.request;
        let options = WriteOptions { validate_only: *validate_only, request_id };
        self.0.changed(&call, command, options).await
    }

    async fn retry(
        &self,
        request: Request<v1::RetryDeploymentRequest>,
    ) -> Result<Response<v1::Outcome>, Status> {
        let call = self.0.context.granted_within_limits(request).await?;
        let command = convert::command::retry_deployment(&call.request);
        let v1::RetryDeploymentRequest { validate_only, request_id, .. } = &call.request;
        self.1.check_command(&call, &command, request_id).await?;
        self.0
            .changed(&call, command, WriteOptions { validate_only: *validate_only, request_id })
            .await
    }
}

/// The status of one deployment by cluster.
fn parts<'a>(
    state: &'a State,
    resource: &str,
    after: Option<&Key>,
    now: Timestamp,
) -> Result<Rows<'a, v1::DeploymentCluster>, Rejection> {
    let (tenant, name) = deployment_named(state, resource)?;
    let upcoming = state.upcoming(&tenant);
    let from = match after {
        Some(Key::DeploymentCluster(tenant, name, cluster)) => {
            Excluded((tenant.clone(), name.clone(), cluster.clone()))
        }
        _ => Included((tenant.clone(), name.clone(), first_name(&tenant))),
    };
    let rows = state.deployment_clusters.range((from, Unbounded));
    let own = rows.take_while(move |((of, part_of, _), _)| *of == tenant && *part_of == name);
    Ok(Box::new(own.map(move |((tenant, name, cluster), row)| {
        let key = Key::DeploymentCluster(tenant.clone(), name.clone(), cluster.clone());
        let mut message = convert::deployment::part_to_proto(tenant, name, cluster, row);
        if FleetView::new(state, tenant, now).is_partial(name) {
            message.wave = 0;
        }
        if let Some(deployment) = state.deployment(tenant, name) {
            message.generation = deployment.spec_at(deployment.revision_on(row)).0;
            message.pin = convert::deployment::pin_to_proto(deployment, cluster);
        }
        add_upcoming(&mut message.status, &upcoming.of(name, Some(cluster)), now);
        let at = (tenant.clone(), name.clone(), cluster.clone());
        message.images = state.transfer_to(&at).map(|(ready, cost)| v1::ImageTransfer {
            ready,
            sent_bytes: cost.sent_bytes,
            saved_bytes: cost.saved_bytes,
            whole_layer_reason: cost.whole.map_or("", model::WholeLayer::text).to_owned(),
        });
        if let Some(status) = &mut message.status {
            status.text = state.with_download(&at, row, std::mem::take(&mut status.text));
        }
        let is_ending = message.state == i32::from(v1::DeploymentState::Terminating);
        let remaining = is_ending.then(|| state.remaining_jobs(&key)).flatten();
        if let (Some(status), Some(remaining)) = (&mut message.status, remaining) {
            (status.text, status.waits_for_lost_hosts) = (remaining.text, remaining.has_lost_hosts);
        }
        add_shown(
            &mut message.status,
            &mut message.counts,
            state.running_earlier(tenant, name, Some(cluster)),
        );
        (key, message)
    })))
}
