//! Joins again when control no longer accepts this machine, if the agent has a join token for that.
//!
//! The host may be distrusted, deleted or assigned to another machine. Or the agent's control plane
//! is gone, and the token belongs to a new one. Each token counts once. A token that this machine
//! has used, or that it had while control accepted it, does not bring back a host that was deleted
//! on purpose.
//!
//! The new key and certificate are first stored completely in `identity/next`.
//! `host_agent::folder` then replaces the old ones. So the old identity stays until the new
//! one is granted, and the next start finishes an interrupted replacement. Jobs keep running unless
//! the machine becomes another host.

use std::path::Path;
use std::time::Duration;

use api::Network;
use api::v1::control_message::Message;
use identity::{CertificateBundle, CertificateRequest};
use model::Name;
use storage::{Disk, with_causes};
use tokio::sync::{mpsc, oneshot};
use tokio::task::JoinSet;
use tokio::time::timeout;

use crate::config::AgentConfig;
use crate::contact::Contact;
use crate::control::CALL_TIME;
use crate::credentials::enrol::{enrol, tenant_and_host};
use crate::credentials::renewal::CertificateRenewal;
use crate::host_files::load_or_default;

#[cfg(test)]
mod tests;

/// Attempts to join per run of the agent, each after a rejected session. They last about a minute,
/// enough for a host's deletion to finish or another machine's lease to expire.
const TRIES_MAX: u32 = 12;
/// Used join tokens that are remembered. The oldest is dropped first.
const TOKENS_MAX: usize = 16;
/// Maximum size of their list, in bytes.
const TOKENS_BYTES_MAX: u64 = 4 << 10;

/// Whether control accepts this machine as its host, as learned at the start of a session.
#[derive(Debug)]
pub(crate) struct AcceptanceNotice {
    /// `false`: control rejects this machine.
    accepted: bool,
    /// Dropped when the agent will not rejoin. Until then the session does not act on the
    /// rejection.
    decided: oneshot::Sender<()>,
}

/// Sends a notice. After a rejection it waits up to `wait_ms` for the decision to rejoin, because a
/// machine that rejoins keeps its jobs and any other must stop them.
pub(crate) async fn notify(notices: Option<&mpsc::Sender<AcceptanceNotice>>, accepted: bool) {
    let Some(notices) = notices else { return };
    let (decided, settled) = oneshot::channel();
    // A closed or full channel means that the task has given up or is about to join.
    if notices.try_send(AcceptanceNotice { accepted, decided }).is_ok() && !accepted {
        let _ = timeout(CALL_TIME, settled).await;
    }
}

/// Whether control accepts this machine, if the first message of a session tells.
/// `Some(true)` counts only after the node has shown that its state is not outdated.
pub(crate) fn acceptance(first: &Message) -> Option<bool> {
    match first {
        // A rejected host gets session number 0 and an empty set of orders.
        Message::Welcome(welcome) => Some(welcome.session != 0),
        Message::Goodbye(goodbye) if code_of(&goodbye.text) == Some("UNKNOWN_TENANT") => {
            Some(false)
        }
        _ => None,
    }
}

/// The code of a rejection, which nodes of all releases send as `CODE: SENTENCE`.
fn code_of(text: &str) -> Option<&str> {
    text.split(':').next()
}

/// How to join as this host again. Both commands work as printed, after TOKEN is replaced.
pub(crate) fn join_remedy((tenant, host): (&Name, &Name), data: &Path) -> String {
    let data = data.display();
    format!(
        "create a token with `muster token create --kind agent --tenant {tenant}`, and start this agent again with it: \
         `muster agent run --data {data} --host {host} --join TOKEN`"
    )
}

/// Splits control's rejection into reason and remedy. The remedy assumes an agent that can rejoin,
/// so it replaces the one that control sent.
pub(crate) fn advice<'a>(
    text: &'a str,
    (tenant, host): &(Name, Name),
    data: &Path,
) -> (&'a str, String) {
    let (why, remedy) = text.split_once("; ").unwrap_or((text, ""));
    let join = join_remedy((tenant, host), data);
    let remedy = match code_of(why) {
        Some("HOST_DELETED" | "NOT_JOINED" | "UNKNOWN_HOST") => join,
        Some("HOST_REPLACED") => format!(
            "to get it back once the other machine is gone, {join}; if the host waits for a new machine, take the token of `muster host replace {host}`"
        ),
        Some("UNTRUSTED_HOST") => {
            format!("to trust it again, `muster host delete {host} --tenant {tenant}`; then {join}")
        }
        _ => remedy.to_owned(),
    };
    (why, remedy)
}

/// Receives the notices.
struct AcceptanceNotices {
    received: mpsc::Receiver<AcceptanceNotice>,
    /// From the last notice: see [`AcceptanceNotice`].
    decided: Option<oneshot::Sender<()>>,
}

impl AcceptanceNotices {
    /// The next notice; `None` when the session client has ended.
    async fn next(&mut self) -> Option<bool> {
        let AcceptanceNotice { accepted, decided } = self.received.recv().await?;
        self.decided = Some(decided);
        Some(accepted)
    }

