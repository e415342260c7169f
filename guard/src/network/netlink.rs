//! The few requests of rtnetlink that links, addresses and routes need, one of sock_diag, and the message format of netlink.

use std::fs::File;
use std::io;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::os::fd::{AsRawFd, OwnedFd};
use std::time::Duration;

use nix::errno::Errno;
use nix::libc::{
    self, IFLA_ADDRESS, IFLA_IFNAME, IFLA_INFO_DATA, IFLA_INFO_KIND, IFLA_LINKINFO, IFLA_MASTER,
    IFLA_NET_NS_FD,
};
use nix::sys::socket::{
    AddressFamily, MsgFlags, SockFlag, SockProtocol, SockType, recv, send, socket,
};

use super::USE_HOST;
use super::addresses::{Address, Subnet};

pub(super) const ACK: i32 = libc::NLM_F_ACK;
const CREATE: i32 = ACK | libc::NLM_F_CREATE | libc::NLM_F_EXCL;
const HEADER_BYTES: usize = 16;
const VETH_INFO_PEER: u16 = 1;
const SOCK_DIAG_BY_FAMILY: u16 = 20;
const KEEPALIVE_TIMER: u8 = 2;
pub(super) const IPV4: u8 = libc::AF_INET as u8;
/// The index of the loopback interface in every namespace.
pub(super) const LOOPBACK: u32 = 1;

/// Names the options of the kernel that an operation needs, if its error means that one is missing.
pub(super) fn needs(options: &'static str) -> impl FnOnce(io::Error) -> io::Error {
    use Errno::{EAFNOSUPPORT, EINVAL, ENOENT, EOPNOTSUPP, EPERM, EPROTONOSUPPORT};
    move |error| {
        let need = match error.raw_os_error().map(Errno::from_raw) {
            Some(EPERM) => "the agent needs the capability NET_ADMIN".to_owned(),
            Some(EAFNOSUPPORT | EINVAL | ENOENT | EOPNOTSUPP | EPROTONOSUPPORT) => {
                format!("its kernel needs CONFIG_{}", options.replace(' ', ", CONFIG_"))
            }
            _ => return error,
        };
        let message =
            format!("this host cannot make private networks: {need} ({error}); {USE_HOST}");
        io::Error::new(io::ErrorKind::Unsupported, message)
    }
}

/// The body of a message, or the value of an attribute that has others in it.
#[derive(Default)]
pub(super) struct Attributes(Vec<u8>);

impl Attributes {
    /// Begins with the fixed part of a message.
    pub(super) fn after(header: &[u8]) -> Self {
        Self(header.to_vec())
    }

    pub(super) fn bytes(mut self, kind: u16, value: &[u8]) -> Self {
        let length = u16::try_from(4 + value.len()).unwrap_or(u16::MAX);
        self.0.extend([&length.to_ne_bytes(), &kind.to_ne_bytes(), value].concat());
        self.0.resize(self.0.len().next_multiple_of(4), 0);
        self
    }

    pub(super) fn text(self, kind: u16, value: &str) -> Self {
        self.bytes(kind, &[value.as_bytes(), &[0]].concat())
    }

    pub(super) fn nested(self, kind: u16, inner: Self) -> Self {
        self.bytes(kind | libc::NLA_F_NESTED as u16, &inner.0)
    }

    /// The request with this body.
    pub(super) fn request(self, kind: u16, flags: i32) -> Vec<u8> {
        let length = u32::try_from(HEADER_BYTES + self.0.len()).unwrap_or(u32::MAX);
        let flags = (flags | libc::NLM_F_REQUEST) as u16;
        let header = [&length.to_ne_bytes()[..], &kind.to_ne_bytes(), &flags.to_ne_bytes()];
        // Sequence number and sender stay 0: a socket has one request at a time.
        [header.concat(), vec![0; 8], self.0].concat()
    }
}

