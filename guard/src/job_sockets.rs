//! The sockets of a running job, for forwarded ports.
//!
//! A socket stays in the network in which it was made. `guard --socket DIR FAMILY` makes one in the private network of a
//! container and passes it to the agent. That takes a process: without root it has to enter a user namespace first,
//! which a process with threads cannot do.

use std::collections::BTreeSet;
use std::fs;
use std::io::{self, IoSlice, IoSliceMut};
use std::os::fd::{AsRawFd, FromRawFd, OwnedFd, RawFd};
use std::os::unix::net::UnixStream;
use std::path::Path;
use std::process::{Command, ExitCode, Stdio};
use std::time::Duration;

use nix::sched::{CloneFlags, setns};
use nix::sys::socket::{
    AddressFamily, ControlMessage, ControlMessageOwned, MsgFlags, SockFlag, SockType, recvmsg,
    sendmsg, socket,
};

use crate::join::other_namespace;
use crate::state::JobState;
use crate::{GUARD, InitProcess, exec, files};

/// Argument of the process that makes a socket.
pub(crate) const SOCKET: &str = "--socket";
const IPV4: &str = "ipv4";
const IPV6: &str = "ipv6";
/// Timeout for that process.
const ANSWER_MAX: Duration = Duration::from_secs(10);

/// Those of some sockets, by inode, that the programs of a job have open. All of them if the host hides the files of
/// one of its processes.
pub fn sockets_of_job(dir: &Path, mut inodes: BTreeSet<u64>) -> io::Result<BTreeSet<u64>> {
    let (mut pids, mut own) = (exec::children(InitProcess::pid_in(dir)?), BTreeSet::new());
    while let Some(pid) = pids.pop().filter(|_| !inodes.is_empty()) {
        match open_sockets(pid) {
            Ok(open) => own.extend(open.into_iter().filter(|inode| inodes.remove(inode))),
            Err(error) if error.kind() == io::ErrorKind::PermissionDenied => {
                own.append(&mut inodes)
            }
            // It has just ended.
            Err(_) => {}
        }
        pids.extend(exec::children(pid));
    }
    Ok(own)
}

pub(crate) fn open_sockets(pid: u32) -> io::Result<Vec<u64>> {
    let inode = |link: &Path| -> Option<u64> {
        link.to_str()?.strip_prefix("socket:[")?.strip_suffix(']')?.parse().ok()
    };
    let mut found = Vec::new();
    for entry in fs::read_dir(format!("/proc/{pid}/fd"))? {
        match fs::read_link(entry?.path()) {
            Ok(link) => found.extend(inode(&link)),
            // It has just been closed.
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            Err(error) => return Err(error),
        }
    }
    Ok(found)
}

/// A TCP socket in the private network of a job. It is not connected, and does not block. `program` is that of guards.
pub fn socket_in_job(program: &Path, dir: &Path, is_ipv6: bool) -> io::Result<OwnedFd> {
    let (ours, theirs) = UnixStream::pair()?;
    ours.set_read_timeout(Some(ANSWER_MAX))?;
    let mut child = Command::new(program)
        .args([GUARD, SOCKET])
        .arg(dir)
        .arg(if is_ipv6 { IPV6 } else { IPV4 })
        .stdin(OwnedFd::from(theirs))
        .stdout(Stdio::null())
        .stderr(Stdio::piped())
        .spawn()?;
    // The kernel does not repeat a read with a timeout after a signal, such as that of an ended child.
    let received = loop {
        match receive(&ours) {
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            received => break received,
        }
    };
    // Fails if it has ended, as it should have.
    drop(child.kill());
    let said = child.wait_with_output()?.stderr;
    received?.ok_or_else(|| io::Error::other(String::from_utf8_lossy(&said).trim().to_owned()))
}

/// `None` if the other end has closed without sending a descriptor.
#[expect(unsafe_code, reason = "nix returns a received descriptor as a number")]
fn receive(from: &UnixStream) -> io::Result<Option<OwnedFd>> {
    let (mut byte, mut space) = ([0], nix::cmsg_space!(RawFd));
    let mut parts = [IoSliceMut::new(&mut byte)];
    let flags = MsgFlags::MSG_CMSG_CLOEXEC;
    let message = recvmsg::<()>(from.as_raw_fd(), &mut parts, Some(&mut space[..]), flags)?;
    let mut all = Vec::new();
    for control in message.cmsgs()? {
        if let ControlMessageOwned::ScmRights(numbers) = control {
            for number in numbers {
                // SAFETY: the kernel has just opened this descriptor for this call, so nothing else owns it.
                all.push(unsafe { OwnedFd::from_raw_fd(number) });
            }
        }
    }
    Ok(all.pop())
}

/// Makes a socket in the network of a job, and sends it through standard input.
pub(crate) fn main(dir: &Path, family: &str) -> ExitCode {
    crate::exit_with(send(dir, family))
}

fn send(dir: &Path, family: &str) -> io::Result<()> {
    // The guard of a container is in its network, for the probes.
    let guard = files::read_json::<JobState>(&dir.join(files::STATE))?.guard_pid;
    if let Some(user) = other_namespace(guard, "user")? {
        setns(user, CloneFlags::CLONE_NEWUSER)?;
    }
    let network = other_namespace(guard, "net")?;
    let network = network.ok_or_else(|| io::Error::other("the job has no private network"))?;
    setns(network, CloneFlags::CLONE_NEWNET)?;
    let family = if family == IPV6 { AddressFamily::Inet6 } else { AddressFamily::Inet };
    let made = socket(family, SockType::Stream, SockFlag::SOCK_NONBLOCK, None)?;
    let numbers = [made.as_raw_fd()];
    let (parts, rights) = ([IoSlice::new(b"s")], [ControlMessage::ScmRights(&numbers)]);
    sendmsg::<()>(io::stdin().as_raw_fd(), &parts, &rights, MsgFlags::empty(), None)?;
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::net::TcpListener;
    use std::os::unix::fs::MetadataExt;

    use super::*;

    #[test]
    fn socket_belongs_to_a_job_only_if_one_of_its_programs_has_it() {
        let [own, other] = [(); 2].map(|()| TcpListener::bind("127.0.0.1:0").unwrap());
        let inode = |socket: &TcpListener| {
            fs::metadata(format!("/proc/self/fd/{}", socket.as_raw_fd())).unwrap().ino()
        };
        let inodes = [inode(&own), inode(&other)];
        // The shell stands for the init process, and its child for the program.
        let mut init = Command::new("sh")
            .args(["-c", "sh -c 'echo; read line'; true"])
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(OwnedFd::from(own))
            .spawn()
            .unwrap();
        io::Read::read_exact(init.stdout.as_mut().unwrap(), &mut [0]).unwrap();
        let dir = tempfile::tempdir().unwrap();
        InitProcess::note(dir.path(), init.id()).unwrap();
        let found = sockets_of_job(dir.path(), inodes.into());
        init.wait().unwrap();
        assert_eq!(found.unwrap(), BTreeSet::from([inodes[0]]));
    }
}
