//! Users at consoles. Their requests go through an API client, the access layer, the conversions and a node's
//! services, like those of the console. A request is repeated through any node, under the same request id.
//!
//! The answers are checked like those of other users.

use super::{RESIGNS, TRIES_MAX, Users};
use crate::{names::name, rng::Rng};
use api::{
    convert::draft,
    network::RpcChannel,
    status::ClientError,
    v1::{
        self, apply_client::ApplyClient, clusters_client::ClustersClient,
        deployments_client::DeploymentsClient, hosts_client::HostsClient,
        secrets_client::SecretsClient, tenants_client::TenantsClient,
    },
};
use consensus::JournalRow;
use identity::{Peer, Principal};
use model::{Command, RequestId, Revision};
use node::LocalPort;
use std::{collections::BTreeMap, sync::atomic::Ordering, time::Duration};
use tokio::time::{sleep, timeout};
use tonic::{Request, Status};

/// The operator at every console, an admin.
pub(super) const OPERATOR: &str = "bob";

/// A request from a console.
#[derive(Clone, Debug)]
pub(super) enum ConsoleRequest {
    /// Applies documents.
    Documents(Vec<v1::Document>),
    /// Returns a deployment to its previous spec, with its data or without.
    Rollback(String, bool),
    /// Retries the failed jobs of a deployment.
    Retry(String),
    /// Deletes a deployment, a host, a cluster or a tenant, with force or without.
    Delete(String, bool),
    Cordon(String, bool),
    /// Distrusts a host.
    Distrust(String),
    /// Lists the deployments.
    List,
}

impl ConsoleRequest {
    /// The console request for a command that deletes or distrusts something; `None` for other commands.
    pub(super) fn removal(command: &Command) -> Option<Self> {
        Some(match command {
            Command::DeleteHost { tenant, host, force } => {
                Self::Delete(format!("tenants/{tenant}/hosts/{host}"), *force)
            }
            Command::DeleteCluster { tenant, cluster, force, .. } => {
                Self::Delete(format!("tenants/{tenant}/clusters/{cluster}"), *force)
            }
            Command::DeleteTenant { tenant } => Self::Delete(format!("tenants/{tenant}"), false),
            Command::DistrustHost { tenant, host, .. } => {
                Self::Distrust(format!("tenants/{tenant}/hosts/{host}"))
            }
            _ => return None,
        })
    }

    /// Sends the request. Returns the revision of the answer.
    async fn call(self, calls: RpcChannel, id: &str, limit: Duration) -> Result<u64, Status> {
        let request_id = id.to_owned();
        let allow_removal =
            (1..).take_while(|kind: &i32| v1::RemovalKind::try_from(*kind).is_ok()).collect();
        match self {
            Self::Documents(documents) => {
                let asked =
                    v1::ApplyRequest { documents, request_id, allow_removal, ..Default::default() };
                let answer = ApplyClient::new(calls).apply(within(limit, asked)).await?;
                Ok(answer.into_inner().revision)
            }
            Self::Rollback(resource, with_data) => {
                let asked = v1::RollbackDeploymentRequest {
                    resource,
                    request_id,
                    with_data,
                    ..Default::default()
                };
                let answer = DeploymentsClient::new(calls).rollback(within(limit, asked)).await?;
                Ok(answer.into_inner().revision)
            }
            Self::Retry(resource) => {
                let asked =
                    v1::RetryDeploymentRequest { resource, request_id, ..Default::default() };
                let answer = DeploymentsClient::new(calls).retry(within(limit, asked)).await?;
                Ok(answer.into_inner().revision)
            }
            Self::Delete(resource, force) => {
                let noun = resource.split('/').nth(2).map(str::to_owned);
                let asked = v1::DeleteRequest {
                    resource,
                    force,
                    request_id,
                    allow_removal,
                    ..Default::default()
                };
                let asked = within(limit, asked);
                let answer = match noun.as_deref() {
                    None => TenantsClient::new(calls).delete(asked).await?,
                    Some("hosts") => HostsClient::new(calls).delete(asked).await?,
                    Some("clusters") => ClustersClient::new(calls).delete(asked).await?,
                    Some(_) => DeploymentsClient::new(calls).delete(asked).await?,
                };
                Ok(answer.into_inner().revision)
            }
            Self::Cordon(resource, cordoned) => {
                let asked =
                    v1::CordonHostRequest { resource, cordoned, request_id, ..Default::default() };
                let answer = HostsClient::new(calls).cordon(within(limit, asked)).await?;
                Ok(answer.into_inner().revision)
            }
            Self::Distrust(resource) => {
                let reason = "a test".to_owned();
                let asked =
                    v1::DistrustHostRequest { resource, reason, request_id, ..Default::default() };
                let answer = HostsClient::new(calls).distrust(within(limit, asked)).await?;
                Ok(answer.into_inner().revision)
            }
            Self::List => {
                let asked = v1::ListRequest { tenant: "acme".to_owned(), ..Default::default() };
                let answer = DeploymentsClient::new(calls).list(within(limit, asked)).await?;
                Ok(answer.into_inner().revision)
            }
        }
    }
}

/// A call with a timeout, which the node learns too.
fn within<T>(limit: Duration, asked: T) -> Request<T> {
    let mut request = Request::new(asked);
    request.set_timeout(limit);
    request
}

/// The identity of the operator at every console.
pub(super) fn operator() -> Option<Peer> {
    let principal = Principal::Operator { name: model::Name::new(OPERATOR).ok()? };
    Some(Peer {
        principal,
        serial: 2,
        not_before_ms: 0,
        not_after_ms: u64::MAX,
        key_sha256: [8; 32],
    })
}

