//! The way from samples to the file, to histories and to summaries.

use std::fs;
use std::path::Path;

use api::v1::{UsageMarkKind, UsageMetric};
use model::{JobKey, Name, Revision, Slot, Timestamp, Uid};
use proptest::prelude::*;

use super::block::BLOCK_BYTES;
use super::disks::{Disk, Disks};
use super::record::{MarkKind, Moment, OpenRecord, Record};
use super::ring::Ring;
use super::sample::{HostSample, JobInfo, JobSample, Sample};
use super::*;

const MINUTE: u64 = 60_000;
const HOUR: u64 = 60 * MINUTE;
/// The node's time.
const NOW: u64 = 1_800_000_000_000;
const BLOCK: u64 = BLOCK_BYTES as u64;

fn job(slot: u32, uid: u64) -> Arc<JobInfo> {
    let [tenant, deployment, cluster, application] =
        ["acme", "shop", "north", "web"].map(|name| Name::new(name).unwrap());
    Arc::new(JobInfo {
        key: JobKey { tenant, deployment, cluster, application, slot: Slot::Partition(slot) },
        deployment: Some(Uid { revision: Revision(uid), ordinal: 0 }),
        limits: [0, 512 << 20],
    })
}

/// A sample in which the host and each job use `cpu`, and a job with a higher slot has more memory.
fn sample(at_ms: u64, cpu: u64, jobs: u32) -> Sample {
    let of = |slot: u32| JobSample {
        job: job(slot, 7),
        cpu: Some(cpu),
        memory: Some((100 + u64::from(slot)) << 20),
    };
    let host = HostSample {
        cpu: Some(cpu),
        cpu_capacity: 4_000,
        memory: Some(3 << 30),
        memory_capacity: 8 << 30,
        has_oom_kill: false,
    };
    let data = Some(Disk { used: 20 << 30, available: 40 << 30, inodes_percent: Some(7) });
    let (disks, jobs) = (Disks { data, ..Disks::default() }, (0..jobs).map(of).collect());
    Sample { at_ms, elapsed_ms: MINUTE, host, disks, jobs }
}

/// The record of the minute before `end`.
fn record_until(end: Moment, cpu: u64, jobs: u32) -> Record {
    let mut open = OpenRecord::default();
    open.add(&sample(end.boot_ms, cpu, jobs), end);
    open.to_record(Problems::default()).unwrap()
}

/// A moment of the present boot, which was a day ago. The host's clock is right.
fn at_minute(minute: u64) -> Moment {
    let wall_ms = NOW - 24 * HOUR + minute * MINUTE;
    Moment { boot: 1, boot_ms: minute * MINUTE, wall_ms, control_ms: Some(wall_ms) }
}

fn record(minute: u64, jobs: u32) -> Record {
    record_until(at_minute(minute), 100, jobs)
}

fn request(since_ms: u64) -> v1::UsageRequest {
    let (now_ms, start_ms) = (NOW, NOW - since_ms);
    v1::UsageRequest { now_ms, start_ms, step_ms: MINUTE, host: true, ..Default::default() }
}

/// `records` has the oldest first.
fn answer(request: &v1::UsageRequest, present: Moment, records: &[Record]) -> v1::UsageHistory {
    history::answer(request, present, &UsageConfig::default(), records.iter().rev().cloned())
}

fn minutes_ago(seconds: i64) -> u64 {
    (NOW - seconds.unsigned_abs() * 1_000) / MINUTE
}

/// The age in minutes and the mean of each point of the first series.
fn points(history: &v1::UsageHistory) -> Vec<(u64, u64)> {
    let points = history.series[0].points.iter();
    points.map(|point| (minutes_ago(point.time.unwrap().seconds), point.mean)).collect()
}

fn marks(history: &v1::UsageHistory) -> Vec<(UsageMarkKind, u64)> {
    history
        .marks
        .iter()
        .map(|mark| (mark.kind(), minutes_ago(mark.time.unwrap().seconds)))
        .collect()
}

fn open(path: &Path, blocks: u64) -> Ring {
    let mut ring = Ring::open(path, 1, blocks * BLOCK).unwrap();
    ring.reserve();
    ring
}

fn minutes(ring: &Ring) -> Vec<u64> {
    ring.newest_first().map(|record| record.end.boot_ms / MINUTE).collect()
}

