//! The connections that have asked to hear of each change of the job's state.
//!
//! A notice is an empty line, and tells the watcher to ask for the state. So a notice that does not fit into the socket
//! can be dropped: the watcher has an earlier one to read, and the guard never waits for it.

use std::collections::VecDeque;
use std::io::{ErrorKind, Write};
use std::os::unix::net::UnixStream;

use crate::state::GuardPhase;

/// A further watcher displaces the oldest one, which usually belongs to an agent that has ended.
const WATCHERS_MAX: usize = 4;
/// The exit of a crashed job follows its stop at once, and one notice does for both. In ms.
const STOPPING_DELAY_MS: u64 = 200;

/// The watchers of one guard. They learn of its end when their sockets close.
#[derive(Default)]
pub(super) struct Watchers {
    /// Sockets that never block, the oldest first.
    streams: VecDeque<UnixStream>,
    /// When the next notice is due, in ms of CLOCK_BOOTTIME.
    pub(super) due_ms: Option<u64>,
}

impl Watchers {
    /// Adds a watcher. Its first notice confirms the request, and stands for all earlier changes.
    pub(super) fn add(&mut self, stream: UnixStream) {
        if !notify(&stream) {
            return;
        }
        if self.streams.len() >= WATCHERS_MAX {
            self.streams.pop_front();
        }
        self.streams.push_back(stream);
    }

    /// Schedules the notice for a new state with this phase.
    pub(super) fn note_change(&mut self, phase: GuardPhase, now_ms: u64) {
        let delay_ms = if phase == GuardPhase::Stopping { STOPPING_DELAY_MS } else { 0 };
        let at_ms = now_ms.saturating_add(delay_ms);
        self.due_ms = Some(self.due_ms.map_or(at_ms, |due_ms| due_ms.min(at_ms)));
    }

    /// Sends the notice if it is due.
    pub(super) fn send_due(&mut self, now_ms: u64) {
        if self.due_ms.take_if(|due_ms| *due_ms <= now_ms).is_some() {
            self.streams.retain(notify);
        }
    }
}

/// Sends a notice. Returns whether the watcher has one to read; otherwise its socket has to be closed.
fn notify(mut stream: &UnixStream) -> bool {
    match stream.write(b"\n") {
        Ok(count) => count > 0,
        Err(error) => error.kind() == ErrorKind::WouldBlock,
    }
}

#[cfg(test)]
mod tests {
    use std::io::Read;

    use super::*;

    fn watch(watchers: &mut Watchers) -> UnixStream {
        let (ours, theirs) = UnixStream::pair().unwrap();
        ours.set_nonblocking(true).unwrap();
        theirs.set_nonblocking(true).unwrap();
        watchers.add(theirs);
        ours
    }

    /// The number of unread notices, and whether the socket is still open.
    fn heard(mut stream: &UnixStream) -> (usize, bool) {
        let mut notices = Vec::new();
        let is_open = stream.read_to_end(&mut notices).is_err();
        (notices.len(), is_open)
    }

    #[test]
    fn stop_is_announced_only_if_it_lasts() {
        let mut watchers = Watchers::default();
        let stream = watch(&mut watchers);
        assert_eq!(heard(&stream), (1, true), "the request is confirmed");
        watchers.note_change(GuardPhase::Running, 1_000);
        watchers.send_due(1_000);
        assert_eq!((heard(&stream), watchers.due_ms), ((1, true), None));
        watchers.note_change(GuardPhase::Stopping, 2_000);
        watchers.send_due(2_000);
        assert_eq!(heard(&stream), (0, true));
        watchers.send_due(2_000 + STOPPING_DELAY_MS);
        assert_eq!(heard(&stream), (1, true));
    }

    #[test]
    fn watcher_that_does_not_read_blocks_nothing_and_stays() {
        let mut watchers = Watchers::default();
        let stream = watch(&mut watchers);
        let mut change = |times: u64| {
            for now_ms in 0..times {
                watchers.note_change(GuardPhase::Running, now_ms);
                watchers.send_due(now_ms);
            }
        };
        change(50_000);
        let (notices, is_open) = heard(&stream);
        assert!(is_open && (1..50_000).contains(&notices), "{notices} notices fill the socket");
        change(1);
        assert_eq!(heard(&stream), (1, true));
    }

    #[test]
    fn newest_watchers_are_kept() {
        let mut watchers = Watchers::default();
        let streams: Vec<_> = (0..=WATCHERS_MAX).map(|_| watch(&mut watchers)).collect();
        assert_eq!(watchers.streams.len(), WATCHERS_MAX);
        watchers.note_change(GuardPhase::Running, 0);
        watchers.send_due(0);
        assert_eq!(heard(&streams[0]).0, 1);
        assert_eq!(heard(&streams[WATCHERS_MAX]), (2, true));
    }
}
