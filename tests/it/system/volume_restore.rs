//! Volumes return from backups in a folder: to their own host, and to a spare. A repository that cannot be read changes no
//! volume, and stops no job. A failed load and `volume use` return to the earlier data.

mod theft;

use super::{
    full_disk::{add_agent_on_small_disk, require_mounts},
    waits::muster,
};
use crate::{BINARY, images};
use serde_json::{Value, json};
use std::{
    fs::{self, File},
    io::Read,
    os::unix::fs::{MetadataExt, PermissionsExt},
    path::{Path, PathBuf},
};
use tests::{Cluster, ClusterSettings, CommandOutput, until, until_some};

const IDLE: &str = "#!/bin/sh\nexec sleep 600\n";
const SPARSE_BYTES: u64 = 16 << 20;

/// All files below a folder.
fn files(folder: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(folder).into_iter().flatten().flatten().map(|entry| entry.path());
    entries.flat_map(|path| if path.is_dir() { files(&path) } else { vec![path] }).collect()
}

/// An image with one job, which keeps running without contact.
pub(super) fn till(folder: &Path, script: &str) -> PathBuf {
    let image = images::image(folder, "till", "1.0.0", script);
    let application = json!({ "schema_version": 1, "name": "till", "version": "1.0.0", "driver": "exec", "num_partitions": 1, "on_disconnect": "keep_running" });
    fs::write(image.join("application.json"), application.to_string()).unwrap();
    image
}

/// A control plane, and the flag with which an agent allows the folder `repository`.
fn begin() -> (Cluster, String) {
    let cluster = Cluster::start(BINARY, ClusterSettings::new(1));
    cluster.cli(&["tenant", "create", "acme"]).ok();
    muster(&cluster, "secret set backups password=correct-horse-battery").ok();
    let repository = cluster.root().join("repository");
    fs::create_dir(&repository).unwrap();
    (cluster, format!("--set=containers.host_paths=[{repository:?}]"))
}

/// Its schedule makes no backup during a test.
fn apply_policy(cluster: &Cluster, deployment: &str, dumps: &Value) {
    let repository = cluster.root().join("repository");
    let spec = json!({ "deployments": [deployment], "schedule": "30 2 29 2 *", "repository": repository, "password": "backups", "dumps": dumps });
    let policy = json!({ "apiVersion": "muster/v1", "kind": "BackupPolicy", "metadata": { "name": "nightly" }, "spec": spec });
    let file = cluster.root().join("policy.yaml");
    fs::write(&file, policy.to_string()).unwrap();
    muster(cluster, &format!("apply -f {}", file.display())).ok();
}

/// Deploys `shop` on the host `h1`, and returns its image.
fn deploy_shop(cluster: &Cluster, script: &str) -> PathBuf {
    muster(cluster, "cluster create north --members h1").ok();
    let image = till(cluster.root(), script);
    muster(cluster, &format!("deploy {} --name shop --cluster north", image.display())).ok();
    image
}

fn folder_of(cluster: &Cluster, agent: usize, deployment: &str) -> Option<PathBuf> {
    let above = cluster.agents[agent].folder.join(format!("data/acme/{deployment}/north/till"));
    fs::read_dir(above).ok()?.flatten().map(|entry| entry.path()).find(|path| path.is_dir())
}

/// The data folder of the job on a host.
pub(super) fn data_folder(cluster: &Cluster, agent: usize) -> Option<PathBuf> {
    folder_of(cluster, agent, "shop")
}

/// Waits until the job of a deployment runs on the first host, and has these orders.
fn runs_with(cluster: &Cluster, deployment: &str, text: &str) {
    until(&format!("{deployment} runs with {text}"), 60, || {
        let folder = folder_of(cluster, 0, deployment);
        let found = folder.and_then(|folder| fs::read_to_string(folder.join("orders")).ok());
        found.as_deref() == Some(text)
            && cluster.job_pids(0).keys().any(|job| job.contains(deployment))
    });
}

/// Adds files of 10 kB, whose random names spread them over a tar file.
fn add_pictures(folder: &Path, count: usize) {
    let (mut random, mut picture) = (File::open("/dev/urandom").unwrap(), [0; 10_000]);
    for _ in 0..count {
        random.read_exact(&mut picture).unwrap();
        fs::write(folder.join(hex::encode(&picture[..8])), picture).unwrap();
    }
}