#[test]
fn ring_keeps_the_newest_records_across_restarts_and_changes_of_its_size() {
    let folder = tempfile::tempdir().unwrap();
    let (path, mut next) = (folder.path().join("usage"), record(0, 20));
    let mut ring = open(&path, 4);
    assert_eq!(fs::metadata(&path).unwrap().len(), 4 * BLOCK, "it is preallocated");
    for minute in 1..=1_100 {
        if minute % 300 == 0 {
            ring = open(&path, 4);
        }
        next.end = at_minute(minute);
        ring.append(&next).unwrap();
    }
    assert_eq!(ring.newest_first().next(), Some(next));
    let kept = minutes(&ring);
    assert!(kept.iter().copied().eq((1..=1_100).rev().take(kept.len())), "it has a hole");
    assert!((3 * 175..1_100).contains(&kept.len()), "256 blocks hold 31 days: {}", kept.len());

    let fewer = minutes(&open(&path, 2));
    assert!(kept.starts_with(&fewer) && fewer.len() > 175, "{}", fewer.len());
    assert_eq!(fs::metadata(&path).unwrap().len(), 2 * BLOCK);
    assert_eq!(minutes(&open(&path, 3)), fewer);
    assert!(minutes(&Ring::open(&path, 2, 3 * BLOCK).unwrap()).is_empty(), "another owner");
}

#[test]
fn ring_grows_a_few_blocks_ahead_of_its_records() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("usage");
    let (mut ring, blocks) = (open(&path, 256), || fs::metadata(&path).unwrap().len() / BLOCK);
    assert_eq!(blocks(), 4);
    (1..=1_100).for_each(|minute| ring.append(&record(minute, 20)).unwrap());
    assert_eq!(minutes(&ring).len(), 1_100);
    assert!((6..16).contains(&blocks()), "{}", blocks());
}

#[test]
fn records_of_many_jobs_are_longer() {
    for (jobs, length) in [(0, 1), (20, 1), (21, 2), (300, 10)] {
        let (mut open, sample) = (OpenRecord::default(), sample(0, 1, jobs));
        let due = (1..).find(|_| {
            open.add(&sample, Moment::default());
            open.is_due(MINUTE, 10_000)
        });
        assert_eq!(due, Some(length), "{jobs} jobs");
    }
}

proptest! {
    #![proptest_config(ProptestConfig {
        cases: 24,
        rng_seed: proptest::test_runner::RngSeed::Fixed(1),
        ..ProptestConfig::default()
    })]

    #[test]
    fn damage_leaves_gaps_and_recording_goes_on(
        at in 0..1_500_usize,
        damage in prop::collection::vec(any::<u8>(), 1..200),
    ) {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("usage");
        let written: Vec<_> = (1..=10).map(|minute| record(minute, 2)).collect();
        let mut ring = open(&path, 2);
        written.iter().for_each(|record| ring.append(record).unwrap());
        let mut bytes = fs::read(&path).unwrap();
        bytes[at..at + damage.len()].copy_from_slice(&damage);
        fs::write(&path, bytes).unwrap();

        let mut ring = open(&path, 2);
        for read in ring.newest_first() {
            let original = written.iter().find(|record| record.end == read.end).unwrap();
            prop_assert_eq!(read.host, original.host);
            prop_assert!(read.jobs.iter().all(|job| original.jobs.contains(job)));
        }
        ring.append(&record(11, 2)).unwrap();
        prop_assert_eq!(open(&path, 2).newest_first().next(), Some(record(11, 2)));
    }
}

#[test]
fn jumps_of_the_clock_move_no_point() {
    let jumping = [(1_438, 0), (1_439, NOW + 999 * HOUR), (1_440, 5)].map(|(minute, wall_ms)| {
        record_until(Moment { wall_ms, control_ms: None, ..at_minute(minute) }, minute, 0)
    });
    let history = answer(&request(HOUR), Moment { wall_ms: 5, ..at_minute(1_440) }, &jumping);
    assert_eq!(points(&history), [(3, 1_438), (2, 1_439), (1, 1_440)]);
    let metrics: Vec<_> =
        history.series.iter().map(|series| (series.metric(), series.capacity)).collect();
    let expected =
        [(UsageMetric::Cpu, 4_000), (UsageMetric::Memory, 8 << 30), (UsageMetric::Disk, 60 << 30)];
    assert_eq!(metrics, expected.map(|(metric, capacity)| (metric, Some(capacity))));
    assert!(history.notes.is_empty() && history.marks.is_empty(), "{history:?}");
}

