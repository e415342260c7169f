//! The progress of the last run, in a file that outlasts the agent and the boot.

use crate::host_files::load;
use serde::{Deserialize, Serialize};
use std::{collections::BTreeSet, io, path::Path};
use storage::Replacement;

const FILE: &str = "operation.json";

/// The end of a run, with its text.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum OperationResult {
    Succeeded(String),
    Failed(String),
    Skipped(String),
}

/// Other releases read it too, so fields are optional and unknown ones ignored.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct OperationJournal {
    pub(super) id: u64,
    pub(super) has_begun: bool,
    /// Whether the updates are installed.
    pub(super) is_updated: bool,
    /// The updates that were available before; `None` if the check has failed.
    pub(super) listed: Option<Vec<String>>,
    /// Whether an earlier run has installed a system that has not booted yet.
    pub(super) inherits_trial: bool,
    /// The kernels that were installed before.
    pub(super) kernels: Option<BTreeSet<String>>,
    /// The boot in which a reboot was asked for.
    pub(super) boot_id: Option<String>,
    /// Reboots that were asked for.
    pub(super) reboots: u32,
    /// The jobs that were not ready before.
    pub(super) unready: BTreeSet<String>,
    /// The start of the limits of the idle probes, while the run waits for them.
    pub(super) asks_since: Option<u64>,
    /// The time that earlier steps have waited for them, in ms.
    pub(super) deferred_ms: u64,
    /// The application that was still busy at its limit.
    pub(super) overdue: Option<String>,
    /// Whether the trial of a configuration has begun.
    pub(super) has_tried: bool,
    pub(super) ending: Option<OperationResult>,
}

impl OperationJournal {
    /// The journal of a run; an empty one if the file is of another.
    pub(super) fn of(data: &Path, id: u64) -> Self {
        Self::last(data).filter(|found| found.id == id).unwrap_or(Self { id, ..Self::default() })
    }

    /// The journal of the last run.
    pub(super) fn last(data: &Path) -> Option<Self> {
        load(&data.join(FILE)).ok()
    }

    pub(super) fn save(&self, data: &Path) -> io::Result<()> {
        replace(&data.join(FILE), &serde_json::to_vec(self)?)
    }
}

/// Replaces a file as a whole, also across a loss of power.
pub(super) fn replace(path: &Path, bytes: &[u8]) -> io::Result<()> {
    Replacement::via(path.with_extension("new"), path, 0o666)?.with(bytes)?.commit()
}
