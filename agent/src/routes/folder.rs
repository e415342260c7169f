//! The folder with the files of the routing table.

use std::fs::{self, Permissions};
use std::io;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

use guard::files::write_with_mode;
use guard::layout::{ENDPOINTS, ROUTES};
use model::RoutingTable;

use super::{nginx, traefik};
use crate::host_files::load;

/// The folder. Jobs mount it as a whole, so they see files that were replaced.
pub(crate) struct RouteFolder(PathBuf);

impl RouteFolder {
    /// The folder below the agent's.
    pub(crate) fn of(root: &Path) -> Self {
        Self(root.join(ROUTES))
    }

    /// The table that was written last; empty if there is none.
    pub(crate) fn read(&self) -> RoutingTable {
        load(&self.0.join(ENDPOINTS)).unwrap_or_default()
    }

    /// Replaces the files that differ, each in one step: a proxy must never read a part of one.
    pub(crate) fn write(&self, table: &RoutingTable, certificates: &str) -> io::Result<()> {
        fs::create_dir_all(&self.0)?;
        // Containers run as any user.
        fs::set_permissions(&self.0, Permissions::from_mode(0o755))?;
        for (name, text) in [
            (ENDPOINTS, serde_json::to_string_pretty(table)? + "\n"),
            ("traefik.yaml", traefik::configuration(table, certificates)),
            ("nginx.conf", nginx::configuration(table)),
        ] {
            let path = self.0.join(name);
            if !fs::read(&path).is_ok_and(|present| present == text.as_bytes()) {
                write_with_mode(&path, text.as_bytes(), 0o644)?;
            }
        }
        Ok(())
    }
}
