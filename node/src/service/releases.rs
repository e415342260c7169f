//! Releases: their submission, the decisions about them, and their runs.

pub(crate) mod automatic;
mod warnings;

use crate::{
    changes::{ATTEMPTS_MAX, attempt_id},
    keys::statement::Statement,
    service::{ResourceApi, WriteOptions, tenant_of},
};
use api::{
    BoxStream,
    convert::{self, release},
    reason::bad_field,
    v1::{self, releases_server::Releases as Service},
};
use consensus::Ledger;
use identity::ApiToken;
use model::{
    Command, Key, ObjectKind, Rejection, ReleaseCommand, ReleaseKey, Revision, Run, RunKey,
    Timestamp, rejection::Code,
};
use node_core::{
    access::AuthorizedCall,
    consistency::ReadRequest,
    grpc_status,
    grpc_status::rejected,
    page::{Page, PageRequest},
    rows::{name_in, unknown},
};
use node_registry::Artifacts;
use tonic::{Request, Response, Status};

type Answer<M> = Result<Response<M>, Status>;

/// The service.
pub(crate) struct Releases(pub(crate) ResourceApi, pub(crate) Artifacts);

impl Releases {
    async fn change<T: api::json::Message>(
        &self,
        call: &AuthorizedCall<T>,
        command: ReleaseCommand,
        validate_only: bool,
        request_id: &str,
    ) -> Answer<v1::Outcome> {
        self.0
            .changed(
                call,
                Ok(Command::Release(command.into())),
                WriteOptions { validate_only, request_id },
            )
            .await
    }

    /// The release of a decision, its present revision, and the signed statement.
    async fn sign(
        &self,
        call: &AuthorizedCall<v1::DecideReleaseRequest>,
        decision: &str,
    ) -> Result<(ReleaseKey, Revision, String), Status> {
        let context = &self.0.context;
        let key = release::key(&call.request.resource).map_err(rejected)?;
        context.linearize(call.deadline).await?;
        let (state, at) = context.fork();
        let statement =
            Statement { key: &key, decision, by: &call.caller, reason: &call.request.reason, at };
        let statement = statement.signed(&state, &context.authority)?;
        let seen = state.releases.get(&key).map(|release| release.revision).unwrap_or_default();
        Ok((key, seen, statement))
    }

    /// A run that `tenant` may read, and the present time.
    async fn visible_run<T>(
        &self,
        call: &AuthorizedCall<T>,
        tenant: &str,
        resource: &str,
    ) -> Result<(RunKey, Run, Timestamp), Status> {
        let (tenant, key) =
            (name_in("tenant", tenant)?, release::run_key(resource).map_err(rejected)?);
        self.0.context.linearize(call.deadline).await?;
        let (state, now) = self.0.context.fork();
        match state.runs.get(&key).filter(|_| state.may_follow(&tenant, &key.release)) {
            Some(run) => Ok((key, run.clone(), now)),
            None => Err(rejected(unknown(&Key::Run(key)))),
        }
    }
}

#[tonic::async_trait]
impl Service for Releases {
    async fn get(&self, request: Request<v1::GetRequest>) -> Answer<v1::Release> {
        let context = &self.0.context;
        let call = context.granted_in_tenant(request).await?;
        let key = release::key(&call.request.resource).map_err(rejected)?;
        let (state, now) = context.fork_for(&call, call.request.consistency()?).await?;
        let Some(row) = state.releases.get(&key) else {
            let blocked = warnings::not_received(&state, &key.tenant, Some(&key.product));
            let blocked = blocked.into_iter().find(|blocker| blocker.resource == key.resource());
            let missing = unknown(&Key::Release(key));
            return Err(rejected(Rejection {
                remedy: blocked.map_or(missing.remedy.clone(), |blocker| blocker.message),
                ..missing
            }));
        };
        let statements = [&row.owner, &key.tenant].into_iter().filter_map(|tenant| {
            let statement = &state.same_release(&key, tenant)?.statement;
            (!statement.is_empty()).then(|| (tenant.to_string(), statement.clone()))
        });
        Ok(Response::new(v1::Release {
            statements: statements.collect(),
            ..release::with_progress(&state, &key, row, now)
        }))
    }

