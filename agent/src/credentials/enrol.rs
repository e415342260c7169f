//! Turns a join token into a certificate.
//!
//! The token contains the hash of the cluster's authority, and the agent connects to no other
//! cluster. The private key never leaves the machine. The agent repeats the same request until it
//! gets an answer, so a lost answer does not use up a second token.

use std::io;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use api::Network;
use api::network::{ServerAddress, staggered};
use api::v1::{self, enrol_client::EnrolClient};
use futures::{FutureExt, StreamExt};
use identity::{CertificateBundle, CertificateRequest, Entropy, JoinToken, Principal};
use model::{Clock, Name, RequestId, Timestamp, rejection::Code, retry::Backoff};
use outbound::{DialError, Step};
use tokio::time::{Instant, sleep};
use tonic::{Request, Status};

use super::pending_key::{self, Hardware};
use crate::config::AgentConfig;
use crate::contact::Contact;
use crate::control::nodes::spread;
use crate::control::{CALL_TIME, RETRY_FIRST_MS, RETRY_MAX_MS};

/// A login prompt clears the console, and a screen may be attached late.
const SHOW_EVERY: Duration = Duration::from_secs(60);

/// The pause after a round is this many times as long if a node was busy.
const BUSY_PAUSE_FACTOR: u64 = 4;

/// Options for joining a cluster.
#[derive(Clone, Debug)]
pub struct JoinOptions {
    /// The join token.
    pub token: JoinToken,
    /// The name for this host.
    pub host: Name,
}

