//! `muster doctor`: checks this machine and the control plane, and changes nothing.
//!
//! Reading order: `subjects` (finds the folders and the login), `report` (findings and their text), `machine`, `host`,
//! `control_node` and `operator` (one section each), `ports`, `clock`, `certificates`, `members` and `fleet` (checks that
//! sections share), `bundle`.

mod bundle;
mod certificates;
mod clock;
mod control_node;
mod firewall;
mod fleet;
mod host;
mod machine;
mod members;
mod networks;
mod operator;
mod ports;
mod processes;
mod report;
mod subjects;

use cli::{Failure, GlobalFlags, exit};
use futures::future::OptionFuture;
use model::Clock;
use report::{Report, Section};
use std::{path::PathBuf, process::ExitCode, time::Duration};
use subjects::Subjects;
use tokio::time::timeout;

/// One step of a check gets this part of `--timeout`, because a run has about as many in a row.
const STEPS: u64 = 6;
/// The shortest limit of a step, in seconds. A node itself waits one for the others.
const STEP_SECONDS_MIN: u64 = 2;

/// Flags of `muster doctor`.
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:\n  \
    muster doctor                               the control plane of your login\n  \
    sudo muster doctor                          this host or control node\n  \
    sudo muster doctor --server 10.0.0.1:7400   a machine before it joins\n  \
    sudo muster doctor --bundle report.tar.gz   also write an archive for a bug report\n\
    \n\
    The exit code is 4 if a check has failed. Warnings, and checks that could not\n\
    be made, leave it at 0.")]
pub(crate) struct Arguments {
    /// Data folder of an agent or a control node [default: /var/lib/muster-agent and /var/lib/muster, if they exist]
    #[arg(long, value_name = "DIR")]
    data: Option<PathBuf>,
    /// Write the findings and facts without secrets into this new archive
    #[arg(long, value_name = "FILE", num_args = 0..=1, default_missing_value = "muster-doctor.tar.gz")]
    bundle: Option<PathBuf>,
}

/// Runs the checks and prints their findings.
pub(crate) fn run(arguments: &Arguments, global: &GlobalFlags) -> ExitCode {
    doctor(arguments, global)
        .map_or_else(|failure| failure.show(global.output), |()| ExitCode::SUCCESS)
}

fn doctor(arguments: &Arguments, global: &GlobalFlags) -> Result<(), Failure> {
    if !global.server.iter().all(|addr| ports::is_address(addr)) {
        // The value is not repeated, because it may be a token or have a password.
        let message = "--server is not a list of host:port".to_owned();
        return Err(Failure::usage(
            message,
            "write it as 10.0.0.1:7400 or https://muster.example.com",
        )
        .at("server"));
    }
    if let Some(path) = &arguments.bundle {
        bundle::check_path(path)?;
    }
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let runtime = runtime.map_err(|error| {
        let message = format!("the async runtime cannot start: {error}");
        Failure::usage(message, "check the process limits of this user (`ulimit -a`)")
    })?;
    let report = runtime.block_on(Box::pin(check(arguments.data.clone(), global)));
    // A name server or a disk may still hold a thread.
    runtime.shutdown_background();
    let report = report?;
    let written = arguments.bundle.as_deref().map(|path| bundle::write(path, &report)).transpose();
    let bundle = written.as_ref().ok().and_then(Option::as_ref);
    if global.output.is_structured() {
        let mut document = report.to_json();
        if let Some(bundle) = bundle {
            document["bundle"] = bundle.to_json();
        }
        cli::print(&document, global)?;
    } else {
        let listed = bundle.map(bundle::Written::to_text).unwrap_or_default();
        cli::print_text(&(report.to_text() + &listed), global)?;
    }
    written?;
    let failed = report.failed();
    if failed.is_empty() {
        return Ok(());
    }
    let message = format!("these checks have failed: {}", failed.join(", "));
    let remedy = "follow the remedy of each, and run `muster doctor` again";
    Err(Failure::of(exit::FAILED, "CHECK_FAILED", message, remedy))
}

async fn check(data: Option<PathBuf>, global: &GlobalFlags) -> Result<Report, Failure> {
    let limit = Duration::from_secs((global.timeout / STEPS).max(STEP_SECONDS_MIN));
    let flags = global.clone();
    let found = blocking(limit, move || Subjects::find(data, &flags)).await;
    let subjects = found.ok_or_else(|| {
        let message = format!("the folders cannot be read within {} s", limit.as_secs());
        Failure::of(exit::ERROR, "DATA_FOLDER", message, "check their disks with `dmesg`")
    })??;
    if let Some(host) = &subjects.host {
        host.adopt_proxy();
    }
    let (servers, login) = (&global.server, subjects.login.as_ref());
    let host = subjects.host.as_ref().map(|host| host::check(host, servers, limit));
    let node = subjects.node.as_ref().map(|node| control_node::check(node, login, servers, limit));
    let operator = login.map(|login| operator::check(login, global, limit));
    let is_anonymous = host.is_none() && node.is_none() && operator.is_none();
    let anonymous = is_anonymous.then(|| anonymous(servers, limit));
    let (machine, host, node, operator, anonymous) = tokio::join!(
        Box::pin(machine::check(&subjects, limit)),
        OptionFuture::from(host.map(Box::pin)),
        OptionFuture::from(node.map(Box::pin)),
        OptionFuture::from(operator.map(Box::pin)),
        OptionFuture::from(anonymous.map(Box::pin)),
    );
    let sections = [Some(machine), host, node, anonymous].into_iter().flatten();
    Ok(Report::new(sections.chain(operator.into_iter().flatten())))
}

/// The checks of the control plane that need no certificate.
async fn anonymous(servers: &[String], limit: Duration) -> Section {
    let mut section = Section::new("control plane");

    let dialer = ports::Dialer::new(None, limit);
    let probes = dialer.probe_all(servers).await;
    ports::judge(&mut section, &probes, (servers, &[]), None);
    clock::judge(&mut section, &probes);
    certificates::of_nodes(&mut section, &probes);
    section
}

/// Reads files on another thread, because a disk may hang. `None` after the limit.
#[expect(clippy::disallowed_methods, reason = "the doctor runs on real machines only")]
async fn blocking<T: Send + 'static>(
    limit: Duration,
    work: impl FnOnce() -> T + Send + 'static,
) -> Option<T> {
    timeout(limit, tokio::task::spawn_blocking(work)).await.ok()?.ok()
}

fn now_ms() -> u64 {
    node::SystemClock.now().0
}
