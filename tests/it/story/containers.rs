//! A web server in a container: pushed by a client that knows nothing of muster, deployed by name, updated, broken,
//! and removed, while control nodes and agents die.

mod busybox;
mod handover;
mod kernels;
mod modules;
mod planted;
mod published;

use super::{
    Steps, tenant,
    web::{add_host, fetch, pids, run},
};
use crate::BINARY;
use artifact::Digest;
use serde_json::{Value, json};
use std::{
    fs,
    path::{Path, PathBuf},
    process::Command,
};
use tests::{Cluster, until, until_some};
use tokio::time::Instant;

/// The first port of the server; each copy has its own.
const PORT: u16 = 23_100;

/// Runs a program and returns its output.
pub(super) fn output(program: &str, arguments: &[&str]) -> String {
    let output = Command::new(program).args(arguments).output().unwrap();
    let errors = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{program} {arguments:?}: {errors}");
    String::from_utf8(output.stdout).unwrap()
}

/// A folder with an image by the OCI layout: busybox as a web server that answers with its version.
pub(super) fn layout(folder: &Path, version: &str, is_healthy: bool) -> PathBuf {
    let (root, layout) = (folder.join(format!("root-{version}")), folder.join(version));
    fs::create_dir_all(root.join("www")).unwrap();
    let busybox = output("sh", &["-c", "command -v busybox"]);
    fs::copy(busybox.trim(), root.join("busybox")).unwrap();
    fs::write(root.join("www/index.html"), version).unwrap();
    if is_healthy {
        fs::write(root.join("www/health"), "ok").unwrap();
    }
    let tar = folder.join("layer.tar");
    output("tar", &["-C", root.to_str().unwrap(), "-cf", tar.to_str().unwrap(), "."]);
    let serve =
        "exec /busybox httpd -f -p 127.0.0.1:${PORT_HTTP:-$((PORT+MUSTER_PARTITION))} -h /www";
    let config = json!({ "Entrypoint": ["/busybox", "sh", "-c"], "Cmd": [serve], "User": "1000" });
    oci_layout(&layout, &[tar], &config)
}

/// Writes an image of these tar archives by the OCI layout.
pub(super) fn oci_layout(layout: &Path, layers: &[PathBuf], config: &Value) -> PathBuf {
    fs::create_dir_all(layout.join("blobs/sha256")).unwrap();
    let blob = |bytes: Vec<u8>, kind: &str| {
        let digest = Digest::of(&bytes);
        fs::write(layout.join("blobs/sha256").join(digest.to_hex()), &bytes).unwrap();
        json!({ "mediaType": kind, "digest": digest.to_string(), "size": bytes.len() })
    };
    let layer = |tar| blob(fs::read(tar).unwrap(), "application/vnd.oci.image.layer.v1.tar");
    let layers: Vec<Value> = layers.iter().map(layer).collect();
    let diff_ids: Vec<&Value> = layers.iter().map(|layer| &layer["digest"]).collect();
    let architecture = if cfg!(target_arch = "aarch64") { "arm64" } else { "amd64" };
    let config = json!({
        "architecture": architecture, "os": "linux", "config": config,
        "rootfs": { "type": "layers", "diff_ids": diff_ids },
    });
    let config = blob(config.to_string().into(), "application/vnd.oci.image.config.v1+json");
    let manifest = json!({ "schemaVersion": 2, "config": config, "layers": layers });
    let manifest = blob(manifest.to_string().into(), "application/vnd.oci.image.manifest.v1+json");
    fs::write(layout.join("oci-layout"), "{\"imageLayoutVersion\":\"1.0.0\"}").unwrap();
    let index = json!({ "schemaVersion": 2, "manifests": [manifest] });
    fs::write(layout.join("index.json"), index.to_string()).unwrap();
    layout.to_owned()
}

/// Facts that clients outside of muster know: the registry's certificate and a password.
pub(super) struct Registry {
    pub(super) certificates: PathBuf,
    pub(super) login: String,
}

