//! A connection to the client port whose caller has an API token instead of a certificate.
//!
//! The caller knows no authority, so the node proves itself first. These messages follow TLS and precede HTTP/2:
//!
//! 1. The caller sends the token's id.
//! 2. The node sends a MAC over this TLS session, keyed by the token's stored hash. A server in the middle has
//!    another session with each end, so it cannot pass the MAC on. The session covers the node's certificates.
//! 3. The caller sends the token, because the hash alone must give no access.
//! 4. The node sends the key with which the caller signs passes.

use std::{io, sync::Arc};

use ring::hmac;
use rustls::{ClientConfig, ConnectionCommon, version::TLS13};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};

use crate::api_token::{API_TOKEN_BYTES, ApiToken};
use crate::principal::Identity;
use crate::sealing::SealingKeys;
use crate::secret::Secret;
use crate::tls::{
    ClientStream, HTTP2, ServerStream, TlsError, TrustRoot, WEB_PORT, handshake, provider,
};
use crate::token::{ID_CHARS, TokenHash};
use crate::{Name, unverified::AnyServer, x509};

/// The name of this protocol in a TLS handshake.
pub(crate) const TOKEN_LOGIN: &[u8] = b"muster-token";

/// A control node has not proved that it knows the token, and has not got it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum TokenRefusal {
    /// Its proof is missing or wrong.
    #[error(
        "the API token is wrong, expired, revoked, off since a restore, or of another control plane"
    )]
    Unknown,
    /// It does not have this protocol.
    #[error("a control node of version 0.17 or earlier accepts no API token from the CLI")]
    OlderNode,
}

/// The facts that the holder of a token learns from a node that has proved itself.
#[derive(Debug)]
pub struct TokenGrant {
    /// The authority of the control plane.
    pub trust: TrustRoot,
    pub(crate) id: String,
    pub(crate) pass_key: Secret<[u8; 32]>,
}

/// Opens a connection as the operator of `token`. The caller sets the deadline.
///
/// # Errors
/// A [`TlsError`] or a [`TokenRefusal`] inside the error, or that of the connection.
pub async fn connect_with_token<IO: AsyncRead + AsyncWrite + Unpin>(
    io: IO,
    token: &ApiToken,
    host: &str,
) -> io::Result<(ClientStream<IO>, TokenGrant)> {
    let (mut stream, trust) = connect_unproven(io, host).await.map_err(io::Error::other)?;
    if stream.get_ref().1.alpn_protocol() != Some(TOKEN_LOGIN) {
        return Err(io::Error::other(TokenRefusal::OlderNode));
    }
    send(&mut stream, token.id().as_bytes()).await?;
    let proof: [u8; 32] = receive(&mut stream).await?;
    hmac::verify(&proof_key(&token.hash()), &session_of(stream.get_ref().1)?, &proof)
        .map_err(|_| io::Error::other(TokenRefusal::Unknown))?;
    send(&mut stream, token.to_string().as_bytes()).await?;
    let pass_key = Secret::new(receive(&mut stream).await?);
    Ok((stream, TokenGrant { trust, id: token.id().to_owned(), pass_key }))
}

/// TLS with a server that claims to be a control node, and the authority that it presents.
async fn connect_unproven<IO: AsyncRead + AsyncWrite + Unpin>(
    io: IO,
    host: &str,
) -> Result<(ClientStream<IO>, TrustRoot), TlsError> {
    let mut config = ClientConfig::builder_with_provider(provider())
        .with_protocol_versions(&[&TLS13])?
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(AnyServer))
        .with_no_client_auth();
    config.alpn_protocols = vec![TOKEN_LOGIN.to_vec(), HTTP2.to_vec(), WEB_PORT.to_vec()];
    let stream = handshake(io, Arc::new(config), host).await?;
    let authority = match stream.get_ref().1.peer_certificates() {
        Some([own, authority])
            if Identity::from_certificate(own).is_ok_and(|own| own.principal.is_node()) =>
        {
            authority.clone().into_owned()
        }
        _ => return Err(TlsError::OtherServer),
    };
    Ok((stream, TrustRoot::new(x509::cluster_of_authority(&authority)?, authority)))
}

/// Reads the id of the caller's token; `None` on a connection of another kind. The caller sets the deadline.
///
/// # Errors
/// If the connection ends, or the id is no name.
pub async fn read_token_id<IO: AsyncRead + AsyncWrite + Unpin>(
    stream: &mut ServerStream<IO>,
) -> io::Result<Option<Name>> {
    if stream.get_ref().1.alpn_protocol() != Some(TOKEN_LOGIN) {
        return Ok(None);
    }
    let id: [u8; ID_CHARS] = receive(stream).await?;
    let id = str::from_utf8(&id).ok().and_then(|id| Name::new(id).ok());
    id.map(Some).ok_or_else(|| io::ErrorKind::InvalidData.into())
}

