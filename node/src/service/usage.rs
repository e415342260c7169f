//! Reads histories of usage from agents, through the nodes that have their sessions. A host that cannot be asked gives
//! a note instead of an error.

mod limited;
pub(crate) mod peers;
mod sources;

use super::{fleet::Fleet, limited::narrowed};
use api::{
    convert::job::key_to_proto,
    v1::{self, usage_server::Usage as Service},
};
use consensus::Ledger;
use futures::future::join_all;
use model::{Contact, Key, Name, NodeId, Timestamp};
use node_core::{
    access::AuthorizedCall,
    grpc_status::rejected,
    limits::FairPool,
    rows::name_in,
    usage::{TenantUsage, history, history::Window},
};
use node_sessions::Sessions;
use peers::{PEER_TIMEOUT, collect};
use sources::{Source, Sources};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};
use tokio::time::{Instant, timeout_at};
use tonic::{Code, Request, Response, Status};

/// Histories that a node reads at once.
const HISTORIES_MAX: usize = 64;
const NOTES_MAX: usize = 8;

const ABSENT: &str =
    "The host is out of contact. It keeps its history, which can be read when it returns.";
const NEVER_CONNECTED: &str = "The host has not connected yet.";
const NO_ANSWER: &str = "The host did not answer.";
const OUTDATED: &str = "The host's agent is outdated: run `muster host upgrade`.";
const LAST_HOUR: &str =
    "These are the figures of the last hour that the control plane has heard of.";
const NO_COPY: &str = "No host has a replica.";

/// The service.
pub(crate) struct Usage {
    sessions: Sessions,
    fleet: Fleet,
    slots: Arc<FairPool>,
}

/// A request as its agents get it, without their jobs.
struct Query {
    tenant: Name,
    window: Window,
    request: v1::UsageRequest,
    /// The time until which agents are waited for.
    until: Instant,
}

/// The history of one host, or only the reason why it is missing.
struct HostAnswer {
    history: v1::UsageHistory,
    is_read: bool,
}

#[tonic::async_trait]
impl Service for Usage {
    async fn get_history(
        &self,
        request: Request<v1::UsageHistoryRequest>,
    ) -> Result<Response<v1::UsageHistory>, Status> {
        let call = self.sessions.context().granted_within_limits(request).await?;
        Box::pin(self.history(&call)).await.map(Response::new)
    }
}

impl Usage {
    pub(crate) fn new(sessions: Sessions, fleet: Fleet) -> Self {
        Self { sessions, fleet, slots: FairPool::new(HISTORIES_MAX) }
    }

    async fn history(
        &self,
        call: &AuthorizedCall<v1::UsageHistoryRequest>,
    ) -> Result<v1::UsageHistory, Status> {
        let (asked, deadline) = (&call.request, call.deadline);
        let key = api::resource::parse("resource", &asked.resource).map_err(rejected)?;
        let named = api::resource::tenant(&asked.resource).map(|name| name.to_string());
        let named = named.unwrap_or_default();
        let tenant = name_in("tenant", &named)?;
        let _slot = self.slots.one_for(&tenant)?;
        let first = Window::of(asked, self.sessions.context().clock.now()).map_err(rejected)?;
        let (wanted, start) = (key.clone(), Timestamp(first.start));
        let limits = self.sessions.context().limits_of(call);
        let sources = self
            .fleet
            .look_within(&named, limits, deadline, move |view, _| sources::of(view, &wanted, start))
            .await?;
        // The agents compare their clocks with this time, so it is read last.
        let window = Window::of(asked, self.sessions.context().clock.now()).map_err(rejected)?;
        let is_host = matches!(key, Key::Host(..));
        let request = v1::UsageRequest {
            now_ms: window.end,
            start_ms: window.start,
            step_ms: window.step,
            host: is_host,
            largest_jobs: is_host && asked.with_jobs,
            deployment_uid: sources.deployment_uid.clone(),
            ..Default::default()
        };
        // The rest of the time is for the last hour of a host that does not answer.
        let left = deadline.saturating_duration_since(Instant::now());
        let until = deadline - (2 * PEER_TIMEOUT).min(left / 3);
        let query = Query { tenant, window, request, until };
        let mut history = match sources.hosts.first().filter(|_| is_host) {
            Some(host) => self.of_host(&query, host).await?,
            None => self.of_copies(&query, &key, &sources).await?,
        };
        if let Key::Host(tenant, host) = &key
            && let Some(visible) = narrowed(self.sessions.context(), call).await?
        {
            limited::narrow(&mut history, &visible, tenant, host);
        }
        history.is_metered = sources.hosts.iter().any(|host| host.is_metered);
        history.notes.extend(sources.notes);
        Ok(history)
    }

