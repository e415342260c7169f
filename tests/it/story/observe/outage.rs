//! A host is cut off from its control node and its log sinks, while a job burns CPU and prints numbered lines.

use super::{
    AGENT_FLAGS, create, deploy, lines_of,
    servers::{self, MODULES, SCRIPTS, get_json, received},
    viewer_token,
};
use crate::{
    BINARY,
    story::{Steps, browser::require_python, web::run},
};
use model::Clock as _;
use serde_json::Value;
use std::{collections::BTreeSet, ops::Range, process::Command};
use tests::{Cluster, ClusterSettings, CommandOutput, Faults, free_addr, number, until};

const HOST: &str = "ferry";
/// Each line has its number, and the time at which it was printed, in ms.
const COUNTER: &str = r#"#!/bin/sh
line=0
while :; do
    work=0
    while [ $work -lt 5000 ]; do work=$((work + 1)); done
    line=$((line + 1))
    echo "line $line $(date +%s%3N)"
    sleep 0.2
done
"#;
const OUTAGE_MS: u64 = 12_000;
/// The longest time for which a busy machine may delay a process. It is also the step of the history.
const DELAY_MS: u64 = 3_000;

fn now_ms() -> u64 {
    node::SystemClock.now().0
}

/// A line of the job, as a sink got it.
#[derive(Debug)]
struct Line {
    number: u64,
    printed_ms: u64,
    /// The time that the sink has for it.
    stamped_ms: u64,
}

impl Line {
    fn parse(stamped_ms: u64, text: &str) -> Self {
        let words: Vec<_> = text.split_whitespace().collect();
        let ["line", number, printed] = words[..] else { panic!("the job did not print {text:?}") };
        Self { number: number.parse().unwrap(), printed_ms: printed.parse().unwrap(), stamped_ms }
    }
}

/// The lines that rsyslog has, and those that came by OTLP.
fn forwarded(cluster: &Cluster) -> [Vec<Line>; 2] {
    let of_syslog = |line: &String| {
        let (seconds, text) = line.split_once(' ').unwrap();
        Line::parse((seconds.parse::<f64>().unwrap() * 1e3) as u64, text)
    };
    let of_otlp = |record: &Value| {
        Line::parse(record["time_ms"].as_u64().unwrap(), record["text"].as_str().unwrap())
    };
    [
        lines_of(cluster, "syslog.txt").iter().map(of_syslog).collect(),
        received(cluster, "otlp.jsonl").iter().map(of_otlp).collect(),
    ]
}

/// For each sink, whether it has a line that was printed after this time.
fn has_line_after(cluster: &Cluster, time_ms: u64) -> [bool; 2] {
    forwarded(cluster).map(|lines| lines.iter().any(|line| line.printed_ms > time_ms))
}

/// Lines may be repeated, but none is missing, and each has the time at which it was printed.
fn check_logs(cluster: &Cluster) {
    for lines in forwarded(cluster) {
        let numbers: BTreeSet<_> = lines.iter().map(|line| line.number).collect();
        assert!(numbers.iter().copied().eq(1..=numbers.len() as u64), "{numbers:?}");
        for line in lines {
            assert!(line.stamped_ms.abs_diff(line.printed_ms) < DELAY_MS, "{line:?}");
        }
    }
}

fn time_ms(time: &Value) -> u64 {
    let time: jiff::Timestamp = time.as_str().unwrap().parse().unwrap();
    u64::try_from(time.as_millisecond()).unwrap()
}

