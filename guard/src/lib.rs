//! The guard: the supervisor process of one job, like containerd's shim, with the runtimes for
//! processes, containers and wasm modules.
//!
//! A driver starts `guard --dir <job directory>`. From then on the guard works alone: it survives
//! the agent, answers on a socket, and stops a `stop` job before the host's lease ends. It restarts
//! nothing. If the guard itself is killed, the kernel kills the job too (see `init`). The agent
//! then finds an unlocked directory whose state still says `running`, and waits until the job's
//! init process has ended (see `init_process`).
//!
//! # Interface
//!
//! [`dispatch`] is the entry point of the process. The agent talks to a guard in three ways:
//!
//! - [`spec`]: the job to run, written by the agent before the start.
//! - [`state`]: the job's phase and exit, written by the guard. [`is_guarded`] and [`is_up`] say whether it is current.
//! - [`control`]: the socket for status, watch, lease, [`pause`] and stop requests. [`JOIN`] and [`replace_secrets`] act on a running job.
//!
//! The other public modules describe the places on the host that both sides use: [`files`] and [`logs`] in the job's
//! directory, [`layout`] for images and volumes, [`cgroup`] and `wasm_cache`. Agent and guard may come from different
//! releases, so all these formats and the command line must stay compatible.
//!
//! # Inside
//!
//! Read `supervisor` (the loop), then `exec`, `init` and `fs_sandbox` for
//! processes, `container` for container images and `wasm` for modules. `join` runs an operator's command in a job. The
//! process uses no TLS, no network but the ports of its job (`health`), and for exec jobs no async runtime. The private
//! [`network`] of a group has a guard of its own, and a child holds a job's [`network::lasting`] address.

