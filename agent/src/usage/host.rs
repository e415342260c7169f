//! Reads the host's processors and memory from `/proc`.

use std::fs;
use std::path::PathBuf;

use super::sample::{CpuRate, HostSample};

/// The counters of the last sample.
pub(super) struct HostMeter {
    proc: PathBuf,
    cpu: CpuRate,
    /// OOM kills, and stalls for lack of memory.
    shortages: Option<(u64, u64)>,
}

impl HostMeter {
    pub(super) fn new(proc: PathBuf) -> Self {
        Self { proc, cpu: CpuRate::default(), shortages: None }
    }

    fn read(&self, file: &str) -> String {
        fs::read_to_string(self.proc.join(file)).unwrap_or_default()
    }

    pub(super) fn sample(&mut self, now_ms: u64) -> HostSample {
        let stat = self.read("stat");
        let processors = stat.lines().skip(1).take_while(|line| line.starts_with("cpu")).count();
        let cpu_capacity = processors as u64 * 1_000;
        let cpu = busy_ticks(&stat).and_then(|ticks| self.cpu.next(ticks_to_us(ticks), now_ms));
        let meminfo = self.read("meminfo");
        let bytes = |name: &str| number(&meminfo, name).map(|kib| kib.saturating_mul(1_024));
        let (total, available) = (bytes("MemTotal:"), bytes("MemAvailable:"));
        let reclaimable = self.reclaimable_arc();
        let memory = total
            .zip(available)
            .map(|(total, available)| total.saturating_sub(available).saturating_sub(reclaimable));
        HostSample {
            // Ticks are coarse, so a short interval may have one too many.
            cpu: cpu.filter(|_| processors > 0).map(|cpu| cpu.min(cpu_capacity)),
            cpu_capacity,
            memory,
            memory_capacity: total.unwrap_or(0),
            has_oom_kill: self.has_oom_kill(),
        }
    }

    /// ZFS gives its cache back down to a minimum, but the kernel does not count it as available.
    fn reclaimable_arc(&self) -> u64 {
        let arc = self.read("spl/kstat/zfs/arcstats");
        let bytes = |name: &str| number(&arc, name).unwrap_or(0);
        bytes("size ").saturating_sub(bytes("c_min "))
    }

    /// `oom_kill` also counts kills at the limit of any control group. Only a shortage of the whole host makes
    /// allocations stall before.
    fn has_oom_kill(&mut self) -> bool {
        let vmstat = self.read("vmstat");
        let stalls = vmstat.lines().filter(|line| line.starts_with("allocstall"));
        let stalls = stalls.filter_map(last_number).fold(0, u64::saturating_add);
        let now = number(&vmstat, "oom_kill ").map(|kills| (kills, stalls));
        let before = std::mem::replace(&mut self.shortages, now);
        before.zip(now).is_some_and(|(before, now)| now.0 > before.0 && now.1 > before.1)
    }
}

pub(super) fn ticks_to_us(ticks: u64) -> u64 {
    ticks.saturating_mul(1_000_000 / procfs::ticks_per_second().max(1))
}

/// The time in which processors worked for this host: without idle, iowait and steal. `user` includes guests.
fn busy_ticks(stat: &str) -> Option<u64> {
    let fields = stat.lines().next()?.strip_prefix("cpu ")?.split_whitespace().take(7);
    let ticks: Vec<u64> = fields.map(|field| field.parse().ok()).collect::<Option<_>>()?;
    let [user, nice, system, _idle, _iowait, irq, softirq] = ticks[..] else { return None };
    Some([user, nice, system, irq, softirq].into_iter().fold(0, u64::saturating_add))
}

/// The last number of the line that begins with `name`.
fn number(text: &str, name: &str) -> Option<u64> {
    text.lines().find(|line| line.starts_with(name)).and_then(last_number)
}

fn last_number(line: &str) -> Option<u64> {
    line.split_whitespace().rev().find_map(|word| word.parse().ok())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn meter() -> (HostMeter, impl Fn(&str, &str)) {
        let proc = tempfile::tempdir().unwrap();
        fs::create_dir_all(proc.path().join("spl/kstat/zfs")).unwrap();
        let meter = HostMeter::new(proc.path().to_owned());
        (meter, move |file: &str, text: &str| fs::write(proc.path().join(file), text).unwrap())
    }

    #[test]
    fn missing_counters_are_unknown() {
        let (mut meter, write) = meter();
        write("meminfo", "MemTotal: 1000 kB\nMemFree: 10 kB\n");
        for now_ms in [0, 10_000] {
            let sample = meter.sample(now_ms);
            assert_eq!((sample.cpu, sample.memory, sample.has_oom_kill), (None, None, false));
        }
    }

    #[test]
    fn cpu_is_in_millicores_without_waiting_and_stolen_time() {
        let (mut meter, write) = meter();
        let second = procfs::ticks_per_second();
        write("stat", "cpu  7000 0 0 0 0 0 0 0 0 0\ncpu0 0\ncpu1 0\nintr 5\n");
        assert_eq!(meter.sample(0).cpu, None, "the time since the boot is not a difference");
        let (user, system) = (7_000 + 12 * second, 3 * second);
        write("stat", &format!("cpu  {user} 0 {system} 99 99 0 0 99 99 0\ncpu0 0\ncpu1 0\n"));
        let sample = meter.sample(10_000);
        assert_eq!((sample.cpu, sample.cpu_capacity), (Some(1_500), 2_000));
    }

    #[test]
    fn cache_of_zfs_above_its_minimum_is_available() {
        let (mut meter, write) = meter();
        write("meminfo", "MemTotal:  1000 kB\nMemFree: 10 kB\nMemAvailable:   20 kB\n");
        assert_eq!(meter.sample(0).memory, Some(980 << 10));
        write("spl/kstat/zfs/arcstats", "c_min   4   102400\nsize   4   716800\nhdr_size 4 9\n");
        assert_eq!(meter.sample(1).memory, Some(380 << 10));
    }

    #[test]
    fn kill_at_the_limit_of_a_group_is_not_a_shortage_of_the_host() {
        let (mut meter, write) = meter();
        let mut after = |stalls: u64, kills: u64| {
            let text = format!("allocstall_dma 0\nallocstall_normal {stalls}\noom_kill {kills}\n");
            write("vmstat", &text);
            meter.sample(0).has_oom_kill
        };
        let seen = [after(5, 3), after(5, 4), after(9, 4), after(20, 5)];
        assert_eq!(seen, [false, false, false, true]);
    }
}
