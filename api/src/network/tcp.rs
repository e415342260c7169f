//! The real network: TCP with nodelay, keepalive and timeouts.

use crate::network::{BoxFuture, ByteStream, Incoming, Network, staggered};
use futures::StreamExt;
use nix::sys::{
    resource::{Resource, getrlimit, setrlimit},
    socket::{setsockopt, sockopt::TcpUserTimeout},
};
use std::{any::Any, io, net::SocketAddr, os::fd::AsFd as _, time::Duration};
use tokio::net::{TcpListener, TcpSocket, TcpStream, lookup_host};

/// A connection ends when the other machine acknowledges no data for this long, in ms. HTTP/2's pings and
/// renewals of leases see to it that there is data.
const SILENT_MAX_MS: u32 = 6_000;
/// The same for [`Tcp::patient`].
const STALL_MAX_MS: u32 = 120_000;
/// Its time to connect, which covers name servers that do not answer.
const PATIENT_CONNECT_MS: u64 = 25_000;

/// Time before the next address of a name is tried beside the ones before (RFC 8305).
const NEXT_ADDRESS_AFTER: Duration = Duration::from_millis(250);

/// Limits of [`Tcp`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TcpConfig {
    /// Trying all addresses of a name may take this long.
    pub connect_timeout_ms: u64,
    /// This many connections may wait in the kernel to be accepted.
    pub backlog_max: u32,
    /// A port pauses this long after a failed accept, such as when file descriptors run out.
    pub accept_pause_ms: u64,
}

impl Default for TcpConfig {
    fn default() -> Self {
        Self { connect_timeout_ms: 2_000, backlog_max: 4_096, accept_pause_ms: 100 }
    }
}

/// TCP.
#[derive(Clone, Copy, Debug, Default)]
pub struct Tcp {
    config: TcpConfig,
    is_patient: bool,
}

impl Tcp {
    /// TCP with these limits.
    pub fn new(config: TcpConfig) -> Self {
        Self { config, is_patient: false }
    }

    /// This TCP for links to sites, which are slow and stall. Its users notice a lost peer by their own silence.
    #[must_use]
    pub fn patient(self) -> Self {
        let connect_timeout_ms = self.config.connect_timeout_ms.max(PATIENT_CONNECT_MS);
        Self { config: TcpConfig { connect_timeout_ms, ..self.config }, is_patient: true }
    }

    /// Sets the options of a new connection.
    ///
    /// # Errors
    /// When the connection has ended.
    pub fn configure(self, stream: TcpStream) -> io::Result<TcpStream> {
        stream.set_nodelay(true)?;
        let silent_max_ms = if self.is_patient { STALL_MAX_MS } else { SILENT_MAX_MS };
        setsockopt(&stream, TcpUserTimeout, &silent_max_ms)?;
        Ok(stream)
    }

    /// Listens like [`Network::listen`] and returns the address; port 0 selects a free one.
    ///
    /// # Errors
    /// When it cannot listen on the address.
    pub async fn bind(&self, addr: &str) -> io::Result<(SocketAddr, Incoming<TcpStream>)> {
        let listener = listener(addr, self.config.backlog_max).await?;
        let local = listener.local_addr()?;
        let (tcp, pause) = (*self, Duration::from_millis(self.config.accept_pause_ms));
        let incoming = futures::stream::unfold(listener, move |listener| async move {
            let accepted = match listener.accept().await {
                Ok((stream, _from)) => tcp.configure(stream),
                Err(error) => {
                    tokio::time::sleep(pause).await;
                    Err(error)
                }
            };
            Some((accepted, listener))
        });
        Ok((local, incoming.boxed()))
    }
}

impl Network for Tcp {
    type Io = TcpStream;

    fn dial(&self, addr: String) -> BoxFuture<'static, io::Result<TcpStream>> {
        let (tcp, limit) = (*self, Duration::from_millis(self.config.connect_timeout_ms));
        Box::pin(async move {
            match tokio::time::timeout(limit, connect(&addr)).await {
                Ok(connected) => tcp.configure(connected?),
                Err(_elapsed) => Err(io::ErrorKind::TimedOut.into()),
            }
        })
    }

    fn listen(&self, addr: String) -> BoxFuture<'static, io::Result<Incoming<TcpStream>>> {
        let tcp = *self;
        Box::pin(async move { tcp.bind(&addr).await.map(|(_local, incoming)| incoming) })
    }
}

async fn connect(addr: &str) -> io::Result<TcpStream> {
    connect_to_any(lookup_host(addr).await?.collect()).await
}

