//! The handshake on a members' port, in which two network guards prove that they have the cluster's key.
//!
//! ```text
//! server: "MSN1" | server nonce (16)
//! caller: caller nonce (16) | port (u16, big-endian) | length (u8) | network | tag('c') (32)
//! server: tag('s') (32), once its container has accepted; to refuse, it closes the connection
//! tag(side) = HMAC-SHA256(key, side | server nonce | caller nonce | port | length | network | target)
//! ```
//!
//! A stale address may lead to another program. The server speaks first, so that program gets no byte. The target is
//! signed but not sent, so another container fails the handshake. Nothing is buffered, because the relay splices the rest.

use std::io;

use ring::hmac;
use ring::rand::{SecureRandom, SystemRandom};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};

use super::Call;

const GREETING: [u8; 4] = *b"MSN1";
const KEY_BYTES: usize = 32;
const CALLER: u8 = b'c';
const SERVER: u8 = b's';

type Nonce = [u8; 16];

/// The caller's side. Returns when the server has confirmed the call.
pub(super) async fn ask(
    stream: &mut (impl AsyncRead + AsyncWrite + Unpin),
    key: &[u8],
    call: &Call,
) -> io::Result<()> {
    let key = signing_key(key)?;
    if read::<4>(stream).await? != GREETING {
        return Err(io::ErrorKind::InvalidData.into());
    }
    let challenge: Nonce = read(stream).await?;
    let request = request(&nonce()?, call)?;
    let text = |side| signed_text(side, &challenge, &request, call);
    let message = [&request[..], hmac::sign(&key, &text(CALLER)).as_ref()].concat();
    stream.write_all(&message).await?;
    let tag = read::<32>(stream).await?;
    hmac::verify(&key, &text(SERVER), &tag).map_err(|_| io::ErrorKind::InvalidData.into())
}

/// The server's side. Returns the call and the proof for [`confirm`]; `None` if the caller's tag is wrong.
pub(super) async fn hear(
    stream: &mut (impl AsyncRead + AsyncWrite + Unpin),
    key: &[u8],
    target: String,
) -> io::Result<Option<(Call, hmac::Tag)>> {
    let (key, challenge) = (signing_key(key)?, nonce()?);
    let greeting = [&GREETING[..], &challenge[..]].concat();
    stream.write_all(&greeting).await?;
    let of_caller: Nonce = read(stream).await?;
    let port = stream.read_u16().await?;
    let mut network = vec![0; usize::from(stream.read_u8().await?)];
    stream.read_exact(&mut network).await?;
    let tag = read::<32>(stream).await?;
    let network = String::from_utf8(network).map_err(io::Error::other)?;
    let call = Call { network, target, port };
    let request = request(&of_caller, &call)?;
    let text = |side| signed_text(side, &challenge, &request, &call);
    let is_right = hmac::verify(&key, &text(CALLER), &tag).is_ok();
    let proof = hmac::sign(&key, &text(SERVER));
    Ok(is_right.then_some((call, proof)))
}

/// Tells the caller that the container has accepted its connection.
pub(super) async fn confirm(
    stream: &mut (impl AsyncWrite + Unpin),
    proof: hmac::Tag,
) -> io::Result<()> {
    stream.write_all(proof.as_ref()).await
}

/// Fails while the host has no key, because any program can sign with the empty one.
fn signing_key(key: &[u8]) -> io::Result<hmac::Key> {
    if key.len() != KEY_BYTES {
        return Err(io::Error::other("this host lacks the key of its cluster"));
    }
    Ok(hmac::Key::new(hmac::HMAC_SHA256, key))
}

fn nonce() -> io::Result<Nonce> {
    let mut nonce = Nonce::default();
    SystemRandom::new().fill(&mut nonce).map_err(|_| io::Error::other("no random numbers"))?;
    Ok(nonce)
}

