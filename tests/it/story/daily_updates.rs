//! A stack of three services gets 200 updates. Disks, state and memory level off, and a site that was away catches up.

use super::{
    Steps,
    containers::{Registry, oci_layout, output},
    require_containers,
    web::{add_host, run},
};
use crate::{BINARY, memory_usage::rss_kib};
use serde_json::json;
use std::{fs, io::Read, path::Path};
use tests::{Cluster, ClusterSettings, until};

const SERVICES: [&str; 3] = ["web", "cart", "stock"];
const UPDATES: usize = 200;
/// Each image has a file of this size, of which an update replaces a twentieth.
const PROGRAM_BYTES: usize = 1_000_000;

fn random(bytes: &mut [u8]) {
    fs::File::open("/dev/urandom").unwrap().read_exact(bytes).unwrap();
}

fn tar(folder: &Path) -> std::path::PathBuf {
    let file = folder.with_extension("tar");
    output("tar", &["-C", folder.to_str().unwrap(), "-cf", file.to_str().unwrap(), "."]);
    file
}

/// Pushes a new image of each service under the same tag, and deploys them.
fn update(cluster: &Cluster, registry: &Registry, number: usize) {
    let root = cluster.root();
    for service in SERVICES {
        let (folder, layout) = (root.join(service), root.join("layout"));
        let mut program = fs::read(folder.join("program")).unwrap();
        // The first part is never replaced, so that even the oldest version is a base.
        random(&mut program[PROGRAM_BYTES / 20 * (15 + number % 5)..][..PROGRAM_BYTES / 20]);
        fs::write(folder.join("program"), program).unwrap();
        fs::write(folder.join("version"), format!("{service} {number}")).unwrap();
        let idle = "trap exit TERM; while :; do /busybox sleep 9 & wait; done";
        let config = json!({ "Cmd": ["/busybox", "sh", "-c", idle] });
        oci_layout(&layout, &[root.join("base.tar"), tar(&folder)], &config);
        registry.push(cluster, &layout, &format!("acme/{service}:latest"));
        fs::remove_dir_all(layout).unwrap();
    }
    let file = root.join("compose.yaml");
    let sites = ["--cluster", "near", "--cluster", "remote"];
    run(cluster, &[&["deploy", file.to_str().unwrap(), "--pull"], &sites[..]].concat()).ok();
}

fn wait_for_version(cluster: &Cluster, site: &str, number: usize) {
    for service in SERVICES {
        let job = format!("shop/{site}/{service}/0");
        until(&format!("{job} has version {number}"), 180, || {
            let answer = run(cluster, &["exec", &job, "--", "/busybox", "cat", "/version"]);
            answer.stdout == format!("{service} {number}")
        });
    }
}

fn kilobytes(folder: &Path) -> u64 {
    // `du` fails if a file goes while it counts.
    let counted = std::process::Command::new("du").arg("-skx").arg(folder).output().unwrap();
    String::from_utf8_lossy(&counted.stdout).split_whitespace().next().unwrap().parse().unwrap()
}

