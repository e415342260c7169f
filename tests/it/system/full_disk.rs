//! An update fills the disk of its host, which still returns to the version before.

use crate::{BINARY, images};
use std::{
    fs::{self, Permissions},
    os::unix::fs::PermissionsExt,
    process::Command,
};
use tests::{Cluster, ClusterSettings, until};

/// Whether this machine lets a test mount a small disk.
pub(crate) fn require_mounts() -> bool {
    let may_mount = Command::new("unshare").args(["--mount", "true"]).output();
    prerequisites::require(may_mount.is_ok_and(|done| done.status.success()), "run as root")
}

/// Starts the first agent of the tenant `acme` on a tmpfs of 64 MiB, which only its mount namespace has.
pub(crate) fn add_agent_on_small_disk(cluster: &mut Cluster, host: &str, flags: &[&str]) {
    let token = cluster.token(&["--kind", "agent", "--tenant", "acme"]);
    // The harness runs `PROGRAM agent run --data FOLDER ..`.
    let mount = r#"mount -t tmpfs -o size=64m,mode=700 small "$4" && exec "$0" "$@""#;
    let wrapper = cluster.root().join("on-small-disk");
    let script = format!("#!/bin/sh\nexec unshare --mount sh -c '{mount}' '{BINARY}' \"$@\"\n");
    fs::write(&wrapper, script).unwrap();
    fs::set_permissions(&wrapper, Permissions::from_mode(0o755)).unwrap();
    let usual = cluster.set_binary(wrapper);
    cluster.launch_agent(("acme", host), (&token, host), flags);
    cluster.set_binary(usual);
    until("the host is in contact", 60, || cluster.contacts("acme", &[0]).len() == 1);
}

/// Notes its start beside a full disk, and makes room when the test asks. It ends with the test's folder, because the
/// harness cannot see its guard.
const GOOD: &str = r#"#!/bin/sh
if [ -s "$MUSTER_DATA_DIR/filler" ]; then : >"$NOTES/back"; fi
while [ -d "$NOTES" ]; do
    if [ -e "$NOTES/clean" ]; then rm -f "$MUSTER_DATA_DIR/filler"; fi
    sleep 1
done
"#;
const BAD: &str = "#!/bin/sh\ncat /dev/zero >>\"$MUSTER_DATA_DIR/filler\"\nexit 1\n";

#[test]
fn update_that_fills_the_disk_falls_back() {
    if !require_mounts() {
        return;
    }
    let mut cluster = Cluster::start(BINARY, ClusterSettings::new(1));
    cluster.cli(&["tenant", "create", "acme"]).ok();
    add_agent_on_small_disk(&mut cluster, "h1", &["--set=tuning.settle_ms=5000"]);
    let run = |words: &[&str]| cluster.cli(&[&["-t", "acme"], words].concat());
    run(&["cluster", "create", "north", "--members", "h1"]).ok();
    let notes = cluster.root().join("notes");
    fs::create_dir(&notes).unwrap();
    let deploy = |version, script| {
        let image = images::image(cluster.root(), "till", version, script);
        let env = format!("--env=NOTES={}", notes.display());
        let flags =
            ["--cluster=north", "--replicas=1", "--on-disconnect=keep_running", "--wait=5m"];
        run(&[&["deploy", image.to_str().unwrap(), &env], &flags[..]].concat())
    };
    deploy("1.0.0", GOOD).ok();

    let failed = deploy("2.0.0", BAD);
    assert_ne!(failed.code, 0, "{failed:?}");
    until("the version before runs on the full disk", 30, || notes.join("back").exists());
    let is_named = || run(&["status"]).stdout.contains("the disk is full");
    until("the status names the disk", 30, is_named);

    fs::write(notes.join("clean"), "").unwrap();
    until("the problem ends", 30, || !is_named());
}
