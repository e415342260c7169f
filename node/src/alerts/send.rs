//! Sends a message to the receiver of a notifier, once. The caller decides when, and whether to try again.

mod credentials;
mod format;
mod http;
mod mail;
mod smtp;
#[cfg(test)]
mod tests;

pub(super) use format::capacity;

use super::message::Message;
use api::BoxFuture;
use credentials::Credentials;
use format::Origin;
use model::{Name, Notifier, NotifierType};
use node_core::{
    NodeContext,
    egress::{EgressFilter, Refusal},
};
use std::{sync::Arc, time::Duration};

/// Sends messages. Tests and the simulation have their own.
pub trait Sender: Send + Sync + 'static {
    /// Makes one attempt, which ends within a bounded time. `Ok` means that the receiver has accepted the message.
    ///
    /// Alertmanager ends an alert an hour after the last message that had it, so the caller repeats firing ones.
    fn send<'a>(
        &'a self,
        notifier: &'a Notifier,
        message: &'a Message,
    ) -> BoxFuture<'a, Result<(), SendError>>;

    /// Finds the errors of a notifier that show without contact with its receiver.
    fn check<'a>(
        &'a self,
        _tenant: &'a Name,
        _notifier: &'a Notifier,
    ) -> BoxFuture<'a, Result<(), SendError>> {
        Box::pin(std::future::ready(Ok(())))
    }
}

/// Why a message was not accepted. It has no value of a secret, so viewers may read it.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{text}; {remedy}")]
pub struct SendError {
    /// The problem, such as `the receiver answered 404 Not Found`.
    pub text: String,
    /// The step that repairs it.
    pub remedy: String,
    /// The pause that the receiver asked for, at most an hour.
    pub retry_after: Option<Duration>,
    /// Whether some recipients got the message. Another attempt would only repeat it to them.
    pub is_partial: bool,
    /// Recipients that may take it later.
    pub deferred: Vec<String>,
    /// Recipients that never will.
    pub rejected: Vec<String>,
}

impl SendError {
    /// An error without a pause.
    pub fn new(text: impl Into<String>, remedy: impl Into<String>) -> Self {
        Self {
            text: text.into(),
            remedy: remedy.into(),
            retry_after: None,
            is_partial: false,
            deferred: Vec::new(),
            rejected: Vec::new(),
        }
    }

    fn of_proxy(fault: outbound::ProxyFault) -> Self {
        let text = format!("the control node has no direct connection, and {fault}");
        Self::new(text, outbound::ProxyFault::REMEDY)
    }

    fn refused(refusal: &Refusal) -> Self {
        Self::new(format!("the receiver is not called: {refusal}"), Refusal::REMEDY)
    }
}

/// The sender that uses the network. It reads the secret for each message, so a new value takes effect at once.
pub(crate) fn network_sender(context: &NodeContext) -> Arc<dyn Sender> {
    Arc::new(NetworkSender(context.clone()))
}

struct NetworkSender(NodeContext);

impl Sender for NetworkSender {
    fn send<'a>(
        &'a self,
        notifier: &'a Notifier,
        message: &'a Message,
    ) -> BoxFuture<'a, Result<(), SendError>> {
        Box::pin(async move {
            let limit = Duration::from_millis(self.0.config.egress.send_timeout_ms);
            let attempt = Box::pin(self.attempt(notifier, message));
            tokio::time::timeout(limit, attempt).await.unwrap_or_else(|_| {
                Err(SendError::new(
                    format!("the receiver did not answer within {limit:?}, but the message may have arrived"),
                    "check that the control nodes reach it, or raise their egress.send_timeout_ms",
                ))
            })
        })
    }

    fn check<'a>(
        &'a self,
        tenant: &'a Name,
        notifier: &'a Notifier,
    ) -> BoxFuture<'a, Result<(), SendError>> {
        Box::pin(async move {
            if notifier.kind == NotifierType::Mail {
                return mail::check(&self.0.config.mail, &notifier.to);
            }
            let url = Credentials::read(&self.0, tenant, notifier)?.url;
            let filter = EgressFilter::for_notifiers(&self.0, tenant);
            filter.check_literal(&url).await.map_err(|refusal| SendError::refused(&refusal))
        })
    }
}

impl NetworkSender {
    async fn attempt(&self, notifier: &Notifier, message: &Message) -> Result<(), SendError> {
        let context = &self.0;
        let origin = Origin {
            control_plane: context.cluster_id.to_string(),
            console: context.console_url().filter(|url| format::can_be_opened(url)),
            now: context.clock.now(),
        };
        let bodies = match notifier.kind {
            NotifierType::Mail => {
                return mail::send(&context.config.mail, &notifier.to, message, &origin).await;
            }
            NotifierType::Webhook => vec![format::webhook(message, &origin)],
            NotifierType::Slack => vec![format::slack(message, &origin)],
            NotifierType::Teams => vec![format::teams(message, &origin)],
            NotifierType::Alertmanager => format::alertmanager(message, &origin),
            NotifierType::Pagerduty => format::pagerduty(message, &origin),
        };
        let credentials = Credentials::read(context, &message.tenant, notifier)?;
        let filter = EgressFilter::for_notifiers(context, &message.tenant);
        let receiver = http::Receiver::new(notifier.kind, credentials, filter).await?;
        for body in bodies {
            receiver.post(&message.id, origin.now, body).await?;
        }
        Ok(())
    }
}
