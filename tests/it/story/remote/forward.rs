//! `psql` reaches a site's database in its private network, and other clients a web server and a device.

use crate::story::{
    Steps,
    containers::{Registry, layout},
    database::image,
    require_containers, tenant,
    web::{fetch, run},
};
use nix::sys::signal::Signal;
use serde_json::{Value, json};
use std::{
    fs,
    io::{ErrorKind, Read, Write},
    net::TcpListener,
    process::Command,
};
use tests::{Cluster, Process, free_addr, job_port_flags, until, until_some};

const PASSWORD: &str = "correct horse";

/// A running `muster port-forward` with one port.
struct Forward {
    process: Process,
    /// Its line of JSON.
    announced: Value,
}

impl Forward {
    /// Starts it at a control node, behind the address of one that is down.
    fn start(cluster: &Cluster, node: usize, words: [&str; 2]) -> Self {
        let servers = format!("{},{}", free_addr(), cluster.client_addr(node));
        let log = cluster.root().join(format!("forward-{node}{}.log", words[1]));
        let words = [&["-t", "acme", "-o", "json", "port-forward"][..], &words[..]].concat();
        let mut command = cluster.command(&cluster.nodes[0].folder.join("admin"), &servers, &words);
        let process = Process::start("port-forward", &mut command, &log);
        let announced: Value = until_some("the forward listens", 60, || {
            serde_json::from_str(fs::read_to_string(&log).ok()?.split_once('\n')?.0).ok()
        });
        assert!(announced["listen"].is_array(), "{announced}");
        Self { process, announced }
    }

    fn address(&self) -> &str {
        self.announced["listen"][0].as_str().unwrap()
    }

    fn page(&self) -> Option<String> {
        fetch(self.address(), "/").map(|(_, page)| page)
    }

    fn query(&self, sql: &str) -> String {
        let (host, port) = self.address().split_once(':').unwrap();
        let mut psql = Command::new(image::programs().unwrap().join("psql"));
        psql.args(["-XAtq", "-h", host, "-p", port, "-U", "postgres", "-c", sql]);
        tests::CommandOutput::of(&psql.env("PGPASSWORD", PASSWORD).output().unwrap()).ok()
    }
}

/// A database that publishes no port, and a web server on a port of the host's loopback address.
fn deploy(cluster: &Cluster) {
    let registry = Registry::of(cluster);
    registry.push(cluster, &image::build(cluster.root(), &["1"])[0], "acme/postgres:1");
    registry.push(cluster, &layout(cluster.root(), "welcome", true), "acme/web:1");
    for (key, value) in [("password", PASSWORD), ("settings", "shared_buffers = 16MB")] {
        let file = cluster.root().join(key);
        fs::write(&file, value).unwrap();
        run(cluster, &["secret", "set", "db", "--from-file", &format!("{key}={}", file.display())])
            .ok();
    }
    let secret =
        |key: &str, path: &str| json!({ "secret": { "name": "db", "key": key, "path": path } });
    let db = json!({
        "name": "db", "version": "1", "driver": "container", "numPartitions": 1, "image": "postgres:1",
        "limits": { "memory": "256MiB" }, "volumes": [{ "name": "data", "path": image::DATA }],
        "group": "shop", "network": { "internal": true },
        "env": {
            "PGPORT": "5432",
            "POSTGRES_PASSWORD_FILE": secret("password", "/run/secrets/password"),
            "SETTINGS": secret("settings", "/etc/postgresql/site.conf"),
        },
    });
    let web = json!({
        "name": "web", "version": "1", "driver": "container", "numPartitions": 1, "image": "web:1",
        "limits": { "memory": "32MiB" }, "network": "host", "ports": { "http": "auto" },
        "readinessProbe": { "httpGet": { "path": "/health", "port": "http" }, "periodSeconds": 1 },
    });
    let manifest = |kind: &str, spec: Value| json!({ "apiVersion": "muster/v1", "kind": kind, "metadata": { "name": "shop" }, "spec": spec });
    let package = manifest("Package", json!({ "version": "1", "applications": [db, web] }));
    let spec = json!({ "package": "shop", "version": "1", "targets": { "clusters": ["north"] } });
    let file = cluster.root().join("shop.yaml");
    fs::write(&file, format!("{package}\n---\n{}\n", manifest("Deployment", spec))).unwrap();
    run(cluster, &["apply", "-f", file.to_str().unwrap()]).ok();
}

