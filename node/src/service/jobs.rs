//! Jobs of deployments, one row per partition.

mod actions;

use crate::service::{ResourceApi, Rows, WriteOptions, tenant_of};
use api::{
    convert,
    reason::bad_field,
    selector::Selector,
    v1::{self, jobs_server::Jobs as Service, resource::Resource},
};
use model::{Contact, Job, JobKey, Key, Name, Rejection, Slot, State, VolumeKey};
use node_core::{
    consistency::ReadRequest,
    grpc_status::rejected,
    page::{Page, PageRequest},
    rows::first_name,
};
use std::{
    collections::BTreeSet,
    ops::Bound::{Excluded, Included, Unbounded},
};
use tonic::{Request, Response, Status};

/// The service.
pub(crate) struct Jobs(pub(crate) ResourceApi);

#[tonic::async_trait]
impl Service for Jobs {
    async fn get(&self, request: Request<v1::GetRequest>) -> Result<Response<v1::Job>, Status> {
        let call = self.0.context.granted_within_limits(request).await?;
        match self.0.get_with_state(&call, v1::Kind::Job).await? {
            (Resource::Job(mut found), state, _) => {
                let tenant = found.key.as_ref().and_then(|key| Name::new(&key.tenant).ok());
                add_host_facts(&state, tenant.as_ref(), &mut found);
                Ok(Response::new(found))
            }
            _ => Err(Status::internal("unexpected kind of resource")),
        }
    }

    async fn list(
        &self,
        request: Request<v1::ListJobsRequest>,
    ) -> Result<Response<v1::ListJobsResponse>, Status> {
        let call = self.0.context.granted_within_limits(request).await?;
        let asked = &call.request;
        let filter = Filter::read(asked).map_err(rejected)?;
        let wanted = PageRequest {
            size: asked.page_size,
            token: &asked.page_token,
            filter: format!(
                "jobs {} {:?} {:?} {:?} {}",
                asked.tenant, asked.deployment, asked.cluster, asked.host, asked.selector
            ),
        };
        let tenant = asked.tenant.clone();
        let page =
            self.0.list_in_fleet(&call, wanted, asked.consistency()?, move |state, after| {
                let tenant = tenant_of(state, &tenant)?;
                Ok(filter.rows(state, tenant, after))
            });
        let Page { rows: jobs, next: next_page_token, revision } = page.await?;
        Ok(Response::new(v1::ListJobsResponse { jobs, next_page_token, revision }))
    }

    async fn retry(
        &self,
        request: Request<v1::RetryJobRequest>,
    ) -> Result<Response<v1::Outcome>, Status> {
        let call = self.0.context.granted_within_limits(request).await?;
        let command = Ok(Box::pin(actions::retry(&self.0.context, &call)).await?);
        let v1::RetryJobRequest { validate_only, request_id, .. } = &call.request;
        self.0
            .changed(&call, command, WriteOptions { validate_only: *validate_only, request_id })
            .await
    }

    async fn restart(
        &self,
        request: Request<v1::RestartJobRequest>,
    ) -> Result<Response<v1::Outcome>, Status> {
        let call = self.0.context.granted_within_limits(request).await?;
        let command = Ok(Box::pin(actions::restart(&self.0.context, &call)).await?);
        let v1::RestartJobRequest { validate_only, request_id, .. } = &call.request;
        self.0
            .changed(&call, command, WriteOptions { validate_only: *validate_only, request_id })
            .await
    }
}

/// A filter for the jobs of a tenant.
struct Filter {
    deployment: Option<Name>,
    cluster: Option<Name>,
    host: Option<Name>,
    /// Labels of the deployment.
    selector: Selector,
}

impl Filter {
    fn read(asked: &v1::ListJobsRequest) -> Result<Self, Rejection> {
        let name = |field: &str, text: &Option<String>| {
            let name = text.as_deref().map(Name::new).transpose();
            name.map_err(|bad| bad_field(field, bad, format!("give the name of a {field}")))
        };
        Ok(Self {
            deployment: name("deployment", &asked.deployment)?,
            cluster: name("cluster", &asked.cluster)?,
            host: name("host", &asked.host)?,
            selector: Selector::parse(&asked.selector)?,
        })
    }

