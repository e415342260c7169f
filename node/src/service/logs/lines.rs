//! Merges the logs of many copies into lines of text.
//!
//! `source` reads one copy, `page` keeps the newest lines of all, and `whole` passes on all lines instead.

mod excerpt;
mod page;
mod shown;
mod source;
mod whole;

use super::Logs;
use crate::service::limited::while_visible;
use api::{
    BoxStream,
    log_search::{LineFilter, Mark},
    reason::bad_field,
    v1,
};
use futures::{
    StreamExt, TryStreamExt,
    stream::{self, SelectAll},
};
use model::{Key, Rejection};
use node_core::{access::AuthorizedCall, grpc_status::rejected};
use page::{LINES_MAX, Page};
use shown::Shown;
use source::{JobCopy, LogUpdate, SILENT, Splitter, name};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};
use tokio::time::{Instant, timeout_at};
use tonic::Status;
use whole::CopyLines;

const COPIES_DEFAULT: u32 = 20;
const COPIES_MAX: u32 = 50;
/// Most copies that a message names as left out.
const LEFT_OUT_MAX: usize = 20;
const TAIL_DEFAULT: u32 = 200;
/// Further lines of each copy, which show that it has older ones. The last line of each stream may be unfinished.
const SPARE_LINES: u32 = 3;
/// The wait for the stored lines ends when no copy has sent any for this time.
const STORED: Duration = Duration::from_secs(8);
/// The same if hosts have to search.
const SEARCH: Duration = Duration::from_secs(30);
/// Longest wait for the stored lines while they keep coming. Proxies commonly end a call that is silent for a minute.
const STORED_MAX: Duration = Duration::from_secs(50);
/// New lines are gathered for this time, because hosts send them at different moments.
const GATHER: Duration = Duration::from_millis(400);
/// Time between two looks for new copies.
const RESCAN: Duration = Duration::from_secs(3);

/// One call.
pub(super) struct LogMerge {
    logs: Logs,
    call: Arc<AuthorizedCall<v1::ReadLinesRequest>>,
    /// Its request with the defaults.
    asked: v1::ReadLinesRequest,
    masked: bool,
    filter: LineFilter,
    sources: SelectAll<BoxStream<'static, (JobCopy, LogUpdate)>>,
    open: BTreeSet<JobCopy>,
    /// The last lines of each copy, after which a new connection continues.
    last: BTreeMap<JobCopy, Shown>,
    page: Page,
    /// The fields that each message repeats.
    message: v1::LogLines,
    /// `None` before the first message.
    scanned: Option<Instant>,
}

/// Checks a request, and fills in its defaults.
fn check(asked: &mut v1::ReadLinesRequest) -> Result<LineFilter, Rejection> {
    for (field, value, default, most) in [
        ("copies", &mut asked.copies, COPIES_DEFAULT, COPIES_MAX),
        ("tail_lines", &mut asked.tail_lines, TAIL_DEFAULT, LINES_MAX),
    ] {
        if *value > most {
            return Err(bad_field(field, format!("{field} is above {most}"), "ask for fewer"));
        }
        *value = if *value == 0 { default } else { *value };
    }
    if [asked.follow, asked.all, !asked.before.is_empty()].into_iter().filter(|set| *set).count()
        > 1
    {
        let field = if asked.follow { "follow" } else { "all" };
        return Err(bad_field(field, "follow, all and before exclude each other", "set only one"));
    }
    if asked.pod.is_some() && asked.job.is_none() {
        return Err(bad_field("pod", "a pod belongs to one job", "set `job` too"));
    }
    let is_mark = |text: &String| Mark::parse(text).is_some();
    if asked.before.len() > COPIES_MAX as usize || !asked.before.values().all(is_mark) {
        let remedy = "send `older` of the last answer unchanged";
        return Err(bad_field("before", "these are not places in logs", remedy));
    }
    asked.copies = asked.copies.max(u32::try_from(asked.before.len()).unwrap_or(COPIES_MAX));
    LineFilter::of(&search_of(asked))
}

