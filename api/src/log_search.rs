//! Chooses lines of a log by their text and time.
//!
//! The agent applies a search, so that other lines stay on its host. The result does not depend on where pieces end.

mod mark;
#[cfg(test)]
mod tests;

pub use mark::Mark;

use crate::{reason::bad_field, v1};
use model::Rejection;

/// Longest text to search for.
pub const TEXT_BYTES_MAX: usize = 256;

/// Most lines that `LogSearch.newest` can ask for.
pub const NEWEST_MAX: u32 = 10_000;

/// Bytes that are searched in one line. They wait in memory until the line matches.
const LINE_BYTES_MAX: usize = 1 << 20;

const ESCAPE: u8 = 0x1b;

/// Whether the present line belongs to a search.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Verdict {
    /// It does.
    Matches,
    /// Its next piece may match.
    Open,
    /// It does not.
    #[default]
    Fails,
}

/// The place of the next byte in a terminal's control sequence.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Sequence {
    #[default]
    Outside,
    Begun,
    /// Such as a colour.
    Parameters,
    /// Such as a window's title.
    Command,
}

impl Sequence {
    fn after(self, byte: u8) -> Self {
        match (self, byte) {
            (_, ESCAPE) | (Self::Begun, 0x20..=0x2f) => Self::Begun,
            (Self::Begun, b'[') => Self::Parameters,
            (Self::Begun, b']' | b'P' | b'X' | b'^' | b'_') => Self::Command,
            (Self::Begun, _) | (Self::Parameters, 0x40..=0x7e) | (Self::Command, 7) => {
                Self::Outside
            }
            _ => self,
        }
    }
}

/// A line without a terminal's control sequences, such as colours.
pub fn without_sequences(line: &str) -> String {
    let mut sequence = Sequence::Outside;
    let is_shown = |byte: &u8| {
        let was_outside = sequence == Sequence::Outside;
        sequence = sequence.after(*byte);
        was_outside && *byte != ESCAPE
    };
    String::from_utf8_lossy(&line.bytes().filter(is_shown).collect::<Vec<u8>>()).into_owned()
}

/// Judges the lines of one stream, piece by piece. The default takes every line.
#[derive(Clone, Debug, Default)]
pub struct LineFilter {
    /// In lower case.
    text: String,
    since_ms: Option<u64>,
    until_ms: Option<u64>,
    verdict: Verdict,
    /// The last visible bytes of the line, in which a match may begin.
    window: Vec<u8>,
    sequence: Sequence,
    searched_bytes: usize,
}

impl LineFilter {
    /// The filter of a search.
    ///
    /// # Errors
    /// A field of the search is invalid.
    pub fn of(search: &v1::LogSearch) -> Result<Self, Rejection> {
        let is_control = |letter: char| letter.is_control() && letter != '\t';
        if search.text.len() > TEXT_BYTES_MAX || search.text.contains(is_control) {
            let rule = format!(
                "the text of a search has at most {TEXT_BYTES_MAX} bytes and no control characters"
            );
            return Err(bad_field("text", rule, "search for a part of one line"));
        }
        let (since_ms, until_ms) = (search.since.map(ms_of), search.until.map(ms_of));
        if since_ms.zip(until_ms).is_some_and(|(since, until)| since >= until) {
            let rule = "the time range does not end after it begins";
            return Err(bad_field("until", rule, "choose a later end or an earlier beginning"));
        }
        if search.newest.is_some_and(|lines| lines > NEWEST_MAX) {
            let rule = format!("newest is above {NEWEST_MAX}");
            return Err(bad_field("newest", rule, "ask for fewer lines, or for all"));
        }
        Ok(Self { text: lower_case(&search.text), since_ms, until_ms, ..Self::default() })
    }

    /// Whether every line matches.
    pub fn takes_all(&self) -> bool {
        self.text.is_empty() && self.since_ms.is_none() && self.until_ms.is_none()
    }

    /// Begins a line. A line without a time is in every range.
    pub fn begin(&mut self, written_at_ms: Option<u64>) {
        let is_outside = written_at_ms.is_some_and(|written| {
            self.since_ms.is_some_and(|since| written < since)
                || self.until_ms.is_some_and(|until| written >= until)
        });
        self.verdict = if is_outside {
            Verdict::Fails
        } else if self.text.is_empty() {
            Verdict::Matches
        } else {
            Verdict::Open
        };
        self.window.clear();
        (self.sequence, self.searched_bytes) = (Sequence::Outside, 0);
    }

    /// Takes the next piece of the line. Its case and its control sequences do not count.
    pub fn push(&mut self, piece: &[u8]) -> Verdict {
        if self.verdict != Verdict::Open {
            return self.verdict;
        }
        let searched = &piece[..piece.len().min(LINE_BYTES_MAX - self.searched_bytes)];
        self.searched_bytes += searched.len();
        if self.sequence == Sequence::Outside && !searched.contains(&ESCAPE) {
            self.window.extend_from_slice(searched);
        } else {
            for &byte in searched {
                if self.sequence == Sequence::Outside && byte != ESCAPE {
                    self.window.push(byte);
                }
                self.sequence = self.sequence.after(byte);
            }
        }
        if lower_case(&String::from_utf8_lossy(&self.window)).contains(self.text.as_str()) {
            self.verdict = Verdict::Matches;
        } else if self.searched_bytes == LINE_BYTES_MAX || piece.ends_with(b"\n") {
            self.verdict = Verdict::Fails;
        } else {
            // A character has up to four bytes, also if its lower case has one.
            let excess = self.window.len().saturating_sub(4 * self.text.len());
            self.window.drain(..excess);
        }
        self.verdict
    }
}

fn lower_case(text: &str) -> String {
    let lower = text.to_lowercase();
    // The lower case of a sigma depends on its place in a word.
    if lower.is_ascii() { lower } else { lower.replace('ς', "σ") }
}

/// An end of a search's range, from milliseconds since 1970.
pub fn time_at(ms: u64) -> Option<prost_types::Timestamp> {
    crate::convert::time_to_proto(model::Timestamp(ms))
}

fn ms_of(time: prost_types::Timestamp) -> u64 {
    let ms = time.seconds.saturating_mul(1_000).saturating_add(i64::from(time.nanos / 1_000_000));
    u64::try_from(ms).unwrap_or_default()
}
