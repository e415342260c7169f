//! Replaces an expired certificate without a visit to the machine.
//!
//! The agent proves its key to a control node, and gets a new certificate once an operator has approved that.

use std::time::Duration;

use api::Network;
use api::network::staggered;
use api::reason::WAITING_FOR_APPROVAL;
use api::status::ClientError;
use api::v1::{self, enrol_client::EnrolClient};
use futures::{FutureExt, StreamExt};
use identity::{CertificateBundle, CertificateRequest};
use model::rejection::Code;
use storage::{Disk, with_causes};
use tonic::Request;

use crate::control::CALL_TIME;
use crate::credentials::enrol::anonymous_channel;
use crate::credentials::renewal::CertificateRenewal;

/// The reason why the agent has no new certificate yet.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Setback {
    /// An operator has to approve it, as the text says.
    Waits(String),
    /// The control plane will not give this machine one.
    Rejected(String),
    /// The control plane finds that the present one has not expired.
    NotExpired,
    /// Another attempt may succeed.
    Failed(String),
}

impl From<String> for Setback {
    fn from(why: String) -> Self {
        Self::Failed(why)
    }
}

impl Setback {
    fn of(addr: &str, error: &ClientError) -> Self {
        if error.reason == WAITING_FOR_APPROVAL {
            Self::Waits(format!("{}; {}", error.message, error.remedy))
        } else if error.field == "cert_pem" {
            Self::NotExpired
        } else if error.reason.is_empty()
            || error.is_worth_repeating()
            || error.reason == Code::HostConnected.as_str()
        {
            Self::Failed(format!("{addr}: {error}"))
        } else {
            Self::Rejected(error.to_string())
        }
    }
}

impl<F: Network, D: Disk> CertificateRenewal<F, D> {
    /// Asks the control nodes, each beside the slow ones before it, until one decides.
    pub(super) async fn ask_for_readmission(
        &self,
        expired: &CertificateBundle,
    ) -> Result<CertificateBundle, Setback> {
        let request = CertificateRequest::renewing(expired).map_err(|error| with_causes(&error))?;
        let asked = v1::ReadmitRequest {
            cert_pem: expired.cert_pem().to_owned(),
            csr_pem: request.request_pem().to_owned(),
        };
        let (mut attempts, sha256) = (Vec::new(), expired.trust().sha256());
        for addr in self.control_nodes.own_first() {
            let channel =
                anonymous_channel(&self.network, &self.config, (&addr, sha256), &self.clock);
            let Ok(channel) = channel else { continue };
            let mut call = Request::new(asked.clone());
            call.set_timeout(CALL_TIME);
            attempts
                .push(async move { (addr, EnrolClient::new(channel).readmit(call).await) }.boxed());
        }
        let mut answers: api::BoxStream<'static, _> =
            staggered(attempts, Duration::from_millis(self.config.wire.connect_timeout_ms));
        let mut last = Setback::Failed("no control node is known".to_owned());
        while let Some((addr, answer)) = answers.next().await {
            match answer {
                Ok(answer) => {
                    let bundle = request.complete(&answer.get_ref().cert_pem, &expired.ca_pem());
                    return bundle.map_err(|error| with_causes(&error).into());
                }
                Err(status) => last = Setback::of(&addr, &status.into()),
            }
            if !matches!(last, Setback::Failed(_)) {
                break;
            }
        }
        Err(last)
    }
}
