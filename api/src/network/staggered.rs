//! Attempts that overlap, so that a silent one delays the next only briefly and a slow one may still win.

use futures::{Stream, StreamExt, stream, stream::FuturesUnordered};
use std::{pin::Pin, time::Duration};
use tokio::time::sleep;

/// The results of the attempts, as they end. The next one begins when the caller has taken a result, or after
/// `head_start`. Dropping the stream ends the others.
pub fn staggered<F: Future>(
    attempts: Vec<F>,
    head_start: Duration,
) -> Pin<Box<impl Stream<Item = F::Output>>> {
    let all = (attempts.into_iter(), FuturesUnordered::new());
    Box::pin(stream::unfold(all, move |(mut waiting, mut running)| async move {
        let ended = loop {
            running.extend(waiting.next());
            tokio::select! {
                biased;
                ended = running.next() => break ended,
                () = sleep(head_start), if waiting.len() > 0 => {}
            }
        };
        Some((ended?, (waiting, running)))
    }))
}
