//! Hosts: the edge machines in the state.

mod theft;

use crate::service::{ResourceApi, WriteOptions, page_request, tenant_of};
use api::{
    convert::{self, draft},
    selector::Selector,
    status::ClientError,
    v1::{self, document::Draft, hosts_server::Hosts as Service, resource::Resource},
};
use consensus::Ledger;
use model::{Command, Component, Key, State, rejection::Code};
use node_core::{
    consistency::{Consistency, ReadRequest},
    grpc_status,
    page::Page,
    rows::of_tenant,
};
use node_sessions::Sessions;
use tonic::{Request, Response, Status};

/// The service. The sessions know machines that are no part of the state.
pub(crate) struct Hosts(pub(crate) ResourceApi, pub(crate) Sessions);

/// Warns if a declaration of loss ends the wait for a `stop` job.
fn still_runs(state: &State, command: &Command) -> Option<v1::Warning> {
    let Command::DeclareHostLost { tenant, host, lost: true } = command else { return None };
    state.next_stop_wait(tenant, host).map(|_| v1::Warning {
        resource: format!("tenants/{tenant}/hosts/{host}"),
        code: "MAY_STILL_RUN".to_owned(),
        message: format!(
            "host {host} may still run `stop` jobs because of stopAfter; unless the machine is off, \
             they run twice when another host starts them"
        ),
    })
}

/// Warns if a declaration of loss concerns data that has a backup.
fn has_backups(state: &State, command: &Command) -> Option<v1::Warning> {
    let Command::DeclareHostLost { tenant, host, lost: true } = command else { return None };
    let mut records = state
        .volumes_on(tenant, host)
        .filter_map(|(key, _)| state.backups.get(&model::BackupKey::of(key)));
    records.any(|record| record.newest.is_some()).then(|| v1::Warning {
        resource: format!("tenants/{tenant}/hosts/{host}"),
        code: "HAS_BACKUPS".to_owned(),
        message: format!(
            "this restores no data, although host {host} has backups: `muster host replace {host}` does"
        ),
    })
}

impl Hosts {
    /// Adds the problems of a connected host to its status: those that its agent reports, and
    /// another machine with a copy of the agent's folder. Only the sessions of the present know of that.
    fn add_problems(&self, host: &mut v1::Host, consistency: Consistency) {
        let contact = host.contact.as_ref().map(v1::Contact::state);
        let resource = host.meta.as_ref().map(|meta| api::resource::parse("", &meta.resource));
        let (Some(v1::ContactState::Connected), Some(Ok(Key::Host(tenant, name)))) =
            (contact, resource)
        else {
            return;
        };
        let components = host.facts.iter().flat_map(|facts| &facts.components);
        let reported = components.filter(|component| component.kind == Component::PROBLEM);
        let mut problems: Vec<String> = reported.map(|component| component.name.clone()).collect();
        let copy = self.1.machine_with_copy(&(tenant, name)).filter(|_| !consistency.is_past());
        problems.extend(copy.map(|machine| {
            format!("another machine ({machine}) runs a copy of its agent's folder")
        }));
        if let Some(status) = host.status.as_mut().filter(|_| !problems.is_empty()) {
            status.set_indicator(v1::Indicator::Error);
            status.text = format!("{}; {}", status.text, problems.join("; "));
        }
    }

    /// Replaces the remedy for a host that cannot be declared lost yet: a dead machine stays in
    /// contact until its lease has ended.
    fn explain_contact(&self, status: Status, is_distrusted: bool) -> Status {
        let (code, error) = (Code::HostConnected, ClientError::from(status.clone()));
        if error.reason != code.as_str() {
            return status;
        }
        let context = &self.0.context;
        let seconds =
            context.ledger.read(|state| context.config.lease.lost_after_ms(state)).div_ceil(1_000);
        let mut rejection = code.reject(error.message).at(error.field);
        rejection.remedy = format!(
            "if the machine is dead, wait until `muster get hosts` says LOST, at most {seconds} s after its end, \
             and repeat the command; if it is alive, cordon or delete the host instead"
        );
        if is_distrusted {
            rejection.remedy = format!(
                "the lease of the distrusted machine ends within {seconds} s: repeat the command then"
            );
        }
        grpc_status::of_decision(&rejection)
    }
}

