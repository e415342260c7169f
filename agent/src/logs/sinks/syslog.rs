//! Sends batches as RFC 5424 messages with octet counting, over TCP or TLS.
//!
//! Syslog has no acknowledgements, and a write succeeds also when the link is cut or a relay swallows the bytes. So each
//! batch has its own connection, whose sending half the agent closes. A server closes the other half when it has read
//! everything, and that confirms the batch.

use std::io;
use std::time::Duration;

use api::network::Network;
use model::LogSinkServer;
use outbound::{Error, ProxiedTcp, Tls};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::time::{Instant, timeout};

use super::batch::{Batch, Origin, Record, Source};
use super::delivery::{Delivery, SendError, SinkFailure};

/// Longer lines are split, so that a message fits the 8 KiB that rsyslog takes by default.
pub(super) const LINE_BYTES_MAX: usize = 7 << 10;
/// Bounds of the wait for a server that turns the connection down.
const LINGER_MIN: Duration = Duration::from_millis(50);
const LINGER_MAX: Duration = Duration::from_secs(3);
/// The facility `daemon`, with the severities that Docker gives to the two streams, and `warning`.
const STDOUT: u8 = 30;
const STDERR: u8 = 27;
const NOTICE: u8 = 28;
/// muster has no enterprise number, so it uses the one that is reserved for examples.
const DATA_ID: &str = "muster@32473";
const APP_NAME_MAX: usize = 48;

/// The way to a syslog server.
pub(super) struct SyslogSender {
    network: ProxiedTcp,
    host: String,
    port: u16,
    tls: Option<Tls>,
    timeout: Duration,
    /// The messages of the last confirmed batch.
    last: Vec<u8>,
    /// Whether an attempt has failed since. A server that died may have read them, and not stored them.
    repeats: bool,
}

impl SyslogSender {
    pub(super) fn new(server: LogSinkServer<'_>, tls: Tls, timeout: Duration) -> Self {
        Self {
            network: ProxiedTcp::from_env(),
            host: server.host.to_owned(),
            port: server.port,
            tls: server.has_tls.then_some(tls),
            timeout,
            last: Vec::new(),
            repeats: false,
        }
    }

    pub(super) async fn send(
        &mut self,
        (batch, origin): (&Batch, Origin<'_>),
    ) -> Result<Delivery, SendError> {
        let messages: Vec<u8> =
            batch.records.iter().flat_map(|record| frame(record, origin)).collect();
        if self.repeats && !self.last.is_empty() {
            let repeated = self.deliver(&self.last).await;
            // Only once if the server is there: a link that has become slow may never carry them.
            if !repeated.as_ref().is_err_and(|error| error.cause == SinkFailure::Unreachable) {
                self.last.clear();
            }
            repeated?;
        }
        let delivered = self.deliver(&messages).await;
        self.repeats = delivered.is_err();
        delivered?;
        self.last = messages;
        Ok(Delivery::Accepted { rejected: 0 })
    }

    async fn deliver(&self, messages: &[u8]) -> Result<(), SendError> {
        let failed = |error: io::Error| SendError::from(Error::of(&error));
        let attempt = async {
            let began = Instant::now();
            let address = format!("{}:{}", self.host, self.port);
            let stream = self.network.dial(address).await.map_err(failed)?;
            let linger = (began.elapsed() * 2).clamp(LINGER_MIN, LINGER_MAX);
            let Some(tls) = &self.tls else { return transfer(stream, messages, linger).await };
            let stream = tls.connect(stream, &self.host).await?;
            transfer(stream, messages, linger).await
        };
        let ended = timeout(self.timeout, Box::pin(attempt)).await;
        ended.unwrap_or_else(|_| Err(SinkFailure::NoAnswer.because("timed out")))
    }
}

/// Writes the messages, and waits until the server closes the connection in turn.
async fn transfer<S: AsyncRead + AsyncWrite + Unpin>(
    mut stream: S,
    messages: &[u8],
    linger: Duration,
) -> Result<(), SendError> {
    let broken = |error: io::Error| SinkFailure::NoAnswer.because(error);
    stream.write_all(messages).await.map_err(broken)?;
    stream.flush().await.map_err(broken)?;
    // A relay without a server behind it closes at once, which must not pass for the confirmation.
    if let Ok(early) = timeout(linger, closed(&mut stream)).await {
        early?;
        return Err(SinkFailure::NoAnswer.because("the server closed the connection first"));
    }
    stream.shutdown().await.map_err(broken)?;
    closed(&mut stream).await
}

/// Waits until the server has closed the connection. It resets one with unread bytes, which is an error here.
async fn closed<S: AsyncRead + Unpin>(stream: &mut S) -> Result<(), SendError> {
    match stream.read_u8().await {
        Ok(_) => Err(SinkFailure::WrongAddress.because("a syslog server does not answer")),
        // Also the end of TLS without its closing alert, which many servers leave out.
        Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => Ok(()),
        Err(error) => Err(SinkFailure::NoAnswer.because(error)),
    }
}

/// A message with its length in front.
fn frame(record: &Record, origin: Origin<'_>) -> Vec<u8> {
    let source = record.source.as_deref();
    let stream = source.map(|source| source.stream).filter(|name| !name.is_empty()).unwrap_or("-");
    let priority = match stream {
        _ if record.is_notice => NOTICE,
        "stderr" => STDERR,
        _ => STDOUT,
    };
    let time = i64::try_from(record.time_ms).ok();
    let time = time.and_then(|ms| jiff::Timestamp::from_millisecond(ms).ok());
    let time = time.map_or_else(|| "-".to_owned(), |time| format!("{time:.3}"));
    let program = source.map_or("muster-agent", |source| source.key.application.as_str());
    let program = program.get(..APP_NAME_MAX).unwrap_or(program);
    let (host, data) = (origin.host, structured_data(source, origin));
    let head = format!("<{priority}>1 {time} {host} {program} - {stream} [{DATA_ID}{data}] ");
    let head = format!("{} {head}", head.len() + record.text.len());
    [head.as_bytes(), record.text.as_slice()].concat()
}

fn structured_data(source: Option<&Source>, origin: Origin<'_>) -> String {
    let mut all = vec![("tenant", origin.tenant.to_string()), ("host", origin.host.to_string())];
    if let Some(Source { key, version, stream, container }) = source {
        all.extend([
            ("deployment", key.deployment.to_string()),
            ("cluster", key.cluster.to_string()),
            ("application", key.application.to_string()),
            ("job", key.to_string()),
            ("version", version.clone()),
            ("stream", (*stream).to_owned()),
        ]);
        if let Some(container) = container {
            all.extend([("pod", container.pod.clone()), ("container", container.name.clone())]);
        }
    }
    let mut data = String::new();
    for (name, value) in all.into_iter().filter(|(_, value)| !value.is_empty()) {
        let value = value.replace('\\', "\\\\").replace('"', "\\\"").replace(']', "\\]");
        data.extend([" ", name, "=\"", value.as_str(), "\""]);
    }
    data
}
