//! Answers a `UsageRequest` from records. Times are in ms since 1970, by the clock of the node that asks.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use api::convert::{job::key_from_proto, time_to_proto};
use api::v1::{self, UsageMetric};
use model::{JobKey, Name, Timestamp, Uid};

use super::marks::Marks;
use super::record::{MarkKind, Moment, Record, UNIT_BYTES, size_of_levels, units};
use super::sample::{Average, JobInfo, Level};
use super::timeline::{Timeline, signed};
use crate::config::UsageConfig;

/// Points of one series.
const STEPS_MAX: u64 = 500;
/// Points of one answer, which are about 80 KB. A larger message would delay renewals on a slow link.
const POINTS_MAX: usize = 4_000;
/// Jobs with series in one answer.
const JOBS_MAX: usize = 20;
/// Jobs among which the largest are chosen: those that ran last.
const CANDIDATES_MAX: usize = 256;

/// The metrics in the order of a record. Jobs have the first two.
const METRICS: [UsageMetric; 4] =
    [UsageMetric::Cpu, UsageMetric::Memory, UsageMetric::Disk, UsageMetric::RootDisk];

const ESTIMATE: &str = "The times of a boot without any contact to the control plane are estimated from the host's clock.";

/// The requested time, in steps.
#[derive(Clone, Copy)]
pub(super) struct Steps {
    pub(super) start_ms: u64,
    pub(super) end_ms: u64,
    step_ms: u64,
}

impl Steps {
    fn of(request: &v1::UsageRequest, record_every_ms: u64) -> Self {
        let end_ms = signed(request.now_ms).unsigned_abs();
        let start_ms = request.start_ms.min(end_ms);
        let wanted_ms = signed(request.step_ms).unsigned_abs().max(1);
        let least_ms = record_every_ms.max((end_ms - start_ms).div_ceil(STEPS_MAX)).max(1);
        Self { start_ms, end_ms, step_ms: least_ms.next_multiple_of(wanted_ms) }
    }

    /// The step of a time that is not before the start.
    pub(super) fn index(self, at_ms: u64) -> u64 {
        (at_ms - self.start_ms) / self.step_ms
    }
}

/// One quantity, in the units of a record.
#[derive(Default)]
struct Series {
    /// One for each step; none before the first value.
    steps: Vec<Average>,
    /// The newest capacity; 0 if there is none.
    capacity: u64,
}

impl Series {
    /// Adds a level to each step that its time overlaps, so that steps and records need not be aligned.
    fn add(&mut self, steps: Steps, (from_ms, to_ms): (u64, u64), level: Option<Level>) {
        let (from_ms, to_ms) = (from_ms.max(steps.start_ms), to_ms.min(steps.end_ms));
        let Some(level) = level.filter(|_| from_ms < to_ms) else { return };
        self.steps.resize(steps.index(steps.end_ms) as usize + 1, Average::default());
        for index in steps.index(from_ms)..=steps.index(to_ms - 1) {
            let begin_ms = steps.start_ms + index * steps.step_ms;
            let overlap_ms = to_ms.min(begin_ms + steps.step_ms) - from_ms.max(begin_ms);
            if let Some(step) = self.steps.get_mut(index as usize) {
                step.add_level(level, overlap_ms);
            }
        }
    }

    fn points(&self) -> usize {
        self.steps.iter().filter_map(Average::level).count()
    }

    /// Joins `factor` steps into each point.
    fn to_proto(&self, metric: UsageMetric, steps: Steps, factor: usize) -> v1::UsageSeries {
        let unit = if metric == UsageMetric::Cpu { 1 } else { UNIT_BYTES };
        let points = self.steps.chunks(factor).enumerate().filter_map(|(index, joined)| {
            let level = joined.iter().fold(Average::default(), Average::merge).level()?;
            let begin_ms = steps.start_ms + (index * factor) as u64 * steps.step_ms;
            Some(v1::UsagePoint {
                time: time_to_proto(Timestamp(begin_ms)),
                mean: level.mean.saturating_mul(unit),
                peak: level.peak.saturating_mul(unit),
            })
        });
        v1::UsageSeries {
            metric: metric.into(),
            points: points.collect(),
            capacity: (self.capacity > 0).then(|| self.capacity.saturating_mul(unit)),
            ..Default::default()
        }
    }
}

