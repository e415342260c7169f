//! The look at a rollout whose wave is under way, on 100, 1,000 and 10,000 clusters.

use bench::{Fleet, FleetSize};
use criterion::{BenchmarkId, Criterion};
use model::rollout_step;
use std::cell::LazyCell;

pub(crate) fn run(criterion: &mut Criterion) {
    let sizes: &[usize] = if bench::is_quick() { &[5] } else { &[100, 1_000, 10_000] };
    let mut group = criterion.benchmark_group("rollout");
    group.sample_size(20);
    for &clusters in sizes {
        let size = FleetSize { clusters, hosts: 1, deployments: 1, partitions: 1 };
        let fleet = LazyCell::new(|| {
            let mut fleet = Fleet::at_rest(size);
            let update = fleet.deployment(0, "debug");
            fleet.apply(&update);
            fleet
        });
        group.bench_function(BenchmarkId::new("step", clusters), |bencher| {
            let (state, tenant) = (&fleet.state, &fleet.tenant);
            let row = state.deployments_of(tenant).next().unwrap();
            assert_eq!(row.rollout.as_ref().map(|rollout| rollout.wave), Some(1));
            let step = || rollout_step(state, tenant, &row.meta.name, state.globals.time);
            bencher.iter(|| assert!(step().is_none()));
        });
    }
    group.finish();
}
