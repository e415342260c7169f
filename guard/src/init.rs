//! The init process of an exec job: parent of its modules, and PID 1 of its namespace.
//!
//! It restricts itself (see `fs_sandbox`), starts the modules, reaps all descendants and forwards
//! stop requests. Standard input is a socket to the guard, on which it reports events as lines of
//! JSON. When the guard dies, this process dies too: by the parent-death signal, and because the
//! socket ends. With PID 1 the kernel kills the whole namespace, so no descendant survives a `kill
//! -9` of the guard.
//!
//! Without a namespace it is only a sub-reaper: it can find and kill all descendants as long as it
//! lives. `Containment::ProcessGroup` promises no more than that.

use std::collections::BTreeMap;
use std::fs;
use std::io::{self, BufRead, BufReader, Write};
use std::os::fd::AsFd;
use std::os::unix::fs::fchown;
use std::os::unix::net::UnixStream;
use std::os::unix::process::CommandExt;
use std::path::PathBuf;
use std::process::{Command, ExitCode, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use model::ContainerOptions;
use nix::sched::{CloneFlags, setns};
use nix::sys::prctl;
use nix::sys::signal::{SigSet, Signal, kill, killpg};
use nix::sys::stat::{Mode, umask};
use nix::unistd::{Pid, getpid};
use rustix::io::Errno;
use rustix::process::{WaitOptions, wait};
use serde::{Deserialize, Serialize};

use super::checks::ExecProbes;
use super::container::{self, Container, TerminalLog, enter::ContainerProcess};
use super::exec::OriginalIds;
use super::fs_sandbox::{FsAccess, NO_MOUNTS};
use super::host_user::{HostUser, REMEDY};

/// The guard's instructions, sent as the first line on the socket.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct InitPlan {
    /// Access to the agent's folder.
    pub(crate) fs_access: FsAccess,
    /// User and group of the job, if this process is root of a user namespace.
    pub(crate) own_ids: Option<OriginalIds>,
    /// The user of the modules, if it is not the agent's.
    #[serde(default)]
    pub(crate) user: Option<HostUser>,
    /// Write own process id to these files before starting the modules, so that the limits apply to
    /// them.
    pub(crate) join: Vec<PathBuf>,
    /// The same for groups that only count. The job also runs outside them.
    #[serde(default)]
    pub(crate) measured: Vec<PathBuf>,
    /// Write own process id to these files afterwards, so that the limits do not apply to this
    /// process.
    pub(crate) leave: Vec<PathBuf>,
    /// The programs of the modules.
    pub(crate) programs: Vec<Program>,
    /// The container to start instead.
    pub(crate) container: Option<Container>,
    /// The standard input of the first of `programs`.
    #[serde(default)]
    pub(crate) input: Option<PathBuf>,
}

/// A module to run as a process.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Program {
    pub(crate) module: String,
    pub(crate) path: PathBuf,
    pub(crate) args: Vec<String>,
    pub(crate) env: Vec<(String, String)>,
    pub(crate) directory: PathBuf,
    /// User and group, if they are not those of the init process.
    #[serde(default)]
    pub(crate) ids: Option<(u32, u32)>,
}

impl Program {
    /// The command that starts it, in a process group of its own.
    pub(super) fn command(&self) -> Command {
        let mut command = Command::new(&self.path);
        command
            .args(&self.args)
            .env_clear()
            .envs(self.env.iter().map(|(name, value)| (name, value)))
            .current_dir(&self.directory)
            .stdin(Stdio::null())
            .process_group(0);
        if let Some((user, group)) = self.ids {
            command.uid(user).gid(group);
        }
        command
    }
}

/// Events of a job's modules, sent to the guard.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum InitEvent {
    /// An isolation feature that the host does not provide.
    Shortfall(String),
    /// All modules have started.
    Started,
    /// A module failed to start. No module runs.
    StartFailed { module: String, message: String },
    /// A module has ended.
    Ended { module: usize, code: Option<i32>, signal: Option<i32>, oom: bool, message: String },
    /// The command of a health probe has ended, with its failure if it failed.
    Checked { id: u64, failure: Option<String> },
    /// All processes have ended.
    Empty,
}

/// Line on the socket: stop gracefully.
pub(crate) const TERM: &str = "term";
/// Line on the socket: kill everything. Used without a namespace.
pub(crate) const KILL: &str = "kill";
/// Line on the socket: run the command of a health probe, as `check ID ["PROGRAM", "ARGUMENT"]`.
pub(crate) const CHECK: &str = "check";
/// Line on the socket: kill that command, as `end-check ID`.
pub(crate) const END_CHECK: &str = "end-check";

/// Runs until all processes of the job have ended. Standard input is the socket to the guard,
/// standard output and error are the job's log pipes.
pub(crate) fn main() -> ExitCode {
    super::exit_with(run())
}

