//! An image finds what it would find under Docker.

use super::{
    Steps,
    containers::{Registry, oci_layout, output},
    require_containers, tenant,
    web::{pids, run},
};
use serde_json::{Value, json};
use std::fs;
use tests::{Cluster, until};

/// Counts its starts outside of any volume, and logs the way that nginx and cron jobs do.
const PROGRAM: &str = "echo start >>/tmp/starts; echo by-stdout >/dev/stdout; echo by-proc >/proc/1/fd/1; \
                       trap 'exit 0' TERM; trap 'exit 1' USR1; while :; do sleep 1 & wait; done";

/// Pushes `box:1` with a layer that is compressed with zstd.
fn push(cluster: &Cluster) {
    let root = cluster.root().join("root");
    fs::create_dir_all(root.join("bin")).unwrap();
    fs::copy(output("sh", &["-c", "command -v busybox"]).trim(), root.join("bin/busybox")).unwrap();
    let tar = cluster.root().join("layer.tar");
    let script = "cd $0; for name in $(bin/busybox --list); do [ -e bin/$name ] || ln -s busybox bin/$name; done; \
                  mkdir -m 1777 tmp; tar -cf $1 .";
    output("sh", &["-c", script, root.to_str().unwrap(), tar.to_str().unwrap()]);
    let config = json!({ "Cmd": ["/bin/sh", "-c", PROGRAM], "User": "1000", "Env": ["PATH=/bin"] });
    let (plain, zstd) =
        (oci_layout(&cluster.root().join("plain"), &[tar], &config), cluster.root().join("zstd"));
    let [from, to] = [&plain, &zstd].map(|layout| format!("oci:{}", layout.display()));
    output("skopeo", &["copy", "--insecure-policy", "--dest-compress-format", "zstd", &from, &to]);
    Registry::of(cluster).push(cluster, &zstd, "acme/box:1");
}

/// Applies a package whose applications `a` and `b` have these further fields.
fn apply(cluster: &Cluster, version: &str, more: [Value; 2]) {
    let application = |(name, mut fields): (&str, Value)| {
        let usual = json!({ "name": name, "version": version, "driver": "container", "numPartitions": 1, "image": "box:1" });
        fields.as_object_mut().unwrap().extend(usual.as_object().unwrap().clone());
        fields
    };
    let applications: Vec<Value> = ["a", "b"].into_iter().zip(more).map(application).collect();
    let manifest = |kind, spec| json!({ "apiVersion": "muster/v1", "kind": kind, "metadata": { "name": "box" }, "spec": spec });
    let package = manifest("Package", json!({ "version": version, "applications": applications }));
    let deployment = manifest(
        "Deployment",
        json!({ "package": "box", "version": version, "targets": { "clusters": ["north"] } }),
    );
    let file = cluster.root().join("box.yaml");
    fs::write(&file, format!("{package}\n---\n{deployment}\n")).unwrap();
    run(cluster, &["apply", "-f", file.to_str().unwrap()]).ok();
    run(cluster, &["status", "box", "--wait=5m"]).ok();
}

/// The output of a script in the container of an application.
fn inside(cluster: &Cluster, application: &str, script: &str) -> String {
    let job = format!("box/north/{application}/0");
    run(cluster, &["exec", &job, "--", "sh", "-c", script]).stdout.trim().to_owned()
}

fn check_settings(cluster: &Cluster) {
    let a = |script| inside(cluster, "a", script);
    let b = |script| inside(cluster, "b", script);
    assert_eq!(a("cat /proc/1/comm; grep Umask /proc/1/status"), "sh\nUmask:\t0022");
    assert_ne!(b("cat /proc/1/comm"), "sh");
    let logs = run(cluster, &["logs", "box/north/a/0"]).ok();
    assert!(logs.contains("by-stdout") && logs.contains("by-proc"), "{logs}");
    // NET_BIND_SERVICE, and with it NET_ADMIN.
    assert!(
        a("grep CapAmb /proc/1/status").ends_with("0400")
            && b("grep CapAmb /proc/self/status").ends_with("1400")
    );
    assert_eq!(a("cat $TOKEN /etc/key; /data/site"), "hushhushnorth");
    assert_eq!(b("cat /etc/shipped.conf"), "from the package");
    assert_eq!(a("echo $TOKEN; echo shared >/data/note"), "/run/secrets/TOKEN");
    assert_eq!(b("cat /other/note /other/site"), "shared", "a file is mounted over the volume");
    assert_eq!(
        b("grep -c ' / overlay ro' /proc/mounts; df -k /dev/shm /tmp | awk 'NR>1 {print $2}'"),
        "1\n8192\n1024"
    );
    assert_eq!(
        run(cluster, &["exec", "box/north/a/0", "--user", "0", "--", "id", "-u"]).ok(),
        "0\n"
    );
}

#[test]
fn images_behave_as_under_docker() {
    if !prerequisites::require_programs(&["skopeo", "busybox", "tar"]) {
        return;
    }
    let mut steps = Steps::begin("docker");
    let mut cluster = tenant(1);
    cluster.add_agent("acme", "h1", &["--set", "containers.capabilities=[\"NET_ADMIN\"]"]);
    run(&cluster, &["cluster", "create", "north", "--members", "h1"]).ok();
    if !require_containers(&cluster, "h1") {
        return;
    }
    push(&cluster);
    assert!(run(&cluster, &["get", "images"]).stderr.contains("box:1"));
    run(&cluster, &["secret", "set", "login", "token=hush"]).ok();
    let secret = json!({ "name": "login", "key": "token", "file": true });
    let at_path = json!({ "name": "login", "key": "token", "path": "/etc/key" });
    let a = json!({
        "volumes": [{ "name": "data", "path": "/data" }], "env": { "TOKEN": { "secret": secret }, "KEY": { "secret": at_path } },
        "files": { "/data/site": { "text": "#!/bin/sh\necho ${cluster.name}", "executable": true } },
    });
    fs::write(cluster.root().join("b.conf"), "from the package").unwrap();
    let shipped = json!({ "path": "/etc/shipped.conf", "content": "./b.conf", "readOnly": true });
    let b = json!({
        "volumes": [{ "name": "data", "path": "/other" }, shipped], "init": true, "capAdd": ["NET_ADMIN"], "readOnlyRoot": true,
        "shmSize": "8MiB", "tmpfs": [{ "path": "/tmp", "size": "1MiB" }], "command": ["sleep", "1000"],
    });
    apply(&cluster, "1", [a, b]);
    check_settings(&cluster);
    steps.done("process 1, logs, capabilities, secrets, files, a shared volume, tmpfs and a read-only root");

    let starts = || inside(&cluster, "a", "wc -l </tmp/starts");
    inside(&cluster, "a", "kill -USR1 1");
    until("the container has crashed, and kept its files", 60, || starts() == "2");
    steps.done("a crash keeps the writable layer");

    let before = pids(&cluster);
    run(&cluster, &["restart", "box", "--app", "a"]).ok();
    until("it has restarted, and kept its files", 60, || starts() == "3");
    assert_eq!(pids(&cluster)[0][1], before[0][1], "the other application runs on");
    steps.done("one application is restarted alone");
}
