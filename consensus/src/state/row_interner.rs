//! Decodes rows, and shares the values that many of them have in common.
//!
//! Nearly all of a million jobs have the same tenant, deployment, cluster, application and workload
//! as the job before, and one of a few thousand hosts. So a job is decoded field by field. If the
//! bytes of a field were decoded before, the existing value is shared. Other rows are decoded as a
//! whole.

use model::{
    Assignment, Job, JobKey, Key, Name, Placement, Revision, Row, ScheduledState, Timestamp, Uid,
    Workload,
};
use serde::de::DeserializeOwned;
use std::{
    collections::{BTreeMap, VecDeque},
    sync::Arc,
};
use storage::{
    Fault,
    codec::{self, Reader},
};

/// The encoded variant of jobs, in both [`Key`] and [`Row`].
const JOB: &[u8] = &[7];
/// Remembered workloads. One deployment and its rollout rarely need more.
const WORKLOADS_MAX: usize = 16;
/// Remembered hosts.
const HOSTS_MAX: usize = 100_000;

/// Decodes rows and remembers their values.
#[derive(Default)]
pub(crate) struct RowInterner {
    tenant: Interned<Name>,
    deployment: Interned<Name>,
    cluster: Interned<Name>,
    application: Interned<Name>,
    hosts: BTreeMap<Box<str>, Name>,
    /// Newest first.
    workloads: VecDeque<Interned<Arc<Workload>>>,
}

/// The last decoded value, and its bytes at the feature level of their row.
struct Interned<T> {
    level: u32,
    bytes: Vec<u8>,
    value: Option<T>,
}

impl<T> Default for Interned<T> {
    fn default() -> Self {
        Self { level: 0, bytes: Vec::new(), value: None }
    }
}

impl<T: Clone + DeserializeOwned> Interned<T> {
    /// The remembered value, if its bytes come next in `reader`.
    fn pass(&self, reader: &mut Reader<'_>) -> Option<T> {
        let value = self.value.as_ref().filter(|_| self.level == reader.level())?;
        reader.passes(&self.bytes).then(|| value.clone())
    }

    /// Decodes the next value.
    fn read(reader: &mut Reader<'_>) -> Result<(Self, T), Fault> {
        let before = reader.rest();
        let value: T = reader.read()?;
        let (bytes, _) = before.split_at(before.len() - reader.rest().len());
        let interned =
            Self { level: reader.level(), bytes: bytes.to_vec(), value: Some(value.clone()) };
        Ok((interned, value))
    }

    fn next(&mut self, reader: &mut Reader<'_>) -> Result<T, Fault> {
        if let Some(value) = self.pass(reader) {
            return Ok(value);
        }
        let (last, value) = Self::read(reader)?;
        *self = last;
        Ok(value)
    }
}

impl RowInterner {
    /// Decodes a row whose key and value were encoded separately.
    pub(crate) fn apart(&mut self, key: &[u8], row: &[u8]) -> Result<(Key, Row), Fault> {
        let (mut at, mut value) = (Reader::new(key)?, Reader::new(row)?);
        if !(at.passes(JOB) && value.passes(JOB)) {
            return Ok((codec::decode(key)?, codec::decode(row)?));
        }
        let (key, job) = (self.key(&mut at)?, self.job(&mut value)?);
        at.end()?;
        value.end()?;
        Ok((Key::Job(key), Row::Job(job)))
    }

    /// Decodes a row that was encoded together with its key.
    pub(crate) fn pair(&mut self, pair: &[u8]) -> Result<(Key, Row), Fault> {
        let mut reader = Reader::new(pair)?;
        if !reader.passes(JOB) {
            return codec::decode(pair);
        }
        let key = Key::Job(self.key(&mut reader)?);
        let row =
            if reader.passes(JOB) { Row::Job(self.job(&mut reader)?) } else { reader.read()? };
        reader.end()?;
        Ok((key, row))
    }

    fn key(&mut self, reader: &mut Reader<'_>) -> Result<JobKey, Fault> {
        Ok(JobKey {
            tenant: self.tenant.next(reader)?,
            deployment: self.deployment.next(reader)?,
            cluster: self.cluster.next(reader)?,
            application: self.application.next(reader)?,
            slot: reader.read()?,
        })
    }

