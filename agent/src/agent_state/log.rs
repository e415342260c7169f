//! The state file: synced records, rewritten when the file has grown.

use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use storage::codec::{Versioned, decode_latest, encode};
use storage::disk::simulated::SimulatedDisk;
use storage::record_file::{RecordFile, RecordFileConfig};
use storage::{Disk, Fault};

use super::update_file::UpdateFile;
use super::{AgentState, StateRecord};
use crate::config::AgentStateConfig;
use crate::host_files::reserve::{DiskReserve, Need, Shortage};

/// Format of a record on disk. Append versions, never change one.
#[derive(Serialize, Deserialize)]
enum Stored {
    /// The first version.
    V1(StateRecord),
}

impl Versioned for Stored {
    type Latest = StateRecord;

    fn upgrade(self) -> StateRecord {
        match self {
            Self::V1(record) => record,
        }
    }
}

/// The persisted state with its file. Everything in `state` is on disk.
pub struct AgentStateLog<D: Disk> {
    file: RecordFile<D>,
    updates: UpdateFile<D>,
    state: AgentState,
    config: AgentStateConfig,
    rewritten_bytes: u64,
    /// Makes room when a write finds the disk full.
    pub(crate) reserve: Option<Arc<DiskReserve>>,
}

impl<D: Disk> AgentStateLog<D> {
    /// Opens or creates the file and replays it. Its directory must exist.
    ///
    /// # Errors
    /// A [`Fault`] when the disk fails or an acknowledged record is damaged.
    pub async fn open(disk: D, path: &Path, config: AgentStateConfig) -> Result<Self, Fault> {
        let bounds = RecordFileConfig::default();
        let (file, values) = RecordFile::open(disk.clone(), path, bounds).await?;
        let mut state = AgentState::new(config.bounds);
        for value in &values {
            state.apply(&decode_latest::<Stored>(value)?);
        }
        let updates = Box::pin(UpdateFile::open(disk, path, &mut state)).await?;
        state.wake();
        state.set_disk_full(file.is_disk_full());
        let rewritten_bytes = 0;
        Ok(Self { file, updates, state, config, rewritten_bytes, reserve: None })
    }

    /// Like [`AgentStateLog::open`], but renames a damaged file to `memory.damaged` and begins with
    /// an empty state. Control sends all orders again, and jobs that run are found by their guards.
    ///
    /// # Errors
    /// A [`Fault`] when the disk fails.
    pub async fn open_or_replace(
        disk: D,
        path: &Path,
        config: AgentStateConfig,
    ) -> Result<Self, Fault> {
        let fault = match Self::open(disk.clone(), path, config.clone()).await {
            Err(fault @ Fault::Corrupt { .. }) => fault,
            opened => return opened,
        };
        let aside = path.with_extension("damaged");
        let damaged = aside.display();
        tracing::error!(%fault, %damaged, "the agent's state is lost: waiting for orders from the control plane");
        disk.rename(path, &aside).await?;
        Self::open(disk, path, config).await
    }

    /// The current state.
    pub fn state(&self) -> &AgentState {
        &self.state
    }

    /// Writes records with one sync, then applies them. They are durable on return, so the agent may
    /// act on them, unless the disk is full: see [`AgentState::is_disk_full`]. Then each call writes
    /// the whole state again, even without new records.
    ///
    /// # Errors
    /// A [`Fault`] when the disk fails otherwise. The state is unchanged, but the file may hold some
    /// of the records: the agent must stop acting on orders and reopen the log.
    pub async fn remember(&mut self, records: &[StateRecord]) -> Result<(), Fault> {
        let was_full = self.state.is_disk_full();
        if records.is_empty() && !was_full {
            return Ok(());
        }
        let mut written = self.write(records, was_full).await;
        if matches!(written, Err(Fault::Full { .. }))
            && self.reserve.as_ref().is_some_and(|reserve| reserve.release(Need::State))
        {
            written = self.write(records, true).await;
        }
        let is_full = match written {
            Err(Fault::Full { .. }) => true,
            written => written.map(|()| false)?,
        };
        match (was_full, is_full) {
            (false, true) => {
                tracing::error!("the disk is full: running jobs continue, and new ones wait")
            }
            (true, false) => tracing::info!("the disk has free space again"),
            _ => {}
        }
        self.state.set_disk_full(is_full);
        for record in records {
            self.state.apply(record);
        }
        Ok(())
    }

    /// Updates [`AgentState::is_on_reserve`].
    pub(crate) fn follow_reserve(&mut self) {
        self.state.set_on_reserve(self.shortage() == Shortage::All);
    }

    pub(crate) fn shortage(&self) -> Shortage {
        self.reserve.as_ref().map_or(Shortage::Nobody, |reserve| reserve.shortage())
    }

    async fn write(&mut self, records: &[StateRecord], has_gap: bool) -> Result<(), Fault> {
        Box::pin(self.updates.write(records)).await?;
        let bytes_max = self.config.rewrite_at_bytes.max(2 * self.rewritten_bytes);
        if has_gap || self.file.bytes() > bytes_max {
            self.file.rewrite(encoded(&self.state.records())?).await?;
            self.rewritten_bytes = self.file.bytes();
        }
        let values = encoded(records)?;
        if values.is_empty() { Ok(()) } else { self.file.append_all(values).await }
    }
}

/// The last report of each job that should run, from an agent's folder. The agent may be running.
pub async fn last_reports(data: &Path) -> Option<Vec<model::Report>> {
    // Opening the file repairs its end, so a copy in memory is opened instead.
    let (copy, path) = (SimulatedDisk::new(Default::default()), Path::new("/memory"));
    copy.replace_file(path, std::fs::read(data.join("memory")).ok()?.into()).await.ok()?;
    let log = AgentStateLog::open(copy, path, AgentStateConfig::default()).await.ok()?;
    let jobs = log.state.jobs().filter(|(_, job)| job.running_order().is_some());
    Some(jobs.filter_map(|(_, job)| job.reported.clone()).collect())
}

