//! The place at which a new connection to a log continues. Many lines may have the same time.

use super::source::MarkedLine;
use api::{log_search::Mark, v1};
use std::cmp::Ordering;

/// The last lines of one copy that the caller has.
#[derive(Clone, Default)]
pub(super) struct Shown {
    time: String,
    /// The place of the last line with that time, in stdout and in stderr.
    places: [Option<(u64, u64)>; 2],
}

impl Shown {
    pub(super) fn add(&mut self, own: &MarkedLine) {
        if own.line.time != self.time {
            *self = Self { time: own.line.time.clone(), ..Self::default() };
        }
        let output = usize::from(own.line.stream() == v1::LogStream::Stderr);
        self.places[output] = own.mark.map(|mark| mark.0[output]);
    }

    /// Whether the caller has the next line of the new connection. `None` if the line is later than all of them.
    pub(super) fn has(&self, time: &str, output: usize, mark: Option<Mark>) -> Option<bool> {
        match time.cmp(self.time.as_str()) {
            Ordering::Greater => None,
            Ordering::Less => Some(true),
            Ordering::Equal => {
                Some(mark.is_some_and(|mark| Some(mark.0[output]) <= self.places[output]))
            }
        }
    }
}
