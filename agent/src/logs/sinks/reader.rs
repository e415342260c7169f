//! Finds the logs of this host, and collects the oldest lines that a sink does not have.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::{fs, io};

use model::{JobKey, Name};

use super::SinkOrder;
use super::batch::{Batch, Record, Source};
use super::label::{LogLabel, Offset, end_of};
use super::lines::{LineRules, StoredLog, StreamLines, seek};
use super::positions::{Cursor, LogState, PositionFiles, Positions};
use crate::host::naming::{FORMER_LOGS, FORMER_POD_LOGS, JOBS, POD_LOGS};
use crate::logs::Masks;

/// The many logs of removed jobs are listed in one of this many rounds, unless one of them is known to have lines.
const FORMER_EVERY: u64 = 12;
/// Most deleted logs that wait to be reported.
const LOST_MAX: usize = 1_024;

const LOST: &str =
    "the last lines of this job may be missing: its log was deleted before it was sent";

/// The logs of this host, as one sink reads them.
pub(super) struct LogReader {
    data: PathBuf,
    tenant: Name,
    files: PositionFiles,
    positions: Positions,
    masks: Masks,
    rounds: u64,
    is_unsynced: bool,
    /// By folder: the sink got the older lines from an agent in an earlier pod.
    earlier: BTreeMap<String, u64>,
}

impl LogReader {
    pub(super) fn open(data: &Path, tenant: &Name, files: PositionFiles, masks: Masks) -> Self {
        let (data, tenant, positions) = (data.to_owned(), tenant.clone(), files.load());
        let earlier = if positions.logs.is_empty() { files.load_sent() } else { BTreeMap::new() };
        Self { data, tenant, files, positions, masks, rounds: 0, is_unsynced: true, earlier }
    }

    /// The oldest unsent lines. They come again until [`confirm`](Self::confirm) gets them.
    pub(super) fn next_batch(
        &mut self,
        order: &SinkOrder,
        rules: LineRules,
        bytes_max: usize,
    ) -> io::Result<Batch> {
        let logs = self.discover(order)?;
        let mut batch = Batch::default();
        if self.positions.rejected > 0 {
            batch.push(Record::of_rejected(rules.now_ms, self.positions.rejected), bytes_max);
        }
        let mut streams: Vec<StreamLines<'_>> = Vec::new();
        for log in &logs {
            let cursor = self.positions.logs.get(&log.label.id);
            if let Some(cursor) = cursor.filter(|cursor| cursor.state == LogState::Open) {
                streams.extend([0, 1].map(|at| StreamLines::new(log, at, cursor.at[at])));
            }
        }
        let (mut waiting, mut unfinished, mut failure) = (BTreeSet::new(), BTreeSet::new(), None);
        let mut due: Vec<usize> = (0..streams.len()).collect();
        loop {
            for index in due.drain(..) {
                let log = streams[index].log;
                match streams[index].next_time(rules, &self.masks) {
                    Ok(None) => continue,
                    Ok(Some(time_ms)) => _ = waiting.insert((time_ms, index)),
                    // The job is being removed, or its mask is not known yet. A later round finds its lines.
                    Err(error) if error.kind() == io::ErrorKind::NotFound => {}
                    Err(error) => failure = Some(error),
                }
                unfinished.insert(log.label.id.as_str());
            }
            let Some((_, index)) = waiting.pop_first() else { break };
            let lines = &mut streams[index];
            let Some((record, end)) = lines.take() else { break };
            due.push(index);
            let (label, time_ms) = (&lines.log.label, record.time_ms);
            if let Some(cursor) = self.positions.logs.get_mut(&label.id)
                && let Some(folder) = &cursor.pod_folder
            {
                if self.earlier.get(folder).is_some_and(|sent_ms| time_ms < *sent_ms) {
                    cursor.at[lines.stream] = end;
                    continue;
                }
                self.earlier.remove(folder);
            }
            if !batch.push(record, bytes_max) {
                break;
            }
            batch.ends.insert((label.id.clone(), lines.stream), end);
            batch.pod_times.extend(label.container.is_some().then(|| (label.id.clone(), time_ms)));
        }
        self.add_losses(&mut batch, rules.now_ms, bytes_max);
        self.mark_sent(logs.iter().filter(|log| !unfinished.contains(log.label.id.as_str())));
        match failure {
            Some(error) if batch.records.is_empty() => Err(error),
            _ => Ok(batch),
        }
    }

