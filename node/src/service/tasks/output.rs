//! Streams the output of one run: from its host while that has it, and otherwise the end that the state keeps.
//!
//! Only the host knows the values of secrets that a run got, so it masks them.

use super::OwnerState;
use crate::service::logs::open_on;
use api::{BoxStream, reason::bad_field, v1};
use consensus::Ledger;
use futures::{StreamExt, stream};
use model::{JobKey, Slot, TaskKey, TaskProgress, TaskRun, TaskState, Uid};
use node_core::{grpc_status::rejected, rows::node_of_agent};
use node_sessions::Sessions;
use std::{collections::BTreeMap, time::Duration};
use tonic::{Code, Status};

const POLL: Duration = Duration::from_millis(50);

type Chunks = BoxStream<'static, Result<v1::LogsChunk, Status>>;

/// The output of one attempt.
#[derive(Default)]
struct Attempt {
    slot: u64,
    /// By stream: bytes sent to the reader, and bytes read since the log was last opened.
    bytes: BTreeMap<i32, (usize, usize)>,
    is_complete: bool,
    /// Whether the host cannot mask it.
    is_withheld: bool,
    /// The reason why the host was not asked.
    obstacle: Option<Status>,
}

struct Reader {
    sessions: Sessions,
    key: TaskKey,
    uid: Uid,
    number: u64,
    follow: bool,
    masked: bool,
    attempt: Attempt,
    live: Option<Chunks>,
    /// Whether the host was asked once more after the run had ended.
    has_asked: bool,
    is_over: bool,
    /// The error after the last chunk.
    end: Option<Status>,
}

pub(super) fn read(
    sessions: Sessions,
    found: &OwnerState,
    asked: &v1::ReadTaskOutputRequest,
    masked: bool,
) -> Result<Chunks, Status> {
    let named =
        found.targets().filter(|(key, _)| asked.target.is_empty() || key.target() == asked.target);
    let named: Vec<_> = named.collect();
    // Migrations of one version with different images have the same name.
    let only = named
        .iter()
        .max_by_key(|(_, row)| row.uid)
        .filter(|_| named.len() == 1 || !asked.target.is_empty());
    let Some((key, row)) = only else {
        let message = format!("{} targets match", named.len());
        return Err(rejected(bad_field(
            "target",
            message,
            "name one, as `muster describe` shows it",
        )));
    };
    let number = if asked.run == 0 { row.run } else { asked.run };
    let is_coming = number == row.run && row.state != TaskState::Scheduled;
    if !is_coming && !found.state.task_runs.contains(&((*key).clone(), number)) {
        return Err(rejected(bad_field(
            "run",
            format!("{key} has no such run"),
            "see its runs with `muster describe`",
        )));
    }
    let (key, uid, follow) = ((*key).clone(), row.uid, asked.follow);
    let (attempt, live, has_asked, is_over, end) = Default::default();
    let reader = Reader {
        sessions,
        key,
        uid,
        number,
        follow,
        masked,
        attempt,
        live,
        has_asked,
        is_over,
        end,
    };
    Ok(Box::pin(stream::unfold(reader, |mut reader| async move {
        reader.next().await.map(|chunk| (chunk, reader))
    })))
}

impl Reader {
    async fn next(&mut self) -> Option<Result<v1::LogsChunk, Status>> {
        while !self.is_over {
            if let Some(chunk) = self.next_live().await {
                return Some(Ok(chunk));
            }
            let (run, has_ended) = self.sessions.context().ledger.read(|state| {
                let row = state.tasks.get(&self.key).filter(|row| row.uid == self.uid);
                let run = state.task_runs.get(&(self.key.clone(), self.number)).cloned();
                let state = run.as_ref().map(|run| run.progress.state).or(row.map(|row| row.state));
                (run.unwrap_or_default(), row.is_none() || state.is_some_and(TaskState::is_final))
            });
            if run.progress.slot > self.attempt.slot {
                self.attempt = Attempt { slot: run.progress.slot, ..Attempt::default() };
            }
            let is_last = has_ended || !self.follow;
            let needs_host =
                self.attempt.slot > 0 && !self.attempt.is_complete && (self.follow || !has_ended);
            if needs_host && !self.has_asked {
                self.has_asked = is_last;
                self.live = self.open(&run).await;
            } else if is_last {
                self.is_over = true;
                return self
                    .stored(run.progress, has_ended)
                    .map(Ok)
                    .or_else(|| self.end.take().map(Err));
            }
            if self.live.is_none() {
                tokio::time::sleep(POLL).await;
            }
        }
        self.end.take().map(Err)
    }

