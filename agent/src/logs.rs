//! Sends job logs that control requested, from the guards' log files.
//!
//! Each log has a task that reads, sends and pauses. A slow link or reader holds up only this task,
//! never the session. `lines` chooses the lines, `delivery` takes them to the node, and `pacer` leaves room for the
//! renewals of the lease. Logs also leave the host unasked: for `sinks`, and as the `last_lines` of failed jobs.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use api::log_search::{LineFilter, Mark};
use api::reason::bad_field;
use api::v1::{self, agent_message};
use model::{Class, Clock, Rejection, Timestamp};
use tokio::sync::{mpsc, watch};
use tokio::task::JoinHandle;
use tokio::time::sleep;

use crate::config::LogSendConfig;
use crate::control::message;
use crate::driver::{Cause, Driver, JobId, LogStream};
use crate::host::naming;
use crate::logs::delivery::{LogDelivery, LogItem, LogRoute};
use crate::logs::lines::search::{Search, Sieve};
use crate::logs::lines::{DriverLog, LinePart, LineReader, LogFiles, LogSelection};
use crate::logs::masked::StreamMasks;
use crate::logs::pacer::LogPacer;
use crate::logs::part::Part;

mod delivery;
pub(crate) mod last_lines;
mod lines;
pub(crate) mod local;
mod masked;
mod pacer;
mod part;
mod rejections;
pub(crate) mod sinks;
mod tail;

pub(crate) use masked::Masks;
use rejections::rejection;
pub(crate) use rejections::{rejection_of, rejection_of_pod, unknown_job};
pub(crate) use tail::last_output;

/// Logs that are sent at once. Further readers are rejected.
const LOGS_MAX: usize = 64;
/// `muster logs --tail` searches this much from the end of each stream.
const TAIL_BYTES_MAX: u64 = 32 << 20;
/// The pause between parts, so that a log does not crowd out the session.
const PART_PAUSE: Duration = Duration::from_millis(5);
/// A followed log is read at this interval.
const FOLLOW_EVERY: Duration = Duration::from_millis(300);

type AgentMessages = mpsc::Sender<v1::AgentMessage>;

/// Replaces an unknown time.
pub(crate) const NO_TIME: &str = "-";

/// Most bytes in one message. They take half a second at 128 kbit/s.
const MESSAGE_BYTES: usize = 8 << 10;

/// All logs that are being sent.
pub(crate) struct LogSenders {
    config: LogSendConfig,
    driver: Arc<dyn Driver>,
    clock: Arc<dyn Clock>,
    /// Those of this session, by the id of their request.
    active: BTreeMap<u64, ActiveLog>,
    /// Those of earlier sessions that a node may continue, the oldest first.
    interrupted: Vec<ActiveLog>,
    pacer: Arc<LogPacer>,
}

/// A log that is being sent. It ends with this value.
struct ActiveLog {
    task: JoinHandle<()>,
    /// `LogTransfer.id`.
    transfer: Option<u64>,
    route: watch::Sender<Option<LogRoute>>,
    /// Number of the last part that a node has.
    confirmed: Arc<AtomicU64>,
}

impl Drop for ActiveLog {
    fn drop(&mut self) {
        self.task.abort();
    }
}

impl LogSenders {
    pub(crate) fn new(
        config: LogSendConfig,
        driver: Arc<dyn Driver>,
        clock: Arc<dyn Clock>,
    ) -> Self {
        let (active, interrupted, pacer) = Default::default();
        Self { config, driver, clock, active, interrupted, pacer }
    }

