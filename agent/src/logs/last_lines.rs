//! The last lines of failed jobs, on their way to control.
//!
//! They are read before the job starts again, and wait in a file until a control node has stored them. A node that
//! knows the message asks for one failure at a time, and each request answers the failure before. Faults of the disk
//! cost only the lines.

pub(crate) mod attempt;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use api::json::Message;
use api::v1::{self, agent_message};
use bytes::Bytes;
use model::{Clock, JobKey, Revision};
use serde::{Deserialize, Serialize};
use storage::{Disk, codec};

use crate::control::{OutboundQueues, message};
use crate::driver::Driver;

/// The folder with the failures and the beginnings of attempts, in the agent's folder.
const FOLDER: &str = "last-lines";
/// A sent failure is remembered for this time, in ms.
const KEPT_MS: u64 = 24 * 60 * 60 * 1_000;
/// A metered host sends the lines of one job and spec at most once in this time, in ms.
const METERED_PAUSE_MS: u64 = 3_600_000;
/// Most failures that wait for control. The oldest are dropped first.
const UNSENT_MAX: usize = 128;
/// Most failures that are remembered, sent or not.
const FAILURES_MAX: usize = 1_024;
const FILE_BYTES_MAX: u64 = 4 << 20;

/// The file with the failures.
pub(crate) fn failures_path(data: &Path) -> PathBuf {
    data.join(FOLDER).join("failures")
}

/// A time by both clocks of the host: the wall clock may jump, and the other one ends with a boot.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct Moment {
    boot_id: String,
    boot_ms: u64,
    wall_ms: u64,
}

impl Moment {
    pub(crate) fn now(driver: &dyn Driver, clock: &dyn Clock) -> Self {
        Self { boot_id: driver.boot_id(), boot_ms: driver.boottime_ms(), wall_ms: clock.now().0 }
    }

    /// The wall clock at an earlier time of the same boot.
    pub(crate) fn wall_ms_at(&self, boot_ms: u64) -> u64 {
        self.wall_ms.saturating_sub(self.boot_ms.saturating_sub(boot_ms))
    }

    fn ms_since(&self, earlier: &Self) -> u64 {
        if self.boot_id == earlier.boot_id {
            self.boot_ms.saturating_sub(earlier.boot_ms)
        } else {
            self.wall_ms.abs_diff(earlier.wall_ms)
        }
    }
}

/// A job, and the revision of its spec.
pub(crate) type JobVersion = (JobKey, Revision);

#[derive(Serialize, Deserialize)]
struct SavedFailure {
    of: JobVersion,
    at: Moment,
    /// The encoded `LastLinesReport`, until control has it.
    unsent: Option<Vec<u8>>,
}

/// The failures of the last day, and older ones that control does not have yet.
pub(crate) struct LastLinesOutbox<D: Disk> {
    disk: D,
    data: PathBuf,
    /// The oldest first.
    failures: Vec<SavedFailure>,
    /// Whether the node of this session waits for a failure.
    is_requested: bool,
    in_flight: Option<JobVersion>,
    /// Whether the session is metered.
    pub(crate) is_metered: bool,
    /// When the lines of each job and spec were last sent, in ms since the boot. Only recent ones.
    sent_at: BTreeMap<JobVersion, u64>,
}

impl<D: Disk> LastLinesOutbox<D> {
    /// Reads the file. A missing or damaged one has no failures.
    pub(crate) async fn open(disk: &D, data: &Path) -> Self {
        let bytes = disk.read_file(&failures_path(data), FILE_BYTES_MAX).await;
        let failures = bytes.and_then(|bytes| codec::decode(&bytes)).unwrap_or_default();
        let (disk, data) = (disk.clone(), data.to_owned());
        Self {
            disk,
            data,
            failures,
            is_requested: false,
            in_flight: None,
            is_metered: false,
            sent_at: BTreeMap::new(),
        }
    }