#[tonic::async_trait]
impl Service for Hosts {
    async fn get(&self, request: Request<v1::GetRequest>) -> Result<Response<v1::Host>, Status> {
        let call = self.0.context.granted_within_limits(request).await?;
        match self.0.get(&call, v1::Kind::Host).await? {
            Resource::Host(mut found) => {
                self.add_problems(&mut found, call.request.consistency()?);
                Ok(Response::new(found))
            }
            _ => Err(Status::internal("unexpected kind of resource")),
        }
    }

    async fn list(
        &self,
        request: Request<v1::ListRequest>,
    ) -> Result<Response<v1::ListHostsResponse>, Status> {
        let call = self.0.context.granted_within_limits(request).await?;
        let asked = call.request.clone();
        let (wanted, consistency) = (page_request("hosts", &call.request), asked.consistency()?);
        let page = self.0.list_in_fleet(&call, wanted, consistency, move |state, after| {
            let tenant = tenant_of(state, &asked.tenant)?;
            let selector = Selector::parse(&asked.selector)?;
            let rows = of_tenant(&state.hosts, &tenant, after);
            let rows = rows.filter(move |(_, row)| selector.matches_by(|key| row.label(key)));
            Ok(Box::new(rows.map(move |((tenant, name), row)| {
                let key = Key::Host(tenant.clone(), name.clone());
                let mut message = convert::host::to_proto(tenant, row);
                convert::computed::add_to_host(state, &key, &mut message);
                (key, message)
            })))
        });
        let Page { rows: mut hosts, next: next_page_token, revision } = page.await?;
        hosts.iter_mut().for_each(|host| self.add_problems(host, consistency));
        Ok(Response::new(v1::ListHostsResponse { hosts, next_page_token, revision }))
    }

    async fn apply(
        &self,
        request: Request<v1::ApplyHostRequest>,
    ) -> Result<Response<v1::Outcome>, Status> {
        let call = self.0.context.granted_in_tenant(request).await?;
        let v1::ApplyHostRequest { host, validate_only, request_id } = &call.request;
        let command = draft::apply(host.clone().map(Draft::Host));
        self.0
            .changed(&call, command, WriteOptions { validate_only: *validate_only, request_id })
            .await
    }

    async fn delete(
        &self,
        request: Request<v1::DeleteRequest>,
    ) -> Result<Response<v1::Outcome>, Status> {
        let call = self.0.context.granted_in_tenant(request).await?;
        self.0.deleted(&call, v1::Kind::Host).await
    }

    async fn cordon(
        &self,
        request: Request<v1::CordonHostRequest>,
    ) -> Result<Response<v1::Outcome>, Status> {
        let call = self.0.context.granted_in_tenant(request).await?;
        let asked = &call.request;
        let command = convert::command::cordon(asked);
        let guarded = command
            .clone()
            .map(|command| convert::command::at_revision(command, asked.at_revision));
        let options =
            WriteOptions { validate_only: asked.validate_only, request_id: &asked.request_id };
        // Afterwards the first volumes may have moved already.
        let warnings = match &command {
            Ok(command) if !asked.without_data => {
                let volumes = super::volumes::Volumes(self.0.clone(), self.1.clone());
                Box::pin(volumes.warnings_of_drain(command)).await
            }
            _ => Vec::new(),
        };
        let mut response = self.0.changed(&call, guarded, options).await?;
        response.get_mut().warnings.extend(warnings);
        Ok(response)
    }