    /// Starts to send a log.
    pub(crate) fn start(&mut self, asked: v1::LogRequest, out: AgentMessages, masks: Masks) {
        self.active.retain(|_, log| !log.task.is_finished());
        let (id, route) = (asked.id, LogRoute::new(&asked, out.clone(), &self.pacer));
        if let Some(transfer) = asked.transfer {
            let found = self.interrupted.iter().position(|log| log.transfer == Some(transfer.id));
            let log = found.map(|at| self.interrupted.remove(at));
            if transfer.parts > 0 {
                return self.resume(log, transfer.parts, (id, &out), route);
            }
        }
        let rejection = if self.active.len() >= LOGS_MAX {
            Some(rejection(Class::ResourceExhausted, "OVERLOADED", "too many log streams are open"))
        } else {
            None
        };
        let key = api::convert::job::key_from_proto("key", asked.key.clone());
        let key = match (rejection, key) {
            (Some(rejection), _) | (None, Err(rejection)) => {
                return end(&out, id, Some(&rejection));
            }
            (None, Ok(key)) => key,
        };
        let own = naming::job_id(&key);
        let former = own.as_ref().and_then(naming::former);
        let (Some(job), Some(own)) = (if asked.former { former } else { own.clone() }, own) else {
            return end(&out, id, Some(&unknown_job()));
        };
        let masks =
            if asked.masked { StreamMasks::of(masks, own) } else { Some(StreamMasks::default()) };
        let Some(masks) = masks else { return end(&out, id, Some(&api::reason::cannot_mask())) };
        let transfer = asked.transfer.map(|transfer| transfer.id);
        let ((out, items), confirmed) = (mpsc::channel(1), Arc::<AtomicU64>::default());
        let (driver, clock) = (self.driver.clone(), self.clock.clone());
        let sender = LogSender { config: self.config, driver, clock, job, out, asked };
        let read = async move {
            let ended = sender.send(masks).await;
            let rejection = ended.err().as_ref().map(api::convert::rejection::to_proto);
            // This fails only if no one needs the message.
            drop(sender.out.send(LogItem::End(v1::LogEnd { id, rejection })).await);
            drop(sender);
            std::future::pending::<()>().await;
        };
        let (route, routes) = watch::channel(Some(route));
        let deliver = LogDelivery::new(items, confirmed.clone()).run(routes);
        let task = tokio::spawn(async move {
            futures::future::select(Box::pin(deliver), Box::pin(read)).await;
        });
        self.active.insert(id, ActiveLog { task, transfer, route, confirmed });
    }

    /// Continues a log for a reader that has so many parts.
    fn resume(
        &mut self,
        log: Option<ActiveLog>,
        parts: u64,
        (id, out): (u64, &AgentMessages),
        route: LogRoute,
    ) {
        // A node may have confirmed parts that it could not pass on any more.
        let has_rest = |log: &ActiveLog| log.confirmed.fetch_max(parts, Ordering::Relaxed) <= parts;
        if let Some(log) = log.filter(has_rest)
            && log.route.send(Some(route)).is_ok()
        {
            self.active.insert(id, log);
            return;
        }
        let text = "the log was interrupted, and its host cannot continue it";
        end(out, id, Some(&rejection(Class::Aborted, "STOPPED", text)));
    }

    /// The reader has processed more parts.
    pub(crate) fn more(&self, more: &v1::LogMore) {
        if let Some(log) = self.active.get(&more.id)
            && let Some(route) = &*log.route.borrow()
        {
            route.allow(more.parts);
        }
    }

    /// A part has reached the node.
    pub(crate) fn confirm(&self, receipt: &v1::LogReceipt) {
        if let Some(log) = self.active.get(&receipt.id) {
            log.confirmed.store(receipt.number, Ordering::Relaxed);
        }
        self.pacer.confirm();
    }

    /// Stops sending a log, because its reader has gone or has all of it.
    pub(crate) fn cancel(&mut self, id: u64) {
        self.active.remove(&id);
    }

    /// Interrupts all logs, because the session has ended.
    pub(crate) fn interrupt(&mut self) {
        self.pacer = Arc::default();
        let logs = std::mem::take(&mut self.active).into_values();
        let may_continue = |log: &ActiveLog| log.transfer.is_some() && log.route.send(None).is_ok();
        self.interrupted.extend(logs.filter(may_continue));
        self.interrupted.retain(|log| !log.task.is_finished());
        let excess = self.interrupted.len().saturating_sub(LOGS_MAX);
        self.interrupted.drain(..excess);
    }
}

fn end(out: &AgentMessages, id: u64, rejection: Option<&Rejection>) {
    let rejection = rejection.map(api::convert::rejection::to_proto);
    let over = agent_message::Message::LogEnd(v1::LogEnd { id, rejection });
    drop(out.try_send(message(over)));
}

