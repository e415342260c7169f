//! The Debian package and the install line, on two bare Debian machines.

mod getting_started;
mod machine;

use super::{super::containers::output, Steps, run, tenant};
use crate::BINARY;
use machine::Machine;
use serde_json::json;
use std::{
    env::{self, consts::ARCH},
    fs,
    path::{Path, PathBuf},
    process::Command,
};
use tests::{Cluster, until};

const DATA: &str = "/var/lib/muster-agent";
const LINK: &str = "/etc/systemd/system/multi-user.target.wants/muster-agent.service";
const OF_THE_LINE: [&str; 2] =
    ["/usr/local/bin/muster", "/etc/systemd/system/muster-agent.service"];
const INSTALL: &str = "dpkg -i /tmp/muster_*.deb";
const IN_CONTACT: &str = "muster agent wait --data /var/lib/muster-agent";

/// Writes an image with one module, and returns its folder.
pub(in crate::story) fn image(
    cluster: &Cluster,
    name: &str,
    version: &str,
    program: &[u8],
    stateless: bool,
) -> String {
    let folder = cluster.root().join(format!("image-{name}"));
    fs::create_dir_all(folder.join(name)).unwrap();
    let application = json!({ "schema_version": 1, "name": name, "version": version, "stateless": stateless, "stop_grace_ms": 100 });
    fs::write(folder.join("application.json"), application.to_string()).unwrap();
    let module = json!({ "name": name, "version": version });
    fs::write(folder.join(name).join("package.json"), module.to_string()).unwrap();
    fs::write(folder.join(name).join(format!("package.exe.{ARCH}")), program).unwrap();
    folder.to_str().unwrap().to_owned()
}

/// Runs a job that writes a file on a host, and returns its process.
fn deploy(cluster: &Cluster, machine: &Machine, host: &str, stateless: bool) -> String {
    let program = b"#!/bin/sh\necho sold >\"$MUSTER_DATA_DIR/sales\"\nexec sleep 3600\n";
    let image = image(cluster, host, "1.0.0", program, stateless);
    run(cluster, &["deploy", &image, "--cluster", host]).ok();
    running_job(machine)
}

fn running_job(machine: &Machine) -> String {
    until("the job runs", 60, || !machine.job().is_empty());
    machine.job()
}

fn has_sales(machine: &Machine) -> bool {
    machine.sh(&format!("find {DATA}/data -name sales | grep -q .")).code == 0
}

fn new_line(cluster: &Cluster, flags: &[&str]) -> String {
    run(cluster, &[&["host", "add", "--cluster-per-host"], flags].concat()).ok()
}

/// The archive of a bare Debian, if this machine can run one.
fn debian_tree() -> Option<PathBuf> {
    let archive = env::var_os("MUSTER_DEBIAN_TREE").map(PathBuf::from).unwrap_or_default();
    let may_mount = Command::new("unshare")
        .args(["--mount", "true"])
        .output()
        .is_ok_and(|done| done.status.success());
    let remedy = "run as root, with the MUSTER_DEBIAN_TREE of tests/run --install";
    prerequisites::require(archive.is_file() && may_mount, remedy).then_some(archive)
}

fn build_package(folder: &Path, arch: &str) -> PathBuf {
    let build = Path::new(env!("CARGO_MANIFEST_DIR")).join("../packaging/debian/build.sh");
    // The unoptimised program is large, and each machine would decompress it.
    output(
        "env",
        &["DEB_COMPRESSION=none", build.to_str().unwrap(), folder.to_str().unwrap(), BINARY, arch],
    );
    folder.join(format!("muster_{}_{arch}.deb", env!("CARGO_PKG_VERSION")))
}

