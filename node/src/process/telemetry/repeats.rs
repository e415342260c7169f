//! Thins out the lines that an agent repeats. A host may be offline for months, with its log on a memory card.

use std::{
    collections::BTreeMap,
    fmt::Debug,
    hash::{DefaultHasher, Hash, Hasher},
    sync::Mutex,
};
use storage::lock;

use tokio::time::Instant;
use tracing::{
    Event, Subscriber,
    field::{Field, Visit},
};
use tracing_subscriber::layer::{Context, Layer};

/// A line appears this often, and then once an hour.
const BURST: u32 = 5;
/// Different lines that are remembered. Further ones always appear.
const LINES_MAX: usize = 4_096;

pub(super) struct RepeatFilter {
    is_enabled: bool,
    began: Instant,
    seen: Mutex<SeenLines>,
}

/// All lines share their hours, so that the repeated ones reach the disk together.
#[derive(Default)]
struct SeenLines {
    hour: u64,
    /// By the hash of a line: its last hour, and how often it has occurred.
    lines: BTreeMap<u64, (u64, u32)>,
}

impl SeenLines {
    fn admits(&mut self, line: u64, hour: u64) -> bool {
        if hour > self.hour {
            self.hour = hour;
            self.lines.retain(|_, (last, _)| hour.saturating_sub(*last) <= 1);
        }
        if self.lines.len() >= LINES_MAX && !self.lines.contains_key(&line) {
            return true;
        }
        let (last, count) = self.lines.entry(line).or_insert((hour, 0));
        *count = count.saturating_add(1);
        std::mem::replace(last, hour) != hour || *count <= BURST
    }
}

struct LineHash(DefaultHasher);

impl Visit for LineHash {
    fn record_debug(&mut self, field: &Field, value: &dyn Debug) {
        let mut text = format!("{value:?}");
        if matches!(field.name(), "why" | "error" | "remedy") {
            // They may quote the time.
            text.retain(|letter| !letter.is_ascii_digit());
        }
        text.hash(&mut self.0);
    }
}

impl RepeatFilter {
    pub(super) fn new(is_enabled: bool) -> Self {
        Self { is_enabled, began: Instant::now(), seen: Mutex::default() }
    }
}

impl<S: Subscriber> Layer<S> for RepeatFilter {
    fn event_enabled(&self, event: &Event<'_>, _context: Context<'_, S>) -> bool {
        if !self.is_enabled || !event.metadata().target().starts_with("agent::") {
            return true;
        }
        let mut line = LineHash(DefaultHasher::new());
        event.record(&mut line);
        let mut seen = lock(&self.seen);
        seen.admits(line.0.finish(), self.began.elapsed().as_secs() / 3_600)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn repeated_line_appears_once_an_hour() {
        let mut seen = SeenLines::default();
        for (line, hour, shown) in [(1, 0, 5), (1, 1, 1), (2, 1, 5), (1, 2, 1), (1, 4, 5)] {
            assert_eq!((0..720).filter(|_| seen.admits(line, hour)).count(), shown);
        }
    }
}
