//! The network between control nodes, with one proxy for each pair of dialling and dialled node, so that each
//! direction can be held separately.
//!
//! A held link loses nothing. Its messages wait and arrive late, like TCP retransmissions after a
//! partition, also on connections that their caller has given up. A connection that is dialled over a held
//! link is accepted and gets no answer. So a partition looks like silence, and only a killed process rejects
//! connections.

use std::time::Duration;
use tokio::{
    io::{self, AsyncReadExt, AsyncWriteExt},
    net::{TcpListener, TcpStream},
    runtime::Runtime,
    sync::watch,
};

/// Most bytes to read at once. A held connection buffers this much before its sender blocks.
const PIECE_BYTES: usize = 64 << 10;

/// The state of one direction between two nodes.
#[derive(Clone, Copy, Debug, Default)]
struct LinkState {
    held: bool,
    delay: Duration,
}

/// All links. Dropping it stops the proxies.
#[derive(Debug)]
pub struct Network {
    /// By sender and receiver.
    links: Vec<Vec<watch::Sender<LinkState>>>,
    /// Ports of the proxies, by dialling and dialled node.
    ports: Vec<Vec<u16>>,
    _runtime: Runtime,
}

impl Network {
    /// Starts proxies between nodes that listen at `addrs`, now or later.
    ///
    /// # Panics
    /// There is no free port.
    pub fn start(addrs: &[String]) -> Self {
        let mut runtime = tokio::runtime::Builder::new_multi_thread();
        let runtime = runtime.worker_threads(1).enable_all().build().expect("a runtime");
        let all = 0..addrs.len();
        let links: Vec<Vec<_>> =
            all.clone().map(|_| all.clone().map(|_| watch::Sender::default()).collect()).collect();
        let mut ports = vec![vec![0; addrs.len()]; addrs.len()];
        for from in all.clone() {
            for to in all.clone().filter(|to| *to != from) {
                let listener = runtime.block_on(TcpListener::bind("127.0.0.1:0")).expect("a port");
                ports[from][to] = listener.local_addr().expect("it is bound").port();
                let ways = (links[from][to].subscribe(), links[to][from].subscribe());
                runtime.spawn(serve(listener, addrs[to].clone(), ways));
            }
        }
        Self { links, ports, _runtime: runtime }
    }

    /// The port at which `from` reaches `to`.
    pub fn port(&self, from: usize, to: usize) -> u16 {
        self.ports[from][to]
    }

    /// Holds one direction of a link.
    pub fn hold(&self, from: usize, to: usize) {
        self.links[from][to].send_modify(|link| link.held = true);
    }

    /// Delays every message in one direction.
    pub fn delay(&self, from: usize, to: usize, delay: Duration) {
        self.links[from][to].send_modify(|link| link.delay = delay);
    }

    /// Holds all links between two groups of nodes.
    pub fn part(&self, group: &[usize], others: &[usize]) {
        for one in group {
            for other in others {
                self.hold(*one, *other);
                self.hold(*other, *one);
            }
        }
    }

    /// Repairs all links.
    pub fn heal(&self) {
        for link in self.links.iter().flatten() {
            link.send_replace(LinkState::default());
        }
    }
}

type Ways = (watch::Receiver<LinkState>, watch::Receiver<LinkState>);

async fn serve(listener: TcpListener, target: String, ways: Ways) {
    loop {
        if let Ok((near, _)) = listener.accept().await {
            // The ends handle a broken connection.
            tokio::spawn(carry(near, target.clone(), ways.clone()));
        }
    }
}

/// Carries one connection. It dials only when both directions are open and the caller still waits.
async fn carry(mut near: TcpStream, target: String, (mut there, mut back): Ways) -> io::Result<()> {
    let mut first = Vec::new();
    while there.borrow().held || back.borrow().held {
        tokio::select! {
            biased;
            _ = there.changed() => {}
            _ = back.changed() => {}
            read = near.read_buf(&mut first), if first.len() < PIECE_BYTES => {
                if read? == 0 {
                    // A reset, because an orderly close tells a syslog client that its bytes have arrived.
                    return near.set_zero_linger();
                }
            }
        }
    }
    let mut far = TcpStream::connect(target).await?;
    near.set_nodelay(true)?;
    far.set_nodelay(true)?;
    far.write_all(&first).await?;
    let (near, far) = (near.into_split(), far.into_split());
    tokio::try_join!(pump(near.0, far.1, there), pump(far.0, near.1, back))?;
    Ok(())
}

/// Forwards bytes and the end of the stream as the link allows.
async fn pump(
    mut from: tokio::net::tcp::OwnedReadHalf,
    mut to: tokio::net::tcp::OwnedWriteHalf,
    mut link: watch::Receiver<LinkState>,
) -> io::Result<()> {
    let mut piece = vec![0; PIECE_BYTES];
    loop {
        let read = from.read(&mut piece).await;
        let Ok(now) = link.wait_for(|link| !link.held).await.map(|link| *link) else {
            return Ok(());
        };
        if !now.delay.is_zero() {
            tokio::time::sleep(now.delay).await;
        }
        match read? {
            0 => return to.shutdown().await,
            bytes => to.write_all(&piece[..bytes]).await?,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::io::{Read, Write};

    /// The two ends of a connection from node 0 to node 1.
    fn connected() -> (Network, std::net::TcpStream, std::net::TcpStream) {
        let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let addrs = ["127.0.0.1:1".to_owned(), listener.local_addr().unwrap().to_string()];
        let network = Network::start(&addrs);
        let near = std::net::TcpStream::connect(("127.0.0.1", network.port(0, 1))).unwrap();
        let (far, _) = listener.accept().unwrap();
        for end in [&near, &far] {
            end.set_read_timeout(Some(Duration::from_millis(150))).unwrap();
        }
        (network, near, far)
    }

    #[test]
    fn held_link_delays_one_direction_and_loses_nothing() {
        let (network, mut near, mut far) = connected();
        let mut got = [0; 4];
        near.write_all(b"ping").unwrap();
        far.read_exact(&mut got).unwrap();
        network.hold(0, 1);
        near.write_all(b"late").unwrap();
        far.write_all(b"pong").unwrap();
        near.read_exact(&mut got).unwrap();
        assert_eq!(&got, b"pong");
        assert!(far.read_exact(&mut got).is_err(), "the link is held");
        network.heal();
        far.set_read_timeout(None).unwrap();
        far.read_exact(&mut got).unwrap();
        assert_eq!(&got, b"late");
    }

    #[test]
    fn held_link_resets_a_new_connection_whose_bytes_it_drops() {
        let (network, ..) = connected();
        network.hold(0, 1);
        let mut near = std::net::TcpStream::connect(("127.0.0.1", network.port(0, 1))).unwrap();
        near.write_all(b"lost").unwrap();
        near.shutdown(std::net::Shutdown::Write).unwrap();
        assert_eq!(near.read(&mut [0]).unwrap_err().kind(), io::ErrorKind::ConnectionReset);
    }

    #[test]
    fn end_of_stream_is_forwarded() {
        let (_network, near, mut far) = connected();
        drop(near);
        far.set_read_timeout(None).unwrap();
        assert_eq!(far.read(&mut [0]).unwrap(), 0);
    }
}
