//! The task of a sink, round by round, against servers on loopback.

use std::sync::Mutex;
use std::time::Duration;

use futures::FutureExt;
use prost::Message;
use serde_json::Value;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};

use super::*;
use crate::logs::sinks::otlp::request::ExportRequest;

struct FixedClock;

impl Clock for FixedClock {
    fn now(&self) -> Timestamp {
        Timestamp(CREATED_MS + 100)
    }
}

pub(super) fn host(folder: &Folder) -> Arc<ForwardingHost> {
    host_with(folder, Arc::default(), 10_000)
}

fn host_with(folder: &Folder, token: Arc<Mutex<String>>, timeout_ms: u64) -> Arc<ForwardingHost> {
    let secrets = move |_: Name, key: String| {
        let token = token.lock().unwrap().clone();
        let value =
            (key != "username" && !token.is_empty()).then(|| Secret::new(token.into_bytes()));
        std::future::ready(value).boxed()
    };
    Arc::new(ForwardingHost {
        config: LogForwardingConfig { problem_after_ms: 0, timeout_ms, ..Default::default() },
        data: folder.data.path().to_owned(),
        tenant: name("acme"),
        name: name("till-7"),
        boot_id: "first".to_owned(),
        clock: Arc::new(FixedClock),
        secrets: Box::new(secrets),
        masks: super::masks(),
    })
}

/// A sink with its server, and a job `shop`.
pub(super) struct Sink {
    pub(super) folder: Folder,
    listener: TcpListener,
    worker: SinkWorker,
    problem: watch::Receiver<Option<SinkFailure>>,
    token: Arc<Mutex<String>>,
}

impl Sink {
    async fn new(kind: LogSinkType, timeout_ms: u64) -> Self {
        Self::with(kind, timeout_ms, |_| {}).await
    }

    pub(super) async fn with(
        kind: LogSinkType,
        timeout_ms: u64,
        change: impl FnOnce(&mut SinkOrder),
    ) -> Self {
        let (folder, listener) = (Folder::new(), TcpListener::bind("127.0.0.1:0").await.unwrap());
        folder.start("shop", "1.0", 0);
        let address = listener.local_addr().unwrap();
        let mut order = order(kind, &format!("tcp://{address}"));
        if kind == LogSinkType::Otlp {
            order.sink.address = format!("http://{address}/v1/logs");
            order.sink.credentials = Some(name("login"));
        }
        change(&mut order);
        let token = Arc::new(Mutex::new("first\n".to_owned()));
        let (failure, problem) = watch::channel(None);
        let host = host_with(&folder, token.clone(), timeout_ms);
        let worker = SinkWorker::new(host, watch::channel(order).1, failure);
        Self { folder, listener, worker, problem, token }
    }

    pub(super) fn problem(&self) -> Option<SinkFailure> {
        *self.problem.borrow()
    }

    /// Runs a round whose request gets this status, with any headers, and this body.
    pub(super) async fn answer(&mut self, status: &str, body: &str) -> Request {
        let serve = exchange(&self.listener, |_| (status, body));
        let (pause, request) = tokio::join!(self.worker.round(), serve);
        Request { pause, ..request }
    }

    /// Runs rounds with a server that answers 400 to the requests that it does not take. Returns the lines of the others.
    pub(super) async fn serve(
        &mut self,
        rounds: usize,
        mut takes: impl FnMut(&Request) -> bool,
    ) -> Vec<String> {
        let (listener, worker, mut lines) = (&self.listener, &mut self.worker, Vec::new());
        let mut judge = |request: &Request| {
            if !takes(request) {
                return ("400 No", "");
            }
            lines.extend(request.lines().into_iter().map(str::to_owned));
            ("200 OK", "")
        };
        tokio::select! {
            () = async { for _ in 0..rounds { worker.round().await; } } => {}
            () = async { loop { exchange(listener, &mut judge).await; } } => {}
        }
        lines
    }