/// The CPU of the host and of the job has a point for each step of the outage, which is marked.
fn check_history(cluster: &Cluster, outage: &Range<u64>) {
    let points = (now_ms() - outage.start) / DELAY_MS + 10;
    let query = format!("since_ms={}&points={points}&with_jobs=true", points * DELAY_MS);
    let address = format!("https://{}/v1/Usage/GetHistory", cluster.web_addr(0));
    let url = format!("{address}?resource=tenants/acme/hosts/{HOST}&{query}");
    let authority = cluster.nodes[0].folder.join("admin/ca.pem");
    let flags =
        ["--cacert", authority.to_str().unwrap(), "--oauth2-bearer", &viewer_token(cluster)];
    let history = get_json(&url, &flags).unwrap();
    let step_ms = number(&history["step_ms"]).unwrap_or_else(|| panic!("{history}"));
    assert!(step_ms <= 2 * DELAY_MS, "{history}");
    let all = history["series"].as_array().unwrap();
    let cpu: Vec<_> = all.iter().filter(|series| series["metric"] == "cpu").collect();
    assert_eq!(cpu.len(), 2, "{history}");
    for series in cpu {
        let points = series["points"].as_array().unwrap().iter();
        let busy = points.filter(|point| number(&point["mean"]).is_some_and(|mean| mean > 0));
        let begins: Vec<_> = busy.map(|point| time_ms(&point["time"])).collect();
        for time in outage.clone().step_by(500) {
            let covers = |begin: &u64| (*begin..begin + step_ms).contains(&time);
            assert!(begins.iter().any(covers), "no work at {time}: {series}");
        }
    }
    let marks = history["marks"].as_array().unwrap();
    let is_this_outage =
        |mark: &Value| mark["kind"] == "outage" && time_ms(&mark["time"]) < outage.end;
    assert!(marks.iter().any(is_this_outage), "{history}");
}

#[test]
fn history_and_logs_have_no_hole_after_an_outage() {
    if !prerequisites::require_programs(&["rsyslogd", "chromium", "curl"])
        || !require_python(&format!("{MODULES}, playwright, axe_playwright_python"))
    {
        return;
    }
    let Some(faults) = Faults::build(4) else { return };
    let (mut steps, syslog, otlp) = (Steps::begin("observe"), free_addr(), free_addr());
    let mut cluster = Cluster::start(BINARY, ClusterSettings::new(1).patient());
    let _sinks = (servers::rsyslog(&cluster, &syslog), servers::receiver(&cluster, &otlp));
    cluster.cli(&["tenant", "create", "acme"]).ok();
    create(&cluster, "LogSink", "syslog", &format!("type: syslog, address: 'tcp://{syslog}'"));
    create(&cluster, "LogSink", "otlp", &format!("type: otlp, address: 'http://{otlp}/v1/logs'"));
    // The agent is the first machine of this network, and listens nowhere.
    faults.connect(&[free_addr(), cluster.client_addr(0), syslog, otlp]);
    cluster.set_env(faults.env(0, None));
    let forwarding = [
        "--set=log_forwarding.every_ms=500",
        "--set=log_forwarding.retry_max_ms=1000",
        "--set=log_forwarding.timeout_ms=5000",
    ];
    cluster.add_agent("acme", HOST, &[&AGENT_FLAGS[..], &forwarding[..]].concat());
    run(&cluster, &["cluster", "create", "sea", "--label", "kind=shop", "--members", HOST]).ok();
    deploy(&cluster, "counter", "1.0.0", COUNTER);
    until("the job is measured, and both sinks get its lines", 60, || {
        let listed = run(&cluster, &["top", "jobs", "-o", "json"]).json();
        number(&listed["items"][0]["usage"]["cpu_millicores"]).is_some_and(|cpu| cpu > 0)
            && has_line_after(&cluster, 0) == [true; 2]
    });
    steps.done("a job burns CPU, and its lines reach rsyslog and an OTLP receiver");

    faults.network().part(&[0], &[1, 2, 3]);
    let cut_ms = now_ms();
    until("the host is lost, and has been away for a while", 30, || {
        now_ms() > cut_ms + OUTAGE_MS && cluster.contacts("acme", &[0]).is_empty()
    });
    assert_eq!(has_line_after(&cluster, cut_ms), [false; 2], "the sinks are cut off too");
    faults.network().heal();
    let outage = cut_ms..now_ms();
    steps.done("its host is cut off");

    until("the host is back, and both sinks have caught up", 60, || {
        has_line_after(&cluster, outage.end + DELAY_MS) == [true; 2]
            && cluster.contacts("acme", &[0]).len() == 1
    });
    check_logs(&cluster);
    check_history(&cluster, &outage);
    steps.done("it returns: both logs have every line with its time, and the history every step");

    let link = run(&cluster, &["ui"]).ok();
    let mut browser = Command::new("python3");
    browser.args(["-B", "usage.py", link.trim(), HOST, "10m"]).current_dir(SCRIPTS);
    CommandOutput::of(&browser.output().unwrap()).ok();
    steps.done("the console's plot is one line through the outage");
}
