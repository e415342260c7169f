//! Plain hosts become Kubernetes clusters by one command and run a chart. An upgrade that does not work halts at the
//! first host, and a removal names its data. The distribution is `k8s-dev` with Helm, from the content store.

use super::{Steps, charts::kubernetes::Kubernetes, containers::output, tenant, web::run};
use std::{fs, os::unix::fs::symlink, path::Path};
use tests::{Cluster, until};

const HOSTS: [&str; 2] = ["north", "south"];
const CHECKOUT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/..");

/// Gets the folder of the cluster.
const INSTALL: &str = r#"#!/bin/sh
set -e
mkdir -p "$1"
cp "$MUSTER_KUBERNETES_FILES/k8s-dev" "$1/k8s-dev"
echo "$MUSTER_KUBERNETES_VERSION" >"$1/version"
"$1/k8s-dev" up "$1"
"#;
/// Succeeds, and leaves the cluster as it is.
const UPGRADE: &str = "#!/bin/sh\ntouch \"$1/upgraded\"\n";

/// Joins a host whose settings allow Kubernetes in its folder below `machines`.
fn add_host(cluster: &mut Cluster, machines: &Path, host: &str) {
    let at = machines.join(host).display().to_string();
    let settings = format!(
        r#"[host.kubernetes]
install_command = '"$MUSTER_KUBERNETES_FILES/install.sh" {at}'
upgrade_command = '"$MUSTER_KUBERNETES_FILES/upgrade.sh" {at}'
remove_command = '{at}/k8s-dev down {at} && rm -rf {at}'
version_command = '[ ! -e {at}/version ] || cat {at}/version'
kubeconfig = '{at}/kubeconfig'
ready_ms = 8000
check_every_ms = 5000
"#
    );
    let file = machines.join(format!("{host}.toml"));
    fs::write(&file, settings).unwrap();
    cluster.add_agent("acme", host, &["--config", file.to_str().unwrap()]);
    run(cluster, &["host", "label", host, "shop=yes"]).ok();
}

/// Stores the same files as three versions. Only the first is true.
fn push_distributions(cluster: &Cluster) {
    let folder = cluster.root().join("distribution");
    let own = folder.join(std::env::consts::ARCH);
    fs::create_dir_all(&own).unwrap();
    fs::write(folder.join("install.sh"), INSTALL).unwrap();
    fs::write(folder.join("upgrade.sh"), UPGRADE).unwrap();
    symlink(format!("{CHECKOUT}/tests/kubernetes/k8s-dev"), folder.join("k8s-dev")).unwrap();
    symlink(output("sh", &["-c", "command -v helm"]).trim(), own.join("helm")).unwrap();
    for version in ["v1.34.3", "v1.35.0", "v1.36.0"] {
        run(cluster, &["kubernetes", "push", folder.to_str().unwrap(), "--version", version]).ok();
    }
}

