//! The thread that measures, writes the history and reads it.

use std::collections::VecDeque;
use std::io;
use std::path::PathBuf;
use std::sync::mpsc::{Receiver, RecvTimeoutError, SyncSender};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use api::v1;
use guard::files::{boot_id, boottime_ms};
use model::Clock;
use tokio::sync::oneshot;

use super::disks::DiskMeter;
use super::host::HostMeter;
use super::jobs::JobMeters;
use super::problems::Detector;
use super::record::{Mark, MarkKind, Moment, OpenRecord, Record};
use super::ring::Ring;
use super::sample::Sample;
use super::timeline::signed;
use super::{Shared, history, job_disks, lock};
use crate::config::{AgentConfig, UsageConfig};

/// The least time between two samples, if one is needed before its time, in ms.
const SOON_MS: u64 = 1_000;
/// A sample that is this late follows a pause, such as a suspension of the host, in ms.
const PAUSE_MS: u64 = 60_000;
/// Records that wait in memory while the disk takes none.
const UNWRITTEN_MAX: usize = 240;
/// Records are written together at this interval, in ms. Each write costs the file system many times their size.
const WRITE_EVERY_MS: u64 = 300_000;

const NOT_WRITTEN: &str =
    "The host cannot write its history to its disk, so it keeps only the newest part in memory.";

/// A request to the sampler.
pub(super) enum Command {
    /// The jobs have changed, or a session has begun.
    SampleSoon,
    /// A request, its time of arrival in ms of `CLOCK_BOOTTIME`, and the way for the answer.
    History(v1::UsageRequest, u64, oneshot::Sender<v1::UsageHistory>),
    /// The agent ends, and waits for this channel.
    Stop(oneshot::Sender<()>),
}

/// The state of the thread.
pub(super) struct Sampler {
    config: UsageConfig,
    clock: Arc<dyn Clock>,
    shared: Arc<Mutex<Shared>>,
    boot: u32,
    host: HostMeter,
    disks: DiskMeter,
    job_disks: SyncSender<()>,
    jobs: JobMeters,
    detector: Detector,
    /// The times of the last sample and of the next one, in ms of `CLOCK_BOOTTIME`.
    last_ms: Option<u64>,
    next_ms: u64,
    open: OpenRecord,
    path: PathBuf,
    owner: u32,
    ring: Option<Ring>,
    unwritten: VecDeque<Record>,
    written_at_ms: u64,
    /// Why the last write failed.
    failure: Option<io::ErrorKind>,
}

impl Sampler {
    /// Opens the history, and goes on from its newest record.
    pub(super) fn open(
        config: &AgentConfig,
        owner: u32,
        clock: Arc<dyn Clock>,
        shared: Arc<Mutex<Shared>>,
    ) -> Self {
        let (path, boot) = (config.usage_path(), crc32fast::hash(boot_id().as_bytes()));
        let mut ring = Ring::open(&path, owner, config.usage.history_bytes).ok();
        let newest = ring.as_ref().and_then(|ring| ring.newest_first().next());
        let problems = newest.as_ref().map(|record| record.problems).unwrap_or_default();
        let end = newest.map(|record| record.end).filter(|end| end.boot == boot);
        let booted_at_ms = end.and_then(|end| Some(signed(end.control_ms?) - signed(end.boot_ms)));
        {
            let mut shared = lock(&shared);
            (shared.problems, shared.booted_at_ms) =
                (problems, shared.booted_at_ms.or(booted_at_ms));
        }
        if let Some(ring) = &mut ring {
            ring.reserve();
        }
        let mut detector = Detector::new(config.problems, problems);
        detector.is_past_unknown = !ring.as_ref().is_some_and(Ring::has_room);
        Self {
            config: config.usage,
            clock,
            job_disks: job_disks::watch(config, shared.clone()),
            shared,
            boot,
            host: HostMeter::new("/proc".into()),
            disks: DiskMeter::new(config.data.clone()),
            jobs: JobMeters::new(&config.data),
            detector,
            last_ms: None,
            next_ms: 0,
            open: OpenRecord::default(),
            path,
            owner,
            ring,
            unwritten: VecDeque::new(),
            written_at_ms: boottime_ms(),
            failure: None,
        }
    }

    /// Works until it is told to stop, or all handles are gone. Tells `ready` after the first sample.
    pub(super) fn run(mut self, ready: oneshot::Sender<()>, commands: &Receiver<Command>) {
        self.sample();
        let _ = ready.send(());
        loop {
            let wait = Duration::from_millis(self.next_ms.saturating_sub(boottime_ms()));
            match commands.recv_timeout(wait) {
                Ok(Command::SampleSoon) => self.hurry(),
                Ok(Command::History(request, at_ms, answer)) => {
                    if !answer.is_closed() {
                        drop(answer.send(self.history(&request, at_ms)));
                    }
                }
                Ok(Command::Stop(done)) => {
                    self.finish_record();
                    let _ = done.send(());
                    return;
                }
                Err(RecvTimeoutError::Timeout) => {}
                Err(RecvTimeoutError::Disconnected) => return,
            }
            if boottime_ms() >= self.next_ms {
                self.sample();
            }
        }
    }

    fn hurry(&mut self) {
        self.next_ms = self.next_ms.min(self.last_ms.unwrap_or(0).saturating_add(SOON_MS));
    }

