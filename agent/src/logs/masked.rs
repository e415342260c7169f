//! Masks the pieces of a log, each stream by itself: the other one may come between two parts of a value.

use std::sync::Arc;

use api::log_search::Mark;
use identity::Mask;

use super::lines::LinePart;
use crate::driver::{JobId, LogStream};

/// Returns the present mask for the log of a job; `None` if the host lacks a value that the job has.
pub(crate) type Masks = Arc<dyn Fn(&JobId) -> Option<Mask> + Send + Sync>;

/// The masks of both streams. The default hides nothing.
#[derive(Clone, Default)]
pub(super) struct StreamMasks {
    streams: Vec<(LogStream, Mask)>,
    /// A job may start again with other values while its log is read.
    source: Option<(Masks, JobId)>,
}

impl StreamMasks {
    pub(super) fn by(mask: Mask) -> Self {
        let streams = vec![(LogStream::Stdout, mask.clone()), (LogStream::Stderr, mask)];
        Self { streams, source: None }
    }

    pub(super) fn of(masks: Masks, job: JobId) -> Option<Self> {
        let first = Self::by(masks(&job)?);
        Some(Self { source: Some((masks, job)), ..first })
    }

    /// The part of a piece that can be shown now.
    pub(super) fn pass(&mut self, piece: LinePart) -> LinePart {
        let own = self.streams.iter_mut().find(|(stream, _)| *stream == piece.stream);
        let Some((_, mask)) = own else { return piece };
        if piece.begins
            && let Some(present) = self.source.as_ref().and_then(|(masks, job)| masks(job))
        {
            *mask = present;
        }
        // The deleted bytes may have completed a value.
        let mut bytes = if piece.is_cut { mask.finish() } else { Vec::new() };
        bytes.extend(mask.push(&piece.bytes));
        LinePart { bytes: bytes.into(), ..piece }
    }

    /// The pieces that were held back.
    pub(super) fn finish(self) -> impl Iterator<Item = LinePart> {
        self.streams.into_iter().map(|(stream, mut mask)| LinePart {
            stream,
            begins: false,
            is_cut: false,
            written_at_ms: None,
            mark: Mark::default(),
            bytes: mask.finish().into(),
        })
    }
}