    /// Whether it has the failure of the attempt that began at this time of the present boot, or else in an earlier one.
    pub(crate) fn has(
        &self,
        of: &JobVersion,
        started_at_boot_ms: Option<u64>,
        now: &Moment,
    ) -> bool {
        self.failures.iter().any(|known| {
            known.of == *of
                && known.at.boot_id == now.boot_id
                && Some(known.at.boot_ms) > started_at_boot_ms
        })
    }

    /// Adds failures, and saves them. Each replaces the one before of its job and spec.
    pub(crate) async fn add(&mut self, new: Vec<(JobVersion, v1::LastLinesReport)>, now: &Moment) {
        if new.is_empty() {
            return;
        }
        for (of, report) in new {
            self.in_flight.take_if(|sent| *sent == of);
            self.failures.retain(|known| known.of != of);
            self.failures.push(SavedFailure { of, at: now.clone(), unsent: Some(encode(&report)) });
        }
        let unsent = self.failures.iter_mut().rev().filter(|known| known.unsent.is_some());
        for dropped in unsent.skip(UNSENT_MAX) {
            dropped.unsent = None;
        }
        self.failures.retain(|known| known.unsent.is_some() || now.ms_since(&known.at) < KEPT_MS);
        let excess = self.failures.len().saturating_sub(FAILURES_MAX);
        self.failures.drain(..excess);
        self.save().await;
    }

    /// Begins a session. Its node may not know the message, and did not get the one in flight.
    pub(crate) fn reset(&mut self) {
        (self.is_requested, self.is_metered) = (false, false);
        if let Some(lost) = self.in_flight.take() {
            self.sent_at.remove(&lost);
        }
    }

    /// Takes the node's request for the next failure.
    pub(crate) async fn on_request(&mut self, request: v1::LastLinesRequest) {
        self.is_requested = true;
        let Some(sent) = self.in_flight.take() else { return };
        if !request.taken {
            self.sent_at.remove(&sent);
            return;
        }
        if let Some(known) = self.failures.iter_mut().find(|known| known.of == sent) {
            known.unsent = None;
            self.save().await;
        }
    }

    /// Sends the oldest unsent failure, if the node waits for one and the queue has room.
    pub(crate) fn send(&mut self, out: &OutboundQueues, driver: &dyn Driver, clock: &dyn Clock) {
        if !self.is_requested {
            return;
        }
        let now_ms = driver.boottime_ms();
        self.sent_at.retain(|_, at_ms| self.is_metered && now_ms < *at_ms + METERED_PAUSE_MS);
        let mut due = self.failures.iter().filter(|known| !self.sent_at.contains_key(&known.of));
        let next = due.find_map(|known| {
            let report: v1::LastLinesReport = decode(known.unsent.as_deref()?)?;
            Some((known, report))
        });
        let Some((known, report)) = next else { return };
        let age_ms = Moment::now(driver, clock).ms_since(&known.at);
        let report = agent_message::Message::LastLines(v1::LastLinesReport { age_ms, ..report });
        if out.bulk.try_send(message(report)).is_ok() {
            (self.is_requested, self.in_flight) = (false, Some(known.of.clone()));
            self.sent_at.insert(known.of.clone(), now_ms);
        }
    }

    async fn save(&self) {
        let saved = async {
            let bytes = Bytes::from(codec::encode(&self.failures)?);
            self.disk.create_dir(&self.data.join(FOLDER)).await?;
            self.disk.replace_file(&failures_path(&self.data), bytes).await
        };
        if let Err(error) = saved.await {
            tracing::warn!(%error, "could not save the last lines of failed jobs");
        }
    }
}

fn encode<M: Message>(value: &M) -> Vec<u8> {
    value.encode_to_vec()
}

