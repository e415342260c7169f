//! All stored lines of several copies, from the oldest on. The hosts send them as fast as the caller reads.

use super::{
    SEARCH,
    page::{LINES_MAX, TEXT_BYTES_MAX},
    source::{LogUpdate, MarkedLine, SILENT},
};
use api::{BoxStream, limits::HOST_WAIT_MAX, v1};
use futures::{StreamExt, future::join_all, stream};
use std::collections::VecDeque;
use tokio::time::timeout;
use tonic::Status;

/// The log of one copy.
pub(super) struct CopyLines {
    name: String,
    /// `None` after the end.
    updates: Option<BoxStream<'static, LogUpdate>>,
    lines: VecDeque<MarkedLine>,
    error: Option<String>,
}

impl CopyLines {
    pub(super) fn new(name: String, updates: BoxStream<'static, LogUpdate>) -> Self {
        Self { name, updates: Some(updates), lines: VecDeque::new(), error: None }
    }

    fn is_awaited(&self) -> bool {
        self.lines.is_empty() && self.updates.is_some()
    }

    /// Waits for the next lines, or for the end.
    async fn fill(&mut self) {
        while self.lines.is_empty() {
            let Some(updates) = &mut self.updates else { return };
            let next = timeout(SEARCH + HOST_WAIT_MAX, updates.next()).await;
            match next {
                Ok(Some(LogUpdate::Lines(lines))) => self.lines.extend(lines),
                Ok(Some(LogUpdate::Live)) => {}
                Ok(Some(LogUpdate::Ended(error))) => (self.updates, self.error) = (None, error),
                Ok(None) => self.updates = None,
                Err(_) => (self.updates, self.error) = (None, Some(SILENT.to_owned())),
            }
        }
    }
}

/// Messages like `message`, with the lines. The last one names all copies that could not be read to their end.
pub(super) fn merge(
    copies: Vec<CopyLines>,
    message: v1::LogLines,
) -> BoxStream<'static, Result<v1::LogLines, Status>> {
    Box::pin(stream::unfold(Some(copies), move |copies: Option<Vec<CopyLines>>| {
        let mut message = message.clone();
        async move {
            let mut copies = copies?;
            let has_more = add_lines(&mut copies, &mut message).await;
            for copy in &copies {
                message.unread.extend(copy.error.clone().map(|error| (copy.name.clone(), error)));
            }
            Some((Ok::<_, Status>(message), has_more.then_some(copies)))
        }
    }))
}

/// Fills a message. False if no line is left.
async fn add_lines(copies: &mut [CopyLines], message: &mut v1::LogLines) -> bool {
    let mut bytes = 0;
    while message.lines.len() < LINES_MAX as usize && bytes < TEXT_BYTES_MAX / 2 {
        if copies.iter().any(CopyLines::is_awaited) {
            let mut fills = Vec::new();
            for copy in &mut *copies {
                fills.push(copy.fill());
            }
            join_all(fills).await;
        }
        let Some(oldest) = take_oldest(copies) else { return false };
        bytes += oldest.line.text.len();
        message.cut += u64::from(oldest.is_cut);
        message.lines.push(oldest.line);
    }
    true
}

fn take_oldest(copies: &mut [CopyLines]) -> Option<MarkedLine> {
    let fronts = copies.iter().enumerate();
    let (_, number) =
        fronts.filter_map(|(number, copy)| Some((&copy.lines.front()?.line.time, number))).min()?;
    copies.get_mut(number)?.lines.pop_front()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn lines(times: impl Iterator<Item = u32>) -> LogUpdate {
        let line = |time: u32| MarkedLine {
            line: v1::LogLine { time: format!("{time:05}"), ..Default::default() },
            mark: None,
            is_cut: time == 7,
        };
        LogUpdate::Lines(times.map(line).collect())
    }

    #[tokio::test(start_paused = true)]
    async fn all_lines_come_in_order_and_a_host_that_hangs_is_named() {
        let even = stream::iter([lines((0..5_000).step_by(2)), LogUpdate::Ended(None)]);
        let odd = stream::iter([lines((1..5_000).step_by(2))]).chain(stream::pending());
        let copies = vec![
            CopyLines::new("even".to_owned(), Box::pin(even)),
            CopyLines::new("odd".to_owned(), Box::pin(odd)),
        ];
        let messages: Vec<_> =
            merge(copies, v1::LogLines::default()).map(Result::unwrap).collect().await;
        let times: Vec<_> =
            messages.iter().flat_map(|own| &own.lines).map(|line| &line.time).collect();
        assert!(times.len() == 5_000 && times.is_sorted() && messages.len() == 3);
        assert_eq!(messages.iter().map(|own| own.cut).sum::<u64>(), 1);
        assert_eq!(Vec::from_iter(messages[2].unread.keys()), ["odd"]);
    }
}