/// Reads and sends one log.
struct LogSender {
    config: LogSendConfig,
    driver: Arc<dyn Driver>,
    clock: Arc<dyn Clock>,
    job: JobId,
    out: mpsc::Sender<LogItem>,
    asked: v1::LogRequest,
}

pub(crate) fn stream_of(stream: LogStream) -> v1::LogStream {
    match stream {
        LogStream::Stdout => v1::LogStream::Stdout,
        LogStream::Stderr => v1::LogStream::Stderr,
    }
}

impl LogSender {
    async fn send(&self, masks: StreamMasks) -> Result<(), Rejection> {
        if let Some(place) = &self.asked.pod {
            let copy = async {
                self.driver.pods_or_error()?.log(&self.job, place, self.asked.follow).await
            };
            let copy = copy.await.map_err(|error| rejection_of_pod(&error))?;
            return Box::pin(self.send_from(copy, masks)).await;
        }
        let part_bytes = self.config.part_bytes.max(1);
        let (driver, job) = (self.driver.clone(), self.job.clone());
        self.send_from(DriverLog { driver, job, part_bytes }, masks).await
    }

    async fn send_from(&self, log: impl LogFiles, masks: StreamMasks) -> Result<(), Rejection> {
        let search = Search { masks, ..self.search()? };
        let mut sieve = Sieve::new(&search);
        let lines = Box::pin(LineReader::search(&log, &self.selection(), &search)).await;
        let mut lines = lines.map_err(|error| rejection_of(&error))?;
        let (mut part, mut is_live) = (Part::default(), !self.asked.follow);
        // The log of a task ends with its attempt, and its reader has to know if a part is missing.
        let (is_whole, mut has_ended) = (self.asked.follow && naming::is_task(&self.job), false);
        if is_whole {
            lines.rewind();
        }
        loop {
            if !is_live && lines.is_live() {
                // An empty part says that the stored output is complete.
                is_live = true;
                self.pass(&mut part).await?;
                self.pass_data(&part, &[]).await?;
            }
            match lines.next(&log).await {
                Ok(Some(piece)) => {
                    for piece in sieve.pass(piece).await {
                        self.add(&mut part, &piece).await?;
                    }
                }
                Ok(None) if self.asked.follow && !has_ended => {
                    self.pass(&mut part).await?;
                    has_ended = is_whole
                        && self
                            .driver
                            .probe(&self.job)
                            .await
                            .is_ok_and(|state| state.exit.is_some());
                    if has_ended {
                        lines.stop_following(&log).await.map_err(|error| rejection_of(&error))?;
                        continue;
                    }
                    sleep(FOLLOW_EVERY).await;
                }
                // The reader would take a log with a gap for a complete one.
                Ok(None) if (is_whole || !self.asked.follow) && lines.has_lost() => {
                    self.pass(&mut part).await?;
                    return Err(rejection(
                        Class::Aborted,
                        "FAULT",
                        "a part of the log was deleted before it could be sent",
                    ));
                }
                Ok(None) => {
                    for piece in sieve.finish() {
                        self.add(&mut part, &piece).await?;
                    }
                    return self.pass(&mut part).await;
                }
                // The job was removed from this host, and its log with it.
                Err(error) if error.cause() == Cause::Unknown && self.asked.follow && !is_whole => {
                    return self.pass(&mut part).await;
                }
                Err(error) => return Err(rejection_of(&error)),
            }
        }
    }

    async fn add(&self, part: &mut Part, piece: &LinePart) -> Result<(), Rejection> {
        if !part.takes(piece, self.config.part_bytes.max(1)) {
            self.pass(part).await?;
        }
        let marks = self.asked.search.as_ref().is_some_and(|search| search.marks);
        part.push(piece, self.asked.timestamps, marks);
        Ok(())
    }

    fn search(&self) -> Result<Search, Rejection> {
        let Some(search) = &self.asked.search else { return Ok(Search::default()) };
        let before = Mark::parse(&search.before);
        if before.is_none() && !search.before.is_empty() {
            return Err(bad_field("before", "this is not a place in a log", "leave it empty"));
        }
        Ok(Search { filter: LineFilter::of(search)?, before, ..Search::default() })
    }

