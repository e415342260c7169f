//! The process that holds an address: it carries out a [`Claim`] on one link.

use std::io::{self, ErrorKind, Read, Write};
use std::net::Ipv4Addr;
use std::os::fd::{AsFd, AsRawFd};
use std::os::linux::net::SocketAddrExt;
use std::os::unix::net::{SocketAddr, UnixDatagram, UnixStream};
use std::path::Path;
use std::process::ExitCode;

use nix::ifaddrs::getifaddrs;
use nix::poll::PollTimeout;
use nix::sys::signal::{SigSet, Signal};
use nix::sys::socket::{SockProtocol, bind};
use socket2::{Domain, Protocol, Socket, Type};

use super::arp::{ETHER_TYPE, FRAME_BYTES, Frame};
use super::claim::{Action, Claim};
use super::interfaces::{Interfaces, Link};
use super::{JOB, LABEL, ROOT, Trouble};
use crate::files::boottime_ms;
use crate::network::Site;
use crate::network::netlink::Netlink;
use crate::running_job::readable;

/// The kernel removes an address that is not renewed for this long.
const LIFETIME_SECONDS: u32 = 15;
/// The longest time between two looks at the interfaces.
const LOOK_MS: u64 = 500;
/// A flood of frames must not delay a renewal.
const FRAMES_MAX: usize = 256;

/// Holds an address until standard input ends.
pub(crate) fn main(ip: &str, assignment: &str) -> ExitCode {
    crate::exit_with(hold(ip, assignment))
}

fn hold(ip: &str, assignment: &str) -> io::Result<()> {
    // The guard gets these too, and its job keeps the address while it stops.
    SigSet::from_iter([Signal::SIGTERM, Signal::SIGINT, Signal::SIGHUP]).thread_block()?;
    let assignment: u64 = assignment.parse().map_err(io::Error::other)?;
    let mut holder = Holder {
        ip: ip.parse::<Ipv4Addr>().map_err(io::Error::other)?,
        assignment,
        claim: Claim::new(assignment),
        interfaces: Interfaces::default(),
        lock: None,
        wire: None,
    };
    let mut guard = UnixStream::from(io::stdin().as_fd().try_clone_to_owned()?);
    await_dump(&mut guard)?;
    let served = holder.serve(guard);
    holder.release().and(served)
}

/// Returns once the job has its data, or has ended. It reports no trouble meanwhile, because the load needs a ready job.
fn await_dump(guard: &mut UnixStream) -> io::Result<()> {
    let (Some(root), Ok(job)) = (std::env::var_os(ROOT), std::env::var(JOB)) else { return Ok(()) };
    let site = Site::new(Path::new(&root));
    if site.awaits_dump(&job) {
        guard.write_all(b"null\n")?;
    }
    let pause = PollTimeout::try_from(LOOK_MS).unwrap_or(PollTimeout::MAX);
    while site.awaits_dump(&job) && !readable(&[guard.as_fd()], pause)?[0] {}
    Ok(())
}

/// A socket for the ARP frames of a link.
struct Wire {
    link: Link,
    socket: Socket,
}

impl Wire {
    fn open(link: &Link) -> io::Result<Self> {
        let named = getifaddrs()?.filter(|entry| entry.interface_name == link.name);
        let mut addresses = named.filter_map(|entry| entry.address);
        let address = addresses.find_map(|address| address.as_link_addr().copied());
        let address = address.ok_or(ErrorKind::NetworkDown)?;
        let protocol = Protocol::from(i32::from(ETHER_TYPE.to_be()));
        let socket = Socket::new(Domain::PACKET, Type::RAW, Some(protocol))?;
        socket.set_nonblocking(true)?;
        bind(socket.as_raw_fd(), &address)?;
        Ok(Self { link: link.clone(), socket })
    }
}

struct Holder {
    ip: Ipv4Addr,
    assignment: u64,
    claim: Claim,
    interfaces: Interfaces,
    /// Excludes other jobs of the host, which ARP cannot see.
    lock: Option<UnixDatagram>,
    wire: Option<Wire>,
}

