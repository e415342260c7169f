//! Masks the pieces of a log, each stream by itself: the other one may come between two parts of a value.

use api::log_search::Mark;
use identity::Mask;

use super::lines::LinePart;
use crate::driver::LogStream;

/// The masks of both streams, or none.
pub(super) struct StreamMasks(Vec<(LogStream, Mask)>);

impl StreamMasks {
    pub(super) fn by(mask: Option<Mask>) -> Self {
        let streams = [LogStream::Stdout, LogStream::Stderr].into_iter();
        Self(streams.filter_map(|stream| Some((stream, mask.clone()?))).collect())
    }

    /// The part of a piece that can be shown now.
    pub(super) fn pass(&mut self, piece: LinePart) -> LinePart {
        match self.0.iter_mut().find(|(stream, _)| *stream == piece.stream) {
            Some((_, mask)) => LinePart { bytes: mask.push(&piece.bytes).into(), ..piece },
            None => piece,
        }
    }

    /// The pieces that were held back.
    pub(super) fn finish(self) -> impl Iterator<Item = LinePart> {
        self.0.into_iter().map(|(stream, mut mask)| LinePart {
            stream,
            begins: false,
            written_at_ms: None,
            mark: Mark::default(),
            bytes: mask.finish().into(),
        })
    }
}
