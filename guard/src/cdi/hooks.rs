//! Runs the hooks of CDI devices, each with the container's OCI state on its standard input.
//!
//! Four stages belong in the host's namespaces, which a guard has left by then. So it first starts `guard --hooks`, which
//! stays there. The init process connects to it and sends a line for each step; the answer is a line with the error, if any.
//! The connection ends with the container.

use std::fs::File;
use std::io::{self, BufRead, BufReader, Seek, SeekFrom, Write};
use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::net::{UnixListener, UnixStream};
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitCode, Stdio};

use nix::sys::memfd::{MFdFlags, memfd_create};
use nix::sys::prctl;
use nix::sys::signal::{SigSet, Signal, killpg};
use nix::unistd::Pid;
use serde_json::json;

use super::{Edits, Hook, Stage};
use crate::GUARD;
use crate::files::{ImageRoot, boottime_ms, removed};

/// Argument of the process that stays in the host's namespaces.
pub(crate) const HOOKS: &str = "--hooks";
pub(crate) const OCI_VERSION: &str = "1.0.2";
/// The socket of that process, in the job's directory.
const SOCKET: &str = "hooks.sock";
/// The end of a failed hook's output that its error has.
const OUTPUT_BYTES: u64 = 400;
const POLL_MS: u64 = 5;

/// Runs the hooks of a stage until one fails. `bundle` is the container's folder, and `pid` its process.
pub(crate) fn run(edits: &Edits, stage: Stage, bundle: &Path, pid: u32) -> io::Result<()> {
    let status = match stage {
        Stage::Prestart | Stage::CreateRuntime | Stage::CreateContainer => "creating",
        Stage::StartContainer => "created",
        Stage::Poststart => "running",
        Stage::Poststop => "stopped",
    };
    let id = bundle.parent().and_then(Path::file_name).unwrap_or_default().to_string_lossy();
    let state = json!({
        "ociVersion": OCI_VERSION, "id": id, "status": status, "pid": pid, "bundle": bundle.to_string_lossy(),
    });
    let folder = if stage == Stage::StartContainer { Path::new("/") } else { bundle };
    edits.hooks.iter().filter(|hook| hook.stage == stage).try_for_each(|hook| {
        run_one(hook, &state.to_string(), folder).map_err(|error| {
            if !matches!(stage, Stage::StartContainer | Stage::Poststop) {
                drop(File::create(bundle.with_file_name(super::HOOK_FAILED)));
            }
            let verb = hook.args.get(1).map(|word| format!(" {word}")).unwrap_or_default();
            io::Error::other(format!(
                "the CDI hook `{}{verb}` failed: {error}",
                hook.path.display()
            ))
        })
    })
}

fn run_one(hook: &Hook, state: &str, folder: &Path) -> io::Result<()> {
    // Unlike pipes, files in memory never block, whatever the hook or its children do with them.
    let in_memory = || memfd_create("hook", MFdFlags::MFD_CLOEXEC).map(File::from);
    let (mut input, mut output) = (in_memory()?, in_memory()?);
    input.write_all(state.as_bytes())?;
    input.rewind()?;
    let mut command = Command::new(&hook.path);
    if let Some((name, args)) = hook.args.split_first() {
        command.arg0(name).args(args);
    }
    // Never the variables or the folder of the container: with `LD_PRELOAD` its image would run code on the host.
    command.env_clear().env("PATH", "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin");
    command.envs(hook.env.iter().filter_map(|pair| pair.split_once('='))).current_dir(folder);
    command.stdin(input).stdout(output.try_clone()?).stderr(output.try_clone()?);
    let mut child = command.process_group(0).spawn()?;
    let deadline_ms = boottime_ms().saturating_add(hook.seconds_max() * 1_000);
    let failure = loop {
        match child.try_wait()? {
            Some(status) if status.success() => return Ok(()),
            Some(status) => break status.to_string(),
            None if boottime_ms() < deadline_ms => crate::running_job::pause(POLL_MS),
            None => {
                // No wait: a process that hangs in a driver outlasts the signal.
                killpg(Pid::from_raw(child.id().cast_signed()), Signal::SIGKILL)?;
                break format!("it did not end within {} s", hook.seconds_max());
            }
        }
    };
    output.seek(SeekFrom::Start(output.metadata()?.len().saturating_sub(OUTPUT_BYTES)))?;
    let mut said = Vec::new();
    io::copy(&mut output, &mut said)?;
    let said = Vec::from_iter(String::from_utf8_lossy(&said).split_whitespace()).join(" ");
    Err(io::Error::other(if said.is_empty() { failure } else { format!("{failure}: {said}") }))
}

