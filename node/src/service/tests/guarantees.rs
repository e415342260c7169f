//! Tests the nine guarantees of a watch, each by its name, over real TLS with concurrent writers.

use super::{admin, reason};
use crate::tests::node::TestNode;
use api::v1::{self, watch_client::WatchClient};
use consensus::Ledger;
use model::{Command, Revision};
use node_core::{
    Config, WatchConfig,
    testing::{cluster, host, large_host, name, tenant},
};
use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};
use tokio::time::timeout;
use tonic::{Streaming, transport::Channel};

const WRITERS: u64 = 4;
const WRITES: u64 = 40;

/// An event as `(revision, name)`, and whether it is the last of its revision.
type SeenEvent = ((u64, String), bool);

async fn open(channel: &Channel, asked: v1::WatchRequest) -> Streaming<v1::WatchEvent> {
    WatchClient::new(channel.clone()).watch(asked).await.unwrap().into_inner()
}

fn from(revision: u64) -> v1::WatchRequest {
    v1::WatchRequest { from_revision: Some(revision), ..Default::default() }
}

async fn next(events: &mut Streaming<v1::WatchEvent>) -> v1::WatchEvent {
    timeout(Duration::from_secs(20), events.message()).await.unwrap().unwrap().unwrap()
}

async fn start(watch: WatchConfig) -> (TestNode, Channel) {
    let node = TestNode::start_with(Config { watch, ..Config::default() }).await;
    let channel = admin(&node).await;
    node.decide(tenant("acme")).await;
    (node, channel)
}

fn now(node: &TestNode) -> u64 {
    node.context.ledger.read(|state| state.globals.revision.0)
}

/// A command that changes `hosts` hosts in one revision.
fn several(writer: u64, number: u64, hosts: u64) -> Command {
    let one = |at| host("acme", &format!("w{writer}-{number}-{at}"));
    Command::Batch((0..hosts).map(one).collect())
}

/// Runs concurrent writers. Each revision changes one to three hosts.
async fn write(node: &TestNode) {
    let one = |writer: u64| async move {
        for number in 0..WRITES {
            node.decide(several(writer, number, 1 + number % 3)).await;
            tokio::task::yield_now().await;
        }
    };
    futures::future::join_all((0..WRITERS).map(one)).await;
}

/// All changes after a revision, in order, according to the ledger.
async fn truth(node: &TestNode, after: u64) -> Vec<(u64, String)> {
    let upto = Revision(now(node));
    let mut watch = node.context.ledger.watch(Revision(after)).unwrap();
    let mut all = Vec::new();
    while watch.position() < upto {
        let event = watch.next().await.unwrap().unwrap();
        let names = event.changes.iter().filter_map(|change| api::resource::format(&change.key));
        all.extend(names.map(|name| (event.revision.0, name)));
    }
    all
}

/// The events of a watch of everything, from `after` to the end of revision `upto`.
async fn watched(channel: &Channel, after: u64, upto: u64) -> Vec<SeenEvent> {
    let mut events = open(channel, from(after)).await;
    let mut seen: Vec<SeenEvent> = Vec::new();
    while seen.last().is_none_or(|((revision, _), last)| *revision < upto || !last) {
        let event = next(&mut events).await;
        seen.push(((event.revision, event.name), event.last));
    }
    seen
}

/// All changes of the writers, as seen by a watch that began before them.
async fn all(watch: WatchConfig) -> (TestNode, Channel, u64, Vec<SeenEvent>) {
    let (node, channel) = start(watch).await;
    let before = now(&node);
    let upto = before + WRITERS * WRITES;
    let (seen, ()) = tokio::join!(watched(&channel, before, upto), write(&node));
    (node, channel, before, seen)
}

#[tokio::test]
async fn ordered() {
    let (.., seen) = all(WatchConfig::default()).await;
    assert!(seen.windows(2).all(|two| two[0].0.0 <= two[1].0.0), "{seen:?}");
}

#[tokio::test]
async fn unique() {
    let (node, channel, before, seen) = all(WatchConfig::default()).await;
    let distinct: BTreeSet<_> = seen.iter().map(|(event, _)| event).collect();
    assert_eq!(distinct.len(), seen.len());
    // A resumed watch does not repeat events.
    let cut = before + WRITES;
    let after = watched(&channel, cut, now(&node)).await;
    assert!(after.iter().all(|((revision, _), _)| *revision > cut));
}

