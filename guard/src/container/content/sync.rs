//! Brings a content into a named volume, and replaces nothing that a container wrote, unless an operator asks for that.
//!
//! Three states of each path decide: the one shipped last, the one shipped now, and the volume's. Only paths that differ
//! between the first two are touched. Before that, the record gets both states. So after a crash, a sync to any version
//! visits these paths again, and takes neither state for a container's work.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io;
use std::os::unix::fs::{MetadataExt, PermissionsExt, lchown, symlink};
use std::path::Path;

use nix::unistd::syncfs;
use rustix::fs::{CWD, RenameFlags, XattrFlags, getxattr, removexattr, renameat_with, setxattr};
use rustix::io::Errno;

use super::item::{self, Item};
use super::notes::{Notes, Record};
use crate::container::mounts::trying;
use crate::container::opened::{Opened, Owner, set_owner_and_mode};

/// Most versions of one file that are kept beside it.
const KEPT_MAX: u32 = 10_000;
/// Bytes of a file's name in that of a kept version, which has to fit into 255.
const NAME_BYTES_MAX: usize = 240;

/// The owner of new files.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::container) enum NewOwner {
    /// The only one that an agent without root has.
    Agent,
    User(u32, u32),
    /// That of the replaced file, or of the folder: a program that starts as root gives them to the user that it becomes.
    Inherited,
}

/// One sync. Run it under the lock of the volumes.
pub(in crate::container) struct ContentSync<'a> {
    pub(in crate::container) volume: &'a Path,
    /// The folder of the content, and its digest.
    pub(in crate::container) content: (&'a Path, &'a str),
    /// The mounted part. Nothing is removed outside of it, because other parts may have other contents.
    pub(in crate::container) part: &'a str,
    pub(in crate::container) owner: NewOwner,
    /// Takes a line for the job's log.
    pub(in crate::container) log: &'a dyn Fn(String),
}

/// The work on one shipped path.
#[derive(Clone, Copy)]
struct Step<'a> {
    path: &'a str,
    item: &'a Item,
    /// The states that were shipped before.
    known: &'a [Item],
    /// Set if the site's version has stayed at an earlier sync: whether an operator wants it replaced.
    was_changed: Option<bool>,
}

enum Put {
    /// With the name under which the container's version is kept.
    Done(Option<String>),
    /// The container's version is in the way.
    Refused,
}

fn split(path: &str) -> (&str, &str) {
    path.rsplit_once('/').unwrap_or(("", path))
}

fn is_among(known: &[Item], entry: &Opened, at: &Path) -> io::Result<bool> {
    known.iter().try_fold(false, |found, item| Ok(found || item.describes(entry, at)?))
}

