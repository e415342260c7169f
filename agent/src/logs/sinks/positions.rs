//! How far a sink has confirmed each log.
//!
//! After each batch the positions overwrite a file in the page cache, which outlives the agent and is valid only in this
//! boot. From time to time they go to a second file that outlives a power cut. That spares flash memory, and the worst
//! case is that lines are sent twice.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File, OpenOptions};
use std::io::{self, Write};
use std::path::{Path, PathBuf};

use guard::files::{read_json, write_json, write_json_volatile};
use guard::logs::stem;
use model::{JobKey, Name};
use serde::{Deserialize, Serialize};

use super::label::{LogLabel, Offset, STREAMS};
use crate::host::naming::{
    self, FORMER_LOGS, FORMER_POD_LOGS, JOBS, LOG_LABEL, LOG_SINKS, POD_LOGS, SENT,
};
use crate::host_files::load;

/// The state of a log for one sink.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum LogState {
    /// It may have unsent lines.
    Open,
    /// Its job is gone, and all lines are sent.
    Sent,
    /// It was deleted while it was open, and the sink has not been told.
    Lost,
}

/// The progress in one log.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Cursor {
    pub(super) key: JobKey,
    /// The first unsent byte of each stream.
    pub(super) at: [Offset; 2],
    pub(super) state: LogState,
    /// The name of the folder, for the log of a pod.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) pod_folder: Option<String>,
    /// The time of the last line that the sink has confirmed.
    #[serde(default)]
    pub(super) sent_ms: u64,
}

/// The progress of one sink.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Positions {
    /// The deployments of the sink for which `logs` was filled; `None` for a new sink.
    pub(super) deployments: Option<BTreeSet<Name>>,
    /// By the id in their labels.
    pub(super) logs: BTreeMap<String, Cursor>,
    /// Lines that the sink has rejected, and not been told about.
    pub(super) rejected: u64,
}

impl Positions {
    /// Whether the sink may lack lines of a former log.
    pub(super) fn awaits(&self, log: &LogLabel) -> bool {
        let wanted = self.deployments.as_ref().filter(|names| !names.is_empty());
        wanted.is_none_or(|names| names.contains(&log.key.deployment))
            && self.logs.get(&log.id).is_none_or(|cursor| cursor.state != LogState::Sent)
    }
}

/// The files of one sink.
pub(super) struct PositionFiles {
    data: PathBuf,
    sink_id: String,
    boot_id: String,
}

impl PositionFiles {
    pub(super) fn new(data: &Path, sink_id: &str, boot_id: &str) -> Self {
        Self { data: data.to_owned(), sink_id: sink_id.to_owned(), boot_id: boot_id.to_owned() }
    }

    fn path(&self, ending: &str) -> PathBuf {
        self.data.join(LOG_SINKS).join(format!("{}.{ending}", self.sink_id))
    }

    /// The newest valid positions. Without any, the sink begins anew.
    pub(super) fn load(&self) -> Positions {
        let recent = read_json::<(String, Positions)>(&self.path("recent")).ok();
        match recent {
            Some((boot_id, positions)) if boot_id == self.boot_id => positions,
            _ => load(&self.path("json")).unwrap_or_default(),
        }
    }

    /// Keeps the positions for this boot. It writes in place, which usually works on a full disk.
    pub(super) fn note(&self, positions: &Positions) -> io::Result<()> {
        fs::create_dir_all(self.data.join(LOG_SINKS))?;
        let text = serde_json::to_vec(&(&self.boot_id, positions))?;
        let path = self.path("recent");
        let mut file = OpenOptions::new().create(true).write(true).truncate(false).open(path)?;
        file.write_all(&text)?;
        file.set_len(text.len() as u64)
    }

    /// The times of [`note_sent`](Self::note_sent), by the folders of pods.
    pub(super) fn load_sent(&self) -> BTreeMap<String, u64> {
        read_json(&self.path(SENT)).unwrap_or_default()
    }

    /// Keeps the progress in the logs of pods for an agent in a new pod, which copies them anew.
    pub(super) fn note_sent(&self, positions: &Positions) -> io::Result<()> {
        let open = positions.logs.values().filter(|cursor| cursor.state == LogState::Open);
        let times = open.filter_map(|cursor| Some((cursor.pod_folder.as_ref()?, cursor.sent_ms)));
        write_json_volatile(&self.path(SENT), &BTreeMap::from_iter(times))
    }

    /// Keeps the positions beyond a power cut.
    pub(super) fn sync(&self, positions: &Positions) -> io::Result<()> {
        // Guards do not sync. A power cut could shorten a log, and its next lines would lie before the position.
        for cursor in positions.logs.values().filter(|cursor| cursor.state == LogState::Open) {
            let Some(job) = naming::job_id(&cursor.key) else { continue };
            let names =
                [0, 1].map(|at: usize| format!("{}.{}", stem(STREAMS[at]), cursor.at[at].0));
            let own = cursor.pod_folder.as_deref().unwrap_or(job.as_str());
            for folder in [JOBS, FORMER_LOGS, POD_LOGS, FORMER_POD_LOGS] {
                let dir = self.data.join(folder).join(own);
                for name in names.iter().map(String::as_str).chain([LOG_LABEL]) {
                    if let Ok(file) = File::open(dir.join(name)) {
                        file.sync_data()?;
                    }
                }
            }
        }
        write_json(&self.path("json"), positions)
    }
}
