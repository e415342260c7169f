//! Volumes on a real disk: folders of earlier releases, archives, and deletions.

use std::os::unix::fs::{MetadataExt, PermissionsExt, chown, symlink};

use model::DataMark;

use super::*;

const DB: &str = "db/north/pg/0/var/lib/data";
const DB_FOLDER: &str = "data/acme/db/north/pg/0@7-0/volumes/var+lib+data";

pub(crate) struct Host {
    pub(crate) root: tempfile::TempDir,
    pub(crate) store: VolumeStore,
}

pub(crate) fn key(name: &str) -> VolumeKey {
    let tenant = Name::new("acme").unwrap();
    VolumeKey::parse(&tenant, name, &tenant).unwrap()
}

impl Host {
    /// A host with these files; a path that ends in `/` is a folder.
    pub(crate) fn with(paths: &[&str]) -> Self {
        let root = tempfile::tempdir().unwrap();
        for path in paths.iter().chain(&["jobs/"]) {
            let (folder, name) = path.rsplit_once('/').unwrap();
            fs::create_dir_all(root.path().join(folder)).unwrap();
            if !name.is_empty() {
                fs::write(root.path().join(path), path).unwrap();
            }
        }
        Self { store: VolumeStore::new(root.path().to_owned(), Vec::new()), root }
    }

    fn with_database() -> Self {
        Self::with(&[&format!("{DB_FOLDER}/rows"), "data/acme/db/north/pg/0@7-0/data/"])
    }

    pub(crate) fn names(&self) -> Vec<String> {
        self.store.list(&Name::new("acme").unwrap(), &BTreeMap::new()).into_iter().collect()
    }

    fn export(&self, name: &str) -> Vec<u8> {
        let mut archive = Vec::new();
        self.store.export(&key(name), None, &mut archive).unwrap();
        archive
    }

    pub(crate) fn folder(&self, name: &str) -> PathBuf {
        layout::folder_of(self.root.path(), &key(name)).unwrap()
    }
}

#[test]
fn folders_of_earlier_releases_are_volumes_once_they_have_files() {
    let host = Host::with(&[
        &format!("{DB_FOLDER}/rows"),
        "data/acme/db/north/pg/0@7-0/volumes/c++/",
        "data/acme/db/north/pg/0@7-0/volumes/half.partial/",
        "data/acme/db/north/pg/0@7-0/data/",
        "data/acme/db/north/+named/shared/",
        "data/acme/till/north/app/0@9-0/sub/sales",
        "data/acme/till/north/app/1@9-0/sub/",
        "data/acme/till/north/app/2@0-0/detached",
        "data/other/till/north/app/0@9-0/sales",
    ]);
    assert_eq!(host.names(), ["db/north/pg/0/c++", DB, "db/north/shared", "till/north/app/0"]);
    assert!(host.folder("db/north/pg/0/c++").is_dir());
    layout::detach_all(host.root.path()).unwrap();
    assert_eq!(host.names(), [""; 0]);
    assert!(host.root.path().join(DB_FOLDER.replace("@7-", "@0-")).join("rows").exists());
}

#[test]
fn archive_restores_owners_modes_and_links_on_another_host() {
    let (from, to) = (Host::with_database(), Host::with(&[]));
    let (folder, long) = (from.folder(DB), "n".repeat(200));
    fs::write(folder.join(&long), "long").unwrap();
    fs::write(folder.join(".wh.rows"), "no whiteout").unwrap();
    fs::hard_link(folder.join("rows"), folder.join("same")).unwrap();
    symlink("/etc/passwd", folder.join("outside")).unwrap();
    fs::set_permissions(&folder, PermissionsExt::from_mode(0o700)).unwrap();
    if nix::unistd::geteuid().is_root() {
        chown(&folder, Some(999), Some(3_000_000)).unwrap();
    }
    to.store.import((&key(DB), Revision(9)), None, false, &from.export(DB)[..]).unwrap();

    assert_eq!(to.names(), [DB]);
    let (new, found) = (to.folder(DB), |path: &Path| fs::metadata(path).unwrap());
    let identity = |path: &Path| (found(path).uid(), found(path).gid(), found(path).mode());
    assert_eq!(identity(&new), identity(&folder));
    assert_eq!(found(&new.join("rows")).ino(), found(&new.join("same")).ino());
    assert_eq!(fs::read_link(new.join("outside")).unwrap(), Path::new("/etc/passwd"));
    assert_eq!(to.export(DB), from.export(DB));
    assert!(to.store.size(&key(DB)).unwrap() > 0);
}

