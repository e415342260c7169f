//! The programs that receive mails, alerts and logs. Each listens on loopback, and keeps its files in the cluster's folder.

use super::lines_of;
use serde_json::Value;
use std::{fs, net::TcpStream, process::Command};
use tests::{Cluster, Process, until};

/// The folder of the Python scripts.
pub(super) const SCRIPTS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../tests/browser");
/// The modules that `receivers.py` imports.
pub(super) const MODULES: &str = "aiosmtpd, opentelemetry.proto, standardwebhooks";
/// The key with which webhooks are signed.
pub(super) const SIGNING_KEY: &str = "whsec_dGhlIGtleSBvZiB0aGUgb2JzZXJ2ZSBzdG9yeS4uLi4=";

/// Starts a server, and waits until it listens.
pub(super) fn serve(cluster: &Cluster, name: &str, addr: &str, command: &mut Command) -> Process {
    let mut process = Process::start(name, command, &cluster.root().join(format!("{name}.log")));
    until(&format!("{name} listens"), 30, || {
        assert!(process.is_running(), "{name} has ended");
        TcpStream::connect(addr).is_ok()
    });
    process
}

fn python() -> Command {
    let mut python = Command::new("python3");
    python.arg("-B").current_dir(SCRIPTS).env("SIGNING_KEY", SIGNING_KEY);
    python
}

/// An SMTP server, which writes `mails.jsonl`.
pub(super) fn smtp(cluster: &Cluster, addr: &str) -> Process {
    let mut command = python();
    command.args(["-m", "aiosmtpd", "-n", "-l", addr, "-c", "receivers.Mailbox"]);
    serve(cluster, "smtp", addr, command.arg(cluster.root()))
}

/// A receiver of webhooks and OTLP, which writes `webhooks.jsonl`, `otlp.jsonl` and `invalid.jsonl`.
pub(super) fn receiver(cluster: &Cluster, addr: &str) -> Process {
    serve(cluster, "receiver", addr, python().args(["receivers.py", addr]).arg(cluster.root()))
}

/// An Alertmanager that notifies nobody and has no peers.
pub(super) fn alertmanager(cluster: &Cluster, addr: &str) -> Process {
    let config = "route: {receiver: none}\nreceivers: [{name: none}]\n";
    fs::write(cluster.root().join("alertmanager.yaml"), config).unwrap();
    let mut command = Command::new("prometheus-alertmanager");
    command.current_dir(cluster.root()).arg(format!("--web.listen-address={addr}"));
    command.args(["--config.file=alertmanager.yaml", "--storage.path=alertmanager"]);
    serve(cluster, "alertmanager", addr, command.arg("--cluster.listen-address="))
}

/// An rsyslogd that writes `syslog.txt`: for each message its own time in seconds, a space, and its text.
pub(super) fn rsyslog(cluster: &Cluster, addr: &str) -> Process {
    let (root, (host, port)) = (cluster.root().display(), addr.split_once(':').unwrap());
    let time = "%timereported:::date-unixtimestamp%.%timereported:::date-subseconds%";
    let config = format!(
        r#"global(workDirectory="{root}")
module(load="imtcp")
input(type="imtcp" address="{host}" port="{port}")
template(name="line" type="string" string="{time} %msg%\n")
if $inputname == "imtcp" then action(type="omfile" file="{root}/syslog.txt" template="line")
"#
    );
    let file = cluster.root().join("rsyslog.conf");
    fs::write(&file, config).unwrap();
    serve(
        cluster,
        "rsyslog",
        addr,
        Command::new("rsyslogd").args(["-n", "-i", "NONE", "-f"]).arg(file),
    )
}

/// The objects that a receiver has written to a file so far.
pub(super) fn received(cluster: &Cluster, file: &str) -> Vec<Value> {
    let invalid = lines_of(cluster, "invalid.jsonl");
    assert!(invalid.is_empty(), "the receiver rejected {invalid:?}");
    lines_of(cluster, file).iter().map(|line| serde_json::from_str(line).unwrap()).collect()
}

/// The JSON of an answer, also of one with an error; `None` without any. `flags` are those of curl.
pub(super) fn get_json(url: &str, flags: &[&str]) -> Option<Value> {
    let mut curl = Command::new("curl");
    curl.args(["--silent", "--get", "--noproxy", "*", "--max-time", "30"]).args(flags).arg(url);
    serde_json::from_slice(&curl.output().unwrap().stdout).ok()
}