#[test]
fn earlier_boots_are_placed_even_if_the_clock_begins_in_1970() {
    let at = |boot: u32, minute: u64, control_ms: Option<u64>| Moment {
        boot,
        boot_ms: minute * MINUTE,
        wall_ms: minute * MINUTE,
        control_ms,
    };
    let first_of_run =
        |end: Moment, cpu: u64| Record { follows_pause: true, ..record_until(end, cpu, 0) };
    let records = [
        record_until(at(1, 5, Some(NOW - 40 * MINUTE)), 1, 0),
        first_of_run(at(2, 3, None), 2),
        first_of_run(at(3, 2, None), 3),
    ];
    let history = answer(&request(HOUR), at(3, 10, None), &records);
    assert_eq!(points(&history), [(41, 1), (11, 2), (9, 3)]);
    let (boot, outage) = (UsageMarkKind::Boot, UsageMarkKind::Outage);
    assert_eq!(marks(&history), [(boot, 45), (outage, 40), (boot, 13), (outage, 10), (boot, 10)]);
    assert_eq!(history.notes.len(), 1, "the second boot is an estimate");
}

#[test]
fn outage_is_one_mark_and_restarts_hide_no_update() {
    let mut records: Vec<_> = (1_001..=1_440).map(|minute| record(minute, 0)).collect();
    for record in &mut records {
        let end_ms = record.end.boot_ms;
        record.marks.push(Mark::at(MarkKind::Restart, Some(job(0, 7)), end_ms - 1_000));
        if (1_101..=1_200).contains(&(end_ms / MINUTE)) {
            record.marks.push(Mark::outage(1_100 * MINUTE, end_ms));
        }
    }
    records[0].marks.push(Mark::at(MarkKind::Update, Some(job(0, 7)), 1_001 * MINUTE));
    let history = answer(&request(8 * HOUR), at_minute(1_440), &records);
    assert_eq!(marks(&history)[..2], [(UsageMarkKind::Update, 439), (UsageMarkKind::Outage, 340)]);
    assert_eq!(minutes_ago(history.marks[1].end.unwrap().seconds), 240);
    assert_eq!(
        (history.marks.len(), history.marks[0].job.clone()),
        (200, job(0, 7).key.to_string())
    );
    assert_eq!(points(&history).len(), 440, "the outage has its points");
}

#[test]
fn deployment_that_was_created_again_has_no_past() {
    let mut records = [record(1_439, 1), record(1_440, 1)];
    records[0].jobs[0].0 = job(0, 3);
    let jobs = vec![api::convert::job::key_to_proto(&job(0, 7).key)];
    let of = |uid: &str| {
        let (jobs, deployment_uid) = (jobs.clone(), uid.to_owned());
        let request = v1::UsageRequest { host: false, jobs, deployment_uid, ..request(HOUR) };
        answer(&request, at_minute(1_440), &records)
    };
    assert_eq!(points(&of("7-0")), [(1, 100)]);
    assert_eq!(points(&of("")), [(1, 100)]);
    assert_eq!(of("").series[1].capacity, Some(512 << 20));
    assert!(of("9-0").series.is_empty());
}

#[test]
fn answers_are_bounded_for_any_request() {
    let next = record(0, 30);
    let records: Vec<_> =
        (1_200..=1_440).map(|minute| Record { end: at_minute(minute), ..next.clone() }).collect();
    let all = v1::UsageRequest { largest_jobs: true, ..request(4 * HOUR) };
    let history = answer(&all, at_minute(1_440), &records);
    assert_eq!((history.series.len(), history.step_ms), (3 + 2 * 20, 3 * MINUTE));
    assert_eq!(history.series[3].job, job(29, 7).key.to_string());
    assert!(summary::encoded_bytes(&history) < 100_000);
    for (now_ms, start_ms, step_ms) in [(NOW, 0, 0), (0, NOW, 1), (u64::MAX, 0, u64::MAX)] {
        let odd = v1::UsageRequest { now_ms, start_ms, step_ms, ..all.clone() };
        let history = answer(&odd, at_minute(1_440), &records[..2]);
        assert!(history.series.iter().all(|series| series.points.len() <= 500));
    }
}

