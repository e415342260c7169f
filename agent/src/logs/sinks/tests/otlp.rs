//! The demands of OTLP servers: headers, encodings, streams, and lines that they reject.

use model::LogSinkStreams;

use super::servers::{Request, Sink};
use super::*;

const DROPPED: &str = "[muster: the sink rejected up to 1 lines]";
const DAY_MS: i64 = 86_400_000;

async fn sink_with(change: impl FnOnce(&mut SinkOrder)) -> Sink {
    Sink::with(LogSinkType::Otlp, 10_000, change).await
}

fn is_clean(request: &Request) -> bool {
    !request.lines().contains(&"bad")
}

/// The labels that Loki gives to each resource.
fn streams(request: &Request) -> Vec<String> {
    let labels = |logs: &serde_json::Value| {
        let all = logs["resource"]["attributes"].as_array().unwrap();
        let value = |key: &str| {
            let found = all.iter().find(|attribute| attribute["key"] == key).unwrap();
            found["value"]["stringValue"].as_str().unwrap().to_owned()
        };
        ["service.name", "service.namespace", "service.instance.id"].map(value).join(" ")
    };
    request.json["resourceLogs"].as_array().unwrap().iter().map(labels).collect()
}

#[tokio::test]
async fn headers_are_sent_with_or_without_a_login() {
    for keys in [&["Api-Key"][..], &["token", "Api-Key"][..]] {
        let mut sink = sink_with(|order| {
            order.sink.headers.insert("X-Scope-OrgID".to_owned(), "shops".to_owned());
            order.sink.secret_headers.push("Api-Key".to_owned());
            order.keys = keys.iter().map(|key| (*key).to_owned()).collect();
        })
        .await;
        sink.folder.print("shop", "one\n", 1);
        let head = sink.answer("200 OK", "").await.head;
        assert!(head.contains("x-scope-orgid: shops\r\n") && head.contains("api-key: first\r\n"));
        assert_eq!(head.contains("authorization: Bearer first"), keys.contains(&"token"));
    }
}

#[tokio::test]
async fn encoding_follows_the_server() {
    let (mut sink, mut requests) = (sink_with(|_| {}).await, 0);
    for line in ["one", "two"] {
        sink.folder.print("shop", &format!("{line}\n"), 1);
        let takes = |request: &Request| {
            requests += 1;
            request.head.contains("protobuf")
        };
        assert_eq!(sink.serve(1, takes).await, [line]);
    }
    assert_eq!(requests, 3, "JSON is tried once");
    sink.folder.print("shop", "three\n", 2);
    assert_eq!(sink.serve(1, |request| request.head.contains("json")).await, [DROPPED, "three"]);
}

#[tokio::test]
async fn loki_gets_one_stream_of_a_host_in_the_order_of_time() {
    let of_jobs = ["web shop shop/north/web/0@till-7", "web sign sign/north/web/0@till-7"];
    for (choice, [shop, sign]) in [
        (Some(LogSinkStreams::Host), ["muster acme till-7"; 2]),
        (Some(LogSinkStreams::Job), of_jobs),
        (None, of_jobs),
    ] {
        let mut sink = sink_with(|order| {
            order.sink.address = order.sink.address.replace("/v1/logs", "/otlp/v1/logs");
            order.sink.streams = choice.into();
        })
        .await;
        sink.folder.start("sign", "1", 0);
        sink.folder.print("shop", "one\n", 1);
        sink.folder.print("sign", "two\n", DAY_MS);
        sink.folder.print("shop", "three\n", 2 * DAY_MS);
        sink.folder.print("shop", "four\n", 3 * DAY_MS);
        let request = sink.answer("200 OK", "").await;
        assert_eq!(request.lines(), ["one", "two", "three", "four"]);
        assert_eq!(streams(&request), [shop, sign, shop]);
    }
}

#[test]
fn notice_of_a_deleted_log_follows_the_backlog() {
    let folder = Folder::new();
    ["shop", "sign"].into_iter().for_each(|deployment| folder.start(deployment, "1", 0));
    let mut reader = folder.reader("first");
    assert!(folder.send(&mut reader).is_empty());
    fs::remove_dir_all(folder.dir(JOBS, "sign")).unwrap();
    folder.print("shop", "old\n", 1);
    let lines = folder.send(&mut reader);
    assert!(lines[0] == "old" && lines[1].contains("its log was deleted"), "{lines:?}");
}

#[tokio::test]
async fn server_that_rejects_everything_loses_no_line_whenever_it_is_repaired() {
    for broken in [1, 5, 6, 7, 8, usize::MAX] {
        let (mut sink, mut requests) = (sink_with(|_| {}).await, 0);
        sink.folder.print("shop", "a\nb\nc\nd\ne\nf\ng\nh\ni\n", 1);
        let takes = |_: &Request| {
            requests += 1;
            requests > broken
        };
        let mut lines = sink.serve(5, takes).await;
        assert_eq!(sink.problem() == Some(SinkFailure::RejectsAll), broken == usize::MAX);
        lines.extend(sink.serve(5, |_| true).await);
        lines.retain(|line| line != DROPPED);
        assert_eq!((lines.concat().as_str(), sink.problem()), ("abcdefghi", None), "{broken}");
    }
}

#[tokio::test]
async fn only_bad_lines_are_dropped_each_in_about_one_round() {
    let mut sink = sink_with(|_| {}).await;
    sink.folder.print("shop", &format!("a\n{}b\nc\nbad\n", "bad\n".repeat(40)), 1);
    let lines = sink.serve(55, is_clean).await;
    assert_eq!(lines, [&["a"][..], &[DROPPED; 40], &["b", "c", DROPPED]].concat());
    assert_eq!(sink.problem(), Some(SinkFailure::Rejected));
}

#[tokio::test]
async fn backlog_that_is_too_old_is_dropped_in_growing_batches() {
    let mut sink = sink_with(|_| {}).await;
    assert!(sink.serve(1, is_clean).await.is_empty());
    sink.folder.print("shop", &"bad\n".repeat(1_000), -DAY_MS);
    sink.folder.print("shop", "new\n", 1);
    let lines = sink.serve(120, is_clean).await;
    assert_eq!((lines.last().unwrap().as_str(), sink.problem()), ("new", None));
}
