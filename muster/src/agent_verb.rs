//! `muster agent`: runs the agent of an edge host, and works on its jobs without any
//! connection.

mod allow;
mod import;
mod managed;
pub(crate) mod on_site;
mod panics;
pub(crate) mod settings;
mod signals;
mod status;
mod uninstall;
mod wait;

use crate::{environment::variables, errors::report};
use agent::{JoinOptions, KubernetesConfig, host::local};
use anyhow::{Context, Result};
use cli::{Failure, Output};
use node::{LogFormat, SystemClock};
use serde_json::json;
use std::{
    env,
    fmt::Display,
    io::Write,
    path::{Path, PathBuf},
    process::ExitCode,
    str::FromStr,
    sync::Arc,
};

/// Flags of `muster agent`.
#[derive(Debug, clap::Args)]
pub(crate) struct Arguments {
    #[command(subcommand)]
    verb: Verb,
}

#[derive(Debug, clap::Subcommand)]
enum Verb {
    /// Run the agent of this host
    #[command(after_help = "Examples:\n  \
        muster agent run --data DIR --host till-17 --join MST10... --server 10.0.0.1:7400\n  \
        muster agent run --data DIR                               restart\n  \
        muster agent run --data DIR --host till-17 --join TOKEN   join again with a new token\n  \
        muster agent run --data DIR --config agent.toml --set leftovers.data_keep_ms=3600000\n  \
        muster agent run --data DIR --config agent.toml --print-config\n\
        \n\
        Settings are read from the file, then from variables\n\
        (MUSTER_AGENT_WORK__STEPS_MAX=4), then from flags (--set work.steps_max=4). The\n\
        last one wins.\n\
        \n\
        Behind a proxy, set HTTPS_PROXY, and HTTP_PROXY for http:// addresses.\n\
        \n\
        Jobs keep running when the agent stops. The next start takes them over.")]
    Run(Box<RunArguments>),
    /// Show the jobs of this host, and why the control plane cannot be reached; works offline
    #[command(after_help = "Examples:\n  \
        muster agent status")]
    Status(AgentFolder),
    /// Print the log of a job of this host; works offline
    #[command(after_help = "Examples:\n  \
        muster agent logs web -f --tail 20\n  \
        muster agent logs shop/db --since 10m")]
    Logs(on_site::LogsArguments),
    /// Run a command in a job of this host, and exit with its code; works offline
    #[command(after_help = "Examples:\n  \
        muster agent exec web sh\n  \
        muster agent exec --user postgres shop/db psql")]
    Exec(on_site::ExecArguments),
    /// Restart a job of this host, and wait until it runs; works offline
    #[command(after_help = "Examples:\n  \
        muster agent restart web")]
    Restart(on_site::NamedJob),
    /// List the jobs of this host; works offline
    #[command(after_help = "Examples:\n  \
        muster agent list --data /var/lib/muster-agent")]
    List(AgentFolder),
    /// Show a job of this host; works offline
    #[command(after_help = "Examples:\n  \
        muster agent inspect --data /var/lib/muster-agent JOB")]
    Inspect(JobArguments),
    /// Stop jobs of this host; works offline, but a running agent starts them again
    #[command(after_help = "Examples:\n  \
        muster agent stop --data /var/lib/muster-agent JOB\n  \
        muster agent stop --data /var/lib/muster-agent --all")]
    Stop(StopArguments),
    /// List the volumes in the folder of this host; works offline
    #[command(after_help = "Examples:\n  \
        muster agent volumes --data /var/lib/muster-agent")]
    Volumes(AgentFolder),
    /// Take container images from an archive, so that this host need not download them; works offline
    #[command(after_help = "Examples:\n  \
        muster agent import /media/usb/shop.tar\n\
        \n\
        Write the archive with `docker save` or `skopeo copy ... oci-archive:FILE`.\n\
        Nothing starts until the control plane orders one of its images.")]
    Import(import::Arguments),
    /// Allow jobs paths, privileges, devices or root on this host, from the agent's next start
    #[command(after_help = "Examples:\n  \
        muster agent allow host_paths=/srv/media capabilities=NET_ADMIN\n  \
        muster agent allow cdi_devices=nvidia.com/gpu=all\n\
        \n\
        It adds to the agent's settings, and creates missing folders.\n\
        To take a permission back, edit the file. For root and managed, delete\n\
        allow-root or allow-managed in the agent's folder.")]
    Allow(allow::Arguments),
    /// Wait until the agent of this host is in contact or waits for approval, or say why it is not
    #[command(after_help = "Examples:\n  \
        muster agent wait --data /var/lib/muster-agent\n  \
        muster agent wait --data /var/lib/muster-agent --timeout 120 -o json")]
    Wait(wait::Arguments),
    /// Stop the jobs of this host, and remove what the line of `muster host add` installed
    #[command(after_help = "Examples:\n  \
        muster agent uninstall\n  \
        muster agent uninstall --volumes --yes\n\
        \n\
        It removes the program, the unit, the settings and the join token. The folder\n\
        /var/lib/muster-agent stays if it has volumes, unless you add --volumes.\n\
        Remove the Debian package with `apt purge muster` instead.")]
    Uninstall(uninstall::Arguments),
}

