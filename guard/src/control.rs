//! The guard's control socket: `status`, `plan`, `lease <ms of CLOCK_BOOTTIME>`, `stop <grace ms>`,
//! `kill`, `pause <ms>`, `idle` or `watch`, one line each.
//!
//! A connection carries one request and one answer, the job's state as a line of JSON, or for `plan` the plan of its
//! init process. `status`, `plan` and `lease` are answered at once, `stop` and `kill` when all processes of the job have ended. The number of
//! connections, their duration and the length of a request are limited. Only the agent's user can
//! open the socket, because it lies in the job's directory. It is opened through `/proc/self/fd`,
//! because a socket's path may have only 107 bytes.
//!
//! After `watch` a connection stays open until the guard ends, and gets an empty line at once and after each change of
//! the state (see `watchers`). That of `pause` stays open as long as the [pause](crate::pause) lasts. `idle` is answered
//! with the result of one check of the idle probe.

mod watchers;

use std::fs::{self, File};
use std::io::{self, BufRead, BufReader, ErrorKind, Read, Write};
use std::os::fd::{AsFd, AsRawFd, BorrowedFd};
use std::os::unix::net::{UnixListener, UnixStream};
use std::path::{Path, PathBuf};
use std::time::Duration;

use nix::sys::socket::{getsockopt, sockopt::PeerCredentials};
use serde::de::DeserializeOwned;

use self::watchers::Watchers;
use crate::files::{self, removed};
use crate::state::GuardPhase;

const CONNECTIONS_MAX: usize = 8;
const REQUEST_BYTES_MAX: usize = 64;
/// Time for a client to send its request.
const REQUEST_MS_MAX: u64 = 5_000;
const WRITE_TIMEOUT: Duration = Duration::from_millis(200);
/// Maximum wait for a guard's answer, in addition to the job's grace period, in ms.
const ANSWER_MS: u64 = 5_000;
/// Maximum size of a guard's answer, in bytes.
pub const ANSWER_BYTES_MAX: u64 = 256 << 10;
/// The request to hear of each change of the job's state. Guards of earlier releases never answer it.
pub const WATCH: &str = "watch\n";

/// A driver's request to a guard.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum GuardRequest {
    /// Asks for the job's state.
    Status,
    /// How the job's processes are started, for commands that join them.
    Plan,
    /// Extends the host's lease.
    Lease {
        /// End of the lease in ms of CLOCK_BOOTTIME.
        deadline_boot_ms: u64,
    },
    /// Pauses the job.
    Pause {
        /// Time after which it continues in any case.
        limit_ms: u64,
    },
    /// Runs the idle probe once. The answer is a `Result<(), String>`.
    Idle,
    /// Stops the job.
    Stop {
        /// Time until the job is killed.
        grace_ms: u64,
    },
}

impl GuardRequest {
    /// The request as a line.
    pub fn line(self) -> String {
        match self {
            Self::Status => "status\n".to_owned(),
            Self::Plan => "plan\n".to_owned(),
            Self::Idle => "idle\n".to_owned(),
            Self::Lease { deadline_boot_ms } => format!("lease {deadline_boot_ms}\n"),
            Self::Pause { limit_ms } => format!("pause {limit_ms}\n"),
            Self::Stop { grace_ms: 0 } => "kill\n".to_owned(),
            Self::Stop { grace_ms } => format!("stop {grace_ms}\n"),
        }
    }

    fn parse(line: &str) -> Option<Self> {
        match line.trim_end() {
            "status" => Some(Self::Status),
            "plan" => Some(Self::Plan),
            "idle" => Some(Self::Idle),
            "kill" => Some(Self::Stop { grace_ms: 0 }),
            other => match other.split_once(' ')? {
                ("stop", ms) => Some(Self::Stop { grace_ms: ms.parse().ok()? }),
                ("lease", ms) => Some(Self::Lease { deadline_boot_ms: ms.parse().ok()? }),
                ("pause", ms) => Some(Self::Pause { limit_ms: ms.parse().ok()? }),
                _ => None,
            },
        }
    }
}

/// A short path of a job's socket. Valid as long as `dir` stays open.
pub fn short_path(dir: &File) -> PathBuf {
    PathBuf::from(format!("/proc/self/fd/{}/{}", dir.as_raw_fd(), files::CONTROL))
}

/// Sends a request to the guard of a job's directory, and blocks until it answers.
pub fn ask<T: DeserializeOwned>(dir: &Path, request: GuardRequest) -> io::Result<T> {
    let open = File::open(dir)?;
    let mut stream = UnixStream::connect(short_path(&open))?;
    let patience_ms = match request {
        GuardRequest::Stop { grace_ms } => grace_ms.saturating_add(ANSWER_MS),
        _ => ANSWER_MS,
    };
    stream.set_read_timeout(Some(Duration::from_millis(patience_ms)))?;
    stream.set_write_timeout(Some(Duration::from_millis(ANSWER_MS)))?;
    stream.write_all(request.line().as_bytes())?;
    let mut answer = Vec::new();
    BufReader::new(stream.take(ANSWER_BYTES_MAX)).read_until(b'\n', &mut answer)?;
    Ok(serde_json::from_slice(&answer)?)
}

