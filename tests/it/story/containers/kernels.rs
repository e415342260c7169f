//! A host boots kernels with and without the features that came after Linux 5.4. `tests/faults/old_kernel.c` stands for
//! the old one.

use super::{busybox::Site, output};
use crate::{
    BINARY,
    story::web::{pids, run},
};
use serde_json::json;
use std::{
    fs,
    os::unix::fs::PermissionsExt,
    path::{Path, PathBuf},
};
use tests::{until, until_some};

/// The second layer removes a file, and replaces the folders `a`, `b` and `c`.
const LAYERS: [&str; 2] = [
    "mkdir -p t/a t/b t/c t/x t/y; touch t/gone t/a/old t/b/old t/c/old t/x/old t/y/old; ln -s /../t/../mnt way; mkdir mnt",
    "mkdir -p t/a t/b t/c; touch t/.wh.gone; for folder in t/a t/b t/c; do touch $folder/.wh..wh..opq $folder/new; done",
];

/// A program that runs muster on the old kernel, after the shell commands `before` and through the program `through`.
fn on_old_kernel(site: &Site, name: &str, before: &str, through: &str) -> PathBuf {
    let (launcher, script) =
        (site.cluster.root().join("old_kernel"), site.cluster.root().join(name));
    if !launcher.exists() {
        let source = concat!(env!("CARGO_MANIFEST_DIR"), "/../tests/faults/old_kernel.c");
        output("cc", &["-Wall", "-Wextra", "-Werror", "-o", launcher.to_str().unwrap(), source]);
    }
    let text =
        format!("#!/bin/sh\n{before}\nexec {} {through} {BINARY} \"$@\"\n", launcher.display());
    // Written by another process: a child of this one could still have it open when it runs.
    output("sh", &["-c", "printf %s \"$1\" >$0; chmod +x $0", script.to_str().unwrap(), &text]);
    script
}

/// Cuts the host's power, and starts its agent by this program.
fn boot(site: &mut Site, program: &Path) {
    let before = pids(&site.cluster);
    site.cluster.lose_host(0);
    let usual = site.cluster.set_binary(program.to_owned());
    site.cluster.start_agent(0);
    site.cluster.set_binary(usual);
    until("the container has restarted", 60, || pids(&site.cluster) != before);
}

/// The files of the container after a script has run, and whether it is mounted with `userxattr`.
fn files(site: &Site, script: &str) -> String {
    site.inside(&format!(
        "cd /t; {script}; find * ! -type d | sort; grep ' / ' /proc/mounts | grep -o userxattr"
    ))
}

fn check_features(site: &Site) {
    let facts = until_some("the facts name what the kernel lacks", 30, || {
        Some(site.isolation("h1")).filter(|facts| facts.contains("containers run without"))
    });
    for lacked in [
        "openat2 (Linux 5.6) and userxattr (Linux 5.11)",
        "CHECKPOINT_RESTORE (Linux 5.9)",
        "no landlock",
    ] {
        assert!(facts.contains(lacked), "{facts}");
    }
    assert_eq!(site.inside("cat /mnt/volume/note"), "hello", "a link leads to the volume");
    let limit = site.inside("cd /sys/fs/cgroup; cat memory.max memory/memory.limit_in_bytes 2>&-");
    assert!(limit == "33554432" || facts.contains("memory=none"), "{limit}: {facts}");
    let identity = site.cluster.nodes[0].folder.join("admin");
    let server = site.cluster.client_addr(0);
    let typed = format!(
        "{BINARY} --identity {} --server {server} -t acme exec box -- tty",
        identity.display()
    );
    let shown = output("script", &["-qec", &typed, "/dev/null"]);
    assert!(shown.ends_with("/dev/pts/0\r\n"), "{shown:?}");
}

fn check_ordinary_user(site: &mut Site) {
    fs::set_permissions(site.cluster.root(), PermissionsExt::from_mode(0o755)).unwrap();
    // The fourth argument is the agent's folder.
    let through = "setpriv --reuid 65534 --regid 65534 --clear-groups";
    let program = on_old_kernel(site, "as-nobody", "chown 65534 \"$4\"", through);
    let token = site.cluster.token(&["--kind", "agent", "--tenant", "acme"]);
    let usual = site.cluster.set_binary(program);
    site.cluster.launch_agent(("acme", "h2"), (&token, "h2"), &[]);
    site.cluster.set_binary(usual);
    let facts = until_some("the host has facts", 60, || {
        Some(site.isolation("h2")).filter(|facts| !facts.is_empty())
    });
    let reasons =
        ["(Linux 5.11): run the agent as root", "containers need root or user namespaces"];
    assert!(reasons.iter().any(|reason| facts.contains(reason)), "{facts}");
    assert!(!facts.contains("container: "), "{facts}");
}

#[test]
fn containers_keep_their_files_on_older_and_newer_kernels() {
    if !prerequisites::require_programs(&["cc", "setpriv", "script"]) {
        return;
    }
    let Some(mut site) = Site::start() else { return };
    if !prerequisites::require(
        !site.isolation("h1").contains("run without"),
        "run on Linux 5.11 or later",
    ) {
        return;
    }
    let (old, new) = (on_old_kernel(&site, "as-root", "", ""), Path::new(BINARY));
    site.push("box", "", &LAYERS);
    let (volumes, note) =
        (json!([{ "path": "/way/volume" }]), json!({ "/way/volume/note": "hello" }));
    site.deploy("1", json!({ "network": "host", "volumes": volumes, "files": note, "limits": { "memory": "32MiB" } }));
    // Each kernel copies a folder up that the image has replaced, and the first two replace one themselves.
    let first = "a/1 a/new b/new c/new x/1 y/old";
    assert_eq!(
        files(&site, "touch a/1; rm -r x; mkdir x; touch x/1"),
        format!("{first} userxattr")
    );

    boot(&mut site, &old);
    assert_eq!(files(&site, ":"), first);
    check_features(&site);
    let second = "a/1 a/new b/2 b/new c/new x/1 y/2";
    assert_eq!(files(&site, "touch b/2; rm -r y; mkdir y; touch y/2"), second);

    boot(&mut site, new);
    let third = "a/1 a/new b/2 b/new c/3 c/new x/1 y/2";
    assert_eq!(files(&site, "touch c/3"), format!("{third} userxattr"));

    boot(&mut site, &old);
    assert_eq!(files(&site, ":"), third);

    site.push("fresh", "", &[LAYERS[0], &format!("{}; touch t/a/fresh", LAYERS[1])]);
    let words = ["run", "fresh:1", "--cluster", "north", "--network", "host", "--", "ls", "/t/a"];
    assert_eq!(run(&site.cluster, &words).ok(), "fresh\nnew\n", "the old kernel unpacks an image");

    run(&site.cluster, &["delete", "deployment", "box"]).ok();
    check_ordinary_user(&mut site);
    let has_job = || site.cluster.job_pids(0).keys().any(|job| job.starts_with("box."));
    until("the container is gone", 60, || !has_job());
}
