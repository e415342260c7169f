//! Agents and the CLI that reach only the web port.

use crate::BINARY;
use std::{net::TcpListener, process::Command};
use tests::{Cluster, ClusterSettings, CommandOutput, Process, until};

const IMAGE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../examples/ticker-exec/image");

#[test]
fn tunnels_serve_hosts_and_operators_and_hold_no_slot_of_the_web_port() {
    let mut settings = ClusterSettings::steady(1);
    settings.env.insert("MUSTER_WEB__CONNECTIONS_MAX".into(), "2".into());
    let mut cluster = Cluster::start(BINARY, settings);
    cluster.cli(&["tenant", "create", "acme"]).ok();
    cluster.add_agent("acme", "near", &[]);
    let (web, admin) = (cluster.web_addr(0), cluster.nodes[0].folder.join("admin"));
    let url = format!("https://{web}");
    let silent = TcpListener::bind("127.0.0.1:0").unwrap();
    let after_silent = format!("{},{url}", silent.local_addr().unwrap());
    let run = |words: &[&str]| cluster.run(&admin, &web, &[&["-t", "acme"], words].concat());
    let way = |host: &str| {
        let table = run(&["get", "hosts", "-o", "wide"]).ok();
        let row = table.lines().find(|row| row.starts_with(host));
        row.and_then(|row| row.split_whitespace().last()).map(str::to_owned)
    };
    let mut agents = Vec::new();
    for (host, servers) in [("by-url", &url), ("by-port", &web), ("second", &after_silent)] {
        let token = cluster.token(&["--kind", "agent", "--tenant", "acme"]);
        let mut agent = Command::new(BINARY);
        agent.args(["agent", "run", "--host", host, "--join", &token, "--server", servers]);
        agent.arg("--data").arg(cluster.root().join(host));
        agents.push(Process::start(host, &mut agent, &cluster.root().join(format!("{host}.log"))));
        until("the host is in contact", 60, || way(host).is_some_and(|way| way != "-"));
    }
    assert_eq!(
        [way("near"), way("by-url"), way("by-port")].map(Option::unwrap),
        ["direct", "tunnel", "tunnel"]
    );

    run(&["cluster", "create", "far", "--members", "by-url"]).ok();
    run(&["deploy", IMAGE, "--name", "tick", "--cluster", "far", "--replicas", "1", "--wait=2m"])
        .ok();
    assert_eq!(run(&["exec", "tick", "--", "echo", "here"]).ok().trim(), "here");
    run(&["delete", "deployment", "tick", "--yes"]).ok();
    until("the job has ended", 60, || !run(&["get", "jobs"]).ok().contains("tick"));

    let checked = cluster.run(&admin, &url, &["doctor"]);
    assert!(checked.stdout.contains("through a tunnel to the web port"), "{}", checked.stdout);
    if prerequisites::require_programs(&["curl"]) {
        let mut browser = Command::new("curl");
        browser.args(["-sk", "--http1.1", "-m", "20", &format!("{url}/tunnel")]);
        for header in [
            "Connection: Upgrade",
            "Upgrade: websocket",
            "Sec-WebSocket-Version: 13",
            "Sec-WebSocket-Key: AAAAAAAAAAAAAAAAAAAAAA==",
            "Origin: https://other.example.com",
        ] {
            browser.args(["-H", header]);
        }
        assert!(CommandOutput::of(&browser.output().unwrap()).ok().contains("browsers may not"));
    }
}
