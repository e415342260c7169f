//! `muster doctor` on a bare machine, a host, a control node and with logins, while things break; and its bundle.

use crate::{BINARY, acme, images};
use base64::{Engine, engine::general_purpose::STANDARD};
use nix::sys::signal::Signal;
use serde_json::Value;
use std::{
    fs,
    io::{self, BufRead, BufReader, Write},
    net::{TcpListener, TcpStream},
    os::unix::fs::PermissionsExt,
    path::Path,
    process::Command,
    thread,
};
use tests::{Cluster, CommandOutput, Faults, until, until_some};

/// A run with `-o json`, and without the login, the servers or the proxy of the user who tests.
fn command(data: &Path, flags: &[&str]) -> Command {
    let mut command = Command::new(BINARY);
    command.args(["doctor", "-o", "json", "--data"]).arg(data).args(flags).env_clear();
    if !flags.contains(&"--timeout") {
        // On a busy machine a node may need more than the usual 5 s.
        command.args(["--timeout", "120"]);
    }
    command.env("XDG_RUNTIME_DIR", data).env("TMPDIR", std::env::temp_dir());
    command
}

#[derive(Debug)]
struct Report {
    output: CommandOutput,
    items: Vec<Value>,
}

impl Report {
    /// Runs the command, and checks the rules for every report.
    fn of(command: &mut Command) -> Self {
        let output = CommandOutput::of(&command.output().unwrap());
        let document: Value = serde_json::from_str(&output.stdout).expect(&output.stderr);
        let items = document["items"].as_array().unwrap().clone();
        for item in &items {
            assert_eq!(item["status"] == "ok", item["remedy"] == "", "{item}");
        }
        let has_failed = items.iter().any(|item| item["status"] == "failed");
        assert_eq!(output.code, if has_failed { 4 } else { 0 }, "{output:?}");
        assert_eq!(output.stderr.contains("CHECK_FAILED"), has_failed, "{output:?}");
        Self { output, items }
    }

    fn count(&self, status: &str, check: &str, words: &str) -> usize {
        let fits = |item: &&Value| {
            item["status"] == status
                && item["check"] == check
                && item["message"].as_str().unwrap().contains(words)
        };
        self.items.iter().filter(fits).count()
    }

    #[track_caller]
    fn has(&self, number: usize, status: &str, check: &str, words: &str) -> &Self {
        let found = self.count(status, check, words);
        assert_eq!(found, number, "{status} {check} {words}: {}", self.output.stdout);
        self
    }

    #[track_caller]
    fn passes(&self) -> &Self {
        assert_eq!(self.output.code, 0, "{}", self.output.stdout);
        self
    }
}

fn doctor(data: &Path, flags: &[&str]) -> Report {
    Report::of(&mut command(data, flags))
}

/// Logs in an operator with the role viewer, and returns the folder.
fn viewer(cluster: &Cluster, name: &str, scope: &[&str]) -> String {
    let token = cluster.token(&["--kind", "operator", "--name", name]);
    cluster.cli(&[&["role", "bind", name, "viewer"], scope].concat()).ok();
    let folder = cluster.root().join(name);
    cluster.run(&folder, &cluster.client_addr(0), &["login", "--token", &token]).ok();
    folder.display().to_string()
}

/// A proxy that leads every tunnel to `target`. Returns its address.
#[expect(clippy::disallowed_methods, reason = "its threads end with the test")]
fn proxy_to(target: String) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let addr = listener.local_addr().unwrap().to_string();
    thread::spawn(move || {
        for mut client in listener.incoming().flatten() {
            let mut head = BufReader::new(&client).lines().map_while(Result::ok);
            head.find(String::is_empty);
            let server = TcpStream::connect(&target).unwrap();
            client.write_all(b"HTTP/1.1 200 OK\r\n\r\n").unwrap();
            let back = (server.try_clone().unwrap(), client.try_clone().unwrap());
            for (mut from, mut to) in [(client, server), back] {
                thread::spawn(move || io::copy(&mut from, &mut to));
            }
        }
    });
    addr
}

/// A port that refuses connections, and its address in a form for which a proxy is used.
fn closed_port() -> (tokio::net::TcpSocket, String) {
    let socket = tokio::net::TcpSocket::new_v4().unwrap();
    socket.bind("127.0.0.1:0".parse().unwrap()).unwrap();
    let addr = format!("0.0.0.0:{}", socket.local_addr().unwrap().port());
    (socket, addr)
}

