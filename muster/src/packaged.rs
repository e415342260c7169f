//! The places of the Debian package, and whether it is installed.

use std::{
    io::{self, Write},
    path::Path,
};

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
    let file = (data == Path::new(NODE_DATA)).then(|| Path::new(NODE_SETTINGS))?;
    // An admin may have closed the folder, which only systemd had to read before 0.17.
    let exists = file.try_exists().inspect_err(|error| {
        let _ = writeln!(io::stderr(), "warning: {NODE_SETTINGS} is ignored: {error}");
    });
    exists.is_ok_and(|exists| exists).then_some(file)
}