#[test]
fn bare_machine_becomes_a_host() {
    let Some(archive) = debian_tree() else { return };
    let mut steps = Steps::begin("infrastructure");
    let cluster = tenant(1);
    let kiosk = Machine::boot(&archive, cluster.root().join("kiosk"), "Kiosk-7.example.com");
    let till = Machine::boot(&archive, cluster.root().join("till"), "till");
    let arch = kiosk.sh("dpkg --print-architecture").ok();
    let package = build_package(&kiosk.tree.join("tmp"), arch.trim());
    fs::hard_link(&package, till.tree.join("tmp").join(package.file_name().unwrap())).unwrap();
    steps.done("the package is built");

    let line = line_makes_a_host(&cluster, &kiosk);
    steps.done("the line of `muster host add` makes a host");
    host_takes_an_upgrade(&cluster);
    steps.done("it takes the program of an image, and allows no reboot");
    later_program_is_not_replaced(&kiosk, &line);
    steps.done("neither the line nor the package replaces a later program");
    package_takes_over(&cluster, &kiosk);
    steps.done("the package takes over, and its purge keeps the volume");
    uninstall_keeps_volumes(&kiosk, &line);
    steps.done("`muster agent uninstall` deletes volumes only when told to");

    upgrade_keeps_settings(&till);
    steps.done("an upgrade from the first package keeps edited settings");
    line_tells_how_the_join_went(&cluster, &till, &line);
    steps.done("the line fails unless its agent joins or waits for approval");
    init_prepares_control_nodes(&till);
    steps.done("`muster init` prepares control nodes for the user of their unit");
    purge_spares_what_it_must(&cluster, &till);
    steps.done("a purge spares mounts, running jobs and the control node");
}

fn line_makes_a_host(cluster: &Cluster, machine: &Machine) -> String {
    let line = new_line(cluster, &[]);
    let changed = line.replace("&& s=", "&& sed -i 1d \"$f\" && s=");
    machine.fails(&changed, "print a new line");
    assert!(!machine.has("/etc/muster"));
    machine.says(&line, "systemd does not run");
    machine.sh("test -e /var/lib/muster-agent/allow-managed").ok();
    let script = "systemd-analyze verify muster-agent.service 2>&1; stat -c %a /etc/muster/agent.env; \
        echo 'allow_upgrade = true' >>/etc/muster/agent.toml";
    assert_eq!(machine.sh(script).ok(), "600\n");
    machine.start_systemd();
    machine.says(&format!("systemctl start muster-agent; {IN_CONTACT}"), "host kiosk-7");
    run(cluster, &["get", "cluster", "kiosk-7"]).ok();
    line
}

fn host_takes_an_upgrade(cluster: &Cluster) {
    let version = env!("CARGO_PKG_VERSION");
    let image = image(cluster, "muster", version, &fs::read(BINARY).unwrap(), false);
    run(cluster, &["image", "push", &image]).ok();
    run(cluster, &["host", "upgrade", "kiosk-7", "--to", version, "--wait=5m"]).ok();
    let refused = run(cluster, &["host", "reboot", "kiosk-7", "--wait=5m"]);
    assert!(refused.code == 4 && refused.stderr.contains("does not allow"), "{refused:?}");
}

fn later_program_is_not_replaced(machine: &Machine, line: &str) {
    let at = format!("cd {DATA}/programs/*/");
    let later =
        "mv muster real; printf '#!/bin/sh\\necho muster 0.100.0\\n' >muster; chmod +x muster";
    machine.sh(&format!("{at}; {later}")).ok();
    machine.fails(line, "this machine has muster 0.100.0");
    machine.fails(INSTALL, "was upgraded to 0.100.0");
    assert!(!machine.has("/usr/bin/muster"));
    machine.says(&format!("{at}; mv real muster; {IN_CONTACT}"), "in contact");
}

fn package_takes_over(cluster: &Cluster, machine: &Machine) {
    let job = deploy(cluster, machine, "kiosk-7", false);
    machine.says(INSTALL, "has taken over");
    assert!(!OF_THE_LINE.iter().any(|path| machine.has(path)));
    machine.says(&format!("test -e {LINK}; {IN_CONTACT}"), "host kiosk-7");
    machine.sh("readlink /proc/[0-9]*/exe | grep -qx /usr/bin/muster").ok();
    machine.sh("grep -qx 'allow_upgrade = true' /etc/muster/agent.toml").ok();
    assert_eq!(machine.job(), job);
    machine.fails("muster agent uninstall --yes", "apt purge muster");

    machine.says("dpkg --purge muster", "because it has volumes in /var/lib/muster-agent/data");
    assert!(has_sales(machine) && machine.job().is_empty());
    assert!(!machine.has("/etc/muster") && !machine.has(LINK) && !machine.has("/usr/bin/muster"));
}