    /// Moves the positions behind a batch, of which the sink has yet to hear that it rejected this many lines.
    pub(super) fn confirm(&mut self, batch: &Batch, rejected: u64) {
        for ((id, stream), end) in &batch.ends {
            if let Some(cursor) = self.positions.logs.get_mut(id) {
                cursor.at[*stream] = *end;
                cursor.sent_ms = batch.pod_times.get(id).copied().unwrap_or_default();
            }
        }
        self.positions.logs.retain(|id, _| !batch.lost.contains(id));
        self.positions.rejected = rejected;
        self.note();
        if !batch.pod_times.is_empty() {
            // Without it a new pod sends more lines twice.
            drop(self.files.note_sent(&self.positions));
        }
    }

    /// Makes the positions durable, if they have changed.
    pub(super) fn sync(&mut self) -> io::Result<()> {
        if self.is_unsynced {
            self.files.sync(&self.positions)?;
            self.is_unsynced = false;
        }
        Ok(())
    }

    /// A full disk must not stop the forwarding, so the positions in memory count.
    fn note(&mut self) {
        self.is_unsynced = true;
        if let Err(error) = self.files.note(&self.positions) {
            tracing::debug!(%error, "could not write the positions of a log sink");
        }
    }

    /// Closes those of these fully sent logs whose jobs are gone.
    fn mark_sent<'a>(&mut self, logs: impl Iterator<Item = &'a StoredLog>) {
        let mut has_changed = false;
        for log in logs.filter(|log| log.is_former) {
            if let Some(cursor) = self.positions.logs.get_mut(&log.label.id)
                && cursor.state == LogState::Open
                && log.check_in_place().is_ok()
            {
                (cursor.state, has_changed) = (LogState::Sent, true);
            }
        }
        if has_changed {
            self.note();
        }
    }

    /// Reports deleted logs once no line waits. Loki would take no older line after such a notice.
    fn add_losses(&self, batch: &mut Batch, now_ms: u64, bytes_max: usize) {
        let lost = self.positions.logs.iter().filter(|(_, log)| log.state == LogState::Lost);
        for (id, cursor) in lost {
            let source = Source {
                key: cursor.key.clone(),
                version: String::new(),
                stream: "stderr",
                container: None,
            };
            if batch.push(Record::notice(Some(Arc::new(source)), now_ms, LOST), bytes_max) {
                batch.lost.push(id.clone());
            }
        }
    }

    /// Lists the logs that can be read now. New ones get a cursor, and those that are gone lose it.
    fn discover(&mut self, order: &SinkOrder) -> io::Result<Vec<StoredLog>> {
        let (wanted, tenant) = (&order.sink.deployments, self.tenant.clone());
        let is_wanted = |key: &JobKey, is_of_pod: bool| {
            key.tenant == tenant
                && (!is_of_pod || order.sink.gets_pods())
                && (wanted.is_empty() || wanted.contains(&key.deployment))
        };
        let is_new = self.positions.deployments.as_ref() != Some(wanted);
        // In this order, so that a log that moves meanwhile is in at least one list.
        let mut logs = list(&self.data, false)?;
        let is_missing = |(id, cursor): (&String, &Cursor)| {
            cursor.state == LogState::Open && !logs.iter().any(|log| log.label.id == *id)
        };
        let lists_former = is_new
            || self.rounds.is_multiple_of(FORMER_EVERY)
            || self.positions.logs.iter().any(is_missing);
        self.rounds += 1;
        if lists_former {
            logs.extend(list(&self.data, true)?);
            // A job may have taken its log back between the two lists.
            let mut returned = list(&self.data, false)?;
            returned.retain(|log| logs.iter().all(|known| known.label.id != log.label.id));
            logs.extend(returned);
        }
        logs.retain(|log| is_wanted(&log.label.key, log.label.container.is_some()));
        let present: BTreeSet<String> = logs.iter().map(|log| log.label.id.clone()).collect();
        let mut has_changed = is_new;
        for log in &logs {
            if let Some(cursor) = self.positions.logs.get_mut(&log.label.id) {
                if cursor.state == LogState::Sent && has_returned(log, cursor) {
                    (cursor.state, has_changed) = (LogState::Open, true);
                }
            } else {
                let begin = |stream: usize| first_unsent(log, stream, order, is_new);
                let (key, at) = (log.label.key.clone(), [begin(0)?, begin(1)?]);
                let folder = log.dir.file_name().filter(|_| log.label.container.is_some());
                let pod_folder = folder.map(|name| name.to_string_lossy().into_owned());
                let sent = pod_folder.as_ref().and_then(|folder| self.earlier.get(folder));
                let sent_ms = sent.copied().unwrap_or_default();
                let cursor = Cursor { key, at, state: LogState::Open, pod_folder, sent_ms };
                self.positions.logs.insert(log.label.id.clone(), cursor);
                has_changed = true;
            }
        }
        let mut lost = 0;
        self.positions.logs.retain(|id, cursor| {
            let is_gone = lists_former && !present.contains(id);
            if is_gone && cursor.state == LogState::Open {
                (cursor.state, has_changed) = (LogState::Lost, true);
            }
            let stays = match cursor.state {
                LogState::Open => true,
                LogState::Sent => !is_gone,
                LogState::Lost => {
                    lost += 1;
                    lost <= LOST_MAX
                }
            };
            stays && is_wanted(&cursor.key, cursor.pod_folder.is_some())
        });
        if has_changed {
            self.positions.deployments = Some(wanted.clone());
            self.note();
        }
        logs.retain(|log| !log.is_former || !self.is_moving(log));
        Ok(logs)
    }

    /// Whether files of a removed job still follow their label.
    fn is_moving(&self, log: &StoredLog) -> bool {
        let from = self.data.join(JOBS).join(log.dir.file_name().unwrap_or_default());
        let has_files = |stream: usize| matches!(end_of(&from, stream), Ok(Some(_)));
        (has_files(0) || has_files(1)) && !matches!(LogLabel::read(&from), Ok(Some(_)))
    }
}

