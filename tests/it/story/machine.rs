//! The stack of `examples/compose` takes writes on an emulated Debian, through an upgrade from 0.17.0, a first
//! configuration, a reboot, a power cut and a full disk.

mod guest;
mod os_updates;

use super::{
    compose::{PASSWORDS, Story},
    infrastructure::packages::image,
    web::run,
};
use crate::BINARY;
use guest::Guest;
use serde_json::Value;
use std::{collections::BTreeSet, env, fs, os::unix::fs::symlink, path::PathBuf, process::Command};
use tests::{CommandOutput, Process, until, until_some};

const DATABASE: &str = "readings/east/db/0";
const SETTINGS: &str = r#"[host]\nallow_upgrade = true\nreboot_command = "systemctl reboot"\n"#;
/// The installed program of 0.17.0 would reject this setting in `agent.toml`.
const CONFIG: &str = r#"apiVersion: muster/v1
kind: HostConfig
metadata: {name: shop}
spec:
  all: true
  settings:
    host.allow_reboot: "true"
  files:
    /etc/shop.conf:
      text: "till=${host.name}"
"#;
/// Unlike the example's POST, this answers after the commit. The rows are long, so that they soon need more of the disk.
const PUT: &str = r#"def do_PUT(self):
        query("insert into readings values (rpad(%s, 1900)) returning 1", self.path[1:])
        self.answer(200, self.path[1:])

    def do_POST"#;
/// The port is opened to the outside, and the health checks suit a slow machine.
const EDITS: [(&str, &str, &str); 4] = [
    ("api/server.py", "def do_POST", PUT),
    ("compose.yaml", "127.0.0.1:$", "$"),
    ("compose.yaml", "interval: 1s", "interval: 10s"),
    ("compose.yaml", "timeout: 3s", "timeout: 30s"),
];
/// Writes numbered rows to the address `$0`, and prints those that were acknowledged.
const WRITER: &str =
    r#"while sleep 1; do curl -fsm 30 --noproxy '*' -X PUT "$0/$((row += 1))"; done"#;

struct Site {
    guest: Guest,
    story: Story,
}

impl Site {
    fn muster(&self, words: &[&str]) -> String {
        run(&self.story.cluster, words).ok()
    }

    fn install(&mut self) {
        assert_eq!(self.guest.sh("stat -fc %T /sys/fs/cgroup"), "cgroup2fs");
        self.story.steps.done("the machine has booted");
        self.guest.sh(&format!("mkdir /etc/muster && printf '{SETTINGS}' >/etc/muster/agent.toml"));
        let line = self.muster(&["host", "add", "--cluster-per-host"]);
        self.guest.sh(&format!("export MUSTER_WAIT=300; {}", line.trim()));
        self.story.steps.done("the install line of 0.17.0");
    }

    /// Deploys the stack, and returns its writer.
    fn deploy(&mut self) -> Process {
        for (file, old, new) in EDITS {
            let path = self.story.project.join(file);
            let text = fs::read_to_string(&path).unwrap();
            assert!(text.contains(old), "{file} has no {old:?}");
            fs::write(path, text.replace(old, new)).unwrap();
        }
        let variables = format!("DB_PASSWORD={}\nHTTP_PORT=8080\n", PASSWORDS[0]);
        fs::write(self.story.project.join(".env"), variables).unwrap();
        let file = self.story.project.join("compose.yaml");
        self.muster(&["deploy", file.to_str().unwrap(), "--cluster", "east", "--wait=10m"]);
        let mut command = Command::new("sh");
        command.args(["-c", WRITER]).arg(&self.guest.address);
        let writer =
            Process::start("the writer", &mut command, &self.story.cluster.root().join("rows"));
        self.serves_all_rows("the stack runs");
        writer
    }

    fn acknowledged(&self) -> BTreeSet<String> {
        let rows = fs::read_to_string(self.story.cluster.root().join("rows")).unwrap();
        rows.lines().map(str::to_owned).collect()
    }