impl Registry {
    pub(super) fn of(cluster: &Cluster) -> Self {
        let certificates = cluster.root().join("certificates");
        fs::create_dir(&certificates).unwrap();
        let authority = cluster.nodes[0].folder.join("admin/ca.pem");
        fs::copy(authority, certificates.join("ca.crt")).unwrap();
        cluster.cli(&["role", "bind", "ci", "operator", "--tenant", "acme"]).ok();
        let login = format!("ci:{}", cluster.token(&["--kind", "api", "--name", "ci"]));
        Self { certificates, login }
    }

    pub(super) fn push(&self, cluster: &Cluster, layout: &Path, name: &str) {
        let info = cluster.cli(&["control", "info", "1", "-o", "json"]).json();
        let address = info["web"].as_str().unwrap();
        let certificates = self.certificates.to_str().unwrap();
        let (from, to) =
            (format!("oci:{}", layout.display()), format!("docker://{address}/{name}"));
        let flags = ["--dest-cert-dir", certificates, "--dest-creds", &self.login];
        output("skopeo", &[&["copy", "--insecure-policy"], &flags[..], &[&from, &to]].concat());
    }
}

/// The answers of the copies on the ports that follow from their partitions.
fn pages() -> Vec<String> {
    let page = |copy: u16| fetch(&format!("127.0.0.1:{}", PORT + copy), "/");
    (0..3).map(|copy| page(copy).map_or(String::new(), |(_, body)| body)).collect()
}

/// The answers at the addresses that muster shows.
fn answers(cluster: &Cluster) -> Vec<String> {
    let listed = run(cluster, &["get", "endpoints", "web", "-o", "json"]).json();
    let items = listed["items"].as_array().cloned().unwrap_or_default();
    let answer = |endpoint: &Value| fetch(endpoint["address"].as_str().unwrap_or_default(), "/");
    items.iter().map(|endpoint| answer(endpoint).map_or(String::new(), |(_, body)| body)).collect()
}

fn endpoint(cluster: &Cluster) -> String {
    let listed = run(cluster, &["get", "endpoints", "web", "-o", "json"]).json();
    listed["items"][0]["address"].as_str().unwrap().to_owned()
}

/// A package of an image with a port that muster chooses, and a health check.
fn apply(cluster: &Cluster, version: &str, image: &str) {
    let probe = json!({ "httpGet": { "path": "/health", "port": "http" }, "periodSeconds": 1 });
    let application = json!({
        "name": "web", "version": version, "driver": "container", "numPartitions": 3, "image": image,
        "stateless": true,
        "limits": { "memory": "32MiB" }, "ports": { "http": "auto" }, "readinessProbe": probe, "livenessProbe": probe,
        "files": { "/www/motd": "welcome" },
    });
    let package = json!({
        "apiVersion": "muster/v1", "kind": "Package", "metadata": { "name": "web" },
        "spec": { "version": version, "applications": [application] },
    });
    let deployment = json!({
        "apiVersion": "muster/v1", "kind": "Deployment", "metadata": { "name": "web" },
        "spec": { "package": "web", "version": version, "targets": { "clusters": ["north"] } },
    });
    let file = cluster.root().join(format!("web-{version}.yaml"));
    fs::write(&file, format!("{package}\n---\n{deployment}\n")).unwrap();
    run(cluster, &["apply", "-f", file.to_str().unwrap()]).ok();
}

/// Runs commands in a copy through each control node; only one has the session of its host.
fn run_commands(cluster: &Cluster, steps: &mut Steps) {
    let script = "echo $(cat /www/index.html) $(id -u); tty; echo failed >&2; exit 3";
    let words = ["-t", "acme", "exec", "web/north/web/1", "--", "/busybox", "sh", "-c", script];
    for node in 0..cluster.nodes.len() {
        let said = cluster.cli_at(&[node], &words);
        let wanted = (3, "1.0 1000\nnot a tty\n", "failed\n");
        assert_eq!((said.code, said.stdout.as_str(), said.stderr.as_str()), wanted);
    }
    let identity = cluster.nodes[0].folder.join("admin");
    let server = cluster.client_addr(0);
    let console = format!("{BINARY} --identity {} --server {server} -t acme", identity.display());
    let typed = format!("{console} exec web -- /busybox sh -c 'stty size; tty'");
    let shown = output("script", &["-qec", &format!("stty rows 33 cols 99; {typed}"), "/dev/null"]);
    assert!(shown.ends_with("33 99\r\n/dev/pts/0\r\n"), "{shown:?}");
    let events = run(cluster, &["get", "events"]).ok();
    assert!(events.contains(": /busybox by admin") && !events.contains("stty"), "{events}");
    steps.done(
        "commands run in a container, with and without a terminal, through every control node",
    );
}

