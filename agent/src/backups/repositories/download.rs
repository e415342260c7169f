//! Downloads one archive of a backup. A volume arrives as a folder in both formats, so it takes its room only once.

use std::collections::BTreeMap;
use std::ffi::OsStr;
use std::fs::{self, File};
use std::io::{self, BufReader, ErrorKind, Read, Write};
use std::os::unix::fs::{MetadataExt, PermissionsExt, symlink};
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};

use artifact::Hasher;
use guard::files::{ImageRoot, remove_tree};
use model::{BackupCause, Digest};
use restic::{Leaf, Repository, Restored};

use crate::backups::local::survey::{Notes, Survey};
use crate::backups::{Archive, BackupError};
use crate::host_files::blocking;
use crate::images::layer::sparse;
use crate::volumes::{archive, properties::Properties, spare_bytes_at, walk::walk};

const PART_BYTES: usize = 256 << 10;
const NOTES_BYTES_MAX: u64 = 256 << 20;

pub(super) struct Download<'a> {
    pub(super) repository: &'a Repository,
    pub(super) id: &'a str,
    /// The archive's name in the backup.
    pub(super) name: &'a str,
    pub(super) archive: &'a Archive,
}

fn damaged(message: impl Into<String>) -> BackupError {
    BackupError::new(BackupCause::Damaged, message)
}

fn sync(folder: &Path) -> io::Result<()> {
    Ok(nix::unistd::syncfs(File::open(folder)?)?)
}

/// Returns the digest of all bytes, and writes them durably to a file if one is given.
fn receive(from: &mut dyn Read, to: Option<PathBuf>) -> io::Result<artifact::Digest> {
    let mut file = to.map(File::create).transpose()?;
    let (mut hasher, mut part) = (Hasher::new(), vec![0; PART_BYTES]);
    while let count @ 1.. = from.read(&mut part)? {
        hasher.update(&part[..count]);
        file.iter_mut().try_for_each(|file| file.write_all(&part[..count]))?;
    }
    file.iter().try_for_each(File::sync_all).map(|()| hasher.finish())
}

/// Makes a file at a path below a restored folder, and leaves the folder of that file as it was.
fn add_file(top: &Path, path: &str, make: impl FnOnce(&Path) -> io::Result<()>) -> io::Result<()> {
    let (path, root) = (Path::new(path), ImageRoot::open(top)?);
    let found = root.find(path.parent().unwrap_or(path))?;
    let folder = found.path().join(".");
    let before = Properties::read(&folder, &folder.metadata()?)?;
    fs::set_permissions(&folder, PermissionsExt::from_mode(0o700))?;
    let at = folder.join(path.file_name().ok_or(ErrorKind::InvalidData)?);
    guard::files::removed(fs::remove_file(&at)).and_then(|()| make(&at))?;
    before.apply(&folder)
}

/// restic fills the holes of a file that an earlier attempt has begun. Those that would take much of the disk begin anew.
fn remove_large_holes(top: &Path, notes: &Notes) -> io::Result<()> {
    if !top.symlink_metadata().is_ok_and(|found| found.is_dir()) {
        return Ok(());
    }
    let mut room = spare_bytes_at(top)? / 4;
    for path in notes.sparse.keys() {
        let Ok(found) = top.join(path).symlink_metadata() else { continue };
        match room.checked_sub(found.len().saturating_sub(found.blocks() * 512)) {
            Some(left) => room = left,
            None => add_file(top, path, |_| Ok(()))?,
        }
    }
    Ok(())
}

/// Gives a symbolic link its target back, if restic has replaced bytes of that.
fn mend_link(top: &Path, path: &str, target: &OsStr) -> io::Result<()> {
    let at = top.join(path);
    let is_changed = |own: &str| own.contains(char::REPLACEMENT_CHARACTER);
    if !at.read_link().is_ok_and(|own| own.to_str().is_some_and(is_changed)) {
        return Ok(());
    }
    let properties = Properties::read(&at, &at.symlink_metadata()?)?;
    add_file(top, path, |at| symlink(target, at).and_then(|()| properties.apply(at)))
}