fn has_hooks_on_host(edits: &Edits) -> bool {
    let in_container = [Stage::CreateContainer, Stage::StartContainer];
    edits.hooks.iter().any(|hook| !in_container.contains(&hook.stage))
}

/// Uses the socket by a path that is short enough, however long that of the directory is.
fn at_socket<T>(dir: &Path, with: impl FnOnce(PathBuf) -> io::Result<T>) -> io::Result<T> {
    let folder = ImageRoot::open(dir)?.find(Path::new("."))?;
    with(folder.path().join(SOCKET))
}

/// The process that runs hooks on the host, as its guard sees it.
pub(crate) struct HookServer {
    process: Child,
    dir: PathBuf,
}

impl HookServer {
    /// Starts it for the job in `dir`, if a hook needs it.
    pub(crate) fn start(dir: &Path, edits: &Edits) -> io::Result<Option<Self>> {
        if !has_hooks_on_host(edits) {
            return Ok(None);
        }
        removed(std::fs::remove_file(dir.join(SOCKET)))?;
        let listener = OwnedFd::from(at_socket(dir, UnixListener::bind)?);
        let mut command = Command::new("/proc/self/exe");
        command.args([GUARD, HOOKS]).arg(dir).env_clear().stdin(listener).stdout(Stdio::null());
        Ok(Some(Self { process: command.spawn()?, dir: dir.to_owned() }))
    }

    /// Waits for the hooks after the container's end, so that they do not overlap with those of its next start.
    pub(crate) fn finish(mut self) {
        // An init process that has failed early has never connected.
        if at_socket(&self.dir, UnixStream::connect).is_err() {
            drop(self.process.kill());
        }
        drop(self.process.wait());
    }
}

/// The init process's connection to the [`HookServer`]. It has to stay open while the container runs.
pub(crate) struct HostHooks(Option<BufReader<UnixStream>>);

impl HostHooks {
    /// Has the hooks run that come before the container's own. `pid` gives its process as the host sees it.
    pub(crate) fn create(
        dir: &Path,
        edits: &Edits,
        pid: impl FnOnce() -> io::Result<u32>,
    ) -> io::Result<Self> {
        if !has_hooks_on_host(edits) {
            return Ok(Self(None));
        }
        let mut own = Self(Some(BufReader::new(at_socket(dir, UnixStream::connect)?)));
        own.ask(&pid()?.to_string())?;
        Ok(own)
    }

    /// Has the hooks run that come after the program's start.
    pub(crate) fn started(&mut self) -> io::Result<()> {
        self.ask("started")
    }

    fn ask(&mut self, line: &str) -> io::Result<()> {
        let Some(server) = &mut self.0 else { return Ok(()) };
        writeln!(server.get_mut(), "{line}")?;
        let mut answer = String::new();
        server.read_line(&mut answer)?;
        let failure: Option<String> = serde_json::from_str(&answer)?;
        failure.map_or(Ok(()), |text| Err(io::Error::other(text)))
    }
}

/// Serves one start of the container in `dir`. Standard input is the listening socket.
pub(crate) fn main(dir: &Path) -> ExitCode {
    crate::exit_with(serve(dir))
}

fn serve(dir: &Path) -> io::Result<()> {
    prctl::set_pdeathsig(Signal::SIGKILL)?;
    SigSet::all().thread_unblock()?;
    let (edits, bundle) = (Edits::load(dir)?, dir.join(crate::container::FOLDER));
    let (init, _) = UnixListener::from(io::stdin().as_fd().try_clone_to_owned()?).accept()?;
    let mut lines = BufReader::new(&init).lines().map_while(Result::ok);
    let Some(pid) = lines.next().and_then(|line| line.parse().ok()) else { return Ok(()) };
    let step = |stages: &[Stage]| {
        let ran = stages.iter().try_for_each(|stage| run(&edits, *stage, &bundle, pid));
        // If the init process has been killed, the last hooks still have to run.
        drop(writeln!(&init, "{}", json!(ran.err().map(|error| error.to_string()))));
    };
    step(&[Stage::Prestart, Stage::CreateRuntime]);
    if lines.next().is_some() {
        step(&[Stage::Poststart]);
    }
    lines.for_each(drop);
    run(&edits, Stage::Poststop, &bundle, 0)
}
