//! Writes under full load, while the leader is killed again and again, and while no fault happens.
//!
//! `MUSTER_FAILOVERS` sets how often the leader is killed (default: 3). The test measures how long writes
//! pause, and counts the outcomes of the writes under way. `MUSTER_QUIET_SECONDS` sets the time without
//! faults (default: a few seconds), in which there must be no election.

use crate::{BINARY, runtime};
use nix::sys::signal::Signal;
use std::{collections::BTreeMap, fs, time::Duration};
use tests::{
    Cluster, ClusterSettings, Load, LoadSettings, OperatorClient, WriteAttempt, WriteOutcome,
    until, until_some,
};
use tokio::time::{Instant, sleep};

/// Number of writers while the leader is killed.
const WRITERS: u64 = 8;
/// Number of writers without faults: enough to keep the leader busy all the time.
const FULL_LOAD: u64 = 64;
/// Tries without faults: a busy machine may cause an election.
const QUIET_TRIES: usize = 4;
/// Tries that must pass without an election.
const QUIET_MIN: usize = 2;

/// Clients that only write, and repeat each write until it is done.
const PERSISTENT: LoadSettings =
    LoadSettings { writers: WRITERS, readers: 0, patience: Duration::from_secs(60), keep: true };

/// Time until the first acknowledgement that cannot have been on its way when the leader died. One
/// acknowledgement of each writer may have been.
fn next_acknowledged(tries: &[WriteAttempt], killed: Instant) -> Option<Duration> {
    let done = |attempt: &&WriteAttempt| {
        attempt.ended > killed && matches!(attempt.change, WriteOutcome::Done(_))
    };
    let mut ended: Vec<Instant> = tries.iter().filter(done).map(|attempt| attempt.ended).collect();
    ended.sort();
    ended.get(WRITERS as usize).map(|ended| ended.duration_since(killed))
}

/// Counts the outcomes of the writes that were under way at these moments.
fn fates(tries: &[WriteAttempt], moments: &[Instant]) -> BTreeMap<&'static str, usize> {
    let mut fates = BTreeMap::new();
    for moment in moments {
        for attempt in
            tries.iter().filter(|attempt| attempt.began < *moment && *moment <= attempt.ended)
        {
            *fates
                .entry(match attempt.change {
                    WriteOutcome::Done(_) => "acknowledged by that try",
                    WriteOutcome::Refused(_) => "certainly not done, then repeated",
                    WriteOutcome::Unknown(_) => "unknown, then repeated by the same request id",
                })
                .or_default() += 1;
        }
    }
    fates
}

#[test]
fn writes_go_on_when_the_leader_dies() {
    let times = setting("MUSTER_FAILOVERS").unwrap_or(3);
    let runtime = runtime();
    let mut cluster = Cluster::start(BINARY, ClusterSettings::new(3));
    let mut operator = runtime.block_on(async { OperatorClient::open(&cluster) });
    operator.limit = Duration::from_millis(1_000);
    let load = Load::start(&runtime, (operator, "die"), &[0, 1, 2], PERSISTENT);
    let mut moments = Vec::new();
    for _ in 0..times {
        load.write_more();
        let leader = cluster.leader();
        let settled = load.written() + 2 * WRITERS;
        moments.push(Instant::now());
        cluster.kill_node(leader);
        until("writes are acknowledged again", 30, || load.written() > settled);
        load.throttle();
        cluster.restart_node(leader);
    }
    let told = load.end(&runtime, &[0, 1, 2]);
    let took = moments.iter().map(|killed| next_acknowledged(&told.tries, *killed).unwrap());
    let mut took: Vec<Duration> = took.collect();
    took.sort();
    let at = |part: f64| took[((took.len() - 1) as f64 * part).round() as usize];
    println!(
        "{times} leaders killed: next writes acknowledged after p50 {:?}, p99 {:?}, most {:?}",
        at(0.5),
        at(0.99),
        at(1.0)
    );
    println!("writes under way when a leader was killed: {:?}", fates(&told.tries, &moments));
    assert_eq!(told.undone(), [], "a write that is repeated until it is done gets done");
    told.check().unwrap_or_else(|anomaly| panic!("{anomaly}"));
}

/// The highest term that any node knows.
fn term(cluster: &Cluster) -> u64 {
    let term = |index| cluster.inspect(index, "ledger")?["values"]["term"].as_str()?.parse().ok();
    until_some("every node says its term", 30, || (0..3).map(term).collect::<Option<Vec<u64>>>())
        .into_iter()
        .max()
        .unwrap()
}

#[test]
fn no_leader_is_deposed_under_full_load() {
    let asked = setting("MUSTER_QUIET_SECONDS");
    let (tries, quiet_min, seconds) =
        asked.map_or((QUIET_TRIES, QUIET_MIN, 5), |seconds| (1, 1, seconds));
    let runtime = runtime();
    let cluster = Cluster::start(BINARY, ClusterSettings::new(3));
    let operator = runtime.block_on(async { OperatorClient::open(&cluster) });
    let clients = LoadSettings { writers: FULL_LOAD, keep: false, ..PERSISTENT };
    let load = Load::start(&runtime, (operator, "full"), &[0, 1, 2], clients);
    until("there is load", 30, || load.written() > 1_000);
    let quiet = (0..tries).filter(|_| {
        let (before, done, began) = (term(&cluster), load.written(), Instant::now());
        runtime.block_on(async { sleep(Duration::from_secs(seconds)).await });
        let rate = (load.written() - done) as f64 / began.elapsed().as_secs_f64();
        let elections = term(&cluster) - before;
        println!("{seconds} s of full load, {rate:.0} writes a second: {elections} elections");
        elections == 0
    });
    let quiet = quiet.take(quiet_min).count();
    load.end(&runtime, &[]);
    assert_eq!(quiet, quiet_min, "a leader that does its work is deposed");
}

