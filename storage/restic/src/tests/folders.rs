//! Folders are saved, checked and restored by the restic in `PATH`. `.ci/long` repeats this with restic 0.14.

use super::settings;
use crate::{Depth, Error, Kind, NewFiles, Repository, Restored, Settings, sets::files_below};
use sha2::{Digest, Sha256};
use std::{
    collections::BTreeSet,
    ffi::OsStr,
    fs::{self, File},
    os::unix::{
        ffi::OsStrExt,
        fs::{MetadataExt, symlink},
    },
    path::{Path, PathBuf},
    process::Command,
};

/// The folder `data`, and a repository for it.
struct Site {
    root: tempfile::TempDir,
    repository: Repository,
}

impl Site {
    fn new() -> Option<Self> {
        if !prerequisites::require_programs(&["restic"]) {
            return None;
        }
        let root = tempfile::tempdir().unwrap();
        fs::create_dir(root.path().join("data")).unwrap();
        let settings = settings(root.path(), root.path().join("site").to_str().unwrap(), "one");
        Some(Self { root, repository: Repository::new(settings).unwrap() })
    }

    fn at(&self, path: &str) -> PathBuf {
        self.root.path().join(path)
    }

    async fn save(&self, must_exist: bool) -> Result<String, Error> {
        let (folder, names) = (self.root.path(), ["data".to_owned()]);
        let files = NewFiles { folder, names: &names, tags: &[], in_place: &[], must_exist };
        Ok(Box::pin(self.repository.save_files(files)).await?.id)
    }

    /// Saves data that does not compress, so that it is in the largest pack. Returns the set's id, and that pack.
    async fn save_pictures(&self) -> (String, PathBuf) {
        let bytes = (0..4_000_u32).flat_map(|number| Sha256::digest(number.to_le_bytes()).to_vec());
        fs::write(self.at("data/pictures"), Vec::from_iter(bytes)).unwrap();
        let id = self.save(false).await.unwrap();
        let packs = files_below(vec![self.at("site/data")]).await;
        (id, packs.into_iter().max_by_key(|(_, file)| file.len()).unwrap().0)
    }

    async fn has_pictures(&self, id: &str) -> bool {
        let mut bytes = Vec::new();
        let read = self.repository.read(id, "data/pictures", &mut bytes).await;
        read.is_ok() && bytes == fs::read(self.at("data/pictures")).unwrap()
    }
}

fn id_of(pack: &Path) -> BTreeSet<String> {
    BTreeSet::from([pack.file_name().unwrap().to_str().unwrap().to_owned()])
}

#[tokio::test]
async fn folder_returns_with_odd_names_attributes_links_and_holes() {
    const CHECKSUM: [u8; 4] = [0x9f, 0x3c, b'\n', 0x71];
    const SPARSE_BYTES: u64 = 4 << 20;
    let Some(site) = Site::new() else { return };
    let names: [&[u8]; 6] = [b"plain", b"-a b", b"[x]*?", b"back\\slash", b"two\nlines", b"\xff1"];
    let (names, data) = (names.map(OsStr::from_bytes), site.at("data"));
    for name in names {
        fs::write(data.join(name), name.as_bytes()).unwrap();
    }
    let flags = rustix::fs::XattrFlags::empty();
    let set = rustix::fs::setxattr(data.join("plain"), "user.checksum", &CHECKSUM, flags);
    if !prerequisites::require(set.is_ok(), "extended attributes in the temporary folder") {
        return;
    }
    fs::hard_link(data.join("plain"), data.join("same")).unwrap();
    symlink("/nowhere", data.join("link")).unwrap();
    fs::create_dir(data.join("empty")).unwrap();
    File::create(data.join("sparse")).unwrap().set_len(SPARSE_BYTES).unwrap();
    let (id, repository) = (site.save(false).await.unwrap(), &site.repository);

    let compare = |target: &Path| {
        let folder = target.join("data");
        let found = |name: &str| fs::metadata(folder.join(name)).unwrap();
        for name in names {
            assert_eq!(fs::read(folder.join(name)).unwrap(), name.as_bytes());
        }
        let mut value = [0_u8; 4];
        rustix::fs::getxattr(folder.join("plain"), "user.checksum", &mut value[..]).unwrap();
        assert_eq!(value, CHECKSUM);
        assert_eq!(found("plain").ino(), found("same").ino());
        assert_eq!(fs::read_link(folder.join("link")).unwrap(), Path::new("/nowhere"));
        assert!(found("empty").is_dir());
        assert_eq!(found("sparse").len(), SPARSE_BYTES);
    };
    let target = site.at("batches");
    let leaves = repository.leaves(&id, "data", &target).await.unwrap();
    let restored = repository.restore_in_batches((&id, "data"), &leaves, &target).await;
    assert_eq!(restored, Ok(Restored::Wholly));
    compare(&target);
    if repository.is_modern().await.unwrap() {
        let target = site.at("whole");
        assert_eq!(repository.restore_folder(&id, "data", &target).await, Ok(Restored::Wholly));
        compare(&target);
        let blocks = fs::metadata(target.join("data/sparse")).unwrap().blocks();
        assert!(blocks * 512 < SPARSE_BYTES / 2, "its holes are filled");
    }
}

