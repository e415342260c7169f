//! Paths below a folder of foreign files, such as those of a container image.
//!
//! They are resolved as if the folder were `/`: no link and no `..` leads out of it. What was found is then used through
//! `/proc/self/fd`, so that nothing can change in between.

use std::fs::{self, File};
use std::io;
use std::os::fd::{AsRawFd, OwnedFd};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

use nix::errno::Errno;
use nix::fcntl::{OFlag, OpenHow, ResolveFlag, open, openat2};
use nix::sys::stat::Mode;

mod stepwise;

/// A folder that counts as `/`.
pub struct ImageRoot(OwnedFd);

/// A file or folder that was found. Its name works as long as this value lives.
pub struct ResolvedPath(OwnedFd);

impl ResolvedPath {
    /// A path that leads to it, whatever happens to its name.
    pub fn path(&self) -> PathBuf {
        PathBuf::from(format!("/proc/self/fd/{}", self.0.as_raw_fd()))
    }
}

impl ImageRoot {
    /// Opens the folder.
    pub fn open(folder: &Path) -> io::Result<Self> {
        let flags = OFlag::O_PATH | OFlag::O_DIRECTORY | OFlag::O_CLOEXEC;
        Ok(Self(open(folder, flags, Mode::empty())?))
    }

    fn look(&self, path: &Path, flags: OFlag) -> nix::Result<OwnedFd> {
        let path = path.strip_prefix("/").unwrap_or(path);
        let path = if path.as_os_str().is_empty() { Path::new(".") } else { path };
        match self.look_by_kernel(path, flags) {
            // The kernel is older than 5.6, a filter around the agent denies the call, or anything on the host was renamed
            // or mounted while the kernel followed a `..`.
            Err(Errno::ENOSYS | Errno::EPERM | Errno::EAGAIN) => {
                stepwise::open(&self.0, path, flags)
            }
            result => result,
        }
    }

    fn look_by_kernel(&self, path: &Path, flags: OFlag) -> nix::Result<OwnedFd> {
        let resolve = ResolveFlag::RESOLVE_IN_ROOT | ResolveFlag::RESOLVE_NO_MAGICLINKS;
        let how = OpenHow::new().flags(flags | OFlag::O_CLOEXEC).resolve(resolve);
        openat2(&self.0, path, how)
    }

    /// Whether this host has `openat2`.
    pub(crate) fn is_resolved_by_kernel(&self) -> bool {
        self.look_by_kernel(Path::new("."), OFlag::O_PATH).is_ok()
    }

    /// Finds a file or folder. Follows links.
    pub fn find(&self, path: &Path) -> io::Result<ResolvedPath> {
        Ok(ResolvedPath(self.look(path, OFlag::O_PATH)?))
    }

    /// Opens a file to read it.
    pub fn read(&self, path: &Path) -> io::Result<File> {
        Ok(self.look(path, OFlag::O_RDONLY)?.into())
    }

    /// Opens an existing file with other flags. Follows links.
    pub fn open_with(&self, path: &Path, flags: OFlag) -> io::Result<File> {
        Ok(self.look(path, flags)?.into())
    }

    /// Finds a folder, and creates it and those above it where they are missing.
    pub fn folder(&self, path: &Path) -> io::Result<ResolvedPath> {
        match self.find(path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            found => return found,
        }
        let above = self.folder(path.parent().ok_or(io::ErrorKind::NotFound)?)?;
        // A path that ends in `..` has no name.
        if let Some(name) = path.file_name() {
            let made = above.path().join(name);
            fs::create_dir(&made)?;
            fs::set_permissions(&made, PermissionsExt::from_mode(0o755))?;
        }
        self.find(path)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::unix::fs::symlink;

    #[test]
    fn no_path_leads_out() {
        let folder = tempfile::tempdir().unwrap();
        let root = folder.path().join("root");
        fs::create_dir_all(root.join("etc")).unwrap();
        fs::write(folder.path().join("secret"), "outside").unwrap();
        fs::write(root.join("secret"), "inside").unwrap();
        symlink("/secret", root.join("etc/absolute")).unwrap();
        symlink("../../secret", root.join("etc/relative")).unwrap();
        let inside = ImageRoot::open(&root).unwrap();
        for path in ["etc/absolute", "/etc/relative", "../secret", "etc/../../secret"] {
            let text = io::read_to_string(inside.read(Path::new(path)).unwrap()).unwrap();
            assert_eq!(text, "inside", "{path}");
        }
        let made = inside.folder(Path::new("/a/b/../c")).unwrap();
        fs::write(made.path().join("file"), "").unwrap();
        assert!(root.join("a/c/file").exists());
    }
}