    fn job(&mut self, reader: &mut Reader<'_>) -> Result<Arc<Job>, Fault> {
        let (uid, revision, created_at, active): (Uid, Revision, Timestamp, bool) =
            reader.read()?;
        let workload = self.workload(reader)?;
        let count: u64 = reader.read()?;
        // The count may be damaged: do not allocate for it.
        let mut placements = Vec::with_capacity(count.min(4) as usize);
        for _ in 0..count {
            placements.push(self.placement(reader)?);
        }
        let (trouble, due_at, progress_since, data_on, last_exec, held) = reader.read()?;
        Ok(Arc::new(Job {
            uid,
            revision,
            created_at,
            active,
            workload,
            placements,
            trouble,
            due_at,
            progress_since,
            data_on,
            last_exec,
            held,
            progress_deadline_ms: reader.read()?,
            failures: reader.read()?,
            ran_until: reader.read()?,
        }))
    }

    fn placement(&mut self, reader: &mut Reader<'_>) -> Result<Placement, Fault> {
        let assignment: Assignment = reader.read()?;
        let host = self.host(reader)?;
        let active = reader.read()?;
        let workload = self.workload(reader)?;
        let (revision, ports, ending, current, previous, unconfirmed, restarted) = reader.read()?;
        let scheduled = ScheduledState { active, workload, revision, ports, ending };
        Ok(Placement {
            assignment,
            host,
            scheduled,
            current,
            previous,
            unconfirmed,
            restarted,
            standby: reader.read()?,
            first_partitions: reader.read()?,
        })
    }

    fn host(&mut self, reader: &mut Reader<'_>) -> Result<Name, Fault> {
        let mut behind = reader.clone();
        let text: &str = behind.read()?;
        if let Some(host) = self.hosts.get(text) {
            *reader = behind;
            return Ok(host.clone());
        }
        let host: Name = reader.read()?;
        if self.hosts.len() < HOSTS_MAX {
            self.hosts.insert(text.into(), host.clone());
        }
        Ok(host)
    }

