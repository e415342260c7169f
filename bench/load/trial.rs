//! Leads one fleet through its steps. Each site is a cluster of one host, with one job of each deployment.

mod disruption;
mod rest;

use super::{
    control::{ControlCluster, Cores, TENANT},
    p99_ms,
    table::{FleetResults, Measurement},
    until,
    workers::{Workers, tills},
};
use anyhow::{Result, ensure};
use api::v1::{self, fleet_client::FleetClient};
use identity::Entropy as _;
use std::{os::unix::fs::PermissionsExt as _, path::Path, time::Duration};
use tokio::time::{Instant, sleep};

/// Time between two reads of one kind during a rollout.
const READ_PAUSE: Duration = Duration::from_millis(750);

/// Time between two lines of progress.
const PROGRESS_EVERY: Duration = Duration::from_secs(10);

/// Overviews whose processor time is measured.
const OVERVIEWS: u32 = 10;

/// The shape of a trial.
#[derive(clap::Args)]
pub(crate) struct TrialOptions {
    /// Deployments on each site
    #[arg(long, default_value_t = 10, value_parser = clap::value_parser!(u32).range(1..))]
    deployments: u32,
    /// Size of their image, in MB. Half of it is for another architecture
    #[arg(long, default_value_t = 0)]
    image_mb: usize,
    /// Seconds for which the fleet rests; a multiple of 5. The figures are right only if it is a multiple of the time
    /// between the renewals of quiet hosts (15 or 30 s) and between summaries, and if `--set` does not change the renewals
    #[arg(long, default_value_t = 60, value_parser = whole_renewals)]
    rest_s: u64,
    /// Only join, deploy and rest
    #[arg(long)]
    idle: bool,
    /// Times that all agents reconnect and all control nodes restart. The table has the worst figures
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u32).range(1..), conflicts_with = "idle")]
    rounds: u32,
    /// Let the agents measure no usage, and send no summaries of it
    #[arg(long)]
    no_summaries: bool,
    /// Seconds between two summaries of a host that is not metered
    #[arg(long, default_value_t = 60, value_parser = whole_renewals, conflicts_with = "no_summaries")]
    summary_every_s: u64,
    /// In the end make all hosts metered, and rest for ten minutes; without summaries for one
    #[arg(long)]
    metered: bool,
    /// A setting of the control nodes, as for `muster serve`; repeatable
    #[arg(long = "set", value_name = "KEY=VALUE")]
    settings: Vec<String>,
    /// Seconds after which a step has failed
    #[arg(long, default_value_t = 900, value_parser = |text: &str| api::duration::seconds(text, 0, u64::MAX))]
    limit_s: u64,
    /// Let control nodes and agents use all cores, instead of the first one and the others
    #[arg(long)]
    shared_cores: bool,
    /// Keep the folder with the data and logs of the nodes
    #[arg(long)]
    keep: bool,
    /// A shell command to run after the last step, while the fleet is up. It gets MUSTER, MUSTER_IDENTITY,
    /// MUSTER_SERVER, MUSTER_WEB and MUSTER_SITES
    #[arg(long, value_name = "COMMAND")]
    then: Option<String>,
}

fn whole_renewals(text: &str) -> Result<u64, &'static str> {
    let seconds =
        api::duration::seconds(text, 5, u64::MAX).ok().filter(|all| all.is_multiple_of(5));
    seconds.ok_or("write 5, 10, 15 and so on: other times would count too many or too few renewals")
}

struct Trial<'a> {
    options: &'a TrialOptions,
    sites: u32,
    workers: Workers,
    control: ControlCluster,
    figures: FleetResults,
    /// Times of `get`, `status` and the overview.
    reads: [Vec<Duration>; 3],
}