fn search_of(asked: &v1::ReadLinesRequest) -> v1::LogSearch {
    let (text, since, until) = (asked.text.clone(), asked.since, asked.until);
    v1::LogSearch { text, since, until, ..Default::default() }
}

impl LogMerge {
    pub(super) async fn start(
        logs: Logs,
        call: Arc<AuthorizedCall<v1::ReadLinesRequest>>,
        masked: bool,
    ) -> Result<BoxStream<'static, Result<v1::LogLines, Status>>, Status> {
        let mut asked = call.request.clone();
        let filter = check(&mut asked).map_err(rejected)?;
        let (sources, open, last, page, message) = Default::default();
        let mut merge = Self {
            logs,
            call,
            asked,
            masked,
            filter,
            sources,
            open,
            last,
            page,
            message,
            scanned: None,
        };
        if merge.asked.all {
            let chosen = merge.choose().await?;
            let copies = chosen.iter().map(|copy| CopyLines::new(name(copy), merge.source(copy)));
            let copies = copies.collect();
            return Ok(whole::merge(copies, merge.message));
        }
        merge.scan().await?;
        Ok(Box::pin(stream::try_unfold(merge, async |mut merge: Self| {
            Ok(merge.next().await?.map(|lines| (lines, merge)))
        })))
    }

    async fn next(&mut self) -> Result<Option<v1::LogLines>, Status> {
        let Some(mut scanned) = self.scanned.replace(Instant::now()) else {
            let is_search = !self.filter.takes_all() || !self.asked.before.is_empty();
            let limit = if is_search && !self.open.is_empty() { SEARCH } else { STORED };
            self.gather(Instant::now() + limit, self.open.clone()).await;
            return Ok(Some(self.stored()));
        };
        let known = self.message.clone();
        while self.asked.follow && self.page.is_empty() && self.message == known {
            if self.logs.1.context.stop.is_cancelled() {
                return Err(api::status::stopped());
            }
            if scanned.elapsed() >= RESCAN {
                self.scan().await?;
                scanned = Instant::now();
            }
            self.gather(Instant::now() + GATHER, BTreeSet::new()).await;
        }
        self.scanned = Some(scanned);
        let follow = self.asked.follow;
        Ok(follow.then(|| v1::LogLines { older: BTreeMap::new(), ..self.take(LINES_MAX) }))
    }

    /// The first message. A copy that has not sent all of its older lines keeps its place, so that no gap opens.
    fn stored(&mut self) -> v1::LogLines {
        let mut failed = self.asked.before.clone();
        failed.retain(|copy, _| self.message.unread.contains_key(copy));
        for copy in failed.keys() {
            self.page.remove(copy);
        }
        let mut message = self.take(self.asked.tail_lines);
        message.older.extend(failed);
        v1::LogLines { skipped: 0, ..message }
    }

    fn take(&mut self, most: u32) -> v1::LogLines {
        let v1::LogLines { lines, older, cut, skipped, .. } =
            std::mem::take(&mut self.page).finish(most);
        v1::LogLines { lines, older, cut, skipped, ..self.message.clone() }
    }

    /// Takes news until the deadline, or until the `awaited` copies, if there are any, have sent their stored lines.
    async fn gather(&mut self, mut deadline: Instant, mut awaited: BTreeSet<JobCopy>) {
        let is_first = !awaited.is_empty() || !self.asked.follow;
        let latest = Instant::now() + STORED_MAX;
        while (!is_first || !awaited.is_empty()) && Instant::now() < deadline {
            let Ok(next) = timeout_at(deadline, self.sources.next()).await else { break };
            let Some((copy, news)) = next else { return tokio::time::sleep_until(deadline).await };
            let own = name(&copy);
            match news {
                LogUpdate::Lines(lines) => {
                    if awaited.contains(&copy) {
                        deadline = deadline.max(Instant::now() + STORED).min(latest);
                    }
                    self.message.unread.remove(&own);
                    let shown = self.last.entry(copy).or_default();
                    for line in &lines {
                        shown.add(line);
                    }
                    self.page.add(&own, lines);
                    continue;
                }
                LogUpdate::Live => drop(self.message.unread.remove(&own)),
                LogUpdate::Ended(error) => {
                    self.open.remove(&copy);
                    self.message.unread.extend(error.map(|reason| (own, reason)));
                }
            }
            awaited.remove(&copy);
        }
        self.message.unread.extend(awaited.iter().map(|copy| (name(copy), SILENT.to_owned())));
    }

    /// Opens the logs of the worst copies that are not being read, while there is room.
    async fn scan(&mut self) -> Result<(), Status> {
        if self.open.len() >= self.asked.copies as usize {
            return Ok(());
        }
        let new = self.choose().await?;
        for copy in new {
            let updates = self.source(&copy);
            self.sources.push(Box::pin(updates.map(move |news| (copy.clone(), news))));
        }
        Ok(())
    }

    /// Counts further copies as open, and returns them.
    async fn choose(&mut self) -> Result<Vec<JobCopy>, Status> {
        let v1::ReadLinesRequest { tenant, deployment, cluster, host, job, copies, before, .. } =
            self.asked.clone();
        let mut parts = job.iter().flat_map(|job| job.split('/')).map(str::to_owned);
        let jobs = v1::ListFleetRequest {
            kind: "jobs".into(),
            deployment: parts.next().or(deployment),
            cluster: parts.next().or(cluster),
            host,
            ..Default::default()
        };
        let fleet = &self.logs.1;
        let limits = fleet.context.limits_of(&*self.call);
        let mut all = fleet
            .look_within(&tenant, limits, fleet.context.longest(), move |view, _| {
                view.worst_jobs(&jobs)
            })
            .await?;
        all.retain(|(key, _)| job.as_ref().is_none_or(|job| key.to_string() == *job));
        all.retain(|copy| before.is_empty() || before.contains_key(&name(copy)));
        self.message.copies_total = u32::try_from(all.len()).unwrap_or(u32::MAX);
        all.retain(|copy| !self.open.contains(copy));
        let rest = all.split_off(all.len().min(copies as usize - self.open.len()));
        self.message.left_out = rest.iter().take(LEFT_OUT_MAX).map(name).collect();
        self.open.extend(all.iter().cloned());
        let open = &self.open;
        let names: BTreeSet<_> = open.iter().map(name).collect();
        self.last.retain(|copy, _| open.contains(copy));
        self.message.unread.retain(|copy, _| names.contains(copy));
        self.message.copies = u32::try_from(open.len()).unwrap_or(u32::MAX);
        for gone in before.into_keys().filter(|copy| !names.contains(copy)) {
            self.message.unread.insert(gone, "the replica has left this host".to_owned());
        }
        Ok(all)
    }

    fn source(&self, copy: &JobCopy) -> BoxStream<'static, LogUpdate> {
        let before = self.asked.before.get(&name(copy));
        let newest = (!self.asked.all).then_some(self.asked.tail_lines + SPARE_LINES);
        let mut splitter = Splitter::new(copy.clone(), &self.filter);
        splitter.after = self.last.get(copy).cloned();
        splitter.is_download = self.asked.all;
        let search = v1::LogSearch {
            newest,
            marks: !self.asked.all,
            before: before.cloned().unwrap_or_default(),
            ..search_of(&self.asked)
        };
        let asked = v1::ReadLogsRequest {
            job: Some(api::convert::job::key_to_proto(&copy.0)),
            host: Some(copy.1.to_string()),
            stream: v1::LogStream::Both.into(),
            follow: self.asked.follow,
            timestamps: true,
            masked: self.masked,
            search: Some(search),
            pod: self.asked.pod.clone(),
            ..Default::default()
        };
        let logs = self.logs.clone();
        let opened = async move { logs.open(asked, logs.0.context().longest()).await };
        let chunks: BoxStream<'static, Result<v1::LogsChunk, Status>> =
            Box::pin(stream::once(opened).try_flatten());
        let job = Key::Job(copy.0.clone());
        source::split(while_visible(self.logs.0.context(), &self.call, job, chunks), splitter)
    }
}