fn run() -> io::Result<()> {
    SigSet::all().thread_unblock()?;
    let contained = getpid() == Pid::from_raw(1);
    if contained {
        // If the guard died before this call, the end of the socket reveals it.
        prctl::set_pdeathsig(Signal::SIGKILL)?;
    } else {
        prctl::set_child_subreaper(true)?;
    }
    let mut events = UnixStream::from(io::stdin().as_fd().try_clone_to_owned()?);
    let mut orders = BufReader::new(events.try_clone()?);
    let mut line = String::new();
    orders.read_line(&mut line)?;
    let plan: InitPlan = serde_json::from_str(&line)?;
    let checks = ExecProbes::new(&plan);
    let mut tree = ProcessTree {
        contained,
        modules: BTreeMap::new(),
        dying: Arc::default(),
        checks,
        stop: plan.container.as_ref().map(Container::stop_signal),
    };
    if let Some(container) = &plan.container {
        return match container.prepare().and_then(|points| Ok((container.start()?, points))) {
            Ok((ContainerProcess { pid, hooks: _hooks, namespace, terminal }, _mount_points)) => {
                tree.modules.insert(pid, 0);
                tree.run(orders, events, Some((container.options.clone(), namespace)), terminal)
            }
            Err(error) => {
                let message = error.to_string();
                tell(&mut events, &InitEvent::StartFailed { module: String::new(), message })?;
                tree.kill();
                tree.reap(&mut events, None)
            }
        };
    }
    let mut input = plan.input.as_ref().map(fs::File::open).transpose()?;
    if let Err(message) = isolate(&plan, contained, input.as_ref(), &mut events) {
        return tell(&mut events, &InitEvent::StartFailed { module: String::new(), message });
    }
    for (index, program) in plan.programs.into_iter().enumerate() {
        match start(&program, input.take()) {
            Ok(pid) => tree.modules.insert(pid, index),
            Err(error) => {
                let message = format!("cannot run {}: {error}", program.path.display());
                // This is the job's log.
                drop(writeln!(io::stderr(), "{message}"));
                tell(&mut events, &InitEvent::StartFailed { module: program.module, message })?;
                tree.kill();
                return tree.reap(&mut events, None);
            }
        };
    }
    for file in &plan.leave {
        // If this fails, the job's memory limit is about 1 MB tighter.
        drop(fs::write(file, "0"));
    }
    tree.run(orders, events, None, None)
}

/// Gives this process the restrictions, the limits and the user of an executable, and reports the shortfalls.
fn isolate(
    plan: &InitPlan,
    contained: bool,
    input: Option<&fs::File>,
    events: &mut UnixStream,
) -> Result<(), String> {
    if plan.user.is_some() {
        // The user has to pass the folders that lead to its mounts.
        umask(Mode::from_bits_truncate(0o022));
    }
    let open = plan.fs_access.enforce(contained, plan.own_ids, plan.user.as_ref());
    let has_mounts = !open.iter().any(|shortfall| shortfall.contains(NO_MOUNTS));
    for shortfall in open.into_iter().chain(super::seccomp::protect_host()) {
        tell(events, &InitEvent::Shortfall(shortfall)).map_err(|error| error.to_string())?;
    }
    super::cgroup::join_measured(&plan.measured);
    for file in &plan.join {
        fs::write(file, "0").map_err(|error| {
            format!("cannot join the control group {}: {error}", file.display())
        })?;
    }
    let Some(user) = &plan.user else { return Ok(()) };
    let assume = || -> io::Result<()> {
        if !has_mounts {
            return Err(io::Error::other("this host rejects mounts"));
        }
        if let Some(input) = input {
            fchown(input, Some(user.uid), None)?;
        }
        user.assume()?;
        if contained {
            prctl::set_pdeathsig(Signal::SIGKILL)?;
        }
        Ok(())
    };
    assume().map_err(|error| format!("cannot run as an unprivileged user: {error}; {REMEDY}"))
}

const BUSY_ATTEMPTS_MAX: u32 = 50;
const BUSY_RETRY_MS: u64 = 20;

/// Starts a module. Waits while the executable is busy: a process that the agent is forking may
/// still have it open for writing.
fn start(program: &Program, input: Option<fs::File>) -> io::Result<i32> {
    super::interpreter::check(&program.path)?;
    let mut command = program.command();
    if let Some(input) = input {
        command.stdin(input);
    }
    for _ in 0..BUSY_ATTEMPTS_MAX {
        match command.spawn() {
            Err(error) if error.kind() == io::ErrorKind::ExecutableFileBusy => {
                super::running_job::pause(BUSY_RETRY_MS);
            }
            Err(error) => return Err(error),
            Ok(child) => return i32::try_from(child.id()).map_err(io::Error::other),
        }
    }
    Err(io::ErrorKind::ExecutableFileBusy.into())
}