/// The node's messages after [`read_token_id`]. `stored` is the hash of that token, if it is valid. Returns whether
/// the caller has the token.
///
/// # Errors
/// If the connection ends.
pub async fn accept_token<IO: AsyncRead + AsyncWrite + Unpin>(
    stream: &mut ServerStream<IO>,
    stored: Option<&TokenHash>,
    keys: &SealingKeys,
) -> io::Result<bool> {
    let Some(stored) = stored else { return send(stream, &[0; 32]).await.map(|()| false) };
    let proof = hmac::sign(&proof_key(stored), &session_of(stream.get_ref().1)?);
    send(stream, proof.as_ref()).await?;
    let shown: [u8; API_TOKEN_BYTES] = receive(stream).await?;
    let shown = str::from_utf8(&shown).ok().and_then(|text| text.parse::<ApiToken>().ok());
    if !shown.is_some_and(|shown| stored.is_same(&shown.hash())) {
        return Ok(false);
    }
    send(stream, &pass_key(keys, stored)).await.map(|()| true)
}

/// The key of a token's passes. Nobody can compute it from the state alone.
pub(crate) fn pass_key(keys: &SealingKeys, stored: &TokenHash) -> [u8; 32] {
    keys.digest(&["pass"], stored.to_string().as_bytes())
}

fn proof_key(hash: &TokenHash) -> hmac::Key {
    hmac::Key::new(hmac::HMAC_SHA256, hash.to_string().as_bytes())
}

/// Bytes that only the two ends of this TLS session have (RFC 8446, 7.5).
fn session_of<Side>(tls: &ConnectionCommon<Side>) -> io::Result<[u8; 32]> {
    tls.export_keying_material([0; 32], b"EXPORTER-muster-token", None).map_err(io::Error::other)
}

async fn send(stream: &mut (impl AsyncWrite + Unpin), bytes: &[u8]) -> io::Result<()> {
    stream.write_all(bytes).await?;
    stream.flush().await
}

async fn receive<const N: usize>(stream: &mut (impl AsyncRead + Unpin)) -> io::Result<[u8; N]> {
    let mut bytes = [0; N];
    stream.read_exact(&mut bytes).await?;
    Ok(bytes)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::{NOW_MS, authority, bundle, node};
    use crate::{Authority, SystemEntropy, accept, client_port_config, token_of_pass};
    use tokio::io::{DuplexStream, duplex};

    /// The client port of a node, after the caller has named its token.
    async fn port(authority: &Authority, io: DuplexStream) -> ServerStream<DuplexStream> {
        let config = client_port_config(&bundle(authority, &node(1)), Arc::new(|| NOW_MS));
        let (mut stream, _) = accept(io, config.unwrap()).await.unwrap();
        assert!(read_token_id(&mut stream).await.unwrap().is_some());
        stream
    }

    #[tokio::test]
    async fn token_gives_the_authority_and_passes_that_end_with_it() {
        let (own, token) = (authority("c1"), ApiToken::generate(&SystemEntropy::new()).unwrap());
        let ((near, far), keys, hash) = (duplex(1 << 16), own.sealing_keys(), token.hash());
        let server = async { accept_token(&mut port(&own, far).await, Some(&hash), &keys).await };
        let (connected, accepted) = tokio::join!(connect_with_token(near, &token, ""), server);
        let grant = connected.unwrap().1;
        assert!(accepted.unwrap() && grant.trust == own.trust());

        let pass = grant.pass(NOW_MS + 1, Some("acme/app"));
        let read = |pass: &str, now_ms, is_valid: bool| {
            let found = token_of_pass(pass, now_ms, &keys, |_| is_valid.then(|| token.hash()));
            found.and_then(|(_, only)| only)
        };
        assert_eq!(read(pass.expose(), NOW_MS, true).as_deref(), Some("acme/app"));
        assert_eq!(read(pass.expose(), NOW_MS + 1, true), None, "it has ended");
        assert_eq!(read(pass.expose(), NOW_MS, false), None, "its token is revoked");
        let later = pass.expose().replace(&(NOW_MS + 1).to_string(), &(NOW_MS + 2).to_string());
        assert_eq!(read(&later, NOW_MS, true), None, "its end is signed");
    }

    #[tokio::test]
    async fn server_of_another_authority_never_gets_the_token() {
        let (own, other) = (authority("c1"), authority("c1"));
        let token = ApiToken::generate(&SystemEntropy::new()).unwrap();
        let ((near, far), (onward, real)) = (duplex(1 << 16), duplex(1 << 16));
        let server = async {
            let (hash, keys) = (token.hash(), own.sealing_keys());
            accept_token(&mut port(&own, real).await, Some(&hash), &keys).await
        };
        // It even passes on the proof of the right node, as a proxy that ends TLS would.
        let between = async {
            let (mut caller, mut rest) = (port(&other, far).await, Vec::new());
            let (mut node, _) = connect_unproven(onward, "").await.unwrap();
            send(&mut node, token.id().as_bytes()).await.unwrap();
            let proof: [u8; 32] = receive(&mut node).await.unwrap();
            send(&mut caller, &proof).await.unwrap();
            caller.read_to_end(&mut rest).await.ok();
            rest
        };
        let (connected, rest, accepted) =
            tokio::join!(connect_with_token(near, &token, ""), between, server);
        let refusal = connected.unwrap_err().downcast::<TokenRefusal>().unwrap();
        assert_eq!((refusal, rest), (TokenRefusal::Unknown, Vec::new()));
        assert!(accepted.is_err());
    }
}
