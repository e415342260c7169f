//! The last steps before a container's program: it gets its root, its user and its limits, and no other rights.
//!
//! Standard input is a socket to the init process. The first line has the container; an error is sent back as text. The
//! end of the socket without an error means that the program runs.

use std::fs::{self, File};
use std::io::{self, BufRead, BufReader, Write};
use std::os::fd::AsFd;
use std::os::unix::fs::PermissionsExt;
use std::os::unix::net::UnixStream;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitCode, Stdio};

use nix::mount::{MntFlags, MsFlags, umount2};
use nix::sched::{CloneFlags, setns, unshare};
use nix::sys::prctl;
use nix::sys::resource::{Resource, getrlimit, setrlimit};
use nix::sys::signal::SigSet;
use nix::sys::stat::{Mode, umask};
use nix::unistd::{Gid, Uid, pivot_root, setgid, setgroups, setsid, setuid};

use super::mounts::{log, remount};
use super::terminal::Terminal;
use super::{Container, SelfExecutable, TerminalLog, limits, restrict, set_ulimits};
use crate::GUARD;
use crate::cdi::{Stage, hooks::HostHooks};

/// Argument of this process.
pub(crate) const ENTER: &str = "--enter";
/// Docker's limit of open files.
const OPEN_FILES_MAX: u64 = 1 << 20;

/// Becomes the program. Returns after a failure only.
pub(crate) fn main() -> ExitCode {
    let Ok(socket) = io::stdin().as_fd().try_clone_to_owned() else { return ExitCode::FAILURE };
    let mut socket = UnixStream::from(socket);
    let failure = enter(&socket);
    // If the init process has ended, so has the container.
    drop(socket.write_all(failure.to_string().as_bytes()));
    ExitCode::FAILURE
}

fn enter(socket: &UnixStream) -> io::Error {
    let run = || -> io::Result<io::Error> {
        let mut line = String::new();
        BufReader::new(socket.try_clone()?).read_line(&mut line)?;
        let mut container: Container = serde_json::from_str(&line)?;
        crate::cgroup::join_measured(&container.measured);
        for file in &container.join {
            fs::write(file, "0")?;
        }
        let input = container.input.as_ref().map(File::open).transpose()?;
        container.mount_proc()?;
        if !container.has_groups_of_host() {
            limits::show(&container.root());
        }
        SigSet::all().thread_unblock()?;
        // They need the container's `/proc`, and write into its root.
        container.run_hooks(Stage::CreateContainer)?;
        if container.options.read_only_root {
            remount(&container.root(), MsFlags::MS_RDONLY)?;
        }
        container.request_apparmor_profile();
        change_root(&container.root())?;
        setsid()?;
        let input = input.map_or_else(|| container.standard_input(), |file| Ok(file.into()))?;
        if container.options.has_tty() {
            container.env.insert(0, ("TERM".to_owned(), "xterm".to_owned()));
        }
        set_ulimits(&container.options).iter().for_each(|note| log(note));
        become_user(&container)?;
        if container.cdi.hooks.iter().any(|hook| hook.stage == Stage::StartContainer) {
            // These are programs of the image.
            restrict::filter_calls(&container.options)?;
            container.run_hooks(Stage::StartContainer)?;
        }
        self::run(&container, input)
    };
    run().unwrap_or_else(|error| error)
}

/// Runs the container's command in place of this process, which has its root and its user. Returns after a failure only.
pub(crate) fn run(container: &Container, stdin: Stdio) -> io::Result<io::Error> {
    let name = container.command.first().ok_or(io::ErrorKind::InvalidInput)?;
    let mut command = Command::new(found(container, name)?);
    let env = container.env.iter().map(|(name, value)| (name, value));
    command.arg0(name).args(&container.command[1..]);
    command.env_clear().envs(env).stdin(stdin);
    restrict::filter_calls(&container.options)?;
    let error = command.exec();
    Ok(io::Error::new(error.kind(), format!("cannot run {name}: {error}")))
}

/// Takes the place of the host's root, for the init process too.
fn change_root(root: &Path) -> io::Result<()> {
    std::env::set_current_dir(root)?;
    pivot_root(".", ".")?;
    umount2(".", MntFlags::MNT_DETACH)?;
    std::env::set_current_dir("/")
}

