//! `muster dev`: starts a control plane and hosts on this machine, with two example applications or with the demo.
//!
//! Three control nodes and the agents run as processes on loopback, in a temporary or a given
//! folder. `muster dev` only starts processes; for all other steps it runs the CLI's verbs, as
//! a user would.

mod cluster;
mod demo;
mod examples;
mod processes;
mod report;
mod verbs;

use crate::{
    dev::{cluster::DevCluster, verbs::VerbRunner},
    errors::report,
};
use ::cli::Failure;
use anyhow::{Context, Result, bail};
use std::{
    fs::{self, File},
    path::{Path, PathBuf},
    process::ExitCode,
    time::Duration,
};
use tokio::time::{Instant, timeout};

/// Flags of `muster dev`.
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:\n  \
    muster dev                     run until Ctrl-C, in a temporary folder\n  \
    muster dev --demo              twelve sites, a failed update and a host out of contact\n  \
    muster dev --data ./dev        keep the data for the next start\n  \
    muster dev --check -o json     start, wait until all jobs run, measure, stop")]
pub(crate) struct Arguments {
    /// Data folder of all processes [default: a temporary folder]
    #[arg(long, value_name = "DIR")]
    data: Option<PathBuf>,
    /// Start a fleet of twelve sites with some problems, instead of three hosts with two examples
    #[arg(long)]
    demo: bool,
    /// Stop when the start is complete, and print the measurements
    #[arg(long)]
    check: bool,
    /// Read the web console from this folder at each request
    #[arg(long, value_name = "DIR")]
    ui: Option<PathBuf>,
}

/// Timeout until all jobs run.
const RUNNING_TIMEOUT: Duration = Duration::from_secs(75);

/// Timeout for finding out why some jobs do not run.
const EXPLAIN_TIMEOUT: Duration = Duration::from_secs(5);

// A check without the demo ends within two minutes, even if agents, jobs and nodes each need their whole
// timeout to stop.
const _: () = assert!(
    RUNNING_TIMEOUT.as_secs()
        + EXPLAIN_TIMEOUT.as_secs()
        + 2 * processes::STOP_TIMEOUT.as_secs()
        + processes::STOP_JOBS_TIMEOUT.as_secs()
        < 120
);

/// Runs everything until Ctrl-C, or until the check is complete.
pub(crate) fn run(arguments: &Arguments, global: &::cli::GlobalFlags) -> ExitCode {
    let runtime = match tokio::runtime::Builder::new_current_thread().enable_all().build() {
        Ok(runtime) => runtime,
        Err(error) => return report(&anyhow::Error::from(error), global),
    };
    match runtime.block_on(dev(arguments, global)) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => report(&error, global),
    }
}

async fn dev(arguments: &Arguments, global: &::cli::GlobalFlags) -> Result<()> {
    let temporary;
    let folder = match &arguments.data {
        Some(folder) => std::path::absolute(folder).context("name the data folder")?,
        None => {
            temporary = tempfile::TempDir::with_prefix("muster-dev-").context("create a folder")?;
            temporary.path().to_owned()
        }
    };
    let _lock = lock(&folder)?;
    demo::claim_folder(&folder, arguments.demo)?;
    let began = Instant::now();
    let mut cluster = DevCluster::new(&folder);
    if let Some(ui) = &arguments.ui {
        let missing = || {
            Failure::usage(
                format!("{} has no index.html", ui.display()),
                "name the ui folder of the source tree",
            )
            .at("ui")
        };
        cluster.ui = Some(
            ui.canonicalize()
                .ok()
                .filter(|ui| ui.join("index.html").is_file())
                .ok_or_else(missing)?,
        );
    }
    let limit = if arguments.demo { demo::TIMEOUT } else { RUNNING_TIMEOUT };
    let mut interrupt = std::pin::pin!(interrupted());
    let result = tokio::select! {
        biased;
        () = &mut interrupt => Ok(None),
        result = timeout(limit, bring_up(&mut cluster, arguments.demo, began)) => match result {
            Ok(result) => result.map(Some),
            Err(_) => Err(cluster.why_not_running(EXPLAIN_TIMEOUT).await),
        },
    };
    let result = match result {
        Ok(Some(started)) if arguments.check => {
            let measured = match started {
                Started::Examples(times) => report::measure(&cluster, &times),
                Started::Demo(fleet) => demo::measure(&cluster, &fleet, began.elapsed()),
            };
            report::print_check(&measured, global)
        }
        Ok(Some(started)) => {
            let link = cluster.cli().json(&["ui"]).await.unwrap_or_default();
            let link = link["url"].as_str().unwrap_or("run `muster ui`");
            match started {
                Started::Examples(_) => report::print_next_steps(&cluster, link),
                Started::Demo(fleet) => demo::print_next_steps(&cluster, &fleet, link),
            }
            tokio::select! {
                biased;
                () = &mut interrupt => Ok(()),
                result = cluster.watch() => result,
            }
        }
        Ok(None) => Ok(()),
        Err(error) => Err(error),
    };
    report::say("stopping");
    cluster.stop().await;
    result
}