#[test]
fn failed_import_leaves_the_volume_as_it_was() {
    let host = Host::with_database();
    let archive = host.export(DB);
    fs::write(host.folder(DB).join("newer"), "").unwrap();
    let before = host.export(DB);
    let import =
        |replace, bytes: &[u8]| host.store.import((&key(DB), Revision(9)), None, replace, bytes);
    assert!(matches!(import(false, &archive), Err(VolumeError::NotEmpty)));
    // Cut before the first entry, between entries, within a file and before the end marker.
    for end in [0, 512, 1_030, archive.len() - 1_024] {
        assert!(
            matches!(import(true, &archive[..end]), Err(VolumeError::Archive(_))),
            "{end} bytes"
        );
    }
    assert!(import(true, &[0; 10_240]).is_err(), "nothing but an end marker");
    assert!(import(true, "no archive\n".repeat(500).as_bytes()).is_err());
    assert_eq!(host.export(DB), before);
    import(true, &zstd::encode_all(&archive[..], 1).unwrap()).unwrap();
    assert!(!host.folder(DB).join("newer").exists());
    let kept = format!("db/north/{}", key(DB).id.kept_name(Revision(9), 1));
    assert_eq!(host.export(&kept), before);
    assert_eq!(fs::read_dir(layout::temporaries(host.root.path())).unwrap().count(), 0);
}

#[test]
fn deletion_removes_one_volume_and_revives_no_older_one() {
    let older = DB_FOLDER.replace("@7-", "@3-");
    let host = Host::with(&[
        &format!("{DB_FOLDER}/rows"),
        "data/acme/db/north/pg/0@7-0/data/",
        &format!("{older}/rows"),
        "data/acme/db/north/+named/shared/file",
    ]);
    for _again in 0..2 {
        host.store.delete(&key(DB)).unwrap();
        assert_eq!(host.names(), ["db/north/shared"]);
    }
    host.store.delete(&key("db/north/shared")).unwrap();
    assert_eq!(host.names(), [""; 0]);
}

#[test]
fn mark_lies_beside_its_volume_and_goes_with_it() {
    let (from, to, name) = (Host::with_database(), Host::with(&[]), "db/north/data");
    let (tenant, mut archive) = (Name::new("acme").unwrap(), Vec::new());
    let exported = from.store.export(&key(DB), None, &mut archive).unwrap();
    let mut packed = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast());
    packed.write_all(&archive).unwrap();
    let imported =
        to.store.import((&key(name), Revision(9)), None, false, &packed.finish().unwrap()[..]);
    assert_eq!(imported.unwrap(), exported);
    to.store.mark_superseded(&key(name), Revision(12)).unwrap();
    let marks = || {
        to.store
            .copies(&tenant, &BTreeMap::new())
            .into_iter()
            .map(|copy| copy.mark)
            .collect::<Vec<_>>()
    };
    assert_eq!(
        marks(),
        [DataMark { revision: Revision(9), owner: None, superseded: Revision(12) }]
    );
    assert_eq!(to.export(name), archive);
    to.store.delete(&key(name)).unwrap();
    assert!(marks().is_empty() && !to.root.path().join("data/acme").exists());
}

#[test]
fn record_of_shipped_files_is_no_volume_and_ends_with_its_data() {
    const RECORD: &str = "data/acme/db/north/+named/conf.shipped/record.json";
    let with_record = || Host::with(&["data/acme/db/north/+named/conf/a.conf", RECORD]);
    let (host, name) = (with_record(), "db/north/conf");
    assert_eq!(host.names(), [name]);
    host.store.import((&key(name), Revision(1)), None, true, &host.export(name)[..]).unwrap();
    assert!(!host.root.path().join(RECORD).exists());
    let host = with_record();
    host.store.delete(&key(name)).unwrap();
    assert!(!host.root.path().join("data/acme").exists());
}