struct ControlConnection {
    stream: UnixStream,
    request: Vec<u8>,
    since_ms: u64,
    /// It requested a stop and gets its answer at the job's exit.
    waiting: bool,
    /// It has its answer, and is closed with the next requests.
    is_answered: bool,
}

/// The guard's side of the socket.
pub(crate) struct ControlSocket {
    listener: UnixListener,
    connections: Vec<ControlConnection>,
    watchers: Watchers,
}

impl ControlSocket {
    /// Opens the socket and replaces that of an earlier guard. The caller holds the job's lock.
    pub(crate) fn open(dir: &Path) -> io::Result<Self> {
        removed(fs::remove_file(dir.join(files::CONTROL)))?;
        let listener = UnixListener::bind(short_path(&File::open(dir)?))?;
        listener.set_nonblocking(true)?;
        Ok(Self { listener, connections: Vec::new(), watchers: Watchers::default() })
    }

    /// File descriptors to poll. The listener is first, unless the connection limit is reached.
    pub(crate) fn fds(&self) -> Vec<BorrowedFd<'_>> {
        let listener = (self.connections.len() < CONNECTIONS_MAX).then(|| self.listener.as_fd());
        listener.into_iter().chain(self.connections.iter().map(|c| c.stream.as_fd())).collect()
    }

    /// Reads available data and returns the complete requests, each with the number of its
    /// connection for `answer` or `keep`. Serves the watchers itself. Never blocks.
    pub(crate) fn requests(&mut self, now_ms: u64) -> Vec<(usize, GuardRequest)> {
        while self.connections.len() < CONNECTIONS_MAX
            && let Ok((stream, _)) = self.listener.accept()
        {
            if stream.set_nonblocking(true).is_ok() {
                let request = Vec::new();
                self.connections.push(ControlConnection {
                    stream,
                    request,
                    since_ms: now_ms,
                    waiting: false,
                    is_answered: false,
                });
            }
        }
        self.connections.retain_mut(|connection| connection.receive(now_ms));
        self.watchers.send_due(now_ms);
        for connection in self.connections.extract_if(.., |c| c.request == WATCH.as_bytes()) {
            self.watchers.add(connection.stream);
        }
        let complete = self.connections.iter_mut().enumerate().filter(|(_, c)| !c.waiting);
        complete
            .filter_map(|(number, connection)| {
                let line = std::str::from_utf8(&connection.request).ok()?;
                Some((number, GuardRequest::parse(line.strip_suffix('\n')?)?))
            })
            .collect()
    }

    /// Time at which the next silent connection is closed, or the watchers get a notice.
    pub(crate) fn wake_at_ms(&self) -> u64 {
        let silent = self.connections.iter().filter(|connection| !connection.waiting);
        let closed_at = silent.map(|c| c.since_ms + REQUEST_MS_MAX + 1);
        closed_at.chain(self.watchers.due_ms).min().unwrap_or(u64::MAX)
    }

    /// Notes for the watchers that the job has a new state, with this phase.
    pub(crate) fn note_change(&mut self, phase: GuardPhase, now_ms: u64) {
        self.watchers.note_change(phase, now_ms);
    }

    /// Keeps a connection open for `answer_all`.
    pub(crate) fn keep(&mut self, number: usize) {
        if let Some(connection) = self.connections.get_mut(number) {
            connection.waiting = true;
        }
    }

    /// Hands a connection over to the caller.
    pub(crate) fn take(&mut self, number: usize) -> Option<UnixStream> {
        // It is removed later, because the numbers of other requests have to stay valid.
        let connection = self.connections.get_mut(number)?;
        connection.since_ms = 0;
        connection.request.clear();
        connection.stream.try_clone().ok()
    }

    /// The process id of a connection's client.
    pub(crate) fn peer(&self, number: usize) -> Option<u32> {
        let peer = getsockopt(&self.connections.get(number)?.stream, PeerCredentials).ok()?;
        u32::try_from(peer.pid()).ok().filter(|pid| *pid > 0)
    }

    /// Answers a connection, which is then closed.
    pub(crate) fn answer(&mut self, number: usize, answer: &str) {
        if let Some(connection) = self.connections.get_mut(number) {
            connection.send(answer);
            connection.since_ms = 0;
            connection.request.clear();
        }
    }

    /// Answers all connections that wait for the job's exit.
    pub(crate) fn answer_all(&mut self, answer: &str) {
        for mut connection in self.connections.drain(..) {
            connection.send(answer);
        }
    }
}