#[derive(Debug, clap::Args)]
struct AgentFolder {
    /// Data folder of the agent
    #[arg(long, value_name = "DIR", default_value = uninstall::DATA)]
    data: PathBuf,
}

#[derive(Debug, clap::Args)]
struct JobArguments {
    #[command(flatten)]
    folder: AgentFolder,
    /// Job, as `muster agent list` names it, or a prefix of its name
    job: String,
}

#[derive(Debug, clap::Args)]
struct StopArguments {
    /// Data folder of the agent
    #[arg(long, value_name = "DIR")]
    data: PathBuf,
    /// Job, as `muster agent list` names it, or a prefix of its name
    #[arg(required_unless_present = "all")]
    job: Option<String>,
    /// Stop all jobs of this host
    #[arg(long, conflicts_with = "job")]
    all: bool,
}

#[derive(Debug, clap::Args)]
struct RunArguments {
    /// Data folder of the agent
    #[arg(long, value_name = "DIR")]
    data: PathBuf,
    /// Name of this host; required with --join
    #[arg(long)]
    host: Option<String>,
    /// Join token of kind agent. Used at the first start, after the certificate has expired, and
    /// after the control nodes have rejected it; ignored otherwise
    #[arg(long, value_name = "TOKEN", env = "MUSTER_TOKEN", hide_env_values = true)]
    join: Option<String>,
    /// CPU available to jobs, in thousandths of a core [default: all of the machine]
    #[arg(long)]
    cpu_millis: Option<u64>,
    /// Memory available to jobs, such as 2GiB [default: all of the machine]
    #[arg(long, value_name = "SIZE", value_parser = cli::bytes)]
    memory_bytes: Option<u64>,
    /// Install Helm charts on the Kubernetes cluster of this file, instead of running jobs on this machine
    #[arg(long, value_name = "FILE")]
    kubeconfig: Option<PathBuf>,
    /// Registry of the control nodes, for which the namespaces of charts get a pull secret; repeat for more
    #[arg(long = "registry", value_name = "HOST:PORT", requires = "kubeconfig")]
    registries: Vec<String>,
    /// Keep the identity of this agent, and the state of its charts, in a Secret of the Kubernetes cluster
    #[arg(long, value_name = "NAMESPACE/SECRET", requires = "kubeconfig", value_parser = secret)]
    keep_in: Option<(String, String)>,
    /// Serve the images of packages to containerd; the agent has to run on the cluster's only node
    #[arg(long, requires = "kubeconfig")]
    mirror: bool,
    /// Settings file in TOML
    #[arg(long, value_name = "FILE")]
    config: Option<PathBuf>,
    /// Override one setting; repeat for more
    #[arg(long = "set", value_name = "KEY=VALUE")]
    set: Vec<String>,
    /// Print the settings in effect and exit
    #[arg(long)]
    print_config: bool,
    /// Exit with 0 if this program can read the state in the agent's folder
    #[arg(long, hide = true)]
    check_state: bool,
    /// Log format
    #[arg(long, default_value = "text", value_parser = ["text", "json"])]
    log_format: String,
}

