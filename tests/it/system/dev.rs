//! `muster dev`, as the README starts it, and a single node that is restarted.

use crate::BINARY;
use nix::{
    sys::signal::{Signal, kill},
    unistd::Pid,
};
use std::{fs, path::Path, process::Command};
use tests::{CommandOutput, Process, until, until_some};

#[test]
fn a_development_cluster_runs_both_examples_and_leaves_nothing_behind() {
    let folder = tempfile::tempdir().unwrap();
    // The second run uses the data of the first.
    for _ in 0..2 {
        let measured = CommandOutput::of(&check(folder.path()).output().unwrap()).json();
        assert_eq!(measured["running"], "8/8");
        assert!(measured["seconds_to_status_running"].as_f64().unwrap() < 120.0);
        assert_eq!(measured["resident_bytes"]["nodes"].as_object().unwrap().len(), 3);
        assert_eq!(measured["resident_bytes"]["guards"].as_object().unwrap().len(), 8);
        let text = folder.path().to_str().unwrap();
        let left: Vec<_> =
            processes().into_iter().filter(|command| command.contains(text)).collect();
        assert_eq!(left, Vec::<String>::new(), "no process of the cluster is left");
        assert!(!folder.path().join("muster-dev").exists(), "nor the place of its announcement");
    }
    let demo = CommandOutput::of(&check(folder.path()).arg("--demo").output().unwrap());
    assert!(demo.code == 2 && demo.stderr.contains("omit --demo"), "{demo:?}");
    let lock = fs::File::open(folder.path().join("dev.lock")).unwrap();
    lock.try_lock().unwrap();
    let refused = CommandOutput::of(&check(folder.path()).output().unwrap());
    assert!(refused.code != 0 && refused.stderr.contains("another `muster dev`"), "{refused:?}");
}

#[test]
fn a_development_cluster_outlives_kills_and_counts_its_own() {
    let folder = tempfile::tempdir().unwrap();
    let log = folder.path().join("said");
    let mut dev = Command::new(BINARY);
    dev.args(["dev", "--data"]).arg(folder.path()).env("XDG_RUNTIME_DIR", folder.path());
    let mut dev = Process::start("dev", &mut dev, &log);
    let text = folder.path().to_str().unwrap();
    // Each is killed as soon as it has an identity, long before all jobs run.
    for victim in ["node-1", "edge-2"] {
        let identity = folder.path().join(victim).join("identity/identity.pem");
        until("it is started", 60, || identity.exists());
        let pid = process(&format!("--data {text}/{victim} ")).unwrap();
        kill(pid, Signal::SIGKILL).unwrap();
    }
    let said = || fs::read_to_string(&log).unwrap();
    until("both were started again", 60, || {
        let said = said();
        ["node-1", "edge-2"]
            .iter()
            .all(|process| said.contains(&format!("{process} ended (signal: 9")))
    });
    let cli = |words: &[&str]| {
        let admin = folder.path().join("node-1/admin");
        let mut command = Command::new(BINARY);
        command.env("MUSTER_IDENTITY", admin).env_remove("MUSTER_SERVER").args(["-t", "dev"]);
        CommandOutput::of(&command.args(words).output().unwrap())
    };
    let running = || {
        let found = cli(&["get", "deployments", "-o", "json"]);
        found.code == 0 && found.stdout.matches("\"RUNNING\"").count() == 2
    };
    until("both examples run", 120, || {
        assert!(dev.is_running(), "{}", said());
        running()
    });
    let example = concat!(env!("CARGO_MANIFEST_DIR"), "/../examples/ticker-exec/image");
    let flags = ["--name", "mine", "--cluster", "edge", "--replicas", "1", "--wait=5m"];
    cli(&[&["deploy", example][..], &flags[..]].concat()).ok();
    dev.signal(Signal::SIGTERM);
    until("it has ended", 60, || !dev.is_running());
    let measured = CommandOutput::of(&check(folder.path()).output().unwrap()).json();
    assert_eq!(measured["running"], "8/8", "the user's own is left out");
}