    fn selection(&self) -> LogSelection {
        let streams = match self.asked.stream() {
            v1::LogStream::Stdout => vec![LogStream::Stdout],
            v1::LogStream::Stderr => vec![LogStream::Stderr],
            v1::LogStream::Unspecified | v1::LogStream::Both => {
                vec![LogStream::Stdout, LogStream::Stderr]
            }
        };
        let now_ms = self.clock.now().0;
        let tail = self.asked.search.as_ref().map_or(self.asked.tail_lines, |search| search.newest);
        LogSelection {
            streams,
            tail: tail.map(u64::from),
            tail_bytes_max: TAIL_BYTES_MAX,
            since_ms: self.asked.since_ms.map(|ms| now_ms.saturating_sub(ms)),
            follow: self.asked.follow,
        }
    }

    /// Sends the collected lines.
    async fn pass(&self, part: &mut Part) -> Result<(), Rejection> {
        let data = std::mem::take(&mut part.data);
        if data.is_empty() {
            return Ok(());
        }
        part.sent_bytes += data.len();
        for data in data.chunks(MESSAGE_BYTES) {
            self.pass_data(part, data).await?;
        }
        if part.sent_bytes >= self.config.part_bytes {
            part.sent_bytes = 0;
            sleep(PART_PAUSE).await;
        }
        Ok(())
    }

    async fn pass_data(&self, part: &Part, data: &[u8]) -> Result<(), Rejection> {
        let part = v1::LogPart {
            stream: part.stream.into(),
            data: data.to_vec().into(),
            time: api::convert::time_to_proto(self.clock.now()),
            ..v1::LogPart::default()
        };
        let sent = self.out.send(LogItem::Part(part)).await;
        sent.map_err(|_| rejection(Class::Aborted, "STOPPED", "the session has ended"))
    }
}

/// Formats a time as RFC 3339 in UTC.
pub(crate) fn time_text(now: Timestamp) -> String {
    let time = jiff::Timestamp::from_millisecond(i64::try_from(now.0).unwrap_or_default());
    format!("{:.3}", time.unwrap_or_default())
}

#[cfg(test)]
mod tests {
    use identity::{Mask, Secret};
    use model::{Clock, JobKey, Name, Slot};
    use tokio::time::timeout;

    use super::*;
    use crate::driver::conformance::spec;
    use crate::drivers::fake::{FakeHost, JobScript};

    struct FixedClock;

    impl Clock for FixedClock {
        fn now(&self) -> Timestamp {
            Timestamp(1_700_000_000_000)
        }
    }

    fn key() -> JobKey {
        let name = |text: &str| Name::new(text).unwrap();
        JobKey {
            tenant: name("acme"),
            deployment: name("shop"),
            cluster: name("north"),
            application: name("web"),
            slot: Slot::Partition(0),
        }
    }

    #[test]
    fn each_line_gets_its_time() {
        assert_eq!(time_text(Timestamp(951_782_400_000)), "2000-02-29T00:00:00.000Z");
        let mut part = Part::default();
        for (begins, written_at_ms, text) in
            [(true, None, "old\n"), (true, Some(1_700_000_000_123), "ab"), (false, Some(1), "c\n")]
        {
            let (stream, bytes) = (LogStream::Stdout, text.into());
            let mark = Mark::default();
            part.push(
                &LinePart { stream, begins, is_cut: false, written_at_ms, mark, bytes },
                true,
                false,
            );
        }
        let all = String::from_utf8(part.data).unwrap();
        assert_eq!(all, "- old\n2023-11-14T22:13:20.123Z abc\n");
    }