/// Sends a large request to the device by `--stdio`. It answers only after the end of the request.
fn talk_to(cluster: &Cluster, device: &TcpListener) {
    let (file, text) = (cluster.root().join("request"), "a line of text\n".repeat(200_000));
    fs::write(&file, &text).unwrap();
    let address = device.local_addr().unwrap().to_string();
    let words = ["-t", "acme", "port-forward", "--host", "h1", "--stdio", &address];
    device.set_nonblocking(true).unwrap();
    let answer = std::thread::scope(|scope| {
        scope.spawn(|| {
            let (mut socket, _) = until_some("the agent connects", 60, || device.accept().ok());
            let mut request = String::new();
            socket.read_to_string(&mut request).unwrap();
            socket.write_all(request.to_uppercase().as_bytes()).unwrap();
        });
        cluster.cli_with_input(&file, &words).ok()
    });
    assert!(answer == text.to_uppercase(), "{} of {} bytes", answer.len(), text.len());
}

fn wrong_forwards_fail_at_once(cluster: &Cluster, other: &TcpListener) {
    let address = format!(":{}", other.local_addr().unwrap());
    for (words, expected) in [
        (&["--host", "h1", address.as_str()][..], "setting forward.allow does not allow"),
        (&["shop/north/web", ":22"][..], "UNKNOWN_PORT"),
        (&["shop/south", ":http"][..], "UNKNOWN_JOB"),
    ] {
        let failed = run(cluster, &[&["port-forward"][..], words].concat());
        assert_eq!((failed.code, failed.stdout.as_str()), (1, ""), "{}", failed.stderr);
        assert!(failed.stderr.contains(expected), "{}", failed.stderr);
    }
    other.set_nonblocking(true).unwrap();
    assert_eq!(other.accept().unwrap_err().kind(), ErrorKind::WouldBlock);
}

fn forwards_are_events(cluster: &Cluster, web: &Forward, device: &TcpListener) {
    let events = run(cluster, &["get", "events", "--host", "h1"]).ok();
    let by_admin = |target: &str| {
        let text = format!("port-forward to {target}");
        events.lines().filter(|line| line.contains(&text) && line.contains("admin")).count()
    };
    let page = format!("port {} of job shop/north/web/0", web.announced["port"]);
    let device = device.local_addr().unwrap().to_string();
    let counts = [by_admin("port 5432 of job shop/north/db/0"), by_admin(&page), by_admin(&device)];
    assert_eq!(counts, [3, 1, 1], "{events}");
    for (deployment, count) in [("shop", 4), ("other", 0)] {
        let events = run(cluster, &["get", "events", "--deployment", deployment]).ok();
        assert_eq!(events.matches("port-forward to").count(), count, "{events}");
    }
}

#[test]
fn ports_of_a_site_are_forwarded() {
    let has_parts = prerequisites::require_programs(&["skopeo", "busybox", "tar", "ldd"])
        && prerequisites::require(image::programs().is_some(), "install PostgreSQL");
    if !has_parts {
        return;
    }
    let mut steps = Steps::begin("remote::forward");
    let [device, other] = [(); 2].map(|()| TcpListener::bind("127.0.0.1:0").unwrap());
    let mut cluster = tenant(3);
    let allow = format!("--set=forward.allow=[\"{}\"]", device.local_addr().unwrap());
    let [from, to] = job_port_flags();
    cluster.add_agent("acme", "h1", &[allow.as_str(), from.as_str(), to.as_str()]);
    run(&cluster, &["cluster", "create", "north", "--members", "h1"]).ok();
    if !require_containers(&cluster, "h1") {
        return;
    }
    deploy(&cluster);
    talk_to(&cluster, &device);
    steps.done("standard input and output lead to a device that the host allows");

    until("both jobs run", 120, || {
        let jobs = run(&cluster, &["get", "jobs", "-o", "json"]).json();
        (0..2).all(|at| jobs["items"][at]["placements"][0]["current"]["phase"] == "RUNNING")
    });
    // Only one of the nodes has the session of the host.
    for node in 0..3 {
        let forward = Forward::start(&cluster, node, ["shop/north/db", ":5432"]);
        assert_eq!(forward.query("select 6 * 7"), "42\n");
        assert_eq!(forward.query("select repeat('x', 3000000)").len(), 3_000_001);
    }
    steps.done("psql reaches a database that publishes no port, through each control node");

    let mut web = Forward::start(&cluster, 0, ["deployment/shop", ":http"]);
    assert_eq!(web.announced["job"], "shop/north/web/0");
    for _ in 0..3 {
        assert_eq!(web.page().as_deref(), Some("welcome"));
    }
    wrong_forwards_fail_at_once(&cluster, &other);
    steps.done("a port by its name; an address that the host does not allow is refused");

    forwards_are_events(&cluster, &web, &device);
    steps.done("each forward is one event with its author");

    cluster.lose_host(0);
    assert_eq!(web.page(), None);
    cluster.start_agent(0);
    until("the forward reaches the new process", 60, || web.page().is_some());
    web.process.signal(Signal::SIGINT);
    assert_eq!(until_some("the forward ends", 30, || web.process.ended()), 0);
    steps.done("a forward outlasts a reboot of the host");
}
