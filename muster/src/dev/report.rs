//! The output of `muster dev`: progress, the live table, next steps, and the result of a check.

use super::{
    StartupTimes,
    cluster::{DevCluster, NAME, TENANT},
    examples,
    processes::resident_bytes,
    verbs::VerbRunner,
};
use anyhow::{Context, Result};
use node::NodeFile;
use serde_json::{Value, json};
use std::{
    fs,
    io::{IsTerminal, Write},
    path::Path,
    time::Duration,
};

/// Prints a message to standard error.
pub(crate) fn say(line: &str) {
    // Everything keeps running if standard error is closed.
    let _ = writeln!(std::io::stderr().lock(), "{line}");
}

/// The status of the examples, as the CLI reports it.
#[derive(Debug)]
pub(crate) struct ExamplesStatus {
    rows: Vec<[String; 5]>,
    /// Number of jobs whose last report is RUNNING.
    pub(crate) running: usize,
    /// Whether every example has the status RUNNING.
    pub(crate) status_running: bool,
}

impl ExamplesStatus {
    pub(crate) async fn read(cli: &VerbRunner) -> Result<Self> {
        let jobs = cli.json(&["-t", TENANT, "get", "jobs"]).await?;
        let deployments = cli.json(&["-t", TENANT, "get", "deployments"]).await?;
        // A restarted control plane may have other deployments too.
        let own = |name: &Value| examples::ALL.iter().any(|example| *name == example.name);
        let jobs = items(&jobs).iter().filter(|job| own(&job["key"]["deployment"]));
        let rows: Vec<_> = jobs.map(row).collect();
        let running = rows.iter().filter(|row| row[3] == "RUNNING").count();
        let status_running = examples::ALL.iter().all(|example| {
            let mut found = items(&deployments).iter();
            found.any(|deployment| {
                deployment["meta"]["name"] == example.name && deployment["state"] == "RUNNING"
            })
        });
        Ok(Self { rows, running, status_running })
    }
}

pub(crate) fn items(list: &Value) -> &[Value] {
    list["items"].as_array().map_or(&[], Vec::as_slice)
}

/// Returns deployment, partition, host, phase and error of a job.
fn row(job: &Value) -> [String; 5] {
    let placement = job["placements"].as_array().and_then(|all| all.last());
    let placement = placement.unwrap_or(&Value::Null);
    let word = |value: &Value| value.as_str().unwrap_or("-").to_owned();
    let key = &job["key"];
    let slot = match &key["slot"] {
        Value::String(slot) => slot.clone(),
        Value::Object(slot) => slot.values().next().map(Value::to_string).unwrap_or_default(),
        other => other.to_string(),
    };
    let trouble = match &job["trouble"]["text"] {
        Value::String(text) => text.clone(),
        _ => placement["current"]["error"]["text"].as_str().unwrap_or_default().to_owned(),
    };
    let phase = placement["current"]["phase"].as_str().unwrap_or("SCHEDULED").to_owned();
    [word(&key["deployment"]), slot, word(&placement["host"]), phase, trouble]
}

/// The live table. Redrawn in place on a terminal; elsewhere a line per change.
pub(crate) struct LiveTable {
    lines: usize,
    last: String,
}

impl LiveTable {
    pub(crate) fn new() -> Self {
        Self { lines: 0, last: String::new() }
    }

    pub(crate) fn draw(&mut self, view: &ExamplesStatus, elapsed: Duration) {
        let head = format!("{}/{} jobs running", view.running, examples::PARTITIONS);
        let mut err = std::io::stderr().lock();
        if !err.is_terminal() {
            if head != self.last {
                let _ = writeln!(err, "{:>5.1} s  {head}", elapsed.as_secs_f64());
                self.last = head;
            }
            return;
        }
        let mut text = String::new();
        if self.lines > 0 {
            text.push_str(&format!("\x1b[{}A\x1b[J", self.lines));
        }
        text.push_str(&format!(
            "{:<14}{:<11}{:<9}{:<12}\n",
            "DEPLOYMENT", "PARTITION", "HOST", "PHASE"
        ));
        for [deployment, slot, host, phase, trouble] in &view.rows {
            text.push_str(&format!(
                "{deployment:<14}{slot:<11}{host:<9}{phase:<12}{trouble:.60}\n"
            ));
        }
        text.push_str(&format!("{:>5.1} s  {head}\n", elapsed.as_secs_f64()));
        self.lines = view.rows.len() + 2;
        let _ = err.write_all(text.as_bytes());
    }
}

