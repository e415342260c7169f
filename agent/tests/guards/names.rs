//! The names of the site's applications, on the host of `network`. Its two addresses stand for two other hosts.

use std::fs::{self, File};
use std::io::{ErrorKind, Read};
use std::net::{TcpListener, UdpSocket};
use std::time::Duration;

use agent::driver::conformance::name;
use agent::driver::{DriverKind, JobSpec};
use model::{Added, Network};
use serde_json::{Value, json};
use tokio::time::Instant;

use crate::fixture::{GuardedFixture, wait};
use crate::network::{assert_echoes, expect, open, serve_names, serve_on_host, server, up};
use crate::network_jobs::{PATIENCE, greeted};
use crate::relay::Place;

const NAME: &str = "mqtt.broker.internal";
const TCP: &str = "tcp mqtt.broker.internal:1883";
const LOOKUP: &str = "lookup mqtt.broker.internal";
const FIRST: &str = "192.0.2.1:7000";
const SECOND: &str = "192.0.2.2:7000";
const REFUSED: &str = "ConnectionRefused";

/// A copy on 192.0.2.`last` that publishes its port 1883 as 7000.
fn copy(last: u8, ready: bool) -> Value {
    json!({
        "slot": last.to_string(), "host": format!("h{last}"), "address": format!("192.0.2.{last}"),
        "ports": {"mqtt": 7000}, "ready": ready, "host_lost": false,
        "access": {"targets": {"mqtt": 1883}, "udp": {"1883": 7000}, "shared": ["iot"]},
    })
}

fn replace_table(fixture: &GuardedFixture, text: &str) {
    fs::create_dir_all(fixture.path("routes")).unwrap();
    fs::write(fixture.path("table"), text).unwrap();
    fs::rename(fixture.path("table"), fixture.path("routes/endpoints.json")).unwrap();
}

/// Gives these copies to the application `mqtt` of each deployment.
fn write_table(fixture: &GuardedFixture, deployments: &[&str], copies: &[Value]) {
    let service = json!({"partitions": 0, "copies": copies});
    let all = deployments.iter().map(|deployment| (format!("{deployment}/mqtt"), service.clone()));
    let table = json!({"routes": {}, "applications": Value::Object(all.collect())});
    replace_table(fixture, &table.to_string());
}

pub(crate) async fn name_keeps_its_address_and_follows_its_application() {
    let Some(fixture) = open(&[]).await else { return };
    serve_on_host(FIRST);
    serve_on_host(SECOND);
    serve_names("127.0.0.53", 53);
    write_table(&fixture, &["broker"], &[copy(1, false)]);
    let guard = up(&fixture, "till", server(&fixture, "till", Network::default())).await.guard_pid;
    let till = Place(File::open(format!("/proc/{guard}/ns/net")).unwrap());
    let (said, _) = fixture.command(&name("till"), &["/job", "job", "try", LOOKUP], None).await;
    let stand_in = said.trim();
    assert!(stand_in.starts_with("198.19."), "{said}");
    let (udp, ping) = (format!("udp {NAME}:1883"), format!("ping {NAME}"));
    let (udp, ping) = (udp.as_str(), ping.as_str());
    expect(&fixture, "till", &[(TCP, REFUSED), (udp, REFUSED), (ping, "HostUnreachable")]).await;

    write_table(&fixture, &["broker"], &[copy(1, true)]);
    let steps = [
        (TCP, FIRST),
        (udp, FIRST),
        (ping, "pong"),
        ("lookup-tcp MQTT.Broker.internal", stand_in),
        ("tcp mqtt.broker.internal:1884", REFUSED),
        ("lookup mqtt.corp.internal", "198.51.100.53"),
    ];
    expect(&fixture, "till", &steps).await;
    let address = format!("{stand_in}:1883");
    let (mut idle, _) = till.run(|| greeted(&address)).unwrap();
    let sender = till.run(|| UdpSocket::bind("0.0.0.0:0")).unwrap();
    sender.connect(&address).unwrap();
    sender.set_read_timeout(Some(Duration::from_millis(100))).unwrap();
    let is_answered_by = |server: &str| {
        let mut answer = [0; 64];
        let received = sender.send(b"?").and_then(|_| sender.recv(&mut answer));
        received.is_ok_and(|length| &answer[..length] == server.as_bytes())
    };
    wait("an answer of the first copy", || is_answered_by(FIRST)).await;

    write_table(&fixture, &["broker"], &[copy(1, false), copy(2, true)]);
    wait("the flow to follow", || is_answered_by(SECOND)).await;
    assert_echoes(&idle);
    replace_table(&fixture, "{");
    expect(&fixture, "till", &[(LOOKUP, stand_in), (TCP, SECOND)]).await;

    // The site's name server knows every name.
    write_table(&fixture, &[], &[]);
    expect(&fixture, "till", &[(LOOKUP, stand_in), (TCP, REFUSED)]).await;
    idle.set_read_timeout(Some(PATIENCE * 2)).unwrap();
    assert_eq!(idle.read(&mut [0]).unwrap_err().kind(), ErrorKind::ConnectionReset);
}