impl Download<'_> {
    /// See [`BackupRepositories::download`](crate::backups::BackupRepositories::download).
    pub(super) async fn run(&self, to: Option<&Path>) -> Result<Option<Digest>, BackupError> {
        let (Self { archive, name, .. }, to) = (self, to.map(Path::to_owned));
        if let Some(to) =
            to.clone().filter(|to| archive.is_of_chart() && !Notes::beside(to).exists())
        {
            let notes = Notes { claims: self.notes().await?.claims, ..Notes::default() };
            blocking(move || notes.write_beside(&to)).await?;
        }
        // One byte more changes the digest.
        let bytes_max = archive.bytes.saturating_add(1);
        let digest = match to {
            Some(to) if *archive.is_folder => return self.folder(to).await,
            None if *archive.is_folder => {
                self.repository.read(self.id, name, &mut tokio::io::sink()).await?;
                return Ok(Some(archive.digest));
            }
            Some(to) if archive.volume.is_some() => {
                let unpack = move |from: &mut dyn Read| {
                    remove_tree(&to)?;
                    archive::unpack(from, &to, None).and_then(|digest| sync(&to).map(|()| digest))
                };
                self.read(name, bytes_max, unpack).await?
            }
            Some(to) if *name == "dump" && self.repository.is_modern().await? => {
                return self.dump(to).await;
            }
            to => self.read(name, bytes_max, move |from| receive(from, to)).await?,
        };
        Ok(Some(Digest(*digest.as_bytes())))
    }

    /// Gives a file of the backup to work on another thread.
    async fn read<T: Send + 'static>(
        &self,
        path: &str,
        bytes_max: u64,
        work: impl FnOnce(&mut dyn Read) -> io::Result<T> + Send + 'static,
    ) -> Result<T, BackupError> {
        let (sent, received) = UnixStream::pair()?;
        sent.set_nonblocking(true)?;
        let mut sent = tokio::net::UnixStream::from_std(sent)?;
        let send = async move { self.repository.read(self.id, path, &mut sent).await };
        let work = blocking(move || {
            let mut from = BufReader::with_capacity(PART_BYTES, received);
            let result = work(&mut from.by_ref().take(bytes_max));
            Ok((result, from.read(&mut [0]).is_ok_and(|count| count == 0)))
        });
        let (sent, worked) = tokio::join!(send, work);
        // When one side fails, the other one only sees the end of the pipe.
        match (sent, worked?) {
            (Err(error), (_, true)) => Err(error.into()),
            (_, (Ok(value), true)) => Ok(value),
            (_, (Ok(_), false)) => Err(damaged("a file is longer than its record says")),
            (_, (Err(error), _)) => Err(match error.kind() {
                ErrorKind::InvalidData | ErrorKind::UnexpectedEof | ErrorKind::Other => {
                    damaged(error.to_string())
                }
                _ => error.into(),
            }),
        }
    }

    /// Downloads a dump as [`Self::folder`] does, so that it continues after a break.
    async fn dump(&self, to: PathBuf) -> Result<Option<Digest>, BackupError> {
        let target = to.with_extension("parts");
        if self.repository.restore_folder(self.id, self.name, &target).await? == Restored::Partly {
            return Ok(None);
        }
        let new = target.join(self.name);
        let digest = blocking(move || {
            if !new.symlink_metadata()?.is_file() {
                return Err(io::Error::other("the dump is not a file"));
            }
            let digest = receive(&mut File::open(&new)?, None)?;
            fs::rename(new, &to).and_then(|()| remove_tree(&target))?;
            sync(&to).map(|()| digest)
        });
        Ok(Some(Digest(*digest.await?.as_bytes())))
    }

    /// restic writes below a folder beside `to`, which also has its progress.
    async fn folder(&self, to: PathBuf) -> Result<Option<Digest>, BackupError> {
        let (Self { repository, id, name, .. }, target) = (self, to.with_extension("parts"));
        let is_plain = |letter: char| letter.is_ascii_alphanumeric() || "-_.".contains(letter);
        if !name.starts_with(|letter: char| letter.is_ascii_alphanumeric())
            || !name.chars().all(is_plain)
        {
            return Err(damaged("it cannot be the name of a folder"));
        }
        let notes = self.notes().await?;
        let targets = notes.targets.clone();
        let restored = if to.exists() {
            Restored::Wholly
        } else if repository.is_modern().await? {
            let top = target.join(name);
            blocking(move || remove_large_holes(&top, &notes)).await?;
            repository.restore_folder(id, name, &target).await?
        } else {
            self.in_batches(&target, notes).await?
        };
        if restored == Restored::Partly {
            return Ok(None);
        }
        let new = target.join(name);
        Ok(Some(
            blocking(move || {
                targets.iter().try_for_each(|(path, target)| mend_link(&new, path, target))?;
                complete(&new, &to).and_then(|digest| remove_tree(&target).map(|()| digest))
            })
            .await?,
        ))
    }

    async fn notes(&self) -> Result<Notes, BackupError> {
        let parse = |from: &mut dyn Read| Ok(serde_json::from_reader::<_, Notes>(from)?);
        self.read(&Notes::file_name(self.name), NOTES_BYTES_MAX, parse).await
    }

    /// Such a restic fills the holes of files, and gives each batch its own copy of a file with several names.
    async fn in_batches(&self, target: &Path, mut notes: Notes) -> Result<Restored, BackupError> {
        let Self { repository, id, name, .. } = *self;
        let mut leaves = repository.leaves(id, name, target).await?;
        let sizes = skip_noted(name, &mut notes, &mut leaves);
        if repository.restore_in_batches((id, name), &leaves, target).await? == Restored::Partly {
            return Ok(Restored::Partly);
        }
        let top = target.join(name);
        for (path, properties) in notes.sparse {
            let (size, part, top) = (sizes[&path], target.join("+sparse"), top.clone());
            if top.join(&path).symlink_metadata().is_ok() {
                continue;
            }
            let whole_path = format!("{name}/{path}");
            let write = move |mut from: &mut dyn Read| {
                guard::files::removed(fs::remove_file(&part))?;
                let file = File::create_new(&part)?;
                sparse::copy(&mut from, &file)?;
                if file.metadata()?.len() != size {
                    return Err(ErrorKind::UnexpectedEof.into());
                }
                properties.apply(&part).and_then(|()| file.sync_all())?;
                add_file(&top, &path, |at| fs::rename(&part, at))
            };
            self.read(&whole_path, size, write).await?;
        }
        let link = move || {
            notes.links.iter().try_for_each(|(path, first)| {
                let first = Path::new(first);
                let folder = ImageRoot::open(&top)?.find(first.parent().unwrap_or(first))?;
                let first = folder.path().join(first.file_name().ok_or(ErrorKind::InvalidData)?);
                add_file(&top, path, |at| fs::hard_link(first, at))
            })
        };
        Ok(blocking(link).await.map(|()| Restored::Wholly)?)
    }
}

