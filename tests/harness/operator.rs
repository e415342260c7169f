//! An API client of the first operator. It never repeats a call, so that a history has the exact answer to
//! each call.

use crate::Cluster;
use api::{
    BoxFuture, Tcp, TcpConfig,
    network::GrpcConfig,
    status::ClientError,
    v1::{
        self, apply_client::ApplyClient, document::Draft, tenants_client::TenantsClient,
        watch_client::WatchClient,
    },
};
use identity::CertificateBundle;
use std::{io, sync::Arc, time::Duration};
use tokio::time::timeout;
use tonic::{Code, Request, Status, Streaming, transport::Channel};

/// The outcome of a write.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum WriteOutcome {
    /// Done at this revision.
    Done(u64),
    /// Certainly not done, for this reason.
    Refused(String),
    /// Unknown, for this reason.
    Unknown(String),
}

/// Connections to every control node, as the first operator.
#[derive(Clone)]
pub struct OperatorClient {
    nodes: Vec<Channel>,
    /// Longest time a call may take.
    pub limit: Duration,
    /// The deadline that the node gets with a write; `None` for no deadline. If it is shorter than `limit`,
    /// the node can still report whether the write is certainly not done or unknown.
    pub told: Option<Duration>,
}

impl OperatorClient {
    /// A client for the first operator of a cluster. It dials at its first call.
    ///
    /// # Panics
    /// The operator's certificate cannot be read.
    pub fn open(cluster: &Cluster) -> Self {
        Self::open_for(cluster, cluster.nodes.len())
    }

    /// The same for a cluster that will have `nodes` control nodes.
    ///
    /// # Panics
    /// The operator's certificate cannot be read.
    pub fn open_for(cluster: &Cluster, nodes: usize) -> Self {
        Self::with_identity(cluster, nodes, &cluster.nodes[0].folder.join("admin"))
    }

    /// Opens a session in place of a stopped agent, as a machine of another architecture. Returns whether it opened.
    ///
    /// # Panics
    /// The agent's certificate cannot be read.
    pub async fn connect_as_agent(cluster: &Cluster, agent: usize, arch: &str) -> bool {
        let own = Self::with_identity(cluster, 1, &cluster.agents[agent].folder.join("identity"));
        let facts = Some(v1::Facts { arch: arch.to_owned(), ..Default::default() });
        let profile = Some(v1::HostProfile {
            facts,
            capacity: Some(Default::default()),
            ..Default::default()
        });
        let hello = v1::agent_message::Message::Hello(v1::Hello {
            profile,
            protocol: 1,
            ..Default::default()
        });
        let messages =
            tonic::codegen::tokio_stream::once(v1::AgentMessage { message: Some(hello) });
        let Ok(answers) =
            v1::agents_client::AgentsClient::new(own.nodes[0].clone()).session(messages).await
        else {
            return false;
        };
        let first =
            answers.into_inner().message().await.ok().flatten().and_then(|first| first.message);
        matches!(first, Some(v1::control_message::Message::Welcome(welcome)) if welcome.session > 0)
    }

