//! Decides as whom an executable runs, and gives that user the job's data.

use std::fs;
use std::io;
use std::os::unix::fs::{MetadataExt, lchown};
use std::path::Path;

use guard::HostUser;

use super::GuardedDriver;
use crate::driver::{Cause, DriverError, DriverKind, JobSpec};
use crate::volumes::walk::walk_and_return;

/// Entries of a data folder that a restart looks at.
const SAMPLE_MAX: usize = 1_000;

/// The error of an executable that asks for root in vain.
pub(super) fn root_denied() -> DriverError {
    let message = "this host does not allow root: deploy with `--user nobody`, or run `muster agent allow root` there";
    DriverError::transient(Cause::Spec, message)
}

impl GuardedDriver {
    /// Puts this host's account in place of the unprivileged user. The guard takes no user for root.
    pub(super) fn choose_user(&self, spec: &mut JobSpec) {
        if spec.driver == DriverKind::Exec && !spec.process.user.is_empty() {
            let own = &self.config.executables.user;
            spec.process.user = if own == model::ROOT { String::new() } else { own.clone() };
        }
    }

    /// The user of a job, if it is not the agent's. Fails if the job asks for root, and this host does not allow that.
    pub(super) fn user_of(&self, spec: &JobSpec) -> Result<Option<HostUser>, DriverError> {
        let own_program = crate::database::module().path;
        let needs_root = spec.driver == DriverKind::Exec
            && spec.process.user.is_empty()
            && spec.modules.iter().any(|module| module.path != own_program);
        if needs_root && !self.config.executables.allow_root {
            return Err(root_denied());
        }
        HostUser::of(spec).map_err(|error| DriverError::transient(Cause::Spec, error.to_string()))
    }
}

/// Gives a user the data folder of its job. The files may come from an earlier version that was root, from an import, or
/// from a host with another account. Only a job that `is_new` pays for a look at all of them.
pub(super) fn hand_over(spec: &JobSpec, user: &HostUser, is_new: bool) -> io::Result<()> {
    let top = &spec.data_dir;
    let is_foreign = |found: io::Result<fs::Metadata>| found.is_ok_and(|own| own.uid() != user.uid);
    let mut sample = fs::read_dir(top)?.flatten().take(SAMPLE_MAX);
    let is_due = if spec.is_task() {
        // The folder may be an application's, which keeps its files.
        sample.next().is_none()
    } else {
        is_new || is_foreign(fs::metadata(top)) || sample.any(|entry| is_foreign(entry.metadata()))
    };
    if !is_due {
        return Ok(());
    }
    // A folder comes after its entries, so the next start continues an interrupted walk.
    walk_and_return(Path::new(""), top, &mut |entry| {
        let is_complete = entry.children.is_some() || !entry.found.is_dir();
        if is_complete && entry.found.uid() != user.uid {
            lchown(entry.at, Some(user.uid), Some(user.gid))?;
        }
        Ok(())
    })
}
