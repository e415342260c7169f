//! Renews the agent's certificate while the agent runs, long before it expires.
//!
//! Any control node signs the new certificate over a connection that uses the old one. The key
//! stays the same, because control recognises the machine by it. An agent that was offline until
//! its certificate expired therefore gets its host and jobs back: with a new join token, or by
//! `readmission`. For an agent that control rejects despite a valid certificate see `rejoin`.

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
use crate::contact::Contact;
use crate::control::nodes::{ControlNodePool, spread};
use crate::control::{CALL_TIME, RETRY_FIRST_MS};
use crate::credentials::enrol::{JoinOptions, clock_remedy, enrol, tenant_and_host};
use crate::credentials::readmission::Setback;
use crate::credentials::rejoin::{advice, join_remedy};

const NO_TOKEN: &str = "the agent has no join token";
/// The usual pause of an agent whose certificate has expired, in ms.
const EXPIRED_PAUSE_MS: u64 = 10_000;
/// The usual pause of an agent without a session, until it knows whether its certificate has expired, in ms.
const DOUBT_PAUSE_MS: u64 = 30_000;
/// An agent that has had a session lets this many pauses pass first. A whole fleet would ask in each short outage.
const DOUBT_PAUSES: u32 = 10;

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
        let (mut failures, mut logged, mut doubts) = (0, None, 0_u32);
        let mut has_token = self.has_unused_token().await;
        loop {
            // A clock that has stood still, in a sleep or without a battery, hides the expiry.
            let mut doubts_clock = self.control_nodes.session_calls().is_none();
            doubts = if doubts_clock { doubts.saturating_add(1) } else { 0 };
            let had_session = *self.control_nodes.session_changes().borrow() > 0;
            let bundle = self.certificate.current();
            let result = if bundle.has_ended(self.now_ms()) {
                self.replace_expired(&bundle, std::mem::take(&mut has_token)).await
            } else if doubts > if had_session { DOUBT_PAUSES } else { 1 } {
                match self.replace_expired(&bundle, false).await {
                    // The clock stays in doubt, and a renewal may be due all the same.
                    Err(Setback::Failed(_)) => {
                        self.renew_if_due(&bundle).await.map_err(Setback::Failed)
                    }
                    Err(Setback::NotExpired) => {
                        doubts_clock = false;
                        self.renew_if_due(&bundle).await.map_err(Setback::Failed)
                    }
                    decided => decided,
                }
            } else {
                self.renew_if_due(&bundle).await.map_err(Setback::Failed)
            };
            let setback = result.err();
            let usual_ms = match &setback {
                Some(Setback::Rejected(_)) => None,
                Some(Setback::Waits(_)) => Some(EXPIRED_PAUSE_MS),
                Some(_) if bundle.has_ended(self.now_ms()) => Some(EXPIRED_PAUSE_MS),
                _ => doubts_clock.then_some(DOUBT_PAUSE_MS),
            };
            let own_ms = usual_ms.map_or(u64::MAX, |ms| spread(ms, bundle.serial() as u64));
            let mut pause_ms = bundle.renewal_check_ms().min(own_ms);
            if let Some(setback) = &setback {
                failures += 1;
                pause_ms = Backoff::from_millis(RETRY_FIRST_MS, pause_ms).pause_ms(failures);
                if logged.as_ref() != Some(setback) {
                    self.report(setback);
                }
            } else {
                failures = 0;
            }
            logged = setback;
            sleep(Duration::from_millis(pause_ms)).await;
        }
    }

    /// The time of the control nodes, once one has told it: this machine may have no battery for its clock.
    fn now_ms(&self) -> u64 {
        self.control_nodes.time_ms().unwrap_or_else(|| self.clock.now().0)
    }

    fn report(&self, setback: &Setback) {
        let bundle = self.certificate.current();
        let not_after_ms = bundle.not_after_ms();
        let own = tenant_and_host(&bundle, &self.config).ok();
        let join =
            own.as_ref().map(|(tenant, host)| join_remedy((tenant, host), &self.config.data));
        let (why, remedy) = match setback {
            Setback::Waits(why) => {
                self.config.contact.note(Contact::WaitingForApproval { reason: why.clone() });
                (why.as_str(), None)
            }
            Setback::Rejected(why) => {
                self.config.contact.note(Contact::RejoinFailed { reason: why.clone() });
                let advised = own.map(|own| advice(why, &own, &self.config.data).1);
                (why.as_str(), advised.filter(|remedy| !remedy.is_empty()).or(join))
            }
            Setback::NotExpired => {
                let remedy = clock_remedy(&*self.clock);
                return tracing::warn!(
                    remedy,
                    "the certificate has expired only by this machine's clock"
                );
            }
            Setback::Failed(why) if bundle.has_ended(self.now_ms()) => {
                let clock = clock_remedy(&*self.clock);
                (why.as_str(), join.map(|join| format!("{clock}; if the error stays, {join}")))
            }
            Setback::Failed(why) => {
                return tracing::warn!(why, not_after_ms, "could not renew the certificate yet");
            }
        };
        tracing::error!(
            why,
            not_after_ms,
            remedy,
            "the certificate has expired: the control plane rejects new sessions of this agent; its jobs keep running"
        );
    }

    /// Renews a valid certificate if that is due.
    async fn renew_if_due(&self, bundle: &CertificateBundle) -> Result<(), String> {
        if !bundle.renew_due(self.now_ms()) {
            return Ok(());
        }
        let request = CertificateRequest::renewing(bundle).map_err(|error| with_causes(&error))?;
        let renewed = self.ask(request).await?;
        if !renewed.is_good(self.now_ms()) {
            return Err(
                "the new certificate is not valid yet: the clock of this host or of the control node is wrong".into()
            );
        }
        self.store(renewed).await
    }

    /// A new join token needs no approval. It is tried once, because each rejection is an entry in the audit log.
    async fn replace_expired(
        &self,
        bundle: &CertificateBundle,
        has_token: bool,
    ) -> Result<(), Setback> {
        if has_token {
            let request =
                CertificateRequest::renewing(bundle).map_err(|error| with_causes(&error))?;
            match self.join(request).await {
                Ok(joined) => return Ok(self.store(joined).await?),
                Err(why) => tracing::warn!(
                    why,
                    "could not replace the expired certificate with the join token"
                ),
            }
        }
        let renewed = self.ask_for_readmission(bundle).await?;
        self.store(renewed).await?;
        self.config.contact.note(Contact::Connecting);
        Ok(())
    }

    async fn store(&self, renewed: CertificateBundle) -> Result<(), String> {
        if renewed.identity() != self.certificate.current().identity() {
            return Err(format!("the new certificate belongs to {}", renewed.identity()));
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
        for addr in self.control_nodes.own_first() {
            let calls = match self.control_nodes.calls(&addr) {
                Ok(calls) => calls,
                Err(error) => {
                    last = with_causes(&error);
                    continue;
                }
            };
            let csr_pem = request.request_pem().to_owned();
            let mut asked = Request::new(v1::RenewRequest { csr_pem });
            asked.set_timeout(CALL_TIME);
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
