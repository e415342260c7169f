//! The Debian package and the install script, each in a bare Debian tree with mounts and processes of its own.

use super::{super::containers::output, Steps, run, tenant};
use crate::BINARY;
use std::{
    env, fs,
    path::{Path, PathBuf},
    process::Command,
};
use tests::{CommandOutput, Process, until};

fn unpacked(archive: &Path, tree: PathBuf) -> PathBuf {
    fs::create_dir(&tree).unwrap();
    output(
        "tar",
        &["-xf", archive.to_str().unwrap(), "-C", tree.to_str().unwrap(), "--exclude=./dev/*"],
    );
    tree
}

/// A shell in a tree. All that it starts ends with it.
fn inside(tree: &Path, script: &str) -> Command {
    let enter = "mount --bind \"$0\" \"$0\" && cd \"$0\" && mount -t proc proc proc && mount --rbind /dev dev && hostname Kiosk-7 && exec chroot . sh -ec \"$1\"";
    let mut command = Command::new("unshare");
    command.env_clear().env("PATH", "/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin");
    command
        .args(["--mount", "--uts", "--pid", "--fork", "--kill-child", "sh", "-c", enter])
        .arg(tree)
        .arg(script);
    command
}

fn shell(tree: &Path, script: &str) -> CommandOutput {
    CommandOutput::of(&inside(tree, script).output().unwrap())
}

/// Does what systemd would do with the unit.
fn start_agent(tree: &Path, unit: &str) -> Process {
    let script = format!(
        "set -a; . /etc/muster/agent.env; $(sed -n 's/%l/'$(hostname)'/; s/^ExecStart=//p' {unit})"
    );
    Process::start("agent", &mut inside(tree, &script), &tree.with_extension("log"))
}

#[test]
fn bare_machine_becomes_a_host() {
    let archive = env::var_os("MUSTER_DEBIAN_TREE").map(PathBuf::from).unwrap_or_default();
    let may_mount = Command::new("unshare")
        .args(["--mount", "true"])
        .output()
        .is_ok_and(|done| done.status.success());
    if !prerequisites::require(
        archive.is_file() && may_mount,
        "run as root, with MUSTER_DEBIAN_TREE as in .ci/run",
    ) {
        return;
    }
    let mut steps = Steps::begin("infrastructure");
    let cluster = tenant(1);
    let tree = unpacked(&archive, cluster.root().join("deb"));
    let build = Path::new(env!("CARGO_MANIFEST_DIR")).join("../packaging/build.sh");
    output(build.to_str().unwrap(), &[tree.join("tmp").to_str().unwrap(), BINARY]);
    let script = "dpkg -i /tmp/*.deb; muster version; id muster; systemd-analyze verify --man=no muster-agent.service muster-node.service 2>&1; \
        zcat /usr/share/man/man1/muster-host-add.1.gz | grep -q approval; bash -c '. /usr/share/bash-completion/completions/muster; complete -p muster'; \
        sed -i 's/^#\\([a-z]\\)/\\1/' /etc/muster/agent.toml; muster agent run --data . --config /etc/muster/agent.toml --print-config | grep -q apt-get; \
        dpkg --purge muster; ! test -e /usr/bin/muster";
    let installed = shell(&tree, script).ok();
    assert!(!installed.contains(".service:"), "{installed}");
    steps.done("the package is built, installed and purged");

    let bare = unpacked(&archive, cluster.root().join("script"));
    let line = run(&cluster, &["host", "add", "--cluster-per-host"]).ok();
    let tampered = shell(&bare, &line.replace("&& echo \"", "&& echo >>\"$f\" && echo \""));
    assert!(tampered.code != 0 && !bare.join("etc/muster").exists(), "{tampered:?}");
    shell(&bare, &line).ok();
    assert_eq!(shell(&bare, "systemd-analyze verify muster-agent.service 2>&1; stat -c %a /etc/muster/agent.env; echo 'allow_upgrade = true' >>/etc/muster/agent.toml").ok(), "600\n");
    let _agent = start_agent(&bare, "/etc/systemd/system/muster-agent.service");
    until("it is a host", 60, || {
        run(&cluster, &["get", "host", "kiosk-7"]).stdout.contains("CONNECTED")
    });
    run(&cluster, &["get", "cluster", "kiosk-7"]).ok();
    steps.done("the line of `muster host add` makes a host");

    let version = env!("CARGO_PKG_VERSION");
    run(&cluster, &["image", "push", tree.join(format!("tmp/muster-{version}")).to_str().unwrap()])
        .ok();
    run(&cluster, &["host", "upgrade", "kiosk-7", "--to", version, "--wait=5m"]).ok();
    let refused = run(&cluster, &["host", "reboot", "kiosk-7", "--wait=5m"]);
    assert!(refused.code == 4 && refused.stderr.contains("does not allow"), "{refused:?}");
    steps.done("it takes the program of the package's image, and allows no reboot");
}
