//! Finds the addresses at which the programs of this host accept connections.

use std::fmt::Display;
use std::fs::File;
use std::io::{self, BufRead, BufReader};
use std::net::{IpAddr, Ipv4Addr, SocketAddr};

/// All listening TCP sockets of this network namespace.
pub fn all() -> io::Result<Vec<SocketAddr>> {
    Ok(in_network_of("self")?.into_iter().map(|(address, _)| address).collect())
}

/// All listening TCP sockets in the network namespace of a process, with their inodes.
pub(crate) fn in_network_of(process: impl Display) -> io::Result<Vec<(SocketAddr, u64)>> {
    let open = |name: &str| File::open(format!("/proc/{process}/net/{name}"));
    let files = [open("tcp")?].into_iter().chain(open("tcp6"));
    // The kernel lists them first, so the connections of a busy host are not read.
    let of = |file| BufReader::new(file).lines().skip(1).map_while(|line| listener(&line.ok()?));
    Ok(files.flat_map(of).collect())
}

/// The socket of a line, if it listens. Its address is written as words in the byte order of the machine.
fn listener(line: &str) -> Option<(SocketAddr, u64)> {
    let fields: Vec<_> = line.split_whitespace().take(10).collect();
    let [_, local, _, "0A", _, _, _, _, _, inode] = fields[..] else { return None };
    let (address, port) = local.split_once(':')?;
    let bytes = hex::decode(address).ok()?;
    let words = bytes.as_chunks().0.iter().flat_map(|word| u32::from_be_bytes(*word).to_ne_bytes());
    let bytes: Vec<u8> = words.collect();
    let address = match <[u8; 4]>::try_from(&bytes[..]) {
        Ok(short) => IpAddr::from(short),
        Err(_) => IpAddr::from(<[u8; 16]>::try_from(&bytes[..]).ok()?).to_canonical(),
    };
    Some((SocketAddr::new(address, u16::from_str_radix(port, 16).ok()?), inode.parse().ok()?))
}

/// The loopback address of a port that is open, but not at the address that proxies get.
pub(crate) fn only_loopback(
    listeners: &[SocketAddr],
    (address, port): (&str, u16),
) -> Option<SocketAddr> {
    let wanted = if address == "localhost" {
        Some(Ipv4Addr::LOCALHOST.into())
    } else {
        address.parse().ok()
    };
    let mut own = listeners.iter().filter(|socket| socket.port() == port);
    let is_hidden =
        own.clone().all(|socket| socket.ip().is_loopback() && Some(socket.ip()) != wanted);
    own.next().copied().filter(|_| is_hidden)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_port_on_loopback_is_hidden_from_other_addresses() {
        let socket = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let local = socket.local_addr().unwrap();
        let (mut listeners, port) = (all().unwrap(), local.port());
        assert_eq!(only_loopback(&listeners, ("10.0.0.7", port)), Some(local));
        assert_eq!(only_loopback(&listeners, ("127.0.0.2", port)), Some(local));
        assert_eq!(only_loopback(&listeners, ("127.0.0.1", port)), None);
        assert_eq!(only_loopback(&[], ("10.0.0.7", port)), None, "it may still be starting");
        listeners.push(format!("[::]:{port}").parse().unwrap());
        assert_eq!(only_loopback(&listeners, ("10.0.0.7", port)), None);
    }
}
