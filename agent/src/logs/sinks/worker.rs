//! The task of one sink: it reads a batch, sends it, notes the progress, and pauses.

use std::io;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use identity::Secret;
use model::{LogSink, LogSinkType, Name, retry::Backoff};
use reqwest::header::{AUTHORIZATION, HeaderMap, HeaderName, HeaderValue};
use tokio::sync::watch;
use tokio::time::{Instant, sleep};

use super::batch::{Batch, Origin, Record};
use super::delivery::{Delivery, SendError, SinkFailure};
use super::lines::LineRules;
use super::otlp::{self, OtlpSender};
use super::positions::PositionFiles;
use super::reader::LogReader;
use super::rejections::Rejections;
use super::syslog::{self, SyslogSender};
use super::{ForwardingHost, SinkOrder};
use crate::host_files::blocking;

/// The positions in the logs are saved at this interval. After a power cut, the lines since then are sent again.
const SYNC_EVERY: Duration = Duration::from_secs(60);
/// Size of a batch, unless the server or the link takes less.
const BATCH_BYTES_MAX: usize = 256 << 10;
/// Timeouts make a batch no smaller than this.
const SLOW_BATCH_BYTES: usize = 8 << 10;
/// Longest pause that a server can ask for.
const RETRY_AFTER_MAX: Duration = Duration::from_secs(600);

enum Sender {
    Otlp(OtlpSender),
    Syslog(SyslogSender),
}

/// Failures in a row.
struct Outage {
    cause: SinkFailure,
    /// When it began, or was last reported.
    since: Instant,
    retries: u32,
}

/// Sends the logs of this host to one sink.
pub(super) struct SinkWorker {
    host: Arc<ForwardingHost>,
    orders: watch::Receiver<SinkOrder>,
    order: SinkOrder,
    problem: watch::Sender<Option<SinkFailure>>,
    /// Opened and used on another thread.
    reader: Arc<Mutex<Option<LogReader>>>,
    sender: Option<Sender>,
    batch_bytes: usize,
    rejections: Rejections,
    outage: Option<Outage>,
    sync_at: Instant,
}

impl SinkWorker {
    pub(super) fn new(
        host: Arc<ForwardingHost>,
        orders: watch::Receiver<SinkOrder>,
        problem: watch::Sender<Option<SinkFailure>>,
    ) -> Self {
        let order = orders.borrow().clone();
        Self {
            host,
            orders,
            order,
            problem,
            reader: Arc::default(),
            sender: None,
            batch_bytes: BATCH_BYTES_MAX,
            rejections: Rejections::default(),
            outage: None,
            sync_at: Instant::now(),
        }
    }

    /// Runs until the sink is gone.
    pub(super) async fn run(mut self) {
        loop {
            let pause = self.round().await;
            tokio::select! {
                biased;
                changed = self.orders.changed() => {
                    if changed.is_err() {
                        return;
                    }
                }
                () = sleep(pause) => {}
            }
            let order = self.orders.borrow_and_update().clone();
            if order.sink != self.order.sink {
                (self.sender, self.batch_bytes) = (None, BATCH_BYTES_MAX);
                self.rejections = Rejections::default();
                self.recover();
            }
            self.order = order;
        }
    }

    /// Sends one batch, if there are lines. Returns the pause before the next round.
    pub(super) async fn round(&mut self) -> Duration {
        let pause = match Box::pin(self.forward()).await {
            Ok(pause) => pause,
            Err(error) => {
                if error.cause == SinkFailure::NoAnswer && self.batch_bytes > SLOW_BATCH_BYTES {
                    self.batch_bytes /= 2;
                }
                self.fail(&error).max(error.retry_after.min(RETRY_AFTER_MAX))
            }
        };
        self.report_outage();
        if Instant::now() >= self.sync_at {
            self.sync_at = Instant::now() + SYNC_EVERY;
            if let Err(error) = self.with_reader(LogReader::sync).await {
                tracing::debug!(sink = %self.order.name, %error, "could not save the positions");
            }
        }
        pause
    }

