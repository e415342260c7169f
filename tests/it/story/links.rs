//! Sites on a slow link that breaks, and behind a proxy that inspects TLS. The scripts are in `tests/links`.

use super::{Steps, browser};
use std::{env, path::Path, process::Command};

/// Runs a script in namespaces of its own. All processes that it starts end with it.
pub(super) fn run(story: &'static str, file: &str, programs: &[&str]) {
    let has_network = nix::unistd::geteuid().is_root() && Path::new("/dev/net/tun").exists();
    if !prerequisites::require(has_network, "run as root, on a kernel with tun devices")
        || !prerequisites::require_programs(&[&["unshare", "nsenter", "ip"], programs].concat())
    {
        return;
    }
    let folder = tempfile::tempdir().unwrap();
    let mut script = Command::new("unshare");
    script
        .args(["--net", "--pid", "--mount-proc", "--kill-child", "python3", "-B"])
        .arg(Path::new(env!("CARGO_MANIFEST_DIR")).join("../tests/links").join(file))
        .current_dir(folder.path())
        .env("MUSTER", crate::BINARY);
    browser::run(script, &mut Steps::begin(story));
}

/// Whether the images of `examples/compose` are built.
pub(super) fn has_compose_images() -> bool {
    let images = env::var_os("MUSTER_COMPOSE_IMAGES").unwrap_or_default();
    Path::new(&images).join("postgres").is_dir()
}

/// Runs a script that starts a Docker daemon of its own.
pub(super) fn run_beside_docker(story: &'static str, file: &str) {
    // Debian's is version 1, which names containers differently.
    let version = Command::new("docker-compose").args(["version", "--short"]).output();
    let has_parts =
        has_compose_images() && version.is_ok_and(|version| !version.stdout.starts_with(b"1."));
    if prerequisites::require(has_parts, "run `tests/parts/install --long`, for Docker Compose") {
        run(story, file, &["dockerd", "docker", "skopeo"]);
    }
}

#[test]
fn a_site_works_on_a_slow_link_that_breaks() {
    run("slow link", "slow.py", &[]);
}

#[test]
fn one_port_is_enough_behind_an_inspecting_proxy() {
    run("one port", "one_port.py", &["nginx", "mitmdump", "openssl"]);
}

#[test]
fn a_site_is_maintained_on_a_slow_link() {
    run("maintenance", "maintenance.py", &["pgrep", "socat"]);
}

#[test]
fn a_stop_job_survives_a_link_that_becomes_slow_during_a_download() {
    run("falling link", "falling.py", &["pgrep"]);
}

#[test]
fn a_site_moves_from_docker_and_back() {
    run_beside_docker("move", "move.py");
}