    async fn list(
        &self,
        request: Request<v1::ListReleasesRequest>,
    ) -> Answer<v1::ListReleasesResponse> {
        let call = self.0.context.granted_in_tenant(request).await?;
        let v1::ListReleasesRequest { tenant, page_size, page_token, product, .. } = &call.request;
        let wanted = PageRequest {
            size: *page_size,
            token: page_token,
            filter: format!("releases {tenant} {product}"),
        };
        let product = (!product.is_empty()).then(|| name_in("product", product)).transpose()?;
        let (consistency, clock) = (call.request.consistency()?, self.0.context.clock.now());
        let mut warnings = Vec::new();
        let page = self.0.list(&call, wanted, consistency, |state, after| {
            let (tenant, now) =
                (tenant_of(state, tenant)?, consistency.now(state, state.time_at(clock)));
            if after.is_none() {
                warnings = warnings::not_received(state, &tenant, product.as_ref());
            }
            let rows = state.releases_of(&tenant, product.as_ref());
            let rows = rows
                .filter(move |(key, _)| !matches!(after, Some(Key::Release(last)) if *key <= last));
            Ok(Box::new(rows.map(move |(key, row)| {
                (Key::Release(key.clone()), release::with_progress(state, key, row, now))
            })))
        });
        let Page { rows: releases, next: next_page_token, revision } = page.await?;
        Ok(Response::new(v1::ListReleasesResponse {
            releases,
            next_page_token,
            revision,
            warnings,
        }))
    }

    async fn submit(&self, request: Request<v1::SubmitReleaseRequest>) -> Answer<v1::Outcome> {
        let call = self.0.context.granted_in_tenant(request).await?;
        let v1::SubmitReleaseRequest { resource, from_versions, validate_only, request_id } =
            call.request.clone();
        let key = release::key(&resource).map_err(rejected)?;
        self.change(
            &call,
            ReleaseCommand::Submit { key, from_versions },
            validate_only,
            &request_id,
        )
        .await
    }

    async fn retry(&self, request: Request<v1::RetryValidationRequest>) -> Answer<v1::Outcome> {
        let call = self.0.context.granted_in_tenant(request).await?;
        let asked = &call.request;
        let key = release::key(&asked.resource).map_err(rejected)?;
        let command =
            ReleaseCommand::Retry { key, validator: name_in("validator", &asked.validator)? };
        self.change(&call, command, asked.validate_only, &asked.request_id).await
    }

    async fn certify(&self, request: Request<v1::DecideReleaseRequest>) -> Answer<v1::Outcome> {
        let call = self.0.context.granted_in_tenant(request).await?;
        let (context, asked) = (&self.0.context, &call.request);
        let (first, mut attempt) = (call.request_id(context, &asked.request_id)?, 0);
        // Any news of the release outdates the statement, such as the certification by another tenant. The caller
        // named no revision, so the statement is made again.
        loop {
            let (key, seen, statement) = self.sign(&call, "certified").await?;
            let warnings = context.ledger.read(|state| warnings::failed_tests(state, &key));
            let (reason, overrides) = (asked.reason.clone(), asked.overrides);
            let command = ReleaseCommand::Certify { key, reason, overrides, seen, statement };
            let (command, id) =
                (Command::Release(command.into()), attempt_id(first.as_ref(), attempt));
            let (outcome, forecast) =
                self.0.change_with_id(&call, command, asked.validate_only, id).await?;
            attempt += 1;
            let is_outdated = |rejection: &Rejection| rejection.code == Code::Conflict.as_str();
            if attempt == ATTEMPTS_MAX || !outcome.result.as_ref().is_err_and(is_outdated) {
                let answer = convert::outcome::outcome(&outcome);
                let answer = answer.map_err(|rejection| grpc_status::of_decision(&rejection))?;
                return Ok(Response::new(v1::Outcome { warnings, forecast, ..answer }));
            }
        }
    }