/// Makes two backups of a volume with pictures, a sparse file and a hard link, and returns their ids.
fn two_backups(cluster: &Cluster) -> [String; 2] {
    let folder = until_some("the job has a data folder", 60, || data_folder(cluster, 0));
    add_pictures(&folder, 400);
    File::create(folder.join("sparse")).unwrap().set_len(SPARSE_BYTES).unwrap();
    fs::write(folder.join("prices"), "2 pence").unwrap();
    fs::hard_link(folder.join("prices"), folder.join("same-prices")).unwrap();
    let first = back_up(cluster, "1 loaf");
    add_pictures(&folder, 8);
    let second = back_up(cluster, "2 loaves");
    let listed = muster(cluster, "get backups -o json").json();
    let sent = listed["items"][0]["newest"]["sent_bytes"].as_u64().unwrap();
    assert!(sent < 800_000, "80 kB of new pictures have cost {sent} bytes");
    [first, second]
}

fn has_files_of_first_backup(folder: &Path) {
    let found = |name: &str| fs::metadata(folder.join(name)).unwrap();
    assert_eq!(files(folder).len(), 404);
    assert_eq!(found("prices").ino(), found("same-prices").ino());
    assert_eq!(found("sparse").len(), SPARSE_BYTES);
    assert!(found("sparse").blocks() * 512 < SPARSE_BYTES / 2, "its holes are filled");
}

fn orders(cluster: &Cluster, agent: usize) -> String {
    fs::read_to_string(data_folder(cluster, agent).unwrap().join("orders")).unwrap()
}

/// Writes the job's data, makes a backup, and returns its id.
fn back_up(cluster: &Cluster, text: &str) -> String {
    let folder = until_some("the job has a data folder", 60, || data_folder(cluster, 0));
    fs::write(folder.join("orders"), text).unwrap();
    until("the volume is listed", 60, || muster(cluster, "get volumes").ok().contains("in use"));
    muster(cluster, "backup run shop").ok();
    let listed = muster(cluster, "get backups -o json").json();
    listed["items"][0]["newest"]["id"].as_str().unwrap().to_owned()
}

/// Checks that a restore fails for a reason, and leaves the job and its data alone.
fn fails(cluster: &Cluster, reason: &str) {
    let before = (cluster.job_pids(0), orders(cluster, 0));
    let failed = muster(cluster, "volume restore shop --yes --wait=2m");
    assert!(failed.code == 4 && failed.stderr.contains(reason), "{failed:?}");
    assert!(muster(cluster, "status").stdout.contains("The restore of shop failed"));
    assert!(failed.stderr.contains("has changed nothing"), "{failed:?}");
    assert!(!muster(cluster, "get backups").ok().contains("held"), "the restore has ended");
    muster(cluster, "volume restore shop --cancel").ok();
    assert!(!muster(cluster, "status").stdout.contains("restore"));
    assert_eq!((cluster.job_pids(0), orders(cluster, 0)), before);
}

fn unreadable_repositories(cluster: &Cluster, repository: &Path) {
    let (keys, aside) = (repository.join("north/keys"), cluster.root().join("keys"));
    let other = cluster.root().join("other");
    let mut init = std::process::Command::new("restic");
    init.args(["init", "--no-cache", "-r"]).arg(&other).env("RESTIC_PASSWORD", "another");
    CommandOutput::of(&init.output().unwrap()).ok();
    fs::rename(&keys, &aside).unwrap();
    fs::rename(other.join("keys"), &keys).unwrap();
    fails(cluster, "password");
    fs::remove_dir_all(&keys).unwrap();
    fs::rename(&aside, &keys).unwrap();

    let packs = files(&repository.join("north/data"));
    let intact: Vec<_> = packs.iter().map(|pack| fs::read(pack).unwrap()).collect();
    for (pack, bytes) in packs.iter().zip(&intact) {
        fs::set_permissions(pack, PermissionsExt::from_mode(0o600)).unwrap();
        fs::write(pack, bytes.iter().map(|byte| !byte).collect::<Vec<_>>()).unwrap();
    }
    fails(cluster, "damaged");
    packs.iter().zip(intact).for_each(|(pack, bytes)| fs::write(pack, bytes).unwrap());
}

