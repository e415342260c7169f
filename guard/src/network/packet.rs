//! The few IPv4 packets that the relay reads or writes itself. No I/O.

use std::io;
use std::net::{Ipv4Addr, SocketAddrV4};

use nix::errno::Errno;
use nix::libc::{IPPROTO_TCP, IPPROTO_UDP};

const HEADER_BYTES_MIN: usize = 20;
/// The part of a payload that an ICMP error quotes. It is also the header of UDP and of an echo message.
pub(super) const QUOTED_BYTES: usize = 8;
pub(super) const ECHO_REPLY: u8 = 0;
pub(super) const ECHO_REQUEST: u8 = 8;
const UNREACHABLE: u8 = 3;
const TIME_EXCEEDED: u8 = 11;
const RESET_AND_ACK: u8 = 0x14;

/// The type and code of an ICMP error.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct IcmpError(u8, u8);

impl IcmpError {
    /// Programs see `ENETUNREACH`, also on a connected UDP socket.
    pub(super) const NETWORK_PROHIBITED: Self = Self(UNREACHABLE, 9);
    pub(super) const HOST_UNREACHABLE: Self = Self(UNREACHABLE, 1);
    pub(super) const PORT_UNREACHABLE: Self = Self(UNREACHABLE, 3);
    const FRAGMENTATION_NEEDED: Self = Self(UNREACHABLE, 4);

    /// An error that the host has received, if it concerns the container. The host fragments by itself.
    pub(super) fn received(kind: u8, code: u8) -> Option<Self> {
        let is_failure = matches!(kind, UNREACHABLE | TIME_EXCEEDED);
        Some(Self(kind, code)).filter(|error| is_failure && *error != Self::FRAGMENTATION_NEEDED)
    }

    /// The error that a router sends for a failure. It drops the packet after any other, such as a lack of memory.
    pub(super) fn of(error: &io::Error) -> Option<Self> {
        let code = match Errno::from_raw(error.raw_os_error()?) {
            Errno::ENETUNREACH | Errno::ENETDOWN => 0,
            Errno::EHOSTUNREACH => 1,
            Errno::ENOPROTOOPT => 2,
            Errno::EHOSTDOWN => 7,
            Errno::EACCES | Errno::EPERM => 13,
            _ => return None,
        };
        Some(Self(UNREACHABLE, code))
    }
}

/// An IPv4 packet with a payload of at least [`QUOTED_BYTES`].
pub(super) struct Packet {
    bytes: Vec<u8>,
    header_bytes: usize,
}

impl Packet {
    pub(super) fn parse(bytes: Vec<u8>) -> Option<Self> {
        let header_bytes = usize::from(bytes.first()? & 0xf) * 4;
        let is_whole =
            (HEADER_BYTES_MIN..=bytes.len().checked_sub(QUOTED_BYTES)?).contains(&header_bytes);
        is_whole.then_some(Self { bytes, header_bytes })
    }

    /// An empty datagram, by which an ICMP error finds the socket that has sent the real one.
    pub(super) fn datagram(from: SocketAddrV4, to: SocketAddrV4) -> Self {
        let mut bytes = vec![0x45, 0, 0, 28, 0, 0, 0, 0, 64, IPPROTO_UDP as u8, 0, 0];
        bytes.extend([from.ip().octets(), to.ip().octets()].as_flattened());
        let mut bytes = with_checksum(bytes, 10, &[]);
        bytes.extend([from.port(), to.port(), 8, 0].map(u16::to_be_bytes).as_flattened());
        Self { bytes, header_bytes: HEADER_BYTES_MIN }
    }

    pub(super) fn time_to_live(&self) -> u8 {
        self.bytes[8]
    }

    pub(super) fn payload(&self) -> &[u8] {
        &self.bytes[self.header_bytes..]
    }

    /// Its source and destination. The ports have a meaning for TCP and UDP only.
    pub(super) fn ends(&self) -> (SocketAddrV4, SocketAddrV4) {
        let end = |address: usize, port: usize| {
            let port = u16::from_be_bytes(array(self.payload(), port));
            SocketAddrV4::new(array::<4>(&self.bytes, address).into(), port)
        };
        (end(12, 0), end(16, 2))
    }

