//! Collects lines into the parts of a log.

use api::v1;
use model::Timestamp;

use super::{NO_TIME, lines::LinePart, stream_of, time_text};

/// Lines of one stream that are sent together.
#[derive(Default)]
pub(super) struct Part {
    pub(super) stream: v1::LogStream,
    pub(super) data: Vec<u8>,
    /// Bytes sent since the last pause.
    pub(super) sent_bytes: usize,
}

impl Part {
    /// Whether a piece belongs to the same part.
    pub(super) fn takes(&self, piece: &LinePart, bytes_max: usize) -> bool {
        let fits = self.data.len() + piece.bytes.len() <= bytes_max;
        self.data.is_empty() || (fits && self.stream == stream_of(piece.stream))
    }

    pub(super) fn push(&mut self, piece: &LinePart, timestamps: bool, marks: bool) {
        self.stream = stream_of(piece.stream);
        if timestamps && piece.begins {
            let time = piece.written_at_ms.map(|ms| time_text(Timestamp(ms)));
            self.data.extend_from_slice(time.as_deref().unwrap_or(NO_TIME).as_bytes());
            if marks {
                self.data.extend_from_slice(format!(",{}", piece.mark).as_bytes());
            }
            self.data.push(b' ');
        }
        self.data.extend_from_slice(&piece.bytes);
    }
}
