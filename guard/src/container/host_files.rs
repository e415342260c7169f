//! Files of the host that change while a job runs: its name resolution, and the devices of a container.

use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use super::Container;
use super::name_files::NameFiles;
use crate::network::Site;
use crate::spec::JobSpec;

/// Interval between looks at the host's files, in ms.
const CHECK_EVERY_MS: u64 = 5_000;

/// Follows the host's files for a running job.
pub(crate) struct HostFiles {
    names: NameFiles,
    /// Each device with its number at the start.
    devices: Vec<(String, Option<u64>)>,
    due_ms: u64,
}

impl HostFiles {
    /// Notes the host's files before the container starts.
    pub(crate) fn of(container: &Container) -> Self {
        let nodes = container.cdi.device_nodes.iter().map(crate::cdi::DeviceNode::on_host);
        let paths = container.devices.iter().map(String::as_str).chain(nodes);
        let devices = paths.map(|path| (path.to_owned(), device_number(path)));
        Self { names: NameFiles::of(container), devices: devices.collect(), due_ms: 0 }
    }

    /// Writes the file that an executable sees as `/etc/hosts`, and returns its path too. Root may want to edit the host's
    /// file, so it gets a copy only if its settings have a name of the site.
    pub(crate) fn of_executable(
        dir: &Path,
        spec: &JobSpec,
        is_root: bool,
    ) -> Option<(Self, PathBuf)> {
        let site = Some(Site::of(spec)).filter(|site| !is_root || site.is_named_in(spec))?;
        // A full disk must not keep the job from starting.
        let (names, path) = NameFiles::of_executable(dir, site).ok()?;
        Some((Self { names, devices: Vec::new(), due_ms: 0 }, path))
    }

    /// Updates the job's copies. Returns when to call again.
    ///
    /// # Errors
    /// The container has to restart, because a device came back under another number.
    pub(crate) fn follow(&mut self, now_ms: u64) -> Result<u64, String> {
        if now_ms < self.due_ms {
            return Ok(self.due_ms);
        }
        self.due_ms = now_ms.saturating_add(CHECK_EVERY_MS);
        self.names.follow();
        let is_replaced = |(path, first): &&(String, Option<u64>)| {
            device_number(path).is_some_and(|now| Some(now) != *first)
        };
        match self.devices.iter().find(is_replaced) {
            Some((path, _)) => Err(format!("host device {path} has changed")),
            None => Ok(self.due_ms),
        }
    }
}

fn device_number(path: &str) -> Option<u64> {
    fs::metadata(path).ok().map(|found| found.rdev())
}