use std::ffi::OsString;
use std::fs::{self, OpenOptions};
use std::io::{self, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use nix::fcntl::{Flock, FlockArg};
use storage::with_causes;

pub mod cdi;
pub mod cgroup;
pub mod control;
pub mod files;
pub mod layout;
pub mod logs;
pub mod mount_table;
pub mod network;
pub mod pause;
pub mod spec;
pub mod state;
#[cfg(feature = "wasm")]
pub mod wasm_cache;

mod checks;
mod container;
mod exec;
mod exit_file;
mod freezer;
mod fs_sandbox;
mod health;
mod host_user;
mod init;
mod init_process;
mod interpreter;
mod job_sockets;
mod join;
mod running_job;
mod seccomp;
mod secrets;
mod supervisor;
#[cfg(feature = "wasm")]
mod wasm;

pub use host_user::{HostUser, is_confined_root};
pub use init_process::{InitProcess, process_stat};
pub use job_sockets::{socket_in_job, sockets_of_job};
pub use join::JOIN;
pub use secrets::{filled_file, replace_secrets};

use crate::cgroup::Cgroups;
use crate::fs_sandbox::FsAccess;
use crate::spec::{JobLimits, JobSpec};
use crate::state::{GuardPhase, Isolation, JobState};
use crate::supervisor::Supervisor;

/// First argument of all processes in this crate.
pub const GUARD: &str = "guard";

/// Runs the process that the arguments ask for (without the program's name): `guard --dir DIR`, `guard --init`,
/// `guard --enter`, `guard --join DIR COMMAND`, `guard --joined DIR COMMAND`, `guard --isolation CGROUP_PARENT
/// AGENT_FOLDER`, `guard --containers FOLDER`, `guard --network FOLDER`, `guard --socket DIR FAMILY`,
/// `guard --address IP ASSIGNMENT`, `guard --hooks DIR`, `guard --user-namespace` or `guard --compile WASM
/// MACHINE_CODE`. Returns `None` for other arguments.
///
/// Call this first in `main`, before any thread or runtime starts: namespaces need a process
/// without threads.
pub fn dispatch(arguments: impl IntoIterator<Item = OsString>) -> Option<ExitCode> {
    let mut arguments = arguments.into_iter();
    if arguments.next()? != GUARD {
        return None;
    }
    let verb = arguments.next()?;
    match (verb.to_str()?, arguments.next(), arguments.next()) {
        ("--dir", Some(dir), None) => Some(main(Path::new(&dir))),
        (network::NETWORK, Some(folder), None) => Some(network::main(Path::new(&folder))),
        (network::lasting::ARGUMENT, Some(ip), Some(assignment)) => {
            Some(network::lasting::main(ip.to_str()?, assignment.to_str()?))
        }
        (cdi::hooks::HOOKS, Some(dir), None) => Some(cdi::hooks::main(Path::new(&dir))),
        ("--init", None, None) => Some(init::main()),
        (container::enter::ENTER, None, None) => Some(container::enter::main()),
        (join::JOIN, Some(dir), Some(command)) => {
            Some(join::main(Path::new(&dir), command.to_str()?))
        }
        (join::JOINED, Some(dir), Some(command)) => {
            Some(join::joined_main(Path::new(&dir), command.to_str()?))
        }
        (job_sockets::SOCKET, Some(dir), Some(family)) => {
            Some(job_sockets::main(Path::new(&dir), family.to_str()?))
        }
        (exec::USER_NAMESPACE, None, None) => Some(exec::user_namespace_main()),
        ("--containers", Some(folder), None) => Some(containers_main(Path::new(&folder))),
        ("--isolation", Some(parent), Some(folder)) => {
            Some(isolation_main(&parent.to_string_lossy(), Path::new(&folder)))
        }
        #[cfg(feature = "wasm")]
        ("--compile", Some(wasm), Some(code)) => {
            Some(wasm_cache::compile_main(Path::new(&wasm), Path::new(&code)))
        }
        _ => None,
    }
}

/// Reasons why a guard cannot run its job.
#[derive(Debug, thiserror::Error)]
enum GuardError {
    #[error("another guard has locked the job in {0}")]
    Held(PathBuf),
    #[error("processes of an earlier start of the job in {0} are still running")]
    NotAlone(PathBuf),
    #[error("cannot {attempt}")]
    Io { attempt: &'static str, source: io::Error },
}

fn io_error(attempt: &'static str) -> impl FnOnce(io::Error) -> GuardError {
    move |source| GuardError::Io { attempt, source }
}

/// Runs the job in a directory until all its processes have ended. On success its exit is in
/// `state.json`, otherwise the reason is on standard error.
fn main(dir: &Path) -> ExitCode {
    exit_with(guard(dir))
}

/// The exit code for a result. An error is reported on standard error.
fn exit_with(result: Result<(), impl std::error::Error>) -> ExitCode {
    match result {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            report_error(&error);
            ExitCode::FAILURE
        }
    }
}

/// Writes an error to standard error, which the driver redirects to `guard.log`.
pub(crate) fn report_error(error: &dyn std::error::Error) {
    // If this fails, there is no other place to report it.
    drop(writeln!(io::stderr(), "{}", with_causes(error)));
}

fn guard(dir: &Path) -> Result<(), GuardError> {
    // Fails for a process group leader, which a terminal cannot signal either.
    let _ = nix::unistd::setsid();
    let dir = fs::canonicalize(dir).map_err(io_error("find the job directory"))?;
    std::env::set_current_dir("/").map_err(io_error("leave the agent's directory"))?;
    let _lock = lock(&dir)?;
    wait_until_alone(&dir)?;
    let mut spec: JobSpec =
        files::read_json(&dir.join(files::SPEC)).map_err(io_error("read the job's spec.json"))?;
    spec.take_priority();
    spec.complete(io::stdin().lock()).map_err(io_error("read the job's secrets"))?;
    let earlier = files::read_json::<JobState>(&dir.join(files::STATE));
    let state = JobState {
        phase: GuardPhase::Starting,
        guard_pid: std::process::id(),
        started_at_boot_ms: files::boottime_ms(),
        boot_id: files::boot_id(),
        restarts: earlier.map_or(0, |earlier| earlier.restarts + 1),
        can_pause: true,
        ..JobState::prepared()
    };
    let mut supervisor =
        Supervisor::new(dir, spec, state).map_err(io_error("set up the job's supervision"))?;
    supervisor.run().map_err(io_error("supervise the job"))
}

const LOCK_ATTEMPTS_MAX: u32 = 20;
const LOCK_RETRY_MS: u64 = 25;

/// Locks the job directory for the life of this process. Retries for half a second, because a
/// driver holds the lock briefly when it checks for a live guard.
fn lock(dir: &Path) -> Result<Flock<fs::File>, GuardError> {
    let mut file = OpenOptions::new()
        .create(true)
        .truncate(false)
        .write(true)
        .mode(0o600)
        .open(dir.join(files::LOCK))
        .map_err(io_error("open the job's lock"))?;
    for _ in 0..LOCK_ATTEMPTS_MAX {
        match Flock::lock(file, FlockArg::LockExclusiveNonblock) {
            Ok(lock) => return Ok(lock),
            Err((unlocked, _)) => file = unlocked,
        }
        running_job::pause(LOCK_RETRY_MS);
    }
    Err(GuardError::Held(dir.to_owned()))
}

/// Waits up to half a second until all processes of an earlier guard have ended. The caller holds
/// the lock.
fn wait_until_alone(dir: &Path) -> Result<(), GuardError> {
    for _ in 0..LOCK_ATTEMPTS_MAX {
        if !InitProcess::lives_in(dir)
            .map_err(io_error("look for processes of an earlier start"))?
        {
            return Ok(());
        }
        running_job::pause(LOCK_RETRY_MS);
    }
    Err(GuardError::NotAlone(dir.to_owned()))
}

/// Whether a live guard holds the lock of a job directory. Never blocks.
pub fn is_guarded(dir: &Path) -> io::Result<bool> {
    let file = match OpenOptions::new().read(true).open(dir.join(files::LOCK)) {
        Ok(file) => file,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(false),
        Err(error) => return Err(error),
    };
    match Flock::lock(file, FlockArg::LockSharedNonblock) {
        Ok(_) => Ok(false),
        Err((_, nix::errno::Errno::EWOULDBLOCK)) => Ok(true),
        Err((_, error)) => Err(error.into()),
    }
}

/// Whether a job directory has a live guard, or processes of an earlier one. Never blocks.
pub fn is_up(dir: &Path) -> io::Result<bool> {
    // Check the lock first: then the recorded init process belongs to a guard that has ended.
    Ok(is_guarded(dir)? || InitProcess::lives_in(dir)?)
}

/// Tries in an empty folder whether this host runs containers. Prints what keeps it from that, or else a line for each
/// thing that they do without.
fn containers_main(folder: &Path) -> ExitCode {
    let (text, code) = match container::try_host(folder) {
        Ok(shortfalls) => (shortfalls.join("\n"), ExitCode::SUCCESS),
        Err(obstacle) => (obstacle.to_string(), ExitCode::FAILURE),
    };
    drop(io::stdout().write_all(text.as_bytes()));
    code
}

/// Sets up an exec job's isolation for itself and prints the result as JSON.
fn isolation_main(cgroup_parent: &str, folder: &Path) -> ExitCode {
    let mut isolation = Isolation::default();
    let name = format!("trial-{}", std::process::id());
    let limits =
        JobLimits { memory_bytes: Some(1 << 30), cpu_millis: Some(1_000), pids_max: Some(64) };
    Cgroups::detect().create(cgroup_parent, &name, &limits, &mut isolation).remove();
    let own_ids = exec::contain(&mut isolation);
    // First in the list, because control cuts long lists at the end.
    let open = FsAccess::nothing(folder).enforce(false, own_ids, None);
    isolation.shortfalls = [open, isolation.shortfalls].concat();
    isolation.shortfalls.extend(seccomp::protect_host());
    exit_with(serde_json::to_writer(io::stdout(), &isolation))
}