/// Marks the leaves that the notes stand for, and returns the sizes of the sparse ones. A volume in use may have changed
/// after its notes were made, so those that no longer fit are dropped.
fn skip_noted(name: &str, notes: &mut Notes, leaves: &mut [Leaf]) -> BTreeMap<String, u64> {
    let find = |leaves: &[Leaf], path: &str| {
        let path = format!("/{name}/{path}");
        leaves.binary_search_by(|leaf| leaf.path.cmp(&path)).ok().filter(|at| leaves[*at].size > 0)
    };
    notes.links.retain(|path, first| {
        let Some((at, first)) = find(leaves, path).zip(find(leaves, first)) else { return false };
        let is_same =
            (leaves[at].size, &leaves[at].mtime) == (leaves[first].size, &leaves[first].mtime);
        leaves[at].is_skipped = is_same;
        is_same
    });
    let mut sizes = BTreeMap::new();
    notes.sparse.retain(|path, _| {
        let Some(at) = find(leaves, path) else { return false };
        leaves[at].is_skipped = true;
        sizes.insert(path.clone(), leaves[at].size).is_none()
    });
    sizes
}

/// Makes a restored folder durable under its final name, without devices, and returns its digest.
fn complete(new: &Path, to: &Path) -> io::Result<Digest> {
    if !to.exists() {
        let found = new.symlink_metadata()?;
        if !found.is_dir() {
            return Err(io::Error::other("the backup has no folder of this name"));
        }
        let mut devices = Vec::new();
        walk(Path::new(""), new, &mut |entry| {
            devices.extend((!entry.has_data()).then(|| new.join(entry.path)));
            Ok(())
        })?;
        devices.iter().try_for_each(fs::remove_file)?;
        if !nix::unistd::geteuid().is_root() {
            // An ordinary user cannot move a folder that is read-only.
            fs::set_permissions(
                new,
                PermissionsExt::from_mode(found.permissions().mode() | 0o700),
            )?;
        }
        sync(new).and_then(|()| fs::rename(new, to))?;
    }
    sync(to).and_then(|()| Ok(Survey::of(to)?.digest()))
}