    async fn revoke(&self, request: Request<v1::DecideReleaseRequest>) -> Answer<v1::Outcome> {
        let call = self.0.context.granted_in_tenant(request).await?;
        let asked = &call.request;
        let (key, _, statement) = self.sign(&call, "revoked").await?;
        let command = ReleaseCommand::Revoke { key, reason: asked.reason.clone(), statement };
        self.change(&call, command, asked.validate_only, &asked.request_id).await
    }

    async fn retire(&self, request: Request<v1::DecideReleaseRequest>) -> Answer<v1::Outcome> {
        let call = self.0.context.granted_in_tenant(request).await?;
        let asked = &call.request;
        let key = release::key(&asked.resource).map_err(rejected)?;
        let command = ReleaseCommand::Retire { key, reason: asked.reason.clone() };
        self.change(&call, command, asked.validate_only, &asked.request_id).await
    }

    async fn issue_token(
        &self,
        request: Request<v1::IssueTokenRequest>,
    ) -> Answer<v1::CreateTokenResponse> {
        let context = &self.0.context;
        let call = context.granted_in_tenant(request).await?;
        let key = api::resource::parse("resource", &call.request.resource).map_err(rejected)?;
        let Key::Object(tenant, ObjectKind::Validator, validator) = key else {
            return Err(rejected(bad_field(
                "resource",
                "the resource is not a validator",
                "write it like tenants/acme/validators/ci",
            )));
        };
        let token = ApiToken::generate(&*context.entropy)
            .map_err(|error| Status::internal(error.to_string()))?;
        let ttl_ms = Some(call.request.ttl_ms)
            .filter(|ms| *ms > 0)
            .unwrap_or(context.config.server.api_token_ttl_ms);
        let (id, expires_at) = (name_in("token", token.id())?, context.fork().1.plus_ms(ttl_ms));
        let command = ReleaseCommand::IssueToken {
            tenant,
            validator,
            id,
            secret_hash: token.hash().to_string(),
            expires_at,
        };
        let resource = self.change(&call, command, false, "").await?.into_inner().resource;
        Ok(Response::new(v1::CreateTokenResponse {
            token: token.to_string(),
            resource,
            expires_at: convert::time_to_proto(expires_at),
        }))
    }

    async fn get_run(&self, request: Request<v1::GetRunRequest>) -> Answer<v1::Run> {
        let call = self.0.context.granted_in_tenant(request).await?;
        let (key, run, now) =
            self.visible_run(&call, &call.request.tenant, &call.request.resource).await?;
        let mut found = release::run_to_proto(&key, &run);
        found.phase = release::phase_to_proto(run.phase_at(now));
        if let Some(list) = run.tests.and_then(|tests| tests.list).filter(|_| call.request.cases) {
            let (cases, _turn) = self.1.test_cases(&key.release.tenant, list).await?;
            found.cases.extend(cases.into_iter().map(|case| v1::TestCase {
                name: case.name,
                status: format!("{:?}", case.status).to_lowercase(),
                change: format!("{:?}", case.change).to_lowercase(),
                message: case.message,
            }));
        }
        Ok(Response::new(found))
    }

    type ReadFileStream = BoxStream<'static, Result<v1::DownloadChunk, Status>>;

    async fn read_file(
        &self,
        request: Request<v1::ReadRunFileRequest>,
    ) -> Answer<Self::ReadFileStream> {
        let call = self.0.context.granted_in_tenant(request).await?;
        let v1::ReadRunFileRequest { tenant, resource, name, offset } = &call.request;
        let (key, run, _) = self.visible_run(&call, tenant, resource).await?;
        let missing = || {
            rejected(bad_field(
                "name",
                "the run has no such file",
                "see its files with `muster release results`",
            ))
        };
        let chunks = self
            .1
            .open_parts(
                &key.release.tenant,
                &run.files.get(name).ok_or_else(missing)?.parts,
                *offset,
            )
            .await?;
        Ok(Response::new(self.0.context.while_granted(&call, chunks)))
    }
}
