//! `muster storage` describes a stopped node's folder, names damage, and changes nothing.

use crate::BINARY;
use serde_json::Value;
use std::{
    collections::BTreeMap,
    fs,
    path::{Path, PathBuf},
};
use storage::{Kv, kv::KvFactory};
use tests::{Cluster, ClusterSettings, CommandOutput, Writers, number, until};

/// A node that was killed under load, with several segments and a snapshot.
fn stopped() -> Cluster {
    let mut settings = ClusterSettings::new(1);
    for (name, value) in [
        ("MUSTER_LOG__SEGMENT_BYTES", "65536"),
        ("MUSTER_RAFT__SNAPSHOT_EVERY_ENTRIES", "40"),
        ("MUSTER_RAFT__LOG_KEEP_ENTRIES", "20"),
        ("MUSTER_RAFT__DUTY_MS", "50"),
    ] {
        settings.env.insert(name.to_owned(), value.to_owned());
    }
    let mut cluster = Cluster::start(BINARY, settings);
    let operator = cluster.nodes[0].folder.join("admin");
    let writers = Writers::run("w", &[cluster.client_addr(0)], &operator, (2, 100));
    assert_eq!(writers.acknowledged(), 200);
    let folder = cluster.nodes[0].folder.clone();
    let running = storage(&cluster, "verify", &folder, &[]);
    assert_eq!(running.code, 1, "{running:?}");
    assert!(running.stderr.contains("a node is running"), "{running:?}");
    until("the log was purged", 30, || {
        let ledger = cluster.inspect(0, "ledger").unwrap_or_default();
        ledger["values"]["purged_index"].as_str().is_some_and(|index| index.parse::<u64>().is_ok())
    });
    cluster.kill_node(0);
    cluster
}

fn storage(cluster: &Cluster, verb: &str, folder: &Path, flags: &[&str]) -> CommandOutput {
    let mut words = vec!["storage", verb, folder.to_str().unwrap()];
    words.extend_from_slice(flags);
    cluster.cli(&words)
}

/// Every file below a folder.
fn content(folder: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
    let mut found = BTreeMap::new();
    let mut folders = vec![folder.to_owned()];
    while let Some(folder) = folders.pop() {
        for entry in fs::read_dir(folder).unwrap() {
            let path = entry.unwrap().path();
            if path.is_dir() {
                folders.push(path);
            } else {
                found.insert(path.clone(), fs::read(&path).unwrap());
            }
        }
    }
    found
}

fn first_file(folder: &Path, begins: &str) -> PathBuf {
    let entries = fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().path());
    let named = |path: &PathBuf| {
        // A file that ends with `.new` was being written when the node was killed, and does not count.
        let name = path.file_name().unwrap_or_default().to_string_lossy().into_owned();
        name.starts_with(begins) && !name.ends_with(".new")
    };
    entries.filter(named).max().expect("there is such a file")
}

/// Damages a file, returns the output of `verify`, and repairs the file.
fn verify_damaged(cluster: &Cluster, path: &Path, damage: impl Fn(&mut Vec<u8>)) -> String {
    let folder = &cluster.nodes[0].folder;
    let before = fs::read(path).unwrap();
    let mut bytes = before.clone();
    damage(&mut bytes);
    fs::write(path, &bytes).unwrap();
    let answer = storage(cluster, "verify", folder, &[]);
    fs::write(path, before).unwrap();
    assert_eq!(answer.code, 4, "{}: {answer:?}", path.display());
    assert!(answer.stdout.contains("DAMAGED"), "{answer:?}");
    assert!(answer.stdout.contains("remedy: "), "{answer:?}");
    answer.stdout
}

#[test]
fn storage_inspect_describes_a_stopped_node_and_changes_nothing() {
    let cluster = stopped();
    let folder = &cluster.nodes[0].folder;
    let before = content(folder);
    let report = storage(&cluster, "inspect", folder, &["-o", "json"]).json();
    assert_eq!(report["whole"], true, "{report:#}");
    assert_eq!(report["node_id"], 1);
    assert_eq!(report["store"]["agrees_with_log"], true, "{report:#}");
    // The store may be behind the log by its last unwritten batch.
    assert!(report["store"]["rows"]["Tenant"].as_u64().unwrap() > 20, "{report:#}");
    assert!(report["snapshots"][0]["index"].as_u64().unwrap() >= 40, "{report:#}");
    assert!(report["log"]["purged_index"].as_u64().unwrap() > 0, "{report:#}");
    let last = report["log"]["last_index"].as_u64().unwrap();
    assert!(report["store"]["applied_index"].as_u64().unwrap() <= last, "{report:#}");
    let table = storage(&cluster, "inspect", folder, &[]).ok();
    for line in [
        "folder format             1",
        "log format                1",
        "snapshot format           1",
        "store format              2",
        "rows of Tenant",
        "SEGMENT",
        "SNAPSHOT",
        "no damage: ",
    ] {
        assert!(table.contains(line), "{line}: {table}");
    }
    let yaml = storage(&cluster, "inspect", folder, &["-o", "yaml"]).ok();
    assert!(yaml.contains("whole: true"), "{yaml}");
    assert!(storage(&cluster, "verify", folder, &[]).ok().starts_with("no damage: "));
    assert!(content(folder) == before, "the folder was changed");
    let other = storage(&cluster, "verify", &folder.join("admin"), &[]);
    assert_eq!(other.code, 1, "{other:?}");
    assert!(other.stderr.contains("is not the data folder"), "{other:?}");
}

