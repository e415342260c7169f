//! Tells whether the Debian package is installed.

use std::path::Path;

/// Whether a package has installed this unit. The install line and admins put theirs below `/etc`.
pub(crate) fn has_unit(name: &str) -> bool {
    ["/lib/systemd/system", "/usr/lib/systemd/system"]
        .iter()
        .any(|folder| Path::new(folder).join(name).exists())
}