#[test]
fn nodes_that_stood_still_together_keep_their_leader() {
    // Long enough for a leader that connects again on a busy machine.
    let mut settings = ClusterSettings::new(3);
    let times = [("HEARTBEAT_MS", "100"), ("ELECTION_MIN_MS", "300"), ("ELECTION_MAX_MS", "800")];
    settings.env.extend(times.map(|(name, ms)| (format!("MUSTER_RAFT__{name}"), ms.to_owned())));
    let (runtime, cluster) = (runtime(), Cluster::start(BINARY, settings));
    let last = |ms| runtime.block_on(async { sleep(Duration::from_millis(ms)).await });
    let signal =
        |node: usize, signal| cluster.nodes[node % 3].process.as_ref().unwrap().signal(signal);
    let keeps_leader = || {
        let (before, leader) = (term(&cluster), cluster.leader());
        // The leader first, so that no heartbeat waits in a socket.
        (0..3).for_each(|next| signal(leader + next, Signal::SIGSTOP));
        last(4_000);
        // The followers run first, and find that the leader is silent.
        (1..3).for_each(|next| signal(leader + next, Signal::SIGCONT));
        last(1_500);
        signal(leader, Signal::SIGCONT);
        for node in 0..3 {
            until("a leader confirms a read", 30, || {
                cluster.cli_at(&[node], &["get", "tenants"]).code == 0
            });
        }
        term(&cluster) == before
    };
    let quiet = (0..QUIET_TRIES).filter(|_| keeps_leader()).take(QUIET_MIN).count();
    assert_eq!(quiet, QUIET_MIN, "stalls deposed the leader");
}

fn setting(name: &str) -> Option<u64> {
    std::env::var(name).ok().and_then(|text| text.parse().ok())
}

/// Time limit for a request through a follower when the leader dies. By hand this is the documented limit.
/// Beside other tests on a busy machine it only has to end.
fn soon() -> Duration {
    Duration::from_secs(if setting("MUSTER_FAILOVERS").is_some() { 2 } else { 10 })
}

#[test]
fn request_through_a_follower_ends_soon_when_the_leader_dies() {
    let runtime = runtime();
    let mut cluster = Cluster::start(BINARY, ClusterSettings::new(3));
    // A killed process breaks its connections; a stopped one leaves them silent.
    for signal in [Signal::SIGKILL, Signal::SIGSTOP] {
        let leader = cluster.leader();
        let follower = (leader + 1) % 3;
        let mut operator = runtime.block_on(async { OperatorClient::open(&cluster) });
        operator.limit = Duration::from_secs(10);
        let (name, clients) = (signal.as_str().to_lowercase(), PERSISTENT);
        let clients = LoadSettings { patience: Duration::ZERO, ..clients };
        let load = Load::start(&runtime, (operator, &name), &[follower], clients);
        // The CLI uses the same node. Each tenant is created once, or the outcome is unknown.
        let mut asked = Vec::new();
        let (die, mut dead) = (Instant::now() + Duration::from_millis(300), false);
        while Instant::now() < die + Duration::from_secs(3) {
            if !dead && Instant::now() > die {
                dead = true;
                match signal {
                    Signal::SIGKILL => cluster.kill_node(leader),
                    _ => cluster.nodes[leader].process.as_ref().unwrap().signal(signal),
                }
            }
            let name = format!("{name}-once-{}", asked.len());
            let made = make_once(&cluster, follower, &name);
            asked.push((name, made));
        }
        let tries = load.end(&runtime, &[]).tries;
        let took = |attempt: &WriteAttempt| attempt.ended.duration_since(attempt.began);
        let slowest = tries.iter().max_by_key(|attempt| took(attempt)).unwrap();
        assert!(took(slowest) <= soon(), "{signal}: {slowest:?}");
        match signal {
            Signal::SIGKILL => cluster.restart_node(leader),
            _ => cluster.nodes[leader].process.as_ref().unwrap().signal(Signal::SIGCONT),
        }
        println!(
            "{signal}: {} writes through a follower, the slowest after {:?}; {} by the CLI",
            tries.len(),
            took(slowest),
            asked.len()
        );
        for (name, made) in asked {
            let found = cluster.cli(&["get", "tenant", &name, "-o", "json"]);
            match made {
                Some(revision) => assert_eq!(found.json()["meta"]["revision"], revision, "{name}"),
                None => assert!(matches!(found.code, 0 | 1), "{name}"),
            }
        }
    }
}

/// Creates a new tenant by the CLI, through one node. Returns the revision; `None` if the outcome is
/// unknown. A retry under another request id would fail, because the tenant exists.
fn make_once(cluster: &Cluster, node: usize, name: &str) -> Option<serde_json::Value> {
    let file = cluster.root().join("once.yaml");
    let head = "apiVersion: muster/v1\nkind: Tenant\nmetadata: ";
    fs::write(&file, format!("{head}{{name: {name}, revision: 0}}\n")).unwrap();
    let answer = cluster.cli_at(&[node], &["apply", "-f", file.to_str().unwrap(), "-o", "json"]);
    if answer.code != 0 {
        assert!(answer.stderr.contains("UNKNOWN_OUTCOME"), "{name}: {}", answer.stderr);
        return None;
    }
    Some(answer.json()["outcomes"][0]["revision"].clone())
}