#[test]
fn storage_verify_names_damage_in_each_kind_of_file_with_its_remedy() {
    let cluster = stopped();
    let folder = &cluster.nodes[0].folder;
    let report = storage(&cluster, "inspect", folder, &["-o", "json"]).json();
    let held = |segment: &&Value| segment["entries"].as_u64().unwrap_or(0) > 10;
    let segments = report["log"]["segments"].as_array().unwrap();
    let segment = segments.iter().find(held).expect("a segment holds entries");
    let middle = segment["end"].as_u64().unwrap() as usize / 2;
    let segment = folder.join("log").join(segment["file"].as_str().unwrap());
    let said = verify_damaged(&cluster, &segment, |bytes| bytes[middle] ^= 1);
    assert!(said.contains("segment-") && said.contains("under a new id"), "{said}");

    let snapshot = first_file(&folder.join("snapshots"), "snapshot-");
    let said = verify_damaged(&cluster, &snapshot, |bytes| {
        let middle = bytes.len() / 2;
        bytes[middle] ^= 1;
    });
    assert!(said.contains("snapshot-") && said.contains("remedy: nothing"), "{said}");

    let said = verify_damaged(&cluster, &folder.join("kv/conf"), |bytes| bytes[3] ^= 1);
    assert!(said.contains("/kv") && said.contains("remedy: nothing"), "{said}");

    let said = verify_damaged(&cluster, &folder.join("identity/node.json"), |bytes| bytes[0] ^= 1);
    assert!(said.contains("node.json"), "{said}");

    let blob = folder.join("blobs/blobs/sha256").join("0".repeat(64));
    fs::write(&blob, "something else").unwrap();
    let said = storage(&cluster, "verify", folder, &[]);
    assert_eq!(said.code, 4, "{said:?}");
    assert!(said.stdout.contains("does not match its digest"), "{said:?}");
    fs::remove_file(&blob).unwrap();
    storage(&cluster, "verify", folder, &[]).ok();
}

#[test]
fn storage_verify_detects_a_store_older_than_its_snapshot() {
    let mut cluster = stopped();
    let folder = cluster.nodes[0].folder.clone();
    let (kv, old) = (folder.join("kv"), cluster.root().join("old-kv"));
    let copy = |from: &Path, to: &Path| {
        for (path, bytes) in content(from) {
            let to = to.join(path.strip_prefix(from).unwrap());
            fs::create_dir_all(to.parent().unwrap()).unwrap();
            fs::write(to, bytes).unwrap();
        }
    };
    copy(&kv, &old);
    let report = storage(&cluster, "inspect", &folder, &["-o", "json"]).json();
    let then = report["store"]["applied_index"].as_u64().unwrap();
    cluster.restart_node(0);
    let operator = folder.join("admin");
    assert_eq!(
        Writers::run("more", &[cluster.client_addr(0)], &operator, (2, 100)).acknowledged(),
        200
    );
    let before = cluster.cli(&["get", "tenants", "-o", "name"]).ok();
    until("a newer snapshot is there", 30, || {
        let ledger = cluster.inspect(0, "ledger").unwrap_or_default();
        number(&ledger["values"]["snapshot_index"]).is_some_and(|index| index > then)
    });
    cluster.kill_node(0);
    storage(&cluster, "verify", &folder, &[]).ok();
    // sled does this when it cannot read its newest pages: it opens an older version.
    fs::remove_dir_all(&kv).unwrap();
    copy(&old, &kv);
    let said = storage(&cluster, "verify", &folder, &[]);
    assert_eq!(said.code, 4, "{said:?}");
    assert!(
        said.stdout.contains(&format!("it is at log index {then}, but there is a snapshot")),
        "{said:?}"
    );
    assert!(said.stdout.contains("remedy: nothing"), "{said:?}");
    cluster.restart_node(0);
    assert_eq!(cluster.cli(&["get", "tenants", "-o", "name"]).ok(), before, "the node rebuilt it");
}

