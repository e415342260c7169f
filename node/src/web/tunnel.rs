//! Hands WebSockets to the client port, for agents and operators who reach only the web port.
//!
//! The content is the client port's own TLS, so a tunnel gives no access by itself. From its handshake on it counts
//! against the limits of the client port.

use super::{Body, full, port::HeldConnection, rest::not_upgraded};
use api::{network::ByteStream, reason::bad_field};
use hyper::{Request, Response, header::ORIGIN};
use hyper_util::rt::TokioIo;
use node_core::grpc_status::rejected;
use outbound::Tunnel;
use tokio::sync::mpsc;
use tokio_tungstenite::tungstenite::handshake::server::create_response_with_body;
use tonic::Status;

/// The queue of the client port.
pub(crate) type Tunnels = mpsc::Sender<Box<dyn ByteStream>>;

/// `GET /tunnel`: accepts the WebSocket.
pub(super) fn open(
    tunnels: &Tunnels,
    mut request: Request<Body>,
) -> Result<Response<Body>, Status> {
    let response = create_response_with_body(&request, || full("")).map_err(|_| not_upgraded())?;
    // Otherwise any page could reach a client port on loopback or in a private network.
    if request.headers().contains_key(ORIGIN) {
        let remedy = "use the muster program, and let a proxy add no such header";
        return Err(rejected(bad_field("Origin", "browsers may not open tunnels", remedy)));
    }
    let held = request.extensions_mut().remove::<HeldConnection>().ok_or_else(not_upgraded)?;
    let (upgrade, tunnels) = (hyper::upgrade::on(&mut request), tunnels.clone());
    held.spawn(Box::pin(async move {
        let Ok(io) = upgrade.await else { return };
        // Waiting for a busy client port would hold a connection of the web port. The caller tries again.
        drop(tunnels.try_send(Box::new(Tunnel::accept(TokioIo::new(io)).await)));
    }));
    Ok(response)
}
