//! The console's terminal: a WebSocket that carries `Exec.Run` through the access layer, like a REST call.
//!
//! A browser cannot set a header on a WebSocket, so the first message has the sign-in. `relay` passes the others on.

mod relay;

use super::{CHECK_EVERY, RestGateway, no_token};
use crate::web::{
    Body, credentials::RestToken, full, headers::PAGE_ORIGIN, port::HeldConnection, sign_in,
};
use api::{
    reason::bad_field,
    v1::{self, exec_client::ExecClient},
};
use hyper::{HeaderMap, Request, Response, header::HeaderValue, upgrade::Upgraded};
use hyper_util::rt::TokioIo;
use model::Name;
use node_core::{access::ConnectionInfo, grpc_status::rejected};
use std::sync::Arc;
use tokio::{sync::mpsc, time::sleep};
use tokio_stream::wrappers::ReceiverStream;
use tokio_tungstenite::tungstenite::handshake::server::create_response_with_body;
use tonic::Status;
use tower::Layer;

const RUN: &str = "/muster.v1.Exec/Run";

impl RestGateway {
    /// `GET /terminal`: accepts the WebSocket, and serves it until the command, the caller's right or the port ends.
    pub(in crate::web) fn open_terminal(
        self: Arc<Self>,
        mut request: Request<Body>,
    ) -> Result<Response<Body>, Status> {
        let response =
            create_response_with_body(&request, || full("")).map_err(|_| not_upgraded())?;
        let mut headers = std::mem::take(request.headers_mut());
        // For a WebSocket a browser sends only `Origin`, which differs from `Host` behind some proxies.
        let public = reqwest::Url::parse(&self.context.config.web.public_url).ok();
        let public = public.map(|url| url.origin().ascii_serialization());
        if let Some(origin) = public.and_then(|origin| HeaderValue::from_str(&origin).ok()) {
            headers.insert(PAGE_ORIGIN, origin);
        }
        // Only the origin can be judged before the first message.
        sign_in::proof(&self.context, &headers)?;
        let held = request.extensions_mut().remove::<HeldConnection>().ok_or_else(not_upgraded)?;
        let (upgrade, stop) = (hyper::upgrade::on(&mut request), held.stop.clone());
        held.spawn(Box::pin(async move {
            let Ok(io) = upgrade.await else { return };
            let mut socket = relay::Socket::over(TokioIo::new(io)).await;
            let ended = tokio::select! {
                biased;
                () = stop.cancelled() => Err(api::status::stopped()),
                ended = Box::pin(self.run_terminal(&mut socket, headers)) => ended,
            };
            socket.close(ended).await;
        }));
        Ok(response)
    }

    /// Runs the command. Dropping the future kills it.
    async fn run_terminal(
        &self,
        socket: &mut relay::Socket<TokioIo<Upgraded>>,
        mut headers: HeaderMap,
    ) -> Result<(), Status> {
        let opening = socket.opening().await?;
        if let Some(half) = &opening.sign_in {
            headers.insert(sign_in::HEADER, HeaderValue::from_str(half).map_err(|_| no_token())?);
        }
        let (token, principal) = self.caller(&headers).await?;
        let first: v1::ExecInput = self.schema()?.read(&opening.run).map_err(rejected)?;
        let tenant = first.job.as_ref().and_then(|job| Name::new(&job.tenant).ok());
        let (input, inputs) = mpsc::channel(1);
        input.try_send(first).map_err(|_| api::status::fault())?;
        let mut request = tonic::Request::new(ReceiverStream::new(inputs));
        request.extensions_mut().insert(ConnectionInfo::without_key(principal));
        let mut client = ExecClient::new(self.access.layer(self.routes.clone()));
        let output = Box::pin(client.run(request)).await?.into_inner();
        tokio::select! {
            biased;
            denied = self.until_denied(&token, tenant.as_ref()) => Err(denied),
            ended = socket.relay(input, output) => ended,
        }
    }

    /// Waits until the token or the role ends. The call itself knows nothing of the token, and checks the role only
    /// while its input or output moves.
    async fn until_denied(&self, token: &RestToken, tenant: Option<&Name>) -> Status {
        loop {
            let Some(principal) = token.principal(&self.context) else { return no_token() };
            let deadline = self.context.longest();
            let checked = self.context.authorize_caller(&principal, (RUN, tenant), deadline).await;
            if let Err(denied) = checked {
                return denied;
            }
            sleep(CHECK_EVERY).await;
        }
    }
}

pub(in crate::web) fn not_upgraded() -> Status {
    rejected(bad_field(
        "Upgrade",
        "the request does not ask for a WebSocket",
        "use HTTP/1.1, and let a proxy pass on the headers Upgrade and Connection: see docs/proxies.md",
    ))
}

#[cfg(test)]
mod tests;
