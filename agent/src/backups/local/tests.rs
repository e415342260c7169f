//! Backups of volumes without jobs. The tests of guards have those with running ones.

mod claims;

use model::{DumpFiles, Name, Revision};

use super::*;
use crate::backups::KeptData;
use crate::volumes::{VolumeInventory, tests::Host};

const FILES: [&str; 4] = [
    "data/acme/db/north/+named/data/rows",
    "data/acme/db/north/pg/0@7-0/volumes/var+lib/rows",
    "data/acme/db/north/pg/0@7-0/data/rows",
    "data/acme/other/north/+named/data/rows",
];
const NAMES: [&str; 3] = ["db/north/data", "db/north/pg/0", "db/north/pg/0/var/lib"];

fn backups(host: &Host) -> DiskBackups {
    let root = host.root.path().to_owned();
    let store = Arc::new(VolumeStore::new(root.clone(), Vec::new()));
    DiskBackups::new(store, &GuardedConfig::new(root))
}

fn request(set: &str) -> CaptureRequest {
    let [tenant, deployment, cluster] =
        ["acme", "db", "north"].map(|name| Name::new(name).unwrap());
    let owner = DataOwner { tenant, deployment, cluster };
    CaptureRequest {
        set: set.to_owned(),
        owner,
        method: CaptureMethod::Pause,
        required: Vec::new(),
        is_requested: false,
        has_folders: true,
        pass: CapturePass::Whole,
        base: None,
        bytes_max: None,
    }
}

fn restore(captured: &Captured, revision: u64) -> PlaceRequest {
    let (owner, archives) = (request("").owner, captured.archives.clone());
    PlaceRequest {
        owner,
        revision: Revision(revision),
        archives,
        emptied: Vec::new(),
        overwrite: true,
    }
}

fn digests(captured: &Captured) -> Vec<Digest> {
    captured.archives.iter().map(|local| local.archive.digest).collect()
}

#[tokio::test]
async fn set_brings_all_volumes_of_a_deployment_to_an_empty_host() {
    let (from, to) = (Host::with(&FILES), Host::with(&[]));
    let first = backups(&from).capture(&request("1")).await.unwrap();
    let files = first.archives.iter().map(|local| local.path.file_name().unwrap());
    assert_eq!(Vec::from_iter(files), ["data", "pg_0", "pg_0_var_lib"]);
    // A stopped deployment writes no dump.
    let method = CaptureMethod::Dump(
        JobProgram { application: None, command: Vec::new(), pod: String::new() },
        DumpFiles::Omitted,
    );
    let second = backups(&from).capture(&CaptureRequest { method, ..request("2") }).await.unwrap();
    assert_eq!((digests(&first), &first.origins), (digests(&second), &second.origins));

    backups(&to).place(&PlaceRequest { overwrite: false, ..restore(&first, 9) }).await.unwrap();
    assert_eq!(to.names(), NAMES);
    assert_eq!(digests(&backups(&to).capture(&request("3")).await.unwrap()), digests(&first));
    backups(&from).discard("1").await;
    assert_eq!(backups(&from).sets().await, ["2"]);
}

#[tokio::test]
async fn restore_keeps_the_replaced_data_and_happens_once() {
    let host = Host::with(&FILES[..1]);
    let (local, rows) = (backups(&host), host.folder(NAMES[0]).join("rows"));
    let captured = local.capture(&request("1")).await.unwrap();
    fs::write(&rows, "newer").unwrap();
    let refused = local.place(&PlaceRequest { overwrite: false, ..restore(&captured, 9) }).await;
    assert_eq!(refused.unwrap_err().cause, BackupCause::NotEmpty);
    local.place(&restore(&captured, 9)).await.unwrap();
    assert_eq!(fs::read_to_string(&rows).unwrap(), FILES[0]);
    assert_eq!(fs::read(host.folder("db/north/replaced-9-data").join("rows")).unwrap(), b"newer");
    assert_eq!(digests(&local.capture(&request("2")).await.unwrap()), digests(&captured));

    fs::write(&rows, "newest").unwrap();
    local.place(&restore(&captured, 9)).await.unwrap();
    assert_eq!(fs::read(&rows).unwrap(), b"newest");
}