/// Runs a verb of `muster agent`.
pub(crate) fn run(arguments: Arguments, global: &cli::GlobalFlags) -> ExitCode {
    let done = match arguments.verb {
        Verb::Run(run) => run_agent(*run, global),
        Verb::Status(folder) => status::run(&folder.data, global),
        Verb::Logs(logs) => on_site::logs(&logs),
        Verb::Exec(exec) => {
            return on_site::exec(exec, global).unwrap_or_else(|error| report(&error, global));
        }
        Verb::Restart(job) => on_site::restart(&job, global),
        Verb::List(folder) => list(&folder.data, global),
        Verb::Inspect(job) => inspect(&job, global),
        Verb::Stop(stop) => stop_jobs(&stop, global),
        Verb::Volumes(folder) => list_volumes(&folder.data, global),
        Verb::Import(import) => import::run(&import, global),
        Verb::Allow(allow) => allow::run(&allow, global),
        Verb::Wait(wait) => wait::run(&wait, global),
        Verb::Uninstall(uninstall) => uninstall::run(&uninstall, global),
    };
    match done {
        Ok(()) => ExitCode::SUCCESS,
        // After exit code 2 the service manager gives up, and the previous program could not take over.
        Err(error) if agent::machine::is_upgraded() => {
            let _ = report(&error, global);
            ExitCode::FAILURE
        }
        Err(error) => report(&error, global),
    }
}

fn run_agent(run: RunArguments, global: &cli::GlobalFlags) -> Result<()> {
    panics::exit_on_panic();
    let (file, flags) = (run.config.clone(), flags(&run)?);
    let sources = managed::LocalSources { file, env: variables().collect(), flags };
    let settings = sources.load_or_switch(&run.data, !run.print_config && !run.check_state)?;
    if run.print_config {
        // The install script checks its token this way, before it replaces that of a running agent.
        if run.host.is_some() {
            ticket(run.join.as_deref(), run.host.as_deref())?;
        }
        return print(sources.printed(&settings, &run.data)?.trim_end());
    }
    let ticket = ticket(run.join.as_deref(), run.host.as_deref())?;
    let format = if run.log_format == "json" { LogFormat::Json } else { LogFormat::Text };
    node::start_logs(format, env::var(node::LOG_VARIABLE).ok().as_deref())?;
    let config = settings.into_config(run.data, global.server.clone());
    if run.check_state {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        return Ok(runtime.block_on(agent::host_agent::check_state(&config))?);
    }
    let data = config.data.clone();
    agent::machine::switch_program(&data, &config.machine.boot_id_file);
    let mut config = sources.complete(config)?;
    let (registries, keep_in, has_mirror) = (run.registries, run.keep_in, run.mirror);
    config.kubernetes = run.kubeconfig.map(|kubeconfig| KubernetesConfig {
        kubeconfig,
        registries,
        keep_in,
        has_mirror,
    });
    let clock = Arc::new(SystemClock);
    let entropy = Arc::new(identity::SystemEntropy::new());
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    runtime.block_on(async {
        signals::handle_ignored();
        let until = node::asked_by_signal();
        if let (Some(settings), Some(token)) = (run.config, run.join) {
            let (file, config) = (settings.with_file_name("agent.env"), config.clone());
            tokio::spawn(async move {
                agent::credentials::used_token::forget_when_used(&file, &config, &token).await;
            });
        }
        let ended = agent::run_host_agent(config, ticket, clock, entropy, Box::pin(until)).await;
        if let Err(agent::RunError::Enrol(error)) = &ended {
            agent::machine::pause_after_rejection(error, node::asked_by_signal()).await;
        }
        ended
    })?;
    agent::machine::note_orderly_stop(&data);
    Ok(())
}

/// Reads `NAMESPACE/SECRET`.
fn secret(text: &str) -> Result<(String, String), String> {
    let both =
        text.split_once('/').filter(|(namespace, name)| !namespace.is_empty() && !name.is_empty());
    let (namespace, name) = both.ok_or("write it as NAMESPACE/SECRET, such as muster/agent")?;
    Ok((namespace.to_owned(), name.to_owned()))
}

/// Returns how to join, if a token is given.
fn ticket(join: Option<&str>, host: Option<&str>) -> Result<Option<JoinOptions>, Failure> {
    let Some(join) = join else { return Ok(None) };
    let host = host.ok_or_else(|| {
        let message = "--join needs --host, the name of this machine".to_owned();
        Failure::usage(message, "add a name, such as --host till-17").at("host")
    })?;
    // The names of machines are not case-sensitive, and may have a domain.
    let host = host.split_once('.').map_or(host, |(short, _)| short).to_lowercase();
    Ok(Some(JoinOptions {
        token: token(join)?,
        host: read("host", &host, "use a name such as till-17")?,
    }))
}

fn token(text: &str) -> Result<identity::JoinToken, Failure> {
    read("join", text, "copy the full token that `muster token create` printed")
}

/// Parses the value of a flag.
fn read<T: FromStr<Err: Display>>(flag: &str, text: &str, remedy: &str) -> Result<T, Failure> {
    text.parse().map_err(|error: T::Err| {
        Failure::usage(format!("--{flag} is invalid: {error}"), remedy).at(flag)
    })
}