#[tokio::test]
async fn atomic() {
    let (node, channel, before, seen) = all(WatchConfig::default()).await;
    let mut names: BTreeMap<u64, BTreeSet<String>> = BTreeMap::new();
    for (revision, name) in truth(&node, before).await {
        names.entry(revision).or_default().insert(name);
    }
    // The events between two `last` flags are one complete revision.
    for part in seen.split_inclusive(|(_, last)| *last) {
        let revision = part[0].0.0;
        assert!(part.iter().all(|((own, _), _)| *own == revision), "{part:?}");
        let found: BTreeSet<_> = part.iter().map(|((_, name), _)| name.clone()).collect();
        assert_eq!(Some(&found), names.get(&revision), "revision {revision}");
    }
    // With a filter, the matching events of a revision stay together.
    let one = format!("tenants/acme/hosts/w0-2-{}", 1);
    let asked = v1::WatchRequest { resources: vec![one.clone()], ..from(before) };
    let event = next(&mut open(&channel, asked).await).await;
    assert_eq!((event.name, event.last), (one, true));
}

#[tokio::test]
async fn reliable() {
    // Queues that are sometimes full, of events or of bytes.
    let few = WatchConfig { queue_events_max: 2, ..WatchConfig::default() };
    let small = WatchConfig { queue_bytes_max: 500, ..WatchConfig::default() };
    for config in [few, small] {
        let (node, _, before, seen) = all(config).await;
        let seen: Vec<_> = seen.into_iter().map(|(event, _)| event).collect();
        assert_eq!(seen, truth(&node, before).await);
    }
}

#[tokio::test]
async fn events_over_memory_limit_arrive_complete_and_in_order() {
    let (queue_bytes_max, bytes_max) = (4_000, 8_000);
    let small = WatchConfig { queue_bytes_max, bytes_max, ..WatchConfig::default() };
    let (node, channel) = start(small).await;
    let before = now(&node);
    node.decide(several(0, 0, 200)).await;
    node.decide(large_host("acme", "large", 50_000)).await;
    node.decide(host("acme", "small")).await;
    let seen = watched(&channel, before, before + 3).await;
    let last = seen.iter().filter(|(_, last)| *last).map(|((revision, _), _)| *revision);
    assert_eq!(last.collect::<Vec<_>>(), [before + 1, before + 2, before + 3], "each ends once");
    let seen: Vec<_> = seen.into_iter().map(|(event, _)| event).collect();
    assert_eq!((seen.len(), seen), (202, truth(&node, before).await));
}

#[tokio::test]
async fn resumable() {
    let (node, channel, before, seen) = all(WatchConfig::default()).await;
    // Resume from every revision, also after an interruption in the middle of one.
    let mut together = Vec::new();
    let (mut after, upto) = (before, now(&node));
    while after < upto {
        let mut events = open(&channel, from(after)).await;
        let mut part = Vec::new();
        for _ in 0..7 {
            let event = next(&mut events).await;
            part.push((event.revision, event.name));
            if event.last {
                after = event.revision;
                together.append(&mut part);
            }
            if after >= upto {
                break;
            }
        }
    }
    let seen: Vec<_> = seen.into_iter().map(|(event, _)| event).collect();
    assert_eq!(together, seen);
    // A revision that is too old is rejected with the oldest available one.
    for _ in 0..4_200 {
        node.decide(tenant("acme")).await;
    }
    let refused = WatchClient::new(channel).watch(from(before)).await.unwrap_err();
    assert_eq!((refused.code(), reason(&refused).as_str()), (tonic::Code::OutOfRange, "COMPACTED"));
    let error = api::status::ClientError::from(refused);
    let oldest: u64 = error.metadata["oldest"].parse().unwrap();
    assert!(oldest > before + 1 && oldest <= now(&node), "{oldest}");
}

#[tokio::test]
async fn bookmarkable() {
    let often = WatchConfig { bookmark_ms: 5, ..WatchConfig::default() };
    let (node, channel) = start(often).await;
    let before = now(&node);
    // No change of the writers passes this filter.
    let clusters =
        v1::WatchRequest { kinds: vec![v1::Kind::Cluster.into()], bookmarks: true, ..from(before) };
    let mut events = open(&channel, clusters.clone()).await;
    let follow = async {
        let (mut marked, mut marks) = (before, 0);
        loop {
            let event = next(&mut events).await;
            if event.r#type() != v1::WatchType::Bookmark {
                assert!(event.revision > marked, "no event is older than a bookmark");
                return (event.revision, marked, marks);
            }
            assert!(event.revision >= marked && event.last && event.name.is_empty());
            assert!(event.revision <= now(&node));
            marks += u32::from(event.revision > marked);
            marked = event.revision;
        }
    };
    let work = async {
        write(&node).await;
        tokio::time::sleep(Duration::from_millis(50)).await;
        node.decide(cluster("acme", "north")).await;
    };
    let ((made, marked, marks), ()) = tokio::join!(follow, work);
    assert!(marks > 0 && marked > before, "bookmarks advance with filtered events");
    let mut events =
        open(&channel, v1::WatchRequest { from_revision: Some(marked), ..clusters }).await;
    loop {
        let event = next(&mut events).await;
        if event.r#type() != v1::WatchType::Bookmark {
            assert_eq!(event.revision, made, "a watch from a bookmark misses nothing");
            return;
        }
    }
}