#[test]
fn demo_has_its_problems_and_keeps_changes_for_the_next_start() {
    let folder = tempfile::tempdir().unwrap();
    let (log, text) = (folder.path().join("said"), folder.path().to_str().unwrap());
    let left = || processes().into_iter().filter(|command| command.contains(text)).count();
    let mut dev = Command::new(BINARY);
    dev.args(["dev", "--demo", "--data", text]).env("XDG_RUNTIME_DIR", text);
    let mut dev = Process::start("dev", &mut dev, &log);
    let said = || fs::read_to_string(&log).unwrap();
    until("the demo runs", 200, || {
        assert!(dev.is_running(), "{}", said());
        said().contains("Ctrl-C stops everything")
    });
    let screen = said();
    assert!(screen.contains("11 of 12 hosts") && screen.contains("/ui/#code="), "{screen}");

    let has_stack = screen.contains("the Compose stack orders runs");
    assert!(has_stack || screen.contains("this machine cannot run containers"), "{screen}");
    let muster = |line: &str| {
        let mut command = Command::new(BINARY);
        command.args(line.split(' '));
        command.env("XDG_RUNTIME_DIR", text).env("XDG_CONFIG_HOME", folder.path().join("none"));
        let output = CommandOutput::of(&command.output().unwrap());
        assert_eq!(output.code, 0, "{line}: {output:?}");
        output.stdout + &output.stderr
    };
    assert!(!has_stack || muster("logs orders/oslo/report/0").contains("oslo, ring early: "));
    assert!(!has_stack || muster("rollout files orders").contains("# Counts them."));

    let suggested = screen.lines().filter_map(|line| line.strip_prefix("  muster "));
    let outputs = Vec::from_iter(suggested.map(|line| muster(line.split("  ").next().unwrap())));
    let [status, tree, logs, rollback] = &outputs[..] else { panic!("{screen}") };
    for problem in
        ["checkout 2.4 crashes on 3 clusters", "scanner=legacy", "palermo is out of contact"]
    {
        assert!(status.contains(problem), "{problem}: {status}");
    }
    assert_eq!((tree.matches("region/").count(), tree.matches("site/").count()), (2, 12), "{tree}");
    assert!(logs.contains("porto: cannot open the scanner"), "{logs}");
    assert!(rollback.contains("(checkout@2.3) is on its way"), "{rollback}");
    dev.signal(Signal::SIGINT);
    until("it has ended", 60, || !dev.is_running());
    assert_eq!(left(), 0, "the jobs of the host without an agent end too");

    let refused = CommandOutput::of(&check(folder.path()).output().unwrap());
    assert!(refused.code == 2 && refused.stderr.contains("add --demo"), "{refused:?}");
    let measured = CommandOutput::of(&check(folder.path()).arg("--demo").output().unwrap()).json();
    assert_eq!(measured["hosts_in_contact"], "11/12");
    assert!(
        !measured["running"].as_str().unwrap().starts_with("0/"),
        "the check waits for the jobs"
    );
    let problems = measured["problems"].to_string();
    assert!(problems.contains("palermo") && !problems.contains("is paused"), "{problems}");
    assert_eq!(left(), 0);
}

#[test]
fn a_node_started_again_without_addresses_is_where_it_was() {
    let folder = tempfile::tempdir().unwrap();
    let (data, log) = (folder.path().join("data"), folder.path().join("log"));
    let serve = |flags: &[&str]| {
        let mut serve = Command::new(BINARY);
        Process::start("serve", serve.arg("serve").arg("--data").arg(&data).args(flags), &log)
    };
    let addresses =
        || fs::read_to_string(data.join("addr.json")).ok().filter(|text| !text.is_empty());
    let any = ["--bootstrap", "--client-addr", "127.0.0.1:0", "--peer-addr", "127.0.0.1:0"];
    let mut first = serve(&any);
    let before = until_some("it serves", 60, addresses);
    first.kill();
    let again = serve(&[]);
    let known: serde_json::Value = serde_json::from_str(&before).unwrap();
    until("it answers at the old address", 60, || {
        let mut asks = Command::new(BINARY);
        asks.env("MUSTER_IDENTITY", data.join("admin"));
        asks.env("MUSTER_SERVER", known["client"].as_str().unwrap());
        asks.args(["tenant", "list", "--timeout", "2"]).output().unwrap().status.success()
    });
    let now: serde_json::Value = serde_json::from_str(&addresses().unwrap()).unwrap();
    assert_eq!((&now["client"], &now["peer"]), (&known["client"], &known["peer"]));
    drop(again);
}

/// The process whose command line contains these words.
fn process(words: &str) -> Option<Pid> {
    for entry in fs::read_dir("/proc").unwrap().flatten() {
        let name = entry.file_name();
        let Some(pid) = name.to_str().and_then(|name| name.parse().ok()) else { continue };
        let line = fs::read(entry.path().join("cmdline")).unwrap_or_default();
        if format!("{} ", String::from_utf8_lossy(&line).replace('\0', " ")).contains(words) {
            return Some(Pid::from_raw(pid));
        }
    }
    None
}

fn check(folder: &Path) -> Command {
    let mut command = Command::new(BINARY);
    command.args(["dev", "--check", "-o", "json", "--data"]).arg(folder);
    command.env("XDG_RUNTIME_DIR", folder);
    command
}

/// Command lines of all processes.
fn processes() -> Vec<String> {
    let mut all = Vec::new();
    for entry in std::fs::read_dir("/proc").unwrap().flatten() {
        // The process may end before it is read.
        if let Ok(bytes) = std::fs::read(entry.path().join("cmdline")) {
            all.push(String::from_utf8_lossy(&bytes).replace('\0', " "));
        }
    }
    all
}
