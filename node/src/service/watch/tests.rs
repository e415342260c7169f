//! Tests of watches: filters, memory limits and resuming.

use super::*;
use crate::tests::node::TestNode;
use api::status::ClientError;
use futures::StreamExt;
use model::{Command, NodeId, Scope};
use node_core::{
    Config,
    testing::{host, large_host, name, operator, tenant},
};

type Messages = BoxStream<'static, Result<v1::WatchEvent, Status>>;

/// A watch of everything.
struct TestWatch {
    watcher: Watcher,
    events: JournalReader,
    messages: Messages,
    memory: ResponseMemory,
    /// If this is dropped, the watch assumes that the ledger stopped.
    pulse: watch::Sender<()>,
}

fn begin(node: &TestNode, quota: &WatchQuota, config: &WatchConfig, after: Revision) -> TestWatch {
    let slot = quota.acquire(&Caller::System, None).unwrap();
    let memory = ResponseMemory::default();
    let (queue, waiting) = queue(config, slot);
    let call = AuthorizedCall::for_test(Caller::System, v1::WatchRequest::default());
    let filter = Filter::read(&call.request).unwrap();
    let (context, pulse) = (node.context.clone(), watch::Sender::new(()));
    let audience = context.ledger.read(|state| JournalScope::of(state, &call, None));
    let (config, wakeup) = (config.clone(), pulse.subscribe());
    let watcher = Watcher { context, call, filter, sees_grants: true, config, queue, wakeup };
    let events = JournalReader::open(&node.context.ledger, audience, after).unwrap();
    let messages = messages(waiting, memory.clone());
    TestWatch { watcher, events, messages, memory, pulse }
}

/// Reads the remaining events of an ended watch and its final error.
async fn read(mut messages: Messages) -> (Vec<v1::WatchEvent>, ClientError) {
    let mut seen = Vec::new();
    let end = loop {
        match messages.next().await.unwrap() {
            Ok(event) => seen.push(event),
            Err(status) => break ClientError::from(status),
        }
    };
    assert!(messages.next().await.is_none(), "nothing follows the end");
    (seen, end)
}

fn now(node: &TestNode) -> Revision {
    node.context.ledger.read(|state| state.globals.revision)
}

#[test]
fn tenant_watch_hides_other_tenants_and_role_bindings() {
    let asked = v1::WatchRequest { tenant: "acme".to_owned(), ..Default::default() };
    let filter = Filter::read(&asked).unwrap();
    assert!(filter.passes(&Key::Host(name("acme"), name("h")), false));
    for hidden in [
        Key::Host(name("other"), name("h")),
        Key::Binding(name("ann"), Scope::Tenant(name("acme"))),
        Key::Token(name("t")),
        Key::Node(NodeId(1)),
        Key::Tombstone(name("acme"), name("h")),
    ] {
        assert!(!filter.passes(&hidden, true), "{hidden:?}");
    }
}

#[test]
fn watch_filters_by_kind_and_name_and_hides_grants_from_viewers() {
    let all = Filter::read(&v1::WatchRequest::default()).unwrap();
    let binding = Key::Binding(name("ann"), Scope::Cluster);
    assert!(all.passes(&Key::Node(NodeId(1)), false));
    assert!(all.passes(&binding, true) && !all.passes(&binding, false));
    let asked = v1::WatchRequest {
        kinds: vec![v1::Kind::Host.into()],
        resources: vec!["tenants/acme/hosts/h1".to_owned()],
        ..Default::default()
    };
    let some = Filter::read(&asked).unwrap();
    assert!(some.passes(&Key::Host(name("acme"), name("h1")), true));
    assert!(!some.passes(&Key::Host(name("acme"), name("h2")), true));
    assert!(!some.passes(&Key::Node(NodeId(1)), true));
    let bad = v1::WatchRequest { kinds: vec![4_711], ..Default::default() };
    assert!(Filter::read(&bad).is_err());
}