    fn workload(&mut self, reader: &mut Reader<'_>) -> Result<Arc<Workload>, Fault> {
        if let Some(known) = self.workloads.iter().find_map(|last| last.pass(reader)) {
            return Ok(known);
        }
        let (last, workload) = Interned::read(reader)?;
        self.workloads.truncate(WORKLOADS_MAX - 1);
        self.workloads.push_front(last);
        Ok(workload)
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;
    use model::{
        Caller, CurrentState, Digest, DriverKind, ExecRecord, JobError, JobProblem, OnDisconnect,
        Phase, ReportNumber, Resources, Slot, Stamp, State, Value,
    };

    fn name(text: &str) -> Name {
        Name::new(text).unwrap()
    }

    fn workload(number: u64) -> Workload {
        Workload {
            spec_revision: Revision(number),
            version: format!("1.{number}"),
            driver: DriverKind::Wasm,
            num_partitions: 300,
            image: Digest([number as u8; 32]),
            limits: Resources { cpu_millis: 100, memory_bytes: number << 40 },
            on_disconnect: OnDisconnect::Stop,
            stop_grace_ms: 10_000,
            env: [("A".to_owned(), Value::Literal("b".repeat(number as usize)))].into(),
            zones: vec![name("east"), name("west")],
            serving: Default::default(),
            process: Default::default(),
        }
    }

    fn placement(number: u64) -> Placement {
        let error = JobError {
            reason: "OOM".to_owned(),
            text: String::new(),
            retryable: number.is_multiple_of(2),
            attempt: number as u32,
        };
        let current = CurrentState {
            phase: Phase::Failing,
            spec_revision: Revision(number),
            image: Digest([9; 32]),
            order: Revision(number + 1),
            number: ReportNumber { session: 3, item: 70_000 },
            since: Timestamp(1 << 40),
            restarts: 2,
            stable: number.is_multiple_of(3),
            data_left_behind: true,
            still_ready: false.into(),
            ready_on_other_ports: false.into(),
            download: None.into(),
            completed: false.into(),
            error: number.is_multiple_of(2).then(|| Box::new(error)),
        };
        Placement {
            assignment: Assignment(number * 1_000),
            host: name(&format!("edge-with-a-long-name-{}", number % 5)),
            scheduled: ScheduledState {
                active: number.is_multiple_of(2),
                // Often different from the workload of the job.
                workload: Arc::new(workload(number / 3)),
                revision: Revision(number),
                ports: Default::default(),
                ending: Default::default(),
            },
            previous: Default::default(),
            unconfirmed: Default::default(),
            restarted: Default::default(),
            standby: Default::default(),
            first_partitions: Default::default(),
            current: (!number.is_multiple_of(4)).then_some(current),
        }
    }

    /// Jobs that differ in every field that can differ.
    pub(crate) fn row(number: u64) -> (Key, Row) {
        let trouble = JobProblem {
            reason: "UNSCHEDULABLE".to_owned(),
            text: "none".to_owned(),
            since: Timestamp(number),
            attempt: 1,
            next_retry_at: number.is_multiple_of(4).then_some(Timestamp(8)),
        };
        let slot = match number % 3 {
            0 => Slot::Partition(number as u32 * 100),
            1 => Slot::Run(number),
            _ => Slot::Host(name(&format!("edge-{number}"))),
        };
        let key = JobKey {
            tenant: name(if number < 50 { "acme" } else { "acme-2" }),
            deployment: name(&format!("shop-with-a-long-name-{}", number / 20)),
            cluster: name(&format!("store-{}", number / 10 % 2)),
            application: name(if number.is_multiple_of(2) { "web" } else { "db" }),
            slot,
        };
        let command = ExecRecord {
            at: Timestamp(number),
            by: "operator:ann".into(),
            host: name("edge-4"),
            command: "sh".into(),
        };
        let held = model::HeldUpdate { spec_revision: Revision(number), text: "no room".into() };
        let job = Job {
            uid: Uid { revision: Revision(number), ordinal: 1 },
            revision: Revision(number << 30),
            created_at: Timestamp(5),
            active: number.is_multiple_of(2),
            workload: Arc::new(workload(number / 7)),
            placements: (0..number % 3).map(|copy| placement(number + copy)).collect(),
            trouble: number.is_multiple_of(5).then(|| Box::new(trouble)),
            due_at: number.is_multiple_of(2).then_some(Timestamp(number)),
            progress_since: Timestamp(7),
            data_on: number.is_multiple_of(3).then(|| name("edge-4")),
            last_exec: number.is_multiple_of(4).then(|| Box::new(command)).into(),
            held: number.is_multiple_of(6).then(|| Box::new(held)).into(),
            progress_deadline_ms: number.is_multiple_of(7).then_some(30_000).into(),
            failures: number.is_multiple_of(9).then(Box::default).into(),
            ran_until: number.is_multiple_of(11).then_some(Timestamp(9)).into(),
        };
        (Key::Job(key), Row::Job(Arc::new(job)))
    }

    /// A row that is not a job.
    fn other() -> (Key, Row) {
        let mut state = State::default();
        let (time, caller) = (Timestamp(1), Caller::System);
        let stamp = Stamp { time, feature_level: 1, caller, request_id: None };
        state.apply(&stamp, &crate::tests::test_cluster::tenant("acme"));
        state.rows().next().unwrap()
    }

    #[test]
    fn interned_rows_equal_rows_decoded_one_by_one() {
        let (mut apart, mut pairs) = (RowInterner::default(), RowInterner::default());
        for row in (0..100).map(row).chain([other()]).chain((50..60).map(row)) {
            let (key, value) = (codec::encode(&row.0).unwrap(), codec::encode(&row.1).unwrap());
            let pair = codec::encode(&row).unwrap();
            assert_eq!(codec::decode::<(Key, Row)>(&pair).unwrap(), row);
            assert_eq!(apart.apart(&key, &value).unwrap(), row);
            assert_eq!(pairs.pair(&pair).unwrap(), row);
        }
    }

    #[test]
    fn equal_values_share_memory() {
        let mut rows = RowInterner::default();
        let mut read = |number| match rows.pair(&codec::encode(&row(number)).unwrap()).unwrap() {
            (Key::Job(key), Row::Job(job)) => (key, job),
            other => panic!("{other:?}"),
        };
        let ((one, first), (two, second)) = (read(2), read(5));
        // Short names have no memory to share.
        assert!(std::ptr::eq(one.deployment.as_str(), two.deployment.as_str()));
        assert!(Arc::ptr_eq(&first.workload, &second.workload));
        assert!(Arc::ptr_eq(&first.workload, &first.placements[0].scheduled.workload));
        let (host, again) = (&first.placements[1].host, &read(8).1.placements[0].host);
        assert!(std::ptr::eq(host.as_str(), again.as_str()), "{host} {again}");
    }

    #[test]
    fn damaged_rows_are_rejected() {
        let (key, value) = row(5);
        let (key, value) = (codec::encode(&key).unwrap(), codec::encode(&value).unwrap());
        for end in 0..value.len() {
            assert!(RowInterner::default().apart(&key, &value[..end]).is_err(), "{end} bytes");
        }
        for end in 0..key.len() {
            assert!(RowInterner::default().apart(&key[..end], &value).is_err(), "{end} bytes");
        }
        let longer = [&value[..], &[0]].concat();
        assert!(RowInterner::default().apart(&key, &longer).is_err());
    }
}
