//! `guard --join DIR COMMAND`: runs a command in a running job as its program runs: with the same user, environment,
//! limits and restrictions.
//!
//! It takes two processes, because a process enters a PID namespace with its children only. The first one enters the
//! user and PID namespaces and waits. The second one, `guard --joined`, enters the others, gives up its rights and
//! becomes the command. Its standard streams are those of the command, and a terminal among them becomes its own.

use std::fs::{self, File};
use std::io::{self, IsTerminal};
use std::os::unix::fs::MetadataExt;
use std::os::unix::process::{CommandExt, ExitStatusExt};
use std::path::Path;
use std::process::{Command, ExitCode, ExitStatus, Stdio};

use nix::sched::{CloneFlags, setns};
use nix::sys::prctl;
use nix::sys::signal::{SigSet, Signal};
use nix::unistd::{Uid, fchown, setsid};

use super::container::{self, SelfExecutable, enter};
use super::control::{GuardRequest, ask};
use super::init::InitPlan;
use super::init_process::InitProcess;
use super::spec::{CommandSpec, DriverKind, JobSpec};
use super::state::JobState;
use super::{GUARD, exec, files};

/// Argument of the process that runs a command in a job.
pub const JOIN: &str = "--join";
/// Argument of the second process.
pub(crate) const JOINED: &str = "--joined";

/// The namespaces that the first process enters.
const NAMESPACES: [(&str, CloneFlags); 4] = [
    ("ipc", CloneFlags::CLONE_NEWIPC),
    ("net", CloneFlags::CLONE_NEWNET),
    ("uts", CloneFlags::CLONE_NEWUTS),
    ("pid", CloneFlags::CLONE_NEWPID),
];

/// Exit codes of a command that does not start, as in a shell.
const NOT_FOUND: u8 = 127;
const NOT_STARTED: u8 = 126;

/// Runs `command`, a [`CommandSpec`] as JSON, in the job of a directory. Returns its exit code.
pub(crate) fn main(dir: &Path, command: &str) -> ExitCode {
    match join(dir, command) {
        Ok(ended) => {
            let code = ended.code().or_else(|| Some(128 + ended.signal()?));
            ExitCode::from(code.and_then(|code| u8::try_from(code).ok()).unwrap_or(u8::MAX))
        }
        Err(error) => not_started(&error),
    }
}

/// Becomes the command. Returns after a failure only.
pub(crate) fn joined_main(dir: &Path, command: &str) -> ExitCode {
    not_started(&become_command(dir, command).unwrap_or_else(|error| error))
}

fn not_started(error: &io::Error) -> ExitCode {
    super::report_error(error);
    let is_missing = error.kind() == io::ErrorKind::NotFound;
    ExitCode::from(if is_missing { NOT_FOUND } else { NOT_STARTED })
}

fn join(dir: &Path, command: &str) -> io::Result<ExitStatus> {
    let state: JobState = files::read_json(&dir.join(files::STATE))?;
    let spec: JobSpec = files::read_json(&dir.join(files::SPEC))?;
    spec.take_priority();
    let init = InitProcess::pid_in(dir)?;
    if let Some(user) = other_namespace(state.guard_pid, "user")? {
        setns(user, CloneFlags::CLONE_NEWUSER)?;
        container::keep_rights()?;
    }
    let is_container = spec.driver == DriverKind::Container;
    // A container's program may have a PID namespace inside that of the init process.
    let members = if is_container { exec::children(init) } else { vec![init] };
    for (name, flag) in NAMESPACES {
        // The command of a probe is among them, and may have just ended.
        let found = members.iter().find_map(|member| other_namespace(*member, name).ok());
        if let Some(namespace) = found.ok_or_else(|| io::Error::other("the job has ended"))? {
            setns(namespace, flag)?;
        }
    }
    // An agent that is killed takes its operators' commands along.
    prctl::set_pdeathsig(Signal::SIGKILL)?;
    let program = SelfExecutable::for_job(dir, is_container)?;
    let mut joined = Command::new(&program.path);
    joined.args([GUARD, JOINED]).arg(dir).arg(command).env_clear().spawn()?.wait()
}

/// A namespace of a process; `None` if this process is in it.
pub(crate) fn other_namespace(pid: u32, name: &str) -> io::Result<Option<File>> {
    let open = |process: &str| File::open(format!("/proc/{process}/ns/{name}"));
    let (theirs, own) = (open(&pid.to_string())?, open("self")?);
    let is_same = theirs.metadata()?.ino() == own.metadata()?.ino();
    Ok((!is_same).then_some(theirs))
}

fn become_command(dir: &Path, command: &str) -> io::Result<io::Error> {
    let CommandSpec { command, user } = serde_json::from_str(command)?;
    let name = command.first().cloned().unwrap_or_default();
    let mut plan: InitPlan = ask(dir, GuardRequest::Plan).map_err(|error| {
        let message = format!("the job's guard does not answer: {error}; if it is from an earlier release, restart the job");
        io::Error::other(message)
    })?;
    match (&mut plan.container, user.as_str()) {
        (_, "") => {}
        (Some(container), user) => container.set_user(user)?,
        (None, _) => {
            return Err(io::Error::other("only containers can run a command as a different user"));
        }
    }
    super::cgroup::join_measured(&plan.measured);
    for file in &plan.join {
        fs::write(file, "0")?;
    }
    if let Some(container) = &plan.container {
        container.request_apparmor_profile();
    }
    let init = InitProcess::pid_in(dir)?;
    let (user, mounts) = (other_namespace(init, "user")?, other_namespace(init, "mnt")?);
    if let Some(mounts) = mounts {
        setns(mounts, CloneFlags::CLONE_NEWNS)?;
    }
    if let Some(user) = user {
        setns(user, CloneFlags::CLONE_NEWUSER)?;
    }
    SigSet::all().thread_unblock()?;
    setsid()?;
    let stdin = io::stdin();
    let has_terminal = stdin.is_terminal();
    if has_terminal {
        rustix::process::ioctl_tiocsctty(&stdin)?;
    }
    // The command ends with the process that waits for it.
    let die_with_parent = || prctl::set_pdeathsig(Signal::SIGKILL);
    let terminal = has_terminal.then(|| ("TERM".to_owned(), "xterm".to_owned()));
    if let Some(mut container) = plan.container {
        // Root in the container could otherwise write into this process, which still has its rights.
        prctl::set_dumpable(false)?;
        if has_terminal && !container.rootless {
            fchown(&stdin, Some(Uid::from_raw(container.identity.uid)), None)?;
        }
        container.env.splice(0..0, terminal);
        container.command = command;
        enter::set_limits();
        container::set_ulimits(&container.options);
        enter::become_user(&container)?;
        die_with_parent()?;
        return enter::run(&container, Stdio::inherit());
    }
    plan.fs_access.enforce_again()?;
    // On a kernel without filters the job has reported the shortfall.
    drop(super::seccomp::protect_host());
    if let Some(user) = &plan.user {
        if has_terminal {
            fchown(&stdin, Some(Uid::from_raw(user.uid)), None)?;
        }
        user.assume()?;
    }
    die_with_parent()?;
    let like = plan.programs.into_iter().next().ok_or(io::ErrorKind::InvalidData)?;
    let mut program = Command::new(&name);
    program.args(&command[1..]).env_clear().envs(terminal).envs(like.env);
    let error = program.current_dir(like.directory).exec();
    Ok(io::Error::new(error.kind(), format!("cannot run {name}: {error}")))
}