fn decode<M: Message>(bytes: &[u8]) -> Option<M> {
    M::decode(bytes).ok()
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use model::{Name, Slot, Timestamp};
    use storage::disk::simulated::{CrashLoss, SimulatedDisk, SimulatedDiskConfig};
    use tokio::sync::mpsc;

    use super::*;
    use crate::drivers::fake::FakeHost;

    /// A wall clock that never moves.
    struct StoppedClock;

    impl Clock for StoppedClock {
        fn now(&self) -> Timestamp {
            Timestamp(0)
        }
    }

    fn failure(spec_revision: u64) -> (JobVersion, v1::LastLinesReport) {
        let name = || Name::new("shop").unwrap();
        let (tenant, deployment, cluster, application) = (name(), name(), name(), name());
        let key = JobKey { tenant, deployment, cluster, application, slot: Slot::Partition(0) };
        (
            (key, Revision(spec_revision)),
            v1::LastLinesReport { spec_revision, ..Default::default() },
        )
    }

    /// The spec and the age of the failure that the outbox sends now.
    fn sent(outbox: &mut LastLinesOutbox<SimulatedDisk>, host: &FakeHost) -> Option<(u64, u64)> {
        let (bulk, mut messages) = mpsc::channel(1);
        outbox.send(&OutboundQueues { urgent: bulk.clone(), bulk }, &host.driver(), &StoppedClock);
        match messages.try_recv().ok()?.message? {
            agent_message::Message::LastLines(report) => {
                Some((report.spec_revision, report.age_ms))
            }
            other => panic!("{other:?}"),
        }
    }

    #[tokio::test(start_paused = true)]
    async fn failure_is_sent_on_request_until_a_node_has_taken_it() {
        let (host, data) = (FakeHost::new(), Path::new("/agent"));
        let disk = SimulatedDisk::new(SimulatedDiskConfig::default());
        let now = || Moment::now(&host.driver(), &StoppedClock);
        let request = |taken| v1::LastLinesRequest { taken };
        let mut outbox = LastLinesOutbox::open(&disk, data).await;
        outbox.add(vec![failure(1), failure(2)], &now()).await;
        assert_eq!(sent(&mut outbox, &host), None, "the node has not asked");

        tokio::time::advance(Duration::from_secs(5)).await;
        for _session in 0..2 {
            outbox.reset();
            outbox.on_request(request(false)).await;
            assert_eq!(sent(&mut outbox, &host), Some((1, 5_000)));
            assert_eq!(sent(&mut outbox, &host), None, "one at a time");
        }
        outbox.on_request(request(false)).await;
        assert_eq!(sent(&mut outbox, &host), Some((1, 5_000)), "the node's disk was full");
        outbox.on_request(request(true)).await;

        let mut outbox = LastLinesOutbox::open(&disk.crash(CrashLoss::Unsynced), data).await;
        outbox.on_request(request(false)).await;
        assert_eq!(sent(&mut outbox, &host), Some((2, 5_000)));

        // A later attempt fails while the lines of the one before are on their way.
        let started_at = Some(now().boot_ms);
        assert!(!outbox.has(&failure(2).0, started_at, &now()));
        tokio::time::advance(Duration::from_secs(1)).await;
        outbox.add(vec![failure(2)], &now()).await;
        assert!(outbox.has(&failure(2).0, started_at, &now()));
        outbox.on_request(request(true)).await;
        assert_eq!(sent(&mut outbox, &host), Some((2, 0)));

        outbox.is_metered = true;
        outbox.on_request(request(true)).await;
        outbox.add(vec![failure(2)], &now()).await;
        assert_eq!(sent(&mut outbox, &host), None);
        tokio::time::advance(Duration::from_millis(METERED_PAUSE_MS)).await;
        assert_eq!(sent(&mut outbox, &host), Some((2, METERED_PAUSE_MS)));
    }

    #[tokio::test(start_paused = true)]
    async fn full_disk_and_many_failures_cost_only_the_oldest() {
        let host = FakeHost::new();
        let full = SimulatedDiskConfig { capacity_bytes: Some(0), ..Default::default() };
        let mut outbox =
            LastLinesOutbox::open(&SimulatedDisk::new(full), Path::new("/agent")).await;
        let all = (0..2_000).map(failure).collect();
        outbox.add(all, &Moment::now(&host.driver(), &StoppedClock)).await;
        assert_eq!(outbox.failures.len(), FAILURES_MAX);
        outbox.on_request(v1::LastLinesRequest::default()).await;
        assert_eq!(sent(&mut outbox, &host), Some((2_000 - UNSENT_MAX as u64, 0)));
    }
}