fn flags(run: &RunArguments) -> Result<Vec<(String, String)>> {
    let mut flags =
        settings::AgentSettings::consents(&run.data, run.config.as_deref(), variables());
    flags.extend(crate::serve_verb::settings_of(&run.set, "work.steps_max=4")?);
    let mut add = |key: &str, value: Option<u64>| {
        flags.extend(value.map(|value| (format!("capacity.{key}"), value.to_string())));
    };
    add("cpu_millis", run.cpu_millis);
    add("memory_bytes", run.memory_bytes);
    Ok(flags)
}

fn list(data: &Path, global: &cli::GlobalFlags) -> Result<()> {
    let jobs = local::list(data)?;
    if global.output().is_structured() {
        return Ok(cli::print(&json!({ "items": jobs }), global)?);
    }
    let mut text =
        format!("{:<60} {:<10} {:<8} {:<7} DETAIL\n", "JOB", "PHASE", "ASSIGNED", "GUARD");
    for job in jobs {
        let phase = format!("{:?}", job.state.phase).to_uppercase();
        let guard = if job.guarded { job.state.guard_pid.to_string() } else { "-".to_owned() };
        let detail = job.detail().unwrap_or_default();
        let row =
            format!("{:<60} {phase:<10} {:<8} {guard:<7} {detail}", job.name, job.spec.assignment);
        text.push_str(row.trim_end());
        text.push('\n');
    }
    print(text.trim_end())
}

fn volumes_of(data: &Path) -> Result<Vec<String>> {
    let volumes = agent::volumes::offline::list(data);
    volumes.with_context(|| format!("list the volumes in {}", data.display()))
}

fn list_volumes(data: &Path, global: &cli::GlobalFlags) -> Result<()> {
    // A wrong folder must not pass for one without volumes.
    if !data.join("lock").try_exists().with_context(|| format!("read {}", data.display()))? {
        return Err(local::LocalError::Foreign { path: data.to_owned() }.into());
    }
    let volumes = volumes_of(data)?;
    if global.output().is_structured() {
        return Ok(cli::print(&json!({ "items": volumes }), global)?);
    }
    Ok(cli::print_text(&lines(&volumes), global)?)
}

fn inspect(job: &JobArguments, global: &cli::GlobalFlags) -> Result<()> {
    let found = local::inspect(&job.folder.data, &job.job)?;
    Ok(cli::print(&serde_json::to_value(found)?, global)?)
}

fn stop_jobs(stop: &StopArguments, global: &cli::GlobalFlags) -> Result<()> {
    let data = &stop.data;
    let stopped = match &stop.job {
        Some(job) => vec![local::stop(data, job)?.name],
        None => {
            let up = local::list(data)?.into_iter().filter(|job| job.guarded);
            let names = up.map(|job| job.name).collect();
            local::stop_all(data)?;
            names
        }
    };
    match global.output() {
        Output::Json | Output::Yaml => Ok(cli::print(&json!({ "stopped": stopped }), global)?),
        Output::Name => Ok(cli::print_text(&lines(&stopped), global)?),
        Output::Table | Output::Wide | Output::Markdown | Output::CloudInit if stop.all => {
            print(&format!("{} jobs stopped", stopped.len()))
        }
        Output::Table | Output::Wide | Output::Markdown | Output::CloudInit => {
            print(&format!("{} stopped", stopped.concat()))
        }
    }
}

fn lines(names: &[String]) -> String {
    names.iter().map(|name| format!("{name}\n")).collect()
}

fn print(text: &str) -> Result<()> {
    writeln!(std::io::stdout().lock(), "{text}").context("write to standard output")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn join_errors_name_their_flag() {
        let good = format!("MST10{}::abcdef.{}", "0".repeat(64), "a".repeat(16));
        for (token, host, field) in [
            (good.as_str(), None, "host"),
            (good.as_str(), Some("Till 17"), "host"),
            ("MST10", Some("till-17"), "join"),
        ] {
            let shown = ticket(Some(token), host).unwrap_err().to_json();
            let error = &shown["error"];
            assert_eq!((&error["reason"], &error["field"]), (&"USAGE".into(), &field.into()));
        }
        assert!(ticket(Some(&good), Some("till-17")).unwrap().is_some());
        assert!(ticket(None, Some("till-17")).unwrap().is_none());
    }
}