    /// Waits until control accepts this machine, ignoring earlier rejections.
    async fn until_accepted(&mut self) {
        while let Some(accepted) = self.next().await {
            if accepted {
                return;
            }
        }
        std::future::pending().await
    }
}

impl<F: Network, D: Disk> CertificateRenewal<F, D> {
    /// Starts a task that rejoins after control rejects this machine, if there is an unused join
    /// token.
    /// Returns the channel for notices, and one that fires when a new identity is stored. The
    /// caller must then end the current run of the agent, and this task last.
    pub(crate) async fn watch_acceptance(
        &self,
        tasks: &mut JoinSet<()>,
    ) -> (Option<mpsc::Sender<AcceptanceNotice>>, oneshot::Receiver<()>) {
        let (joined, rejoined) = oneshot::channel();
        if !self.has_unused_token().await {
            return (None, rejoined);
        }
        let (notices, received) = mpsc::channel(1);
        tasks.spawn(self.clone().rejoin(received, joined));
        (Some(notices), rejoined)
    }

    pub(super) async fn has_unused_token(&self) -> bool {
        let Some(join) = &self.join else { return false };
        tokens(&self.disk, &self.config).await.iter().all(|id| id != join.token.id())
    }

    async fn rejoin(self, received: mpsc::Receiver<AcceptanceNotice>, joined: oneshot::Sender<()>) {
        // Kept until the task ends, so that the agent does not act on rejections of its old
        // identity.
        let mut notices = AcceptanceNotices { received, decided: None };
        for tries in 1..=TRIES_MAX {
            match self.is_accepted(&mut notices).await {
                Some(false) => {}
                Some(true) => return self.keep_identity().await,
                None => return,
            }
            let done = tokio::select! {
                biased;
                // Only for another cluster. Within one cluster this token may already have replaced
                // the machine's key.
                () = notices.until_accepted(), if self.token_is_for_other_cluster() => return self.keep_identity().await,
                issued = self.request_identity() => match issued {
                    Ok(bundle) => self.store_next_identity(&bundle).await,
                    Err(why) => Err(why),
                },
            };
            match done {
                Ok(()) => {
                    let _ = joined.send(());
                    return std::future::pending().await;
                }
                Err(why) => {
                    tracing::error!(why, tries, "could not rejoin with the join token");
                    self.config.contact.note(Contact::RejoinFailed { reason: why });
                }
            }
            drop(notices.decided.take());
        }
        tracing::error!("giving up: restart the agent to try the join token again");
    }

    /// Waits for the next notice. If the token belongs to another cluster, `session.abandoned_ms`
    /// without a notice counts as a rejection.
    async fn is_accepted(&self, notices: &mut AcceptanceNotices) -> Option<bool> {
        if !self.token_is_for_other_cluster() {
            return notices.next().await;
        }
        let limit = Duration::from_millis(self.config.session.abandoned_ms);
        timeout(limit, notices.next()).await.unwrap_or(Some(false))
    }

    /// Control accepts this machine, so the token stays unused.
    async fn keep_identity(&self) {
        if self.token_is_for_other_cluster() {
            tracing::warn!(
                "the join token belongs to another control plane and was not used, because the current control plane \
                 still accepts this machine: delete its host there, then start this agent with a new token"
            );
        }
        self.note_token().await;
    }

    /// Requests an identity with the join token.
    async fn request_identity(&self) -> Result<CertificateBundle, String> {
        let join = self.own_join_options()?;
        // Uses a new key, because the old one of a distrusted machine may be stolen.
        let request =
            CertificateRequest::generate(&self.certificate.current().identity().principal);
        let request = request.map_err(|error| with_causes(&error))?;
        let config = AgentConfig { servers: self.control_nodes.known(), ..self.config.clone() };
        let sources = (&self.clock, &*self.entropy);
        let joined = enrol(&self.network, &config, (join, request), sources).await;
        let bundle = joined.map_err(|error| error.with_remedy())?;
        let (_tenant, host) =
            tenant_and_host(&bundle, &config).map_err(|error| with_causes(&error))?;
        if host != join.host {
            return Err(format!("the new certificate belongs to {}", bundle.identity()));
        }
        Ok(bundle)
    }

    /// Stores a new identity in `identity/next`.
    async fn store_next_identity(&self, bundle: &CertificateBundle) -> Result<(), String> {
        let next = self.config.next_identity();
        self.disk.create_dir(&next).await.map_err(|fault| with_causes(&fault))?;
        bundle.save(&next).map_err(|error| with_causes(&error))?;
        self.note_token().await;
        Ok(())
    }

    /// Marks the join token as used.
    async fn note_token(&self) {
        let Some(join) = &self.join else { return };
        let mut known = tokens(&self.disk, &self.config).await;
        known.insert(0, join.token.id().to_owned());
        known.truncate(TOKENS_MAX);
        let text = serde_json::to_vec(&known).unwrap_or_default();
        let kept = self.disk.replace_file(&self.config.tokens_path(), text.into()).await;
        if let Err(error) = kept {
            tracing::warn!(%error, "could not mark the join token as used");
        }
    }
}

/// Public parts of the used join tokens, newest first.
async fn tokens<D: Disk>(disk: &D, config: &AgentConfig) -> Vec<String> {
    load_or_default(disk, &config.tokens_path(), TOKENS_BYTES_MAX).await
}