/// The figures of a fleet, as far as it came, and the reason if a step failed.
pub(crate) async fn run(
    program: &Path,
    sites: u32,
    options: &TrialOptions,
) -> Result<(FleetResults, Result<()>)> {
    let cores = if options.shared_cores { Cores::default() } else { Cores::split()? };
    let mut control = ControlCluster::start(program, cores, &options.settings).await?;
    control.folder.disable_cleanup(options.keep);
    eprintln!("{sites} sites in {}", control.folder.path().display());
    announce("register hosts and clusters");
    register(&control, sites).await?;
    make_image(&control, options.image_mb).await?;
    let first_term = control.term_and_sessions().await?.0;
    let summary_every_s = if options.no_summaries { 0 } else { options.summary_every_s };
    let workers = Workers::start(&control, sites, summary_every_s).await?;
    let figures = FleetResults::new(sites);
    let mut trial = Trial { options, sites, workers, control, figures, reads: Default::default() };
    let mut result = Box::pin(trial.steps(first_term)).await;
    if result.is_err() {
        drop(trial.note_stability(first_term).await);
        // The logs are gone afterwards, and the failure may be hard to repeat.
        let jobs = trial.control.cli(&["get", "jobs", "-o", "wide"]).await.unwrap_or_default();
        let troubled = jobs.lines().filter(|row| !row.contains(" RUNNING "));
        troubled.take(10).for_each(|row| eprintln!("{row}"));
    } else if let Some(line) = &options.then {
        announce(line);
        result = trial.control.shell(line, sites).await;
    }
    Ok((trial.figures, result))
}

/// Names the step that begins, below the figures so far.
fn announce(step: &str) {
    eprintln!("     ...  {step}");
}

async fn register(control: &ControlCluster, sites: u32) -> Result<()> {
    control.cli(&["site", "create", "shops"]).await?;
    let head = "apiVersion: muster/v1\nkind:";
    let host = |n| format!("{head} Host\nmetadata: {{name: h{n}}}\nspec: {{site: shops}}");
    let cluster = |n: u32| {
        let till = if n < tills(sites) { "yes" } else { "no" };
        format!(
            "{head} Cluster\nmetadata: {{name: c{n}, labels: {{kind: shop, till: '{till}'}}}}\nspec: {{members: [h{n}]}}"
        )
    };
    control.apply(&(0..sites).map(host).chain((0..sites).map(cluster)).collect::<Vec<_>>()).await
}

async fn make_image(control: &ControlCluster, size_mb: usize) -> Result<()> {
    // The image has the script once for each of two architectures.
    let mut noise = vec![0; size_mb * 1_000_000 / 2];
    identity::SystemEntropy::new().fill(&mut noise)?;
    let path = control.folder.path().join("idle");
    std::fs::write(&path, [b"#!/bin/sh\nexec sleep 3000\n".as_slice(), &noise].concat())?;
    std::fs::set_permissions(&path, std::fs::Permissions::from_mode(0o755))?;
    control.cli(&["image", "init", "./idle", "--out", "image"]).await.map(drop)
}

