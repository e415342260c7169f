//! The file with the [`JobUpdate`]s, beside the state file.
//!
//! It is separate so that the previous release can still read the state after a failed upgrade of the agent. It is written
//! first, so no order is on disk without its rules, and no start without its stage.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use model::JobKey;
use storage::{Disk, Fault, codec};

use super::{AgentState, Backoff, JobUpdate, StateRecord};

const BYTES_MAX: u64 = 64 << 20;

pub(super) struct UpdateFile<D: Disk> {
    disk: D,
    path: PathBuf,
    /// Those that differ from the default.
    updates: BTreeMap<JobKey, JobUpdate>,
    is_saved: bool,
}

impl<D: Disk> UpdateFile<D> {
    /// Adds the stored updates to `state`. A damaged file counts as empty: control sends the rules again.
    pub(super) async fn open(
        disk: D,
        state_path: &Path,
        state: &mut AgentState,
    ) -> Result<Self, Fault> {
        let path = state_path.with_extension("updates");
        let mut updates = BTreeMap::<JobKey, JobUpdate>::new();
        if disk.exists(&path).await? {
            match codec::decode(&disk.read_file(&path, BYTES_MAX).await?) {
                Ok(stored) => updates = stored,
                Err(fault) => tracing::warn!(%fault, "the state of unfinished updates is lost"),
            }
        }
        let stored = updates.len();
        updates.retain(|key, _| state.job(key).is_some());
        for (key, update) in &updates {
            state.apply(&update.clone().record(key));
        }
        Ok(Self { disk, path, is_saved: updates.len() == stored, updates })
    }

    /// Replaces the file if the records change it, or if the last attempt has failed.
    pub(super) async fn write(&mut self, records: &[StateRecord]) -> Result<(), Fault> {
        for record in records {
            let (key, update) = match record {
                StateRecord::Update { key, update } => {
                    (key, JobUpdate { earlier: Backoff::default(), ..(**update).clone() })
                }
                StateRecord::Forgotten { key } => (key, JobUpdate::default()),
                _ => continue,
            };
            self.is_saved &= self.updates.remove(key).unwrap_or_default() == update;
            if update != JobUpdate::default() {
                self.updates.insert(key.clone(), update);
            }
        }
        if !self.is_saved {
            self.disk.replace_file(&self.path, codec::encode(&self.updates)?.into()).await?;
            self.is_saved = true;
        }
        Ok(())
    }
}