/// The series of one job.
struct JobSeries {
    key: JobKey,
    /// Whether the request may need its series, and not only its marks.
    is_wanted: bool,
    series: [Series; 2],
    /// Its size multiplied by its time.
    weight: u128,
}

/// The answer so far.
struct Answer<'a> {
    request: &'a v1::UsageRequest,
    steps: Steps,
    named: BTreeSet<JobKey>,
    host: [Series; 4],
    jobs: Vec<JobSeries>,
    /// The index in `jobs` of each job that was seen; `None` if the request is not about it.
    indexes: BTreeMap<Arc<JobInfo>, Option<usize>>,
    /// The newest deployment of each name.
    deployments: BTreeMap<Name, Uid>,
    marks: Marks,
}

/// Builds the history from `records`, the newest first. `present` is the moment at which the request arrived.
pub(super) fn answer(
    request: &v1::UsageRequest,
    present: Moment,
    config: &UsageConfig,
    records: impl Iterator<Item = Record>,
) -> v1::UsageHistory {
    let steps = Steps::of(request, config.record_every_ms);
    let named = request.jobs.iter().take(JOBS_MAX);
    let mut answer = Answer {
        request,
        steps,
        named: named.filter_map(|key| key_from_proto("jobs", Some(key.clone())).ok()).collect(),
        host: Default::default(),
        jobs: Vec::new(),
        indexes: BTreeMap::new(),
        deployments: BTreeMap::new(),
        marks: Marks::new(steps, config.sample_every_ms),
    };
    let mut timeline = Timeline::new(present, request.now_ms);
    answer.marks.add(MarkKind::Boot, String::new(), timeline.time_of(0));
    let (mut paused_until_ms, mut has_estimate) = (None, false);
    for record in records {
        if timeline.go_back(record.end) {
            answer.marks.add(MarkKind::Boot, String::new(), timeline.time_of(0));
        }
        let to_ms = timeline.time_of(record.end.boot_ms);
        let from_ms = to_ms.saturating_sub(record.length_ms.max(1));
        if let Some(until_ms) = paused_until_ms {
            answer.marks.add_outage(to_ms, until_ms);
        }
        paused_until_ms = record.follows_pause.then_some(from_ms);
        if to_ms > steps.start_ms {
            has_estimate |= timeline.is_estimate;
            answer.add_levels(&record, (from_ms, to_ms));
            answer.add_marks(&record, &timeline);
        } else if !timeline.is_estimate {
            // An estimate may be too early, and says nothing about the records before it.
            break;
        }
    }
    let notes = has_estimate.then(|| ESTIMATE.to_owned()).into_iter().collect();
    v1::UsageHistory { notes, ..answer.into_proto() }
}

