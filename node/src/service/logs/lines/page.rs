//! The newest lines of several copies, and the places at which their older lines end.
//!
//! A place is a file and an offset, because times repeat and clocks are set back.

use super::source::MarkedLine;
use api::{log_search::Mark, v1};
use std::collections::BTreeMap;

/// Most lines in one message.
pub(super) const LINES_MAX: u32 = 2_000;
/// Most text in one message.
pub(super) const TEXT_BYTES_MAX: usize = 2 << 20;

/// The lines of the next message.
#[derive(Default)]
pub(super) struct Page {
    lines: Vec<MarkedLine>,
    /// For each copy, the place at which its host began to send.
    begins: BTreeMap<String, Mark>,
    /// For each copy with lines that did not fit, the place just behind the beginning of the newest.
    dropped: BTreeMap<String, Mark>,
    skipped: u64,
}

fn copy_of(line: &v1::LogLine) -> String {
    format!("{} on {}", line.job, line.host)
}

impl Page {
    pub(super) fn is_empty(&self) -> bool {
        self.lines.is_empty()
    }

    /// Adds the next lines of one copy.
    pub(super) fn add(&mut self, copy: &str, lines: Vec<MarkedLine>) {
        if let Some(first) = lines.iter().filter_map(|own| own.mark).reduce(Mark::earlier) {
            let begin = self.begins.entry(copy.to_owned()).or_insert(first);
            *begin = begin.earlier(first);
        }
        self.lines.extend(lines);
        let bytes: usize = self.lines.iter().map(|own| own.line.text.len()).sum();
        if self.lines.len() > 2 * LINES_MAX as usize || bytes > 2 * TEXT_BYTES_MAX {
            self.trim(LINES_MAX);
        }
    }

    pub(super) fn remove(&mut self, copy: &str) {
        self.lines.retain(|own| copy_of(&own.line) != copy);
    }

    /// Sorts the lines, and keeps the newest. Each stream keeps its order, also if its clock was set back: the lines
    /// that remain of it have no gap.
    fn trim(&mut self, most: u32) {
        let (mut earliest, mut timed) = (BTreeMap::new(), Vec::new());
        for own in std::mem::take(&mut self.lines).into_iter().rev() {
            let stream = (copy_of(&own.line), own.line.stream);
            let time: &mut String = earliest.entry(stream).or_insert_with(|| own.line.time.clone());
            if own.line.time < *time {
                time.clone_from(&own.line.time);
            }
            timed.push((time.clone(), own));
        }
        timed.sort_by(|one, other| other.0.cmp(&one.0));
        let mut bytes = 0;
        for (number, (_, own)) in timed.into_iter().enumerate() {
            bytes += own.line.text.len();
            if number < most as usize && bytes <= TEXT_BYTES_MAX {
                self.lines.push(own);
                continue;
            }
            let stream = usize::from(own.line.stream() == v1::LogStream::Stderr);
            let (file, offset) = own.mark.unwrap_or_default().0[stream];
            let behind = &mut self.dropped.entry(copy_of(&own.line)).or_default().0[stream];
            *behind = (file, offset.saturating_add(1)).max(*behind);
            self.skipped += 1;
        }
        self.lines.reverse();
    }

    /// A message with the newest lines.
    pub(super) fn finish(mut self, most: u32) -> v1::LogLines {
        self.trim(most);
        let older = self.dropped.iter().map(|(copy, dropped)| {
            let mark = self.begins.get(copy).map(|begin| begin.later(*dropped).to_string());
            (copy.clone(), mark.unwrap_or_default())
        });
        let older = older.collect();
        let cut = self.lines.iter().map(|own| u64::from(own.is_cut)).sum();
        let lines = self.lines.into_iter().map(|own| own.line).collect();
        v1::LogLines { lines, older, cut, skipped: self.skipped, ..Default::default() }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The lines of a host with these times. Every third is on standard error, and each has ten bytes.
    fn log(host: &str, times: &[u32]) -> Vec<MarkedLine> {
        let mut next = Mark::default();
        let line = |(number, time): (usize, &u32)| {
            let (stream, mark) = (usize::from(number % 3 == 1), Some(next));
            next.0[stream].1 += 10;
            let line = v1::LogLine {
                time: format!("T{time}"),
                job: "job".to_owned(),
                host: host.to_owned(),
                stream: [v1::LogStream::Stdout, v1::LogStream::Stderr][stream].into(),
                text: format!("{host}{number}"),
            };
            MarkedLine { line, mark, is_cut: false }
        };
        times.iter().enumerate().map(line).collect()
    }

    #[test]
    fn pages_have_each_line_once_at_equal_times_and_after_a_clock_was_set_back() {
        let hosts = [("a", [5; 9]), ("b", [4, 5, 5, 8, 9, 1, 2, 5, 6])];
        for size in 1..8 {
            let end = Mark([(9, 0); 2]).to_string();
            let mut before: BTreeMap<_, _> =
                hosts.map(|(host, _)| (format!("job on {host}"), end.clone())).into();
            let mut texts = Vec::new();
            while !before.is_empty() {
                let mut page = Page::default();
                for (host, times) in hosts {
                    let copy = format!("job on {host}");
                    let Some(limit) = before.get(&copy) else { continue };
                    let (limit, mut lines) = (Mark::parse(limit).unwrap(), log(host, &times));
                    lines.retain(|own| {
                        let stream = usize::from(own.line.stream() == v1::LogStream::Stderr);
                        own.mark.unwrap().0[stream] < limit.0[stream]
                    });
                    for own in &mut lines {
                        own.mark = own.mark.map(|mark| mark.earlier(limit));
                    }
                    let newest = lines.split_off(lines.len().saturating_sub(size as usize + 1));
                    page.add(&copy, newest);
                }
                let message = page.finish(size);
                texts.extend(message.lines.into_iter().map(|line| line.text));
                assert!(texts.len() <= 18, "{size}: {texts:?}");
                before = message.older;
            }
            texts.sort();
            let all = ["a", "b"].map(|host| (0..9).map(move |number| format!("{host}{number}")));
            assert_eq!(texts, all.into_iter().flatten().collect::<Vec<_>>(), "{size}");
        }
    }
}
