//! The figures of hosts and jobs, and their sums: pure functions of records and the state.

use super::{
    UsageRecord,
    record::{MINUTE_MS, fill_gaps},
};
use api::{
    convert::{time_to_proto, usage::unix_ms},
    usage::{JOB_MEMORY_UNIT_BYTES, job_id},
    v1,
};
use model::{Contact, Host, Job, JobKey, Name, Phase, Placement, State, Timestamp};
use std::{cmp::Reverse, collections::BTreeMap, sync::Arc};

/// Figures are stale when this many summaries are overdue.
const MISSED_MAX: u64 = 3;
const METERED_INTERVAL_MS: u64 = 10 * MINUTE_MS;

/// The newest record of each host of a tenant.
#[derive(Default)]
pub struct TenantUsage {
    records: BTreeMap<Name, UsageRecord>,
    now: Timestamp,
}

impl TenantUsage {
    /// Merges the records of several nodes, without those of deleted hosts.
    pub fn merge(state: &State, tenant: &Name, now: Timestamp, mut all: Vec<UsageRecord>) -> Self {
        // A later session begins with a later revision, so the clocks of the nodes need not agree.
        all.sort_by_key(|record| Reverse((record.revision, record.time_ms)));
        let mut records = BTreeMap::<Name, UsageRecord>::new();
        for record in all {
            let Ok(name) = Name::new(record.host.as_str()) else { continue };
            if state.host(tenant, &name).is_none_or(|host| host.meta.uid.to_string() != record.uid)
            {
                continue;
            }
            if let Some(newer) = records.get_mut(&name) {
                fill_gaps(Arc::make_mut(newer), &record);
            } else {
                records.insert(name, record);
            }
        }
        Self { records, now }
    }

    pub(super) fn hosts(&self) -> impl Iterator<Item = &Name> {
        self.records.keys()
    }

    pub fn record(&self, host: &Name) -> Option<&v1::HostUsage> {
        self.records.get(host).map(|record| &**record)
    }

    /// The figures of a host, without its last hour.
    pub fn of_host(&self, host: &Host) -> Option<v1::UsageFigures> {
        let record = self.record(&host.meta.name)?;
        let summary = record.summary.as_ref()?;
        let figures = v1::UsageFigures {
            cpu_millicores: summary.cpu_millicores.map(u64::from),
            cpu_capacity_millicores: positive(u64::from(host.facts.cpu_count) * 1_000),
            memory_bytes: summary.memory_kib.map(|kib| kib.saturating_mul(1024)),
            memory_capacity_bytes: positive(host.facts.memory_bytes),
            disk: summary.disk,
            ..self.dated(host, record)
        };
        Some(figures).filter(has_value)
    }

    /// Adds the last hour to the figures of a host.
    pub fn add_recent(&self, row: &mut v1::FleetRow) {
        let record = Name::new(row.name.as_str()).ok().and_then(|host| self.record(&host));
        if let (Some(figures), Some(record)) = (&mut row.usage, record) {
            figures.recent_cpu_millicores.clone_from(&record.recent_cpu_millicores);
            figures.recent_memory_mib.clone_from(&record.recent_memory_mib);
        }
    }

    /// The figures of a job's copy on `host`.
    pub fn of_copy(&self, host: &Host, key: &JobKey, copy: &Placement) -> Option<v1::UsageFigures> {
        // An older summary describes an earlier copy under the same name.
        let record =
            self.record(&host.meta.name).filter(|own| own.revision >= copy.assignment.0)?;
        let (summary, id) = (record.summary.as_ref()?, job_id(key));
        let index = summary.jobs.iter().position(|job| *job == id)?;
        let value = |values: &[u32]| values.get(index)?.checked_sub(1).map(u64::from);
        let limits = &copy.scheduled.workload.limits;
        let figures = v1::UsageFigures {
            cpu_millicores: value(&summary.job_cpu),
            cpu_capacity_millicores: positive(limits.cpu_millis),
            memory_bytes: value(&summary.job_memory).map(|units| units * JOB_MEMORY_UNIT_BYTES),
            memory_capacity_bytes: positive(limits.memory_bytes),
            ..self.dated(host, record)
        };
        Some(figures).filter(has_value)
    }

    fn dated(&self, host: &Host, record: &v1::HostUsage) -> v1::UsageFigures {
        let usual = if *host.metered { METERED_INTERVAL_MS } else { MINUTE_MS };
        let age_max = record.interval_ms.max(usual).saturating_mul(MISSED_MAX);
        let time = Timestamp(record.time_ms);
        let is_connected = matches!(host.contact, Contact::Connected { .. });
        v1::UsageFigures {
            time: time_to_proto(time),
            is_stale: !is_connected || self.now.since_ms(time) > age_max,
            ..Default::default()
        }
    }
}

/// The copies of a job that may have processes, the newest first. A host measures two copies of a job as one.
pub fn running_copies(job: &Job) -> impl Iterator<Item = &Placement> {
    fn may_run(copy: &Placement) -> bool {
        matches!(
            copy.current.as_ref().map(|current| current.phase),
            Some(Phase::Starting | Phase::Running | Phase::Stopping | Phase::Failing)
        )
    }
    job.placements.iter().enumerate().rev().filter_map(move |(index, copy)| {
        let mut newer = job.placements.iter().skip(index + 1);
        let is_repeated = newer.any(|other| other.host == copy.host && may_run(other));
        (may_run(copy) && !is_repeated).then_some(copy)
    })
}

fn positive(value: u64) -> Option<u64> {
    (value > 0).then_some(value)
}

fn has_value(figures: &v1::UsageFigures) -> bool {
    figures.cpu_millicores.is_some() || figures.memory_bytes.is_some() || figures.disk.is_some()
}

/// The sum of the figures of hosts or copies.
#[derive(Default)]
pub struct UsageSum(v1::UsageFigures);

impl UsageSum {
    /// Adds a part, or counts it as unknown.
    pub fn add(&mut self, part: Option<v1::UsageFigures>) {
        let sum = &mut self.0;
        let part = part.filter(|part| !part.is_stale).unwrap_or_default();
        if part.cpu_millicores.is_none() || part.memory_bytes.is_none() {
            sum.unknown_parts = sum.unknown_parts.saturating_add(1);
        }
        add_value(
            (&mut sum.cpu_millicores, &mut sum.cpu_capacity_millicores),
            (part.cpu_millicores, part.cpu_capacity_millicores),
        );
        add_value(
            (&mut sum.memory_bytes, &mut sum.memory_capacity_bytes),
            (part.memory_bytes, part.memory_capacity_bytes),
        );
        sum.disk = sum.disk.into_iter().chain(part.disk).max_by_key(|disk| disk.percent);
        sum.time = sum.time.into_iter().chain(part.time).min_by_key(|time| unix_ms(Some(*time)));
    }

    /// `None` if no part is known.
    pub fn finish(self) -> Option<v1::UsageFigures> {
        Some(self.0).filter(has_value)
    }
}

/// The capacity is that of the known parts, and unset if one of them has no limit.
fn add_value(
    (sum, sum_capacity): (&mut Option<u64>, &mut Option<u64>),
    (value, capacity): (Option<u64>, Option<u64>),
) {
    let Some(value) = value else { return };
    let so_far = if sum.is_some() { *sum_capacity } else { Some(0) };
    *sum_capacity = so_far.zip(capacity).map(|(so_far, more)| so_far.saturating_add(more));
    *sum = Some(sum.unwrap_or(0).saturating_add(value));
}