/// A netlink socket. It acts on the network namespace in which it was opened, from any thread.
pub(super) struct Netlink(OwnedFd);

/// The inner end of a veth pair.
pub(super) struct InnerEnd<'a> {
    pub(super) name: &'a str,
    pub(super) mac: [u8; 6],
    pub(super) namespace: &'a File,
}

/// The way of a route.
#[derive(Clone, Copy)]
pub(super) enum Way {
    /// Directly on the link with this index.
    Link(u32),
    Gateway(Ipv4Addr),
    /// To the sockets of this namespace.
    Local,
    /// Nowhere. The sender gets an error.
    Unreachable,
}

impl Netlink {
    pub(super) fn open(protocol: SockProtocol) -> io::Result<Self> {
        Ok(Self(socket(AddressFamily::Netlink, SockType::Raw, SockFlag::SOCK_CLOEXEC, protocol)?))
    }

    /// Returns the body of the first answer. The kernel has queued it when `send` returns.
    pub(super) fn exchange(&self, request: &[u8]) -> io::Result<Vec<u8>> {
        send(self.0.as_raw_fd(), request, MsgFlags::empty())?;
        let mut answer = [0; 4 << 10];
        let length = recv(self.0.as_raw_fd(), &mut answer, MsgFlags::MSG_DONTWAIT)?;
        let body = answer.get(HEADER_BYTES..length).ok_or(io::ErrorKind::InvalidData)?;
        let is_status = i32::from(u16::from_ne_bytes([answer[4], answer[5]])) == libc::NLMSG_ERROR;
        match word(body, 0)?.cast_signed() {
            code @ ..0 if is_status => Err(io::Error::from_raw_os_error(-code)),
            _ => Ok(body.to_vec()),
        }
    }

    /// Makes a change. `done` is the error which says that there was nothing to change.
    fn change(&self, request: &[u8], done: Errno) -> io::Result<()> {
        match self.exchange(request) {
            Err(error) if error.raw_os_error() != Some(done as i32) => Err(error),
            _ => Ok(()),
        }
    }

    /// The index of a link, and whether it passes packets.
    pub(super) fn find_link(&self, name: &str) -> io::Result<(u32, bool)> {
        let link =
            self.exchange(&link(0, 0).text(IFLA_IFNAME, name).request(libc::RTM_GETLINK, 0))?;
        Ok((word(&link, 4)?, word(&link, 8)?.cast_signed() & libc::IFF_RUNNING != 0))
    }

    /// Adds a bridge that only passes frames on. It would otherwise answer ARP for the addresses of other links.
    pub(super) fn add_bridge(&self, name: &str) -> io::Result<u32> {
        let bridge = link(0, libc::IFF_UP | libc::IFF_NOARP)
            .text(IFLA_IFNAME, name)
            .nested(IFLA_LINKINFO, Attributes::default().text(IFLA_INFO_KIND, "bridge"));
        self.exchange(&bridge.request(libc::RTM_NEWLINK, CREATE)).map_err(needs("BRIDGE"))?;
        Ok(self.find_link(name)?.0)
    }

    /// Adds a veth pair whose outer end is a port of a bridge. The inner end is down.
    pub(super) fn add_veth(&self, name: &str, bridge: u32, inner: &InnerEnd<'_>) -> io::Result<()> {
        let peer = link(0, 0)
            .text(IFLA_IFNAME, inner.name)
            .bytes(IFLA_ADDRESS, &inner.mac)
            .bytes(IFLA_NET_NS_FD, &inner.namespace.as_raw_fd().to_ne_bytes());
        let kind = Attributes::default()
            .text(IFLA_INFO_KIND, "veth")
            .nested(IFLA_INFO_DATA, Attributes::default().nested(VETH_INFO_PEER, peer));
        let pair = link(0, libc::IFF_UP)
            .text(IFLA_IFNAME, name)
            .bytes(IFLA_MASTER, &bridge.to_ne_bytes())
            .nested(IFLA_LINKINFO, kind);
        self.exchange(&pair.request(libc::RTM_NEWLINK, CREATE)).map(drop).map_err(needs("VETH"))
    }