/// Prints what to try with the examples.
pub(crate) fn print_next_steps(cluster: &DevCluster, link: &str) {
    say("\nPROCESS   PID       ROLE");
    for process in cluster.nodes.iter().chain(&cluster.agents) {
        let known = match control_node(&process.folder) {
            Some(id) => format!("control node node-{id}"),
            None => format!("host {}", process.name),
        };
        say(&format!("{:<9} {:<9} {known}", process.name, process.pid()));
    }
    say(&format!(
        "\n\
         All {} jobs run on three hosts. Data and logs: {}\n\
         Web console: {link}\n\
         In another terminal:\n  \
         muster ui                                         print a new link to the console\n  \
         muster get hosts                                  list the hosts\n  \
         muster status                                     show the status of the deployments\n  \
         muster logs ticker-wasm/{NAME}/ticker-wasm/0 -f   follow the logs of a job\n  \
         muster describe deployment ticker-wasm            show one deployment in detail\n  \
         muster catalog show ticker                        show a package and how to deploy it\n  \
         muster watch jobs                                 print changes of jobs\n  \
         muster inspect                                    show the state of a control node\n  \
         docker push {}/{TENANT}/NAME         keep an image in the registry\n\
         To test failures, kill any process by its pid, and follow `muster control status` and \
         `muster get jobs -w`.\n\
         Ctrl-C stops everything.",
        examples::PARTITIONS,
        cluster.folder.display(),
        cluster.registry(),
    ));
    print_other_dev(cluster);
}

/// Says how to reach another `muster dev`, if one runs.
pub(crate) fn print_other_dev(cluster: &DevCluster) {
    if let Some(other) = &cluster.other {
        say(&format!(
            "Another `muster dev` is running. Commands use this one until it stops; for the other add\n  \
             --identity {}",
            other.display()
        ));
    }
}

/// Returns the node id of a control node's folder; `None` for an agent's folder.
fn control_node(folder: &Path) -> Option<u64> {
    let path = folder.join("identity").join("node.json");
    NodeFile::parse(&fs::read(&path).ok()?, &path).ok().map(|file| file.node_id.0)
}

/// Returns the measurements of a check.
pub(crate) fn measure(cluster: &DevCluster, times: &StartupTimes) -> Value {
    json!({
        "running": format!("{}/{}", examples::PARTITIONS, examples::PARTITIONS),
        "seconds_to_running": seconds(times.running),
        "seconds_to_status_running": seconds(times.status_running),
        "resident_bytes": memory(cluster),
    })
}

/// Returns the resident memory of all processes.
pub(crate) fn memory(cluster: &DevCluster) -> Value {
    let resident = |processes: &[super::processes::DevProcess]| -> Value {
        let rows = processes
            .iter()
            .map(|process| (process.name.clone(), json!(resident_bytes(process.pid()))));
        Value::Object(rows.collect())
    };
    let mut guards = serde_json::Map::new();
    for process in &cluster.agents {
        for (job, pid) in agent::host::local::guard_pids(&process.folder).unwrap_or_default() {
            guards.insert(format!("{}/{job}", process.name), json!(resident_bytes(pid)));
        }
    }
    json!({ "nodes": resident(&cluster.nodes), "agents": resident(&cluster.agents), "guards": guards })
}

pub(crate) fn seconds(duration: Duration) -> f64 {
    (duration.as_secs_f64() * 1_000.0).round() / 1_000.0
}

/// Prints the measurements of a check to standard output.
pub(crate) fn print_check(measured: &Value, global: &::cli::GlobalFlags) -> Result<()> {
    if global.output().is_structured() {
        return Ok(::cli::print(measured, global)?);
    }
    let mut out = std::io::stdout().lock();
    for (name, field) in [
        ("jobs running", "running"),
        ("hosts in contact", "hosts_in_contact"),
        ("time to all running", "seconds_to_running"),
        ("time to status RUNNING", "seconds_to_status_running"),
        ("time to ready", "seconds_to_ready"),
    ] {
        match &measured[field] {
            Value::String(share) => writeln!(out, "{name:<28}{share}")?,
            Value::Number(seconds) => writeln!(out, "{name:<28}{seconds} s")?,
            _ => {}
        }
    }
    for title in measured["problems"].as_array().into_iter().flatten().filter_map(Value::as_str) {
        writeln!(out, "{:<28}{title}", "problem")?;
    }
    for kind in ["nodes", "agents", "guards"] {
        let rows = measured["resident_bytes"][kind].as_object().context("resident memory")?;
        for (name, bytes) in rows {
            let mib = bytes.as_f64().unwrap_or_default() / 1_048_576.0;
            writeln!(out, "memory of {kind:<7} {name:<40} {mib:.1} MiB")?;
        }
    }
    Ok(())
}