    /// Waits until the stack takes writes, checks that no acknowledged row is missing, and ends a step.
    fn serves_all_rows(&mut self, step: &str) {
        let before = self.acknowledged().len();
        until(&format!("writes succeed: {step}"), 120, || self.acknowledged().len() > before + 2);
        let mut missing = self.acknowledged();
        let query = "select trim(value) from readings";
        let stored = until_some("the database lists its rows", 60, || {
            let psql = ["exec", DATABASE, "--", "psql", "-h", "/tmp", "-Atc", query];
            let answer = run(&self.story.cluster, &psql);
            (answer.code == 0).then_some(answer.stdout)
        });
        for row in stored.lines() {
            missing.remove(row);
        }
        assert!(missing.is_empty(), "{step}: the rows {missing:?} are lost");
        self.muster(&["status", "readings", "--wait=5m"]);
        self.story.steps.done(step);
    }

    /// The guard and the processes of each job.
    fn job_pids(&self) -> Vec<String> {
        let text = self.guest.sh("cat /var/lib/muster-agent/jobs/*/state.json");
        let states = serde_json::Deserializer::from_str(&text).into_iter::<Value>();
        let pids = |state: Value| format!("{} {}", state["guard_pid"], state["pids"]);
        states.map(|state| pids(state.unwrap())).collect()
    }

    fn database_log(&self) -> String {
        run(&self.story.cluster, &["logs", DATABASE]).stderr
    }

    fn upgrade(&mut self) {
        let before = self.job_pids();
        let cluster = &mut self.story.cluster;
        cluster.stop_node(0);
        cluster.set_binary(PathBuf::from(BINARY));
        cluster.restart_node(0);
        // A push at the earlier level would not count as an admin's choice.
        until("the newest level is in force", 60, || {
            let status = cluster.ask(&[0], &["control", "status"]);
            let level = status.and_then(|status| tests::number(&status["rules"]));
            level == Some(model::FEATURE_LEVEL_MAX as u64)
        });
        let version = env!("CARGO_PKG_VERSION");
        // Symbols are half of a debug build, and the emulated machine downloads slowly.
        let stripped = cluster.root().join("stripped");
        assert!(
            Command::new("strip").arg("-o").arg(&stripped).arg(BINARY).status().unwrap().success()
        );
        let programs = image(cluster, "muster", version, &fs::read(stripped).unwrap(), false);
        self.muster(&["image", "push", &programs]);
        self.muster(&["host", "upgrade", "east", "--to", version, "--soak=1s", "--wait=10m"]);
        self.serves_all_rows("an upgrade of the control node and the agent");
        assert_eq!(self.job_pids(), before, "the upgrade has restarted a job");
    }

    fn database_pids(&self) -> Value {
        let text = self.guest.sh("cat /var/lib/muster-agent/jobs/readings.db.*/state.json");
        serde_json::from_str::<Value>(&text).unwrap()["pids"].take()
    }

    /// Follows "Unlock an existing fleet" of the manual, and applies a configuration.
    fn configure(&mut self) {
        let (pids, settings) = (self.database_pids(), self.guest.sh("cat /etc/muster/agent.toml"));
        assert!(pids[0].is_number(), "the database has no process");
        self.muster(&["cluster", "label", "east", "kind=shop"]);
        let cluster = &self.story.cluster;
        let examples = concat!(env!("CARGO_MANIFEST_DIR"), "/../examples");
        symlink(examples, cluster.root().join("examples")).unwrap();
        fs::write(cluster.root().join("shop.yaml"), CONFIG).unwrap();
        let (admin, server) = (cluster.nodes[0].folder.join("admin"), cluster.client_addr(0));
        for line in [
            "image init ./examples/host-config/consent",
            "run ./consent-image --user root --selector kind=shop --every-host --parallel 10 --idempotent --name consent",
            "describe task/consent",
            "apply -f shop.yaml --wait=10m",
        ] {
            let mut command = cluster.command(&admin, &server, &["-t", "acme"]);
            command.args(line.split(' ')).current_dir(cluster.root());
            CommandOutput::of(&command.output().unwrap()).ok();
        }
        assert_eq!(self.guest.sh("cat /etc/shop.conf"), "till=east");
        self.serves_all_rows("a task gives the consent, and a configuration applies");
        assert_eq!(self.database_pids(), pids, "the database has restarted");
        assert_eq!(self.guest.sh("cat /etc/muster/agent.toml"), settings);
    }

