//! Decides as whom an executable runs, and gives that user the job's data.

use std::fs;
use std::io;
use std::os::unix::fs::{MetadataExt, lchown};
use std::path::Path;

use guard::HostUser;
use model::Slot;

use super::GuardedDriver;
use crate::driver::{Cause, DriverError, DriverKind, JobSpec};
use crate::host::naming::DataFolder;
use crate::volumes::walk::walk_and_return;

/// Entries of a data folder that a restart looks at.
const SAMPLE_MAX: usize = 1_000;

/// The error of an executable that asks for root in vain.
pub(super) fn root_denied() -> DriverError {
    let message = "this host does not allow root: run `muster host allow root --host HOST` (on a locked host, `touch /var/lib/muster-agent/allow-root` and restart its agent), or deploy with `--user nobody`";
    DriverError::transient(Cause::Spec, message)
}

impl GuardedDriver {
    /// Gives an unprivileged executable this host's account. One that an earlier release has started as root stays root
    /// until its next version, which can fall back, and not only until the next reboot.
    pub(super) fn choose_account(&self, spec: &mut JobSpec, earlier: Option<&JobSpec>) {
        let was_root = earlier.is_some_and(|earlier| {
            *earlier == JobSpec { cgroup: earlier.cgroup.clone(), ..spec.clone() }
        });
        let stays_root = was_root && self.config.executables.allow_root;
        if spec.driver == DriverKind::Exec && !spec.process.user.is_empty() && !stays_root {
            spec.account.clone_from(&self.config.executables.user);
        }
    }

    /// The user of a job, if it is not the agent's. Fails if the job asks for root, and this host does not allow that.
    pub(super) fn user_of(&self, spec: &JobSpec) -> Result<Option<HostUser>, DriverError> {
        let own_program = crate::database::module().path;
        let needs_root = spec.driver == DriverKind::Exec
            && (spec.account.is_empty() || spec.account == model::ROOT)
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
    let slot = top.file_name().and_then(|name| DataFolder::parse_name(name.to_str()?));
    let is_migration = spec.is_task() && !matches!(slot, Some((Slot::Run(_), _)));
    // The previous version may still run during a migration. Only root can do without owning its files.
    let is_taken =
        |found: &fs::Metadata| found.uid() != user.uid && (!is_migration || found.uid() == 0);
    let mut sample = fs::read_dir(top)?.flatten().take(SAMPLE_MAX);
    let is_due = is_new
        || is_taken(&fs::metadata(top)?)
        || sample.any(|entry| entry.metadata().is_ok_and(|found| is_taken(&found)));
    if !is_due {
        return Ok(());
    }
    // A folder comes after its entries, so the next start continues an interrupted walk.
    walk_and_return(Path::new(""), top, &mut |entry| {
        let is_complete = entry.children.is_some() || !entry.found.is_dir();
        if is_complete && is_taken(entry.found) {
            lchown(entry.at, Some(user.uid), Some(user.gid))?;
        }
        Ok(())
    })
}
