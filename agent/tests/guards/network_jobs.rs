//! The server and the client in the containers of `network`.

use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream, ToSocketAddrs, UdpSocket};
use std::time::Duration;

use nix::sys::socket::{
    AddressFamily, SockFlag, SockProtocol, SockType, setsockopt, socket, sockopt,
};

/// Timeout for an answer that has to come.
pub(crate) const PATIENCE: Duration = Duration::from_secs(10);

/// Serves ports of all addresses, with the host name as its greeting.
pub(crate) fn serve(ports: &[u16]) {
    let name = &nix::unistd::gethostname().unwrap().into_string().unwrap();
    std::thread::scope(|scope| {
        for &port in ports {
            let listener = TcpListener::bind(("0.0.0.0", port)).unwrap();
            let socket = UdpSocket::bind(("0.0.0.0", port)).unwrap();
            scope.spawn(move || greet_datagrams(&socket, name));
            scope.spawn(move || {
                for stream in listener.incoming().flatten() {
                    scope.spawn(move || echo(stream, name));
                }
            });
        }
        println!("ready");
    });
}

pub(crate) fn greet_datagrams(socket: &UdpSocket, greeting: &str) {
    while let Ok((_, from)) = socket.recv_from(&mut [0; 512]) {
        socket.send_to(greeting.as_bytes(), from).unwrap();
    }
}

/// Greets, repeats what it gets, and says `bye` after the client's end. Resets a connection that begins with `!`.
pub(crate) fn echo(mut stream: TcpStream, greeting: &str) -> io::Result<()> {
    stream.write_all(format!("{greeting}\n").as_bytes())?;
    let mut first = [0];
    if stream.peek(&mut first)? == 1 && first == *b"!" {
        let at_once = nix::libc::linger { l_onoff: 1, l_linger: 0 };
        return Ok(setsockopt(&stream, sockopt::Linger, &at_once)?);
    }
    io::copy(&mut &stream, &mut &stream)?;
    stream.write_all(b"bye")
}

/// Prints the result of a step such as `tcp db:80` as one line.
pub(crate) fn attempt(step: &str) {
    println!("{}", outcome(step));
}

pub(crate) fn outcome(step: &str) -> String {
    let (verb, what) = step.split_once(' ').unwrap();
    let result = match verb {
        "tcp" => greeted(what).map(|(_, greeting)| greeting),
        "udp" => ask(what),
        "lookup" => Ok(lookup(what)),
        "lookup-tcp" => lookup_by_stream(what),
        "ping" => ping(what),
        "env" => std::env::var(what).map_err(io::Error::other),
        "read" => std::fs::read_to_string(what).map(|text| text.trim().replace('\n', "; ")),
        other => panic!("no step {other}"),
    };
    result.unwrap_or_else(|error| format!("{:?}", error.kind()))
}

/// A connection with its server's greeting.
pub(crate) fn greeted(address: &str) -> io::Result<(TcpStream, String)> {
    let (stream, mut greeting) = (TcpStream::connect(address)?, String::new());
    stream.set_read_timeout(Some(PATIENCE))?;
    BufReader::new(&stream).read_line(&mut greeting)?;
    Ok((stream, greeting.trim().to_owned()))
}

/// Sends two datagrams, because the second takes another way. The socket accepts answers from this address only.
fn ask(address: &str) -> io::Result<String> {
    let to: SocketAddr = address.to_socket_addrs()?.next().unwrap();
    let own = match to {
        SocketAddr::V6(_) => "[::]:0",
        // The kernel would send an answer to this address from the same, whichever was asked.
        SocketAddr::V4(to) if to.ip().is_loopback() => "127.0.0.1:0",
        SocketAddr::V4(_) => "0.0.0.0:0",
    };
    let (socket, mut answer, mut length) = (UdpSocket::bind(own)?, [0; 512], 0);
    socket.connect(to)?;
    socket.set_read_timeout(Some(PATIENCE))?;
    for size in [0, 4_000] {
        socket.send(&vec![7; size])?;
        length = socket.recv(&mut answer)?;
    }
    Ok(String::from_utf8_lossy(&answer[..length]).into_owned())
}

fn lookup(name: &str) -> String {
    let Ok(all) = (name, 0).to_socket_addrs() else { return "unknown".to_owned() };
    let mut all: Vec<_> = all.map(|address| address.ip().to_string()).collect();
    all.sort();
    all.join(" ")
}

/// The last address in the answer of 127.0.0.11 over TCP.
fn lookup_by_stream(name: &str) -> io::Result<String> {
    let mut query = vec![0, 7, 1, 0, 0, 1, 0, 0, 0, 0, 0, 0];
    for label in name.split('.') {
        query.push(u8::try_from(label.len()).unwrap());
        query.extend(label.bytes());
    }
    query.extend([0, 0, 1, 0, 1]);
    let mut stream = TcpStream::connect("127.0.0.11:53")?;
    write_message(&mut stream, &query)?;
    let answer = read_message(&mut stream)?;
    Ok(std::net::Ipv4Addr::from(*answer.last_chunk::<4>().unwrap()).to_string())
}

pub(crate) fn write_message(stream: &mut TcpStream, message: &[u8]) -> io::Result<()> {
    stream.write_all(&[&u16::try_from(message.len()).unwrap().to_be_bytes(), message].concat())
}

pub(crate) fn read_message(stream: &mut TcpStream) -> io::Result<Vec<u8>> {
    let mut length = [0; 2];
    stream.read_exact(&mut length)?;
    let mut message = vec![0; u16::from_be_bytes(length).into()];
    stream.read_exact(&mut message).map(|()| message)
}

/// Pings without a raw socket. Waits briefly for 192.0.2.9, which must not answer.
fn ping(name: &str) -> io::Result<String> {
    let (kind, flags) = (SockType::Datagram, SockFlag::empty());
    let socket = UdpSocket::from(socket(AddressFamily::Inet, kind, flags, SockProtocol::Icmp)?);
    setsockopt(&socket, sockopt::Ipv4RecvErr, &true)?;
    let brief = (name == "192.0.2.9").then_some(Duration::from_millis(50));
    socket.set_read_timeout(brief.or(Some(PATIENCE)))?;
    socket.send_to(&[8, 0, 0, 0, 0, 0, 0, 1], (name, 0))?;
    socket.recv(&mut [0; 64]).map(|_| "pong".to_owned())
}