fn encoded(records: &[StateRecord]) -> Result<Vec<Bytes>, Fault> {
    let stored = |record: &StateRecord| {
        encode(&Stored::V1(without_download(record.clone()))).map(Bytes::from)
    };
    records
        .iter()
        .filter(|record| !matches!(record, StateRecord::Update { .. }))
        .map(stored)
        .collect()
}

/// The figures of a download would keep the previous release from reading the file, and a failed upgrade returns to it.
fn without_download(mut record: StateRecord) -> StateRecord {
    let report = match &mut record {
        StateRecord::Reported { report } | StateRecord::Unsent { report, .. } => Some(report),
        StateRecord::Job { job, .. } => job.reported.as_mut(),
        _ => None,
    };
    if let Some(report) = report {
        report.download.0 = None;
    }
    record
}

#[cfg(test)]
mod tests {
    use crate::agent_state::SavedJob;
    use model::{JobKey, Revision};
    use storage::disk::real::{RealDisk, RealDiskConfig};
    use storage::disk::simulated::SimulatedDiskConfig;

    use super::*;

    /// The state file of an agent of the first release, with three running jobs.
    const RELEASED: &[u8] = include_bytes!("../../../tests/fixtures/7a9f804/agent-memory");

    #[tokio::test]
    async fn download_does_not_raise_the_format_of_the_file() {
        let folder = tempfile::tempdir().unwrap();
        std::fs::write(folder.path().join("memory"), RELEASED).unwrap();
        let mut report = last_reports(folder.path()).await.unwrap().remove(0);
        let plain = encoded(&[StateRecord::Reported { report: report.clone() }]).unwrap();
        report.download.0 = Some(Box::default());
        assert_eq!(encoded(&[StateRecord::Reported { report }]).unwrap(), plain);
    }

    #[tokio::test]
    async fn state_file_of_the_first_release_is_read() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("memory");
        std::fs::write(&path, RELEASED).unwrap();
        assert_eq!(last_reports(folder.path()).await.unwrap().len(), 3);
        let disk = RealDisk::start(&RealDiskConfig::default()).unwrap();
        let log = AgentStateLog::open(disk, &path, AgentStateConfig::default()).await.unwrap();
        let running = |(key, job): (&JobKey, &SavedJob)| {
            let launch = job.launch.as_ref().filter(|launch| !launch.ended)?;
            let partitions = launch.workload.num_partitions;
            Some(format!("{} {} of {partitions}", key.application, key.slot))
        };
        let running: Vec<_> = log.state().jobs().filter_map(running).collect();
        assert_eq!(running, ["ticker-exec 1 of 2", "ticker-wasm 1 of 6", "ticker-wasm 4 of 6"]);
    }

    /// An upgrade of the agent that fails brings back a release that knows no updates.
    #[tokio::test]
    async fn updates_are_stored_outside_the_state_file() {
        let (disk, path) =
            (SimulatedDisk::new(SimulatedDiskConfig::default()), Path::new("/memory"));
        disk.replace_file(path, Bytes::from_static(RELEASED)).await.unwrap();
        let open = || AgentStateLog::open(disk.clone(), path, AgentStateConfig::default());
        let mut log = open().await.unwrap();
        let (bytes, key) = (log.file.bytes(), log.state().jobs().next().unwrap().0.clone());
        let mut update = crate::agent_state::JobUpdate::default();
        update.rules.standby = true;
        log.remember(&[update.clone().record(&key)]).await.unwrap();
        assert_eq!(log.file.bytes(), bytes);
        assert_eq!(open().await.unwrap().state().job(&key).unwrap().update, update);
    }

    #[tokio::test]
    async fn full_disk_keeps_records_in_memory_until_there_is_room() {
        let disk = SimulatedDisk::new(SimulatedDiskConfig::default());
        let path = Path::new("/memory");
        let open = || AgentStateLog::open(disk.clone(), path, AgentStateConfig::default());
        let heard = |revision| StateRecord::OrdersReceived { revision: Revision(revision) };
        let mut log = open().await.unwrap();
        log.remember(&[heard(1)]).await.unwrap();
        disk.configure(SimulatedDiskConfig { capacity_bytes: Some(0), ..Default::default() });
        log.remember(&[heard(2)]).await.unwrap();
        assert_eq!(
            (log.state().orders_revision(), log.state().is_disk_full()),
            (Revision(2), true)
        );
        log.remember(&[]).await.unwrap();
        let started_anew = open().await.unwrap();
        assert_eq!(started_anew.state().orders_revision(), Revision(1), "the agent still starts");
        disk.configure(SimulatedDiskConfig::default());
        log.remember(&[]).await.unwrap();
        assert!(!log.state().is_disk_full());
        assert_eq!(open().await.unwrap().state(), log.state());
    }

    #[tokio::test]
    async fn damaged_state_file_is_set_aside() {
        let disk = SimulatedDisk::new(SimulatedDiskConfig::default());
        let path = Path::new("/memory");
        let config = AgentStateConfig::default;
        disk.replace_file(path, Bytes::from(vec![0; 4_096])).await.unwrap();
        assert!(AgentStateLog::open(disk.clone(), path, config()).await.is_err());
        let log = AgentStateLog::open_or_replace(disk.clone(), path, config()).await.unwrap();
        assert_eq!(log.state().orders_revision(), Revision(0));
        assert!(disk.exists(Path::new("/memory.damaged")).await.unwrap());
    }
}
