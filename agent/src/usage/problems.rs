//! Decides from the samples when a problem of the host begins and ends.
//!
//! The texts are fixed and have no measured figure: equal names make one group in a fleet, and every change of a host's
//! facts is an entry in the log.

use std::path::Path;

use serde::{Deserialize, Serialize};

use super::disks::Disk;
use super::record::Moment;
use super::sample::Sample;
use crate::config::ProblemsConfig;

/// Memory has to be short for this time to be a problem, and to suffice for as long to end it.
const MEMORY_SHORT_FOR_MS: u64 = 600_000;
/// A wrong clock is right again at this difference.
const CLOCK_RIGHT_MS: u64 = 10_000;
pub(crate) const NEARLY_FULL: &str = "the disk is nearly full";

/// The cause of a problem. Its number is that of its bit in stored records.
#[derive(Clone, Copy, Debug)]
enum Cause {
    DataSpace,
    DataInodes,
    RootSpace,
    RootInodes,
    DataReadOnly,
    RootReadOnly,
    Memory,
    Clock,
}

/// A set of causes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Problems(u8);

impl Problems {
    fn has(self, cause: Cause) -> bool {
        self.0 & (1 << cause as u8) != 0
    }

    /// The name and the detail of each problem. `data` is the agent's folder.
    pub(crate) fn texts(self, data: &Path) -> Vec<(&'static str, String)> {
        let data = data.display();
        let full = [
            (Cause::DataSpace, format!("free up space in the file system of {data}")),
            (
                Cause::DataInodes,
                format!("delete files in the file system of {data}, which has few inodes left"),
            ),
            (Cause::RootSpace, "free up space in the root file system".to_owned()),
            (
                Cause::RootInodes,
                "delete files in the root file system, which has few inodes left".to_owned(),
            ),
        ];
        let read_only = [
            (
                Cause::DataReadOnly,
                format!("check the file system of {data}, and mount it writable"),
            ),
            (Cause::RootReadOnly, "check the root file system, which has had an error".to_owned()),
        ];
        let memory = [(Cause::Memory, "limit or move jobs, or add memory".to_owned())];
        let clock = "it differs from that of the control nodes, which shifts schedules; set the clock, or enable NTP";
        let clock = [(Cause::Clock, clock.to_owned())];
        let all = [
            (NEARLY_FULL, &full[..]),
            (model::Component::DISK_READ_ONLY, &read_only[..]),
            ("memory is short", &memory[..]),
            ("its clock is wrong", &clock[..]),
        ];
        let mut texts = Vec::new();
        for (name, causes) in all {
            let present = causes.iter().filter(|(cause, _)| self.has(*cause));
            let details: Vec<&str> = present.map(|(_, detail)| detail.as_str()).collect();
            if !details.is_empty() {
                texts.push((name, details.join("; ")));
            }
        }
        texts
    }
}

/// The verdict of one sample about one cause. Between the thresholds, and for an unknown value, neither is set.
#[derive(Clone, Copy, Default)]
struct Verdict {
    is_bad: bool,
    is_good: bool,
}

impl Verdict {
    const GOOD: Self = Self::of(false);

    const fn of(is_bad: bool) -> Self {
        Self { is_bad, is_good: !is_bad }
    }
}

/// Follows the samples.
pub(super) struct Detector {
    config: ProblemsConfig,
    pub(super) problems: Problems,
    /// For each cause, since when all samples speak for a change.
    since_ms: [Option<u64>; 8],
    /// Whether the problems of the agent's last run are unknown. Then the first sample counts at once, so that a
    /// restart resolves none.
    pub(super) is_past_unknown: bool,
}

impl Detector {
    /// Goes on from the problems that were reported last.
    pub(super) fn new(config: ProblemsConfig, problems: Problems) -> Self {
        Self { config, problems, since_ms: [None; 8], is_past_unknown: false }
    }

    pub(super) fn add(&mut self, sample: &Sample, now: Moment) {
        let (config, disks, at_ms) = (self.config, sample.disks, sample.at_ms);
        let full = |percent: u32| Verdict {
            is_bad: config.disk_full_percent > 0 && percent >= config.disk_full_percent,
            is_good: config.disk_full_percent == 0
                || percent + config.disk_full_margin_percent <= config.disk_full_percent
                    && percent < config.disk_full_percent,
        };
        let of_disk =
            |disk: Disk| [full(disk.percent()), disk.inodes_percent.map_or(Verdict::GOOD, full)];
        let [data_space, data_inodes] = disks.data.map(of_disk).unwrap_or_default();
        let [root_space, root_inodes] = disks.root.map_or([Verdict::GOOD; 2], of_disk);
        let (filling, memory_ms) = ((config.disk_full_for_ms, 0), MEMORY_SHORT_FOR_MS);
        self.judge(Cause::DataSpace, data_space, filling, at_ms);
        self.judge(Cause::DataInodes, data_inodes, filling, at_ms);
        self.judge(Cause::RootSpace, root_space, filling, at_ms);
        self.judge(Cause::RootInodes, root_inodes, filling, at_ms);
        self.judge(Cause::DataReadOnly, Verdict::of(disks.is_data_read_only), (0, 0), at_ms);
        self.judge(Cause::RootReadOnly, Verdict::of(disks.has_root_failed), (0, 0), at_ms);
        if config.memory_short_percent == 0 {
            self.judge(Cause::Memory, Verdict::GOOD, (0, 0), at_ms);
        } else if sample.host.has_oom_kill {
            self.judge(Cause::Memory, Verdict::of(true), (0, 0), at_ms);
        } else {
            self.judge(Cause::Memory, self.of_memory(sample), (memory_ms, memory_ms), at_ms);
        }
        self.judge(Cause::Clock, self.of_clock(now), (0, 0), at_ms);
        self.is_past_unknown = false;
    }

