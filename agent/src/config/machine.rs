//! The operations that the operator of this machine allows.

use serde::{Deserialize, Serialize};
use std::net::SocketAddr;
use std::path::PathBuf;

/// The machine itself. Commands are run by `sh -c`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct MachineConfig {
    /// If true, admins may give this host settings and files, and run commands as the agent's user:
    /// docs/host-configuration.md.
    pub managed: bool,
    /// If true, operations may reboot the machine with systemd.
    pub allow_reboot: bool,
    /// If true, operations may update Debian or Ubuntu with apt.
    pub allow_os_update: bool,
    /// This command reboots the machine in another way. Setting it allows reboots.
    pub reboot_command: String,
    /// This command installs the updates of the operating system, and `apt` names the built-in way. Setting it allows updates.
    pub update_command: String,
    /// This command prints one line for each update that `update_command` would install, and `apt` names the built-in way.
    pub check_command: String,
    /// This command tells the boot loader to keep the running system: docs/infrastructure.md#two-system-slots.
    pub commit_command: String,
    /// The machine has this long to go down, and then this long for its jobs to run again.
    pub reboot_ms: u64,
    /// The agent runs `check_command` at this interval.
    pub check_every_ms: u64,
    /// This file exists when updates need a reboot.
    pub reboot_required_file: PathBuf,
    /// The content of this file changes with each boot.
    pub boot_id_file: PathBuf,
    /// If true, control nodes may replace the agent's program. If it is unset, a host that has joined with 0.18 or
    /// later takes the programs that an admin has chosen, and an earlier host takes none.
    pub allow_upgrade: Option<bool>,
    /// A new program of the agent has this long to reach a control node.
    pub handover_ms: u64,
    /// The host joins with this serial number: docs/onboarding.md.
    pub serial: String,
    /// The host joins with this UUID. If it and `serial` are empty, the firmware's values are used.
    pub uuid: String,
    /// Kubernetes on the machine. An empty command forbids its operation. Installing, upgrading and removing also need
    /// `version_command` and `kubeconfig`. See docs/kubernetes.md.
    pub kubernetes: HostKubernetesConfig,
}

/// The commands of a distribution of Kubernetes. Each may be interrupted, and is then run again.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct HostKubernetesConfig {
    /// This command installs and starts Kubernetes.
    pub install_command: String,
    /// This command replaces Kubernetes with another version, and keeps its data.
    pub upgrade_command: String,
    /// This command removes Kubernetes with its data and its kubeconfig.
    pub remove_command: String,
    /// This command prints the version of any Kubernetes on this machine, running or not, and otherwise nothing.
    pub version_command: String,
    /// The distribution writes its kubeconfig to this absolute path. Without it the host takes no charts.
    pub kubeconfig: PathBuf,
    /// The namespaces of charts get a pull secret for these registries of the control nodes, each written as
    /// `host:port`. See docs/charts.md#pull-images-from-musters-registry.
    pub registries: Vec<String>,
    /// The agent serves the images that packages carry at this loopback address, which containerd needs as its
    /// mirror. Only root can take a port below 1024 while the agent is down. If it is empty, there is no mirror.
    pub mirror: String,
    /// The API server and the node have this long to be ready after a command.
    pub ready_ms: u64,
    /// The agent checks the version, the node and the volume claims at this interval.
    pub check_every_ms: u64,
}

impl Default for HostKubernetesConfig {
    fn default() -> Self {
        Self {
            install_command: String::new(),
            upgrade_command: String::new(),
            remove_command: String::new(),
            version_command: String::new(),
            kubeconfig: PathBuf::new(),
            registries: Vec::new(),
            mirror: artifact::chart::pods::MIRROR.to_owned(),
            ready_ms: 600_000,
            check_every_ms: 60_000,
        }
    }
}

impl super::AgentConfig {
    /// The address of the image mirror, if this agent runs on a Kubernetes node.
    pub(crate) fn mirror(&self) -> Option<SocketAddr> {
        let own = &self.machine.kubernetes;
        let is_node = !own.kubeconfig.as_os_str().is_empty();
        let has_mirror = self.kubernetes.as_ref().map_or(is_node, |cluster| cluster.has_mirror);
        own.mirror.parse().ok().filter(|_| has_mirror)
    }
}

impl HostKubernetesConfig {
    /// Returns the first invalid setting and the reason.
    pub(super) fn validate(&self) -> Result<(), (&'static str, &'static str)> {
        let commands = [&self.install_command, &self.upgrade_command, &self.remove_command];
        let is_used = commands.iter().any(|command| !command.is_empty());
        if is_used && self.version_command.is_empty() {
            return Err(("host.kubernetes.version_command", "the other commands need it"));
        }
        if (is_used || !self.kubeconfig.as_os_str().is_empty()) && !self.kubeconfig.is_absolute() {
            return Err(("host.kubernetes.kubeconfig", "it must be an absolute path"));
        }
        let address = self.mirror.parse::<SocketAddr>();
        if !self.mirror.is_empty() && !address.is_ok_and(|address| address.ip().is_loopback()) {
            return Err(("host.kubernetes.mirror", "it must be a loopback address with a port"));
        }
        if self.check_every_ms == 0 {
            return Err(("host.kubernetes.check_every_ms", "it must be above 0"));
        }
        Ok(())
    }
}

impl Default for MachineConfig {
    fn default() -> Self {
        Self {
            managed: false,
            allow_reboot: false,
            allow_os_update: false,
            reboot_command: String::new(),
            update_command: String::new(),
            check_command: String::new(),
            commit_command: String::new(),
            reboot_ms: 15 * 60_000,
            check_every_ms: 6 * 3_600_000,
            reboot_required_file: "/run/reboot-required".into(),
            boot_id_file: "/proc/sys/kernel/random/boot_id".into(),
            allow_upgrade: None,
            handover_ms: 120_000,
            serial: String::new(),
            uuid: String::new(),
            kubernetes: HostKubernetesConfig::default(),
        }
    }
}

impl MachineConfig {
    /// Returns the first invalid setting and the reason.
    pub(super) fn validate(&self) -> Result<(), (&'static str, &'static str)> {
        let can_reboot = self.allow_reboot || !self.reboot_command.is_empty();
        let has_others = can_reboot && !self.check_command.is_empty();
        if !self.commit_command.is_empty() && !has_others {
            return Err(("host.commit_command", "it needs reboot_command and check_command"));
        }
        if self.reboot_ms == 0 {
            return Err(("host.reboot_ms", "it must be above 0"));
        }
        self.kubernetes.validate()
    }

    /// Reads the identifiers from the firmware, unless the settings have one.
    pub(crate) fn identify(&mut self) {
        let read = |path: &str| {
            std::fs::read_to_string(path)
                .ok()
                .map(|text| text.trim_end_matches('\0').trim().to_owned())
        };
        if self.serial.is_empty() && self.uuid.is_empty() {
            self.serial = read("/sys/class/dmi/id/product_serial")
                .or_else(|| read("/proc/device-tree/serial-number"))
                .unwrap_or_default();
            self.uuid = read("/sys/class/dmi/id/product_uuid").unwrap_or_default();
        }
    }
}
