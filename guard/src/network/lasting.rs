//! The lasting address of a job: an address of the site's network that its host has while the job runs.
//!
//! A child of the job's guard holds it, `guard --address IP ASSIGNMENT`, because the guard itself enters the container's
//! namespaces. The child's standard input is a socket. It writes a line of JSON there for each change: its trouble, or
//! `null` if it has the address alone. When the socket ends, it removes the address. If both are killed, the kernel
//! removes it at the end of its short lifetime.
//!
//! Read `claim` (the rules), `arp` (the frames), `interfaces`, then `holder` (the process).

use std::ffi::OsString;
use std::io::{self, ErrorKind, Read};
use std::net::{Ipv4Addr, Shutdown};
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::os::unix::net::UnixStream;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use caps::{CapSet, Capability};

use self::arp::Mac;
use super::site::mentions;
use crate::spec::JobSpec;
use crate::state::Checks;
use crate::{GUARD, files};

mod arp;
mod claim;
mod holder;
mod interfaces;
#[cfg(test)]
mod tests;

pub(crate) use holder::main;

/// Argument of the process that holds an address.
pub(crate) const ARGUMENT: &str = "--address";
/// The label of lasting addresses, which `getifaddrs` gives in place of the name of their interface.
pub const LABEL: &str = "muster";

/// The longest wait for the holder's first line, and for its end.
const PATIENCE: Duration = Duration::from_secs(2);
/// A job is established after this time without trouble. Until then, trouble of this length makes it unhealthy.
const TRIAL_MS: u64 = 30_000;

/// The holder's variables for a job whose address waits for its dump: the agent's folder, and the job's name there.
const ROOT: &str = "MUSTER_ROOT";
const JOB: &str = "MUSTER_JOB";

/// In the host's network no relay can close a job's ports, so its address waits for the load of a dump. That of a job
/// which names it cannot, because the job may have to bind it to start.
fn gate_of(spec: &JobSpec) -> Vec<(&'static str, OsString)> {
    let may_wait = spec.process.network.is_none()
        && !mentions(spec, std::slice::from_ref(&spec.process.address.0));
    let Some(root) = spec.lease.parent().filter(|_| may_wait) else { return Vec::new() };
    let job = format!("{}/{}/{}", spec.deployment, spec.app, spec.slot);
    vec![(ROOT, root.as_os_str().to_owned()), (JOB, OsString::from(job))]
}

/// Whether the guards of this process may hold addresses.
pub fn is_possible() -> bool {
    let has = |capability| caps::has_cap(None, CapSet::Effective, capability).unwrap_or(false);
    nix::unistd::geteuid().is_root()
        && has(Capability::CAP_NET_ADMIN)
        && has(Capability::CAP_NET_RAW)
}

/// Why a job does not have its address alone.
#[derive(Clone, Debug, PartialEq, Eq)]
enum Trouble {
    Probing,
    InUse(Mac),
    LeftTo(Mac),
    NoSubnet,
    OfHost,
    OfOtherJob,
    Failed(String),
}

impl From<io::Error> for Trouble {
    fn from(error: io::Error) -> Self {
        Self::Failed(error.to_string())
    }
}

impl Trouble {
    fn text(&self, ip: Ipv4Addr) -> String {
        let written = |mac: &Mac| mac.map(|byte| format!("{byte:02x}")).join(":");
        match self {
            Self::Probing => format!("the address {ip} is being probed"),
            Self::InUse(mac) => {
                format!("the address {ip} is in use by the machine {}", written(mac))
            }
            Self::LeftTo(mac) => format!(
                "the address {ip} is left to a later copy of the job on the machine {}",
                written(mac)
            ),
            Self::NoSubnet => {
                format!("no connected interface of the host has a subnet with the address {ip}")
            }
            Self::OfHost => format!("the address {ip} is the host's own"),
            Self::OfOtherJob => format!("another job of the host has the address {ip}"),
            Self::Failed(error) => format!("the host cannot hold the address {ip}: {error}"),
        }
    }
}

/// The holder's reports, and their meaning for the job's state.
pub(crate) struct Standing {
    trouble: Option<String>,
    /// When trouble last began or ended.
    since_ms: u64,
    is_established: bool,
}