impl Users {
    /// Sends requests until the users end.
    pub(super) async fn sits_at_a_console(self, mut rng: Rng) {
        let Some(peer) = operator() else { return };
        while !self.over.load(Ordering::Relaxed) {
            sleep(Duration::from_millis(rng.range(50, 900))).await;
            let asked = self.something(&mut rng);
            self.calls_for(&mut rng, &peer, asked).await;
        }
    }

    fn something(&self, rng: &mut Rng) -> ConsoleRequest {
        let shop = format!("tenants/acme/deployments/shop-{}", rng.below(super::DEPLOYMENTS));
        match rng.below(12) {
            0..=2 => ConsoleRequest::Rollback(shop, false),
            3 => ConsoleRequest::Retry(shop),
            4 => ConsoleRequest::Delete(shop, false),
            5 => {
                let host = super::host_name(rng.index(self.hosts));
                ConsoleRequest::Cordon(format!("tenants/acme/hosts/{host}"), rng.permille(300))
            }
            6 | 7 => ConsoleRequest::List,
            _ => match draft::document(&self.some_command(rng)) {
                Some(document) => ConsoleRequest::Documents(vec![document]),
                None => ConsoleRequest::List,
            },
        }
    }

    /// Repeats a request as a console does: after errors that are worth a retry, and never after a rejection.
    pub(super) async fn calls_for(&self, rng: &mut Rng, peer: &Peer, asked: ConsoleRequest) {
        let (floor, id) = (self.history().floor, self.new_id(rng));
        let text = api::request_id::format(&id);
        let reads = matches!(asked, ConsoleRequest::List);
        let mut doubt = false;
        for _ in 0..TRIES_MAX {
            sleep(Duration::from_millis(rng.range(10, 300))).await;
            let Some(calls) =
                self.some_port(rng).and_then(|port| port.connect(Some(peer.clone())).ok())
            else {
                continue;
            };
            let limit = Duration::from_millis(rng.range(300, 4_000));
            let call = asked.clone().call(calls, &text, limit);
            // A node that crashes may never answer.
            let error = match timeout(limit * 2, call).await {
                // The answer is lost, so the user repeats the request.
                Ok(Ok(_)) if self.lossy && rng.permille(40) => {
                    doubt = true;
                    continue;
                }
                Ok(Ok(revision)) => return self.called((floor, reads), id, Revision(revision)),
                Ok(Err(status)) => ClientError::from(status),
                Err(_) => {
                    doubt = true;
                    continue;
                }
            };
            self.recorder.line(format_args!("a console hears: {error}"));
            doubt |= !error.certainly_not_done;
            let is_refused = !error.is_worth_repeating();
            if is_refused || !doubt && rng.below(RESIGNS) == 0 {
                if !doubt && !reads {
                    self.history().refused.push(id);
                }
                return;
            }
        }
    }

    /// Runs `muster rollback --with-data`.
    pub(in crate::full_stack) async fn rolls_back_with_data(self, seed: u64, resource: String) {
        let Some(peer) = operator() else { return };
        self.calls_for(&mut Rng::new(seed), &peer, ConsoleRequest::Rollback(resource, true)).await;
    }

    /// Sets a secret through any node.
    pub(in crate::full_stack) async fn sets_secret(
        &self,
        rng: &mut Rng,
        resource: &str,
        (key, value): (&str, &str),
    ) -> Result<(), String> {
        let calls = self.some_port(rng).and_then(|port| port.connect(operator()).ok());
        let calls = calls.ok_or("no node takes calls")?;
        let asked = v1::SetSecretRequest {
            resource: resource.to_owned(),
            values: [(key.to_owned(), value.to_owned().into())].into(),
            ..Default::default()
        };
        let set = SecretsClient::new(calls).set(within(Duration::from_secs(10), asked)).await;
        set.map(drop).map_err(|status| ClientError::from(status).to_string())
    }

    fn some_port(&self, rng: &mut Rng) -> Option<LocalPort> {
        rng.pick(&self.net.ports()).cloned()
    }

    fn called(&self, (floor, reads): (Revision, bool), id: RequestId, revision: Revision) {
        let is_new = if reads { revision >= floor } else { revision > floor };
        if !is_new {
            let detail =
                format!("a console got revision {revision} after {floor}, reading: {reads}");
            self.recorder.fail("linearizability", detail);
        }
        self.recorder
            .count(|figures| if reads { figures.reads += 1 } else { figures.acknowledged += 1 });
        let mut history = self.history();
        history.floor = history.floor.max(revision);
        if !reads {
            history.called.push((id, revision));
        }
    }

    /// Checks that the journal has every request that succeeded, under its request id.
    pub(in crate::full_stack) fn calls_are_kept(
        &self,
        rows: &BTreeMap<Revision, JournalRow>,
    ) -> Result<(), String> {
        let oldest = rows.keys().next().copied().unwrap_or_default();
        let history = self.history();
        for (id, revision) in history.called.iter().filter(|(_, at)| *at >= oldest) {
            let row = rows.get(revision);
            if row.is_none_or(|row| {
                // The node adds the hash of the request.
                let own = row.request_id.as_ref().map(|id| RequestId::new(id.at, id.unique));
                own.as_ref() != Some(id) || row.outcome.result.is_err()
            }) {
                return Err(format!("a console got {id:?} at {revision}, the journal has {row:?}"));
            }
        }
        Ok(())
    }
}

/// The name of the operator at every console.
pub(super) fn operator_name() -> model::Name {
    name(OPERATOR)
}
