//! A connection to one control node, with one try for each call. [`Client`](crate::Client) hides which node has failed,
//! and a diagnosis needs to know that.

use api::{
    BoxFuture, Network,
    network::{GrpcConfig, ServerAddress},
    rpc::Method,
    status::ClientError,
    v1::{GetAuthorityRequest, enrol_client::EnrolClient},
};
use identity::ClientConfig;
use std::{error::Error, io, sync::Arc, time::Duration};
use tokio::time::timeout;
use tonic::{Code, Status, transport::Channel};

/// A connection to one address.
#[derive(Clone)]
pub struct Link {
    channel: Channel,
    limit: Duration,
}

/// Why a call has no result.
#[derive(Clone, Debug, Default)]
pub struct LinkError {
    /// The node's reason; empty if no node has answered.
    pub reason: String,
    /// The message.
    pub message: String,
    /// The node's remedy; may be empty.
    pub remedy: String,
    /// Whether the node has rejected the call for good, and not for lack of time or of a leader.
    pub is_rejection: bool,
}

impl Link {
    /// Does not dial yet. Without `tls` the caller is anonymous, and the server is not verified. Each call ends after `limit`.
    ///
    /// # Errors
    /// If the address is not `host:port`.
    pub fn open<F: Network>(
        network: &F,
        addr: &str,
        tls: Option<Arc<ClientConfig>>,
        limit: Duration,
    ) -> Result<Self, LinkError> {
        let host = ServerAddress::host_of(addr);
        let wrap = move |io: F::Io| -> BoxFuture<'static, io::Result<_>> {
            let (tls, host) = (tls.clone(), host.clone());
            Box::pin(async move {
                let stream = match tls {
                    Some(tls) => {
                        identity::connect_at(io, tls, &host).await.map(|(stream, _)| stream)
                    }
                    None => identity::connect_unverified(io, identity::HTTP2, &host)
                        .await
                        .map(|(stream, _)| stream),
                };
                stream.map_err(io::Error::other)
            })
        };
        let connect_timeout_ms = u64::try_from(limit.as_millis()).unwrap_or(u64::MAX);
        let config = GrpcConfig { connect_timeout_ms, ..GrpcConfig::default() };
        match api::network::channel(network, addr, wrap, config) {
            Ok(channel) => Ok(Self { channel, limit }),
            Err(error) => Err(LinkError { message: error.to_string(), ..LinkError::default() }),
        }
    }

    /// Sends one call.
    ///
    /// # Errors
    /// The node's rejection, or why it did not answer.
    pub async fn call<M: Method>(
        &self,
        method: M,
        request: M::Request,
    ) -> Result<M::Response, LinkError> {
        // The node gives up first, and says why.
        let told = Some(self.limit.mul_f32(0.8));
        self.in_time(Box::pin(method.send(self.channel.clone(), request, told))).await
    }

    /// Reads the node's clock from the date of an answer that every caller gets, in whole seconds since 1970.
    ///
    /// # Errors
    /// If the address is no client port, or does not answer.
    pub async fn clock_seconds(&self) -> Result<Option<i64>, LinkError> {
        let mut client = EnrolClient::new(self.channel.clone());
        let answer = self.in_time(client.get_authority(GetAuthorityRequest::default())).await?;
        let date = answer.metadata().get("date").and_then(|date| date.to_str().ok());
        let time = date.and_then(|date| jiff::fmt::rfc2822::parse(date).ok());
        Ok(time.map(|time| time.timestamp().as_second()))
    }

    async fn in_time<T>(
        &self,
        call: impl Future<Output = Result<T, Status>>,
    ) -> Result<T, LinkError> {
        let Ok(answer) = timeout(self.limit, call).await else {
            let message = format!("no answer within {} s", self.limit.as_secs());
            return Err(LinkError { message, ..LinkError::default() });
        };
        answer.map_err(|status| {
            let cause = std::iter::successors(status.source(), |&error| error.source()).last();
            let cause = cause.map(ToString::to_string);
            let error = ClientError::from(status);
            let is_rejection = !error.reason.is_empty()
                && !error.is_worth_repeating()
                && error.code != Code::DeadlineExceeded;
            let ClientError { reason, message, remedy, .. } = error;
            LinkError { reason, message: cause.unwrap_or(message), remedy, is_rejection }
        })
    }
}
