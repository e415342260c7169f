//! Channels to control nodes. They connect at their first call.

use crate::{client::now_ms, failure::Failure, token_login::TokenLogin};
use api::{
    BoxFuture,
    network::{AddressError, GrpcConfig, ServerAddress, channel},
};
use identity::ClientConfig;
use outbound::ControlNetwork;
use std::{io, sync::Arc, time::Duration};
use tokio::time::{Instant, timeout_at};
use tonic::transport::Channel;

/// The means by which the operator and the nodes prove themselves to each other.
#[derive(Clone)]
pub(crate) enum Credential {
    Certificate(Arc<ClientConfig>),
    Token(Arc<TokenLogin>),
}

/// A channel of the operator, and its address.
pub(crate) fn dial(
    network: &ControlNetwork,
    addr: String,
    credential: Credential,
    wire: GrpcConfig,
) -> Result<(String, Channel), Failure> {
    let host = ServerAddress::host_of(&addr);
    let wrap = move |io| -> BoxFuture<'static, io::Result<_>> {
        let (credential, host) = (credential.clone(), host.clone());
        Box::pin(async move {
            match credential {
                Credential::Certificate(tls) => {
                    Ok(identity::connect_at(io, tls, &host).await.map_err(io::Error::other)?.0)
                }
                Credential::Token(login) => {
                    let (io, grant) = identity::connect_with_token(io, &login.token, &host).await?;
                    login.grant.get_or_init(|| grant);
                    Ok(io)
                }
            }
        })
    };
    let made = channel(network, &addr, wrap, wire);
    Ok((addr.clone(), made.map_err(|error| invalid(&addr, &error))?))
}

/// An anonymous channel to a node whose authority has this hash. Each step of its connection may take `step`.
pub(crate) fn pinned(addr: &str, sha256: [u8; 32], step: Duration) -> Result<Channel, Failure> {
    let host = ServerAddress::host_of(addr);
    let wrap = move |io| -> BoxFuture<'static, io::Result<_>> {
        let host = host.clone();
        Box::pin(async move {
            let connected = identity::connect_pinned(io, sha256, Arc::new(now_ms), &host).await;
            Ok(connected.map_err(io::Error::other)?.0)
        })
    };
    let network = ControlNetwork::for_command().once(step);
    channel(&network, addr, wrap, GrpcConfig::default()).map_err(|error| invalid(addr, &error))
}

/// Waits `limit` for a try, and longer while a connection over a slow link advances.
pub(crate) async fn within<T>(
    network: &ControlNetwork,
    (addr, limit, deadline): (&str, Duration, Instant),
    mut call: impl Future<Output = T> + Unpin,
) -> Option<T> {
    let began = Instant::now();
    let mut end = began + limit;
    loop {
        if let Ok(answer) = timeout_at(end, &mut call).await {
            return Some(answer);
        }
        let answered_at = network.answered_at(addr)?;
        let later = answered_at + limit + answered_at.saturating_duration_since(began);
        end = Some(later.min(deadline)).filter(|later| *later > end)?;
    }
}

fn invalid(addr: &str, error: &AddressError) -> Failure {
    let remedy = "write it as host:port, such as 10.0.0.1:7400, or as https://host for a web port";
    Failure::usage(format!("{addr} is not an address: {error}"), remedy).at("server")
}
