//! The progress of a running deployment on 100, 1,000 and 10,000 clusters, as each poll of `--wait` reads it.

use bench::{Fleet, FleetSize};
use criterion::{BenchmarkId, Criterion};
use std::cell::LazyCell;

pub(crate) fn run(criterion: &mut Criterion) {
    let sizes: &[usize] = if bench::is_quick() { &[5] } else { &[100, 1_000, 10_000] };
    let mut group = criterion.benchmark_group("progress");
    group.sample_size(20);
    for &clusters in sizes {
        let size = FleetSize { clusters, hosts: 1, deployments: 1, partitions: 3 };
        let fleet = LazyCell::new(|| Fleet::at_rest(size));
        group.bench_function(BenchmarkId::new("done", clusters), |bencher| {
            let (state, tenant) = (&fleet.state, bench::must_name("acme"));
            let row = state.deployments_of(&tenant).next().unwrap();
            bencher
                .iter(|| assert!(state.progress((&tenant, row), None, state.globals.time).is_done));
        });
    }
    group.finish();
}