fn uninstall_keeps_volumes(machine: &Machine, line: &str) {
    // The token is used up, but the folder still has the host's key.
    machine.says(line, "host kiosk-7 of tenant acme, and in contact");
    let job = running_job(machine);
    machine.fails("muster agent uninstall --volumes", "deletes the volumes acme/kiosk-7/");
    assert_eq!(machine.job(), job);
    let save = format!("tar -cPf /tmp/line.tar {}", OF_THE_LINE.join(" "));
    let restic = "/etc/systemd/system/muster-restic.service";
    let script = format!("{save}; touch {restic}; muster agent uninstall --yes");
    machine.says(&script, "because it has 1 volume");
    assert!(!machine.has(restic));
    assert!(has_sales(machine) && machine.job().is_empty());
    assert!(!OF_THE_LINE.iter().chain(&[LINK, "/etc/muster"]).any(|path| machine.has(path)));

    machine.sh(&format!("tar -xPf /tmp/line.tar; mount --bind /home {DATA}/jobs")).ok();
    machine.fails("muster agent uninstall --volumes --yes", "is mounted at");
    machine.sh(&format!("umount {DATA}/jobs; mv {DATA}/data /srv; ln -s /srv/data {DATA}")).ok();
    machine.fails("muster agent uninstall --volumes --yes", "is a link to /srv/data");
    machine
        .sh(&format!("rm {DATA}/data; mv /srv/data {DATA}; muster agent uninstall --volumes --yes"))
        .ok();
    assert!(!machine.has(DATA));
}

fn upgrade_keeps_settings(machine: &Machine) {
    // That package had the settings as a conffile, and its units below /usr/lib.
    let first = "mkdir -p /tmp/first; cd /tmp/first; mkdir -p DEBIAN etc/muster usr/lib/systemd/system; \
        echo '[host]' >etc/muster/agent.toml; echo /etc/muster/agent.toml >DEBIAN/conffiles; touch usr/lib/systemd/system/muster-agent.service; \
        printf 'Package: muster\\nVersion: 0.1.0\\nArchitecture: all\\nMaintainer: m\\nDescription: d\\n' >DEBIAN/control; \
        dpkg-deb --build . ../first.deb; dpkg -i ../first.deb; echo 'handover_ms = 12345' >>/etc/muster/agent.toml";
    machine.sh(first).ok();
    let script = format!(
        "{INSTALL}; systemd-analyze verify --man=no muster-agent.service muster-node.service 2>&1; \
         zcat /usr/share/man/man1/muster-host-add.1.gz | grep -q approval; bash -c '. /usr/share/bash-completion/completions/muster; complete -p muster'; \
         grep -q 12345 /etc/muster/agent.toml; sed 's/^#\\([a-z]\\)/\\1/' /usr/share/muster/agent.toml >/tmp/all.toml; \
         muster agent run --data . --config /tmp/all.toml --print-config | grep -q 'allow_os_update = true'"
    );
    let installed = machine.sh(&script).ok();
    assert!(!installed.contains(".service:") && !machine.has(LINK), "{installed}");
}

