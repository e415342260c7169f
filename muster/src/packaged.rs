//! The places of the Debian package, and whether it is installed.

use std::path::Path;

/// The folder of the node that `muster-node.service` runs.
pub(crate) const NODE_DATA: &str = "/var/lib/muster";
pub(crate) const NODE_SETTINGS: &str = "/etc/muster/node.toml";

/// Whether a package has installed this unit. The install line and admins put theirs below `/etc`.
pub(crate) fn has_unit(name: &str) -> bool {
    ["/lib/systemd/system", "/usr/lib/systemd/system"]
        .iter()
        .any(|folder| Path::new(folder).join(name).exists())
}

/// The settings file of the node in `data`, if that is the unit's and the file exists.
pub(crate) fn node_settings(data: &Path) -> Option<&'static Path> {
    let file = Path::new(NODE_SETTINGS);
    // A file that cannot be looked at must fail the start instead of being ignored.
    (data == Path::new(NODE_DATA) && !matches!(file.try_exists(), Ok(false))).then_some(file)
}
