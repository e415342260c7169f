//! Renews the agent's certificate while the agent runs, long before it expires.
//!
//! Any control node signs the new certificate over a connection that uses the old one. The key
//! stays the same, because control recognises the machine by it. An agent that was offline until
//! its certificate expired therefore gets its host and jobs back with a join token. For an agent
//! that control rejects despite a valid certificate see `rejoin`.

use std::sync::Arc;
use std::time::Duration;

use api::Network;
use api::status::ClientError;
use api::v1::{self, enrol_client::EnrolClient};
use identity::{CertificateBundle, CertificateRequest, Entropy, RotatingCertificate};
use model::{Clock, retry::Backoff};
use storage::{Disk, with_causes};
use tokio::time::sleep;
use tonic::Request;

use crate::config::AgentConfig;
use crate::control::nodes::ControlNodePool;
use crate::credentials::enrol::{JoinOptions, clock_remedy, enrol, tenant_and_host};
use crate::credentials::rejoin::join_remedy;

const NO_TOKEN: &str = "the agent has no join token";

/// Everything needed to renew an agent's certificate.
#[derive(Clone)]
pub(crate) struct CertificateRenewal<F: Network, D: Disk> {
    pub(crate) network: F,
    pub(crate) disk: D,
    pub(crate) config: AgentConfig,
    /// Join token for an expired certificate.
    pub(crate) join: Option<JoinOptions>,
    pub(crate) certificate: RotatingCertificate,
    pub(crate) control_nodes: Arc<ControlNodePool>,
    pub(crate) clock: Arc<dyn Clock>,
    pub(crate) entropy: Arc<dyn Entropy>,
}

impl<F: Network, D: Disk> CertificateRenewal<F, D> {
    /// Renews the certificate whenever it is due, until dropped. Retries soon after a failure, then
    /// with growing pauses.
    pub(crate) async fn run(self) {
        let (first_ms, mut failures) = (self.config.session.retry_first_ms, 0);
        loop {
            let every_ms = self.certificate.current().renewal_check_ms();
            let pause_ms = match self.renew_if_due().await {
                Ok(()) => {
                    failures = 0;
                    every_ms
                }
                Err(why) => {
                    self.log_failure(&why);
                    failures += 1;
                    Backoff::from_millis(first_ms, every_ms).pause_ms(failures)
                }
            };
            sleep(Duration::from_millis(pause_ms)).await;
        }
    }

    /// The time of the control nodes, once one has told it: this machine may have no battery for its clock.
    fn now_ms(&self) -> u64 {
        self.control_nodes.time_ms().unwrap_or_else(|| self.clock.now().0)
    }

    fn log_failure(&self, why: &str) {
        let bundle = self.certificate.current();
        let not_after_ms = bundle.not_after_ms();
        if bundle.has_ended(self.now_ms()) {
            let own = tenant_and_host(&bundle, &self.config).ok();
            let remedy = own.map(|(tenant, host)| {
                format!(
                    "{}; otherwise {}",
                    clock_remedy(&*self.clock),
                    join_remedy((&tenant, &host), &self.config.data)
                )
            });
            tracing::error!(
                why,
                not_after_ms,
                remedy,
                "the certificate has expired: the control plane rejects new sessions of this agent; its jobs keep running"
            );
        } else {
            tracing::warn!(why, not_after_ms, "could not renew the certificate yet");
        }
    }

    /// Renews the certificate if that is due.
    async fn renew_if_due(&self) -> Result<(), String> {
        let (bundle, now_ms) = (self.certificate.current(), self.now_ms());
        if !bundle.renew_due(now_ms) {
            return Ok(());
        }
        let request = CertificateRequest::renewing(&bundle);
        let request = request.map_err(|error| with_causes(&error))?;
        let renewed = if bundle.has_ended(now_ms) {
            self.join(request).await?
        } else {
            self.ask(request).await?
        };
        if renewed.identity() != bundle.identity() {
            return Err(format!("the new certificate belongs to {}", renewed.identity()));
        }
        if !renewed.is_good(self.now_ms()) {
            return Err(
                "the new certificate is not valid yet: the clock of this host or of the control node is wrong".into()
            );
        }
        let (path, text) = renewed.private_file(&self.config.identity());
        let kept = self.disk.replace_file(&path, text.expose().clone().into()).await;
        kept.map_err(|fault| with_causes(&fault))?;
        tracing::info!(not_after_ms = renewed.not_after_ms(), "renewed the certificate");
        self.certificate.replace(renewed);
        Ok(())
    }

    /// Asks one control node after the other.
    async fn ask(&self, request: CertificateRequest) -> Result<CertificateBundle, String> {
        let mut last = "no control node is known".to_owned();
        for addr in self.control_nodes.known() {
            let calls = match self.control_nodes.calls(&addr) {
                Ok(calls) => calls,
                Err(error) => {
                    last = with_causes(&error);
                    continue;
                }
            };
            let csr_pem = request.request_pem().to_owned();
            let mut asked = Request::new(v1::RenewRequest { csr_pem });
            asked.set_timeout(Duration::from_millis(self.config.session.call_ms));
            match EnrolClient::new(calls).renew(asked).await {
                Ok(answer) => {
                    let answer = answer.into_inner();
                    let bundle = request.complete(&answer.cert_pem, &answer.ca_pem);
                    return bundle.map_err(|error| with_causes(&error));
                }
                Err(status) => last = format!("{addr}: {}", ClientError::from(status)),
            }
        }
        Err(last)
    }

    /// Joins as the same host with the same key.
    async fn join(&self, request: CertificateRequest) -> Result<CertificateBundle, String> {
        let Some(JoinOptions { token, .. }) = self.join.clone() else {
            return Err(NO_TOKEN.to_owned());
        };
        // The host may have another name than the machine, which the packaged unit passes as --host.
        let own = tenant_and_host(&self.certificate.current(), &self.config);
        let join = &JoinOptions { token, host: own.map_err(|error| with_causes(&error))?.1 };
        if self.token_is_for_other_cluster() {
            return Err("the join token belongs to another control plane".to_owned());
        }
        let config = AgentConfig { servers: self.control_nodes.known(), ..self.config.clone() };
        let sources = (&self.clock, &*self.entropy);
        let joined = enrol(&self.network, &config, (join, request), sources).await;
        joined.map_err(|error| with_causes(&error))
    }

    /// The join options, if they are for the host in this folder.
    pub(crate) fn own_join_options(&self) -> Result<&JoinOptions, String> {
        let Some(join) = &self.join else { return Err(NO_TOKEN.to_owned()) };
        let own = tenant_and_host(&self.certificate.current(), &self.config);
        let (_tenant, host) = own.map_err(|error| with_causes(&error))?;
        if join.host != host {
            // The token would turn this machine into another host.
            return Err(format!(
                "this folder belongs to host {host}, not {}: use --host {host}, or a different --data",
                join.host
            ));
        }
        Ok(join)
    }

    /// Whether the join token belongs to another cluster than the certificate.
    pub(crate) fn token_is_for_other_cluster(&self) -> bool {
        let own = self.certificate.current().trust().sha256();
        self.join.as_ref().is_some_and(|join| join.token.authority_sha256() != own)
    }
}