#[test]
fn backups_return_to_their_host_and_to_a_spare() {
    if !prerequisites::require_programs(&["restic"]) {
        return;
    }
    let (mut cluster, allowed) = begin();
    cluster.add_agent("acme", "h1", &[&allowed]);
    cluster.add_agent("acme", "h2", &[&allowed, "--set=executables.user=nobody"]);
    deploy_shop(&cluster, IDLE);
    apply_policy(&cluster, "shop", &json!({}));
    let [first, second] = two_backups(&cluster);
    fs::write(data_folder(&cluster, 0).unwrap().join("orders"), "3 loaves").unwrap();

    unreadable_repositories(&cluster, &cluster.root().join("repository"));

    let restore = format!("volume restore shop/north --backup {first} --wait=2m");
    assert!(muster(&cluster, &restore).stderr.contains("NOT_CONFIRMED"));
    muster(&cluster, &format!("{restore} --yes")).ok();
    assert_eq!(orders(&cluster, 0), "1 loaf");
    runs_with(&cluster, "shop", "1 loaf");
    has_files_of_first_backup(&data_folder(&cluster, 0).unwrap());
    assert!(!muster(&cluster, "get backups").ok().contains(&second), "it has the replaced data");
    let kept = until_some("the replaced data is listed", 60, || {
        let names = muster(&cluster, "get volumes").ok();
        names.split_whitespace().find(|name| name.contains("/replaced-")).map(str::to_owned)
    });
    let archive = cluster.root().join("kept.tar");
    muster(&cluster, &format!("volume export {kept} {}", archive.display())).ok();
    assert!(String::from_utf8_lossy(&fs::read(archive).unwrap()).contains("3 loaves"));

    back_up(&cluster, "4 loaves");
    assert!(muster(&cluster, "host replace h1 --with h2").stderr.contains("HOST_CONNECTED"));
    cluster.kill_agent(0);
    let replaced = until_some("the host is replaced", 60, || {
        Some(muster(&cluster, "host replace h1 --with h2 --yes --wait=2m"))
            .filter(|own| own.code == 0)
    });
    assert!(replaced.stderr.contains("needs that disk or share"), "{replaced:?}");
    assert_eq!(orders(&cluster, 1), "4 loaves");
    until("the job runs on the spare", 60, || !cluster.job_pids(1).is_empty());
    let owner = |path: &Path| fs::metadata(path).unwrap().uid();
    // Only an agent that is root gives its jobs another user.
    let user = Some(owner(cluster.root())).filter(|uid| *uid != 0).unwrap_or(65_534);
    assert!(files(&data_folder(&cluster, 1).unwrap()).iter().all(|file| owner(file) == user));
    assert!(!cluster.job_pids(0).is_empty());
    cluster.start_agent(0);
    until("the old machine is refused, and stops its job", 60, || cluster.job_pids(0).is_empty());
    assert!(muster(&cluster, "get host h1 -o json").ok().contains("replaced by host h2"));
}