impl Answer<'_> {
    fn add_levels(&mut self, record: &Record, time: (u64, u64)) {
        for ((series, level), capacity) in
            self.host.iter_mut().zip(record.host).zip(record.capacities)
        {
            if series.steps.is_empty() {
                series.capacity = capacity;
            }
            series.add(self.steps, time, level);
        }
        for (job, levels) in &record.jobs {
            let Some(index) = self.index_of(job) else { continue };
            let Some(job) = self.jobs.get_mut(index).filter(|job| job.is_wanted) else { continue };
            let weight = u128::from(size_of_levels(*levels)) * u128::from(time.1 - time.0);
            job.weight = job.weight.saturating_add(weight);
            for (series, level) in job.series.iter_mut().zip(*levels) {
                series.add(self.steps, time, level);
            }
        }
    }

    fn add_marks(&mut self, record: &Record, timeline: &Timeline) {
        for mark in &record.marks {
            let at_ms = timeline.time_of(mark.at_ms);
            if mark.kind == MarkKind::Outage {
                self.marks.add_outage(at_ms, at_ms.saturating_add(mark.length_ms));
            } else if mark.job.as_ref().is_none_or(|job| self.index_of(job).is_some()) {
                let job = mark.job.as_ref().map(|job| job.key.to_string());
                self.marks.add(mark.kind, job.unwrap_or_default(), at_ms);
            }
        }
    }

    fn index_of(&mut self, job: &Arc<JobInfo>) -> Option<usize> {
        if let Some(index) = self.indexes.get(job) {
            return *index;
        }
        let index = self.admit(job);
        self.indexes.insert(job.clone(), index);
        index
    }

    fn admit(&mut self, job: &JobInfo) -> Option<usize> {
        let (request, is_named) = (self.request, self.named.contains(&job.key));
        let is_its_uid =
            job.deployment.is_some_and(|uid| uid.to_string() == request.deployment_uid);
        if !(request.deployment_uid.is_empty() || is_its_uid) {
            return None;
        }
        if let Some(uid) = job.deployment
            && *self.deployments.entry(job.key.deployment.clone()).or_insert(uid) != uid
        {
            return None;
        }
        if let Some(index) = self.jobs.iter().position(|known| known.key == job.key) {
            return Some(index);
        }
        let is_candidate =
            (request.host || request.largest_jobs) && self.jobs.len() < CANDIDATES_MAX;
        if !is_named && !is_candidate {
            return None;
        }
        let capacities = [job.limits[0], units(job.limits[1])];
        self.jobs.push(JobSeries {
            key: job.key.clone(),
            is_wanted: is_named || request.largest_jobs,
            series: capacities.map(|capacity| Series { steps: Vec::new(), capacity }),
            weight: 0,
        });
        Some(self.jobs.len() - 1)
    }

    fn into_proto(mut self) -> v1::UsageHistory {
        self.jobs.retain(|job| job.is_wanted);
        self.jobs.sort_by_key(|job| std::cmp::Reverse(job.weight));
        let mut all: Vec<(String, UsageMetric, &Series)> = Vec::new();
        if self.request.host {
            all.extend(
                METRICS
                    .into_iter()
                    .zip(&self.host)
                    .map(|(metric, series)| (String::new(), metric, series)),
            );
        }
        for job in self.jobs.iter().take(JOBS_MAX) {
            let series = METRICS.into_iter().zip(&job.series);
            all.extend(series.map(|(metric, series)| (job.key.to_string(), metric, series)));
        }
        all.retain(|(_, _, series)| !series.steps.is_empty());
        let points: usize = all.iter().map(|(_, _, series)| series.points()).sum();
        let (steps, factor) = (self.steps, points.div_ceil(POINTS_MAX).max(1));
        let series = all.into_iter().map(|(job, metric, series)| v1::UsageSeries {
            job,
            ..series.to_proto(metric, steps, factor)
        });
        let series = series.collect();
        v1::UsageHistory {
            start: time_to_proto(Timestamp(steps.start_ms)),
            end: time_to_proto(Timestamp(steps.end_ms)),
            step_ms: steps.step_ms * factor as u64,
            series,
            marks: self.marks.into_proto(),
            ..Default::default()
        }
    }
}

/// Whether these bytes are a stored record, from which a history can then be built. For the tests of decoders.
pub fn accepts_record(bytes: &[u8]) -> bool {
    let Some(record) = super::block::read_frame(bytes, &mut BTreeMap::new()) else { return false };
    let (now_ms, host, largest_jobs) = (record.end.wall_ms, true, true);
    let request = v1::UsageRequest { now_ms, host, largest_jobs, ..Default::default() };
    answer(&request, Moment::default(), &UsageConfig::default(), std::iter::once(record));
    true
}