#[tokio::test]
async fn volumes_for_a_dump_are_set_aside_and_not_missed() {
    let host = Host::with(&FILES[..3]);
    let (local, owner, emptied) = (backups(&host), request("").owner, NAMES.map(String::from));
    let missing = || host.store.scan(&owner.tenant, &BTreeMap::new()).missing;
    let captured = Captured::default();
    assert!(missing().is_empty() && local.has_files(&owner, &emptied).await.unwrap());
    local
        .place(&PlaceRequest { emptied: emptied.to_vec(), ..restore(&captured, 9) })
        .await
        .unwrap();
    let kept = ["data", "pg-0", "pg-0-var-lib"].map(|name| format!("db/north/replaced-9-{name}"));
    assert_eq!(host.names(), kept);
    assert!(missing().is_empty() && !local.has_files(&owner, &emptied).await.unwrap());
}

#[tokio::test]
async fn one_missing_folder_changes_no_volume() {
    let host = Host::with(&FILES[..3]);
    let local = backups(&host);
    let captured = local.capture(&request("1")).await.unwrap();
    fs::write(host.folder(NAMES[0]).join("newer"), "").unwrap();
    let last = &captured.archives[2];
    assert!(local.is_intact(last).await);
    fs::remove_file(last.path.join("rows")).unwrap();
    assert!(!local.is_intact(last).await);
    fs::remove_dir(&last.path).unwrap();
    assert_eq!(local.place(&restore(&captured, 9)).await.unwrap_err().cause, BackupCause::Disk);
    let mut foreign = restore(&captured, 9);
    foreign.archives[0].archive.volume = Some("other/north/data".to_owned());
    assert_eq!(local.place(&foreign).await.unwrap_err().cause, BackupCause::Damaged);
    assert!(host.names() == NAMES && host.folder(NAMES[0]).join("newer").exists());
}

#[tokio::test]
async fn data_that_was_set_aside_returns_and_only_a_fresh_download_is_deleted() {
    let host = Host::with(&FILES[..3]);
    let local = backups(&host);
    let rows = || NAMES.map(|name| fs::read_to_string(host.folder(name).join("rows")).unwrap());
    let put_back = async |revision, data| {
        let (owner, volumes) = (request("").owner, NAMES.map(String::from).into());
        let request = PutBackRequest {
            owner,
            revision: Revision(revision),
            volumes,
            emptied: Vec::new(),
            data,
        };
        // Each step may be repeated.
        local.put_back(&request).await.and(local.put_back(&request).await)
    };
    let (first, second) = (local.capture(&request("1")).await, local.capture(&request("2")).await);
    NAMES.iter().for_each(|name| fs::write(host.folder(name).join("rows"), "newer").unwrap());
    local.place(&restore(&first.unwrap(), 9)).await.unwrap();
    put_back(9, KeptData::Undo(None)).await.unwrap();
    assert!(rows() == ["newer"; 3] && host.names() == NAMES);

    local.place(&restore(&second.unwrap(), 10)).await.unwrap();
    let gone = put_back(11, KeptData::Earlier(Revision(9))).await;
    assert_eq!(gone.unwrap_err().cause, BackupCause::VolumeMissing);
    put_back(12, KeptData::Earlier(Revision(10))).await.unwrap();
    assert_eq!(rows(), ["newer"; 3]);
    put_back(12, KeptData::Undo(Some(Revision(10)))).await.unwrap();
    assert_eq!(rows(), [FILES[0], FILES[2], FILES[1]]);
    assert_eq!(fs::read(host.folder("db/north/replaced-10-data").join("rows")).unwrap(), b"newer");
}