#[test]
fn earlier_data_returns_after_a_failed_load_and_on_request() {
    if !prerequisites::require_programs(&["restic"]) {
        return;
    }
    let (mut cluster, allowed) = begin();
    cluster.add_agent("acme", "h1", &[&allowed]);
    let image = deploy_shop(&cluster, IDLE);
    let load = ["/bin/sh", "-c", "read -r line; echo \"cannot load $line\" >&2; exit 1"];
    let dump = json!({ "application": "till", "dump": ["/bin/echo", "rows"], "load": load });
    apply_policy(&cluster, "shop", &json!({ "shop": dump }));
    muster(&cluster, "status shop --wait=2m").ok();
    let id = back_up(&cluster, "1 loaf");
    fs::write(data_folder(&cluster, 0).unwrap().join("orders"), "2 loaves").unwrap();

    let failed = muster(&cluster, "volume restore shop/north --dump --yes --wait=2m");
    assert!(failed.code == 4 && failed.stderr.contains("cannot load rows"), "{failed:?}");
    assert!(failed.stderr.contains("the earlier data is back"), "{failed:?}");
    runs_with(&cluster, "shop", "2 loaves");

    // The same backup has the files too.
    let flags = format!("--backup {id} --yes --wait=2m");
    let said = muster(&cluster, &format!("volume restore shop/north {flags}"));
    let said = said.stderr.clone() + &said.ok();
    let prefix = said.split_whitespace().find_map(|word| word.strip_suffix("-*")).unwrap();
    runs_with(&cluster, "shop", "1 loaf");
    let kept = until_some("the replaced data is listed", 60, || {
        let names = muster(&cluster, "get volumes").ok();
        names.split_whitespace().find(|name| name.contains(prefix)).map(str::to_owned)
    });
    muster(&cluster, &format!("volume use {kept} --wait=2m")).ok();
    runs_with(&cluster, "shop", "2 loaves");

    muster(&cluster, "delete deployment shop --yes").ok();
    muster(&cluster, &format!("deploy {} --name store --cluster north --wait=2m", image.display()))
        .ok();
    apply_policy(&cluster, "store", &json!({}));
    muster(&cluster, &format!("volume restore store/north --from shop {flags}")).ok();
    runs_with(&cluster, "store", "1 loaf");
}

/// Fills a third of the small disk. It ends with the test's folder, because the harness cannot see its guard.
const FILLER: &str = r#"#!/bin/sh
[ -e "$MUSTER_DATA_DIR/journal" ] || yes receipt | head -c 21M >"$MUSTER_DATA_DIR/journal"
: >"NOTES/filled"
while [ -d "NOTES" ]; do sleep 1; done
"#;

#[test]
fn restore_needs_room_for_its_data_once() {
    if !prerequisites::require_programs(&["restic"]) || !require_mounts() {
        return;
    }
    let (mut cluster, allowed) = begin();
    add_agent_on_small_disk(&mut cluster, "h1", &[&allowed]);
    let notes = cluster.root().join("notes");
    fs::create_dir(&notes).unwrap();
    deploy_shop(&cluster, &FILLER.replace("NOTES", notes.to_str().unwrap()));
    until("the job has its data", 60, || notes.join("filled").exists());
    until("the volume is listed", 60, || muster(&cluster, "get volumes").ok().contains("in use"));
    apply_policy(&cluster, "shop", &json!({}));
    muster(&cluster, "backup run shop").ok();
    muster(&cluster, "volume restore shop/north --yes --wait=2m").ok();
}

#[test]
fn machine_that_joined_after_the_backup_keeps_its_host() {
    let mut cluster = Cluster::start(BINARY, ClusterSettings::new(1));
    cluster.cli(&["tenant", "create", "acme"]).ok();
    cluster.add_agent("acme", "h1", &[]);
    let [backup, lost] = ["control.backup", "lost"].map(|name| cluster.root().join(name));
    cluster.cli(&["control", "backup", backup.to_str().unwrap()]).ok();
    cluster.kill_agent(0);
    until("the host is lost", 60, || muster(&cluster, "host declare-lost h1").code == 0);
    cluster.add_agent("acme", "h1", &[]);
    let key = |cluster: &Cluster| muster(cluster, "get host h1 -o json").json()["agent_key"].take();
    let successor = key(&cluster);
    assert!(successor.is_string());

    cluster.kill_agent(1);
    cluster.kill_node(0);
    fs::rename(&cluster.nodes[0].folder, &lost).unwrap();
    let (backup, authority) = (backup.display(), lost.join("identity"));
    let flags = format!("--restore {backup} --authority {}", authority.display());
    cluster.launch_node(0, &flags.split(' ').map(str::to_owned).collect::<Vec<_>>());
    // The host is listed as connected from the start, so only a new session shows that a machine has returned.
    let sessions = |cluster: &Cluster| cluster.node_log(0).matches("session open").count();
    let before = until_some("the node serves", 60, || {
        (muster(&cluster, "get hosts").code == 0).then(|| sessions(&cluster))
    });
    cluster.start_agent(0);
    until("the old machine is the host", 60, || sessions(&cluster) > before);
    assert_ne!(key(&cluster), successor);
    cluster.start_agent(1);
    until("the new machine is the host again", 90, || sessions(&cluster) > before + 1);
    assert_eq!(key(&cluster), successor);
}
