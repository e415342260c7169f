//! `muster dev --demo`: a chain of stores in which an update has failed, and one host is out of contact.
//!
//! Every status comes from real agents and jobs. The first start causes both problems. Later starts with the same
//! folder only start the agents, so the user's changes stay.

mod screen;
mod stack;

pub(crate) use screen::{measure, print_next_steps};

use super::{
    cluster::{DevCluster, TENANT, text},
    examples::{self, Example},
    report::{items, say},
    verbs::VerbRunner,
};
use ::cli::{Failure, number};
use anyhow::{Context, Result};
use serde_json::Value;
use std::{fs, path::Path, time::Duration};
use tokio::time::Instant;

/// Timeout until the fleet is complete. The loss of a host alone takes 25 s.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(180);

const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// The file that marks a data folder as the demo's.
const MARK: &str = "dev.demo";

/// The content of [`MARK`] once the first start is complete.
const COMPLETE: &str = "complete\n";

/// The deployment that `update.yaml` changes.
const UPDATED: &str = "checkout";

/// Number of ports that each host gives to its jobs.
const PORTS_PER_HOST: usize = 1_000;

const PROGRAM: &[u8] = include_bytes!("demo/store.sh");

const STORE: Example = Example {
    name: "store",
    partitions: 1,
    files: &[
        ("application.json", include_bytes!("demo/application.json")),
        ("main/package.json", br#"{"name": "main", "version": "1.0.0"}"#),
        ("main/package.exe.x86_64", PROGRAM),
        ("main/package.exe.aarch64", PROGRAM),
    ],
};

/// Marks a new folder as the demo's, or rejects one of the other kind: none of its agents would be started.
pub(crate) fn claim_folder(folder: &Path, is_demo: bool) -> Result<()> {
    let mark = folder.join(MARK);
    let (content, remedy) = match (is_demo, mark.exists()) {
        (false, true) => ("the demo", "add --demo, or name another folder with --data"),
        (true, false) if folder.join("node-1").exists() => {
            ("a `muster dev` without the demo", "omit --demo, or name another folder with --data")
        }
        (true, false) => return write(&mark, ""),
        (true, true) | (false, false) => return Ok(()),
    };
    let message = format!("{} has the data of {content}", folder.display());
    Err(Failure::usage(message, remedy).at("data").into())
}

/// Starts the fleet, and returns its summary.
pub(crate) async fn start(cluster: &mut DevCluster, began: Instant) -> Result<Value> {
    let step = |text: &str| say(&format!("{:>5.1} s  {text}", began.elapsed().as_secs_f64()));
    let mark = cluster.folder.join(MARK);
    let cli = cluster.cli();
    if fs::read_to_string(&mark).is_ok_and(|text| text == COMPLETE) {
        step("starting the agents of the stores; their jobs count as running after 10 s");
        let hosts = Hosts::read(&cli).await?;
        start_agents(cluster, &hosts.staying).await?;
        until_jobs_are_back(cluster).await?;
        return summary_with_jobs(cluster).await;
    }
    // Each step can be repeated, because Ctrl-C may have ended an earlier start anywhere.
    let folder = cluster.folder.join("examples");
    for example in examples::ALL.iter().chain([&STORE]) {
        example.unpack(&folder)?;
    }
    apply(&cli, &folder.join("demo/fleet.yaml"), include_str!("demo/fleet.yaml")).await?;
    step("starting the agents of the stores; the demo is ready in about half a minute");
    let Hosts { staying, leaving } = Hosts::read(&cli).await?;
    // The loss of a host takes longest, so these come first.
    start_agents(cluster, &[&leaving[..], &staying[..]].concat()).await?;
    until(cluster, &["get", "jobs"], |jobs| {
        leaving.iter().all(|host| {
            let reports = reports_of(host, jobs);
            !reports.is_empty() && reports.iter().all(|report| report["phase"] == "RUNNING")
        })
    })
    .await?;
    step(&format!("stopping the agent of {}, so that it loses contact", leaving.join(", ")));
    cluster.stop_agents(&leaving).await;
    let stack = stack::deploy(cluster, &folder.join("demo")).await;
    until(cluster, &["get", "deployment", UPDATED], |deployment| {
        number(&deployment["counts"]["running"]) >= staying.len() as u64
    })
    .await?;
    step(&format!("updating {UPDATED} to a version that crashes in some stores"));
    apply(&cli, &folder.join("demo/update.yaml"), include_str!("demo/update.yaml")).await?;
    match if stack.is_ok() { stack::settle(cluster).await } else { stack } {
        Ok(()) => step(&format!("the Compose stack {} runs in three stores", stack::NAME)),
        Err(error) => step(&format!("the demo has no Compose stack: {error:#}")),
    }
    let mut status = until(cluster, &["status"], |status| {
        is_complete(&status["fleet"], staying.len() as u64, leaving.len() as u64)
    })
    .await?;
    write(&mark, COMPLETE)?;
    Ok(status["fleet"].take())
}

/// The hosts of the manifest that still exist.
struct Hosts {
    staying: Vec<String>,
    /// Those that lose contact.
    leaving: Vec<String>,
}

impl Hosts {
    async fn read(cli: &VerbRunner) -> Result<Self> {
        let hosts = cli.json(&["-t", TENANT, "get", "hosts"]).await?;
        let with = |value: &str| {
            let all = items(&hosts).iter().map(|host| &host["meta"]);
            all.filter(|meta| meta["annotations"]["demo/agent"] == value)
                .filter_map(|meta| meta["name"].as_str().map(str::to_owned))
                .collect()
        };
        Ok(Self { staying: with("stays"), leaving: with("leaves") })
    }
}

async fn start_agents(cluster: &mut DevCluster, hosts: &[String]) -> Result<()> {
    for host in hosts {
        cluster.start_agent(host, PORTS_PER_HOST).await?;
    }
    cluster.agents_connected().await
}

/// Waits until the jobs count as running again. The reports of the run before say so too, but have no guards.
async fn until_jobs_are_back(cluster: &mut DevCluster) -> Result<()> {
    let agents: Vec<_> =
        cluster.agents.iter().map(|agent| (agent.name.clone(), agent.folder.clone())).collect();
    let are_back = |jobs: &Value| {
        agents.iter().all(|(host, folder)| {
            let mut running = reports_of(host, jobs);
            running.retain(|report| report["phase"] == "RUNNING");
            let guards = agent::host::local::guard_pids(folder).unwrap_or_default();
            guards.len() >= running.len() && running.iter().all(|report| report["settled"] == true)
        })
    };
    until(cluster, &["get", "jobs"], are_back).await.map(drop)
}

/// Whether the update has come to rest, and the leaving hosts count as lost.
fn is_complete(fleet: &Value, staying: u64, leaving: u64) -> bool {
    let mut updates = fleet["updates"].as_array().into_iter().flatten();
    updates.any(|update| update["phase"] == "PAUSED")
        && number(&fleet["clusters"]["updating"]) == 0
        && number(&fleet["clusters"]["lost"]) == leaving
        && number(&fleet["hosts_connected"]) == staying
}

/// Repeats a verb until its output is as wanted, and returns that output.
async fn until(
    cluster: &mut DevCluster,
    verb: &[&str],
    is_wanted: impl Fn(&Value) -> bool,
) -> Result<Value> {
    let (cli, words) = (cluster.cli(), [&["-t", TENANT], verb].concat());
    loop {
        cluster.check()?;
        // A busy machine may be without a leader for a while. The timeout of the start reports a lasting failure.
        if let Ok(output) = cli.json(&words).await
            && is_wanted(&output)
        {
            return Ok(output);
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// The summary once a job counts as running: a new report may come between two looks. The wait has an end, because a user
/// may have stopped all jobs.
async fn summary_with_jobs(cluster: &mut DevCluster) -> Result<Value> {
    let end = Instant::now() + Duration::from_secs(20);
    let has_jobs =
        |status: &Value| number(&status["fleet"]["jobs"]["running"]) > 0 || Instant::now() > end;
    Ok(until(cluster, &["status"], has_jobs).await?["fleet"].take())
}

/// Applies manifests from a file, because they name their images by relative paths.
async fn apply(cli: &VerbRunner, file: &Path, manifests: &str) -> Result<()> {
    let folder = file.parent().context("a file has a folder")?;
    fs::create_dir_all(folder).with_context(|| format!("create {}", folder.display()))?;
    write(file, manifests)?;
    cli.run(&["-t", TENANT, "apply", "--yes", "-f", &text(file)?]).await.map(drop)
}

fn write(file: &Path, content: &str) -> Result<()> {
    fs::write(file, content).with_context(|| format!("write {}", file.display()))
}

/// The last reports about the jobs of a host; null for a job without one.
fn reports_of<'a>(host: &str, jobs: &'a Value) -> Vec<&'a Value> {
    let placements = items(jobs).iter().filter_map(|job| job["placements"].as_array()?.last());
    placements.filter(|own| own["host"] == host).map(|own| &own["current"]).collect()
}
