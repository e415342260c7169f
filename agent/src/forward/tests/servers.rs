//! The task of a sink, round by round, against servers on loopback.

use std::sync::Mutex;
use std::time::Duration;

use futures::FutureExt;
use serde_json::Value;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};

use super::*;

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
    let secrets = move |_: Name, key: &'static str| {
        let token = token.lock().unwrap().clone();
        let value = (key == "token" && !token.is_empty()).then(|| Secret::new(token.into_bytes()));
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
    })
}

/// A sink with its server, and a job `shop`.
struct Sink {
    folder: Folder,
    listener: TcpListener,
    worker: SinkWorker,
    problem: watch::Receiver<Option<SinkFailure>>,
    token: Arc<Mutex<String>>,
}

impl Sink {
    async fn new(kind: LogSinkType, timeout_ms: u64) -> Self {
        let (folder, listener) = (Folder::new(), TcpListener::bind("127.0.0.1:0").await.unwrap());
        folder.start("shop", "1.0", 0);
        let address = listener.local_addr().unwrap();
        let mut order = order(kind, &format!("tcp://{address}"));
        if kind == LogSinkType::Otlp {
            order.sink.address = format!("http://{address}/v1/logs");
            order.sink.credentials = Some(name("login"));
        }
        let token = Arc::new(Mutex::new("first\n".to_owned()));
        let (failure, problem) = watch::channel(None);
        let host = host_with(&folder, token.clone(), timeout_ms);
        let worker = SinkWorker::new(host, watch::channel(order).1, failure);
        Self { folder, listener, worker, problem, token }
    }

    fn problem(&self) -> Option<SinkFailure> {
        *self.problem.borrow()
    }

    /// Runs a round whose request gets this status, with any headers, and this body.
    async fn answer(&mut self, status: &str, body: &str) -> Request {
        let listener = &self.listener;
        let serve = async {
            let (mut stream, mut head) = (listener.accept().await.unwrap().0, Vec::new());
            while !head.ends_with(b"\r\n\r\n") {
                head.push(stream.read_u8().await.unwrap());
            }
            let head = String::from_utf8(head).unwrap();
            let length = head.lines().find_map(|line| line.strip_prefix("content-length: "));
            let mut json = vec![0; length.unwrap().parse::<usize>().unwrap()];
            stream.read_exact(&mut json).await.unwrap();
            let length = body.len();
            let version = if status.starts_with("HTTP/") { "" } else { "HTTP/1.1 " };
            let answer = format!(
                "{version}{status}\r\nConnection: close\r\nContent-Length: {length}\r\n\r\n{body}"
            );
            stream.write_all(answer.as_bytes()).await.unwrap();
            (head, serde_json::from_slice::<Value>(&json).unwrap())
        };
        let (pause, (head, json)) = tokio::join!(self.worker.round(), serve);
        Request { head, json, pause }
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

async fn read_all(stream: &mut TcpStream) -> String {
    let mut text = String::new();
    stream.read_to_string(&mut text).await.unwrap();
    text
}

struct Request {
    head: String,
    json: Value,
    /// The pause of the sink's task after it.
    pause: Duration,
}

impl Request {
    fn lines(&self) -> Vec<&str> {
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
    assert_eq!(sink.answer("413 Large", "").await.lines(), ["a", "b"]);
    assert_eq!(sink.answer("413 Large", "").await.lines(), ["a"]);
    let rest = ["[muster: the sink rejected up to 1 lines]", "b", "c", "d"];
    assert_eq!(sink.answer("400 No", "").await.lines(), rest);
    assert_eq!(sink.problem(), Some(SinkFailure::Rejected));
    sink.folder.print("shop", "e\nf\n", 2);
    let request = sink.answer("200 OK", r#"{"partialSuccess":{"rejectedLogRecords":"1"}}"#).await;
    assert_eq!(request.lines(), ["[muster: the sink rejected up to 4 lines]", "e", "f"]);
    assert_eq!(sink.answer("400 No", "").await.lines(), rest[..1]);
    // The rejected notice is not sent again, and the problem stays.
    sink.worker.round().await;
    assert_eq!(sink.problem(), Some(SinkFailure::Rejected));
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
