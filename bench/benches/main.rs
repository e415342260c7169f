//! All benchmarks, as one program. A filter begins with the name of a benchmark.
#![expect(clippy::print_stdout, reason = "a bench prints its results")]
#![expect(clippy::unwrap_used, reason = "a bench whose subject fails has nothing to measure")]

mod apply;
mod codec;
mod ledger;
mod life;
mod log_append;
mod memory;
mod overview;
mod plan;
mod progress;
mod react;
mod rollout;

use criterion::Criterion;
use std::path::Path;

type Benchmark = fn(&mut Criterion);

/// `memory` comes first, because it measures the growth of this process.
const BENCHMARKS: [(&str, Benchmark); 12] = [
    ("memory", |_| memory::run()),
    ("apply", apply::run),
    ("codec", codec::run),
    ("ledger", ledger::run),
    ("log_append", log_append::run),
    ("overview", |_| overview::run()),
    ("plan", plan::run),
    ("progress", progress::run),
    ("react", |_| react::run()),
    ("rollout", rollout::run),
    ("quiet", |_| life::quiet::tell()),
    ("endless", |_| life::endless::tell()),
];

fn main() {
    match &std::env::args().collect::<Vec<_>>()[..] {
        [_, flag, file] if flag == memory::LOAD => memory::loaded(Path::new(file)),
        [_, flag, step, place] if flag == life::STEP => life::run_step(step, Path::new(place)),
        _ if !BENCHMARKS.iter().any(|(name, _)| bench::is_selected(name)) => {
            println!("choose one of {}", BENCHMARKS.map(|(name, _)| name).join(", "));
        }
        _ => {
            let mut criterion = Criterion::default().configure_from_args();
            for (_, run) in BENCHMARKS.iter().filter(|(name, _)| bench::is_selected(name)) {
                run(&mut criterion);
            }
            criterion.final_summary();
        }
    }
}
