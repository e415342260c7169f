//! The nftables rules of a private network. They exist only in its own namespaces.
//!
//! The numbers of attributes are those of `linux/netfilter/nf_tables.h`.

use std::io;
use std::net::{Ipv4Addr, SocketAddrV4};

use nix::libc::{self, IPPROTO_ICMP, IPPROTO_TCP, IPPROTO_UDP};
use nix::sys::socket::SockProtocol;

use super::netlink::{ACK, Attributes, IPV4, LOOPBACK, Netlink, needs};
use super::{RESOLVER, dns};

const TABLE: &str = "muster";
const CHAIN: &str = "divert";
/// Registers for the value that is compared, and for the address and the port of a target.
const FIRST: i32 = libc::NFT_REG_1;
const SECOND: i32 = libc::NFT_REG_2;

/// Hands all TCP and UDP that arrives at the gateway's link to the transparent sockets at `relay`, in the namespace of
/// this thread. Replaces earlier rules in one step. `pinged` are the gateways, if the kernel has to answer their pings.
pub(super) fn divert_to_relay(
    link: u32,
    pinged: Option<impl Iterator<Item = Ipv4Addr>>,
    relay: SocketAddrV4,
) -> io::Result<()> {
    let from = |link: u32| Rule::default().meta(libc::NFT_META_IIF).equals(&link.to_ne_bytes());
    let mut rules = Vec::new();
    // A SYN that the relay has held comes again over loopback.
    for (link, protocol) in [(link, IPPROTO_TCP), (link, IPPROTO_UDP), (LOOPBACK, IPPROTO_TCP)] {
        let tproxy = numbers(&[(1, libc::NFPROTO_IPV4), (2, FIRST), (3, SECOND)]);
        let rule = from(link).protocol(protocol).target(relay).then("tproxy", tproxy);
        rules.push(rule.verdict(libc::NF_ACCEPT));
    }
    if let Some(gateways) = pinged {
        // Every address is local here, so the kernel would answer a ping to any host in the world.
        let icmp = || from(link).protocol(IPPROTO_ICMP);
        rules.extend(gateways.map(|gateway| icmp().destination(gateway).verdict(libc::NF_ACCEPT)));
        rules.push(icmp().verdict(libc::NF_DROP));
    }
    install(("filter", libc::NF_INET_PRE_ROUTING, libc::NF_IP_PRI_MANGLE), rules)
        .map_err(needs("NF_TABLES NF_TABLES_IPV4 NFT_TPROXY"))
}

/// Leads queries for the resolver's port 53 to another port, in the namespace of this thread. The container can then
/// listen on port 53 of all its addresses.
pub(super) fn divert_queries(port: u16) -> io::Result<()> {
    let rules = [IPPROTO_TCP, IPPROTO_UDP].map(|protocol| {
        let nat = [(1, libc::NFT_NAT_DNAT), (2, libc::NFPROTO_IPV4), (3, FIRST), (5, SECOND)];
        let rule = Rule::default().destination(RESOLVER).protocol(protocol);
        let rule = rule.payload(libc::NFT_PAYLOAD_TRANSPORT_HEADER, 2, 2);
        let rule = rule.equals(&dns::PORT.to_be_bytes());
        rule.target(SocketAddrV4::new(RESOLVER, port)).then("nat", numbers(&nat))
    });
    install(("nat", libc::NF_INET_LOCAL_OUT, libc::NF_IP_PRI_NAT_DST), rules.into())
        .map_err(needs("NF_TABLES NF_CONNTRACK NF_NAT NFT_NAT"))
}

fn install((kind, hook, priority): (&str, i32, i32), rules: Vec<Rule>) -> io::Result<()> {
    let subsystem = libc::NFNL_SUBSYS_NFTABLES as u16;
    let of_table = || Attributes::after(&[IPV4, 0, 0, 0]).text(1, TABLE);
    let chain = of_table().text(3, CHAIN).nested(4, numbers(&[(1, hook), (2, priority)]));
    let mut changes = vec![
        (libc::NFT_MSG_NEWTABLE, libc::NLM_F_CREATE, of_table()),
        (libc::NFT_MSG_NEWCHAIN, libc::NLM_F_CREATE, chain.text(7, kind)),
        (libc::NFT_MSG_DELRULE, 0, of_table().text(2, CHAIN)),
    ];
    for Rule(expressions) in rules {
        let rule = of_table().text(2, CHAIN).nested(4, expressions);
        changes.push((libc::NFT_MSG_NEWRULE, libc::NLM_F_CREATE | libc::NLM_F_APPEND, rule));
    }
    // Errors are always answered, so the first answer is the first error or the success of the last change.
    if let Some((_, flags, _)) = changes.last_mut() {
        *flags |= ACK;
    }
    let [high, low] = subsystem.to_be_bytes();
    let bracket = |kind: i32| Attributes::after(&[0, 0, high, low]).request(kind as u16, 0);
    let mut batch = bracket(libc::NFNL_MSG_BATCH_BEGIN);
    for (kind, flags, body) in changes {
        batch.extend(body.request((subsystem << 8) | kind as u16, flags));
    }
    batch.extend(bracket(libc::NFNL_MSG_BATCH_END));
    Netlink::open(SockProtocol::NetlinkNetFilter)?.exchange(&batch).map(drop)
}

fn numbers(all: &[(u16, i32)]) -> Attributes {
    let add = |to: Attributes, (kind, value): &(u16, i32)| to.bytes(*kind, &value.to_be_bytes());
    all.iter().fold(Attributes::default(), add)
}

fn data(value: &[u8]) -> Attributes {
    Attributes::default().bytes(1, value)
}

/// The expressions of a rule. A failed comparison ends it.
#[derive(Default)]
struct Rule(Attributes);

impl Rule {
    fn then(self, name: &str, arguments: Attributes) -> Self {
        Self(self.0.nested(1, Attributes::default().text(1, name).nested(2, arguments)))
    }

    fn meta(self, key: i32) -> Self {
        self.then("meta", numbers(&[(1, FIRST), (2, key)]))
    }

    fn payload(self, header: i32, offset: i32, length: i32) -> Self {
        self.then("payload", numbers(&[(1, FIRST), (2, header), (3, offset), (4, length)]))
    }

    fn equals(self, value: &[u8]) -> Self {
        self.then("cmp", numbers(&[(1, FIRST), (2, libc::NFT_CMP_EQ)]).nested(3, data(value)))
    }

    fn protocol(self, protocol: i32) -> Self {
        self.meta(libc::NFT_META_L4PROTO).equals(&[protocol as u8])
    }

    fn destination(self, address: Ipv4Addr) -> Self {
        self.payload(libc::NFT_PAYLOAD_NETWORK_HEADER, 16, 4).equals(&address.octets())
    }

    fn load(self, register: i32, value: Attributes) -> Self {
        self.then("immediate", numbers(&[(1, register)]).nested(2, value))
    }

    fn target(self, to: SocketAddrV4) -> Self {
        self.load(FIRST, data(&to.ip().octets())).load(SECOND, data(&to.port().to_be_bytes()))
    }

    fn verdict(self, code: i32) -> Self {
        self.load(libc::NFT_REG_VERDICT, Attributes::default().nested(2, numbers(&[(1, code)])))
    }
}
