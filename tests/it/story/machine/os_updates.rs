//! An emulated Debian is updated by apt through a power cut, and then by RAUC with the files of `examples/rauc`.

use super::guest::Guest;
use crate::{
    BINARY, images,
    story::{Steps, web::run},
};
use std::{env, path::PathBuf};
use tests::{Cluster, ClusterSettings, CommandOutput, until};

struct Site {
    guest: Guest,
    cluster: Cluster,
    steps: Steps,
}

impl Site {
    fn configure(&self, settings: &str) {
        let lines = settings.lines().map(|line| format!("'{}'", line.replace('\'', r"'\''")));
        let lines = Vec::from_iter(lines).join(" ");
        self.guest.sh(&format!("printf '%s\\n' {lines} reboot_ms=120000 >/etc/muster/agent.toml"));
        self.guest.sh("sync; systemctl restart muster-agent");
    }

    fn update(&self, name: &str) -> CommandOutput {
        run(&self.cluster, &["host", "update", "east", "--soak=1s", "--wait=20m", "--name", name])
    }

    fn describe(&self, name: &str) -> String {
        run(&self.cluster, &["describe", "operation", name]).ok()
    }

    fn join(&mut self) {
        let token = self.cluster.token(&["--kind", "agent", "--tenant", "acme"]);
        let server = self.cluster.client_addr(0);
        self.guest.sh(&format!(
            "printf 'MUSTER_SERVER={server}\\nMUSTER_TOKEN={token}\\n' >/etc/muster/agent.env"
        ));
        self.configure("[host]\nallow_reboot = true\nallow_os_update = true");
        until("the agent has joined, and has removed its token", 120, || {
            self.guest.sh("cat /etc/muster/agent.env") == format!("MUSTER_SERVER={server}")
        });
        run(&self.cluster, &["cluster", "create", "east", "--members", "east"]).ok();
        let image =
            images::image(self.cluster.root(), "till", "1.0.0", "#!/bin/sh\nexec sleep 9999\n");
        run(&self.cluster, &["deploy", image.to_str().unwrap(), "--cluster", "east", "--wait=5m"])
            .ok();
        self.steps.done("the machine has booted with GRUB, and runs a job");
    }

    fn apt_without_a_mirror(&mut self) {
        let failed = self.update("blocked");
        assert!(
            failed.code == 4 && self.describe("blocked").contains("update_command"),
            "{failed:?}"
        );
        let status = run(&self.cluster, &["status"]).stdout;
        assert!(status.contains("host.check_command fails"), "{status}");
        until("the halt is an event", 60, || {
            run(&self.cluster, &["get", "events"]).ok().contains("halts operation blocked")
        });
        run(&self.cluster, &["delete", "operation", "blocked", "--yes"]).ok();
        self.steps.done("an unreachable mirror fails the host");
    }

    fn apt_through_a_power_cut(&mut self) {
        self.guest.sh("systemctl enable --now mirror; sync");
        run(&self.cluster, &["host", "update", "east", "--soak=1s", "--name", "patch"]).ok();
        until("dpkg configures the package", 300, || {
            !self.guest.sh("find /data -maxdepth 1 -name halfway").is_empty()
        });
        self.guest.power_cycle();
        let boot = self.guest.sh("cat /proc/sys/kernel/random/boot_id");
        until("the update has succeeded", 600, || {
            self.describe("patch").contains("updated and rebooted")
        });
        assert_ne!(self.guest.sh("cat /proc/sys/kernel/random/boot_id"), boot);
        assert_eq!(
            self.guest.sh("dpkg-query -W -f '${Version} ${db:Status-Status}' tls"),
            "1.1 installed"
        );
        self.steps.done("apt finishes after a power cut");
    }

    fn system(&self) -> String {
        self.guest.sh("cat /etc/system-version")
    }

    fn new_system_without_a_network(&mut self) {
        self.guest.sh("echo 2 >/data/server/latest");
        self.configure(include_str!("../../../../examples/rauc/agent.toml"));
        let failed = self.update("broken");
        let text = self.describe("broken");
        assert!(failed.code == 4 && text.contains("not kept, because it had no contact"), "{text}");
        assert_eq!(self.system(), "1");
        run(&self.cluster, &["status", "till", "--wait=5m"]).ok();
        run(&self.cluster, &["delete", "operation", "broken", "--yes"]).ok();
        self.steps.done("a system without a network returns by itself");
    }

    fn working_system(&mut self) {
        self.guest.sh("echo 3 >/data/server/latest");
        self.update("working").ok();
        assert_eq!(self.system(), "3");
        self.guest.power_cycle();
        assert_eq!(self.system(), "3", "it was not committed");
        self.steps.done("a working system is kept");
    }
}

#[test]
fn updates_prove_themselves() {
    let folder = env::var_os("MUSTER_MACHINE").map(PathBuf::from).unwrap_or_default().join("slots");
    if !prerequisites::require(folder.join("disk").is_file(), "run tests/run --install --long")
        || !prerequisites::require_programs(&["qemu-system-x86_64", "busybox", "grub-editenv"])
    {
        return;
    }
    let steps = Steps::begin("os updates");
    let cluster = Cluster::start(BINARY, ClusterSettings::steady(1));
    cluster.cli(&["tenant", "create", "acme"]).ok();
    let mut site = Site { guest: Guest::start(&folder, &cluster, Some(BINARY)), cluster, steps };
    site.join();
    site.apt_without_a_mirror();
    site.apt_through_a_power_cut();
    site.new_system_without_a_network();
    site.working_system();
}
