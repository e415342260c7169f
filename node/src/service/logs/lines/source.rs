//! The log of one copy, as lines of text.

use super::{excerpt::Excerpt, shown::Shown};
use api::{
    BoxStream,
    log_search::{LineFilter, Mark},
    status::ClientError,
    v1,
};
use futures::{StreamExt, stream};
use model::{JobKey, Name};
use tonic::Status;

pub(super) const LINE_BYTES_MAX: usize = 16 << 10;

pub(super) const SILENT: &str = "the host has not answered";

/// A job and the host of its copy.
pub(super) type JobCopy = (JobKey, Name);

pub(super) fn name((job, host): &JobCopy) -> String {
    format!("{job} on {host}")
}

/// A line with its place in the log. A download asks for no places.
pub(super) struct MarkedLine {
    pub(super) line: v1::LogLine,
    pub(super) mark: Option<Mark>,
    pub(super) is_cut: bool,
}

/// News of one copy.
pub(super) enum LogUpdate {
    Lines(Vec<MarkedLine>),
    /// All stored lines have come.
    Live,
    /// With the reason of an early end.
    Ended(Option<String>),
}

/// The news in the chunks of a log.
pub(super) fn split(
    chunks: BoxStream<'static, Result<v1::LogsChunk, Status>>,
    mut splitter: Splitter,
) -> BoxStream<'static, LogUpdate> {
    let chunks = chunks.map(Some).chain(stream::iter([None]));
    Box::pin(chunks.flat_map(move |chunk| stream::iter(splitter.updates(chunk))))
}

/// Splits the chunks of one copy, in which each line begins with its time.
pub(super) struct Splitter {
    copy: JobCopy,
    search: LineFilter,
    /// The lines that were sent over an earlier connection.
    pub(super) after: Option<Shown>,
    /// Whether a long line keeps its beginning in any case.
    pub(super) is_download: bool,
    /// The unfinished lines of stdout and stderr.
    partial: [Vec<u8>; 2],
    /// For those among them that are too long.
    excerpts: [Option<Excerpt>; 2],
    has_ended: bool,
}

impl Splitter {
    pub(super) fn new(copy: JobCopy, filter: &LineFilter) -> Self {
        Self {
            copy,
            search: filter.clone(),
            after: None,
            is_download: false,
            partial: Default::default(),
            excerpts: [None, None],
            has_ended: false,
        }
    }

    /// The news in a chunk, or in the end of the log.
    fn updates(&mut self, chunk: Option<Result<v1::LogsChunk, Status>>) -> Vec<LogUpdate> {
        if self.has_ended {
            return Vec::new();
        }
        let (lines, last) = match chunk {
            Some(Ok(chunk)) if chunk.data.is_empty() => (Vec::new(), Some(LogUpdate::Live)),
            Some(Ok(chunk)) => (self.take(&chunk), None),
            end => {
                self.has_ended = true;
                let error =
                    end.and_then(Result::err).map(|status| ClientError::from(status).message);
                (self.finish(), Some(LogUpdate::Ended(error)))
            }
        };
        let lines = if lines.is_empty() { None } else { Some(LogUpdate::Lines(lines)) };
        lines.into_iter().chain(last).collect()
    }

    fn take(&mut self, chunk: &v1::LogsChunk) -> Vec<MarkedLine> {
        let (output, mut lines) =
            (usize::from(chunk.stream() == v1::LogStream::Stderr), Vec::new());
        for part in chunk.data.split_inclusive(|byte| *byte == b'\n') {
            let line = &mut self.partial[output];
            if !self.is_download && line.len() + part.len() > LINE_BYTES_MAX {
                let excerpt = self.excerpts[output].get_or_insert_with(|| {
                    let mut excerpt = Excerpt::new(&self.search);
                    excerpt.push(line.as_slice());
                    excerpt
                });
                excerpt.push(part);
            }
            line.extend(part.iter().take((LINE_BYTES_MAX + 1).saturating_sub(line.len())));
            if part.ends_with(b"\n") {
                lines.extend(self.line(output));
            }
        }
        lines
    }

    fn finish(&mut self) -> Vec<MarkedLine> {
        [0, 1].into_iter().filter_map(|output| self.line(output)).collect()
    }