    async fn declare_lost(
        &self,
        request: Request<v1::DeclareHostLostRequest>,
    ) -> Result<Response<v1::Outcome>, Status> {
        let call = self.0.context.granted_in_tenant(request).await?;
        let command = convert::command::declare_lost(&call.request);
        let v1::DeclareHostLostRequest { validate_only, request_id, .. } = &call.request;
        let options = WriteOptions { validate_only: *validate_only, request_id };
        let warning = self.0.context.ledger.read(|state| still_runs(state, command.as_ref().ok()?));
        let backups =
            self.0.context.ledger.read(|state| has_backups(state, command.as_ref().ok()?));
        let command =
            command.map(|command| convert::command::at_revision(command, call.request.at_revision));
        let done = self.0.changed(&call, command, options).await;
        let mut response = done.map_err(|status| self.explain_contact(status, false))?;
        response.get_mut().warnings.extend(warning.into_iter().chain(backups));
        Ok(response)
    }

    async fn replace(
        &self,
        request: Request<v1::ReplaceHostRequest>,
    ) -> Result<Response<v1::HostReplacement>, Status> {
        let call = self.0.context.granted_in_tenant(request).await?;
        let replaced = self.0.replace_host(&call).await;
        let is_distrusted = |state: &State| match api::resource::parse("", &call.request.resource) {
            Ok(Key::Host(tenant, host)) => state
                .host(&tenant, &host)
                .is_some_and(|row| row.state == model::HostState::Untrusted),
            _ => false,
        };
        let is_distrusted = self.0.context.ledger.read(is_distrusted);
        replaced.map(Response::new).map_err(|status| self.explain_contact(status, is_distrusted))
    }

    async fn approve(
        &self,
        request: Request<v1::ApproveHostRequest>,
    ) -> Result<Response<v1::Outcome>, Status> {
        let call = self.0.context.granted_in_tenant(request).await?;
        let command = convert::command::approve_host(&call.request);
        let v1::ApproveHostRequest { validate_only, request_id, .. } = &call.request;
        self.0
            .changed(&call, command, WriteOptions { validate_only: *validate_only, request_id })
            .await
    }

    async fn distrust(
        &self,
        request: Request<v1::DistrustHostRequest>,
    ) -> Result<Response<v1::Outcome>, Status> {
        let call = self.0.context.granted_in_tenant(request).await?;
        let command = convert::command::distrust(call.request.clone());
        let guarded = (command.clone())
            .map(|command| convert::command::at_revision(command, call.request.at_revision));
        let v1::DistrustHostRequest { validate_only, request_id, .. } = &call.request;
        let options = WriteOptions { validate_only: *validate_only, request_id };
        let mut response = self.0.changed(&call, guarded, options).await?;
        if let Ok(command @ Command::DistrustHost { tenant, host, .. }) = &command {
            // A trial has changed nothing, and this node may be behind the real change.
            let (mut state, now) = self.0.context.fork();
            self.0.context.try_on(&mut state, call.caller.clone(), command, &Default::default());
            response.get_mut().warnings.extend(theft::of_distrust(&state, (tenant, host), now));
        }
        Ok(response)
    }

    async fn accept_exposure(
        &self,
        request: Request<v1::AcceptExposureRequest>,
    ) -> Result<Response<v1::Outcome>, Status> {
        let call = self.0.context.granted_in_tenant(request).await?;
        let v1::AcceptExposureRequest { resource, validate_only, request_id } = &call.request;
        self.0.context.linearize(call.deadline).await?;
        let (before, now) = self.0.context.fork();
        let command = convert::command::accept_exposure(&call.request);
        let options = WriteOptions { validate_only: *validate_only, request_id };
        let mut response = self.0.changed(&call, command, options).await?;
        if let Ok(Key::Host(tenant, host)) = api::resource::parse("resource", resource) {
            response.get_mut().warnings.extend(theft::exposures(&before, (&tenant, &host), now));
        }
        Ok(response)
    }
}