#[tokio::test]
async fn viewer_of_a_tenant_sees_nothing_of_an_earlier_one_of_its_name() {
    let node = TestNode::start().await;
    node.decide(tenant("acme")).await;
    node.decide(host("acme", "earlier")).await;
    node.decide(Command::DeleteTenant { tenant: name("acme") }).await;
    let (deleted, at) = (now(&node).0, node.context.clock.now());
    while node.context.clock.now() <= at {
        tokio::task::yield_now().await;
    }
    node.decide(tenant("acme")).await;
    node.bind("ann", Scope::Tenant(name("acme")), Role::Viewer).await;
    node.bind("root", Scope::Cluster, Role::Viewer).await;
    for (caller, first) in [("ann", deleted + 1), ("root", deleted - 1)] {
        let mut client = v1::watch_client::WatchClient::new(node.client(Some(operator(caller))));
        let asked = v1::WatchRequest {
            tenant: "acme".into(),
            from_revision: Some(deleted - 2),
            ..Default::default()
        };
        let mut events = client.watch(asked).await.unwrap().into_inner();
        assert_eq!(events.message().await.unwrap().unwrap().revision, first, "{caller}");
    }
}

#[tokio::test]
async fn unread_watch_is_closed_and_releases_its_memory() {
    let node = TestNode::start().await;
    node.decide(tenant("acme")).await;
    let before = now(&node);
    for number in 0..9 {
        node.decide(host("acme", &format!("h{number}"))).await;
    }
    tokio::time::pause();
    let config = WatchConfig { queue_events_max: 2, watches_max: 1, ..WatchConfig::default() };
    let quota = WatchQuota::new(&config);
    let begun = begin(&node, &quota, &config, before);
    assert!(quota.acquire(&Caller::System, None).is_err());
    begun.watcher.run(begun.events).await;
    assert_eq!(quota.reserved(), 0);
    quota.acquire(&Caller::System, None).unwrap();
    let (seen, end) = read(begun.messages).await;
    assert_eq!((seen.len(), end.reason.as_str()), (0, api::reason::LAGGED));
    assert_eq!(end.metadata["resume_revision"], before.0.to_string());
}

#[tokio::test]
async fn lagged_watch_ends_between_revisions() {
    let node = TestNode::start().await;
    node.decide(tenant("acme")).await;
    let before = now(&node);
    for number in 0..4 {
        let one = |at| host("acme", &format!("h{number}-{at}"));
        node.decide(Command::Batch((0..3).map(one).collect())).await;
    }
    let all: Vec<_> =
        (1..=4).flat_map(|at| [false, false, true].map(|last| (before.0 + at, last))).collect();
    tokio::time::pause();
    // Queues smaller than one revision, for two revisions and part of the third, and for three.
    for queue_events_max in [2, 7, 8, 9] {
        let config = WatchConfig { queue_events_max, ..WatchConfig::default() };
        let quota = WatchQuota::new(&config);
        let mut begun = begin(&node, &quota, &config, before);
        // Only the first message is sent before the watch ends.
        let (first, ()) = tokio::join!(begun.messages.next(), begun.watcher.run(begun.events));
        let (held, mut seen) = (quota.reserved(), vec![first.unwrap().unwrap()]);
        let (rest, end) = read(begun.messages).await;
        seen.extend(rest);
        let begun_bytes: usize = seen.iter().map(batch::encoded).sum();
        assert!(held <= begun_bytes, "{held} bytes are reserved, {begun_bytes} were being sent");
        assert_eq!(seen.len(), 3, "only the revision already being sent arrives, completely");
        assert_eq!(end.metadata["resume_revision"], (before.0 + 1).to_string());
        // A watch that resumes there gets the remaining events.
        let begun = begin(&node, &quota, &config, Revision(before.0 + 1));
        tokio::spawn(begun.watcher.run(begun.events));
        let others: Vec<_> = begun.messages.take(9).map(Result::unwrap).collect().await;
        seen.extend(others);
        let seen: Vec<_> = seen.iter().map(|event| (event.revision, event.last)).collect();
        assert_eq!(seen, all, "a queue of {queue_events_max}");
    }
}