#[tokio::test]
async fn first_bookmark_is_immediate_and_never_ahead_of_node() {
    let (node, channel) = start(WatchConfig::default()).await;
    let asked = v1::WatchRequest { bookmarks: true, ..Default::default() };
    let first = next(&mut open(&channel, asked.clone()).await).await;
    assert_eq!((first.r#type(), first.revision), (v1::WatchType::Bookmark, now(&node)));
    let ahead = v1::WatchRequest { from_revision: Some(now(&node) + 1), ..asked };
    let rejected = v1::watch_client::WatchClient::new(channel).watch(ahead).await.unwrap_err();
    assert_eq!(rejected.code(), tonic::Code::InvalidArgument);
}

#[tokio::test]
async fn with_previous_value() {
    let (node, channel) = start(WatchConfig::default()).await;
    let asked = v1::WatchRequest { include_previous: true, ..from(now(&node)) };
    let mut events = open(&channel, asked).await;
    let mut plain = open(&channel, from(now(&node))).await;
    node.decide(host("acme", "h1")).await;
    for cordoned in [true, false, true] {
        let host = name("h1");
        node.decide(Command::CordonHost {
            tenant: name("acme"),
            host,
            cordoned,
            drain: Default::default(),
            without_data: false.into(),
        })
        .await;
    }
    node.decide(Command::DeleteHost { tenant: name("acme"), host: name("h1"), force: true }).await;
    let mut was = None;
    for step in 0..5 {
        let event = next(&mut events).await;
        assert_eq!(
            event.previous, was,
            "step {step}: the previous value is that of the event before"
        );
        was = event.resource;
        assert!(next(&mut plain).await.previous.is_none(), "only on request");
    }
    assert_eq!(was, None, "it was deleted");
}

#[tokio::test]
async fn creation_flag() {
    let (node, channel) = start(WatchConfig::default()).await;
    let before = now(&node);
    let delete = || Command::DeleteHost { tenant: name("acme"), host: name("h1"), force: true };
    let cordon = || Command::CordonHost {
        tenant: name("acme"),
        host: name("h1"),
        cordoned: true,
        drain: Default::default(),
        without_data: false.into(),
    };
    for command in [host("acme", "h1"), cordon(), delete(), host("acme", "h1")] {
        node.decide(command).await;
    }
    let asked = v1::WatchRequest { kinds: vec![v1::Kind::Host.into()], ..from(before) };
    let mut events = open(&channel, asked).await;
    let mut kinds = Vec::new();
    for _ in 0..4 {
        kinds.push(next(&mut events).await.r#type());
    }
    use v1::WatchType::{Added, Deleted, Modified};
    assert_eq!(kinds, [Added, Modified, Deleted, Added], "a recreated resource is added again");
}

/// Whether a name passes a filter.
type Passes = fn(&str) -> bool;

#[tokio::test]
async fn filter() {
    let (node, channel) = start(WatchConfig::default()).await;
    node.decide(tenant("other")).await;
    let before = now(&node);
    let first = "tenants/acme/hosts/w1-1-0".to_owned();
    let asks: [(v1::WatchRequest, Passes); 4] = [
        (v1::WatchRequest { tenant: "acme".to_owned(), ..from(before) }, |resource| {
            resource.starts_with("tenants/acme/")
        }),
        (v1::WatchRequest { kinds: vec![v1::Kind::Cluster.into()], ..from(before) }, |resource| {
            resource.contains("/clusters/")
        }),
        (v1::WatchRequest { resources: vec![first], ..from(before) }, |resource| {
            resource == "tenants/acme/hosts/w1-1-0"
        }),
        (
            v1::WatchRequest {
                tenant: "other".to_owned(),
                kinds: vec![v1::Kind::Host.into()],
                ..from(before)
            },
            |resource| resource.starts_with("tenants/other/hosts/"),
        ),
    ];
    write(&node).await;
    for tenant in ["acme", "other"] {
        node.decide(cluster(tenant, "north")).await;
        node.decide(host(tenant, "h1")).await;
    }
    let truth = truth(&node, before).await;
    for (asked, passes) in asks {
        let expected: Vec<_> = truth.iter().filter(|(_, name)| passes(name)).cloned().collect();
        assert!(!expected.is_empty());
        let mut events = open(&channel, asked.clone()).await;
        let mut seen = Vec::new();
        for _ in &expected {
            let event = next(&mut events).await;
            seen.push((event.revision, event.name));
        }
        assert_eq!(seen, expected, "{asked:?}");
        let more = timeout(Duration::from_millis(20), events.message()).await;
        assert!(more.is_err(), "{asked:?} shows more: {more:?}");
    }
}