#[tokio::test]
async fn backup_that_would_miss_data_or_fill_the_disk_leaves_nothing() {
    let host = Host::with(&[]);
    let local = backups(&host);
    let cause = async |request: CaptureRequest| {
        let cause = local.capture(&request).await.unwrap_err().cause;
        assert!(local.sets().await.is_empty());
        cause
    };
    assert_eq!(cause(request("1")).await, BackupCause::NoVolumes);
    let required = CaptureRequest { required: vec![NAMES[0].to_owned()], ..request("1") };
    assert_eq!(cause(required.clone()).await, BackupCause::NoVolumes);
    let folder = host.folder(NAMES[0]);
    fs::create_dir_all(&folder).unwrap();
    host.store.scan(&required.owner.tenant, &BTreeMap::new());
    fs::remove_dir(&folder).unwrap();
    assert_eq!(cause(required).await, BackupCause::VolumeMissing);

    std::os::unix::fs::symlink(host.root.path().join("jobs"), &folder).unwrap();
    assert_eq!(cause(request("1")).await, BackupCause::Disk);

    // The tar file of a sparse file has all its bytes.
    fs::remove_file(&folder).and_then(|()| fs::create_dir(&folder)).unwrap();
    let too_much = 2 * host.store.spare_bytes().unwrap();
    File::create(folder.join("sparse")).unwrap().set_len(too_much).unwrap();
    let as_tar = CaptureRequest { has_folders: false, ..request("1") };
    assert_eq!(cause(as_tar).await, BackupCause::NoSpace);
    assert_eq!(local.stage("1", too_much).await.unwrap_err().cause, BackupCause::NoSpace);
    assert!(local.sets().await.is_empty() && local.stage("../+tmp", 0).await.is_err());
    assert!(local.capture(&request("1")).await.unwrap().archives[0].archive.bytes < 1 << 20);
}

#[tokio::test]
async fn last_pass_takes_the_changes_and_a_restore_leaves_the_copy_intact() {
    let host = Host::with(&[]);
    let (local, folder) = (backups(&host), host.folder(NAMES[0]));
    fs::create_dir_all(&folder).unwrap();
    ["rows", "gone"].iter().for_each(|name| fs::write(folder.join(name), "first").unwrap());
    let pass = |pass| CaptureRequest { pass, ..request("1") };
    assert!(local.capture(&pass(CapturePass::First)).await.unwrap().archives.is_empty());
    fs::write(folder.join("rows"), "later").unwrap();
    fs::remove_file(folder.join("gone")).unwrap();
    let mut captured = local.capture(&pass(CapturePass::Last)).await.unwrap();

    fs::write(folder.join("rows"), "ruined").unwrap();
    let (copy, path) = (captured.archives[0].clone(), local.stage("2", 0).await.unwrap().join("0"));
    local.duplicate(&copy, &path).await.unwrap();
    captured.archives[0].path = path;
    local.place(&restore(&captured, 9)).await.unwrap();
    assert_eq!(fs::read_to_string(folder.join("rows")).unwrap(), "later");
    assert!(!folder.join("gone").exists() && local.is_intact(&copy).await);
}

const UPLOADS: &str = "srv/uploads";

/// The backups of a host that allows the folder `srv` of `machine`, and the name of a host folder there.
fn with_host_folder(host: &Host, machine: &Host, path: &str) -> (DiskBackups, String) {
    let (root, top) = (host.root.path().to_owned(), machine.root.path());
    let allowed = vec![top.join("srv").display().to_string()];
    let store = Arc::new(VolumeStore::new(root.clone(), Vec::new()).allowing(allowed));
    let name = format!("db/north/pg/0:{}", top.join(path).display());
    (DiskBackups::new(store, &GuardedConfig::new(root)), name)
}