#[tokio::test]
async fn unread_watches_stay_within_memory_limit() {
    let node = TestNode::start().await;
    node.decide(tenant("acme")).await;
    let before = now(&node);
    for number in 0..20 {
        node.decide(large_host("acme", &format!("h{number}"), 10_000)).await;
    }
    tokio::time::pause();
    let config =
        WatchConfig { queue_bytes_max: 50_000, bytes_max: 200_000, ..WatchConfig::default() };
    let quota = WatchQuota::new(&config);
    let (mut runs, mut streams, mut pulses) = (Vec::new(), Vec::new(), Vec::new());
    for _ in 0..10 {
        let begun = begin(&node, &quota, &config, before);
        runs.push(begun.watcher.run(begun.events));
        streams.push(begun.messages);
        pulses.push(begun.pulse);
    }
    let mut runs = std::pin::pin!(futures::future::join_all(runs));
    let soon = tokio::time::timeout(Duration::from_secs(10), runs.as_mut()).await;
    assert!(soon.is_err(), "they wait for memory");
    // At most three quarters of the memory, because all watches belong to one operator.
    let held = quota.reserved();
    assert!((100_000..=150_000).contains(&held), "together they reserve {held}");
    runs.await;
    assert_eq!(quota.reserved(), 0, "an ended watch releases all memory");
    for messages in streams {
        let (seen, end) = read(messages).await;
        assert_eq!((seen.len(), end.reason.as_str()), (0, api::reason::LAGGED));
        assert_eq!(
            end.metadata["resume_revision"],
            before.0.to_string(),
            "it can resume without gaps"
        );
    }
}

#[tokio::test]
async fn idle_client_loses_its_slot_and_resumes_without_gaps() {
    let watch = WatchConfig {
        watches_max: 1,
        queue_bytes_max: 200_000,
        send_ms: 200,
        ..WatchConfig::default()
    };
    let node = TestNode::start_with(Config { watch, ..Config::default() }).await;
    node.bind("root", Scope::Cluster, Role::Admin).await;
    node.decide(tenant("acme")).await;
    let client = v1::watch_client::WatchClient::new(node.client(Some(operator("root"))));
    let open = async |after| {
        let asked = v1::WatchRequest { from_revision: Some(after), ..Default::default() };
        // The slot may not be free yet.
        let until = Instant::now() + Duration::from_secs(20);
        loop {
            match client.clone().watch(asked.clone()).await {
                Ok(begun) => return begun.into_inner(),
                Err(refused) => assert!(Instant::now() < until, "{refused:?}"),
            }
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    };
    let before = now(&node).0;
    let mut events = open(before).await;
    // More than the queue and the HTTP/2 buffers can take.
    for number in 0..40 {
        node.decide(large_host("acme", &format!("h{number}"), 50_000)).await;
    }
    drop(open(before + 40).await);
    let mut seen = Vec::new();
    while seen.len() < 40 {
        match events.message().await {
            Ok(event) => seen.push(event.unwrap().revision),
            Err(end) => {
                let whole = before + seen.len() as u64;
                let end = ClientError::from(end);
                assert_eq!(end.metadata["resume_revision"], whole.to_string(), "{end:?}");
                events = open(whole).await;
            }
        }
    }
    assert!(seen.iter().copied().eq(before + 1..=before + 40), "{seen:?}");
}

#[tokio::test]
async fn slow_watcher_gets_large_revision_complete_and_once() {
    let node = TestNode::start().await;
    node.decide(tenant("acme")).await;
    let before = now(&node);
    let many = (0..20).map(|at| large_host("acme", &format!("h{at:02}"), 1_000)).collect();
    node.decide(Command::Batch(many)).await;
    node.decide(host("acme", "later")).await;
    tokio::time::pause();
    let config = WatchConfig { queue_bytes_max: 4_000, ..WatchConfig::default() };
    let quota = WatchQuota::new(&config);
    let begun = begin(&node, &quota, &config, before);
    let (mut messages, memory) = (begun.messages, begun.memory);
    let run = tokio::spawn(begun.watcher.run(begun.events));
    let mut seen = Vec::new();
    while seen.len() < 21 {
        // Longer than `ROWS_KEPT`.
        tokio::time::sleep(Duration::from_secs(5)).await;
        assert!(quota.reserved() <= 4_000);
        let event = messages.next().await.unwrap().unwrap();
        seen.push((event.revision, event.name, event.last));
        // The message was sent.
        drop(memory.take());
    }
    let mut expected: Vec<_> = (0..20)
        .map(|at| (before.0 + 1, format!("tenants/acme/hosts/h{at:02}"), at == 19))
        .collect();
    expected.push((before.0 + 2, "tenants/acme/hosts/later".to_owned(), true));
    assert_eq!(seen, expected);
    drop(messages);
    run.await.unwrap();
}