impl Trial<'_> {
    async fn steps(&mut self, first_term: u64) -> Result<()> {
        let jobs = u64::from(self.sites) * u64::from(self.options.deployments);
        announce("join");
        let began = Instant::now();
        self.until_steady(0).await?;
        self.figures.note(Measurement::Join, began.elapsed().as_secs_f64());
        let rollouts = [
            (1, Measurement::Deploy, Measurement::DeployCpu),
            (2, Measurement::Update, Measurement::UpdateCpu),
        ];
        let versions = if self.options.idle { 1 } else { rollouts.len() };
        for (version, time, cost) in rollouts.into_iter().take(versions) {
            announce(&format!("roll out version {version}"));
            let (began, cpu_s) = (Instant::now(), self.control.cpu_s()?);
            self.roll_out(version).await?;
            self.figures.note(time, began.elapsed().as_secs_f64());
            self.figures.note(cost, (self.control.cpu_s()? - cpu_s) * 1e3 / jobs as f64);
        }
        self.note_downloads().await?;
        self.note_reads();
        announce("rest");
        self.note_rest().await?;
        self.note_overview().await?;
        self.figures.note(Measurement::Broken, self.control.logged("session ended")? as f64);
        let lapses = self.workers.count().await?.lapses;
        self.figures.note(Measurement::Lapses, lapses as f64);
        self.note_stability(first_term).await?;
        if !self.options.idle {
            Box::pin(self.disrupt(jobs, first_term)).await?;
        }
        if self.options.metered {
            announce("rest with metered hosts");
            self.rest_metered().await?;
        }
        let restarted = self.workers.count().await?.starts - versions as u64 * jobs;
        self.figures.note(Measurement::Restarted, restarted as f64);
        ensure!(restarted == 0, "{restarted} jobs were started again");
        Ok(())
    }

    async fn note_downloads(&mut self) -> Result<()> {
        if self.options.image_mb > 0 {
            let count = self.workers.count().await?;
            let (downloaded, zips) = (count.downloaded_bytes as f64, count.image_bytes as f64);
            self.figures.note(Measurement::Downloaded, downloaded / 1e6 / f64::from(self.sites));
            self.figures.note(Measurement::Saved, 100.0 * (1.0 - downloaded / zips));
        }
        Ok(())
    }

    fn note_reads(&mut self) {
        let mut all = self.reads.concat();
        all.sort_unstable();
        if let Some(median) = all.get(all.len() / 2) {
            self.figures.note(Measurement::Read, median.as_secs_f64() * 1e3);
        }
        let samples = self.reads.iter().map(Vec::len).min().unwrap_or_default();
        self.figures.note(Measurement::Samples, samples as f64);
        let figures = [Measurement::Get, Measurement::Status, Measurement::Overview];
        for (figure, times) in figures.into_iter().zip(&mut self.reads) {
            p99_ms(times).into_iter().for_each(|ms| self.figures.note(figure, ms));
        }
    }

    /// Notes the processor time of an overview at rest, beyond that of the rest itself.
    async fn note_overview(&mut self) -> Result<()> {
        let (began, cpu_s) = (Instant::now(), self.control.cpu_s()?);
        for _ in 0..OVERVIEWS {
            overview(&self.control).await?;
            // Longer than a node shares a summary.
            sleep(Duration::from_millis(1_100)).await;
        }
        let percent = self.figures.values.get(&Measurement::RestCpu).copied().unwrap_or_default();
        let own_s = self.control.cpu_s()? - cpu_s - began.elapsed().as_secs_f64() * percent / 100.0;
        self.figures.note(Measurement::OverviewCpu, own_s.max(0.0) * 1e3 / f64::from(OVERVIEWS));
        Ok(())
    }

    fn limit(&self) -> Duration {
        Duration::from_secs(self.options.limit_s)
    }

    async fn note_stability(&mut self, first_term: u64) -> Result<()> {
        self.figures.note(Measurement::Losses, self.control.losses()? as f64);
        self.figures.note(Measurement::Memory, self.control.memory_mib()?);
        self.figures.note(
            Measurement::Elections,
            (self.control.term_and_sessions().await?.0 - first_term) as f64,
        );
        Ok(())
    }

    /// Waits until all hosts have a session and a lease, and both they and control know that `jobs` run.
    async fn until_steady(&mut self, jobs: u64) -> Result<()> {
        let (limit, Self { sites, workers, control, .. }) = (self.limit(), self);
        let began = Instant::now();
        let mut shown = (began, control.cpu_s()?, workers.cpu_s()?);
        until("all hosts are in contact, and their jobs run", limit, async || {
            let sessions = control.term_and_sessions().await.map(|(_, sessions)| sessions);
            if shown.0.elapsed() >= PROGRESS_EVERY {
                let now = (Instant::now(), control.cpu_s()?, workers.cpu_s()?);
                let percent = 100.0 / (now.0 - shown.0).as_secs_f64();
                announce(&format!(
                    "{} s: {} sessions; CPU of control {:.0} %, of the agents {:.0} %",
                    began.elapsed().as_secs(),
                    sessions.as_ref().map_or("unknown".to_owned(), u32::to_string),
                    (now.1 - shown.1) * percent,
                    (now.2 - shown.2) * percent,
                ));
                shown = now;
            }
            let sessions = sessions?;
            ensure!(sessions == *sites, "{sessions} sessions");
            let count = workers.count().await?;
            ensure!((count.leased, count.running) == (u64::from(*sites), jobs), "{count:?}");
            let summary = overview(control).await?;
            Ok(summary.hosts_connected == *sites
                && summary.jobs.unwrap_or_default().running == jobs)
        })
        .await
    }

    /// Waits for a session of each host, after `before` sessions. It reads the logs, which costs the nodes nothing.
    async fn until_sessions(&self, before: usize) -> Result<()> {
        let wanted = before + self.sites as usize;
        until("all hosts connect again", self.limit(), async || {
            Ok(self.control.logged("session open")? >= wanted)
        })
        .await
    }

    /// Deploys a version of all deployments, while an operator reads. The first deployment goes ahead alone.
    async fn roll_out(&mut self, version: u64) -> Result<()> {
        let (limit, Self { options, sites, workers, control, figures, reads }) =
            (self.limit(), self);
        let (sites, all) = (u64::from(*sites), u64::from(options.deployments));
        let work = async {
            let (began, env) = (Instant::now(), format!("V={version}"));
            let mut repeated =
                figures.values.get(&Measurement::Repeated).map_or(0, |count| *count as u32);
            for number in 0..all {
                let name = format!("app{number}");
                let flags =
                    ["--name", &name, "--selector", "kind=shop", "--env", &env, "--cpu", "0"];
                let deploy = [&["deploy", "./image"], &flags[..]].concat();
                until("a deployment is accepted", limit, async || {
                    control.cli(&deploy).await.inspect_err(|_| repeated += 1).map(|_| true)
                })
                .await?;
                if (version, number) == (1, 0) {
                    until("a deployment reaches all sites", limit, async || {
                        Ok(workers.count().await?.running == sites)
                    })
                    .await?;
                    figures.note(Measurement::First, began.elapsed().as_secs_f64());
                }
            }
            figures.note(Measurement::Repeated, f64::from(repeated));
            until("all jobs run the new version", limit, async || {
                let count = workers.count().await?;
                ensure!(
                    count.starts >= version * all * sites && count.running == all * sites,
                    "{count:?}"
                );
                Ok(true)
            })
            .await?;
            let wait = format!("--wait={}s", limit.as_secs());
            for number in 0..all {
                control.cli(&["rollout", "status", &format!("app{number}"), &wait]).await?;
            }
            Ok(())
        };
        tokio::select! {
            done = work => done,
            failed = read_on(control, reads) => failed,
        }
    }
}

