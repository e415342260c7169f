//! The groups that enclose this process, such as that of its systemd unit. Counting a job must not lift their limits.

use std::fs;
use std::path::{Path, PathBuf};

use super::{CgroupVersion, Cgroups, Controller};

/// The limits of version 2 that a job would lose in a group of its own.
const LIMITS: [&str; 3] = ["memory.max", "memory.high", "cpu.max"];

impl Cgroups {
    /// Adds this process's groups from the text of `/proc/self/cgroup`.
    pub(super) fn with_homes(mut self, text: &str) -> Self {
        for (controller, (version, root)) in &self.roots {
            let path = own_path(text, (*version == CgroupVersion::V1).then(|| controller.name()));
            self.homes
                .extend(path.map(|path| (*controller, root.join(path.trim_start_matches('/')))));
        }
        self
    }

    /// The folder for groups that only count. Version 2 lets a group with processes give no controller to its children.
    pub(super) fn counting_base(&self, controller: Controller) -> Option<&PathBuf> {
        let (version, root) = self.roots.get(&controller)?;
        // In a container the mount may begin at the own group, whose path then leads nowhere.
        let home = self.homes.get(&controller).filter(|home| home.is_dir());
        Some(home.filter(|_| *version == CgroupVersion::V1).unwrap_or(root))
    }

    /// All folders that may have the parent of jobs' groups.
    pub(super) fn bases(&self) -> impl Iterator<Item = &PathBuf> {
        let counting = self.roots.keys().filter_map(|controller| self.counting_base(*controller));
        let all = self.roots.values().map(|(_, root)| root).chain(counting);
        all.collect::<std::collections::BTreeSet<_>>().into_iter()
    }

    /// Whether a job would leave a limit behind if it joined a group below the [counting base](Self::counting_base).
    pub(super) fn would_lift_limit(&self, controller: Controller) -> bool {
        let (Some((CgroupVersion::V2, root)), Some(home)) =
            (self.roots.get(&controller), self.homes.get(&controller))
        else {
            return false;
        };
        let is_limited = |dir: &Path| {
            let mut texts =
                LIMITS.iter().filter_map(|file| fs::read_to_string(dir.join(file)).ok());
            texts.any(|text| !text.starts_with("max"))
        };
        home.ancestors().take_while(|dir| dir.starts_with(root) && dir != root).any(is_limited)
    }
}

/// Parses a group's path from `/proc/self/cgroup`: of a version 1 controller, or of the unified
/// hierarchy if `controller` is `None`.
pub(super) fn own_path<'a>(text: &'a str, controller: Option<&str>) -> Option<&'a str> {
    text.lines().find_map(|line| {
        let mut fields = line.splitn(3, ':').skip(1);
        let names = fields.next()?;
        let here = match controller {
            None => names.is_empty(),
            Some(controller) => names.split(',').any(|name| name == controller),
        };
        if here { fields.next() } else { None }
    })
}
