//! Commands of health probes, run by a job's init process beside its modules.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::Write;
use std::path::PathBuf;
use std::process::Stdio;
use std::sync::{Arc, Mutex};

use nix::sys::signal::{Signal, killpg};
use nix::unistd::Pid;

use super::container::Container;
use super::init::{CHECK, END_CHECK, InitEvent, InitPlan, Program};

/// The commands in progress. Clones share them.
#[derive(Clone)]
pub(super) struct ExecProbes {
    /// Environment, directory and user of the job's first program.
    like: Option<Program>,
    /// Files of the job's control group. They are open, because a container changes the root of this process.
    join: Arc<Vec<File>>,
    /// Number of the check by process id.
    running: Arc<Mutex<BTreeMap<i32, u64>>>,
}

impl ExecProbes {
    pub(super) fn new(plan: &InitPlan) -> Self {
        let container = plan.container.as_ref().map(Container::like);
        let like = container.or_else(|| plan.programs.first().cloned());
        let open = |path: &PathBuf| File::options().write(true).open(path).ok();
        let join = Arc::new(plan.join.iter().chain(&plan.measured).filter_map(open).collect());
        Self { like, join, running: Arc::default() }
    }

    /// Rejects further commands.
    pub(super) fn refuse(&mut self) {
        self.like = None;
    }

    /// Follows an order of the guard. Returns the event of a command that could not start.
    pub(super) fn follow(&self, order: &str) -> Option<InitEvent> {
        let (verb, rest) = order.split_once(' ')?;
        match verb {
            END_CHECK => {
                let id: u64 = rest.parse().ok()?;
                let running = storage::lock(&self.running);
                let group = running.iter().find(|(_, own)| **own == id).map(|(pid, _)| *pid);
                // Fails if it has just ended.
                let _ = killpg(Pid::from_raw(group?), Signal::SIGKILL);
                None
            }
            CHECK => {
                let (id, command) = rest.split_once(' ')?;
                let (id, command) = (id.parse().ok()?, serde_json::from_str(command).ok()?);
                let failure = self.start(id, command).err()?;
                Some(InitEvent::Checked { id, failure: Some(failure) })
            }
            _ => None,
        }
    }

    fn start(&self, id: u64, command: Vec<String>) -> Result<(), String> {
        let mut parts = command.into_iter();
        let (Some(program), Some(like)) = (parts.next(), self.like.clone()) else {
            return Err("no command is specified".to_owned());
        };
        // `Command` must not search the program itself: after a failure it waits for a process that the main
        // thread may have reaped.
        let Some(path) = found(&program, &like) else {
            return Err(format!("program {program} not found"));
        };
        // Filled only here, because the messages of a probe quote its command.
        let is_password =
            |(name, _): &&(String, String)| name.starts_with(model::PASSWORD_VARIABLE);
        let passwords = Vec::from_iter(like.env.iter().filter(is_password).cloned());
        let args = parts.map(|word| crate::secrets::interpolate_env(&word, &passwords)).collect();
        let program = Program { path, args, ..like };
        // Held until the process is known, so that its end is not missed.
        let mut running = storage::lock(&self.running);
        let mut command = program.command();
        let child = command.stdout(Stdio::null()).stderr(Stdio::null()).spawn();
        let child =
            child.map_err(|error| format!("cannot run {}: {error}", program.path.display()))?;
        for mut file in self.join.iter() {
            // If this fails, only the job's limits do not apply to the command.
            drop(file.write_all(child.id().to_string().as_bytes()));
        }
        running.insert(i32::try_from(child.id()).unwrap_or_default(), id);
        Ok(())
    }

    /// The event for a process that has ended, if it was the command of a probe.
    pub(super) fn ended(&self, pid: i32, code: Option<i32>) -> Option<InitEvent> {
        let id = storage::lock(&self.running).remove(&pid)?;
        let failure = match code {
            Some(0) => None,
            Some(code) => Some(format!("ended with code {code}")),
            None => Some("was killed".to_owned()),
        };
        Some(InitEvent::Checked { id, failure })
    }
}

/// The path of a program that is named like in a shell: relative to the job's directory, or in its `PATH`.
fn found(program: &str, like: &Program) -> Option<PathBuf> {
    if program.contains('/') {
        return Some(program.into()).filter(|path| like.directory.join(path).is_file());
    }
    let path = like.env.iter().find(|(name, _)| name == "PATH").map(|(_, value)| value.as_str());
    let folders = std::env::split_paths(path.unwrap_or("/usr/bin:/bin"));
    folders.map(|folder| like.directory.join(folder).join(program)).find(|path| path.is_file())
}