fn line_tells_how_the_join_went(cluster: &Cluster, machine: &Machine, used_line: &str) {
    machine.start_systemd();
    machine.fails(used_line, "TOKEN_SPENT");
    run(cluster, &["cluster", "create", "till"]).ok();
    machine.fails(&new_line(cluster, &[]), "muster cluster add-host till till");
    machine.sh("systemctl stop muster-agent").ok();
    assert!(machine.sh("muster doctor").stdout.contains("cluster till exists without this host"));
    run(cluster, &["delete", "cluster", "till"]).ok();
    let line = new_line(cluster, &["--approval"]);
    let astray = line.replace(&format!("'{}'", cluster.client_addr(0)), "127.0.0.1:1");
    machine.fails(&format!("export MUSTER_WAIT=1; {astray}"), "stays installed");
    until("the agent names the address", 60, || {
        machine.sh(&format!("{IN_CONTACT} --timeout 1")).stderr.contains("127.0.0.1:1")
    });
    machine.says(&line, "muster host approve till");
    run(cluster, &["host", "approve", "till"]).ok();
    until("it is in contact", 60, || machine.sh(IN_CONTACT).stdout.contains("in contact"));
    assert!(!OF_THE_LINE.iter().any(|path| machine.has(path)), "they would hide the package");

    cluster.cli(&["tenant", "create", "beta"]).ok();
    machine.fails(
        &cluster.cli(&["host", "add", "--tenant", "beta"]).ok(),
        "of tenant acme, not of beta",
    );

    let settings = || machine.sh("cat /etc/muster/agent.env").ok();
    until("the agent has removed its token", 60, || !settings().contains("MUSTER_TOKEN"));
    let before = settings();
    machine.fails(&line.replace("MUSTER_TOKEN=MST", "MUSTER_TOKEN="), "--join is invalid");
    assert_eq!(settings(), before);
}

fn init_prepares_control_nodes(machine: &Machine) {
    // Other tests listen on 127.0.0.1.
    let pid = std::process::id();
    let [first, second] =
        [1, 2].map(|node| format!("127.{node}.{}.{}", (pid >> 8) & 255, pid & 255));
    machine.fails(&format!("muster init {first} --server {second}:7400"), "no token");
    let web = std::net::TcpListener::bind(format!("{first}:7402")).unwrap();
    machine.fails(&format!("muster init {first}"), "--port");
    drop(web);
    machine.says(&format!("muster init {first}"), "systemctl enable --now muster-node");
    machine.fails(&format!("muster init {first}"), "already contains a control node");
    let serve = |data: &str| {
        let script = format!("muster serve --data {data} >>/var/log/node.log 2>&1 & echo $!");
        machine.sh(&script).ok().trim().to_owned()
    };
    let leader = serve("/var/lib/muster");
    machine.sh(&format!("$(muster control add {second} --systemd) --data /srv/second")).ok();
    // A node that has not started must not count for the majority.
    machine.says("muster tenant create other; muster control status", "1 of 1 voters up");
    let follower = serve("/srv/second");
    until("it votes", 60, || machine.sh("muster control status").stdout.contains("2 of 2 voters"));

    let token = machine.sh("muster token create --kind agent --tenant other").ok();
    machine.fails(&format!("{IN_CONTACT} --join {token}"), "another control plane");
    machine.sh(&format!("kill -9 {leader} {follower}")).ok();
    // Root has started them, and the unit still has to be able to.
    assert_eq!(machine.sh("find /var/lib/muster /srv/second ! -user muster").ok(), "");
}

fn purge_spares_what_it_must(cluster: &Cluster, machine: &Machine) {
    let job = deploy(cluster, machine, "till", true);
    let purge = "sh /tmp/postrm purge";
    machine.sh("cp /var/lib/dpkg/info/muster.postrm /tmp/postrm; systemctl stop muster-agent").ok();
    machine.says(purge, "a job still runs in it");
    assert_eq!(machine.job(), job);

    machine
        .sh(&format!("touch /home/letter; mkdir {DATA}/home; mount --bind /home {DATA}/home"))
        .ok();
    let purged = machine.sh("dpkg --purge muster").ok();
    assert!(purged.contains("mounted at /var/lib/muster-agent/home"), "{purged}");
    assert!(purged.contains("kept the control node's folder /var/lib/muster,"), "{purged}");
    assert!(machine.has("/home/letter") && machine.has("/var/lib/muster/identity/authority.key"));

    // The file of a stateless job is no volume.
    assert!(has_sales(machine));
    machine.sh(&format!("umount {DATA}/home; {purge}")).ok();
    assert!(!machine.has(DATA) && !machine.has("/etc/muster"));
}