/// Returns the first connection to one of the addresses. Tries the next one when all before have failed, or have
/// not answered in time.
pub async fn connect_to_any(addresses: Vec<SocketAddr>) -> io::Result<TcpStream> {
    let mut last = io::Error::from(io::ErrorKind::AddrNotAvailable);
    let mut tries = staggered(addresses.into_iter().map(connect_to).collect(), NEXT_ADDRESS_AFTER);
    while let Some(tried) = tries.next().await {
        match tried {
            Ok(stream) => return Ok(stream),
            Err(error) => last = error,
        }
    }
    Err(last)
}

async fn connect_to(address: SocketAddr) -> io::Result<TcpStream> {
    let socket = socket_for(address)?;
    socket.set_keepalive(true)?;
    socket.connect(address).await
}

/// Lets the current runtime poll a TCP connection that another one has accepted. After an error the other one still does.
pub fn poll_on_this_runtime(connection: &mut dyn ByteStream) {
    if let Some(stream) = (connection as &mut dyn Any).downcast_mut::<TcpStream>()
        && let Ok(socket) = stream.as_fd().try_clone_to_owned()
        && let Ok(moved) = TcpStream::from_std(socket.into())
    {
        *stream = moved;
    }
}

/// The address of the other end, if the connection is TCP. A tunnel has none.
pub fn source_of(connection: &dyn ByteStream) -> Option<std::net::IpAddr> {
    let connection = connection as &dyn Any;
    if let Some(boxed) = connection.downcast_ref::<Box<dyn ByteStream>>() {
        return source_of(&**boxed);
    }
    Some(connection.downcast_ref::<TcpStream>()?.peer_addr().ok()?.ip().to_canonical())
}

/// Lets this process open as many files as the system allows it: a shell starts programs with 1,024, and each
/// connection is one. Returns the number.
pub fn raise_open_files_limit() -> u64 {
    let Ok((soft, hard)) = getrlimit(Resource::RLIMIT_NOFILE) else { return u64::MAX };
    match setrlimit(Resource::RLIMIT_NOFILE, hard, hard) {
        Ok(()) => hard,
        Err(_) => soft,
    }
}

async fn listener(addr: &str, backlog: u32) -> io::Result<TcpListener> {
    let mut last = io::Error::from(io::ErrorKind::AddrNotAvailable);
    for address in lookup_host(addr).await? {
        let socket = socket_for(address)?;
        socket.set_reuseaddr(true)?;
        socket.set_keepalive(true)?;
        match socket.bind(address).and_then(|()| socket.listen(backlog)) {
            Ok(listener) => return Ok(listener),
            Err(error) => last = error,
        }
    }
    Err(last)
}

fn socket_for(address: SocketAddr) -> io::Result<TcpSocket> {
    if address.is_ipv4() { TcpSocket::new_v4() } else { TcpSocket::new_v6() }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::time::{Instant, timeout};

    /// An address that does not answer: a listener with a full queue.
    async fn silent_address() -> (SocketAddr, TcpListener, Vec<TcpStream>) {
        let socket = TcpSocket::new_v4().unwrap();
        socket.bind("127.0.0.1:0".parse().unwrap()).unwrap();
        let listener = socket.listen(1).unwrap();
        let (address, mut waiting) = (listener.local_addr().unwrap(), Vec::new());
        while let Ok(Ok(stream)) =
            timeout(Duration::from_millis(100), TcpStream::connect(address)).await
        {
            waiting.push(stream);
        }
        (address, listener, waiting)
    }

    #[tokio::test]
    async fn moved_connection_works_while_its_first_runtime_stands_still() {
        use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let mut client = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
        let accepted = listener.accept().await.unwrap().0.into_std().unwrap();
        let never_run = tokio::runtime::Builder::new_current_thread().enable_io().build().unwrap();
        let mut server: Box<dyn ByteStream> = {
            let _entered = never_run.enter();
            Box::new(TcpStream::from_std(accepted).unwrap())
        };
        client.write_u8(7).await.unwrap();
        poll_on_this_runtime(&mut *server);
        let read = timeout(Duration::from_secs(10), server.read_u8()).await;
        never_run.shutdown_background();
        assert_eq!(read.unwrap().unwrap(), 7);
    }

    #[tokio::test]
    async fn next_address_is_tried_while_the_first_one_is_silent() {
        let (silent, _listener, _waiting) = silent_address().await;
        let open = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let (open_at, closed) = (open.local_addr().unwrap(), "127.0.0.1:1".parse().unwrap());
        let began = Instant::now();
        let connected = connect_to_any(vec![closed, silent, open_at]).await.unwrap();
        assert_eq!(connected.peer_addr().unwrap(), open_at);
        assert!(began.elapsed() < Duration::from_secs(1), "{:?}", began.elapsed());
        let refused = connect_to_any(vec![closed]).await.unwrap_err();
        assert_eq!(refused.kind(), io::ErrorKind::ConnectionRefused);
    }
}
