//! `muster agent logs`, `exec` and `restart`: work on one job of this host, without the control plane.

use super::{AgentFolder, print};
use agent::guard::files;
use agent::guard::state::{ExitReason, GuardPhase};
use agent::host::local::{self, LocalError, LocalJob};
use agent::host::naming;
use anyhow::{Context, Result};
use cli::{Failure, exit};
use nix::unistd::{Gid, Uid, geteuid, setgid, setgroups, setuid};
use std::{
    ffi::OsString,
    io,
    os::unix::fs::MetadataExt,
    path::{Path, PathBuf},
    process::ExitCode,
    time::Duration,
};
use tokio::sync::mpsc;

const SEE_STATUS: &str = "see `muster agent status` and `muster agent logs JOB`";
/// A restarted job has to run this long, so that a crash at its start is no success.
const STEADY_MS: u64 = 1_000;

#[derive(Debug, clap::Args)]
pub(super) struct NamedJob {
    #[command(flatten)]
    folder: AgentFolder,
    /// Job as `muster agent status` names it, or parts that fit one job, such as web or shop/web
    job: String,
}

#[derive(Debug, clap::Args)]
pub(super) struct LogsArguments {
    #[command(flatten)]
    named: NamedJob,
    /// Keep printing new lines
    #[arg(short, long)]
    follow: bool,
    /// Show only this many of the newest lines
    #[arg(short = 'n', long, value_name = "LINES", default_value = "all", value_parser = line_count)]
    tail: u64,
    /// Show only lines after this time, such as 10m, 03:12 or 2026-12-27T03:12
    #[arg(long, value_name = "TIME", value_parser = cli::log_time_ms)]
    since: Option<u64>,
    /// Start each line with the time it was written; also -t
    #[arg(long)]
    timestamps: bool,
}

#[derive(Debug, clap::Args)]
pub(super) struct ExecArguments {
    #[command(flatten)]
    named: NamedJob,
    /// User in a container, as USER or USER:GROUP [default: the user of the job's program]
    #[arg(short, long)]
    user: Option<String>,
    /// Not needed: the command always gets standard input
    #[arg(short = 'i', long = "interactive")]
    _interactive: bool,
    /// Not needed: the command gets a terminal if you have one; also -t
    #[arg(long = "tty")]
    _tty: bool,
    /// Command with its arguments
    #[arg(required = true, trailing_var_arg = true)]
    command: Vec<String>,
}

fn line_count(text: &str) -> Result<u64, std::num::ParseIntError> {
    if text == "all" { Ok(u64::MAX) } else { text.parse() }
}

/// Spells out Docker's `-t` for `agent exec` and `agent logs`. In all other verbs it names the tenant.
pub(crate) fn with_long_flags(mut words: Vec<OsString>) -> Vec<OsString> {
    let is_exec = match words.get(1..3) {
        Some([group, verb]) if group == "agent" && (verb == "exec" || verb == "logs") => {
            verb == "exec"
        }
        _ => return words,
    };
    let (mut at, mut names) = (3, 0);
    // The second name begins the command.
    while at < words.len() && names < 2 {
        let word = words[at].to_string_lossy().into_owned();
        match word.as_str() {
            "--" => break,
            "-t" | "-it" | "-ti" if is_exec => words[at] = "--tty".into(),
            "-t" => words[at] = "--timestamps".into(),
            "-ft" | "-tf" => {
                words[at] = "--timestamps".into();
                words.insert(at, "-f".into());
            }
            "--data" | "--user" | "-u" => at += 1,
            other => names += usize::from(is_exec && !other.starts_with('-')),
        }
        at += 1;
    }
    words
}

/// The name of a job in `muster get jobs`.
pub(super) fn full_name(job: &LocalJob) -> String {
    naming::key_of_spec(&job.spec).map_or_else(|| job.name.clone(), |(key, _)| key.to_string())
}

fn has_parts(name: &str, asked: &str) -> bool {
    let mut parts = name.split('/');
    asked.split('/').all(|wanted| parts.any(|part| part == wanted))
}

impl NamedJob {
    /// Changes to the agent's user, and returns the job and its folder.
    fn find(&self) -> Result<(LocalJob, PathBuf)> {
        let (data, asked) = (&self.folder.data, self.job.as_str());
        become_owner(data)?;
        let (mut fitting, mut others): (Vec<_>, Vec<_>) = local::list(data)?
            .into_iter()
            .partition(|job| job.name == asked || has_parts(&full_name(job), asked));
        if fitting.is_empty() && !asked.is_empty() {
            others.retain(|job| job.name.starts_with(asked));
            fitting = others;
        }
        if fitting.len() > 1 {
            let names: Vec<_> = fitting.iter().map(full_name).collect();
            let message = format!("{asked} fits several jobs: {}", names.join(", "));
            return Err(Failure::usage(message, "name one of them").at("job").into());
        }
        let job = fitting.pop().ok_or_else(|| LocalError::Unknown { name: asked.to_owned() })?;
        let dir = data.canonicalize()?.join("jobs").join(&job.name);
        Ok((job, dir))
    }
}

pub(super) fn runtime() -> io::Result<tokio::runtime::Runtime> {
    tokio::runtime::Builder::new_current_thread().enable_all().build()
}