/// Reasons why an agent has no identity.
#[derive(Debug, thiserror::Error)]
pub enum EnrolError {
    /// It never joined, and has no join token.
    #[error("{} has no agent identity: start the agent with --join", path.display())]
    None {
        /// The data folder.
        path: PathBuf,
    },
    /// No control node's address is given.
    #[error("could not join: no server is specified")]
    NoServer,
    /// The control plane rejected the request.
    #[error("could not join through {addr}: {}", api::status::ClientError::from((**status).clone()))]
    Rejected {
        /// The control node's address.
        addr: String,
        /// Its answer.
        status: Box<Status>,
    },
    /// The address is malformed.
    #[error("could not join through {addr}")]
    Address {
        /// The address.
        addr: String,
        /// The defect.
        #[source]
        source: api::network::AddressError,
    },
    /// Keys or certificates could not be created, read or stored.
    #[error("could not use the agent's key and certificate")]
    Identity(#[from] identity::Error),
    /// The system's random source failed.
    #[error("could not generate a request id")]
    Entropy(#[from] identity::EntropyError),
    /// The folder could not be created or changed.
    #[error("could not change {}", path.display())]
    Folder {
        /// The folder.
        path: PathBuf,
        /// The system's error.
        #[source]
        source: io::Error,
    },
    /// The stored certificate does not belong to an agent.
    #[error("the certificate in {} is not an agent certificate", path.display())]
    NotAgent {
        /// The folder.
        path: PathBuf,
    },
}

impl EnrolError {
    /// The error with its causes, and with the remedy that the control plane has named.
    pub(crate) fn with_remedy(&self) -> String {
        let remedy = match self {
            Self::Rejected { status, .. } => {
                api::status::ClientError::from((**status).clone()).remedy
            }
            _ => String::new(),
        };
        let text = storage::with_causes(self);
        if remedy.is_empty() { text } else { format!("{text}; {remedy}") }
    }
}

/// The identity stored in a folder; `None` if it is missing or damaged.
///
/// # Errors
/// When the files cannot be read, or other users may read the key.
pub(crate) fn load(folder: &Path) -> Result<Option<CertificateBundle>, identity::Error> {
    use identity::Error::{File, KeyMismatch, Malformed, Pem, TooLong};
    use io::ErrorKind::{InvalidData, NotFound};
    if !CertificateBundle::exists(folder) {
        return Ok(None);
    }
    match CertificateBundle::load(folder) {
        Ok(bundle) => Ok(Some(bundle)),
        Err(error) => {
            let damaged = match &error {
                File { source, .. } => matches!(source.kind(), InvalidData | NotFound),
                error => matches!(
                    error,
                    KeyMismatch { .. } | Malformed { .. } | Pem { .. } | TooLong { .. }
                ),
            };
            if !damaged {
                return Err(error);
            }
            tracing::error!(folder = %folder.display(), %error, "the agent's key or certificate is damaged");
            Ok(None)
        }
    }
}

/// The stored identity, or a new one requested with `join`.
///
/// Retries unreachable control nodes, because a machine may start before its network.
///
/// # Errors
/// See [`EnrolError`]. A rejection by the control plane is final.
pub async fn identity<F: Network>(
    network: &F,
    config: &AgentConfig,
    join: Option<&JoinOptions>,
    (clock, entropy): (&Arc<dyn Clock>, &dyn Entropy),
) -> Result<CertificateBundle, EnrolError> {
    // A new identity in `identity/next` replaces the current one: see `rejoin`.
    for folder in [config.next_identity(), config.identity()] {
        if let Some(bundle) = load(&folder)? {
            return Ok(bundle);
        }
    }
    let folder = config.identity();
    let join = join.ok_or_else(|| EnrolError::None { path: config.data.clone() })?;
    let made = std::fs::DirBuilder::new().recursive(true).mode(0o700).create(&folder);
    made.map_err(|source| EnrolError::Folder { path: folder.clone(), source })?;
    let hardware = Hardware::read(&config.machine, Path::new("/sys/class/net"));
    let request = pending_key::request(&folder, &hardware)?;
    let bundle = enrol(network, config, (join, request), (clock, entropy)).await?;
    // With a new key control drops this host's reports and needs them again.
    let state = config.agent_state_path();
    match std::fs::remove_file(&state) {
        Err(source) if source.kind() != io::ErrorKind::NotFound => {
            return Err(EnrolError::Folder { path: state, source });
        }
        Ok(()) | Err(_) => {}
    }
    bundle.save(&folder)?;
    pending_key::discard(&folder)?;
    Ok(bundle)
}

/// The first thing to check when a certificate seems to have expired.
pub(crate) fn clock_remedy(clock: &dyn Clock) -> String {
    let time = api::schedule::local_text(clock.now(), "");
    format!("this machine's clock reads {time}: check that it is correct")
}

/// Tenant and host of a certificate.
///
/// # Errors
/// [`EnrolError::NotAgent`].
pub fn tenant_and_host(
    bundle: &CertificateBundle,
    config: &AgentConfig,
) -> Result<(Name, Name), EnrolError> {
    match &bundle.identity().principal {
        Principal::Agent { tenant, host } => Ok((tenant.clone(), host.clone())),
        _ => Err(EnrolError::NotAgent { path: config.identity() }),
    }
}

/// Requests a certificate for an existing key.
///
/// # Errors
/// See [`EnrolError`]. Retries unreachable control nodes.
pub async fn enrol<F: Network>(
    network: &F,
    config: &AgentConfig,
    (join, request): (&JoinOptions, CertificateRequest),
    (clock, entropy): (&Arc<dyn Clock>, &dyn Entropy),
) -> Result<CertificateBundle, EnrolError> {
    if config.servers.is_empty() {
        return Err(EnrolError::NoServer);
    }
    let mut asked = v1::EnrolRequest {
        token: join.token.to_string(),
        csr_pem: request.request_pem().to_owned(),
        kind: v1::EnrolKind::Agent.into(),
        host: Some(join.host.to_string()),
        server_names: Vec::new(),
        request_id: new_id(clock.now(), entropy)?,
        serial: config.machine.serial.clone(),
        uuid: config.machine.uuid.clone(),
        ..v1::EnrolRequest::default()
    };
    let sha256 = join.token.authority_sha256();
    let backoff = Backoff::from_millis(RETRY_FIRST_MS, RETRY_MAX_MS);
    let (mut rounds, mut shown_at) = (0, None::<Instant>);
    loop {
        let mut answers = ask_all(network, config, sha256, (clock, &asked));
        let mut factor = 1_u64;
        while let Some((addr, answer)) = answers.next().await {
            match answer? {
                Ok(answer) => {
                    let bundle = request.complete(&answer.cert_pem, &answer.ca_pem)?;
                    if bundle.trust().sha256() != sha256 {
                        return Err(identity::Error::ForeignAuthority.into());
                    }
                    tracing::info!(addr, identity = %bundle.identity(), "joined a control plane");
                    config.contact.note(Contact::Connecting);
                    return Ok(bundle);
                }
                Err(status) => {
                    let error = api::status::ClientError::from(status.clone());
                    let time = error.metadata.get("time_ms").and_then(|ms| ms.parse().ok());
                    if let Some(time) =
                        time.filter(|_| error.reason == Code::RequestExpired.as_str())
                    {
                        // The clock of this machine is wrong, or the approval has taken long.
                        asked.request_id = new_id(Timestamp(time), entropy)?;
                        break;
                    } else if !error.is_worth_repeating()
                        && !["", api::reason::WAITING_FOR_APPROVAL].contains(&error.reason.as_str())
                    {
                        let (addr, status) = (addr.clone(), Box::new(status));
                        return Err(EnrolError::Rejected { addr, status });
                    }
                    factor = factor.max(pause_factor(&status));
                    let remedy = dial_remedy(&status, &**clock);
                    tracing::info!(addr, %error, remedy, "could not join yet");
                    config.contact.note_at(addr, contact_after(addr, &error));
                    if error.reason == api::reason::WAITING_FOR_APPROVAL {
                        if shown_at.is_none_or(|at| at.elapsed() >= SHOW_EVERY) {
                            shown_at = Some(Instant::now());
                            crate::host::service::show_on_console(&error.message);
                        }
                        break;
                    }
                }
            }
        }
        drop(answers);
        let hash = planner::retry::stable_hash([join.host.as_str(), &asked.request_id]);
        sleep(Duration::from_millis(spread(backoff.pause_ms(rounds) * factor, hash))).await;
        rounds += 1;
    }
}

fn new_id(time: Timestamp, entropy: &dyn Entropy) -> Result<String, identity::EntropyError> {
    let mut unique = [0; 16];
    entropy.fill(&mut unique)?;
    Ok(api::request_id::format(&RequestId::new(time, u128::from_be_bytes(unique))))
}

/// Asks all servers, each beside the slow ones before it. They get the same request id, so one token is used.
fn ask_all<'a, F: Network>(
    network: &'a F,
    config: &'a AgentConfig,
    sha256: [u8; 32],
    (clock, asked): (&'a Arc<dyn Clock>, &v1::EnrolRequest),
) -> api::BoxStream<'a, (&'a String, Answer)> {
    let mut attempts = Vec::new();
    for addr in &config.servers {
        let asked = asked.clone();
        attempts.push(
            async move { (addr, ask(network, config, (addr, sha256), (clock, &asked)).await) }
                .boxed(),
        );
    }
    staggered(attempts, Duration::from_millis(config.wire.connect_timeout_ms))
}

fn pause_factor(status: &Status) -> u64 {
    let step = outbound::find_cause::<DialError>(status).map(|error| error.step);
    if step == Some(Step::Busy) { BUSY_PAUSE_FACTOR } else { 1 }
}

/// The remedy if no connection was made.
fn dial_remedy(status: &Status, clock: &dyn Clock) -> Option<String> {
    Some(match outbound::find_cause::<DialError>(status)?.step {
        Step::Expiry => clock_remedy(clock),
        step => step.remedy().to_owned(),
    })
}

/// The state after an answer that is not final.
fn contact_after(addr: &str, error: &api::status::ClientError) -> Contact {
    if error.reason == api::reason::WAITING_FOR_APPROVAL {
        Contact::WaitingForApproval { reason: format!("{}; {}", error.message, error.remedy) }
    } else {
        Contact::Unreachable { reason: format!("{addr}: {error}") }
    }
}

/// The node's answer, unless the address is malformed.
type Answer = Result<Result<v1::EnrolResponse, Status>, EnrolError>;

async fn ask<F: Network>(
    network: &F,
    config: &AgentConfig,
    (addr, sha256): (&str, [u8; 32]),
    (clock, asked): (&Arc<dyn Clock>, &v1::EnrolRequest),
) -> Answer {
    let channel = anonymous_channel(network, config, (addr, sha256), clock)
        .map_err(|source| EnrolError::Address { addr: addr.to_owned(), source })?;
    let mut request = Request::new(asked.clone());
    request.set_timeout(CALL_TIME);
    Ok(EnrolClient::new(channel).enrol(request).await.map(tonic::Response::into_inner))
}

/// A channel without a certificate, to a node of the authority with this hash.
pub(crate) fn anonymous_channel<F: Network>(
    network: &F,
    config: &AgentConfig,
    (addr, sha256): (&str, [u8; 32]),
    clock: &Arc<dyn Clock>,
) -> Result<tonic::transport::Channel, api::network::AddressError> {
    let (time, host) = (time_of(clock), ServerAddress::host_of(addr));
    let wrap = move |io: F::Io| {
        let (time, host) = (time.clone(), host.clone());
        Box::pin(async move {
            let connected = identity::connect_pinned(io, sha256, time, &host).await;
            connected.map(|(stream, _node)| stream).map_err(io::Error::other)
        }) as api::BoxFuture<'static, _>
    };
    api::network::channel(network, addr, wrap, config.wire.for_agents())
}

/// Adapts the clock for TLS.
pub(crate) fn time_of(clock: &Arc<dyn Clock>) -> Arc<dyn identity::TimeSource> {
    let clock = clock.clone();
    Arc::new(move || clock.now().0)
}