/// The data of the console's first page.
async fn overview(control: &ControlCluster) -> Result<v1::FleetSummary> {
    let asked = v1::FleetSummaryRequest { tenant: TENANT.to_owned(), group_by: None };
    let mut client = FleetClient::new(control.channel(&control.addresses[1])?);
    Ok(client.get_summary(asked).await?.into_inner())
}

/// Reads like three operators, each time over a new connection. A failed read counts as one of a minute.
async fn read_on(control: &ControlCluster, times: &mut [Vec<Duration>; 3]) -> Result<()> {
    // `status` needs the deployment.
    while !control.try_cli(&["get", "deployment", "app0"]).await?.status.success() {
        sleep(READ_PAUSE).await;
    }
    let reader = async |(kind, times): (usize, &mut Vec<Duration>)| -> Result<()> {
        // A reader that paused after slow answers would take fewer samples of them.
        let mut pace =
            tokio::time::interval_at(Instant::now() + READ_PAUSE * kind as u32 / 3, READ_PAUSE);
        pace.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        loop {
            pace.tick().await;
            let began = Instant::now();
            let is_answered = match kind {
                0 => control.try_cli(&["get", "deployments"]).await?.status.success(),
                // Its exit code says whether the deployment runs.
                1 => !control.try_cli(&["status", "app0"]).await?.stdout.is_empty(),
                _ => overview(control).await.is_ok(),
            };
            times.push(read_time(began, is_answered));
        }
    };
    futures::future::try_join_all(times.iter_mut().enumerate().map(reader)).await.map(drop)
}

/// The time of a read. A failure counts as a minute, or a quick error would improve the figures.
fn read_time(began: Instant, is_answered: bool) -> Duration {
    if is_answered { began.elapsed() } else { Duration::from_secs(60) }
}
