//! The connection from a container's guard to the guard of its network.

use std::fs::{self, DirBuilder, File};
use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::Shutdown;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::os::unix::fs::{DirBuilderExt, MetadataExt};
use std::os::unix::net::{UnixListener, UnixStream};
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::Duration;

use nix::sched::{CloneFlags, setns, unshare};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use serde::de::DeserializeOwned;

use super::netlink::needs;
use super::{
    Attachment, Greeting, JoinRequest, Member, NETWORK, NETWORKS, REVISION, Refusal, Site, connect,
    line_of, lock,
};
use crate::GUARD;
use crate::control::short_path;
use crate::files::removed;
use crate::job_sockets::open_sockets;
use crate::running_job::pause;
use crate::spec::JobSpec;

/// Timeout for an answer of the network guard.
const ANSWER_MAX: Duration = Duration::from_secs(15);
/// Time for the network guard to close the published ports of a container that has ended.
const LEAVE_MAX: Duration = Duration::from_millis(250);
/// Looks at a network guard of an earlier release, until the guards that start with this one have closed their connections.
const LOOKS_MAX: u32 = 5;
const LOOK_PAUSE_MS: u64 = 20;
const ANSWER_BYTES_MAX: u64 = 64 << 10;

/// A failure to join a network that says nothing about the container, and may pass.
#[derive(Debug, thiserror::Error)]
#[error("cannot join the private network: {0}")]
pub(crate) struct Unavailable(String);

fn unavailable(why: impl ToString) -> io::Error {
    io::Error::other(Unavailable(why.to_string()))
}

/// Keeps a container in its network. It becomes readable with a line for the job's log, or when the network guard has died.
pub(crate) struct NetworkLink {
    stream: UnixStream,
    request: JoinRequest,
    is_rootless: bool,
    /// Whether the job's log has yet to say that the network guard is of an earlier release.
    is_outdated: bool,
}

impl NetworkLink {
    /// Connects to the guard of a job's network, and starts it if there is none. Without root, this process enters its
    /// user namespace. `None` if the job uses the host's network.
    pub(crate) fn open(spec: &JobSpec) -> io::Result<Option<Self>> {
        let Some(network) = &*spec.process.network else { return Ok(None) };
        let found =
            Member::of((&spec.tenant, &spec.deployment), (&spec.app, &spec.slot), &spec.process);
        let Some((name, member)) = found else { return Ok(None) };
        // A network guard of an earlier release would ignore these names and settings.
        let needed = if !network.shared.is_empty() || Site::of(spec).is_named_in(spec) {
            3
        } else if !network.networks.is_empty()
            || *network.host_loopback
            || spec.process.has_cluster_ports()
        {
            2
        } else {
            0
        };
        let (stream, Greeting { pid, is_rootless, revision }) =
            greet_newest(&spec.lease.with_file_name(NETWORKS), &name, needed)?;
        if is_rootless {
            let namespace = File::open(format!("/proc/{pid}/ns/user")).map_err(unavailable)?;
            setns(namespace, CloneFlags::CLONE_NEWUSER).map_err(unavailable)?;
        }
        let is_outdated = revision < REVISION;
        let request = JoinRequest {
            member: if spec.is_task() { member.into_guest() } else { member },
            default_subnet: spec.default_subnet.clone(),
            pid: std::process::id(),
            namespace: 0,
            is_internal: network.internal || *network.disabled,
            is_disabled: *network.disabled,
            shares_loopback: *network.host_loopback,
            name_servers: spec.process.container.dns.servers.clone(),
            ports: spec.published.clone(),
            takes_notes: true,
        };
        Ok(Some(Self { stream, request, is_rootless, is_outdated }))
    }

    /// Whether this process has entered a user namespace.
    pub(crate) fn is_rootless(&self) -> bool {
        self.is_rootless
    }

    /// Moves this process into a new network namespace, and has that connected. So probes run inside too.
    pub(crate) fn join(&mut self) -> io::Result<Attachment> {
        unshare(CloneFlags::CLONE_NEWNET).map_err(io::Error::from).map_err(needs("NET_NS"))?;
        self.request.namespace = fs::metadata("/proc/self/ns/net")?.ino();
        self.stream.write_all(&line_of(&self.request)?).map_err(unavailable)?;
        answer(&self.stream)
    }

    /// Once, the line for the job's log if the network guard is of an earlier release.
    pub(crate) fn take_outdated_note(&mut self) -> Option<String> {
        let note = "muster: the private network is of an earlier release, and resolves no name that ends in \
            .internal until you run `muster stop DEPLOYMENT --wait` and `muster start DEPLOYMENT`\n";
        std::mem::take(&mut self.is_outdated).then(|| note.to_owned())
    }

    /// Reads the lines for the job's log that are waiting. `None` if the network guard has died.
    pub(crate) fn read_notes(&mut self) -> Option<Vec<u8>> {
        let mut notes = [0; 2 << 10];
        let length = self.stream.read(&mut notes).ok().filter(|length| *length > 0)?;
        Some(notes[..length].to_vec())
    }
}