impl Standing {
    fn new(ip: Ipv4Addr, now_ms: u64) -> Self {
        Self { trouble: Some(Trouble::Probing.text(ip)), since_ms: now_ms, is_established: false }
    }

    fn note(&mut self, trouble: Option<String>, now_ms: u64) {
        self.is_established |= self.trouble.is_none() && now_ms >= self.since_ms + TRIAL_MS;
        if self.trouble.is_some() != trouble.is_some() {
            self.since_ms = now_ms;
        }
        self.trouble = trouble;
    }

    /// Why the job does not count as running.
    pub(crate) fn unready(&self) -> Option<String> {
        self.trouble.clone().filter(|_| !self.is_established)
    }

    /// The trouble of an established job. It stays ready, because a rollback or a move would not help against a rival.
    pub(crate) fn flaw(&self) -> Option<(String, String)> {
        let trouble = self.trouble.clone().filter(|_| self.is_established)?;
        Some((model::ADDRESS.to_owned(), trouble))
    }

    /// When the job turns unhealthy, unless its trouble ends.
    pub(crate) fn fails_at_ms(&self) -> Option<u64> {
        (self.trouble.is_some() && !self.is_established).then_some(self.since_ms + TRIAL_MS)
    }

    /// The job's checks, given those of its probes.
    pub(crate) fn checks(&self, of_probes: Checks, now_ms: u64) -> Checks {
        let has_failed = self.fails_at_ms().is_some_and(|at_ms| now_ms >= at_ms);
        if has_failed { Checks::Unhealthy } else { of_probes }
    }
}

/// The holder, as its guard sees it. Dropping it removes the address.
pub(crate) struct LastingAddress {
    holder: Child,
    link: UnixStream,
    unread: Vec<u8>,
    pub(crate) standing: Standing,
}

impl LastingAddress {
    /// Starts the holder, if the job has an address. Waits for its first round of probes, so that the program can bind
    /// the address. Call it before this process enters any namespace.
    pub(crate) fn start(spec: &JobSpec) -> io::Result<Option<Self>> {
        let text = spec.process.address.as_str();
        if text.is_empty() {
            return Ok(None);
        }
        let ip = model::parse_lasting_address(text).ok_or_else(|| {
            io::Error::other(format!("its address {text} is no IPv4 address that a host can have"))
        })?;
        let (link, theirs) = UnixStream::pair()?;
        link.set_read_timeout(Some(PATIENCE))?;
        let holder = Command::new("/proc/self/exe")
            .args([GUARD, ARGUMENT, text])
            .arg(spec.assignment.to_string())
            .env_clear()
            .envs(gate_of(spec))
            .stdin(OwnedFd::from(theirs))
            .stdout(Stdio::null())
            .spawn()?;
        let standing = Standing::new(ip, files::boottime_ms());
        let mut address = Self { holder, link, unread: Vec::new(), standing };
        // The guard's loop notices a holder that has died.
        address.hear();
        Ok(Some(address))
    }

    /// Becomes readable when the holder has a report, or has died.
    pub(crate) fn fd(&self) -> BorrowedFd<'_> {
        self.link.as_fd()
    }

    /// Reads once from the holder. Returns `false` if it has died.
    pub(crate) fn hear(&mut self) -> bool {
        let mut buffer = [0; 1 << 10];
        match self.link.read(&mut buffer) {
            Ok(0) => return false,
            Ok(count) => self.unread.extend_from_slice(&buffer[..count]),
            Err(error) => {
                return matches!(error.kind(), ErrorKind::WouldBlock | ErrorKind::Interrupted);
            }
        }
        while let Some(end) = self.unread.iter().position(|byte| *byte == b'\n') {
            let line: Vec<u8> = self.unread.drain(..=end).collect();
            let Ok(trouble) = serde_json::from_slice(&line) else { return false };
            self.standing.note(trouble, files::boottime_ms());
        }
        true
    }
}

impl Drop for LastingAddress {
    fn drop(&mut self) {
        // After an error, the address ends with its lifetime.
        drop(self.link.shutdown(Shutdown::Write));
        drop(io::copy(&mut self.link, &mut io::sink()));
        drop(self.holder.kill());
        drop(self.holder.wait());
    }
}