    fn with_identity(cluster: &Cluster, nodes: usize, folder: &std::path::Path) -> Self {
        let bundle = CertificateBundle::load(folder).unwrap();
        let tls = identity::client_config(bundle.trust(), Some(&bundle), Arc::new(now_ms)).unwrap();
        let dial = |index: usize| {
            let tls = tls.clone();
            let wrap = move |io| -> BoxFuture<'static, io::Result<_>> {
                let tls = tls.clone();
                Box::pin(async move {
                    let (stream, _) = identity::connect(io, tls).await.map_err(io::Error::other)?;
                    Ok(stream)
                })
            };
            let (tcp, addr) = (Tcp::new(TcpConfig::default()), cluster.client_addr(index));
            api::network::channel(&tcp, &addr, wrap, GrpcConfig::default()).unwrap()
        };
        Self { nodes: (0..nodes).map(dial).collect(), limit: Duration::from_secs(3), told: None }
    }

    /// Number of control nodes.
    pub fn nodes(&self) -> usize {
        self.nodes.len()
    }

    fn told<T>(&self, request: T) -> Request<T> {
        let mut request = Request::new(request);
        if let Some(told) = self.told {
            request.set_timeout(told);
        }
        request
    }

    /// Sets the text of a tenant through one node.
    pub async fn write(
        &self,
        node: usize,
        key: &str,
        value: &str,
        request_id: &str,
    ) -> WriteOutcome {
        let (tenant, request_id) = (Some(draft(key, value)), request_id.to_owned());
        let request = v1::ApplyTenantRequest { tenant, validate_only: false, request_id };
        let mut client = TenantsClient::new(self.nodes[node].clone());
        match timeout(self.limit, client.apply(self.told(request))).await {
            Ok(Ok(outcome)) => WriteOutcome::Done(outcome.into_inner().revision),
            Ok(Err(status)) => refused_or_unknown(status),
            Err(_) => WriteOutcome::Unknown("no answer in time".to_owned()),
        }
    }

    /// Sets the same text of several tenants in one batch, through one node.
    pub async fn write_all(
        &self,
        node: usize,
        keys: &[&str],
        value: &str,
        request_id: &str,
    ) -> WriteOutcome {
        let document = |key: &&str| v1::Document { draft: Some(Draft::Tenant(draft(key, value))) };
        let (documents, request_id) = (keys.iter().map(document).collect(), request_id.to_owned());
        let request = v1::ApplyRequest { documents, request_id, ..Default::default() };
        let mut client = ApplyClient::new(self.nodes[node].clone());
        match timeout(self.limit, client.apply(self.told(request))).await {
            Ok(Ok(outcome)) => WriteOutcome::Done(outcome.into_inner().revision),
            Ok(Err(status)) => refused_or_unknown(status),
            Err(_) => WriteOutcome::Unknown("no answer in time".to_owned()),
        }
    }

    /// The text and revision of a tenant, by a linearizable read through one node; `None` if the tenant does
    /// not exist.
    ///
    /// # Errors
    /// The node gave no answer.
    pub async fn read(&self, node: usize, key: &str) -> Result<Option<(String, u64)>, String> {
        let resource = format!("tenants/{key}");
        let request = v1::GetRequest { resource, ..v1::GetRequest::default() };
        let mut client = TenantsClient::new(self.nodes[node].clone());
        match timeout(self.limit, client.get(request)).await {
            Ok(Ok(found)) => {
                let tenant = found.into_inner();
                Ok(Some((tenant.display_name, tenant.meta.unwrap_or_default().revision)))
            }
            Ok(Err(status)) if status.code() == Code::NotFound => Ok(None),
            Ok(Err(status)) => Err(status.message().to_owned()),
            Err(_) => Err("no answer in time".to_owned()),
        }
    }

    /// Watches all tenants or one, through one node and after a revision.
    ///
    /// # Errors
    /// The node's error.
    pub async fn watch(
        &self,
        node: usize,
        after: u64,
        only: Option<&str>,
    ) -> Result<Streaming<v1::WatchEvent>, Status> {
        let request = v1::WatchRequest {
            kinds: vec![v1::Kind::Tenant.into()],
            resources: only.iter().map(|key| format!("tenants/{key}")).collect(),
            from_revision: Some(after),
            bookmarks: true,
            include_previous: true,
            ..v1::WatchRequest::default()
        };
        let mut client = WatchClient::new(self.nodes[node].clone());
        let late = |_| Status::deadline_exceeded("no answer in time");
        Ok(timeout(self.limit, client.watch(request)).await.map_err(late)??.into_inner())
    }
}

fn draft(key: &str, value: &str) -> v1::TenantDraft {
    v1::TenantDraft {
        resource: format!("tenants/{key}"),
        display_name: value.to_owned(),
        ..v1::TenantDraft::default()
    }
}

/// After an error a write is certainly not done only if the error says so, or if there was no connection to
/// send it.
fn refused_or_unknown(status: Status) -> WriteOutcome {
    let never_sent = never_connected(&status);
    let error = ClientError::from(status);
    let text = format!("{} {}", error.reason, error.message);
    if error.certainly_not_done || never_sent {
        WriteOutcome::Refused(text)
    } else {
        WriteOutcome::Unknown(text)
    }
}

/// Whether the request was never sent, for want of a connection.
fn never_connected(status: &Status) -> bool {
    let mut source = std::error::Error::source(status);
    while let Some(error) = source {
        // hyper returns the second error for a request that waited for a connection which was then closed.
        if error.is::<tonic::ConnectError>() || error.to_string() == "operation was canceled" {
            return true;
        }
        source = error.source();
    }
    false
}

#[expect(clippy::disallowed_methods, reason = "certificates are checked against the wall clock")]
fn now_ms() -> u64 {
    let since = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH);
    since.map_or(0, |since| u64::try_from(since.as_millis()).unwrap_or(u64::MAX))
}

/// A new request id from the wall clock and a number that the caller never repeats.
pub fn request_id(unique: u128) -> String {
    format!("{}-{unique:032x}", now_ms())
}