    fn reboot(&mut self) {
        self.muster(&["host", "reboot", "east", "--soak=1s", "--wait=10m"]);
        self.serves_all_rows("a reboot");
        assert_eq!(self.guest.sh("cat /etc/shop.conf"), "till=east");
        // Only the image's stop signal asks for a fast shutdown. The SIGTERM of systemd asks for a smart one.
        let log = self.database_log();
        assert!(log.contains("received fast shutdown request"), "{log}");
        assert!(!log.contains("smart shutdown") && !log.contains("automatic recovery"), "{log}");
    }

    fn power_cut(&mut self) {
        self.guest.power_cycle();
        self.serves_all_rows("a power cut");
        let log = self.database_log();
        assert!(log.contains("automatic recovery"), "{log}");
    }

    fn session(&self) -> Option<u64> {
        let host = run(&self.story.cluster, &["get", "host", "east", "-o", "json"]).json();
        tests::number(&host["contact"]["session"])
    }

    fn full_disk(&mut self) {
        self.guest.sh("fallocate -l 4G /filler; cat /dev/zero >>/filler; sync");
        let write = "curl -sm 30 -o /dev/null -w '%{http_code}' -X PUT 127.0.0.1:8080/0 || true";
        until("writes fail", 60, || self.guest.sh(write) != "200");
        let before = self.session();
        self.guest.power_cycle();
        until("the agent connects with a full disk", 100, || self.session() > before);
        self.story.steps.done("the disk is full, and the machine has booted with it");
        self.guest.sh("rm /filler");
        self.serves_all_rows("the disk has room again");
    }
}

impl Drop for Site {
    fn drop(&mut self) {
        if std::thread::panicking() {
            for words in [
                ["describe", "host", "east"],
                ["describe", "task", "consent"],
                ["get", "jobs", "-owide"],
                ["logs", DATABASE, "--tail=40"],
            ] {
                let answer = run(&self.story.cluster, &words);
                println!("== {}\n{}{}", words.join(" "), answer.stdout, answer.stderr);
            }
        }
    }
}

#[test]
fn a_host_keeps_its_rows_without_a_repair() {
    let folder = env::var_os("MUSTER_MACHINE").map(PathBuf::from).unwrap_or_default();
    if !prerequisites::require(folder.join("disk").is_file(), "run tests/run --install --long")
        || !prerequisites::require_programs(&["qemu-system-x86_64", "busybox"])
    {
        return;
    }
    let Some(old) = prerequisites::old_program("b048f038") else { return };
    // The install script and the unit come from the control node, so that is of 0.17.0 too.
    let Some(story) = Story::begin_with("machine", &old) else { return };
    let guest = Guest::start(&folder, &story.cluster, None);
    let mut site = Site { guest, story };
    site.install();
    let _writer = site.deploy();
    site.upgrade();
    site.configure();
    site.reboot();
    site.power_cut();
    site.full_disk();
}

#[test]
fn a_shipped_machine_is_configured_and_replaced_without_a_login() {
    let folder = env::var_os("MUSTER_MACHINE").map(PathBuf::from).unwrap_or_default();
    let has_disk = folder.join("cloud/disk").is_file();
    if prerequisites::require(has_disk, "run tests/run --install --long") {
        let programs = ["qemu-system-x86_64", "busybox", "skopeo", "rclone", "nft", "strip"];
        super::links::run("shipped machine", "shipped.py", &programs);
    }
}