/// All that must level off, once the versions beyond the history have expired.
fn sizes(cluster: &Cluster) -> [(&'static str, u64); 7] {
    run(cluster, &["status", "shop", "--wait=3m"]).ok();
    let rows = |kind| run(cluster, &["get", kind, "--no-headers"]).ok().lines().count() as u64;
    // The present version, the 20 of the history, and that of the remote site.
    until("old versions have expired", 120, || rows("packages") <= 22 && rows("images") <= 66);
    let (node, host) = (&cluster.nodes[0], &cluster.agents[0]);
    let blobs = || kilobytes(&node.folder.join("blobs"));
    until("their layers have left the disk", 120, || blobs() < 75 * PROGRAM_BYTES as u64 / 1_000);
    let unpacked = || fs::read_dir(host.folder.join("layers")).unwrap().count();
    until("the host has two versions of each service", 120, || unpacked() == 7);
    [
        ("node's images, kB", blobs()),
        (
            "host's images, kB",
            ["layers", "images"].map(|name| kilobytes(&host.folder.join(name))).iter().sum(),
        ),
        ("host's folder, kB", kilobytes(&host.folder)),
        ("package versions", rows("packages")),
        ("images", rows("images")),
        ("node's memory, kB", rss_kib(node.process.as_ref().unwrap().pid())),
        ("agent's memory, kB", rss_kib(host.process.as_ref().unwrap().pid())),
    ]
}

/// The bytes that the images of the newest version have cost a site.
fn sent_bytes(cluster: &Cluster, site: &str) -> u64 {
    let status = run(cluster, &["rollout", "status", "shop", "-o", "json"]).json();
    let mut all = status["clusters"].as_array().unwrap().iter();
    let own = all.find(|own| own["resource"].as_str().unwrap().ends_with(site)).unwrap();
    assert_eq!(own["images"]["whole_layer_reason"], "", "{own}");
    tests::number(&own["images"]["sent_bytes"]).unwrap()
}

fn start() -> Cluster {
    let mut settings = ClusterSettings::steady(1);
    for (name, value) in [
        ("ARTIFACTS__CONTENT_UNUSED_MS", "15000"),
        ("ARTIFACTS__UNUSED_GRACE_MS", "10000"),
        ("ARTIFACTS__SWEEP_MS", "1000"),
    ] {
        settings.env.insert(format!("MUSTER_{name}"), value.to_owned());
    }
    let mut cluster = Cluster::start(BINARY, settings);
    cluster.set_env([("MUSTER_WORK__DISCOVER_EVERY_MS".to_owned(), "5000".to_owned())].into());
    cluster.cli(&["tenant", "create", "acme"]).ok();
    for site in ["near", "remote"] {
        add_host(&mut cluster, site);
        run(&cluster, &["cluster", "create", site, "--members", site]).ok();
    }
    let (root, mut program) = (cluster.root(), vec![0; PROGRAM_BYTES]);
    let mut file = "name: shop\nservices:\n".to_owned();
    for service in SERVICES {
        random(&mut program);
        fs::create_dir(root.join(service)).unwrap();
        fs::write(root.join(service).join("program"), &program).unwrap();
        file += &format!("  {service}: {{image: '{service}:latest', network_mode: host}}\n");
    }
    fs::write(root.join("compose.yaml"), file).unwrap();
    fs::create_dir(root.join("base")).unwrap();
    fs::copy(output("sh", &["-c", "command -v busybox"]).trim(), root.join("base/busybox"))
        .unwrap();
    tar(&root.join("base"));
    cluster
}

#[test]
fn two_hundred_updates_leave_no_more_than_one_hundred() {
    if !prerequisites::require_programs(&["skopeo", "busybox", "tar"]) {
        return;
    }
    let (mut steps, mut cluster) = (Steps::begin("daily updates"), start());
    if !require_containers(&cluster, "near") {
        return;
    }
    let registry = Registry::of(&cluster);
    update(&cluster, &registry, 0);
    run(&cluster, &["status", "shop", "--wait=3m"]).ok();
    cluster.kill_agent(1);
    until("the remote site is away", 60, || cluster.contacts("acme", &[0]).len() == 1);
    steps.done("the stack runs on two sites, and one of them goes away");

    let mut measured = Vec::new();
    for number in 1..=UPDATES {
        update(&cluster, &registry, number);
        wait_for_version(&cluster, "near", number);
        if number % (UPDATES / 4) == 0 {
            measured.push(sizes(&cluster));
            steps.done(&format!("{number} updates: {:?}", measured[measured.len() - 1]));
        }
    }
    for ((name, half), (_, end)) in measured[1].into_iter().zip(measured[3]) {
        assert!(end <= half + half / 5, "{name}: {half} after half of the updates, and then {end}");
    }
    assert!(sent_bytes(&cluster, "near") < PROGRAM_BYTES as u64 / 5);

    cluster.start_agent(1);
    wait_for_version(&cluster, "remote", UPDATES);
    run(&cluster, &["status", "shop", "--wait=3m"]).ok();
    let bytes = sent_bytes(&cluster, "remote");
    assert!((1..PROGRAM_BYTES as u64).contains(&bytes), "{bytes}");
    steps.done(&format!("the remote site catches up with {bytes} bytes for three layers"));
}