impl ContentSync<'_> {
    pub(in crate::container) fn run(&self) -> io::Result<()> {
        let ((folder, digest), notes) = (self.content, self.notes());
        let (applied, record) = (format!("{digest}/{}", self.part), notes.record());
        let is_missing = Opened::below(self.volume, self.part)?.is_none();
        let mut changed = notes.changed();
        let is_settled = !is_missing && !changed.values().any(|is_taken| *is_taken);
        if is_settled && record.as_ref().is_some_and(|record| record.applied == applied) {
            return Ok(());
        }
        let wanted = item::list(folder)?;
        let mut record = record.map_or_else(|| self.first_record(&wanted), Ok)?;
        let is_within = |path: &String| Path::new(path).starts_with(self.part);
        // There has to be something to mount.
        record.files.retain(|path, _| !(is_missing && is_within(path)));

        let gone =
            record.files.keys().filter(|path| !wanted.contains_key(*path) && is_within(path));
        let gone: Vec<String> = gone.rev().cloned().collect();
        let changes = gone.iter().map(|path| (path, &Item::Absent)).chain(&wanted);
        let mut steps = Vec::new();
        for (path, item) in changes {
            let known = record.files.entry(path.clone()).or_insert_with(|| vec![Item::Absent]);
            let differs = known[..] != *std::slice::from_ref(item) || changed.contains_key(path);
            if *item == Item::Absent || differs {
                steps.push((path, item, known.clone()));
                known.extend((!known.contains(item)).then(|| item.clone()));
            }
        }
        record.applied.clear();
        // Fails if there is none.
        let _ = removexattr(self.volume, self.attribute());
        notes.write(&record)?;
        for (path, item, known) in steps {
            let was_changed = changed.remove(path);
            let step = match item {
                Item::Absent => {
                    self.remove(path, &known).map(|is_gone| (!is_gone).then_some(known))
                }
                _ => {
                    let step = Step { path, item, known: &known, was_changed };
                    let is_placed = self.replace(step, &wanted, &mut record.kept);
                    if matches!(is_placed, Ok(false)) {
                        (self.log)(format!(
                            "{path:?} was changed here, and stays in place of the package's version"
                        ));
                        changed.insert(path.clone(), false);
                    }
                    is_placed
                        .map(|is_placed| Some(if is_placed { vec![item.clone()] } else { known }))
                }
            };
            match step.map_err(trying(format_args!("update {path}")))? {
                Some(state) => record.files.insert(path.clone(), state),
                None => record.files.remove(path),
            };
        }
        changed.retain(|path, _| record.files.contains_key(path));
        if changed.is_empty() {
            self.stamp(self.volume, digest);
        }
        syncfs(File::open(self.volume)?)?;
        notes.write_changed(&changed)?;
        notes.write(&Record { applied, ..record })
    }

    fn notes(&self) -> Notes {
        Notes::of(self.volume)
    }

    fn attribute(&self) -> &'static str {
        crate::layout::content_attribute(self.owner != NewOwner::Agent)
    }

    /// Notes the shipped digest on the volume or on a file. The file system may have no such attributes.
    fn stamp(&self, at: &Path, digest: &str) {
        let _ = setxattr(at, self.attribute(), digest.as_bytes(), XattrFlags::empty());
    }

    fn stamp_file(&self, at: &Path, item: &Item) {
        if let Item::File { digest, .. } = item {
            self.stamp(at, &digest.to_string());
        }
    }

    fn stamp_of(&self, at: &Path) -> Option<String> {
        let mut digest = [0; 128];
        let bytes = getxattr(at, self.attribute(), &mut digest).ok()?;
        String::from_utf8(digest[..bytes].to_vec()).ok()
    }

    /// An imported or restored volume has no record. Its attributes tell the shipped files from a container's work.
    fn first_record(&self, wanted: &BTreeMap<String, Item>) -> io::Result<Record> {
        let has_content = self.stamp_of(self.volume).as_deref() == Some(self.content.1);
        let mut record = Record::default();
        for (path, item) in wanted {
            let mut known = has_content.then(|| item.clone());
            if let (None, Item::File { mode, .. }) = (&known, item)
                && let Some(entry) =
                    Opened::below(self.volume, path)?.filter(|at| at.found.is_file())
            {
                let digest = self.stamp_of(&entry.path()).and_then(|text| text.parse().ok());
                known = digest.map(|digest| Item::File {
                    digest,
                    size: entry.found.len(),
                    mode: *mode,
                });
            }
            record.files.extend(known.map(|known| (path.clone(), vec![known])));
        }
        Ok(record)
    }

    fn owner_like(&self, entry: &Opened) -> Owner {
        match self.owner {
            NewOwner::Agent => None,
            NewOwner::User(user, group) => Some((user, group)),
            NewOwner::Inherited => Some((entry.found.uid(), entry.found.gid())),
        }
    }

    /// Removes a path that is no longer shipped, unless a container changed or mounts it. Returns whether it is gone.
    fn remove(&self, path: &str, known: &[Item]) -> io::Result<bool> {
        let (above, name) = split(path);
        let Some(folder) = Opened::below(self.volume, above)? else { return Ok(true) };
        let Some(entry) = folder.child(name)? else { return Ok(true) };
        let at = folder.path().join(name);
        if !is_among(known, &entry, &at)? {
            (self.log)(format!("{path:?} is no longer shipped, and stays because it was changed"));
            Ok(false)
        } else if self.notes().is_pinned(path) {
            Ok(false)
        } else if entry.found.is_dir() {
            // Fails unless it is empty.
            Ok(fs::remove_dir(at).is_ok())
        } else {
            fs::remove_file(at).map(|()| true)
        }
    }

    /// Like [`put`](Self::put). Returns whether the path has a version that needs no attention.
    fn replace(
        &self,
        step: Step<'_>,
        wanted: &BTreeMap<String, Item>,
        kept: &mut BTreeMap<String, (Item, String)>,
    ) -> io::Result<bool> {
        match (self.put(step, wanted)?, step.known) {
            (Put::Refused, _) => return Ok(false),
            (Put::Done(None), _) => self.give_back(step, kept)?,
            (Put::Done(Some(name)), [base @ Item::File { .. }]) => {
                kept.insert(step.path.to_owned(), (base.clone(), name));
            }
            (Put::Done(Some(_)), _) => drop(kept.remove(step.path)),
        }
        Ok(true)
    }

    /// A rollback gives the container its own version of a replaced file back.
    fn give_back(
        &self,
        Step { path, item, .. }: Step<'_>,
        kept: &mut BTreeMap<String, (Item, String)>,
    ) -> io::Result<()> {
        let Some((_, name)) = kept.get(path).filter(|(base, _)| base == item).cloned() else {
            return Ok(());
        };
        kept.remove(path);
        let (above, own) = split(path);
        let Some(folder) = Opened::below(self.volume, above)? else { return Ok(()) };
        let (Some(from), Some(to)) = (folder.child(&name)?, folder.child(own)?) else {
            return Ok(());
        };
        let at = folder.path().join(own);
        if !from.found.is_file() || !item.describes(&to, &at)? {
            return Ok(());
        }
        if self.notes().is_pinned(path) {
            let mut file = File::options().write(true).open(to.path())?;
            let size = io::copy(&mut File::open(from.path())?, &mut file)?;
            file.set_len(size)?;
        } else {
            fs::rename(folder.path().join(&name), at)?;
        }
        (self.log)(format!(
            "{path:?} is back at the container's version, which was kept as {name:?}"
        ));
        Ok(())
    }

    /// Puts a new or changed item in place.
    fn put(&self, step: Step<'_>, wanted: &BTreeMap<String, Item>) -> io::Result<Put> {
        let Step { path, item, known, was_changed } = step;
        let is_taken = was_changed == Some(true);
        let set_mode = |entry: &Opened| match item.mode_for(entry) {
            Some(mode) => fs::set_permissions(entry.path(), PermissionsExt::from_mode(mode)),
            None => Ok(()),
        };
        if was_changed.is_none() && known.iter().all(|before| before.is_like(item)) {
            return Opened::below(self.volume, path)?
                .as_ref()
                .map_or(Ok(()), set_mode)
                .map(|()| Put::Done(None));
        }
        let (above, name) = split(path);
        let Some(folder) = self.folder(above, wanted, is_taken)? else { return Ok(Put::Refused) };
        let (at, source) = (folder.path().join(name), self.content.0.join(path));
        if let Some(entry) = folder.child(name)?
            && item.describes(&entry, &at)?
        {
            if !entry.found.is_dir() {
                self.stamp_file(&entry.path(), item);
                set_mode(&entry)?;
            }
            return Ok(Put::Done(None));
        }
        // The copy takes long, and comes before the look at the volume, so that a running container has no time to write.
        let spare = self.notes().spare()?;
        match item {
            Item::Link(target) => symlink(target, &spare)?,
            Item::File { .. } => drop(fs::copy(&source, &spare)?),
            Item::Folder { .. } | Item::Absent => fs::create_dir(&spare)?,
        }
        self.stamp_file(&spare, item);
        let entry = folder.child(name)?;
        let owner = self.owner_like(entry.as_ref().unwrap_or(&folder));
        match item {
            Item::File { mode, .. } | Item::Folder { mode } => {
                set_owner_and_mode(&spare, owner, *mode)?;
            }
            _ => lchown(&spare, owner.map(|ids| ids.0), owner.map(|ids| ids.1))?,
        }
        let Some(entry) = entry else { return fs::rename(spare, at).map(|()| Put::Done(None)) };
        let (is_shipped, is_pinned) = (is_among(known, &entry, &at)?, self.notes().is_pinned(path));
        let is_own = if entry.found.is_dir() {
            fs::read_dir(entry.path())?.next().is_some()
        } else {
            !is_shipped
        };
        if is_own && !is_taken {
            return self.notes().spare().map(|_| Put::Refused);
        }
        if is_pinned
            && item.mode_for(&entry).is_some()
            // A program that runs cannot be written.
            && let Ok(mut file) = File::options().write(true).open(entry.path())
        {
            let kept = (!is_shipped).then(|| self.keep_copy(&folder, path, &entry)).transpose()?;
            let size = io::copy(&mut File::open(source)?, &mut file)?;
            self.stamp_file(&entry.path(), item);
            return file.set_len(size).and_then(|()| set_mode(&entry)).map(|()| Put::Done(kept));
        }
        let is_free = is_shipped
            && !is_pinned
            && match item {
                _ if entry.found.is_dir() => fs::remove_dir(&at).is_ok(),
                Item::Folder { .. } => fs::remove_file(&at).is_ok(),
                _ => true,
            };
        let kept = (!is_free).then(|| self.keep(&at, &folder, path)).transpose()?;
        fs::rename(spare, at).map(|()| Put::Done(kept))
    }

    /// A folder of the volume. If a container has removed it, it is made again. `None` if a file in its place has to stay.
    fn folder(
        &self,
        path: &str,
        wanted: &BTreeMap<String, Item>,
        is_taken: bool,
    ) -> io::Result<Option<Opened>> {
        if path.is_empty() {
            return Opened::at(self.volume).map(Some);
        }
        let (above, name) = split(path);
        let Some(parent) = self.folder(above, wanted, is_taken)? else { return Ok(None) };
        match parent.child(name)? {
            Some(entry) if entry.found.is_dir() => return Ok(Some(entry)),
            Some(_) if !is_taken => return Ok(None),
            Some(_) => _ = self.keep(&parent.path().join(name), &parent, path)?,
            None => {}
        }
        let mode = if let Some(Item::Folder { mode }) = wanted.get(path) { *mode } else { 0o755 };
        parent.add_folder(name, &self.notes().spare()?, (self.owner_like(&parent), mode)).map(Some)
    }

    /// Keeps a copy of a file that has to stay the same file.
    fn keep_copy(&self, folder: &Opened, path: &str, entry: &Opened) -> io::Result<String> {
        let copy = self.notes().spare()?;
        let mut file = File::create_new(&copy)?;
        io::copy(&mut File::open(entry.path())?, &mut file)?;
        let owner = self.owner_like(entry).map(|_| (entry.found.uid(), entry.found.gid()));
        set_owner_and_mode(&copy, owner, entry.found.mode() & 0o777)?;
        file.sync_all()?;
        let kept = self.keep(&copy, folder, path)?;
        File::open(folder.path())?.sync_all().map(|()| kept)
    }

    /// Moves a container's version of `path` to a free name beside it, which patterns such as `*.conf` and `*` do not match.
    fn keep(&self, from: &Path, folder: &Opened, path: &str) -> io::Result<String> {
        let name = split(path).1;
        let name = &name[..name.floor_char_boundary(NAME_BYTES_MAX)];
        for number in 1..=KEPT_MAX {
            let kept = format!(".{name}.~{number}~");
            match renameat_with(CWD, from, CWD, folder.path().join(&kept), RenameFlags::NOREPLACE) {
                Err(Errno::EXIST) => continue,
                moved => moved?,
            }
            (self.log)(format!(
                "{path:?} is replaced by the package's version, and the previous one is kept as {kept:?}"
            ));
            return Ok(kept);
        }
        Err(io::Error::other("too many previous versions lie beside it: delete some"))
    }
}

#[cfg(test)]
mod tests;