/// The caller's message without its tag.
fn request(nonce: &Nonce, call: &Call) -> io::Result<Vec<u8>> {
    let length = u8::try_from(call.network.len()).map_err(io::Error::other)?;
    Ok([&nonce[..], &call.port.to_be_bytes()[..], &[length][..], call.network.as_bytes()].concat())
}

fn signed_text(side: u8, challenge: &Nonce, request: &[u8], call: &Call) -> Vec<u8> {
    [&[side][..], &challenge[..], request, call.target.as_bytes()].concat()
}

async fn read<const BYTES: usize>(
    stream: &mut (impl AsyncRead + Unpin),
) -> io::Result<[u8; BYTES]> {
    let mut bytes = [0; BYTES];
    stream.read_exact(&mut bytes).await?;
    Ok(bytes)
}

#[cfg(test)]
mod tests {
    use tokio::io::duplex;

    use super::*;

    const KEY: &[u8] = &[7; 32];
    const TARGET: &str = "store/db/0";

    fn call() -> Call {
        Call { network: "back".into(), target: TARGET.into(), port: 5432 }
    }

    /// Whether the caller was connected, and the call that the server accepted.
    async fn handshake(of_caller: &[u8], of_server: &[u8], target: &str) -> (bool, Option<Call>) {
        let ((mut caller, mut server), call) = (duplex(512), call());
        let asked = async move { ask(&mut caller, of_caller, &call).await.is_ok() };
        let heard = async move {
            let (call, proof) = hear(&mut server, of_server, target.into()).await.ok()??;
            confirm(&mut server, proof).await.unwrap();
            Some(call)
        };
        tokio::join!(asked, heard)
    }

    /// The bytes that a caller sends to a server that says this and no more. The call fails.
    async fn sent_to(said: &[u8]) -> Vec<u8> {
        let ((mut caller, mut server), mut sent) = (duplex(512), Vec::new());
        server.write_all(said).await.unwrap();
        server.shutdown().await.unwrap();
        assert!(ask(&mut caller, KEY, &call()).await.is_err());
        drop(caller);
        server.read_to_end(&mut sent).await.unwrap();
        sent
    }

    /// The call that a server accepts from a caller whose message is changed on its way.
    async fn heard_after(change: impl FnOnce(&mut Vec<u8>)) -> Option<Call> {
        let (mut caller, mut server) = duplex(512);
        let passed = async {
            let mut message = sent_to(&read::<20>(&mut caller).await.unwrap()).await;
            change(&mut message);
            caller.write_all(&message).await.unwrap();
            caller.shutdown().await.unwrap();
        };
        let (heard, ()) = tokio::join!(hear(&mut server, KEY, TARGET.into()), passed);
        heard.ok().flatten().map(|(call, _)| call)
    }

    #[tokio::test]
    async fn call_needs_the_key_and_the_right_container() {
        assert_eq!(handshake(KEY, KEY, TARGET).await, (true, Some(call())));
        assert_eq!(handshake(&[8; 32], KEY, TARGET).await, (false, None));
        assert_eq!(handshake(&[], &[], TARGET).await, (false, None));
        assert_eq!(handshake(KEY, KEY, "shop/db/0").await, (false, None));
    }

    #[tokio::test]
    async fn changed_short_or_repeated_message_is_rejected() {
        let mut earlier = Vec::new();
        assert_eq!(heard_after(|message| earlier.clone_from(message)).await, Some(call()));
        assert_eq!(heard_after(|message| message.clone_from(&earlier)).await, None);
        for index in 0..earlier.len() {
            assert_eq!(heard_after(|message| message[index] ^= 1).await, None, "{index}");
            assert_eq!(heard_after(|message| message.truncate(index)).await, None, "{index}");
        }
    }

    #[tokio::test]
    async fn caller_accepts_no_other_server() {
        assert!(sent_to(b"").await.is_empty());
        assert!(sent_to(b"220 mail.example.com ESMTP ready\r\n").await.is_empty());
        let wrong_proof = [&GREETING[..], &[0; 48][..]].concat();
        assert!(!sent_to(&wrong_proof).await.is_empty());
    }
}