    /// Reads jobs of a host through the index, and others in the order of their keys.
    fn rows<'a>(self, state: &'a State, tenant: Name, after: Option<&Key>) -> Rows<'a, v1::Job> {
        let after = match after {
            Some(Key::Job(key)) => Some(key.clone()),
            _ => None,
        };
        if let Some(host) = &self.host {
            let on_host: Vec<_> = state.jobs_on(&tenant, host).collect();
            let later = move |key: &JobKey| after.as_ref().is_none_or(|after| key > after);
            let rows =
                on_host.into_iter().filter(move |(key, _)| later(key) && self.takes(state, key));
            return Box::new(rows.map(|job| row(state, job)));
        }
        let deployment = self.deployment.clone();
        let from = match after {
            Some(after) => Excluded(after),
            None => Included(JobKey {
                tenant: tenant.clone(),
                deployment: deployment.clone().unwrap_or_else(|| first_name(&tenant)),
                cluster: first_name(&tenant),
                application: first_name(&tenant),
                slot: Slot::Partition(0),
            }),
        };
        let rows = state.jobs.range((from, Unbounded)).take_while(move |(key, _)| {
            key.tenant == tenant
                && deployment.as_ref().is_none_or(|wanted| key.deployment == *wanted)
        });
        Box::new(rows.filter(move |(key, _)| self.takes(state, key)).map(|job| row(state, job)))
    }

    fn takes(&self, state: &State, key: &JobKey) -> bool {
        let selects = || {
            let deployment = state.deployment(&key.tenant, &key.deployment);
            deployment.is_some_and(|row| self.selector.matches(&row.meta.labels))
        };
        self.deployment.as_ref().is_none_or(|wanted| key.deployment == *wanted)
            && self.cluster.as_ref().is_none_or(|wanted| key.cluster == *wanted)
            && (self.selector.is_everything() || selects())
    }
}

fn row(state: &State, (key, job): (&JobKey, &Job)) -> (Key, v1::Job) {
    let mut message = convert::job::to_proto(key, job);
    add_host_facts(state, Some(&key.tenant), &mut message);
    (Key::Job(key.clone()), message)
}

/// Notes which copies of a job are on hosts out of contact, and the addresses of their ports.
fn add_host_facts(state: &State, tenant: Option<&Name>, job: &mut v1::Job) {
    let key = convert::job::key_from_proto("job", job.key.clone()).ok();
    if let Some(key) = &key {
        show_tags(state, key, job);
    }
    job.volumes_left_on = key.as_ref().map(|key| volumes_left_on(state, key)).unwrap_or_default();
    let stored = key.and_then(|key| state.jobs.get(&key)).map_or(&[][..], |row| &row.placements);
    for placement in &mut job.placements {
        let host = Name::new(&placement.host).ok();
        let host = tenant.zip(host).and_then(|(tenant, host)| state.host(tenant, &host));
        let Some(host) = host else { continue };
        placement.host_lost = matches!(host.contact, Contact::Lost { .. });
        // An agent knows only that the job has moved. The volumes say whether data is missing.
        if let Some(current) = placement.current.as_mut().filter(|_| !host.has_outdated_agent()) {
            current.data_left_behind &= !job.volumes_left_on.is_empty();
        }
        let address = host.agent.addresses.first().map(String::as_str).unwrap_or_default();
        let ports = placement.scheduled.iter().flat_map(|scheduled| &scheduled.ports);
        let own = stored
            .iter()
            .find(|copy| copy.host == host.meta.name && copy.assignment.0 == placement.assignment);
        let endpoint = |(name, port): (&String, &u32)| {
            let bound = own.zip(Name::new(name).ok()).and_then(|(copy, name)| {
                Some(copy.scheduled.workload.process.bound_address(&name)?.to_string())
            });
            (name.clone(), model::socket_address(bound.as_deref().unwrap_or(address), port))
        };
        // Nothing listens on the ordered ports then, and the host does not report the others.
        let has_other_ports = stored.iter().any(|copy| {
            copy.host == host.meta.name
                && copy.current.as_ref().is_some_and(|current| *current.ready_on_other_ports)
        });
        let ports = ports.filter(|(name, _)| name.as_str() != model::MEMBERS_PORT);
        placement.endpoints = ports.filter(|_| !has_other_ports).map(endpoint).collect();
    }
    job.set_phase(convert::job::phase_of(job));
}

/// Gives a job of a Compose project the tag of its image as its version.
fn show_tags(state: &State, key: &JobKey, job: &mut v1::Job) {
    let ordered =
        job.placements.iter_mut().filter_map(|copy| copy.scheduled.as_mut()?.workload.as_mut());
    for workload in job.workload.iter_mut().chain(ordered) {
        let image = workload.image.parse().ok();
        if let Some(tag) = image.and_then(|own| manifest::history::compose_tag(state, key, own)) {
            workload.version = tag;
        }
    }
}

/// The hosts that have data which the job's newest copy did not get.
fn volumes_left_on(state: &State, key: &JobKey) -> Vec<String> {
    let Some(copy) = state.jobs.get(key).and_then(|job| job.placements.last()) else {
        return Vec::new();
    };
    let hosts = state.volumes_of_job(key, &copy.scheduled.workload).into_iter().filter_map(|id| {
        let volume = VolumeKey::of(key, id, &copy.host);
        // A host folder or a claim never moves, so it counts only without an operator's consent.
        let is_missed = !volume.id.never_moves() || state.open_loss(&volume).is_some();
        let row = state.volumes.get(&volume).filter(|_| is_missed)?;
        state.data_left_on(&volume, row).map(Name::to_string)
    });
    hosts.collect::<BTreeSet<_>>().into_iter().collect()
}
