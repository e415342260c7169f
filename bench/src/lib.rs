//! Code that the benches share: fleets of any size, and command line arguments.
//!
//! The benches are in `benches/`, one module for each question. `docs/performance.md` has the results. In test mode
//! (`cargo bench -p muster-bench -- --test`) each measured path runs once on a small fleet, so that the
//! benches keep working.

mod fleet;
mod local;
mod rss;

pub use fleet::{ApplyFn, Fleet, FleetSize, host_name, must_name, report};
pub use local::{LocalLedger, ManualClock, StartupError, StartupTimes, bytes_below, on_disk};
pub use rss::{cpu_time, rss_bytes, rss_peak_bytes, thread_cpu_time};

/// Whether the benches run in test mode, with small fleets and short measurements: with `--test`, and without
/// the `--bench` that cargo passes when it measures.
pub fn is_quick() -> bool {
    let has = |flag: &str| std::env::args().any(|argument| argument == flag);
    has("--test") || !has("--bench")
}

/// Whether to run a bench: if there is no filter, or one whose first segment is part of `name`, and the
/// benches are not only listed.
pub fn is_selected(name: &str) -> bool {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    selects(&arguments, name)
}

fn selects(arguments: &[String], name: &str) -> bool {
    let mut value_follows = false;
    for argument in arguments {
        if argument == "--list" {
            return false;
        }
        let is_option = argument.starts_with('-');
        if !is_option
            && !value_follows
            && !argument.split('/').take(1).all(|first| name.contains(first))
        {
            return false;
        }
        value_follows = is_option && argument != "--bench" && argument != "--test";
    }
    true
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bench_arguments_are_parsed() {
        let selects = |line: &str| {
            let arguments: Vec<String> = line.split_whitespace().map(str::to_owned).collect();
            selects(&arguments, "memory")
        };
        assert!(selects(""));
        assert!(selects("--bench memory/rows"));
        assert!(selects("--bench --test mem"));
        assert!(selects("--save-baseline main --bench"));
        assert!(!selects("place --bench"));
        assert!(!selects("--bench --list"));
    }
}