#[test]
fn volume_on_a_missing_disk_does_not_count_as_gone() {
    let archive = Host::with_database().export(DB);
    let host = Host::with(&["mounts/", "data/acme/db/"]);
    let root = fs::canonicalize(host.root.path()).unwrap();
    let point = root.join("data/acme/db");
    let mark = crate::host::mounts::mark_of(&root, &point);
    files::write_json(&mark, &point).unwrap();
    host.store.check_disks().unwrap_err();
    host.store.size(&key(DB)).unwrap_err();
    host.store.delete(&key(DB)).unwrap_err();
    host.store.import((&key(DB), Revision(9)), None, true, archive.as_slice()).unwrap_err();
    layout::detach_all(&root).unwrap_err();
    fs::remove_file(mark).unwrap();
    host.store.delete(&key(DB)).unwrap();
}

#[test]
fn volume_that_vanishes_is_missing_until_it_is_given_up() {
    let (shared, folder) = ("db/north/shared", "db/north/pg/0");
    let host = Host::with(&[
        &format!("{DB_FOLDER}/rows"),
        "data/acme/db/north/pg/0@7-0/data/cache",
        "data/acme/db/north/+named/shared/",
        "data/acme/db/north/+named/deleted/",
    ]);
    let missing = || host.store.scan(&Name::new("acme").unwrap(), &BTreeMap::new()).missing;
    assert!(missing().is_empty());

    // Neither a deletion nor a data folder that its job has emptied is a loss.
    host.store.delete(&key("db/north/deleted")).unwrap();
    fs::remove_file(host.folder(folder).join("cache")).unwrap();
    assert!(missing().is_empty());

    host.store.change_mark(&key(shared), |_| Some(DataMark::default())).unwrap();
    fs::remove_dir(host.folder(shared)).unwrap();
    assert_eq!(missing(), [shared]);
    host.store.give_up(&key(shared)).unwrap();
    assert_eq!((missing().len(), host.store.mark(&key(shared))), (0, None));

    fs::remove_dir_all(host.root.path().join("data")).unwrap();
    assert_eq!(missing(), [DB]);
    layout::detach_all(host.root.path()).unwrap();
    assert!(missing().is_empty());
}

#[test]
fn damaged_list_holds_up_only_a_job_whose_volume_has_vanished() {
    let host =
        Host::with(&["data/acme/db/north/pg/0@7-0/rows", "jobs/pg/state.json", "./volumes.json"]);
    let (name, list) = ("db/north/pg/0", host.root.path().join("volumes.json"));
    let mut spec = crate::driver::conformance::spec("pg", 7);
    spec.data_dir = host.folder(name);
    files::write_json(&host.root.path().join("jobs/pg/spec.json"), &spec).unwrap();
    assert_eq!(host.store.missing_volume(&spec).unwrap(), None);
    fs::remove_dir_all(host.root.path().join("data")).unwrap();
    assert_eq!(host.store.missing_volume(&spec).unwrap(), Some(key(name)));
    let missing = || host.store.scan(&key(name).tenant, &BTreeMap::new()).missing;
    assert_eq!(missing(), [name]);
    assert!(fs::read_to_string(&list).unwrap().contains(name), "the list is repaired");

    fs::remove_file(&list).and_then(|()| symlink(&list, &list)).unwrap();
    assert_eq!(missing(), [name]);
    host.store.give_up(&key(name)).unwrap();
    assert_eq!(host.store.missing_volume(&spec).unwrap(), None, "an unreadable list is replaced");
}

#[test]
fn damaged_description_does_not_make_a_volume_disposable() {
    let (host, name) = (Host::with(&["data/acme/db/north/pg/0@7-0/rows"]), "db/north/pg/0");
    let job = JobFolders::of_volume(host.root.path(), &key(name)).unwrap();
    fs::write(job.info_path(), "{").unwrap();
    let mut spec = crate::driver::conformance::spec("pg", 7);
    (spec.data_dir, spec.stateless) = (host.folder(name), true);
    job.adopt(&spec).unwrap();
    job.remove_stateless(&spec.data_dir).unwrap();
    assert!(spec.data_dir.join("rows").exists());
}
