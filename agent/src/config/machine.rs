//! The operations that the operator of this machine allows.

use serde::{Deserialize, Serialize};
use std::path::PathBuf;

/// The machine itself. Commands are run by `sh -c`; an empty one forbids its operation.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct MachineConfig {
    /// Reboots the machine.
    pub reboot_command: String,
    /// Installs the updates of the operating system.
    pub update_command: String,
    /// Prints one line for each available update.
    pub check_command: String,
    /// Interval between two such checks, in ms.
    pub check_every_ms: u64,
    /// A file that exists when updates need a reboot.
    pub reboot_required_file: PathBuf,
    /// A file whose content changes with each boot.
    pub boot_id_file: PathBuf,
    /// Whether control may replace the agent's program.
    pub allow_upgrade: bool,
    /// Time for a new program to reach a control node, in ms.
    pub handover_ms: u64,
    /// Serial number for joining. Empty: that of the firmware.
    pub serial: String,
    /// The same for the UUID.
    pub uuid: String,
}

impl Default for MachineConfig {
    fn default() -> Self {
        Self {
            reboot_command: String::new(),
            update_command: String::new(),
            check_command: String::new(),
            check_every_ms: 6 * 3_600_000,
            reboot_required_file: "/run/reboot-required".into(),
            boot_id_file: "/proc/sys/kernel/random/boot_id".into(),
            allow_upgrade: false,
            handover_ms: 120_000,
            serial: String::new(),
            uuid: String::new(),
        }
    }
}

impl MachineConfig {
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
