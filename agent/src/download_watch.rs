//! Decides what control hears about a download: nothing of a quick one, the figures of a slow one now and then, and an
//! error once it has stalled. Each change costs an entry in the log.

use std::time::Duration;

use model::Download;
use tokio::time::Instant;

/// A shorter download is not reported. This is well below the shortest progress deadline.
const QUICK: Duration = Duration::from_secs(5);
/// The longest pause between two reports.
const PAUSE: Duration = Duration::from_secs(20);
/// The pause in a fleet with many hosts, which may all download at once.
const PAUSE_AMONG_MANY: Duration = Duration::from_secs(300);
/// A download has stalled after this time in contact without a byte.
const STALL: Duration = Duration::from_secs(300);

/// How far the download of an image has come.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct DownloadProgress {
    /// The bytes of its missing parts that are here, including those of earlier attempts.
    pub received_bytes: u64,
    /// The bytes of the parts that were missing when the fetch began, as far as they are known.
    pub total_bytes: u64,
    /// The recent rate.
    pub bytes_per_second: u64,
    /// The time since the last byte arrived, a busy node answered, or the download began.
    pub idle: Duration,
    /// The time that a slow disk may take for the large layers that have arrived.
    pub unpacking: Duration,
}

/// A download as control is to know it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DownloadState {
    /// Bytes arrive, so no deadline runs.
    Advancing(Download),
    /// None has arrived for a long time, although the host is in contact.
    Stalled(Download),
}

impl DownloadState {
    /// The figures for a report.
    pub(crate) fn figures(self) -> Option<Box<Download>> {
        let Self::Advancing(download) = self else { return None };
        Some(Box::new(download))
    }

    /// One line for a person.
    pub(crate) fn text(self) -> String {
        match self {
            Self::Advancing(download) => format!("downloading {download}"),
            Self::Stalled(download) => {
                let minutes = STALL.as_secs() / 60;
                format!(
                    "the download has had no data for {minutes} minutes, at {}",
                    download.amount()
                )
            }
        }
    }
}

/// The host's contact with control.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Contact {
    None,
    AmongFew,
    AmongMany,
}

/// Follows one download.
#[derive(Debug)]
pub(crate) struct DownloadWatch {
    began: Instant,
    looked_at: Instant,
    /// The time in contact since the last byte.
    quiet: Duration,
    due: Instant,
    state: Option<DownloadState>,
}

impl DownloadWatch {
    pub(crate) fn new(now: Instant) -> Self {
        Self { began: now, looked_at: now, quiet: Duration::ZERO, due: now + QUICK, state: None }
    }

    /// `None` while there is nothing to report.
    pub(crate) fn state(&self) -> Option<DownloadState> {
        self.state
    }

    /// Takes the present progress, which is `None` while no bytes are needed. Call it about once a second.
    pub(crate) fn update(
        &mut self,
        progress: Option<DownloadProgress>,
        contact: Contact,
        now: Instant,
    ) {
        let passed = now - std::mem::replace(&mut self.looked_at, now);
        // Unpacking belongs to the start, so that a disk that hangs meets the deadline. Only large layers get more time.
        let is_open = |own: &DownloadProgress| {
            own.total_bytes == 0 || own.received_bytes < own.total_bytes || own.idle < own.unpacking
        };
        let Some(progress) = progress.filter(is_open) else {
            (self.state, self.quiet) = (None, Duration::ZERO);
            return;
        };
        if contact == Contact::None {
            // Control knows why no byte arrives, and further reports would only pile up. The next figures wait for
            // bytes of the next session, or their rate would be 0.
            self.due = self.due.max(now + QUICK);
            return;
        }
        self.quiet = (self.quiet + passed).min(progress.idle.saturating_sub(progress.unpacking));
        let DownloadProgress { received_bytes, total_bytes, bytes_per_second, .. } = progress;
        let download = Download { received_bytes, total_bytes, bytes_per_second };
        let had_stalled = matches!(self.state, Some(DownloadState::Stalled(_)));
        if self.quiet >= STALL {
            self.state = Some(DownloadState::Stalled(download));
        } else if had_stalled
            || now >= self.due
            || self.state.is_none() && now >= self.began + QUICK
        {
            self.state = Some(DownloadState::Advancing(download));
            let is_crowded = contact == Contact::AmongMany;
            self.due =
                now + if is_crowded { PAUSE_AMONG_MANY } else { PAUSE.min(now - self.began) };
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The seconds at which the state changes, each with whether it has stalled. `link` gives the contact of each second,
    /// and whether bytes arrive in it.
    fn changes(seconds: u64, link: impl Fn(u64) -> (Contact, bool)) -> Vec<(u64, bool)> {
        let began = Instant::now();
        let (mut watch, mut changes) = (DownloadWatch::new(began), Vec::new());
        let mut progress = DownloadProgress { total_bytes: 1 << 30, ..Default::default() };
        for second in 1..=seconds {
            let ((contact, flows), before) = (link(second), watch.state());
            progress.received_bytes += u64::from(flows);
            progress.idle =
                if flows { Duration::ZERO } else { progress.idle + Duration::from_secs(1) };
            watch.update(Some(progress), contact, began + Duration::from_secs(second));
            if watch.state() != before {
                changes.push((second, matches!(watch.state(), Some(DownloadState::Stalled(_)))));
            }
        }
        changes
    }

    #[test]
    fn quick_download_is_not_reported_and_a_slow_one_rarely() {
        assert_eq!(changes(4, |_| (Contact::AmongFew, true)), []);
        let few = changes(60, |_| (Contact::AmongFew, true));
        assert_eq!(few, [5, 10, 20, 40, 60].map(|second| (second, false)));
        let many = changes(700, |_| (Contact::AmongMany, true));
        assert_eq!(many, [5, 305, 605].map(|second| (second, false)));
    }

    #[test]
    fn download_stalls_only_in_contact_and_recovers_with_the_next_byte() {
        let silent = changes(400, |second| (Contact::AmongMany, second <= 10 || second == 400));
        assert_eq!(silent, [(5, false), (305, false), (310, true), (400, false)]);
        let away = |second| (10..9_000).contains(&second);
        let link =
            |second| (if away(second) { Contact::None } else { Contact::AmongFew }, second < 10);
        assert_eq!(changes(9_100, link), [(5, false), (9_004, false)]);
        let flaps =
            |second| (if second % 60 < 30 { Contact::None } else { Contact::AmongFew }, false);
        assert_eq!(changes(700, flaps), [(30, false), (599, true)]);
    }

    #[test]
    fn phase_ends_with_the_last_byte() {
        let began = Instant::now();
        let mut watch = DownloadWatch::new(began);
        for (received_bytes, is_reported) in [(9, true), (10, false)] {
            let progress =
                DownloadProgress { received_bytes, total_bytes: 10, ..Default::default() };
            watch.update(Some(progress), Contact::AmongFew, began + QUICK);
            assert_eq!(watch.state().is_some(), is_reported);
        }
    }

    #[test]
    fn large_layer_gets_time_for_its_unpacking_but_not_for_ever() {
        let (began, unpacking) = (Instant::now(), 10 * STALL);
        let mut watch = DownloadWatch::new(began);
        let mut after = |idle| {
            let progress = DownloadProgress {
                received_bytes: 9,
                total_bytes: 9,
                bytes_per_second: 0,
                idle,
                unpacking,
            };
            watch.update(Some(progress), Contact::AmongFew, began + idle);
            watch.state()
        };
        assert!(matches!(after(9 * STALL), Some(DownloadState::Advancing(_))));
        assert_eq!(after(unpacking), None);
    }
}