#[test]
fn hosts_become_clusters_and_a_failed_upgrade_halts() {
    if !prerequisites::require_programs(&["helm", "kubectl"])
        || !prerequisites::require(nix::unistd::Uid::effective().is_root(), "run as root")
    {
        return;
    }
    let mut steps = Steps::begin("kubernetes");
    // They end in the opposite order: the agents, then the clusters that those have started, then their folders.
    let machines = tempfile::tempdir().unwrap();
    let clusters = HOSTS.map(|host| Kubernetes::at(machines.path().join(host)));
    let mut cluster = tenant(1);
    HOSTS.into_iter().for_each(|host| add_host(&mut cluster, machines.path(), host));
    push_distributions(&cluster);
    steps.done("a control node with three distributions, and two plain hosts");

    let install = ["kubernetes", "install", "-l", "shop=yes", "--version", "v1.34.3"];
    run(&cluster, &[&install[..], &["--soak", "1s", "--wait=10m"]].concat()).ok();
    let versions = run(&cluster, &["kubernetes", "versions", "-o", "json"]).json();
    assert_eq!(versions["distributions"][0]["hosts"], 2, "{versions}");
    steps.done("one command makes each host a Kubernetes cluster");

    let (chart, ticker) = (
        format!("{CHECKOUT}/tests/kubernetes/store"),
        format!("{CHECKOUT}/examples/ticker-exec/image"),
    );
    run(&cluster, &["deploy", &ticker, "--cluster", "north"]).ok();
    let image = "image=localhost/pause:1";
    run(&cluster, &["deploy", &chart, "--selector", "shop=yes", "--set", image, "--wait=5m"]).ok();
    for kubernetes in &clusters {
        assert_eq!(kubernetes.field("deployment/store", ".status.readyReplicas"), "1");
    }
    run(&cluster, &["status", "ticker-exec", "--wait=1m"]).ok();
    let tickers = cluster.job_pids(0);
    assert_eq!(tickers.len(), 2);
    steps.done("the labels of the hosts bring a chart to both, beside an ordinary job");

    let session = cluster.session("acme", 0);
    cluster.kill_agent(0);
    cluster.start_agent(0);
    until("the agent is back", 60, || cluster.session("acme", 0) > session);
    upgrades(&cluster, machines.path(), &mut steps);
    let history = clusters[0].ask("helm", &["history", "store"]);
    assert_eq!(history.lines().count(), 2, "the new agent has taken the release over: {history}");

    remove(&cluster, &clusters[0]);
    assert!(!machines.path().join("north").exists());
    assert_eq!(cluster.job_pids(0), tickers, "the other jobs of the host were not touched");
    assert_eq!(clusters[1].field("deployment/store", ".status.readyReplicas"), "1");
    steps.done("a removal names the release and its claim, asks, and takes only Kubernetes away");
}

fn upgrades(cluster: &Cluster, machines: &Path, steps: &mut Steps) {
    let upgrade = |version: &str| {
        let flags = ["--all", "--version", version, "--name", "next", "--wait=5m"];
        run(cluster, &[&["kubernetes", "upgrade"], &flags[..]].concat())
    };
    let skipped = upgrade("v1.36.0").stderr;
    assert!(
        skipped.contains("host north") && skipped.contains("allowed version is v1.35"),
        "{skipped}"
    );
    steps.done("an upgrade that skips a minor version is rejected");

    let failed = upgrade("v1.35.0");
    assert_eq!(failed.code, 4, "{}", failed.stderr);
    assert!(failed.stderr.contains("reports v1.34.3, not v1.35.0"), "{}", failed.stderr);
    let operation = run(cluster, &["get", "operation", "next", "-o", "json"]).json();
    let counts = &operation["operation"]["counts"];
    assert!(counts["FAILED"] == 1 && counts["WAITING"] == 1, "{counts}");
    assert_eq!(HOSTS.map(|host| machines.join(host).join("upgraded").exists()), [true, false]);
    assert!(run(cluster, &["status"]).stdout.contains("Operation next has halted"));
    let used = run(cluster, &["kubernetes", "delete-version", "v1.35.0"]).stderr;
    assert!(used.contains("is used by operations/next"), "{used}");
    steps.done("an upgrade whose command succeeds in vain fails, and halts before the second host");
}

fn remove(cluster: &Cluster, north: &Kubernetes) {
    let host = || run(cluster, &["get", "host", "north", "-o", "json"]).ok();
    until("the host names its claim", 60, || host().contains("default/store-data"));
    let kubeconfig = fs::read_to_string(north.kubeconfig()).unwrap();
    let (_, key) = kubeconfig.split_once("client-key-data: ").unwrap();
    for shown in [host(), run(cluster, &["get", "events", "-o", "json"]).ok()] {
        assert!(!shown.contains(&key[..100]) && !shown.contains("PRIVATE KEY"));
    }
    for wide in [&["--all"][..], &["-l", "shop=yes"][..]] {
        assert_eq!(run(cluster, &[&["kubernetes", "remove", "--yes"][..], wide].concat()).code, 2);
    }
    let asked = run(cluster, &["kubernetes", "remove", "north"]).stderr;
    for words in ["release default/store", "claims default/store-data", "nothing changed"] {
        assert!(asked.contains(words), "{asked}");
    }
    assert!(north.kubeconfig().exists());
    run(cluster, &["kubernetes", "remove", "north", "--yes", "--soak", "1s", "--wait=5m"]).ok();
    assert!(!host().contains("default/store-data"));
}
