//! A host's small disk fills, and one mail names it. A notifier with a forbidden address calls nothing meanwhile.

use super::{
    AGENT_FLAGS, alerting, create,
    servers::{self, MODULES, received},
};
use crate::{
    BINARY,
    story::{Steps, browser::require_python, containers::output, web::run},
    system::full_disk::{add_agent_on_small_disk, require_mounts},
};
use serde_json::Value;
use std::{fs, io::ErrorKind, net::TcpListener, path::PathBuf};
use tests::{Cluster, free_addr, number, until, until_some};

const HOST: &str = "till-7";
/// The secret part of the forbidden address.
const SECRET_PATH: &str = "T0PS3CRET";

/// The agent's data folder: a tmpfs that only its mount namespace has.
struct SmallDisk {
    agent_pid: u32,
    folder: String,
}

impl SmallDisk {
    /// Starts the agent of [`HOST`] on such a disk.
    fn with_agent(cluster: &mut Cluster) -> Self {
        // The threshold is high, because the machine's root file system counts too.
        let full = [
            "--set=problems.disk_full_percent=97",
            "--set=problems.disk_full_margin_percent=1",
            "--set=problems.disk_full_for_ms=1000",
        ];
        add_agent_on_small_disk(cluster, HOST, &[&AGENT_FLAGS[..], &full[..]].concat());
        let agent = &cluster.agents[0];
        let agent_pid = agent.process.as_ref().unwrap().pid();
        Self { agent_pid, folder: agent.folder.to_str().unwrap().to_owned() }
    }

    /// Used KiB, available KiB and percent, as `df` prints them.
    fn df(&self) -> Vec<u64> {
        let namespace = format!("--mount=/proc/{}/ns/mnt", self.agent_pid);
        let table =
            output("nsenter", &[&namespace, "df", "-k", "--output=used,avail,pcent", &self.folder]);
        let row = table.lines().nth(1).unwrap().split_whitespace();
        row.map(|cell| cell.trim_end_matches('%').parse().unwrap()).collect()
    }

    /// Leaves 1 MiB, and returns the file that takes the rest.
    fn fill(&self) -> PathBuf {
        let file = PathBuf::from(format!("/proc/{}/root{}/filler", self.agent_pid, self.folder));
        let kib = usize::try_from(self.df()[1] - 1_024).unwrap();
        fs::write(&file, vec![1_u8; kib << 10]).unwrap();
        file
    }
}

/// The same figures from `muster top`.
fn top(cluster: &Cluster) -> Vec<u64> {
    let listed = run(cluster, &["top", "hosts", "-o", "json"]).json();
    let disk = &listed["items"][0]["usage"]["disk"];
    ["used_kib", "available_kib", "percent"]
        .iter()
        .filter_map(|field| number(&disk[field]))
        .collect()
}

/// The mails that name the host.
fn mails(cluster: &Cluster) -> Vec<Value> {
    let mut all = received(cluster, "mails.jsonl");
    all.retain(|mail| mail.to_string().contains(HOST));
    all
}

/// The notifier `intranet` has failed by now. Nothing has called its listener, or has shown its address.
fn check_forbidden(cluster: &Cluster, listener: &TcpListener) {
    until("the failing notifier is a problem", 30, || {
        run(cluster, &["status"]).stdout.contains("intranet")
    });
    let tested = run(cluster, &["notifier", "test", "intranet"]);
    assert!(tested.code != 0 && tested.stderr.contains("egress.allow"), "{tested:?}");
    let mut shown = vec![format!("{tested:?}"), cluster.node_log(0)];
    shown.extend(received(cluster, "mails.jsonl").iter().map(Value::to_string));
    for words in
        ["status", "get alerts", "get notifiers", "describe notifier intranet", "get secrets"]
    {
        for format in [&[][..], &["-o", "json"][..]] {
            let words: Vec<_> = words.split(' ').chain(format.iter().copied()).collect();
            let said = run(cluster, &words);
            assert!(!said.stdout.is_empty(), "{words:?}: {said:?}");
            shown.push(format!("{said:?}"));
        }
    }
    let addr = listener.local_addr().unwrap().to_string();
    for text in shown {
        assert!(!text.contains(&addr) && !text.contains(SECRET_PATH), "{text}");
    }
    listener.set_nonblocking(true).unwrap();
    assert_eq!(listener.accept().unwrap_err().kind(), ErrorKind::WouldBlock, "it was called");
}

#[test]
fn full_disk_is_named_in_one_mail() {
    if !require_mounts() || !require_python(MODULES) {
        return;
    }
    let (mut steps, relay) = (Steps::begin("observe"), free_addr());
    let mail =
        [("MAIL__RELAY", &*relay), ("MAIL__FROM", "muster@example.com"), ("MAIL__TLS", "none")];
    let mut cluster = Cluster::start(BINARY, alerting(1, &mail));
    let _smtp = servers::smtp(&cluster, &relay);
    cluster.cli(&["tenant", "create", "acme"]).ok();
    let disk = SmallDisk::with_agent(&mut cluster);
    run(&cluster, &["cluster", "create", "north", "--members", HOST]).ok();
    let selected = "health: [failing, degraded], for: 1s";
    create(&cluster, "Notifier", "ops", &format!("type: mail, to: [ops@example.com], {selected}"));
    let forbidden = TcpListener::bind(free_addr()).unwrap();
    let url = format!("url=http://{}/{SECRET_PATH}", forbidden.local_addr().unwrap());
    run(&cluster, &["secret", "set", "intranet", &url]).ok();
    create(
        &cluster,
        "Notifier",
        "intranet",
        &format!("type: webhook, secret: intranet, {selected}"),
    );
    steps.done("a host has a disk of 64 MiB");

    let filler = disk.fill();
    let mail = until_some("a mail names the host", 30, || mails(&cluster).into_iter().next());
    assert_eq!(mail["to"][0], "ops@example.com");
    assert!(mail["text"].as_str().unwrap().contains("nearly full"), "{mail}");
    until("top agrees with df", 30, || top(&cluster) == disk.df());
    let table = run(&cluster, &["top", "hosts"]).ok();
    assert!(table.contains(&format!("{}%", disk.df()[2])), "{table}");
    steps.done("it fills, a mail names it, and top agrees with df");

    check_forbidden(&cluster, &forbidden);
    steps.done("a notifier with a forbidden address calls nothing, and no output has the address");

    assert_eq!(mails(&cluster), [mail]);
    fs::remove_file(filler).unwrap();
    until("a mail says that it is resolved", 30, || {
        mails(&cluster).iter().any(|mail| mail["text"].as_str().unwrap().contains("RESOLVED: "))
    });
    steps.done("no other mail named it until the disk had room again");
}
