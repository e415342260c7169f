//! Downloads over a model of a link with a queue, in computed time.

use super::*;

/// Headers of IP, TCP, TLS and gRPC for each [`MESSAGE_BYTES_MIN`].
const HEADER_BYTES: u64 = 100;

fn ms(count: u64) -> Duration {
    Duration::from_millis(count)
}

struct Download {
    share: Share,
    /// The messages that the node will send, with their times.
    planned: VecDeque<(Instant, u64)>,
    /// The messages on the link, with the times of their arrival.
    travelling: VecDeque<(Instant, u64)>,
}

struct Link {
    pacer: Arc<Pacer>,
    downloads: Vec<Download>,
    bytes_per_second: u64,
    round_trip: Duration,
    /// Other traffic keeps the queue at least this long.
    foreign_queue: Duration,
    now: Instant,
    free_at: Instant,
}

/// The result of a stretch of time.
#[derive(Debug)]
struct Measured {
    percent_of_rate: u64,
    /// The 95th percentile of the wait in the queue.
    queue: Duration,
}

impl Link {
    fn new(kbit: u64, round_trip_ms: u64, downloads: usize) -> Self {
        let (pacer, asked_at) = (Arc::<Pacer>::default(), Instant::now());
        let (round_trip, now) = (ms(round_trip_ms), asked_at + ms(round_trip_ms));
        let download = |_| Download {
            share: pacer.join(1, asked_at, now),
            planned: VecDeque::new(),
            travelling: [(now, FIRST_CREDIT_BYTES)].into(),
        };
        let (downloads, bytes_per_second) = ((0..downloads).map(download).collect(), kbit * 125);
        let foreign_queue = Duration::ZERO;
        Self { pacer, downloads, bytes_per_second, round_trip, foreign_queue, now, free_at: now }
    }

    /// Lets a millisecond pass, and returns the bytes that have arrived.
    fn step(&mut self) -> u64 {
        self.now += ms(1);
        let (now, mut arrived) = (self.now, 0);
        let is_due = |(at, _): &mut (Instant, u64)| *at <= now;
        self.free_at = self.free_at.max(now + self.foreign_queue);
        for Download { share, planned, travelling } in &mut self.downloads {
            while let Some((_, bytes)) = travelling.pop_front_if(is_due) {
                share.note(bytes, now);
                arrived += bytes;
            }
            while let Some(credit) = share.credit(now) {
                let offsets = (0..credit.credit_bytes).step_by(credit.message_bytes as usize);
                let at = |offset| now + time_for(offset, credit.bytes_per_second);
                planned.extend(offsets.map(|offset| (at(offset), credit.message_bytes)));
            }
            while let Some((_, bytes)) = planned.pop_front_if(is_due) {
                let headers = bytes * HEADER_BYTES / MESSAGE_BYTES_MIN;
                self.free_at += time_for(bytes + headers, self.bytes_per_second);
                travelling.push_back((self.free_at + self.round_trip, bytes));
            }
        }
        arrived
    }

    fn run(&mut self, seconds: u64) -> Measured {
        let (mut bytes, mut queues) = (0, Vec::new());
        for _ in 0..seconds * 1_000 {
            bytes += self.step();
            queues.push(self.free_at - self.now);
        }
        queues.sort_unstable();
        let percent_of_rate = 100 * bytes / seconds / self.bytes_per_second;
        Measured { percent_of_rate, queue: queues[queues.len() * 95 / 100] }
    }

    #[track_caller]
    fn is_full_with_a_short_queue(&mut self, seconds: u64) {
        let measured = self.run(seconds);
        let link = (self.bytes_per_second, self.round_trip, self.downloads.len());
        assert!(measured.percent_of_rate >= 80, "{link:?}: {measured:?}");
        assert!(measured.queue <= ms(300), "{link:?}: {measured:?}");
    }
}

#[test]
fn downloads_fill_the_link_but_not_its_queue() {
    for downloads in [1, 3] {
        for (kbit, round_trip_ms) in [(128, 1_500), (256, 600), (256, 2), (2_000, 50)] {
            Link::new(kbit, round_trip_ms, downloads).is_full_with_a_short_queue(60);
        }
    }
}

#[test]
fn own_queue_does_not_become_the_idle_round_trip() {
    for (kbit, round_trip_ms) in [(128, 1_500), (2_000, 2)] {
        let mut link = Link::new(kbit, round_trip_ms, 1);
        link.run(300);
        link.is_full_with_a_short_queue(60);
    }
}

#[test]
fn fast_link_is_full_within_a_second() {
    for (kbit, round_trip_ms) in [(100_000, 50), (1_000_000, 1)] {
        let mut link = Link::new(kbit, round_trip_ms, 1);
        link.run(1);
        link.is_full_with_a_short_queue(2);
    }
}

#[test]
fn window_follows_a_change_of_the_link() {
    let mut link = Link::new(256, 50, 1);
    link.run(10);
    for (kbit, round_trip_ms) in [(256, 700), (2_000, 700), (128, 100), (20_000, 30)] {
        (link.bytes_per_second, link.round_trip) = (kbit * 125, ms(round_trip_ms));
        link.run(55);
        link.is_full_with_a_short_queue(20);
    }
}

#[test]
fn long_backlog_does_not_become_the_idle_round_trip() {
    let mut link = Link::new(100_000, 50, 1);
    link.run(2);
    link.bytes_per_second = 16_000;
    link.run(130);
    link.is_full_with_a_short_queue(20);
}

#[test]
fn backlog_after_a_fall_of_the_rate_is_short_while_jobs_need_the_lease() {
    for (kbit, round_trip_ms, downloads) in [(20_000, 20, 1), (100_000, 50, 3), (2_000, 600, 1)] {
        let mut link = Link::new(kbit, round_trip_ms, downloads);
        link.pacer.protect_lease(true);
        link.run(10);
        link.bytes_per_second = 32_000;
        let longest = (0..10).map(|_| link.run(1).queue).max().unwrap();
        assert!(longest <= ms(3_500), "{kbit} kbit/s, {round_trip_ms} ms: {longest:?}");
        link.is_full_with_a_short_queue(20);
    }
}

#[test]
fn download_yields_to_other_traffic_but_does_not_starve() {
    let mut link = Link::new(2_000, 50, 1);
    link.run(10);
    link.foreign_queue = ms(500);
    link.run(10);
    let beside = link.run(10).percent_of_rate;
    assert!((1..10).contains(&beside), "{beside}");
    link.foreign_queue = Duration::ZERO;
    link.run(2);
    link.is_full_with_a_short_queue(5);
}

#[test]
fn limit_holds_for_all_downloads_together() {
    for (round_trip_ms, downloads) in [(1, 1), (1, 3), (600, 2)] {
        let mut link = Link::new(8_000, round_trip_ms, downloads);
        link.pacer.limit_rate(Some(100_000));
        link.run(15);
        let limited = link.run(30).percent_of_rate;
        assert!((9..=10).contains(&limited), "{round_trip_ms} ms, {downloads}: {limited}");
        link.pacer.limit_rate(None);
        link.run(15);
        link.is_full_with_a_short_queue(10);
    }
}

#[test]
fn new_session_does_not_inherit_the_window_of_a_fast_link() {
    let mut link = Link::new(100_000, 50, 1);
    link.run(2);
    let later = link.now + ms(1_500);
    let mut share = link.pacer.join(2, link.now, later);
    share.note(FIRST_CREDIT_BYTES, later);
    assert!(share.credit(later).unwrap().bytes_per_second < 16_000);
}
