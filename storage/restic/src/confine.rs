//! Keeps restic from writing outside a folder in which others can plant links while it runs.

use crate::Repository;
use landlock::{ABI, AccessFs, PathBeneath, PathFd, Ruleset, RulesetAttr, RulesetCreatedAttr};
use std::{
    io,
    path::{Path, PathBuf},
};
use tokio::{
    process::{Child, Command},
    runtime::Handle,
};

/// Restricts this thread, and the processes that it starts. It does nothing on a kernel without Landlock.
fn restrict(folders: [&Path; 2]) -> Result<(), Box<dyn std::error::Error + Send + Sync>> {
    let writes = AccessFs::from_write(ABI::V3);
    let mut rules = Ruleset::default().handle_access(writes)?.create()?;
    for folder in folders {
        rules = rules.add_rule(PathBeneath::new(PathFd::new(folder)?, writes))?;
    }
    Ok(rules.restrict_self().map(drop)?)
}

impl Repository {
    /// Lets restic write only below this folder and its work folder.
    #[must_use]
    pub fn confined_to(self, folder: Option<PathBuf>) -> Self {
        Self { writable: folder, ..self }
    }

    pub(crate) fn start(&self, command: &mut Command) -> io::Result<Child> {
        let Some(folder) = &self.writable else { return command.spawn() };
        let runtime = Handle::current();
        let confined = || {
            let _entered = runtime.enter();
            restrict([folder, &self.settings.work_folder]).map_err(io::Error::other)?;
            command.spawn()
        };
        // A restriction cannot be lifted, so it gets a thread of its own.
        std::thread::scope(|scope| {
            let started = std::thread::Builder::new().spawn_scoped(scope, confined)?.join();
            started.unwrap_or_else(|panic| std::panic::resume_unwind(panic))
        })
    }
}
