//! Files of the host that change while a container runs: its name resolution, and its devices.

use std::fs;
use std::os::unix::fs::MetadataExt;

use super::Container;
use super::name_files::NameFiles;

/// Interval between looks at the host's files, in ms.
const CHECK_EVERY_MS: u64 = 5_000;

/// Follows the host's files for a running container.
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

    /// Updates the container's copies. Returns when to call again.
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