    /// The present by all clocks.
    fn now(&self) -> Moment {
        let booted_at_ms = lock(&self.shared).booted_at_ms;
        let (boot_ms, wall_ms) = (boottime_ms(), self.clock.now().0);
        let control_ms = booted_at_ms.and_then(|at_ms| u64::try_from(at_ms + signed(boot_ms)).ok());
        Moment { boot: self.boot, boot_ms, wall_ms, control_ms }
    }

    fn sample(&mut self) {
        if self.last_ms.is_some() && boottime_ms().saturating_sub(self.next_ms) > PAUSE_MS {
            self.finish_record();
            (self.last_ms, self.host) = (None, HostMeter::new("/proc".into()));
            self.jobs.reset();
        }
        let now = self.now();
        let (sample, needs_difference) = self.measure(now.boot_ms);
        let before = self.detector.problems;
        self.detector.add(&sample, now);
        self.open.add(&sample, now);
        if sample.host.has_oom_kill {
            self.open.mark(Mark::at(MarkKind::OomKill, None, now.boot_ms));
        }
        {
            let mut shared = lock(&self.shared);
            if shared.problems != self.detector.problems {
                shared.problems = self.detector.problems;
                shared.new_problems.notify_one();
            }
            shared.summaries.add(sample);
        }
        if self.detector.problems != before {
            // The next run of the agent has to know them, also after a power cut.
            self.finish_record();
            drop(self.ring.as_ref().map(Ring::sync));
        } else if self.open.is_due(self.config.record_every_ms, self.config.sample_every_ms) {
            self.close_record();
            let is_due = now.boot_ms.saturating_sub(self.written_at_ms) >= WRITE_EVERY_MS;
            let wants_detail = self.config.record_every_ms < UsageConfig::default().record_every_ms;
            if is_due || wants_detail || self.failure.is_some() {
                self.flush();
            }
        }
        self.last_ms = Some(now.boot_ms);
        self.next_ms = boottime_ms().saturating_add(self.config.sample_every_ms);
        if needs_difference {
            self.hurry();
        }
    }

    /// Returns a sample, and whether it has the first reading of a counter.
    fn measure(&mut self, at_ms: u64) -> (Sample, bool) {
        let _ = self.job_disks.try_send(());
        let running = lock(&self.shared).jobs.clone();
        let has_new_job = self.jobs.follow(&running);
        for hit in running.iter().filter(|job| self.jobs.has_oom_kill(job)) {
            self.open.mark(Mark::at(MarkKind::OomKill, Some(hit.job.clone()), at_ms));
        }
        let host = self.host.sample(at_ms);
        // Each job has its own time, because a busy host may delay this thread between two reads.
        let jobs = running.iter().filter_map(|job| self.jobs.sample(job, boottime_ms())).collect();
        let mut disks = self.disks.sample(at_ms);
        // After an error, newer kernels reject writes without a change of the mount's flags.
        disks.is_data_read_only |= self.failure == Some(io::ErrorKind::ReadOnlyFilesystem);
        let elapsed_ms = self.last_ms.map_or(0, |last_ms| at_ms.saturating_sub(last_ms).max(1));
        (Sample { at_ms, elapsed_ms, host, disks, jobs }, has_new_job || elapsed_ms == 0)
    }

    /// The unfinished record, with all marks so far.
    fn present_record(&mut self) -> Option<Record> {
        let (marks, offline_since_ms) = {
            let mut shared = lock(&self.shared);
            (std::mem::take(&mut shared.marks), shared.offline_since_ms)
        };
        marks.into_iter().for_each(|mark| self.open.mark(mark));
        let mut record = self.open.to_record(self.detector.problems)?;
        record
            .marks
            .extend(offline_since_ms.map(|since_ms| Mark::outage(since_ms, record.end.boot_ms)));
        Some(record)
    }

    fn finish_record(&mut self) {
        self.close_record();
        self.flush();
    }

    fn close_record(&mut self) {
        if let Some(record) = self.present_record() {
            self.open = OpenRecord::default();
            if self.unwritten.len() >= UNWRITTEN_MAX {
                self.unwritten.pop_front();
            }
            self.unwritten.push_back(record);
        }
    }

    fn flush(&mut self) {
        self.written_at_ms = boottime_ms();
        let written = self.write();
        if let (Err(error), None) = (&written, self.failure) {
            tracing::warn!(%error, path = %self.path.display(), "could not write the history of usage");
        }
        self.failure = written.err().map(|error| error.kind());
    }

    fn write(&mut self) -> io::Result<()> {
        let ring = match self.ring.take() {
            Some(ring) => ring,
            None => Ring::open(&self.path, self.owner, self.config.history_bytes)?,
        };
        let ring = self.ring.insert(ring);
        while let Some(record) = self.unwritten.front() {
            ring.append(record)?;
            self.unwritten.pop_front();
        }
        Ok(())
    }

    fn history(&mut self, request: &v1::UsageRequest, arrived_at_ms: u64) -> v1::UsageHistory {
        let now = self.now();
        let wall_ms = now.wall_ms.saturating_sub(now.boot_ms.saturating_sub(arrived_at_ms));
        let arrival = Moment { boot_ms: arrived_at_ms, wall_ms, ..now };
        let present = self.present_record();
        let records = present.into_iter().chain(self.unwritten.iter().rev().cloned());
        let records = records.chain(self.ring.iter().flat_map(|ring| ring.newest_first()));
        let mut history = history::answer(request, arrival, &self.config, records);
        history.notes.extend(self.failure.map(|_| NOT_WRITTEN.to_owned()));
        history
    }
}
