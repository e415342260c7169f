//! The probes and announcements of RFC 5227. Their padding carries the job's assignment, which other machines ignore.

use std::net::Ipv4Addr;

pub(super) type Mac = [u8; 6];

pub(super) const ETHER_TYPE: u16 = 0x0806;
/// The smallest Ethernet frame.
pub(super) const FRAME_BYTES: usize = 60;
/// ARP for IPv4 on Ethernet: the type of the frame, both types of address, and their lengths.
const HEADER: [u8; 8] = [8, 6, 0, 1, 8, 0, 6, 4];
const REQUEST: [u8; 2] = [0, 1];
const MARK: [u8; 4] = *b"MSTR";

/// A frame about the address.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Frame {
    pub(super) mac: Mac,
    /// Only the frames of a holder have one, and not those of its kernel.
    pub(super) assignment: Option<u64>,
    /// Whether the sender has the address. Otherwise it probes for it.
    pub(super) has_address: bool,
}

impl Frame {
    /// Reads a frame. `None` if it is about another address, or only asks for this one.
    pub(super) fn parse(bytes: &[u8], ip: Ipv4Addr) -> Option<Self> {
        let sender = Ipv4Addr::from(field::<4>(bytes, 28)?);
        let is_probe = sender.is_unspecified() && field::<4>(bytes, 38)? == ip.octets();
        if field::<8>(bytes, 12)? != HEADER || !(sender == ip || is_probe) {
            return None;
        }
        // A reply may be made in the buffer of its request, with that one's padding.
        let is_marked =
            field::<2>(bytes, 20) == Some(REQUEST) && field::<4>(bytes, 42) == Some(MARK);
        let assignment = field::<8>(bytes, 46).filter(|_| is_marked).map(u64::from_be_bytes);
        Some(Self { mac: field::<6>(bytes, 22)?, assignment, has_address: !is_probe })
    }

    /// The frame as a broadcast.
    pub(super) fn bytes(self, ip: Ipv4Addr) -> Vec<u8> {
        let sender = if self.has_address { ip } else { Ipv4Addr::UNSPECIFIED };
        let mut bytes = [&[0xff_u8; 6][..], &self.mac, &HEADER, &REQUEST, &self.mac].concat();
        bytes.extend(sender.octets());
        bytes.extend([0_u8; 6]);
        bytes.extend(ip.octets());
        if let Some(assignment) = self.assignment {
            bytes.extend(MARK);
            bytes.extend(assignment.to_be_bytes());
        }
        bytes.resize(FRAME_BYTES, 0);
        bytes
    }
}

fn field<const N: usize>(bytes: &[u8], at: usize) -> Option<[u8; N]> {
    bytes.get(at..)?.first_chunk::<N>().copied()
}