    #[tokio::test(start_paused = true)]
    async fn search_sees_only_the_masked_output() {
        let (host, key) = (FakeHost::new(), key());
        let output = b"the password is hunter2\nagain hunt".to_vec();
        host.script("web", JobScript { output, ..JobScript::default() });
        let (driver, job) = (Arc::new(host.driver()), naming::job_id(&key).unwrap());
        driver.prepare(&job, spec("web", 1)).await.unwrap();
        driver.start(&job, &[]).await.unwrap();
        let config = LogSendConfig { part_bytes: 3 };
        let mut logs = LogSenders::new(config, driver, Arc::new(FixedClock));
        let masks: Masks =
            Arc::new(|_: &JobId| Some(Mask::of(&[Secret::new(b"hunter2".to_vec())])));
        for (guess, newest, expected) in [
            ("", None, "the password is ***\nagain ***"),
            ("word", Some(5), "the password is ***\n"),
            ("is h", Some(5), ""),
            ("hunt", None, ""),
        ] {
            let (out, mut sent) = mpsc::channel(64);
            let search = v1::LogSearch { text: guess.into(), newest, ..Default::default() };
            let asked = v1::LogRequest {
                key: Some(api::convert::job::key_to_proto(&key)),
                masked: true,
                search: Some(Box::new(search)),
                ..Default::default()
            };
            logs.start(asked, out, masks.clone());
            let mut text = Vec::new();
            while let Some(agent_message::Message::LogPart(part)) =
                sent.recv().await.unwrap().message
            {
                text.extend(part.data);
            }
            assert_eq!(String::from_utf8(text).unwrap(), expected, "{guess}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn copy_of_a_pod_log_is_masked() {
        let dir = tempfile::tempdir().unwrap();
        let limits = guard::spec::LogLimits { file_bytes_max: 16, files_max: 3 };
        let mut file =
            guard::logs::RotatedLog::open(dir.path(), LogStream::Stdout, &limits).unwrap();
        file.append(b"it is now open-sesame\n", 1);
        let copy = crate::driver::pods::PodLog { folder: dir.path().to_owned(), follower: None };
        let (host, (out, mut sent)) = (FakeHost::new(), mpsc::channel(8));
        let sender = LogSender {
            config: LogSendConfig { part_bytes: 1_000 },
            driver: Arc::new(host.driver()),
            clock: Arc::new(FixedClock),
            job: naming::job_id(&key()).unwrap(),
            out,
            asked: v1::LogRequest::default(),
        };
        let masks = StreamMasks::by(Mask::of(&[Secret::new(b"open-sesame".to_vec())]));
        Box::pin(sender.send_from(copy, masks)).await.unwrap();
        let mut text: Vec<u8> = Vec::new();
        while let Ok(LogItem::Part(part)) = sent.try_recv() {
            text.extend(part.data);
        }
        assert_eq!(String::from_utf8(text).unwrap(), "it is now ***\n");
    }

    #[tokio::test(start_paused = true)]
    async fn sending_waits_for_the_reader() {
        let (host, key) = (FakeHost::new(), key());
        host.script("web", JobScript { output: b"0123456789".to_vec(), ..JobScript::default() });
        let (driver, job) = (Arc::new(host.driver()), naming::job_id(&key).unwrap());
        driver.prepare(&job, spec("web", 1)).await.unwrap();
        driver.start(&job, &[]).await.unwrap();
        let config = LogSendConfig { part_bytes: 1 };
        let mut logs = LogSenders::new(config, driver, Arc::new(FixedClock));
        let (out, mut sent) = mpsc::channel(64);
        let key = Some(api::convert::job::key_to_proto(&key));
        logs.start(
            v1::LogRequest { id: 3, key, parts_ahead: 4, ..Default::default() },
            out,
            Arc::new(|_: &JobId| None),
        );
        let mut text = Vec::new();
        for expected in ["0123", "0123456", "0123456789"] {
            // The log waits for its reader: nothing arrives within an hour.
            while let Ok(message) = timeout(Duration::from_secs(3_600), sent.recv()).await {
                match message.unwrap().message.unwrap() {
                    agent_message::Message::LogPart(part) => text.extend(part.data),
                    agent_message::Message::LogEnd(end) => {
                        assert_eq!((end.rejection, text.len()), (None, 10));
                        return;
                    }
                    other => panic!("{other:?}"),
                }
            }
            assert_eq!(String::from_utf8_lossy(&text), expected);
            logs.more(&v1::LogMore { id: 3, parts: 3 });
        }
        panic!("the log has no end");
    }
}