#[tokio::test]
async fn host_folder_is_restored_in_place_and_its_present_files_are_set_aside() {
    let (host, machine) =
        (Host::with(&[]), Host::with(&["srv/uploads/2026/signed", "private/key"]));
    let (folder, private) =
        (machine.root.path().join(UPLOADS), machine.root.path().join("private"));
    std::os::unix::fs::symlink(&private, folder.join("out")).unwrap();
    let (local, name) = with_host_folder(&host, &machine, UPLOADS);
    // Another job has a part of the same folder.
    let required = vec![name.clone(), name.replace("pg/0", "app/0") + "/2026"];
    let captured = local
        .capture(&CaptureRequest { required: required.clone(), ..request("1") })
        .await
        .unwrap();
    assert!(captured.archives.len() == 1 && !captured.archives[0].archive.is_empty);
    assert!(captured.archives[0].path.join("out").is_symlink());

    guard::files::remove_tree(&folder.join("2026")).unwrap();
    std::os::unix::fs::symlink(&private, folder.join("2026")).unwrap();
    fs::write(folder.join("newer"), "tuesday").unwrap();
    let origin = capture::origin_of(&folder).unwrap();
    local.place(&PlaceRequest { overwrite: false, ..restore(&captured, 9) }).await.unwrap();
    assert!(folder.join("2026/signed").exists() && !folder.join("newer").exists());
    assert_eq!(fs::read_dir(&private).unwrap().count(), 1, "no link is followed");
    assert_eq!(capture::origin_of(&folder).unwrap(), origin, "it may be a mount point");
    let [kept] = &host.names()[..] else { panic!("{:?}", host.names()) };
    assert_eq!(fs::read_to_string(host.folder(kept).join("newer")).unwrap(), "tuesday");

    let (owner, data) = (request("").owner, KeptData::Undo(None));
    local
        .put_back(&PutBackRequest {
            owner,
            revision: Revision(9),
            volumes: required,
            emptied: Vec::new(),
            data,
        })
        .await
        .unwrap();
    assert!(folder.join("newer").exists() && folder.join("2026").is_symlink());
    assert!(host.names().is_empty());
}

#[tokio::test]
async fn host_folder_has_to_be_an_allowed_folder_and_only_a_restore_creates_it() {
    let (host, machine) = (Host::with(&[]), Host::with(&["srv/uploads/signed", "private/key"]));
    let at = |path: &str| machine.root.path().join(path);
    std::os::unix::fs::symlink(at("private"), at("srv/out")).unwrap();
    let (local, name) = with_host_folder(&host, &machine, UPLOADS);
    let capture = async |name, set| {
        local.capture(&CaptureRequest { required: vec![name], ..request(set) }).await
    };
    let captured = capture(name, "1").await.unwrap();
    for path in ["private", "srv/out", "srv/uploads/signed", "srv/missing"] {
        let name = with_host_folder(&host, &machine, path).1;
        assert_eq!(
            capture(name.clone(), "2").await.unwrap_err().cause,
            BackupCause::HostFolder,
            "{path}"
        );
        let mut request = restore(&captured, 9);
        request.archives[0].archive.volume = Some(name);
        assert_eq!(local.place(&request).await.is_ok(), path == "srv/missing", "{path}");
    }
    assert!(at("private/key").exists() && at("srv/missing/signed").exists());
}

#[tokio::test]
async fn copy_writes_only_the_changes_since_its_base_and_keeps_to_its_limit() {
    let host = Host::with(&FILES[..3]);
    let (local, rows) = (backups(&host), host.folder(NAMES[0]).join("rows"));
    let pass = |set, pass| CaptureRequest { pass, base: Some("1".to_owned()), ..request(set) };
    let mut data = vec![1; 1 << 20];
    fs::write(&rows, &data).unwrap();
    local.capture(&request("1")).await.unwrap();
    data[9_000] = 2;
    fs::write(&rows, &data).unwrap();
    fs::remove_dir_all(host.folder(NAMES[2])).unwrap();
    local.capture(&pass("2", CapturePass::First)).await.unwrap();
    let written = |copy: &TreeCopy| copy.written.load(Ordering::Relaxed);
    assert!(storage::lock(&local.drafts).values().map(written).sum::<u64>() <= 4_096);
    let archives = local.capture(&pass("2", CapturePass::Last)).await.unwrap().archives;
    assert_eq!(fs::read(archives[0].path.join("rows")).unwrap(), data);
    for archive in &archives {
        local.remove(archive).await.unwrap();
    }
    let set = local.folder_of_set("2").unwrap();
    assert_eq!(fs::read_dir(&set).unwrap().count(), 0, "nothing is left of any volume");

    let limited = CaptureRequest { bytes_max: Some(4_096), ..pass("3", CapturePass::First) };
    let cause = local.capture(&limited).await.err().map(|error| error.cause);
    assert!(cause == Some(BackupCause::OverLimit) || can_clone(&set), "{cause:?}");
}