fn tell(events: &mut UnixStream, what: &InitEvent) -> io::Result<()> {
    let mut line = serde_json::to_vec(what)?;
    line.push(b'\n');
    events.write_all(&line)
}

/// A container's settings, and its program's PID namespace if it has its own.
type Confinement = (ContainerOptions, Option<fs::File>);

/// Makes the children of this thread run like a container's program.
fn confine((options, namespace): Confinement) -> io::Result<()> {
    if let Some(namespace) = namespace {
        setns(namespace, CloneFlags::CLONE_NEWPID)?;
    }
    container::restrict(&options)
}

/// The processes of the job, as seen by their parent.
#[derive(Clone)]
struct ProcessTree {
    contained: bool,
    /// Module number by process id in this namespace.
    modules: BTreeMap<i32, usize>,
    /// Set when all processes are to be killed, including those adopted later.
    dying: Arc<AtomicBool>,
    checks: ExecProbes,
    /// The signal that asks a container's program to stop.
    stop: Option<Signal>,
}

impl ProcessTree {
    /// Reports the start, then follows orders until all processes have ended.
    fn run(
        &self,
        orders: BufReader<UnixStream>,
        mut events: UnixStream,
        confinement: Option<Confinement>,
        terminal: Option<TerminalLog>,
    ) -> io::Result<()> {
        tell(&mut events, &InitEvent::Started)?;
        self.follow_orders(orders, events.try_clone()?, confinement);
        self.reap(&mut events, terminal)
    }

    /// Follows the guard's orders on a separate thread. Kills everything when the guard has gone.
    #[expect(clippy::disallowed_methods, reason = "the main thread blocks in waitpid")]
    fn follow_orders(
        &self,
        orders: BufReader<UnixStream>,
        mut events: UnixStream,
        confinement: Option<Confinement>,
    ) {
        let mut tree = self.clone();
        std::thread::spawn(move || {
            if let Some(Err(error)) = confinement.map(confine) {
                // The commands of probes must not have more rights than the program.
                let text = format!("its health probes cannot run commands: {error}");
                drop(tell(&mut events, &InitEvent::Shortfall(text)));
                tree.checks.refuse();
            }
            for order in orders.lines().map_while(Result::ok) {
                match order.as_str() {
                    TERM => tree.term(),
                    KILL => tree.kill(),
                    order => {
                        if let Some(failed) = tree.checks.follow(order) {
                            drop(tell(&mut events, &failed));
                        }
                    }
                }
            }
            tree.kill();
        });
    }

    fn term(&self) {
        if let Some(signal) = self.stop {
            // The other processes of a container are the program's own: it stops them in its order.
            for pid in self.modules.keys() {
                let _ = kill(Pid::from_raw(*pid), signal);
            }
        } else if self.contained {
            // From PID 1 this signals all other processes of the namespace.
            let _ = kill(Pid::from_raw(-1), Signal::SIGTERM);
        } else {
            for pid in self.modules.keys() {
                let _ = killpg(Pid::from_raw(*pid), Signal::SIGTERM);
            }
        }
    }

    fn kill(&self) {
        self.dying.store(true, Ordering::SeqCst);
        if self.contained {
            let _ = kill(Pid::from_raw(-1), Signal::SIGKILL);
            return;
        }
        for pid in self.modules.keys() {
            let _ = killpg(Pid::from_raw(*pid), Signal::SIGKILL);
        }
        for pid in super::exec::children(std::process::id()) {
            if let Ok(pid) = i32::try_from(pid) {
                let _ = kill(Pid::from_raw(pid), Signal::SIGKILL);
            }
        }
    }

    /// Waits for all descendants. When a process dies, its children move to this process. So
    /// killing again after each reaped process reaches all of them. Continues without a guard.
    fn reap(&self, events: &mut UnixStream, terminal: Option<TerminalLog>) -> io::Result<()> {
        loop {
            // Not the `waitpid` of nix, which fails for a process that a real-time signal killed.
            let (pid, code, signal) = match wait(WaitOptions::empty()) {
                Ok(Some((pid, status))) => {
                    (pid.as_raw_nonzero().get(), status.exit_status(), status.terminating_signal())
                }
                Ok(None) | Err(Errno::INTR) => continue,
                Err(Errno::CHILD) => {
                    terminal.into_iter().for_each(TerminalLog::finish);
                    return tell(events, &InitEvent::Empty);
                }
                Err(error) => return Err(error.into()),
            };
            if let Some(module) = self.modules.get(&pid) {
                let message = String::new();
                let ended = InitEvent::Ended { module: *module, code, signal, oom: false, message };
                drop(tell(events, &ended));
                if self.stop.is_some() {
                    // A container ends with its program.
                    self.kill();
                }
            } else if let Some(ended) = self.checks.ended(pid, code) {
                drop(tell(events, &ended));
            }
            if self.dying.load(Ordering::SeqCst) {
                self.kill();
            }
        }
    }
}