    async fn of_host(&self, query: &Query, source: &Source) -> Result<v1::UsageHistory, Status> {
        let HostAnswer { mut history, is_read } = self.read(query, source).await?;
        if is_read || source.contact == Contact::Never {
            return Ok(history);
        }
        let (context, tenant) = (self.sessions.context(), &query.tenant);
        let needed = v1::PeerUsageRequest {
            tenant: tenant.to_string(),
            hosts: vec![source.host.to_string()],
            with_jobs: false,
            with_recent: true,
        };
        let collected = collect(context, tenant, &needed, &[]).await;
        let (records, now) = (collected.records, context.clock.now());
        let last = context.ledger.read(|state| {
            let usage = TenantUsage::merge(state, tenant, now, records);
            let figures = usage.of_host(state.host(tenant, &source.host)?).unwrap_or_default();
            Some(history::last_hour(query.window, usage.record(&source.host)?, &figures))
        });
        if let Some(last) = last.filter(|last| !last.series.is_empty()) {
            history.notes.push(LAST_HOUR.to_owned());
            history = v1::UsageHistory { marks: history.marks, notes: history.notes, ..last };
        }
        let silent = |node: &NodeId| format!("Control node {node} did not answer.");
        history.notes.extend(collected.silent.iter().map(silent));
        Ok(history)
    }

    async fn of_copies(
        &self,
        query: &Query,
        key: &Key,
        sources: &Sources,
    ) -> Result<v1::UsageHistory, Status> {
        let mut calls = Vec::new();
        for source in &sources.hosts {
            calls.push(self.read(query, source));
        }
        let answers = join_all(calls).await;
        let job = if let Key::Job(job) = key { job.to_string() } else { String::new() };
        let (mut parts, mut copies) = (Vec::new(), 0);
        let mut notes = BTreeMap::<String, Vec<&str>>::new();
        for (source, answer) in sources.hosts.iter().zip(answers) {
            let mut part = answer?.history;
            let measured = part.series.iter().filter(|series| !series.points.is_empty());
            copies += measured.map(|series| &series.job).collect::<BTreeSet<_>>().len();
            for note in std::mem::take(&mut part.notes) {
                notes.entry(note).or_default().push(source.host.as_str());
            }
            for mark in part.marks.iter_mut().filter(|_| job.is_empty()) {
                mark.host = source.host.to_string();
            }
            parts.push(part);
        }
        let mut history = history::mean(query.window, &job, &parts);
        let note = |(note, hosts): (&String, &Vec<&str>)| format!("{}: {note}", hosts.join(", "));
        history.notes = notes.iter().take(NOTES_MAX).map(note).collect();
        if parts.is_empty() {
            history.notes.push(NO_COPY.to_owned());
        }
        if job.is_empty() {
            history.copies = u32::try_from(copies).unwrap_or(u32::MAX);
            history.copies_total = u32::try_from(sources.copies_total).unwrap_or(u32::MAX);
        }
        Ok(history)
    }

    /// Asks one host. Only overload is an error, because the caller can repeat the request.
    async fn read(&self, query: &Query, source: &Source) -> Result<HostAnswer, Status> {
        let mut missing = query.window.history();
        let note = match source.contact {
            Contact::Never => NEVER_CONNECTED,
            Contact::Lost { since, .. } => {
                missing.marks.push(history::open_outage(since));
                ABSENT
            }
            Contact::Connected { .. } => {
                match timeout_at(query.until, Box::pin(self.ask(query, source))).await {
                    Ok(Ok(mut answer)) => {
                        history::drop_before(&mut answer, source.begin);
                        let step_ms = answer.step_ms.max(missing.step_ms);
                        let (start, end) = (missing.start, missing.end);
                        let history = v1::UsageHistory { start, end, step_ms, ..answer };
                        return Ok(HostAnswer { history, is_read: true });
                    }
                    Ok(Err(status)) if status.code() == Code::ResourceExhausted => {
                        return Err(api::status::overloaded());
                    }
                    Ok(Err(status)) if status.code() == Code::FailedPrecondition => OUTDATED,
                    Ok(Err(_)) | Err(_) => NO_ANSWER,
                }
            }
        };
        missing.notes.push(note.to_owned());
        Ok(HostAnswer { history: missing, is_read: false })
    }

    async fn ask(&self, query: &Query, source: &Source) -> Result<v1::UsageHistory, Status> {
        let jobs = source.jobs.iter().map(key_to_proto).collect();
        let request = v1::UsageRequest { jobs, ..query.request.clone() };
        let host = (query.tenant.clone(), source.host.clone());
        let node = self
            .sessions
            .context()
            .ledger
            .read(|state| node_core::rows::node_of_agent(state, &host.0, &host.1))?;
        self.sessions.read_usage_at(node, &host, request).await
    }
}