    /// Runs a round with this many connections, each read to its end.
    async fn read(&mut self, connections: usize) -> Vec<String> {
        let listener = &self.listener;
        let serve = async {
            let mut all = Vec::new();
            for _ in 0..connections {
                all.push(read_all(&mut listener.accept().await.unwrap().0).await);
            }
            all
        };
        tokio::join!(self.worker.round(), serve).1
    }
}

/// Answers one request.
async fn exchange<'a>(
    listener: &TcpListener,
    judge: impl FnOnce(&Request) -> (&'a str, &'a str),
) -> Request {
    let (mut stream, mut head) = (listener.accept().await.unwrap().0, Vec::new());
    while !head.ends_with(b"\r\n\r\n") {
        head.push(stream.read_u8().await.unwrap());
    }
    let head = String::from_utf8(head).unwrap();
    let length = head.lines().find_map(|line| line.strip_prefix("content-length: "));
    let mut bytes = vec![0; length.unwrap().parse::<usize>().unwrap()];
    stream.read_exact(&mut bytes).await.unwrap();
    let json = if head.contains("application/x-protobuf") {
        serde_json::to_value(ExportRequest::decode(bytes.as_slice()).unwrap())
    } else {
        serde_json::from_slice(&bytes)
    };
    let request = Request { head, json: json.unwrap(), pause: Duration::ZERO };
    let (status, body) = judge(&request);
    let (version, length) =
        (if status.starts_with("HTTP/") { "" } else { "HTTP/1.1 " }, body.len());
    let answer =
        format!("{version}{status}\r\nConnection: close\r\nContent-Length: {length}\r\n\r\n{body}");
    stream.write_all(answer.as_bytes()).await.unwrap();
    request
}

async fn read_all(stream: &mut TcpStream) -> String {
    let mut text = String::new();
    stream.read_to_string(&mut text).await.unwrap();
    text
}

pub(super) struct Request {
    pub(super) head: String,
    pub(super) json: Value,
    /// The pause of the sink's task after it.
    pause: Duration,
}

impl Request {
    pub(super) fn lines(&self) -> Vec<&str> {
        let resources = self.json["resourceLogs"].as_array().unwrap().iter();
        let records =
            resources.flat_map(|logs| logs["scopeLogs"][0]["logRecords"].as_array().unwrap());
        records.map(|record| record["body"]["stringValue"].as_str().unwrap()).collect()
    }
}

#[tokio::test]
async fn otlp_keeps_lines_until_the_server_takes_them_and_uses_a_rotated_secret() {
    let mut sink = Sink::new(LogSinkType::Otlp, 10_000).await;
    sink.folder.write("shop", LogStream::Stdout, b"caf\xe9\n", 7);
    for (status, cause) in [
        ("401 No", SinkFailure::Login),
        ("403 No", SinkFailure::Login),
        ("503 Later", SinkFailure::Overloaded),
        ("404 No", SinkFailure::WrongAddress),
        ("307 Moved\r\nLocation: /elsewhere", SinkFailure::WrongAddress),
        ("200 OK\r\nContent-Type: text/html", SinkFailure::WrongAddress),
        ("400 No\r\nContent-Type: text/html", SinkFailure::WrongAddress),
        ("HTTP/1.0 400 No", SinkFailure::WrongAddress),
    ] {
        let request = sink.answer(status, "").await;
        assert_eq!(
            (request.lines(), sink.problem()),
            (vec!["caf\u{fffd}"], Some(cause)),
            "{status}"
        );
        assert!(request.head.contains("authorization: Bearer first\r\n"));
        assert!(request.pause <= Duration::from_secs(60));
    }
    let request = sink.answer("429 Later\r\nRetry-After: 90", "").await;
    assert_eq!(request.pause, Duration::from_secs(90));

    sink.token.lock().unwrap().clear();
    sink.worker.round().await;
    assert_eq!(sink.problem(), Some(SinkFailure::NoSecret));
    sink.token.lock().unwrap().push_str("second");
    let request = sink.answer("200 OK", "{}").await;
    assert!(request.head.contains("authorization: Bearer second\r\n"));
    assert_eq!(sink.problem(), None);
    let logs = &request.json["resourceLogs"][0];
    assert_eq!(logs["scopeLogs"][0]["logRecords"][0]["timeUnixNano"], "1700000000007000000");
    let attributes = logs["resource"]["attributes"].as_array().unwrap();
    for (key, value) in [
        ("host.name", "till-7"),
        ("service.version", "1.0"),
        ("muster.job", "shop/north/web/0"),
        ("log.iostream", "stdout"),
    ] {
        let found = attributes.iter().find(|attribute| attribute["key"] == key);
        assert_eq!(found.unwrap()["value"]["stringValue"], value);
    }
    sink.folder.print("shop", "next\n", 8);
    assert_eq!(sink.answer("204 OK", "").await.lines(), ["next"]);
}