    fn of_memory(&self, sample: &Sample) -> Verdict {
        let all = sample.host.memory_capacity;
        let Some(used) = sample.host.memory else { return Verdict::default() };
        let is_below = |percent: u32| {
            u128::from(all.saturating_sub(used)) * 100 < u128::from(all) * u128::from(percent)
        };
        let percent = self.config.memory_short_percent;
        let is_good = !is_below(percent + ProblemsConfig::MEMORY_MARGIN_PERCENT);
        Verdict { is_bad: is_below(percent), is_good }
    }

    fn of_clock(&self, now: Moment) -> Verdict {
        let clock_wrong_ms = self.config.clock_wrong_ms;
        let clock_right_ms = CLOCK_RIGHT_MS.min(clock_wrong_ms);
        match now.control_ms.map(|control_ms| control_ms.abs_diff(now.wall_ms)) {
            _ if clock_wrong_ms == 0 => Verdict::GOOD,
            Some(off_ms) => {
                Verdict { is_bad: off_ms > clock_wrong_ms, is_good: off_ms <= clock_right_ms }
            }
            None => Verdict::default(),
        }
    }

    /// Begins or ends a problem when the verdicts have spoken for that long enough.
    fn judge(
        &mut self,
        cause: Cause,
        verdict: Verdict,
        (begin_ms, end_ms): (u64, u64),
        at_ms: u64,
    ) {
        let begin_ms = if self.is_past_unknown { 0 } else { begin_ms };
        let (is_against, needed_ms) = if self.problems.has(cause) {
            (verdict.is_good, end_ms)
        } else {
            (verdict.is_bad, begin_ms)
        };
        let since_ms = &mut self.since_ms[cause as usize];
        *since_ms = is_against.then_some(since_ms.unwrap_or(at_ms));
        if since_ms.take_if(|since_ms| at_ms.saturating_sub(*since_ms) >= needed_ms).is_some() {
            self.problems.0 ^= 1 << cause as u8;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const FULL: &str = "the disk is nearly full";
    const SHORT: &str = "memory is short";

    fn detector(problems: Problems) -> Detector {
        Detector::new(ProblemsConfig::default(), problems)
    }

    fn names(detector: &Detector) -> String {
        let texts = detector.problems.texts(Path::new("/data"));
        texts.into_iter().map(|(name, _)| name).collect::<Vec<_>>().join(", ")
    }

    /// The problems after a sample at this minute.
    fn after(detector: &mut Detector, minute: u64, change: impl FnOnce(&mut Sample)) -> String {
        let mut sample = Sample { at_ms: minute * 60_000, ..Sample::default() };
        change(&mut sample);
        detector.add(&sample, Moment::default());
        names(detector)
    }

    fn disk(percent: u64, inodes: u32) -> impl FnOnce(&mut Sample) {
        let disk = Disk { used: percent, available: 100 - percent, inodes_percent: Some(inodes) };
        move |sample: &mut Sample| sample.disks.data = Some(disk)
    }

    fn memory(percent: u64) -> impl FnOnce(&mut Sample) {
        move |sample: &mut Sample| {
            (sample.host.memory, sample.host.memory_capacity) = (Some(percent), 100);
        }
    }

    #[test]
    fn disk_is_nearly_full_after_five_minutes_and_until_it_is_well_below() {
        let detector = &mut detector(Problems::default());
        for (minute, percent, expected) in
            [(0, 95, ""), (4, 89, ""), (5, 90, ""), (9, 99, ""), (10, 90, FULL), (11, 86, FULL)]
        {
            assert_eq!(after(detector, minute, disk(percent, 1)), expected, "minute {minute}");
        }
        assert_eq!(after(detector, 12, |_| {}), FULL, "an unknown value resolves nothing");
        assert_eq!(after(detector, 13, disk(85, 100)), "");
        assert_eq!(after(detector, 18, disk(10, 100)), FULL, "inodes count too");
    }

    #[test]
    fn restart_of_the_agent_resolves_nothing() {
        let mut first = Detector { is_past_unknown: true, ..detector(Problems::default()) };
        assert_eq!(after(&mut first, 0, disk(91, 1)), FULL);
        assert_eq!(after(&mut detector(first.problems), 0, disk(87, 1)), FULL);
    }

    #[test]
    fn memory_is_short_after_ten_minutes_or_a_kill_and_for_ten_minutes_more() {
        let detector = &mut detector(Problems::default());
        for (minute, percent, expected) in
            [(0, 96, ""), (10, 96, SHORT), (30, 92, SHORT), (31, 90, SHORT), (41, 90, "")]
        {
            assert_eq!(after(detector, minute, memory(percent)), expected, "minute {minute}");
        }
        assert_eq!(after(detector, 42, |sample| sample.host.has_oom_kill = true), SHORT);
        assert_eq!(after(detector, 43, memory(10)), SHORT);
        assert_eq!(after(detector, 53, memory(10)), "");
    }

    #[test]
    fn read_only_disk_counts_at_once() {
        let detector = &mut detector(Problems::default());
        let failed = after(detector, 0, |sample| sample.disks.has_root_failed = true);
        assert_eq!(failed, "the disk is read-only");
        assert_eq!(after(detector, 0, |_| {}), "");
    }

    #[test]
    fn clock_is_wrong_until_it_is_known_to_be_right() {
        let mut detector = detector(Problems::default());
        let is_wrong =
            [Some(50_000), Some(61_000), None, Some(11_000), Some(10_000)].map(|control_ms| {
                detector.add(&Sample::default(), Moment { control_ms, ..Moment::default() });
                names(&detector) == "its clock is wrong"
            });
        assert_eq!(is_wrong, [false, true, true, true, false]);
    }
}