    pub(super) fn set_up(&self, index: u32) -> io::Result<()> {
        self.exchange(&link(index, libc::IFF_UP).request(libc::RTM_NEWLINK, ACK)).map(drop)
    }

    pub(super) fn remove_link(&self, name: &str) -> io::Result<()> {
        let request = link(0, 0).text(IFLA_IFNAME, name).request(libc::RTM_DELLINK, ACK);
        self.change(&request, Errno::ENODEV)
    }

    pub(super) fn add_address(&self, index: u32, address: Address) -> io::Result<()> {
        self.change(&address_of(index, address).request(libc::RTM_NEWADDR, CREATE), Errno::EEXIST)
    }

    pub(super) fn remove_address(&self, index: u32, address: Address) -> io::Result<()> {
        let request = address_of(index, address).request(libc::RTM_DELADDR, ACK);
        self.change(&request, Errno::EADDRNOTAVAIL)
    }

    /// Adds or renews a single address, which the kernel removes after `seconds`.
    pub(super) fn hold_address(
        &self,
        index: u32,
        ip: Ipv4Addr,
        label: &str,
        seconds: u32,
    ) -> io::Result<()> {
        let lifetimes = [seconds, seconds, 0, 0].map(u32::to_ne_bytes);
        let address =
            labelled(index, ip, label).bytes(libc::IFA_CACHEINFO, lifetimes.as_flattened());
        let flags = ACK | libc::NLM_F_CREATE | libc::NLM_F_REPLACE;
        self.exchange(&address.request(libc::RTM_NEWADDR, flags)).map(drop)
    }

    /// Removes a single address, if the link has it with this label.
    pub(super) fn release_address(&self, index: u32, ip: Ipv4Addr, label: &str) -> io::Result<()> {
        let request = labelled(index, ip, label).request(libc::RTM_DELADDR, ACK);
        match self.change(&request, Errno::EADDRNOTAVAIL) {
            Err(error) if error.raw_os_error() == Some(libc::ENODEV) => Ok(()),
            result => result,
        }
    }

    pub(super) fn add_route(&self, to: Subnet, way: Way) -> io::Result<()> {
        self.change(&route(to, way).request(libc::RTM_NEWROUTE, CREATE), Errno::EEXIST)
    }

    pub(super) fn remove_route(&self, to: Subnet, way: Way) -> io::Result<()> {
        self.change(&route(to, way).request(libc::RTM_DELROUTE, ACK), Errno::ESRCH)
    }
}

/// The timers of a TCP socket, as `ss -o` shows them.
pub(super) struct TcpState {
    /// The time until its next keepalive probe, unless it has none or waits for an acknowledgement.
    pub(super) keepalive_in: Option<Duration>,
    /// Retransmissions or probes since the peer's last answer.
    pub(super) unanswered: u8,
}

impl TcpState {
    /// Finds the socket of any process, in the network of this thread.
    pub(super) fn of(own: SocketAddr, remote: SocketAddr) -> io::Result<Self> {
        let (family, link) = match remote {
            SocketAddr::V4(_) => (IPV4, 0),
            SocketAddr::V6(remote) => (libc::AF_INET6 as u8, remote.scope_id()),
        };
        let address = |end: SocketAddr| match end.ip() {
            IpAddr::V4(ip) => [&ip.octets()[..], &[0; 12]].concat(),
            IpAddr::V6(ip) => ip.octets().to_vec(),
        };
        let ports = [own.port(), remote.port()].map(u16::to_be_bytes).concat();
        // A `struct inet_diag_req_v2` for all states and any cookie.
        let head = [family, libc::IPPROTO_TCP as u8, 0, 0, !0, !0, !0, !0];
        let body =
            [&head[..], &ports, &address(own), &address(remote), &link.to_ne_bytes(), &[!0; 8]];
        let request = Attributes::after(&body.concat()).request(SOCK_DIAG_BY_FAMILY, 0);
        let found = Netlink::open(SockProtocol::NetlinkSockDiag)?.exchange(&request)?;
        // Without such a connection, the kernel answers with its listener.
        if found.get(4..8) != Some(&ports[..]) {
            return Err(io::ErrorKind::NotFound.into());
        }
        let expires_in = Duration::from_millis(word(&found, 52)?.into());
        Ok(Self {
            keepalive_in: (found[2] == KEEPALIVE_TIMER).then_some(expires_in),
            unanswered: found[3],
        })
    }
}