#[test]
fn containers_are_pushed_deployed_updated_and_removed() {
    if !prerequisites::require_programs(&["skopeo", "busybox", "tar"]) {
        return;
    }
    let mut steps = Steps::begin("containers");
    let mut cluster = tenant(3);
    for host in ["h1", "h2", "h3"] {
        add_host(&mut cluster, host);
    }
    run(&cluster, &["cluster", "create", "north", "--members", "h1,h2,h3"]).ok();
    let described = run(&cluster, &["describe", "host", "h1"]).ok();
    let needs = format!("run on a host that can run containers: {}", described.replace('\n', " "));
    if !prerequisites::require(described.contains("container: "), &needs) {
        return;
    }
    steps.done("three control nodes and three hosts");

    let registry = Registry::of(&cluster);
    let first = layout(cluster.root(), "1.0", true);
    registry.push(&cluster, &first, "acme/web:1.0");
    steps.done("skopeo pushes an image with a token as its password");

    let begun = Instant::now();
    let port = format!("PORT={PORT}");
    let flags = ["--cluster", "north", "--replicas", "3", "--network", "host", "--env", &port];
    run(&cluster, &[&["deploy", "web:1.0"], &flags[..]].concat()).ok();
    until("three copies answer", 30, || pages() == ["1.0"; 3]);
    let seconds = begun.elapsed().as_secs_f64();
    steps.done(&format!("it runs on three hosts {seconds:.1} s after `deploy`"));

    let before = pids(&cluster);
    let leader = cluster.leader();
    cluster.kill_agent(0);
    cluster.kill_node(leader);
    assert_eq!(pages(), ["1.0"; 3]);
    cluster.restart_node(leader);
    cluster.start_agent(0);
    run(&cluster, &["status", "web", "--wait=5m"]).ok();
    assert_eq!(pids(&cluster), before);
    steps.done("the leader and an agent are killed and come back, and no container restarts");

    run_commands(&cluster, &mut steps);

    let second = layout(cluster.root(), "1.1", true);
    registry.push(&cluster, &second, "acme/web:1.1");
    apply(&cluster, "1.1", "web:1.1");
    run(&cluster, &["rollout", "status", "web", "--wait=5m"]).ok();
    until("three copies have the new version", 30, || answers(&cluster) == ["1.1"; 3]);
    let (address, page) = (endpoint(&cluster), "/motd");
    assert_eq!(fetch(&address, page).unwrap().1, "welcome", "a file of the manifest");
    steps.done("a manifest updates it, with ports that muster chooses and a health check");

    registry.push(&cluster, &layout(cluster.root(), "2.0", false), "acme/web:2.0");
    apply(&cluster, "2.0", "web:2.0");
    cluster.kill_agent(1);
    cluster.start_agent(1);
    let held = until_some("the update is held", 150, || {
        let status = run(&cluster, &["rollout", "status", "web"]);
        status.stdout.contains("held").then_some(status.stdout)
    });
    until("the version before runs", 60, || answers(&cluster) == ["1.1"; 3]);
    steps.done(&format!(
        "a version without its health page goes back: {}",
        held.lines().next().unwrap_or("")
    ));

    run(&cluster, &["delete", "deployment", "web"]).ok();
    until("no container is left", 60, || pids(&cluster).iter().all(Vec::is_empty));
    let mounts = fs::read_to_string("/proc/self/mounts").unwrap();
    assert!(!mounts.contains(cluster.root().to_str().unwrap()), "{mounts}");
    for agent in &cluster.agents {
        let jobs = || fs::read_dir(agent.folder.join("jobs")).unwrap().count();
        until("no job has a folder", 30, || jobs() == 0);
    }
    steps.done("it is removed, with all processes, files and mounts");
}
