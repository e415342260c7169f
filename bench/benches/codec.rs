//! The codec on its most frequent values: commands for the log and rows for the store. A log entry contains
//! the encoded bytes of its commands, so it costs as much as its commands. One element is one byte of the
//! encoded form.

use bench::{Fleet, FleetSize};
use criterion::{Criterion, Throughput};
use model::{Caller, Command, Key, Name, Phase, RequestId, Row, Timestamp};
use std::{fmt::Debug, hint::black_box};
use storage::codec;

/// A command in a log entry, with its caller and request id.
type QueuedCommand = (Caller, Option<RequestId>, Command);

fn queued(command: Command) -> QueuedCommand {
    let id = RequestId::new(Timestamp(1_700_000_000_000), u128::MAX / 3);
    (Caller::Operator(bench::must_name("alice")), Some(id), command)
}

pub(crate) fn run(criterion: &mut Criterion) {
    let fleet = Fleet::at_rest(FleetSize { clusters: 2, hosts: 2, deployments: 2, partitions: 64 });
    let mut reports = fleet.reports(1, Phase::Running);
    let report_one = reports.swap_remove(0);
    measure(criterion, "report_one_job", &queued(report_one));
    measure(criterion, "report_64_jobs", &queued(report_64(&fleet)));
    measure(criterion, "assign_256_jobs", &queued(assign_256(&fleet)));
    measure(criterion, "apply_deployment", &queued(fleet.deployment(0, "info")));
    if let Some(row) = fleet.state.rows().find(|(key, _)| matches!(key, Key::Job(_))) {
        measure::<(Key, Row)>(criterion, "row_of_a_job", &row);
    }
    if let Some(row) = fleet.state.rows().find(|(key, _)| matches!(key, Key::Host(..))) {
        measure::<(Key, Row)>(criterion, "row_of_a_host", &row);
    }
}

fn report_64(fleet: &Fleet) -> Command {
    let host: Name = bench::host_name(0);
    let jobs = fleet.state.jobs_on(&fleet.tenant, &host).take(64);
    let items: Vec<_> =
        jobs.filter_map(|(key, job)| bench::report(key, job, Phase::Running)).collect();
    assert_eq!(items.len(), 64, "jobs are spread evenly");
    let first = fleet.state.next_report(&fleet.tenant, &host);
    Command::ReportJobs { tenant: fleet.tenant.clone(), host, first, items }
}

fn assign_256(fleet: &Fleet) -> Command {
    let assign = |(key, job): (&model::JobKey, &model::Job)| model::JobAssignment {
        key: key.clone(),
        host: bench::host_name(1),
        seen: job.revision,
    };
    let items: Vec<_> = fleet.state.jobs.iter().take(256).map(assign).collect();
    assert_eq!(items.len(), 256, "the fleet has enough jobs");
    Command::AssignJobs { items }
}

fn measure<T>(criterion: &mut Criterion, name: &str, value: &T)
where
    T: serde::Serialize + serde::de::DeserializeOwned + PartialEq + Debug,
{
    let decoded = |bytes: &[u8]| codec::decode::<T>(bytes);
    let bytes = match codec::encode(value) {
        Ok(bytes) => bytes,
        Err(fault) => panic!("{name}: {fault}"),
    };
    assert!(
        decoded(&bytes).is_ok_and(|again| again == *value),
        "{name} is unchanged after encoding and decoding"
    );
    let mut group = criterion.benchmark_group(format!("codec/{name}"));
    group.throughput(Throughput::Bytes(bytes.len() as u64));
    group.bench_function("encode", |b| b.iter(|| codec::encode(black_box(value))));
    group.bench_function("decode", |b| b.iter(|| decoded(black_box(&bytes))));
    group.finish();
}
