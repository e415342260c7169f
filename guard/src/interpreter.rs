//! Checks that a job's user may run the interpreter of a module.
//!
//! The init process keeps its capabilities until the program replaces it. So the kernel would start an interpreter in
//! a closed folder, which then could not load its libraries and would only end with code 127.

use std::fs::File;
use std::io::{self, Read};
use std::path::{Path, PathBuf};

use nix::errno::Errno;
use nix::unistd::{AccessFlags, Uid, User, access};

/// The kernel reads this much of a script's first line.
const LINE_BYTES: u64 = 256;

/// Fails with the reason and the remedy if the user of this process cannot run `program` or its interpreter.
pub(crate) fn check(program: &Path) -> io::Result<()> {
    let interpreter = named_by(program);
    // A relative path depends on the job's folder or its `PATH`.
    let paths = interpreter.as_deref().into_iter().chain([program]);
    for path in paths.filter(|path| path.is_absolute()) {
        // This ignores the capabilities of a user other than root.
        let Err(error @ (Errno::EACCES | Errno::ENOENT)) = access(path, AccessFlags::X_OK) else {
            continue;
        };
        let uid = Uid::current();
        let user = User::from_uid(uid).ok().flatten();
        let user = user.map_or_else(|| uid.to_string(), |user| user.name);
        let subject = if path == program {
            "it".into()
        } else {
            format!("its interpreter {}", path.display())
        };
        return Err(io::Error::other(format!(
            "the user {user} cannot run {subject}: {}; install it in a folder that this user can enter, \
             such as /usr/local/bin",
            io::Error::from(error)
        )));
    }
    Ok(())
}

/// The program in the `#!` line of a script.
fn named_by(script: &Path) -> Option<PathBuf> {
    let mut start = Vec::new();
    File::open(script).ok()?.take(LINE_BYTES).read_to_end(&mut start).ok()?;
    let line = start.strip_prefix(b"#!")?.split(|byte| *byte == b'\n').next()?;
    str::from_utf8(line).ok()?.split([' ', '\t']).find(|word| !word.is_empty()).map(PathBuf::from)
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::os::unix::fs::PermissionsExt;

    #[test]
    fn interpreter_that_cannot_run_is_named_with_its_reason() {
        let folder = tempfile::tempdir().unwrap();
        let (script, node) = (folder.path().join("script"), folder.path().join("node"));
        fs::write(&script, format!("#! {} --flag\n", node.display())).unwrap();
        fs::set_permissions(&script, PermissionsExt::from_mode(0o755)).unwrap();
        let said = || super::check(&script).unwrap_err().to_string();
        assert!(said().contains(&format!("interpreter {}: No such file", node.display())));
        fs::write(&node, "").unwrap();
        assert!(said().contains("Permission denied (os error 13); install it"), "{}", said());
        fs::set_permissions(&node, PermissionsExt::from_mode(0o755)).unwrap();
        super::check(&script).unwrap();
    }
}
