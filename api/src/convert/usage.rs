//! Times and order of the messages about usage.

use crate::v1;

/// A time of a message in ms since 1970; `None` if it is unset or out of range.
pub fn unix_ms(time: Option<prost_types::Timestamp>) -> Option<u64> {
    let time = time?;
    let ms = u64::try_from(time.nanos).ok().filter(|nanos| *nanos < 1_000_000_000)? / 1_000_000;
    u64::try_from(time.seconds).ok()?.checked_mul(1_000)?.checked_add(ms)
}

/// An order of rows by their usage.
#[derive(Clone, Copy, Debug)]
pub struct UsageOrder {
    value: fn(&v1::UsageFigures) -> Option<u64>,
    lowest_first: bool,
}

impl UsageOrder {
    /// Reads `cpu`, `memory` or `disk`, with `-` before it for the lowest first. `None` for any other order.
    pub fn parse(text: &str) -> Option<Self> {
        let text = text.trim();
        let word = text.strip_prefix('-').unwrap_or(text);
        let value: fn(&v1::UsageFigures) -> Option<u64> = match word {
            "cpu" => |figures| figures.cpu_millicores,
            "memory" => |figures| figures.memory_bytes,
            "disk" => |figures| figures.disk.as_ref().map(|disk| u64::from(disk.percent)),
            _ => return None,
        };
        Some(Self { value, lowest_first: text.starts_with('-') })
    }

    /// The key for a stable sort. In both directions stale values follow present ones, and unknown values are last.
    pub fn key(self, figures: Option<&v1::UsageFigures>) -> (u8, u64) {
        let Some(value) = figures.and_then(self.value) else { return (2, 0) };
        let is_stale = figures.is_some_and(|figures| figures.is_stale);
        (u8::from(is_stale), if self.lowest_first { value } else { u64::MAX - value })
    }
}