#[tokio::test]
async fn otlp_splits_a_large_batch_and_counts_rejected_lines() {
    let mut sink = Sink::new(LogSinkType::Otlp, 10_000).await;
    sink.folder.print("shop", "a\nb\nc\nd\n", 1);
    assert_eq!(sink.answer("413 Large", "").await.lines(), ["a", "b", "c", "d"]);
    assert_eq!(sink.answer("200 OK", "").await.lines(), ["a"]);
    assert_eq!(sink.serve(3, |_| true).await, ["b", "c", "d"]);

    let mut sink = Sink::new(LogSinkType::Otlp, 10_000).await;
    let partial = r#"{"partialSuccess":{"rejectedLogRecords":"2"}}"#;
    sink.folder.print("shop", "a\nb\nc\n", 1);
    sink.answer("200 OK", partial).await;
    assert_eq!(sink.serve(1, |_| true).await, ["[muster: the sink rejected up to 2 lines]"]);
    // A success without any line is a rejection.
    sink.folder.print("shop", "d\ne\n", 2);
    sink.answer("200 OK", partial).await;
    assert_eq!(sink.serve(2, |_| true).await, ["d", "e"]);
}

#[tokio::test]
async fn syslog_counts_only_batches_that_the_server_has_read_and_repeats_the_last_one() {
    let mut sink = Sink::new(LogSinkType::Syslog, 1_500).await;
    sink.folder.print("shop", "one\n", 7);
    let message = "<30>1 2023-11-14T22:13:20.007Z till-7 web - stdout [muster@32473 tenant=\"acme\" \
        host=\"till-7\" deployment=\"shop\" cluster=\"north\" application=\"web\" \
        job=\"shop/north/web/0\" version=\"1.0\" stream=\"stdout\"] one";
    let first = format!("{} {message}", message.len());
    assert_eq!(sink.read(1).await, std::slice::from_ref(&first));

    // A relay takes the bytes, and the link behind it is cut.
    sink.folder.print("shop", "two\n", 8);
    let listener = &sink.listener;
    let swallow = async {
        let mut stream = listener.accept().await.unwrap().0;
        read_all(&mut stream).await;
        stream
    };
    let (_, _open) = tokio::join!(sink.worker.round(), swallow);
    assert_eq!(sink.problem(), Some(SinkFailure::NoAnswer));

    let again = sink.read(2).await;
    assert!(again[0] == first && again[1].ends_with("] two"), "{again:?}");
    assert_eq!(sink.problem(), None);

    // A relay without a server closes at once.
    sink.folder.print("shop", "three\n", 9);
    let listener = &sink.listener;
    tokio::join!(sink.worker.round(), async { drop(listener.accept().await) });
    assert!(sink.problem().is_some());
    assert!(sink.read(2).await[1].ends_with("] three"));
}