fn check_bare_machine(cluster: &Cluster, empty: &Path) {
    let server = cluster.client_addr(0);
    let bare = doctor(empty, &["--server", &server]);
    bare.passes().has(1, "ok", "client port", "node 1").has(1, "ok", "clock", "");
    assert!(bare.items.iter().any(|item| item["check"] == "cgroups"), "{bare:?}");
    doctor(empty, &["--server", &cluster.peer_addr(0)]).has(
        1,
        "failed",
        "client port",
        "does not answer as a client port",
    );
    let (_held, closed) = closed_port();
    let proxy = format!("http://{}", proxy_to(server.clone()));
    Report::of(command(empty, &["--server", &closed]).env("HTTPS_PROXY", proxy)).has(
        1,
        "ok",
        "client port",
        "only through the proxy",
    );
    if let Some(faults) = Faults::build(1) {
        // So far ahead that every certificate seems expired.
        faults.set_clock(0, 800 * 86_400_000 + 60_000);
        Report::of(command(empty, &["--server", &server]).envs(faults.env(0, None)))
            .has(1, "failed", "clock", "800d ahead of node 1")
            .has(0, "failed", "certificate", "");
    }
    assert_eq!(fs::read_dir(empty).unwrap().count(), 0);
}

#[test]
fn doctor_finds_what_is_broken_and_names_what_it_cannot_check() {
    let mut cluster = crate::acme_of(BINARY, tests::ClusterSettings::steady(3), 1);
    cluster.cli(&["tenant", "create", "globex"]).ok();
    let empty = tempfile::tempdir().unwrap();
    let (empty, host) = (empty.path(), cluster.agents[0].folder.clone());
    let node = cluster.nodes[0].folder.clone();
    check_bare_machine(&cluster, empty);

    let (ann, bob) =
        (viewer(&cluster, "ann", &["--everywhere"]), viewer(&cluster, "bob", &["-t", "acme"]));
    let of_ann = doctor(empty, &["--identity", &ann]);
    of_ann.passes().has(3, "ok", "client port", "").has(3, "ok", "web port", "");
    of_ann.has(1, "ok", "majority", "3 of 3").has(1, "warning", "backups", "no automatic");
    of_ann.has(2, "ok", "hosts", "").has(1, "ok", "versions", "on 1 host");
    let of_bob = doctor(empty, &["--identity", &bob]);
    of_bob.passes().has(3, "ok", "web port", "").has(1, "skipped", "backups", "role");
    assert!(of_bob.output.stdout.contains("acme") && !of_bob.output.stdout.contains("globex"));
    doctor(empty, &["--identity", &bob, "-t", "globex"]).has(1, "failed", "hosts", "not exist");
    doctor(&node, &[]).passes().has(3, "ok", "peer port", "").has(1, "ok", "majority", "3 of 3");

    let key = || fs::read(host.join("identity/identity.pem")).unwrap();
    let before = (cluster.session("acme", 0).unwrap(), key());
    doctor(&host, &[]).passes().has(1, "ok", "admission", "").has(3, "ok", "client port", "");
    assert!(before == (cluster.session("acme", 0).unwrap(), key()), "the agent was disturbed");
    cluster.cli(&["-t", "acme", "host", "distrust", "h1", "--reason", "stolen", "--yes"]).ok();
    cluster.kill_agent(0);
    doctor(&host, &[]).has(1, "failed", "agent", "").has(1, "failed", "admission", "UNTRUSTED");

    cluster.kill_node(1);
    cluster.nodes[2].process.as_ref().unwrap().signal(Signal::SIGSTOP);
    let (stopped, quick) = (cluster.nodes[1].folder.clone(), ["--timeout", "18"]);
    let taken = cluster.client_addr(1);
    let _other_program = TcpListener::bind(&taken).unwrap();
    thread::scope(|scope| {
        for login in [&ann, &bob] {
            scope.spawn(|| {
                doctor(empty, &[&quick[..], &["--identity", login]].concat())
                    .has(2, "failed", "client port", "does not answer within 3 s")
                    .has(1, "failed", "majority", "")
                    .has(1, "skipped", "hosts", "");
            });
        }
        scope.spawn(|| _ = doctor(&node, &quick).has(1, "failed", "majority", "1 of 3"));
        doctor(&stopped, &quick)
            .has(1, "failed", "node", "")
            .has(1, "failed", "ports", &taken)
            .has(1, "failed", "majority", "1 of 3");
    });
}