pub(crate) async fn short_name_leads_to_one_application_and_past_a_silent_copy() {
    let Some(fixture) = open(&[]).await else { return };
    serve_on_host(SECOND);
    fs::write(
        fixture.path(guard::network::NETWORK_KEY),
        json!({"host": "h9", "key": vec![7; 32]}).to_string(),
    )
    .unwrap();
    // A members' port that never greets. The other copy is on a lost host, so it is tried second.
    let _silent = TcpListener::bind("192.0.2.1:7001").unwrap();
    let (mut silent, mut lost) = (copy(1, true), copy(2, true));
    (silent["ports"], silent["access"]["members_port"]) = (json!({}), json!(7001));
    lost["host_lost"] = json!(true);
    write_table(&fixture, &["broker"], &[silent, lost]);
    for (app, internal) in [("till", false), ("vault", true)] {
        let shared = Added(["iot".to_owned()].into());
        let network = Network { shared, internal, ..Network::default() };
        up(&fixture, app, server(&fixture, app, network)).await;
    }
    let begun = Instant::now();
    expect(&fixture, "till", &[("tcp mqtt:1883", SECOND)]).await;
    assert!(begun.elapsed() < Duration::from_secs(5), "it waited for the silent copy to fail");

    let (said, _) =
        fixture.command(&name("till"), &["/job", "job", "try", "lookup mqtt"], None).await;
    let cached = format!("tcp {}:1883", said.trim());
    let cached = cached.as_str();
    // The caller's project gets a service of that name, which does not run.
    let mut foreign = copy(2, true);
    let deployment = server(&fixture, "till", Network::default()).deployment;
    foreign["access"]["namesakes"] = json!([format!("{deployment}/mqtt")]);
    write_table(&fixture, &["broker"], &[foreign]);
    expect(&fixture, "till", &[("lookup mqtt", "unknown"), (cached, REFUSED), (TCP, SECOND)]).await;

    write_table(&fixture, &["broker", "other"], &[copy(2, true)]);
    expect(&fixture, "till", &[("lookup mqtt", "unknown"), (cached, SECOND), (TCP, SECOND)]).await;
    // An internal container reaches members, but not through their published ports.
    expect(&fixture, "vault", &[("ping mqtt.broker.internal", "pong"), (TCP, REFUSED)]).await;
}

pub(crate) async fn jobs_in_the_network_of_the_host_find_names_in_hosts() {
    let Some(fixture) = open(&[]).await else { return };
    write_table(&fixture, &["broker"], &[copy(2, true)]);
    let container = crate::container::job(&fixture, &["try", LOOKUP], Value::Null);
    let mut program = fixture.plain(DriverKind::Exec, "/bin/cat".into());
    program.modules[0].args = vec!["/etc/hosts".to_owned()];
    program.process.user = model::UNPRIVILEGED.into();
    let program = JobSpec { data_dir: fixture.path("data-program"), ..program };
    for (job, spec, line) in [
        ("container", container, "192.0.2.2"),
        ("program", program, "192.0.2.2 mqtt.broker.internal"),
    ] {
        fixture.up(&name(job), spec).await;
        fixture.until_stdout(&name(job), line).await;
    }
    assert!(!fs::read_to_string("/etc/hosts").unwrap().contains(NAME));
}