    /// The next bytes from the host that the reader does not have yet.
    async fn next_live(&mut self) -> Option<v1::LogsChunk> {
        loop {
            let item = self.live.as_mut()?.next().await;
            self.attempt.is_withheld =
                matches!(&item, Some(Err(status)) if status.code() == Code::PermissionDenied);
            let Some(Ok(mut chunk)) = item else {
                (self.live, self.attempt.is_complete) = (None, item.is_none());
                tokio::time::sleep(POLL).await;
                return None;
            };
            let (sent, read) = self.attempt.bytes.entry(chunk.stream).or_default();
            let known = sent.saturating_sub(*read).min(chunk.data.len());
            *read += chunk.data.len();
            (*sent, chunk.data) = (*read.max(sent), chunk.data.slice(known..));
            if !chunk.data.is_empty() {
                return Some(v1::LogsChunk { number: 0, ..chunk });
            }
        }
    }

    async fn open(&mut self, run: &TaskRun) -> Option<Chunks> {
        let (key, host) = (&self.key, run.host.clone()?);
        let node =
            self.sessions.context().ledger.read(|state| node_of_agent(state, &key.tenant, &host));
        self.attempt.obstacle = node.as_ref().err().cloned();
        let node = node.ok()?;
        // The slot alone names an attempt on its host.
        let (tenant, name) = (key.tenant.clone(), key.owner.name().clone());
        let job = JobKey {
            tenant,
            deployment: name.clone(),
            cluster: key.cluster.clone(),
            application: name,
            slot: Slot::Run(self.attempt.slot),
        };
        let job = Some(api::convert::job::key_to_proto(&job));
        self.attempt.bytes.values_mut().for_each(|(_, read)| *read = 0);
        let asked = v1::ReadLogsRequest {
            job,
            follow: self.follow,
            masked: self.masked,
            // For its pace. This reader begins anew after a break, and leaves out what it has.
            transfer: Some(v1::LogTransfer { id: self.sessions.request_id(), parts: 0 }),
            ..Default::default()
        };
        open_on(&self.sessions, (key.tenant.clone(), host), node, asked).await.ok()
    }

    /// The stored output, unless the host has sent it. Notes the error of a reader that lacks a part.
    fn stored(&mut self, progress: TaskProgress, has_ended: bool) -> Option<v1::LogsChunk> {
        let has_part = self.attempt.bytes.values().any(|(sent, _)| *sent > 0);
        // A log that its host is just removing reads as empty.
        if self.attempt.is_complete && (has_part || !has_ended) {
            return None;
        }
        if self.attempt.is_withheld && !has_part {
            self.end = (!has_ended).then(|| rejected(api::reason::cannot_mask()));
        } else if !has_ended && self.attempt.slot > 0 {
            self.end =
                Some(self.attempt.obstacle.take().unwrap_or_else(api::status::host_not_connected));
        } else if self.follow && (has_part || progress.output_cut) {
            self.end = Some(Status::data_loss("the host could not send all of the output"));
        }
        let (stream, data) = (v1::LogStream::Stdout.into(), progress.output.into());
        Some(v1::LogsChunk { stream, data, ..Default::default() })
            .filter(|chunk| !has_part && !chunk.data.is_empty())
    }
}
