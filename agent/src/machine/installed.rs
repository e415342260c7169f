//! Puts an upgraded program in the place of the one that the install line has installed.
//!
//! The installed program starts first and serves `muster agent`, so it has to know the settings of the upgraded one.
//! The original stays in the agent's folder as the last fallback, and a replacement answers to its mark. So
//! `current.json` holds for both, whichever a power cut or another system slot leaves in place.

use super::journal;
use crate::host_files::load;
use serde::{Deserialize, Serialize};
use std::{
    fs::{self, File, Metadata},
    io,
    os::unix::fs::MetadataExt,
    path::{Path, PathBuf},
};
use storage::Replacement;

/// The program of the install line. That of a package belongs to the package manager.
pub const INSTALLED_PROGRAM: &str = "/usr/local/bin/muster";
/// The program of this process.
pub(super) const OWN: &str = "/proc/self/exe";
const RECORD: &str = "programs/replaced.json";
const ORIGINAL: &str = "programs/original";

/// Size and time of a program.
pub(super) type Mark = (u64, i64);

/// Other releases read it too, so fields are optional.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
struct Replaced {
    original: Mark,
    /// The newest replacement, and the program that was in its place.
    marks: [Mark; 2],
    /// The image of the newest.
    image: String,
}

/// Whether this machine has a control node, which runs the installed program too.
pub fn has_control_node() -> bool {
    ["/etc/systemd/system/muster-node.service", "/var/lib/muster/identity/node.json"]
        .into_iter()
        .any(|sign| Path::new(sign).exists())
}

fn mark(file: &Metadata) -> Mark {
    (file.len(), file.mtime())
}

/// The record, if a program is a replacement.
fn record_of(data: &Path, program: &Path) -> Option<Replaced> {
    let found = mark(&fs::metadata(program).ok()?);
    let record = load::<Replaced>(&data.join(RECORD)).ok()?;
    (found != record.original && record.marks.contains(&found)).then_some(record)
}

/// The mark of an installed program, or of the one that it has replaced.
pub(super) fn mark_of(data: &Path, program: &Path) -> Mark {
    let own = || fs::metadata(program).map_or((0, 0), |file| mark(&file));
    record_of(data, program).map_or_else(own, |record| record.original)
}

/// The original, if a program is a replacement.
pub(super) fn original_of(data: &Path, program: &Path) -> Option<PathBuf> {
    record_of(data, program).map(|_| data.join(ORIGINAL))
}

/// Replaces the program in `place` with that of an image. A link stays, and so does a program without the mark
/// `original`: somebody else has installed it.
pub(super) fn replace(
    data: &Path,
    (place, original): (&Path, Mark),
    (source, image): (&Path, &str),
) -> io::Result<()> {
    let is_ours = || place.is_file() && !place.is_symlink() && mark_of(data, place) == original;
    if !is_ours() {
        return Ok(());
    }
    let (present, record) = (mark(&fs::metadata(place)?), record_of(data, place));
    if record.as_ref().is_some_and(|record| record.image == image && record.marks[0] == present) {
        return Ok(());
    }
    // It comes first, so that a read-only folder costs nothing.
    let new = copy(source, place)?;
    let kept = data.join(ORIGINAL);
    if record.is_none() {
        drop(fs::remove_file(&kept));
        if fs::hard_link(place, &kept).is_err() {
            let old = copy(place, &kept)?;
            old.file.set_modified(fs::metadata(place)?.modified()?)?;
            old.commit()?;
        }
    }
    new.file.sync_all()?;
    let marks = [mark(&new.file.metadata()?), present];
    let record = Replaced { original, marks, image: image.to_owned() };
    journal::replace(&data.join(RECORD), &serde_json::to_vec(&record)?)?;
    // The copies may have taken long.
    if is_ours() { new.commit() } else { Ok(()) }
}

fn copy(source: &Path, target: &Path) -> io::Result<Replacement> {
    let mut new = Replacement::via(target.with_file_name(".muster.new"), target, 0o700)?;
    io::copy(&mut File::open(source)?, &mut new.file)?;
    new.file.set_permissions(std::os::unix::fs::PermissionsExt::from_mode(0o755))?;
    Ok(new)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn replacement_stands_for_the_original_until_another_program_is_installed() {
        let root = tempfile::tempdir().unwrap();
        let data = root.path();
        let [place, source, before] = ["muster", "source", "before"].map(|name| data.join(name));
        fs::create_dir(data.join("programs")).unwrap();
        fs::write(&place, "old").unwrap();
        let original = mark_of(data, &place);
        let upgrade = |place: &Path, text: &str| {
            fs::write(&source, text).unwrap();
            replace(data, (place, original), (source.as_path(), text)).unwrap();
            fs::read_to_string(place).unwrap()
        };
        std::os::unix::fs::symlink(&place, data.join("link")).unwrap();
        assert_eq!(upgrade(&data.join("link"), "newer"), "old");
        for text in ["newer", "newest"] {
            drop(fs::remove_file(&before));
            fs::hard_link(&place, &before).unwrap();
            assert_eq!(upgrade(&place, text), text);
            let kept = original_of(data, &place).unwrap();
            assert_eq!(fs::read_to_string(&kept).unwrap(), "old");
            assert_eq!(original_of(data, &kept), None);
            // A power cut may leave the program before.
            assert!([&place, &before, &kept].iter().all(|path| mark_of(data, path) == original));
        }
        let file = fs::metadata(&place).unwrap();
        assert_eq!(upgrade(&place, "newest"), "newest");
        assert_eq!((fs::metadata(&place).unwrap().ino(), file.mode() & 0o777), (file.ino(), 0o755));
        fs::write(&place, "by the install line").unwrap();
        assert_eq!(upgrade(&place, "next"), "by the install line");
        assert_eq!(original_of(data, &place), None);
    }
}
