//! Finds the passwords in the files that a package ships. They are no secrets, but the output of its jobs hides them too.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io::{self, BufRead, BufReader, Read};
use std::path::{Path, PathBuf};

use artifact::content::ENTRIES_MAX;
use identity::Secret;
use manifest::deploy::passwords::in_shipped_file;
use model::Digest;
use storage::Disk;

use super::modules::UnpackedImage;
use super::{Passwords, StoredImages};
use crate::downloads::ImageError;
use crate::host_files::blocking;

/// Most bytes of text that are searched in one content, because a start waits for that.
const TEXT_BYTES_MAX: u64 = 16 << 20;
/// Most passwords of one content, and their bytes together.
const FOUND_MAX: usize = 1_000;
const FOUND_BYTES_MAX: usize = 256 << 10;

impl<D: Disk> StoredImages<D> {
    pub(super) async fn passwords_of(&self, content: Digest) -> Result<Passwords, ImageError> {
        if let Some(known) = storage::lock(&self.passwords).get(&content) {
            return Ok(known.clone());
        }
        let failed = |why: String| ImageError::transient(format!("content {content}: {why}"));
        let Some(UnpackedImage::Container { container }) = self.manifest(content).await? else {
            return Err(failed("it is not unpacked as files".to_owned()));
        };
        let Some(layer) = container.layers.first() else { return Ok(Vec::new()) };
        let root = self.layers.join(layer);
        let searched = blocking(move || search(&root)).await;
        let (found, is_complete) = searched.map_err(|error| failed(error.to_string()))?;
        if !is_complete {
            tracing::warn!(%content, "shipped files have too much text or too many passwords to mask all");
        }
        let found = Vec::from_iter(found.into_iter().map(|text| Secret::new(text.into_bytes())));
        storage::lock(&self.passwords).insert(content, found.clone());
        Ok(found)
    }
}

/// `None` for an entry whose mode keeps out an agent that is not root. Its job still starts.
fn permitted<T>(result: io::Result<T>) -> io::Result<Option<T>> {
    match result {
        Err(error) if error.kind() == io::ErrorKind::PermissionDenied => Ok(None),
        result => result.map(Some),
    }
}

/// The files below a folder, the smallest first, as settings are small. Follows no link.
fn files_by_size(root: &Path) -> io::Result<BTreeSet<(u64, PathBuf)>> {
    let (mut files, mut folders) = (BTreeSet::new(), vec![root.to_owned()]);
    while let Some(folder) = folders.pop() {
        let entries = permitted(fs::read_dir(folder))?.into_iter().flatten();
        for entry in entries.take(ENTRIES_MAX - files.len()) {
            let entry = entry?;
            let Some(found) = permitted(entry.metadata())? else { continue };
            folders.extend(found.is_dir().then(|| entry.path()));
            files.extend(found.is_file().then(|| (found.len(), entry.path())));
        }
    }
    Ok(files)
}

/// The passwords below a folder, and whether the search has stayed within its limits.
fn search(root: &Path) -> io::Result<(BTreeSet<String>, bool)> {
    let (mut found, mut found_bytes, mut left) = (BTreeSet::new(), 0, TEXT_BYTES_MAX);
    for (_, path) in files_by_size(root)? {
        let Some(file) = permitted(File::open(&path))? else { continue };
        let (mut file, mut bytes) = (BufReader::new(file.take(left)), Vec::new());
        if file.fill_buf()?.contains(&0) {
            continue;
        }
        left -= file.read_to_end(&mut bytes)? as u64;
        let name = path.strip_prefix(root).unwrap_or(&path).to_string_lossy();
        for password in in_shipped_file(&name, &String::from_utf8_lossy(&bytes)) {
            found_bytes += if found.contains(&password) { 0 } else { password.len() };
            if found.len() == FOUND_MAX || found_bytes > FOUND_BYTES_MAX {
                return Ok((found, false));
            }
            found.insert(password);
        }
    }
    Ok((found, left > 0))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn large_text_is_searched_but_no_link_or_binary_file() {
        let folder = tempfile::tempdir().unwrap();
        let root = folder.path().join("vendor");
        fs::create_dir_all(root.join("db")).unwrap();
        fs::write(folder.path().join("outside"), "password=outside").unwrap();
        std::os::unix::fs::symlink("../outside", root.join("file")).unwrap();
        std::os::unix::fs::symlink("..", root.join("folder")).unwrap();
        fs::write(root.join("picture"), "\0\npassword=binary").unwrap();
        fs::write(root.join("db/dump"), "-".repeat(2 << 20) + "\npassword=late").unwrap();
        assert_eq!(search(&root).unwrap(), (["password=late".to_owned()].into(), true));
        assert!(search(&root.join("missing")).is_err());
    }

    #[test]
    fn small_file_is_searched_before_a_limit_is_reached() {
        let long = format!("#{}\n", "-".repeat(1 << 20)).repeat(16) + "password=beyond";
        let numbered = |end: &str| {
            (0..2 * FOUND_MAX).map(|at| format!("token=a{at}{end}\n")).collect::<String>()
        };
        for (text, count) in
            [(long, 1), (numbered(""), FOUND_MAX), (numbered(&"x".repeat(4_000)), 66)]
        {
            let root = tempfile::tempdir().unwrap();
            fs::write(root.path().join("large"), text).unwrap();
            fs::write(root.path().join("small"), "password=first").unwrap();
            let (found, is_complete) = search(root.path()).unwrap();
            assert!(found.contains("password=first") && !is_complete);
            assert_eq!(found.len(), count);
        }
    }
}