fn word(bytes: &[u8], at: usize) -> io::Result<u32> {
    let word = bytes.get(at..).and_then(<[u8]>::first_chunk).ok_or(io::ErrorKind::InvalidData)?;
    Ok(u32::from_ne_bytes(*word))
}

/// A `struct ifinfomsg` that sets these flags and keeps the others.
fn link(index: u32, flags: i32) -> Attributes {
    let flags = flags.to_ne_bytes();
    Attributes::after([[0; 4], index.to_ne_bytes(), flags, flags].as_flattened())
}

/// A `struct ifaddrmsg` with its attributes.
fn address_of(index: u32, Address { ip, subnet }: Address) -> Attributes {
    Attributes::after([[IPV4, subnet.length, 0, 0], index.to_ne_bytes()].as_flattened())
        .bytes(libc::IFA_LOCAL, &ip.octets())
        .bytes(libc::IFA_ADDRESS, &ip.octets())
        .bytes(libc::IFA_BROADCAST, &subnet.broadcast().octets())
}

/// The same for an address without a subnet, which brings no route.
fn labelled(index: u32, ip: Ipv4Addr, label: &str) -> Attributes {
    Attributes::after([[IPV4, 32, 0, 0], index.to_ne_bytes()].as_flattened())
        .bytes(libc::IFA_LOCAL, &ip.octets())
        .bytes(libc::IFA_ADDRESS, &ip.octets())
        .text(libc::IFA_LABEL, label)
}

/// A `struct rtmsg` with its attributes.
fn route(to: Subnet, way: Way) -> Attributes {
    let (scope, kind, (attribute, value)) = match way {
        Way::Link(index) => {
            (libc::RT_SCOPE_LINK, libc::RTN_UNICAST, (libc::RTA_OIF, index.to_ne_bytes()))
        }
        Way::Gateway(ip) => {
            (libc::RT_SCOPE_UNIVERSE, libc::RTN_UNICAST, (libc::RTA_GATEWAY, ip.octets()))
        }
        Way::Local => {
            (libc::RT_SCOPE_HOST, libc::RTN_LOCAL, (libc::RTA_OIF, LOOPBACK.to_ne_bytes()))
        }
        Way::Unreachable => {
            (libc::RT_SCOPE_UNIVERSE, libc::RTN_UNREACHABLE, (libc::RTA_PRIORITY, [0; 4]))
        }
    };
    let header =
        [[IPV4, to.length, 0, 0], [libc::RT_TABLE_MAIN, libc::RTPROT_BOOT, scope, kind], [0; 4]];
    Attributes::after(header.as_flattened())
        .bytes(libc::RTA_DST, &to.base.octets())
        .bytes(attribute, &value)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn missing_part_of_the_kernel_is_named_and_lasts() {
        let error = needs("NF_TABLES NFT_TPROXY")(Errno::ENOENT.into());
        assert_eq!(error.kind(), io::ErrorKind::Unsupported);
        assert!(error.to_string().contains("needs CONFIG_NF_TABLES, CONFIG_NFT_TPROXY"), "{error}");
        assert!(error.to_string().contains("--network host"), "{error}");
        assert_eq!(needs("VETH")(Errno::ENOMEM.into()).kind(), io::ErrorKind::OutOfMemory);
    }
}
