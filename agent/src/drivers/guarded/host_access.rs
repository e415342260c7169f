//! Checks before each start that a container uses only what the operator of this host offers.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use guard::files::ImageRoot;
use model::{Privileges, Process};

use crate::driver::{Cause, DriverError};
use crate::host::mounts::OF_KERNEL;

/// The folder with the marks of [`check_host_paths`], in the agent's folder.
pub(super) const SEEN: &str = "host-paths";

/// Fails if a path of this host leads out of those that containers may use: a container may have put a link there. A
/// member of a group gets a missing folder, as under Docker Compose. `seen` has a mark for each path that has existed:
/// if it is missing later, its disk is not mounted yet, and a new folder would hide the data.
pub(super) fn check_host_paths(
    offered: &[String],
    process: &Process,
    seen: &Path,
) -> Result<(), DriverError> {
    let offered: Vec<PathBuf> =
        offered.iter().filter_map(|path| fs::canonicalize(path).ok()).collect();
    for path in process.guarded_host_paths() {
        let is_device = process.devices.iter().any(|device| device == path);
        let mark = mark_of(path, seen);
        let is_new = process.group.is_some() && !is_device && !mark.exists();
        let found = match fs::canonicalize(path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound && is_new => {
                create(&offered, Path::new(path)).and_then(|()| fs::canonicalize(path))
            }
            found => found,
        };
        let found = found.and_then(|found| {
            if is_new {
                fs::create_dir_all(seen)?;
                fs::write(&mark, path)?;
                fs::File::open(seen)?.sync_all()?;
            }
            Ok(found)
        });
        let found = found.map_err(|error| {
            let mut message = format!("host path {path}: {error}");
            if error.kind() == io::ErrorKind::NotFound && mark.exists() {
                message += "; if it was removed on purpose, create it again";
            }
            DriverError::transient(Cause::Spec, message)
        })?;
        if !offered.iter().any(|offered| found.starts_with(offered)) {
            let message = format!("this host does not offer {}", found.display());
            return Err(DriverError::transient(Cause::Spec, message));
        }
    }
    Ok(())
}

fn mark_of(path: &str, seen: &Path) -> PathBuf {
    seen.join(artifact::Digest::of(path.as_bytes()).to_hex())
}

/// The process for which [`check_host_paths`] creates nothing. A job that moves here may get a new writable folder,
/// but an empty folder cannot stand in for files that it reads.
pub(super) fn with_needed_paths(process: &Process, seen: &Path) -> Process {
    let mut needed = process.clone();
    if needed.group.0.take().is_some() {
        needed.volumes.retain(|volume| {
            let path = &volume.host_path;
            volume.read_only || Path::new(path).exists() || mark_of(path, seen).exists()
        });
    }
    needed
}

/// Creates a folder if it lies below an offered one.
fn create(offered: &[PathBuf], path: &Path) -> io::Result<()> {
    let real = path
        .ancestors()
        .find_map(|above| Some(fs::canonicalize(above).ok()?.join(path.strip_prefix(above).ok()?)));
    let real = real.filter(|real| !OF_KERNEL.iter().any(|folder| real.starts_with(folder)));
    let place = offered.iter().find_map(|top| Some((top, real.as_ref()?.strip_prefix(top).ok()?)));
    place.map_or(Ok(()), |(top, below)| ImageRoot::open(top)?.folder(below).map(drop))
}

/// Fails if the host does not allow the privileges or the CDI devices of a container.
pub(super) fn check_privileges(allowed: &Privileges, process: &Process) -> Result<(), DriverError> {
    let may_raise = allowed.privileged || allowed.capabilities.contains("SYS_NICE");
    let message = if let Some((name, usual)) =
        process.container.raised_priority().filter(|_| !may_raise)
    {
        format!("ulimit {name} above {usual} needs SYS_NICE in the agent's containers.capabilities")
    } else if let Some(name) = process.cdi_devices().find(|name| !allowed.allow_cdi(name)) {
        format!("the CDI device {name} is not in the agent's containers.cdi_devices")
    } else if !allowed.cover(&process.container) {
        "this host does not allow the container's capabilities, groups or privileged mode"
            .to_owned()
    } else {
        return Ok(());
    };
    Err(DriverError::transient(Cause::Spec, message))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn moved_job_needs_the_paths_that_it_reads_and_its_check_creates_nothing() {
        let root = tempfile::tempdir().unwrap();
        let (offered, seen) = ([root.path().display().to_string()], root.path().join(SEEN));
        let check = |read_only| {
            let host_path = format!("{}/shop", offered[0]);
            let volume = model::Volume { host_path, read_only, ..model::Volume::default() };
            let (group, volumes) = (model::Name::new("stack").ok().into(), vec![volume].into());
            let process = Process { group, volumes, ..Process::default() };
            check_host_paths(&offered, &with_needed_paths(&process, &seen), &seen)
        };
        check(false).unwrap();
        let error = check(true).unwrap_err().to_string();
        assert!(error.contains("/shop: No such file"), "{error}");
        assert_eq!(fs::read_dir(root.path()).unwrap().count(), 0);
    }
}