    async fn forward(&mut self) -> Result<Duration, SendError> {
        let unreadable = |error: io::Error| SinkFailure::Unreadable.because(error);
        let every = Duration::from_millis(self.host.config.every_ms);
        let batch = self.next_batch().await.map_err(unreadable)?;
        if batch.records.is_empty() {
            // Rejected lines do not wait, so only an accepted batch ends that outage.
            if self.outage.as_ref().is_some_and(|outage| outage.cause != SinkFailure::Rejected) {
                self.recover();
            }
            return Ok(every);
        }
        let rate = self.host.config.bytes_per_second.max(1);
        let pace = Duration::from_millis(batch.bytes as u64 * 1_000 / rate);
        let mut answer = self.send(&batch).await?;
        if answer == Delivery::TooLarge && batch.records.len() > 1 {
            self.batch_bytes = batch.bytes / 2;
            return Ok(pace);
        }
        if !matches!(answer, Delivery::Accepted { .. }) {
            if self.rejections.narrow(&batch, self.host.clock.now().0) {
                return Ok(pace);
            }
            answer = Box::pin(self.try_last_time(&batch)).await?;
        }
        let rejected = if let Delivery::Accepted { rejected } = answer {
            let grown = self.batch_bytes + self.batch_bytes / 16 + 1;
            self.batch_bytes = grown.min(BATCH_BYTES_MAX);
            self.rejections.note_accepted(&batch);
            self.recover();
            rejected
        } else {
            if answer == Delivery::TooLarge {
                // The line was to blame, not the size of the batches.
                self.batch_bytes = BATCH_BYTES_MAX;
            }
            self.rejections.note_dropped(&batch, self.host.clock.now().0);
            self.fail(&SinkFailure::Rejected.because(format!("{} lines", batch.lines())));
            0
        };
        let pause = if batch.is_full { pace } else { pace.max(every) };
        let confirmed = self.with_reader(move |reader| {
            reader.confirm(&batch, rejected);
            Ok(())
        });
        confirmed.await.map_err(unreadable)?;
        Ok(pause)
    }

    /// Tells the sink that lines are dropped. If it rejects even that, they are not to blame, and wait. Otherwise they
    /// get another chance, because the server may have been repaired a moment ago.
    async fn try_last_time(&mut self, batch: &Batch) -> Result<Delivery, SendError> {
        let notice = Record::of_rejected(self.host.clock.now().0, batch.records.len() as u64);
        match self.send(&Batch { records: vec![notice], ..Batch::default() }).await? {
            Delivery::Accepted { .. } => self.send(batch).await,
            answer => Err(SinkFailure::RejectsAll.because(format!("{answer:?}"))),
        }
    }

    async fn next_batch(&self) -> io::Result<Batch> {
        let bytes_max = match self.order.sink.kind {
            LogSinkType::Otlp => otlp::LINE_BYTES_MAX,
            LogSinkType::Syslog => syslog::LINE_BYTES_MAX,
        };
        let rules = LineRules { bytes_max, now_ms: self.host.clock.now().0 };
        let order = self.order.clone();
        let batch_bytes = self.batch_bytes.min(self.rejections.bytes_max.unwrap_or(usize::MAX));
        self.with_reader(move |reader| reader.next_batch(&order, rules, batch_bytes)).await
    }

