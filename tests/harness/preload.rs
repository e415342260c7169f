//! Builds C libraries that tests preload into processes.

use std::{
    path::{Path, PathBuf},
    process::Command,
};

/// Builds a C source of this crate as a shared library in `place`. `None`, with a message, if there is no C
/// compiler.
///
/// # Panics
/// The C compiler cannot build it.
pub(crate) fn build(source: &str, place: &Path) -> Option<PathBuf> {
    prerequisites::require_programs(&["cc"]).then_some(())?;
    let library = place.join("preloaded.so");
    let built = Command::new("cc")
        .args(["-Og", "-Wall", "-Wextra", "-Werror", "-shared", "-fPIC", "-o"])
        .arg(&library)
        .arg(Path::new(env!("CARGO_MANIFEST_DIR")).join(source))
        .args(["-ldl", "-lpthread"])
        .output()
        .expect("cc can be started");
    assert!(built.status.success(), "{}", String::from_utf8_lossy(&built.stderr));
    Some(library)
}