    fn line(&mut self, output: usize) -> Option<MarkedLine> {
        let bytes = std::mem::take(&mut self.partial[output]);
        let excerpt = self.excerpts[output].take();
        let whole = String::from_utf8_lossy(&bytes);
        let (head, text) = whole.split_once(' ')?;
        let (time, mark) = head.split_once(',').unwrap_or((head, ""));
        let mark = Mark::parse(mark);
        match self.after.as_ref().and_then(|shown| shown.has(time, output, mark)) {
            Some(true) => return None,
            Some(false) => {}
            None => self.after = None,
        }
        let is_cut = bytes.len() > LINE_BYTES_MAX;
        let beginning =
            || text.trim_end_matches(['\r', '\n']).to_owned() + if is_cut { "…" } else { "" };
        let line = v1::LogLine {
            time: time.to_owned(),
            job: self.copy.0.to_string(),
            host: self.copy.1.to_string(),
            stream: [v1::LogStream::Stdout, v1::LogStream::Stderr][output].into(),
            text: excerpt.map_or_else(beginning, Excerpt::finish),
        };
        Some(MarkedLine { line, mark, is_cut })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use node_core::testing::name;

    fn splitter(text: &str) -> Splitter {
        let key = JobKey {
            tenant: name("t"),
            deployment: name("d"),
            cluster: name("c"),
            application: name("a"),
            slot: model::Slot::Partition(0),
        };
        let search = v1::LogSearch { text: text.to_owned(), ..Default::default() };
        Splitter::new((key, name("h")), &LineFilter::of(&search).unwrap())
    }

    /// The texts of the lines, and a word for each other update.
    fn read(mut splitter: Splitter, log: &str, size: usize) -> Vec<String> {
        let chunks = log.as_bytes().chunks(size).map(|part| {
            Some(Ok(v1::LogsChunk { data: part.to_vec().into(), ..Default::default() }))
        });
        let updates = chunks.chain([None]).flat_map(|chunk| splitter.updates(chunk));
        let texts = updates.flat_map(|update| match update {
            LogUpdate::Lines(lines) => lines.into_iter().map(|own| own.line.text).collect(),
            LogUpdate::Live | LogUpdate::Ended(None) => Vec::new(),
            LogUpdate::Ended(Some(reason)) => vec![reason],
        });
        texts.collect()
    }

    /// The splitter of a new connection, after an earlier one has sent `log`.
    fn after(log: &str) -> Splitter {
        let chunk = v1::LogsChunk { data: log.as_bytes().to_vec().into(), ..Default::default() };
        let mut shown = Shown::default();
        for line in splitter("").take(&chunk) {
            shown.add(&line);
        }
        Splitter { after: Some(shown), ..splitter("") }
    }

    #[test]
    fn a_new_connection_continues_within_a_millisecond() {
        let marked = after("T2,0.0.0.0 a\nT2,0.2.0.0 b\n");
        assert_eq!(read(marked, "T2,0.2.0.0 b\nT2,0.4.0.0 c\nT3,0.6.0.0 d\n", 5), ["c", "d"]);
    }

    #[test]
    fn a_long_line_shows_its_last_redraws_or_its_match() {
        let redraws: Vec<_> =
            (1..=300).map(|step| format!("{} step {step}.", "█".repeat(60))).collect();
        let bar = format!("T1 {}\r\n", redraws.join("\r"));
        let plain = format!("T1 {0}needle{0}\n", "€".repeat(LINE_BYTES_MAX));
        for size in [7, 1_000, plain.len()] {
            let shown = |search: &str, log: &str| {
                let text = read(splitter(search), log, size).remove(0);
                assert!(text.len() <= LINE_BYTES_MAX + 6 && !text.contains('\u{fffd}'), "{size}");
                text
            };
            assert!(shown("", &bar).ends_with("step 300."));
            assert!(shown("step", &bar).ends_with("step 300."));
            assert!(shown("step 150.", &bar).contains("step 150."));
            assert!(shown("NEEDLE", &plain).contains("€needle€"));
            assert!(shown("", &plain).starts_with('€'));
            let saved = read(Splitter { is_download: true, ..splitter("") }, &bar, size).remove(0);
            assert!(saved.starts_with(redraws[0].as_str()) && saved.ends_with('…'));
        }
    }

    #[test]
    fn lines_survive_any_split_and_are_neither_repeated_nor_endless() {
        let long = "x".repeat(3 * LINE_BYTES_MAX);
        let log = format!("T1,0.0.0.0 old\nT2 \nT3,0.9.0.0 zwölf\r\nT4 {long}\nT5 end");
        for size in [1, 2, 7, 1_000, log.len()] {
            let lines = read(after("T1,0.0.0.0 old\n"), &log, size);
            let texts: Vec<_> = lines.iter().map(|line| line.trim_start_matches('x')).collect();
            assert_eq!(texts, ["", "zwölf", "…", "end"], "{size}");
        }
    }
}
