//! The shipped files that have passwords. They are empty in their content, and files in memory are mounted over them.

use std::fs;
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use model::Volume;
use nix::mount::{MntFlags, MsFlags, mount, umount2};

use crate::container::Container;
use crate::container::mounts::{NONE, mount_memory, trying};
use crate::container::opened::set_owner_and_mode;
use crate::files::ImageRoot;

/// The place at which the files are written, in the container's folder.
const MEMORY: &str = "secret-files";

impl Container {
    /// Fills the secret files of a volume in `top`, which is the `part` of its content. Each keeps its owner and mode.
    /// Returns the new mounts, which only this container's mount namespace has.
    pub(in crate::container) fn fill_secret_files(
        &self,
        volume: &Volume,
        top: &Path,
        part: &str,
    ) -> io::Result<Vec<PathBuf>> {
        let (memory, mut mounts) = (self.folder.join(MEMORY), Vec::new());
        if volume.secret_files.is_empty() {
            return Ok(mounts);
        }
        mount_memory(&memory, MsFlags::MS_NOSUID | MsFlags::MS_NODEV)?;
        for (number, (path, variable)) in volume.secret_files.iter().enumerate() {
            let Ok(inner) = Path::new(path).strip_prefix(part) else { continue };
            let source = memory.join(number.to_string());
            let filled = self.fill_file(variable, &source, top, inner);
            mounts.push(filled.map_err(trying(format_args!("fill {path} from {variable}")))?);
        }
        // The files last as long as their own mounts.
        umount2(&memory, MntFlags::MNT_DETACH)?;
        Ok(mounts)
    }

    fn fill_file(
        &self,
        variable: &str,
        source: &Path,
        top: &Path,
        inner: &Path,
    ) -> io::Result<PathBuf> {
        let secret = self.secrets.iter().find(|secret| secret.name == variable);
        let secret = secret.ok_or_else(|| io::Error::other("it is no secret with `file: true`"))?;
        let target = if inner.as_os_str().is_empty() {
            top.to_owned()
        } else {
            let found = ImageRoot::open(top)?.find(inner)?;
            fs::read_link(found.path())?
        };
        let empty = fs::symlink_metadata(&target)?;
        if !empty.is_file() {
            return Err(io::Error::other("it is no file"));
        }
        fs::write(source, &secret.value)?;
        let owner = self.owner().map(|_| (empty.uid(), empty.gid()));
        set_owner_and_mode(source, owner, empty.mode() & 0o777)?;
        mount(Some(source), &target, NONE, MsFlags::MS_BIND, NONE)?;
        Ok(target)
    }

    /// Identifies a content together with the values of its secret files.
    pub(in crate::container) fn filled_digest(&self, volume: &Volume, content: String) -> String {
        if volume.secret_files.is_empty() {
            return content;
        }
        let mut hasher = artifact::Hasher::new();
        hasher.update(content.as_bytes());
        for (path, variable) in volume.secret_files.iter() {
            for secret in self.secrets.iter().filter(|secret| secret.name == *variable) {
                hasher.update(format!("\0{path}\0{}\0", secret.value.len()).as_bytes());
                hasher.update(&secret.value);
            }
        }
        hasher.finish().to_string()
    }
}