/// Sets Docker's umask and limit of open files, whatever the agent was started with.
pub(crate) fn set_limits() {
    umask(Mode::from_bits_truncate(0o022));
    if setrlimit(Resource::RLIMIT_NOFILE, OPEN_FILES_MAX, OPEN_FILES_MAX).is_err()
        && let Ok((_, hard)) = getrlimit(Resource::RLIMIT_NOFILE)
    {
        // This process may not raise its hard limit.
        let _ = setrlimit(Resource::RLIMIT_NOFILE, hard, hard);
    }
}

fn take_groups(container: &Container) -> io::Result<()> {
    let groups: Vec<Gid> = container.identity.groups.iter().copied().map(Gid::from_raw).collect();
    Ok(setgroups(&groups)?)
}

/// Takes the container's user, and gives up all rights that its program does not have.
pub(crate) fn become_user(container: &Container) -> io::Result<()> {
    let identity = &container.identity;
    fs::create_dir_all(container.directory())?;
    if !container.rootless {
        take_groups(container)?;
        setgid(Gid::from_raw(identity.gid))?;
    }
    // The bounding set can only be changed with the rights of root.
    restrict::drop_bounding(&container.options);
    if !container.rootless {
        prctl::set_keepcaps(true)?;
        setuid(Uid::from_raw(identity.uid))?;
    }
    std::env::set_current_dir(container.directory())?;
    restrict::drop_capabilities(&container.options, identity.uid == 0)
}

/// The program's path: as it stands, or in a folder of its `PATH`.
fn found(container: &Container, name: &str) -> io::Result<PathBuf> {
    if name.contains('/') {
        return Ok(name.into());
    }
    let path = container.env.iter().find(|(name, _)| name == "PATH");
    let path = path.map_or("", |(_, value)| value.as_str());
    let runs = |file: &PathBuf| {
        let found = fs::metadata(file);
        found.is_ok_and(|found| found.is_file() && found.permissions().mode() & 0o111 != 0)
    };
    std::env::split_paths(path).map(|folder| folder.join(name)).find(runs).ok_or_else(|| {
        io::Error::new(
            io::ErrorKind::NotFound,
            format!("the image has no program {name} in {path}"),
        )
    })
}

/// A container's running program.
pub(crate) struct ContainerProcess {
    /// Its process id, as the init process sees it.
    pub(crate) pid: i32,
    /// Its PID namespace, if it is process 1 of one.
    pub(crate) namespace: Option<File>,
    pub(crate) terminal: Option<TerminalLog>,
    /// Has to live as long as the container.
    pub(crate) hooks: HostHooks,
}

impl Container {
    /// Starts the program from the init process, whose root changes with it.
    pub(crate) fn start(&self) -> io::Result<ContainerProcess> {
        let program = SelfExecutable::protected(&self.folder)?;
        let terminal = self.options.has_tty().then(|| self.open_terminal()).transpose()?;
        let outer = File::open("/proc/self/ns/pid")?;
        if self.options.without_init {
            unshare(CloneFlags::CLONE_NEWPID)?;
        }
        let (mut here, there) = UnixStream::pair()?;
        let mut command = Command::new(&program.path);
        let command = command.args([GUARD, ENTER]).env_clear();
        if let Some(Terminal { peer, .. }) = &terminal {
            command.stdout(peer.try_clone()?).stderr(peer.try_clone()?);
        }
        let child = command.stdin(Stdio::from(std::os::fd::OwnedFd::from(there))).spawn()?;
        // `Command` keeps the other end of the socket until it is dropped.
        let _ = command.stdin(Stdio::null());
        let mut namespace = None;
        if self.options.without_init {
            namespace = Some(File::open("/proc/self/ns/pid_for_children")?);
            // A process whose children get another namespace cannot have threads.
            setns(outer, CloneFlags::CLONE_NEWPID)?;
        }
        let mut hooks = self.begin_host_hooks()?;
        // For the commands of probes. The host's `/proc` is gone once the child has the plan.
        self.request_apparmor_profile();
        // Root in the container could otherwise write into this process, which keeps its rights.
        prctl::set_dumpable(false)?;
        let mut plan = self.clone();
        plan.drop_files();
        let mut line = serde_json::to_vec(&plan)?;
        line.push(b'\n');
        here.write_all(&line)?;
        let failure = io::read_to_string(here)?;
        if !failure.is_empty() {
            return Err(io::Error::other(failure));
        }
        hooks.started()?;
        Ok(ContainerProcess {
            hooks,
            pid: i32::try_from(child.id()).map_err(io::Error::other)?,
            namespace,
            terminal: terminal.map(Terminal::log).transpose()?,
        })
    }
}