    /// The ICMP message which says that this packet was not delivered.
    pub(super) fn error(&self, IcmpError(kind, code): IcmpError) -> Vec<u8> {
        let quoted = &self.bytes[..self.header_bytes + QUOTED_BYTES];
        with_checksum([&[kind, code, 0, 0, 0, 0, 0, 0], quoted].concat(), 2, &[])
    }

    /// The reply to this echo request. `rest` is the sequence number with the data.
    pub(super) fn echo_reply(&self, rest: &[u8]) -> Vec<u8> {
        with_checksum([&[ECHO_REPLY, 0, 0, 0], &self.payload()[4..6], rest].concat(), 2, &[])
    }
}

/// The first segment of a TCP connection, without the data of TCP Fast Open, which its client sends again.
pub(super) struct Syn(Packet);

impl Syn {
    pub(super) fn parse(bytes: Vec<u8>) -> Option<Self> {
        let Packet { bytes, header_bytes } = Packet::parse(bytes)?;
        let length = usize::from(bytes.get(header_bytes + 12)? >> 4) * 4;
        let bytes = bytes.get(..header_bytes + length).filter(|_| length >= HEADER_BYTES_MIN)?;
        Some(Self(Packet { bytes: bytes.to_vec(), header_bytes }))
    }

    pub(super) fn packet(&self) -> &Packet {
        &self.0
    }

    /// A retransmission has the same, and a new connection between the same ports has another.
    pub(super) fn sequence(&self) -> u32 {
        u32::from_be_bytes(array(self.0.payload(), 4))
    }

    /// The segment with its checksum, which a veth link does not compute.
    pub(super) fn segment(&self) -> Vec<u8> {
        let (from, to) = self.0.ends();
        tcp_segment(self.0.payload().to_vec(), *from.ip(), *to.ip())
    }

    /// The segment that refuses the connection.
    pub(super) fn reset(&self) -> Vec<u8> {
        let (from, to) = self.0.ends();
        let mut segment = [to.port(), from.port(), 0, 0].map(u16::to_be_bytes).concat();
        segment.extend(self.sequence().wrapping_add(1).to_be_bytes());
        segment.extend([0x50, RESET_AND_ACK, 0, 0, 0, 0, 0, 0]);
        tcp_segment(segment, *to.ip(), *from.ip())
    }
}

fn array<const N: usize>(bytes: &[u8], at: usize) -> [u8; N] {
    std::array::from_fn(|index| bytes[at + index])
}

fn tcp_segment(segment: Vec<u8>, from: Ipv4Addr, to: Ipv4Addr) -> Vec<u8> {
    // A header has at most 60 bytes.
    let rest = [0, IPPROTO_TCP as u8, 0, segment.len() as u8];
    with_checksum(segment, 16, [from.octets(), to.octets(), rest].as_flattened())
}

/// Writes the Internet checksum of a message at an offset.
pub(super) fn with_checksum(mut message: Vec<u8>, at: usize, pseudo_header: &[u8]) -> Vec<u8> {
    message[at..at + 2].fill(0);
    let words = pseudo_header.chunks(2).chain(message.chunks(2));
    let words = words.map(|word| u16::from_be_bytes([word[0], *word.get(1).unwrap_or(&0)]));
    let sum = words.fold(0_u16, |sum, word| {
        let (sum, carry) = sum.overflowing_add(word);
        sum + u16::from(carry)
    });
    message[at..at + 2].copy_from_slice(&(!sum).to_be_bytes());
    message
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        /// A container with `NET_RAW` can send any bytes, and a panic would end the whole network.
        #[test]
        fn any_packet_is_rejected_or_answered(bytes in prop::collection::vec(any::<u8>(), 0..130)) {
            let is_intact = |message: &[u8]| {
                let bytes = message.iter().enumerate();
                bytes.map(|(at, byte)| u32::from(*byte) << (8 * (1 - at % 2))).sum::<u32>() % 0xffff == 0
            };
            if let Some(packet) = Packet::parse(bytes.clone()) {
                prop_assert!(is_intact(&packet.error(IcmpError::NETWORK_PROHIBITED)));
                prop_assert!(is_intact(&packet.echo_reply(&packet.payload()[6..])));
            }
            if let Some(syn) = Syn::parse(bytes) {
                for segment in [syn.segment(), syn.reset()] {
                    let pseudo_header = [&syn.0.bytes[12..20], &[0, 6, 0, segment.len() as u8]].concat();
                    prop_assert!(is_intact(&[pseudo_header, segment].concat()));
                }
            }
        }
    }
}