/// Name of the file that a running `muster dev` locks in its data folder.
const LOCK: &str = "dev.lock";

/// Locks the data folder for this process.
fn lock(folder: &Path) -> Result<File> {
    fs::create_dir_all(folder).with_context(|| format!("create {}", folder.display()))?;
    let path = folder.join(LOCK);
    let file = File::create(&path).with_context(|| format!("create {}", path.display()))?;
    if file.try_lock().is_err() {
        let message = format!("another `muster dev` is running in {}", folder.display());
        let remedy = "stop it with Ctrl-C, or name another folder with --data";
        return Err(Failure::usage(message, remedy).at("data").into());
    }
    Ok(file)
}

/// Times since the start.
#[derive(Clone, Copy, Debug)]
pub(crate) struct StartupTimes {
    /// All jobs run.
    pub(crate) running: Duration,
    /// The deployments' status is RUNNING.
    pub(crate) status_running: Duration,
}

/// The result of a start.
enum Started {
    Examples(StartupTimes),
    /// With the summary of the fleet.
    Demo(serde_json::Value),
}

async fn bring_up(cluster: &mut DevCluster, is_demo: bool, began: Instant) -> Result<Started> {
    cluster.start_nodes().await?;
    cluster.create_tenant().await?;
    if is_demo {
        demo::start(cluster, began).await.map(Started::Demo)
    } else {
        start_examples(cluster, began).await.map(Started::Examples)
    }
}

async fn start_examples(cluster: &mut DevCluster, began: Instant) -> Result<StartupTimes> {
    cluster.start_agents().await?;
    let cli = cluster.cli();
    deploy_examples(&cli, &cluster.folder).await?;
    let mut running = None;
    let mut shown = report::LiveTable::new();
    loop {
        cluster.check()?;
        let view = report::ExamplesStatus::read(&cli).await?;
        shown.draw(&view, began.elapsed());
        if view.running == examples::PARTITIONS && running.is_none() {
            running = Some(began.elapsed());
        }
        if let Some(running) = running
            && view.status_running
        {
            return Ok(StartupTimes { running, status_running: began.elapsed() });
        }
        tokio::time::sleep(Duration::from_millis(250)).await;
    }
}

async fn deploy_examples(cli: &VerbRunner, folder: &Path) -> Result<()> {
    for example in examples::ALL {
        let source = example.unpack(&folder.join("examples"))?;
        let source = source.to_str().context("the data folder's path must be UTF-8")?;
        let image = cli.json(&["-t", cluster::TENANT, "image", "push", source]).await?;
        let Some(digest) = image["digest"].as_str() else { bail!("the image has no digest") };
        let partitions = example.partitions.to_string();
        let flags = ["--name", example.name, "--cluster", cluster::NAME, "--replicas", &partitions];
        let mut words = vec!["-t", cluster::TENANT, "deploy", digest];
        words.extend(flags);
        cli.run(&words).await?;
    }
    // A stored version never changes, and an earlier release may have stored it with other texts.
    if cli.run(&["-t", cluster::TENANT, "get", "package", "ticker@1.0"]).await.is_ok() {
        return Ok(());
    }
    let catalog = examples::unpack_catalog(&folder.join("examples"))?;
    let catalog = catalog.to_str().context("the data folder's path must be UTF-8")?;
    // The examples run without the package, so a rejection is no reason not to start.
    if let Err(error) = cli.run(&["-t", cluster::TENANT, "apply", "-f", catalog]).await {
        report::say(&format!("the example package is not in the catalog: {error:#}"));
    }
    Ok(())
}

/// Ends at Ctrl-C or SIGTERM, and when the terminal is closed.
async fn interrupted() {
    use tokio::signal::unix::{SignalKind, signal};
    let Ok(mut terminate) = signal(SignalKind::terminate()) else {
        return std::future::pending().await;
    };
    let closed = async {
        // Under `nohup` the signal is ignored, and a handler would undo that.
        match std::io::IsTerminal::is_terminal(&std::io::stderr())
            .then(|| signal(SignalKind::hangup()))
        {
            Some(Ok(mut hangup)) => _ = hangup.recv().await,
            _ => std::future::pending().await,
        }
    };
    tokio::select! {
        biased;
        _ = terminate.recv() => {}
        () = closed => {}
        // If there is no handler, Ctrl-C ends the process by default.
        _ = tokio::signal::ctrl_c() => {}
    }
}
