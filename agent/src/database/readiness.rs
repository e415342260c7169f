//! Asks a PostgreSQL server whether it accepts connections now, as `pg_isready` does: without logging in.

use std::io;
use std::time::Duration;

use bytes::BytesMut;
use postgres_protocol::message::frontend::startup_message;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::timeout;

const PATIENCE: Duration = Duration::from_secs(5);
/// The field of an error with the code `cannot_connect_now`.
const NOT_NOW: &[u8] = b"\0C57P03\0";
const ERROR_BYTES_MAX: u64 = 4_096;

/// Fails while the server is down, starts, recovers or stops.
pub(crate) async fn check(host: &str, port: u16) -> io::Result<()> {
    let ask = async {
        let mut server = TcpStream::connect((host, port)).await?;
        let mut hello = BytesMut::new();
        startup_message([("user", "muster"), ("database", "postgres")], &mut hello)?;
        server.write_all(&hello).await?;
        if server.read_u8().await? != b'E' {
            return Ok(());
        }
        // Any other error concerns this login, and comes from a server that is up.
        let mut error = Vec::new();
        drop(server.take(ERROR_BYTES_MAX).read_to_end(&mut error).await);
        if error.windows(NOT_NOW.len()).any(|part| part == NOT_NOW) {
            Err(io::Error::other("it is starting or stopping"))
        } else {
            Ok(())
        }
    };
    timeout(PATIENCE, ask).await.unwrap_or_else(|_| Err(io::Error::other("it does not answer")))
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::net::TcpListener;

    async fn after_answer(answer: &'static [u8]) -> bool {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let port = listener.local_addr().unwrap().port();
        let serve = async {
            let (mut client, _) = listener.accept().await.unwrap();
            let length = client.read_u32().await.unwrap() as usize;
            client.read_exact(&mut vec![0; length - 4]).await.unwrap();
            client.write_all(answer).await.unwrap();
        };
        tokio::join!(check("127.0.0.1", port), serve).0.is_ok()
    }

    #[tokio::test]
    async fn only_a_server_that_takes_logins_is_ready() {
        assert!(after_answer(b"R\0\0\0\x08\0\0\0\x03").await);
        assert!(after_answer(b"E\0\0\0\x13SFATAL\0C28000\0\0").await);
        assert!(!after_answer(b"E\0\0\0\x13SFATAL\0C57P03\0\0").await);
        assert!(!after_answer(b"").await);
    }
}