#[test]
fn bundle_has_no_secret_and_replaces_no_file() {
    let cluster = acme(1, 1);
    let run = |words: &[&str]| cluster.cli(&[&["-t", "acme"], words].concat());
    let (host, node) = (&cluster.agents[0].folder, &cluster.nodes[0].folder);
    let value = cluster.root().join("password");
    fs::write(&value, "planted-secret").unwrap();
    run(&["secret", "set", "db", "--from-file", value.to_str().unwrap()]).ok();
    // The job crashes, so that it is among the findings.
    let script = "#!/bin/sh\necho planted-output $PLAIN $HIDDEN >&2\nexit 3\n";
    let image = images::image(cluster.root(), "leaky", "1.0.0", script);
    let deploy = ["deploy", image.to_str().unwrap(), "--cluster", "north", "--replicas", "1"];
    let variables = ["--env", "PLAIN=planted-variable", "--env-secret", "HIDDEN=db/password"];
    run(&[&deploy[..], &variables].concat()).ok();
    until("the job has written its secrets", 60, || {
        run(&["logs", "leaky"]).stderr.contains("planted-output planted-variable planted-secret")
    });
    cluster.cli(&["role", "bind", "ci", "viewer", "--everywhere"]).ok();
    let join = cluster.token(&["--kind", "agent", "--tenant", "acme"]);
    let api = cluster.token(&["--kind", "api", "--name", "ci"]);
    let mut secrets = vec!["planted".to_owned(), "PRIVATE KEY".to_owned()];
    secrets.push(STANDARD.encode("ann:planted"));
    secrets.extend([&join, &api].map(|token| token[token.len() - 12..].to_owned()));
    let keys = ["identity/identity.pem", "identity/authority.key", "admin/identity.pem"];
    for file in keys.map(|key| node.join(key)).into_iter().chain([host.join(keys[0])]) {
        secrets.push(fs::read_to_string(file).unwrap().lines().nth(2).unwrap().to_owned());
    }

    let ((_port, server), (_proxy_port, proxy)) = (closed_port(), closed_port());
    let (admin, servers) = (node.join("admin"), format!("{},{server}", cluster.client_addr(0)));
    let archive = cluster.root().join("report.tar.gz");
    let flags = ["--identity", admin.to_str().unwrap(), "--server", &servers];
    for (data, password, file) in
        [(host, "planted", "jobs.json"), (node, "a@planted", "control-plane.json")]
    {
        let mut command = command(data, &flags);
        command.arg("--bundle").arg(&archive).env("MUSTER_TOKEN", &join).env("TOKEN", &api);
        command.env("HTTPS_PROXY", format!("http://ann:{password}@{proxy}"));
        let report = until_some("the crash is a problem of the tenant", 60, || {
            drop(fs::remove_file(&archive));
            Some(Report::of(&mut command))
                .filter(|run| run.count("warning", "problems", "leaky") > 0)
        });
        assert!(report.count("failed", "client port", "through the proxy") > 0, "{report:?}");
        assert_eq!(fs::metadata(&archive).unwrap().permissions().mode() & 0o777, 0o600);
        let unpacked = tempfile::tempdir().unwrap();
        let tar = Command::new("tar").arg("-xzf").arg(&archive).current_dir(&unpacked).output();
        CommandOutput::of(&tar.unwrap()).ok();
        let folder = unpacked.path().join("muster-doctor");
        let printed: Value = serde_json::from_str(&report.output.stdout).unwrap();
        let listed = printed["bundle"]["files"].as_array().unwrap();
        assert_eq!(fs::read_dir(&folder).unwrap().count(), listed.len());
        let read = |name: &str| fs::read_to_string(folder.join(name)).unwrap();
        assert!(read(file).contains(if data == host { "leaky" } else { "peer_addr" }));
        let texts = listed.iter().map(|file| read(file["name"].as_str().unwrap()));
        for text in texts.chain([report.output.stdout, report.output.stderr]) {
            for secret in &secrets {
                assert!(!text.contains(secret), "{secret} is in {text}");
            }
        }
        let before = fs::read(&archive).unwrap();
        assert_eq!(command.output().unwrap().status.code(), Some(2));
        assert_eq!(fs::read(&archive).unwrap(), before);
    }
}