impl ControlConnection {
    /// Reads from the connection. Returns whether to keep it open.
    fn receive(&mut self, now_ms: u64) -> bool {
        if !self.waiting && now_ms.saturating_sub(self.since_ms) > REQUEST_MS_MAX {
            return false;
        }
        let mut buffer = [0; REQUEST_BYTES_MAX];
        match self.stream.read(&mut buffer) {
            Ok(0) => false,
            Ok(count) => {
                self.request.extend_from_slice(&buffer[..count]);
                self.request.len() <= REQUEST_BYTES_MAX
            }
            Err(error) => matches!(error.kind(), ErrorKind::WouldBlock | ErrorKind::Interrupted),
        }
    }

    fn send(&mut self, answer: &str) {
        if std::mem::replace(&mut self.is_answered, true) {
            return;
        }
        // A client that does not read this short line in time can ask again.
        let blocking = self.stream.set_nonblocking(false);
        let sent = blocking
            .and_then(|()| self.stream.set_write_timeout(Some(WRITE_TIMEOUT)))
            .and_then(|()| self.stream.write_all(format!("{answer}\n").as_bytes()));
        drop(sent);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn requests_round_trip_as_lines() {
        for request in [
            GuardRequest::Status,
            GuardRequest::Plan,
            GuardRequest::Idle,
            GuardRequest::Lease { deadline_boot_ms: 7 },
            GuardRequest::Stop { grace_ms: 0 },
            GuardRequest::Stop { grace_ms: 9 },
            GuardRequest::Pause { limit_ms: 8 },
        ] {
            assert_eq!(GuardRequest::parse(&request.line()), Some(request));
        }
        assert_eq!(GuardRequest::parse("stop soon"), None);
        assert_eq!(GuardRequest::parse("stop 18446744073709551616"), None);
    }

    #[test]
    fn connections_and_requests_are_limited() {
        let dir = tempfile::tempdir().unwrap();
        let mut control = ControlSocket::open(dir.path()).unwrap();
        let open = File::open(dir.path()).unwrap();
        let clients: Vec<_> = (0..CONNECTIONS_MAX + 3)
            .map(|_| UnixStream::connect(short_path(&open)).unwrap())
            .collect();
        assert!(control.requests(1_000).is_empty());
        assert_eq!(control.connections.len(), CONNECTIONS_MAX);
        assert!(control.requests(1_001 + REQUEST_MS_MAX).is_empty());
        assert!(control.requests(1_001 + REQUEST_MS_MAX).is_empty());
        assert_eq!(control.connections.len(), 3, "the silent ones made room");
        (&clients[CONNECTIONS_MAX]).write_all(b"status\n").unwrap();
        let asked = control.requests(1_002 + REQUEST_MS_MAX);
        assert_eq!(asked.len(), 1);
        (&clients[CONNECTIONS_MAX + 1]).write_all(&[b'x'; 100]).unwrap();
        control.requests(1_003 + REQUEST_MS_MAX);
        control.requests(1_003 + REQUEST_MS_MAX);
        assert_eq!(control.connections.len(), 2, "a request that is too long is cut");
    }

    #[test]
    fn request_just_before_the_exit_gets_one_answer() {
        let dir = tempfile::tempdir().unwrap();
        let mut control = ControlSocket::open(dir.path()).unwrap();
        let open = File::open(dir.path()).unwrap();
        let mut client = UnixStream::connect(short_path(&open)).unwrap();
        client.write_all(b"status\n").unwrap();
        assert_eq!(control.requests(1_000), [(0, GuardRequest::Status)]);
        control.answer(0, "running");
        control.answer_all("exited");
        let mut answers = String::new();
        client.read_to_string(&mut answers).unwrap();
        assert_eq!(answers, "running\n");
    }

    #[test]
    fn watcher_has_no_timeout_and_takes_no_place_of_a_request() {
        let dir = tempfile::tempdir().unwrap();
        let mut control = ControlSocket::open(dir.path()).unwrap();
        let open = File::open(dir.path()).unwrap();
        let mut client = UnixStream::connect(short_path(&open)).unwrap();
        client.write_all(WATCH.as_bytes()).unwrap();
        assert!(control.requests(1_000).is_empty() && control.connections.is_empty());
        assert_eq!(control.wake_at_ms(), u64::MAX, "an idle guard sleeps");
        control.note_change(GuardPhase::Running, 60_000);
        assert_eq!(control.wake_at_ms(), 60_000);
        control.requests(60_000);
        drop(control);
        let mut notices = String::new();
        client.read_to_string(&mut notices).unwrap();
        assert_eq!(notices, "\n\n");
    }
}
