//! Slow links of edge hosts: a rate, a long round trip, and a queue that another program fills.
//!
//! All connections of a host share its link. Data passes it first and the ordinary network afterwards, so a run without
//! slow links is the same as if they did not exist.

use super::net::Endpoint;
use api::BoxStream;
use futures::StreamExt as _;
use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex},
    time::Duration,
};
use storage::lock;
use tokio::time::{Instant, sleep_until};

/// Bytes of the headers around a message: TLS, TCP and IP.
const HEADER_BYTES: usize = 80;
/// Bytes of each flight of a handshake.
const FLIGHT_BYTES: usize = 1_000;
/// Most messages of one stream on a link.
const MESSAGES_MAX: usize = 64;

/// The properties of a slow link.
#[derive(Clone, Copy, Debug)]
pub(super) struct LinkQuality {
    pub(super) kbit_per_s: u64,
    pub(super) round_trip: Duration,
    /// The wait behind another program's download, on the way to the host.
    pub(super) queue: Duration,
}

struct SlowLink {
    quality: LinkQuality,
    /// The times at which the way from the host, and the way to it, have sent all that they got.
    free_at: [Instant; 2],
}

/// The slow links by host. Clones share them.
#[derive(Clone)]
pub(super) struct SlowLinks {
    /// Whether this run can have any.
    are_possible: bool,
    links: Arc<Mutex<BTreeMap<usize, SlowLink>>>,
}

impl SlowLinks {
    pub(super) fn new(are_possible: bool) -> Self {
        Self { are_possible, links: Arc::default() }
    }

    pub(super) fn begin(&self, edge: usize, quality: LinkQuality) {
        lock(&self.links).insert(edge, SlowLink { quality, free_at: [Instant::now(); 2] });
    }

    /// Ends the slow link of one host, or of all.
    pub(super) fn end(&self, edge: Option<usize>) {
        lock(&self.links).retain(|own, _| edge.is_some_and(|edge| edge != *own));
    }

    pub(super) fn has(&self, edge: usize) -> bool {
        lock(&self.links).contains_key(&edge)
    }

    /// Puts a message on a link, and returns the time of its arrival; `None` if the link is not slow.
    fn send(&self, link: (Endpoint, Endpoint), bytes: usize) -> Option<Instant> {
        let (edge, is_to_host) = match link {
            (Endpoint::Edge(edge), _) => (edge, false),
            (_, Endpoint::Edge(edge)) => (edge, true),
            (Endpoint::Node(_), Endpoint::Node(_)) => return None,
        };
        let mut links = lock(&self.links);
        let SlowLink { quality, free_at } = links.get_mut(&edge)?;
        let free_at = &mut free_at[usize::from(is_to_host)];
        let bits = 8 * (bytes + HEADER_BYTES) as u64;
        *free_at =
            Instant::now().max(*free_at) + Duration::from_micros(bits * 1_000 / quality.kbit_per_s);
        let queue = if is_to_host { quality.queue } else { Duration::ZERO };
        Some(*free_at + quality.round_trip / 2 + queue)
    }

    /// Takes the time of the handshakes of TCP and TLS.
    pub(super) async fn shake_hands(&self, here: Endpoint, there: Endpoint) {
        for link in [(here, there), (there, here)].repeat(2) {
            if let Some(at) = self.send(link, FLIGHT_BYTES) {
                sleep_until(at).await;
            }
        }
    }

    /// The messages as they leave a link: in order, and several on their way at once.
    pub(super) fn carry<T: Send + 'static>(
        &self,
        link: (Endpoint, Endpoint),
        messages: BoxStream<'static, T>,
        bytes_of: fn(&T) -> usize,
    ) -> BoxStream<'static, T> {
        if !self.are_possible {
            return messages;
        }
        let links = self.clone();
        let arrivals = messages.map(move |message| {
            let at = links.send(link, bytes_of(&message));
            async move {
                if let Some(at) = at {
                    sleep_until(at).await;
                }
                message
            }
        });
        Box::pin(arrivals.buffered(MESSAGES_MAX))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use model::NodeId;

    #[tokio::test(start_paused = true)]
    async fn messages_share_the_rate_but_not_the_delay() {
        let (links, began) = (SlowLinks::new(true), Instant::now());
        let (round_trip, queue) = (Duration::from_millis(1_500), Duration::from_secs(2));
        links.begin(0, LinkQuality { kbit_per_s: 128, round_trip, queue });
        let messages = futures::stream::iter([16_000 - HEADER_BYTES; 3]).boxed();
        let link = (Endpoint::Node(NodeId(1)), Endpoint::Edge(0));
        let arrivals = links.carry(link, messages, |bytes| *bytes);
        let arrivals: Vec<_> = arrivals.map(|_| began.elapsed().as_millis()).collect().await;
        assert_eq!(arrivals, [3_750, 4_750, 5_750]);
    }
}