impl Holder {
    fn serve(&mut self, mut guard: UnixStream) -> io::Result<()> {
        // The guard assumes this, and waits for the first other report.
        let mut reported = Some(Trouble::Probing);
        let mut look_at_ms = 0_u64;
        loop {
            let now_ms = boottime_ms();
            if now_ms >= look_at_ms.min(self.claim.due_ms) {
                look_at_ms = now_ms + LOOK_MS;
                let trouble = self.advance(now_ms);
                if trouble != reported {
                    let text = trouble.as_ref().map(|trouble| trouble.text(self.ip));
                    guard.write_all((serde_json::to_string(&text)? + "\n").as_bytes())?;
                    reported = trouble;
                }
            }
            let wait_ms = look_at_ms.min(self.claim.due_ms).saturating_sub(boottime_ms());
            let mut fds = vec![guard.as_fd()];
            fds.extend(self.wire.as_ref().map(|wire| wire.socket.as_fd()));
            if readable(&fds, PollTimeout::try_from(wait_ms).unwrap_or(PollTimeout::MAX))?[0] {
                return Ok(());
            }
            self.listen();
        }
    }

    /// Acts, and removes an address that the host must not have, also that of a killed holder.
    fn advance(&mut self, now_ms: u64) -> Option<Trouble> {
        let obstacle = self.act(now_ms).err();
        if obstacle.is_some() {
            self.wire = None;
            self.claim.restart(now_ms + LOOK_MS);
        }
        if !self.claim.is_holding()
            && self.interfaces.has_lasting(self.ip)
            && let Err(error) = self.release()
        {
            return Some(error.into());
        }
        obstacle.or_else(|| self.claim.trouble())
    }

    fn act(&mut self, now_ms: u64) -> Result<(), Trouble> {
        self.interfaces = Interfaces::read()?;
        if self.lock.is_none() {
            self.lock = Some(lock(self.ip)?);
        }
        let link = self.interfaces.choose(self.ip, self.wire.as_ref().map(|wire| &wire.link))?;
        let wire = match self.wire.take().filter(|wire| wire.link == *link) {
            Some(wire) => wire,
            None => {
                self.claim.restart(now_ms);
                Wire::open(link)?
            }
        };
        for action in self.claim.step(now_ms) {
            let has_address = action == Action::Hold;
            if has_address {
                netlink()?.hold_address(link.index, self.ip, LABEL, LIFETIME_SECONDS)?;
            }
            let frame = Frame { mac: link.mac, assignment: Some(self.assignment), has_address };
            // A probe that was not sent proves nothing, but a full queue must not cost a holder its address.
            if let Err(error) = wire.socket.send(&frame.bytes(self.ip))
                && !self.claim.is_holding()
            {
                return Err(error.into());
            }
        }
        self.wire = Some(wire);
        Ok(())
    }

    /// Passes the waiting frames of other machines to the claim.
    fn listen(&mut self) {
        let Some(mut wire) = self.wire.take() else { return };
        let mut bytes = [0; FRAME_BYTES];
        for _ in 0..FRAMES_MAX {
            let count = match wire.socket.read(&mut bytes) {
                Ok(count) => count,
                Err(error) if error.kind() == ErrorKind::WouldBlock => break,
                // The link has been down.
                Err(_) => return self.claim.restart(boottime_ms()),
            };
            // A second interface of the host in the same network answers too.
            if let Some(frame) = Frame::parse(&bytes[..count], self.ip)
                && self.interfaces.links.iter().all(|link| link.mac != frame.mac)
            {
                self.claim.hear(frame, wire.link.mac, boottime_ms());
            }
        }
        self.wire = Some(wire);
    }

    /// Removes the address, unless it is another job's. Its label hides its link, so all are tried.
    fn release(&self) -> io::Result<()> {
        if self.lock.is_none() {
            return Ok(());
        }
        let netlink = netlink()?;
        let mut links = self.interfaces.links.iter();
        links.try_for_each(|link| netlink.release_address(link.index, self.ip, LABEL))
    }
}

fn netlink() -> io::Result<Netlink> {
    Netlink::open(SockProtocol::NetlinkRoute)
}

/// An abstract name belongs to the network namespace, as the address does, and ends with its process.
fn lock(ip: Ipv4Addr) -> Result<UnixDatagram, Trouble> {
    let name = SocketAddr::from_abstract_name(format!("muster/address/{ip}"))?;
    UnixDatagram::bind_addr(&name).map_err(|error| match error.kind() {
        ErrorKind::AddrInUse => Trouble::OfOtherJob,
        _ => Trouble::from(error),
    })
}