impl AsFd for NetworkLink {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.stream.as_fd()
    }
}

impl Drop for NetworkLink {
    /// Waits until the published ports are closed, so that they are free when the job counts as ended.
    fn drop(&mut self) {
        let asked = self.stream.set_read_timeout(Some(LEAVE_MAX));
        if asked.and_then(|()| self.stream.shutdown(Shutdown::Write)).is_ok() {
            // A network guard that is late closes them afterwards.
            while self.read_notes().is_some() {}
        }
    }
}

/// Connects to the guard of a network. One of an earlier release is replaced if it has no container. It would otherwise
/// outlast a restart, because it stays until the connections of its last container have ended.
/// Below the revision that is `needed` it is replaced in any case, and its containers restart.
fn greet_newest(networks: &Path, name: &str, needed: u32) -> io::Result<(UnixStream, Greeting)> {
    let mut has_looked = false;
    loop {
        let (folder, stream) = reach(networks, name).map_err(unavailable)?;
        stream.set_read_timeout(Some(ANSWER_MAX))?;
        stream.set_write_timeout(Some(ANSWER_MAX))?;
        let greeting: Greeting = answer(&stream)?;
        if greeting.revision >= REVISION {
            return Ok((stream, greeting));
        }
        // A guard that keeps its connection joins, and others count it. So it is closed before the first wait for the lock.
        let kept = std::mem::replace(&mut has_looked, true).then_some(stream);
        let _lock = lock(networks).map_err(unavailable)?;
        if !short_path(&folder).exists() {
            // It has ended, or another guard has replaced it.
            continue;
        }
        if greeting.revision < needed {
            // This fails if it has just ended.
            let _ = kill(Pid::from_raw(greeting.pid.cast_signed()), Signal::SIGKILL);
            fs::remove_dir_all(networks.join(name)).map_err(unavailable)?;
            continue;
        }
        if let Some(stream) = kept {
            return Ok((stream, greeting));
        }
        if is_deserted(greeting.pid) {
            // It has the folder open, so at its end it does not touch the new one.
            fs::remove_dir_all(networks.join(name)).map_err(unavailable)?;
        }
    }
}

/// Whether a network guard has no connection from a container's guard.
fn is_deserted(pid: u32) -> bool {
    let has_none = || {
        let (own, table) = (open_sockets(pid).ok()?, fs::read("/proc/net/unix").ok()?);
        // Accepted sockets are connected, and have the path of their listener.
        let is_accepted = |row: &str| match row.split_whitespace().collect::<Vec<_>>()[..] {
            [_, _, _, _, _, "03", inode, _path] => {
                inode.parse().is_ok_and(|inode| own.contains(&inode))
            }
            _ => false,
        };
        Some(!String::from_utf8_lossy(&table).lines().any(is_accepted))
    };
    (0..LOOKS_MAX).any(|_| {
        pause(LOOK_PAUSE_MS);
        has_none() == Some(true)
    })
}

/// Connects to the guard of a network. A new one gets its socket as standard input, with this connection waiting.
fn reach(networks: &Path, name: &str) -> io::Result<(File, UnixStream)> {
    DirBuilder::new().recursive(true).mode(0o700).create(networks)?;
    let _lock = lock(networks)?;
    let path = networks.join(name);
    fs::create_dir_all(&path)?;
    let folder = File::open(&path)?;
    if let Some(stream) = connect(&folder)? {
        return Ok((folder, stream));
    }
    removed(fs::remove_file(short_path(&folder)))?;
    let listener = UnixListener::bind(short_path(&folder))?;
    let stream = UnixStream::connect(short_path(&folder))?;
    let mut command = Command::new("/proc/self/exe");
    command.args([GUARD, NETWORK]).arg(&path).env_clear();
    // Not waited for: it outlives this process, or this process ends soon after it.
    command.stdin(OwnedFd::from(listener)).stdout(Stdio::null()).spawn().map(|_| (folder, stream))
}

/// Reads the next line, and nothing of a note after it.
pub(super) fn answer<T: DeserializeOwned>(stream: &UnixStream) -> io::Result<T> {
    let mut line = String::new();
    let read = BufReader::with_capacity(1, stream.take(ANSWER_BYTES_MAX)).read_line(&mut line);
    if !matches!(read, Ok(1..)) {
        return Err(unavailable("its guard does not answer"));
    }
    match serde_json::from_str::<Result<T, Refusal>>(&line).map_err(unavailable)? {
        Ok(value) => Ok(value),
        Err(Refusal { message, is_lasting: true }) => Err(io::Error::other(message)),
        Err(Refusal { message, is_lasting: false }) => Err(unavailable(message)),
    }
}

/// Sets a kernel parameter in the namespaces of this thread.
pub(crate) fn set_sysctl(name: &str, value: &str) -> io::Result<()> {
    let file = File::options().write(true).open(format!("/proc/sys/{}", name.replace('.', "/")));
    file.and_then(|mut file| file.write_all(value.as_bytes())).map_err(|error| {
        io::Error::new(error.kind(), format!("cannot set the sysctl {name} to {value}: {error}"))
    })
}