fn failed(message: String) -> anyhow::Error {
    Failure::of(exit::ERROR, "FAILED", message, SEE_STATUS).at("job").into()
}

pub(super) fn logs(arguments: &LogsArguments) -> Result<()> {
    let log = agent::LocalLog {
        dir: arguments.named.find()?.1,
        tail: Some(arguments.tail).filter(|lines| *lines < u64::MAX),
        since_ms: arguments.since,
        follow: arguments.follow,
        timestamps: arguments.timestamps,
    };
    match runtime()?.block_on(log.copy(&mut io::stdout(), &mut io::stderr())) {
        Err(error) if error.kind() == io::ErrorKind::BrokenPipe => Ok(()),
        copied => Ok(copied?),
    }
}

pub(super) fn exec(arguments: ExecArguments, global: &cli::GlobalFlags) -> Result<ExitCode> {
    let (job, dir) = arguments.named.find()?;
    let name = full_name(&job);
    if job.spec.driver == agent::guard::spec::DriverKind::Wasm {
        return Err(failed(format!("{name} is a wasm module, which does not support exec")));
    }
    if job.state.phase != GuardPhase::Running {
        return Err(failed(format!("job {name} is not running")));
    }
    let asked = api::v1::ExecInput {
        command: arguments.command,
        user: arguments.user.unwrap_or_default(),
        terminal: cli::terminal_size(),
        ..Default::default()
    };
    let ((keys, input), (output, screen)) = (mpsc::channel(4), mpsc::channel(4));
    let command = async {
        let ran = Box::pin(agent::run_command(&dir, asked, input, output)).await;
        ran.with_context(|| format!("run a command in {name}"))
    };
    let terminal = async { anyhow::Ok(cli::attach_terminal(keys, screen, global).await?) };
    Ok(runtime()?.block_on(futures::future::try_join(command, terminal))?.1)
}

/// Root must not bring its rights into the folder or the jobs of an agent that lacks them: links there may lead anywhere.
pub(super) fn become_owner(data: &Path) -> Result<()> {
    // An agent that runs as root may have been given the folder of a user.
    let found = data.join("lock").symlink_metadata().or_else(|_| data.metadata());
    if let Some(owned) = found.ok().filter(|owned| geteuid().is_root() && owned.uid() != 0) {
        setgroups(&[])
            .and_then(|()| setgid(Gid::from_raw(owned.gid())))
            .and_then(|()| setuid(Uid::from_raw(owned.uid())))
            .context("change to the agent's user")?;
    }
    Ok(())
}

pub(super) fn restart(named: &NamedJob, global: &cli::GlobalFlags) -> Result<()> {
    let job = named.find()?.0;
    runtime()?.block_on(restart_and_wait(&named.folder.data, &job, global.timeout))?;
    if global.output().is_structured() {
        return Ok(cli::print(&serde_json::json!({ "restarted": [full_name(&job)] }), global)?);
    }
    print(&format!("{} restarted", full_name(&job)))
}

async fn restart_and_wait(data: &Path, job: &LocalJob, seconds: u64) -> Result<()> {
    let (name, asked_at, boot_id) = (full_name(job), files::boottime_ms(), files::boot_id());
    let accepted = agent::host::restart::request(data, &job.name).await;
    accepted.map_err(|error| failed(format!("{name} was not restarted: {error}")))?;
    let deadline = (files::boottime_ms() + seconds * 1_000).saturating_add(job.spec.stop_grace_ms);
    while files::boottime_ms() < deadline {
        tokio::time::sleep(Duration::from_millis(100)).await;
        let Ok(LocalJob { state, .. }) = local::inspect(data, &job.name) else { continue };
        if state.boot_id != boot_id || state.started_at_boot_ms < asked_at {
            continue;
        }
        let is_steady = files::boottime_ms() >= state.started_at_boot_ms + STEADY_MS;
        match &state.exit {
            Some(end) if end.reason == ExitReason::Completed => return Ok(()),
            Some(end) => return Err(failed(format!("{name} has ended again: {}", end.message))),
            None if is_steady && state.phase == GuardPhase::Running => return Ok(()),
            None => {}
        }
    }
    Err(failed(format!("{name} has not started yet; the agent keeps trying")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn flags_of_docker_are_accepted_and_the_command_is_untouched() {
        for (typed, meant) in [
            ("exec -u root -it web ls -t", "exec -u root --tty web ls -t"),
            ("exec web --data d -- ls -t", "exec web --data d -- ls -t"),
            ("logs -n 5 web -ft", "logs -n 5 web -f --timestamps"),
            ("status -t acme", "status -t acme"),
        ] {
            let words = |text: &str| -> Vec<OsString> {
                format!("muster agent {text}").split(' ').map(OsString::from).collect()
            };
            assert_eq!(with_long_flags(words(typed)), words(meant));
            crate::command_line::command().try_get_matches_from(words(meant)).unwrap();
        }
    }

    #[test]
    fn job_is_named_by_whole_parts_in_order() {
        let fits = |asked: &str| has_parts("shop/north/web/0", asked);
        assert!(fits("web") && fits("shop/web") && fits("shop/north/web/0"));
        assert!(!fits("we") && !fits("web/shop") && !fits(""));
    }
}