    async fn with_reader<T: Send + 'static>(
        &self,
        work: impl FnOnce(&mut LogReader) -> io::Result<T> + Send + 'static,
    ) -> io::Result<T> {
        let (reader, host, id) = (self.reader.clone(), self.host.clone(), self.order.id.clone());
        blocking(move || {
            let mut reader = storage::lock(&reader);
            work(reader.get_or_insert_with(|| {
                let files = PositionFiles::new(&host.data, &id, &host.boot_id);
                LogReader::open(&host.data, &host.tenant, files, host.masks.clone())
            }))
        })
        .await
    }

    async fn send(&mut self, batch: &Batch) -> Result<Delivery, SendError> {
        let headers = headers(&self.host, &self.order).await?;
        let sender = match self.sender.take() {
            Some(sender) => sender,
            None => {
                let timeout = Duration::from_millis(self.host.config.timeout_ms);
                sender_for(&self.order.sink, timeout).await?
            }
        };
        let lines = (batch, Origin { tenant: &self.host.tenant, host: &self.host.name });
        match self.sender.insert(sender) {
            Sender::Otlp(sender) => Box::pin(sender.send(lines, &headers)).await,
            Sender::Syslog(sender) => Box::pin(sender.send(lines)).await,
        }
    }

    /// Notes a failure, and returns the pause after it.
    fn fail(&mut self, error: &SendError) -> Duration {
        let (config, before) = (self.host.config, self.outage.take());
        let SendError { cause, detail, .. } = error;
        if before.as_ref().is_none_or(|outage| outage.cause != *cause) {
            let (sink, cause) = (&self.order.name, cause.explained().0);
            tracing::warn!(%sink, cause, %detail, "could not send logs");
        }
        let (since, retries) =
            before.map_or((Instant::now(), 0), |outage| (outage.since, outage.retries + 1));
        self.outage = Some(Outage { cause: *cause, since, retries });
        Backoff::from_millis(config.every_ms, config.retry_max_ms).pause(retries)
    }

    /// Makes a long outage a problem of the host. Its cause changes as rarely, because each change costs control a write.
    fn report_outage(&mut self) {
        let patience = Duration::from_millis(self.host.config.problem_after_ms);
        if let Some(outage) =
            self.outage.as_mut().filter(|outage| outage.since.elapsed() >= patience)
        {
            outage.since = Instant::now();
            self.problem.send_replace(Some(outage.cause));
        }
    }

    fn recover(&mut self) {
        if self.outage.take().is_some() {
            self.problem.send_replace(None);
        }
    }
}

async fn sender_for(sink: &LogSink, timeout: Duration) -> Result<Sender, SendError> {
    let ca = sink.ca.clone();
    // Reads the certificates of the system.
    let tls = blocking(move || outbound::Tls::new(&ca).map_err(io::Error::other)).await;
    let tls = tls.map_err(|error| SinkFailure::Certificate.because(error))?;
    let server = sink.server().ok_or_else(|| SinkFailure::WrongAddress.because("it is invalid"))?;
    Ok(match sink.kind {
        LogSinkType::Otlp => Sender::Otlp(OtlpSender::new(sink, &tls, timeout)?),
        LogSinkType::Syslog => Sender::Syslog(SyslogSender::new(server, tls, timeout)),
    })
}

/// The headers of a request. They are read for each batch, so that a rotated secret applies at once.
async fn headers(host: &ForwardingHost, order: &SinkOrder) -> Result<HeaderMap, SendError> {
    let (sink, mut all) = (&order.sink, HeaderMap::new());
    let mut add = |name: &str, value: &str| {
        let invalid = || SinkFailure::NoSecret.because(format!("the header {name} cannot hold it"));
        let mut value = HeaderValue::from_str(value).map_err(|_| invalid())?;
        value.set_sensitive(true);
        all.insert(HeaderName::try_from(name).map_err(|_| invalid())?, value);
        Ok::<(), SendError>(())
    };
    for (name, value) in sink.headers.iter() {
        add(name, value)?;
    }
    if let Some(secret) = &sink.credentials {
        let is_of_login = |key: &String| !sink.secret_headers.contains(key);
        if sink.secret_headers.is_empty() || order.keys.iter().any(is_of_login) {
            add(AUTHORIZATION.as_str(), login(host, secret).await?.expose())?;
        }
        for name in sink.secret_headers.iter() {
            let value = text(host, secret, name).await;
            add(name, value.ok_or_else(|| SinkFailure::NoSecret.because(name))?.expose())?;
        }
    }
    Ok(all)
}

/// The header `Authorization`.
async fn login(host: &ForwardingHost, secret: &Name) -> Result<Secret<String>, SendError> {
    if let Some(token) = text(host, secret, "token").await {
        return Ok(Secret::new(format!("Bearer {}", token.expose())));
    }
    let user = text(host, secret, "username").await;
    let password = text(host, secret, "password").await;
    let (user, password) =
        user.zip(password).ok_or_else(|| SinkFailure::NoSecret.because(secret))?;
    Ok(Secret::new(identity::basic_authorization(user.expose(), password.expose())))
}

/// A value without the line break that it has if it came from a file.
async fn text(host: &ForwardingHost, secret: &Name, key: &str) -> Option<Secret<String>> {
    let value = (host.secrets)(secret.clone(), key.to_owned()).await?;
    Some(Secret::new(outbound::credential(value.expose())?.to_owned()))
}