/// The checksum at the end of a header.
fn crc32(bytes: &[u8]) -> [u8; 4] {
    let mut sum = u32::MAX;
    for byte in bytes {
        sum ^= u32::from(*byte);
        for _ in 0..8 {
            sum = (sum >> 1) ^ (0xedb8_8320 & (sum & 1).wrapping_neg());
        }
    }
    (!sum).to_le_bytes()
}

/// Gives a header of `length` bytes the next format number, at offset 8.
fn renew(bytes: &mut [u8], length: usize) {
    bytes[8] += 1;
    let sum = crc32(&bytes[..length - 4]);
    bytes[length - 4..length].copy_from_slice(&sum);
}

fn renew_store(folder: &Path) {
    let config = storage::kv::sled::SledConfig::new(folder);
    let kv = storage::kv::sled::SledKvFactory::new(config).open().unwrap();
    kv.apply(storage::kv::format_batch(storage::kv::FORMAT + 1).unwrap()).unwrap();
    let runtime = tokio::runtime::Builder::new_current_thread().build().unwrap();
    runtime.block_on(kv.sync()).unwrap();
}

#[test]
fn data_of_a_newer_release_is_rejected_and_left_unchanged() {
    let mut cluster = stopped();
    let folder = cluster.nodes[0].folder.clone();
    let snapshot = first_file(&folder.join("snapshots"), "snapshot-");
    let newest_segment = || {
        let report = storage(&cluster, "inspect", &folder, &["-o", "json"]).json();
        let segments = report["log"]["segments"].as_array().unwrap().clone();
        let newest = segments.iter().max_by_key(|segment| segment["generation"].as_u64()).unwrap();
        folder.join("log").join(newest["file"].as_str().unwrap())
    };
    let segment = newest_segment();
    let node_json = folder.join("identity/node.json");
    type Renewal<'a> = (PathBuf, &'a dyn Fn(&Path));
    let renewals: [Renewal<'_>; 4] = [
        (segment, &|path| rewrite(path, |bytes| renew(bytes, 64))),
        (snapshot, &|path| rewrite(path, |bytes| renew(bytes, 16))),
        (node_json, &|path| {
            let text = fs::read_to_string(path).unwrap().replace("\"format\": 1", "\"format\": 2");
            fs::write(path, text).unwrap();
        }),
        (folder.join("kv"), &|path| renew_store(path)),
    ];
    for (path, renew) in renewals {
        let saved = cluster.root().join("saved");
        copy_all(&folder, &saved);
        renew(&path);
        let before = content(&folder);
        cluster.spawn_node(0);
        let name = path.display().to_string();
        until(&format!("the node rejects {name}"), 30, || {
            !cluster.nodes[0].process.as_mut().is_some_and(tests::Process::is_running)
        });
        let said = cluster.node_log(0);
        let said = said.lines().rev().take(20).collect::<Vec<_>>().join("\n");
        let known = if path.ends_with("kv") { storage::kv::FORMAT } else { 1 };
        let (found, known) = ((known + 1).to_string(), format!("up to {known}"));
        for word in [name.as_str(), "format", found.as_str(), known.as_str(), "upgrade muster"] {
            assert!(said.contains(word), "{word} of {name}: {said}");
        }
        let after = content(&folder);
        let kept = [path.clone(), folder.join("identity"), folder.join("snapshots")];
        // Unfinished files of the killed node do not count: any release may delete them.
        let counts = |file: &Path| {
            !file.starts_with(folder.join("kv"))
                && file.extension().is_none_or(|extension| extension != "new")
        };
        for file in before.keys().filter(|file| counts(file)) {
            let same = after.get(file) == before.get(file);
            assert!(same || !kept.iter().any(|path| file.starts_with(path)), "{}", file.display());
        }
        let verified = storage(&cluster, "verify", &folder, &[]);
        assert_eq!(verified.code, 4, "{verified:?}");
        assert!(verified.stdout.contains("upgrade muster"), "{name}: {verified:?}");
        fs::remove_dir_all(&folder).unwrap();
        fs::rename(&saved, &folder).unwrap();
    }
    cluster.restart_node(0);
}

fn rewrite(path: &Path, change: impl Fn(&mut Vec<u8>)) {
    let mut bytes = fs::read(path).unwrap();
    change(&mut bytes);
    fs::write(path, bytes).unwrap();
}

fn copy_all(from: &Path, to: &Path) {
    for (path, bytes) in content(from) {
        let to = to.join(path.strip_prefix(from).unwrap());
        fs::create_dir_all(to.parent().unwrap()).unwrap();
        fs::write(&to, bytes).unwrap();
        fs::set_permissions(&to, fs::metadata(&path).unwrap().permissions()).unwrap();
    }
}
