//! The size of the last lines of a failed job. Agents keep to it, and control nodes enforce it.

use crate::v1;

/// Most lines.
pub const LINES_MAX: usize = 50;

/// Most text of all lines, with one byte for the end of each.
pub const TEXT_BYTES_MAX: usize = 4 << 10;

/// Replaces the beginning of a line that does not fit.
const CUT: &str = "…";

/// The newest lines that fit the limits. The oldest of them may lose its beginning.
pub fn newest(lines: Vec<v1::LogLine>) -> Vec<v1::LogLine> {
    let (mut kept, mut room) = (Vec::new(), TEXT_BYTES_MAX);
    for mut line in lines.into_iter().rev().take(LINES_MAX) {
        if line.text.len() < room {
            room -= line.text.len() + 1;
            kept.push(line);
            continue;
        }
        let first = line.text.len() - room.saturating_sub(CUT.len() + 1);
        if let Some(first) = (first..line.text.len()).find(|at| line.text.is_char_boundary(*at)) {
            line.text.replace_range(..first, CUT);
            kept.push(line);
        }
        break;
    }
    kept.reverse();
    kept
}

#[cfg(test)]
mod tests {
    use super::*;

    fn kept(texts: impl IntoIterator<Item = String>) -> Vec<String> {
        let lines = texts.into_iter().map(|text| v1::LogLine { text, ..Default::default() });
        let lines = newest(lines.collect());
        assert_eq!(newest(lines.clone()), lines, "a node cuts nothing that an agent has kept");
        lines.into_iter().map(|line| line.text).collect()
    }

    #[test]
    fn newest_lines_are_kept_in_order() {
        let numbers = |range: std::ops::Range<u32>| range.map(|number| number.to_string());
        assert_eq!(kept(numbers(0..70)), numbers(20..70).collect::<Vec<_>>());
    }

    #[test]
    fn long_line_keeps_its_end_and_whole_characters() {
        for last in (0..4).chain(TEXT_BYTES_MAX - 8..TEXT_BYTES_MAX + 2) {
            let lines = kept(["€".repeat(5_000) + "!", "x".repeat(last)]);
            let bytes: usize = lines.iter().map(|line| line.len() + 1).sum();
            assert!((TEXT_BYTES_MAX - 8..=TEXT_BYTES_MAX).contains(&bytes), "{last}: {bytes}");
            if last < 4 {
                assert!(lines[0].starts_with("…€") && lines[0].ends_with("€!"));
            }
        }
    }
}