#[test]
fn summary_has_the_largest_jobs_in_200_bytes_and_no_zero_for_an_unknown_value() {
    let (mut summaries, config) = (Summaries::default(), UsageConfig::default());
    let mut huge = sample(0, 64_000, 40);
    huge.jobs.iter_mut().for_each(|job| job.memory = job.memory.map(|bytes| bytes << 10));
    summaries.add(huge);
    let summary = summaries.take(&config, 0).unwrap();
    assert!((185..=200).contains(&summary::encoded_bytes(&summary)), "{summary:?}");
    assert_eq!(summary.jobs[0], api::usage::job_id(&job(39, 7).key));

    let mut unknown = sample(MINUTE, 0, 2);
    (unknown.host.cpu, unknown.jobs[0].cpu) = (None, None);
    summaries.add(unknown);
    let summary = summaries.take(&config, MINUTE).unwrap();
    assert_eq!((summary.cpu_millicores, summary.job_cpu), (None, vec![1, 0]));
}

#[test]
fn summaries_come_at_once_then_by_the_settings_and_earlier_for_other_jobs() {
    // The seconds with a summary, if a renewal is sent every five, and a job starts after 70.
    let sent = |is_metered: bool| -> Vec<u64> {
        let mut summaries = Summaries::default();
        summaries.begin_session(is_metered);
        let is_sent = |second: &u64| {
            summaries.add(sample(second * 1_000, 1, u32::from(*second >= 70)));
            summaries.take(&UsageConfig::default(), second * 1_000).is_some()
        };
        (0..=700_u64).step_by(5).filter(is_sent).take(4).collect()
    };
    assert_eq!(sent(false), [0, 60, 70, 130]);
    assert_eq!(sent(true), [0, 100, 700]);

    let mut summaries = Summaries::default();
    summaries.add(sample(0, 1, 0));
    assert_eq!(summaries.take(&UsageConfig::default(), MINUTE), None, "the sampler hangs");
}

struct FixedClock;

impl Clock for FixedClock {
    fn now(&self) -> Timestamp {
        Timestamp(NOW)
    }
}

/// Starts a sampler that reports no problem of the machine that runs the test.
async fn start(data: &Path, owner: &str) -> UsageHandle {
    let mut config = AgentConfig::new(data.to_owned());
    (config.usage.sample_every_ms, config.usage.history_bytes) = (50, 2 * BLOCK);
    (config.problems.disk_full_percent, config.problems.memory_short_percent) = (0, 0);
    UsageHandle::start(&config, owner, Arc::new(FixedClock)).await.unwrap()
}

async fn ask(usage: &UsageHandle) -> v1::UsageHistory {
    usage.history(request(HOUR), guard::files::boottime_ms()).await.unwrap()
}

/// Asks until `is_done` holds. Each answer is a turn of the sampler.
async fn ask_until(usage: &UsageHandle, is_done: impl Fn(&v1::UsageHistory) -> bool) {
    let asking = async { while !is_done(&ask(usage).await) {} };
    timeout(Duration::from_secs(30), asking).await.unwrap();
}

#[tokio::test]
async fn sampler_remembers_a_problem_for_its_next_run_but_not_for_another_tenant() {
    let folder = tempfile::tempdir().unwrap();
    let usage = start(folder.path(), "acme").await;
    usage.note_time(NOW + HOUR, guard::files::boottime_ms());
    ask_until(&usage, |_| usage.problems() != Problems::default()).await;
    let problems = usage.problems();
    assert_eq!(problems.texts(folder.path())[0].0, "its clock is wrong");
    usage.stop().await;
    for (owner, expected) in [("acme", problems), ("other", Problems::default())] {
        let usage = start(folder.path(), owner).await;
        ask(&usage).await;
        assert_eq!(usage.problems(), expected);
        usage.stop().await;
    }
}

#[tokio::test]
async fn sampler_without_a_file_answers_from_memory() {
    let folder = tempfile::tempdir().unwrap();
    fs::create_dir(folder.path().join("usage")).unwrap();
    let usage = start(folder.path(), "acme").await;
    // A new problem ends the record.
    usage.note_time(NOW + HOUR, guard::files::boottime_ms());
    let has_cpu = |history: &v1::UsageHistory| {
        history.series.iter().any(|series| series.metric() == UsageMetric::Cpu)
    };
    ask_until(&usage, |history| has_cpu(history) && history.notes.len() == 1).await;
    usage.stop().await;
}
