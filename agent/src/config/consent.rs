//! The consents to root and to configurations, as files in the agent's folder.
//!
//! They stay out of the settings file. An installed program of 0.17 reads that before it starts an upgraded one, and
//! ends for good at a setting that it does not know.

use std::fs::{DirBuilder, File};
use std::io;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};

use guard::files::write_with_mode;
use model::Grant;

/// The permissions that are files.
pub const ALL: [Grant; 2] = [Grant::Root, Grant::Managed];

/// The file that gives a consent by its existence.
pub fn path(data: &Path, grant: &Grant) -> PathBuf {
    data.join(format!("allow-{grant}"))
}

/// Gives a consent from the agent's next start, which may be its first.
///
/// # Errors
/// When the folder cannot be written.
pub fn give(data: &Path, grant: &Grant) -> io::Result<()> {
    DirBuilder::new().recursive(true).mode(0o700).create(data)?;
    write_with_mode(&path(data, grant), b"", 0o600)?;
    File::open(data)?.sync_all()
}

/// The consents of a folder, as flags of the agent.
pub fn flags(data: &Path) -> Vec<(String, String)> {
    let given = ALL.into_iter().filter(|grant| path(data, grant).exists());
    let keys = given.map(|grant| grant.parts().0);
    keys.map(|key| (format!("{}.{key}", Grant::section(key)), "true".to_owned())).collect()
}