#[tokio::test]
async fn restore_continues_after_its_last_batch() {
    let Some(site) = Site::new() else { return };
    // The first batch has room for only one of them.
    for name in ["data/a", "data/b", "data/c"] {
        fs::write(site.at(name), name.repeat(1 << 20)).unwrap();
    }
    let (id, target) = (site.save(false).await.unwrap(), site.at("target"));
    let program = site.at("restic-on-a-bad-link");
    let script =
        "#!/bin/sh\n[ -e data/a ] && echo 'connection lost' >&2 && exit 1\nexec restic \"$@\"\n";
    // A file that this process has written is busy while another test's child has not yet closed it.
    fs::write(site.at("script"), script).unwrap();
    assert!(
        Command::new("install").arg(site.at("script")).arg(&program).status().unwrap().success()
    );
    let broken = Repository::new(Settings { program, ..site.repository.settings.clone() }).unwrap();
    let leaves = site.repository.leaves(&id, "data", &target).await.unwrap();

    let restored = broken.restore_in_batches((&id, "data"), &leaves, &target).await;
    assert_eq!(restored, Ok(Restored::Partly));
    let restored = broken.restore_in_batches((&id, "data"), &leaves, &target).await;
    assert_eq!(restored.unwrap_err().kind, Kind::Unreachable, "it has made no progress");
    fs::write(target.join("data/a"), "not downloaded again").unwrap();
    let restored = site.repository.restore_in_batches((&id, "data"), &leaves, &target).await;
    assert_eq!(restored, Ok(Restored::Wholly));
    let has = |name: &str, text: &str| fs::read_to_string(target.join(name)).unwrap() == text;
    assert!(has("data/a", "not downloaded again"));
    assert!(["data/b", "data/c"].into_iter().all(|name| has(name, &name.repeat(1 << 20))));
}

#[tokio::test]
async fn deleted_pack_is_found_and_the_next_backup_mends_the_older_one() {
    let Some(site) = Site::new() else { return };
    let ((first, pack), repository) = (site.save_pictures().await, &site.repository);
    fs::remove_file(&pack).unwrap();
    let damage = repository.check(Depth::Structure).await.unwrap().unwrap();
    assert_eq!((damage.needs_repair, &damage.absent), (true, &id_of(&pack)));
    assert_eq!(repository.needs_packs(&first, &damage.absent).await, Ok(true));

    assert_eq!(repository.repair(&damage.corrupt).await, Ok(BTreeSet::new()));
    let second = site.save(true).await.unwrap();
    assert_eq!(repository.check(Depth::Structure).await, Ok(None));
    assert!(site.has_pictures(&second).await && site.has_pictures(&first).await);
}

#[tokio::test]
async fn corrupt_pack_is_replaced_or_the_next_backup_is_known_to_need_it() {
    let Some(site) = Site::new() else { return };
    let ((_, pack), repository) = (site.save_pictures().await, &site.repository);
    let mut bytes = fs::read(&pack).unwrap();
    bytes[1_000] ^= 1;
    fs::remove_file(&pack).and_then(|()| fs::write(&pack, bytes)).unwrap();
    let damage = repository.check(Depth::Sample).await.unwrap().unwrap();
    assert_eq!((damage.needs_repair, &damage.corrupt), (true, &id_of(&pack)));

    let left = repository.repair(&damage.corrupt).await.unwrap();
    let second = site.save(true).await.unwrap();
    if repository.is_modern().await.unwrap() {
        assert_eq!(left, BTreeSet::new());
        assert!(site.has_pictures(&second).await);
    } else {
        assert_eq!(left, damage.corrupt);
        assert_eq!(repository.needs_packs(&second, &left).await, Ok(true));
    }
}

#[tokio::test]
async fn vanished_repository_is_not_created_again() {
    let Some(site) = Site::new() else { return };
    // A new machine knows of the backups only through control.
    assert_eq!(site.save(true).await.unwrap_err().kind, Kind::Missing);
    assert!(!site.at("site/config").exists());

    let (id, _) = site.save_pictures().await;
    site.repository.close(&id, "{}").await.unwrap();
    fs::remove_dir_all(site.at("site")).unwrap();
    let error = site.save(false).await.unwrap_err();
    assert!(error.kind == Kind::Missing && error.detail.contains("not created again"), "{error}");
    assert!(!site.at("site/config").exists());
}