/// Where a sink begins in a stream that it has not seen.
fn first_unsent(
    log: &StoredLog,
    stream: usize,
    order: &SinkOrder,
    is_new_sink: bool,
) -> io::Result<Offset> {
    let by_time = || seek(&log.dir, stream, order.created_at.0);
    // Lines after a later label are newer than the sink, whatever the host's clock says. A job that returns may bring older ones.
    match log.label.labelled_at(stream) {
        // The copy of a pod's log may reach further back, for an older sink.
        _ if is_new_sink || log.label.container.is_some() => by_time(),
        (0, 0) => Ok((0, 0)),
        labelled_at => Ok(by_time()?.min(labelled_at)),
    }
}

/// Whether the job of a fully sent log is back, or has been back and written more.
fn has_returned(log: &StoredLog, cursor: &Cursor) -> bool {
    let has_grown = |stream: usize| {
        end_of(&log.dir, stream).ok().flatten().is_some_and(|end| end > cursor.at[stream])
    };
    !log.is_former || has_grown(0) || has_grown(1)
}

/// The present or the former logs that have a label. Tasks have none.
fn list(data: &Path, is_former: bool) -> io::Result<Vec<StoredLog>> {
    let folders = if is_former { [FORMER_LOGS, FORMER_POD_LOGS] } else { [JOBS, POD_LOGS] };
    let mut logs = Vec::new();
    for folder in folders {
        let entries = match fs::read_dir(data.join(folder)) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => continue,
            entries => entries?,
        };
        for entry in entries {
            let dir = entry?.path();
            if let Some(label) = LogLabel::read(&dir)? {
                logs.push(StoredLog { dir, label, is_former });
            }
        }
    }
    Ok(logs)
}
